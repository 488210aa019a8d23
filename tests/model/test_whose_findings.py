"""Each fault of a cluster, a host and an observer is found by one machine, and read by another."""

import gzip
import json
from collections.abc import Callable
from contextlib import contextmanager
from typing import NamedTuple

import pytest
from support.model.monitors import shown_in
from support.model.team import FIRST_HOST, LOCAL, SECOND_HOST, Member, working_team
from support.model.timeline import DAY, HOUR, MINUTE
from support.model.true_cluster import USERS

from hsmctl.base.errors import ExitCode
from hsmctl.host.rules.skipped_hosts import ConnectionLost, skipped_host
from hsmctl.state.rules.memory_file import memory_key, unpack_memory
from hsmctl.state.rules.observation import Whose
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.sync.rules.evidence.failure_owners import whose_report

SYNC_CHECK = "sync check orders"
CLIENT_CHECK = "client check --cluster orders"
JOB = "metrics write {folder}/hsmctl.prom --sync-every 30m --require-keys"


def differing_key(finder):
    orders = finder.team.orders
    orders.alter("kek-1", orders.reached[0], is_genuine=False)
    return lambda: orders.repair("kek-1")


def locked_user(finder):
    orders = finder.team.orders
    orders.alter(USERS[-1], orders.reached[0], failures=5)
    return lambda: orders.repair(USERS[-1])


def old_shared_password(finder):
    secret = finder.team.secrets.secrets[f"hsm/{USERS[0]}"]
    right = dict(secret)
    secret["AWSCURRENT"] = "an old password"
    return lambda: secret.update(right)


def host_fault(fault, *names):
    def begin(finder):
        hosts = [finder.hosts[name] for name in names]
        for host in hosts:
            host.faults.add(fault)
        return lambda: [host.faults.clear() for host in hosts]

    return begin


def old_addresses(name):
    def begin(finder):
        host = finder.hosts[name]
        right = host.addresses
        host.addresses = ("10.9.9.9",)
        return lambda: setattr(host, "addresses", right)

    return begin


def lack(what):
    def begin(finder):
        finder.lacks.add(what)
        return finder.regain_access

    return begin


def typing_error(finder):
    finder.type_password("Mistyped-123")
    return finder.regain_access


def old_password_file(finder):
    finder.keep_password("an old password")
    return finder.regain_access


def missing_password_file(finder):
    finder.keep_password("").unlink()
    return finder.regain_access


class Fault(NamedTuple):
    whose: str
    begin: Callable
    """Takes the machine that will find it, and returns its repair."""
    check: str = SYNC_CHECK


BOTH = (FIRST_HOST, SECOND_HOST)
FAULTS = {
    "differing key": Fault("cluster", differing_key),
    "locked user": Fault("cluster", locked_user),
    "old shared password": Fault("cluster", old_shared_password),
    "wrong CA on the first host": Fault("host", host_fault("wrong CA", FIRST_HOST)),
    "wrong CA": Fault("host", host_fault("wrong CA", SECOND_HOST), f"{SYNC_CHECK} --client {SECOND_HOST}"),
    "wrong CA, by client check": Fault("host", host_fault("wrong CA", SECOND_HOST), CLIENT_CHECK),
    "no route": Fault("host", host_fault("no route", SECOND_HOST), f"{SYNC_CHECK} --client {SECOND_HOST}"),
    "no route to one HSM": Fault("host", host_fault("one route", SECOND_HOST), f"{SYNC_CHECK} --client {SECOND_HOST}"),
    "old addresses": Fault("host", old_addresses(FIRST_HOST)),
    "library": Fault("host", host_fault("library", SECOND_HOST), CLIENT_CHECK),
    "local, wrong CA": Fault(LOCAL, host_fault("wrong CA", LOCAL)),
    "local, wrong CA, by client check": Fault(LOCAL, host_fault("wrong CA", LOCAL), CLIENT_CHECK),
    "local, no route": Fault(LOCAL, host_fault("no route", LOCAL)),
    "local, old addresses": Fault(LOCAL, old_addresses(LOCAL)),
    "local, library": Fault(LOCAL, host_fault("library", LOCAL), CLIENT_CHECK),
    "typing error": Fault("observer", typing_error),
    "typing error, on each HSM": Fault("observer", typing_error, f"{SYNC_CHECK} --via each-hsm"),
    "old password file": Fault("observer", old_password_file),
    "missing password file": Fault("observer", missing_password_file),
    "SSH key": Fault("observer", lack("SSH key")),
    "right to read": Fault("observer", lack("right to read"), CLIENT_CHECK),
    "IAM role": Fault("observer", lack("IAM role")),
}


