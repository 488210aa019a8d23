"""Holds CloudWatch's count of a cluster's token keys, and decides whether it can be compared with a listing.

A crypto user lists only the keys that it sees. If the listing has as many keys as CloudWatch counts, no other user has
any, and the listing is complete. But the count is some minutes older than the listing, so that conclusion is unsafe
while keys are being created or deleted.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import pairwise

from hsmctl.aws.metrics import Sample
from hsmctl.cluster.rules.count_gaps import SETTLED


@dataclass(frozen=True, slots=True)
class HighestKeyCount:
    """The number of token keys on the HSM that has the most; `keys` is None if it is unknown."""

    keys: int | None = None
    is_changing: bool = False
    """Whether the count keeps changing, or the audit logs show a newer key that was not listed."""

    def comparable_count(self, listed_keys: int) -> int | None:
        """Return the count to compare with a listing of this many keys; None if it shows nothing.

        A changing count equals the listing only by chance, and must not make the listing look complete.
        """
        if self.is_changing and self.keys == listed_keys:
            return None
        return self.keys


def keeps_changing(series: Iterable[Sequence[Sample]]) -> bool:
    """Return whether the count of an HSM has changed more than once in its last 15 minutes (`SETTLED`).

    Args:
        series: For each HSM, CloudWatch's values of its key count, oldest first.
    """
    for samples in series:
        values = [sample.value for sample in samples if samples[-1].at - sample.at <= SETTLED]
        changes = sum(earlier != later for earlier, later in pairwise(values))
        if changes > 1:
            return True
    return False
