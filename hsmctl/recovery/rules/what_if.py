"""Works out what the loss of an HSM, a zone or the region would mean for a cluster.

`cluster what-if` has the `LossFacts` read once, calls `simulate_loss` for each assumed `Loss`, and prints the findings.
They cover the remaining HSMs and throughput, the keys, the clients and KMS key stores.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from hsmctl.aws.cluster import Backup, Cluster, Hsm
from hsmctl.aws.key_store import KeyStore
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.findings import FindingLevel
from hsmctl.base.text_format import instant, list_names, pluralize
from hsmctl.cluster.rules.hsm_steps import find_hsm
from hsmctl.cluster.rules.safety_checks import newest_ready
from hsmctl.recovery.rules.client_loss import ClientFacts, judge_client
from hsmctl.recovery.rules.finding import BAD, OK, WARN, RecoveryFinding, unread, worst
from hsmctl.recovery.rules.sole_copies import TOPIC, judge_keys_by_evidence, judge_keys_by_inventory
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence
from hsmctl.sync.rules.listing.key_scope import KeyScope
from hsmctl.token.rules.replica import Reading

type KeyFacts = ClusterEvidence | tuple[Reading, ...]
"""What is known about the keys: a real cluster's counts and coverage, or the key list of each emulated HSM."""


@dataclass(frozen=True, slots=True)
class Loss:
    """The HSM, zone or region that is assumed to be lost."""

    kind: str
    """hsm, zone or region."""
    name: str

    def includes(self, hsm: Hsm) -> bool:
        """Return whether the HSM is among what is lost."""
        return self.kind == "region" or self.name in (hsm.hsm_id, hsm.zone)


