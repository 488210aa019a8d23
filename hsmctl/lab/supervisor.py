"""The supervisor: the daemon that runs a lab, which is an emulated AWS, its HSM processes and its client hosts.

`python -m hsmctl.lab serve` calls `run`. `_Parts` creates all components and wires them together, and `_serve` puts
them behind one HTTP endpoint, the gateway. That endpoint answers AWS requests and "control calls", which are the
requests of the lab's own commands.

CloudHSM, parts of KMS and the network are emulated by the lab itself. Every other AWS request goes to the library moto.
"""

import json
import logging
import os
import signal
import socket
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING

from hsmctl import __version__
from hsmctl.lab.aws.cloudhsm import CloudHsmService
from hsmctl.lab.aws.cloudhsm_request import LabSubnet, LabVpc
from hsmctl.lab.aws.cluster_certificates import create_roots
from hsmctl.lab.aws.gateway import Gateway, GatewayCredentials, serve
from hsmctl.lab.aws.group_rules import GroupRules
from hsmctl.lab.aws.kms import EmulatedKms
from hsmctl.lab.aws.kms_session import ClusterSession
from hsmctl.lab.aws.kms_state import KmsSurroundings
from hsmctl.lab.aws.log_search import FilterLogEvents
from hsmctl.lab.aws.metric_sampler import MetricSampler
from hsmctl.lab.aws.network_changes import NetworkChanges
from hsmctl.lab.aws.network_operations import network_describe_handlers
from hsmctl.lab.aws.past_metrics import PastMetrics
from hsmctl.lab.aws.router import Before
from hsmctl.lab.aws.services import LabData, create_event_history, create_moto, create_router, import_moto_when_idle
from hsmctl.lab.client.host import EmulatedHost, client_hosts, start_hosts
from hsmctl.lab.client.software import install, write_role
from hsmctl.lab.configuration import REGION, LabConfiguration, Options, create_configuration, reserve_network
from hsmctl.lab.context import CRYPTO_USER, write_context
from hsmctl.lab.faults.backup import BackupFaults
from hsmctl.lab.faults.certificate import CertificateFaults
from hsmctl.lab.faults.client import ClientFaults
from hsmctl.lab.faults.control_plane import AwsFaults, TamperedService, log_distortion, metric_distortion
from hsmctl.lab.faults.effect import Effects
from hsmctl.lab.faults.fault import ActiveFaults, Family
from hsmctl.lab.faults.injection import FaultInjector, Handler
from hsmctl.lab.faults.interfaces import ManyInterfaces
from hsmctl.lab.faults.key import KeyFaults
from hsmctl.lab.faults.policy import PolicyFaults
from hsmctl.lab.faults.process import CloudFaults, ProcessFaults, ReplicationFaults
from hsmctl.lab.faults.replacement import AwsReplacements
from hsmctl.lab.faults.service import ServiceFaults
from hsmctl.lab.faults.subnet import SubnetFaults
from hsmctl.lab.faults.user import UserFaults
from hsmctl.lab.faults.zone import ZonedService
from hsmctl.lab.folder import LabFolder, write_private
from hsmctl.lab.folder_owner import AlreadyLocked, end_owner, lock_file, still_owned
from hsmctl.lab.history import BackdatedHistory, LabClock
from hsmctl.lab.hsm.audit_log import AuditTrail
from hsmctl.lab.hsm.fleet import Fleet
from hsmctl.lab.lab_network import LabNetwork
from hsmctl.lab.slow_profile import SlowProfile, aws_call_seconds
from hsmctl.lab.supervisor_calls import SETTLE_SECONDS, SupervisorCalls
from hsmctl.lab.workload import Workload

if TYPE_CHECKING:
    from werkzeug.serving import BaseWSGIServer

_TICK_SECONDS = 0.25
"""How often the supervisor checks for faults to clear and HSMs to measure, and whether its folder still exists."""
_SKIP_STEP_SECONDS = 5.0
"""The size of the steps in which the control call `skip` moves the clock forward."""
_POLL_SECONDS = 0.1
"""How often the gateway checks whether it must stop."""

_log = logging.getLogger(__name__)


def run(lab: LabFolder, options: Options, announce: Callable[[], None]) -> None:
    """Run the lab until SIGTERM, the control call `stop`, or the deletion of its folder.

    `announce` is called when the lab is ready.

    Raises:
        Conflict: the lab was created with other options or in a newer format, or its network is in use.
    """
    lock_descriptor = _lock_folder(lab)
    configuration, network_reservation = _open_configuration(lab, options)
    stopping = threading.Event()
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signal_number, lambda *_: stopping.set())
    with network_reservation:
        parts = _Parts(lab, configuration)
        try:
            _serve(lab, configuration, parts, stopping, lock_descriptor, announce)
        finally:
            lab.supervisor.unlink(missing_ok=True)
            parts.fleet.close()
            _log.info("the lab is stopped")


