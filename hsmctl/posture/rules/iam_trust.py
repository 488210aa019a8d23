"""Who can assume a role without MFA and from a foreign network, by its trust policy."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from hsmctl.posture.rules.iam_access import (
    ANY,
    NO,
    YES,
    Answer,
    Evaluator,
    Resource,
    Verdict,
    caller_keys,
    covering,
    decide,
    tag_keys,
)
from hsmctl.posture.rules.iam_conditions import Chosen, Context, like
from hsmctl.posture.rules.identity import PolicyStatement, Principal

ASSUME = "sts:AssumeRole"
EVERYTHING = PolicyStatement(allows=True, actions=("*",))
_OF_ORGANIZATION = re.compile(r"OrganizationAccountAccessRole|AWSControlTowerExecution|stacksets-exec-[0-9a-f]+")
"""The roles through which AWS lets an organization manage its member accounts."""
_SESSION: Context = dict.fromkeys(("sts:", "saml:", "aws:principalorgpaths"), Chosen.FREELY)
_SOMEBODY: Context = dict.fromkeys(
    ("aws:principaltag/", "aws:principaltype", "aws:username", "aws:userid"), Chosen.FREELY
)


def trusted(role: Principal, kind: str) -> list[str]:
    """The principals of a kind (AWS, Service, Federated) that the role's trust policy allows something."""
    return [name for each in role.trust if each.allows for its_kind, name in each.trusted if its_kind == kind]


def account_of(name: str) -> str:
    """The account of an ARN or account id; empty for `*`, and for the id that IAM shows of a deleted principal."""
    found = re.match(r"(?:arn:[^:]*:[^:]*::)?(\d{12})(?::|$)", name)
    if found:
        return found[1]
    return ""


def as_resource(principal: Principal) -> Resource:
    """The user or role as what a request is about."""
    return Resource(principal.arn, tag_keys("resource", principal.tags))


