"""Works out whether IAM would allow a request with stolen credentials: without MFA, and from an outside network.

The posture rules about the account (IA) and the snapshots use this. `Evaluator.may` is the entry point: it builds the
request's condition keys, and `decide` tests them against the principal's policies. The result is yes, no or unknown.

A `Context` holds the values of a request's condition keys, by the key in lower case. None means that the request lacks
the key, and `CallerValue.FREELY` that the caller can choose any value. An entry that ends in `/`, such as
`aws:requesttag/`, stands for all keys with that prefix that have no entry of their own. A key without any entry is
unknown, and so is a condition on it.

The evaluation follows the IAM user guide (policy evaluation logic) for identity policies and permissions boundaries.
Service control policies and session policies are not visible here; they can only take permissions away. IAM's simulator
is not used, because it takes a request for each principal and evaluates no trust policy.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from typing import NamedTuple

from hsmctl.aws.partition import iam_region, partition_of
from hsmctl.posture.rules.facts import AccountFacts
from hsmctl.posture.rules.iam_conditions import (
    CallerValue,
    Context,
    fill_variables,
    is_condition_met,
    matches_wildcards,
    stolen_requests,
)
from hsmctl.posture.rules.identity import PolicyStatement, Principal

ANY = "any-name"
"""A made-up name for a resource or caller. No policy names it, so only wildcards match it."""
_EVERY_REQUEST: Context = {
    "aws:securetransport": "true",
    "aws:viaawsservice": "false",
    "aws:principalisawsservice": "false",
    **dict.fromkeys(("aws:calledvia", "aws:calledviafirst", "aws:calledvialast", "aws:principalservicename")),
    **dict.fromkeys(("aws:useragent", "aws:referer", "aws:requesttag/", "aws:tagkeys"), CallerValue.FREELY),
    # If a policy names an organization, it is taken to be the account's own.
    **dict.fromkeys(("aws:principalorgid", "aws:resourceorgid"), CallerValue.FREELY),
}
"""The condition keys that are the same in every request. None means that the request lacks the key."""


class Possibility(IntEnum):
    """Whether a request is allowed, in the order from no to yes."""

    NO = 0
    UNKNOWN = 1
    YES = 2


class IamDecision(NamedTuple):
    """An answer, with the reason if it is unknown. Only NO is false.

    The `min` of several verdicts is their logical "and", and the `max` is their "or".
    """

    answer: Possibility
    doubt: str = ""
    """Why the answer is unknown."""

    def __bool__(self) -> bool:
        return self.answer is not Possibility.NO


NO = IamDecision(Possibility.NO)
YES = IamDecision(Possibility.YES)


@dataclass(frozen=True, slots=True)
class Resource:
    """The resource of a request."""

    arn: str
    keys: Context = field(default_factory=dict)
    """The condition keys that are known for the resource, such as its tags."""


def tag_keys(kind: str, tags: Mapping[str, str]) -> Context:
    """Return the condition keys for these tags, and mark all other tags as absent.

    Args:
        kind: Whose tags they are: `principal` or `resource`.
    """
    return {f"aws:{kind}tag/": None} | {f"aws:{kind}tag/{key.lower()}": value for key, value in tags.items()}


class Evaluator:
    """Evaluates requests in one account and region."""

    def __init__(self, facts: AccountFacts) -> None:
        """Take the account, region and time from the facts."""
        self.account = facts.account
        self._region = facts.region
        self.context: Context = {
            **_EVERY_REQUEST,
            "aws:principalaccount": facts.account,
            "aws:resourceaccount": facts.account,
            "aws:requestedregion": facts.region,
            "aws:currenttime": facts.at.isoformat(),
            "aws:epochtime": str(int(facts.at.timestamp())),
        }

    def arn(self, service: str, name: str) -> str:
        """Return the ARN of a resource in this account and region."""
        region = "" if service == "iam" else self._region
        return f"arn:{partition_of(self._region)}:{service}:{region}:{self.account}:{name}"

    def may(self, principal: Principal, action: str, resources: Iterable[Resource]) -> IamDecision:
        """Return whether stolen credentials of the principal can do the action on at least one of the resources."""
        if not grants(principal, action):
            return NO
        context = {**self.context, **caller_keys(principal)}
        if action.startswith("iam:"):
            context["aws:requestedregion"] = iam_region(self._region)
        return _evaluate(principal, action, resources, context)

    def sample_resources(self, principal: Principal, action: str, kind: str) -> Iterator[Resource]:
        """Yield resources that stand for all of a kind: a made-up one, and one for each granted pattern.

        Args:
            kind: The beginning of the resources' names, such as `backup/`; empty for all kinds.
        """
        names = (_example_name(pattern).split(":", 5)[-1] for pattern in granted_resource_patterns(principal, action))
        for name in dict.fromkeys((kind + ANY, *names)):
            if name.startswith(kind):
                yield Resource(self.arn(action.partition(":")[0], name))


def caller_keys(principal: Principal) -> Context:
    """Return the condition keys that identify the principal as the caller of a request."""
    is_user = principal.kind == "user"
    return {
        "aws:principalarn": principal.arn,
        "aws:principaltype": "User" if is_user else "AssumedRole",
        "aws:username": principal.own_name if is_user else None,
        **(dict.fromkeys(("aws:tokenissuetime", "aws:sourceidentity")) if is_user else {}),
        **tag_keys("principal", principal.tags),
    }


def grants(principal: Principal, action: str) -> list[PolicyStatement]:
    """Return the principal's statements that allow the action, whatever their resources and conditions."""
    return [
        statement
        for statement in statements_covering(principal.statements_for_service(action.partition(":")[0]), action)
        if statement.allows
    ]


