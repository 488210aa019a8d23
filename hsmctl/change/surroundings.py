"""Keeps a resumed operation from using other files, hosts or tokens than those for which it was planned."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import Conflict
from hsmctl.change.rules.operation import Operation
from hsmctl.change.rules.plan import Plan
from hsmctl.change.rules.uses import Uses, is_lasting

THIS_MACHINE = "this machine"


@dataclass(frozen=True, slots=True, kw_only=True)
class Surroundings:
    """What names mean in this process. Each meaning is a text without secrets; it is empty for an unknown name.

    A meaning that ends with THIS_MACHINE is another one on every machine.
    """

    machine: Callable[[], str] = str
    """This machine as the shared journal names it, HOST/ID; empty without a shared state."""
    client: Callable[[str], str] = str
    token: Callable[[str], str] = str
    setting: Callable[[str, str], str] = lambda key, _: key
    """Gets the key, and the id or name of the cluster."""

    def meanings(self, plan: Plan, uses: Iterable[Uses]) -> dict[str, str]:
        """What the names mean now for the cluster of a plan, by texts such as `client web1`."""

        def setting(key: str) -> str:
            return self.setting(key, plan.cluster_id or plan.subject)

        lookups = {
            f"{kind} {name}": (meaning_of, name)
            for step_uses in uses
            for kind, meaning_of, names in (
                ("client", self.client, step_uses.clients),
                ("token", self.token, step_uses.tokens),
                ("setting", setting, step_uses.settings),
            )
            for name in filter(None, names)
        }
        # Each name is looked up once, however many steps use it.
        return {label: meaning_of(name) for label, (meaning_of, name) in lookups.items()}

    def check(self, operation: Operation, uses: list[Uses]) -> None:
        """Refuse to resume an operation whose unfinished steps would use something else than was planned.

        Raises:
            Conflict: a path is relative, a name has another meaning, or they belong to another machine.
        """
        what = f"operation {operation.operation_id} cannot be resumed here"
        start_again = (
            Command("operation abandon", operation.operation_id, cluster=None, options={"--reason": Blank("TEXT")})
            + ", then run the command again"
        )
        current_meanings = self.meanings(operation.plan, uses)
        # Plans of earlier versions stored no meanings: those count as unchanged.
        planned_meanings = {
            label: operation.plan.meanings.get(label, meaning) for label, meaning in current_meanings.items()
        }
        files = [path for step_uses in uses for path in step_uses.files if path]
        keyring_entries = [f"keyring {entry}" for step_uses in uses for entry in step_uses.keyring]
        local_labels = [label for label, meaning in planned_meanings.items() if meaning.endswith(THIS_MACHINE)]
        machine_bound = [*files, *keyring_entries, *local_labels]
        if machine_bound and self._is_another_machine(operation.machine):
            why = f"it uses {machine_bound[0]} of the machine {operation.machine}"
            raise Conflict(what, why, "resume it there; or " + start_again)
        for path in files:
            if not is_lasting(path):
                raise Conflict(what, f"{path} may not be the same file as when the operation started", start_again)
        for label, meaning in current_meanings.items():
            if meaning != planned_meanings[label]:
                why = f"{label} was {planned_meanings[label] or 'not set'} and is now {meaning or 'not set'}"
                raise Conflict(what, why, "resume it with the earlier settings; or " + start_again)

    def _is_another_machine(self, machine: str) -> bool:
        """Only the ids of HOST/ID are compared, because a machine can get another host name."""
        machine_id = machine.rpartition("/")[2]
        own_id = self.machine().rpartition("/")[2]
        return machine_id not in ("", own_id)
