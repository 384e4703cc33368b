"""`docs/reference/status-fields.md`: the fields of `GET /patroni`, from the types and docstrings of `MemberReport`."""

import ast
import inspect
from itertools import pairwise
from typing import get_args

from pgctl.model.documents import report_document
from pgctl.model.reports.member_report import MemberReport
from tests.docs.rule_pages import GENERATED

_HEAD = """# Fields of the status document

[`GET /patroni`](rest.md#the-status-document) has these fields. A field is absent if its value is unknown, and many are also
absent if they are false or empty. For a list or a mapping of objects, the last column has the fields of each entry."""
_SECTIONS = {
    "state": "As in Patroni",
    "pgctl_version": "The agent and its server",
    "wal_end": "For elections and switchovers",
    "async_subscriptions": "Hazards, trials and updates",
    "lag": "Only with `?detail=true`",
}
"""The first field of each section, and its title."""


def page() -> str:
    lines = [GENERATED, "", _HEAD]
    meanings = _docstrings()
    for field in report_document._fields():
        if field.name in _SECTIONS:
            lines += ["", f"## {_SECTIONS[field.name]}", "", "| field | meaning | its fields |", "|---|---|---|"]
        assert field.name in meanings, f"give MemberReport.{field.name} a docstring"
        place = ".".join(filter(None, (field.section, field.key)))
        inner = ", ".join(f"`{name}`" for name in _inner_fields(MemberReport.__annotations__[field.name]))
        lines.append(f"| `{place}` | {meanings[field.name]} | {inner} |")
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
