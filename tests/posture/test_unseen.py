"""A rule passes, and a comparison finds nothing, only for what was seen; a fix takes nothing from others."""

import json
import shlex
from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import jmespath
import pytest
from support.command_run import hsmctl
from support.initialization import certificates
from support.world import CLUSTER, HSMS, NOW, ZONES, World, hsm, lab_context, with_clients

from hsmctl.base.errors import ExitCode
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings.entries import ClientEntry, ClusterEntry
from hsmctl.posture.io.iam import AwsAccountAccess
from hsmctl.posture.rules.event_pattern import DELETIONS
from hsmctl.posture.rules.identity import PolicyStatement, Principal, statements_of
from hsmctl.posture.rules.records import EventWatch, Recipient

SECOND = "cluster-copy2345677"
EVERYTHING = (PolicyStatement(allows=True, actions=("*",)),)


def findings(world, rule):
    (result,) = hsmctl(world, "posture", "check", "--rule", rule, "-o", "json").document["data"]["rules"]
    return result["observations"]


def compare(world, folder):
    return hsmctl(world, "posture", "diff", "-o", "json", folder=folder).document["data"]


def trust(world, account="444455556666"):
    statement = {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": account}}
    role = Principal(name="role/admin", statements=EVERYTHING, trust_policy={"Statement": [statement]})
    world.account.principals = lambda: (role,)


def change_trail(**values):
    return lambda world: setattr(world.account, "trail", replace(world.account.trail, **values))


def change_alarm(**values):
    return lambda world: setattr(world.account, "alarm", replace(world.account.alarm, **values))


@pytest.fixture
def world(tmp_path):
    """A world with a baseline."""
    world = World()
    trust(world, "111122223333")
    hsmctl(world, "posture", "snapshot", "--baseline", folder=tmp_path)
    return world


@pytest.mark.parametrize(
    ("name", "change"),
    [
        ("all", change_trail(selectors={"EventSelectors": [{"ReadWriteType": "ReadOnly"}]})),
        ("sick", change_alarm(threshold=99)),
        ("sick", change_alarm(dimensions={"ClusterId": "cluster-other"})),
        ("sick", change_alarm(recipients=(Recipient(arn="arn:aws:sns:eu-central-1:111122223333:other"),))),
        ("role/admin", trust),
    ],
)
def test_a_weakened_setting_is_a_change(world, tmp_path, name, change) -> None:
    change(world)
    assert [change["name"] for change in compare(world, tmp_path)["changes"]] == [name]


def test_values_that_an_earlier_release_did_not_record_are_no_change(world, tmp_path) -> None:
    (baseline,) = (tmp_path / "posture").iterdir()
    document = json.loads(baseline.read_text())
    for item in document["data"]["objects"]:
        for name in ("selects CloudHSM", "fires at", "recipients", "trust policy"):
            item["values"].pop(name, None)
    baseline.write_text(json.dumps(document))
    assert compare(world, tmp_path)["changes"] == []


def test_unread_security_groups_are_not_compared(world, tmp_path) -> None:
    assert any(line.startswith("network rule") for line in compare(world, tmp_path)["not_compared"])


def test_an_incomplete_comparison_has_no_tick(world, tmp_path) -> None:
    ran = hsmctl(world, "posture", "diff", folder=tmp_path)
    assert ran.code == ExitCode.PARTIAL
    assert "✓" not in ran.out


def test_no_user_rule_passes_for_an_hsm_that_is_not_connected() -> None:
    world = World()
    world.consoles.cluster.connected.remove(HSMS[0])
    assert findings(world, "US-05")[0]["outcome"] == "unknown"


@pytest.mark.parametrize(("connected", "is_named"), [(HSMS[1:], True), (HSMS, False)])
def test_an_hsm_that_is_not_connected_is_not_compared(world, tmp_path, connected, is_named) -> None:
    world.consoles.cluster.connected = set(connected)
    assert any("every HSM" in line for line in compare(world, tmp_path)["not_compared"]) is is_named


def test_an_hsm_that_is_not_connected_hides_no_change_on_the_others(world, tmp_path) -> None:
    world.consoles.cluster.connected.remove(HSMS[0])
    world.consoles.cluster.each(lambda users: users.pop("crypto_user"))
    assert [change["name"] for change in compare(world, tmp_path)["changes"]] == ["crypto_user"]


def test_a_parked_cluster_lacks_no_connection(world, tmp_path) -> None:
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], hsms=())
    assert not any("every HSM" in line for line in compare(world, tmp_path)["not_compared"])


