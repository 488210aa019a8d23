"""The last step of a copy: check that the keys copied to one HSM are on all HSMs of the cluster."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from hsmctl.base.errors import Conflict, Partial
from hsmctl.base.polling import Wait
from hsmctl.change.operations import Runner
from hsmctl.change.rules.operation import Found
from hsmctl.change.rules.plan import Action, Step
from hsmctl.key.list_and_generate import KeyService
from hsmctl.key.planned_tokens import token_uses
from hsmctl.key.rules.copy_rules import identities_of_inputs
from hsmctl.token.rules.key import Identity, Key
from hsmctl.token.rules.replica import Replica

_SECONDS = 30.0
"""Maximum time until every HSM lists the keys."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicationCheck:
    """Checks that every HSM of a cluster lists keys."""

    key: Callable[[], KeyService]
    place: Callable[[str, str | None], Replica]
    beside: Callable[[str], Sequence[Replica]]
    """The replicas of a cluster."""

    @property
    def runners(self) -> Mapping[Action, Runner]:
        """How to run the steps of `copy_rules.arrival_step`."""
        return {Action.WAIT_KEYS: Runner(run=self._run, uses=token_uses)}

    def _run(self, step: Step, _: Found) -> Wait[Found]:
        """Find the HSMs that list the keys.

        Raises:
            Conflict: The HSM that the keys were copied to does not list them.
            Partial: Another HSM does not list them in time, or cannot be read; running the step again repeats the
            check.
        """
        cluster_id, service = step.inputs["to_cluster"], self.key()
        first = self.place(step.inputs["to"], cluster_id)
        others = [each for each in self.beside(cluster_id) if each.realm == cluster_id and each != first]
        yield f"checking {', '.join(each.name for each in (first, *others))}"
        keys = _find_keys(
            identities_of_inputs(step.inputs), service.list([first], seconds=_SECONDS).inventory.keys, first
        )
        seen = service.seen(keys, (first, *others), seconds=_SECONDS)
        if seen.missing_on:
            what = f"not every HSM of {cluster_id} lists the copied keys"
            why = f"seen on {', '.join(seen.seen_on) or 'none'}, not in time on {', '.join(seen.missing_on)}"
            raise Partial(what, why, f"hsmctl sync check {cluster_id}")
        # Being listed is a report by the HSM, not a proof.
        return {"seen_on": f"{', '.join(seen.seen_on)} (reported)"}


def _find_keys(wanted: Sequence[Identity], keys: Sequence[Key], where: Replica) -> tuple[Key, ...]:
    """The wanted keys, as the HSM that they were copied to lists them."""
    found = tuple(key for key in keys if key.identity in wanted)
    gone = {*wanted} - {key.identity for key in found}
    if gone:
        raise Conflict(f"{gone.pop()} is gone", f"{where.name} does not list it", "hsmctl key list")
    return found
