"""What IAM answers to a request with stolen credentials: without MFA, and from a foreign network.

It follows the IAM user guide (policy evaluation logic) for identity policies and permissions boundaries. Service
control policies and session policies can only take away more; they are not visible here. IAM's simulator is not used
because it takes a request for each principal and evaluates no trust policy.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from typing import NamedTuple

from hsmctl.aws.partition import iam_region, partition_of
from hsmctl.posture.rules.facts import AccountFacts
from hsmctl.posture.rules.iam_conditions import Chosen, Context, filled, like, met, stolen_requests
from hsmctl.posture.rules.identity import PolicyStatement, Principal

ANY = "any-name"
"""The name of a resource or caller that no policy names."""
_EVERY_REQUEST: Context = {
    "aws:securetransport": "true",
    "aws:viaawsservice": "false",
    "aws:principalisawsservice": "false",
    **dict.fromkeys(("aws:calledvia", "aws:calledviafirst", "aws:calledvialast", "aws:principalservicename")),
    **dict.fromkeys(("aws:useragent", "aws:referer", "aws:requesttag/", "aws:tagkeys"), Chosen.FREELY),
    # A policy that names an organization names its own.
    **dict.fromkeys(("aws:principalorgid", "aws:resourceorgid"), Chosen.FREELY),
}


class Answer(IntEnum):
    """Whether something is possible."""

    NO = 0
    UNKNOWN = 1
    YES = 2


class Verdict(NamedTuple):
    """An answer; `min` of verdicts is their "and", `max` their "or"."""

    answer: Answer
    doubt: str = ""
    """Why it is unknown."""

    def __bool__(self) -> bool:
        return self.answer is not Answer.NO


NO = Verdict(Answer.NO)
YES = Verdict(Answer.YES)


@dataclass(frozen=True, slots=True)
class Resource:
    """What a request is about."""

    arn: str
    keys: Context = field(default_factory=dict)
    """What is known about it, such as its tags."""


def tag_keys(kind: str, tags: Mapping[str, str]) -> Context:
    """The keys for all tags of the `principal` or the `resource`."""
    return {f"aws:{kind}tag/": None} | {f"aws:{kind}tag/{key.lower()}": value for key, value in tags.items()}


class Evaluator:
    """Answers requests in one account and region."""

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
        """The ARN of a resource of this account and region."""
        region = "" if service == "iam" else self._region
        return f"arn:{partition_of(self._region)}:{service}:{region}:{self.account}:{name}"

    def may(self, principal: Principal, action: str, resources: Iterable[Resource]) -> Verdict:
        """Whether stolen credentials of the principal can do the action to one of the resources."""
        if not grants(principal, action):
            return NO
        context = {**self.context, **caller_keys(principal)}
        if action.startswith("iam:"):
            context["aws:requestedregion"] = iam_region(self._region)
        return _evaluate(principal, action, resources, context)

    def some(self, principal: Principal, action: str, kind: str) -> Iterator[Resource]:
        """Resources that stand for all of a kind, such as `backup/`: one without a name, and those that grants name."""
        names = (_example(pattern).split(":", 5)[-1] for pattern in patterns(principal, action))
        for name in dict.fromkeys((kind + ANY, *names)):
            if name.startswith(kind):
                yield Resource(self.arn(action.partition(":")[0], name))


def caller_keys(principal: Principal) -> Context:
    """The keys that say who makes a request."""
    is_user = principal.kind == "user"
    return {
        "aws:principalarn": principal.arn,
        "aws:principaltype": "User" if is_user else "AssumedRole",
        "aws:username": principal.own_name if is_user else None,
        **(dict.fromkeys(("aws:tokenissuetime", "aws:sourceidentity")) if is_user else {}),
        **tag_keys("principal", principal.tags),
    }


def grants(principal: Principal, action: str) -> list[PolicyStatement]:
    """The statements that allow the action for some resource and request."""
    return [each for each in covering(principal.about(action.partition(":")[0]), action) if each.allows]


def patterns(principal: Principal, action: str) -> list[str]:
    """The resources that these statements name."""
    return list(dict.fromkeys(pattern for each in grants(principal, action) for pattern in each.resources))


def covering(statements: Iterable[PolicyStatement], action: str) -> list[PolicyStatement]:
    """The statements that are about the action; IAM ignores case here."""
    name = action.lower()
    services = (name.partition(":")[0], "*")
    return [
        each
        for each in statements
        if any(like(name, pattern) for service in services for pattern in each.by_service.get(service, ()))
        != bool(each.not_actions)
    ]


def decide(policies: Sequence[Sequence[PolicyStatement]], resource: str, context: Context) -> Verdict:
    """Whether a stolen request exists that each of the policies allows and none denies."""
    conditions = [condition for policy in policies for each in policy for condition in each.conditions]
    found = NO
    for request in stolen_requests(conditions) if conditions else ({},):
        keys = {**context, **request}
        found = max(found, min(_allowed(policy, resource, keys) for policy in policies))
        if found == YES:
            break
    return found


def _evaluate(principal: Principal, action: str, resources: Iterable[Resource], context: Context) -> Verdict:
    policies = [covering(principal.about(action.partition(":")[0]), action)]
    if principal.boundary is not None:
        policies.append(covering(principal.boundary, action))
    statements = [each for policy in policies for each in policy]
    alike = all(each.resources == ("*",) and not each.not_resources for each in statements)
    found = NO
    for resource in resources:
        found = max(found, decide(policies, resource.arn, {**context, **resource.keys}))
        if found == YES or (alike and not any(map(_about_resource, statements))):
            break
    return found


def _about_resource(statement: PolicyStatement) -> bool:
    return any("resource" in each.key.lower() or not each.key.startswith("aws:") for each in statement.conditions)


def _allowed(policy: Sequence[PolicyStatement], resource: str, context: Context) -> Verdict:
    granted = max((_applies(each, resource, context) for each in policy if each.allows), default=NO)
    if not granted:
        return NO
    denied = max((_applies(each, resource, context) for each in policy if not each.allows), default=NO)
    if denied == YES:
        return NO
    return min(granted, denied or YES)


def _applies(statement: PolicyStatement, resource: str, context: Context) -> Verdict:
    where = f" in the policy {statement.policy}" if statement.policy else " in the trust policy"
    doubt = statement.doubt
    try:
        named = filled(statement.not_resources or statement.resources, context)
        if any(like(resource, pattern) for pattern in named) == bool(statement.not_resources):
            return NO
    except KeyError as error:
        doubt = f"the variable {error.args[0]}{where} cannot be evaluated"
    for condition in statement.conditions:
        found = met(condition, context, wanted=statement.allows)
        if found is None:
            doubt = f"the condition {condition.operator} on {condition.key}{where} cannot be evaluated"
        elif not found:
            return NO
    if doubt:
        return Verdict(Answer.UNKNOWN, doubt)
    return YES


def _example(pattern: str) -> str:
    """A name that the pattern matches."""
    return re.sub(r"\*|\$\{[^}]*\}", ANY, pattern).replace("?", "x")


class Access(IntEnum):
    """What a principal's own policies say about an action, for a snapshot."""

    NO = 0
    CONDITIONAL = 1
    """Only under a condition that stops stolen credentials, such as MFA or a source address."""
    YES = 2


def access(principal: Principal, action: str) -> Access:
    """Whether the policies allow the action for some resource of its service, in any region."""
    service = action.partition(":")[0]
    named = [each for each in patterns(principal, action) if like(service, [*each.split(":"), "*", "*"][2])]
    policies = [covering(each, action) for each in (principal.about(service), principal.boundary) if each is not None]
    if not named or not all(map(_can_allow, policies)):
        return Access.NO
    resources = (Resource(_example(each)) for each in named)
    found = _evaluate(principal, action, resources, {**_EVERY_REQUEST, **caller_keys(principal)})
    return Access.YES if found else Access.CONDITIONAL


def _can_allow(policy: Sequence[PolicyStatement]) -> bool:
    denials = (each for each in policy if not each.allows and not each.conditions and not each.not_resources)
    return any(each.allows for each in policy) and not any("*" in each.resources for each in denials)
