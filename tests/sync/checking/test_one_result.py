"""Every output of a check agrees with its exit code, and what one run requires or lacks alarms nobody else."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.host.memory_clients import ADMIN_PASSWORD, Stored
from support.status.scheduled_world import KEYS, ScheduledWorld
from support.status.timeline_world import event
from support.world import CLUSTER, HSMS, NOW

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import Denied
from hsmctl.base.secret_rounds import new_round
from hsmctl.base.settings.entries import ClusterEntry
from hsmctl.screens.state.content.events import event_mark, read_events
from hsmctl.sync.checking.checks import KnownTarget, SyncChecks
from hsmctl.sync.rules.checking.request import SyncRequest
from hsmctl.sync.rules.checking.watch import Watch

CRON = "sync check --all-clusters --require-keys"
JOB = "metrics write {folder}/hsmctl.prom --sync-every 30m --require-keys"
MINUTE = 60


class Team(ScheduledWorld):
    def on(self, machine, line, **settings):
        folder = self.folder / machine
        folder.mkdir(exist_ok=True)
        words = line.format(folder=self.folder).split()
        return hsmctl(self, *words, context=replace(self.context, **settings), folder=folder)

    def monitor(self, line):
        self.clock.sleep(1)
        return self.on("monitor", line)

    def add_billing(self, **settings):
        for users in self.consoles.cluster.users.values():
            users["billing"] = Stored("crypto-user", ADMIN_PASSWORD)
        self.estate.keys = {hsm_id: [6.0] * 30 for hsm_id in HSMS}
        self.context = replace(self.context, **settings)

    def change_key(self):
        self.consoles.cluster.keys = (replace(KEYS[0], differing=("check-value",)), *KEYS[1:])

    def have_hsms(self, *hsms):
        self.plane.held[CLUSTER] = replace(self.plane.held[CLUSTER], hsms=hsms)
        self.consoles.cluster.connected = {hsm.hsm_id for hsm in hsms}

    def report(self):
        return self.monitor("sync report -o json").document["data"][0]

    def unknown_in_status(self):
        (cluster,) = self.monitor("status -o json").document["data"]["clusters"]
        return [finding["about"] for finding in cluster["findings"] if finding["severity"] == "unknown"]


@pytest.fixture
def team(tmp_path):
    team = Team.at(tmp_path)
    team.share_state()
    return team


@pytest.mark.parametrize("options", ["--require-scope full", "--require-keys", "--all-clusters --require-scope full"])
def test_an_unmet_requirement_fails_in_every_format(team, options):
    team.add_billing()
    ran = team.monitor(f"sync check {options}")
    assert ran.code == 6
    assert "✓" not in ran.out
    assert team.monitor(f"sync check {options} -o nagios").code == 1
    assert "<failure" in team.monitor(f"sync check {options} -o junit").out
    assert team.monitor(f"sync check {options} -o prometheus").out.splitlines()[2].endswith(" 1.0")
    assert {check["exit"] for check in team.monitor("sync history -o json").document["data"]} == {6}


def test_an_unmet_requirement_alarms_no_colleague(team):
    team.add_billing()
    assert team.on("laptop", "sync check --require-keys").code == 6
    assert team.unknown_in_status() == []
    assert team.report()["open_since"] is None
    connection = team.hsmctl(team.context, folder=team.folder / "monitor")
    (check,) = read_events(connection, CLUSTER, NOW, team.clock.now(), 60).happenings
    assert event_mark(check) is None


@pytest.mark.parametrize(("has_fault", "code"), [(False, 0), (True, 1)])
def test_a_check_with_fewer_passwords_counts_only_for_what_it_found(team, has_fault, code):
    team.add_billing(passwords={"billing": team.context.password})
    assert team.monitor(JOB).code == 0
    if has_fault:
        team.change_key()
    team.clock.sleep(MINUTE)
    assert team.on("laptop", "sync check", passwords={}).code == (code or 6)
    assert team.monitor(JOB).code == code
    assert "\nhsmctl_last_key_check_time_seconds" in (team.folder / "hsmctl.prom").read_text()
    assert team.report()["checks"] == 2


def test_a_new_owner_of_keys_ends_the_last_check_that_saw_enough(team):
    assert team.monitor(JOB).code == 0
    team.add_billing()
    assert team.on("laptop", "sync check").code == 6
    assert team.monitor(JOB).code == 6


def test_the_job_has_the_result_of_its_own_check(team):
    team.add_billing()
    assert team.on("laptop", "sync check", passwords={"billing": team.context.password}).code == 0
    team.clock.sleep(31 * MINUTE)
    assert team.monitor(JOB).code == 6
    assert team.report()["well"] == 1


@pytest.mark.parametrize(
    ("lack", "machine", "minutes", "unknown"),
    [
        ("stop_host", "laptop", 1, False),
        ("stop_host", "laptop", 61, True),
        ("stop_host", "monitor", 1, True),
        ("remove_secret", "laptop", 1, False),
        ("remove_secret", "laptop", 61, False),
        ("remove_secret", "monitor", 1, True),
    ],
)
def test_what_only_a_colleague_cannot_reach_is_no_problem(team, lack, machine, minutes, unknown):
    assert team.monitor(CRON).code == 0
    team.clock.sleep(minutes * MINUTE)
    getattr(team, lack)()
    assert team.on(machine, "sync check").code != 0
    assert bool(team.unknown_in_status()) is unknown


def test_a_host_that_misses_an_hsm_is_a_problem_whoever_finds_it(team):
    assert team.monitor(JOB).code == 0
    team.consoles.cluster.connected.remove(HSMS[0])
    assert team.on("laptop", "sync check").code == 6
    assert team.monitor(JOB).code == 6


def test_the_job_compares_a_degraded_hsm(team):
    first, second, _ = team.plane.held[CLUSTER].hsms
    team.have_hsms(first, replace(second, state=HsmState.DEGRADED))
    team.change_key()
    assert team.monitor(JOB).code == 1


def test_the_job_fails_without_an_active_hsm(team):
    team.have_hsms(*(replace(hsm, state=HsmState.DEGRADED) for hsm in team.plane.held[CLUSTER].hsms))
    assert team.monitor(JOB).code == 6


@pytest.mark.parametrize(
    ("line", "code"),
    [(CRON, 3), (JOB, 3), ("backup check --max-age 9999h", 6), ("backup check --max-age 9999h -o nagios", 3)],
)
def test_a_configured_cluster_that_does_not_exist_fails(team, line, code):
    ran = team.on("monitor", line, clusters=(CLUSTER, "cluster-z2b3c4d5e6f"))
    assert ran.code == code
    assert "cluster-z2b3c4d5e6f" in ran.out + ran.err


COUNTING = {
    "one user": {"count_only_users": ("billing",)},
    "all users": {"count_only_users": ("billing", "crypto_user"), "user": "", "password": None},
    "no host": {"cluster": {CLUSTER: ClusterEntry(count_only=True)}, "clients": ()},
}


@pytest.mark.parametrize("counted", COUNTING)
@pytest.mark.parametrize("source", ["CloudTrail", "earlier check"])
def test_a_new_hsm_needs_no_counts_for_half_an_hour(team, counted, source):
    team.add_billing(**COUNTING[counted])
    staying, replaced, new = team.plane.held[CLUSTER].hsms
    if source == "CloudTrail":
        team.trail.events.append(replace(event("CreateHsm", new.hsm_id), at=NOW))
    else:
        team.have_hsms(staying, replaced)
        assert team.monitor(CRON).code == 0
    team.have_hsms(staying, new)
    team.estate.keys[new.hsm_id] = []
    for line in (CRON, CRON, JOB):
        assert team.monitor(line).code == 0
    assert team.unknown_in_status() == []
    team.clock.sleep(31 * MINUTE)
    for line in (CRON, JOB):
        assert team.monitor(line).code == 6


@pytest.mark.parametrize("is_shared", [True, False])
def test_only_a_check_that_sees_the_key_ends_its_problem_in_the_report(tmp_path, is_shared):
    team = Team.at(tmp_path)
    if is_shared:
        team.share_state()
    team.change_key()
    assert team.monitor("sync check").code == 1
    team.clock.sleep(MINUTE)
    assert team.on("laptop" if is_shared else "monitor", "sync check --via control").code == 0
    assert team.report()["healed"] == 0
    team.consoles.cluster.keys = KEYS
    assert team.monitor("sync check").code == 0
    assert team.report()["healed"] == 1


def test_a_key_that_is_being_copied_is_no_problem_in_the_report(team):
    assert team.monitor(CRON).code == 0
    team.consoles.cluster.keys += (replace(KEYS[0], reference="0x99", label="new", coverage="inconsistent"),)
    assert team.monitor(CRON).code == 0
    assert team.monitor("sync check").code == 6
    assert team.report()["well"] == 2
    assert team.report()["open_since"] is None


def watcher(team, subject):
    """A function that checks once more, and returns the new states of the subject."""
    watch = Watch()
    connection = team.hsmctl(team.context, folder=team.folder)

    def next_states():
        team.clock.sleep(MINUTE)
        with new_round(is_unattended=True):
            result = connection.use(SyncChecks).check(KnownTarget(connection, team.plane.held[CLUSTER]), SyncRequest())
        return [change.after for change in watch.changes(result) if change.subject == subject]

    return next_states


@pytest.mark.parametrize("unseen", ["HSM", "host", "user"])
def test_the_watch_calls_a_key_fine_only_when_its_problem_is_closed(team, unseen):
    next_states = watcher(team, "key key-0")
    team.change_key()
    assert next_states() == ["drift"]
    cluster = team.consoles.cluster
    cluster.keys = KEYS
    if unseen == "HSM":
        cluster.connected.remove(HSMS[0])
    elif unseen == "host":
        team.stop_host()
    else:
        team.remove_secret()
    assert next_states() == ["not seen"]
    assert next_states() == []
    cluster.connected = set(HSMS)
    cluster.down.clear()
    team.password.touch(0o600)
    team.password.write_text(ADMIN_PASSWORD)
    assert next_states() == ["fine"]


def test_the_watch_calls_no_gap_fine_without_counts(team):
    next_states = watcher(team, "count HsmKeysTokenOccupied")
    team.add_billing()
    team.estate.keys[HSMS[0]] = [5.0] * 30
    assert next_states() == ["drift"]
    team.estate.keys_error = Denied("cloudwatch:GetMetricData", "not authorized")
    assert next_states() == ["not seen"]
    team.estate.keys_error = None
    team.add_billing()
    assert next_states() == ["fine"]


@pytest.mark.parametrize("counted", ["all users", "no host"])
def test_a_single_hsm_that_is_neither_listed_nor_counted_fails(team, counted):
    team.add_billing(**COUNTING[counted])
    team.have_hsms(team.plane.held[CLUSTER].hsms[0])
    team.estate.keys[HSMS[0]] = []
    assert team.monitor(CRON).code == 6


def test_the_evidence_file_counts_no_keys_that_were_not_seen(team):
    assert "no keys were listed" in team.monitor("sync evidence --via host --out {folder}/a.json").out
    team.consoles.cluster.connected.remove(HSMS[0])
    assert "the check was incomplete" in team.monitor("sync evidence --out {folder}/b.json").out
