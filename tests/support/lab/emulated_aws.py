"""An emulated AWS for tests: the lab's gateway and CloudHSM service over HTTP, without HSM processes.

`with EmulatedAws(folder) as aws:` starts it; `aws.client("cloudhsmv2")` is a real boto3 client for it.
"""

import threading
import time
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from typing import Any, Self

import botocore.session
import pytest
from boto3.session import Session
from botocore.config import Config
from botocore.exceptions import ClientError
from botocore.loaders import Loader
from support.initialization.certificates import root

from hsmctl.lab.aws.cloudhsm import CloudHsmService
from hsmctl.lab.aws.cloudhsm_request import LabSubnet, LabVpc
from hsmctl.lab.aws.gateway import ControlCall, Gateway, GatewayCredentials, serve
from hsmctl.lab.aws.log_search import FilterLogEvents, LogDistortion
from hsmctl.lab.aws.metric_sampler import Distortion, MetricSampler
from hsmctl.lab.aws.protocol import AwsRequest, AwsResponse, AwsService
from hsmctl.lab.aws.router import Router
from hsmctl.lab.aws.services import LabData, create_event_history, create_moto, create_router
from hsmctl.lab.aws.sts import Sts
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.hsm.audit_log import AuditTrail
from hsmctl.lab.hsm_processes import HsmPlace, ProcessState

type BotoClient = Any
"""A boto3 client, whose methods exist at run time only."""

ANYBODY = "cluster-aaaaaaaaaaa"
"""The id of a cluster that does not exist."""

type Shown = Any
"""A structure in an answer of boto3."""

ACCOUNT = "123456789012"
REGION = "eu-central-1"
OTHER_REGION = "us-west-2"
VPC = "vpc-0123456789abcdef0"
KEY_ID = "AKIALABLABLABLAB0000"
CONTROL_TOKEN = "control-token"
SUBNETS = {
    "eu-central-1a": LabSubnet(subnet_id="subnet-0aaaaaaaaaaaaaaaa", cidr="127.16.1.0/24"),
    "eu-central-1b": LabSubnet(subnet_id="subnet-0bbbbbbbbbbbbbbbb", cidr="127.16.2.0/24"),
    "eu-central-1c": LabSubnet(subnet_id="subnet-0cccccccccccccccc", cidr="127.16.3.0/24"),
}
SUBNET_IDS = [subnet.subnet_id for subnet in SUBNETS.values()]
ZONES = list(SUBNETS)


class HandClock:
    """A clock that only tests move, in seconds since the epoch."""

    def __init__(self, now: float = 1_800_000_000.0) -> None:
        self.seconds = now

    def __call__(self) -> float:
        return self.seconds

    def advance(self, seconds: float) -> None:
        self.seconds += seconds

    @property
    def moment(self) -> datetime:
        return datetime.fromtimestamp(self.seconds, UTC)


@dataclass
class FakeProcesses:
    """HSM machines without processes; a new HSM gets the state `built`."""

    objects: int = 7
    built: ProcessState = ProcessState.RUNNING
    removed: ProcessState = ProcessState.GONE
    places: dict[str, HsmPlace] = field(default_factory=dict)
    originals: dict[str, str | None] = field(default_factory=dict)
    states: dict[str, ProcessState] = field(default_factory=dict)
    certified: dict[str, tuple[str, str]] = field(default_factory=dict)

    def free_address(self, zone: str, wanted: str | None = None, beside: Collection[str] = ()) -> str | None:
        network = SUBNETS[zone].cidr.removesuffix("0/24")
        used = {*beside, *(place.address for place in self.places.values())}
        free = [f"{network}{host}" for host in range(4, 255) if f"{network}{host}" not in used]
        if wanted:
            return wanted if wanted in free else None
        return next(iter(free), None)

    def build(self, place: HsmPlace, clone_of: str | None) -> None:
        self.places[place.hsm_id] = place
        self.originals[place.hsm_id] = clone_of
        self.states[place.hsm_id] = self.built

    def back_up(self, hsm_id: str, backup_id: str) -> bool:
        return self.states.get(hsm_id) is ProcessState.RUNNING

    def counts(self, hsm_id: str) -> Mapping[str, Any] | None:
        if self.state(hsm_id) is not ProcessState.RUNNING:
            return None
        return {"objects": self.objects, "users": ["admin", "app_user", "ops_cu"], "sessions": 2}

    def state(self, hsm_id: str) -> ProcessState:
        return self.states.get(hsm_id, ProcessState.GONE)

    def certify(self, hsm_id: str, certificate: str, key: str) -> None:
        self.certified[hsm_id] = (certificate, key)

    def remove(self, hsm_id: str) -> None:
        self.states[hsm_id] = self.removed
        self.places.pop(hsm_id, None)


