"""The steps of a walk in which an operator checks a cluster."""

import json

from support.model.cloud import Mishaps
from support.model.judge import Sight, wrong_items
from support.model.monitors import read_status, shown_in
from support.model.true_cluster import ITEM_NAME

from hsmctl.aws.cluster import HsmState
from hsmctl.screens.state.facts.sync_check import CheckOptions


def check(scene):
    _look(scene, "sync check", Sight.ALL, _accused_by_check)


def check_counts(scene):
    _look(scene, "sync check --via control", Sight.COUNTS, _accused_by_check)


def check_host(scene):
    _look(scene, "sync check --via host", Sight.HOST, _accused_by_check)


def check_each_hsm(scene):
    ran = _look(scene, "sync check --via each-hsm", Sight.KEYS, _accused_by_check)
    scene.walk.situations["each HSM was read" if '"differences"' in ran.out else "each-hsm fell back"] += 1


def watch(scene):
    _look(scene, "sync watch --count 1", Sight.ALL, _accused_by_watch, output="")


def status_with_host(scene):
    _look(scene, "status --host", Sight.HOST, lambda ran: _accused_by_status(shown_in(ran), "users"))


def list_users(scene):
    _look(scene, "user list", Sight.USERS, _accused_by_user_list)


def check_client(scene):
    ran = scene.run(f"client check --cluster {scene.cluster.name}")
    if HsmState.ACTIVE not in scene.cloud.states(scene.cluster.cluster_id).values():
        return  # the model's host fails only in cloudhsm-cli, which has nothing to connect to
    assert ran.code or not scene.cluster.obstacles, f"a check passes over a fault: {ran.out}"


def ask_wrong_host(scene):
    (host,) = {cluster.host for cluster in scene.cloud.true.values()} - {scene.cluster.host}
    line = scene.chance.choice((f"sync check --client {host}", f"user list --client {host}", f"client check {host}"))
    ran = scene.run(f"{line} --cluster {scene.cluster.name}")
    assert ran.code, f"a check passes through the host of another cluster: {line}"


def check_in_ui(scene):
    wrong_before = wrong_items(scene.cluster)
    each_hsm = scene.chance.random() < 0.3
    scene.machine.check_in_ui(scene.cluster.cluster_id, CheckOptions(via="each-hsm" if each_hsm else None))
    _note_silent_look(scene, Sight.KEYS if each_hsm else Sight.ALL, wrong_before)


def check_in_exporter(scene):
    """Its check is not due if somebody else has just made one, so it need not see a repair."""
    scene.run(f"metrics write {scene.machine.folder}/hsmctl.prom --sync-every 5m")
    _note_silent_look(scene, Sight.COUNTS, set())


def check_with_mishap(scene):
    """Whatever it stores before it fails must not hide what was known."""
    mishaps = (Mishaps(dies=scene.chance.randint(1, 6)), Mishaps(disk_full=True), Mishaps(silent=99))
    mishap = scene.chance.choice(mishaps)
    line = scene.chance.choice(("sync check", "sync check --via each-hsm", "status --host", "user list"))
    ran = scene.run(f"{line} {scene.cluster.name}", mishap)
    assert ran.code or not mishap.silent, f"a check passes without AWS: {line}"


def reset_login(scene):
    refusals = scene.machine.consoles.refusals
    for user in sorted({user for _, user in refusals}):
        if scene.run(f"login reset {user}").code == 0:
            refusals[:] = [refusal for refusal in refusals if refusal[1] != user]


def dismiss(scene):
    name = scene.item(sorted(wrong_items(scene.cluster)) or scene.cluster.items)
    if scene.run(f"sync dismiss {name} --cluster {scene.cluster.name} --reason accepted").code == 0:
        scene.walk.situations["a problem was dismissed"] += 1
        scene.judge.excuse(scene.machine, scene.cluster, [name])


def _look(scene, line, sight, accused_in, output="-o json"):
    cluster = scene.cluster
    wrong_before = wrong_items(cluster)
    began = scene.cloud.timeline.now
    ran = scene.run(f"{line} {cluster.name} {output}")
    if cluster.changed_at > began:
        return ran  # nobody can say which side of the change it saw
    scene.judge.judge_verdict(scene.machine, cluster, sight, ran)
    accused = set(filter(ITEM_NAME.fullmatch, accused_in(ran))) if ran.out else set()
    scene.judge.note_look(scene.machine, cluster, sight, accused, wrong_before)
    return ran


def _note_silent_look(scene, sight, wrong_before):
    lines = read_status(scene.machine, scene.cluster)
    accused = _accused_by_status(lines, "keys") | _accused_by_status(lines, "users")
    scene.judge.note_look(scene.machine, scene.cluster, sight, accused, wrong_before)


def _accused_by_check(ran):
    data = ran.document["data"]
    if "differences" in data:
        return {key["label"] for key in data["differences"] if key["worst"] != "healing"}
    return {finding["name"] for finding in data["findings"] if finding["severity"] == "drift"}


def _accused_by_watch(ran):
    events = map(json.loads, ran.out.splitlines())
    return {event["subject"].split()[-1] for event in events if event["after"] == "drift"}


def _accused_by_user_list(ran):
    return {user["name"] for user in ran.document["data"]["users"] if user["troubles"]}


def _accused_by_status(lines, topic):
    return {
        line.about for line in lines if line.topic == topic and line.severity == "critical" and line.about in line.names
    }


WEIGHTS = {
    check: 24,
    check_counts: 4,
    check_host: 2,
    check_each_hsm: 9,
    watch: 2,
    status_with_host: 2,
    list_users: 3,
    check_client: 1,
    ask_wrong_host: 1,
    check_in_ui: 2,
    check_in_exporter: 1,
    check_with_mishap: 3,
    reset_login: 2,
    dismiss: 2,
}
