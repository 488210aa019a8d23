"""Which of the known certificates raise an alarm, and that the list lasts."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.sample_cluster import CLUSTER
from support.world import NOW

from hsmctl.state.rules.certificate_list import list_certificates
from hsmctl.state.rules.certificate_readings import certificate_readings, reading_observation
from hsmctl.state.rules.certificate_steps import shared_id_fix
from hsmctl.state.rules.certificates import CertificateKind, CertificateReading, SeenCertificate, merged_certificates
from hsmctl.state.rules.memory_file import pack_memory, unpack_memory
from hsmctl.state.rules.observation import Memory, Observation, Scope
from hsmctl.state.rules.open_problems import compact


def in_days(days):
    return NOW + timedelta(days=days)


OLD = SeenCertificate(
    name="old",
    part="app",
    subject="CN=www",
    issuer="CN=CA",
    not_before=in_days(-80),
    not_after=in_days(10),
    sha256="01",
    key_algorithm="ec",
    key_sha256="first key",
    is_authority=False,
    key_id="0a",
)
RENEWED = replace(OLD, name="renewed", sha256="02", not_before=in_days(-1), not_after=in_days(90), key_id="0c")
WITH_SAME_ID = replace(RENEWED, name="twin", sha256="04", key_id=OLD.key_id)
REKEYED = replace(RENEWED, key_sha256="second key")
ISSUER = replace(OLD, name="ca", sha256="03", subject="CN=CA", key_sha256="ca", is_authority=True, key_id="")
BY_ANOTHER_CA = replace(RENEWED, issuer="CN=Next")
CROSS = replace(ISSUER, name="cross", issuer="CN=Old", key_id="0b", is_self_signed=False, has_key_usage=True)
NEXT_CROSS = replace(CROSS, name="next", sha256="05", not_after=in_days(900), key_id="")
ROOT = replace(NEXT_CROSS, name="root", issuer="CN=CA", is_self_signed=True)
ENDING_ROOT = replace(CROSS, name="root", issuer="CN=CA", is_self_signed=True)
LEAF_OF_ROOT_KEY = replace(NEXT_CROSS, is_authority=False)


def living(days, left):
    return replace(OLD, not_before=in_days(left - days), not_after=in_days(left))


def reading(*certificates, kind=CertificateKind.STORED):
    return CertificateReading(kind=kind, at=NOW, certificates=certificates)


def due_names(*readings):
    return [listed.name for listed in list_certificates(readings, NOW) if listed.needs_renewal]


@pytest.mark.parametrize(
    ("stored", "due"),
    [
        pytest.param([OLD], ["old"], id="alone"),
        pytest.param([replace(OLD, not_after=in_days(31))], [], id="more than 30 days"),
        pytest.param([replace(OLD, is_dismissed=True)], [], id="dismissed"),
        pytest.param([OLD, replace(OLD, part="other user")], ["old"], id="listed by two users"),
        pytest.param([OLD, RENEWED], [], id="renewed"),
        pytest.param([OLD, replace(RENEWED, subject="CN=www,O=New")], [], id="renewed with another name"),
        pytest.param([OLD, replace(RENEWED, not_before=in_days(1))], ["old"], id="the renewal has not begun"),
        pytest.param(
            [OLD, replace(RENEWED, not_before=in_days(-70), not_after=in_days(20))],
            ["renewed"],
            id="the renewal is due too",
        ),
        pytest.param([OLD, WITH_SAME_ID], ["old"], id="the renewal has the same id"),
        pytest.param([replace(OLD, not_after=in_days(60)), WITH_SAME_ID], ["old"], id="the same id, long before"),
        pytest.param([OLD, RENEWED, WITH_SAME_ID], ["old"], id="one of two renewals has the same id"),
        pytest.param([replace(OLD, is_dismissed=True), WITH_SAME_ID], [], id="the same id, dismissed"),
        pytest.param([replace(OLD, key_id=""), replace(RENEWED, key_id="")], [], id="both without an id"),
        pytest.param([OLD, REKEYED], ["old"], id="new key"),
        pytest.param([replace(OLD, not_after=in_days(-1)), REKEYED], [], id="new key, after the end"),
        pytest.param([OLD, replace(REKEYED, key_id=OLD.key_id)], ["old"], id="new key, same id"),
        pytest.param([OLD, BY_ANOTHER_CA], [], id="renewed by another CA"),
        pytest.param([CROSS, NEXT_CROSS], [], id="a CA, renewed"),
        pytest.param([CROSS, ROOT], ["cross"], id="a root renews no cross-certificate"),
        pytest.param([ENDING_ROOT, NEXT_CROSS], ["root"], id="a cross-certificate renews no root"),
        pytest.param([replace(CROSS, issuer="CN=CA"), ROOT], ["cross"], id="self-issued, by the former key"),
        pytest.param(
            [replace(CROSS, issuer_identifier="01"), replace(NEXT_CROSS, issuer_identifier="02")],
            ["cross"],
            id="a CA, from another key of its issuer",
        ),
        pytest.param([CROSS, replace(NEXT_CROSS, issuer_identifier="02")], [], id="only one names the issuer's key"),
        pytest.param([CROSS, replace(NEXT_CROSS, subject="CN=New")], ["cross"], id="a CA under another name"),
        pytest.param(
            [replace(CROSS, key_identifier="01"), replace(NEXT_CROSS, key_identifier="02")],
            ["cross"],
            id="a CA with another key identifier",
        ),
        pytest.param([ENDING_ROOT, LEAF_OF_ROOT_KEY], ["root"], id="a leaf renews no root"),
        pytest.param([replace(ENDING_ROOT, has_key_usage=False), LEAF_OF_ROOT_KEY], [], id="a placeholder of OpenSSL"),
        pytest.param([replace(CROSS, has_key_usage=False), LEAF_OF_ROOT_KEY], ["cross"], id="no placeholder"),
        pytest.param([living(45, 16)], [], id="45 days, before the last third"),
        pytest.param([living(45, 14)], ["old"], id="45 days, in the last third"),
        pytest.param([living(31, 20)], [], id="31 days"),
        pytest.param([living(30.05, 29)], [], id="30 days, on the first day"),
        pytest.param([living(30, 9)], ["old"], id="30 days, in the last third"),
        pytest.param([living(400, 29)], ["old"], id="a long life"),
        pytest.param([OLD, replace(REKEYED, subject="CN=shop")], ["old"], id="another site"),
        pytest.param([OLD, replace(REKEYED, key_algorithm="rsa")], ["old"], id="RSA beside EC"),
        pytest.param([OLD, replace(REKEYED, not_before=in_days(-99))], ["old"], id="an older key"),
        pytest.param([replace(OLD, subject=""), replace(REKEYED, subject="")], ["old"], id="no subjects"),
        pytest.param([replace(OLD, is_authority=True), REKEYED], ["old"], id="a CA with a new key"),
        pytest.param([ISSUER], ["ca"], id="an issuer alone"),
        pytest.param([ISSUER, RENEWED], ["ca"], id="an issuer that is needed"),
        pytest.param([ISSUER, OLD, BY_ANOTHER_CA], [], id="the issuer of the old certificate"),
        pytest.param([ISSUER, replace(OLD, is_dismissed=True)], [], id="the issuer of a dismissed certificate"),
        pytest.param([replace(ISSUER, key_id="0b"), OLD, BY_ANOTHER_CA], ["ca"], id="a CA of the cluster"),
    ],
)
def test_which_stored_certificates_are_due(stored, due):
    assert due_names(reading(*stored)) == due


@pytest.mark.parametrize(
    "other",
    [
        replace(REKEYED, subject="CN=shop"),
        replace(REKEYED, key_algorithm="rsa"),
        replace(REKEYED, not_before=in_days(-99)),
    ],
)
def test_only_a_change_of_key_ends_the_alarm_after_the_end(other):
    assert due_names(reading(replace(OLD, not_after=in_days(-1)), other)) == ["old"]


@pytest.mark.parametrize("changes", [{"is_authority": True}, {"subject": ""}])
def test_a_ca_or_a_certificate_without_a_subject_has_no_change_of_key(changes):
    old = replace(OLD, not_after=in_days(-1), **changes)
    assert due_names(reading(old, replace(REKEYED, **changes))) == ["old"]


@pytest.mark.parametrize(
    ("old", "new", "due"),
    [
        pytest.param(CROSS, ROOT, [], id="a CA's, from different issuers"),
        pytest.param(CROSS, NEXT_CROSS, ["cross"], id="a CA's, from one issuer"),
        pytest.param(CROSS, replace(ROOT, is_authority=False), ["cross"], id="only the old one is a CA's"),
        pytest.param(replace(CROSS, is_authority=False), ROOT, ["cross"], id="only the new one is a CA's"),
        pytest.param(ENDING_ROOT, replace(ROOT, subject="CN=B", issuer="CN=B"), ["root"], id="both self-signed"),
    ],
)
def test_which_certificates_of_one_key_may_share_an_id(old, new, due):
    assert due_names(reading(replace(old, not_after=in_days(200)), replace(new, key_id=old.key_id))) == due


@pytest.mark.parametrize(
    ("has_key_usage", "issued", "step"),
    [
        pytest.param(True, [], "key set", id="a root"),
        pytest.param(False, [OLD], "key set", id="a root of OpenSSL that has issued"),
        pytest.param(False, [], "--replace", id="a placeholder of OpenSSL"),
    ],
)
def test_only_a_real_ca_keeps_the_certificate_with_its_former_name(has_key_usage, issued, step):
    old = replace(ENDING_ROOT, has_key_usage=has_key_usage)
    new = replace(ROOT, subject="CN=B", issuer="CN=B", key_id=old.key_id)
    assert step in str(shared_id_fix(old, new, [old, new, *issued], "orders", NOW))


def test_an_issuer_is_not_needed_by_what_its_namesake_has_issued():
    issuer = replace(ISSUER, key_identifier="01")
    assert not due_names(reading(issuer, OLD, replace(RENEWED, issuer_identifier="02")))


@pytest.mark.parametrize(("other", "due"), [(ROOT, ["cross"]), (NEXT_CROSS, [])])
def test_a_reading_of_0_10_0_is_judged_by_names(other, due):
    observation = reading_observation(reading(CROSS, other))
    for fields in observation.details["certificates of stored "]["certificates"]:
        for name in ("is_self_signed", "has_key_usage", "key_identifier", "issuer_identifier"):
            del fields[name]
    (opened,) = certificate_readings([observation]).values()
    assert due_names(opened) == due


def test_a_client_certificate_has_no_successor_in_another_component():
    assert due_names(reading(OLD, RENEWED, kind=CertificateKind.CLIENT)) == ["old"]


@pytest.mark.parametrize(("days_left", "due"), [(3, []), (1, ["old"])])
def test_a_short_certificate_of_an_integration_is_due_after_two_thirds(days_left, due):
    short = replace(OLD, not_before=in_days(days_left - 6), not_after=in_days(days_left))
    assert due_names(reading(short, kind=CertificateKind.INTEGRATION), reading(short)) == due


def test_a_reading_keeps_the_parts_that_it_did_not_see():
    of_other_user = replace(RENEWED, part="other")
    assert merged_certificates(reading(OLD, of_other_user), [], {"app"}) == (of_other_user,)


def test_a_reading_is_stored_and_outlives_other_observations():
    much_later = Observation(at=in_days(400), position=in_days(400), scope=Scope())
    memory = compact(Memory(observations=(reading_observation(reading(OLD)), much_later)), CLUSTER)
    stored = unpack_memory(pack_memory(memory))
    assert list(certificate_readings(stored.observations).values()) == [reading(OLD)]


def test_a_damaged_reading_counts_as_none():
    damaged = Observation(at=NOW, scope=Scope(), details={"certificates of stored ": {"kind": "stored"}})
    assert not certificate_readings([damaged])
