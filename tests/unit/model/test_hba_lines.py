"""The one reader of pg_hba.conf."""

from pgctl.model.values import pg_syntax


def test_quotes_protect_blanks_and_the_sign_of_a_comment():
    line = 'host "my  shop", other all ::1/128 ldap ldapbindpasswd="a#b"  # "why'
    assert pg_syntax.hba_fields(line) == ["host", '"my  shop", other', "all", "::1/128", "ldap", 'ldapbindpasswd="a#b"']
    assert pg_syntax.hba_names('"a, b", c') == ['"a, b"', "c"]


def test_a_file_has_comments_continued_lines_and_either_line_end():
    text = "# head\r\n\r\nlocal\tall all \\\r\n  peer # why\r\nhost a \\\n b all md5\n"
    assert pg_syntax.hba_rules(text) == ["local all all peer", "host a b all md5"]