def _lock_folder(lab: LabFolder) -> int:
    """Lock the lab's folder and return the lock's descriptor. An unresponsive earlier supervisor is ended."""
    try:
        lock_descriptor = lock_file(lab.lock)
    except AlreadyLocked:
        _log.warning("ended supervisor %s, which did not answer", end_owner(lab.lock))
        lock_descriptor = lock_file(lab.lock)
    lab.supervisor.unlink(missing_ok=True)
    return lock_descriptor


def _open_configuration(lab: LabFolder, options: Options) -> tuple[LabConfiguration, socket.socket]:
    """Read or create the lab's configuration and reserve its network."""
    configuration = LabConfiguration.read(lab)
    if configuration:
        configuration.check(options)
        return configuration, reserve_network(configuration)
    return create_configuration(options)


class _Parts:
    """The components of a lab, wired together. Callbacks that would form a cycle are assigned afterwards.

    The HSMs: `fleet` runs their processes, `audit` keeps their audit logs, `workload` runs optional sample applications
    against them, and `sampler` measures them for CloudWatch. `clients` are the client hosts.

    AWS: `cloudhsm` is the CloudHSM API, and `network` the emulated network, which also makes the HSMs refuse the hosts
    that it blocks. `GroupRules` and `NetworkChanges` keep users' changes to that network. `history` generates a past
    day of events for a demo.

    `router` passes each AWS request to the first that applies: a service that the lab emulates as a whole, a handler of
    one operation (a "gap" in moto, keyed by service and operation), or `moto`.

    Faults: `injector` injects and clears them, `ActiveFaults` stores them, and `Effects` says what they do to the HSMs.
    `AwsReplacements`, `TamperedService`, `ZonedService`, `SubnetFaults` and `ManyInterfaces` alter AWS's answers while
    certain faults are active.
    """

    def __init__(self, lab: LabFolder, configuration: LabConfiguration) -> None:
        active_faults = ActiveFaults(lab.faults)
        effects = Effects(lab, active_faults, configuration.options.copy_time)
        vpc = _build_vpc(configuration)
        self.clock = LabClock(lab, has_history=configuration.options.history)
        self.audit = AuditTrail(lab.audit, self.clock)
        self.fleet = Fleet(lab, configuration.zones, effects, self.audit)
        self.fleet.start_all()
        self.cloudhsm = CloudHsmService(lab, vpc, self.fleet, self.clock, configuration.options.delay)
        self.clients = client_hosts(lab, configuration.network_plan)
        client_groups = tuple(host.plan.client_id("sg") for host in self.clients if host.plan.topology.has_group)
        self.workload = Workload(lab, self.fleet, self.audit, configuration.options)
        self.sampler = MetricSampler(
            self.cloudhsm.clusters,
            self.fleet.counts,
            partial(metric_distortion, active_faults),
            self.clock.present,
            is_busy=lambda: self.workload.is_running,
            has_history=configuration.options.history,
        )
        self.workload.on_connected = self.sampler.measure_again
        self.key_faults = KeyFaults(
            lab=lab, active=active_faults, siblings=self.fleet.siblings, replicator=self.fleet.replicator
        )
        self.fleet.on_faulty_clone = self.key_faults.inherit
        self.fleet.on_clone = self.key_faults.inherit_losses
        sources = LabData(
            vpc=vpc, cloudhsm=self.cloudhsm, sampler=self.sampler, audit=self.audit, client_groups=client_groups
        )
        self.moto = create_moto(lab, configuration.access_key_id, sources, self.clock.present)
        self.network = LabNetwork(lab, configuration, active_faults, self.cloudhsm.clusters, self.fleet.running)
        self.cloudhsm.find_subnets = lambda *arguments: {
            **self.moto.subnets(*arguments),
            **self.network.subnets(*arguments),
        }
        self.fleet.on_change = self.network.update_hsms
        self.fleet.on_activated = self.cloudhsm.activate
        group_rules = GroupRules(lab.group_rules, REGION, self.moto)
        group_rules.on_change = self.network.update_hsms
        group_rules.document = self.network.document
        self.network.added_rules = group_rules.inbound
        self.network.remove_revoked = group_rules.remove_revoked
        network_changes = NetworkChanges(lab.network_changes, REGION, self.moto, self.network.fault_ids)
        network_changes.document = self.network.document
        network_changes.on_change = self.network.update_hsms
        self.network.apply_changes = network_changes.apply
        subnet_faults = SubnetFaults(active_faults, configuration.subnets[max(configuration.subnets)])
        self.replacements = AwsReplacements(self.cloudhsm, active_faults)
        cloudhsm_with_faults = ZonedService(TamperedService(self.replacements, active_faults), active_faults, self.moto)
        network_handlers = network_describe_handlers(
            lambda: subnet_faults.apply_to_document(self.network.document()),
            REGION,
            self.moto,
            moto_has_state=lambda: self.moto.changed,
        )
        interfaces = ManyInterfaces(network_handlers["ec2", "DescribeNetworkInterfaces"], active_faults)
        router = create_router(
            cloudhsm_with_faults,
            self.moto,
            vpc.account_id,
            configuration.access_key_id,
            AwsFaults(active_faults, REGION).before,
            {
                **group_rules.gaps(),
                **network_changes.gaps(),
                ("ec2", "DescribeVpcEndpointServices"): cloudhsm_with_faults.describe_endpoint_services,
                ("logs", "FilterLogEvents"): FilterLogEvents(
                    vpc, self.moto, partial(log_distortion, active_faults), self.clock.present
                ),
                ("monitoring", "GetMetricData"): PastMetrics(lab.history, REGION, self.moto, effects.backdated_faults),
                **network_handlers,
                ("ec2", "DescribeNetworkInterfaces"): interfaces.answer,
            },
            create_event_history(lab, vpc.account_id, configuration.access_key_id, self.moto, self.clock),
        )
        kms = self._create_kms(lab, configuration, subnet_faults)
        self.network.key_stores = kms.connected_stores
        self.router = replace(
            router,
            services={**router.services, "kms": kms},
            before=partial(_delay_then_apply_faults, lab, router.before),
        )
        self.history = BackdatedHistory(
            lab, configuration, self.clock, self.fleet, self.audit, self.cloudhsm, router.answer
        )
        self.injector = FaultInjector(
            active=active_faults,
            clock=time.time,
            exists=self.fleet.hsm,
            handlers=self._create_fault_handlers(lab, active_faults, effects),
        )

    def skip(self, request: Mapping[str, float]) -> Mapping[str, float]:
        """Move the emulated AWS's clock forward by `request["seconds"]`, sampling metrics on the way.

        Returns the total of all seconds skipped so far, so that the caller can move its own clock to match.
        """
        total_skipped = self.clock.skipped + request["seconds"]
        while self.clock.skipped < total_skipped:
            self.replacements.advance()
            self.sampler.sample_before_skip()
            self.clock.skipped = min(total_skipped, self.clock.skipped + _SKIP_STEP_SECONDS)
        return {"skipped": total_skipped}

    def _create_kms(self, lab: LabFolder, configuration: LabConfiguration, subnet_faults: SubnetFaults) -> EmulatedKms:
        surroundings = KmsSurroundings(
            account_id=configuration.account_id,
            region=REGION,
            clock=time.time,
            delay=configuration.options.delay,
            clusters=self.cloudhsm.clusters,
            free_addresses=subnet_faults.free_addresses,
            log_in=partial(ClusterSession, lab.aws / "kms-anchor.pem"),
            has_fault=lambda name: bool(subnet_faults.active.of(name)),
        )
        return EmulatedKms(lab.aws, surroundings, self.moto, moto_has_state=lambda: self.moto.changed)

    def _create_fault_handlers(
        self, lab: LabFolder, active_faults: ActiveFaults, effects: Effects
    ) -> Mapping[Family, Handler]:
        """Return the fault handlers by family."""
        return {
            Family.PROCESS: ProcessFaults(
                active=active_faults, effects=effects, fleet=self.fleet, measure=self.sampler.sample_before_skip
            ),
            Family.SERVICE: ServiceFaults(
                active=active_faults, run=self.cloudhsm.run_lab_operation, replace_hsm=self.fleet.replace_hsm
            ),
            Family.KEYS: self.key_faults,
            Family.BACKUP: BackupFaults(lab=lab, active=active_faults, run=self.cloudhsm.run_lab_operation),
            Family.REPLICATION: ReplicationFaults(self.fleet.replicator),
            Family.USERS: UserFaults(
                lab=lab,
                active=active_faults,
                put=lambda hsm_id, *user: self.fleet.hsm(hsm_id).put_user(*user),
                default=CRYPTO_USER,
            ),
            Family.POLICIES: PolicyFaults(
                lab=lab,
                active=active_faults,
                put=lambda hsm_id, policies: self.fleet.hsm(hsm_id).put_policies(policies),
                expire=self.fleet.expire_tokens,
                hsms=lambda: [hsm.place.hsm_id for hsm in self.fleet.hsms()],
            ),
            Family.CLIENT: ClientFaults(
                installation=self.clients[0].installation,
                active=active_faults,
                address=lambda hsm_id: self.fleet.hsm(hsm_id).place.address,
            ),
            Family.CERTIFICATE: CertificateFaults(
                lab=lab, active=active_faults, certify=lambda hsm_id: self.fleet.hsm(hsm_id).certify()
            ),
            Family.CLOUD: CloudFaults(),
            Family.NETWORK: self.network,
        }


