"""The manual has four parts, and every link into it leads somewhere."""

import re
from pathlib import Path

import pytest

from tests.docs import pages
from tests.docs.pages import DOCS, ROOT

SOURCES = ("pgctl", "monitoring", "systemd", "kubernetes", "scripts", "bench")


def test_every_page_is_in_one_of_the_parts() -> None:
    found = {str(page.relative_to(DOCS)) for page in DOCS.rglob("*.md") if page.parent.name not in pages.PARTS}
    assert found == {"index.md"}


@pytest.mark.parametrize("page", pages.every(), ids=lambda page: str(page.relative_to(ROOT)))
def test_links_lead_to_a_page_and_a_heading(page: Path) -> None:
    assert [link for link in pages.links(page) if not pages.leads_somewhere(link, page)] == []


def test_the_index_lists_every_page_for_users() -> None:
    listed = {DOCS / link for link in pages.links(DOCS / "index.md")}
    assert listed == {page for part in pages.PARTS if part != "internals" for page in (DOCS / part).glob("*.md")}


def test_the_internals_have_an_index_of_their_own() -> None:
    index = DOCS / "internals/README.md"
    listed = {index.parent / link for link in pages.links(index) if "/" not in link}
    assert listed == set(index.parent.glob("*.md")) - {index}


def test_no_link_leaves_the_manual() -> None:
    """The site has only docs/."""
    targets = ((page.parent / link).resolve() for page in DOCS.rglob("*.md") for link in pages.links(page))
    assert [each for each in targets if not each.is_relative_to(DOCS.resolve())] == []


def test_modules_that_pages_name_exist() -> None:
    """A page may leave out the first folders of a path."""
    modules = [f"/{each.relative_to(ROOT)}" for top in (*SOURCES, "tests") for each in (ROOT / top).rglob("*.py")]
    named = {path for page in pages.every() for path in re.findall(r"`(\w+/[\w/]+\.py)`", pages.prose(page))}
    assert named and [path for path in named if not any(module.endswith(f"/{path}") for module in modules)] == []


def test_pages_that_programs_name_exist() -> None:
    files = [each for folder in SOURCES for each in (ROOT / folder).rglob("*") if each.is_file() and each.suffix != ".pyc"]
    texts = (each.read_text(errors="replace") for each in (*files, ROOT / "CHANGES.rst"))
    named = {link for text in texts for link in re.findall(r"(?<![\w/.-])docs/[\w/-]+\.md(?:#[\w-]+)?", text)}
    assert named and [link for link in named if not pages.leads_somewhere(link, ROOT / "README.md")] == []
