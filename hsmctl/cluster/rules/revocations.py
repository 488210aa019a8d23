"""Tells which users, passwords, signing keys and trust anchors a change revokes. Older backups still have them."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from hsmctl.aws.cluster import Backup
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import Operation
from hsmctl.change.rules.plan import Step


@dataclass(frozen=True, kw_only=True)
class _AccessInputs(Inputs):
    """What the steps of `access` have stored, in any version; their own classes explain the fields."""

    name: str = ""
    admin: str = ""
    reference: str = ""
    certificate: str = ""
    current: bool = False
    replaces: bool = False
    gone: bool = False
    keeps_password: bool = False

    @property
    def holder(self) -> str:
        """The trust anchor or the user that the step changes. An approver registers its own key."""
        return self.certificate.strip() or self.reference or self.name or self.admin.lower()


def older_backup_warnings(steps: Sequence[Step]) -> tuple[str, ...]:
    """Return the one warning of a plan that revokes something."""
    revoked = dict.fromkeys(filter(None, (_revoked_by(step, steps) for step in steps)))
    if not revoked:
        return ()
    return (f"older backups keep {' and '.join(revoked)}, and a restore brings that access back",)


def revoked_since(backup: Backup, operations: Iterable[Operation]) -> list[str]:
    """Name what the backup has and these operations have revoked; not what was only created after it."""
    cluster_id = backup.source_cluster or backup.cluster_id
    revoked_by_holder: dict[str, list[str]] = {}
    new_holders = set()
    for operation in operations:
        is_earlier = backup.created and operation.updated_at and operation.updated_at < backup.created
        if operation.target != cluster_id or is_earlier:
            continue
        for step in (record.step for record in operation.steps if record.changed):
            inputs = _AccessInputs.of(step.inputs)
            holder = inputs.holder
            if step.action == "register-trust-anchor" and holder in revoked_by_holder:
                del revoked_by_holder[holder]
            elif step.action in ("create-user", "register-trust-anchor") and not inputs.current:
                new_holders.add(holder)
            elif holder not in new_holders and (revoked := _revoked_by(step, operation.plan.steps)):
                earlier = [] if step.action == "delete-user" else revoked_by_holder.get(holder, [])
                revoked_by_holder[holder] = [*earlier, revoked]
    return list(dict.fromkeys(revoked for names in revoked_by_holder.values() for revoked in names))


def _revoked_by(step: Step, steps: Sequence[Step]) -> str:
    """Name what one of a plan's steps revokes; empty if nothing, as when a repair sets the same thing again."""
    inputs = _AccessInputs.of(step.inputs)
    checks = (_AccessInputs.of(other.inputs) for other in steps if other.action == "check-user")
    intent = next(checks, _AccessInputs())
    match step.action:
        case "delete-user" if intent.gone:
            return f"user {inputs.name}"
        case "change-password" if not intent.keeps_password:
            return f"the old password of {inputs.name}"
        case "remove-mfa" if all(other.action != "enrol-mfa" for other in steps):
            return f"the old MFA key of {inputs.name}"
        case "enrol-mfa" if inputs.replaces:
            return f"the old MFA key of {inputs.name}"
        case "register-approver" if inputs.replaces:
            return f"the old approval key of {inputs.holder}"
        case "deregister-trust-anchor":
            return f"trust anchor {inputs.reference}"
    return ""
