"""One context with its secrets, logins and tokens: what the services of every area are built on."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.secret import Secret, SecretCache, Source, SourceKind
from hsmctl.base.settings import Context, ContextKind, Settings, check_may_write

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.aws.ports import CallerIdentity
    from hsmctl.aws.session import Aws
    from hsmctl.base.ports import Clock
    from hsmctl.base.settings_entries import TokenEntry
    from hsmctl.change.plan_builder import PlanBuilder
    from hsmctl.change.ports import Journal
    from hsmctl.host.cli_hosts import ConsoleService
    from hsmctl.ports import Ports
    from hsmctl.token.ports import Login, Tokens
    from hsmctl.token.rules.replica import Replica

_LAB_LOOK_SECONDS = 0.05
_LOOK_SECONDS = 15.0
_LAB_LATE_SECONDS = 90.0
_LATE_SECONDS = 360.0
"""AWS accepts a request until five minutes after it was signed; one more minute for its listing."""


@dataclass
class Connection:
    """One context, opened as far as it is used."""

    settings: Settings
    ask: Callable[[str], Secret]
    """Prompts for a secret; each front end has its own way."""
    break_glass: str = ""
    """The operator's reason for changing a protected context in this run."""
    time_limit: float | None = None
    """Seconds that the command may take; a request to AWS takes no longer."""
    passwords: SecretCache = field(default_factory=SecretCache, repr=False)
    """The passwords that reading needs."""
    answers: SecretCache = field(default_factory=SecretCache, repr=False)
    """Secrets typed for a change; the UI forgets them when the change has ended."""

    @cached_property
    def ports(self) -> Ports:
        """The outside world."""
        from hsmctl.ports import Ports

        return Ports(self.settings, self.secret, self.time_limit)

    @property
    def context(self) -> Context:
        """The context in force."""
        return self.settings.context

    @cached_property
    def clock(self) -> Clock:
        """The machine's clock."""
        return self.ports.clock

    @cached_property
    def journal(self) -> Journal:
        """The append-only record of changes."""
        return self.ports.journal

    @cached_property
    def aws(self) -> Aws:
        """The AWS account of the context."""
        return self.ports.aws

    @property
    def identity(self) -> CallerIdentity:
        """The caller, checked against the account that the context pins."""
        return self.aws.identity(self.context.account_id)

    @property
    def look_seconds(self) -> float:
        """The pause between two looks at a change that takes its time."""
        return _LAB_LOOK_SECONDS if self.context.kind is ContextKind.LAB else _LOOK_SECONDS

    @property
    def late_seconds(self) -> float:
        """How long after a request without an answer its effect can still appear in AWS's listing."""
        return _LAB_LATE_SECONDS if self.context.kind is ContextKind.LAB else _LATE_SECONDS

    def drafts(self, noun: str = "cluster") -> PlanBuilder:
        """Makes plans whose steps the playbook of a noun runs."""
        from hsmctl.change.plan_builder import PlanBuilder

        return PlanBuilder(clock=self.clock, plane=self.aws.plane, identity=self.identity, noun=noun)

    @cached_property
    def console(self) -> ConsoleService:
        """Chooses the client host whose cloudhsm-cli is asked about a cluster."""
        from hsmctl.host.cli_hosts import ConsoleService

        return ConsoleService(consoles=self.ports.consoles)

    @cached_property
    def tokens(self) -> Tokens:
        """Opens tokens over every transport. On AWS the client hosts are asked first whether the user is locked."""
        clients = self.context.clients
        gate = self.ports.breaker.gate
        if self.context.kind is ContextKind.AWS and any(entry.host or entry.name == "local" for entry in clients):
            from hsmctl.host.login_check import LockedUserCheck

            gate = LockedUserCheck(lambda: self.console, gate, self.clock).gate
        return self.ports.tokens(gate)

    def replicas(self, cluster: Cluster) -> tuple[Replica, ...]:
        """Where the keys of a cluster can be asked: its HSMs in the lab, the context's tokens elsewhere.

        Raises:
            UsageError: the context names no token; SDK 5 cannot address one HSM of a real cluster.
        """
        from hsmctl.token.replicas import lab_replicas

        return lab_replicas(cluster) if self.context.kind is ContextKind.LAB else self.token_replicas()

    def token_replicas(self) -> tuple[Replica, ...]:
        """The context's PKCS#11 tokens.

        Raises:
            UsageError: the context names none.
        """
        from hsmctl.token.replicas import token_replicas

        return token_replicas(self.context)

    def tokens_by_name(self) -> dict[str, Replica]:
        """The context's tokens by their names and labels; empty where it names none."""
        if not self.context.tokens:
            return {}
        found = {replica.name: replica for replica in self.token_replicas()}
        return {**found, **{entry.label: found[entry.name] for entry in self.context.tokens if entry.label}}

    def token(self, name: str) -> Replica:
        """The context's token of this name.

        Raises:
            Conflict: there is none.
        """
        for replica in self.token_replicas():
            if replica.name == name:
                return replica
        raise Conflict(f"no token {name}", "the plan was made where there was one", "hsmctl config show")

    def login(self, replica: Replica) -> Login:
        """The crypto user of a replica, its password read from where the context says."""
        owner = self.login_entry(replica)
        source = owner.password or Source(SourceKind.PROMPT)
        return _login(owner.user, self.secret(source, f"password of {owner.user or replica.name}"))

    def login_entry(self, replica: Replica) -> Context | TokenEntry:
        """The settings that name the crypto user of a replica: its token's, else the context's."""
        return next((entry for entry in self.context.tokens if entry.name == replica.name), None) or self.context

    def checking_login(self) -> Login | None:
        """The crypto user that checks keys; None where the context does not name one with its password."""
        user, source = self.context.user, self.context.password
        return _login(user, self.secret(source, f"password of {user}")) if user and source else None

    def secret(self, source: Source, prompt: str = "password") -> Secret:
        """The secret from its source, read once in a run."""
        return self.passwords.of(source, prompt, self.ask)

    def asked(self, prompt: str) -> Secret:
        """A secret that is always typed, once for each change."""
        return self.answers.of(Source(SourceKind.PROMPT), prompt, self.ask)

    def check_may_write(self) -> str | None:
        """Refuse a change that the context forbids; else the reason given for changing a protected context, if any.

        Raises:
            Denied: no context is chosen, or it is read-only, or it is protected and no reason was given.
        """
        check_may_write(self.context, self.break_glass)
        return self.break_glass or None


def _login(user: str, password: Secret) -> Login:
    """The crypto user with its password.

    Raises:
        UsageError: the password is the whole PIN of PKCS#11, `user:password`, which would cost a login attempt.
    """
    from hsmctl.token.ports import Login

    if user and password.reveal().startswith(f"{user}:"):
        why = f"it begins with {user}: and was not used, because hsmctl adds the user name itself"
        raise UsageError(f"password of {user}", why, "write only the password")
    return Login(user, password)
