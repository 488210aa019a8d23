"""Writes the exporter's log: one line when a problem begins, and one when it ends.

A problem that cannot be seen for a while has not ended, and does not begin again afterwards.
"""

import logging
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from threading import Lock
from typing import Protocol

from hsmctl.base.errors import HsmctlError
from hsmctl.base.text_format import printable
from hsmctl.status.rules.problem import Problem, ProblemIdentity, StatusSeverity
from hsmctl.status.rules.problem_words import what_is_wrong
from hsmctl.status.rules.sources import BlindSpot
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.status.rules.unfinished import UnfinishedWork, blind_spots_of_work

_LOG_LEVELS = {
    StatusSeverity.CRITICAL: logging.ERROR,
    StatusSeverity.WARNING: logging.WARNING,
    StatusSeverity.UNKNOWN: logging.WARNING,
}
_NO_CLUSTER = ""


class LogFunction(Protocol):
    """Writes one line of the log; `extra` has the labels of the region that it is about."""

    def __call__(self, level: int, text: str, /, *, extra: Mapping[str, str] | None = None) -> None:
        """Write the line."""


@dataclass(frozen=True, slots=True)
class _Reported:
    """The problems of one cluster that have begun and not ended."""

    title: str
    problems: Mapping[ProblemIdentity, Problem]


class ProblemLog:
    """Remembers what was reported about one region of a context. It is thread-safe."""

    def __init__(self, labels: Mapping[str, str], log: LogFunction) -> None:
        self._labels = labels
        self._log = log
        self._lock = Lock()
        self._reported: dict[str, _Reported] = {}
        self._read_error = ""

    def note_failure(self, error: HsmctlError) -> None:
        """Report that the region's clusters could not be read, unless the last reading failed in the same way."""
        with self._lock:
            if error.what != self._read_error:
                self._write(logging.WARNING, f"could not be read: {error}")
            self._read_error = error.what

    def note_clusters(self, statuses: Sequence[ClusterStatus], expected_ids: Iterable[str] | None = None) -> None:
        """Report what has changed in a reading that AWS has answered.

        Args:
            expected_ids: The clusters that are reported as gone if they have no status; None for all known ones.
        """
        with self._lock:
            if self._read_error:
                self._write(logging.INFO, "can be read again")
            self._read_error = ""
            for status in statuses:
                cluster = status.cluster
                title = f"{cluster.name} ({cluster.cluster_id})" if cluster.name else cluster.cluster_id
                self._update(cluster.cluster_id, f"{title}: ", status.problems, status.blind_spots)
            if expected_ids is None:
                expected_ids = self._reported.keys() - {_NO_CLUSTER}
            for cluster_id in sorted({*expected_ids} - {status.cluster.cluster_id for status in statuses}):
                self._note_gone(cluster_id)

    def note_work(self, all_work: Sequence[UnfinishedWork]) -> None:
        """Report what has changed in the unfinished work that belongs to no cluster."""
        with self._lock:
            self._update(_NO_CLUSTER, "", [work.problem for work in all_work], blind_spots_of_work(all_work))

    def _note_gone(self, cluster_id: str) -> None:
        if reported := self._reported.pop(cluster_id, None):
            self._write(logging.WARNING, f"{reported.title}the cluster is gone, and so are its problems")
        else:
            self._write(logging.WARNING, f"{cluster_id}: not found")

    def _update(self, cluster_id: str, title: str, problems: Iterable[Problem], spots: Sequence[BlindSpot]) -> None:
        earlier = self._reported[cluster_id].problems if cluster_id in self._reported else {}
        lasting = {problem.identity: problem for problem in problems if problem.severity in _LOG_LEVELS}
        for identity, problem in lasting.items():
            if identity not in earlier or earlier[identity].severity is not problem.severity:
                self._write(_LOG_LEVELS[problem.severity], f"{title}{problem.severity}: {what_is_wrong(problem)}")
        for identity, problem in earlier.items():
            if identity in lasting:
                continue
            if any(spot.hides(problem) for spot in spots):
                lasting[identity] = problem
            else:
                self._write(logging.INFO, f"{title}ended: {what_is_wrong(problem)}")
        self._reported[cluster_id] = _Reported(title, lasting)

    def _write(self, level: int, text: str) -> None:
        line = f"{self._labels['context']}/{self._labels['region']}: {text}"
        self._log(level, printable(line), extra=self._labels)


class ProblemLogs:
    """One log for each region, which collections and probes share, so that neither repeats the other."""

    def __init__(self, log: LogFunction) -> None:
        self._log = log
        self._logs: dict[tuple[str, str], ProblemLog] = {}

    def of(self, labels: Mapping[str, str]) -> ProblemLog:
        """Return the log of the region with these labels."""
        return self._logs.setdefault((labels["context"], labels["region"]), ProblemLog(labels, self._log))
