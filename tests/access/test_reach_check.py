"""Each client keeps the HSMs that it needs, and new HSMs go where the clients reach them."""

from contextlib import contextmanager
from dataclasses import replace

import pytest
from support.cluster.plan_world import run
from support.command_run import hsmctl
from support.model.team import FIRST_HOST, SECOND_HOST, Member, working_team
from support.model.timeline import HOUR, MINUTE
from support.net.probing_host import ProbingHost
from support.state.remembered import damaged, keep
from support.world import CLUSTER, HSMS, NOW, ZONES, SilentNetwork
from support.world_faults import FAULTS, healthy

from hsmctl.access.reach_check import ReachCheck
from hsmctl.aws.cluster import ClusterState, HsmState
from hsmctl.base.errors import Conflict, Denied, ExitCode
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.cluster.hsms import Hsms
from hsmctl.host.rules.probe import ProbeAnswer, ProbeResult
from hsmctl.net.client_paths import ClientPathReader
from hsmctl.net.rules.aws_query import NetworkFailure, NetworkKind
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.last_path import ClientPath, PathToHsm, no_client_cut_off, with_connections
from hsmctl.net.rules.past_probe import PastProbe
from hsmctl.state.rules.notes import PROBE

REACHED, OTHER, BLOCKED = HSMS
SMALL = "--allow-outage test --allow-single-az test"


@pytest.fixture
def world():
    """Two HSMs, of which the client reaches one: the transit gateway is not attached in the third zone."""
    world = healthy()
    FAULTS["net-zone-detached"](world)
    cluster = world.plane.held[CLUSTER]
    subnets = {hsm.zone: hsm.subnet_id for hsm in cluster.hsms}
    hsms = tuple(hsm for hsm in cluster.hsms if hsm.hsm_id != OTHER)
    world.plane.held[CLUSTER] = replace(cluster, subnets=subnets, hsms=hsms)
    return world


def planned(world, line):
    return hsmctl(world, *line.split(), "--dry-run", context=world.context)


def test_the_only_hsm_that_a_client_reaches_needs_a_waiver_of_its_own(world, tmp_path):
    assert planned(world, f"hsm remove {BLOCKED} {SMALL}").code == ExitCode.OK
    line = f"hsm remove {REACHED} {SMALL}"
    refused = planned(world, line)
    assert refused.code == ExitCode.CONFLICT
    assert "app1 would reach no HSM" in refused.out
    words = f"{line} --allow-unreachable test --confirm {CLUSTER[-6:]}".split()
    assert hsmctl(world, *words, context=world.context, folder=tmp_path).code == ExitCode.OK


@pytest.mark.parametrize("line", [f"hsm replace {REACHED}", f"cluster scale --to 1 {SMALL}", "cluster scale --to 0"])
def test_no_waiver_is_needed_if_a_reached_hsm_joins_or_stays_or_the_cluster_is_parked(world, line):
    assert "--allow-unreachable" not in planned(world, line).out


def test_a_plan_without_the_check_is_checked_when_it_runs(world, tmp_path):
    connection = world.hsmctl(world.context, folder=tmp_path)
    plan = connection.use(Hsms).plan_remove(world.plane.held[CLUSTER], [REACHED], {})
    with pytest.raises(Conflict, match="app1 would reach no HSM"):
        run(connection, plan.with_waivers({"--allow-outage": "test", "--allow-single-az": "test"}))


@pytest.mark.parametrize(
    ("denied", "says"), [(False, "cannot check that app1 will still reach an HSM"), (True, "not checked for app1")]
)
def test_a_failed_read_refuses_and_a_missing_permission_is_named(world, denied, says):
    world.prober = ProbingHost()
    read = world.network.read
    failure = NetworkFailure(action="ec2:DescribeSubnets", why="no answer", denied=denied)
    world.network.read = lambda query: failure if query.kind is NetworkKind.SUBNETS else read(query)
    ran = planned(world, f"hsm remove {REACHED} {SMALL}")
    assert says in ran.out
    assert ran.code == (ExitCode.OK if denied else ExitCode.CONFLICT)


