"""Signs manifests of healthy clusters, stores them, and chooses the one for a restore test.

`recovery manifest` creates a manifest from a sync check, and stores it in hsmctl's state folder. `backup drill` later
compares a restored backup with it. The journal records each signing key, so that the key is trusted later.

A restore test that finds no manifest takes one for itself. That is kept apart, so that no later test relies on it.
"""

import logging
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from hsmctl.aws.cluster import Cluster
from hsmctl.base.asking import Asking, asking
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import Conflict, Denied
from hsmctl.base.polling import Wait
from hsmctl.base.settings.hints import ADD_CRYPTO_USER
from hsmctl.connection import Service
from hsmctl.host.approval import SigningKey
from hsmctl.recovery.io.manifest_files import SignedManifest, read_manifest
from hsmctl.recovery.rules.manifest import Manifest, key_entries, user_entries
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.listing.key_listing import KeyListings
from hsmctl.sync.rules.checking.required_keys import only_needs_time
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    KEY_METRIC,
    ClusterEvidence,
    EvidenceKind,
    SyncFinding,
)
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.key_location import MISSING
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.listing.key_scope import KeyScope

_JOURNAL_RECORD = "manifest-signed"
_FILE_NAME_FORMAT = "%Y%m%dT%H%M%S.%fZ.json"
_PAUSE_SECONDS = 3.0
_LONGEST_WAIT_SECONDS = 60.0
"""For how long a key that is being copied is waited for."""
_logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class VerifiedManifest:
    """A manifest with a valid signature, its file, and the file's SHA-256."""

    manifest: Manifest
    file: Path
    digest: str
    signer: str
    """SHA-256 of the public key."""


class Manifests(Service):
    """The manifests of one context."""

    @property
    def folder(self) -> Path:
        """Where manifests are kept."""
        return self.connection.settings.state_folder / "manifests"

    def sign(
        self, cluster: Cluster, key: SigningKey, *, host: str | None, copy: Path | None, seconds: float
    ) -> tuple[VerifiedManifest, KeyScope]:
        """Check the cluster through a client host, and sign and store its manifest.

        Returns the manifest and its scope: whose keys were listed, and why those of other users were not. Raises
        Conflict unless the cluster is confirmed to be healthy.

        Args:
            copy: A further file to write the manifest to; None for none.
        """
        taking = self._take(cluster, host, seconds)
        try:
            while True:
                _logger.info("%s", next(taking))
        except StopIteration as end:
            manifest, scope = end.value
        signed = SignedManifest.of(manifest, key)
        if copy is not None:
            signed.write(copy)
        file = self.folder / cluster.cluster_id / manifest.taken_at.astimezone(UTC).strftime(_FILE_NAME_FORMAT)
        self._keep(signed, cluster.cluster_id, file)
        return VerifiedManifest(manifest, copy or file, signed.digest, signed.signer), scope

    def drill_file(self, cluster_id: str, drill_id: str) -> Path:
        """Return where a restore test keeps the manifest that it takes for itself."""
        return self.folder / cluster_id / "drills" / f"{drill_id}.json"

    def take_for_drill(self, cluster: Cluster, host: str | None, file: Path, seconds: float) -> Wait[str]:
        """Store a manifest of the cluster in `file`, and return its SHA-256.

        Raises Conflict as `sign` does, and if a user's login or listing has failed, so that nothing is billed.
        """
        manifest, scope = yield from self._take(cluster, host, seconds)
        for user in scope.unlisted or ():
            if user.has_failed:
                raise Conflict(f"cannot list the keys of {user.user}", user.why, user.fix)
        signed = SignedManifest.with_one_time_key(manifest)
        self._keep(signed, cluster.cluster_id, file)
        return signed.digest

    def _take(self, cluster: Cluster, host: str | None, seconds: float) -> Wait[tuple[Manifest, KeyScope]]:
        """List a healthy cluster. While a key is being copied, list it again if there is time for that."""
        with asking(Asking.CHECK):
            self.use(KeyListings).ask_passwords(cluster.cluster_id)  # a prompt comes before the time limit starts
        deadline = self.clock.monotonic() + seconds
        last_start = min(deadline, self.clock.monotonic() + _LONGEST_WAIT_SECONDS)
        while True:
            began = self.clock.monotonic()
            report = self.use(EvidenceChecks).check(cluster, frozenset(EvidenceLevel), host, deadline)
            now = self.clock.monotonic()
            if not _awaits_copy(report) or now + _PAUSE_SECONDS + 2 * (now - began) >= last_start:
                scope = _require_healthy(report)
                return _build_manifest(report.evidence, scope, self.clock.now()), scope
            yield "waiting for a new key to reach every HSM"
            self.clock.sleep(_PAUSE_SECONDS)

    def _keep(self, signed: SignedManifest, cluster_id: str, file: Path) -> None:
        record_fields = {"cluster": cluster_id, "what": "manifest signed"}
        self.journal.append(_JOURNAL_RECORD, {**record_fields, "sha256": signed.digest, "signer": signed.signer})
        signed.keep(file)

    def stored_files(self, cluster_id: str) -> dict[datetime, Path]:
        """Return the files of a cluster's manifests on this machine, by the time they were taken."""
        files_by_time = {}
        for file in (self.folder / cluster_id).glob("*.json"):
            with suppress(ValueError):
                files_by_time[datetime.strptime(file.name, _FILE_NAME_FORMAT).replace(tzinfo=UTC)] = file
        return files_by_time

    def nearest(self, cluster_id: str, backup_at: datetime) -> Path:
        """Return the file of the last manifest before a backup, or else of the first one after it."""
        files_by_time = self.stored_files(cluster_id)
        if not files_by_time:
            hint = (
                Command("recovery manifest", cluster=cluster_id, options={"--sign": Blank("KEY")})
                + ", or give --manifest FILE"
            )
            raise Conflict(f"no manifest of {cluster_id}", "a restore test needs one to compare the backup with", hint)
        return files_by_time[
            max((taken_at for taken_at in files_by_time if taken_at <= backup_at), default=min(files_by_time))
        ]

    def read_verified(self, file: Path, signer: Path | None) -> VerifiedManifest:
        """Read a manifest that was signed by the key in the file `signer`, or else by a key in the journal.

        Raises Conflict if the manifest was changed, and Denied if its key is unknown.
        """
        signed = SignedManifest.read(file, signer)
        known_signers = (record.get("signer") for record in self.journal.summary().records_of(_JOURNAL_RECORD))
        if signer is None and signed.signer not in known_signers:
            why = f"its signing key (SHA-256 {signed.signer}) is not in the journal"
            raise Denied(str(file), why, "give the signer's public key: --signer FILE")
        return VerifiedManifest(read_manifest(file, signed.digest), file.absolute(), signed.digest, signed.signer)


