"""The kinds of failure ("fault") that can be injected into the lab, and the stored list of active faults.

The list says how the lab should be. Each kind belongs to a family, whose handler (see `injection.py`) changes its part
of the lab to match the list. So injecting, clearing and restarting all work the same way.
"""

import json
import threading
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from enum import StrEnum
from pathlib import Path
from typing import Any

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.lab.folder import write_private


class Family(StrEnum):
    """The part of the lab that a fault affects."""

    PROCESS = "process"
    """The process of an HSM."""
    SERVICE = "service"
    """The state of an HSM or cluster in CloudHSMv2."""
    KEYS = "keys"
    """Stored objects of an HSM."""
    BACKUP = "backup"
    """Backups and their contents."""
    REPLICATION = "replication"
    """Replication between HSMs."""
    USERS = "users"
    """The users of one HSM."""
    POLICIES = "policies"
    """Quorum values, trust anchors and mTLS of HSMs."""
    CLIENT = "client"
    """The CloudHSM configuration on the client host."""
    CERTIFICATE = "certificate"
    """The certificate of an HSM."""
    CLOUD = "cloud"
    """The answers of AWS services."""
    NETWORK = "network"
    """The network between the client host and the HSMs."""


class Parameter(StrEnum):
    """The parameters of faults, named as on the command line."""

    HSM = "hsm"
    KEY = "key"
    USER = "user"
    REGION = "region"
    SECONDS = "seconds"


@dataclass(frozen=True, slots=True)
class FaultKind:
    """One kind of fault."""

    name: str
    family: Family
    takes: tuple[Parameter, ...]
    """The parameters that the fault accepts; user, region and seconds have defaults."""
    says: str
    """The fault's effect, as a line of `lab fault list`."""
    seconds: float = 0.0
    """Default for the parameter seconds."""
    lasts: bool = True
    """Whether the fault stays until it is cleared; False for a one-time event."""
    anywhere: bool = False
    """Whether `--hsm` is optional; without it, the fault affects all HSMs."""


_TAKES_HSM = (Parameter.HSM,)
_TAKES_HSM_AND_KEY = (Parameter.HSM, Parameter.KEY)
_TAKES_HSM_AND_USER = (Parameter.HSM, Parameter.USER)
_TAKES_HSM_AND_SECONDS = (Parameter.HSM, Parameter.SECONDS)
_PROCESS = Family.PROCESS
_KEYS = Family.KEYS
_USERS = Family.USERS
_CLOUD = Family.CLOUD
_NETWORK = Family.NETWORK

