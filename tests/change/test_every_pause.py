"""A plan acts on the present: what refuses a plan also refuses it if it arises after planning or before a resume."""

import re
from dataclasses import replace

import pytest
from change.test_every_change import command_of
from change.test_every_impact import lose_an_hsm
from support.changes import scenes
from support.changes.meanwhile import Pause, connect, happen, interrupt
from support.changes.scenes import BACKUP, END, HOLD, SCENES, RealTokens, Scene, run
from support.changes.stand_in_steps import altered
from support.changes.world_state import state_of
from support.world import CLUSTER

from hsmctl.app.plans import playbook_of
from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.extended


def has_plan(scene: Scene) -> bool:
    names = {parameter.name for parameter in command_of(scene.line).params}
    return {"dry_run", "confirm"} <= names and not scene.line.startswith("operation")


def key_gains(use: str):
    def change(world) -> None:
        keys = world.tokens.held[CLUSTER]
        keys[0] = replace(keys[0], attributes=keys[0].attributes | {use})

    return change


def new_key(label: str, *uses: str):
    return lambda world: world.tokens.held[CLUSTER].append(scenes.usable(label, *uses))


def last_key_deleted(world) -> None:
    world.tokens.held[CLUSTER].pop()


def anchors_swapped(world) -> None:
    anchors = world.consoles.cluster.anchors
    anchors["0x01"], anchors["0x02"] = anchors["0x02"], anchors["0x01"]


def no_certificates(world) -> None:
    world.clients.shown = {}


def longer_retention(world) -> None:
    scenes._change_cluster(world, backup_retention_days=300)


def old_sdk(world) -> None:
    world.clients.versions = dict.fromkeys(world.clients.versions, "5.1.0")


def known_quota(world) -> None:
    world.more_outside = {scenes.AwsClusterPlacement: scenes.FakeGrounds(documented=False)}


APPROVERS = tuple(scenes._user(name, role="admin", quorum=True) for name in ("admin", "b", "c"))
TWO_ANCHORS = (scenes.certificates_on_hosts, scenes.second_anchor)
DELETE_BACKUP = f"backup delete {BACKUP} --confirm {BACKUP[-6:]}"
LATE_SCENES = (
    Scene("cluster create --subnet subnet-a --subnet subnet-b", (known_quota, scenes.full_region), refusal="quota"),
    Scene(f"user unlock ann {END}", (scenes._user("ann", failures=5), scenes.MOVE_PASSWORD), refusal="old password"),
    Scene(DELETE_BACKUP, (scenes.second_backup, scenes.without_hsms), refusal="only in backups"),
    Scene(DELETE_BACKUP, (scenes.second_backup, HOLD), refusal="on hold"),
    Scene(f"backup share {BACKUP} --with 444455556666", (scenes.deleted_backup,), refusal="READY"),
    Scene("client configure app1", (scenes.stale_host, scenes.host_of_another_cluster), refusal="app1 serves"),
    Scene("cluster modify --retention 200", (longer_retention,), refusal="would delete backups"),
    Scene(scenes.MIGRATE, (scenes.old_type, old_sdk), refusal="too old"),
    Scene(scenes.DELETE_KEY, ("key disable data", scenes.eight_days, key_gains("encrypt")), refusal="disabled"),
    Scene(f"key delete kek --now test {END}", (new_key("kek2", "unwrap"), last_key_deleted), refusal="can unwrap"),
    Scene("key disable data", (key_gains("derive"),), refusal="has gained"),
    Scene("key disable data", (lose_an_hsm,), refusal="not connected"),
    Scene("key share data --with ann", (lose_an_hsm,), refusal="not connected"),
    Scene("key rotate data --label new", (new_key("new"),), refusal="new"),
    Scene(
        f"mtls deregister 0x01 {END}",
        (*TWO_ANCHORS, no_certificates, scenes.certificates_on_hosts),
        refusal="not connect",
    ),
    Scene(f"mtls deregister 0x02 {END}", (*TWO_ANCHORS, anchors_swapped), refusal="another trust anchor"),
    Scene(
        f"mtls enforce --allow-sources test {END}",
        (scenes.certificates_on_hosts, no_certificates),
        refusal="not connect",
    ),
    Scene(f"quorum set user 2 {END}", (*APPROVERS, scenes._user("c", quorum=False)), refusal="approver"),
    Scene(
        "sync repair data --share ann",
        (scenes._report(shared={"ann": "inconsistent"}), scenes._report(coverage="inconsistent")),
        refusal="key material",
    ),
    Scene("user create bob --role admin --sink secretsmanager:hsm/bob", (scenes._user("bob"),), refusal="bob exists"),
    Scene(f"user delete ann {END}", (scenes._report(owners={"ann": "full"}),), refusal="owns keys"),
)
"""As in the other scenes, the last change of the world is the cause of the refusal."""
NOT_LATE = {
    r"^(backup delete .*: only in|key delete data: disabled|key rotate .*: kek|cluster create)": "see LATE_SCENES",
    r"^(mtls deregister .*: not connect|sync repair|quorum set|user (create|unlock) ann)": "see LATE_SCENES",
    r"^hsm replace": "keys are listed again only before the deletion, which test_present.py refuses",
    r"^mtls enforce: may reach": "this world's network can never be read",
    r"^user create .*hsm/admin": "the settings, which name that place, are read once",
}
"""The refused scenes that are not tried as they stand, and why."""
NOT_REPEATED = {
    r"^cluster-\w+ is \w+$": "each step names the states that allow it",
    r"^the (CA is|cluster's certificate is|trust anchor issued|manifest's signature)": "the plan has it, or its digest",
    r"^(HSM keys are not copied|the context identifies|from .* to )|over PKCS#11$": "each step identifies its token",
    r"^(the label .* is free|no other site|only files written)": "the step itself checks it, right before its change",
    r"^no edit of the site": "the step that writes the files checks it",
    r"reaches the HSM$|can log in to|can be wrapped$|can load the library$": "otherwise the step fails without harm",
    r"has not been used for": "it is repeated, but with the KMS key's id in place of its alias",
}
"""The passed checks that no reader and no runner's `checks` repeat, and why."""

