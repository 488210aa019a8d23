"""Refuses operations that CloudHSM does not support, before the operator is asked for a password.

Key services call `check` with a method of `CloudHsmToken` (in `token/rules/cloudhsm.py`), which returns a `Limit`, the
reason and the fix, if the operation is unsupported. Tokens other than CloudHSM's always pass.
"""

from collections.abc import Callable, Sequence

from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.connection import Service
from hsmctl.token.rules.cloudhsm import CloudHsmToken, Limit, is_cloudhsm
from hsmctl.token.rules.replica import Replica


class CloudHsmLimits(Service):
    """Applies `token.rules.cloudhsm` to the token of a command."""

    def check(self, replicas: Sequence[Replica], what: str, limit: Callable[[CloudHsmToken], Limit | None]) -> None:
        """Raise UsageError if the first replica belongs to CloudHSM and `limit` returns a refusal for it.

        Args:
            replicas: The HSMs or tokens that the command would try in turn. Without any, nothing is checked.
            what: The action, as it follows "cannot" in the message.
            limit: Judges the operation; it returns None if CloudHSM supports it.
        """
        if not replicas:
            return
        cloudhsm = self.limits_of(replicas[0])
        if cloudhsm and (refusal := limit(cloudhsm)):
            raise UsageError(f"cannot {what}", *refusal)

    def limits_of(self, replica: Replica) -> CloudHsmToken | None:
        """Return CloudHSM's limits for an HSM or token; None if it does not belong to CloudHSM."""
        if is_cloudhsm(replica):
            return CloudHsmToken(replica, lambda: self._is_fips(replica))
        return None

    def _is_fips(self, replica: Replica) -> bool:
        """Ask AWS whether the cluster is in FIPS mode; False if AWS cannot be read.

        Keys can be used without access to AWS. The PKCS#11 library then refuses what FIPS mode forbids.
        """
        try:
            return bool(replica.cluster_id) and self.account.cluster(replica.cluster_id).mode == "FIPS"
        except HsmctlError:
            return False
