"""The entries of a context: its PKCS#11 tokens, client hosts, cluster sections and other AWS accounts.

Each class mirrors one table of the configuration file, and its fields are that table's keys. `values.py` validates the
tables and builds these objects.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path

from hsmctl.base.secret import Source


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenEntry:
    """A PKCS#11 token: one outside the cluster, or the cluster through its PKCS#11 library."""

    name: str
    module: str
    """Path of the PKCS#11 library."""
    label: str = ""
    serial: str = ""
    slot: int | None = None
    """The slot of the token, if the library has several tokens with the same label."""
    environment: Mapping[str, str] = field(default_factory=dict)
    """Environment variables that configure the library. The same library with other values counts as another token."""
    init_parameters: str = ""
    """Text that the library gets in C_Initialize, such as NSS's `configdir='sql:FOLDER'`."""
    host: str = ""
    """The client host that has the library; empty for this machine. hsmctl runs its agent, the program that loads the
    library, there."""
    cluster: str = ""
    """The CloudHSM cluster to which the library connects."""
    site: str = ""
    """Location, shown in tables."""
    user: str = ""
    password: Source | None = None

    def is_on(self, client: str) -> bool:
        """Return whether the library is on this client host. An entry without `host` is on `local`."""
        return client == (self.host or "local")


class CliMode(StrEnum):
    """How cloudhsm-cli is run on a client host."""

    AUTO = "auto"
    """Use its interactive mode if that starts, and otherwise run single commands."""
    INTERACTIVE = "interactive"
    SINGLE = "single"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientEntry:
    """A client host: how it is reached, its identity in AWS, and the paths of its CloudHSM client.

    The client `local` is this machine, so it has no `host` or `exec`.
    """

    name: str
    host: str = ""
    """Host name, address or SSH alias."""
    exec: tuple[str, ...] = ()
    """Instead of SSH, a command that runs a program on the host with its standard input and output."""
    user: str = ""
    port: int | None = None
    source: str = ""
    """Instance, interface, address or prefix in AWS; `net explain` needs it."""
    links: tuple[str, ...] = ()
    """The VPN connections and virtual interfaces that lead to a client on premises; empty if routes must tell."""
    cli: str = ""
    """Path of cloudhsm-cli on the host; empty for the default."""
    cli_mode: CliMode = CliMode.AUTO
    config_folder: str = ""
    """Folder of cloudhsm-cli.cfg and customerCA.crt on the host; empty for the default."""
    python: str = ""
    """The Python that runs the token agent on the host; empty to search for one."""
    sudo: bool = False
    """Whether changes of the CloudHSM client on the host are made with `sudo -n`, because the login is not root."""

    @property
    def remote(self) -> bool:
        """Whether the client is another machine on which hsmctl can run programs."""
        return bool(self.host or self.exec)

    @property
    def has_login(self) -> bool:
        """Whether hsmctl can run programs on the client: it is `remote`, or this machine."""
        return self.remote or self.name == "local"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterEntry:
    """The settings that override the context's for one cluster. Those left unset are inherited."""

    user: str = ""
    """The crypto user that reads and uses keys; `password` is the source of its password."""
    password: Source | None = None
    passwords: Mapping[str, Source] = field(default_factory=dict)
    """Where the passwords of admins and other users are kept, by user name in lower case."""
    admin_keys: Mapping[str, str] = field(default_factory=dict)
    """The key of each admin for MFA and approvals, as a path or a `pkcs11:` URI, by user name in lower case."""
    crypto_users: tuple[str, ...] | None = None
    """Further crypto users whose keys a sync check must list."""
    count_only_users: tuple[str, ...] = ()
    """The users whose keys are only compared by count, in addition to those that the context names."""
    retired_users: tuple[str, ...] = ()
    """The users who are meant to stay locked; their keys are compared by count."""
    customer_ca: Path | None = None
    """The file with the certificate of the CA that signed the cluster's certificate."""
    clients: tuple[str, ...] | None = None
    """Names of the context's client hosts, in the order in which they are asked."""
    count_only: bool | None = None
    """Whether comparing AWS's key counts is enough as the sync check, if the cluster has no client host."""
    min_hsms: int | None = None
    """The fewest HSMs that the cluster is meant to have; `min_azs` is the same for Availability Zones."""
    min_azs: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class AccountEntry:
    """How the network of another account is read: with a profile, or with a role there."""

    profile: str = ""
    role: str = ""
    """The role's name with its path, or its ARN; it is assumed with the context's credentials."""
    external_id: str = ""

    def role_arn(self, partition: str, account: str) -> str:
        """Return the ARN of the role in an account."""
        if self.role.startswith("arn:"):
            return self.role
        return f"arn:{partition}:iam::{account}:role/{self.role}"
