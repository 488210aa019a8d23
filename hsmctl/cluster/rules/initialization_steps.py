"""The steps of a plan that initializes a cluster."""

from __future__ import annotations

from collections.abc import Mapping

from hsmctl.aws.cluster import ClusterState
from hsmctl.change.rules.plan import Action, Effect, Step
from hsmctl.cluster.rules.cluster_steps import DESCRIBES


def fetch_step() -> Step:
    """Wait for the CSR of the first HSM."""
    return Step(
        action=Action.WAIT_CSR, says="fetch the CSR and the certificates", effect=Effect.WAIT, permissions=DESCRIBES
    )


def verify_step(identity: Mapping[str, str]) -> Step:
    """Check the hardware, unless `identity` says to skip that."""
    says = "skip the hardware check (UNVERIFIED)" if "skip" in identity else "verify both hardware certificate chains"
    return Step(action=Action.VERIFY_IDENTITY, says=says, effect=Effect.WAIT, inputs=identity)


def sign_step(named: Mapping[str, str], words: str) -> Step:
    """Sign with the CA that `named` selects and `words` describe."""
    return Step(action=Action.SIGN_CSR, says=f"sign the HSM's CSR: {words}", effect=Effect.WAIT, inputs=named)


def submit_step() -> Step:
    """Initialize the cluster, which cannot be undone."""
    return Step(
        action=Action.INITIALIZE,
        says="send the signed certificate and the trust anchor to AWS",
        effect=Effect.DESTROY,
        states=frozenset({ClusterState.UNINITIALIZED}),
        permissions=("cloudhsm:InitializeCluster",),
    )
