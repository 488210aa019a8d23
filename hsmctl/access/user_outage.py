"""Decides which changes of a user may miss an HSM in an outage, and how they are finished.

Every repair needs an admin whose login works on all HSMs. So the user `admin` is never changed in an outage, and only
it may set another admin's password: two admins who changed each other would both be locked out.
"""

from hsmctl.access.actions import AccessAction
from hsmctl.access.user_inputs import CoverageInputs, DeletionInputs, MfaInputs, RoleInputs
from hsmctl.base.command import Command
from hsmctl.change.rules.impact import REPEAT, finish_by_sync_check, is_user_repair
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.user import ADMIN_NAME, KMS_USER, Role


def finish_deletion(step: Step, _: Plan) -> str:
    """Return how a user's deletion is finished; empty if it must reach every HSM."""
    return "" if DeletionInputs.of(step.inputs).name == ADMIN_NAME else REPEAT


def finish_setting(step: Step, plan: Plan) -> str:
    """Return how a step that sets a password is finished; empty if it must reach every HSM.

    No listing shows a differing password or MFA key, so a sync check cannot find those. KMS logs in on every HSM and
    replaces its password, so its user is changed on all or none.
    """
    user = RoleInputs.of(step.inputs)
    replaces_mfa = step.action == AccessAction.ENROL_MFA and MfaInputs.of(step.inputs).replaces
    if user.name in (ADMIN_NAME, KMS_USER) or replaces_mfa:
        return ""
    if user.role is Role.ADMIN and AdminAccess.of(step.inputs).admin.lower() != ADMIN_NAME:
        return ""
    sync_check = finish_by_sync_check(plan)
    change = Command("user change-password", user.name, cluster=plan.cluster_id)
    if step.action == AccessAction.CREATE_USER:
        return sync_check + f"; if {user.name} was also deleted in this outage, an HSM has its old password: " + change
    # A repair leaves a user with MFA exactly if it finds the key, whichever of the two the operator has asked for.
    if step.action == AccessAction.ENROL_MFA:
        return sync_check + f"; if the repair that it advises disables MFA, {REPEAT}"
    ends_mfa = step.action == AccessAction.REMOVE_MFA and not CoverageInputs.of(plan.steps[-1].inputs).had_mfa
    if is_user_repair(plan) and not ends_mfa:
        return sync_check + "; if that passes although you have set a new password: " + change
    return f"{REPEAT}; until then, an HSM that returns refuses the new password and can lock {user.name}"
