"""Evaluates trust policies: who can assume a role without MFA and from an outside network.

The security checks of the AWS account report a role with dangerous permissions only if stolen credentials can get into
it; `Trust.exposure_of` answers that.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from hsmctl.posture.rules.iam_access import (
    ANY,
    NO,
    YES,
    Evaluator,
    IamDecision,
    Possibility,
    Resource,
    caller_keys,
    decide,
    statements_covering,
    tag_keys,
)
from hsmctl.posture.rules.iam_conditions import CallerValue, Context, matches_wildcards
from hsmctl.posture.rules.identity import PolicyStatement, Principal

ASSUME = "sts:AssumeRole"
ALLOW_EVERYTHING = PolicyStatement(allows=True, actions=("*",))
"""A statement that allows every action on every resource."""
_ORGANIZATION_ROLES = re.compile(r"OrganizationAccountAccessRole|AWSControlTowerExecution|stacksets-exec-[0-9a-f]+")
"""The names of the roles through which AWS lets an organization manage its member accounts."""
_SESSION_KEYS: Context = dict.fromkeys(("sts:", "saml:", "aws:principalorgpaths"), CallerValue.FREELY)
"""The condition keys of a new session, such as the external id. Conditions on them are taken to stop nobody."""
_UNKNOWN_CALLER_KEYS: Context = dict.fromkeys(
    ("aws:principaltag/", "aws:principaltype", "aws:username", "aws:userid"), CallerValue.FREELY
)
"""The condition keys of a caller who is not known, and so may have any name and tags."""


def trusted_principals(role: Principal, kind: str) -> list[str]:
    """Return the principals of one kind (AWS, Service or Federated) in the Allow statements of a trust policy."""
    return [
        name
        for statement in role.trust
        if statement.allows
        for principal_kind, name in statement.trusted
        if principal_kind == kind
    ]


def account_of(name: str) -> str:
    """Return the account id in an ARN or account id; empty for `*`, and for the id of a deleted principal."""
    match = re.match(r"(?:arn:[^:]*:[^:]*::)?(\d{12})(?::|$)", name)
    if match:
        return match[1]
    return ""


def as_resource(principal: Principal) -> Resource:
    """Return a user or role as the resource of a request, with its tags."""
    return Resource(principal.arn, tag_keys("resource", principal.tags))


class Trust:
    """Answers who can assume the roles of one account."""

    def __init__(self, evaluator: Evaluator, principals: Sequence[Principal]) -> None:
        """Take the account's users and roles, which the trust policies may name."""
        self._evaluator = evaluator
        self._principals: Mapping[str, Principal] = {principal.name: principal for principal in principals}
        self._callers: dict[str, list[tuple[Principal, IamDecision]]] = {}
        self._principals_by_pattern: dict[str, list[Principal]] = {}

    def owner(self, role: Principal) -> str:
        """Return who manages the role instead of this account, in words; empty if the account manages it.

        IAM Identity Center manages the roles of its permission sets, named `AWSReservedSSO_<permission set>_<suffix>`.
        The organization manages a role that has one of AWS's names for that purpose and trusts exactly one principal
        account, which is not this one. The name alone is not enough, because anybody can give it to a role.
        """
        if role.is_identity_center_role:
            return f"IAM Identity Center (permission set {role.own_name.partition('_')[2].rpartition('_')[0]})"
        accounts = {account_of(name) for statement in role.trust if statement.allows for _, name in statement.trusted}
        if (
            _ORGANIZATION_ROLES.fullmatch(role.own_name)
            and len(accounts) == 1
            and accounts == self.other_trusted_accounts(role)
        ):
            return f"the organization (account {accounts.pop()})"
        return ""

    def other_trusted_accounts(self, role: Principal) -> set[str]:
        """Return the ids of the other accounts that the role trusts."""
        return {account_of(name) for name in trusted_principals(role, "AWS")} - {"", self._evaluator.account}

    def exposure_of(self, principal: Principal) -> IamDecision:
        """Return whether stolen credentials are enough to act as the principal, also through a chain of roles.

        The search goes backwards from the principal to the callers that its trust policy names, and on to theirs. A
        chain counts if its last member is exposed directly, and is as certain as its weakest link. It does not go
        through roles that somebody else manages (see `owner`).
        """
        best = NO
        visited = {(principal.name, Possibility.YES)}
        chains = [(principal, YES)]
        while chains and best != YES:
            last, chain_verdict = chains.pop()
            best = max(best, min(chain_verdict, self._direct_exposure(last)))
            for caller, verdict in self.callers(last):
                longer_verdict = min(chain_verdict, verdict)
                if (caller.name, longer_verdict.answer) not in visited and not self.owner(caller):
                    visited.add((caller.name, longer_verdict.answer))
                    chains.append((caller, longer_verdict))
        return best

    def callers(self, role: Principal) -> Sequence[tuple[Principal, IamDecision]]:
        """Return the users and roles that the trust policy names and that can assume the role, with verdicts."""
        if role.name not in self._callers:
            verdicts = ((caller, self.can_assume(caller, role)) for caller in self.named_principals(role))
            self._callers[role.name] = [(caller, verdict) for caller, verdict in verdicts if verdict]
        return self._callers[role.name]

    def named_principals(self, role: Principal) -> Iterator[Principal]:
        """Yield the users and roles that the trust policy names, as principal or in aws:PrincipalArn."""
        yield from filter(None, map(self._find_principal, trusted_principals(role, "AWS")))
        tests = (
            test for statement in role.trust for test in statement.conditions if test.key.lower() == "aws:principalarn"
        )
        for pattern in (value for test in tests for value in test.values):
            if pattern not in self._principals_by_pattern:
                candidates: Iterable[Principal] = self._principals.values()
                if "*" not in pattern and "?" not in pattern:
                    candidates = filter(None, [self._find_principal(pattern)])
                self._principals_by_pattern[pattern] = [
                    principal for principal in candidates if matches_wildcards(principal.arn, pattern)
                ]
            yield from self._principals_by_pattern[pattern]

    def can_assume(self, caller: Principal, role: Principal) -> IamDecision:
        """Return whether the caller can assume the role.

        There are two ways, and the better verdict counts. Either the trust policy admits the caller, if only by its
        account, and the caller's own policies allow the call. Or the trust policy names the caller directly; the
        caller's own policies then need not allow it, but must not deny it. That is tested on a copy of the caller with
        an added Allow for everything.
        """
        applicable = [
            statement for statement in statements_covering(role.trust, ASSUME) if self._includes(statement, caller.arn)
        ]
        direct = [
            statement for statement in applicable if not statement.allows or self._names_directly(statement, caller)
        ]
        context = {**self._evaluator.context, **_SESSION_KEYS, **caller_keys(caller)}
        # A boundary need not allow it either, but its Deny counts.
        boundary = None if caller.boundary is None else (*caller.boundary, ALLOW_EVERYTHING)
        unless_denied = replace(
            caller, statements=(*caller.statements_for_service("sts"), ALLOW_EVERYTHING), boundary=boundary
        )
        return max(
            min(decide([statements], role.arn, context), self._evaluator.may(principal, ASSUME, [as_resource(role)]))
            for statements, principal in ((applicable, caller), (direct, unless_denied))
        )

    def admits_account(self, role: Principal) -> IamDecision:
        """Return whether the role trusts this whole account, so that the callers' own policies decide."""
        return self._admits(role, self._evaluator.arn("iam", f"user/{ANY}"))

    def _direct_exposure(self, principal: Principal) -> IamDecision:
        """Return whether the principal can be used without going through a user or role that its trust names.

        That is always so for an IAM user, which has no trust policy, and for the role of a service, whose own
        credentials can be stolen.

        Any other role is exposed if its trust policy admits, without MFA and from an outside network, one of these: any
        user of this account, a token of an identity provider, anybody (`*`) or another account, or a named user that is
        not among the account's known users. An outside caller is assumed to meet conditions on its ARN and account,
        unless the conditions on the ARN name only this account.
        """
        if not principal.trust or trusted_principals(principal, "Service"):
            return YES
        verdicts = [
            self.admits_account(principal),
            *(self._admits_provider(principal, provider) for provider in trusted_principals(principal, "Federated")),
        ]
        for name in trusted_principals(principal, "AWS"):
            if name == "*" or account_of(name) in self.other_trusted_accounts(principal):
                stranger = dict.fromkeys(("aws:principalarn", "aws:principalaccount"), CallerValue.FREELY)
                verdicts.append(
                    self._admits(principal, name, {} if self._names_only_own_callers(principal) else stranger)
                )
            elif ":user/" in name and not self._find_principal(name):
                verdicts.append(self._admits(principal, name))
        return max(verdicts)

    def _names_only_own_callers(self, role: Principal) -> bool:
        """Return whether the trust policy has conditions on aws:PrincipalArn, and all name this account."""
        tests = (
            test for statement in role.trust for test in statement.conditions if test.key.lower() == "aws:principalarn"
        )
        return {account_of(value) for test in tests for value in test.values} == {self._evaluator.account}

    def _admits(self, role: Principal, arn: str, keys: Context | None = None) -> IamDecision:
        """Return whether the trust policy admits an unknown caller with this ARN and these further condition keys."""
        applicable = [
            statement for statement in statements_covering(role.trust, ASSUME) if self._includes(statement, arn)
        ]
        context = {
            **self._evaluator.context,
            **_SESSION_KEYS,
            **_UNKNOWN_CALLER_KEYS,
            "aws:principalarn": arn,
            **(keys or {}),
        }
        return decide([applicable], role.arn, context)

    def _admits_provider(self, role: Principal, provider: str) -> IamDecision:
        """Return whether a token of the identity provider is enough to assume the role.

        The statements that name the provider or `*` are evaluated for the provider's action, AssumeRoleWithSAML or
        AssumeRoleWithWebIdentity. If none covers that action, those that cover plain AssumeRole are used instead. The
        token is assumed to meet all conditions on its claims, such as `<provider>:sub`.

        For SAML the answer is at most unknown, because only the provider knows whether it demands MFA.
        """
        applicable = [
            statement for statement in role.trust if {("Federated", provider), ("AWS", "*")} & set(statement.trusted)
        ]
        name = provider.partition("-provider/")[2] or provider
        is_saml = ":saml-provider/" in provider
        action = "sts:AssumeRoleWithSAML" if is_saml else "sts:AssumeRoleWithWebIdentity"
        context = {**self._evaluator.context, **_SESSION_KEYS, f"{name.lower()}:": CallerValue.FREELY}
        verdict = decide(
            [statements_covering(applicable, action) or statements_covering(applicable, ASSUME)], role.arn, context
        )
        doubt = f"only the identity provider {name} knows whether MFA is required"
        if is_saml:
            return min(verdict, IamDecision(Possibility.UNKNOWN, doubt))
        return verdict

    def _find_principal(self, name: str) -> Principal | None:
        """Return the user or role of this account that has this ARN, or a session with this ARN; else None.

        Principals are stored by kind and name, without their IAM path. So both `…:role/team/deploy` and
        `…:assumed-role/deploy/session` find `role/deploy`.
        """
        if account_of(name) != self._evaluator.account:
            return None
        kind, *path = name.split(":", 5)[-1].split("/")
        return self._principals.get(f"role/{path[0]}" if kind == "assumed-role" else f"{kind}/{''.join(path[-1:])}")

    def _names_directly(self, statement: PolicyStatement, caller: Principal) -> bool:
        """Return whether the statement names the caller directly or with `*`, and not only by its account."""
        return any(
            name == "*" or self._find_principal(name) is caller for kind, name in statement.trusted if kind == "AWS"
        )

    def _includes(self, statement: PolicyStatement, arn: str) -> bool:
        """Return whether the statement applies to the caller with this ARN: by name, by its account, or with `*`."""
        account = account_of(arn)
        caller = self._find_principal(arn)
        return any(
            name in ("*", arn, account)
            or (name.endswith(":root") and account_of(name) == account)
            or (caller is not None and self._find_principal(name) is caller)
            for kind, name in statement.trusted
            if kind == "AWS"
        )
