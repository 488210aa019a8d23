"""Proves that a cluster seen as one token has a new key "on every HSM" only if cloudhsm-cli says so for all of them."""

import secrets
import threading
from dataclasses import replace
from pathlib import Path

import pytest
from support.command_run import hsmctl
from support.host.memory_clients import MemoryConsoles
from support.world import CLUSTER, HSMS, World, aes, aws_context

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode, Partial, PinRefused
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.creating.wait_step import replication_check
from hsmctl.key.playbook import KeyPlaybook
from hsmctl.sync.checking.canary import LABEL
from hsmctl.sync.replicas.key_coverage import KeyCoverage
from hsmctl.token.rules.key import Identity, ObjectClass

LIBRARY = TokenEntry(
    name="prod", module="/opt/lib.so", cluster=CLUSTER, user="crypto_user", password=Source(SourceKind.PROMPT)
)
CONTEXT = replace(aws_context(), tokens=(LIBRARY,), canary=True)
KEY_ID = b"12345678"
NEW = f"{LABEL}{KEY_ID.hex()}"
COMMANDS = {"canary": ("sync", "canary"), "generate": ("key", "generate", "aes", "--label", NEW)}


class NoHosts(MemoryConsoles):
    """A context without client hosts."""

    def names(self) -> tuple[str, ...]:
        return ()


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    """A cluster as one token, in which the next key has a known name."""
    monkeypatch.setattr(secrets, "token_bytes", lambda _=0: KEY_ID)
    world = World(keys=())
    world.tokens.held = {"prod": []}
    return world


def report(world: World, coverage: str) -> None:
    attributes = {"class": "secret-key", "id": f"0x{KEY_ID.hex()}"}
    world.consoles.cluster.keys = (ReportedKey(reference="0x1", label=NEW, coverage=coverage, attributes=attributes),)


@pytest.mark.parametrize(
    ("coverage", "connected", "says", "codes"),
    [
        ("full", 3, "on every HSM", {"canary": ExitCode.OK, "generate": ExitCode.OK}),
        ("inconsistent", 3, "every HSM in time", {"canary": ExitCode.NO, "generate": ExitCode.PARTIAL}),
        ("full", 2, "not checked: app1 is connected to 2 of 3", {"canary": ExitCode.PARTIAL, "generate": ExitCode.OK}),
        ("unknown", 3, "does not report its coverage", {"canary": ExitCode.PARTIAL, "generate": ExitCode.OK}),
    ],
)
@pytest.mark.parametrize("command", COMMANDS)
def test_the_answer_follows_the_coverage(
    world: World, tmp_path: Path, command: str, coverage: str, connected: int, says: str, codes: dict[str, int]
) -> None:
    report(world, coverage)
    world.consoles.cluster.connected = set(HSMS[:connected])
    ran = hsmctl(world, *COMMANDS[command], context=CONTEXT, folder=tmp_path)
    assert ran.code == codes[command], ran.out + ran.err
    assert says in ran.out, ran.out + ran.err
    assert world.consoles.cluster.attempts == ["crypto_user"]


def test_each_half_of_a_pair_counts_and_the_token_is_opened_once(world: World, tmp_path: Path) -> None:
    report(world, "full")
    (key,) = world.consoles.cluster.keys
    world.consoles.cluster.keys = tuple(
        replace(key, coverage=coverage, attributes={**key.attributes, "class": object_class})
        for object_class, coverage in (("private-key", "full"), ("public-key", "inconsistent"))
    )
    identities = [Identity(half, KEY_ID, NEW.encode()) for half in (ObjectClass.PRIVATE, ObjectClass.PUBLIC)]
    connection = world.hsmctl(CONTEXT)
    coverages = connection.use(KeyCoverage)
    assert coverages.wait([connection.replicas.token("prod")], identities[:1], 0.0).everywhere
    assert coverages.wait([connection.replicas.token("prod")], identities, 0.0).everywhere is False

    hsmctl(world, *COMMANDS["generate"], context=CONTEXT, folder=tmp_path)
    assert len(world.tokens.logins) == 1