def test_a_permission_that_is_lost_after_the_plan_is_named(world, tmp_path, caplog):
    world.prober = ProbingHost()
    world.prober.answer = ProbeAnswer.OPEN_TLS_SERVER
    connection = world.hsmctl(world.context, folder=tmp_path)
    plan = connection.use(Hsms).plan_remove(world.plane.held[CLUSTER], [BLOCKED], {})
    plan = connection.use(ReachCheck).add_reach_check(plan, {})
    world.network.read = SilentNetwork().read
    world.prober.answer = None
    run(connection, plan.with_waivers({"--allow-outage": "test", "--allow-single-az": "test"}))
    assert "could not check again that no client is known to need" in caplog.text


def test_refused_credentials_are_no_missing_permission(world, tmp_path):
    def refuse():
        raise Denied("AWS credentials", "they have expired")

    world.prober = ProbingHost()
    connection = world.hsmctl(world.context, folder=tmp_path)
    plan = connection.use(Hsms).plan_remove(world.plane.held[CLUSTER], [BLOCKED], {})
    connection.account.caller = refuse
    (check,) = connection.use(ReachCheck).add_reach_check(plan, {}).steps[0].preconditions[-1:]
    assert (check.holds, check.why) == (False, "AWS credentials: they have expired")


def test_a_failed_connection_test_counts_for_a_client_without_a_source(world):
    world.source = ""
    world.prober = ProbingHost()
    line = f"hsm remove {REACHED} {SMALL}"
    assert "not checked for app1" in planned(world, line).out
    probe = PastProbe(
        client="app1", hsm_id=BLOCKED, address="10.0.3.10", at=NOW, verdict=NetVerdict.BLOCKED, answer="", why="lost"
    )
    keep(world, probe.to_observation())
    assert "app1 would reach no HSM" in planned(world, line).out


@pytest.mark.parametrize("has_source", [True, False])
@pytest.mark.parametrize("damage", ["shape", "verdict"])
def test_an_unreadable_failed_test_refuses_until_it_is_repeated(damage, has_source):
    world = healthy()
    if not has_source:
        world.source = ""
    world.prober = ProbingHost()
    for hsm in world.plane.held[CLUSTER].hsms[1:]:
        probe = PastProbe(
            client="app1", hsm_id=hsm.hsm_id, address=hsm.address, at=NOW, verdict=NetVerdict.BLOCKED, answer="", why=""
        ).to_observation()
        with_new_verdict = replace(probe, details={**probe.details, "verdict": "throttled"})
        keep(world, damaged(probe, PROBE) if damage == "shape" else with_new_verdict)
    line = f"hsm remove {REACHED} {SMALL}"
    refused = planned(world, line).out
    assert "cannot check that app1 will still reach an HSM" in refused
    assert "its stored result cannot be read" in refused
    assert "net probe" in refused
    world.prober.answer = ProbeAnswer.OPEN_TLS_SERVER
    assert hsmctl(world, "net", "probe", "--client", "app1", context=world.context).code == ExitCode.OK
    assert planned(world, line).code == ExitCode.OK


def test_a_connection_overrules_an_unreadable_test():
    unreadable = PathToHsm(NetVerdict.UNKNOWN, has_failed=True, is_from_memory=True)
    path = ClientPath(client="app1", ways={OTHER: unreadable}, blocked_zones={})
    assert with_connections(path, {OTHER: PathToHsm(NetVerdict.REACHABLE)}).ways[OTHER].is_open


def test_a_failed_connection_test_counts_for_the_successor_of_its_hsm(world, tmp_path):
    def plan_removal():
        words = f"hsm remove {REACHED} {SMALL} --dry-run".split()
        return hsmctl(world, *words, context=world.context, folder=tmp_path)

    world.source = ""
    world.consoles.cluster.connected = {REACHED}
    world.prober = ProbingHost()
    probe = PastProbe(
        client="app1", hsm_id=BLOCKED, address="10.0.3.10", at=NOW, verdict=NetVerdict.BLOCKED, answer="", why="lost"
    )
    keep(world, probe.to_observation())
    plan_removal()
    world.clock.sleep(2 * 3600)
    cluster = world.plane.held[CLUSTER]
    reached, blocked = cluster.hsms
    world.plane.held[CLUSTER] = replace(cluster, hsms=(reached, replace(blocked, hsm_id="hsm-successor")))
    assert "app1 would reach no HSM" in plan_removal().out


@pytest.mark.parametrize("line", ["hsm add", "cluster scale --to 1"])
def test_a_zone_that_a_client_cannot_reach_is_not_chosen(world, line):
    cluster = world.plane.held[CLUSTER]
    subnets = {"us-east-1a": "sn-h3", "us-east-1b": "sn-h2"}
    world.plane.held[CLUSTER] = replace(cluster, subnets=subnets, hsms=())
    ran = planned(world, line)
    assert "create an HSM in us-east-1b" in ran.out
    assert "will not reach" not in ran.out


