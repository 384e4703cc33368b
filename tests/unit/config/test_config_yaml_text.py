"""What the reader of YAML adds to PyYAML."""

import json

import pytest

from pgctl.config import yaml_text


@pytest.mark.parametrize("keep_text", [False, True])
@pytest.mark.parametrize("value", ["\U0001f418", "a \U0001f418\U0001f680 \u00e4", r"\ud83d\udc18", "\\\U0001f418"])
def test_json_with_escapes_is_read_as_json(value: str, keep_text: bool) -> None:
    text = json.dumps({value: [value]}, indent="\t")
    assert yaml_text.load(text, keep_text=keep_text) == {value: [value]}
    assert yaml_text.retyped(text) == []


def test_a_backslash_outside_double_quotes_stays() -> None:
    assert yaml_text.load(r"a: '\ud83d\udc18'") == {"a": r"\ud83d\udc18"}


@pytest.mark.parametrize(
    ("value", "reason"),
    [
        ("2026-02-30", "no such date"),
        ("2026-01-01 25:00:00", "no such date"),
        ("0x_", "no valid number"),
        ("!!bool hush", "not of the type"),
        ("!!float hush", "not of the type"),
    ],
)
def test_a_value_that_cannot_be_converted_is_reported_with_its_line(value: str, reason: str) -> None:
    with pytest.raises(ValueError, match=f"^line 3, column 7: .*{reason}") as raised:
        yaml_text.load(f"a: 1\nb:\n  c: [{value}]\n")
    assert "hush" not in str(raised.value)
