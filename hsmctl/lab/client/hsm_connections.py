"""The connections of the emulated client to the HSMs of a cluster, and how their answers are combined.

A change is made on each connected HSM in turn. An HSM that is not connected misses it, and it is not repeated later
(user guide, cluster synchronization: users and policies). Coverage counts the connected HSMs only. One configured HSM
is enough: the client learns the others from it (user guide, application integration).
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import IPv6Address
from typing import Any, NamedTuple

from hsmctl.lab.client.answer import CommandError, SetupError
from hsmctl.lab.client.configuration_file import PORT, ClusterEntry
from hsmctl.lab.client.connection import Disconnected, HsmConnection, Refusal

FULL = "full"
INCONSISTENT = "inconsistent"


Dial = Callable[[str, int, ClusterEntry, float], HsmConnection]
"""Connects to host and port within a time limit in seconds, or raises Disconnected."""
Arguments = Callable[[HsmConnection], Mapping[str, object]]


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


class ClusterConnections:
    """The connected HSMs of one cluster."""

    def __init__(self, cluster: ClusterEntry, dial: Dial, seconds: float) -> None:
        """Connect to all configured addresses in parallel, then to the other HSMs of their cluster.

        Raises:
            SetupError: no HSM can be reached.
        """
        self.cluster = cluster
        self.hsms = _connect_all(dial, cluster.addresses, cluster, seconds)
        members = _members(self.hsms) if cluster.discovers else []
        configured = {(_ipv4(host), port) for host, port in cluster.addresses}
        self.hsms += _connect_all(dial, [each for each in members if each not in configured], cluster, seconds)
        self.missing = len(set(members) - {(_ipv4(line.host), PORT) for line in self.hsms})
        """How many HSMs of the cluster could not be reached at the start."""
        self.challenges: dict[str, str] = {}
        """The challenge of each HSM, by its address."""
        self.last_listing: tuple[object, dict[str, Any]] = (None, {})
        """What the last `key list` depended on, and the keys it found; used for its further pages."""
        self._check_reached()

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

        def ask(line: HsmConnection) -> dict[str, Any] | None:
            try:
                return line.ask(op, **args(line))
            except Disconnected:
                return None

        with ThreadPoolExecutor(max(1, len(self.hsms))) as pool:
            try:
                answers = list(pool.map(ask, self.hsms))
            except Refusal as refusal:
                raise CommandError(refusal.sentence) from refusal
        self.hsms = [line for line, answer in zip(self.hsms, answers, strict=True) if answer is not None]
        self._check_reached()
        return [answer for answer in answers if answer is not None]

    def grouped(self, op: str, **args: object) -> dict[str, list[HsmConnection]]:
        """The HSMs by their answer to an operation.

        Raises:
            CommandError: an HSM refuses.
            SetupError: all HSMs are disconnected.
        """
        answers = self.ask_all(op, **args)
        groups: dict[str, list[HsmConnection]] = {}
        for line, answer in zip(self.hsms, answers, strict=True):
            groups.setdefault(str(answer), []).append(line)
        return groups

    def stream_from(self, line: HsmConnection, op: str, **args: object) -> Iterator[dict[str, Any]]:
        """Run an operation on one HSM and yield the parts of its answer."""
        try:
            yield from line.stream(op, **args)
        except Refusal as refusal:
            raise CommandError(refusal.sentence) from refusal
        except Disconnected as error:
            self.hsms.remove(line)
            raise CommandError("HSM is disconnected") from error

    def change(self, op: str, args: Mapping[str, object] | Arguments, settled: str = "") -> list[str]:
        """Make a change on each HSM in turn; returns the addresses of HSMs that refused with the code `settled`.

        `settled` means that the change was already made there.

        Raises:
            CommandError: an HSM refused for another reason, or all HSMs had the change already; the change is still
                made on the other HSMs.
            SetupError: all HSMs are disconnected.
        """
        before = len(self.hsms)
        sentences = list[str]()
        there = list[str]()
        sentence = ""
        for line in tuple(self.hsms):
            try:
                line.ask(op, **(args(line) if callable(args) else args))
            except Refusal as refusal:
                if settled and refusal.code == settled:
                    there.append(line.host)
                    sentence = refusal.sentence
                else:
                    sentences.append(refusal.sentence)
            except Disconnected:
                self.hsms.remove(line)
        self._check_reached()
        lost = before - len(self.hsms)
        if sentences or len(there) == len(self.hsms):
            raise CommandError(sentences[0] if sentences else sentence)
        if lost:
            raise CommandError(f"Operation failed on {lost} of {before} connections")
        return there

    def login(self, who: ToolCredentials) -> None:
        """Log in to a randomly chosen HSM first, then to the others.

        So a wrong password counts as a failed attempt on one HSM only. If a later HSM refuses, it stays without a
        login.

        Raises:
            CommandError: the first HSM refuses.
            SetupError: all HSMs are disconnected.
        """
        start = random.randrange(len(self.hsms))  # noqa: S311 - it balances load
        for number, line in enumerate((*self.hsms[start:], *self.hsms[:start])):
            try:
                _log_in(line, who, self.challenges.get(line.host))
            except Refusal as refusal:
                if number == 0:
                    raise CommandError(refusal.sentence) from refusal
            except Disconnected:
                self.hsms.remove(line)
        self._check_reached()

    def logout(self) -> None:
        """Log out from every HSM."""
        self.ask_all("sign out")

    def challenge(self, username: str) -> list[Challenge]:
        """Get the challenge of every HSM that a user has to sign."""
        answers = self.ask_all("challenge", username=username)
        self.challenges = {line.host: answer["number"] for line, answer in zip(self.hsms, answers, strict=True)}
        return [Challenge(answer["data"], answer["number"]) for answer in answers]

    def signed(self, tokens: Iterable[Mapping[str, str]]) -> Arguments:
        """Arguments that give each HSM its own entry of a signed token file."""
        entries = list(tokens)
        return lambda line: {"tokens": _entries_for(entries, self.challenges.get(line.host))}

    def close(self) -> None:
        """End every connection."""
        for line in self.hsms:
            line.close()

    def _check_reached(self) -> None:
        if not self.hsms:
            raise SetupError("HSM is disconnected")


def coverage(there: int, of: int) -> str:
    """The coverage value for something that `there` of `of` connected HSMs have."""
    return FULL if there == of else INCONSISTENT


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


def _members(hsms: Sequence[HsmConnection]) -> list[tuple[str, int]]:
    """The addresses of the cluster, from the first HSM that tells them."""
    for line in hsms:
        with suppress(Refusal, Disconnected):
            return [(host, PORT) for host in line.ask("members")["addresses"]]
    return []


def _connect_all(
    dial: Dial, addresses: Sequence[tuple[str, int]], cluster: ClusterEntry, seconds: float
) -> list[HsmConnection]:
    with ThreadPoolExecutor(max(1, len(addresses))) as pool:
        return [line for line in pool.map(lambda each: _connect(dial, each, cluster, seconds), addresses) if line]


def _connect(dial: Dial, address: tuple[str, int], cluster: ClusterEntry, seconds: float) -> HsmConnection | None:
    try:
        return dial(*address, cluster, seconds)
    except Disconnected:
        return None


def _log_in(line: HsmConnection, who: ToolCredentials, number: str | None) -> None:
    tokens = _entries_for(who.tokens, number)
    if who.role == "admin":
        line.ask("sign in", username=who.username, password=who.password, tokens=tokens)
    else:
        line.ask("login", user=who.username, password=who.password, token={"tokens": tokens})


def _entries_for(entries: Iterable[Mapping[str, str]], number: str | None) -> list[Mapping[str, str]]:
    return [entry for entry in entries if entry.get("unsigned") == number]
