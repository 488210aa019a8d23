"""A host's failure belongs to the host: it outlasts other hosts' repairs and its HSM, and ends with the host's cure."""

import re
from dataclasses import replace

import pytest
from support.model.monitors import shown_in
from support.model.team import FIRST_HOST, SECOND_HOST, Member, working_team
from support.model.timeline import HOUR, MINUTE
from support.model.true_cluster import UNLISTED_OWNER

from hsmctl.base.errors import DeviceError, ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.settings.entries import ClusterEntry
from hsmctl.host.rules.client_check import Component
from hsmctl.host.rules.probe import LOCAL
from hsmctl.screens.views.overview.panels import client_rows
from hsmctl.sync.listing.key_listing import KeyListings

pytestmark = pytest.mark.extended

SCHEDULED = "sync check orders --require-keys"
PROBE = f"net probe orders --client {SECOND_HOST}"
CLIENT_CHECK = "client check --cluster orders"


@pytest.fixture
def desk():
    with working_team() as team:
        yield Member(team, "finder")


def run(machine, line):
    """The model's prober stands in only for a context without sections."""
    machine.clock.sleep(5 * MINUTE)
    return machine.run(line, replace(machine.context, cluster={}) if line.startswith("net probe") else None)


def alarms(machine):
    return " ".join(line.says for line in shown_in(machine.run("status orders -o json")) if line.is_alarm)


def faults(machine, host=SECOND_HOST):
    return machine.team.hosts[host].faults


def opened_hosts(machine, line):
    opened = set()
    open_console = machine.consoles.open
    machine.consoles.open = lambda host, *arguments: opened.add(host) or open_console(host, *arguments)
    run(machine, line)
    return opened


@pytest.fixture
def outage(desk):
    """The scheduled check has found that neither host connects."""
    faults(desk, FIRST_HOST).add("no route")
    faults(desk).add("no route")
    assert run(desk, SCHEDULED).code != ExitCode.OK
    return desk


@pytest.fixture
def first_repaired(outage):
    faults(outage, FIRST_HOST).clear()
    assert run(outage, SCHEDULED).code == ExitCode.OK
    return outage


def critical(machine, options=""):
    lines = shown_in(machine.run(f"status orders {options} -o json"))
    return [line.says for line in lines if line.severity == "critical"]


@pytest.mark.parametrize("fault", ["no route", "wrong CA"])
@pytest.mark.parametrize("options", ["", "--host"])
def test_a_total_outage_is_one_critical_problem_that_names_the_hosts(desk, fault, options):
    faults(desk, FIRST_HOST).add(fault)
    faults(desk).add(fault)
    if not options:
        assert run(desk, "sync check orders").code == ExitCode.UNKNOWN
    (says,) = critical(desk, options)
    assert f"{FIRST_HOST}, {SECOND_HOST} did not connect" in says
    assert "set-up may be the cause" in says
    assert len([line for line in shown_in(desk.run(f"status orders {options} -o json")) if line.is_alarm]) == 1


def test_a_total_outage_is_critical_in_the_metrics_of_a_colleague(outage, tmp_path):
    run(Member(outage.team, "monitor"), f"metrics write {tmp_path / 'hsmctl.prom'}")
    assert re.search(
        r'^hsmctl_finding_level\{.*topic="reach".*\} 2', (tmp_path / "hsmctl.prom").read_text(), re.MULTILINE
    )


def test_the_overview_shows_each_host_of_a_total_outage_as_not_connected(outage):
    fleet = outage.ui_fleet()
    cluster = fleet.cluster(outage.team.orders.cluster_id)
    rows = client_rows(fleet.statuses[cluster.cluster_id], fleet.known_problems(cluster))
    assert {row.name: (row.mark, row.state) for row in rows} == dict.fromkeys(
        (FIRST_HOST, SECOND_HOST), (Mark.BAD, "not connected")
    )


def test_a_job_that_requires_keys_fails_between_two_checks_of_a_total_outage(desk, tmp_path):
    assert run(desk, SCHEDULED).code == ExitCode.OK
    faults(desk, FIRST_HOST).add("no route")
    faults(desk).add("no route")
    run(desk, SCHEDULED)
    ran = run(desk, f"metrics write {tmp_path / 'hsmctl.prom'} --sync-every 1h --require-keys")
    assert ran.code == ExitCode.PARTIAL
    assert "did not connect" in ran.err


def test_the_outage_of_the_only_host_that_was_tried_is_critical(desk):
    faults(desk, FIRST_HOST).add("no route")
    run(desk, f"sync check orders --client {FIRST_HOST}")
    (says,) = critical(desk)
    assert f"client host {FIRST_HOST} did not connect" in says


