"""Everything outside hsmctl that one context reaches, in one value; tests replace parts of it.

Each part is made, and its module imported, when it is first used: a command pays only for what it needs.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from hsmctl.aws_ports import AwsPorts
from hsmctl.base.settings import ContextKind

if TYPE_CHECKING:
    from hsmctl.change.ports import Holds, Journal, Locks
    from hsmctl.change.surroundings import Surroundings
    from hsmctl.cluster.initialization_ports import Authority, HardwareIdentity, InitializationStore
    from hsmctl.cluster.ports import CertificateChecker, CustomerCa
    from hsmctl.host.cli_ports import Consoles
    from hsmctl.host.io.client_hosts import HostConnections
    from hsmctl.host.ports import Clients
    from hsmctl.integration.ports import ServiceHosts
    from hsmctl.lab_client.io.lab_program import LabProgram
    from hsmctl.recovery.ports import DrillHosts
    from hsmctl.sync.ports import History
    from hsmctl.team.local_state import LocalState
    from hsmctl.team.shared_state import SharedState
    from hsmctl.token.io.agent_tokens import LoginGate
    from hsmctl.token.io.pin_breaker import FileBreaker
    from hsmctl.token.io.remote_agent import Host
    from hsmctl.token.ports import Tokens

_CLI_LOGIN_SECONDS = 160.0
"""How long one login through cloudhsm-cli keeps the user's next one waiting: a refusal must be known before it."""


class Ports(AwsPorts):
    """The outside world of one context: AWS, stored state, client hosts, tokens and the lab."""

    @cached_property
    def stored(self) -> LocalState | SharedState:
        """What hsmctl stores: on this machine, or in the bucket of the context's team."""
        from hsmctl.team.local_state import LocalState

        local, url = LocalState(self._state, self.clock), self._context.state
        if url is None:
            return local
        from hsmctl.team.shared_state import SharedState

        return SharedState(self._context, local, self.bucket(url), lambda: self.aws)

    @cached_property
    def surroundings(self) -> Surroundings:
        """What the names in plans mean on this machine and in this context."""
        from hsmctl.change.surroundings import Surroundings
        from hsmctl.host.io.context_meanings import ContextMeanings
        from hsmctl.team.local_state import LocalState

        def machine() -> str:
            return "" if isinstance(self.stored, LocalState) else self.stored.machine

        names = ContextMeanings(self._context)
        return Surroundings(machine=machine, client=names.client, token=names.token, setting=names.setting)

    @cached_property
    def journal(self) -> Journal:
        """The append-only record of changes."""
        return self.stored.journal

    @cached_property
    def locks(self) -> Locks:
        """The locks of clusters."""
        return self.stored.locks

    @cached_property
    def holds(self) -> Holds:
        """Holds on clusters."""
        return self.stored.holds

    @cached_property
    def history(self) -> History:
        """Earlier sync checks."""
        return self.stored.history

    @cached_property
    def breaker(self) -> FileBreaker:
        """Refused PINs, which are not tried again."""
        from hsmctl.token.io.pin_breaker import FileBreaker

        return FileBreaker(self._state, self.clock)

    @cached_property
    def customer_ca(self) -> CustomerCa:
        """The certificate of the customer CA, as a file of this machine."""
        from hsmctl.cluster.io.customer_ca import FileCustomerCa

        return FileCustomerCa(self._context.customer_ca)

    @cached_property
    def authority(self) -> Authority | None:
        """The lab's own customer CA; for an AWS cluster the operator names one when it is initialized."""
        if self._context.kind is not ContextKind.LAB or self._context.customer_ca is None:
            return None
        from hsmctl.cluster.io.ca_folder import SoftwareAuthority

        return SoftwareAuthority.in_lab(self._context.customer_ca.parent)

    def hardware(self, roots: Sequence[Path] = ()) -> HardwareIdentity | None:
        """Verifies hardware against AWS's root and the manufacturer's: these, or the context's; None without them."""
        chosen = roots or self._context.hardware_roots
        if len(chosen) != 2:
            return None
        from hsmctl.cluster.io.hardware_identity import HardwareVerifier

        return HardwareVerifier(aws_root=chosen[0], manufacturer_root=chosen[1], clock=self.clock)

    @cached_property
    def certificate_checker(self) -> CertificateChecker:
        """X.509 certificates and requests."""
        from hsmctl.cluster.io.certificate_rules import X509Checker

        return X509Checker()

    @cached_property
    def ceremonies(self) -> InitializationStore:
        """Initializations of clusters."""
        return self.stored.ceremonies

    @cached_property
    def hosts(self) -> HostConnections:
        """The client hosts of the context that SSH reaches, and this machine."""
        from hsmctl.base.settings_loader import config_path
        from hsmctl.host.io.client_hosts import HostConnections
        from hsmctl.host.io.ssh_config import SshAddress

        entries = [entry for entry in self._context.clients if entry.host]
        addresses = {entry.name: SshAddress(host=entry.host, user=entry.user, port=entry.port) for entry in entries}
        return HostConnections(addresses, self._context.ssh_config, config_path().parent / "known_hosts")

    @cached_property
    def consoles(self) -> Consoles:
        """cloudhsm-cli on the client hosts."""
        from hsmctl.host.io.cli_console import CliConsoles
        from hsmctl.token.io.pin_breaker import FileBreaker

        breaker = FileBreaker(self._state, self.clock, turn=_CLI_LOGIN_SECONDS)
        return CliConsoles(self.hosts, self._context.clients, breaker.gate, self.clock)

    @cached_property
    def clients(self) -> Clients:
        """The set-up of the client hosts."""
        from hsmctl.host.io.client_setup import HostClients

        return HostClients(self.hosts, self._context.clients, self.clock)

    @cached_property
    def service_hosts(self) -> ServiceHosts:
        """The files and services of the client hosts."""
        from hsmctl.host.io.context_clients import ContextClients
        from hsmctl.integration.io.shell_host import ShellHosts

        return ShellHosts(ContextClients(self.hosts, self._context.clients, self.clock))

    def tokens(self, gate: LoginGate) -> Tokens:
        """Opens PKCS#11 tokens over every transport; each login passes the gate."""
        from hsmctl.token.io.agent_tokens import AgentTokens

        def over_ssh(name: str, deadline: float) -> Host:  # SSH takes long to import, and most tokens need none
            return self.hosts.over_ssh(name, deadline)

        return AgentTokens(self.clock, self._state / "locks", self._context.customer_ca, gate=gate, hosts=over_ssh)

    @cached_property
    def drill_hosts(self) -> DrillHosts:
        """The configuration of a drill's cluster on client hosts."""
        from hsmctl.recovery.io.drill_hosts import HostDrillFiles

        return HostDrillFiles(self.hosts, self._context.clients, self.clock)

    @cached_property
    def lab(self) -> LabProgram:
        """The program that runs the lab."""
        from hsmctl.lab_client.io.lab_program import LabProgram

        return LabProgram(self._lab_home)
