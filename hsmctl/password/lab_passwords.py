"""Finds the passwords that the lab generated for its HSM users.

The lab never shows these passwords, so nobody could type them. The terminal UI asks `LabPasswords` for the file to read
one from, and the command line for the admin's.
"""

from hsmctl.base.secret import Source, SourceKind
from hsmctl.change.rules.operation import StepState
from hsmctl.change.rules.plan import Step
from hsmctl.change.rules.shared_inputs import StepUser
from hsmctl.change.rules.summary import PASSWORD_ACTIONS
from hsmctl.connection import Service
from hsmctl.host.rules.user import ADMIN_NAME
from hsmctl.password.history import real_place, source_text

_ACTIVATE = "activate"
"""The step that sets the first admin's password, as the journal names it."""


class LabPasswords(Service):
    """Finds a user's password file in the lab's `secrets` folder."""

    def source(self, cluster_id: str, user: str) -> Source | None:
        """Return the file with a user's password, or None if the lab has no usable one.

        The file is not usable if the cluster has refused a login of this user, or if hsmctl has last set the
        password from another place.
        """
        user = user.lower()
        path = self.connection.settings.lab_home / "secrets" / user
        if not (user.isidentifier() and path.is_file()):
            return None
        refusals = (login for login in self.connection.breaker.refused_logins() if not login.is_outdated)
        if any((login.cluster_or_token, login.user.lower()) == (cluster_id, user) for login in refusals):
            return None
        source = Source(SourceKind.FILE, (str(path),))
        if self._last_place(cluster_id, user) not in (None, real_place(source_text(source))):
            return None
        return source

    def _last_place(self, cluster_id: str, user: str) -> str | None:
        """Return the place of the password that hsmctl has last set; empty if it was typed, None if it has set none.

        A step counts only once it is done, because an admin logs in with the old password to change it.
        """
        place = None
        for operation in self.connection.operations.all():
            for record in operation.steps:
                if operation.target == cluster_id and record.state is StepState.DONE and _sets(record.step, user):
                    place = real_place(StepUser.of(record.step.inputs).sink)
        return place


def _sets(step: Step, user: str) -> bool:
    """Return whether the step gives this user a new password. The lab's own activation has no `sink`."""
    inputs = StepUser.of(step.inputs)
    if step.action == _ACTIVATE:
        return user == ADMIN_NAME and bool(inputs.sink)
    return step.action in PASSWORD_ACTIONS and inputs.name == user and not inputs.current
