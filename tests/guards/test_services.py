"""Guards of services that the commands refuse earlier, or that only a real HSM reaches."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.changes import scenes
from support.changes.meanwhile import Pause, connect, happen, interrupt
from support.changes.ordinary_world import usable
from support.changes.scenes import END, Scene, run
from support.host.memory_clients import MemoryConsole, MemorySession
from support.key.clones import CLONE
from support.world import CLUSTER, HSMS, ZONES

from hsmctl.base.errors import Conflict, Denied, ExitCode, HsmctlError, NotFound, Partial, Unreachable, UsageError
from hsmctl.change.rules.precondition import Precondition
from hsmctl.cluster.guards import Guards
from hsmctl.cluster.hsms import Hsms
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.cluster.safety_checks import SafetyChecks
from hsmctl.key.creating.derive import KeyDerive
from hsmctl.key.creating.generate import NewKeys
from hsmctl.key.creating.sharing_and_quorum import NewKeyAccess
from hsmctl.key.creating.transport_keys import aes_key_wrap
from hsmctl.key.rules.key_access import KeyAccess
from hsmctl.key.using.exporting import _web_key
from hsmctl.sync.removing.removal_check import RemovalCheck
from hsmctl.token.rules.key import KeyKind, KeySpec

pytestmark = pytest.mark.extended
SPEC = KeySpec(kind=KeyKind.AES, size="256", label=b"new", key_id=b"1")


def failing(error):
    def fail(*_, **__):
        raise error

    return fail


class DeniedMetrics:
    def __getattr__(self, name):
        return failing(Denied("cloudwatch", "not authorized"))


@pytest.fixture
def replica(world):
    return connect(world).replicas.for_keys(world.plane.held[CLUSTER])[0]


def test_no_key_is_generated_in_a_wrong_size_or_without_an_hsm(world, replica):
    new_keys = connect(world).use(NewKeys)
    with pytest.raises(UsageError, match="invalid size"):
        new_keys.generate([replica], replace(SPEC, size="100"), seconds=60)
    with pytest.raises(HsmctlError, match="HSM"):
        new_keys.generate([], SPEC, seconds=60)
    with pytest.raises(Unreachable, match="being created"):
        new_keys.generate([replace(replica, absent="being created")], SPEC, seconds=60)


def test_a_new_key_without_the_wanted_quorum_is_not_reported_as_done(world, replica):
    access = KeyAccess(users=("ann",), use_quorum=2, manage_quorum=2)
    with pytest.raises(Partial, match="quorum is not confirmed"):
        connect(world).use(NewKeyAccess).share(replica, world.tokens.held[CLUSTER][0], access)


def test_a_key_of_the_cli_that_the_library_never_lists_is_an_error(world):
    token = SimpleNamespace(objects=SimpleNamespace(find=lambda _: []))
    with pytest.raises(Unreachable, match="does not list the new key"):
        connect(world).use(NewKeyAccess)._wait_until_listed(token, usable("new").identity)


def test_a_read_only_context_extracts_no_derived_secret(world, replica):
    world.context = replace(world.context, read_only=True)
    with pytest.raises(HsmctlError, match="read-only"):
        connect(world).use(KeyDerive)._extract_secret_by_wrapping(replica, None, usable("data"), None, 32)


def test_a_token_without_padded_key_wrap_wraps_nothing():
    with pytest.raises(Conflict, match="RFC 5649"):
        aes_key_wrap(SimpleNamespace(label="old", offers=lambda _: False))


def test_an_ml_dsa_key_is_not_written_as_jwk():
    with pytest.raises(UsageError, match="ML-DSA"):
        _web_key(None, replace(usable("signer"), key_type="ML-DSA"), "thumbprint", "")


def test_no_plan_adds_more_hsms_than_a_cluster_can_have(world):
    with pytest.raises(Conflict, match="cannot have 43 HSMs"):
        connect(world).use(Hsms).plan_add(world.plane.held[CLUSTER], ZONES[:1] * 40, {})


def test_a_check_does_not_pass_for_a_cluster_that_is_gone(world):
    with pytest.raises(NotFound, match="it existed when this was planned"):
        connect(world).use(SafetyChecks)._recheck(Precondition(what="", holds=True), {"cluster_id": CLONE})


def test_an_hsm_is_not_taken_for_working_if_its_health_cannot_be_read(world):
    connection = connect(world)
    connection.outside |= {AwsMetrics: DeniedMetrics()}
    cluster = world.plane.held[CLUSTER]
    with pytest.raises(Denied):
        connection.use(RemovalCheck).failed_ids(cluster, cluster.hsms[0])


def test_a_host_that_cannot_list_its_hsms_does_not_count_as_connected(world, monkeypatch):
    monkeypatch.setattr(MemoryConsole, "hsms", failing(Unreachable("cluster hsm-info", "no answer")))
    assert not connect(world).use(Guards).check_connected(CLUSTER, "app1").holds


def test_mutual_tls_is_not_enforced_while_a_host_connects_to_no_hsm(world, monkeypatch):
    scenes.certificates_on_hosts(world)
    hsms = MemoryConsole.hsms
    monkeypatch.setattr(MemoryConsole, "hsms", lambda console: () if console.host == "app2" else hsms(console))
    assert "not connected to any HSM" in run(world, f"mtls enforce --allow-sources test {END}").err
    assert world.consoles.cluster.enforced == "none"


def test_a_quorum_that_every_hsm_refuses_is_denied_and_not_partial(world, monkeypatch):
    scenes.quorum_of_two(world)
    monkeypatch.setattr(MemorySession, "set_quorum_value", failing(Denied("cloudhsm-cli", "refused")))
    assert run(world, f"quorum set cluster 2 {END}").code == ExitCode.DENIED


def test_a_replication_needs_a_whole_listing(tmp_path, monkeypatch):
    keys = MemorySession.keys
    with Scene("", world=scenes.clones).set_up(tmp_path / "world") as world:
        monkeypatch.setattr(MemorySession, "keys", lambda *values, **how: (keys(*values, **how)[0], 9))
        assert "its keys have changed" in world.consoles.copy("--filter", "data").err


def test_the_old_key_stays_enabled_while_an_hsm_lacks_its_successor(world, monkeypatch):
    cluster = world.consoles.cluster
    report = cluster.report

    def report_new_key_as_uneven(key):
        return replace(report(key), coverage="inconsistent") if key.identity.label == b"new" else report(key)

    monkeypatch.setattr(cluster, "report", report_new_key_as_uneven)
    assert run(world, "key rotate data --label new --disable-old").code == ExitCode.PARTIAL
    assert "encrypt" in world.tokens.held[CLUSTER][0].attributes


def test_a_resumed_rotation_does_not_adopt_its_key_beside_a_namesake(world):
    resume = interrupt(world, "key rotate data --label new --disable-old", "step-done")
    world.tokens.held[CLUSTER].append(usable("new"))
    assert "another key has got the label new" in run(world, resume).err
    assert [record["kind"] for record in world.journal.written].count("key-generated") == 1


@pytest.mark.parametrize("line", ["user unlock ann", "user mfa remove ann"])
def test_a_password_is_not_set_if_its_place_was_emptied_after_the_plan(world, line):
    happen(world, scenes._user("ann", role="admin", **({"failures": 5} if "unlock" in line else {"mfa": True})))
    before = world.consoles.cluster.users[HSMS[0]]["ann"]
    ran = run(world, f"{line} {END}", Pause(world.stored.parameters.clear))
    assert "no longer certain that it is the current one" in ran.err, ran.err
    assert world.consoles.cluster.users[HSMS[0]]["ann"] == before
