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


def damaged(observation, note, about=""):
    """The observation with a note in a shape that no release writes."""
    if not note.name:
        return replace(observation, details={"shape": {"of": "tomorrow"}})
    return replace(observation, details={**observation.details, note.name.format(about): {"shape": 2}})


def damage(history, note, about="", cluster_id=CLUSTER):
    """Damage each stored note of that kind."""

    def change(memory):
        assert any(note.is_in(seen, about) for seen in memory.observations)
        observations = (damaged(seen, note, about) if note.is_in(seen, about) else seen for seen in memory.observations)
        return replace(memory, observations=tuple(observations))

    history.change_memory(cluster_id, change)


def keep(world, *observations):
    store(world.history, CLUSTER, observations)
