"""Faults of policies: another quorum value, missing trust anchors, or enforced client certificates on some HSMs.

Clearing restores the previous policies, unless they were changed in the meantime. `cryptography` is imported on first
use.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace

from hsmctl.base.errors import Conflict
from hsmctl.lab.faults.fault import ActiveFaults, Family, Fault
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.hsm.policy import Enforcement, Policies, PolicyAnchor, policies_from

Put = Callable[[str, Policies], None]
"""Replaces the policies of an HSM."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PolicyFaults:
    """Handler of the family POLICIES."""

    lab: LabFolder
    active: ActiveFaults
    put: Put
    expire: Callable[[], None]
    """Expires all open quorum tokens."""
    hsms: Callable[[], Sequence[str]]

    def prepare(self, fault: Fault) -> Fault:
        """Determine the policies of each HSM before and after the fault."""
        if not fault.kind.lasts:
            return fault
        hsms = [fault.hsm] if fault.hsm else list(self.hsms())
        for other in self.active.family(Family.POLICIES):
            if set(other.hsms) & set(hsms):
                what = f"{other.hsms[0]} already has a policy fault"
                raise Conflict(what, f"{other.name} is active", f"hsmctl lab fault clear {other.fault_id}")
        edits = {hsm: self._edit(fault, Policies.read(self.lab.node(hsm).policies)) for hsm in hsms}
        return replace(fault, detail={"edits": edits})

    def apply(self, fault: Fault) -> None:
        """Change or restore the policies, except those changed by others in the meantime.

        Raises:
            Unreachable: an HSM does not answer.
        """
        if not fault.kind.lasts:
            self.expire()
            return
        inside = any(each.fault_id == fault.fault_id for each in self.active.all())
        for hsm, edit in fault.detail["edits"].items():
            before, after = (policies_from(edit[name]) for name in ("before", "after"))
            have, want = (before, after) if inside else (after, before)
            if Policies.read(self.lab.node(hsm).policies) == have:
                self.put(hsm, want)

    def _edit(self, fault: Fault, before: Policies) -> Mapping[str, object]:
        after = _EDITS[fault.name](before)
        if after == before:
            raise Conflict(f"cannot inject {fault.name}", "it would change nothing", "choose another fault")
        return {"before": asdict(before), "after": asdict(after)}


def _other_value(before: Policies) -> Policies:
    return replace(before, quorum={**before.quorum, "user": 2 if before.quorum["user"] != 2 else 3})


def _without_anchors(before: Policies) -> Policies:
    return replace(before, anchors=())


def _demanding(before: Policies) -> Policies:
    """Client certificates are required; without own trust anchors, an unknown CA is added, so no client has one."""
    from hsmctl.lab.hsm.provision import outer_certificate

    pem = outer_certificate("lab", "nobody").decode()
    stranger = pem[pem.index("-----BEGIN CERTIFICATE") :]
    anchors = before.anchors or (PolicyAnchor(1, stranger),)
    return replace(before, anchors=anchors, enforcement=Enforcement.CLUSTER)


_EDITS: Mapping[str, Callable[[Policies], Policies]] = {
    "quorum-value": _other_value,
    "anchor-missing": _without_anchors,
    "mtls-demanded": _demanding,
}
