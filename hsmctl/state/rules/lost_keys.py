"""The stored form of keys that an earlier listing, a baseline or KMS expects in a cluster, and that no HSM has.

The HSMs agree about such a key, so a check that passes cannot close its problem. Only one that sees the key again
can, or a dismissal. The subjects are stored with the topic TOKENS.

For example, a listing of the user `app` and the baseline `keys.json` both miss `invoices`. That makes two findings,
under the subjects `lost-keys app` and `baseline /path/keys.json`. They are *twins*: one `sync dismiss` ends both, and
its record in the journal keeps later checks from reporting the key again.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from enum import StrEnum
from typing import Any

from hsmctl.base.json_encoding import json_value
from hsmctl.base.typed_json import read_as
from hsmctl.state.rules.observation import SeenKey, StoredFinding, Subject, Topic

DISMISSAL_RECORD = "problem-dismissed"
_SHARE = "lost_share"


class ExpectedBy(StrEnum):
    """Who expects the key. The word is the cause of the finding, and dismisses all findings with that cause."""

    BASELINE = "baseline"
    KEY_STORE = "key-store"
    LISTING = "lost-keys"

    def subject(self, source: str) -> Subject:
        """Return the subject for the path of a baseline file, the id of a key store, or the owner of a listing."""
        return Subject(Topic.TOKENS, f"{self} {source}")

    def finding(self, source: str, name: str, loss_id: str, says: str, key: SeenKey | None = None) -> StoredFinding:
        """Return the finding about a key. Unlike its name, `loss_id` is of no other key.

        Args:
            key: What is known of the key, by which a listing and a baseline recognize each other's reports.
        """
        subject = self.subject(source)
        problem_id = " ".join((*subject, loss_id))
        details = json_value(key)
        return StoredFinding(subject=subject, problem_id=problem_id, says=says, name=name, cause=self, details=details)


_TWIN_CAUSES: Mapping[str, str] = {ExpectedBy.BASELINE: ExpectedBy.LISTING, ExpectedBy.LISTING: ExpectedBy.BASELINE}
"""For each of the two, the other one that can report the same key."""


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


def lost_key_of(finding: StoredFinding) -> SeenKey:
    """Return what is known of a lost key; only its name if release 0.11.0 or an earlier one has reported it."""
    try:
        return read_as(SeenKey, finding.details)
    except ValueError:
        return SeenKey(label=finding.name)


@dataclass(frozen=True, slots=True, kw_only=True)
class LostShare:
    """How many of the keys that one check has missed are lost, if the logs do not tell which."""

    lost: int
    gone: int
    missed_at: datetime


def with_share(finding: StoredFinding, share: LostShare) -> StoredFinding:
    """Return the finding about a key that is one of those."""
    return replace(finding, details={**read_as(dict[str, object], finding.details), _SHARE: json_value(share)})


def share_of(finding: StoredFinding) -> LostShare | None:
    """Return what `with_share` has stored; None if the key is known to be lost."""
    with suppress(ValueError):
        return read_as(LostShare, read_as(dict[str, object], finding.details).get(_SHARE))
    return None


def ended_losses(losses: Iterable[StoredFinding], back: Collection[StoredFinding]) -> set[str]:
    """Return the ids of the problems that end when these keys are back. The rest of a share was then deleted."""
    back_counts = Counter(map(share_of, back))
    deleted = (loss for loss in losses if (share := share_of(loss)) and back_counts[share] >= share.lost)
    return {loss.problem_id for loss in (*back, *deleted)}


def _may_be_same(first: SeenKey, second: SeenKey) -> bool:
    """Return whether a listing and a baseline mean one key by a label. An empty class or check value is unknown."""
    pairs = ((first.object_class, second.object_class), (first.check_value, second.check_value))
    return all(one == other or not (one and other) for one, other in pairs)


class KeysByLabel:
    """Lost keys, among which those of another report are found quickly, also if there are thousands."""

    def __init__(self, keys: Iterable[SeenKey]) -> None:
        self._keys: dict[str, list[SeenKey]] = {}
        for key in keys:
            self._keys.setdefault(key.label, []).append(key)

    def find(self, key: SeenKey) -> SeenKey | None:
        """Return the first that may be this key."""
        return next((other for other in self._keys.get(key.label, ()) if _may_be_same(key, other)), None)

    def remove(self, key: SeenKey) -> None:
        """Take out a key that `find` has returned."""
        self._keys[key.label].remove(key)


def with_twins(dismissed: Sequence[StoredFinding], findings: Iterable[StoredFinding]) -> list[StoredFinding]:
    """Return the dismissed findings, and those in which a listing or a baseline reports the same lost keys."""
    keys = {
        cause: KeysByLabel(lost_key_of(loss) for loss in dismissed if loss.cause == cause) for cause in _TWIN_CAUSES
    }
    dismissed_ids = {finding.problem_id for finding in dismissed}
    others = (
        finding for finding in findings if finding.cause in _TWIN_CAUSES and finding.problem_id not in dismissed_ids
    )
    twins = (finding for finding in others if keys[_TWIN_CAUSES[finding.cause]].find(lost_key_of(finding)))
    return [*dismissed, *twins]


def dismissal_fields(dismissed: Sequence[StoredFinding]) -> dict[str, object]:
    """Return what the journal's record of a dismissal says of lost keys, so that no later check reports them again."""
    keys = {cause: [lost_key_of(loss) for loss in dismissed if loss.cause == cause] for cause in _TWIN_CAUSES}
    return {
        "losses": [loss_id_of(finding) for finding in dismissed if is_lost_key(finding)],
        "lost_keys": json_value({str(cause): keys[cause] for cause in keys if keys[cause]}),
    }


def dismissed_keys(
    records: Iterable[Mapping[str, Any]], cluster_ids: Collection[str], reported_by: ExpectedBy
) -> Iterator[SeenKey]:
    """Yield the lost keys that these records of the journal have dismissed for any of the clusters."""
    for record in records:
        if record.get("cluster") in cluster_ids:
            with suppress(KeyError, TypeError, ValueError):  # it has no such key, or is garbled
                yield from [read_as(SeenKey, key) for key in record["lost_keys"][reported_by]]


def source_of(finding: StoredFinding) -> str:
    """Return the path of the baseline, or the id of the key store, that expects a lost key."""
    return finding.subject.name.partition(" ")[2]
