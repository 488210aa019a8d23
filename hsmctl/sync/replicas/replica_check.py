"""Reads replicas in parallel over PKCS#11 and compares their keys, for `sync check` and `sync diff`.

A crypto user sees only some keys of a cluster, so each replica is also read as the cluster's other crypto users
(`FurtherUsers`). With `--deep`, each key that may be used signs, encrypts or decrypts a random nonce once; the result
is the key's proof, which shows whether copies have the same value.

A key that is created while replicas are being read seems to be missing on some, so a difference counts only if a second
reading confirms it. A slow replica does not delay the others: they are compared after half of the time limit, which
leaves time for the second reading.
"""

import logging
import secrets
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from functools import cached_property
from typing import TYPE_CHECKING

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Unreachable
from hsmctl.base.evidence import Ok, Outcome
from hsmctl.base.fanout import FanOut, fan_out
from hsmctl.base.settings.hints import NAMES, config_set
from hsmctl.base.text_format import pluralize
from hsmctl.base.time_limit import more_time
from hsmctl.cluster.rules.count_gaps import SETTLED
from hsmctl.connection import Service
from hsmctl.state.rules.observation import Memory
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.evidence.password_problems import PasswordProblems
from hsmctl.sync.replicas.further_users import FurtherUsers
from hsmctl.sync.replicas.key_coverage import KeyCoverage
from hsmctl.sync.rules.checking.history import history_scope
from hsmctl.sync.rules.replicas.comparison import Report, compare, only_cluster, with_key_scopes
from hsmctl.sync.rules.replicas.comparison_findings import ListedKeys, listed_by_name, observe_hsms, observe_tokens
from hsmctl.sync.rules.replicas.confirmation import (
    KeyOnReplica,
    differing_copies,
    differing_replicas,
    find_lost_keys,
    mark_unconfirmed,
    not_made_before,
    replicas_to_compare,
    with_new_keys,
    with_proofs,
)
from hsmctl.sync.rules.replicas.user_keys import merge_user_keys
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch
from hsmctl.token.login import Login
from hsmctl.token.rules.key import Identity, Key
from hsmctl.token.rules.proof import (
    NONCE_BYTES,
    USED,
    USES_PER_SECOND,
    ProofPermission,
    forbidden_keys,
    usable_identities,
    with_refusal_reasons,
)
from hsmctl.token.rules.replica import Inventory, Reading, Replica
from hsmctl.token.signature_checks import Signatures

if TYPE_CHECKING:
    from hsmctl.token.io.ecdsa import SignatureVerifier

_logger = logging.getLogger(__name__)
MAX_READS = 3
"""How often one check can read the same replica as the same user."""


