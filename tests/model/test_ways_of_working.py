"""Printed advice leads on in every ordinary way of working: no step is refused, and none advises itself."""

import re
from contextlib import contextmanager
from dataclasses import replace

import pytest
from support.model.client_hosts import ClientHosts
from support.model.faulty_hsm import SETTINGS, FaultyScene, is_dead, is_degraded, is_mute, lacks_key, last_new_key
from support.model.judge import Change
from support.model.keyboard import PROMPT, Keyboard
from support.model.timeline import HOUR, MINUTE
from support.model.true_cluster import UNLISTED_OWNER, USERS
from support.model.walk import walking

from hsmctl.base.errors import ExitCode
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings.entries import ClientEntry, ClusterEntry
from hsmctl.host.rules.user import KMS_USER

pytestmark = pytest.mark.extended

SUPPORT = "sync evidence"
_MOST_STEPS = 8
_READS = ("sync check", "status")


def stored(scene):
    pass


def typed(scene):
    Keyboard(scene.machine).store_nothing()


def user_without_password(scene):
    Keyboard(scene.machine).store_nothing(password=None)


def only_local(scene):
    scene.cluster.host = "local"
    machine = scene.machine
    machine.consoles = ClientHosts(scene.cloud, machine.clock, machine.consoles.breaker, reads_each_hsm=True)
    own_entry = {scene.cluster.cluster_id: ClusterEntry(clients=("local",))}
    machine.context = replace(machine.context, clients=(ClientEntry(name="local"),), cluster=own_entry)


def no_host(scene):
    scene.machine.consoles.names = tuple
    nothing = {"clients": (), "cluster": {}, "user": "", "password": None, "crypto_users": (), "passwords": {}}
    scene.machine.context = replace(scene.machine.context, **nothing)


def lacks_unlisted_key(scene):
    scene.cluster.add_unlisted_owner()
    scene.cluster.lose(key_of(scene, UNLISTED_OWNER), [scene.faulty])


def lacks_key_beside_unlisted_owner(scene):
    scene.cluster.add_unlisted_owner()
    lacks_key(scene)


def lacks_key_of_count_only_user(scene):
    scene.machine.context = replace(scene.machine.context, count_only_users=(UNLISTED_OWNER,))
    lacks_unlisted_key(scene)


def lacks_key_of_user_whose_stored_password_is_hidden(scene):
    """`config setup` writes this if the password of another cluster's namesake is skipped."""
    context = scene.machine.context
    stored_password = Source(SourceKind.FILE, (str(scene.machine.folder / "password"),))
    scene.machine.context = replace(context, passwords=context.passwords | {UNLISTED_OWNER: stored_password})
    change_section(scene, count_only_users=(UNLISTED_OWNER,), passwords={UNLISTED_OWNER: PROMPT})
    lacks_unlisted_key(scene)


def lacks_key_of_kms(scene):
    scene.cluster.add_unlisted_owner(KMS_USER)
    scene.cluster.lose(key_of(scene, KMS_USER), [scene.faulty])


def lacks_key_under_another_hold(scene):
    scene.run("sync hold set orders --reason audit")
    scene.cloud.timeline.sleep(HOUR)
    lacks_key(scene)


def change_unlisted_owner(scene, **changes):
    for hsm in scene.cluster.hsms.values():
        hsm.users[UNLISTED_OWNER] = replace(hsm.users[UNLISTED_OWNER], **changes)


def change_section(scene, **settings):
    context = scene.machine.context
    section = replace(context.cluster[scene.cluster.cluster_id], **settings)
    scene.machine.context = replace(context, cluster=context.cluster | {scene.cluster.cluster_id: section})


def lacks_key_of_owner_with_mfa(scene):
    lacks_unlisted_key(scene)
    change_unlisted_owner(scene, mfa=True)


def lacks_key_beside_owner_with_mfa(scene):
    lacks_key_beside_unlisted_owner(scene)
    change_unlisted_owner(scene, mfa=True)


def lacks_key_beside_retired_owner(scene):
    lacks_key_beside_unlisted_owner(scene)
    change_unlisted_owner(scene, failures=5)
    change_section(scene, retired_users=(UNLISTED_OWNER,))


