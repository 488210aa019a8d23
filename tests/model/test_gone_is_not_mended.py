"""What ends a problem whose key, host or password has gone, and what does not."""

import gzip
import json
from dataclasses import replace

import pytest
from support.host.memory_clients import ADMIN_PASSWORD
from support.model.cloud import REPLACEMENT_TAKES
from support.model.monitors import shown_in
from support.model.stored_problems import CHECKS, KINDS
from support.model.team import FIRST_HOST, LOCAL, SECOND_HOST, Member, working_team
from support.model.timeline import DAY, HOUR, MINUTE
from support.model.true_cluster import OWNERS

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode
from hsmctl.state.rules.memory_file import memory_key

pytestmark = pytest.mark.extended

SYNC_CHECK = CHECKS["keys"]
CLIENT_CHECK = CHECKS["client check"]


@pytest.fixture
def team():
    with working_team() as team:
        yield team


@pytest.fixture
def finder(team):
    return Member(team, "finder")


@pytest.fixture
def colleague(team):
    return Member(team, "colleague")


def run(machine, line):
    machine.clock.sleep(MINUTE)
    return machine.run(line)


def alarms(machine):
    return " ".join(line.says for line in shown_in(machine.run("status orders -o json")) if line.is_alarm)


def find(machine, name):
    cure = KINDS[name].begin(machine)
    machine.clock.sleep(10 * MINUTE)
    machine.run(CHECKS[KINDS[name].found_by], without_sections(machine) if name == "failed probe" else None)
    return cure


def without_sections(machine):
    return replace(machine.context, cluster={})


def replace_hsm(machine, hsm_id, source_id=None):
    orders = machine.team.orders
    orders.backed_up_hsm = orders.hsms[source_id] if source_id else None
    machine.team.cloud.begin_replacement(orders.cluster_id, hsm_id)
    machine.clock.sleep(30 * MINUTE)


def see_new_key(finder):
    orders = finder.team.orders
    run(finder, SYNC_CHECK)
    label = orders.create_key(orders.reached[0], OWNERS[0])
    assert "being copied" in run(finder, SYNC_CHECK).out
    return label


def die(finder, hsm_id):
    finder.team.orders.set_dead(hsm_id, is_dead=True)


def go_mute(finder, hsm_id):
    finder.team.orders.hsms[hsm_id].is_mute = True
    die(finder, hsm_id)


def degrade(finder, hsm_id):
    finder.team.cloud.set_state(finder.team.orders.cluster_id, hsm_id, HsmState.DEGRADED)


@pytest.mark.parametrize(("fail", "is_watched"), [(die, False), (go_mute, False), (go_mute, True), (degrade, True)])
def test_a_new_key_that_goes_with_a_failed_hsm_may_be_lost(team, finder, fail, is_watched):
    label = see_new_key(finder)
    holder, survivor, _ = team.orders.reached
    fail(finder, holder)
    finder.clock.sleep(20 * MINUTE)
    if is_watched:
        alarms(finder)
    replace_hsm(finder, holder, survivor)
    assert run(finder, SYNC_CHECK).code in (ExitCode.PARTIAL, ExitCode.NO)  # the counts may show the loss too
    assert f"{label} is no longer on any HSM and may be lost" in alarms(finder)


def test_a_new_key_may_be_lost_with_a_failed_hsm_that_leaves_while_another_cluster_is_checked(team, finder):
    billing = team.billing
    holder, survivor = billing.reached
    run(finder, "sync check billing")
    label = billing.create_key(holder, OWNERS[0])
    run(finder, "sync check billing")
    billing.set_dead(holder, is_dead=True)
    finder.clock.sleep(10 * MINUTE)
    billing.backed_up_hsm = billing.hsms[survivor]
    team.cloud.begin_replacement(billing.cluster_id, holder)
    finder.clock.sleep(REPLACEMENT_TAKES - 1)
    finder.run("sync check --all-clusters")
    assert f"{label} is no longer on any HSM and may be lost" in run(finder, "sync check billing").out


