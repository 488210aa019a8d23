"""Writes the JSON file of `sync evidence`, which an operator attaches to an AWS Support case.

The file says which keys differ on which HSM or token (a replica), and has the cluster's state and the recent checks. It
is made from either kind of sync check: a `Report` compares replicas directly, and a `CoverageReport` judges a real
cluster by CloudWatch and cloudhsm-cli. Both give the same layout, in which `cells` is a key's state on each replica and
`drift` names the attributes that differ.

The file leaves the company, so keys are numbered unless names are requested, and users are not named. It contains no
certificate, no key value and no account id.
"""

import hashlib
import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path

from hsmctl import __version__
from hsmctl.aws.cluster import Cluster
from hsmctl.base.evidence import Failed
from hsmctl.base.json_encoding import json_value
from hsmctl.base.output_files import write_output
from hsmctl.base.text_format import pluralize
from hsmctl.connection import Connection
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.state.remember import remember
from hsmctl.state.rules.notes import EVIDENCE_SAVED
from hsmctl.state.rules.observation import Memory, Observation, Scope
from hsmctl.state.rules.past_check import Cell, PastCheck
from hsmctl.sync.checking.output_kinds import EVIDENCE_FILE
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, ClueSource, SyncFinding
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.replicas.compared_key import ComparedKey
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.sync.rules.verdict import SyncVerdict
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.replica import Reading

HISTORY = timedelta(days=7)
"""How far back the file lists earlier checks."""
_SCHEMA = "hsmctl/sync.evidence-bundle@1"


