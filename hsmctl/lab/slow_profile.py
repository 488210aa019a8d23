"""The delays that `lab up --slow` adds to the emulator, so that it feels like a slow but healthy AWS account.

All delays are estimates; none was measured on AWS. They are multiplied by a factor, which is stored beside the emulated
AWS and in the installation of each client host. The programs there read it when they start or get a request, so it can
change while the lab runs.

The "tunnel" stands in for SSH through Session Manager.
"""

import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from hsmctl.lab.folder import write_private

CREDENTIAL_HELPER_SECONDS = 2.0
TUNNEL_START_SECONDS = 5.0
TUNNEL_ROUND_TRIP_SECONDS = 0.15
TUNNEL_BYTES_PER_SECOND = 700_000
CLIENT_START_SECONDS = 2.0
"""The time that cloudhsm-cli takes to start, and the time of C_Initialize."""
LOGIN_SECONDS = 2.0
_AWS_CALL_SECONDS = 0.5
_LOG_PAGE_SECONDS = 1.0
_COMMAND_SECONDS = 0.2
"""The time of any cloudhsm-cli command other than login, and of C_FindObjects."""
_HSM_REQUEST_SECONDS = 0.008
"""The time of C_GetAttributeValue, and the time per key of `key list` without `--verbose`."""
_VERBOSE_KEY_SECONDS = 0.015
_LISTING_SESSIONS = 4
"""The number of sessions in which the agent reads keys in parallel when it lists all keys."""
_SEARCHES_PER_REQUEST = {
    **dict.fromkeys(("inventory", "prove", "find", "read", "change", "destroy"), 1),
    **dict.fromkeys(("use", "verify", "mac-begin", "unwrap", "derive"), 1),
    "wrap": 2,
}
"""How often each kind of agent request calls C_FindObjects."""
_FILE = "slow-factor"


@dataclass(frozen=True, slots=True)
class SlowProfile:
    """The factor by which every delay is multiplied. With 0, nothing waits."""

    factor: float = 0.0

    @classmethod
    def read(cls, folder: Path) -> Self:
        """Read the factor that is stored in a folder."""
        try:
            return cls(float((folder / _FILE).read_text()))
        except FileNotFoundError:
            return cls()

    def write(self, folder: Path) -> None:
        """Store the factor in a folder."""
        write_private(folder / _FILE, f"{self.factor}\n".encode())

    def wait(self, seconds: float, *, since: float | None = None) -> None:
        """Wait for a delay of the profile.

        Args:
            seconds: the delay at factor 1.
            since: when the step began, on the monotonic clock. The emulation's own work counts as part of the delay.
        """
        remaining = seconds * self.factor
        if since is not None:
            remaining -= time.monotonic() - since
        if remaining > 0:
            time.sleep(remaining)


def aws_call_seconds(operation: str) -> float:
    """Return the time of a request to AWS."""
    if operation == "FilterLogEvents":
        return _LOG_PAGE_SECONDS
    return _AWS_CALL_SECONDS


def cli_command_seconds(command: str, answer: Any, *, verbose: bool) -> float:  # noqa: ANN401 - JSON
    """Return the time of a command of cloudhsm-cli, without its login. `answer` is its data, or None if it failed."""
    if command == "login":
        return 0.0
    if command != "key list" or answer is None:
        return _COMMAND_SECONDS
    seconds_per_key = _VERBOSE_KEY_SECONDS if verbose else _HSM_REQUEST_SECONDS
    return _COMMAND_SECONDS + seconds_per_key * len(answer["matched_keys"])


def library_call_seconds(operation: str) -> float:
    """Return the time that the library needs for a request of the agent, without reading the keys of its replies."""
    if operation == "hello":
        return CLIENT_START_SECONDS
    if operation == "login":
        return LOGIN_SECONDS
    return _HSM_REQUEST_SECONDS + _COMMAND_SECONDS * _SEARCHES_PER_REQUEST.get(operation, 0)


def library_reply_seconds(operation: str, reply: Mapping[str, Any]) -> float:
    """Return the time that the library needs to read the keys of one reply."""
    sessions = _LISTING_SESSIONS if operation == "inventory" else 1
    return _HSM_REQUEST_SECONDS * len(reply.get("keys", ())) / sessions
