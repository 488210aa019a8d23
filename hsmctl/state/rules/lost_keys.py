"""The stored form of keys that a baseline or KMS expects in a cluster, and that no HSM has.

The HSMs agree about such a key, so a sync check cannot close its problem. Only the same comparison or a dismissal can.
The subjects have the topic TOKENS, because a colleague's earlier release could not read a new topic.
"""

from __future__ import annotations

from enum import StrEnum

from hsmctl.state.rules.observation import StoredFinding, Subject, Topic


class ExpectedBy(StrEnum):
    """Who expects the key. The word is the cause of the finding, and dismisses all findings with that cause."""

    BASELINE = "baseline"
    KEY_STORE = "key-store"

    def subject(self, source: str) -> Subject:
        """Return the subject for the path of a baseline file, or for the id of a key store."""
        return Subject(Topic.TOKENS, f"{self} {source}")

    def finding(self, source: str, name: str, says: str) -> StoredFinding:
        """Return the finding about the key with this name."""
        subject = self.subject(source)
        return StoredFinding(subject=subject, problem_id=" ".join((*subject, name)), says=says, name=name, cause=self)


def is_lost_key(finding: StoredFinding) -> bool:
    """Return whether `ExpectedBy.finding` has made the finding."""
    return finding.cause in tuple(ExpectedBy)


def source_of(finding: StoredFinding) -> str:
    """Return the path of the baseline, or the id of the key store, that expects a lost key."""
    return finding.subject.name.partition(" ")[2]
