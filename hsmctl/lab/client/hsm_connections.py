"""Connects the lab's emulated client to all HSMs of a cluster, and sends requests to them.

The handlers of the emulated cloudhsm-cli use `ClusterConnections` to read from every HSM or to change each in turn. As
on AWS, an HSM that is not connected misses a change, which is not repeated later (user guide, cluster synchronization:
users and policies). "Coverage" says whether all connected HSMs have an item. One configured HSM is enough: the client
learns the others from it (user guide, application integration).
"""

import random
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import IPv6Address
from typing import Any, NamedTuple

from hsmctl.lab.client.answer import CommandError, SetupError
from hsmctl.lab.client.configuration_file import PORT, SdkClusterEntry
from hsmctl.lab.client.connection import Disconnected, HsmConnection, HsmRefusal

FULL = "full"
INCONSISTENT = "inconsistent"


type Dial = Callable[[str, int, SdkClusterEntry, float], HsmConnection]
"""Connects to host and port within a time limit in seconds, or raises Disconnected."""
type Arguments = Callable[[HsmConnection], Mapping[str, object]]
"""Returns the arguments of a request for one HSM."""


@dataclass(frozen=True, slots=True)
class ToolCredentials:
    """The credentials for a login."""

    username: str
    role: str
    password: str = field(repr=False)
    tokens: Sequence[Mapping[str, str]] = ()
    """The signed entries of a token file, for users with a second factor."""


class Challenge(NamedTuple):
    """What a user signs for one HSM, in base64: random data and its SHA-256 digest."""

    data: str
    number: str
    """The digest of `data`, which is what the user signs."""


class ClusterConnections:
    """The connected HSMs of one cluster."""

    def __init__(self, cluster: SdkClusterEntry, dial: Dial, seconds: float) -> None:
        """Connect to all configured addresses in parallel, then to the other HSMs of their cluster.

        Raises SetupError if no HSM can be reached.

        Args:
            cluster: The cluster's entry in the client's configuration. Other HSMs are looked for only if it
                `discovers`.
            seconds: The time limit for each connection.
        """
        self.cluster = cluster
        self.hsms = _connect_all(dial, cluster.addresses, cluster, seconds)
        members = _discover_addresses(self.hsms) if cluster.discovers else []
        configured = {(_ipv4(host), port) for host, port in cluster.addresses}
        self.hsms += _connect_all(dial, [address for address in members if address not in configured], cluster, seconds)
        self.missing = len(set(members) - {(_ipv4(hsm.host), PORT) for hsm in self.hsms})
        """How many HSMs of the cluster could not be reached at the start."""
        self.challenges: dict[str, str] = {}
        """The challenge of each HSM, by its address."""
        self.last_listing: tuple[object, dict[str, Any]] = (None, {})
        """What the last `key list` depended on, and the keys it found; used for its further pages."""
        self._check_any_connected()

    def ask_all(self, op: str, **args: object) -> list[dict[str, Any]]:
        """Run an operation on every HSM and return all answers.

        Raises:
            CommandError: an HSM refuses.
            SetupError: all HSMs are disconnected.
        """
        return self.ask_each(op, lambda _: args)

    def ask_each(self, op: str, args: Arguments) -> list[dict[str, Any]]:
        """Run an operation on every HSM, with arguments chosen for each, and return all answers.

        Raises:
            CommandError: an HSM refuses.
            SetupError: all HSMs are disconnected.
        """

        def ask(hsm: HsmConnection) -> dict[str, Any] | None:
            try:
                return hsm.ask(op, **args(hsm))
            except Disconnected:
                return None

        with ThreadPoolExecutor(max(1, len(self.hsms))) as pool:
            try:
                answers = list(pool.map(ask, self.hsms))
            except HsmRefusal as refusal:
                raise CommandError(refusal.sentence) from refusal
        self.hsms = [hsm for hsm, answer in zip(self.hsms, answers, strict=True) if answer is not None]
        self._check_any_connected()
        return [answer for answer in answers if answer is not None]

    def group_by_answer(self, op: str, **args: object) -> dict[str, list[HsmConnection]]:
        """Run an operation on every HSM, and group the HSMs by the text of their answer.

        Raises CommandError if an HSM refuses, and SetupError if all HSMs are disconnected.
        """
        answers = self.ask_all(op, **args)
        groups: dict[str, list[HsmConnection]] = {}
        for hsm, answer in zip(self.hsms, answers, strict=True):
            groups.setdefault(str(answer), []).append(hsm)
        return groups

    def stream_from(self, hsm: HsmConnection, op: str, **args: object) -> Iterator[dict[str, Any]]:
        """Run an operation on one HSM and yield the parts of its answer."""
        try:
            yield from hsm.stream(op, **args)
        except HsmRefusal as refusal:
            raise CommandError(refusal.sentence) from refusal
        except Disconnected as error:
            self.hsms.remove(hsm)
            raise CommandError("HSM is disconnected") from error

    def change(self, op: str, args: Mapping[str, object] | Arguments, settled: str = "") -> list[str]:
        """Make a change on each HSM in turn, and return the addresses of those that did not need it.

        Raises CommandError if an HSM refuses for another reason or disconnects, or if no HSM needed the change; it is
        still made on the others. Raises SetupError if all HSMs are disconnected.

        Args:
            settled: The refusal code that means that an HSM does not need the change, such as `exists`.
        """
        connected_before = len(self.hsms)
        error_messages = list[str]()
        settled_hosts = list[str]()
        settled_message = ""
        for hsm in tuple(self.hsms):
            try:
                hsm.ask(op, **(args(hsm) if callable(args) else args))
            except HsmRefusal as refusal:
                if settled and refusal.code == settled:
                    settled_hosts.append(hsm.host)
                    settled_message = refusal.sentence
                else:
                    error_messages.append(refusal.sentence)
            except Disconnected:
                self.hsms.remove(hsm)
        self._check_any_connected()
        lost = connected_before - len(self.hsms)
        if error_messages or len(settled_hosts) == len(self.hsms):
            raise CommandError(error_messages[0] if error_messages else settled_message)
        if lost:
            raise CommandError(f"Operation failed on {lost} of {connected_before} connections")
        return settled_hosts

    def login(self, credentials: ToolCredentials) -> None:
        """Log in to a randomly chosen HSM first, then to the others.

        So a wrong password counts as a failed attempt on one HSM only. If a later HSM refuses, it stays without a
        login.

        Raises:
            CommandError: the first HSM refuses.
            SetupError: all HSMs are disconnected.
        """
        start = random.randrange(len(self.hsms))  # noqa: S311 - it balances load
        for position, hsm in enumerate((*self.hsms[start:], *self.hsms[:start])):
            try:
                _log_in(hsm, credentials, self.challenges.get(hsm.host))
            except HsmRefusal as refusal:
                if position == 0:
                    raise CommandError(refusal.sentence) from refusal
            except Disconnected:
                self.hsms.remove(hsm)
        self._check_any_connected()

    def logout(self) -> None:
        """Log out from every HSM."""
        self.ask_all("sign out")

    def challenge(self, username: str) -> list[Challenge]:
        """Get from every HSM the challenge that a user has to sign for MFA or to register a key.

        The challenges are remembered, so that each HSM can later be given the signature of its own.
        """
        answers = self.ask_all("challenge", username=username)
        self.challenges = {hsm.host: answer["number"] for hsm, answer in zip(self.hsms, answers, strict=True)}
        return [Challenge(answer["data"], answer["number"]) for answer in answers]

    def signed_token_arguments(self, tokens: Iterable[Mapping[str, str]]) -> Arguments:
        """Return request arguments that give each HSM its own entries of a signed token file."""
        entries = list(tokens)
        return lambda hsm: {"tokens": _entries_for(entries, self.challenges.get(hsm.host))}

    def close(self) -> None:
        """End every connection."""
        for hsm in self.hsms:
            hsm.close()

    def _check_any_connected(self) -> None:
        if not self.hsms:
            raise SetupError("HSM is disconnected")