def test_choosing_a_zone_costs_no_further_reading_of_the_network(world):
    queries = []
    read = world.network.read
    world.network.read = lambda query: queries.append(query) or read(query)
    planned(world, "hsm add --zone us-east-1a")
    with_named_zone = len(queries)
    planned(world, "hsm add")
    assert len(queries) == 2 * with_named_zone > 0


def test_a_zone_that_a_client_cannot_reach_gets_a_warning(world):
    ran = planned(world, "hsm add --zone us-east-1c")
    assert ran.code == ExitCode.OK
    assert "warning: app1 will not reach a new HSM in us-east-1c" in ran.out
    assert "aws ec2 modify-transit-gateway-vpc-attachment" in ran.out


def two_reached_hsms(world):
    """The third zone, which the client does not reach, is the only empty one."""
    cluster = world.plane.held[CLUSTER]
    reached, blocked = cluster.hsms
    subnets = {reached.zone: reached.subnet_id, "us-east-1b": "sn-h2", blocked.zone: blocked.subnet_id}
    other = next(hsm for hsm in healthy().plane.held[CLUSTER].hsms if hsm.hsm_id == OTHER)
    world.plane.held[CLUSTER] = replace(cluster, subnets=subnets, hsms=(reached, other))


def test_growth_avoids_a_zone_that_no_client_reaches(world):
    two_reached_hsms(world)
    assert "create an HSM in us-east-1a" in planned(world, "cluster scale --to 3").out


def test_a_client_without_a_source_does_not_speak_for_a_zone(world):
    two_reached_hsms(world)
    context = replace(world.context, clients=(*world.context.clients, ClientEntry(name="app2", host="app2")))
    assert "in us-east-1a" in hsmctl(world, "cluster", "scale", "--to", "3", "--dry-run", context=context).out


@pytest.mark.parametrize(
    ("blocked", "zone"),
    [
        pytest.param(("c", "c"), "a", id="all clients"),
        pytest.param(("c", ""), "c", id="only some"),
        pytest.param(("abc", "abc"), "c", id="all from every zone"),
    ],
)
def test_the_zone_of_a_third_hsm_if_clients_are_blocked(blocked, zone):
    with site_of(2) as site:
        block_zones(site, blocked)
        assert f"create an HSM in {ZONES['abc'.index(zone)]}" in site.run("cluster scale orders --to 3 --dry-run").out


def test_a_cluster_that_grows_in_one_zone_says_what_blocks_the_others():
    with site_of(1) as site:
        block_zones(site, ("bc", "bc"))
        assert f"will not reach a new HSM in {ZONES[1]}" in site.run("cluster scale orders --to 2 --dry-run").out


@pytest.mark.parametrize("blocked", [("a", "a"), ("a", "")])
@pytest.mark.parametrize("line", ["cluster scale orders --to 2", "hsm add orders --count 2"])
def test_a_parked_cluster_comes_back_in_its_zones(line, blocked):
    with site_of(2) as site:
        assert site.run("cluster scale orders --to 0 --allow-outage night").code == ExitCode.OK
        block_zones(site, blocked)
        site.run(line)
        assert sorted(hsm.zone for hsm in site.team.cloud.held[site.cluster.cluster_id].hsms) == list(ZONES[:2])


def block_zones(site, letters_by_client):
    paths = [
        ClientPath(client=client, ways={}, blocked_zones={ZONES["abc".index(letter)]: SHUT for letter in letters})
        for client, letters in zip((FIRST_HOST, SECOND_HOST), letters_by_client, strict=True)
    ]
    usual = site.laptop.stand_in

    def stand_in(connection):
        usual(connection)
        connection.use(ClientPathReader).paths_to_all_zones = lambda cluster: paths

    site.laptop.stand_in = stand_in


def reach_checks(world, context, hsm_id):
    """Plan to remove an HSM, and return the checks of the clients' paths."""
    connection = world.hsmctl(context)
    plan = connection.use(Hsms).plan_remove(world.plane.held[CLUSTER], [hsm_id], {})
    steps = connection.use(ReachCheck).add_reach_check(plan, {}).steps
    return [check for step in steps for check in step.preconditions if check.key == SafetyCheck.REACH]


