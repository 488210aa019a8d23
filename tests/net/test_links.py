"""The health of links: backups at a transit gateway, `net links`, status, metrics and the terminal UI."""

from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest
from support.command_run import hsmctl
from support.net import organization as set_ups
from support.net.connectivity import ask, row, scenario
from support.net.network_cases import SITE, attach, connect, site
from support.net.network_rows import attachment, transit_route, virtual_interface, vpn
from support.net.organization import EVERYWHERE, NETWORK, Organization
from support.screens.stage import staged
from support.world import NOW, lab_context, with_clients

from hsmctl.aws.metrics import Sample
from hsmctl.base.errors import Denied, ExitCode
from hsmctl.net.io.link_metrics import LinkMetrics
from hsmctl.net.rules.aws_query import NetworkKind
from hsmctl.net.rules.link_history import day_summary, link_history
from hsmctl.net.rules.links import Link, LinkKind, LinkState
from hsmctl.status.rules.alerts import FINDING_ALERTS
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic

TUNNELS = ["vpn-1/203.0.113.1", "vpn-1/203.0.113.2"]
OVER_VPN = attachment("att-v", "vpn", "vpn-1")


def with_backup(*, direct_connect=True, tunnels=True):
    """Direct Connect and a VPN at one transit gateway, whose table shows only the best route of a link that is up."""
    document = attach(site("tgw-1"), attachment("att-x", "direct-connect-gateway", "dxgw-1"), SITE)
    snapshot = connect(document, "transit", "tgw-1", "10.0.0.0/16")["snapshot"]
    snapshot["VirtualInterfaces"][0]["connectionId"] = "dxcon-1"
    snapshot["TransitGatewayAttachments"].append(dict(OVER_VPN))
    snapshot["TgwPropagations"]["tgw-rtb-1"].append("att-v")
    snapshot["VpnConnections"] = [vpn("TransitGatewayId", "tgw-1")]
    for tunnel in snapshot["VpnConnections"][0]["VgwTelemetry"]:
        tunnel |= {"Status": "UP" if tunnels else "DOWN", "LastStatusChange": "2024-03-05T06:07:08+00:00"}
    if not direct_connect:
        snapshot["VirtualInterfaces"][0]["bgpPeers"][0]["bgpStatus"] = "down"
        routes(document).pop()
        if tunnels:
            routes(document).append(transit_route(SITE, OVER_VPN))
    return document


def routes(document):
    return document["snapshot"]["TgwRoutes"]["tgw-rtb-1"]


def alone(document, client="192.168.50.7"):
    return Organization(document, client, {})


def run(organization, *words, accounts=None, world=None):
    return hsmctl(world or organization.world(), *words, context=organization.context(accounts or {}))


def listed(organization, **more):
    data = run(organization, "net", "links", "-o", "json", **more).document["data"]
    return data["verdict"], {
        link["name"]: (link["state"], link["in_use"], link["takes_over"]) for link in data["links"]
    }


@pytest.mark.parametrize(
    ("direct_connect", "tunnels", "verdict", "interface", "tunnel"),
    [
        (True, True, "reachable", ("up", True, TUNNELS), ("up", False, ["dxvif-1"])),
        (True, False, "degraded", ("up", True, []), ("down", False, ["dxvif-1"])),
        (False, True, "degraded", ("down", False, TUNNELS), ("up", True, TUNNELS[1:])),
        (False, False, "blocked", ("down", False, []), ("down", False, [])),
    ],
)
def test_explain_and_links_agree_about_a_link_and_its_backup(direct_connect, tunnels, verdict, interface, tunnel):
    organization = alone(with_backup(direct_connect=direct_connect, tunnels=tunnels))
    assert run(organization, "net", "explain", "-o", "json").document["data"]["verdict"] == verdict
    links_verdict, links = listed(organization)
    assert (links_verdict, links["dxvif-1"], links[TUNNELS[0]]) == (verdict, interface, tunnel)


def serving_another_site(document):
    routes(document).append(transit_route("172.16.0.0/16", OVER_VPN))


def not_propagating(document):
    document["snapshot"]["TgwPropagations"]["tgw-rtb-1"].remove("att-v")


def deleted(document):
    row(document, "TransitGatewayAttachments", "att-v")["State"] = "deleted"


def at_another_gateway(document):
    row(document, "TransitGatewayAttachments", "att-v")["TransitGatewayId"] = "tgw-2"


@pytest.mark.parametrize("change", [serving_another_site, not_propagating, deleted, at_another_gateway])
def test_a_vpn_that_cannot_get_the_route_is_no_backup(change):
    document = with_backup(tunnels=False)
    change(document)
    assert ask(document).verdict == "reachable"


def test_a_vpn_with_a_wider_route_is_a_backup():
    document = with_backup(tunnels=False)
    not_propagating(document)
    routes(document).append(transit_route("192.0.0.0/8", OVER_VPN) | {"Type": "static"})
    assert ask(document).verdict == "degraded"