def _delay_then_apply_faults(lab: LabFolder, check_faults: Before, service: str, operation: str, region: str) -> None:
    """Delay an AWS request if the lab was started with `--slow`, then apply the active faults to it."""
    SlowProfile.read(lab.aws).wait(aws_call_seconds(operation))
    check_faults(service, operation, region)


def _serve(
    lab: LabFolder,
    configuration: LabConfiguration,
    parts: _Parts,
    stopping: threading.Event,
    lock_descriptor: int,
    announce: Callable[[], None],
) -> None:
    """Run the lab until `stopping` is set or the locked folder is deleted.

    It starts the gateway and the client hosts, waits for the HSMs, and applies the faults that were active before a
    restart. It then writes its process id and port to the file `lab.supervisor`, and announces that it is ready. From
    then on, each tick clears the faults whose time has passed (`heal`) and measures the HSMs that are due.

    Two control calls are added here: `calls` returns the number of AWS requests by operation, and `skip` moves the
    clock.
    """
    control = SupervisorCalls(
        lab,
        parts.fleet,
        parts.cloudhsm,
        parts.clients,
        parts.injector,
        parts.workload,
        parts.history,
        parts.sampler,
        stopping,
    )
    credentials = GatewayCredentials(
        access_key_id=configuration.access_key_id, control_token=configuration.control_token
    )
    handlers = {**control.calls(), "calls": lambda _: dict(parts.router.asked), "skip": parts.skip}
    gateway = Gateway(parts.router, credentials, handlers)
    server = _listen(gateway, configuration.port)
    configuration = configuration.with_port(server.port)
    configuration.write(lab)
    create_roots(lab.pki, datetime.fromtimestamp(parts.clock(), UTC))
    _install_client_hosts(lab, configuration, parts.clients)
    thread = threading.Thread(target=server.serve_forever, args=(_POLL_SECONDS,), name="gateway")
    thread.start()
    try:
        start_hosts(lab, parts.clients)
        parts.fleet.wait_started(SETTLE_SECONDS)
        parts.network.update_hsms()
        parts.injector.resume()
        process = {"pid": os.getpid(), "port": server.port, "version": __version__}
        write_private(lab.supervisor, json.dumps(process).encode())
        _log.info("the lab is ready at port %d", server.port)
        announce()
        import_moto_when_idle(parts.moto, lambda: gateway.last_call, stopping)
        while still_owned(lock_descriptor, lab.lock) and not stopping.wait(_TICK_SECONDS):
            parts.injector.heal()
            parts.replacements.advance()
            parts.sampler.sample_due()
    finally:
        stopping.set()
        parts.workload.stop()
        server.shutdown()
        thread.join()
        for host in parts.clients:
            host.stop()


def _install_client_hosts(lab: LabFolder, configuration: LabConfiguration, hosts: Sequence[EmulatedHost]) -> None:
    """Install the software and AWS role of each client host, and write the lab's context for hsmctl."""
    for host in hosts:
        install(host.folder)
        write_role(
            host.folder,
            REGION,
            configuration.endpoint_url,
            configuration.access_key_id,
            configuration.secret_access_key,
        )
    write_context(lab, configuration, hosts)


def _build_vpc(configuration: LabConfiguration) -> LabVpc:
    """Return the account, VPC and subnets for the emulated service."""
    subnets = {
        zone: LabSubnet(subnet_id=configuration.subnets[zone], cidr=str(network), ipv6=True)
        for zone, network in configuration.networks.items()
    }
    return LabVpc(account_id=configuration.account_id, region=REGION, vpc_id=configuration.vpc_id, subnets=subnets)


def _listen(gateway: Gateway, port: int) -> BaseWSGIServer:
    """Create the gateway's server, on its previous port if that is free, because clients are configured for it."""
    try:
        return serve(gateway, "127.0.0.1", port)
    except OSError:
        return serve(gateway, "127.0.0.1")