HSM_FAILURES = ("node-down", "node-killed", "node-mute", "node-frozen", "hsm-degraded")
"""The faults with which an HSM counts as failed."""
_KINDS = (
    FaultKind("node-down", _PROCESS, _TAKES_HSM, "The HSM is stopped."),
    FaultKind("node-killed", _PROCESS, _TAKES_HSM, "The HSM process is killed while it is working."),
    FaultKind("node-mute", _PROCESS, _TAKES_HSM, "The HSM is stopped, and CloudWatch gets no value of it at all."),
    FaultKind("node-frozen", _PROCESS, _TAKES_HSM, "The HSM accepts connections and never answers."),
    FaultKind("node-slow", _PROCESS, _TAKES_HSM_AND_SECONDS, "Every answer of the HSM is delayed.", 2),
    FaultKind("hsm-replaced", Family.SERVICE, _TAKES_HSM, "AWS replaces the HSM: new id, same address.", lasts=False),
    FaultKind("hsm-moved", Family.SERVICE, _TAKES_HSM, "AWS replaces the HSM: new id, new address.", lasts=False),
    FaultKind(
        "hsm-recovery", Family.SERVICE, (Parameter.SECONDS,), "AWS replaces each failed HSM after some time.", 120
    ),
    FaultKind(
        "hsm-maintenance",
        Family.SERVICE,
        _TAKES_HSM_AND_SECONDS,
        "AWS replaces the HSMs in turn, with a pause before each.",
        30,
        anywhere=True,
    ),
    FaultKind("hsm-stuck", Family.SERVICE, (), "New HSMs stay in CREATE_IN_PROGRESS."),
    FaultKind(
        "hsm-failed", Family.SERVICE, (), "AWS cannot create new HSMs: they are DEGRADED until they are deleted."
    ),
    FaultKind("hsm-degraded", Family.SERVICE, _TAKES_HSM, "AWS shows the HSM as DEGRADED."),
    FaultKind("csr-swapped", Family.SERVICE, (), "An uninitialized cluster shows a CSR that is not from its HSM."),
    FaultKind(
        "clone-source", Family.REPLICATION, _TAKES_HSM, "New HSMs come from this HSM's backup, with its key faults."
    ),
    FaultKind("key-missing", _KEYS, (*_TAKES_HSM_AND_KEY, Parameter.SECONDS), "The key is missing on the HSM."),
    FaultKind("key-different", _KEYS, _TAKES_HSM_AND_KEY, "The HSM has a different key value under the same label."),
    FaultKind("key-attribute", _KEYS, _TAKES_HSM_AND_KEY, "The attribute extractable of the key differs on the HSM."),
    FaultKind("key-sole", _KEYS, _TAKES_HSM_AND_KEY, "The HSM has the only copy of the key."),
    FaultKind(
        "replication-slow",
        Family.REPLICATION,
        _TAKES_HSM_AND_SECONDS,
        "New keys are replicated to the HSM with a delay.",
        30,
    ),
    FaultKind("replication-cut", Family.REPLICATION, _TAKES_HSM, "New keys are not replicated to or from the HSM."),
    FaultKind("user-missing", _USERS, _TAKES_HSM_AND_USER, "The user is missing on the HSM."),
    FaultKind("user-locked", _USERS, _TAKES_HSM_AND_USER, "The user is locked on the HSM."),
    FaultKind("user-role", _USERS, _TAKES_HSM_AND_USER, "The user has a different role on the HSM."),
    FaultKind("user-password", _USERS, _TAKES_HSM_AND_USER, "The user has a different password on the HSM."),
    FaultKind("user-mfa", _USERS, _TAKES_HSM_AND_USER, "The HSM requires MFA from the user."),
    FaultKind("user-quorum", _USERS, _TAKES_HSM_AND_USER, "The user's quorum registration differs on the HSM."),
    FaultKind("quorum-value", Family.POLICIES, _TAKES_HSM, "The HSM requires a different number of approvals."),
    FaultKind("quorum-expired", Family.POLICIES, (), "All open quorum tokens expire.", lasts=False),
    FaultKind("anchor-missing", Family.POLICIES, _TAKES_HSM, "The trust anchors are missing on the HSM."),
    FaultKind("mtls-demanded", Family.POLICIES, _TAKES_HSM, "The HSM requires client certificates.", anywhere=True),
    FaultKind(
        "client-stale", Family.CLIENT, _TAKES_HSM, "HSMs are missing in the client's configuration.", anywhere=True
    ),
    FaultKind("client-ca", Family.CLIENT, (), "The client trusts the wrong CA."),
    FaultKind("client-strict-list", Family.CLIENT, (), "`key list` fails as a whole if a key is on only one HSM."),
    FaultKind("client-strict-hash", Family.CLIENT, (), "In FIPS mode, ECDSA needs a hash as strong as the curve."),
    FaultKind(
        "certificate-wrong", Family.CERTIFICATE, _TAKES_HSM, "The HSM's certificate is not issued by the customer CA."
    ),
    FaultKind("certificate-expired", Family.CERTIFICATE, _TAKES_HSM, "The HSM's certificate has expired."),
    FaultKind("cloud-throttled", _CLOUD, (), "AWS throttles every call."),
    FaultKind("cloud-failing", _CLOUD, (), "AWS answers every call with an internal error."),
    FaultKind("cloud-slow", _CLOUD, (Parameter.SECONDS,), "AWS answers every call with a delay.", 5),
    FaultKind("create-late", _CLOUD, (Parameter.SECONDS,), "AWS creates clusters and HSMs, but answers late.", 90),
    *(
        FaultKind(name, _CLOUD, _TAKES_HSM, f"CreateHsm gets {says}: once, or always in the HSM's AZ.", anywhere=True)
        for name, says in {
            "create-failing": "an internal failure",
            "create-rejected": "a service error",
            "create-invalid": '"invalid request"',
            "create-not-found": '"not found"',
            "create-denied": '"access denied"',
        }.items()
    ),
    FaultKind("region-down", _CLOUD, (Parameter.REGION,), "All AWS services of a region are unavailable."),
    FaultKind("region-denied", _CLOUD, (Parameter.REGION,), "A service control policy forbids a region."),
    FaultKind("zone-unsupported", _CLOUD, (), "The second AZ has no CloudHSM: new HSMs are refused there."),
    FaultKind("quota-full", _CLOUD, (), "The account's quota allows no further HSM."),
    FaultKind("cluster-degraded", _CLOUD, (), "AWS shows a cluster as DEGRADED while one of its HSMs has failed."),
    FaultKind("changes-refused", _CLOUD, (), "AWS adds and deletes no HSM while one has failed or is being replaced."),
    FaultKind("interfaces-many", _CLOUD, (), "EC2 searches all network interfaces only if it is asked for pages."),
    FaultKind("s3-down", _CLOUD, (), "S3 is unavailable, and with it the shared state of a team."),
    FaultKind("kms-denied", _CLOUD, (), "IAM denies every call to KMS."),
    FaultKind("kms-failing", _CLOUD, (), "KMS has an internal error when it connects a key store."),
    FaultKind("kms-time-up", _CLOUD, (), "KMS deletes scheduled keys and expiring key material at once."),
    FaultKind("subnet-full", _CLOUD, (), "For EC2 and KMS, the subnet of the last AZ has no free address."),
    FaultKind("subnet-deleted", _CLOUD, (), "For EC2 and KMS, the subnet of the last AZ is deleted."),
    FaultKind("metrics-denied", _CLOUD, (), "IAM denies every call to CloudWatch."),
    FaultKind(
        "metrics-late", _CLOUD, _TAKES_HSM_AND_SECONDS, "The HSM's values reach CloudWatch late.", 180, anywhere=True
    ),
    FaultKind("metrics-skewed", _CLOUD, (), "Each HSM is measured at another second of the minute."),
    FaultKind("metrics-gaps", _CLOUD, _TAKES_HSM, "One in five of the HSM's minutes has no values.", anywhere=True),
    FaultKind("trail-denied", _CLOUD, (), "IAM denies every call to CloudTrail."),
    FaultKind("logs-denied", _CLOUD, (), "IAM denies every call to CloudWatch Logs."),
    FaultKind(
        "logs-late", _CLOUD, _TAKES_HSM_AND_SECONDS, "The HSM's audit log reaches CloudWatch late.", 300, anywhere=True
    ),
    FaultKind("logs-busy", _CLOUD, (), "Logins and session keys fill each audit log with a million entries a day."),
    FaultKind("logs-second-layout", _CLOUD, (), "Audit entries have the fields Key Handle and Target User Name."),
    FaultKind("net-route", _NETWORK, _TAKES_HSM, "The HSMs' subnets have no route to the client.", anywhere=True),
    FaultKind("net-acl", _NETWORK, _TAKES_HSM, "A network ACL denies the HSMs' ports.", anywhere=True),
    FaultKind("net-acl-replies", _NETWORK, _TAKES_HSM, "A network ACL denies the HSMs' replies.", anywhere=True),
    FaultKind("net-group", _NETWORK, (), "The cluster's security group does not allow the client."),
    FaultKind("net-peering-deleted", _NETWORK, (), "The VPC peering is deleted; its routes are black holes."),
    FaultKind(
        "net-zone-detached", _NETWORK, _TAKES_HSM, "The transit gateway attachment has no subnet in the HSM's AZ."
    ),
    FaultKind("net-propagation", _NETWORK, (), "The transit gateway has no propagated route to the HSMs."),
    FaultKind("net-tunnel", _NETWORK, (), "One of the two VPN tunnels is down."),
    FaultKind("net-tunnels", _NETWORK, (), "Both VPN tunnels are down."),
    FaultKind("net-bgp", _NETWORK, (), "BGP is down on the VPN or virtual interface."),
    FaultKind("net-prefixes", _NETWORK, (), "Direct Connect announces only one subnet of the VPC."),
    FaultKind("net-certificate", _NETWORK, _TAKES_HSM, "A proxy in the path presents its own certificate."),
    FaultKind("backup-taken", Family.BACKUP, (), "AWS takes its daily backups now.", lasts=False),
    FaultKind("backup-key-missing", Family.BACKUP, (Parameter.KEY,), "The key is missing in the newest backup."),
    FaultKind("backup-damaged", Family.BACKUP, (), "No HSM can be restored from the newest backup."),
)

