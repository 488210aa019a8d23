"""The settings of hsmctl, as frozen dataclasses.

`loader.py` reads the configuration file into these classes, and `editor.py` changes it.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from decimal import Decimal
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING

from hsmctl.base.conveniences import LAB_CONVENIENCES, ORDINARY, Conveniences
from hsmctl.base.errors import Denied
from hsmctl.base.settings.hints import config_set

if TYPE_CHECKING:
    from hsmctl.base.secret import Source
    from hsmctl.base.settings.entries import AccountEntry, ClientEntry, ClusterEntry, TokenEntry
    from hsmctl.base.state_url import StateUrl
    from hsmctl.base.waiver import Waiver

EVERY_ACCOUNT = "*"
"""The key in `Context.accounts` for all accounts without an entry of their own."""


class ContextKind(StrEnum):
    """Whether a context, or the endpoint that answers it, is AWS or the lab."""

    AWS = "aws"
    LAB = "lab"


@dataclass(frozen=True, slots=True, kw_only=True)
class Context:
    """The settings of one environment."""

    name: str = ""
    kind: ContextKind = ContextKind.AWS
    emulator: bool = False
    """Whether the endpoint of an ordinary context is a lab on this machine."""
    closed_groups: bool = False
    """Whether the lab was created with --closed-groups; only the lab's own context has it. A new cluster's security
    group then admits nobody, as in AWS."""
    workload: bool = False
    """Whether the lab was created with --workload; only the lab's own context has it. The lab then runs applications
    that create, use and delete keys."""
    profile: str | None = None
    region: str | None = None
    endpoint_url: str | None = None
    account_id: str | None = None
    accounts: Mapping[str, AccountEntry] = field(default_factory=dict)
    """How the networks of other accounts are read, by account ID."""
    access_key_id: str | None = None
    """Access key of the lab; credentials for AWS come from the credential chain of the AWS SDK."""
    secret_access_key: Source | None = None
    clusters: tuple[str, ...] = ()
    """The ids of the clusters to which the context is limited; empty for no limit."""
    user: str = ""
    """The crypto user that reads and uses keys."""
    password: Source | None = None
    passwords: Mapping[str, Source] = field(default_factory=dict)
    """Where the passwords of admins and other users are kept, by user name in lower case."""
    admin_keys: Mapping[str, str] = field(default_factory=dict)
    """The key of each admin for MFA and approvals, as a path or a `pkcs11:` URI, by user name in lower case."""
    crypto_users: tuple[str, ...] = ()
    """Further crypto users whose keys a sync check must list; a password that `passwords` lacks is asked for."""
    count_only_users: tuple[str, ...] = ()
    """The crypto users whose keys need not be listed; they are then compared by count."""
    retired_users: tuple[str, ...] = ()
    """The users who are meant to stay locked, whose keys are compared by count; only a cluster's section sets it."""
    customer_ca: Path | None = None
    hardware_roots: tuple[Path, ...] = ()
    """PEM files of the AWS root and the manufacturer root certificates, which verify the certificates of HSMs."""
    subnets: Mapping[str, str] = field(default_factory=dict)
    """The subnet for new clusters in each Availability Zone."""
    tokens: tuple[TokenEntry, ...] = ()
    clients: tuple[ClientEntry, ...] = ()
    cluster: Mapping[str, ClusterEntry] = field(default_factory=dict)
    """The sections that override settings for single clusters, by cluster id or Name tag. `Connection.context_of`
    applies them."""
    count_only: bool = False
    """Whether comparing AWS's key counts is enough as the sync check of a cluster that has no client host. Only a
    cluster's section sets it."""
    min_hsms: int | None = None
    """The fewest HSMs that a cluster is meant to have. Like `min_azs`, only its own section can set it."""
    min_azs: int | None = None
    ssh_config: Path | None = None
    """SSH configuration to use instead of that of the user and the system."""
    deep_allow: tuple[str, ...] = ()
    """Label patterns, with `*` and `?`, of the keys that a deep sync check may use in test operations. The lab allows
    all keys."""
    canary: bool = False
    """Whether `sync canary` may create and delete its own keys."""
    state: StateUrl | None = None
    """Where a team shares journal, locks, holds and checks; None keeps them on this machine."""
    managed_by: str = ""
    """The tool that manages the clusters, such as terraform; plans then warn of drift."""
    update_clients: bool | None = None
    """Whether changes of HSMs update the client hosts; None updates only those that would lose their last address."""
    protect: bool = False
    """Whether changes are refused unless --break-glass gives a reason."""
    read_only: bool = False
    price_per_hour: Decimal | None = None
    """Price in USD per HSM and hour."""
    waivers: tuple[Waiver, ...] = ()
    """Findings of the posture check that are accepted."""

    @property
    def environment(self) -> ContextKind:
        """What answers the context's requests, AWS or a lab. All output is marked with it."""
        if self.emulator:
            return ContextKind.LAB
        return self.kind

    @property
    def conveniences(self) -> Conveniences:
        """The timings and shortcuts in force, such as how often to poll; no setting changes them.

        Only the lab's own context differs from AWS's values (`ORDINARY`): it polls faster, and assumes that replication
        and key counts are immediate. Two options of the lab take part of that back.

        With `closed_groups`, a new cluster's security group does not admit the client hosts from the start
        (`joins_groups`). With `workload`, AWS's values apply to the period over which key counts are compared
        (`counts_span`), to their delay (`late_counts`), and to the time that a new key may take to reach every HSM
        (`replication_grace`).
        """
        if self.kind is ContextKind.AWS:
            return ORDINARY
        conveniences = LAB_CONVENIENCES
        if self.closed_groups:
            conveniences = replace(conveniences, joins_groups=False)
        if self.workload:  # replication takes time, and key counts can be late
            conveniences = replace(
                conveniences,
                counts_span=ORDINARY.counts_span,
                late_counts=True,
                replication_grace=ORDINARY.replication_grace,
            )
        return conveniences

    def access_to(self, account: str) -> AccountEntry | None:
        """Return the profile or role for reading another account's network.

        Returns None if the context names none, or if `account` is not an account ID.
        """
        if not account.isdecimal():  # AWS names itself as the owner of some objects
            return None
        return self.accounts.get(account) or self.accounts.get(EVERY_ACCOUNT)

    @property
    def checked_users(self) -> tuple[str, ...]:
        """The crypto users whose keys a sync check lists.

        The first is empty if `user` is not set, or is in `count_only_users` and has no password.
        """
        name = self.user.lower()
        has_source = self.password is not None or name in self.passwords
        is_only_counted = not has_source and name in map(str.lower, self.count_only_users)
        return "" if is_only_counted else self.user, *self.crypto_users

    @property
    def known_users(self) -> tuple[str, ...]:
        """The users who have an entry under `passwords` or `admin_keys`."""
        return *self.passwords, *self.admin_keys

    @property
    def excused_users(self) -> tuple[str, ...]:
        """The crypto users whose keys may just be counted, and those that are meant to stay locked."""
        return *self.count_only_users, *self.retired_users

    def password_source(self, user: str) -> Source | None:
        """Return where a command that makes changes finds a user's password, or None.

        That is the user's entry in `passwords`. For the context's own crypto user it may also be `password`, if a new
        password can be saved there.
        """
        name = user.lower()
        if name in self.passwords:
            return self.passwords[name]
        if name == self.user.lower() and self.password and self.password.is_writable:
            return self.password
        return None


