"""Pages of docs/ that are generated say what the tables say, and no other pages lie among them; `make docs` writes them."""

import re
from pathlib import Path

import pytest

from pgctl.agent.rulebook import RULES
from pgctl.ha.rules.tables import RETIRED
from tests.docs import (
    configuration_page,
    files_page,
    man_page,
    messages_page,
    options_page,
    rule_pages,
    settings_page,
    status_page,
)

DOCS = Path(__file__).parents[2] / "docs"
PAGES = {
    "reference/settings.md": settings_page.page,
    "reference/configuration.md": configuration_page.page,
    "reference/messages.md": messages_page.page,
    "reference/options.md": options_page.page,
    "reference/status-fields.md": status_page.page,
    "pgctl.1": man_page.page,
    "internals/files.md": files_page.page,
    "internals/rules.md": rule_pages.page,
    "internals/status-fields.md": status_page.page_for_contributors,
    "../tests/docs/messages.txt": messages_page.whole_texts,
}


@pytest.mark.parametrize("name", PAGES)
def test_a_generated_page_is_current(name: str, request: pytest.FixtureRequest) -> None:
    wanted, page = PAGES[name](), DOCS / name
    if request.config.getoption("--rewrite"):
        page.parent.mkdir(exist_ok=True)
        page.write_text(wanted)
    assert page.exists() and page.read_text() == wanted, "run `make docs`, and read the difference"


def test_pages_written_by_hand_name_rules_that_are_there() -> None:
    """`lead.30` in a page is a rule of that id."""
    tables = "|".join(RULES.tables)
    pages = [page for page in DOCS.rglob("*.md") if rule_pages.GENERATED not in page.read_text()]
    named = {found for page in pages for found in re.findall(rf"`((?:{tables})\.\d+)`", page.read_text())}
    assert "race.40" in named and named <= {*RULES.by_id, *RETIRED}