def test_a_static_route_does_not_fail_over():
    document = with_backup()
    routes(document)[-1]["Type"] = "static"
    assert listed(alone(document))[1]["dxvif-1"] == ("up", True, [])
    document["snapshot"]["VirtualInterfaces"][0]["bgpPeers"][0]["bgpStatus"] = "down"
    assert (ask(document).verdict, listed(alone(document))[0]) == ("blocked", "blocked")


def test_a_backup_that_cannot_be_read_leaves_the_path_allowed_and_its_own_state_unknown():
    organization = alone(with_backup())
    organization.refusing = {("", NetworkKind.VPNS)}
    assert run(organization, "net", "explain").code == ExitCode.OK
    assert listed(organization) == ("unknown", {"dxvif-1": ("up", True, []), "vpn-1": ("unknown", False, ["dxvif-1"])})


def test_a_virtual_private_gateway_prefers_direct_connect():
    document = connect(scenario("vpn"), "private", "vgw-1", "10.0.0.0/16")
    assert ask(document).link == "Direct Connect"
    assert listed(alone(document))[1]["dxvif-1"] == ("up", True, TUNNELS)


def test_a_link_for_other_addresses_is_not_listed():
    document = connect(scenario("vpn"), "private", "vgw-1", "10.0.0.0/16")
    document["snapshot"]["VpnConnections"][0]["Options"]["LocalIpv4NetworkCidr"] = "172.16.0.0/16"
    assert listed(alone(document)) == ("reachable", {"dxvif-1": ("up", True, [])})


def test_the_drawing_marks_the_broken_link_and_names_the_working_one():
    document = scenario("direct-connect")
    broken = virtual_interface("private") | {"virtualInterfaceId": "dxvif-2", "virtualInterfaceState": "down"}
    document["snapshot"]["VirtualInterfaces"].insert(0, broken)
    words = " ".join(run(alone(document), "net", "explain").out.split())
    assert "✓ dxvif-1 ─ (other link: ▲ dxvif-2 DX_VIF_DOWN)" in words
    assert "The traffic runs over dxvif-1." in words


def test_peerings_are_links_without_a_backup():
    assert listed(set_ups.peering()) == ("reachable", {"pcx-1": ("up", True, [])})
    assert listed(alone(scenario("peering-not-accepted"), "eni-c")) == ("blocked", {"pcx-1": ("down", False, [])})
    organization = set_ups.peered_gateways()
    assert listed(organization, accounts=EVERYWHERE) == ("reachable", {"att-p": ("up", True, [])})
    row(organization.document, "TransitGatewayAttachments", "att-p")["State"] = "pendingAcceptance"
    assert listed(organization, accounts=EVERYWHERE)[0] == "blocked"


def test_no_links_is_said_only_if_the_path_is_known():
    ran = run(alone(scenario("same-vpc"), "eni-app"), "net", "links")
    assert (ran.code, ran.out) == (ExitCode.OK, "✓ no client depends on a peering, a VPN or Direct Connect\n")
    assert listed(alone(scenario("same-vpc"), "eni-nobody")) == ("unknown", {})
    ran = run(set_ups.shared_gateway_to_site(), "net", "links")
    assert ran.code == ExitCode.UNKNOWN
    assert f"config set accounts.{NETWORK}.role" in ran.out


def day(*down_ages):
    """Samples of a day, with 0 in those that are so many minutes old."""
    return [Sample(NOW - timedelta(minutes=age), float(age not in down_ages)) for age in range(1440, 0, -5)]


def test_the_last_day_comes_from_the_links_account_and_dates_a_direct_connect_outage():
    organization = Organization(with_backup(direct_connect=False), "192.168.50.7", {"tgw-1": NETWORK})
    world = organization.world()
    world.link_metrics.held = {"dxvif-1": day(600, 10, 5), TUNNELS[0]: day()}
    lines = [
        " ".join(line.split())
        for line in run(organization, "net", "links", accounts=EVERYWHERE, world=world).out.splitlines()
    ]
    assert {account for account, _ in world.link_metrics.asked} == {NETWORK}
    assert lines[0] == "▲ 1 of 3 links down"
    ten_minutes_ago = f"{NOW - timedelta(minutes=10):%Y-%m-%d %H:%M:%S} UTC"
    assert any(line.startswith(f"× dxvif-1 down {ten_minutes_ago} 2 outages, 15 min vpn-1") for line in lines)
    assert any(line.startswith(f"✓ {TUNNELS[0]} up, in use 2024-03-05 06:07:08 UTC no outage") for line in lines)


def test_the_states_are_shown_without_cloudwatch():
    organization = alone(with_backup())
    world = organization.world()
    world.link_metrics.error = Denied("cloudwatch:GetMetricData denied")
    ran = run(organization, "net", "links", world=world)
    assert ran.code == ExitCode.OK
    assert "3 links up" in ran.out
    assert "cloudwatch:GetMetricData" in ran.err


def test_a_history_does_not_call_hours_without_samples_up():
    assert link_history([Sample(NOW - timedelta(days=2), 0), Sample(NOW, 0)], NOW) is None
    assert day_summary(link_history(day()[-12:], NOW)) == "up, 23 h without data"
    history = link_history([*day(30), *day()], NOW)
    assert (history.hours[-2:], history.changed_at) == ((LinkState.UP, LinkState.DOWN), NOW - timedelta(minutes=25))