def key_of(scene, owner):
    return next(label for label, key_owner in scene.cluster.owners.items() if key_owner == owner)


FAULTS = (
    lacks_key,
    lacks_key_beside_unlisted_owner,
    lacks_unlisted_key,
    lacks_key_of_count_only_user,
    lacks_key_of_kms,
    lacks_key_of_owner_with_mfa,
    lacks_key_beside_owner_with_mfa,
    lacks_key_beside_retired_owner,
    lacks_key_under_another_hold,
    is_dead,
    is_degraded,
    is_mute,
)


class Operator:
    """Takes the first printed step that needs nobody else, at a terminal."""

    def __init__(self, scene):
        self.scene = scene
        self.steps = []
        self.exit_codes = []
        self.transcript = ""

    def run(self, line):
        scene = self.scene
        scene.judge.change = Change(scene.machine, line, scene.cloud.timeline.now)
        hsm_ids = re.findall(r"hsm-\w+", line)
        is_repair = "--repair" in line or not hsm_ids
        word = scene.cluster.cluster_id if is_repair else hsm_ids[0]
        keyboard = Keyboard(scene.machine)
        ran = keyboard.run(line, confirmation=word[-6:])
        assert len(keyboard.asked) == len({*keyboard.asked}), f"{line} asks twice: {keyboard.asked}"
        self.exit_codes.append((line, ran.code))
        scene.judge.follow_truth()
        self.transcript += f"$ {line}\n{ran.out}{ran.err}exit {ran.code}\n"
        return ran

    def follow(self):
        """Return the last alarm if it has no step but those of other people; nothing if the cluster is healthy."""
        alarm = self._alarm()
        while alarm:
            lines = re.findall(r"next: hsmctl (.*)", alarm)
            line = next((line for line in lines if not line.startswith(SUPPORT)), None)
            if line is None:
                return alarm
            assert line not in self.steps[-1:], f"a step advises itself\n{self.transcript}"
            assert len(self.steps) < _MOST_STEPS, f"the steps do not end\n{self.transcript}"
            self.steps.append(line)
            alarm = self._take(line) or self._alarm()
        return ""

    def _take(self, line):
        """Return the output of a check that still fails."""
        if line.startswith("config set"):
            context = self.scene.machine.context
            passwords = context.passwords | dict.fromkeys(re.findall(r"passwords\.(\w+)", line), PROMPT)
            self.scene.machine.context = replace(context, passwords=passwords)
            return ""
        ran = self.run(line.replace("REASON", "accepted"))
        if line.startswith(_READS):
            return ran.out if ran.code and not only_lacks_a_listing(ran) else ""
        if ran.code == ExitCode.PARTIAL and "is kept beside its replacement" in ran.err:
            for hsm_id in self.scene.cloud.failed_ids(self.scene.cluster.cluster_id):
                self.scene.cloud.begin_replacement(self.scene.cluster.cluster_id, hsm_id)
            self.scene.cloud.timeline.sleep(HOUR)
            return ""
        assert ran.code == ExitCode.OK, f"a step is refused\n{self.transcript}"
        self.scene.cloud.timeline.sleep(40 * MINUTE)
        return ""

    def _alarm(self):
        answers = [self.run(f"{check} orders") for check in _READS]
        return next((ran.out for ran in answers if ran.code and not only_lacks_a_listing(ran)), "")


def only_lacks_a_listing(ran):
    """A check says that before and after any repair, until a password is stored or the settings do without it."""
    return ran.code == ExitCode.PARTIAL and "Accept a comparison by count" in ran.out and "not listed" in ran.out


@contextmanager
def working(way, fault):
    with walking(SETTINGS["plain"]) as walk:
        scene = FaultyScene(walk)
        way(scene)
        fault(scene)
        scene.cloud.timeline.sleep(40 * MINUTE)
        yield scene


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("way", [stored, typed, user_without_password, only_local])
def test_with_a_client_host_the_advice_replaces_the_faulty_hsm(way, fault):
    with working(way, fault) as scene:
        operator = Operator(scene)
        assert operator.follow() == "", operator.transcript
        assert scene.faulty in scene.cluster.former_hsms
        assert len(scene.cluster.hsms) == 3
        assert len(scene.cloud.purchases) == 1
        assert scene.lost_items == []


