"""Recognizes resources that Terraform, CloudFormation or a similar tool manages, and warns of drift.

*Drift* is a change that such a tool does not know of, and may undo. The tool is recognized from tags or from a user
agent. The warnings say what it will do about a plan's changes and how to reconcile them, and are shown with the plan.

None of these tools tags what it creates unless it is told to, so a resource without any sign can still be managed.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from hsmctl.change.rules.plan import Plan, Step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import ModifyInputs, TagTarget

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
"""The name of each tool, by the word that identifies it in a tag or user agent. Tools that are built on another one
come first, because their texts name that one too."""
_PROGRAMS = {"Terraform": "terraform", "OpenTofu": "tofu"}
_STACK_TOOLS = ("CDK", "CloudFormation")
_TOOL_TAG_KEY = re.compile(r"manage|provision|creat|deploy|iac|tool|source|automat|orchestr")
"""Tag keys whose value can name the managing tool."""


@dataclass(frozen=True, slots=True)
class ManagingTool:
    """The tool that manages a resource."""

    name: str
    sign: str
    """The evidence for the tool, such as `tag ManagedBy=terraform`."""


def tool_named_in(text: str) -> str:
    """Return the tool that a tag or a user agent names; empty if it names none."""
    words = set(re.findall(r"[a-z]+", text.lower()))
    for word, tool in _TOOLS.items():
        # A short word, such as cdk, can be part of another by chance.
        is_inside_another = len(word) > 5 and word in text.lower()
        if word in words or is_inside_another:
            return tool
    return ""


def tagged_tool(tags: Mapping[str, str]) -> ManagingTool | None:
    """Return the tool that tags name, such as ManagedBy=terraform or aws:cloudformation:stack-name."""
    tools = []
    for key, value in sorted(tags.items()):
        if value.lower() == HSMCTL and "manage" in key.lower():
            return ManagingTool(HSMCTL, f"tag {key}={value}")
        if name := _tool_in_tag(key, value):
            tools.append(ManagingTool(name, f"tag {key}={value}"))
    return next(iter(tools), None)


def _tool_in_tag(key: str, value: str) -> str:
    """Return the tool of a tag such as Terraform=true or ManagedBy=terraform; empty if it names none."""
    is_switched_off = value.lower() in ("false", "no", "0")
    tool_in_key = tool_named_in(key)
    if tool_in_key and not is_switched_off:
        return tool_in_key
    if _TOOL_TAG_KEY.search(key.lower()):
        return tool_named_in(value)
    return ""


def changes_cluster(plan: Plan) -> bool:
    """Return whether a plan changes something of a cluster that such a tool keeps track of.

    Users, keys, backups and the initialization do not count.
    """
    return plan.cluster_id is not None and not _finishes_cluster(plan) and any(map(_causes_drift, plan.steps))


def cluster_drift(plan: Plan, tool: ManagingTool) -> Iterator[str]:
    """Yield warnings on what the tool will do about the plan's changes, and how to reconcile them."""
    actions = {step.action for step in plan.steps if _causes_drift(step)}
    if program := _PROGRAMS.get(tool.name):
        if advice := list(_terraform_advice(plan, actions, program)):
            yield from (managed_warning(plan.target, tool), *advice)
        return
    yield managed_warning(plan.target, tool)
    if tool.name in _STACK_TOOLS and actions & {ClusterAction.CREATE_HSM, ClusterAction.DELETE_HSM}:
        yield (
            "drift detection does not see HSMs; if a custom resource of the stack creates them, set its number of "
            "HSMs to match, or the next update can undo this"
        )
    else:
        yield reconciliation_advice(tool)


def managed_warning(resource: str, tool: ManagingTool) -> str:
    """Return the warning that a change of this resource causes drift."""
    return f"{tool.name} manages {resource} ({tool.sign}), so this change causes drift: hsmctl help terraform"


def reconciliation_advice(tool: ManagingTool) -> str:
    """Return advice on how to tell the tool of a changed setting or a deletion."""
    if program := _PROGRAMS.get(tool.name):
        return f"the next apply can undo it; make the same change in the configuration, then check: {program} plan"
    if tool.name in _STACK_TOOLS:
        return "the stack's next update can undo it or fail; make the same change in the stack's source"
    return f"{tool.name} can undo it; make the same change there"


def _finishes_cluster(plan: Plan) -> bool:
    """Return whether the plan is `cluster up` or an initialization, which these tools leave undone.

    They ignore the HSMs that such a plan adds on the way.
    """
    return plan.noun == "cluster up" or any(step.action == ClusterAction.INITIALIZE for step in plan.steps)


def _causes_drift(step: Step) -> bool:
    """Return whether a step adds or deletes an HSM, or modifies, tags or deletes the cluster."""
    if step.action in (ClusterAction.TAG, ClusterAction.UNTAG):
        return TagTarget.of(step.inputs).resource is None
    hsm_actions = (ClusterAction.CREATE_HSM, ClusterAction.DELETE_HSM)
    return step.action in (*hsm_actions, ClusterAction.MODIFY_CLUSTER, ClusterAction.DELETE_CLUSTER)


def _terraform_advice(plan: Plan, actions: set[str], program: str) -> Iterator[str]:
    """Yield advice on each difference that the next plan of Terraform or OpenTofu would show.

    These tools notice neither an added HSM nor a changed backup retention.
    """
    if ClusterAction.DELETE_HSM in actions:
        yield (
            f"if its state has a deleted HSM, the next apply creates one more; afterwards run {program} state rm "
            "ADDRESS, and remove that resource from the configuration unless a new HSM takes its place"
        )
    if actions >= {ClusterAction.CREATE_HSM, ClusterAction.DELETE_HSM}:
        yield f"a new HSM stays outside its state; if it manages the HSMs, run: {program} import ADDRESS HSM_ID"
    if ClusterAction.DELETE_CLUSTER in actions:
        yield f"the next apply creates an empty cluster; remove it from the configuration, then check: {program} plan"
    if any(
        step.action == ClusterAction.MODIFY_CLUSTER and ModifyInputs.of(step.inputs).hsm_type for step in plan.steps
    ):
        yield f"with the old hsm_type the next apply can replace the cluster; change it, then check: {program} plan"
    elif actions & {ClusterAction.TAG, ClusterAction.UNTAG}:
        yield f"the next apply can undo it; make the same change in the configuration, then check: {program} plan"