def test_a_new_key_may_be_lost_with_the_failed_successor_of_its_healthy_hsm(team, finder):
    label = see_new_key(finder)
    holder, survivor, _ = team.orders.reached
    replace_hsm(finder, holder, holder)
    successor = team.cloud.successors[holder]
    die(finder, successor)
    alarms(finder)
    replace_hsm(finder, successor, survivor)
    run(finder, SYNC_CHECK)
    assert f"{label} is no longer on any HSM and may be lost" in alarms(finder)


def test_a_new_key_whose_deletion_is_logged_is_not_lost_with_a_failed_hsm(team, finder):
    label = see_new_key(finder)
    holder, survivor, _ = team.orders.reached
    team.orders.delete(label, [holder])
    die(finder, holder)
    replace_hsm(finder, holder, survivor)
    assert run(finder, SYNC_CHECK).code == ExitCode.OK


@pytest.mark.parametrize(
    ("obstacles", "is_reported"), [({"logs denied"}, False), ({"logs denied", "metrics denied"}, True)]
)
def test_a_short_lived_key_is_no_loss_after_a_maintenance_that_cloudwatch_shows(team, finder, obstacles, is_reported):
    label = see_new_key(finder)
    team.orders.delete(label, team.orders.hsms)
    replace_hsm(finder, team.orders.reached[0])
    team.cloud.obstacles |= obstacles
    assert (label in run(finder, SYNC_CHECK).out) is is_reported


@pytest.mark.parametrize("check", ["keys", "each HSM"])
@pytest.mark.parametrize("is_read_between", [False, True])
def test_agreement_on_the_wrong_value_is_no_repair(team, finder, check, is_read_between):
    odd, *good = team.orders.reached
    find(finder, "differing key")
    replace_hsm(finder, good[0], odd)
    if is_read_between:
        run(finder, CHECKS["each HSM"])
    replace_hsm(finder, good[1], odd)
    assert run(finder, CHECKS[check]).code != ExitCode.OK
    assert "kek-1 may have the wrong value on every HSM" in alarms(finder)
    assert run(finder, "sync dismiss kek-1 --cluster orders --reason restored").code == ExitCode.OK
    assert run(finder, SYNC_CHECK).code == ExitCode.OK


def test_replacing_the_odd_hsm_is_a_repair(team, finder):
    odd, good, other = team.orders.reached
    find(finder, "differing key")
    replace_hsm(finder, other, good)
    replace_hsm(finder, odd, good)
    assert run(finder, SYNC_CHECK).code == ExitCode.OK
    assert not alarms(finder)


@pytest.mark.parametrize("has_hsm_left", [False, True])
def test_a_trust_anchor_that_vanishes_may_be_lost_only_if_an_hsm_has_left(team, finder, has_hsm_left):
    find(finder, "trust anchor")
    if has_hsm_left:
        replace_hsm(finder, team.orders.reached[-1])
    team.orders.policy_faults = {"no anchor"}
    run(finder, SYNC_CHECK)
    assert ("Trust anchor 0x01 is no longer on any HSM" in alarms(finder)) is has_hsm_left


@pytest.mark.parametrize("state", [HsmState.ACTIVE, HsmState.DEGRADED])
def test_a_trust_anchor_may_be_lost_with_a_failed_hsm_that_leaves_during_a_check(team, finder, state):
    billing = team.billing
    _, holder = billing.reached
    billing.policy_faults = {"anchor"}
    run(finder, "sync check billing")
    billing.set_dead(holder, is_dead=True)
    team.cloud.set_state(billing.cluster_id, holder, state)
    billing.policy_faults = {"no anchor"}
    finder.clock.sleep(10 * MINUTE)
    team.cloud.begin_replacement(billing.cluster_id, holder)
    finder.clock.sleep(REPLACEMENT_TAKES - 1)
    finder.run("sync check --all-clusters")
    assert "Trust anchor 0x01 is no longer on any HSM" in run(finder, "status billing").out