@contextmanager
def two_machines(*, shares_state=True, are_clients=False):
    with working_team(shares_state=shares_state) as team:
        yield Member(team, "finder", is_client=are_clients), Member(team, "reader", is_client=are_clients)


def run(machine, line):
    machine.clock.sleep(MINUTE)
    ran = machine.run(line.format(folder=machine.folder))
    assert ran.code != ExitCode.USAGE, ran.err
    return ran


def alarms(machine):
    return [line.says for line in shown_in(machine.run("status orders -o json")) if line.is_alarm]


def team_file(machine):
    return machine.team.bucket.objects[memory_key(machine.team.orders.cluster_id)][0]


@pytest.mark.sample(law=11, cases=["wrong CA-shared-reader first", "typing error-shared-finder first"])
@pytest.mark.extended
@pytest.mark.parametrize("order", ["reader first", "finder first"])
@pytest.mark.parametrize("state", ["shared", "separate"])
@pytest.mark.parametrize("name", FAULTS)
def test_who_sees_a_fault_and_what_closes_it(name, state, order):
    fault = FAULTS[name]
    is_shared = state == "shared"
    with two_machines(shares_state=is_shared, are_clients=fault.whose == LOCAL) as (finder, reader):
        # Where the fault is not the reader's too, these checks pass.
        other_checks = {"cluster": [CLIENT_CHECK], "host": [SYNC_CHECK] * is_shared}.get(fault.whose, [fault.check])
        if fault.whose == LOCAL:  # anybody's connection would end a new machine's failure to connect
            assert run(finder, SYNC_CHECK).code == 0
        if order == "reader first":
            assert run(reader, SYNC_CHECK).code == 0
        repair = fault.begin(finder)
        run(finder, fault.check)
        for check in other_checks * (order == "finder first"):
            run(reader, check)
        assert bool(alarms(reader)) is (is_shared and fault.whose != "observer")
        assert alarms(finder)

        repair()
        assert run(reader, fault.check).code == 0
        assert bool(alarms(finder)) is (not is_shared or fault.whose in (LOCAL, "observer"))

        assert run(finder, fault.check).code == 0
        assert alarms(finder) == []
        assert alarms(reader) == []


@pytest.mark.parametrize("lacking", ["SSH key", "VPN"])
def test_a_machine_without_access_closes_no_failed_check(lacking):
    with two_machines() as (finder, colleague):
        host_fault("no route", *BOTH)(finder)
        run(finder, SYNC_CHECK)
        colleague.lacks.add(lacking)
        run(colleague, SYNC_CHECK)
        assert any("sync check: incomplete" in says for says in alarms(finder))


def test_a_login_that_cannot_read_a_hosts_files_closes_none_of_its_problems():
    with two_machines() as (finder, colleague):
        host_fault("wrong CA", SECOND_HOST)(finder)
        run(finder, CLIENT_CHECK)
        colleague.lacks.add("right to read")
        run(colleague, CLIENT_CHECK)
        assert alarms(finder)


def test_each_host_with_a_wrong_ca_needs_a_check_of_its_own():
    with two_machines() as (finder, reader):
        host_fault("wrong CA", *BOTH)(finder)
        run(finder, SYNC_CHECK)
        finder.hosts[FIRST_HOST].faults.clear()
        assert run(finder, SYNC_CHECK).code == 0
        (says,) = alarms(reader)
        assert SECOND_HOST in says