def _build_manifest(evidence: ClusterEvidence, scope: KeyScope, now: datetime) -> Manifest:
    """Build a manifest from what a sync check has read. Keys that no user listed are only counted.

    Unless the listing is known to cover every key (`scope.complete`), the number of these hidden keys is CloudWatch's
    lowest key count of an HSM minus the listed keys.
    """
    keys = key_entries(evidence.keys or ())
    hidden_keys = 0
    if not scope.complete:
        hidden_keys = max(0, min(evidence.counts[KEY_METRIC].values()) - len(keys))
    return Manifest(
        cluster_id=evidence.cluster_id,
        taken_at=now,
        as_user=evidence.as_user,
        listed_by=scope.listed_by,
        has_all_keys=scope.complete,
        hidden_keys=hidden_keys,
        users=user_entries(evidence.users or ()),
        keys=keys,
    )


def _require_healthy(report: CoverageReport) -> KeyScope:
    """Return whose keys the sync check has listed; raise Conflict if a manifest cannot be based on it.

    A manifest needs a crypto user that can list keys. There is none if every crypto user is exempt from listing, as
    `kmsuser` is (`needs_no_login`), or if no keys were listed (`key_scope` is None) although the users were read and
    nothing failed. `_describe_obstacle` has the other reasons.
    """
    evidence = report.evidence
    scope = evidence.key_scope
    if evidence.needs_no_login:
        create_user_command = Command(
            "user create",
            Blank("NAME"),
            cluster=evidence.cluster_id,
            options={"--role": "crypto-user", "--sink": Blank("PLACE"), "--save": True},
        )
        raise Conflict(
            "no crypto user can log in", "a restore test needs one", "create one, without keys: " + create_user_command
        )
    if scope is None and evidence.users is not None and not evidence.failures:
        raise Conflict("no crypto user", "only a crypto user can list keys", ADD_CRYPTO_USER)
    obstacle = _describe_obstacle(report)
    if scope is None or obstacle:
        hint = Command("sync check", cluster=evidence.cluster_id, options={"--via": "login"})
        raise Conflict(f"cannot sign a manifest: {evidence.cluster_id} could not be confirmed healthy", obstacle, hint)
    return scope


def _problems(report: CoverageReport) -> list[SyncFinding]:
    """Return the check's problems. A failed login is none if some keys were listed: the manifest lacks that user's."""
    evidence = report.evidence
    login_failures = set(map(str, evidence.failed_logins.values())) if evidence.keys is not None else set()
    return [problem for problem in report.problems if problem.says not in login_failures]


def _awaits_copy(report: CoverageReport) -> bool:
    """Return whether a key may be on its way to an HSM, and nothing else is wrong that waiting would not end.

    Audit logs are late, so the age of a key that was just made is often unknown.
    """
    ages = report.evidence.ages
    old_references = {reference for reference, age in ages.items() if age.was_everywhere or age.is_overdue}
    problems = _problems(report)
    copying = [
        problem
        for problem in problems
        if problem.kind is EvidenceKind.KEY and problem.cause in (COPYING, MISSING)
        if old_references.isdisjoint(problem.references)
    ]
    return bool(copying) and all(problem in copying or only_needs_time(problem) for problem in problems)


def _describe_obstacle(report: CoverageReport) -> str:
    """Return why a manifest cannot be based on the report; empty if it can.

    The obstacles are a problem that the sync check found, an HSM that is degraded or is being added or removed
    (`moving`), a listing with fewer keys than cloudhsm-cli announced (`total`), and a missing key count in CloudWatch.
    """
    evidence = report.evidence
    for problem in _problems(report):
        return problem.sentence
    if inactive_hsms := (*evidence.degraded, *evidence.moving):
        return f"not ACTIVE: {', '.join(inactive_hsms)}"
    if evidence.keys is None or (evidence.total or 0) > len(evidence.keys):
        return "not all keys were listed"
    return "" if evidence.counts.get(KEY_METRIC) else "CloudWatch has no key count"