def repair_outcome(way, fault):
    with working(way, fault) as scene:
        operator = Operator(scene)
        operator.follow()
        return operator.exit_codes, len(scene.cloud.purchases), list(scene.cluster.former_hsms)


@pytest.mark.sample(law=15, cases=["lacks_key"])
@pytest.mark.parametrize("fault", [lacks_key, lacks_key_of_kms, is_dead, is_degraded, is_mute])
def test_typed_passwords_lead_to_the_same_steps_and_exit_codes_as_stored_ones(fault):
    assert repair_outcome(typed, fault) == repair_outcome(stored, fault)


@pytest.mark.parametrize("way", [typed, user_without_password])
@pytest.mark.parametrize("line", ["status orders", "sync check orders --via host", "hsm add orders --confirm 4d5e6f"])
def test_routine_scripts_meet_no_prompt_at_a_terminal(way, line):
    with working(way, stored) as scene:
        keyboard = Keyboard(scene.machine)
        assert keyboard.run(line).code == ExitCode.OK
        assert keyboard.asked == []


@pytest.mark.parametrize("fault", [is_dead, is_degraded])
def test_without_a_client_host_one_repair_serves_until_aws_has_replaced_a_failed_hsm(fault):
    with working(no_host, fault) as scene:
        operator = Operator(scene)
        assert operator.follow() == "", operator.transcript
        assert [step.split()[1] for step in operator.steps] == ["replace", "remove"]
        assert scene.faulty in scene.cluster.former_hsms
        assert len(scene.cluster.hsms) == 3


def test_without_a_client_host_a_gap_is_held_and_handed_on_until_it_has_closed():
    with working(no_host, lacks_key) as scene:
        operator = Operator(scene)
        alarm = operator.follow()
        assert [step.split()[:3] for step in operator.steps] == [["sync", "hold", "set"]]
        assert "cloudhsm-cli key list" in alarm
        assert SUPPORT in alarm
        scene.cluster.repair("kek-1")
        scene.cloud.timeline.sleep(HOUR)
        assert operator.follow() == "", operator.transcript
        assert operator.steps[-1].startswith("sync hold release")


def test_without_a_client_host_a_mute_hsm_gets_one_neighbor_and_stays():
    with working(no_host, is_mute) as scene:
        operator = Operator(scene)
        assert operator.run("status orders").code == ExitCode.PARTIAL
        alarm = operator.follow()
        (addition,) = operator.steps
        (mute,) = (hsm for hsm in scene.cloud.held[scene.cluster.cluster_id].hsms if hsm.hsm_id == scene.faulty)
        assert f"--zone {mute.zone}" in addition
        assert SUPPORT in alarm
        assert not re.search(r"hsm (remove|replace)", operator.transcript)
        scene.cloud.timeline.sleep(48 * HOUR)
        assert "hsm add" not in scene.run("status orders").out


def test_the_refusal_of_a_parking_advises_no_purchase():
    with working(no_host, stored) as scene:
        refused = scene.run("cluster scale orders --to 0 --confirm 4d5e6f")
        assert "park the cluster" in refused.err
        assert "hsm add" not in refused.err


def test_counts_that_are_only_late_buy_nothing():
    with working(no_host, stored) as scene:
        is_mute(scene)
        scene.cloud.timeline.sleep(20 * MINUTE)
        first = re.findall(r"Check again at \S+", scene.run("sync check orders").out)
        scene.cloud.timeline.sleep(2 * MINUTE)
        assert first
        assert re.findall(r"Check again at \S+", scene.run("sync check orders").out) == first


def test_an_hsm_that_was_never_counted_may_be_new():
    with working(no_host, is_mute) as scene:
        counts = scene.cluster.hsms[scene.faulty].counts
        counts[:] = [(at, None) for at, _ in counts]
        assert "hsm add" not in scene.run("status orders").out