def test_a_cluster_without_clients_gets_no_check(world):
    assert reach_checks(world, replace(world.context, clients=()), REACHED) == []


def test_no_client_uses_a_cluster_before_its_activation(world):
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], state=ClusterState.INITIALIZED)
    assert reach_checks(world, world.context, REACHED) == []


def test_no_client_uses_an_hsm_that_aws_could_not_create(world):
    FAULTS["hsm-failed"](world)
    assert reach_checks(world, world.context, world.plane.held[CLUSTER].hsms[-1].hsm_id) == []


def test_the_last_hsm_is_deleted_although_a_client_reaches_it(world, tmp_path):
    cluster = world.plane.held[CLUSTER]
    world.plane.held[CLUSTER] = replace(cluster, hsms=cluster.hsms[:1])
    words = f"cluster scale --to 0 {SMALL} --confirm {CLUSTER[-6:]}".split()
    hsmctl(world, *words, context=world.context, folder=tmp_path)
    assert not world.plane.held[CLUSTER].active_hsms


OPEN = PathToHsm(NetVerdict.REACHABLE)
SHUT = PathToHsm(NetVerdict.BLOCKED, "no route")
UNKNOWN = PathToHsm(NetVerdict.UNKNOWN, "an appliance is on the way")
UNREAD = replace(UNKNOWN, has_failed=True)
REMEMBERED = replace(SHUT, is_from_memory=True)


def path_of(*ways, client="app1", **more):
    return ClientPath(client=client, ways=dict(zip("abc", ways, strict=True)), blocked_zones={}, **more)


@pytest.mark.parametrize(
    ("path", "waiver"),
    [
        pytest.param(path_of(OPEN, OPEN, OPEN), None, id="it keeps two"),
        pytest.param(path_of(OPEN, OPEN, SHUT), "--allow-outage", id="it loses its second"),
        pytest.param(path_of(OPEN, SHUT, SHUT), "--allow-unreachable", id="it loses its last"),
        pytest.param(path_of(SHUT, OPEN, SHUT), None, id="it keeps its only one"),
        pytest.param(path_of(UNKNOWN, UNKNOWN, SHUT), "--allow-outage", id="it may have had two"),
        pytest.param(path_of(OPEN, OPEN, UNKNOWN), None, id="it may keep two"),
        pytest.param(path_of(OPEN, OPEN, UNREAD), "--allow-outage", id="a read has failed"),
        pytest.param(path_of(UNKNOWN, UNKNOWN, REMEMBERED, untested="down"), None, id="its host is down"),
        pytest.param(path_of(OPEN, OPEN, SHUT, untested="down"), "--allow-outage", id="AWS judges a stopped host"),
    ],
)
def test_what_a_deletion_needs_of_a_client(path, waiver):
    check = no_client_cut_off(CLUSTER, [path], ["a"], ["b", "c"])
    assert (None if check.holds else check.waiver) == waiver


def test_the_loss_of_a_last_hsm_also_names_who_loses_a_second():
    paths = [path_of(OPEN, SHUT, SHUT), path_of(OPEN, OPEN, SHUT, client="app2")]
    assert no_client_cut_off(CLUSTER, paths, ["a"], ["b", "c"]).problem.endswith("app2 would reach only one")


@pytest.mark.parametrize(
    ("by_aws", "by_host", "judged"),
    [
        pytest.param((OPEN, OPEN, SHUT), (OPEN, SHUT, OPEN), (OPEN, SHUT, SHUT), id="either can block"),
        pytest.param((UNKNOWN, UNKNOWN, REMEMBERED), (OPEN,) * 3, (OPEN,) * 3, id="a connection beats a memory"),
        pytest.param((SHUT,) * 3, (OPEN, OPEN, SHUT), (OPEN, OPEN, SHUT), id="the source is wrong"),
        pytest.param((OPEN, OPEN, SHUT), (SHUT,) * 3, (OPEN, OPEN, SHUT), id="the host connects to none"),
        pytest.param((OPEN,) * 3, (OPEN, OPEN, UNKNOWN), (OPEN,) * 3, id="a test has no result"),
        pytest.param((UNREAD,) * 3, (OPEN, OPEN, SHUT), (UNREAD, UNREAD, SHUT), id="a host is not its whole source"),
    ],
)
def test_aws_and_the_host_judge_together(by_aws, by_host, judged):
    assert with_connections(path_of(*by_aws), path_of(*by_host).ways).ways == path_of(*judged).ways