class EmulatedAws:
    """The emulated AWS; it runs while the context is open."""

    def __init__(
        self, folder: Path, delay: float = 0.0, control: Mapping[str, ControlCall] | None = None, *, whole: bool = False
    ) -> None:
        self.folder = LabFolder(folder)
        self.whole = whole
        """Whether moto answers requests that the lab does not answer itself."""
        self.delay = delay
        self.now = HandClock()
        self.metric_time = 0.0
        """The time at which the clock of the metrics stands still; 0 if it follows the real one."""
        self.processes = FakeProcesses()
        self.audit = AuditTrail(self.folder.audit, self.now)
        self.cloudhsm = self.restart()
        self.before: list[tuple[str, str, str]] = []
        """Service, operation and region of every request."""
        self._clients: list[BotoClient] = []
        credentials = GatewayCredentials(access_key_id=KEY_ID, control_token=CONTROL_TOKEN)
        gateway = Gateway(self.make_router(), credentials, control or {"echo": lambda asked: asked})
        self._server = serve(gateway, "127.0.0.1")
        self.url = f"http://127.0.0.1:{self._server.port}"
        self.answer_calls = 0
        self.instead: AwsService | None = None
        """Replaces the emulated CloudHSM service, if set."""

    def restart(self) -> CloudHsmService:
        """Create the service again from its state file, as after a restart."""
        vpc = LabVpc(account_id=ACCOUNT, region=REGION, vpc_id=VPC, subnets=SUBNETS)
        self.cloudhsm = CloudHsmService(self.folder, vpc, self.processes, self.now, self.delay)
        return self.cloudhsm

    def make_router(self) -> Router:
        """The router for AWS requests."""
        if self.whole:
            vpc = LabVpc(account_id=ACCOUNT, region=REGION, vpc_id=VPC, subnets=SUBNETS)
            sampler = MetricSampler(self.cloudhsm.clusters, self.processes.counts, lambda _: Distortion(), time.time)
            sources = LabData(vpc=vpc, cloudhsm=self.cloudhsm, sampler=sampler, audit=self.audit)
            rest = create_moto(self.folder, KEY_ID, sources, lambda: self.metric_time or time.time())
            self.cloudhsm.find_subnets = rest.subnets
            trail = create_event_history(self.folder, ACCOUNT, KEY_ID, rest, self.now)
            logs = {("logs", "FilterLogEvents"): FilterLogEvents(vpc, rest, lambda _: LogDistortion(), self.now)}
            return create_router(self, rest, ACCOUNT, KEY_ID, lambda *call: self.before.append(call), logs, trail)
        return Router(services={"cloudhsm": self}, gaps={("sts", "GetCallerIdentity"): Sts(ACCOUNT).answer})

    def answer(self, call: AwsRequest) -> AwsResponse:
        """Answer with the current service."""
        self.answer_calls += 1
        return (self.instead or self.cloudhsm).answer(call)

    def client(
        self, service: str = "cloudhsmv2", region: str = REGION, key_id: str = KEY_ID, *, cbor: bool = False
    ) -> BotoClient:
        """A boto3 client with one retry; with `cbor`, it has the protocol of Go clients."""
        client = _session(cbor=cbor).client(
            service,
            region_name=region,
            endpoint_url=self.url,
            aws_access_key_id=key_id,
            aws_secret_access_key="secret",
            config=Config(retries={"mode": "standard", "total_max_attempts": 2}, proxies={}),
        )
        self._clients.append(client)
        return client

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, args=(0.01,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        for client in self._clients:
            client.close()
        self._server.shutdown()


class _CborLoader(Loader):
    """Loads service models without their JSON protocol, which botocore prefers."""

    def load_service_model(self, *args: str, **options: str) -> Any:
        model = super().load_service_model(*args, **options)
        metadata = model.get("metadata", {})
        if "smithy-rpc-v2-cbor" not in metadata.get("protocols", ()):
            return model
        return {**model, "metadata": {**metadata, "protocols": ["smithy-rpc-v2-cbor"]}}


@cache
def _session(*, cbor: bool = False) -> Session:
    """One session, so that its loader reads each service model once."""
    if not cbor:
        return Session()
    session = botocore.session.get_session()
    session.register_component("data_loader", _CborLoader())
    return Session(botocore_session=session)


def create(hsms: BotoClient, **options: object) -> str:
    """Create a cluster in three zones; returns its id."""
    asked = {"HsmType": "hsm2m.medium", "SubnetIds": SUBNET_IDS, "Mode": "FIPS", **options}
    cluster_id: str = hsms.create_cluster(**asked)["Cluster"]["ClusterId"]
    return cluster_id


def add_hsm(hsms: BotoClient, cluster_id: str, zone: str = ZONES[0], **options: object) -> Shown:
    return hsms.create_hsm(ClusterId=cluster_id, AvailabilityZone=zone, **options)["Hsm"]


def cluster(hsms: BotoClient, cluster_id: str) -> Shown:
    return hsms.describe_clusters(Filters={"clusterIds": [cluster_id]})["Clusters"][0]


def backups(hsms: BotoClient, **filters: list[str]) -> Shown:
    return hsms.describe_backups(Filters=filters)["Backups"]


def claim(aws: EmulatedAws, hsms: BotoClient, cluster_id: str) -> str:
    """Initialize a cluster that has its first HSM; returns the signed certificate."""
    authority = root("customer CA", aws.now.moment)
    signed = authority.sign(cluster(hsms, cluster_id)["Certificates"]["ClusterCsr"], aws.now.moment)
    hsms.initialize_cluster(ClusterId=cluster_id, SignedCert=signed, TrustAnchor=authority.pem)
    return signed


def active(aws: EmulatedAws, hsms: BotoClient) -> str:
    """Create an ACTIVE cluster with one HSM; returns its id."""
    cluster_id = create(hsms)
    add_hsm(hsms, cluster_id)
    claim(aws, hsms, cluster_id)
    aws.cloudhsm.activate(cluster_id)
    return cluster_id


def refusal(hsms: BotoClient, operation: str, **asked: object) -> tuple[str, str]:
    """Make a request that must fail; returns code and message of the error."""
    with pytest.raises(ClientError) as refused:
        getattr(hsms, operation)(**asked)
    error = refused.value.response["Error"]
    assert isinstance(refused.value, getattr(hsms.exceptions, error["Code"], ClientError))
    return error["Code"], error["Message"]
