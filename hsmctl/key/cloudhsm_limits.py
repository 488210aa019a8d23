"""Refuses what CloudHSM cannot do, before a password is asked for."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.connection import Service
from hsmctl.token.rules.cloudhsm import CloudHsm, Limit, is_cloudhsm
from hsmctl.token.rules.replica import Replica


class CloudHsmLimits(Service):
    """Applies `token.rules.cloudhsm` to the token of a command."""

    def check(self, replicas: Sequence[Replica], what: str, limit: Callable[[CloudHsm], Limit | None]) -> None:
        """Raise UsageError if the replicas are CloudHSM's and have this limit; `what` is the refused action."""
        if not replicas:
            return
        cloudhsm = self.for_replica(replicas[0])
        if cloudhsm and (refusal := limit(cloudhsm)):
            raise UsageError(f"cannot {what}", *refusal)

    def for_replica(self, replica: Replica) -> CloudHsm | None:
        """The limits of a replica; None if it is another token."""
        if is_cloudhsm(replica):
            return CloudHsm(replica, lambda: self._is_fips(replica))
        return None

    def _is_fips(self, replica: Replica) -> bool:
        """Only AWS knows the mode. Keys can be used without access to AWS, and then the library has to refuse."""
        try:
            return bool(replica.cluster_id) and self.account.cluster(replica.cluster_id).mode == "FIPS"
        except HsmctlError:
            return False