class ReplicaChecks(Service):
    """Checks whether replicas hold the same keys."""

    @cached_property
    def permission(self) -> ProofPermission:
        """Which keys may be used for a proof: those that match `deep_allow`, or all in the lab."""
        return ProofPermission(everything=self.context.conveniences.sample_keys, patterns=self.context.deep_allow)

    @cached_property
    def grace(self) -> timedelta:
        """How long a new key may take to reach every HSM; zero in the lab, where copies are immediate."""
        return self.context.conveniences.replication_grace

    def nonce(self) -> bytes:
        """Return a new random number for the proofs of one check.

        Raises Denied if the context does not allow any key to be used.
        """
        if not self.permission.everything and not self.permission.patterns:
            raise Denied(
                "--deep is not allowed to use any key",
                "the context does not set deep_allow",
                "list the labels of the keys that may be used once on every HSM: " + config_set({"deep_allow": NAMES}),
            )
        return secrets.token_bytes(NONCE_BYTES)

    def readings(self, replicas: Sequence[Replica], *, seconds: float, nonce: bytes | None = None) -> Iterator[Reading]:
        """Read the replicas in parallel, and yield each result as it arrives, at most `seconds` from now.

        With a nonce, each permitted key makes a proof. The caller must then verify the proofs with `signatures`.
        """
        logins = self.logins(replicas)
        deadline = self.clock.monotonic() + seconds

        def read(replica: Replica) -> Inventory:
            return self.read(replica, logins.get(replica.name), deadline, nonce)

        for replica, outcome in fan_out(replicas, read, clock=self.clock, deadline=deadline):
            yield Reading(replica, outcome)

    def search(
        self, replicas: Sequence[Replica], find: Callable[[KeySearch], Sequence[Key]], *, seconds: float
    ) -> Iterator[Reading]:
        """Read the replicas as `readings` does, but only the objects that `find` returns."""
        logins = self.logins(replicas)
        deadline = self.clock.monotonic() + seconds

        def search_on(replica: Replica) -> Inventory:
            login = logins.get(replica.name)
            if login is None:
                raise _absent_error(replica)
            with self.connection.tokens.open(replica, login, deadline) as token:
                keys = tuple(find(KeySearch.for_token(token)))
            return Inventory(keys=keys, taken_at=self.clock.now(), user=login.user)

        for replica, outcome in fan_out(replicas, search_on, clock=self.clock, deadline=deadline):
            yield Reading(replica, outcome)

    def logins(self, replicas: Sequence[Replica]) -> Mapping[str, Login]:
        """Return the login of each replica by its name, without the replicas that are not ready (`absent`).

        Call it before the time limit starts, so that a prompt or a keyring is asked only once.
        """
        return {replica.name: self.connection.logins.get(replica) for replica in replicas if not replica.absent}

    def read(
        self,
        replica: Replica,
        login: Login | None,
        deadline: float,
        nonce: bytes | None = None,
        *,
        seen: Collection[Key] = (),
        skip_unreadable: bool = False,
    ) -> Inventory:
        """Read one replica as one user. Raises HsmctlError with the reason if it cannot be read.

        Args:
            login: None for a replica that is not ready, such as an HSM that is being created.
            nonce: If given, each permitted key makes a proof with it.
            seen: The keys that another user has listed already. They are not used a second time.
            skip_unreadable: Whether to note objects that cannot be read and go on, instead of failing.
        """
        if login is None:
            raise _absent_error(replica)
        with self.connection.tokens.open(replica, login, deadline) as token:
            if nonce:
                return self._prove(token, replica, login, nonce, deadline, seen)
            return token.inventory(skip_unreadable=skip_unreadable)

    def signatures(self, nonce: bytes) -> Signatures:
        """Return the verifier for proofs that were made with this nonce."""
        return Signatures(_verifier(), nonce)

    def check(
        self,
        replicas: Sequence[Replica],
        memory: Memory,
        *,
        seconds: float,
        nonce: bytes | None = None,
        on_reading: Callable[[Reading], object] = lambda _: None,
        every_hsm: bool = True,
    ) -> Report:
        """Compare replicas, reading those of a cluster as all its crypto users. Confirm each difference.

        There are two rounds, which end at half of `seconds` and at the deadline. Each takes the first readings that
        arrive by then, and confirms their differences by reading again. A difference that stays unconfirmed is marked
        as changing, and a missing key that is new as being copied; neither is an error.

        The report then gets its `key_scopes`, which say for each cluster whose keys were listed. If a further user
        could not be read, a check that would have passed is incomplete. Last comes the observation, for the caller to
        store.

        Args:
            memory: The stored observations of the replicas' cluster, which show the problems that are open.
            nonce: If given, each permitted key makes a proof with it.
            on_reading: Called with the first reading of each replica.
            every_hsm: False if the replicas may be only some HSMs of their cluster, so that no open problem can be
                closed.
        """
        logins = self.logins(replicas)
        further_users = FurtherUsers(self.connection, replicas, logins)
        began = self.clock.monotonic()
        deadline = began + seconds
        further_users.read_ahead(deadline)
        run = _ComparisonRun(self, replicas, logins, further_users, deadline, nonce)
        first_readings = run.start()
        confirmed: frozenset[KeyOnReplica] = frozenset()
        for round_end in (began + seconds / 2, deadline):
            for index, outcome in first_readings.outcomes(round_end):
                reading = run.add_first_reading(index, outcome)
                on_reading(reading)
                if self.clock.monotonic() < round_end:
                    run.verify_ahead(reading)
            confirmed |= run.confirm_differences(confirmed)
        report = self.with_new_keys(mark_unconfirmed(run.report(), confirmed), memory, {})
        report = with_key_scopes(report, further_users.key_scopes(report.readings), further_users.failures())
        users = [user for key_scope in report.key_scopes.values() for user in key_scope.listed_by]
        # Single keys are recorded only for single HSMs of one cluster. `users[0]` stands in where a key's user is
        # unknown.
        listed_keys = None
        if only_cluster(replicas) and users and all(replica.is_single_hsm for replica in replicas):
            listed_keys = listed_by_name(report, users[0])
        return self.with_observation(report, memory, listed_keys, users, deadline, every_hsm=every_hsm)

    def with_new_keys(self, report: Report, memory: Memory, made_at: Mapping[Identity, datetime]) -> Report:
        """Return the report with new missing keys marked as `HEALING`: probably still being copied.

        A key is new if it is known to be younger than `SETTLED` (15 minutes). That is known from `made_at`, or from an
        earlier check within `grace` that did not find the key. A key is never new if it has an open problem, other than
        that of being copied (`finding.is_new`). No key is new if the history of checks cannot be read.

        Args:
            made_at: The creation times that the audit logs show.
        """
        if not report.differences or not (self.grace or made_at):
            return report
        try:
            new_keys = self._new_keys(report, made_at)
        except (Unreachable, Conflict) as error:
            _logger.info("earlier checks were not read: %s", error)
            return report
        findings = (problem.finding for problem in unclosed_problems(memory.observations))
        reported_labels = {finding.key.label for finding in findings if finding.key and not finding.is_new}
        new_keys = {identity: time for identity, time in new_keys.items() if str(identity) not in reported_labels}
        return with_new_keys(report, new_keys, self.clock.now(), SETTLED)

    def with_observation(
        self,
        report: Report,
        memory: Memory,
        listed: ListedKeys | None,
        users: Sequence[str],
        deadline: float,
        *,
        every_hsm: bool,
    ) -> Report:
        """Return the report with its observation: what to store about the cluster for later commands.

        There is none unless all replicas belong to one cluster and at least one was read. For tokens, it holds the
        overall verdict. For single HSMs, it also says what became of each open problem; if the key of a problem is no
        longer listed at all, the audit logs are searched for its deletion (`with_deletions`).

        Args:
            listed: The keys, if single HSMs were read; None if the replicas are tokens.
            users: The crypto users who listed keys.
        """
        cluster_id = only_cluster(reading.replica for reading in report.readings)
        if not cluster_id or len(report.unreadable) == len(report.readings):
            return report
        now = self.clock.now()
        if listed is None:
            return replace(report, observation=observe_tokens(report, now))
        problems = unclosed_problems(memory.observations)
        observation = observe_hsms(report, listed, users, problems, now, every_hsm=every_hsm)
        observation = self.use(EvidenceChecks).with_deletions(cluster_id, observation, memory, deadline)
        observation = self.use(PasswordProblems).complete(cluster_id, observation, observation.scope.subjects, problems)
        return replace(report, observation=observation)

    def _new_keys(self, report: Report, made_at: Mapping[Identity, datetime]) -> Mapping[Identity, datetime]:
        """Return, for each differing key that may be new, a time before which it did not exist.

        A key is left out if a replica that lacks it had it earlier: that key was lost, and is not being copied.
        """
        now = self.clock.now()
        # When an earlier check of the same clusters and tokens first found each key.
        first_seen = self.connection.history.sighted(history_scope(report))
        checks = self.connection.history.checks(history_scope(report), now - SETTLED)
        recent_checks = [check for check in checks if now - check.at < self.grace]
        times = {**not_made_before(report, first_seen, recent_checks), **made_at}
        lost = find_lost_keys(report, first_seen, checks)
        return {identity: time for identity, time in times.items() if identity not in lost}

    def _prove(
        self, token: Token, replica: Replica, login: Login, nonce: bytes, deadline: float, seen: Collection[Key]
    ) -> Inventory:
        """Read the inventory, and let each permitted key that is not in `seen` make a proof.

        The keys are chosen before the first use: `prove` with an empty `only` just lists them. The candidates are the
        private and secret keys that no earlier user has listed, less those against which `forbidden_keys` has a reason.
        On CloudHSM, cloudhsm-cli is first asked which keys can be used without a quorum's approval.

        In the lab (`permission.everything`) the keys are used at full speed. Elsewhere at most `USES_PER_SECOND` are,
        and each key that is not used carries the reason.

        Raises Unreachable if there is too little time to use all chosen keys.
        """
        if self.permission.everything and not seen:
            return token.prove(nonce)
        inventory = token.prove(nonce, only=())
        seen_keys = {key.with_proof(None) for key in seen}
        unseen = usable_identities(
            replace(inventory, keys=tuple(key for key in inventory.keys if key.with_proof(None) not in seen_keys))
        )
        without_quorum = frozenset[Identity]()
        if "cloudhsm" in replica.address and unseen:
            without_quorum = self.use(KeyCoverage).keys_without_quorum(replica, login, unseen)
        reasons = forbidden_keys(replica, inventory, self.permission, _verifier().certify, without_quorum)
        allowed = unseen - set(reasons)
        if self.permission.everything:
            return token.prove(nonce, allowed)
        seconds_needed = len(allowed) / USES_PER_SECOND
        if self.clock.monotonic() + seconds_needed > deadline:
            raise Unreachable(
                f"{replica.name}: not enough time to use {pluralize(len(allowed), 'key')}",
                f"at {USES_PER_SECOND:.0f} keys per second it takes {seconds_needed:.0f} s",
                more_time(seconds_needed),
            )
        return with_refusal_reasons(token.prove(nonce, allowed, USES_PER_SECOND), reasons)


