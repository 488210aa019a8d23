"""The one line that a check of the network gives a monitoring system."""

from __future__ import annotations

from collections.abc import Sequence

_MAX_NAMED = 3
"""Most problems to name; the rest is counted."""


def monitoring_line(summary: str, problems: Sequence[str]) -> str:
    """The summary, followed by the first problems."""
    if not problems:
        return summary
    parts = list(problems[:_MAX_NAMED])
    if len(problems) > _MAX_NAMED:
        parts.append(f"{len(problems) - _MAX_NAMED} more")
    return f"{summary}: {', '.join(parts)}".rstrip(": ")
