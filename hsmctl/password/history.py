"""Finds out from the journal of changes where a user's current and earlier passwords are stored.

A cluster that is restored from a backup has the passwords of that time, so the operator must be told where the old ones
were kept. And when a stored password is refused, its last change may explain why.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass

from hsmctl.aws.cluster import Backup
from hsmctl.base.errors import HsmctlError
from hsmctl.base.secret import REPLACED_SUFFIX, Source, SourceKind
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import OperationState
from hsmctl.change.rules.shared_inputs import StepUser
from hsmctl.change.rules.summary import PASSWORD_ACTIONS
from hsmctl.connection import Service
from hsmctl.host.rules.user import ADMIN_NAME
from hsmctl.password.rules.stored_password import LastChange


@dataclass(frozen=True, kw_only=True)
class OldPassword(Inputs):
    """Those inputs of a password-changing step that say where the old password remains."""

    cluster_id: str
    name: str
    """The name of the HSM user."""
    old_source: str = ""
    """Where the context read the old password, as `source_text` writes it; empty if it is not kept."""
    kept_in: str = ""
    """Where the old password was copied to; empty if its source was not overwritten."""


class ReplacedPasswords(Service):
    """Reads the password changes that the journal has recorded."""

    def describe_backup_passwords(self, backup: Backup) -> Iterator[str]:
        """Yield sentences that say where the passwords of a backup's users are stored.

        There is one for the admin, and one for each user whose password was changed after the backup. The first change
        after the backup shows where the password was at that time. If a change has overwritten that place, for this or
        another cluster, the first copy that was kept holds the password.
        """
        cluster_id = backup.source_cluster or backup.cluster_id
        changes = self._changes_since(backup)
        sources: dict[str, str] = {}
        for change in changes:
            if change.cluster_id == cluster_id:
                sources.setdefault(change.name, change.old_source)
        if admin_source := self._admin_source(cluster_id):
            sources.setdefault(ADMIN_NAME, admin_source)
        for name, source in sources.items():
            copies = [change.kept_in for change in changes if change.old_source == source and change.kept_in]
            if copies:
                yield f"the password of {name} was changed after the backup; the one that it restores is in {copies[0]}"
            else:
                yield (
                    f"the password of {name} at the time of the backup was in {source}; if hsmctl has replaced it "
                    f"there since, use the first copy after that time, named {REPLACED_SUFFIX.lstrip('.')}TIME"
                )

    def last_change(self, cluster_id: str, user: str) -> LastChange | None:
        """Return the last time that hsmctl set this user's password; None if the journal has no such step."""
        for operation in reversed(self.connection.operations.current()):
            for record in operation.steps:
                inputs = StepUser.of(record.step.inputs)
                sets_password = record.changed and record.step.action in PASSWORD_ACTIONS and not inputs.current
                if not sets_password or operation.target != cluster_id or inputs.name != user:
                    continue
                is_pending = inputs.rotate and any(StepUser.of(left.step.inputs).rotate for left in operation.left)
                is_open = operation.state is OperationState.OPEN and (is_pending or record in operation.left)
                return LastChange(
                    at=operation.updated_at or operation.plan.made_at,
                    place=real_place(inputs.sink),
                    left_in="" if inputs.rotate else real_place(inputs.old_source),
                    open_operation=operation.operation_id if is_open else "",
                    is_pending=is_pending,
                )
        return None

    def _changes_since(self, backup: Backup) -> list[OldPassword]:
        """Return the changes of stored passwords since the backup, on any cluster, oldest first."""
        changes = []
        for operation in self.connection.operations.all():
            if backup.created is None or operation.updated_at is None or operation.updated_at < backup.created:
                continue
            steps = (record.step for record in operation.steps if record.changed)
            changes += [OldPassword.of(step.inputs) for step in steps if StepUser.of(step.inputs).old_source]
        return changes

    def _admin_source(self, cluster_id: str) -> str:
        """Return where the context reads the admin's password of a cluster, which may no longer exist."""
        if cluster_id:
            with suppress(HsmctlError):
                return source_text(self.connection.context_of(cluster_id).password_source(ADMIN_NAME))
        return ""


def source_text(source: Source | None) -> str:
    """Return a source as a place, such as `file:PATH`; empty for one that stores nothing, such as a prompt."""
    if source is None or not source.is_writable:
        return ""
    return f"{source.kind}:{'/'.join(source.where)}"


def real_place(text: str) -> str:
    """Normalize a place, so that each store has one spelling; return "" if the text names none."""
    kind, _, where = text.partition(":")
    if kind == SourceKind.FILE:
        return f"{kind}:{os.path.realpath(where)}"
    return text if where else ""
