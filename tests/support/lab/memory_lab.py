"""The lab's supervisor in memory."""

from collections.abc import Iterator
from dataclasses import replace

from support.aws.memory_aws import FakePlane
from support.lab.fake_faults import FakeFaults
from support.sample_cluster import ENDPOINT, REGION, ZONES

from hsmctl.aws.cluster import Cluster, ClusterState, Hsm
from hsmctl.base.errors import Conflict
from hsmctl.lab_client.values import CloneUser, LabClone, LabContext, LabNode, LabOptions, LabStatus


class FakeLab:
    """Implements LabControl for a lab whose cluster is in a FakePlane."""

    def __init__(self, plane: FakePlane, faults: FakeFaults) -> None:
        self._plane = plane
        self._faults = faults
        self.running = True
        self.exists = True
        self.dead: set[str] = set()
        """The ids of HSMs whose process has died."""
        self.waiting: dict[str, int] = {}
        """Number of changes by HSM that were not copied to it yet."""
        self.options = LabOptions()
        self.equipped = ""
        """The cluster that the client host was configured for."""
        self.hardened = ""
        self.slow_factor = 0.0

    def start(self, options: LabOptions) -> LabStatus:
        if self.exists and options != self.options:
            raise Conflict("a lab with other options exists", "it has 3 HSMs", "hsmctl lab reset --yes")
        self.running, self.exists, self.options = True, True, options
        return self.status()

    def is_stopped(self) -> bool:
        return self.exists and not self.running

    def activate(self, cluster_id: str) -> None:
        self._plane.held[cluster_id] = replace(self._plane.held[cluster_id], state=ClusterState.ACTIVE)

    def seed(self, hsm_id: str, count: int) -> int:
        return count

    def equip(self, cluster_id: str) -> None:
        self.equipped = cluster_id

    def harden(self, cluster_id: str) -> None:
        self.hardened = cluster_id

    def slow_down(self, factor: float) -> None:
        self.slow_factor = factor

    def status(self) -> LabStatus:
        clusters = self._plane.held.values() if self.exists else ()
        return LabStatus(
            running=self.running,
            healthy=self.running and not self.dead,
            folder="/tmp/lab",
            endpoint_url=ENDPOINT if self.running else None,
            env={"AWS_ENDPOINT_URL": ENDPOINT, "AWS_REGION": REGION, "HSMCTL_CONTEXT": "lab"} if self.exists else {},
            clusters=tuple(cluster.cluster_id for cluster in clusters),
            nodes=tuple(self._node(cluster, hsm) for cluster in clusters for hsm in cluster.hsms),
            options=self.options if self.exists else None,
            pid=4711 if self.running else None,
            subnets={zone: f"subnet-{zone[-1]}" for zone in ZONES},
            faults=self._faults.faults(),
        )

    def context(self, name: str) -> LabContext:
        return LabContext(name=name, context=f"[context.{name}]\nemulator = true\n", aws_profile=f"[profile {name}]\n")

    def stop(self) -> None:
        self.running = False

    def reset(self) -> None:
        self.running, self.exists = False, False
        self._plane.held.clear()

    def logs(self) -> Iterator[str]:
        yield from ("supervisor ready", "hsm-aaaaaaaaaaa ready")

    def clone_for(self, name: str, folder: str | None, user: CloneUser | None = None) -> LabClone:
        if not self.running:
            raise Conflict("the lab is down", "its HSMs have to run for this", "hsmctl lab up")
        place = folder or f"/tmp/lab/clones/{name}"
        env = {"SOFTHSM2_CONF": f"{place}/softhsm2.conf", "PKCS11_TOKEN": name}
        crypto_user = (user and user.crypto_user) or "ops_cu"
        return LabClone(name=name, folder=place, env=env, crypto_user=crypto_user, cluster_id="cluster-a2b3c4d5e6f")

    def _node(self, cluster: Cluster, hsm: Hsm) -> LabNode:
        alive = self.running and hsm.hsm_id not in self.dead
        state = "running" if alive else "dead" if self.running else "stopped"
        return LabNode(
            hsm_id=hsm.hsm_id,
            cluster_id=cluster.cluster_id,
            zone=hsm.zone,
            address=hsm.address or "",
            state=state,
            pid=100 if alive else None,
            pss_kib=12_000 if alive else None,
            waiting=self.waiting.get(hsm.hsm_id, 0),
        )
