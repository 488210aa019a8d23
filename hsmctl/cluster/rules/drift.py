"""Whether Terraform, CloudFormation or a similar tool manages a resource, and what a change behind its back does.

None of them tags what it creates unless it is told to, so a resource without any sign can still be managed.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from hsmctl.change.rules.plan import Plan, Step
from hsmctl.cluster.rules.actions import ClusterAction

HSMCTL = "hsmctl"
"""As the name of the managing tool, it says that no other tool manages the resource, whatever created it."""

_TOOLS = {
    "opentofu": "OpenTofu",
    "pulumi": "Pulumi",
    "crossplane": "Crossplane",
    "terraform": "Terraform",
    "terragrunt": "Terraform",
    "cdktf": "Terraform",
    "cdk": "CDK",
    "cloudformation": "CloudFormation",
    "cfn": "CloudFormation",
}
"""By the word that names them. Tools that are built on another one come first, because they name that one too."""
_PROGRAMS = {"Terraform": "terraform", "OpenTofu": "tofu"}
_STACKS = ("CDK", "CloudFormation")
_NAMES_A_TOOL = re.compile(r"manage|provision|creat|deploy|iac|tool|source|automat|orchestr")
"""Tag keys whose value can name the managing tool."""


@dataclass(frozen=True, slots=True)
class ManagingTool:
    """The tool that manages a resource."""

    name: str
    sign: str
    """How that is known."""


def tool_in(text: str) -> str:
    """The tool that a tag or a user agent names; empty if none."""
    words = set(re.findall(r"[a-z]+", text.lower()))
    for word, tool in _TOOLS.items():
        # A short word, such as cdk, can be part of another by chance.
        is_inside_another = len(word) > 5 and word in text.lower()
        if word in words or is_inside_another:
            return tool
    return ""


def tagged_tool(tags: Mapping[str, str]) -> ManagingTool | None:
    """The tool that tags name, such as ManagedBy=terraform or aws:cloudformation:stack-name."""
    tools = []
    for key, value in sorted(tags.items()):
        if value.lower() == HSMCTL and "manage" in key.lower():
            return ManagingTool(HSMCTL, f"tag {key}={value}")
        if name := _tool_in_tag(key, value):
            tools.append(ManagingTool(name, f"tag {key}={value}"))
    return next(iter(tools), None)


def _tool_in_tag(key: str, value: str) -> str:
    """The tool of a tag such as Terraform=true or ManagedBy=terraform; empty if none."""
    is_switched_off = value.lower() in ("false", "no", "0")
    tool_in_key = tool_in(key)
    if tool_in_key and not is_switched_off:
        return tool_in_key
    if _NAMES_A_TOOL.search(key.lower()):
        return tool_in(value)
    return ""


def changes_cluster(plan: Plan) -> bool:
    """Whether a plan changes what such a tool keeps of a cluster; users, keys, backups and initialization are not."""
    return plan.cluster_id is not None and not _finishes_cluster(plan) and any(map(_causes_drift, plan.steps))


def cluster_drift(plan: Plan, tool: ManagingTool) -> Iterator[str]:
    """What the tool will do about the plan's changes of a cluster, and how to reconcile them."""
    actions = {step.action for step in plan.steps if _causes_drift(step)}
    if program := _PROGRAMS.get(tool.name):
        if advice := list(_terraform_advice(plan, actions, program)):
            yield from (managed_warning(plan.target, tool), *advice)
        return
    yield managed_warning(plan.target, tool)
    if tool.name in _STACKS and actions & {ClusterAction.CREATE_HSM, ClusterAction.DELETE_HSM}:
        yield (
            "drift detection does not see HSMs; if a custom resource of the stack creates them, set its number of "
            "HSMs to match, or the next update can undo this"
        )
    else:
        yield reconciliation(tool)


def managed_warning(resource: str, tool: ManagingTool) -> str:
    """The warning that a change of this resource is drift."""
    return f"{tool.name} manages {resource} ({tool.sign}), so this change causes drift: hsmctl help terraform"


def reconciliation(tool: ManagingTool) -> str:
    """How to reconcile a changed setting or a deletion."""
    if program := _PROGRAMS.get(tool.name):
        return f"the next apply can undo it; make the same change in the configuration, then check: {program} plan"
    if tool.name in _STACKS:
        return "the stack's next update can undo it or fail; make the same change in the stack's source"
    return f"{tool.name} can undo it; make the same change there"


def _finishes_cluster(plan: Plan) -> bool:
    """Whether the plan does what these tools leave undone; they ignore the HSMs that it adds on the way."""
    return plan.noun == "cluster up" or any(step.action == ClusterAction.INITIALIZE for step in plan.steps)


def _causes_drift(step: Step) -> bool:
    if step.action in (ClusterAction.TAG, ClusterAction.UNTAG):
        return "resource" not in step.inputs
    hsm_actions = (ClusterAction.CREATE_HSM, ClusterAction.DELETE_HSM)
    return step.action in (*hsm_actions, ClusterAction.MODIFY_CLUSTER, ClusterAction.DELETE_CLUSTER)


def _terraform_advice(plan: Plan, actions: set[str], program: str) -> Iterator[str]:
    """How to reconcile what its next plan would show. It sees neither an added HSM nor the backup retention."""
    if ClusterAction.DELETE_HSM in actions:
        yield (
            f"if its state has a deleted HSM, the next apply creates one more; afterwards run {program} state rm "
            "ADDRESS, and remove that resource from the configuration unless a new HSM takes its place"
        )
    if actions >= {ClusterAction.CREATE_HSM, ClusterAction.DELETE_HSM}:
        yield f"a new HSM stays outside its state; if it manages the HSMs, run: {program} import ADDRESS HSM_ID"
    if ClusterAction.DELETE_CLUSTER in actions:
        yield f"the next apply creates an empty cluster; remove it from the configuration, then check: {program} plan"
    if any(step.action == ClusterAction.MODIFY_CLUSTER and "hsm_type" in step.inputs for step in plan.steps):
        yield f"with the old hsm_type the next apply can replace the cluster; change it, then check: {program} plan"
    elif actions & {ClusterAction.TAG, ClusterAction.UNTAG}:
        yield f"the next apply can undo it; make the same change in the configuration, then check: {program} plan"