def test_another_trust_anchor_with_the_same_reference_is_a_change(tmp_path) -> None:
    world = World()
    password = tmp_path / "password"
    password.touch(0o600)
    password.write_text("correct horse")
    context = replace(lab_context(), password=Source(SourceKind.FILE, (str(password),)))
    anchors = world.consoles.cluster.anchors
    anchors["0x01"] = (certificates.root("ours", NOW).pem, set(HSMS))
    hsmctl(world, "posture", "snapshot", "--baseline", folder=tmp_path, context=context)
    anchors["0x01"] = (certificates.root("theirs", NOW).pem, set(HSMS))
    assert "trust anchor 0x01" in hsmctl(world, "posture", "diff", folder=tmp_path, context=context).out


@pytest.mark.parametrize("options", [(), ("--rule", "CR-01")])
def test_an_expired_trust_anchor_fails_with_any_selection_of_rules(options) -> None:
    world = World()
    expired = certificates.root("clients", NOW - timedelta(days=10_000))
    world.consoles.cluster.anchors["0x01"] = (expired.pem, set(HSMS))
    assert "CR-01" in hsmctl(world, "posture", "check", *options, "-o", "name").out


def test_the_fix_for_one_cluster_keeps_the_denial_for_another() -> None:
    world = World()
    world.account.policies["user/dev"] = (PolicyStatement(allows=True, actions=("ec2:*",)),)
    first_cluster = world.plane.held[CLUSTER]
    words = shlex.split(findings(world, "IA-05")[0]["fix"])
    name = words[words.index("--policy-name") + 1]
    world.account.policies["user/dev"] += statements_of(json.loads(words[words.index("--policy-document") + 1]), name)
    world.plane.held[CLUSTER] = replace(first_cluster, security_group="sg-0fffffff")
    assert first_cluster.security_group in findings(world, "IA-05")[0]["fix"]


def test_the_endpoint_of_the_fix_admits_every_range_of_the_vpc_and_no_other() -> None:
    world = World()
    world.account.api_endpoints = frozenset
    words = shlex.split(findings(world, "NW-06")[0]["fix"])
    states = {"10.0.0.0/16": "associated", "100.64.0.0/16": "associated", "10.9.0.0/16": "disassociated"}
    ranges = [{"CidrBlock": cidr, "CidrBlockState": {"State": state}} for cidr, state in states.items()]
    (rule,) = jmespath.search(words[words.index("--query") + 1], {"Vpcs": [{"CidrBlockAssociationSet": ranges}]})
    assert rule["IpRanges"] == [{"CidrIp": "10.0.0.0/16"}, {"CidrIp": "100.64.0.0/16"}]


def test_a_trail_that_is_never_readable_does_not_hide_a_change_of_another(tmp_path) -> None:
    world = World()
    unreadable = replace(world.account.trail, name="organization", unread="cloudtrail:GetTrailStatus denied")
    world.account.trails = lambda: (world.account.trail, unreadable)
    hsmctl(world, "posture", "snapshot", "--baseline", folder=tmp_path)
    change_trail(is_logging=False)(world)
    assert [change["name"] for change in compare(world, tmp_path)["changes"]] == ["all"]


@pytest.mark.parametrize(
    ("partial", "words"), [(["old"], ["removed"]), (["new"], ["added"]), (["old", "new"], ["added", "removed"])]
)
def test_a_partial_reading_hides_only_the_changes_that_it_could_explain(world, tmp_path, partial, words) -> None:
    (baseline,) = (tmp_path / "posture").iterdir()
    document = json.loads(baseline.read_text())
    rule = {"kind": "network rule", "scope": CLUSTER}
    for name in ("old", "new"):
        document["data"]["objects"] = [{**rule, "name": f"sg-1 in 2223 sg-{name}", "values": {}}]
        document["data"]["unread"] = [{**rule, "why": "a prefix list is denied"}] if name in partial else []
        (tmp_path / name).write_text(json.dumps(document))
    ran = hsmctl(world, "posture", "diff", str(tmp_path / "old"), str(tmp_path / "new"), "-o", "json")
    assert [change["word"] for change in ran.document["data"]["changes"]] == words