def test_cloudhsm_cli_gets_no_password_that_the_token_has_refused(world: World, tmp_path: Path) -> None:
    world.tokens.errors["prod"] = PinRefused("prod", "CKR_PIN_INCORRECT")
    threads_before = set(threading.enumerate())
    assert hsmctl(world, *COMMANDS["generate"], context=CONTEXT, folder=tmp_path).code == ExitCode.DENIED
    for thread in set(threading.enumerate()) - threads_before:
        thread.join(10)
    assert world.consoles.cluster.attempts == []


@pytest.mark.parametrize(("command", "code"), [("canary", ExitCode.PARTIAL), ("generate", ExitCode.OK)])
def test_without_a_client_host_nothing_is_claimed(world: World, tmp_path: Path, command: str, code: int) -> None:
    world.consoles = NoHosts(world.consoles.cluster)
    ran = hsmctl(world, *COMMANDS[command], context=CONTEXT, folder=tmp_path)
    assert ran.code == code
    assert "was not checked" in ran.out
    assert "on every HSM" not in ran.out


def test_public_keys_of_other_users_do_not_stop_a_canary(world: World, tmp_path: Path) -> None:
    key = aes("of-another-user")
    world.tokens.held["prod"].append(replace(key, identity=key.identity._replace(object_class=ObjectClass.PUBLIC)))
    report(world, "full")
    assert hsmctl(world, "sync", "canary", context=CONTEXT, folder=tmp_path).code == ExitCode.OK


@pytest.mark.parametrize(("approvals", "used"), [(0, True), (1, True), (2, False), (None, False)])
def test_a_deep_diff_uses_a_key_of_cloudhsm_only_if_it_needs_no_quorum(
    world: World, approvals: int | None, used: bool
) -> None:
    key = replace(aes("data"), material=None)
    world.tokens.held = {"prod": [key], "onprem": [key]}
    listed = ReportedKey(reference="0x1", label="data", object_class="secret-key", use_quorum=approvals)
    world.consoles.cluster.keys = (listed,)
    tokens = (replace(LIBRARY, module="/opt/cloudhsm/lib.so"), TokenEntry(name="onprem", module="/usr/lib/p11.so"))
    context = replace(CONTEXT, tokens=tokens, deep_allow=("data",))
    ran = hsmctl(world, "sync", "diff", "prod", "onprem", "--deep", "--yes", context=context)
    assert (("prod", b"data") in world.tokens.used) == used, ran.out + ran.err
    assert ("1 key the same" in ran.out) == used, ran.out + ran.err


def test_the_old_key_is_not_disabled_without_evidence_for_the_new_one(world: World) -> None:
    key = aes("new")
    world.tokens.held["prod"].append(key)
    connection = world.hsmctl(CONTEXT)
    (step,) = replication_check([key], connection.replicas.token("prod"), CLUSTER, "disable the old key")
    with pytest.raises(Partial, match="cannot disable the old key yet"):
        list(connection.use(KeyPlaybook).playbook().action(step).run({}))


def test_a_degraded_hsm_does_not_stand_in_for_one_that_is_not_connected(world, tmp_path):
    report(world, "full")
    first, *others = world.plane.held[CLUSTER].hsms
    world.plane.held[CLUSTER] = replace(
        world.plane.held[CLUSTER], hsms=(replace(first, state=HsmState.DEGRADED), *others)
    )
    world.consoles.cluster.connected.remove(HSMS[1])
    assert "connected to 2 of 3" in hsmctl(world, *COMMANDS["generate"], context=CONTEXT, folder=tmp_path).out


@pytest.mark.parametrize(("object_class", "advised"), [(ObjectClass.CERTIFICATE, False), (ObjectClass.SECRET, True)])
def test_a_sync_check_is_advised_only_for_what_it_lists(world, object_class, advised):
    connection = world.hsmctl(CONTEXT)
    new = Identity(object_class, KEY_ID, b"www")
    presence = connection.use(KeyCoverage).wait([connection.replicas.token("prod")], [new], 0.0)
    assert presence.everywhere is None
    assert ("sync check" in presence.line) is advised
