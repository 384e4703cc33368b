"""Questions on a terminal with colours: our own escape codes are obeyed, and those in users' text are shown."""

import re

import pytest

QUESTIONS = {
    "switchover": (("switchover",), "[y/N]"),
    "restart": (("restart",), "[y/N]"),
    "reinit": (("reinit", "b"), "[y/N]"),
    "on stderr": (("reinit", "b", "-f", "json"), "[y/N]"),
    "remove": (("remove",), "to remove:"),
}


@pytest.mark.parametrize(("command", "question"), QUESTIONS.values(), ids=QUESTIONS)
def test_the_table_before_a_question_has_colours_and_escapes_users_text(prod, command, question):
    prod.member("c", tags={"note": "\x1b[2J"})
    with prod.terminal(*command, NO_COLOR="", TERM="xterm", COLUMNS="200") as terminal:
        terminal.until(question)
    assert "\x1b[1;32mLeader\x1b[0m" in terminal.shown and "\x1b[2J" not in terminal.shown
    assert [code.lower() for code in re.findall(r"\\(?:x1b|u001b|e)(\[\w*)", terminal.shown, re.IGNORECASE)] == ["[2j"]
