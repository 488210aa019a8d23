"""`--require-scope full` can be met beside stored certificates, and says what to do if it is not."""

import pytest
from support.host.memory_clients import ADMIN_PASSWORD, Stored
from support.status.scheduled_world import ScheduledWorld
from support.world import CLUSTER, HSMS, NOW

from hsmctl.state.remember import store
from hsmctl.state.rules.certificate_readings import reading_observation
from hsmctl.state.rules.certificates import CertificateKind, CertificateReading, SeenCertificate

FULL_SCOPE = ("sync", "check", "--require-scope", "full")


@pytest.fixture
def world(tmp_path):
    """AWS counts one key more than there are."""
    world = ScheduledWorld.at(tmp_path)
    world.estate.keys = {hsm_id: [6.0] * 30 for hsm_id in HSMS}
    return world


def list_one_certificate(world, *users):
    texts = dict.fromkeys(("name", "subject", "issuer", "sha256", "key_algorithm", "key_sha256"), "web")
    certificates = tuple(
        SeenCertificate(part=user, not_before=NOW, not_after=NOW, is_authority=False, **texts) for user in users
    )
    reading = CertificateReading(kind=CertificateKind.STORED, at=NOW, certificates=certificates)
    store(world.hsmctl(world.context, folder=world.folder).history, CLUSTER, [reading_observation(reading)])


def add_user_without_password(world, name):
    for users in world.consoles.cluster.users.values():
        users[name] = Stored("crypto-user", ADMIN_PASSWORD)


def test_a_higher_count_advises_to_list_the_certificates(world):
    ran = world.run(*FULL_SCOPE)
    assert ran.code == 6
    assert "next: hsmctl key cert list" in ran.out


def test_a_known_certificate_explains_a_higher_count(world):
    list_one_certificate(world, "crypto_user")
    assert world.run(*FULL_SCOPE).code == 0


def test_a_certificate_that_two_users_have_listed_explains_one_key(world):
    world.estate.keys = {hsm_id: [7.0] * 30 for hsm_id in HSMS}
    list_one_certificate(world, "crypto_user", "ann")
    assert world.run(*FULL_SCOPE).code == 6


@pytest.mark.parametrize(("user", "advice"), [("billing", "passwords.billing"), ("kmsuser", "--require-keys")])
def test_a_certificate_does_not_show_that_an_unlisted_user_has_no_key(world, user, advice):
    add_user_without_password(world, user)
    list_one_certificate(world, "crypto_user")
    ran = world.run(*FULL_SCOPE)
    assert ran.code == 6
    assert advice in ran.out
