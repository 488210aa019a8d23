"""What the loss of an HSM, a zone or the region would mean for a cluster."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from hsmctl.aws.cluster import Backup, Cluster, Hsm
from hsmctl.aws.key_store import KeyStore
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.findings import FindingLevel
from hsmctl.base.text_format import counted, instant, some
from hsmctl.cluster.rules.hsm_steps import find_hsm
from hsmctl.cluster.rules.safety_checks import newest_ready
from hsmctl.recovery.rules.client_loss import ClientFacts, client_after
from hsmctl.recovery.rules.finding import BAD, OK, WARN, RecoveryFinding, unread, worst
from hsmctl.recovery.rules.sole_copies import TOPIC, by_evidence, by_readings
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence
from hsmctl.sync.rules.key_scope import KeyScope
from hsmctl.token.rules.replica import Reading

KeyFacts = ClusterEvidence | tuple[Reading, ...]


@dataclass(frozen=True, slots=True)
class Loss:
    """What is assumed to be lost."""

    kind: str
    """hsm, zone or region."""
    name: str

    def takes(self, hsm: Hsm) -> bool:
        """Whether the HSM is lost with it."""
        return self.kind == "region" or self.name in (hsm.hsm_id, hsm.zone)


@dataclass(frozen=True, slots=True, kw_only=True)
class LossFacts:
    """What was read about a cluster and what depends on it."""

    cluster: Cluster
    unhealthy: Outcome[frozenset[str]]
    keys: Outcome[KeyFacts]
    backups: Outcome[tuple[Backup, ...]]
    key_stores: Outcome[tuple[KeyStore, ...]]
    clients: tuple[ClientFacts, ...]
    needs_key_list: bool = False
    """Whether the operator asked for a login, so that key counts alone do not pass."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LossOutcome:
    """The cluster after one loss."""

    cluster_id: str
    loss: Loss
    level: FindingLevel
    hsms_lost: tuple[str, ...]
    hsms_left: tuple[str, ...]
    findings: tuple[RecoveryFinding, ...]
    key_scope: KeyScope | None = None
    """Whose keys a client host has listed; null if it has listed none."""


def losses(cluster: Cluster, zone: str | None = None, hsm: str | None = None) -> tuple[Loss, ...]:
    """The loss of this zone, given by name or last letter, or of this HSM; else of each zone in turn."""
    if hsm is not None:
        return (Loss("hsm", find_hsm(cluster, hsm).hsm_id),)
    zones = cluster.hsms_by_zone()
    chosen = tuple(Loss("zone", name) for name in zones if zone in (None, name, name[-1:]))
    if not chosen:
        raise Conflict(f"{cluster.cluster_id} has no zone {zone}", f"its AZs: {', '.join(zones)}", "use one of them")
    return chosen


def after(facts: LossFacts, loss: Loss, standby: Sequence[RecoveryFinding] = ()) -> LossOutcome:
    """The cluster after a loss; `standby` says whether another region could take over."""
    sick = facts.unhealthy.value if isinstance(facts.unhealthy, Ok) else frozenset()
    working = [hsm for hsm in facts.cluster.active_hsms if hsm.hsm_id not in sick]
    lost = [hsm for hsm in working if loss.takes(hsm)]
    left = [hsm for hsm in working if not loss.takes(hsm)]
    effects = _reduced(facts, loss, lost, left) if left else _outage(facts, loss)
    findings = (*effects, *_key_stores(facts, left), *standby)
    return LossOutcome(
        cluster_id=facts.cluster.cluster_id,
        loss=loss,
        level=worst(findings),
        hsms_lost=_ids(lost),
        hsms_left=_ids(left),
        findings=findings,
        key_scope=_key_scope(facts.keys),
    )


def _key_scope(keys: Outcome[KeyFacts]) -> KeyScope | None:
    if not isinstance(keys, Failed) and isinstance(keys.value, ClusterEvidence):
        return keys.value.key_scope
    return None


def _ids(hsms: Sequence[Hsm]) -> tuple[str, ...]:
    return tuple(sorted(hsm.hsm_id for hsm in hsms))


