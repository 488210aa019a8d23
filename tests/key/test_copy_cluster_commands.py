"""Copies to a cluster, which every HSM must list."""

from dataclasses import replace
from pathlib import Path

import pytest
from support.key.key_token import TokenWorld
from support.key.missing_keys import missing, report
from support.state.team_world import SHARED, MemoryBucket
from support.world import World, three_hsms

from hsmctl.base.errors import Conflict, DeviceError, ExitCode
from hsmctl.base.settings import Context
from hsmctl.change.rules.plan import Effect, Step
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.io.cloudtrail import AwsCloudTrail
from hsmctl.connection import Connection
from hsmctl.key.creating.transport_keys import TransportKeys
from hsmctl.key.planned_tokens import PlannedTokens
from hsmctl.key.playbook import KeyPlaybook
from hsmctl.key.rules.change_steps import TokenInputs
from hsmctl.token.rules.transport_name import TransportName

CLUSTER = three_hsms().cluster_id
COPY = ("key", "copy", "data", "--from", "alpha", "--to", "beta", "--confirm", CLUSTER[-6:])


class ClusterWorld(TokenWorld):
    """A world whose tokens beta and gamma are HSMs of one cluster."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, ("alpha", "beta", "gamma"))
        alpha, *others = self.context.tokens
        tokens = (alpha, *(replace(entry, cluster=CLUSTER) for entry in others))
        self.context = replace(self.context, tokens=tokens)

    def hsmctl(self, context: Context | None = None, **typed: object) -> Connection:
        connection = super().hsmctl(context, folder=self.folder)
        connection.aws, connection.clock = self.aws, self.clock
        connection.outside |= {AwsCloudTrail: self.trail, AwsAuditLog: self.audit}
        return connection


class TeamClusterWorld(ClusterWorld):
    """The same for a team, whose commands run on `machine`."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.context = replace(self.context, state=SHARED.state)
        self.bucket = MemoryBucket(self.clock)
        self.machine = "a"

    def hsmctl(self, context: Context | None = None, **typed: object) -> Connection:
        connection = super().hsmctl(context)
        connection.settings = replace(connection.settings, state_folder=self.folder / self.machine)
        connection.bucket = self.bucket
        return connection


@pytest.fixture
def world(tmp_path: Path) -> ClusterWorld:
    world = ClusterWorld(tmp_path)
    world.ok("key", "generate", "aes", "--label", "data", "--extractable")
    return world


def test_an_hsm_without_the_copy_is_named_and_checked_again(world: ClusterWorld) -> None:
    ran = world.run(*COPY)
    assert ran.code == ExitCode.PARTIAL, ran.err
    assert "present on beta; timed out waiting for gamma" in ran.err
    (operation,) = world.run("operation", "list", "-o", "name").out.split()
    assert world.run("operation", "resume", operation).code == ExitCode.PARTIAL
    world.real.mirror("gamma", "beta")
    ran = world.run("operation", "resume", operation)
    assert ran.code == ExitCode.OK, ran.err
    assert "seen on  beta, gamma (reported)" in ran.out


def test_a_copy_does_not_get_the_label_of_a_missing_key(world: ClusterWorld) -> None:
    report(world.hsmctl().history, CLUSTER, missing("data"))
    ran = world.run(*COPY)
    assert ran.code == ExitCode.CONFLICT
    assert "label data is in use by a missing key" in ran.err


def test_a_copy_that_disappears_is_an_error(world: ClusterWorld) -> None:
    assert world.run(*COPY).code == ExitCode.PARTIAL
    (operation,) = world.run("operation", "list", "-o", "name").out.split()
    (copy,) = world.real["beta"].objects.find({"label": b"data"})
    world.real["beta"].objects.destroy(copy)
    ran = world.run("operation", "resume", operation)
    assert ran.code == ExitCode.CONFLICT
    assert "no longer exists" in ran.err


def test_a_complete_copy_names_every_hsm(world: ClusterWorld) -> None:
    world.real.mirror("gamma", "beta")
    ran = world.run(*COPY)
    assert ran.code == ExitCode.OK, ran.err
    assert "seen on  beta, gamma (reported)" in ran.out


def test_a_target_that_refuses_sha_256_for_oaep_gets_sha_1(world: ClusterWorld) -> None:
    """Both tokens call themselves hardware, and the source uses SHA-1 whatever is asked for."""
    world.real.mirror("gamma", "beta")
    for token in (world.real["alpha"], world.real["beta"]):
        facts = replace(token.objects.describe(), manufacturer="Vendor", model="HSM", library="Vendor")
        token.objects.describe = lambda facts=facts: facts
    wrap = world.real["alpha"].uses.wrap
    world.real["alpha"].uses.wrap = lambda by, key, how: wrap(by, key, replace(how, hash=how.hash and "sha1"))
    ran = world.run(*COPY)
    assert ran.code == ExitCode.OK, ran.err
    assert "could not unwrap RSA-OAEP with SHA-256; trying SHA-1" in ran.out + ran.err
    assert [key.identity.label for key in world.real["beta"].inventory().keys] == [b"data"]


