"""The check finds a missing key also if the key availability check refuses the whole listing for it."""

from contextlib import contextmanager
from dataclasses import replace

import pytest
from support.host.memory_clients import MemoryConsole, MemoryConsoles, MemorySession
from support.status.scheduled_world import KEYS, ScheduledWorld
from support.world import CLUSTER, HSMS

from hsmctl.aws.cluster import HsmState
from hsmctl.host.rules.cli_messages import as_error

CHECK = ("sync", "check")
NAMED = "Key {} does not meet the availability requirements - The key must be available on at least 2 HSMs"
UNNAMED = "Cannot perform the requested key operation as the key must be available on at least 2 HSMs"
MESSAGES = (NAMED.format(0), UNNAMED)


class StrictConsoles(MemoryConsoles):
    """A host whose `key list` fails with `message` while a key is not on every HSM."""

    message = NAMED.format(0)
    takes_other_configuration = False

    @contextmanager
    def open(self, host, cluster_id, config=""):
        consoles = self

        class Session(MemorySession):
            def keys(self, only=None, *, verbose=True):
                if any(key.coverage != "full" for key in consoles.cluster.keys):
                    raise as_error("key list", consoles.message)
                return super().keys(only, verbose=verbose)

        class Console(MemoryConsole):
            @contextmanager
            def login(self, login, role, factor=None):
                yield Session(consoles.cluster, login.user)

            @contextmanager
            def without_availability_check(self):
                yield MemoryConsole(consoles.cluster, cluster_id, host) if consoles.takes_other_configuration else self

        yield Console(self.cluster, cluster_id, host)


@pytest.fixture
def world(tmp_path):
    world = ScheduledWorld.at(tmp_path)
    world.consoles = StrictConsoles(world.consoles.cluster)
    world.consoles.cluster.keys = tuple(replace(key, check_value="0x0a0b0c") for key in KEYS)
    assert world.run(*CHECK).code == 0
    world.clock.sleep(60)
    world.lose_key()
    return world


@pytest.mark.parametrize(("handle", "reference"), [("255", "0x00000000000000ff"), ("0xFF", "0x00000000000000ff")])
def test_a_handle_is_read_as_a_reference(handle, reference):
    assert as_error("key list", NAMED.format(handle)).reference == reference


def test_a_second_listing_without_the_check_shows_all_keys(world):
    world.consoles.takes_other_configuration = True
    out = world.run(*CHECK, "-o", "wide").out
    assert "Key key-0 " in out
    assert "Checked all 5 keys" in out


@pytest.mark.parametrize(("message", "name"), list(zip(MESSAGES, (KEYS[0].reference, "of crypto_user"), strict=True)))
def test_the_refusal_alone_shows_that_a_key_is_missing(world, message, name):
    world.consoles.message = message
    ran = world.run(*CHECK)
    assert ran.code == 1
    assert f"Key {name} is not on every HSM" in ran.out
    assert "--via each-hsm" in ran.out
    assert "disable" not in ran.out + ran.err


@pytest.mark.parametrize("message", MESSAGES)
def test_the_problem_lasts_until_the_keys_are_listed_again(world, message):
    world.consoles.message = message
    world.run(*CHECK)
    assert "is not on every HSM" in world.run("status").out
    world.consoles.cluster.keys = KEYS
    assert world.run(*CHECK).code == 0
    assert "is not on every HSM" not in world.run("status").out


@pytest.mark.parametrize("message", MESSAGES)
def test_the_key_counts_as_a_last_copy(world, message):
    world.consoles.message = message
    assert "--allow-last-copy" in world.run("hsm", "remove", HSMS[0], "--allow-unequal", "test", "--dry-run").out


@pytest.mark.parametrize("message", MESSAGES)
def test_the_evidence_for_aws_support_has_the_key(world, message):
    world.consoles.message = message
    world.run("sync", "evidence", "--out", str(world.folder / "case.json"))
    assert '"cause": "missing"' in (world.folder / "case.json").read_text()


def test_a_refusal_while_an_hsm_leaves_is_unknown(world):
    cluster = world.plane.held[CLUSTER]
    leaving = replace(cluster.hsms[2], state=HsmState.DELETE_IN_PROGRESS)
    world.plane.held[CLUSTER] = replace(cluster, hsms=(*cluster.hsms[:2], leaving))
    assert world.run(*CHECK).code == 6


def test_the_second_listing_waits_for_copies_as_the_first_does(tmp_path):
    world = ScheduledWorld.at(tmp_path)
    world.consoles = StrictConsoles(world.consoles.cluster)
    world.consoles.takes_other_configuration = True
    world.lose_key()
    world.estate.keys = {hsm_id: [500.0 + minute for minute in range(60)] for hsm_id in HSMS}
    began = world.clock.monotonic()
    assert "Key key-0 " in world.run(*CHECK).out
    assert 30 < world.clock.monotonic() - began <= 40
