"""The stored form of keys that a baseline or KMS expects in a cluster, and that no HSM has.

The HSMs agree about such a key, so a sync check cannot close its problem. Only a comparison that sees the key again
can, or a dismissal. The subjects have the topic TOKENS, because a colleague's earlier release could not read a new one.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from enum import StrEnum
from typing import Any

from hsmctl.state.rules.observation import StoredFinding, Subject, Topic

DISMISSAL_RECORD = "problem-dismissed"


class ExpectedBy(StrEnum):
    """Who expects the key. The word is the cause of the finding, and dismisses all findings with that cause."""

    BASELINE = "baseline"
    KEY_STORE = "key-store"

    def subject(self, source: str) -> Subject:
        """Return the subject for the path of a baseline file, or for the id of a key store."""
        return Subject(Topic.TOKENS, f"{self} {source}")

    def finding(self, source: str, name: str, loss_id: str, says: str) -> StoredFinding:
        """Return the finding about a key. Unlike its name, `loss_id` is of no other key."""
        subject = self.subject(source)
        problem_id = " ".join((*subject, loss_id))
        return StoredFinding(subject=subject, problem_id=problem_id, says=says, name=name, cause=self)


def is_lost_key(finding: StoredFinding) -> bool:
    """Return whether `ExpectedBy.finding` has made the finding."""
    return finding.cause in tuple(ExpectedBy)


def loss_id_of(finding: StoredFinding) -> str:
    """Return the id that a dismissal stores under `losses`, so that no later comparison reports this key again."""
    return finding.problem_id.removeprefix(" ".join(finding.subject)).lstrip()


def dismissed_loss_ids(records: Iterable[Mapping[str, Any]], cluster_ids: Collection[str]) -> set[str]:
    """Return the losses that these records of the journal have dismissed for any of the clusters."""
    own_records = (record for record in records if record.get("cluster") in cluster_ids)
    return {loss_id for record in own_records for loss_id in record.get("losses", ())}


def source_of(finding: StoredFinding) -> str:
    """Return the path of the baseline, or the id of the key store, that expects a lost key."""
    return finding.subject.name.partition(" ")[2]
