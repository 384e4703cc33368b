"""`status-fields.md` of the reference and of the internals: the fields of `GET /patroni`, from `MemberReport`."""

import ast
import inspect
from itertools import pairwise
from typing import get_args

from pgctl.model.documents import report_document
from pgctl.model.reports.member_report import MemberReport
from tests.docs.rule_pages import GENERATED

_HEAD = """# Fields of the status document

[`GET /patroni`](rest.md#documents) has these fields. A field is absent if its value is unknown, and many are also
absent if they are false or empty. The section `pgctl` is meant for pgctl's own agents and commands.
For monitoring, use [the metrics](rest.md#metrics) or `pgctl status -f json`."""
_HEAD_FOR_CONTRIBUTORS = """# Fields of the status document that agents and commands read

`GET /patroni` has these fields, besides [those for users](../reference/status-fields.md)."""
_FOR_USERS = {"state": "As in Patroni"}
_FOR_CONTRIBUTORS = {
    "pgctl_version": "The agent and its server",
    "wal_end": "For elections and switchovers",
    "async_subscriptions": "Hazards, trials and updates",
    "lag": "Only with `?detail=true`",
}
"""Like `_FOR_USERS`, it has the first field of each section, and its title."""


def page() -> str:
    return _page(_HEAD, _FOR_USERS)


def page_for_contributors() -> str:
    return _page(_HEAD_FOR_CONTRIBUTORS, _FOR_CONTRIBUTORS)


def _page(head: str, sections: dict[str, str]) -> str:
    lines, is_shown = [GENERATED, "", head], False
    meanings = _docstrings()
    for field in report_document._fields():
        if field.name in _FOR_USERS | _FOR_CONTRIBUTORS:
            is_shown = field.name in sections
        if field.name in sections:
            lines += ["", f"## {sections[field.name]}", "", "| field | meaning |", "|---|---|"]
        assert field.name in meanings, f"give MemberReport.{field.name} a docstring"
        place = ".".join(filter(None, (field.section, field.key)))
        inner = ", ".join(f"`{name}`" for name in _inner_fields(MemberReport.__annotations__[field.name]))
        if is_shown:
            lines.append(f"| `{place}` | {meanings[field.name]}{f' Fields: {inner}.' if inner else ''} |")
    return "\n".join([*lines, ""])


def _docstrings() -> dict[str, str]:
    statements = ast.parse(inspect.getsource(MemberReport)).body[0].body
    return {
        field.target.id: " ".join(following.value.value.split())
        for field, following in pairwise(statements)
        if isinstance(field, ast.AnnAssign) and isinstance(following, ast.Expr)
    }


def _inner_fields(kind) -> list[str]:
    """Returns the fields of the record in a type, unless the codec gives that a form of its own."""
    if kind in report_document._FORMS:
        return []
    return list(getattr(kind, "_fields", ())) or [name for each in get_args(kind) for name in _inner_fields(each)]
