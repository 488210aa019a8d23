"""The steps of a plan that initializes a cluster."""

from __future__ import annotations

from collections.abc import Mapping

from hsmctl.aws.cluster import ClusterState
from hsmctl.change.rules.plan import Action, Effect, Step
from hsmctl.change.rules.uses import Uses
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


def verify_uses(step: Step) -> Uses:
    """The root certificates of a hardware check."""
    if "skip" in step.inputs:
        return Uses()
    return Uses(files=tuple(step.inputs.values())) if step.inputs else Uses(settings=("hardware_roots",))


def sign_step(named: Mapping[str, str], words: str) -> Step:
    """Sign with the CA that `named` selects and `words` describe."""
    return Step(action=Action.SIGN_CSR, says=f"sign the HSM's CSR: {words}", effect=Effect.WAIT, inputs=named)


def sign_uses(step: Step) -> Uses:
    """The files or the token of the CA that signs."""
    named = step.inputs
    key = () if "token" in named else ("key",)
    return Uses(
        files=tuple(named.get(name, "") for name in (*key, "certificate", "passphrase_file", "signed", "anchor")),
        tokens=(named.get("token", ""),),
        settings=("customer_ca",) if named.get("ca") == "context" else (),
    )


def submit_step() -> Step:
    """Initialize the cluster, which cannot be undone."""
    return Step(
        action=Action.INITIALIZE,
        says="send the signed certificate and the trust anchor to AWS",
        effect=Effect.DESTROY,
        states=frozenset({ClusterState.UNINITIALIZED}),
        permissions=("cloudhsm:InitializeCluster",),
    )
