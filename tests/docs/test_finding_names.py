"""The manual calls a finding what the screen does.

The screen shows `error` or `warning` and a sentence. It shows neither the id of the check nor its impact. So a page for
users quotes the sentence, as the text of a link to the check: `["could not start again"](messages.md#next-start)`.
"""

import re

from pgctl.cli.commands.inspect.doctor import describe_finding
from pgctl.verdict.checks import Impact
from tests.docs import messages_page, pages
from tests.docs.pages import DOCS

FOR_USERS = "\n".join(pages.prose(page) for page in sorted(DOCS.glob("*/*.md")) if page.parent.name != "internals")


def test_a_quoted_finding_is_printed_in_those_words() -> None:
    quotes = re.findall(r'\["([^"]+)"\]\(\S*messages\.md#([\w-]+)\)', FOR_USERS)
    assert quotes
    for words, check in quotes:
        pattern = ".+".join(map(re.escape, " ".join(words.split()).split("…")))
        printed = [describe_finding(finding)[0] for finding in messages_page.findings(check)]
        assert any(re.search(pattern, line) for line in printed), (words, printed)


def test_no_page_says_that_an_id_is_reported() -> None:
    named = re.findall(r"\b(?:reports?|finding|[Tt]he check)\s+`([\w-]+)`", FOR_USERS)
    assert set(named) & set(messages_page.check_ids()) == set()


def test_no_page_introduces_an_impact_as_a_kind_of_finding() -> None:
    assert [impact for impact in Impact if f"*{impact}*" in FOR_USERS] == []


def test_the_tables_of_checks_name_existing_ones() -> None:
    text = "\n".join(map(pages.prose, pages.every()))
    rows = "".join(re.findall(r"^\| check \|.*\n((?:\|.*\n)+)", text, re.MULTILINE))
    first_cells = " ".join(re.findall(r"^\| (`[^|]+`) \|", rows, re.MULTILINE))
    named = set(re.findall(r"`([^`]+)`", first_cells))
    assert "standby" in named and named - set(messages_page.check_ids()) == set()