def granted_resource_patterns(principal: Principal, action: str) -> list[str]:
    """Return the resource patterns of the principal's statements that allow the action."""
    return list(dict.fromkeys(pattern for statement in grants(principal, action) for pattern in statement.resources))


def statements_covering(statements: Iterable[PolicyStatement], action: str) -> list[PolicyStatement]:
    """Return the statements whose Action or NotAction covers the action. IAM ignores case here.

    `by_service` has a statement's patterns by service, and under `*` those with a wildcard in the service. With Action
    one of them must match, and with NotAction none may.
    """
    name = action.lower()
    services = (name.partition(":")[0], "*")
    return [
        statement
        for statement in statements
        if any(
            matches_wildcards(name, pattern)
            for service in services
            for pattern in statement.by_service.get(service, ())
        )
        != bool(statement.not_actions)
    ]


def decide(policies: Sequence[Sequence[PolicyStatement]], resource: str, context: Context) -> IamDecision:
    """Return whether any request with stolen credentials is allowed by all of the policies and denied by none.

    `stolen_requests` gives the condition keys of each kind of such a request, for example with an access key or through
    a foreign VPC endpoint.

    Args:
        policies: For each policy that must allow the request, its statements that cover the action.
        resource: The ARN of the resource.
    """
    conditions = [condition for policy in policies for statement in policy for condition in statement.conditions]
    best = NO
    for request in stolen_requests(conditions) if conditions else ({},):
        keys = {**context, **request}
        best = max(best, min(_policy_allows(policy, resource, keys) for policy in policies))
        if best == YES:
            break
    return best


def _evaluate(principal: Principal, action: str, resources: Iterable[Resource], context: Context) -> IamDecision:
    """Return the best verdict of the principal's policies and permissions boundary for any of the resources."""
    policies = [statements_covering(principal.statements_for_service(action.partition(":")[0]), action)]
    if principal.boundary is not None:
        policies.append(statements_covering(principal.boundary, action))
    statements = [statement for policy in policies for statement in policy]
    covers_all_resources = all(
        statement.resources == ("*",) and not statement.not_resources for statement in statements
    )
    best = NO
    for resource in resources:
        best = max(best, decide(policies, resource.arn, {**context, **resource.keys}))
        # One resource is enough if no statement can tell resources apart.
        if best == YES or (covers_all_resources and not any(map(_depends_on_resource, statements))):
            break
    return best


