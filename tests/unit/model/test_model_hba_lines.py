"""Lines of pg_hba.conf that are plainly wrong."""

import pytest

from pgctl.model.settings import postgresql_section


@pytest.mark.parametrize(
    "line",
    [
        "",
        "# host",
        "local all all trust",
        "local all all peer map=x  # ours",
        "host all all 10.0.0.0/8 scram-sha-256",
        "host all all 10.0.0.0 255.0.0.0 md5",
        "hostssl replication rep samenet cert clientcert=verify-full",
        'host "my db" all all trust',
        "host a, b all all trust",
        "include_dir hba.d",
        "host all all ::1/128 ldap ldapserver=x",
    ],
)
def test_a_line_that_may_be_right(line: str) -> None:
    assert postgresql_section.hba_error(line) is None


@pytest.mark.parametrize(
    ("line", "fault"),
    [
        ("hots all all all trust", '"hots" is not a connection type: use one of local'),
        ("host all all trust", "has too few fields"),
        ("local all all", "has too few fields"),
        ("host all all 10.0.0.0/8 scram-sha256", '"scram-sha256" is no authentication method'),
        ("host all all 10.0.0.0 255.0.0.0 mdfive", '"mdfive" is no authentication method'),
    ],
)
def test_a_line_that_is_wrong(line: str, fault: str) -> None:
    assert postgresql_section.hba_error(line).startswith(fault)