def test_cloudwatch_is_asked_once_for_tunnels_connections_and_bgp():
    requests = []

    def get_metric_data(**request):
        requests.append(request)
        ids = [query["Id"] for query in request["MetricDataQueries"]]
        return {"MetricDataResults": [{"Id": name, "Timestamps": [NOW], "Values": [1.0]} for name in ids]}

    links = [
        Link(kind=LinkKind.VPN_TUNNEL, id="vpn-1", tunnel="203.0.113.1", state=LinkState.UP),
        Link(kind=LinkKind.DIRECT_CONNECT, id="dxvif-1", connection_id="dxcon-1", state=LinkState.UP),
    ]
    connection = with_clients(lambda *_: SimpleNamespace(get_metric_data=get_metric_data))
    samples = LinkMetrics(connection).samples("", "us-east-1", links)
    assert {name: set(values) for name, values in samples.items()} == {link.name: {Sample(NOW, 1.0)} for link in links}
    (request,) = requests
    metrics = [query["MetricStat"]["Metric"] for query in request["MetricDataQueries"]]
    assert {(metric["Namespace"], metric["MetricName"]) for metric in metrics} == {
        ("AWS/VPN", "TunnelState"),
        ("AWS/DX", "ConnectionState"),
        ("AWS/DX", "VirtualInterfaceBgpStatus"),
    }
    dimensions = [dimension for metric in metrics for dimension in metric["Dimensions"]]
    assert {dimension["Value"] for dimension in dimensions if dimension["Name"] == "IpAddressFamily"} == {
        "ipv4",
        "IPv4",
    }


def metric_lines(organization, folder):
    run(organization, "metrics", "write", str(folder / "hsm.prom"))
    return [line for line in (folder / "hsm.prom").read_text().splitlines() if not line.startswith("#")]


def causes(lines):
    problems = [line for line in lines if line.startswith("hsmctl_problem_level") and 'topic="reach"' in line]
    return sorted(line.partition('cause="')[2].partition('"')[0] for line in problems)


def test_a_lost_backup_is_one_problem_with_its_own_cause_and_metrics(tmp_path):
    organization = alone(with_backup(tunnels=False))
    assert "hsmctl net links" in run(organization, "status").out
    lines = metric_lines(organization, tmp_path)
    assert causes(lines) == ["link-down"]
    values = {(line.partition("{")[0], line.split()[-1]) for line in lines if 'link="dxvif-1"' in line}
    assert values == {("hsmctl_link_up", "1.0"), ("hsmctl_link_in_use", "1.0"), ("hsmctl_link_backups", "0.0")}
    assert [line.split()[-1] for line in lines if line.startswith("hsmctl_link_up") and "vpn-1" in line] == ["0.0"] * 2


def test_another_fault_of_the_path_does_not_hide_a_lost_backup(tmp_path):
    document = with_backup(tunnels=False)
    row(document, "SecurityGroups", "sg-hsm")["IpPermissions"] = []
    assert causes(metric_lines(alone(document), tmp_path)) == ["link-down", "path"]
    assert causes(metric_lines(alone(with_backup(direct_connect=False, tunnels=False)), tmp_path)) == ["path"]


def test_a_lost_link_has_an_alert_under_its_own_name():
    lost = Problem(topic=StatusTopic.REACH, severity=StatusSeverity.WARNING, cause=Cause.LINK_DOWN, brief="", says="")
    blocked = replace(lost, cause=Cause.PATH)
    for problem, name, cause in ((lost, "CloudHsmLinkDown", "link-down"), (blocked, "CloudHsmClientBlocked", "")):
        (alert,) = [alert for alert in FINDING_ALERTS if alert.matches(problem)]
        assert alert.name == name
        assert f'topic="reach",severity="warning",cause="{cause}"' in alert.expression(StatusSeverity.WARNING)


@pytest.mark.parametrize(("size", "keys"), [((120, 40), ()), ((80, 24), ("d", "end"))])
async def test_the_network_screen_lists_the_links_of_another_account(size, keys):
    organization = Organization(with_backup(direct_connect=False), "192.168.50.7", {"tgw-1": NETWORK})
    world = organization.world()
    world.link_metrics.held = {"dxvif-1": day(10, 5)}
    context = replace(lab_context(), clients=organization.context({}).clients, accounts=EVERYWHERE)
    async with staged(world.hsmctl(context), size) as stage:
        await stage.press("n")
        await stage.sees("3 of 3 paths allowed", "1 link down")
        await stage.press(*keys)
        await stage.sees_line("× dxvif-1", "down", "10 min", "1 outage")
        await stage.sees_line(f"✓ {TUNNELS[1]}", "up, in use")


def test_a_link_that_does_not_allow_a_prefix_is_not_down():
    organization = alone(scenario("dx-narrow-prefix"))
    ran = run(organization, "net", "links")
    assert ran.code == 1
    assert "up, no route" in ran.out
    assert "down" not in ran.out