def test_a_replacement_that_has_waited_in_vain_for_equal_counts_is_abandoned_for_the_repair():
    with working(stored, stored) as scene:
        healthy_id = next(hsm_id for hsm_id in scene.cluster.hsms if hsm_id != scene.faulty)
        scene.cloud.after_creation = lambda _: lacks_key(scene)
        operator = Operator(scene)
        assert operator.run(f"hsm replace {healthy_id} --cluster orders --update-clients").code == ExitCode.UNKNOWN
        assert "next: hsmctl operation abandon" in scene.run("sync check orders").out


def test_a_replacement_that_counts_on_a_failed_hsm_is_abandoned_for_its_repair():
    with working(stored, stored) as scene:
        first, second, third = scene.cluster.hsms
        scene.change(f"hsm remove {third} --cluster orders")
        scene.cloud.timeline.sleep(HOUR)
        join = scene.cluster.join

        def join_while_another_dies(hsm_id):
            join(hsm_id)
            scene.cluster.join = join
            scene.cluster.set_dead(second, is_dead=True)

        scene.cluster.join = join_while_another_dies
        operator = Operator(scene)
        assert operator.run(f"hsm replace {first} --cluster orders --update-clients").code != ExitCode.OK
        scene.cloud.timeline.sleep(40 * MINUTE)
        operator.follow()
        assert operator.steps[0].startswith("operation abandon"), operator.transcript
        assert second not in scene.cluster.hsms, operator.transcript


def test_a_check_of_each_hsm_asks_once_for_a_password_that_is_declined():
    with working(typed, stored) as scene:
        keyboard = Keyboard(scene.machine)
        keyboard.answers = {USERS[-1]: ""}
        for _ in range(2):
            keyboard.run("sync check orders --via each-hsm")
            assert keyboard.asked == [*USERS]


def test_a_gap_of_a_user_for_whom_no_check_asks_leads_to_the_repair():
    with working(stored, lacks_key_of_user_whose_stored_password_is_hidden) as scene:
        operator = Operator(scene)
        assert operator.follow() == "", operator.transcript
        assert [step.split()[:2] for step in operator.steps] == [["hsm", "replace"]]
        assert scene.lost_items == []


@pytest.mark.parametrize("setting", [{"passwords": {"bob": PROMPT}}, {"admin_keys": {"bob": "bob.key"}}])
@pytest.mark.parametrize(
    "line", ["sync check orders", "user list orders", "user unlock admin --cluster orders --dry-run"]
)
def test_advice_prefers_an_admin_whom_the_settings_name(line, setting):
    with working(stored, stored) as scene:
        for hsm in scene.cluster.hsms.values():
            admin = hsm.users["admin"]
            hsm.users |= {"admin": replace(admin, failures=5), "alice": replace(admin), "bob": replace(admin)}
        change_section(scene, **setting)
        ran = scene.run(line)
        assert {*re.findall(r"--admin (\w+)", ran.out + ran.err)} == {"bob"}


def only_owner_types(scene):
    context = scene.machine.context
    scene.machine.context = replace(context, passwords=context.passwords | {scene.cluster.owners["kek-1"]: PROMPT})


@pytest.mark.parametrize("way", [typed, only_owner_types])
@pytest.mark.parametrize(("is_counted", "says"), [(False, "that key was copied since"), (True, "would destroy 1 key")])
def test_a_script_that_cannot_list_a_missed_key_again_claims_only_a_loss_that_is_counted(way, is_counted, says):
    with working(way, lacks_key) as scene:
        Keyboard(scene.machine).run("sync check orders --via each-hsm")
        scene.cluster.repair("kek-1")
        if is_counted:
            last_new_key(scene.cluster, scene.faulty)
        scene.cloud.timeline.sleep(HOUR)
        refused = scene.run(f"hsm remove {scene.faulty} --cluster orders --allow-unequal test --confirm 4d5e6f")
        assert refused.code == ExitCode.CONFLICT
        assert says in refused.err
        assert ("would destroy" in refused.err) is is_counted