def without_hosts(machine, *names, context_name="prod"):
    context = machine.context
    sections = {
        name: replace(section, clients=tuple(host for host in section.clients if host not in names))
        for name, section in context.cluster.items()
    }
    clients = tuple(entry for entry in context.clients if entry.name not in names)
    machine.context = replace(context, name=context_name, clients=clients, cluster=sections)


@pytest.mark.parametrize("name", ["library", "failed probe"])
def test_a_host_that_its_finder_has_retired_has_no_problems(finder, colleague, name):
    find(finder, name)
    without_hosts(finder, SECOND_HOST)
    assert not alarms(finder)
    assert alarms(colleague)
    run(finder, SYNC_CHECK)
    assert not alarms(colleague)


@pytest.mark.parametrize("name", ["library", "failed probe"])
def test_a_monitor_without_hosts_keeps_their_problems(finder, colleague, name):
    find(finder, name)
    without_hosts(colleague, FIRST_HOST, SECOND_HOST)
    run(colleague, CHECKS["counts"])
    assert "sync dismiss" not in colleague.run("status orders").out
    colleague.clock.sleep(DAY + HOUR)
    assert SECOND_HOST in alarms(colleague)
    assert f"sync dismiss {SECOND_HOST}" in colleague.run("status orders").out


def test_another_context_of_the_same_machine_retires_no_host(finder):
    find(finder, "library")
    without_hosts(finder, SECOND_HOST, context_name="audit")
    run(finder, SYNC_CHECK)
    assert SECOND_HOST in alarms(finder)


def test_an_uninstalled_component_has_no_problems(team, finder):
    find(finder, "old release")
    team.hosts[SECOND_HOST].faults.add("no library")
    run(finder, CLIENT_CHECK)
    assert not alarms(finder)


def test_a_problem_that_no_check_can_test_any_more_has_a_printed_end(finder):
    find(finder, "wrong key")()
    assert "sync dismiss" not in finder.run("status orders").out
    finder.lacks.add("the library's files")
    assert "is not the key" in run(finder, CLIENT_CHECK).out
    assert f"sync dismiss {SECOND_HOST} --reason REASON" in finder.run("status orders").out


def test_a_refused_password_ends_when_its_finder_reads_another_place(finder, colleague):
    find(finder, "shared password")
    finder.keep_password(ADMIN_PASSWORD)
    run(finder, CHECKS["counts"])
    assert "refused" not in alarms(colleague)


@pytest.mark.parametrize("use_password", [Member.keep_password, Member.type_password])
def test_a_colleague_with_another_password_is_told_how_the_refusal_ends(finder, colleague, use_password):
    find(finder, "shared password")
    use_password(colleague, ADMIN_PASSWORD)
    assert f"sync dismiss password:{OWNERS[0]} --reason REASON" in colleague.run("status orders").out
    assert "sync dismiss" not in finder.run("status orders").out


def test_the_help_says_how_to_dismiss_a_password(finder):
    assert "password:USER" in finder.run("sync dismiss --help").out


def test_the_dismissal_of_a_password_leaves_the_users_other_problems(team, finder, colleague):
    find(finder, "shared password")
    team.orders.lose(OWNERS[0], [team.orders.reached[0]])
    colleague.keep_password(ADMIN_PASSWORD)
    run(colleague, "user list --cluster orders")
    run(colleague, f"sync dismiss password:{OWNERS[0]} --reason unused --cluster orders")
    assert "refused" not in alarms(colleague)
    assert "is missing" in alarms(colleague)


def test_the_problem_of_a_host_that_was_shut_down_has_a_printed_end(team, finder):
    find(finder, "no route")
    team.hosts[SECOND_HOST].faults = {"silent"}
    finder.clock.sleep(DAY + HOUR)
    run(finder, SYNC_CHECK)
    assert f"sync dismiss {SECOND_HOST} --reason REASON" in finder.run("status orders").out
    assert "next: hsmctl client check" in finder.run("status orders").out
    run(finder, f"sync dismiss {SECOND_HOST} --reason gone --cluster orders")
    assert not alarms(finder)