REFUSED = [
    *(scene for scene in SCENES if scene.refusal and has_plan(scene) and not re.search("|".join(NOT_LATE), str(scene))),
    *LATE_SCENES,
]


@pytest.fixture(scope="module", autouse=True)
def _tokens(tmp_path_factory):
    with RealTokens.opened(tmp_path_factory.mktemp("tokens")):
        yield


def before_its_cause(scene: Scene, folder):
    return replace(scene, before=scene.before[:-1]).set_up(folder / "world")


@pytest.mark.sample(law=4, cases=["client configure app1: *", "key delete data: *", "user delete ann: *"])
@pytest.mark.parametrize("scene", REFUSED, ids=str)
def test_a_cause_that_arises_after_planning_refuses_the_change(scene, tmp_path):
    states = []

    def arise() -> None:
        happen(world, scene.before[-1])
        states.append(state_of(world))

    with before_its_cause(scene, tmp_path) as world:
        ran = run(world, scene.line, Pause(arise))
        assert ran.code != ExitCode.OK, ran.err
        assert [state_of(world)] == states, ran.err
    assert scene.refusal in ran.err


@pytest.mark.sample(law=4, cases=["client configure app1: *", "key delete data: *", "user delete ann: *"])
@pytest.mark.parametrize("scene", REFUSED, ids=str)
def test_a_cause_that_arises_before_a_resume_refuses_the_change(scene, tmp_path):
    with before_its_cause(scene, tmp_path) as world:
        resume = interrupt(world, scene.line)
        # The cause comes from a colleague with another journal, whom the open operation does not block.
        started = [record for record in world.journal.written[-1:] if record["kind"] == "operation-started"]
        world.journal.written[:] = [record for record in world.journal.written if record not in started]
        happen(world, scene.before[-1])
        world.journal.written += started
        before = state_of(world)
        ran = run(world, resume)
        assert ran.code != ExitCode.OK, ran.err
        assert state_of(world) == before, ran.err
    assert scene.refusal in ran.err


@pytest.mark.parametrize("scene", [scene for scene in SCENES if not scene.refusal and has_plan(scene)], ids=str)
def test_a_harmless_change_resumes_and_repeats_every_check(scene, tmp_path):
    repeated = set()

    def noting(served):
        def checks(step, steps, operation):
            results = list(served.kind.for_step(step, served.service).checks(steps, operation))
            repeated.update(check.what for check in results)
            return results

        return altered(served, checks=checks)

    with scene.set_up(tmp_path / "world") as world:
        dry_run = run(world, interrupt(world, scene.line) + " --dry-run")
        assert dry_run.code == ExitCode.OK, dry_run.out + dry_run.err
        connection = connect(world)
        operation = connection.operations.all()[-1]
        playbook = playbook_of(connection, operation.plan.noun)
        playbook = replace(playbook, actions={action: noting(served) for action, served in playbook.actions.items()})
        list(connection.operations.resume(operation.operation_id, playbook, confirmed=True))
    made_once = {check.what for check in operation.plan.checks if not check.key} - repeated
    assert [what for what in made_once if not re.search("|".join(NOT_REPEATED), what)] == []