def _add(cluster: Cluster, loss: Loss) -> str:
    """The command that adds an HSM where it helps most."""
    zones = {zone: len(hsms) for zone, hsms in cluster.hsms_by_zone().items() if zone != loss.name}
    if not zones:
        return (
            "the cluster has no other subnet: "
            + Command("cluster create", cluster=None, options={"--from-backup": Blank("BACKUP")})
            + ", with several --subnet"
        )
    return Command("hsm add", cluster=cluster.cluster_id, options={"--zone": min(zones, key=zones.__getitem__)})


def _reduced(facts: LossFacts, loss: Loss, lost: Sequence[Hsm], left: Sequence[Hsm]) -> Iterator[RecoveryFinding]:
    before = len(lost) + len(left)
    add = _add(facts.cluster, loss)
    says = f"{len(left)} of {before} remain, in {counted(len({hsm.zone for hsm in left}), 'AZ')}"
    yield RecoveryFinding("HSMs", OK, says) if left[1:] else RecoveryFinding("HSMs", WARN, says, add)
    if isinstance(facts.unhealthy, Failed):
        yield unread("HSM health", facts.unhealthy)
    says = (
        f"{100 * len(left) // before} % of the throughput remains; the load per HSM is {before / len(left):.2f} "
        "times as high"
    )
    yield RecoveryFinding("capacity", *((OK, says, "") if len(left) > len(lost) else (WARN, says, add)))
    yield from _keys(facts, set(_ids(lost)), set(_ids(left)))
    for client in facts.clients:
        yield from client_after(client, facts.cluster, loss.name if loss.kind == "zone" else "", left)


def _keys(facts: LossFacts, lost: set[str], left: set[str]) -> Iterator[RecoveryFinding]:
    keys = facts.keys
    if isinstance(keys, Failed):
        yield unread(TOPIC, keys)
    elif isinstance(keys.value, ClusterEvidence):
        yield by_evidence(keys.value, lost, left, needs_list=facts.needs_key_list)
    else:
        yield from by_readings(keys.value, lost, left)


def _outage(facts: LossFacts, loss: Loss) -> Iterator[RecoveryFinding]:
    whole = loss.kind == "region"
    names = tuple(client.name for client in facts.clients)
    yield RecoveryFinding("HSMs", BAD, "none left", "" if whole else _add(facts.cluster, loss))
    yield RecoveryFinding(
        "clients", BAD, "no client can use the cluster" + (f": {some(names)}" if names else ""), "", names
    )
    if whole:
        yield RecoveryFinding(TOPIC, BAD, "only keys in a backup copy or clone in another region survive")
    elif isinstance(facts.backups, Failed):
        yield unread(TOPIC, facts.backups)
    elif backup := newest_ready(facts.backups.value, facts.cluster.cluster_id):
        yield RecoveryFinding(TOPIC, BAD, f"only keys in {backup.backup_id} ({instant(backup.created)}) survive")
    else:
        yield RecoveryFinding(
            TOPIC,
            BAD,
            "all keys are lost: no READY backup (backups that failed a restore test are not counted)",
            Command("backup list", cluster=SAME_CLUSTER),
        )


def _key_stores(facts: LossFacts, left: Sequence[Hsm]) -> Iterator[RecoveryFinding]:
    """KMS needs one HSM to use keys, and two in different zones to create one (KMS developer guide)."""
    if isinstance(facts.key_stores, Failed):
        yield unread("key stores", facts.key_stores)
        return
    stores = [each for each in facts.key_stores.value if each.cluster_id == facts.cluster.cluster_id]
    if not stores:
        yield RecoveryFinding("key stores", OK, "no KMS key store uses the cluster")
    for store in stores:
        yield RecoveryFinding(f"key store {store.name}", *_key_store(store, len({hsm.zone for hsm in left})))


def _key_store(store: KeyStore, zones: int) -> tuple[FindingLevel, str]:
    if store.state != "connected":
        return WARN, f"it is already {store.state}"
    if not zones:
        return BAD, "its KMS keys cannot be used"
    if zones == 1:
        return WARN, "existing KMS keys work, but creating new ones needs HSMs in two AZs"
    return OK, "enough HSMs remain to use and create KMS keys"