@dataclass(frozen=True, slots=True, kw_only=True)
class Ui:
    """Settings of the terminal UI, for all contexts."""

    theme: str = ""
    """The theme; empty for the last one that was chosen."""
    keys: Mapping[str, str] = field(default_factory=dict)
    """Comma-separated keys by the name of the command that they run, instead of its default keys."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The settings of one run."""

    context: Context
    state_folder: Path
    lab_home: Path


@dataclass(frozen=True, slots=True, kw_only=True)
class Flags:
    """The command-line options that override other settings. An option that was not given is None."""

    context: str | None = None
    lab: bool = False
    profile: str | None = None
    region: str | None = None
    endpoint_url: str | None = None


CHOOSE_CONTEXT = "choose one with --context NAME or --lab"


def check_may_write(context: Context, break_glass: str = "") -> None:
    """Raise Denied if no context is selected, or the context is read-only or protected.

    Args:
        break_glass: The reason given with --break-glass, which allows a change in a protected context.
    """
    name = f"context {context.name}"
    if not context.name:
        raise Denied("no context selected", "changes need a context", CHOOSE_CONTEXT)
    if context.read_only:
        allow = config_set({"read_only": "false"}, context=context.name)
        fix = "choose another context with --context NAME, or allow changes in this one: " + allow
        raise Denied(name, "the context is read-only", fix)
    if context.protect and not break_glass:
        raise Denied(name, "the context is protected", "to change it anyway: --break-glass REASON")
