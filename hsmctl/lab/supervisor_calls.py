"""The handlers of the control calls: the requests that the lab's commands send to its daemon, the supervisor.

`commands.py` sends each call as JSON over HTTP, and the supervisor's endpoint looks up its handler in
`SupervisorCalls.calls`. A handler takes the request's JSON object and returns that of the reply.
"""

import secrets
import threading
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from hsmctl.base.errors import DeviceError, reason
from hsmctl.lab.aws.cloudhsm import CloudHsmService
from hsmctl.lab.aws.gateway import ControlCall
from hsmctl.lab.aws.metric_sampler import MetricSampler
from hsmctl.lab.client.host import EmulatedHost, start_hosts
from hsmctl.lab.client.software import configure
from hsmctl.lab.configuration import LabConfiguration
from hsmctl.lab.context import CRYPTO_USER, write_context, write_credential_helper
from hsmctl.lab.faults.fault import new_fault
from hsmctl.lab.faults.injection import FaultInjector
from hsmctl.lab.folder import LabFolder, write_private
from hsmctl.lab.hardening import harden
from hsmctl.lab.history import BackdatedHistory
from hsmctl.lab.hsm.fleet import Fleet
from hsmctl.lab.hsm.managed_hsm import ManagedHsm
from hsmctl.lab.hsm.program_clone import CloneOrder
from hsmctl.lab.hsm.seed_keys import write_seed_keys
from hsmctl.lab.slow_profile import SlowProfile
from hsmctl.lab.workload import Workload

SETTLE_SECONDS = 60.0
"""How long to wait for the HSM processes to start."""
_LONGEST_PIN = 32
"""The longest PIN, in bytes, that libp11 accepts. OpenSSL's PKCS#11 engine and nginx use libp11."""
_PASSWORD_BYTES = 18
"""The random bytes of a password. They make 24 characters, so the PIN `ops_cu:PASSWORD` has 31 and stays within
libp11's limit (see its eng_back.c)."""