class Site:
    """A cluster whose second host has a firewall that AWS does not know of. The first host reaches every HSM."""

    def __init__(self, team):
        self.team = team
        self.cluster = team.orders
        self.first_ids = list(team.orders.hsms)
        self.host = team.hosts[SECOND_HOST]
        self.laptop = Member(team, "laptop")
        self.admits = lambda hsm_id: True
        self.refusal = ProbeAnswer.TIMED_OUT
        self._probe = self.laptop.prober.probe
        self.laptop.prober.probe = self._probe_through_firewall

    def admit_only(self, *places):
        self.admits = [self.first_ids[place] for place in places].__contains__

    def run(self, line):
        return self.laptop.run(f"{line} --confirm {self.cluster.cluster_id[-6:]}")

    def on_first(self, verb, options=""):
        return self.run(f"hsm {verb} {self.first_ids[0]} --update-clients {options}")

    def resume(self, options=""):
        (operation_id,) = self.team.cloud.open_operations
        return self.run(f"operation resume {operation_id} {options}")

    def after_the_plan(self, event):
        self.team.cloud.after_record = lambda kind, _: kind == "operation-started" and event()

    def _probe_through_firewall(self, host, target, deadline):
        if host.true is self.host and not self.admits(target.hsm_id):
            return ProbeResult(target=target, answer=self.refusal)
        return self._probe(host, target, deadline)


@contextmanager
def site_of(size):
    with working_team(shares_state=False) as team:
        for hsm_id in list(team.orders.hsms)[size:]:
            team.cloud.start_deletion(team.orders.cluster_id, hsm_id)
        team.cloud.timeline.sleep(2 * HOUR)
        yield Site(team)


@pytest.mark.parametrize("refusal", [ProbeAnswer.TIMED_OUT, ProbeAnswer.OPEN_NO_TLS])
def test_a_removal_leaves_no_host_with_one_hsm(refusal):
    with site_of(3) as site:
        site.admit_only(0, 1)
        site.refusal = refusal
        refused = site.on_first("remove")
        assert refused.code == ExitCode.CONFLICT
        assert f"{SECOND_HOST} would reach only one HSM" in refused.err


@pytest.mark.parametrize(
    ("places", "option", "code"),
    [
        ((0, 1), "--allow-outage", ExitCode.OK),
        ((0, 1), "--allow-unreachable", ExitCode.CONFLICT),
        ((0,), "--allow-outage", ExitCode.CONFLICT),
        ((0,), "--allow-unreachable", ExitCode.OK),
    ],
)
def test_each_override_allows_its_own_loss(places, option, code):
    with site_of(3) as site:
        site.admit_only(*places)
        assert site.on_first("remove", f"{option} test").code == code


def test_a_host_without_the_availability_check_needs_one_hsm():
    with site_of(3) as site:
        site.admit_only(0, 1)
        site.host.faults.add("no availability check")
        assert site.on_first("remove").code == ExitCode.OK


def test_a_host_whose_settings_cannot_be_read_needs_two_hsms():
    with site_of(3) as site:
        site.admit_only(0, 1)
        site.host.faults.add("no availability check")
        site.laptop.lacks.add("the library's files")
        assert "would reach only one HSM" in site.run(f"hsm remove {site.first_ids[0]}").err


def test_a_replacement_that_a_host_misses_takes_neither_the_old_hsm_nor_its_address():
    with site_of(2) as site:
        site.admit_only(0, 1)
        addresses = site.host.addresses
        stopped = site.on_first("replace")
        assert f"{SECOND_HOST} would reach only one HSM" in stopped.err
        assert site.first_ids[0] in site.cluster.hsms
        assert site.host.addresses == addresses


def test_a_replacement_goes_on_once_the_path_is_open():
    with site_of(2) as site:
        site.admit_only(0, 1)
        site.on_first("replace")
        site.admits = lambda hsm_id: True
        assert site.resume().code == ExitCode.OK


def test_a_replacement_goes_on_with_the_override():
    with site_of(2) as site:
        site.admit_only(0, 1)
        site.on_first("replace")
        assert site.resume("--allow-outage test").code == ExitCode.OK


def test_a_deletion_without_an_update_tests_the_hosts_too():
    with site_of(2) as site:
        site.admit_only(0, 1)
        assert "would reach only one HSM" in site.run(f"hsm replace {site.first_ids[0]}").err


