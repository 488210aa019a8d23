"""Reads the facts for the guards that any plan can have: the hold, and a client host's view of the cluster."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace

from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Failed, Ok
from hsmctl.change.playbook import Reader
from hsmctl.change.rules.impact import GuardInputs, HoldTerms
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Precondition
from hsmctl.cluster.change_preconditions import ChangePreconditions
from hsmctl.cluster.host_views import HostViews
from hsmctl.cluster.rules.safety_checks import no_hold
from hsmctl.connection import Service


class Guards(Service):
    """Supplies the readers that every playbook has."""

    @contextmanager
    def open_readers(self) -> Iterator[Mapping[str, Reader]]:
        """Yield the readers for one round of checks, which share one cloudhsm-cli on each host."""
        with self.use(HostViews).one_round(), self.use(ChangePreconditions).shared_readers() as readers:
            yield {**readers, SafetyCheck.HOLD: self._read_hold}

    def check_hold(self, cluster_id: str, own_hold: str | None = None) -> Precondition:
        """Check that the cluster is not on hold, or only has the hold whose `identity` is given."""
        try:
            hold = self.connection.holds.of(cluster_id)
        except HsmctlError as error:
            return no_hold(cluster_id, Failed(error))
        check = no_hold(cluster_id, Ok(hold))
        if hold and hold.identity == own_hold:
            return replace(check, what="the cluster is on hold only for this repair", holds=True)
        return check

    def check_connected(self, cluster_id: str, host: str) -> Precondition:
        """Check that a host is connected to every HSM, for a change that is part of a step of another kind."""
        inputs = GuardInputs(cluster_id=cluster_id, host=host).stored()
        guard = Precondition(key=SafetyCheck.CONNECTED, what="", holds=False, inputs=inputs)
        with self.open_readers() as readers:
            return readers[guard.key](guard, {})

    def _read_hold(self, guard: Precondition, results: StepResults) -> Precondition:
        cluster_id = GuardInputs.of(guard.inputs).cluster_id or results["cluster_id"]
        return replace(self.check_hold(cluster_id, HoldTerms.of(guard.inputs).own_hold), inputs=guard.inputs)