def _verifier() -> SignatureVerifier:
    from hsmctl.token.io.ecdsa import SignatureVerifier  # loads cryptography, which only proofs need

    return SignatureVerifier()


class _ComparisonRun:
    """The state of one running comparison: the latest reading of each replica, by the replica's index.

    `start` must be called first, and each of its results passed to `add_first_reading`. `confirm_differences` replaces
    some readings with second ones. `report` can be called at any time, and is cached until a reading changes.
    `_attempts` has an entry for each login, and `_uses` counts the keys that made a proof; the report shows both
    numbers.
    """

    def __init__(
        self,
        reader: ReplicaChecks,
        replicas: Sequence[Replica],
        logins: Mapping[str, Login],
        further_users: FurtherUsers,
        deadline: float,
        nonce: bytes | None,
    ) -> None:
        self._reader = reader
        self._replicas = replicas
        self._logins = logins
        self._further_users = further_users
        self._deadline = deadline
        self._nonce = nonce
        self._readings: dict[int, Reading] = {}
        self._report: Report | None = None
        self._attempts: list[Replica] = []
        self._uses = 0

    @cached_property
    def _signatures(self) -> Signatures | None:
        """The verifier of proofs; None in a check without proofs."""
        if self._nonce:
            return self._reader.signatures(self._nonce)
        return None

    def start(self) -> FanOut[Replica, Inventory]:
        """Begin the first reading of every replica."""
        self._first_readings = FanOut(
            self._replicas, lambda replica: self.read(replica, self._nonce), self._reader.clock
        )
        return self._first_readings

    def read(self, replica: Replica, nonce: bytes | None = None) -> Inventory:
        """Read one replica as its own user and then as the further crypto users of its cluster.

        If a further user fails, only that user's keys are left out.
        """
        inventory = self._read_as(replica, self._logins.get(replica.name), nonce, ())
        for login in self._further_users.logins(replica, inventory, self._deadline):
            user = login.user.lower()
            try:
                further_inventory = self._read_as(replica, login, nonce, inventory.keys)
            except HsmctlError as error:
                self._further_users.add_failure(replica, user, error)
            else:
                inventory = merge_user_keys(inventory, {**inventory.by_user, user: further_inventory.keys})
                inventory = replace(inventory, unreadable=inventory.unreadable + further_inventory.unreadable)
        return inventory

    def _read_as(self, replica: Replica, login: Login | None, nonce: bytes | None, seen: Sequence[Key]) -> Inventory:
        """Read a replica as one user, and count the login whether or not it succeeds."""
        if login:
            self._attempts.append(replica)
        return self._reader.read(replica, login, self._deadline, nonce, seen=seen, skip_unreadable=True)

    def add_first_reading(self, index: int, outcome: Outcome[Inventory]) -> Reading:
        """Store the first result of a replica."""
        if isinstance(outcome, Ok) and self._signatures:
            self._uses += sum(key.proof is not None and key.proof.kind in USED for key in outcome.value.keys)
        return self._store(index, outcome)

    def verify_ahead(self, reading: Reading) -> None:
        """Verify the signatures of a reading while other replicas are still being read."""
        if self._signatures:
            self._signatures.verify_early(reading)

    def _store(self, index: int, outcome: Outcome[Inventory]) -> Reading:
        self._report = None
        self._readings[index] = Reading(self._replicas[index], outcome)
        return self._readings[index]

    def report(self) -> Report:
        """Compare the readings so far. A replica without an answer counts as unreadable."""
        if self._report is None:
            readings: Sequence[Reading] = [
                self._readings.get(index) or Reading(replica, self._first_readings.timeout_at(index))
                for index, replica in enumerate(self._replicas)
            ]
            readings = self._further_users.restrict_to_common_users(readings)
            if self._signatures:
                readings = self._signatures.verify_all(readings)
            report = compare(readings)
            self._report = replace(report, reads=len(self._attempts), uses=self._uses)
        return self._report

    def confirm_differences(self, already_confirmed: Collection[KeyOnReplica]) -> frozenset[KeyOnReplica]:
        """Read replicas again to confirm differences, and return the confirmed (key, replica index) pairs.

        The order matters. First the "suspects" are read, the replicas with a difference: a key that was just being
        created has arrived by now. Then the "holders" are read, for each differing key one replica with a good copy: a
        key that was just being deleted is gone by now. A difference is confirmed if it is still there and its replica
        answered in time. Nothing is confirmed unless all holders answer.

        Args:
            already_confirmed: The pairs that an earlier round has confirmed. If there are no other differences, nothing
                is read.
        """
        report = self.report()
        before = differing_copies(report)
        if before <= frozenset(already_confirmed):
            return frozenset()
        suspects = differing_replicas(report)
        answered_suspects = self._read_again(suspects)
        holders = replicas_to_compare(report) - suspects
        answered_holders = self._read_again(holders)
        if not holders <= answered_holders:
            return frozenset()
        after = differing_copies(self.report())
        return frozenset((identity, index) for identity, index in before & after if index in answered_suspects)

    def _read_again(self, indexes: Collection[int]) -> frozenset[int]:
        """Read these replicas again, and return the indexes of those that answered, or failed, in time."""
        targets = sorted(indexes)
        fan = FanOut([self._replicas[index] for index in targets], self.read, self._reader.clock)
        answered = set()
        for number, outcome in fan.outcomes(self._deadline):
            if isinstance(outcome, Ok) or self._reader.clock.monotonic() < self._deadline:
                index = targets[number]
                self._store(index, self._with_first_proofs(index, outcome))
                answered.add(index)
        return frozenset(answered)

    def _with_first_proofs(self, index: int, outcome: Outcome[Inventory]) -> Outcome[Inventory]:
        """Return a second reading with the proofs of the first, because no key is used twice."""
        before = self._readings[index].outcome
        if isinstance(outcome, Ok) and isinstance(before, Ok):
            return Ok(with_proofs(outcome.value, before.value))
        return outcome


def _absent_error(replica: Replica) -> Unreachable:
    return Unreachable(replica.name, replica.absent, Command("hsm list", cluster=SAME_CLUSTER))