def test_hosts_that_do_not_answer_show_no_outage(desk):
    faults(desk, FIRST_HOST).add("silent")
    faults(desk).add("silent")
    run(desk, SCHEDULED)
    assert critical(desk) == []


def test_a_host_that_fails_after_it_has_connected_shows_no_outage(desk, monkeypatch):
    def fail(*_, **__):
        raise DeviceError("cloudhsm-cli", "internal error")

    monkeypatch.setattr(KeyListings, "list_on_console", fail)
    run(desk, SCHEDULED)
    assert critical(desk) == []


def test_the_outage_of_another_machines_local_is_not_critical(desk):
    laptop = Member(desk.team, "laptop", is_client=True)
    run(laptop, f"sync check orders --client {LOCAL}")
    laptop.hosts[LOCAL].faults.add("no route")
    run(laptop, f"sync check orders --client {LOCAL}")
    assert critical(laptop)
    faults(desk, FIRST_HOST).add("silent")
    faults(desk).add("silent")
    run(desk, SCHEDULED)
    assert critical(desk) == []


@pytest.mark.parametrize("check", [SCHEDULED, CLIENT_CHECK, "status orders --host"])
def test_a_total_outage_ends_with_the_next_connection(outage, check):
    faults(outage, FIRST_HOST).clear()
    faults(outage).clear()
    run(outage, check)
    assert critical(outage) == []


def test_an_earlier_outage_does_not_hide_why_no_host_can_be_used_now(outage):
    faults(outage, FIRST_HOST).add("silent")
    faults(outage).add("silent")
    lines = shown_in(run(outage, "status orders --host -o json"))
    assert sorted(line.severity for line in lines if line.is_alarm) == ["critical", "unknown"]


def test_a_total_outage_that_nothing_confirms_becomes_unknown(outage):
    outage.clock.sleep(25 * HOUR)
    assert not any("did not connect" in says for says in critical(outage))


def test_a_host_that_cannot_be_tried_again_does_not_prolong_a_total_outage(outage):
    faults(outage, FIRST_HOST).clear()
    faults(outage).symmetric_difference_update({"no route", "silent"})
    run(outage, SCHEDULED)
    assert critical(outage) == []


def test_the_second_host_is_remembered_after_the_first_is_repaired(first_repaired):
    assert f"{SECOND_HOST} did not connect" in alarms(first_repaired)


@pytest.mark.parametrize("check", [SCHEDULED, "status orders --host"])
def test_the_next_check_ends_the_alarm_of_the_second_host(first_repaired, check):
    faults(first_repaired).clear()
    run(first_repaired, check)
    assert alarms(first_repaired) == ""


def test_a_host_that_now_misses_only_one_hsm_keeps_an_alarm(first_repaired):
    faults(first_repaired).symmetric_difference_update({"no route", "one route"})
    run(first_repaired, SCHEDULED)
    assert f"{SECOND_HOST} is connected to 2 of 3" in alarms(first_repaired)


def test_a_host_that_does_not_answer_keeps_its_alarm(first_repaired):
    faults(first_repaired).symmetric_difference_update({"no route", "silent"})
    assert run(first_repaired, SCHEDULED).code == ExitCode.OK
    assert f"{SECOND_HOST} did not connect" in alarms(first_repaired)


def test_a_failure_that_is_confirmed_does_not_grow_old(first_repaired):
    first_repaired.clock.sleep(25 * HOUR)
    run(first_repaired, SCHEDULED)
    assert first_repaired.run("status orders").code == ExitCode.NO


def test_a_check_opens_one_host_once_the_outage_is_over(first_repaired):
    faults(first_repaired).clear()
    run(first_repaired, SCHEDULED)
    assert opened_hosts(first_repaired, SCHEDULED) == {FIRST_HOST}


def test_a_check_of_the_counts_opens_no_host(first_repaired):
    assert opened_hosts(first_repaired, "sync check orders --via control") == set()


@pytest.mark.parametrize(("count_only", "hours"), [(True, 0), (False, 25)])
def test_a_monitor_without_hosts_shows_what_the_team_has_found(outage, count_only, hours):
    monitor = Member(outage.team, "monitor")
    sections = {outage.team.orders.cluster_id: ClusterEntry(count_only=count_only)}
    monitor.context = replace(monitor.context, clients=(), cluster=sections)
    monitor.clock.sleep(hours * HOUR)
    assert f"{SECOND_HOST} did not connect" in alarms(monitor)


