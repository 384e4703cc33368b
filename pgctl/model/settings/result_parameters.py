"""Lists the parameters of PostgreSQL that change what a query returns or stores, and makes their values comparable. Pure.

Source: PostgreSQL 15, 20.11 Client Connection Defaults; 20.13 Version and Platform Compatibility; F.35 pg_trgm.
"""

from collections.abc import Container, Mapping

from pgctl.primitives.units import parse_bool

DEFAULTS = {
    "array_nulls": "on",
    "bytea_output": "hex",
    "client_encoding": "utf8",
    "datestyle": "iso, mdy",
    "default_text_search_config": "simple",
    "default_transaction_isolation": "read committed",
    "extra_float_digits": "1",
    "gin_fuzzy_search_limit": "0",
    "intervalstyle": "postgres",
    "lc_monetary": "c",
    "lc_numeric": "c",
    "lc_time": "c",
    "pg_trgm.similarity_threshold": "0.3",
    "pg_trgm.strict_word_similarity_threshold": "0.5",
    "pg_trgm.word_similarity_threshold": "0.6",
    "quote_all_identifiers": "off",
    "row_security": "on",
    "search_path": '"$user", public',
    "session_replication_role": "origin",
    "standard_conforming_strings": "on",
    "timezone": "utc",
    "timezone_abbreviations": "default",
    "transform_null_equals": "off",
    "xmlbinary": "base64",
    "xmloption": "content",
}
"""Each parameter, with the value that it has if no file sets it, as `_normalized` spells that."""
_UTC = ("gmt", "uct", "universal", "zulu", "greenwich")


def in_effect(in_files: Mapping[str, object], left_out: Container[str] = ()) -> dict[str, str]:
    """Returns those of these parameters that do not have their default, in one spelling for each value.

    A parameter in `left_out` gets an empty value, which `differences` does not compare.
    """
    values = {name: _normalized(name, str(in_files.get(name, default))) for name, default in DEFAULTS.items()}
    changed = {name: value for name, value in values.items() if value != DEFAULTS[name]}
    return changed | {name: "" for name in DEFAULTS if name in left_out}


def differences(one: Mapping[str, str], other: Mapping[str, str]) -> list[tuple[str, str, str]]:
    """Returns the name and both values of each parameter in which two results of `in_effect` differ."""
    pairs = ((name, one.get(name, default), other.get(name, default)) for name, default in DEFAULTS.items())
    return [(name, first, second) for name, first, second in pairs if first and second and first != second]


def _normalized(name: str, value: str) -> str:
    if name == "search_path":  # case matters within quotes
        schemas = (schema.strip() for schema in value.split(","))
        return ", ".join('"$user"' if schema == "$user" else schema for schema in schemas) or '""'
    value = ", ".join(word.strip() for word in value.lower().split(","))
    if DEFAULTS[name] in ("on", "off"):
        return "on" if parse_bool(value) else "off"
    if name == "timezone":
        zone = value.removeprefix("etc/")
        return "utc" if zone in ("utc", *_UTC) else value
    if name == "client_encoding":
        return value.replace("-", "").replace("_", "").replace("unicode", "utf8")
    if name == "datestyle":
        return {"iso": "iso, mdy", "mdy": "iso, mdy", "dmy": "iso, dmy", "ymd": "iso, ymd"}.get(value, value)
    if name.startswith("lc_"):  # the encoding does not change a format
        language = value.partition(".")[0]
        return "c" if language == "posix" else language
    return value.removeprefix("pg_catalog.")
