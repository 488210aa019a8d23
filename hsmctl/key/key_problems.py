"""What sync checks have found about the keys of a cluster, for the commands that name keys.

A listing shows the keys of one HSM, so it cannot tell that the label of a key which that HSM lacks is in use.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from hsmctl.base.command import Blank, Command
from hsmctl.base.text_format import age
from hsmctl.change.rules.plan import Precondition
from hsmctl.connection import Service
from hsmctl.key.rules.labels import kept_label
from hsmctl.state.recall import recall
from hsmctl.state.rules.observation import SeenKey, keys_of
from hsmctl.state.rules.open_problems import OpenProblem, unclosed
from hsmctl.token.rules.key import Identity, Key, ObjectClass, text


class KeyProblems(Service):
    """Reads the open problems of single keys. All methods raise the errors of `recall`."""

    def sentences(self, cluster_id: str, label: bytes, reference: str = "") -> tuple[str, ...]:
        """Return what is wrong with the keys that have this label or reference, and when that was seen."""
        names = {text(label), reference} - {""}
        problems = (problem for key, problem in self._problems(cluster_id) if names & {key.label, key.reference})
        return tuple(dict.fromkeys(map(self._sentence, problems)))

    def left_out(self, cluster_id: str, users: Iterable[str], listed: Iterable[Key]) -> tuple[str, ...]:
        """Return the labels of the missing keys of these users that a listing lacks."""
        subjects = set(map(keys_of, users))
        missing = [
            key
            for key, problem in self._problems(cluster_id)
            if _is_missing(problem) and problem.finding.subject in subjects
        ]
        if not missing:
            return ()
        names = {(key.identity.object_class.value, text(key.identity.label)) for key in listed}
        return tuple(sorted({key.label for key in missing if (key.object_class, key.label) not in names}))

    def kept_labels(
        self, cluster_id: str, new: Iterable[Identity], restored: Collection[str] = ()
    ) -> tuple[Precondition, ...]:
        """Return a failed check for each label of the `new` objects that a key keeps which a check has found missing.

        `restored` are the references of keys that come back from a clone. A certificate may have the label of a key.
        """
        wanted = {(object_class == ObjectClass.CERTIFICATE, text(label)) for object_class, _, label in new if label}
        failures = {}
        for key, problem in self._problems(cluster_id):
            is_wanted = (key.object_class == ObjectClass.CERTIFICATE, key.label) in wanted
            if is_wanted and _is_missing(problem) and key.reference not in restored:
                failures[key.label] = self._failure(cluster_id, key.label, problem)
        return tuple(failures.values())

    def _problems(self, cluster_id: str) -> list[tuple[SeenKey, OpenProblem]]:
        """Return the keys with open problems, except those that were being copied or that hsmctl has deleted."""
        if not cluster_id:
            return []
        memory = recall(self.connection.history, cluster_id, self.clock.now())
        return [
            (problem.finding.key, problem)
            for problem in unclosed(memory.observations)
            if problem.finding.key and not problem.finding.is_new and not problem.deleted_in
        ]

    def _sentence(self, problem: OpenProblem) -> str:
        sentence = f"{problem.finding.says} (sync check, {age(self.clock.now(), problem.found_in.at)} ago)"
        if problem.vanished_in:
            sentence += "; a later check no longer listed it"
        return sentence

    def _failure(self, cluster_id: str, label: str, problem: OpenProblem) -> Precondition:
        dismiss = Command("sync dismiss", label, cluster=cluster_id, options={"--reason": Blank("TEXT")})
        fix = "choose another label; only if no HSM has that key any more: " + dismiss
        return kept_label(label, self._sentence(problem), fix)


def _is_missing(problem: OpenProblem) -> bool:
    return problem.finding.is_partial or problem.vanished_in is not None
