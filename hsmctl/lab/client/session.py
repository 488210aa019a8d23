"""The state of one run of the lab's emulated cloudhsm-cli: its connections, logins and files.

Every command handler gets the `ToolSession`. In single-command mode, credentials come from CLOUDHSM_ROLE and
CLOUDHSM_PIN, and connections end with the command. An interactive session keeps its connections, and so its logins and
quorum tokens (user guide, cloudhsm_cli-modes). Where AWS does not document the real tool's behavior, the file
`lab.json` selects one of several variants.
"""

import base64
import json
import logging
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

from hsmctl.lab.client.answer import CommandError, SetupError
from hsmctl.lab.client.command_parser import ParsedCommand
from hsmctl.lab.client.configuration_file import Installation, read, select_cluster
from hsmctl.lab.client.connection import HsmConnection
from hsmctl.lab.client.hsm_connections import Challenge, ClusterConnections, Dial, ToolCredentials
from hsmctl.lab.client.prompt import CliPrompter
from hsmctl.lab.client.release import NEWEST, Release

CONNECT_SECONDS = 5.0
AVAILABILITY_SECONDS = 2.0

_log = logging.getLogger(__name__)


@dataclass(kw_only=True)
class ToolSession:
    """One run of the tool."""

    installation: Installation
    environ: Mapping[str, str]
    prompt: CliPrompter
    cluster_id: str = ""
    """The cluster id with which an interactive session was started."""
    interactive: bool = False
    dial: Dial = HsmConnection
    logins: int = 0
    """How many logins were tried."""
    _connected: dict[str, ClusterConnections] = field(default_factory=dict)
    _who: dict[str, ToolCredentials] = field(default_factory=dict)
    """The credentials of the current logins, by cluster id."""

    def cluster(self, parsed: ParsedCommand) -> ClusterConnections:
        """Connect to the cluster that a command names.

        Raises:
            SetupError: it is not configured, or none of its HSMs can be reached.
        """
        return self.connect(parsed.text("cluster-id"))

    def connect(self, cluster_id: str) -> ClusterConnections:
        """Connect to the cluster with this id or, without an id, to the only configured one.

        Earlier connections are reused, unless all of them were lost. If some HSMs of the cluster could not be reached
        (`missing`), `members_missing` decides what happens. The setting `fixed_configuration` makes the tool ignore
        CLOUDHSM_CONFIG_FILENAME.

        Raises SetupError if the cluster is not configured, or none of its HSMs can be reached.
        """
        # The libraries of SDK 5 read this variable; for cloudhsm-cli that is UNCONFIRMED.
        file = self.environ.get("CLOUDHSM_CONFIG_FILENAME") or self.installation.configuration("cli")
        if self._settings.get("fixed_configuration"):
            file = self.installation.configuration("cli")
        cluster_entry = select_cluster(read(Path(file)), cluster_id or self.cluster_id)
        name = cluster_entry.cluster_id or ""
        if name in self._connected and not self._connected[name].hsms:
            self.forget(name)
        if name not in self._connected:
            self._connected[name] = ClusterConnections(cluster_entry, self.dial, CONNECT_SECONDS)
            _log.info("Connected to %d HSMs", len(self._connected[name].hsms))
        if self._connected[name].missing and self.members_missing == "fail":
            raise SetupError("Failed to connect to all HSMs of the cluster")
        if self._connected[name].missing and self.members_missing == "hang":
            threading.Event().wait()
        return self._connected[name]

    def connect_logged_in(self, parsed: ParsedCommand) -> ClusterConnections:
        """Connect to the cluster that a command names and log in with the credentials in the environment.

        An interactive session uses its own login instead.

        Raises:
            SetupError: none of its HSMs can be reached.
            CommandError: the login is refused.
        """
        return self.log_in_from_environment(parsed.text("cluster-id"), "")

    def log_in_from_environment(self, cluster_id: str, prefix: str) -> ClusterConnections:
        """Connect to a cluster and log in with the environment variables that have this prefix.

        Raises:
            SetupError: none of its HSMs can be reached, or the variables are not valid.
            CommandError: the login is refused.
        """
        cluster = self.connect(cluster_id)
        if (
            not self.interactive
            and self.login_of(cluster) is None
            and (credentials := self._credentials_from_environment(prefix))
        ):
            self.log_in(cluster, credentials)
        return cluster

    def log_in(self, cluster: ClusterConnections, credentials: ToolCredentials) -> None:
        """Log in to a cluster."""
        if self.login_of(cluster):
            raise CommandError("A user is already logged in. Please logout first")
        self.logins += 1
        cluster.login(credentials)
        self._who[cluster.cluster.cluster_id or ""] = credentials

    def log_out(self, cluster: ClusterConnections) -> None:
        """Log out."""
        cluster.logout()
        self._who.pop(cluster.cluster.cluster_id or "", None)

    def login_of(self, cluster: ClusterConnections) -> ToolCredentials | None:
        """Return the credentials of the current login, or None."""
        return self._who.get(cluster.cluster.cluster_id or "")

    def forget(self, name: str) -> None:
        """Close the connections to a cluster; the next command connects again."""
        self._connected.pop(name).close()
        self._who.pop(name, None)

    def close(self) -> None:
        """Close all connections."""
        for name in tuple(self._connected):
            self.forget(name)

    def approval(self, parsed: ParsedCommand, option: str = "approval") -> dict[str, object]:
        """Return the signed quorum token in an option's file, as the HSMs' argument of that name; empty without it.

        Raises:
            CommandError: the file cannot be read.
        """
        if not parsed.has_option(option):
            return {}
        token_document = self.read_json(parsed.text(option))
        approval = {"data": token_document.get("approval_data"), "signatures": token_document.get("signatures")}
        return {option: approval}

    def read_json(self, path: str) -> dict[str, Any]:
        """Read a JSON object from a file."""
        try:
            document = json.loads(self.read_file(path))
        except ValueError as error:
            raise CommandError(f"Failed to parse token file {path}: {error}") from error
        if not isinstance(document, dict):
            raise CommandError(f"Failed to parse token file {path}")
        return document

    def read_file(self, path: str) -> bytes:
        """Read a file."""
        try:
            return Path(path).read_bytes()
        except OSError as error:
            raise CommandError(f"Failed to read file {path}: {error.strerror}") from error

    def write_file(self, path: str, data: bytes) -> None:
        """Write a file."""
        try:
            Path(path).write_bytes(data)
        except OSError as error:
            raise CommandError(f"Failed to write file {path}: {error.strerror}") from error

    @property
    def availability_seconds(self) -> float:
        """Return the waiting time of a failed key availability check; the real client needs 87 s, the lab less."""
        return float(self._settings.get("availability_seconds", AVAILABILITY_SECONDS))

    @property
    def strict_list(self) -> str:
        """Whether `key list` fails for a key that only one of several HSMs has (UNCONFIRMED).

        Empty means that it does not. With `named` the error names the key, and with `unnamed` it does not.
        """
        return str(self._settings.get("strict_list", ""))

    @property
    def members_missing(self) -> str:
        """Return what the tool does if it cannot reach every HSM, which AWS does not document.

        By default it works with the others. With `fail` it does not start, with `hang` it waits without end, and with
        `list` it shows the missing ones in hsm-info too.
        """
        return str(self._settings.get("members_missing", ""))

    @property
    def terminal_wait(self) -> str:
        """Return how the interactive mode waits for the terminal (UNCONFIRMED); empty if it does not.

        With `gives-up` and `waits` it asks for the cursor's position, and with `silent` it prints nothing.
        """
        return str(self._settings.get("interactive", ""))

    @property
    def largest_page(self) -> int:
        """The largest `--max-items` that `key list` accepts, which AWS does not document; 0 for no limit."""
        return int(self._settings.get("largest_page", 0))

    @property
    def release(self) -> Release:
        """Return the release of the Client SDK whose answers the tool gives."""
        return tuple(map(int, str(self._settings.get("version", NEWEST)).split(".")))

    @cached_property
    def _settings(self) -> Mapping[str, Any]:
        """Return the settings of the emulation, in `lab.json` beside the tool's own configuration."""
        path = self.installation.etc / "lab.json"
        settings: dict[str, Any] = json.loads(path.read_text()) if path.exists() else {}
        return settings

    def _credentials_from_environment(self, prefix: str) -> ToolCredentials | None:
        role, pin = (self.environ.get(f"{prefix}CLOUDHSM_{name}") for name in ("ROLE", "PIN"))
        if not (role and pin):
            return None
        username, colon, password = pin.partition(":")
        if not colon or role not in ("admin", "crypto-user"):
            raise SetupError(f"{prefix}CLOUDHSM_PIN must be <username>:<password> and {prefix}CLOUDHSM_ROLE a role")
        return ToolCredentials(username, role, password)


def token_file(challenges: Sequence[Challenge], *, with_data: bool = False) -> bytes:
    """Return a token file with challenges to sign (user guide, reference-mfa-cloudhsm-cli).

    The file for a registration also has the data of which each challenge is the digest.
    """
    tokens = [
        {**({"approval_data": challenge.data} if with_data else {}), "unsigned": challenge.number, "signed": ""}
        for challenge in challenges
    ]
    return json.dumps({"version": "2.0", "tokens": tokens}, indent=2).encode()


def approval_data(challenges: list[str]) -> bytes:
    """Return the approval data of a quorum token: the random values of all HSMs, concatenated."""
    return b"".join(map(base64.b64decode, challenges))