def test_a_colleague_who_does_not_give_the_host_to_the_cluster_ends_nothing(team, finder, colleague):
    find(finder, "no route")
    sections = dict(colleague.context.cluster)
    sections[team.orders.cluster_id] = replace(sections[team.orders.cluster_id], clients=(FIRST_HOST,))
    colleague.context = replace(colleague.context, cluster=sections)
    run(colleague, f"client check {SECOND_HOST} --cluster orders")
    assert "cannot connect" in alarms(finder)


def test_a_library_that_names_an_unknown_cluster_keeps_its_problem(team, finder):
    find(finder, "library")
    team.hosts[SECOND_HOST].faults.add("other cluster")
    finder.run(CLIENT_CHECK, without_sections(finder))
    assert SECOND_HOST in alarms(finder)


def test_after_the_failure_of_the_missed_hsm_a_host_is_judged_on_the_others(team, finder):
    find(finder, "one route")
    finder.clock.sleep(10 * MINUTE)
    team.hosts[SECOND_HOST].faults.clear()
    missed = team.orders.reached[-1]
    die(finder, missed)
    finder.clock.sleep(10 * MINUTE)
    run(finder, CLIENT_CHECK)
    run(finder, CHECKS["keys through it"])
    assert alarms(finder) == f"{missed} is unhealthy"


@pytest.mark.parametrize("check", ["client check", "probe"])
def test_a_test_that_has_met_a_dead_hsm_leaves_no_problem_for_its_successor(team, finder, check):
    dead = team.orders.reached[0]
    die(finder, dead)
    finder.clock.sleep(3 * MINUTE)
    team.cloud.obstacles.add("metrics denied")
    finder.run(CHECKS[check], without_sections(finder) if check == "probe" else None)
    team.cloud.obstacles.clear()
    finder.clock.sleep(2 * HOUR)
    replace_hsm(finder, dead)
    assert alarms(finder)
    run(finder, SYNC_CHECK)
    assert not alarms(finder)


def test_a_dead_hsm_does_not_explain_that_a_host_misses_two(team, finder):
    team.hosts[SECOND_HOST].faults.add("one route")
    dead = team.orders.reached[0]
    die(finder, dead)
    finder.clock.sleep(10 * MINUTE)
    run(finder, CLIENT_CHECK)
    replace_hsm(finder, dead)
    assert "connected to 1 of 3" in alarms(finder)
    run(finder, SYNC_CHECK)  # it tries that host again
    assert "connected to 2 of 3" in alarms(finder)


def test_a_component_of_another_cluster_does_not_end_the_problems_of_the_others(team, finder):
    find(finder, "no route")
    team.hosts[SECOND_HOST].faults.add("other cluster")
    finder.run(CLIENT_CHECK, without_sections(finder))
    assert "cannot connect" in alarms(finder)
    assert "is not configured" not in alarms(finder)


def test_an_old_problem_hides_no_failed_connection(team, finder):
    find(finder, "wrong CA")()
    finder.clock.sleep(2 * DAY)
    team.hosts[SECOND_HOST].faults.add("no route")
    run(finder, CHECKS["keys through it"])
    run(finder, SYNC_CHECK)
    assert "cannot reach any HSM" in alarms(finder)


def test_a_connection_with_outdated_addresses_ends_that_there_was_none(team, finder):
    find(finder, "no route")
    host = team.hosts[SECOND_HOST]
    host.faults = {"one route"}
    host.addresses = host.addresses[:2]
    run(finder, CLIENT_CHECK)
    assert "cannot connect" not in alarms(finder)


def test_a_new_hsm_does_not_end_that_a_library_has_addresses_of_another_cluster(team, finder):
    host = team.hosts[SECOND_HOST]
    host.library_addresses = (*host.addresses, *team.addresses(team.billing, team.billing.hsms))
    run(finder, CLIENT_CHECK)
    assert run(finder, "hsm add orders").code == ExitCode.OK
    assert "has addresses of" in alarms(finder)


