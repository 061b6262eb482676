"""Names of Kerberos principals in ACLs, as ZooKeeper's rules give them."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.errors import ConfigError
from coord.security.kerberos import PrincipalNames

HADOOP = r"""
    RULE:[2:$1@$0](hbase@HOME)s/.*/hbase/
    RULE:[1:$1@$0](.*@PARTNER)s/@.*//
    RULE:[1:$1.$0](x.*)s/(x)(.)/$2-$1/g
    RULE:[3:$3]
    DEFAULT
"""


@pytest.mark.parametrize(
    ("principal", "full", "without_host", "without_realm", "short"),
    [
        ("bob@HOME", "bob@HOME", "bob@HOME", "bob", "bob"),
        ("bob/host@HOME", "bob/host@HOME", "bob@HOME", "bob/host", "bob"),
        # There is no rule for another realm, so the whole name stays.
        ("bob@OTHER", "bob@OTHER", "bob@OTHER", "bob@OTHER", "bob@OTHER"),
        ("bob/host@OTHER", "bob/host@OTHER", "bob/host@OTHER", "bob/host@OTHER", "bob/host@OTHER"),
    ],
)
def test_the_default_rule_removes_host_and_realm_as_configured(
    principal: str, full: str, without_host: str, without_realm: str, short: str
) -> None:
    names = [
        PrincipalNames("DEFAULT", "HOME", remove_host=host, remove_realm=realm).name_of(principal)
        for host, realm in [(False, False), (True, False), (False, True), (True, True)]
    ]
    assert names == [full, without_host, without_realm, short]


@pytest.mark.parametrize(
    ("principal", "name"),
    [
        ("master/a.example@HOME", "master"),
        ("hbase/a.example@HOME", "hbase"),
        ("hbase/a.example@OTHER", "hbase/a.example@OTHER"),
        ("ann@PARTNER", "ann"),
        ("ann@PARTNERS", "ann@PARTNERS"),
        ("xaxb@OTHER", "a-xb-x.OTHER"),
        ("bob@HOME", "bob"),
    ],
)
def test_the_first_rule_that_applies(principal: str, name: str) -> None:
    names = PrincipalNames(HADOOP, "HOME", remove_host=True, remove_realm=True)
    assert names.name_of(principal) == name


@pytest.mark.parametrize(
    ("rule", "principal", "name"),
    [
        (r"(.*@\QA.TEST\E$)s/@\QA.TEST\E$//", "ann@A.TEST", "ann"),
        (r"(.*@\QA.TEST\E$)s/@.*//", "ann@AXTEST", "ann@AXTEST"),
        (r"(\Qa+\E.*\Q.TEST)s/@.*//", "a+b@A.TEST", "a+b"),
        (r"(\\Q|.*)s/@.*//", "ann@A.TEST", "ann"),
        (r"(.*@A\.TEST)s/@.*//", "ann@A.TEST", "ann"),
        (r"s/(.*)@.*/$1\.a/", "ann@A.TEST", "ann.a"),
        (r"s/_(.*)@.*/\-$1/", "a_b@A.TEST", "a-b"),
        (r"s/@.*/\$1\n\\/", "ann@A.TEST", "ann$1n\\"),
    ],
)
def test_rules_may_contain_javas_escapes(rule: str, principal: str, name: str) -> None:
    assert PrincipalNames(f"RULE:[1:$1@$0]{rule}", "HOME", remove_realm=True).name_of(principal) == name


@pytest.mark.parametrize("rule", ["RULE:[1:$1@$0]", "RULE:[1:$1]s/.*/a\\/b/", "RULE:[1:]"])
def test_a_short_name_is_simple(rule: str) -> None:
    """Otherwise, the rules could make one user's full name out of another's."""
    try:
        names = PrincipalNames(rule, "HOME", remove_realm=True)
    except ConfigError:
        return
    assert names.name_of("bob@HOME") == "bob@HOME"


@pytest.mark.parametrize("principal", ["", "bob", "@HOME", "a/b/c@HOME", "a@b@HOME", "bob@", r"a\/b@HOME"])
def test_what_no_acl_can_name(principal: str) -> None:
    with pytest.raises(ValueError, match="is not of the form name@REALM"):
        PrincipalNames("DEFAULT", "HOME").name_of(principal)


@pytest.mark.parametrize(
    ("rules", "message"),
    [
        ("default", r"expected DEFAULT or RULE:.*, got 'default'"),
        ("DEFAULT RULE:[1]", r"got 'RULE:\[1\]'"),
        ("RULE:[0:$0]", "expected a number of components above 0"),
        ("RULE:[1:$2]", r"expected \$0 to \$1 in '\$2'"),
        ("RULE:[1:$]", r"expected \$0 to \$1 in '\$'"),
        ("RULE:[1:$1](*)", "not a regular expression"),
        ("RULE:[1:$1]s/a/$1/", "not a regular expression"),
    ],
)
def test_invalid_rules_are_refused(rules: str, message: str) -> None:
    with pytest.raises(ConfigError, match=rf"^security\.auth_to_local: .*{message}"):
        PrincipalNames(rules, "HOME")


PIECES = [
    "RULE:",
    "[",
    "1",
    "2",
    ":",
    "$1",
    "$",
    "]",
    "(",
    ")",
    "s/",
    "/",
    "g",
    "DEFAULT",
    "*",
    "\\",
    "[a",
    "{9",
]


@given(st.lists(st.sampled_from(PIECES)).map("".join) | st.text())
def test_arbitrary_rules_cause_no_crash(rules: str) -> None:
    try:
        names = PrincipalNames(rules, "HOME")
    except ConfigError:
        return
    assert names.name_of("bob@HOME")
