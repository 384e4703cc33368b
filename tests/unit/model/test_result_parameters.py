"""Two servers differ in a parameter only if their queries would."""

import pytest

from pgctl.model.settings import result_parameters


def differences(one, other, left_out=()):
    return result_parameters.differences(result_parameters.in_effect(one, left_out), result_parameters.in_effect(other))


@pytest.mark.parametrize(
    "files",
    [
        {"timezone": "Etc/UTC", "datestyle": "ISO,MDY", "lc_time": "C.UTF-8", "lc_numeric": "POSIX", "work_mem": "1GB"},
        {"timezone": "GMT", "row_security": "true", "search_path": "$user,public", "datestyle": "iso"},
        {"default_text_search_config": "pg_catalog.simple", "default_transaction_isolation": "READ COMMITTED"},
        {"client_encoding": "UTF-8", "pg_trgm.similarity_threshold": 0.3},
    ],
)
def test_another_spelling_of_the_default_is_no_difference(files):
    assert result_parameters.in_effect(files) == {}


@pytest.mark.parametrize(
    ("name", "value"),
    [("timezone", "Etc/GMT+1"), ("search_path", ""), ("row_security", "0"), ("datestyle", "dmy"), ("lc_time", "de_DE.utf8")],
)
def test_another_value_is_one_unless_it_is_set_by_role(name, value):
    assert [difference[0] for difference in differences({name: value}, {})] == [name]
    assert differences({name: value}, {name: value}) == differences({name: value}, {}, left_out={name}) == []