def test_a_host_that_keeps_only_addresses_out_of_its_reach_is_updated_or_called_stranded():
    with site_of(2) as site:
        site.admits = lambda hsm_id: hsm_id != site.first_ids[1]
        line = f"hsm replace {site.first_ids[0]} --dry-run"
        assert f"write the addresses of the remaining HSMs to {SECOND_HOST}" in site.run(line).out
        assert f"warning: {SECOND_HOST} will have NO VALID HSM ADDRESS" in site.run(line + " --no-update-clients").out


def test_a_replacement_is_no_hsm_that_a_host_had():
    with site_of(2) as site:
        site.admits = lambda hsm_id: hsm_id != site.first_ids[1]
        assert site.on_first("replace").code == ExitCode.OK


def test_a_cluster_shrinks_in_a_zone_that_no_host_needs():
    with site_of(3) as site:
        site.admit_only(2)
        assert site.run("cluster scale orders --to 2 --update-clients").code == ExitCode.OK
        assert site.first_ids[2] in site.cluster.hsms


def test_a_connection_test_without_a_result_does_not_choose_the_hsm_that_goes():
    with site_of(3) as site:
        site.admit_only(1, 2)
        site.refusal = ProbeAnswer.FAILED
        planned = site.run("cluster scale orders --to 2 --dry-run")
        assert f"delete {site.first_ids[2]}" in planned.out + planned.err


def stop_repair_after_its_purchase(site):
    """The host reaches only the faulty HSM, and afterwards also every new one."""
    site.cluster.lose("kek-1", site.first_ids[:1])
    site.team.cloud.timeline.sleep(HOUR)
    site.laptop.run("sync check orders")
    site.admit_only(0)
    assert "would reach no HSM" in site.on_first("replace", "--repair --wait-for-copy 0s").err
    site.admits = lambda hsm_id: hsm_id not in site.first_ids[1:]


def test_the_replacement_of_an_earlier_repair_is_no_hsm_that_a_host_had():
    with site_of(3) as site:
        stop_repair_after_its_purchase(site)
        repeated = site.on_first("replace", "--repair")
        assert repeated.code == ExitCode.OK, repeated.err


def test_the_successor_that_makes_an_hsm_needless_is_none_that_a_host_had():
    with site_of(3) as site:
        stop_repair_after_its_purchase(site)
        site.team.cloud.begin_replacement(site.cluster.cluster_id, site.first_ids[0])
        site.team.cloud.timeline.sleep(HOUR)
        ended = site.on_first("replace", "--repair --cluster orders")
        assert ended.code == ExitCode.OK, ended.err
        assert len(site.cluster.hsms) == 3


def test_a_host_that_has_lost_another_hsm_since_the_plan_keeps_the_old_one():
    with site_of(2) as site:
        site.after_the_plan(lambda: setattr(site, "admits", lambda hsm_id: hsm_id != site.first_ids[1]))
        assert "would reach only one HSM" in site.on_first("replace").err


@pytest.mark.parametrize(("options", "code"), [("", ExitCode.CONFLICT), ("--allow-outage test", ExitCode.OK)])
def test_a_path_that_closes_after_the_plan(options, code):
    with site_of(3) as site:
        site.after_the_plan(lambda: site.admit_only(0, 1))
        assert site.on_first("remove", options).code == code


def test_an_accepted_loss_of_the_second_hsm_does_not_cover_the_last():
    with site_of(3) as site:
        site.admit_only(0, 1)
        site.after_the_plan(lambda: site.admit_only(0))
        assert "would reach no HSM" in site.on_first("remove", "--allow-outage test").err


def test_an_accepted_loss_of_one_host_does_not_cover_another():
    with site_of(3) as site:
        site.admit_only(0)
        site.after_the_plan(lambda: site.team.hosts[FIRST_HOST].faults.add("one route"))
        overrides = "--allow-unreachable test --allow-unequal test"
        assert f"{FIRST_HOST} would reach only one HSM" in site.on_first("remove", overrides).err


def degrade_first(site):
    site.team.cloud.set_state(site.cluster.cluster_id, site.first_ids[0], HsmState.DEGRADED)
    site.team.cloud.timeline.sleep(10 * MINUTE)


