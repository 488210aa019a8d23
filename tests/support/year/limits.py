"""The verdicts that `limits.md` declares: on a busy cluster, the counts show a gap of one key only most of the time."""

from collections import Counter

from support.year.judge import EARLY_ENDS, FALSE_PAGES, LATE_PAGES
from support.year.troubles import CRON, EXPORTER

LATE_GAP = "a key that is only counted is paged late"
DROWNED_GAP = "the page about a key that is only counted ends early"
STALE_GAP = "the counts are paged as different after the cure"
_OF_COUNTED_KEYS = {LATE_PAGES: LATE_GAP, EARLY_ENDS: DROWNED_GAP}


def count_by_limit(verdicts):
    """Count each verdict under its limit, or else as itself. The jobs that fail with a stale gap are part of it."""
    stale_days = {verdict.day for verdict in verdicts if _limit_of(verdict) == STALE_GAP}
    return Counter(
        _limit_of(verdict) or verdict
        for verdict in verdicts
        if not (verdict.kind in (CRON, EXPORTER) and verdict.day in stale_days)
    )


def _limit_of(verdict):
    if verdict.kind in ("missing_counted_key", "last_counted_copy"):
        return _OF_COUNTED_KEYS.get(verdict.count)
    if verdict.count == FALSE_PAGES and verdict.evidence.startswith("The HSMs have different numbers of keys"):
        return STALE_GAP
    return None
