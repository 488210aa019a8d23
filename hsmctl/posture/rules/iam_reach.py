"""Who can do an action with stolen credentials: by their own policies, by changing them, or as somebody else."""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, partial
from itertools import takewhile

from hsmctl.posture.rules.facts import AccountFacts
from hsmctl.posture.rules.iam_access import NO, YES, Evaluator, Resource, Verdict, grants, patterns
from hsmctl.posture.rules.iam_conditions import like
from hsmctl.posture.rules.iam_trust import ASSUME, EVERYTHING, Trust, as_resource, trusted
from hsmctl.posture.rules.identity import PolicyStatement, Principal

Resources = Callable[[Evaluator, Principal, str], Iterable[Resource]]
"""The resources that matter for an action."""

_HAND_OVER_ROLE = "iam:PassRole"
_RETRUST = "iam:UpdateAssumeRolePolicy"
_JOIN = "iam:AddUserToGroup"
_CREDENTIALS = ("iam:CreateAccessKey", "iam:CreateLoginProfile", "iam:UpdateLoginProfile")
_NEW_VERSION = ("iam:CreatePolicyVersion",)
_RUNS_CODE = {
    "ec2": ("ec2:RunInstances", "ec2:AssociateIamInstanceProfile"),
    "lambda": ("lambda:CreateFunction", "lambda:UpdateFunctionConfiguration"),
    "cloudformation": ("cloudformation:CreateStack", "cloudformation:UpdateStack"),
    "codebuild": ("codebuild:CreateProject",),
    "ecs-tasks": ("ecs:RunTask", "ecs:CreateService"),
    "glue": ("glue:CreateJob", "glue:CreateDevEndpoint"),
    "sagemaker": ("sagemaker:CreateNotebookInstance",),
    "states": ("states:CreateStateMachine",),
}
"""The actions that make a service act with a role that is passed to it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Way:
    """How a principal can do actions."""

    verdict: Verdict
    actions: tuple[str, ...] = ()
    means: str = ""
    """The action of IAM or STS that it needs first; empty if its policies allow the actions."""
    through: Principal | None = None
    """The user, group or role whose rights it takes; None if it writes a policy."""


class _Targets:
    """Principals by path and name, so that a policy's resources are found without trying all."""

    def __init__(self, principals: Iterable[Principal]) -> None:
        self._by_path = {each.arn.split(":", 5)[-1]: each for each in principals}
        self._paths = sorted(self._by_path)

    def matching(self, pattern: str) -> Iterator[Principal]:
        """Those that a resource of a policy may name."""
        start = re.split(r"[*?$]", [*pattern.split(":", 5), *"*****"][5])[0]
        later = (self._paths[index] for index in range(bisect_left(self._paths, start), len(self._paths)))
        found = (self._by_path[path] for path in takewhile(lambda path: path.startswith(start), later))
        return (each for each in found if "${" in pattern or like(each.arn, pattern))


