"""Stores observations. Only the service that has looked may do so, never a command or a screen."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.state.recall import recall_if_readable
from hsmctl.state.rules.observation import (
    Finding,
    Memory,
    Method,
    Observation,
    Scope,
    Sighting,
    Subject,
    Topic,
    cut_off_id,
    sentence_finding,
)
from hsmctl.state.rules.open_problems import compact, unclosed

if TYPE_CHECKING:
    from hsmctl.state.io.history_file import History

_logger = logging.getLogger(__name__)


def store(history: History, cluster_id: str, observations: Sequence[Observation]) -> None:
    """Add observations after all stored ones; raises the errors of `History.change_memory`."""

    def append(memory: Memory) -> Memory:
        position = memory.position
        appended = list(memory.observations)
        for observation in observations:
            position = max(observation.at, position + timedelta.resolution)
            appended.append(replace(observation, position=position))
        check_times = memory.check_times | {observation.at for observation in observations if observation.verdict}
        return compact(replace(memory, observations=tuple(appended), check_times=check_times))

    history.change_memory(cluster_id, append)


def remember(history: History, cluster_id: str, earlier: Memory, observations: Sequence[Observation]) -> None:
    """Store the looks that began with this memory, if they add to it. A history that fails does not end the command."""
    troubled = {problem.finding.subject for problem in unclosed(earlier.observations)}
    news = [
        replace(look, follows=earlier.position)
        for look in observations
        if look.findings
        or look.sightings
        or look.verdict
        or look.details
        or look.key_count
        or troubled & look.scope.subjects
    ]
    if not news:
        return
    try:
        store(history, cluster_id, news)
    except (Unreachable, Conflict) as error:
        level = logging.WARNING if any(look.findings for look in news) else logging.INFO
        _logger.log(level, "status cannot show this result: %s", error)


def remember_hosts(
    history: History, cluster_id: str, now: datetime, sentences: Mapping[Subject, Sequence[str]], cause: str = ""
) -> None:
    """Store what is wrong with each of these subjects of client hosts; one without a sentence is in order."""
    findings = tuple(sentence_finding(subject, says, cause) for subject in sentences for says in sentences[subject])
    observation = Observation(at=now, scope=Scope(subjects=frozenset(sentences)), findings=findings)
    remember(history, cluster_id, recall_if_readable(history, cluster_id, now), [observation])


def remember_cut_off(history: History, cluster_id: str, now: datetime, host: str, says: str) -> None:
    """Store that a host did not connect to the HSMs, unless `client check` has found what is wrong with it."""
    memory = recall_if_readable(history, cluster_id, now)
    finding = replace(sentence_finding(Subject(Topic.CLIENT, host), says), problem_id=cut_off_id(host))
    known_findings = (problem.finding for problem in unclosed(memory.observations))
    if not any(known.subject == finding.subject and known.problem_id != finding.problem_id for known in known_findings):
        remember(history, cluster_id, memory, [Observation(at=now, scope=Scope(), findings=(finding,))])


def remember_deletion(history: History, cluster_id: str, now: datetime, is_deleted: Callable[[Finding], bool]) -> None:
    """Store that hsmctl has deleted a key or user, so that a reported one is not taken for lost."""
    memory = recall_if_readable(history, cluster_id, now)
    findings = (problem.finding for problem in unclosed(memory.observations))
    sightings = {finding.problem_id: Sighting.DELETION_SENT for finding in findings if is_deleted(finding)}
    observation = Observation(at=now, scope=Scope(method=Method.OPERATOR), sightings=sightings)
    remember(history, cluster_id, memory, [observation])
