"""Finds the IAM users and roles that can do an action with stolen credentials, also by privilege escalation.

A user or role can do an action if its own policies allow it, if it can change policies until they do, or if it can take
over the permissions of another user, group or role. The posture rules about the account (IA) report each one, with its
way (an `AccessPath`).

An actor is the user or role whose credentials were stolen, and the means is the IAM or STS action by which it
escalates. A takeover is assuming a role, passing it to a service, rewriting its trust policy, joining a group, or
creating credentials for a user. For example, if alice may create an access key for bob, who may delete clusters, then
her way has the means `iam:CreateAccessKey` and goes through bob.
"""

import re
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, partial
from itertools import takewhile

from hsmctl.posture.rules.facts import AccountFacts
from hsmctl.posture.rules.iam_access import NO, YES, Evaluator, IamDecision, Resource, granted_resource_patterns, grants
from hsmctl.posture.rules.iam_conditions import matches_wildcards
from hsmctl.posture.rules.iam_trust import ALLOW_EVERYTHING, ASSUME, Trust, as_resource, trusted_principals
from hsmctl.posture.rules.identity import PolicyStatement, Principal

type Resources = Callable[[Evaluator, Principal, str], Iterable[Resource]]
"""A function that returns the resources that must be protected from a principal's action."""

_ROLE_PASSING = "iam:PassRole"
_UPDATE_TRUST_POLICY = "iam:UpdateAssumeRolePolicy"
_JOIN_GROUP = "iam:AddUserToGroup"
_CREDENTIAL_ACTIONS = ("iam:CreateAccessKey", "iam:CreateLoginProfile", "iam:UpdateLoginProfile")
_NEW_POLICY_VERSION = ("iam:CreatePolicyVersion",)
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
"""By service, the actions that make the service act with a role that is passed to it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AccessPath:
    """How a user or role can do dangerous actions."""

    verdict: IamDecision
    actions: tuple[str, ...] = ()
    """Which of the actions it can do."""
    means: str = ""
    """The action of IAM or STS that it needs first; empty if its own policies allow the actions."""
    through: Principal | None = None
    """The user, group or role whose permissions it takes over; None if it changes a policy, or needs no means."""


class _PrincipalIndex:
    """An index of principals by path and name, to find those that a resource pattern names without trying all."""

    def __init__(self, principals: Iterable[Principal]) -> None:
        self._by_path = {principal.arn.split(":", 5)[-1]: principal for principal in principals}
        self._paths = sorted(self._by_path)

    def matching(self, pattern: str) -> Iterator[Principal]:
        """Yield the principals that a resource pattern may name. A policy variable is taken to match anything."""
        # The ARN's sixth part, such as role/app-*, up to its first wildcard or variable; empty if there is none.
        literal_prefix = re.split(r"[*?$]", [*pattern.split(":", 5), *"*****"][5])[0]
        paths_from_prefix = (
            self._paths[index] for index in range(bisect_left(self._paths, literal_prefix), len(self._paths))
        )
        candidates = (
            self._by_path[path] for path in takewhile(lambda path: path.startswith(literal_prefix), paths_from_prefix)
        )
        return (principal for principal in candidates if "${" in pattern or matches_wildcards(principal.arn, pattern))


class PrincipalReach:
    """Works out what the users and roles of one account can do, directly or by escalation."""

    def __init__(self, principals: Sequence[Principal], facts: AccountFacts) -> None:
        """Take all users, groups and roles of the account."""
        self._all = principals
        self.principals = [principal for principal in principals if principal.kind != "group"]
        self.evaluator = Evaluator(facts)
        self.trust = Trust(self.evaluator, self.principals)

    def ways(self, actions: Sequence[str], resources: Resources) -> Mapping[str, AccessPath]:
        """Return how each user and role can do one of the actions, by its name. Those that cannot are left out.

        Own policies are tried first, then changes to policies. The ways that are known by then spread to everybody who
        can take over such a principal, the certain ways before the uncertain ones.
        """

        def direct_way(principal: Principal) -> AccessPath:
            may = self.evaluator.may
            verdicts = {
                action: may(principal, action, resources(self.evaluator, principal, action)) for action in actions
            }
            best = max(verdicts.values())
            return AccessPath(
                verdict=best, actions=tuple(action for action in verdicts if verdicts[action].answer is best.answer)
            )

        ways = {principal.name: direct_way(principal) for principal in self._all}
        for actor in self._iam_writers:
            if ways[actor.name].verdict != YES:
                ways[actor.name] = _most_certain(
                    [ways[actor.name], *self._ways_by_policy_changes(actor, direct_way, tuple(actions))]
                )
        for is_certain in (True, False):
            newly_able = [
                principal
                for principal in self._all
                if ways[principal.name].verdict and (ways[principal.name].verdict == YES) == is_certain
            ]
            while newly_able:
                newly_able = self._spread(newly_able, ways)
        return {principal.name: ways[principal.name] for principal in self.principals if ways[principal.name].verdict}

    def dependent_role(self, role: Principal) -> Principal | None:
        """Return another role that may need to assume this role; None if there is none.

        A role cannot use MFA, so requiring MFA here would lock that role out. A role that the trust policy names comes
        first. If the trust policy admits the whole account, a role of a service or identity provider also counts, if
        its own policies allow assuming this one.
        """
        named_role = next((caller for caller in self.trust.named_principals(role) if caller.kind == "role"), None)
        return named_role or (self._assumed_by.get(role.name) if self.trust.admits_account(role) else None)

    @cached_property
    def _assumed_by(self) -> Mapping[str, Principal]:
        """By the name of a role, a role of a service or identity provider whose policies allow assuming it."""
        actors = (
            role
            for role in self.principals
            if trusted_principals(role, "Service") or trusted_principals(role, "Federated")
        )
        actor_by_pattern = {pattern: actor for actor in actors for pattern in granted_resource_patterns(actor, ASSUME)}
        targets = _PrincipalIndex(self.principals)
        return {role.name: actor for pattern, actor in actor_by_pattern.items() for role in targets.matching(pattern)}

    @cached_property
    def _iam_writers(self) -> Sequence[Principal]:
        """The users and roles that have a permission in IAM that is not only for reading."""
        reading = ("iam:get", "iam:list", "iam:generate", "iam:simulate")
        return [
            actor
            for actor in self.principals
            if any(
                statement.not_actions
                or "*" in statement.by_service
                or not all(name.startswith(reading) for name in statement.by_service["iam"])
                for statement in actor.statements_for_service("iam")
                if statement.allows
            )
        ]

    def _best_action(self, actor: Principal, actions: Iterable[str], *arns: str) -> tuple[IamDecision, str]:
        """Return the best verdict for any of these IAM actions on any of the ARNs, and the action that has it."""
        resources = [as_resource(actor) if arn == actor.arn else Resource(arn) for arn in arns]
        return max(
            ((self.evaluator.may(actor, action, resources), action) for action in actions), key=lambda pair: pair[0]
        )

    def _ways_by_policy_changes(
        self, actor: Principal, direct_way: Callable[[Principal], AccessPath], actions: tuple[str, ...]
    ) -> Iterator[AccessPath]:
        """Yield the ways in which the actor gets the actions by writing or removing policies.

        Each change is a method that returns the actor as it would be afterwards, with the verdict and the action for
        making that change. The changes build on each other: grant itself everything, remove its boundary, remove its
        denials. A grant is tried again at the end, because a removed denial may have blocked it.

        The first round makes only the changes that are certainly allowed, and the second also those that may be. A way
        is as certain as its least certain change, and its means is the first change's action. Last come the ways of
        giving a policy to another user or role and acting as it.

        Args:
            direct_way: Returns what a principal's own policies allow.
        """
        # With NO as the minimum, unknown verdicts pass too; a NO itself never does, because it is false.
        for min_verdict in (YES, NO):
            changed = actor
            verdict = YES
            means = ""
            for change in (self._with_grant, self._without_boundary, self._without_denials, self._with_grant):
                after, (allowed, action) = change(changed, min_verdict)
                if allowed and allowed >= min_verdict:
                    changed = after
                    verdict = min(verdict, allowed)
                    means = means or action
            if means and (way := direct_way(changed)).verdict:
                yield replace(way, verdict=min(verdict, way.verdict), means=means)
        for kind in ("User", "Role"):
            for action in (f"iam:Put{kind}Policy", f"iam:Attach{kind}Policy"):
                if grants(actor, action):
                    yield AccessPath(
                        verdict=self._can_empower_other(actor, kind, action), actions=actions, means=action
                    )

    def _with_grant(self, actor: Principal, _: IamDecision) -> tuple[Principal, tuple[IamDecision, str]]:
        """Return the actor with all permissions, and whether and how it can write such a policy for itself."""
        kind = actor.kind.title()
        customer_policies = [arn for arn in actor.attached if ":aws:policy/" not in arn]
        best = max(
            self._best_action(actor, (f"iam:Put{kind}Policy", f"iam:Attach{kind}Policy"), actor.arn),
            self._best_action(actor, ("iam:PutGroupPolicy", "iam:AttachGroupPolicy"), *actor.groups),
            self._best_action(actor, _NEW_POLICY_VERSION, *customer_policies),
        )
        return replace(actor, statements=(*actor.statements, ALLOW_EVERYTHING)), best

    def _without_boundary(self, actor: Principal, _: IamDecision) -> tuple[Principal, tuple[IamDecision, str]]:
        """Return the actor without its permissions boundary, and whether and how it can remove that boundary."""
        if not actor.boundary:
            return actor, (NO, "")
        actions = (f"iam:{verb}{actor.kind.title()}PermissionsBoundary" for verb in ("Delete", "Put"))
        best = max(self._best_action(actor, actions, actor.arn), self._can_remove_policy(actor, actor.boundary[0]))
        return replace(actor, boundary=None), best

    def _without_denials(self, actor: Principal, min_verdict: IamDecision) -> tuple[Principal, tuple[IamDecision, str]]:
        """Return the actor without the Deny statements that it can remove, and the least certain of these removals."""
        denials = {statement.source: statement for statement in actor.statements if not statement.allows}
        verdicts = {source: self._can_remove_policy(actor, denial) for source, denial in denials.items()}
        removed = {source: removal for source, removal in verdicts.items() if removal[0] and removal[0] >= min_verdict}
        remaining = tuple(
            statement for statement in actor.statements if statement.allows or statement.source not in removed
        )
        return replace(actor, statements=remaining), min(removed.values(), default=(NO, ""))

    def _can_remove_policy(self, actor: Principal, statement: PolicyStatement) -> tuple[IamDecision, str]:
        """Return whether the actor can get rid of the statement's policy, and by which action.

        The actor can leave the group that holds the policy, delete or overwrite an inline policy, write a new version
        of a customer managed policy, or detach any managed policy.
        """
        source = statement.source
        holder = actor.attached.get(source, source)
        kind = "Group" if holder in actor.groups else actor.kind.title()
        options = [self._best_action(actor, ("iam:RemoveUserFromGroup",), holder)] if kind == "Group" else []
        if ":policy/" not in source:
            options.append(self._best_action(actor, (f"iam:Delete{kind}Policy", f"iam:Put{kind}Policy"), holder))
        elif ":aws:policy/" not in source:
            options.append(self._best_action(actor, _NEW_POLICY_VERSION, source))
        if source in actor.attached:
            options.append(self._best_action(actor, (f"iam:Detach{kind}Policy",), holder))
        return max(options, default=(NO, ""))

    def _can_empower_other(self, actor: Principal, kind: str, action: str) -> IamDecision:
        """Return whether the actor can give a policy to a new or another user or role, and then act as it.

        For a new one, the actor must be able to create it and give it the policy, and for a user also to create its
        credentials. A new role needs nothing more, because the actor writes its trust policy.

        An existing one must have no permissions boundary, and the actor must be able to take it over: a user by
        creating credentials, and a role by assuming it, passing it or rewriting its trust policy.

        Args:
            kind: `User` or `Role`, as in the names of IAM's actions.
            action: The action that attaches or puts the policy.
        """
        may = self.evaluator.may
        best = NO
        for new_principal in self.evaluator.sample_resources(actor, action, f"{kind.lower()}/"):
            can_log_in = self._best_action(actor, _CREDENTIAL_ACTIONS, new_principal.arn)[0] if kind == "User" else YES
            best = max(
                best,
                min(may(actor, action, [new_principal]), may(actor, f"iam:Create{kind}", [new_principal]), can_log_in),
            )
        for means, (targets, can_take_over) in self._unbounded_takeovers.items():
            if best != YES and (means in _CREDENTIAL_ACTIONS) == (kind == "User") and means != _JOIN_GROUP:
                writes = (
                    min(can_take_over(actor, target), may(actor, action, [as_resource(target)]))
                    for target in self._candidates(actor, means, targets)
                    if target is not actor
                )
                best = max(best, next(filter(None, writes), NO))
        return best

    @cached_property
    def _unbounded_takeovers(
        self,
    ) -> Mapping[str, tuple[_PrincipalIndex, Callable[[Principal, Principal], IamDecision]]]:
        """The takeovers of users and roles without a permissions boundary, whose new policy nothing would limit."""
        return self._takeovers([principal for principal in self.principals if principal.boundary is None])

    def _takeovers(
        self, principals: Sequence[Principal]
    ) -> Mapping[str, tuple[_PrincipalIndex, Callable[[Principal, Principal], IamDecision]]]:
        """Return the takeovers of these principals, by the action that is their means.

        Each takeover has an index of its possible targets, and a function that says whether an actor can take over a
        target.
        """
        roles = [
            principal for principal in principals if principal.kind == "role" and not principal.is_identity_center_role
        ]
        users = _PrincipalIndex(principal for principal in principals if principal.kind == "user")
        return {
            ASSUME: (_PrincipalIndex(filter(self.trust.admits_account, roles)), self.trust.can_assume),
            _ROLE_PASSING: (
                _PrincipalIndex(role for role in roles if trusted_principals(role, "Service")),
                self._can_pass_role,
            ),
            _UPDATE_TRUST_POLICY: (_PrincipalIndex(roles), partial(self._may_on, _UPDATE_TRUST_POLICY)),
            _JOIN_GROUP: (
                _PrincipalIndex(principal for principal in principals if principal.kind == "group"),
                partial(self._may_on, _JOIN_GROUP),
            ),
            **{action: (users, partial(self._may_on, action)) for action in _CREDENTIAL_ACTIONS},
        }

    def _may_on(self, action: str, actor: Principal, target: Principal) -> IamDecision:
        return self.evaluator.may(actor, action, [as_resource(target)])

    def _can_pass_role(self, actor: Principal, role: Principal) -> IamDecision:
        """Return whether the actor can pass the role to a service, and make that service run its code."""
        best = NO
        for service in trusted_principals(role, "Service"):
            if any(grants(actor, action) for action in _RUNS_CODE.get(service.partition(".")[0], ())):
                runs = max(self._may_on_any_resource(actor, action) for action in _RUNS_CODE[service.partition(".")[0]])
                passed = Resource(role.arn, {**as_resource(role).keys, "iam:passedtoservice": service})
                best = max(best, min(runs, self.evaluator.may(actor, _ROLE_PASSING, [passed])))
        return best

    def _may_on_any_resource(self, actor: Principal, action: str) -> IamDecision:
        return self.evaluator.may(actor, action, self.evaluator.sample_resources(actor, action, ""))

    def _candidates(self, actor: Principal, means: str, targets: _PrincipalIndex) -> Iterator[Principal]:
        """Yield the targets that the actor's grants of the action `means` name."""
        resource_patterns = granted_resource_patterns(actor, means)
        if "*" in resource_patterns and not self._is_grant_usable(actor, means):
            return
        for pattern in resource_patterns:
            yield from targets.matching(pattern)

    def _is_grant_usable(self, actor: Principal, means: str) -> bool:
        """Return whether a grant for all resources can be used at all. This saves trying each of thousands of roles.

        Passing a role is useless without an action that makes a service run with it. Otherwise the means is tried on
        sample resources. A sample name without a path, which has no kind, is tried as a user, a group and a role.
        """
        if means == _ROLE_PASSING and not any(
            grants(actor, action) for actions in _RUNS_CODE.values() for action in actions
        ):
            return False
        sample_names = (
            resource.arn.split(":", 5)[-1] for resource in self.evaluator.sample_resources(actor, means, "")
        )
        names = (
            f"{kind}/{name}" if "/" not in name else name for name in sample_names for kind in ("user", "group", "role")
        )
        return bool(self.evaluator.may(actor, means, (Resource(self.evaluator.arn("iam", name)) for name in names)))

    def _spread(self, able: Sequence[Principal], ways: dict[str, AccessPath]) -> list[Principal]:
        """Record in `ways` who can take over one of the `able` principals; return those whose way has improved.

        The `able` principals can already do the actions. First come the callers that their trust policies name, and
        then the actors whose own policies allow a takeover. Anybody may be able to assume a role, but the other means
        need a permission to write in IAM, and only a user can join a group. For each actor and means, the search stops
        at the first target that works.
        """
        improved: dict[str, Principal] = {}

        def record_if_better(actor: Principal, means: str, target: Principal, step: IamDecision) -> bool:
            """Record the way through the target if it is better than the actor's; return whether it exists."""
            verdict = min(step, ways[target.name].verdict)
            if verdict.answer > ways[actor.name].verdict.answer:
                ways[actor.name] = replace(ways[target.name], verdict=verdict, means=means, through=target)
                improved[actor.name] = actor
            return bool(verdict)

        for role in able:
            for caller, verdict in self.trust.callers(role):
                record_if_better(caller, ASSUME, role, verdict)
        for means, (targets, can_take_over) in self._takeovers(able).items():
            for actor in self.principals if means == ASSUME else self._iam_writers:
                if ways[actor.name].verdict != YES and (means != _JOIN_GROUP or actor.kind == "user"):
                    for target in self._candidates(actor, means, targets):
                        if target is not actor and record_if_better(actor, means, target, can_take_over(actor, target)):
                            break
        return list(improved.values())


def _most_certain(ways: Iterable[AccessPath]) -> AccessPath:
    return max(ways, key=lambda way: way.verdict.answer)