def _depends_on_resource(statement: PolicyStatement) -> bool:
    """Return whether a condition of the statement may give different results for different resources."""
    return any(
        "resource" in condition.key.lower() or not condition.key.startswith("aws:")
        for condition in statement.conditions
    )


def _policy_allows(policy: Sequence[PolicyStatement], resource: str, context: Context) -> IamDecision:
    """Return whether one policy allows the request: an Allow statement applies, and no Deny statement does."""
    granted = max((_applies(statement, resource, context) for statement in policy if statement.allows), default=NO)
    if not granted:
        return NO
    denied = max((_applies(statement, resource, context) for statement in policy if not statement.allows), default=NO)
    if denied == YES:
        return NO
    # `denied` is now NO or unknown, and a Deny that may apply makes the answer unknown.
    return min(granted, denied or YES)


def _applies(statement: PolicyStatement, resource: str, context: Context) -> IamDecision:
    """Return whether the statement's resources and conditions match the request.

    A condition on a value that the caller can choose is met in an Allow statement, and not met in a Deny.
    """
    where = f" in the policy {statement.policy}" if statement.policy else " in the trust policy"
    doubt = statement.doubt
    try:
        resource_patterns = fill_variables(statement.not_resources or statement.resources, context)
        if any(matches_wildcards(resource, pattern) for pattern in resource_patterns) == bool(statement.not_resources):
            return NO
    except KeyError as error:
        doubt = f"the variable {error.args[0]}{where} cannot be evaluated"
    for condition in statement.conditions:
        is_met = is_condition_met(condition, context, wanted=statement.allows)
        if is_met is None:
            doubt = f"the condition {condition.operator} on {condition.key}{where} cannot be evaluated"
        elif not is_met:
            return NO
    if doubt:
        return IamDecision(Possibility.UNKNOWN, doubt)
    return YES


def _example_name(pattern: str) -> str:
    """Return a name that the resource pattern matches."""
    return re.sub(r"\*|\$\{[^}]*\}", ANY, pattern).replace("?", "x")


class Access(IntEnum):
    """Whether a principal's own policies allow an action, as a snapshot records it."""

    NO = 0
    CONDITIONAL = 1
    """Only under a condition that stops stolen credentials, such as MFA or a source address."""
    YES = 2


def access(principal: Principal, action: str) -> Access:
    """Return whether the principal's own policies allow the action on any resource of its service, in any region.

    CONDITIONAL means that they may allow it, but not with stolen credentials. What cannot be evaluated counts as YES.
    """
    service = action.partition(":")[0]
    service_patterns = [
        pattern for pattern in granted_resource_patterns(principal, action) if fits_service(pattern, action)
    ]
    policies = [
        statements_covering(policy, action)
        for policy in (principal.statements_for_service(service), principal.boundary)
        if policy is not None
    ]
    if not service_patterns or not all(map(_can_allow, policies)):
        return Access.NO
    resources = (Resource(_example_name(pattern)) for pattern in service_patterns)
    verdict = _evaluate(principal, action, resources, {**_EVERY_REQUEST, **caller_keys(principal)})
    return Access.YES if verdict else Access.CONDITIONAL


def fits_service(pattern: str, action: str) -> bool:
    """Return whether a resource pattern can match an ARN of the action's service."""
    # The third part of an ARN is its service; the padding makes a short pattern such as `*` match any.
    return matches_wildcards(action.partition(":")[0], [*pattern.split(":"), "*", "*"][2])


def _can_allow(policy: Sequence[PolicyStatement]) -> bool:
    """Return whether the policy has an Allow statement, and no unconditional Deny for all resources."""
    denials = (
        statement
        for statement in policy
        if not statement.allows and not statement.conditions and not statement.not_resources
    )
    return any(statement.allows for statement in policy) and not any("*" in denial.resources for denial in denials)
