"""Keeps a resumed operation from using other files, hosts or tokens than those for which it was planned.

Steps refer to hosts, tokens and settings by name, and the configuration can change while an operation is interrupted.
So when it starts, the plan stores the *meaning* of each name: for example, that `client web1` is the host 10.0.1.5. If
`web1` is 10.0.2.9 when somebody resumes it, that is refused. Files and keyring entries also tie an operation to the
machine on which it last ran.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import Conflict
from hsmctl.change.rules.operation import Operation
from hsmctl.change.rules.plan import Plan
from hsmctl.change.rules.uses import Uses, is_lasting

THIS_MACHINE = "this machine"


@dataclass(frozen=True, slots=True, kw_only=True)
class NameMeanings:
    """Functions that say what the name of a client host, token or setting refers to in this process.

    Each meaning is a text without secrets, and empty for an unknown name. One that ends with `THIS_MACHINE` refers to
    something else on every machine, even if the text is the same.
    """

    machine: Callable[[], str] = str
    """Returns this machine as the shared journal names it, HOST/ID; empty without shared state."""
    client: Callable[[str], str] = str
    token: Callable[[str], str] = str
    setting: Callable[[str, str], str] = lambda key, _: key
    """Returns the meaning of a setting, given its key and the id or name of the cluster."""

    def meanings(self, plan: Plan, uses: Iterable[Uses]) -> dict[str, str]:
        """Return the present meaning of each name that the steps use, by labels such as `client web1`."""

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

        Raises Conflict if a path is relative or means another file in each process (such as /dev/stdin), if a name has
        another meaning, or if the steps use something of another machine.

        Args:
            operation: The interrupted run of a plan; its `machine` started or last resumed it.
            uses: For each unfinished step, the files, keyring entries, hosts, tokens and settings that it names.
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
        """Return whether HOST/ID names another machine. Only the ID counts, because a host name can change."""
        machine_id = machine.rpartition("/")[2]
        own_id = self.machine().rpartition("/")[2]
        return machine_id not in ("", own_id)
