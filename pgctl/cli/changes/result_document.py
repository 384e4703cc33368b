"""Completes the JSON or YAML of a command that changes something, so that it says whether anything has changed. Pure.

The field `changed` follows from the command's record, so no command sets it. It is null if that is unknown.
"""

from collections.abc import Mapping
from typing import Any

from pgctl.cli.changes.record import Outcome, Record, has_changed
from pgctl.cli.output import formats
from pgctl.cli.output.formats import CommandOutput


def complete(output: CommandOutput | None, record: Record, fields: Mapping[str, object]) -> CommandOutput:
    """Returns the output with `changed`, and with the `fields` that the command has reported on its way.

    A command that has no document of its own gets one with its `result`.
    """
    output = output or CommandOutput()
    if output.value is None:
        general = formats.single_result("", {**_general_fields(record), **fields})
        output = output._replace(rows=general.rows, value=general.value)
    if isinstance(output.value, Mapping):
        return output._replace(value={**output.value, **fields, "changed": record.has_changed})
    if all(isinstance(row, Mapping) and "result" in row for row in output.value):
        return output._replace(value=_with_changed_rows(output.value, record.has_changed))
    return output  # it only lists something, as `upgrade --check` does


def _general_fields(record: Record) -> dict[str, object]:
    cluster = record.announcement.cluster if record.announcement else None
    results = {True: Outcome.DONE, False: Outcome.ALREADY, None: Outcome.UNKNOWN}
    result = Outcome.UNKNOWN if Outcome.UNKNOWN in record.conclusions else results[record.has_changed]
    return {"cluster": cluster.scope if cluster else None, "result": str(result)}


def _with_changed_rows(rows: list[Mapping[str, Any]], changed: bool | None) -> list[Mapping[str, Any]]:
    """Adds `changed` to the row of each member. A change of the whole cluster, such as its mode, counts for every row."""
    own = [has_changed({outcome for outcome in Outcome if outcome == row["result"]}) for row in rows]
    is_told_by_rows = changed is not False and (changed is None or True in own)
    return [{**row, "changed": each if is_told_by_rows else changed} for row, each in zip(rows, own, strict=True)]
