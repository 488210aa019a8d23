"""All services for single keys of one context."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from hsmctl.base.ports import Clock
from hsmctl.change.operations import Playbook
from hsmctl.change.ports import Holds, Journal
from hsmctl.host.cli_hosts import ConsoleService
from hsmctl.key.benchmark import KeyBench
from hsmctl.key.certificates import KeyCertificates
from hsmctl.key.change_plans import KeyChange
from hsmctl.key.change_runners import KeyChangeRunners
from hsmctl.key.cluster_attributes import KeyAttributes
from hsmctl.key.copy_plans import KeyCopy
from hsmctl.key.derive import KeyDerive
from hsmctl.key.encryption import KeyEncryption
from hsmctl.key.import_export import KeyMove
from hsmctl.key.issuer import CertificateIssuer
from hsmctl.key.key_pairs import KeyPairs
from hsmctl.key.lint import KeyLinter
from hsmctl.key.list_and_generate import KeyService
from hsmctl.key.planned_tokens import PlannedTokens
from hsmctl.key.replication_check import ReplicationCheck
from hsmctl.key.rotation_plans import KeyRotate
from hsmctl.key.signatures import KeyUse
from hsmctl.key.transport_keys import KeyTransport
from hsmctl.sync.ports import History
from hsmctl.token.ports import KeyFormats, Login, Tokens
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import TokenOpener

_STEP_SECONDS = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyServices:
    """Services for single keys of one context."""

    door: TokenOpener
    formats: KeyFormats
    use: KeyUse
    encryption: KeyEncryption
    derive: KeyDerive
    move: KeyMove
    certificates: KeyCertificates
    issuer: CertificateIssuer
    change: KeyChange
    changing: KeyChangeRunners
    rotate: KeyRotate
    copy: KeyCopy
    arrival: ReplicationCheck
    bench: KeyBench
    lint: KeyLinter
    bill: Callable[[str, Sequence[Key]], bytes]
    """Makes a CycloneDX bill of a token's keys; raises UsageError if the optional extra is not installed."""

    @property
    def playbook(self) -> Playbook:
        """How to run all plans for keys."""
        runners = {**self.changing.runners, **self.copy.runners, **self.arrival.runners, **self.rotate.runners}
        return Playbook(runners=runners, readers=self.change.readers)


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyAccess:
    """How keys are reached, and the other services that work on them needs."""

    clock: Clock
    tokens: Tokens
    login: Callable[[Replica], Login]
    journal: Journal
    guard: Callable[[], str | None]
    """Refuses a change that the context forbids."""
    replica: Callable[[str, str | None], Replica]
    """The replica of a name, in a cluster where one is given."""
    cluster_replicas: Callable[[str], Sequence[Replica]]
    console: Callable[[], ConsoleService]
    holds: Callable[[], Holds]
    history: Callable[[], History]
    key: Callable[[], KeyService]
    lock_folder: Path
    """The folder of this machine's lock files."""
    time_limit: float | None
    """That of the command, which also limits each step of a change."""


def key_services(access: KeyAccess) -> KeyServices:
    """The services over one context."""
    from hsmctl.key.io.certificates import CryptographyCertificates
    from hsmctl.key.io.claims import claim
    from hsmctl.key.io.key_files import CryptographyFormats
    from hsmctl.token.io.ecdsa import CryptographyVerifier

    clock, journal, guard, login = access.clock, access.journal, access.guard, access.login
    door, formats = TokenOpener(clock=clock, tokens=access.tokens, login=login), CryptographyFormats()
    seconds, planned = access.time_limit or _STEP_SECONDS, PlannedTokens(door=door, place=access.replica)
    transport = KeyTransport(journal=journal, claim=partial(claim, access.lock_folder), user=lambda at: login(at).user)
    attributes = KeyAttributes(console=access.console, login=login, seconds=seconds)
    lint = KeyLinter(clock=clock, journal=journal, history=access.history, console=access.console, login=login)
    change = KeyChange(
        clock=clock,
        door=door,
        planned=planned,
        journal=journal,
        attributes=attributes,
        holds=access.holds,
        origins=lint.origins,
    )
    maker = CryptographyCertificates(clock)
    pairs = KeyPairs(formats=formats, maker=maker)
    certificates = KeyCertificates(door=door, formats=formats, maker=maker, pairs=pairs, clock=clock)
    return KeyServices(
        bill=_bill(clock),
        door=door,
        formats=formats,
        use=KeyUse(door=door, formats=formats, pairs=pairs),
        encryption=KeyEncryption(door=door),
        derive=KeyDerive(door=door, journal=journal, guard=guard),
        move=KeyMove(door=door, journal=journal, formats=formats, pairs=pairs, transport=transport, guard=guard),
        copy=KeyCopy(clock=clock, door=door, transport=transport, verifier=CryptographyVerifier, planned=planned),
        arrival=ReplicationCheck(key=access.key, place=access.replica, beside=access.cluster_replicas),
        bench=KeyBench(door=door, journal=journal, guard=guard),
        lint=lint,
        changing=KeyChangeRunners(
            clock=clock, planned=planned, journal=journal, attributes=attributes, seconds=seconds
        ),
        change=change,
        rotate=KeyRotate(door=door, journal=journal, change=change, key=access.key, planned=planned, seconds=seconds),
        certificates=certificates,
        issuer=CertificateIssuer(certificates=certificates, journal=journal),
    )


def _bill(clock: Clock) -> Callable[[str, Sequence[Key]], bytes]:
    """Writes the CycloneDX bill of a token's keys; its library is imported when one is asked for."""

    def bill(token: str, keys: Sequence[Key]) -> bytes:
        from hsmctl.key.io.cyclonedx import cyclonedx_document

        return cyclonedx_document(token, keys, clock.now())

    return bill
