"""Every fault of the lab, done to the world in memory as AWS and cloudhsm-cli would show it."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import timedelta

from support.aws.memory_aws import CREATION_FAILED
from support.net.connectivity import scenario
from support.net.network_world import REGION, SnapshotNetwork
from support.world import CLUSTER, HSMS, NOW, World, customer_ca, hsm, three_hsms

from hsmctl.aws.cluster import Certificates, Hsm, HsmState
from hsmctl.base.errors import Denied, HsmctlError, Unreachable
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.host.rules.mtls import MtlsEnforcement
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.state.remember import store
from hsmctl.state.rules.observation import Observation, Scope

SICK, GOOD, KEY, USER = HSMS[1], HSMS[0], "db-kek", "crypto_user"
THROTTLED = Unreachable("cloudhsm:DescribeClusters", "AWS throttles requests")


@dataclass
class FaultyWorld(World):
    """A world with one client host, at a place in AWS's network."""

    source: str = ""

    @property
    def context(self) -> Context:
        """The context of a real cluster."""
        client = ClientEntry(name="app1", host="app1.internal", source=self.source)
        return Context(name="prod", clients=(client,), user=USER, password=Source(SourceKind.PROMPT))


type Fault = Callable[[FaultyWorld], object]


def healthy() -> FaultyWorld:
    """A cluster with a key, a trust anchor, a recent backup, and a client host that reaches every HSM."""
    made = FaultyWorld()
    made.plane.held[CLUSTER] = replace(
        three_hsms(),
        region=REGION,
        vpc_id="vpc-h",
        security_group="sg-hsm",
        certificates=Certificates(cluster=customer_ca()),
        hsms=tuple(map(_in_network, (1, 2, 3))),
    )
    made.plane.backup_list = tuple(
        replace(each, created=NOW - timedelta(hours=4)) for each in made.plane.backup_list[:1]
    )
    key = ReportedKey(reference="0x1", label=KEY, coverage="full", owners={USER: "full"})
    made.estate.keys = dict.fromkeys(HSMS, (1.0,) * 20)
    made.consoles.cluster.keys = (key,)
    made.consoles.cluster.anchors = {"0x01": ("anchor", set(HSMS))}
    made.clients.hosts = {"app1": tuple(f"10.0.{number}.10" for number in (1, 2, 3))}
    made.consoles.cluster.addresses = made.clients.hosts["app1"]
    _connect(made, "same-vpc")
    return made


def _in_network(number: int) -> Hsm:
    made = hsm(HSMS[number - 1], f"{REGION}{' abc'[number]}", f"10.0.{number}.10")
    return replace(made, eni_id=f"eni-h{number}", subnet_id=f"sn-h{number}")


def _connect(world: FaultyWorld, name: str) -> None:
    """The client and the network between it and the HSMs, as in this scenario."""
    document = scenario(name)
    world.network = SnapshotNetwork(document["snapshot"])
    world.source = document["client"].get("id") or document["client"]["addr"]


def _lose(world: FaultyWorld, *names: str) -> None:
    """The client host is not connected to these HSMs."""
    world.consoles.cluster.connected -= set(names)


def _refused(world: FaultyWorld) -> None:
    _lose(world, SICK)


def _down(world: FaultyWorld) -> None:
    _lose(world, SICK)
    world.estate.sick.add(SICK)
    world.estate.keys[SICK] = ()


def _mute(world: FaultyWorld) -> None:
    _lose(world, SICK)
    world.estate.delays[SICK] = timedelta(minutes=20)


def _frozen(world: FaultyWorld) -> None:
    world.estate.sick.add(SICK)
    world.consoles.cluster.down["app1"] = Unreachable("cloudhsm-cli on app1", "no answer")


def _state(state: HsmState) -> Fault:
    def change(world: FaultyWorld) -> None:
        cluster = world.plane.held[CLUSTER]
        hsms = tuple(replace(each, state=state) if each.hsm_id == SICK else each for each in cluster.hsms)
        world.plane.held[CLUSTER] = replace(cluster, hsms=hsms)
        world.plane.stuck = True

    return change


def _failed(world: FaultyWorld) -> None:
    """AWS could not create a fourth HSM."""
    cluster = world.plane.held[CLUSTER]
    new = replace(hsm("hsm-ddddddddddd", f"{REGION}a", None, HsmState.DEGRADED), eni_id="", message=CREATION_FAILED)
    world.plane.held[CLUSTER] = replace(cluster, hsms=(*cluster.hsms, new))