KINDS: Mapping[str, FaultKind] = {kind.name: kind for kind in _KINDS}
"""All kinds of fault, by name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Fault:
    """One fault with its parameters. It gets an id when it becomes active."""

    name: str
    hsm: str | None = None
    key: str | None = None
    """The label of the affected key."""
    user: str | None = None
    region: str | None = None
    seconds: float | None = None
    fault_id: str = ""
    since: float = 0.0
    """Time of injection, in seconds since the epoch."""
    heals: float | None = None
    """When the fault clears automatically, in seconds since the epoch; None if it stays until it is cleared."""
    detail: Mapping[str, Any] = field(default_factory=dict, repr=False)
    """The data that the fault's handler needs to apply and clear it, as plain JSON. A handler that changes several HSMs
    lists them as the keys of `edits`."""

    @property
    def kind(self) -> FaultKind:
        """Return the kind of fault that `name` stands for."""
        return KINDS[self.name]

    @property
    def number(self) -> int:
        """Return the number in the fault's id, such as 3 for `f3`. Faults are sorted by it."""
        return int(self.fault_id[1:])

    @property
    def hsms(self) -> tuple[str, ...]:
        """Return the ids of the HSMs that the fault has edited, or else of the one that it names."""
        return tuple(self.detail.get("edits", (self.hsm,) if self.hsm else ()))

    def described(self) -> dict[str, object]:
        """Return all fields except `detail`, for the output of the lab's commands."""
        return {name: value for name, value in asdict(self).items() if name != "detail"}