def test_a_lost_connection_is_no_fault_of_the_host():
    lost = ConnectionLost("lost the connection to app1")
    assert whose_report(lost) is Whose.HOST_OR_OBSERVER
    assert not skipped_host("app1", "cluster-a", lost, serves=True, has_other_hosts=True).is_cut_off


def test_a_typing_error_does_not_take_the_place_of_the_teams_refused_password():
    with two_machines() as (finder, colleague):
        old_shared_password(finder)
        run(finder, SYNC_CHECK)
        typing_error(colleague)
        run(colleague, SYNC_CHECK)
        assert alarms(finder)


def test_a_machines_failure_replaces_its_earlier_one():
    with two_machines() as (finder, _):
        missing_password_file(finder)
        run(finder, SYNC_CHECK)
        typing_error(finder)
        run(finder, SYNC_CHECK)
        assert len(alarms(finder)) == 1


def test_a_broken_host_is_one_problem():
    with two_machines() as (finder, reader):
        host_fault("wrong CA", finder.team.billing.host)(finder)
        run(finder, "sync check billing")
        assert len([line for line in shown_in(reader.run("status billing -o json")) if line.is_alarm]) == 1


def test_a_failed_hsm_is_no_problem_of_a_host():
    with two_machines() as (finder, reader):
        orders = finder.team.orders
        orders.set_dead(orders.reached[0], is_dead=True)
        run(finder, f"{SYNC_CHECK} --client {SECOND_HOST}")
        run(finder, f"{SYNC_CHECK} --client {FIRST_HOST}")
        finder.clock.sleep(10 * MINUTE)
        run(finder, f"{SYNC_CHECK} --client {SECOND_HOST}")
        run(finder, f"{SYNC_CHECK} --client {FIRST_HOST}")
        assert [says for says in alarms(reader) if "connected to" in says] == []


def check_during_an_outage(finder, line):
    orders = finder.team.orders
    hsm_ids = list(orders.reached)
    for hsm_id in hsm_ids:
        orders.set_dead(hsm_id, is_dead=True)
    finder.clock.sleep(10 * MINUTE)
    ran = run(finder, line)
    for hsm_id in hsm_ids:
        orders.set_dead(hsm_id, is_dead=False)
    finder.clock.sleep(10 * MINUTE)
    return ran


@pytest.mark.parametrize("line", [CLIENT_CHECK, "status orders --all"])
def test_the_failure_of_every_hsm_is_no_problem_of_a_host(line):
    with two_machines() as (finder, reader):
        ran = check_during_an_outage(finder, line)
        assert ran.code == ExitCode.NO
        assert "unhealthy" in ran.out
        run(finder, SYNC_CHECK)
        assert alarms(reader) == []


def test_a_check_during_an_outage_closes_no_problem_of_a_host():
    with two_machines() as (finder, reader):
        host_fault("no route", SECOND_HOST)(finder)
        run(finder, CLIENT_CHECK)
        check_during_an_outage(finder, CLIENT_CHECK)
        (says,) = alarms(reader)
        assert SECOND_HOST in says


def test_a_silent_host_is_excused_for_an_hour_and_wide_output_says_so():
    with two_machines() as (finder, reader):
        run(reader, SYNC_CHECK)
        finder.lacks.add("VPN")
        run(finder, SYNC_CHECK)
        assert alarms(reader) == []
        assert "may only lack access" in " ".join(reader.run("status orders -o wide").out.split())
        reader.clock.sleep(HOUR)
        assert alarms(reader)


def test_a_silence_that_a_machine_has_met_itself_is_not_excused_by_a_colleagues():
    with two_machines() as (finder, colleague):
        run(finder, SYNC_CHECK)
        repair = host_fault("silent", *BOTH)(finder)
        run(finder, SYNC_CHECK)
        run(colleague, SYNC_CHECK)
        assert alarms(finder)
        repair()
        run(colleague, SYNC_CHECK)
        assert alarms(finder) == []


