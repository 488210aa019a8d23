"""Says which passwords an activation or a `cluster up` must ask for, if they are typed and not saved.

A typed password lives only in the process that asked for it, and the journal has nothing derived from it. So each run
asks twice for one that it will set, and once for one that an earlier run has set and that it must log in with.
"""

from collections.abc import Iterable, Iterator
from functools import partial

from hsmctl.access.user import UserAccounts
from hsmctl.base.text_format import list_names
from hsmctl.change.rules.operation import Operation, StepRecord
from hsmctl.change.rules.plan import Step
from hsmctl.change.rules.shared_inputs import StepUser
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.takeover import leaves_open_to_takeover
from hsmctl.connection import Service
from hsmctl.initialization.io.activation import CliActivation
from hsmctl.initialization.rules.up_steps import FIRST_ADMIN, PlannedUser, UpAction
from hsmctl.password.passwords import Passwords
from hsmctl.password.rules.typed_place import TYPED, is_typed

_SETTING_ACTIONS = (ClusterAction.ACTIVATE, ClusterAction.CREATE_ADMIN, UpAction.ADD_USER)


class TypedPasswords(Service):
    """Finds the prompts that the remaining steps of an operation need."""

    def unset_users(self, operation: Operation) -> list[str]:
        """Return the users who have yet to get a typed password from the operation."""
        return [
            _user_of(record.step)
            for record in operation.left
            if record.step.action in _SETTING_ACTIONS and is_typed(StepUser.of(record.step.inputs).sink)
            if not self._has_taken_effect(record, operation)
        ]

    def new_secrets(self, user: str, operation: Operation) -> Iterator[StepSecret]:
        """Yield the prompt for a user's new password, if it is typed and not set yet."""
        if user in self.unset_users(operation):
            yield from self.use(Passwords).new_secrets(TYPED, user, _cluster_of(operation))

    def login_secrets(self, admin: str, place: str, operation: Operation) -> Iterator[StepSecret]:
        """Yield the prompt for the typed password of an admin whom this operation has created or will create."""
        if place != TYPED:
            return
        if admin in self.unset_users(operation):
            yield from self.new_secrets(admin, operation)
            return
        read = partial(self.use(Passwords).read_saved, TYPED, admin, operation.target)
        yield StepSecret(
            read=read, test=lambda: self.use(CliActivation).login(self.account.cluster(operation.target), admin, read())
        )

    def ask_before_resuming(self, operation: Operation) -> None:
        """Ask again for the new passwords of an operation that activates a cluster, before it buys anything more.

        A cluster that can be taken over is activated first if that needs no prompt. The later steps then ask for
        themselves, which is still before the next purchase.
        """
        if all(step.action != ClusterAction.ACTIVATE for step in operation.plan.steps):
            return
        users = self.unset_users(operation)
        if FIRST_ADMIN in users or not leaves_open_to_takeover(operation):
            for user in users:
                self.use(Passwords).prompt_for_new(user, _cluster_of(operation))

    def _has_taken_effect(self, record: StepRecord, operation: Operation) -> bool:
        """Return whether an interrupted step has set its password. Another one must not be asked for then."""
        if not record.changed:
            return False
        cluster = self.account.cluster(operation.target)
        name = _user_of(record.step)
        if record.step.action == UpAction.ADD_USER:
            users = self.use(UserAccounts).list(cluster, PlannedUser.of(record.step.inputs).host).users
            return any(user.name == name for user in users)
        return name in self.use(CliActivation).list_admins(cluster)


def unsaved_warnings(places: Iterable[tuple[str, str]]) -> Iterator[str]:
    """Yield a plan's warning about its typed passwords; `places` has each new user's name and place."""
    if users := [user for user, place in places if is_typed(place)]:
        yield f"a typed password is not saved, and nobody can recover it ({list_names(users)})"


def _user_of(step: Step) -> str:
    """Return the user whose password the step sets; the activation names none."""
    return StepUser.of(step.inputs).name or FIRST_ADMIN


def _cluster_of(operation: Operation) -> str:
    """Return the cluster's id, or its name until it is created. What was typed is kept under that."""
    return operation.found.get("cluster_id") or operation.plan.confirmed_by
