"""Keeps a resumed operation from using other files, hosts or tokens than those for which it was planned."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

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

        names = {
            f"{kind} {name}": (meaning, name)
            for each in uses
            for kind, meaning, used in (
                ("client", self.client, each.clients),
                ("token", self.token, each.tokens),
                ("setting", setting, each.settings),
            )
            for name in filter(None, used)
        }
        return {what: meaning(name) for what, (meaning, name) in names.items()}

    def check(self, operation: Operation, uses: list[Uses]) -> None:
        """Refuse to resume an operation whose unfinished steps would use something else than was planned.

        Raises:
            Conflict: a path is relative, a name has another meaning, or they belong to another machine.
        """
        name, files = operation.operation_id, [path for each in uses for path in each.files if path]
        what = f"operation {name} cannot be resumed here"
        again = f"hsmctl operation abandon {name} --reason TEXT, then run the command again"
        now = self.meanings(operation.plan, uses)
        then = {each: operation.plan.meanings.get(each, meaning) for each, meaning in now.items()}
        keyring = (f"keyring {entry}" for each in uses for entry in each.keyring)
        local = [*files, *keyring, *(each for each, meaning in then.items() if meaning.endswith(THIS_MACHINE))]
        # Only the ids are compared, because a machine can get another host name.
        if local and operation.machine.rpartition("/")[2] not in ("", self.machine().rpartition("/")[2]):
            why = f"it uses {local[0]} of the machine {operation.machine}"
            raise Conflict(what, why, f"resume it there; or {again}")
        for path in files:
            if not is_lasting(path):
                raise Conflict(what, f"{path} may not be the same file as when the operation started", again)
        for each, meaning in now.items():
            if meaning != then[each]:
                why = f"{each} was {then[each] or 'not set'} and is now {meaning or 'not set'}"
                raise Conflict(what, why, f"resume it with the earlier settings; or {again}")