def _moved(world: FaultyWorld) -> None:
    """The HSM has another address, which the client does not know."""
    cluster = world.plane.held[CLUSTER]
    hsms = tuple(replace(each, address="10.0.2.99") if each.hsm_id == SICK else each for each in cluster.hsms)
    world.plane.held[CLUSTER] = replace(cluster, hsms=hsms)
    _lose(world, SICK)


def _replaced(world: FaultyWorld) -> None:
    """The HSM has no metrics yet, and a moment ago another was seen in its place."""
    world.estate.without_metrics.add(SICK)
    store(
        world.history,
        CLUSTER,
        [Observation(at=world.clock.now(), scope=Scope(hsms=(GOOD, "hsm-ooooooooooo", HSMS[2])))],
    )


def _maintained(world: FaultyWorld) -> None:
    """AWS lists the successor beside the HSM."""
    cluster = world.plane.held[CLUSTER]
    successor = replace(cluster.hsms[1], hsm_id="hsm-ddddddddddd", state=HsmState.CREATE_IN_PROGRESS)
    world.plane.held[CLUSTER] = replace(cluster, hsms=(*cluster.hsms, successor))
    world.plane.stuck = True


def _delay(seconds: int, *hsm_ids: str) -> Fault:
    return lambda world: world.estate.delays.update(dict.fromkeys(hsm_ids, timedelta(seconds=seconds)))


def _trail(world: FaultyWorld) -> None:
    world.trail.error = Denied("cloudtrail:LookupEvents", "not authorized")


def _logs(world: FaultyWorld) -> None:
    world.audit.errors = dict.fromkeys(("", *HSMS), Denied("logs:FilterLogEvents", "not authorized"))


def _key(count: float | None, **changes: object) -> Fault:
    """The key as cloudhsm-cli reports it, and the number of keys on the HSM."""

    def change(world: FaultyWorld) -> None:
        (key,) = world.consoles.cluster.keys
        world.consoles.cluster.keys = (replace(key, **changes),)  # type: ignore[arg-type]
        if count is not None:
            world.estate.keys[SICK] = (count,) * 20

    return change


def _user(**changes: object) -> Fault:
    """The user as it is on one HSM."""

    def change(world: FaultyWorld) -> None:
        users = world.consoles.cluster.users[SICK]
        users[USER] = replace(users[USER], **changes)  # type: ignore[arg-type]

    return change


def _quorum(world: FaultyWorld) -> None:
    world.consoles.cluster.disputed = {"user"}


def _anchor(world: FaultyWorld) -> None:
    world.consoles.cluster.anchors["0x01"][1].discard(SICK)


def _mtls(world: FaultyWorld) -> None:
    world.consoles.cluster.enforced = MtlsEnforcement.CLUSTER
    world.consoles.cluster.down["app1"] = Unreachable("cloudhsm-cli on app1", "the HSMs require a client certificate")


def _stale(world: FaultyWorld) -> None:
    world.clients.hosts["app1"] = world.clients.hosts["app1"][:1]
    world.consoles.cluster.addresses = world.clients.hosts["app1"]
    _lose(world, *HSMS[1:])


def _other_ca(world: FaultyWorld) -> None:
    world.clients.ca = "another CA"
    world.consoles.cluster.down["app1"] = Unreachable("cloudhsm-cli on app1", "certificate verify failed")


def _cloud(error: HsmctlError) -> Fault:
    def change(world: FaultyWorld) -> None:
        world.aws.error = world.plane.error = error

    return change


def _metrics(world: FaultyWorld) -> None:
    world.estate.keys_error = world.estate.sick_error = Denied("cloudwatch:GetMetricData", "not authorized")


def _kms(world: FaultyWorld) -> None:
    world.estate.stores_error = Denied("kms:DescribeCustomKeyStores", "not authorized")


def _network(name: str, *lost: str) -> Fault:
    """The client host is where this scenario has it, and has lost these HSMs."""

    def change(world: FaultyWorld) -> None:
        _connect(world, name)
        _lose(world, *lost)

    return change


def _nothing(_: FaultyWorld) -> None:
    """Stands for the faults of `WITHOUT_EFFECT`."""