class Trust:
    """The trust policies of an account."""

    def __init__(self, evaluator: Evaluator, principals: Sequence[Principal]) -> None:
        """Know the users and roles that trust policies can name."""
        self._evaluator = evaluator
        self._principals: Mapping[str, Principal] = {each.name: each for each in principals}
        self._callers: dict[str, list[tuple[Principal, Verdict]]] = {}
        self._like: dict[str, list[Principal]] = {}

    def owner(self, role: Principal) -> str:
        """Who decides about the role instead of this account; empty if nobody does."""
        if role.of_identity_center:
            return f"IAM Identity Center (permission set {role.own_name.partition('_')[2].rpartition('_')[0]})"
        accounts = {account_of(name) for each in role.trust if each.allows for _, name in each.trusted}
        if _OF_ORGANIZATION.fullmatch(role.own_name) and len(accounts) == 1 and accounts == self.others(role):
            return f"the organization (account {accounts.pop()})"
        return ""

    def others(self, role: Principal) -> set[str]:
        """The other accounts that the role trusts."""
        return {account_of(name) for name in trusted(role, "AWS")} - {"", self._evaluator.account}

    def exposed(self, principal: Principal) -> Verdict:
        """Whether stolen credentials are enough to act as the principal, also through a chain of roles."""
        found = NO
        seen = {(principal.name, Answer.YES)}
        chains = [(principal, YES)]
        while chains and found != YES:
            last, chain = chains.pop()
            found = max(found, min(chain, self._from_outside(last)))
            for caller, verdict in self.callers(last):
                longer = min(chain, verdict)
                if (caller.name, longer.answer) not in seen and not self.owner(caller):
                    seen.add((caller.name, longer.answer))
                    chains.append((caller, longer))
        return found

    def callers(self, role: Principal) -> Sequence[tuple[Principal, Verdict]]:
        """The users and roles that the trust policy singles out, and that can assume the role."""
        if role.name not in self._callers:
            found = ((each, self.assumes(each, role)) for each in self.named(role))
            self._callers[role.name] = [(each, verdict) for each, verdict in found if verdict]
        return self._callers[role.name]

    def named(self, role: Principal) -> Iterator[Principal]:
        """The users and roles that the trust policy names as principal or in a condition."""
        yield from filter(None, map(self._known, trusted(role, "AWS")))
        tests = (test for each in role.trust for test in each.conditions if test.key.lower() == "aws:principalarn")
        for pattern in (value for test in tests for value in test.values):
            if pattern not in self._like:
                known = self._principals.values() if {"*", "?"} & set(pattern) else filter(None, [self._known(pattern)])
                self._like[pattern] = [each for each in known if like(each.arn, pattern)]
            yield from self._like[pattern]

    def assumes(self, caller: Principal, role: Principal) -> Verdict:
        """Whether the caller can assume the role; one that the trust policy names needs no grant of its own."""
        about = [each for each in covering(role.trust, ASSUME) if self._includes(each, caller.arn)]
        direct = [each for each in about if not each.allows or self._names(each, caller)]
        context = {**self._evaluator.context, **_SESSION, **caller_keys(caller)}
        # A boundary need not allow it either, but its Deny counts.
        boundary = None if caller.boundary is None else (*caller.boundary, EVERYTHING)
        unless_denied = replace(caller, statements=(*caller.about("sts"), EVERYTHING), boundary=boundary)
        return max(
            min(decide([statements], role.arn, context), self._evaluator.may(who, ASSUME, [as_resource(role)]))
            for statements, who in ((about, caller), (direct, unless_denied))
        )

    def admits_account(self, role: Principal) -> Verdict:
        """Whether the trust policy leaves it to the policies of this account who can assume the role."""
        return self._admits(role, self._evaluator.arn("iam", f"user/{ANY}"))

    def _from_outside(self, principal: Principal) -> Verdict:
        """Whether somebody whom this account's trust policies do not single out can have its credentials."""
        if not principal.trust or trusted(principal, "Service"):
            return YES
        found = [
            self.admits_account(principal),
            *(self._federates(principal, each) for each in trusted(principal, "Federated")),
        ]
        for name in trusted(principal, "AWS"):
            if name == "*" or account_of(name) in self.others(principal):
                stranger = dict.fromkeys(("aws:principalarn", "aws:principalaccount"), Chosen.FREELY)
                found.append(self._admits(principal, name, {} if self._own_callers_only(principal) else stranger))
            elif ":user/" in name and not self._known(name):
                found.append(self._admits(principal, name))
        return max(found)

    def _own_callers_only(self, role: Principal) -> bool:
        """Whether conditions name callers, and all of them in this account."""
        tests = (test for each in role.trust for test in each.conditions if test.key.lower() == "aws:principalarn")
        return {account_of(value) for test in tests for value in test.values} == {self._evaluator.account}

    def _admits(self, role: Principal, arn: str, keys: Context | None = None) -> Verdict:
        about = [each for each in covering(role.trust, ASSUME) if self._includes(each, arn)]
        context = {**self._evaluator.context, **_SESSION, **_SOMEBODY, "aws:principalarn": arn, **(keys or {})}
        return decide([about], role.arn, context)

    def _federates(self, role: Principal, provider: str) -> Verdict:
        """Whether a token of the provider is enough. Only a SAML provider itself knows whether it demands MFA."""
        about = [each for each in role.trust if {("Federated", provider), ("AWS", "*")} & set(each.trusted)]
        name = provider.partition("-provider/")[2] or provider
        is_saml = ":saml-provider/" in provider
        action = "sts:AssumeRoleWithSAML" if is_saml else "sts:AssumeRoleWithWebIdentity"
        context = {**self._evaluator.context, **_SESSION, f"{name.lower()}:": Chosen.FREELY}
        found = decide([covering(about, action) or covering(about, ASSUME)], role.arn, context)
        doubt = f"only the identity provider {name} knows whether MFA is required"
        if is_saml:
            return min(found, Verdict(Answer.UNKNOWN, doubt))
        return found

    def _known(self, name: str) -> Principal | None:
        """The user or role of this account with this ARN, or with a session of this ARN."""
        if account_of(name) != self._evaluator.account:
            return None
        kind, *path = name.split(":", 5)[-1].split("/")
        return self._principals.get(f"role/{path[0]}" if kind == "assumed-role" else f"{kind}/{''.join(path[-1:])}")

    def _names(self, statement: PolicyStatement, caller: Principal) -> bool:
        return any(name == "*" or self._known(name) is caller for kind, name in statement.trusted if kind == "AWS")

    def _includes(self, statement: PolicyStatement, arn: str) -> bool:
        """Whether the statement is about the caller: by name, by its account, or as one of all."""
        account = account_of(arn)
        caller = self._known(arn)
        return any(
            name in ("*", arn, account)
            or (name.endswith(":root") and account_of(name) == account)
            or (caller is not None and self._known(name) is caller)
            for kind, name in statement.trusted
            if kind == "AWS"
        )