class SupervisorCalls:
    """Handles the control calls."""

    def __init__(
        self,
        lab: LabFolder,
        fleet: Fleet,
        service: CloudHsmService,
        clients: Sequence[EmulatedHost],
        injector: FaultInjector,
        workload: Workload,
        history: BackdatedHistory,
        sampler: MetricSampler,
        stopping: threading.Event,
    ) -> None:
        self._clients = clients
        self._lab = lab
        self._fleet = fleet
        self._service = service
        self._injector = injector
        self._workload = workload
        self._history = history
        self._sampler = sampler
        self._stopping = stopping

    def calls(self) -> Mapping[str, ControlCall]:
        """Return the handlers by the name of their control call."""
        return {
            "status": self._status,
            "repair": self._repair,
            "activate": self._activate,
            "seed": self._seed,
            "equip": self._equip,
            "harden": self._harden,
            "slow": self._slow_down,
            "stop": self._stop,
            "inject": self._inject,
            "clear": self._clear,
            "clone_for": self._clone_for,
        }

    def _status(self, _: Mapping[str, Any]) -> Mapping[str, Any]:
        """Describe the client hosts and the HSMs, except those being removed, and say how far the clock is set back."""
        hsms = [hsm for hsm in self._fleet.hsms() if not hsm.folder.removing.exists()]
        with ThreadPoolExecutor(max(1, len(hsms))) as pool:
            nodes = list(pool.map(self._describe_hsm, hsms))
        hosts = [host.status_entry() for host in self._clients]
        return {"nodes": nodes, "client_hosts": hosts, "seconds_behind": self._history.seconds_behind}

    def _describe_hsm(self, hsm: ManagedHsm) -> Mapping[str, Any]:
        """Return an HSM's status, with the number of changes not yet replicated to it and its faults."""
        hsm_id = hsm.place.hsm_id
        return {
            **hsm.status_entry(hsm.probe_state()),
            "waiting": self._fleet.replicator.backlog().get(hsm_id, 0),
            "faults": [fault.name for fault in self._injector.active.all() if hsm_id in fault.hsms],
        }

    def _repair(self, _: Mapping[str, Any]) -> Mapping[str, Any]:
        """Restart the HSM processes and client hosts that have died."""
        self._fleet.repair()
        start_hosts(self._lab, self._clients)
        self._fleet.wait_started(SETTLE_SECONDS)
        return {}

    def _activate(self, request: Mapping[str, Any]) -> Mapping[str, Any]:
        """Activate the HSMs as `cloudhsm-cli cluster activate` does, then the cluster."""
        cluster_id = str(request["cluster_id"])
        passwords = {user: self._password(user) for user in (CRYPTO_USER, *self._workload.users)}
        self._fleet.activate(cluster_id, self._password("admin"), passwords)
        self._service.activate(cluster_id)
        return {}

    def _seed(self, request: Mapping[str, Any]) -> Mapping[str, Any]:
        """Create the missing ones of the first `count` sample keys on an HSM, and report them for replication.

        The reply's `made` is the number of keys that were created.
        """
        hsm = self._fleet.hsm(request["hsm_id"])
        created_keys = write_seed_keys(hsm.folder, CRYPTO_USER, request["count"])
        try:
            return {"made": self._fleet.events.report_seeded(hsm.place, CRYPTO_USER, created_keys)}
        except OSError as error:
            raise DeviceError("cannot write the seed keys", reason(error), "hsmctl lab status") from error

    def _equip(self, request: Mapping[str, Any]) -> Mapping[str, Any]:
        """Configure the client hosts for a cluster, generate the demo's history, and start the workload.

        Nothing is done while the cluster has no HSM or the lab has no customer CA, because no client could connect.
        """
        cluster_id = str(request["cluster_id"])
        places = [hsm.place for hsm in self._fleet.hsms()]
        addresses = sorted(place.address for place in places if place.cluster_id == cluster_id)
        customer_ca = self._lab.ca / "customer-ca.pem"
        if addresses and customer_ca.exists():
            for host in self._clients:
                configure(host.installation, cluster_id, addresses, customer_ca.read_bytes())
            self._history.catch_up(cluster_id)
            self._workload.start(cluster_id, customer_ca)
        return {}

    def _harden(self, request: Mapping[str, Any]) -> Mapping[str, Any]:
        """Give a cluster MFA, quorums and mutual TLS, and add the admins' keys to the settings of `--lab`."""
        hsms = [hsm for hsm in self._fleet.hsms() if hsm.place.cluster_id == request["cluster_id"]]
        harden(self._lab, hsms, self._clients, self._password)
        if configuration := LabConfiguration.read(self._lab):
            write_context(self._lab, configuration, self._clients)
        return {}

    def _slow_down(self, request: Mapping[str, Any]) -> Mapping[str, Any]:
        """Store the factor of the delays, and rewrite the credential helper and the SSH configuration for it."""
        profile = SlowProfile(request["factor"])
        profile.write(self._lab.aws)
        for host in self._clients:
            profile.write(host.installation.root)
        write_credential_helper(self._lab)
        start_hosts(self._lab, self._clients)
        return {}

    def _stop(self, _: Mapping[str, Any]) -> Mapping[str, Any]:
        self._stopping.set()
        return {}

    def _inject(self, request: Mapping[str, Any]) -> Mapping[str, Any]:
        """Inject a simulated fault, and return it with its id.

        The request has the fault's `name` and its parameters, such as `hsm` or `key`. `heal` is the number of seconds
        after which the fault clears itself, or None to keep it.
        """
        heal_seconds = request["heal"]
        fault = new_fault(**{name: value for name, value in request.items() if name != "heal"})
        injected = self._injector.inject(fault, heal_seconds)
        self._sampler.measure_again()
        return injected.described()

    def _clear(self, request: Mapping[str, Any]) -> Mapping[str, Any]:
        """Clear the fault `fault_id`, or all faults if that is None, and return those that were cleared."""
        cleared = self._injector.clear(request["fault_id"])
        self._sampler.measure_again()
        return {"cleared": [fault.described() for fault in cleared]}

    def _clone_for(self, request: Mapping[str, Any]) -> Mapping[str, Any]:
        """Copy a crypto user's keys into a SoftHSM token for another program, such as nginx.

        The request has the copy's `name`, its folder `out` (None for the lab's), and `user`: the Unix account `owner`
        that gets the files, and the `cluster_id` and `pin` of the crypto user. If that `pin` is empty, the copy gets
        the PIN of the lab's crypto user, or a random one if that is too long for libp11, or for another `crypto_user`.
        """
        order = CloneOrder(name=request["name"], out=request["out"], **request["user"])
        user = order.crypto_user or CRYPTO_USER
        pin = f"{user}:{self._password(CRYPTO_USER)}"
        if user != CRYPTO_USER or len(pin.encode()) > _LONGEST_PIN:
            pin = f"{user}:{secrets.token_urlsafe(_PASSWORD_BYTES)}"[:_LONGEST_PIN]
        return self._fleet.cloner.clone_for(order, pin).describe()

    def _password(self, user: str) -> str:
        """Return a user's password, and generate it on first use.

        A final newline is removed, because hsmctl writes one when it saves a changed password to the file.
        """
        path = self._lab.secret(user)
        if not path.exists():
            write_private(path, secrets.token_urlsafe(_PASSWORD_BYTES).encode())
        return path.read_text().rstrip("\r\n")