_key_missing = _key(0.0, coverage="inconsistent")
_throttled = _cloud(THROTTLED)
ALL = HSMS[1:]
"""The memory's client host is always connected to one HSM, so that cloudhsm-cli starts."""
WITHOUT_EFFECT = {
    "it only takes time, which slow_world.py models": ("node-slow", "cloud-slow", "interfaces-many"),
    "it shows only when something is created": (
        "create-late",
        *("create-failing", "create-rejected", "create-invalid", "create-not-found", "create-denied"),
        "csr-swapped",
        "zone-unsupported",
        "quota-full",
        "subnet-full",
        "subnet-deleted",
    ),
    "it shows only beside a failed HSM, as in tests/model": ("hsm-recovery", "cluster-degraded", "changes-refused"),
    "it shows only when a backup is used": ("backup-taken", "backup-key-missing", "backup-damaged", "clone-source"),
    "it shows only when keys are used or something is changed": (
        "quorum-expired",
        "client-strict-hash",
        "kms-failing",
        "kms-time-up",
    ),
    "it needs a key on one HSM, as in test_refused_listing.py": ("client-strict-list",),
    "this world shares no state": ("s3-down",),
    "this world's audit logs never have an entry": ("logs-late", "logs-busy", "logs-second-layout"),
}
"""The faults that change nothing here, by the reason."""
FAULTS: dict[str, Fault] = {
    **{name: _nothing for names in WITHOUT_EFFECT.values() for name in names},
    "node-down": _down,
    "node-killed": _down,
    "node-mute": _mute,
    "node-frozen": _frozen,
    "hsm-replaced": _replaced,
    "hsm-maintenance": _maintained,
    "hsm-moved": _moved,
    "hsm-stuck": _state(HsmState.CREATE_IN_PROGRESS),
    "hsm-failed": _failed,
    "hsm-degraded": _state(HsmState.DEGRADED),
    "key-missing": _key_missing,
    "key-different": _key(None, differing=("check-value",)),
    "key-attribute": _key(None, differing=("extractable",)),
    "key-sole": _key(2.0, coverage="inconsistent"),
    "replication-slow": lambda world: world.estate.keys.update({SICK: (*[1.0] * 19, 0.0)}),
    "replication-cut": _key_missing,
    "user-missing": lambda world: world.consoles.cluster.users[SICK].pop(USER),
    "user-locked": _user(failures=5),
    "user-role": _user(role="admin"),
    "user-password": _user(password="another one"),
    "user-mfa": _user(mfa=True),
    "user-quorum": _user(quorum=True),
    "quorum-value": _quorum,
    "anchor-missing": _anchor,
    "mtls-demanded": _mtls,
    "client-stale": _stale,
    "client-ca": _other_ca,
    "certificate-wrong": _refused,
    "certificate-expired": _refused,
    "cloud-throttled": _throttled,
    "cloud-failing": _throttled,
    "region-down": _throttled,
    "region-denied": _cloud(Denied("cloudhsm:DescribeClusters denied", "by a service control policy")),
    "kms-denied": _kms,
    "metrics-denied": _metrics,
    "metrics-late": _delay(300, *HSMS),
    "metrics-skewed": _delay(60, SICK),
    "metrics-gaps": _delay(180, SICK),
    "trail-denied": _trail,
    "logs-denied": _logs,
    "net-route": _network("peering-without-a-route", *ALL),
    "net-acl": _network("closed-acl-between-subnets", *ALL),
    "net-acl-replies": _network("acl-without-replies", *ALL),
    "net-group": _network("client-without-the-group", *ALL),
    "net-peering-deleted": _network("peering-not-accepted", *ALL),
    "net-zone-detached": _network("transit-zone", HSMS[2]),
    "net-propagation": _network("transit-propagation", *ALL),
    "net-tunnel": _network("vpn-with-one-tunnel"),
    "net-tunnels": _network("vpn-without-tunnels", *ALL),
    "net-bgp": _network("dx-without-bgp", *ALL),
    "net-prefixes": _network("dx-narrow-prefix", *ALL),
    "net-certificate": _refused,
}


def allow_new_hsms(world):
    """Give the cluster a subnet in the AZ of each HSM, so that a replacement can be planned."""
    cluster = world.plane.held[CLUSTER]
    world.plane.held[CLUSTER] = replace(cluster, subnets={hsm.zone: hsm.subnet_id for hsm in cluster.hsms})
