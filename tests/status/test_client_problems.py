"""A failed probe and a client that cannot be used for changes are problems until a later look clears them."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.command_run import hsmctl
from support.host.memory_clients import PointedConsoles
from support.initialization.certificates import root
from support.state.remembered import memory_of, said
from support.world import CLUSTER, HSMS, NOW, customer_ca, three_hsms
from support.world_faults import FAULTS, healthy

from hsmctl.aws.cluster import Certificates, ClusterState, HsmState
from hsmctl.aws.metrics import Sample
from hsmctl.base.errors import Denied, TimedOut, Unreachable
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.settings.entries import ClusterEntry
from hsmctl.host.rules.client_check import ClientConfiguration, ConfiguredCluster
from hsmctl.host.rules.probe import LOCAL, ProbeAnswer, ProbePair, ProbeResult, ProbeTarget
from hsmctl.host.rules.serving import judge_serving
from hsmctl.host.rules.skipped_hosts import ConnectionLost, NoShell
from hsmctl.net.rules.finding import Direction, FindingCode, make_finding
from hsmctl.net.rules.past_probe import probes_to_store
from hsmctl.status.rules.client_findings import has_reached_all
from hsmctl.status.rules.facts import ClientReach, Facts
from hsmctl.status.rules.problem import Cause, StatusTopic
from hsmctl.status.rules.status import cluster_status

GOOD, LOST, PROXY = ProbeAnswer.OPEN_TLS_SERVER, ProbeAnswer.TIMED_OUT, ProbeAnswer.OPEN_TLS_UNTRUSTED
FIRST, SECOND, _ = three_hsms().hsms
LATER = NOW + timedelta(days=2)
OUTDATED = said("addresses", "app1", "outdated")


def probed(*answers, hsm=FIRST, client="app1", port=2223):
    """What is stored after these probes, one after the other; None is a host that does not answer."""
    known = []
    target = ProbeTarget(hsm.hsm_id, hsm.address, port)
    for answer in answers:
        outcome = Ok(ProbeResult(target=target, answer=answer)) if answer else Failed(Unreachable("app1", "no answer"))
        known = list(probes_to_store([(ProbePair(client, target), outcome)], known, NOW)) or known
    return known


def facts(known, **changes):
    return replace(
        Facts(cluster=three_hsms(), at=NOW, clients=frozenset({"app1"}), memory=memory_of(*known)), **changes
    )


def problems(known, **changes):
    return [each for each in cluster_status(facts(known, **changes)).problems if each.topic is StatusTopic.REACH]


@pytest.mark.parametrize(
    ("answers", "severities"),
    [
        ([GOOD], []),
        ([LOST], ["critical"]),
        ([PROXY], ["unknown"]),
        ([None], ["unknown"]),
        ([ProbeAnswer.PROHIBITED], []),
        ([LOST, GOOD], []),
        ([None, GOOD], []),
        ([GOOD, None], ["unknown"]),
        ([LOST, None], ["critical"]),
        ([LOST, ProbeAnswer.OPEN], []),
        ([PROXY, ProbeAnswer.OPEN], ["unknown"]),
    ],
)
def test_only_a_probe_that_got_as_far_clears_a_failure(answers, severities):
    assert [each.severity for each in problems(probed(*answers))] == severities


def test_the_failures_of_a_client_are_one_problem_with_the_worst_sign():
    (problem,) = problems([*probed(PROXY), *probed(LOST, hsm=SECOND)])
    assert (problem.severity, problem.cause, problem.hsms) == ("critical", Cause.PROBE_FAILED, HSMS[:2])
    assert str(problem.remedy.fix) == f"hsmctl net probe {CLUSTER} --client app1"
    assert str(problems(probed(LOST, client=LOCAL))[0].remedy.fix) == f"hsmctl net probe {CLUSTER} --local"
    assert problems(probed(None))[0].hsms == (), "a silent host says nothing about an HSM"


@pytest.mark.parametrize(
    ("error", "privacy"),
    [(TimedOut, []), (ConnectionLost, []), (Denied, [True]), (Unreachable, [False]), (NoShell, [False])],
)
def test_a_probe_that_this_machine_could_not_make_is_not_shared(error, privacy):
    pair = ProbePair("app1", ProbeTarget(FIRST.hsm_id, FIRST.address, 2223))
    stored = probes_to_store([(pair, Failed(error("app1", "no answer")))], [], NOW)
    assert [observation.is_private for observation in stored] == privacy


def test_a_port_that_no_client_needs_is_no_problem():
    assert probed(LOST, port=2224) == []


@pytest.mark.parametrize("known", [probed(LOST), [OUTDATED]])
def test_a_problem_lasts_as_long_as_the_context_names_the_client(known):
    assert len(problems(known, at=LATER)) == len(problems(known, clients=frozenset())) == 1
    assert problems(known, at=LATER, clients=frozenset()) == []


@pytest.mark.parametrize("change", [{"address": "10.9.9.9"}, {"state": HsmState.DEGRADED}])
def test_a_failure_ends_with_its_address_or_the_failure_of_its_hsm(change):
    cluster = replace(three_hsms(), hsms=(replace(FIRST, **change), SECOND))
    assert problems(probed(LOST), cluster=cluster) == []


def test_a_failure_is_unknown_once_its_hsm_has_left():
    cluster = replace(three_hsms(), hsms=(replace(FIRST, hsm_id="hsm-other"), SECOND))
    assert [problem.severity for problem in problems(probed(LOST), cluster=cluster)] == ["unknown"]


@pytest.mark.parametrize(("hsm", "causes"), [(FIRST, []), (SECOND, [Cause.PROBE_FAILED])])
def test_a_failure_is_no_second_problem_beside_its_cause(hsm, causes):
    reach = Ok(ClientReach(verdicts={"app1": "blocked"}, blocked={"app1": [FIRST.hsm_id]}))
    assert [each.cause for each in problems(probed(LOST, hsm=hsm), reach=reach)] == [Cause.PATH, *causes]
    unhealthy = Ok({FIRST.hsm_id: [Sample(NOW, 1)], SECOND.hsm_id: [Sample(NOW, 0)]})
    assert [each.cause for each in problems(probed(LOST, hsm=hsm), unhealthy=unhealthy)] == causes


@pytest.mark.parametrize(("second_group", "listed"), [("sg-1", ["app1"]), ("sg-2", ["app1", "app2"])])
def test_clients_that_one_security_group_blocks_are_one_problem(second_group, listed):
    def cause(group):
        code = FindingCode.SG_INGRESS_NO_MATCH
        return make_finding(code, Direction.FORWARD, "no rule allows it", evidence=(group,), fix="")

    reach = ClientReach(
        verdicts={"app1": "blocked", "app2": "blocked"},
        blocked={"app1": HSMS, "app2": HSMS},
        causes={"app1": cause("sg-1"), "app2": cause(second_group)},
    )
    found = [problem for problem in problems([], reach=Ok(reach)) if problem.follows_from is None]
    assert [problem.client for problem in found] == listed
    assert "app2" in found[-1].summary
    assert "SG_INGRESS" not in found[0].summary


def test_a_path_is_reached_only_after_a_recent_test_of_every_hsm():
    every = [known for hsm in three_hsms().hsms for known in probed(GOOD, hsm=hsm)]
    assert has_reached_all(facts(every), "app1")
    assert not has_reached_all(facts(every), "app2")
    assert not has_reached_all(facts(every[1:]), "app1")
    assert not has_reached_all(facts([*probed(LOST), *every[1:]]), "app1")
    assert not has_reached_all(facts(every, at=LATER), "app1")
    sick = {three_hsms().hsms[0].hsm_id: [Sample(NOW, 1)]}
    assert not has_reached_all(facts(every, unhealthy=Ok(sick)), "app1")


def test_addresses_are_not_judged_while_an_hsm_is_added():
    cluster = replace(three_hsms(), hsms=(replace(FIRST, state=HsmState.CREATE_IN_PROGRESS), SECOND))
    assert problems([OUTDATED], cluster=cluster) == []


def run(world, line):
    return hsmctl(world, *line.split(), context=world.context)


def causes(world, options=""):
    (cluster,) = run(world, f"status -o json {options}").document["data"]["clusters"]
    return [each["cause"] for each in cluster["findings"] if each["severity"] != "ok"]


def configure(world, addresses):
    world.clients.hosts["app1"] = world.consoles.cluster.addresses = addresses


@pytest.mark.parametrize(
    "look", ["user create bob --role crypto-user --dry-run", "sync check", "client check", "status --host"]
)
def test_every_look_at_a_host_finds_and_clears_outdated_addresses(look):
    world = healthy()
    addresses = world.clients.hosts["app1"]
    configure(world, addresses[:2])
    assert causes(world) == []
    run(world, look)
    assert causes(world) == ["client-setup"]
    assert f"next: hsmctl client configure app1 --cluster {CLUSTER}" in run(world, "status").out
    configure(world, addresses)
    run(world, look)
    assert causes(world) == []


def test_status_shows_what_it_sees_on_the_host_at_once():
    world = healthy()
    addresses = world.clients.hosts["app1"]
    configure(world, addresses[:2])
    assert causes(world, "--host") == ["client-setup"]
    configure(world, addresses)
    assert causes(world, "--host") == []


def test_outdated_addresses_explain_why_a_check_missed_hsms():
    world = healthy()
    FAULTS["client-stale"](world)
    run(world, "sync check")
    assert causes(world) == ["not-connected"]
    run(world, "client check")
    assert causes(world) == causes(world, "--host") == ["client-setup"]


@pytest.mark.parametrize("is_listed", [False, True])
def test_the_host_of_another_cluster_is_a_problem_only_if_it_is_listed_for_this_one(is_listed):
    world = healthy()
    other = replace(three_hsms(), cluster_id="cluster-c2c3c4c5c6c", tags={})
    world.plane.held[other.cluster_id] = other
    configure(world, tuple(hsm.address for hsm in other.hsms))
    context = world.context
    if is_listed:
        context = replace(context, cluster={CLUSTER: ClusterEntry(clients=("app1",))})
    assert (
        f"serves {other.cluster_id}"
        in hsmctl(world, "client", "check", "app1", "--cluster", CLUSTER, context=context).out
    )
    assert ("client-setup" in causes(world, CLUSTER)) is is_listed


class Proxied:
    """Client hosts and a prober; a proxy answers in place of the HSMs in `behind`."""

    def __init__(self, *behind):
        self.behind = behind

    def connect(self, name, deadline, **_):
        return self

    def close(self):
        pass

    def probe(self, host, target, deadline):
        return ProbeResult(target=target, answer=PROXY if target.hsm_id in self.behind else GOOD)


def test_net_probe_stores_its_result_for_status():
    world = healthy()
    world.prober = Proxied(HSMS[1])
    assert run(world, "net probe").code != 0
    assert causes(world) == ["probe-failed"]
    assert run(world, "status -o nagios").code == 3
    world.prober = Proxied()
    assert run(world, "net probe").code == 0
    assert causes(world) == []


def stranded(*names):
    """A world with the hosts app1 and app2, of which these have only an address that is gone; and its hsmctl."""
    world = healthy()
    world.clients.hosts["app2"] = world.clients.hosts["app1"]
    world.clients.hosts.update(dict.fromkeys(names, ("10.9.9.9",)))
    world.consoles = PointedConsoles(world.consoles.cluster, **world.clients.hosts)
    world.clients.hosts = world.consoles.addresses
    (app1,) = world.context.clients
    context = replace(world.context, clients=(app1, replace(app1, name="app2", host="app2")))
    return world, lambda line: hsmctl(world, *line.split(), context=context)


def test_each_host_that_a_check_found_without_a_valid_address_is_a_problem_until_it_is_repaired():
    _, typed = stranded("app1", "app2")
    assert "hsmctl client configure app1 app2" in typed("sync check").out
    assert typed("client configure app1").code == 0
    assert typed("sync check").code == 0
    status = typed("status --no-reach")
    assert status.code == 1
    assert "1 critical problem" in status.out
    assert "client app2: none of the configured addresses" in status.out
    assert typed("client configure app2").code == 0
    assert typed("status --no-reach").code == 0


def test_a_check_names_the_host_that_it_skipped():
    _, typed = stranded("app1")
    assert "Skipped a client host: app1 is configured for 10.9.9.9" in typed("sync check").out
    assert f"hsmctl client configure --all --cluster {CLUSTER}" in typed("status --no-reach").out


def test_a_host_that_may_belong_to_a_cluster_without_hsms_is_not_stranded_in_this_one():
    configuration = ClientConfiguration(clusters=(ConfiguredCluster(addresses=("10.9.9.9",)),))
    parked = replace(three_hsms(), cluster_id="cluster-parked23456", hsms=())
    assert judge_serving(configuration, three_hsms(), []).is_stranded
    assert not judge_serving(configuration, three_hsms(), [parked]).is_stranded


def test_the_advice_for_one_outdated_host_repairs_those_that_nobody_has_read():
    world, typed = stranded("app2")
    addresses = world.clients.hosts["app1"]
    world.clients.hosts["app1"] = addresses[:2]
    advice = f"client configure --all --cluster {CLUSTER}"
    assert advice in typed("status --host --no-reach").out
    assert typed(advice).code == 0
    assert set(world.clients.hosts["app2"]) == set(addresses)


def test_the_repair_of_all_hosts_keeps_a_tunnel():
    world, typed = stranded("app1")
    world.clients.hosts["app2"] = ("127.0.0.1",)
    assert typed("client configure --all").code == 0
    assert world.clients.hosts["app2"] == ("127.0.0.1",)


def test_status_says_that_it_did_not_check_the_hosts():
    _, typed = stranded()
    assert "user, client hosts" in typed("status --no-reach").out
    assert "the hosts' set-up" in typed("status --host --no-reach").out


def test_a_host_that_cannot_connect_is_not_hidden_by_the_next():
    world, typed = stranded()
    world.consoles.cluster.down["app1"] = Unreachable("cloudhsm-cli on app1", "certificate verify failed")
    status = typed("status --host --no-reach")
    assert status.code == 6
    assert "next: hsmctl client check app1" in status.out
    assert "next: hsmctl client check app1" in typed("sync check").out


def test_a_host_that_was_skipped_for_its_ca_is_a_problem_until_it_connects():
    world, typed = stranded()
    certificates = Certificates(cluster=customer_ca())
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], certificates=certificates)
    world.consoles.cluster.trusted_cas["app1"] = root("other", NOW).pem
    typed("sync check")
    assert "app1 did not connect to the HSMs" in typed("status --no-reach").out
    world.consoles.cluster.trusted_cas.clear()
    assert typed("status --no-reach").code == 1
    typed("sync check")
    assert "app1 did not connect to the HSMs" not in typed("status --no-reach").out


OTHER = "cluster-c2c3c4c5c6c"
TAKE_OFF = f"hsmctl config set cluster.{CLUSTER}.clients '[]'"
ADD = f"hsmctl config set cluster.{OTHER}.clients app1 --add"


def two_clusters():
    """An hsmctl for a world with a second cluster; `owner` is the cluster whose section lists app1."""
    world = healthy()
    hsms = tuple(replace(hsm, address=f"10.7.7.{number}") for number, hsm in enumerate(three_hsms().hsms, 1))
    world.plane.held[OTHER] = replace(three_hsms(), cluster_id=OTHER, tags={}, hsms=hsms)

    def typed(line, owner=CLUSTER):
        sections = {CLUSTER: ClusterEntry(clients=()), OTHER: ClusterEntry(clients=())}
        sections[owner] = ClusterEntry(clients=("app1",))
        return hsmctl(world, *line.split(), context=replace(world.context, cluster=sections))

    return typed


def test_switching_a_host_says_how_to_move_it_in_the_context():
    ran = two_clusters()(f"client configure app1 --cluster {OTHER} --dry-run")
    assert TAKE_OFF in ran.out + ran.err
    assert ADD in ran.out + ran.err


def test_a_switched_host_is_a_problem_of_its_old_cluster_until_it_is_moved_in_the_context():
    typed = two_clusters()
    status = f"status {CLUSTER} --no-reach"
    assert typed(f"client configure app1 --cluster {OTHER}").code == 0
    assert f"client app1: serves {OTHER}, not {CLUSTER}" in typed(status).out
    advice = typed(f"client check app1 --cluster {CLUSTER}").out
    assert TAKE_OFF in advice
    assert ADD in advice
    assert typed(status, owner=OTHER).code == 0


def test_configuring_a_host_warns_if_it_lacks_the_ca():
    world = healthy()
    advice = f"which needs it to connect: hsmctl client install-ca app1 --cluster {CLUSTER}"
    assert advice not in run(world, "client configure app1 --dry-run").out
    FAULTS["client-ca"](world)
    assert advice in run(world, "client configure app1 --dry-run").out
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], state=ClusterState.UNINITIALIZED)
    assert advice not in run(world, "client configure app1 --dry-run").out
