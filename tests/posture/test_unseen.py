"""A rule passes, and a comparison finds nothing, only for what was seen; a fix takes nothing from others."""

from __future__ import annotations

import json
import shlex
from dataclasses import replace
from datetime import timedelta

import pytest
from support.command_run import hsmctl
from support.initialization import certificates
from support.world import CLUSTER, HSMS, NOW, World, lab_context

from hsmctl.base.errors import ExitCode
from hsmctl.base.secret import Source, SourceKind
from hsmctl.posture.rules.identity import PolicyStatement, Principal, statements_of
from hsmctl.posture.rules.records import Recipient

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


def test_the_endpoint_of_the_fix_serves_all_who_get_its_address() -> None:
    world = World()
    world.account.api_endpoints = frozenset
    assert "--port 443 --cidr 0.0.0.0/0" in findings(world, "NW-06")[0]["fix"]