@dataclass(frozen=True, slots=True, kw_only=True)
class LossFacts:
    """What was read about a cluster and what depends on it."""

    cluster: Cluster
    unhealthy: Outcome[frozenset[str]]
    """The ids of the HSMs that are unhealthy already, and so do not count as remaining."""
    keys: Outcome[KeyFacts]
    backups: Outcome[tuple[Backup, ...]]
    key_stores: Outcome[tuple[KeyStore, ...]]
    clients: tuple[ClientFacts, ...]
    needs_key_list: bool = False
    """False if the operator has accepted that the keys are only counted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LossOutcome:
    """The state of the cluster after one loss, and the findings about it."""

    cluster_id: str
    loss: Loss
    level: FindingLevel
    hsms_lost: tuple[str, ...]
    hsms_left: tuple[str, ...]
    findings: tuple[RecoveryFinding, ...]
    key_scope: KeyScope | None = None
    """Whose keys a client host has listed; null if it has listed none."""


def losses(cluster: Cluster, zone: str | None = None, hsm: str | None = None) -> tuple[Loss, ...]:
    """Return the loss of this HSM, or of this zone (by name or last letter), or else one loss for each zone."""
    if hsm is not None:
        return (Loss("hsm", find_hsm(cluster, hsm).hsm_id),)
    zones = cluster.hsms_by_zone()
    zone_losses = tuple(Loss("zone", name) for name in zones if zone in (None, name, name[-1:]))
    if not zone_losses:
        raise Conflict(f"{cluster.cluster_id} has no zone {zone}", f"its AZs: {', '.join(zones)}", "use one of them")
    return zone_losses


def simulate_loss(facts: LossFacts, loss: Loss, standby: Sequence[RecoveryFinding] = ()) -> LossOutcome:
    """Return the outcome of a loss.

    Args:
        standby: Findings on whether another region could take over, which are appended.
    """
    unhealthy_ids = facts.unhealthy.value if isinstance(facts.unhealthy, Ok) else frozenset()
    working = [hsm for hsm in facts.cluster.active_hsms if hsm.hsm_id not in unhealthy_ids]
    lost = [hsm for hsm in working if loss.includes(hsm)]
    remaining = [hsm for hsm in working if not loss.includes(hsm)]
    effects = _partial_loss_findings(facts, loss, lost, remaining) if remaining else _outage_findings(facts, loss)
    findings = (*effects, *_key_store_findings(facts, remaining), *standby)
    return LossOutcome(
        cluster_id=facts.cluster.cluster_id,
        loss=loss,
        level=worst(findings),
        hsms_lost=_sorted_ids(lost),
        hsms_left=_sorted_ids(remaining),
        findings=findings,
        key_scope=_key_scope(facts.keys),
    )


def _key_scope(keys: Outcome[KeyFacts]) -> KeyScope | None:
    if not isinstance(keys, Failed) and isinstance(keys.value, ClusterEvidence):
        return keys.value.key_scope
    return None


def _sorted_ids(hsms: Sequence[Hsm]) -> tuple[str, ...]:
    return tuple(sorted(hsm.hsm_id for hsm in hsms))


def _add_hsm_fix(cluster: Cluster, loss: Loss) -> str:
    """Return the command that adds an HSM in the remaining zone that has the fewest."""
    zones = {zone: len(hsms) for zone, hsms in cluster.hsms_by_zone().items() if zone != loss.name}
    if not zones:
        return (
            "the cluster has no other subnet: "
            + Command("cluster create", cluster=None, options={"--from-backup": Blank("BACKUP")})
            + ", with several --subnet"
        )
    return Command("hsm add", cluster=cluster.cluster_id, options={"--zone": min(zones, key=zones.__getitem__)})


def _partial_loss_findings(
    facts: LossFacts, loss: Loss, lost: Sequence[Hsm], remaining: Sequence[Hsm]
) -> Iterator[RecoveryFinding]:
    """Yield the findings for a loss that leaves at least one HSM."""
    hsm_count = len(lost) + len(remaining)
    fix = _add_hsm_fix(facts.cluster, loss)
    says = f"{len(remaining)} of {hsm_count} remain, in {pluralize(len({hsm.zone for hsm in remaining}), 'AZ')}"
    yield RecoveryFinding("HSMs", OK, says) if remaining[1:] else RecoveryFinding("HSMs", WARN, says, fix)
    if isinstance(facts.unhealthy, Failed):
        yield unread("HSM health", facts.unhealthy)
    says = (
        f"{100 * len(remaining) // hsm_count} % of the throughput remains; "
        f"the load per HSM is {hsm_count / len(remaining):.2f} times as high"
    )
    yield RecoveryFinding("capacity", *((OK, says, "") if len(remaining) > len(lost) else (WARN, says, fix)))
    yield from _key_findings(facts, set(_sorted_ids(lost)), set(_sorted_ids(remaining)))
    for client in facts.clients:
        yield from judge_client(client, facts.cluster, loss.name if loss.kind == "zone" else "", remaining)


def _key_findings(facts: LossFacts, lost: set[str], remaining: set[str]) -> Iterator[RecoveryFinding]:
    keys = facts.keys
    if isinstance(keys, Failed):
        yield unread(TOPIC, keys)
    elif isinstance(keys.value, ClusterEvidence):
        yield judge_keys_by_evidence(keys.value, lost, remaining, needs_list=facts.needs_key_list)
    else:
        yield from judge_keys_by_inventory(keys.value, lost, remaining)


def _outage_findings(facts: LossFacts, loss: Loss) -> Iterator[RecoveryFinding]:
    """Yield the findings for a loss that leaves no HSM."""
    is_region_lost = loss.kind == "region"
    names = tuple(client.name for client in facts.clients)
    yield RecoveryFinding("HSMs", BAD, "none left", "" if is_region_lost else _add_hsm_fix(facts.cluster, loss))
    yield RecoveryFinding(
        "clients", BAD, "no client can use the cluster" + (f": {list_names(names)}" if names else ""), "", names
    )
    if is_region_lost:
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


def _key_store_findings(facts: LossFacts, remaining: Sequence[Hsm]) -> Iterator[RecoveryFinding]:
    """Yield a finding for each KMS key store of the cluster.

    KMS needs one HSM to use keys, and two in different zones to create one (KMS developer guide).
    """
    if isinstance(facts.key_stores, Failed):
        yield unread("key stores", facts.key_stores)
        return
    stores = [store for store in facts.key_stores.value if store.cluster_id == facts.cluster.cluster_id]
    if not stores:
        yield RecoveryFinding("key stores", OK, "no KMS key store uses the cluster")
    for store in stores:
        yield RecoveryFinding(f"key store {store.name}", *_judge_key_store(store, len({hsm.zone for hsm in remaining})))


def _judge_key_store(store: KeyStore, remaining_zones: int) -> tuple[FindingLevel, str]:
    if store.state != "connected":
        return WARN, f"it is already {store.state}"
    if not remaining_zones:
        return BAD, "its KMS keys cannot be used"
    if remaining_zones == 1:
        return WARN, "existing KMS keys work, but creating new ones needs HSMs in two AZs"
    return OK, "enough HSMs remain to use and create KMS keys"
