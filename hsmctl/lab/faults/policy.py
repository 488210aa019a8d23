"""The lab's injectable faults of HSM policies: a different quorum value, missing mTLS trust anchors, enforced mTLS.

The one-time event `quorum-expired` is handled here too. Clearing restores the previous policies, unless they were
changed in the meantime. `cryptography` is imported on first use.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace

from hsmctl.base.errors import Conflict
from hsmctl.lab.faults.fault import ActiveFaults, Family, Fault
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.hsm.policy import Enforcement, Policies, PolicyAnchor, policies_from

type Put = Callable[[str, Policies], None]
"""Replaces the policies of the HSM with this id."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PolicyFaults:
    """Injects and clears the faults of the family POLICIES."""

    lab: LabFolder
    active: ActiveFaults
    put: Put
    expire: Callable[[], None]
    """Expires all open quorum tokens."""
    hsms: Callable[[], Sequence[str]]
    """Returns the ids of all HSMs of the lab."""

    def prepare(self, fault: Fault) -> Fault:
        """Store each affected HSM's policies before and after the fault in the fault's `detail`.

        `detail["edits"]` maps an HSM's id to its policies `before` and `after`. A fault that names no HSM affects all.
        The only kind that does not last is `quorum-expired`, which needs no preparation.

        Raises Conflict if one of the HSMs already has a policy fault, or the fault would change nothing.
        """
        if not fault.kind.lasts:
            return fault
        hsms = [fault.hsm] if fault.hsm else list(self.hsms())
        for active_fault in self.active.family(Family.POLICIES):
            if set(active_fault.hsms) & set(hsms):
                what = f"{active_fault.hsms[0]} already has a policy fault"
                raise Conflict(
                    what, f"{active_fault.name} is active", f"hsmctl lab fault clear {active_fault.fault_id}"
                )
        edits = {hsm: self._compute_edit(fault, Policies.read(self.lab.node(hsm).policies)) for hsm in hsms}
        return replace(fault, detail={"edits": edits})

    def apply(self, fault: Fault) -> None:
        """Change the policies if the fault is active, or else restore them. Skip any that someone else changed.

        Raises Unreachable if an HSM does not answer.
        """
        if not fault.kind.lasts:
            self.expire()
            return
        is_active = any(active_fault.fault_id == fault.fault_id for active_fault in self.active.all())
        for hsm, edit in fault.detail["edits"].items():
            before, after = (policies_from(edit[name]) for name in ("before", "after"))
            expected_policies, new_policies = (before, after) if is_active else (after, before)
            if Policies.read(self.lab.node(hsm).policies) == expected_policies:
                self.put(hsm, new_policies)

    def _compute_edit(self, fault: Fault, before: Policies) -> Mapping[str, object]:
        after = _EDITS[fault.name](before)
        if after == before:
            raise Conflict(f"cannot inject {fault.name}", "it would change nothing", "choose another fault")
        return {"before": asdict(before), "after": asdict(after)}


def _with_other_quorum_value(before: Policies) -> Policies:
    return replace(before, quorum={**before.quorum, "user": 2 if before.quorum["user"] != 2 else 3})


def _without_anchors(before: Policies) -> Policies:
    return replace(before, anchors=())


def _with_mtls_enforced(before: Policies) -> Policies:
    """Require client certificates.

    An HSM without trust anchors gets an unrelated CA as its anchor, so that no client has a valid certificate.
    """
    from hsmctl.lab.hsm.provision import outer_certificate

    pem = outer_certificate("lab", "nobody").decode()
    unrelated_certificate = pem[pem.index("-----BEGIN CERTIFICATE") :]
    anchors = before.anchors or (PolicyAnchor(1, unrelated_certificate),)
    return replace(before, anchors=anchors, enforcement=Enforcement.CLUSTER)


_EDITS: Mapping[str, Callable[[Policies], Policies]] = {
    "quorum-value": _with_other_quorum_value,
    "anchor-missing": _without_anchors,
    "mtls-demanded": _with_mtls_enforced,
}
