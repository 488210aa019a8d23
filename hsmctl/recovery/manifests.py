"""Signs manifests of healthy clusters, keeps them in the state folder, and chooses the one for a drill."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import Conflict, Denied
from hsmctl.base.settings.hints import ADD_CRYPTO_USER
from hsmctl.connection import Service
from hsmctl.host.approval import SigningKey
from hsmctl.recovery.io.manifest_files import SignedManifest, read_manifest
from hsmctl.recovery.rules.manifest import Manifest, key_entries, user_entries
from hsmctl.sync.evidence_check import EvidenceChecks
from hsmctl.sync.key_listing import KeyListings
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, ClusterEvidence, EvidenceLevel
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.key_scope import KeyScope

_RECORD = "manifest-signed"
_NAME = "%Y%m%dT%H%M%S.%fZ.json"


@dataclass(frozen=True, slots=True)
class VerifiedManifest:
    """A manifest with a good signature."""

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
        """Read the cluster through a client host, sign its manifest and keep it; `copy` is a second file for it.

        It also returns whose keys were listed, and why those of others were not.

        Raises:
            Conflict: the cluster was not seen to be healthy.
        """
        self.use(KeyListings).ask_passwords(cluster.cluster_id)  # a prompt comes before the time limit starts
        report = self.use(EvidenceChecks).check(
            cluster, frozenset(EvidenceLevel), host, self.clock.monotonic() + seconds, may_prompt=True
        )
        scope = _healthy_scope(report)
        manifest = _manifest(report.evidence, scope, self.clock.now())
        signed = SignedManifest.of(manifest, key)
        if copy is not None:
            signed.write(copy)
        what = {"cluster": cluster.cluster_id, "what": "manifest signed"}
        self.journal.append(_RECORD, {**what, "sha256": signed.digest, "signer": signed.signer})
        file = self.folder / cluster.cluster_id / manifest.taken_at.astimezone(UTC).strftime(_NAME)
        signed.keep(file)
        return VerifiedManifest(manifest, copy or file, signed.digest, signed.signer), scope

    def kept(self, cluster_id: str) -> dict[datetime, Path]:
        """The files of a cluster's manifests on this machine, by their time."""
        found = {}
        for file in (self.folder / cluster_id).glob("*.json"):
            with suppress(ValueError):
                found[datetime.strptime(file.name, _NAME).replace(tzinfo=UTC)] = file
        return found

    def nearest(self, cluster_id: str, backup_at: datetime) -> Path:
        """The last manifest before a backup, else the first after it."""
        kept = self.kept(cluster_id)
        if not kept:
            hint = (
                Command("recovery manifest", cluster=cluster_id, options={"--sign": Blank("KEY")})
                + ", or give --manifest FILE"
            )
            raise Conflict(f"no manifest of {cluster_id}", "a restore test needs one to compare the backup with", hint)
        return kept[max((at for at in kept if at <= backup_at), default=min(kept))]

    def verified(self, file: Path, signer: Path | None) -> VerifiedManifest:
        """The manifest in a file, signed by this public key or by one that the journal knows.

        Raises:
            Conflict: it was changed.
            Denied: its key is unknown.
        """
        signed = SignedManifest.read(file, signer)
        known = (record.get("signer") for record in self.journal.summary().records_of(_RECORD))
        if signer is None and signed.signer not in known:
            why = f"its signing key (SHA-256 {signed.signer}) is not in the journal"
            raise Denied(str(file), why, "give the signer's public key: --signer FILE")
        return VerifiedManifest(read_manifest(file, signed.digest), file.absolute(), signed.digest, signed.signer)


def _manifest(seen: ClusterEvidence, scope: KeyScope, now: datetime) -> Manifest:
    keys = key_entries(seen.keys or ())
    hidden_keys = 0
    if not scope.complete:
        hidden_keys = max(0, min(seen.counts[KEY_METRIC].values()) - len(keys))
    return Manifest(
        cluster_id=seen.cluster_id,
        taken_at=now,
        as_user=seen.as_user,
        listed_by=scope.listed_by,
        has_all_keys=scope.complete,
        hidden_keys=hidden_keys,
        users=user_entries(seen.users or ()),
        keys=keys,
    )


def _healthy_scope(report: CoverageReport) -> KeyScope:
    """Whose keys a report has, if it is a basis for a manifest.

    Raises:
        HsmctlError: it is none.
    """
    seen = report.evidence
    scope = seen.key_scope
    if seen.needs_no_login:
        create = Command(
            "user create",
            Blank("NAME"),
            cluster=seen.cluster_id,
            options={"--role": "crypto-user", "--sink": Blank("PLACE"), "--save": True},
        )
        raise Conflict("no crypto user can log in", "a restore test needs one", "create one, without keys: " + create)
    if scope is None and seen.users is not None and not seen.failures:
        raise Conflict("no crypto user", "only a crypto user can list keys", ADD_CRYPTO_USER)
    against = _unhealthy(report)
    if scope is None or against:
        hint = Command("sync check", cluster=seen.cluster_id, options={"--via": "login"})
        raise Conflict(f"cannot sign a manifest: {seen.cluster_id} could not be confirmed healthy", against, hint)
    return scope


def _unhealthy(report: CoverageReport) -> str:
    """Why the report is no basis for a manifest; empty if it is one. A failed login costs only that user's keys."""
    seen = report.evidence
    login_failures = set(map(str, seen.failed_logins.values())) if seen.keys is not None else set()
    for problem in report.problems:
        if problem.says not in login_failures:
            return problem.sentence
    if odd := (*seen.degraded, *seen.moving):
        return f"not ACTIVE: {', '.join(odd)}"
    if seen.keys is None or (seen.total or 0) > len(seen.keys):
        return "not all keys were listed"
    return "" if seen.counts.get(KEY_METRIC) else "CloudWatch has no key count"
