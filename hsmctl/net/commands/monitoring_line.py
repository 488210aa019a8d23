"""Formats the one-line result that the `net` checks give a monitoring system such as Nagios."""

from collections.abc import Sequence

_MAX_NAMED = 3
"""The maximum number of problems to name; the rest are only counted."""


def monitoring_line(summary: str, problems: Sequence[str]) -> str:
    """Return the summary, followed by the first problems and a count of the rest."""
    if not problems:
        return summary
    parts = list(problems[:_MAX_NAMED])
    if len(problems) > _MAX_NAMED:
        parts.append(f"{len(problems) - _MAX_NAMED} more")
    return f"{summary}: {', '.join(parts)}".rstrip(": ")