def failed_runner(team, fault, name="job"):
    runner = Member(team, name, is_client=True)
    runner.hosts[LOCAL].faults.add(fault)
    return runner


@pytest.mark.parametrize("proof", [SYNC_CHECK, CLIENT_CHECK])
@pytest.mark.parametrize(("fault", "ends"), [("no route", True), ("one route", True), ("wrong CA", False)])
def test_any_full_connection_ends_a_new_runners_failure_to_connect(team, colleague, fault, ends, proof):
    run(failed_runner(team, fault), SYNC_CHECK)
    assert alarms(colleague)
    run(colleague, proof)
    assert bool(alarms(colleague)) is not ends


def test_a_connection_to_some_hsms_ends_no_runners_failure(team, colleague):
    run(failed_runner(team, "no route"), SYNC_CHECK)
    team.hosts[SECOND_HOST].faults.add("one route")
    run(colleague, CHECKS["keys through it"])
    assert "client local" in alarms(colleague)


@pytest.mark.parametrize("earlier_line", [SYNC_CHECK, CLIENT_CHECK, "an hour ago"])
def test_an_established_machines_failure_to_connect_stays(team, colleague, earlier_line):
    machine = Member(team, "server", is_client=True)
    if earlier_line == "an hour ago":
        machine.hosts[LOCAL].faults.add("no route")
        run(machine, SYNC_CHECK)
        machine.clock.sleep(HOUR)
    else:
        run(machine, earlier_line)
    run(colleague, SYNC_CHECK)
    machine.hosts[LOCAL].faults.add("no route")
    run(machine, SYNC_CHECK)
    run(colleague, SYNC_CHECK)
    assert "client local" in alarms(colleague)


def test_one_printed_command_dismisses_the_problems_of_all_other_machines(team, colleague):
    for name in ("first", "second"):
        run(failed_runner(team, "wrong CA", name), CLIENT_CHECK)
    assert "sync dismiss other-machines --reason REASON" in colleague.run("status orders").out
    assert run(colleague, "sync dismiss other-machines --reason gone --cluster orders").code == ExitCode.OK
    assert not alarms(colleague)


def store_as_0_8_0(team):
    """That release names a host's problem by its sentence, and stores neither of the later fields."""
    key = memory_key(team.orders.cluster_id)
    document = json.loads(gzip.decompress(team.bucket.objects[key][0]))
    for observation in document["observations"]:
        for finding in observation["findings"]:
            finding["id"] = " ".join((*finding["subject"], finding["says"]))
            finding["details"] = {"whose": "host", "machine": ""}
    team.bucket.overwrite(key, gzip.compress(json.dumps(document).encode() + b"\n"))


@pytest.mark.parametrize("name", ["library", "wrong key", "no route", "outdated addresses", "single HSM"])
def test_a_hosts_problem_of_0_8_0_ends_at_the_first_complete_check(team, finder, colleague, name):
    cure = KINDS[name].begin(finder)
    run(finder, CLIENT_CHECK)
    store_as_0_8_0(team)
    cure()
    assert KINDS[name].says in alarms(colleague)
    run(colleague, CLIENT_CHECK)
    assert KINDS[name].says not in alarms(colleague)


@pytest.mark.parametrize(("name", "lack"), [("library", "the library's files"), ("wrong CA", "right to read")])
def test_a_hosts_problem_of_0_8_0_outlasts_a_check_that_could_not_see_it(team, finder, colleague, name, lack):
    find(finder, name)
    store_as_0_8_0(team)
    colleague.lacks.add(lack)
    run(colleague, CLIENT_CHECK)
    assert KINDS[name].says in alarms(Member(team, "monitor"))


def test_a_retired_hosts_problem_of_0_8_0_still_ends_after_a_day(team, finder, colleague):
    find(finder, "library")
    store_as_0_8_0(team)
    without_hosts(colleague, SECOND_HOST)
    assert alarms(colleague)
    colleague.clock.sleep(DAY + HOUR)
    assert not alarms(colleague)