class Reach:
    """The users and roles of an account, and what each can get."""

    def __init__(self, principals: Sequence[Principal], facts: AccountFacts) -> None:
        """Take users, groups and roles."""
        self._all = principals
        self.principals = [each for each in principals if each.kind != "group"]
        self.evaluator = Evaluator(facts)
        self.trust = Trust(self.evaluator, self.principals)

    def ways(self, actions: Sequence[str], resources: Resources) -> Mapping[str, Way]:
        """How each principal that can do one of the actions does it, once somebody has its credentials."""

        def own(principal: Principal) -> Way:
            may = self.evaluator.may
            found = {each: may(principal, each, resources(self.evaluator, principal, each)) for each in actions}
            best = max(found.values())
            return Way(verdict=best, actions=tuple(each for each in found if found[each].answer is best.answer))

        ways = {each.name: own(each) for each in self._all}
        for actor in self._changers:
            if ways[actor.name].verdict != YES:
                ways[actor.name] = _best([ways[actor.name], *self._by_changes(actor, own, tuple(actions))])
        for sure in (True, False):
            new = [each for each in self._all if ways[each.name].verdict and (ways[each.name].verdict == YES) == sure]
            while new:
                new = self._spread(new, ways)
        return {each.name: ways[each.name] for each in self.principals if ways[each.name].verdict}

    def user_of(self, role: Principal) -> Principal | None:
        """A role that may depend on assuming this one, and that cannot show MFA."""
        named = next((each for each in self.trust.named(role) if each.kind == "role"), None)
        return named or (self._assumed_by.get(role.name) if self.trust.admits_account(role) else None)

    @cached_property
    def _assumed_by(self) -> Mapping[str, Principal]:
        """For each role, a role of a service or an identity provider whose policies allow assuming it."""
        actors = (each for each in self.principals if trusted(each, "Service") or trusted(each, "Federated"))
        named = {pattern: actor for actor in actors for pattern in patterns(actor, ASSUME)}
        targets = _Targets(self.principals)
        return {role.name: actor for pattern, actor in named.items() for role in targets.matching(pattern)}

    @cached_property
    def _changers(self) -> Sequence[Principal]:
        """Those with a right in IAM that is not only for reading."""
        reading = ("iam:get", "iam:list", "iam:generate", "iam:simulate")
        return [
            actor
            for actor in self.principals
            if any(
                each.not_actions
                or "*" in each.by_service
                or not all(name.startswith(reading) for name in each.by_service["iam"])
                for each in actor.about("iam")
                if each.allows
            )
        ]

    def _may(self, actor: Principal, actions: Iterable[str], *arns: str) -> tuple[Verdict, str]:
        """The best verdict for these actions of IAM, with the action."""
        resources = [as_resource(actor) if arn == actor.arn else Resource(arn) for arn in arns]
        return max(((self.evaluator.may(actor, each, resources), each) for each in actions), key=lambda pair: pair[0])

    def _by_changes(self, actor: Principal, own: Callable[[Principal], Way], actions: tuple[str, ...]) -> Iterator[Way]:
        """The ways in which the actor writes or removes a policy."""
        for least in (YES, NO):
            changed = actor
            verdict = YES
            means = ""
            for change in (self._with_grant, self._without_boundary, self._without_denials, self._with_grant):
                after, (allowed, action) = change(changed, least)
                if allowed and allowed >= least:
                    changed = after
                    verdict = min(verdict, allowed)
                    means = means or action
            if means and (way := own(changed)).verdict:
                yield replace(way, verdict=min(verdict, way.verdict), means=means)
        for kind in ("User", "Role"):
            for action in (f"iam:Put{kind}Policy", f"iam:Attach{kind}Policy"):
                if grants(actor, action):
                    yield Way(verdict=self._empowers(actor, kind, action), actions=actions, means=action)

    def _with_grant(self, actor: Principal, _: Verdict) -> tuple[Principal, tuple[Verdict, str]]:
        kind = actor.kind.title()
        managed = [arn for arn in actor.attached if ":aws:policy/" not in arn]
        found = max(
            self._may(actor, (f"iam:Put{kind}Policy", f"iam:Attach{kind}Policy"), actor.arn),
            self._may(actor, ("iam:PutGroupPolicy", "iam:AttachGroupPolicy"), *actor.groups),
            self._may(actor, _NEW_VERSION, *managed),
        )
        return replace(actor, statements=(*actor.statements, EVERYTHING)), found

    def _without_boundary(self, actor: Principal, _: Verdict) -> tuple[Principal, tuple[Verdict, str]]:
        if not actor.boundary:
            return actor, (NO, "")
        actions = (f"iam:{verb}{actor.kind.title()}PermissionsBoundary" for verb in ("Delete", "Put"))
        found = max(self._may(actor, actions, actor.arn), self._removes(actor, actor.boundary[0]))
        return replace(actor, boundary=None), found

    def _without_denials(self, actor: Principal, least: Verdict) -> tuple[Principal, tuple[Verdict, str]]:
        denials = {each.source: each for each in actor.statements if not each.allows}
        verdicts = {source: self._removes(actor, each) for source, each in denials.items()}
        removed = {source: found for source, found in verdicts.items() if found[0] and found[0] >= least}
        left = tuple(each for each in actor.statements if each.allows or each.source not in removed)
        return replace(actor, statements=left), min(removed.values(), default=(NO, ""))

    def _removes(self, actor: Principal, statement: PolicyStatement) -> tuple[Verdict, str]:
        """Whether the actor can get rid of the statement's policy."""
        source = statement.source
        holder = actor.attached.get(source, source)
        kind = "Group" if holder in actor.groups else actor.kind.title()
        found = [self._may(actor, ("iam:RemoveUserFromGroup",), holder)] if kind == "Group" else []
        if ":policy/" not in source:
            found.append(self._may(actor, (f"iam:Delete{kind}Policy", f"iam:Put{kind}Policy"), holder))
        elif ":aws:policy/" not in source:
            found.append(self._may(actor, _NEW_VERSION, source))
        if source in actor.attached:
            found.append(self._may(actor, (f"iam:Detach{kind}Policy",), holder))
        return max(found, default=(NO, ""))

    def _empowers(self, actor: Principal, kind: str, action: str) -> Verdict:
        """Whether the actor can give a policy to a new or another user or role, and then act as it."""
        may = self.evaluator.may
        found = NO
        for new in self.evaluator.some(actor, action, f"{kind.lower()}/"):
            enters = self._may(actor, _CREDENTIALS, new.arn)[0] if kind == "User" else YES
            found = max(found, min(may(actor, action, [new]), may(actor, f"iam:Create{kind}", [new]), enters))
        for means, (targets, takes) in self._unbounded.items():
            if found != YES and (means in _CREDENTIALS) == (kind == "User") and means != _JOIN:
                writes = (
                    min(takes(actor, each), may(actor, action, [as_resource(each)]))
                    for each in self._candidates(actor, means, targets)
                    if each is not actor
                )
                found = max(found, next(filter(None, writes), NO))
        return found

    @cached_property
    def _unbounded(self) -> Mapping[str, tuple[_Targets, Callable[[Principal, Principal], Verdict]]]:
        return self._steps([each for each in self.principals if each.boundary is None])

    def _steps(
        self, principals: Sequence[Principal]
    ) -> Mapping[str, tuple[_Targets, Callable[[Principal, Principal], Verdict]]]:
        """For each action that takes another's rights: whose it can take, and whether an actor can take them."""
        roles = [each for each in principals if each.kind == "role" and not each.of_identity_center]
        users = _Targets(each for each in principals if each.kind == "user")
        return {
            ASSUME: (_Targets(filter(self.trust.admits_account, roles)), self.trust.assumes),
            _HAND_OVER_ROLE: (_Targets(each for each in roles if trusted(each, "Service")), self._passes),
            _RETRUST: (_Targets(roles), partial(self._may_on, _RETRUST)),
            _JOIN: (_Targets(each for each in principals if each.kind == "group"), partial(self._may_on, _JOIN)),
            **{action: (users, partial(self._may_on, action)) for action in _CREDENTIALS},
        }

    def _may_on(self, action: str, actor: Principal, target: Principal) -> Verdict:
        return self.evaluator.may(actor, action, [as_resource(target)])

    def _passes(self, actor: Principal, role: Principal) -> Verdict:
        """Whether the actor can make a service run its code with the role."""
        found = NO
        for service in trusted(role, "Service"):
            if any(grants(actor, each) for each in _RUNS_CODE.get(service.partition(".")[0], ())):
                runs = max(self._anywhere(actor, each) for each in _RUNS_CODE[service.partition(".")[0]])
                passed = Resource(role.arn, {**as_resource(role).keys, "iam:passedtoservice": service})
                found = max(found, min(runs, self.evaluator.may(actor, _HAND_OVER_ROLE, [passed])))
        return found

    def _anywhere(self, actor: Principal, action: str) -> Verdict:
        return self.evaluator.may(actor, action, self.evaluator.some(actor, action, ""))

    def _candidates(self, actor: Principal, means: str, targets: _Targets) -> Iterator[Principal]:
        """The targets that the actor's grants of the action name."""
        named = patterns(actor, means)
        if "*" in named and not self._usable(actor, means):
            return
        for pattern in named:
            yield from targets.matching(pattern)

    def _usable(self, actor: Principal, means: str) -> bool:
        """Whether a grant for all resources can be of use; this saves trying each of thousands of roles."""
        if means == _HAND_OVER_ROLE and not any(
            grants(actor, each) for actions in _RUNS_CODE.values() for each in actions
        ):
            return False
        named = (each.arn.split(":", 5)[-1] for each in self.evaluator.some(actor, means, ""))
        names = (f"{kind}/{name}" if "/" not in name else name for name in named for kind in ("user", "group", "role"))
        return bool(self.evaluator.may(actor, means, (Resource(self.evaluator.arn("iam", each)) for each in names)))

    def _spread(self, able: Sequence[Principal], ways: dict[str, Way]) -> list[Principal]:
        """Add the ways through these principals, and return those that got one."""
        improved: dict[str, Principal] = {}

        def offer(actor: Principal, means: str, target: Principal, step: Verdict) -> bool:
            verdict = min(step, ways[target.name].verdict)
            if verdict.answer > ways[actor.name].verdict.answer:
                ways[actor.name] = replace(ways[target.name], verdict=verdict, means=means, through=target)
                improved[actor.name] = actor
            return bool(verdict)

        for role in able:
            for caller, verdict in self.trust.callers(role):
                offer(caller, ASSUME, role, verdict)
        for means, (targets, takes) in self._steps(able).items():
            for actor in self.principals if means == ASSUME else self._changers:
                if ways[actor.name].verdict != YES and (means != _JOIN or actor.kind == "user"):
                    found = (each for each in self._candidates(actor, means, targets) if each is not actor)
                    any(offer(actor, means, each, takes(actor, each)) for each in found)
        return list(improved.values())


def _best(ways: Iterable[Way]) -> Way:
    return max(ways, key=lambda way: way.verdict.answer)