def test_a_repair_keeps_a_failed_hsm_that_a_host_still_uses_until_it_reaches_the_new_one():
    with site_of(2) as site:
        site.admit_only(0, 1)
        degrade_first(site)
        addresses = site.host.addresses
        stopped = site.on_first("replace", "--repair --allow-last-copy test")
        assert f"{SECOND_HOST} would reach only one HSM" in stopped.err
        assert site.first_ids[0] in site.cluster.hsms
        assert site.host.addresses == addresses
        site.admits = lambda hsm_id: True
        assert site.on_first("replace", "--repair --allow-last-copy test").code == ExitCode.OK


def test_a_repair_ends_with_the_host_that_reaches_neither_hsm_and_status_keeps_that():
    with site_of(2) as site:
        site.admit_only(1)
        degrade_first(site)
        ended = site.on_first("replace", "--repair --allow-last-copy test")
        assert ended.code == ExitCode.PARTIAL
        assert f"{SECOND_HOST} cannot reach the new HSM" in ended.err
        assert site.first_ids[0] not in site.cluster.hsms
        site.team.cloud.timeline.sleep(HOUR)
        status = site.laptop.run("status orders")
        assert status.code == ExitCode.NO
        assert f"the connection test from {SECOND_HOST}" in status.out
        site.admits = lambda hsm_id: True
        assert site.laptop.run(f"net probe orders --client {SECOND_HOST}").code == ExitCode.OK
        assert site.laptop.run("status orders").code == ExitCode.OK


def test_a_repeated_repair_tests_the_hsm_of_its_first_run():
    with site_of(2) as site:
        site.admit_only(0, 1)
        degrade_first(site)
        site.on_first("replace", "--repair --allow-last-copy test")
        site.admit_only(1)
        assert "cannot reach the new HSM" in site.on_first("replace", "--repair --allow-last-copy test").err


def test_no_host_waits_for_a_failed_hsm_if_it_reaches_all_others():
    with site_of(2) as site:
        tried_ids = set()
        site.admits = lambda hsm_id: tried_ids.add(hsm_id) or True
        degrade_first(site)
        site.on_first("replace", "--repair --allow-last-copy test --dry-run")
        assert tried_ids == set()
        assert site.on_first("replace", "--repair --allow-last-copy test").code == ExitCode.OK
        assert tried_ids == {*site.cluster.hsms}


@pytest.mark.parametrize("has_failed", [True, False])
def test_only_a_failed_hsm_may_leave_while_the_network_gives_no_answer(has_failed):
    world = healthy()
    connection = world.hsmctl(world.context)
    plan = connection.use(Hsms).plan_remove(world.plane.held[CLUSTER], [REACHED], {})
    world.network.read = lambda _: NetworkFailure(action="ec2:DescribeSubnets", why="no answer", denied=False)
    if has_failed:
        world.estate.sick.add(REACHED)
    plan = world.hsmctl(world.context).use(ReachCheck).add_reach_check(plan, {})
    (check,) = (check for check in plan.checks if check.key == SafetyCheck.REACH)
    assert check.holds is has_failed


def test_a_failed_hsm_is_none_that_a_host_keeps():
    with site_of(3) as site:
        site.admit_only(0, 1)
        site.team.cloud.set_state(site.cluster.cluster_id, site.first_ids[1], HsmState.DEGRADED)
        assert "would reach no HSM" in site.on_first("remove", "--dry-run").out


def test_a_host_that_does_not_answer_is_named_and_stops_nothing():
    with site_of(3) as site:
        site.host.faults.add("silent")
        ran = site.run(f"hsm remove {site.first_ids[0]}")
        assert ran.code == ExitCode.OK
        assert f"not checked for {SECOND_HOST}" in ran.out + ran.err


def test_a_host_whose_sshd_forwards_nothing_tests_by_a_command():
    with site_of(3) as site:
        site.admits = lambda hsm_id: False
        site.refusal = ProbeAnswer.PROHIBITED
        site.laptop.prober.probe_by_command = lambda host, targets, deadline: [
            ProbeResult(target=target, answer=ProbeAnswer.OPEN if place < 2 else ProbeAnswer.TIMED_OUT)
            for place, target in enumerate(targets)
        ]
        assert "would reach only one HSM" in site.on_first("remove").err


def test_the_connection_tests_of_a_plan_raise_no_alarm():
    with site_of(3) as site:
        site.admit_only(0, 1)
        site.on_first("remove", "--dry-run")
        assert site.laptop.run("status orders").code == ExitCode.OK
