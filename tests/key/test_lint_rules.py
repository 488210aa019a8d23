"""The rules for keys, KY-01 to KY-10."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.world import NOW

from hsmctl.base.command import commands_in
from hsmctl.base.errors import UsageError
from hsmctl.base.findings import RuleSeverity
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.rules.key_age import KeyOrigin, check_origins, journal_origins, parse_periods
from hsmctl.key.rules.lint import KeyRecords, LintOptions, LintResult, judge
from hsmctl.key.rules.lint_rules import RULES, Doubt
from hsmctl.key.rules.sharing import reports_of
from hsmctl.token.rules.key import Identity, Key, ObjectClass

GOOD = Key(
    identity=Identity(ObjectClass.PRIVATE, b"\x01", b"tls-2027"),
    key_type="RSA",
    bits=3072,
    attributes=frozenset({"token", "private", "sensitive", "sign", "local", "always_sensitive", "never_extractable"}),
)
AES = replace(GOOD, identity=Identity(ObjectClass.SECRET, b"\x02", b"data"), key_type="AES", bits=256)
PUBLIC = replace(GOOD, identity=Identity(ObjectClass.PUBLIC, b"\x01", b"tls-2027"))
ROOT = replace(GOOD, identity=Identity(ObjectClass.PRIVATE, b"\x01", b"root-ca"))


def reported(key: Key, **told: object) -> ReportedKey:
    """The key as cloudhsm-cli lists it."""
    identity = key.identity
    return ReportedKey(
        reference="0x00000000000000aa",
        label=identity.label.decode(),
        object_class=identity.object_class.value,
        **{"attributes": {"id": f"0x{identity.key_id.hex()}"}, "use_quorum": 0, **told},  # type: ignore[arg-type]
    )


def lint(keys):
    return judge(keys, LintOptions(), KeyRecords(now=NOW)).findings


def asked(key: Key, *rules: str, beside: KeyRecords | None = None, **wanted: object) -> LintResult:
    """Check one key against these rules."""
    return judge((key,), LintOptions(rules=rules, **wanted), beside or KeyRecords(now=NOW))  # type: ignore[arg-type]


def outcome(verdict: LintResult) -> str:
    """The result of the only selected rule."""
    if verdict.findings:
        return verdict.findings[0].saw
    return f"? {verdict.unjudged[0].doubt.why}" if verdict.unjudged else ""


def named(label: bytes) -> Identity:
    return Identity(ObjectClass.PRIVATE, b"\x01", label)


def test_good_keys_violate_no_rule() -> None:
    assert lint((GOOD, AES, PUBLIC)) == ()


@pytest.mark.parametrize(
    ("key", "rules"),
    [
        (replace(GOOD, attributes=GOOD.attributes | {"extractable"}), {"KY-01", "KY-03"}),
        (replace(GOOD, attributes=GOOD.attributes | {"extractable", "wrap_with_trusted"}), {"KY-01"}),
        (replace(ROOT, attributes=GOOD.attributes - {"local"}), {"KY-02"}),
        (replace(AES, attributes=AES.attributes | {"trusted", "extractable"}), {"KY-01", "KY-03", "KY-04"}),
        (replace(GOOD, bits=1024), {"KY-05"}),
        (replace(AES, key_type="DES3"), {"KY-05"}),
        (replace(AES, key_type="GENERIC", bits=80), {"KY-05"}),
        (replace(GOOD, key_type="EC", bits=None, curve="secp256k1"), {"KY-05"}),
        (replace(AES, attributes=AES.attributes | {"wrap", "decrypt"}), {"KY-06"}),
        (replace(GOOD, identity=named(b"")), {"KY-08"}),
        (replace(AES, identity=Identity(ObjectClass.SECRET, b"", b"hsmctl-transport-00")), {"KY-10"}),
    ],
)
def test_each_rule_finds_its_violations(key: Key, rules: set[str]) -> None:
    assert {finding.rule.rule_id for finding in lint((key,))} == rules


def test_a_violation_is_reported_once_for_a_key_pair() -> None:
    weak = [replace(key, key_type="EC", bits=None, curve="secp256k1") for key in (GOOD, PUBLIC)]
    assert [finding.key.identity.object_class for finding in lint(weak)] == [ObjectClass.PRIVATE]
    assert [finding.key.identity.object_class for finding in lint(weak[1:])] == [ObjectClass.PUBLIC]


def test_equal_labels_are_found_only_within_a_class() -> None:
    twin = replace(AES, identity=AES.identity._replace(key_id=b"\x09"))
    assert [finding.saw for finding in lint((AES, twin))] == ["has the same label as 1 other secret-key"] * 2


@pytest.mark.parametrize("labels", [(b"one", b"two"), (b"", b"")])
def test_two_private_keys_with_one_id_are_found(labels) -> None:
    keys = [replace(GOOD, identity=named(label)) for label in labels]
    assert [finding.saw for finding in lint(keys)] == ["has the same id as 1 other private-key"] * 2


@pytest.mark.parametrize(
    "identities",
    [
        [Identity(ObjectClass.SECRET, b"", label) for label in (b"one", b"two")],
        [Identity(ObjectClass.PUBLIC, b"\1", label) for label in (b"one", b"two")],
        [Identity(ObjectClass.SECRET, b"\1", b"one"), Identity(ObjectClass.PRIVATE, b"\1", b"two")],
    ],
    ids=["no id", "public keys", "two classes"],
)
def test_ids_that_confuse_no_program_are_no_finding(identities) -> None:
    keys = [replace(AES, identity=identity) for identity in identities]
    assert judge(keys, LintOptions(rules=["KY-08"]), KeyRecords(now=NOW)).findings == ()


def test_two_users_may_have_one_id() -> None:
    keys = [replace(GOOD, identity=named(owner.encode()), owner=owner) for owner in ("ann", "bob")]
    assert judge(keys, LintOptions(rules=["KY-08"]), KeyRecords(now=NOW, reports={})).findings == ()


def test_allowed_labels_and_selected_rules_are_respected() -> None:
    leaving = replace(GOOD, attributes=GOOD.attributes | {"extractable"}, bits=1024)
    found = asked(leaving, "KY-01", "KY-03", "KY-05", allow=["tls-*"]).findings
    assert [finding.rule.rule_id for finding in found] == ["KY-05"]
    assert [judged.rule.rule_id for judged in asked(leaving, "KY-03").rules] == ["KY-03"]


def test_findings_are_sorted_by_severity_with_reason_and_fix() -> None:
    found = lint((replace(AES, identity=AES.identity._replace(label=b"")), replace(GOOD, bits=1024)))
    assert [finding.rule.severity for finding in found] == [RuleSeverity.HIGH, RuleSeverity.LOW]
    assert all(rule.fix and rule.basis and rule.says and rule.why for rule in RULES.values())
    assert found[1].fix == "hsmctl key rename 'pkcs11:id=%02;object=;type=secret-key' NEW"


@pytest.mark.parametrize(
    ("rule", "key", "silent"),
    [
        ("KY-01", GOOD, {"extractable"}),
        ("KY-02", ROOT, {"local"}),
        ("KY-03", replace(GOOD, attributes=GOOD.attributes | {"extractable"}), {"wrap_with_trusted"}),
        ("KY-04", replace(AES, attributes=AES.attributes | {"extractable"}), {"trusted"}),
        ("KY-06", replace(AES, attributes=AES.attributes | {"wrap"}), {"decrypt"}),
        ("KY-06", AES, {"wrap", "decrypt"}),
    ],
)
def test_unreported_attributes_are_unjudged_until_cloudhsm_cli_reports_them(
    rule: str, key: Key, silent: set[str]
) -> None:
    quiet = replace(key, attributes=key.attributes - silent, unknown=frozenset(silent))
    names = ", ".join(sorted(name.replace("_", "-") for name in silent))
    assert outcome(asked(quiet, rule)) == f"? the PKCS#11 library does not report {names}"
    bad = rule not in ("KY-02", "KY-03")
    for value in (True, False):
        told = {name.replace("_", "-"): value for name in silent}
        report = reported(key, attributes={"id": f"0x{key.identity.key_id.hex()}", **told})
        seen = outcome(asked(quiet, rule, beside=KeyRecords(now=NOW, reports=reports_of([report]))))
        assert bool(seen) is (value is bad)
        assert not seen.startswith("?")


@pytest.mark.parametrize(
    ("key", "why"),
    [
        (replace(GOOD, bits=None), "? the PKCS#11 library does not report its length"),
        (replace(GOOD, key_type="EC"), "? its curve is unknown"),
        (replace(AES, key_type="0x80000001"), "? hsmctl does not know the key type 0x80000001"),
    ],
)
def test_an_unknown_size_is_unjudged(key: Key, why: str) -> None:
    assert outcome(asked(key, "KY-05")) == why


@pytest.mark.parametrize(
    ("birth", "saw"),
    [
        (
            KeyOrigin(at=NOW - timedelta(days=1200), made=True, source="made"),
            "is 1,200 days old; the limit is 1,095 (made)",
        ),
        (KeyOrigin(at=NOW - timedelta(days=1000), made=True, source="made"), ""),
        (
            KeyOrigin(at=NOW - timedelta(days=1200), made=False, source="seen"),
            "is at least 1,200 days old; the limit is 1,095 (seen)",
        ),
        (
            KeyOrigin(at=NOW - timedelta(days=10), made=False, source="seen"),
            "? the key's age is unknown (first seen less than one cryptoperiod ago)",
        ),
    ],
)
def test_a_key_is_young_only_if_its_creation_is_known(birth: KeyOrigin, saw: str) -> None:
    assert outcome(asked(GOOD, "KY-07", beside=KeyRecords(now=NOW, births={GOOD.identity: birth}))) == saw


def test_unrecorded_and_ambiguous_keys_have_no_age() -> None:
    born = {GOOD.identity: KeyOrigin(at=NOW, made=True, source="made")}
    assert "this machine has no record" in outcome(asked(AES, "KY-07", beside=KeyRecords(now=NOW, births=born)))
    verdict = judge((GOOD, GOOD), LintOptions(rules=["KY-07"]), KeyRecords(now=NOW, births=born))
    assert [len(each.keys) for each in verdict.unjudged] == [2]
    closed = KeyRecords(now=NOW, births=Doubt("the journal cannot be read", "ls"))
    assert outcome(asked(GOOD, "KY-07", beside=closed)) == "? the journal cannot be read"


def test_a_custom_maximum_age_applies_by_label() -> None:
    beside = KeyRecords(
        now=NOW, births={GOOD.identity: KeyOrigin(at=NOW - timedelta(days=400), made=True, source="made")}
    )
    assert outcome(asked(GOOD, "KY-07", beside=beside, periods=parse_periods(["365"])))
    assert not outcome(asked(GOOD, "KY-07", beside=beside, periods=parse_periods(["tls-*=7300", "365"])))
    for wrong in ("soon", "tls=", "0", "-1"):
        with pytest.raises(UsageError):
            parse_periods([wrong])


def record(kind: str, **fields: object) -> dict[str, object]:
    return {"kind": kind, "pid": 7, "at": NOW.isoformat(), "on": "hsm-1", **fields}


def generated(on: str = "hsm-1", **more: object) -> list[dict[str, object]]:
    """The journal records of a created key."""
    spec = {"kind": "rsa", "label": GOOD.identity.label.hex(), "key_id": "01"}
    return [record("key-generate", spec=spec, **{"on": on, **more}), record("key-generated", label=spec["label"])]


def test_the_journal_gives_the_age_of_keys_created_on_this_token() -> None:
    names = {"class": "private-key", "id": "01", "label": GOOD.identity.label.hex()}
    other = {f"to_{name}": value for name, value in {**names, "label": "aa"}.items()}
    made = KeyOrigin(at=NOW, made=True, source=f"created by hsmctl on {NOW:%Y-%m-%d}")
    assert journal_origins(generated(), "", ["hsm-1"]) == {GOOD.identity: made}
    assert journal_origins(generated()[:1], "", ["hsm-1"]) == {}
    assert journal_origins(generated("elsewhere"), "", ["hsm-1"]) == {}
    assert journal_origins(generated("hsm-gone", cluster_id="cluster-a"), "cluster-a", ["hsm-1"]) == {
        GOOD.identity: made
    }
    assert journal_origins(generated("hsm-1", cluster_id="cluster-b"), "cluster-a", ["hsm-1"]) == {}
    assert journal_origins([*generated(), record("key-deleted", **names)], "", ["hsm-1"]) == {}
    renamed = journal_origins([*generated(), record("key-renamed", **names, **other)], "", ["hsm-1"])
    assert renamed[GOOD.identity._replace(label=b"\xaa")] == made
    imported = journal_origins([record("key-import", **names)], "", ["hsm-1"])
    assert [birth.made for birth in imported.values()] == [False]
    assert [birth.made for birth in check_origins({GOOD.identity: NOW}).values()] == [False]


@pytest.mark.parametrize(
    ("key", "told", "saw"),
    [
        (GOOD, {"shared": {"a": "full", "b": "full"}}, ""),
        (GOOD, {"shared": {"a": "full", "b": "full", "c": "full"}}, "is shared with 3 users: a, b, c"),
        (GOOD, {"use_quorum": None}, ""),
        (ROOT, {}, "can be used and changed without approvals"),
        (ROOT, {"use_quorum": 2}, ""),
        (ROOT, {"manage_quorum": 2}, ""),
        (ROOT, {"use_quorum": None}, "? cloudhsm-cli does not report its quorum values"),
        (ROOT, {"manage_quorum": None}, "? cloudhsm-cli does not report its quorum values"),
    ],
)
def test_sharing_and_approvals_come_from_cloudhsm_cli(key: Key, told: dict[str, object], saw: str) -> None:
    beside = KeyRecords(now=NOW, reports=reports_of([reported(key, **told)]))
    result = asked(key, "KY-09", beside=beside)
    assert outcome(result) == saw
    assert any(violation.is_overshared for violation in result.findings) == saw.startswith("is shared")


def test_a_violation_names_the_use_to_turn_off() -> None:
    (violation,) = asked(replace(AES, attributes=AES.attributes | {"wrap", "decrypt"}), "KY-06").findings
    assert (violation.saw, violation.surplus_use) == ("may wrap and decrypt", "wrap")
    assert "can no longer wrap" in violation.stops


@pytest.mark.parametrize(
    ("uses", "settings", "purpose"),
    [
        ("encrypt decrypt sign", "sign=false", "sign"),
        ("wrap unwrap sign", "sign=false", "sign"),
        ("encrypt decrypt wrap", "wrap=false", "kek"),
        ("encrypt decrypt wrap unwrap", "wrap=false encrypt=false", "data"),
    ],
)
def test_a_secret_key_can_still_read_what_it_has_protected(uses: str, settings: str, purpose: str) -> None:
    (violation,) = asked(replace(AES, attributes=frozenset(uses.split())), "KY-06").findings
    generate, change = commands_in(violation.fix)
    assert " ".join(change.arguments[1:]) == settings
    assert f"--for {purpose}" in generate


def test_a_private_key_can_still_sign() -> None:
    identity = AES.identity._replace(object_class=ObjectClass.PRIVATE)
    key = replace(AES, identity=identity, key_type="RSA", attributes=frozenset({"sign", "decrypt"}))
    (violation,) = asked(key, "KY-06").findings
    assert violation.surplus_use == "decrypt"
    assert "can no longer be decrypted" in violation.stops


@pytest.mark.parametrize("rule", sorted(RULES.keys() - {"KY-06"}))
def test_a_fix_that_takes_a_permission_away_says_what_stops(rule: str) -> None:
    verbs = {command.verb for command in commands_in(RULES[rule].fix)}
    assert bool(RULES[rule].stops) == bool(verbs & {"key set", "key disable"})


def test_missing_and_ambiguous_reports_are_unjudged() -> None:
    twice = reports_of([reported(GOOD), reported(GOOD)])
    assert outcome(asked(GOOD, "KY-09", beside=KeyRecords(now=NOW, reports=twice))).startswith(
        "? cloudhsm-cli lists several"
    )
    assert outcome(asked(GOOD, "KY-09", beside=KeyRecords(now=NOW, reports={}))) == "? cloudhsm-cli does not list it"
    one = KeyRecords(now=NOW, reports=reports_of([reported(GOOD)]))
    assert outcome(asked(GOOD, "KY-09", beside=one, guarded=["tls-*"])).startswith(
        "can be used and changed without approvals"
    )
    assert outcome(asked(GOOD, "KY-09")) == "? the rule was not selected"
    beyond = asked(GOOD, "KY-09", beside=KeyRecords(now=NOW, beyond={"KY-09": "a token's keys have one user"}))
    assert (beyond.unjudged, [judged.beyond for judged in beyond.rules]) == ((), ["a token's keys have one user"])


@pytest.mark.parametrize(
    ("label", "count"), [(b"RootCA-priv", 1), (b"AcmeCA", 1), (b"ca:Private", 1), (b"webCACHE", 0), (b"local", 0)]
)
def test_only_recognized_ca_keys_are_counted(label: bytes, count: int) -> None:
    assert asked(replace(GOOD, identity=named(label)), "KY-02").rules[0].keys == count


@pytest.mark.parametrize("rule", ["KY-03", "KY-04", "KY-09"])
def test_a_rule_says_that_it_recognized_nothing(rule: str) -> None:
    assert asked(GOOD, rule).rules[0].note.startswith("no ")


def test_keys_that_were_not_listed_may_be_ca_keys() -> None:
    (result,) = asked(GOOD, "KY-02", beside=KeyRecords(now=NOW, gap=Doubt("no password", ""))).rules
    assert not result.beyond