def coverage(holder_count: int, hsm_count: int) -> str:
    """Return `full` if an item is on all `hsm_count` connected HSMs, and otherwise `inconsistent`."""
    return FULL if holder_count == hsm_count else INCONSISTENT


def common_value(values: Sequence[Any]) -> Any:  # noqa: ANN401 - JSON
    """The common value, or `inconsistent` if the values differ."""
    if all(value == values[0] for value in values):
        return values[0]
    return INCONSISTENT


def _ipv4(host: str) -> str:
    """The IPv4 address of an HSM. In the lab its IPv6 address is that one, mapped."""
    with suppress(ValueError):
        return str(IPv6Address(host).ipv4_mapped or host)
    return host


def _discover_addresses(hsms: Sequence[HsmConnection]) -> list[tuple[str, int]]:
    """Return the addresses of the cluster's HSMs, from the first HSM that answers."""
    for hsm in hsms:
        with suppress(HsmRefusal, Disconnected):
            return [(host, PORT) for host in hsm.ask("members")["addresses"]]
    return []


def _connect_all(
    dial: Dial, addresses: Sequence[tuple[str, int]], cluster: SdkClusterEntry, seconds: float
) -> list[HsmConnection]:
    with ThreadPoolExecutor(max(1, len(addresses))) as pool:
        return [hsm for hsm in pool.map(lambda address: _connect(dial, address, cluster, seconds), addresses) if hsm]


def _connect(dial: Dial, address: tuple[str, int], cluster: SdkClusterEntry, seconds: float) -> HsmConnection | None:
    try:
        return dial(*address, cluster, seconds)
    except Disconnected:
        return None


def _log_in(hsm: HsmConnection, credentials: ToolCredentials, challenge: str | None) -> None:
    tokens = _entries_for(credentials.tokens, challenge)
    if credentials.role == "admin":
        hsm.ask("sign in", username=credentials.username, password=credentials.password, tokens=tokens)
    else:
        hsm.ask("login", user=credentials.username, password=credentials.password, token={"tokens": tokens})


def _entries_for(entries: Iterable[Mapping[str, str]], challenge: str | None) -> list[Mapping[str, str]]:
    """Return the entries of a signed token file that answer one HSM's challenge.

    An entry has the challenge in `unsigned` and the user's signature in `signed`, both in base64.
    """
    return [entry for entry in entries if entry.get("unsigned") == challenge]