@dataclass(frozen=True, slots=True, kw_only=True)
class EvidenceFacts:
    """The facts that the file contains besides the report."""

    at: datetime
    environment: str
    region: str
    clusters: tuple[Cluster, ...]
    history: tuple[PastCheck, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class EvidenceFile:
    """The file that was written."""

    sha256: str
    """The checksum of the file."""
    keys: int
    """Keys in the file: those that differ, or are still changing."""
    says: str
    """That number in words, or why the keys are not known."""


def _describe_keys(report: Report | CoverageReport, differing: int) -> str:
    """Say how many differing keys a file has, or why the check could not find them."""
    if report.verdict is SyncVerdict.UNKNOWN:
        return "the keys could not be read"
    if not differing and isinstance(report, CoverageReport) and report.evidence.keys is None:
        return "no keys were listed"
    if not differing and report.verdict is SyncVerdict.INCOMPLETE:
        return "the check was incomplete"
    return pluralize(differing, "differing key")


def note_written(connection: Connection, facts: EvidenceFacts, path: Path) -> None:
    """Remember the file on this machine, so that writing it is not advised again."""
    for cluster in facts.clusters:
        scope = Scope(hsms=tuple(hsm.hsm_id for hsm in cluster.hsms))
        note = EVIDENCE_SAVED.added_to(Observation(at=facts.at, scope=scope, is_private=True), str(path.absolute()))
        remember(connection.history, cluster.cluster_id, Memory(), [note])


def write(file: Path, report: Report | CoverageReport, facts: EvidenceFacts, *, with_names: bool) -> EvidenceFile:
    """Write the file, and return its checksum and the number of keys in it.

    Raises UsageError if the file exists, and Denied if it cannot be written there.

    Args:
        with_names: Whether to include the labels and ids of the keys.
    """
    if isinstance(report, Report):
        keys = list(_compared_key_entries(report, names=with_names))
        check_fields = _comparison_fields(report)
    else:
        keys = list(_reported_key_entries(report, names=with_names))
        check_fields = _coverage_fields(report)
    content = json.dumps(json_value(_document(check_fields, facts, keys)), indent=1).encode() + b"\n"
    write_output(file, EVIDENCE_FILE, content)
    return EvidenceFile(
        sha256=hashlib.sha256(content).hexdigest(), keys=len(keys), says=_describe_keys(report, len(keys))
    )


def _document(
    check_fields: Mapping[str, object], facts: EvidenceFacts, keys: Sequence[Mapping[str, object]]
) -> Mapping[str, object]:
    return {
        "schema": _SCHEMA,
        "hsmctl": __version__,
        "made_at": facts.at,
        "environment": facts.environment,
        "region": facts.region or None,
        "clusters": [_cluster_entry(cluster) for cluster in facts.clusters],
        **check_fields,
        "keys": keys,
        "history": [_past_check_entry(check) for check in facts.history],
    }


def _comparison_fields(report: Report) -> Mapping[str, object]:
    """Return the file's fields for a comparison of replicas, without its sentence, which names crypto users.

    `reads` is how often replicas were read. In `scope`, `visible` is the most objects that the check saw on one
    replica, `total` the most token objects that one has, whoever owns them, and `full` whether the check saw them all.
    """
    return {
        "verdict": report.verdict,
        "says": f"{report.verdict}: {pluralize(len(report.differences), 'differing key')}",
        "reads": report.reads,
        "scope": {"visible": report.scope.visible, "total": report.scope.total, "full": report.scope.full},
        "replicas": [_replica_entry(reading) for reading in report.readings],
    }


def _coverage_fields(report: CoverageReport) -> Mapping[str, object]:
    """Return the file's fields for a real cluster, without sentences, which can name keys, users and hosts.

    Here `reads` is the number of crypto users that logged in, `visible` the number of keys that they listed, and
    `total` the highest key count in CloudWatch. `connected` is the number of HSMs that the client host reached, and
    `key_counts` an HSM's counts over time. A problem without key `references` is about no listed key, and goes into
    `other_problems`.
    """
    evidence = report.evidence
    counts = evidence.series.get(KEY_METRIC, {})
    total = max(evidence.counts.get(KEY_METRIC, {}).values(), default=None)
    return {
        "verdict": report.verdict,
        "says": f"{report.verdict}: {pluralize(len(report.problems), 'problem')}",
        "reads": len(evidence.as_users),
        "scope": {"visible": len(evidence.keys or ()), "total": total, "full": report.full_scope},
        "connected": evidence.connected,
        "replicas": [
            {
                "name": hsm.hsm_id,
                "group": hsm.zone or None,
                "address": None,
                "keys": hsm.keys,
                "error": None,
                "users": hsm.users,
                "key_counts": counts.get(hsm.hsm_id, ()),
            }
            for hsm in report.hsms
        ],
        "other_problems": [_location_fields(problem) for problem in report.problems if not problem.references],
    }


def _reported_key_entries(report: CoverageReport, *, names: bool) -> Iterator[Mapping[str, object]]:
    """Yield the keys that cloudhsm-cli reports as inconsistent, numbered; the halves of a pair are two.

    `reference` is cloudhsm-cli's number for the key, and `coverage` its word for whether all HSMs have it. `held`, the
    copies on each replica, stays empty, because cloudhsm-cli merges the answers of the HSMs. `evidence` has only the
    observations (clues) that come from CloudWatch or the audit log.
    """
    keys_by_reference = {key.reference: key for key in report.evidence.known_keys}
    problem_keys = (
        (finding, keys_by_reference[reference]) for finding in report.problems for reference in finding.references
    )
    for number, (finding, key) in enumerate(problem_keys, 1):
        name_fields = {}
        if names:
            name_fields = {"label": key.label.encode(errors="replace"), "id": _key_id(key)}
        yield {
            "key": number,
            **name_fields,
            "class": key.object_class,
            "algorithm": key.key_type,
            "cells": {hsm_id: _cell(finding, hsm_id) for hsm_id in report.evidence.active},
            "drift": key.differing,
            "held": {},
            "reference": key.reference,
            "coverage": key.coverage,
            **_location_fields(finding),
            "evidence": [
                clue for clue in finding.clues if clue.source in (ClueSource.CLOUDWATCH, ClueSource.AUDIT_LOG)
            ],
        }


def _cell(finding: SyncFinding, hsm_id: str) -> Cell:
    """Return a key's state on an HSM: missing if the finding names that HSM, and else "unproven".

    No HSM was read by itself, so the key's value on the others was not compared.
    """
    return Cell.MISSING if hsm_id in finding.hsms else Cell.UNPROVEN


def _key_id(key: ReportedKey) -> str:
    return str(key.attributes.get("id", "")).removeprefix("0x")


def _location_fields(finding: SyncFinding) -> Mapping[str, object]:
    """Return the fields that say on which HSMs a finding is, how certain that is, and since when."""
    return {
        "kind": finding.kind,
        "cause": finding.cause or None,
        "hsms": finding.hsms,
        "candidates": finding.candidates,
        "certainty": finding.certainty,
        "since": finding.since,
    }


def _replica_entry(reading: Reading) -> Mapping[str, object]:
    """Return one replica: the number of its keys, or why it could not be read."""
    replica = reading.replica
    outcome = reading.outcome
    key_count = None
    error = None
    if isinstance(outcome, Failed):
        error = str(outcome.error).removeprefix(f"{replica.name}: ")
    else:
        key_count = len(outcome.value.keys)
    return {
        "name": replica.name,
        "group": replica.group or None,
        "address": replica.address or None,
        "keys": key_count,
        "error": error,
    }


def _cluster_entry(cluster: Cluster) -> Mapping[str, object]:
    """Return the cluster and its HSMs as AWS identifies them, without certificates and tags."""
    return {
        "cluster_id": cluster.cluster_id,
        "state": cluster.state,
        "message": cluster.message or None,
        "hsm_type": cluster.hsm_type,
        "mode": cluster.mode,
        "hsms": [
            {
                "hsm_id": hsm.hsm_id,
                "state": hsm.state,
                "zone": hsm.zone,
                "eni": hsm.eni_id,
                "message": hsm.message or None,
            }
            for hsm in cluster.hsms
        ],
    }


def _compared_key_entries(report: Report, *, names: bool) -> Iterator[Mapping[str, object]]:
    """Yield the keys that differ or are still changing, numbered."""
    replicas = [reading.replica.name for reading in report.readings]
    for number, row in enumerate((*report.differences, *report.unsettled), 1):
        name_fields = {}
        if names:
            name_fields = {"label": row.identity.label, "id": row.identity.key_id}
        yield {
            "key": number,
            **name_fields,
            "class": row.identity.object_class,
            "algorithm": row.algorithm,
            "cells": dict(zip(replicas, row.cells, strict=True)),
            "drift": row.drift,
            "held": dict(zip(replicas, map(_holding_entries, _holdings(row)), strict=True)),
        }


def _holdings(row: ComparedKey) -> Sequence[tuple[Key, ...]]:
    """Return the copies of the key on each replica; empty ones if the comparison did not keep them."""
    return row.holdings or [() for _ in row.cells]


def _holding_entries(holding: tuple[Key, ...]) -> list[Mapping[str, object]]:
    """Return what one replica holds: attributes, and a short hash that shows which copies are equal.

    `attributes` are the boolean attributes that are true, and `not_told` those that the replica did not report. The
    hash is of the key's fingerprint (`material`), such as its check value, and never of its secret.
    """
    return [
        {
            "attributes": sorted(key.attributes),
            "not_told": sorted(key.unknown),
            "fingerprint": _short_hash(key),
        }
        for key in holding
    ]


def _short_hash(key: Key) -> str | None:
    if key.material is None:
        return None
    return hashlib.sha256(key.material.digest).hexdigest()[:8]


def _past_check_entry(check: PastCheck) -> Mapping[str, object]:
    """Return an earlier check without the names of its keys.

    `scope` names the clusters or replicas that it compared, and `keys` is the number of compared keys. `wrong` is, by
    replica, how many keys were missing, different or still changing there.
    """
    return {
        "at": check.at,
        "scope": check.scope,
        "verdict": check.verdict,
        "keys": check.keys,
        "wrong": {replica.name: replica.wrong for replica in check.replicas if replica.wrong},
        "unreadable": [replica.name for replica in check.replicas if replica.keys is None],
    }
