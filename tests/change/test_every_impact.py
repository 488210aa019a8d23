"""An effect brings its guards: every kind of step declares what it does, and every command that does it is guarded.

What a command does is taken from the requests that it sends, not from the declarations.
"""

import inspect
import re

import pytest
from support.advice.destructive import NOT_PASTED, PASTED_LATE, is_advised
from support.changes.failing_reads import Requests
from support.changes.meanwhile import connect, happen
from support.changes.scenes import HOLD, SCENES, RealTokens, run
from support.changes.world_state import state_of
from support.kms.kms_world import KmsWorld

from hsmctl.app.plans import _PLAYBOOKS, playbook_of
from hsmctl.base.errors import ExitCode
from hsmctl.change.action import Action
from hsmctl.change.rules.impact import AFFECTS_OTHERS, Impact
from hsmctl.change.rules.plan import Effect

pytestmark = pytest.mark.extended

DELETIONS = r"(delete_hsm|delete_cluster|AwsBackups\.delete|objects\.destroy|schedule_key_deletion|change_type)$"
LET_BACKUPS_EXPIRE = ("backup release", "cluster modify --retention")
NEED_NO_HOLD = {
    r"^hsm replace .*--repair": "a failed HSM gets its replacement; test_hsm_repair.py shows the deletion refused",
    r"^(backup drill|recovery clean)": "it deletes a temporary cluster, and its steps read the hold of that",
    r"^(sync canary|key bench)": "it deletes only the key that it has just made",
    r"\[real(_with_kms)?\]": "the token belongs to no cluster",
}
NEED_NO_CONNECTIONS = {r"^cluster (up|activate)": "the cluster has one HSM until its first users exist"}
NEED_EVERY_HSM = {
    r"^user mfa enrol admin": "every repair needs an admin whose login is the same on all HSMs",
    r"^quorum register": "a quorum could come to depend on an approver whom an HSM does not know",
    r"^kms store": "KMS logs in on every HSM, and replaces the password",
    r"^key rotate .*--disable-old": "an HSM that lacks the new key would be left with no usable one",
    r"^key generate .*--share-with": "it has no plan; key generate and then key share do the same",
}
"""The commands that have no override for an outage; test_outage.py has the forms that are no scene."""
READ_OTHERS_THEMSELVES = {
    "install-customer-ca": "it reads which clusters need the file",
    "set-up-client": "it reads whether another cluster has the host",
    "set-up-other-client": "it reads whether another cluster has the host",
    "update-clients": "it writes only the entries that are the cluster's then",
    "write-files": "it reads whose files and sites they are",
}
"""The steps that replace something or remove access, and need no `checks`."""


@pytest.fixture(scope="module", autouse=True)
def _tokens(tmp_path_factory):
    with RealTokens.opened(tmp_path_factory.mktemp("tokens")):
        yield


def lose_an_hsm(world) -> None:
    cluster = getattr(world.consoles, "clone", world.consoles.cluster)
    cluster.connected = set(cluster.hsms[:-1])


def is_excepted(scene, exceptions) -> bool:
    return any(re.search(pattern, str(scene)) for pattern in exceptions)


def assert_refused(scene, folder, cause, refusal: str) -> None:
    with scene.set_up(folder) as world:
        happen(world, cause)
        before = state_of(world)
        ran = run(world, scene.line)
        assert ran.code == ExitCode.CONFLICT, ran.err
        assert re.search(refusal, ran.err)
        assert state_of(world) == before


def assert_override(scene, folder) -> None:
    with scene.set_up(folder) as world:
        lose_an_hsm(world)
        if is_excepted(scene, NEED_EVERY_HSM):
            assert "has no override" in run(world, scene.line).err
            return
        ran = run(world, f"{scene.line} --allow-disconnected outage")
        assert ran.code == ExitCode.PARTIAL, ran.err
        assert "when the host reaches every HSM" in ran.err
        assert not connect(world).operations.all()[-1].left


def assert_declared(step, playbook) -> None:
    impact = playbook.impact(step)
    if step.effect is Effect.DESTROY and not step.undone_by:
        assert Impact.FINAL in impact, step.action


@pytest.mark.sample(law=3)
def test_every_action_declares_its_impact(tmp_path):
    connection = KmsWorld(tmp_path).hsmctl()
    kinds = [served.kind for noun in _PLAYBOOKS for served in playbook_of(connection, noun).actions.values()]
    assert [kind.action for kind in kinds if inspect.isabstract(kind)] == []
    assert {kind.action for kind in kinds if kind.is_checked_in_run} == READ_OTHERS_THEMSELVES.keys()
    unchecked = [kind for kind in kinds if kind.checks is Action.checks and not kind.is_checked_in_run]
    fixed_impacts = {kind.action: kind.impact for kind in unchecked if isinstance(kind.impact, Impact)}
    assert [action for action, impact in fixed_impacts.items() if impact & AFFECTS_OTHERS] == []


def test_every_verb_on_the_lists_of_destructive_advice_is_advised():
    assert [verb for verb in (*PASTED_LATE, *NOT_PASTED) if not is_advised(verb)] == []


def test_a_script_that_deletes_a_user_lists_the_keys_no_more_often_than_its_dry_run(tmp_path):
    def count_listings(world, line):
        requests = Requests()
        assert run(world, line, requests).code == ExitCode.OK
        return sum(request.name.endswith(".keys") for request in requests.answered)

    scene = next(scene for scene in SCENES if scene.line.startswith("user delete ann"))
    with scene.set_up(tmp_path / "world") as world:
        planned = count_listings(world, f"{scene.line} --dry-run")
        assert planned
        assert count_listings(world, scene.line) == planned


@pytest.mark.sample(law=3, cases=["backup delete *", "key delete data", "user delete ann"])
@pytest.mark.parametrize("scene", [scene for scene in SCENES if not scene.refusal], ids=str)
def test_a_command_has_the_guards_of_what_it_does(scene, tmp_path):
    requests = Requests()
    with scene.set_up(tmp_path / "usual") as world:
        assert run(world, scene.line, requests).code == ExitCode.OK
        connection = connect(world)
        for operation in connection.operations.all()[-1:]:
            playbook = playbook_of(connection, operation.plan.noun)
            for step in operation.plan.steps:
                assert_declared(step, playbook)
                destroys = step.effect is Effect.DESTROY or Impact.DELETES in playbook.impact(step)
                if destroys and is_advised(scene.line):
                    assert scene.line.startswith((*PASTED_LATE, *NOT_PASTED)), step.says
    writes = [request.name for request in requests.answered if request.is_write]
    deletes = scene.line.startswith(LET_BACKUPS_EXPIRE) or any(re.search(DELETIONS, name) for name in writes)
    if deletes and not is_excepted(scene, NEED_NO_HOLD):
        assert_refused(scene, tmp_path / "hold", HOLD, "on hold")
    deletes_through_host = scene.line.startswith("key delete") and scene.world.__name__ == "ordinary"
    uses_cli = any(name.startswith("consoles.") for name in writes)
    if (uses_cli or deletes_through_host) and not is_excepted(scene, NEED_NO_CONNECTIONS):
        assert_refused(scene, tmp_path / "outage", lose_an_hsm, "not connected to all|does not reach every")
        assert_override(scene, tmp_path / "override")