@pytest.mark.parametrize(("hours", "step"), [(0, "client check"), (25, "sync dismiss")])
def test_a_monitor_with_fewer_hosts_advises_a_check_before_it_advises_a_dismissal(outage, hours, step):
    monitor = Member(outage.team, "monitor")
    context = monitor.context
    clients = tuple(entry for entry in context.clients if entry.name != SECOND_HOST)
    sections = context.cluster | {outage.team.orders.cluster_id: ClusterEntry(clients=(FIRST_HOST,))}
    monitor.context = replace(context, clients=clients, cluster=sections)
    faults(outage, FIRST_HOST).clear()
    faults(outage).clear()
    monitor.clock.sleep(hours * HOUR)
    run(monitor, SCHEDULED)
    assert f"next: hsmctl {step} {SECOND_HOST} " in monitor.run("status orders").out


def test_the_exporter_names_the_user_because_of_whom_its_check_does_not_count(tmp_path):
    with working_team(has_unlisted_owner=True) as team:
        exporter = Member(team, "exporter")
        line = f"metrics write {tmp_path / 'hsmctl.prom'} --sync-every 5m"
        assert UNLISTED_OWNER not in run(exporter, line).err
        exporter.context = replace(exporter.context, count_only_users=())
        assert f"does not count as a key check. The keys of {UNLISTED_OWNER}" in run(exporter, line).err


def replace_last_hsm(desk):
    team = desk.team
    desk.clock.sleep(2 * HOUR)
    team.cloud.start_deletion(team.orders.cluster_id, team.orders.reached[-1])
    team.cloud.add_hsm(team.orders.cluster_id, "us-east-1c")
    desk.clock.sleep(30 * MINUTE)
    for host in (FIRST_HOST, SECOND_HOST):
        team.hosts[host].addresses = team.addresses(team.orders, team.orders.hsms)


@pytest.fixture
def probed_hsm_gone(desk):
    """The second host has failed its probe of the last HSM, which the team then replaced. It misses the new one too."""
    faults(desk).add("one route")
    run(desk, PROBE)
    replace_last_hsm(desk)
    return desk


@pytest.mark.parametrize("check", ["status orders", SCHEDULED])
def test_a_failed_probe_outlasts_its_hsm(probed_hsm_gone, check):
    run(probed_hsm_gone, check)
    assert "that HSM has left since" in alarms(probed_hsm_gone)


@pytest.mark.parametrize(
    "check", [PROBE, SCHEDULED, CLIENT_CHECK, f"sync dismiss {SECOND_HOST} --reason gone --cluster orders"]
)
def test_it_ends_for_good_when_the_host_reaches_every_hsm(probed_hsm_gone, check):
    desk = probed_hsm_gone
    faults(desk).clear()
    run(desk, check)
    desk.team.cloud.add_hsm(desk.team.orders.cluster_id, "us-east-1a")
    desk.clock.sleep(HOUR)
    assert "connection test" not in alarms(desk)


def test_it_ends_with_its_hsm_if_the_host_has_reached_all_others(desk):
    faults(desk).add("one route")
    run(desk, PROBE)
    desk.team.cloud.start_deletion(desk.team.orders.cluster_id, desk.team.orders.reached[-1])
    desk.clock.sleep(30 * MINUTE)
    assert "connection test" not in alarms(desk)


def test_a_probe_of_a_failed_hsm_ends_with_it(desk):
    orders = desk.team.orders
    hsm_id = orders.reached[-1]
    orders.set_dead(hsm_id, is_dead=True)
    desk.clock.sleep(20 * MINUTE)
    run(desk, PROBE)
    run(desk, f"hsm replace {hsm_id} --confirm {hsm_id[-6:]} --allow-stale-clients later --repair")
    assert "connection test" not in alarms(desk)
    run(desk, f"hsm replace {hsm_id} --confirm {hsm_id[-6:]} --allow-stale-clients later --repair --allow-last-copy x")
    assert hsm_id not in orders.hsms
    assert "connection test" not in alarms(desk)


def lose_configuration(desk, *, is_installed):
    faults(desk).symmetric_difference_update({"no library"})
    library = Component(name="pkcs11", path="/etc/cloudhsm-pkcs11.cfg", problem="its file is missing", is_damaged=True)
    inspect = desk.clients.inspect

    def inspect_without_file(host):
        return replace(inspect(host), unconfigured=(library,) if is_installed and host == SECOND_HOST else ())

    desk.clients.inspect = inspect_without_file


@pytest.mark.parametrize(("is_installed", "code"), [(True, ExitCode.NO), (False, ExitCode.OK)])
def test_a_library_with_a_problem_counts_while_it_is_installed(desk, is_installed, code):
    faults(desk).add("damaged file")
    run(desk, CLIENT_CHECK)
    lose_configuration(desk, is_installed=is_installed)
    assert run(desk, CLIENT_CHECK).code == code
    assert desk.run("status orders").code == code


def test_a_library_that_was_never_set_up_is_no_problem(desk):
    lose_configuration(desk, is_installed=True)
    assert run(desk, CLIENT_CHECK).code == ExitCode.OK