def test_a_machine_that_only_reads_collects_no_findings_of_others():
    with two_machines() as (finder, reader):
        finder.lacks.add("VPN")
        for _ in range(3):
            run(finder, SYNC_CHECK)
            alarms(reader)
        history = reader.hsmctl(reader.context, folder=reader.folder).history
        observations = history.memory(reader.team.orders.cluster_id).observations
        assert sum(len(observation.findings) for observation in observations) == 1


def test_a_job_with_a_problem_of_its_own_checks_although_a_colleague_has():
    with two_machines() as (monitor, colleague):
        monitor.lacks.add("SSH key")
        assert run(monitor, JOB).code == 6
        monitor.regain_access()
        run(colleague, "sync check --all-clusters")
        assert run(monitor, JOB).code == 0


def test_another_machines_local_has_its_name_and_no_fix_for_this_one_and_lapses_after_a_day():
    with two_machines(are_clients=True) as (finder, reader):
        host_fault("wrong CA", LOCAL)(finder)
        run(finder, CLIENT_CHECK)
        shown = reader.run("status orders").out
        assert finder.hsmctl(finder.context, folder=finder.folder).state.machine in shown
        assert "hsmctl client" not in shown
        reader.clock.sleep(DAY + MINUTE)
        assert alarms(reader) == []
        assert alarms(finder)
        run(reader, SYNC_CHECK)
        assert unclosed_problems(unpack_memory(team_file(reader)).observations) == []


def test_a_problem_that_was_found_while_s3_was_down_reaches_the_team_later():
    with two_machines(are_clients=True) as (finder, reader):
        host_fault("wrong CA", LOCAL)(finder)
        finder.team.bucket.down = True
        run(finder, CLIENT_CHECK)
        finder.team.bucket.recover()
        run(reader, CLIENT_CHECK)
        assert alarms(finder)
        assert alarms(reader)


def outage_of_s3(colleague):
    colleague.team.bucket.down = True


def write_in_between(colleague):
    bucket = colleague.team.bucket
    key = memory_key(colleague.team.orders.cluster_id)

    def write_first(_):
        bucket.before_put = lambda _: None
        bucket.overwrite(key, team_file(colleague))

    bucket.before_put = write_first


@pytest.mark.parametrize("disturb", [outage_of_s3, write_in_between])
def test_a_repaired_local_ends_for_everybody_although_the_first_write_fails(disturb):
    with two_machines(are_clients=True) as (finder, reader):
        repair = old_addresses(LOCAL)(finder)
        run(finder, CLIENT_CHECK)
        repair()
        disturb(reader)
        run(finder, CLIENT_CHECK)
        finder.team.bucket.recover()
        assert alarms(finder) == []
        assert alarms(reader) == []


def rewrite(machine, change):
    document = json.loads(gzip.decompress(team_file(machine)))
    for observation in document["observations"]:
        observation["findings"] = [change(finding) for finding in observation["findings"]]
    key = memory_key(machine.team.orders.cluster_id)
    machine.team.bucket.overwrite(key, gzip.compress(json.dumps(document).encode() + b"\n"))


def without_owner(finding):
    details = {name: value for name, value in finding["details"].items() if name not in ("whose", "machine")}
    return finding | {"details": details or None}


@pytest.mark.parametrize(("name", "is_shown"), [("VPN", False), ("one route", True)])
def test_a_finding_of_0_7_0_is_judged_by_its_name(name, is_shown):
    with two_machines() as (finder, reader):
        run(reader, SYNC_CHECK)
        finder.lacks.add(name)
        finder.hosts[FIRST_HOST].faults.add(name)
        run(finder, SYNC_CHECK)
        rewrite(reader, lambda finding: without_owner(finding) | {"subject": ["check", "host"]})
        assert bool(alarms(reader)) is is_shown