def test_a_snapshot_with_an_unknown_kind_of_object_is_compared(world, tmp_path) -> None:
    (baseline,) = (tmp_path / "posture").iterdir()
    baseline.write_text(baseline.read_text().replace('"trail"', '"other"'))
    assert hsmctl(world, "posture", "diff", folder=tmp_path).code == ExitCode.NO


def with_second_cluster():
    world = World()
    hsms = (hsm("hsm-ddddddddddd", ZONES[0], "127.16.8.10"),)
    world.plane.held[SECOND] = replace(world.plane.held[CLUSTER], cluster_id=SECOND, hsms=hsms, tags={})
    return world


def test_a_listed_host_that_serves_another_cluster_fails_the_audit() -> None:
    world = with_second_cluster()
    world.clients.hosts["app2"] = ("127.16.8.10",)
    clients = (ClientEntry(name="app1"), ClientEntry(name="app2"))
    context = replace(lab_context(), clients=clients, cluster={CLUSTER: ClusterEntry(clients=("app1", "app2"))})
    ran = hsmctl(world, "posture", "check", CLUSTER, "--rule", "AV-09", context=context)
    assert ran.code == ExitCode.NO
    assert SECOND in ran.out


@pytest.mark.parametrize(
    ("operations", "name"), [({"DeleteHsm"}, "cloudhsm-all-deletions"), (DELETIONS, "cloudhsm-deletions")]
)
def test_the_fix_leaves_an_event_rule_with_another_pattern_alone(operations, name) -> None:
    world = World()
    world.account.watches = lambda: (EventWatch(name="cloudhsm-deletions", operations=operations, recipients=()),)
    assert f"put-rule --name {name} " in findings(world, "LG-08")[0]["fix"]


@pytest.mark.parametrize("reasons", [("", "denied"), ("denied", "")])
def test_a_trail_that_was_unreadable_once_hides_only_its_own_values(tmp_path, reasons) -> None:
    world = World()
    before, after = (replace(world.account.trail, name="other", unread=why, is_logging=not why) for why in reasons)
    world.account.trails = lambda: (world.account.trail, before)
    hsmctl(world, "posture", "snapshot", "--baseline", folder=tmp_path)
    world.account.trails = lambda: (replace(world.account.trail, is_logging=False), after)
    assert [change["name"] for change in compare(world, tmp_path)["changes"]] == ["all"]


def test_the_same_denial_for_another_session_hides_no_new_network_rule(world, tmp_path) -> None:
    (baseline,) = (tmp_path / "posture").iterdir()
    document = json.loads(baseline.read_text())
    rule = {"kind": "network rule", "scope": CLUSTER}
    cluster = {"kind": "cluster", "scope": CLUSTER, "name": CLUSTER, "values": {"security group": "sg-1"}}
    for name, objects in {"old": [], "new": [{**rule, "name": "sg-1 in 2223 0.0.0.0/0", "values": {}}]}.items():
        caller = f"arn:aws:sts::111122223333:assumed-role/auditor/{name}"
        why = f"ec2:GetManagedPrefixListEntries: User: {caller} is not authorized"
        document["data"].update(objects=[cluster, *objects], unread=[{**rule, "why": why}])
        (tmp_path / name).write_text(json.dumps(document))
    assert hsmctl(world, "posture", "diff", str(tmp_path / "old"), str(tmp_path / "new")).code == ExitCode.NO


def test_one_unknown_instance_does_not_hide_the_other_hosts() -> None:
    instances = [{"InstanceId": "i-1"}, {"InstanceId": "i-2", "State": {"Name": "terminated"}}]

    def describe_instances(**request):
        assert request == {"Filters": [{"Name": "instance-id", "Values": ["i-1", "i-2", "i-3"]}]}
        return {"Reservations": [{"Instances": instances}]}

    world = World()
    ec2 = SimpleNamespace(describe_instances=describe_instances)
    world.account.host_roles = AwsAccountAccess(with_clients(lambda *_: ec2)).host_roles
    clients = tuple(ClientEntry(name=f"app{number}", source=f"i-{number}") for number in (1, 2, 3))
    ran = hsmctl(
        world, *("posture", "check", "--rule", "IA-07", "-o", "json"), context=replace(lab_context(), clients=clients)
    )
    (result,) = ran.document["data"]["rules"]
    outcomes = {finding["about"]: finding["outcome"] for finding in result["observations"]}
    assert outcomes == {"i-1": "broken", "i-2": "unknown", "i-3": "unknown"}