@pytest.mark.parametrize(("name", "label"), [("data", "data"), ("pkcs11:object=web;type=public", "web")])
def test_the_label_is_checked_again_when_the_copy_is_made(world: ClusterWorld, name: str, label: str) -> None:
    world.ok("key", "generate", "ec", "--label", "web")
    world.real.mirror("gamma", "beta")
    world.ok(*COPY[:2], name, *COPY[3:])
    (copy,) = world.real["beta"].objects.find({"label": label.encode()})
    world.real["beta"].objects.destroy(copy)
    connection = world.hsmctl(world.context)
    step = connection.operations.all()[-1].plan.steps[0]
    report(connection.history, CLUSTER, missing(label))
    with pytest.raises(Conflict, match=f"label {label} is in use by a missing key"):
        list(connection.use(KeyPlaybook).playbook().action(step).run({}))


@pytest.mark.parametrize(
    ("call", "ckr", "code"),
    [("prove", "CKR_FUNCTION_FAILED", 6), ("destroy", "CKR_FUNCTION_FAILED", 6), ("prove", "CKR_DEVICE_REMOVED", 7)],
)
def test_a_failure_after_the_unwrap_leaves_a_copy_that_resuming_proves(world: ClusterWorld, call, ckr, code) -> None:
    world.real.mirror("gamma", "beta")
    part = world.real["beta"] if call == "prove" else world.real["beta"].objects
    working_call = getattr(part, call)

    def fail_once(*_, **__):
        setattr(part, call, working_call)
        raise DeviceError("the token refused", ckr=ckr)

    setattr(part, call, fail_once)
    ran = world.run(*COPY)
    assert ran.code == code, ran.err
    (operation,) = world.run("operation", "list", "-o", "name").out.split()
    assert f"operation resume {operation}" in ran.err
    assert "the same answer" in world.run("operation", "resume", operation, *COPY[-2:]).out
    assert [key.identity.label for key in world.real["beta"].inventory().keys] == [b"data"]


@pytest.mark.parametrize(("machine", "seconds", "is_kept"), [("b", 60, True), ("b", 3600, False), ("a", 60, False)])
def test_a_copy_leaves_the_transport_keys_that_a_colleague_may_be_using(tmp_path, machine, seconds, is_kept) -> None:
    world = TeamClusterWorld(tmp_path)
    world.real.mirror("gamma", "beta")
    world.ok("key", "generate", "aes", "--label", "data", "--extractable")
    connection = world.hsmctl()
    name = TransportName.fresh()
    connection.use(TransportKeys).begin(connection.replicas.planned("alpha", None, ""), world.real["alpha"], name)
    connection.use(TransportKeys).create_aes_key(world.real["alpha"], name)
    world.clock.sleep(seconds)
    world.machine = machine
    world.ok(*COPY)
    assert bool(world.real["alpha"].objects.find({"label": name.label})) is is_kept


@pytest.mark.parametrize(("end", "cluster"), [("alpha", None), ("beta", CLUSTER)])
def test_a_colleague_who_resumes_a_copy_deletes_only_its_transport_keys(tmp_path, end, cluster) -> None:
    world = TeamClusterWorld(tmp_path)
    world.real.mirror("gamma", "beta")
    world.ok("key", "generate", "aes", "--label", "data", "--extractable")
    token = world.real[end]
    objects = token.objects
    destroy = objects.destroy

    def fail_once(_):
        objects.destroy = destroy
        raise DeviceError("the token refused", ckr="CKR_FUNCTION_FAILED")

    objects.destroy = fail_once
    world.run(*COPY)
    connection = world.hsmctl()
    in_use = TransportName.fresh()
    replica = connection.replicas.planned(end, cluster, "")
    connection.use(TransportKeys).begin(replica, token, in_use, copy_to="another token")
    connection.use(TransportKeys).create_aes_key(token, in_use)
    world.machine = "b"
    connection = world.hsmctl()
    step = connection.operations.all()[-1].plan.steps[0]
    connection.use(KeyPlaybook).playbook().action(step).look({})
    assert sorted(key.identity.label for key in token.inventory().keys) == [b"data", in_use.label]


@pytest.mark.parametrize("end", ["from", "to"])
def test_a_resumed_copy_keeps_to_the_named_host(end: str) -> None:
    connection = World().hsmctl()
    inputs = TokenInputs(name=CLUSTER, cluster=CLUSTER, client="app2").stored_as(end)
    step = Step(action="copy-key", says="copy", effect=Effect.CHANGE, inputs=inputs)
    connection.use(PlannedTokens).use_planned_host(connection.plan("key", "copy", None, (step,)))
    assert connection.named_hosts == {CLUSTER: "app2"}
