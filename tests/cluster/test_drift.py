"""A plan warns if Terraform, CloudFormation or a similar tool manages what it changes."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.world import CLUSTER, HSMS, NOW, FakePlane, World, lab_context, three_hsms

from hsmctl.app.drift import Drift
from hsmctl.base.errors import Denied
from hsmctl.cluster.clusters import Clusters
from hsmctl.cluster.hsms import Hsms
from hsmctl.cluster.rules.cloudtrail_event import CloudTrailEvent
from hsmctl.cluster.rules.drift import tagged_tool


def warnings(world: World, managed_by: str = "") -> str:
    connection = world.hsmctl(replace(lab_context(), managed_by=managed_by))
    plan = connection.use(Hsms).plan_replace(connection.account.cluster_or_only(None), HSMS[0], {}, keep_ip=False)
    return "\n".join(connection.use(Drift).add_drift_warnings(plan).warnings)


def tagged(**tags: str) -> World:
    return World(plane=FakePlane(replace(three_hsms(), tags=tags)))


@pytest.mark.parametrize(
    ("key", "value", "tool"),
    [
        ("ManagedBy", "terraform", "Terraform"),
        ("Terraform", "true", "Terraform"),
        ("provisioned-by", "aws-cdk", "CDK"),
        ("aws:cloudformation:stack-name", "hsm", "CloudFormation"),
        ("Terraform", "false", None),
        ("Name", "terraform-state-keys", None),
    ],
)
def test_tags_name_the_tool(key: str, value: str, tool: str | None) -> None:
    found = tagged_tool({key: value})
    assert (found and found.name) == tool


def test_a_replacement_says_how_to_reconcile_the_state() -> None:
    said = warnings(tagged(ManagedBy="terraform"))
    assert all(words in said for words in ("tag ManagedBy=terraform", "terraform state rm", "terraform import"))
    assert not warnings(World())


def test_the_context_comes_first() -> None:
    assert "CDK manages" in warnings(tagged(ManagedBy="terraform"), "cdk")
    assert not warnings(tagged(ManagedBy="terraform"), "hsmctl")


def test_the_creating_call_names_the_tool_and_an_unread_trail_is_unknown() -> None:
    world = World()
    agent = "APN/1.0 HashiCorp/1.0 Terraform/1.9.0 terraform-provider-aws/5.70.0"
    event = CloudTrailEvent(event_id="1", at=NOW, name="CreateCluster", service="cloudhsm", who="ci", agent=agent)
    world.trail.events = [replace(event, mentions=frozenset({"cluster-other"}))]
    assert not warnings(world)
    world.trail.events = [replace(event, mentions=frozenset({CLUSTER}))]
    assert f"Terraform manages {CLUSTER} (it called CreateCluster)" in warnings(world)
    world.trail.error = Denied("cloudtrail:LookupEvents denied")
    assert warnings(world).startswith("could not check whether another tool manages")


@pytest.mark.parametrize(("tool", "warns"), [("terraform", False), ("opentofu", False), ("cloudformation", True)])
@pytest.mark.parametrize("command", ["hsm add", "cluster modify --retention 120"])
def test_what_terraform_ignores_is_no_drift(command, tool, warns) -> None:
    ran = hsmctl(tagged(ManagedBy=tool), *command.split(), "--dry-run", "-o", "json")
    assert ("causes drift" in ran.out) is warns


def test_changes_of_tags_warn_too() -> None:
    connection = tagged(ManagedBy="terraform").hsmctl()
    plan = connection.use(Clusters).plan_tag(connection.account.cluster_or_only(None), {"a": "b"})
    assert "terraform plan" in connection.use(Drift).add_drift_warnings(plan).warnings[-1]
