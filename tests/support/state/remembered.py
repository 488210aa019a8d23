"""Observations for tests, as the services would store them."""

from dataclasses import replace

from support.sample_cluster import CLUSTER, NOW

from hsmctl.base.evidence import Ok
from hsmctl.state.remember import store
from hsmctl.state.rules.earlier_releases import with_earlier_releases
from hsmctl.state.rules.observation import Memory, Observation, Scope, SeenKey, Subject, Topic, sentence_finding
from hsmctl.state.rules.past_check import PastCheck
from hsmctl.sync.rules.evidence.observed import stored_finding


def _look(finding, at):
    return Observation(at=at, position=at, scope=Scope(subjects=frozenset({finding.subject})), findings=(finding,))


def found(finding, topic="keys", at=NOW):
    """A look with this finding of a sync check."""
    stored = stored_finding(finding, Subject(Topic(topic)))
    if finding.references:
        stored = replace(stored, key=SeenKey(label=finding.name, reference=finding.references[0]))
    return _look(stored, at)


def said(topic, name, says):
    """A look that found this sentence."""
    return _look(sentence_finding(Subject(Topic(topic), name), says), NOW)


def verdict_only(verdict, says=""):
    """A check of which only the verdict is known."""
    check = PastCheck(at=NOW, scope=CLUSTER, verdict=verdict, says=says, exit=1, keys=1, replicas=())
    return with_earlier_releases(Memory(), (), [check]).observations[0]


def memory_of(*observations):
    return Ok(Memory(observations=observations))


def keep(world, *observations):
    store(world.history, CLUSTER, observations)