def new_fault(
    name: str,
    *,
    hsm: str | None = None,
    key: str | None = None,
    user: str | None = None,
    region: str | None = None,
    seconds: float | None = None,
) -> Fault:
    """Return a fault that is not active yet; raise UsageError if its name or parameters are wrong."""
    if name not in KINDS:
        raise UsageError(f"unknown fault {name}", "no fault has this name", "hsmctl lab fault list")
    kind = KINDS[name]
    parameters = {"hsm": hsm, "key": key, "user": user, "region": region, "seconds": seconds}
    for parameter, value in parameters.items():
        if value is not None and parameter not in kind.takes:
            raise UsageError(f"{name} does not take --{parameter}", hint="hsmctl lab fault list")
        is_required = parameter in kind.takes and parameter in (Parameter.HSM, Parameter.KEY) and not kind.anywhere
        if value is None and is_required:
            raise UsageError(f"{name} needs --{parameter}", hint=f"add --{parameter} {parameter.upper()}")
    if seconds is not None and seconds <= 0:
        raise UsageError(f"--seconds {seconds:g} is not allowed", "it must be more than 0", "--seconds 5")
    if Parameter.SECONDS in kind.takes:
        seconds = seconds or kind.seconds or None
    return Fault(name=name, hsm=hsm, key=key, user=user, region=region, seconds=seconds)


class ActiveFaults:
    """The active faults, oldest first, stored in a file that is written before a change takes effect."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lock = threading.Lock()
        stored: dict[str, Any] = json.loads(path.read_text()) if path.exists() else {"last": 0, "faults": []}
        self._last_number: int = stored["last"]
        self._faults = tuple(Fault(**fault) for fault in stored["faults"])

    def all(self) -> tuple[Fault, ...]:
        """Return all active faults."""
        return self._faults

    def of(self, *names: str, hsm: str | None = None) -> tuple[Fault, ...]:
        """Return the active faults with these names, optionally only those of one HSM."""
        return tuple(fault for fault in self._faults if fault.name in names and hsm in (None, fault.hsm))

    def family(self, family: Family) -> tuple[Fault, ...]:
        """Return the active faults of a family."""
        return tuple(fault for fault in self._faults if fault.kind.family is family)

    def find(self, id_or_name: str) -> tuple[Fault, ...]:
        """Return the active faults with this id or name; raise Conflict if there is none."""
        faults = tuple(
            fault
            for fault in self._faults
            if id_or_name in (fault.fault_id, fault.name, fault.name.removeprefix("net-"))
        )
        if not faults:
            raise Conflict(f"no fault {id_or_name}", "no active fault has this id or name", "hsmctl lab fault list")
        return faults

    def add(self, fault: Fault) -> Fault:
        """Add a fault; returns it with its new id."""
        with self._lock:
            self._last_number += 1
            numbered = replace(fault, fault_id=f"f{self._last_number}")
            self._save((*self._faults, numbered))
            return numbered

    def put(self, fault: Fault) -> None:
        """Store a fault that has an id, replacing the one with the same id."""
        with self._lock:
            others = [other_fault for other_fault in self._faults if other_fault.fault_id != fault.fault_id]
            self._save(tuple(sorted([*others, fault], key=lambda stored_fault: stored_fault.number)))

    def remove(self, fault_id: str) -> None:
        """Remove a fault."""
        with self._lock:
            self._save(tuple(fault for fault in self._faults if fault.fault_id != fault_id))

    def _save(self, faults: tuple[Fault, ...]) -> None:
        stored = {"last": self._last_number, "faults": [asdict(fault) for fault in faults]}
        write_private(self._path, json.dumps(stored, indent=1).encode())
        self._faults = faults
