"""The supervisor's control calls, which the lab's commands make."""

from __future__ import annotations

import secrets
import threading
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from hsmctl.base.errors import DeviceError, reason
from hsmctl.lab.aws.cloudhsm import CloudHsm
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
from hsmctl.lab.history import History
from hsmctl.lab.hsm.fleet import Fleet
from hsmctl.lab.hsm.managed_hsm import ManagedHsm
from hsmctl.lab.hsm.program_clone import CloneOrder
from hsmctl.lab.hsm.seed_keys import write_seed_keys
from hsmctl.lab.slow_profile import SlowProfile
from hsmctl.lab.workload import Workload

SETTLE_SECONDS = 60.0
_LONGEST_PIN = 32
"""Bytes of a PIN that libp11 takes, which OpenSSL's engine and nginx use."""
_PASSWORD_BYTES = 18
"""24 characters: with the crypto user's name, a PIN has 31, and libp11 reads at most 32 (its eng_back.c)."""


class SupervisorCalls:
    """Handles the control calls."""

    def __init__(
        self,
        lab: LabFolder,
        fleet: Fleet,
        service: CloudHsm,
        clients: Sequence[EmulatedHost],
        injector: FaultInjector,
        workload: Workload,
        history: History,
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
        """The handlers by name."""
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
        there = [hsm for hsm in self._fleet.hsms() if not hsm.folder.removing.exists()]
        with ThreadPoolExecutor(max(1, len(there))) as pool:
            nodes = list(pool.map(self._described, there))
        hosts = [host.described() for host in self._clients]
        return {"nodes": nodes, "client_hosts": hosts, "seconds_behind": self._history.seconds_behind}

    def _described(self, hsm: ManagedHsm) -> Mapping[str, Any]:
        hsm_id = hsm.place.hsm_id
        return {
            **hsm.described(hsm.observed()),
            "waiting": self._fleet.replicator.backlog().get(hsm_id, 0),
            "faults": [fault.name for fault in self._injector.active.all() if hsm_id in fault.hsms],
        }

    def _repair(self, _: Mapping[str, Any]) -> Mapping[str, Any]:
        self._fleet.repair()
        start_hosts(self._lab, self._clients)
        self._fleet.wait_started(SETTLE_SECONDS)
        return {}

    def _activate(self, wanted: Mapping[str, Any]) -> Mapping[str, Any]:
        """Activate the HSMs as `cloudhsm-cli cluster activate` does, then the cluster."""
        cluster_id = str(wanted["cluster_id"])
        passwords = {user: self._password(user) for user in (CRYPTO_USER, *self._workload.users)}
        self._fleet.activate(cluster_id, self._password("admin"), passwords)
        self._service.activate(cluster_id)
        return {}

    def _seed(self, wanted: Mapping[str, Any]) -> Mapping[str, Any]:
        hsm = self._fleet.hsm(wanted["hsm_id"])
        made = write_seed_keys(hsm.folder, CRYPTO_USER, wanted["count"])
        try:
            return {"made": self._fleet.events.report_seeded(hsm.place, CRYPTO_USER, made)}
        except OSError as error:
            raise DeviceError("cannot write the seed keys", reason(error), "hsmctl lab status") from error

    def _equip(self, wanted: Mapping[str, Any]) -> Mapping[str, Any]:
        """Configure HSM addresses and customer CA on the client hosts, and start the applications."""
        cluster_id = str(wanted["cluster_id"])
        places = [hsm.place for hsm in self._fleet.hsms()]
        addresses = sorted(place.address for place in places if place.cluster_id == cluster_id)
        authority = self._lab.ca / "customer-ca.pem"
        if addresses and authority.exists():
            for host in self._clients:
                configure(host.installation, cluster_id, addresses, authority.read_bytes())
            self._history.catch_up(cluster_id)
            self._workload.start(cluster_id, authority)
        return {}

    def _harden(self, wanted: Mapping[str, Any]) -> Mapping[str, Any]:
        """Harden a cluster, and name the admins' keys in the lab's own context."""
        hsms = [hsm for hsm in self._fleet.hsms() if hsm.place.cluster_id == wanted["cluster_id"]]
        harden(self._lab, hsms, self._clients, self._password)
        if configuration := LabConfiguration.read(self._lab):
            write_context(self._lab, configuration, self._clients)
        return {}

    def _slow_down(self, wanted: Mapping[str, Any]) -> Mapping[str, Any]:
        """Store the factor of the delays, and rewrite the credential helper and the SSH configuration for it."""
        profile = SlowProfile(wanted["factor"])
        profile.write(self._lab.aws)
        for host in self._clients:
            profile.write(host.installation.root)
        write_credential_helper(self._lab)
        start_hosts(self._lab, self._clients)
        return {}

    def _stop(self, _: Mapping[str, Any]) -> Mapping[str, Any]:
        self._stopping.set()
        return {}

    def _inject(self, wanted: Mapping[str, Any]) -> Mapping[str, Any]:
        heal = wanted["heal"]
        fault = new_fault(**{name: value for name, value in wanted.items() if name != "heal"})
        injected = self._injector.inject(fault, heal)
        self._sampler.measure_again()
        return injected.described()

    def _clear(self, wanted: Mapping[str, Any]) -> Mapping[str, Any]:
        cleared = self._injector.clear(wanted["fault_id"])
        self._sampler.measure_again()
        return {"cleared": [fault.described() for fault in cleared]}

    def _clone_for(self, wanted: Mapping[str, Any]) -> Mapping[str, Any]:
        order = CloneOrder(name=wanted["name"], out=wanted["out"], **wanted["user"])
        password = self._password(CRYPTO_USER)
        if len(f"{CRYPTO_USER}:{password}".encode()) > _LONGEST_PIN:
            password = secrets.token_urlsafe(_PASSWORD_BYTES)
        return self._fleet.cloner.clone_for(order, f"{CRYPTO_USER}:{password}").described()

    def _password(self, user: str) -> str:
        """The password of a user in this lab, created when it is first needed. hsmctl saves one with a line end."""
        path = self._lab.secret(user)
        if not path.exists():
            write_private(path, secrets.token_urlsafe(_PASSWORD_BYTES).encode())
        return path.read_text().rstrip("\r\n")
