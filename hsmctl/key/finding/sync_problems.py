"""Looks up what earlier sync checks have found wrong with single keys of a cluster.

A PKCS#11 listing shows the keys of only one HSM, so it misses a key that this HSM lacks. `key list` and `key show` use
the stored findings to mention such keys. Commands that assign a label use them to refuse one that such a key still has.
"""

from collections.abc import Collection, Iterable

from hsmctl.base.command import Blank, Command
from hsmctl.base.text_format import age
from hsmctl.change.rules.plan import Precondition
from hsmctl.connection import Service
from hsmctl.key.rules.labels import label_in_use_failure
from hsmctl.state.recall import recall
from hsmctl.state.rules.observation import SeenKey, keys_of
from hsmctl.state.rules.open_problems import OpenProblem, unclosed_problems
from hsmctl.token.rules.key import Identity, Key, ObjectClass, text


class KeyProblems(Service):
    """Reads the open problems of keys. Every method raises an error if the stored checks cannot be read."""

    def describe_problems(self, cluster_id: str, label: bytes, reference: str = "") -> tuple[str, ...]:
        """Return what is wrong with the keys that have this label or reference, and when that was seen."""
        names = {text(label), reference} - {""}
        problems = (
            problem for key, problem in self._open_key_problems(cluster_id) if names & {key.label, key.reference}
        )
        return tuple(dict.fromkeys(map(self._describe, problems)))

    def labels_missing_from_listing(
        self, cluster_id: str, users: Iterable[str], listed: Iterable[Key]
    ) -> tuple[str, ...]:
        """Return the labels of the keys of `users` that a check found missing on an HSM and that `listed` lacks."""
        subjects = set(map(keys_of, users))
        missing = [
            key
            for key, problem in self._open_key_problems(cluster_id)
            if _is_missing(problem) and problem.finding.subject in subjects
        ]
        if not missing:
            return ()
        names = {(key.identity.object_class.value, text(key.identity.label)) for key in listed}
        return tuple(sorted({key.label for key in missing if (key.object_class, key.label) not in names}))

    def label_conflicts(
        self, cluster_id: str, new: Iterable[Identity], restored: Collection[str] = ()
    ) -> tuple[Precondition, ...]:
        """Return a failed precondition for each label in `new` that belongs to a key found missing on an HSM.

        Keys and certificates are compared separately, because a certificate may have the label of a key.

        Args:
            new: The class, id and label of the objects that are about to be created or renamed.
            restored: The references of keys that are being copied back from a clone; they are no conflict.
        """
        wanted = {(object_class == ObjectClass.CERTIFICATE, text(label)) for object_class, _, label in new if label}
        failures = {}
        for key, problem in self._open_key_problems(cluster_id):
            is_wanted = (key.object_class == ObjectClass.CERTIFICATE, key.label) in wanted
            if is_wanted and _is_missing(problem) and key.reference not in restored:
                failures[key.label] = self._label_conflict(cluster_id, key.label, problem)
        return tuple(failures.values())

    def _open_key_problems(self, cluster_id: str) -> list[tuple[SeenKey, OpenProblem]]:
        """Return the keys with open problems, except those that were being copied or that hsmctl has deleted.

        `finding.is_new` marks a key that was probably still on its way to the other HSMs, and `deleted_in` is set once
        hsmctl has sent a deletion. Findings that are not about one key have no `key`.
        """
        if not cluster_id:
            return []
        memory = recall(self.connection.history, cluster_id, self.clock.now())
        return [
            (problem.finding.key, problem)
            for problem in unclosed_problems(memory.observations)
            if problem.finding.key and not problem.finding.is_new and not problem.deleted_in
        ]

    def _describe(self, problem: OpenProblem) -> str:
        sentence = f"{problem.finding.says} (sync check, {age(self.clock.now(), problem.found_in.at)} ago)"
        if problem.vanished_in:
            sentence += "; a later check no longer listed it"
        return sentence

    def _label_conflict(self, cluster_id: str, label: str, problem: OpenProblem) -> Precondition:
        dismiss = Command("sync dismiss", label, cluster=cluster_id, options={"--reason": Blank("TEXT")})
        fix = "choose another label; only if no HSM has that key any more: " + dismiss
        return label_in_use_failure(label, self._describe(problem), fix)


def _is_missing(problem: OpenProblem) -> bool:
    """Return whether the key was not on every HSM (`is_partial`), or a later check no longer listed it."""
    return problem.finding.is_partial or problem.vanished_in is not None
