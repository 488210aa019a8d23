"""Checks of the CloudHSM client on client hosts, and plans to configure it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime

from hsmctl.access.client_setup_steps import (
    FIXED_BY_ADDRESSES,
    CertificatePaths,
    check_result,
    client_uses,
    fix_steps,
    install_ca_step,
    set_addresses,
    set_certificate,
)
from hsmctl.aws.cluster import Cluster
from hsmctl.aws.ports import CallerIdentity
from hsmctl.base.errors import Conflict, Denied, Partial
from hsmctl.base.evidence import Outcome
from hsmctl.base.fanout import each
from hsmctl.base.polling import Wait
from hsmctl.base.ports import Clock
from hsmctl.base.text_format import shell_word
from hsmctl.change.operations import Playbook, Runner
from hsmctl.change.rules.operation import Found
from hsmctl.change.rules.plan import Action, Plan, Step
from hsmctl.change.rules.uses import absolute
from hsmctl.host.ports import Clients, ClusterCas
from hsmctl.host.rules.client_check import ClientFinding, ClientState, Component, ExpectedClient, check_client


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientService:
    """The client hosts of the context."""

    clock: Clock
    identity: CallerIdentity
    clients: Clients
    cas: ClusterCas

    @property
    def playbook(self) -> Playbook:
        """How the steps of client plans are run."""
        return Playbook(
            {
                Action.CONFIGURE_CLIENT: Runner(self._configure, lambda _, __: None, uses=client_uses),
                Action.INSTALL_CA: Runner(self._install_ca, lambda _, __: None, uses=client_uses),
                Action.CLOSE_FILE: Runner(self._close_file, lambda _, __: None, uses=client_uses),
                Action.CHECK_CLIENT: Runner(self._check, uses=client_uses),
            }
        )

    def check(
        self, cluster: Cluster, hosts: Sequence[str], *, seconds: float
    ) -> Iterator[tuple[str, Outcome[tuple[ClientFinding, ...]]]]:
        """Check client hosts; yields each result when it arrives, none later than `seconds` from now."""
        deadline = self.clock.monotonic() + seconds
        chosen = tuple(hosts) or self.clients.names()

        def look(host: str) -> tuple[ClientFinding, ...]:
            return self._findings(cluster, self.clients.look(host))

        return each(chosen, look, clock=self.clock, deadline=deadline)

    def plan_configure(self, cluster: Cluster, host: str, pair: CertificatePaths | None = None) -> Plan:
        """Plan to write the addresses of the cluster's HSMs, and a client certificate if given, into every component.

        Raises:
            Conflict: the host has no client, a component is configured for several clusters, or the certificate or its
                key is missing or cannot be used.
        """
        state = self._changeable(host)
        if pair:
            pair = pair.on(host)
            self._check_pair(host, pair)
        steps = [
            step
            for component in self._configurable(cluster, state)
            for step in (set_addresses(host, component, _addresses(cluster)), *set_certificate(host, component, pair))
        ]
        return self._plan(cluster, host, f"configure the CloudHSM client of {host}", steps, pair)

    def plan_fix(self, cluster: Cluster, host: str, ca: str = "") -> Plan:
        """Plan to fix every finding of a check that hsmctl can fix.

        Raises:
            Conflict: there is nothing to fix, or for the reasons of `plan_configure` and `plan_install_ca`.
        """
        state = self._changeable(host)
        findings = self._findings(cluster, state)
        pem = self._ca(ca, cluster) if any(each.what == "CA" and each.fix for each in findings) else ""
        if any(each.what in FIXED_BY_ADDRESSES and each.fix for each in findings):
            self._configurable(cluster, state)
        steps = fix_steps(state, findings, _addresses(cluster), pem)
        if not steps:
            why = "hsmctl cannot fix the remaining findings" if any(each.fix for each in findings) else "nothing to fix"
            raise Conflict(f"client {host}", why, f"hsmctl client check {shell_word(host)} -o wide")
        return self._plan(cluster, host, f"fix the CloudHSM client of {host}", steps)

    def plan_install_ca(self, cluster: Cluster, host: str, ca: str = "") -> Plan:
        """Plan to write the customer CA, from a file or the context, to the paths that the host's configurations name.

        Raises:
            Conflict: there is no customer CA, it is not the cluster's, or the host has no client.
        """
        pem, state = self._ca(ca, cluster), self._changeable(host)
        if not state.ca_files:
            raise Conflict(
                f"no CA file configured on {host}",
                "its client is not configured yet",
                f"hsmctl client configure {shell_word(host)}",
            )
        steps = [install_ca_step(state, path, pem) for path in state.ca_files]
        return self._plan(cluster, host, f"install the customer CA on {host}", steps)

    def _ca(self, path: str, cluster: Cluster) -> str:
        """The certificate in this file or in the context's; raises Conflict if it is not the cluster's CA."""
        pem = self.cas.own(absolute(path))
        self.cas.ends(pem, cluster)
        return pem

    def _changeable(self, host: str) -> ClientState:
        """Read the client of a host that is to be changed.

        Raises:
            Denied: the login cannot change its files.
        """
        state = self.clients.look(host)
        if state.locked:
            way_out = "set sudo = true for this client in the context, and allow it in sudoers without a password"
            raise Denied(f"the CloudHSM client of {host}", state.locked, way_out)
        return state

    def _configurable(self, cluster: Cluster, state: ClientState) -> Sequence[str]:
        """The components that can be configured for the cluster.

        Raises:
            Conflict: the cluster has no HSM, or a component is configured for another or for several clusters.
        """
        if not _addresses(cluster):
            raise Conflict(f"{cluster.cluster_id} has no HSM", "there is no address to configure", "hsmctl hsm add")
        for component in state.components:
            if component.configuration and len(component.configuration.clusters) > 1:
                why = "it is configured for several clusters, so the configure tool does not accept addresses"
                way_out = "run the configure tool on that host, with remove-cluster and add-cluster"
                raise Conflict(f"{state.host}: {component.path}", why, way_out)
            found = component.configuration
            if component.own_tool and found and found.clusters and not found.of(cluster.cluster_id):
                why = f"it is configured for {found.clusters[0].cluster_id}, and new addresses would not change that"
                fix = f"to switch the host, run there: configure-{component.name} --cluster-id {cluster.cluster_id}"
                raise Conflict(f"{state.host}: {component.path}", why, fix)
        return [component.name for component in state.components if component.own_tool]

    def _check_pair(self, host: str, pair: CertificatePaths) -> None:
        """Check that a client certificate and its key exist on the host."""
        if "-----BEGIN CERTIFICATE-----" not in self.clients.read(host, pair.certificate):
            raise Conflict(
                f"{host}: {pair.certificate}", "not a certificate in PEM", "give the path of the client certificate"
            )
        self.clients.check_key(host, pair.key)

    def _findings(self, cluster: Cluster, state: ClientState) -> tuple[ClientFinding, ...]:
        trusted = {path: ends for path, pem in state.ca_files.items() if (ends := self._ends(pem, cluster))}
        expected = ExpectedClient(
            cluster_id=cluster.cluster_id, hsm_type=cluster.hsm_type, addresses=_addresses(cluster), trusted=trusted
        )
        return check_client(state, expected, self.clock.now())

    def _ends(self, pem: str, cluster: Cluster) -> datetime | None:
        """When the CA expires; None if it is not the cluster's."""
        try:
            return self.cas.ends(pem, cluster)
        except Conflict:
            return None

    def _configure(self, step: Step, _: Found) -> Wait[Found]:
        inputs = step.inputs
        yield f"running configure-{inputs['component']} on {inputs['host']}"
        self.clients.configure(inputs["host"], inputs["component"], inputs["options"].split())
        return {}

    def _close_file(self, step: Step, _: Found) -> Wait[Found]:
        yield f"changing the mode of {step.inputs['path']} on {step.inputs['host']}"
        self.clients.close_file(step.inputs["host"], step.inputs["path"])
        return {}

    def _install_ca(self, step: Step, _: Found) -> Wait[Found]:
        yield f"writing {step.inputs['path']} on {step.inputs['host']}"
        pem = step.inputs.get("pem") or self.cas.own(step.inputs["ca"])
        self.clients.install_ca(step.inputs["host"], step.inputs["path"], pem)
        return {}

    def _check(self, step: Step, _: Found) -> Wait[Found]:
        """Check that the host is configured now.

        Raises:
            Partial: a component is not.
        """
        yield "checking the configuration"
        state, shown = self.clients.look(step.inputs["host"]), step.inputs["certificate"]
        wanted = set(step.inputs["addresses"].split())
        wrong = [each.name for each in state.components if each.own_tool and not _is_set(each, wanted, shown)]
        if wrong:
            why = f"still not configured correctly: {', '.join(wrong)}"
            raise Partial(state.host, why, f"hsmctl client check {shell_word(state.host)}")
        return {"client": state.host}

    def _plan(
        self, cluster: Cluster, host: str, title: str, steps: Sequence[Step], pair: CertificatePaths | None = None
    ) -> Plan:
        addressed = any(step.inputs.get("options", "").startswith("-a ") for step in steps)
        check = check_result(host, _addresses(cluster) if addressed else (), pair)
        return Plan(
            title=title,
            region=cluster.region,
            account=self.identity.caller().account,
            made_at=self.clock.now(),
            cluster_id=None,
            subject=f"client-{host}",
            steps=(*steps, check),
            noun="client",
            warnings=("running applications keep the old configuration until they are restarted",),
        )


def _addresses(cluster: Cluster) -> tuple[str, ...]:
    """The addresses of the cluster's HSMs."""
    return tuple(address for hsm in cluster.hsms if (address := hsm.address or hsm.address6))


def _is_set(component: Component, addresses: set[str], certificate: str) -> bool:
    """Whether a component has these addresses and this client certificate; an empty argument is not checked."""
    clusters = component.configuration.clusters if component.configuration else ()
    has = {address for each in clusters for address in each.addresses}
    shown = {each.client_certificate for each in clusters}
    return (not addresses or has == addresses) and (not certificate or shown == {certificate})
