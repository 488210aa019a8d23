"""Remembers for `status` that a new password has missed an HSM, until a later change reaches all of them."""

from hsmctl.access.actions import AccessAction
from hsmctl.access.user_inputs import CoverageInputs
from hsmctl.change.rules.impact import MISSES_HSM, is_user_repair
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Plan
from hsmctl.connection import Service
from hsmctl.state.recall import recall_if_readable
from hsmctl.state.remember import remember
from hsmctl.state.rules.partial_password import password_observation

_SETS_ON_EVERY_HSM = {AccessAction.CHANGE_PASSWORD, AccessAction.ENROL_MFA, AccessAction.REMOVE_MFA}


class PartialPasswords(Service):
    """Opens and closes the stored problem of a password that only some HSMs have."""

    def note(self, plan: Plan, results: StepResults) -> None:
        """Store what a finished user plan means for that problem."""
        user = CoverageInputs.of(plan.steps[-1].inputs)
        actions = {step.action for step in plan.steps}
        cluster_id = results["cluster_id"]
        if MISSES_HSM not in results:
            if user.gone or actions & _SETS_ON_EVERY_HSM:
                self._store(cluster_id, user.name, ())
        elif AccessAction.CHANGE_PASSWORD in actions and not is_user_repair(plan):
            hsms = self.account.cluster(cluster_id).hsms
            # A host does not say which HSM it misses.
            doubtful_hsms = [hsm for hsm in hsms if hsm.is_degraded_member] or hsms
            self._store(cluster_id, user.name, tuple(hsm.hsm_id for hsm in doubtful_hsms))

    def _store(self, cluster_id: str, user: str, doubtful_hsms: tuple[str, ...]) -> None:
        history = self.connection.history
        now = self.clock.now()
        memory = recall_if_readable(history, cluster_id, now)
        remember(history, cluster_id, memory, [password_observation(user, doubtful_hsms, now)])
