"""Checks of what an integration depends on and hsmctl does not write. They run before a plan and in every check."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from hsmctl.access.client_checks import ClientChecks
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Failed
from hsmctl.base.findings import Finding, FindingLevel
from hsmctl.base.time_limit import seconds_left
from hsmctl.cluster.parked import intended_size
from hsmctl.connection import Connection
from hsmctl.integration.io.shell_host import ServiceHost
from hsmctl.integration.rules import oracle
from hsmctl.integration.rules.finding import bad, ok, unread
from hsmctl.integration.rules.host import HostFile, version_of
from hsmctl.integration.rules.host_checks import selinux_findings
from hsmctl.integration.rules.integration import Integration, Product
from hsmctl.integration.rules.key_checks import cluster_finding
from hsmctl.integration.rules.libraries import NEEDS


@dataclass(frozen=True, slots=True)
class Surroundings:
    """The cluster, the CloudHSM client and the product around one integration."""

    connection: Connection
    host: ServiceHost
    integration: Integration

    def findings(self) -> Iterator[Finding]:
        """Yield the result of every check."""
        try:
            yield from self._cluster()
        except HsmctlError as error:
            yield unread("cluster", error)
        if self.integration.product is Product.ORACLE:
            yield from self._oracle()

    def needed_files(self) -> list[str]:
        """Return the files that every worker reads when it loads the library."""
        one = self.integration
        files = [self.integration.module]
        for component in self.connection.clients.look(one.host).components if one.on_cloudhsm else ():
            entry = component.configuration and component.configuration.of(one.cluster_id)
            if entry and component.name == NEEDS[one.library].component:
                files += filter(None, (component.path, entry.ca_file, entry.client_certificate, entry.client_key))
        return files

    def _cluster(self) -> Iterator[Finding]:
        one = self.integration
        if not one.cluster_id:
            return
        cluster = self.connection.account.cluster(one.cluster_id)
        component = NEEDS[one.library].component
        yield cluster_finding(cluster, intended_size(self.connection.context_of(cluster)))
        if not one.on_cloudhsm:
            return
        yield from selinux_findings(one, self.host.software())
        ((_, outcome),) = self.connection.use(ClientChecks).check(cluster, [one.host], seconds=seconds_left())
        if isinstance(outcome, Failed):
            raise outcome.error
        found = {each.what: each for each in outcome.value if each.component == component}
        wrong = [
            Finding("client", FindingLevel(each.level), f"{component}: {what}: {each.says}", each.fix)
            for what, each in found.items()
            if each.fix
        ]
        if not found:
            fix = f"install cloudhsm-{component}, then " + Command("client configure", one.host, cluster=SAME_CLUSTER)
            wrong.append(bad("client", f"{one.host} has no configuration for {component}", fix))
        if one.product is Product.ORACLE and "version" in found and version_of(found["version"].says) < (5, 6):
            wrong.append(bad("client", "Oracle needs Client SDK 5.6 or later", "update the CloudHSM client"))
        yield from wrong or [ok("client", f"{component} is configured for {cluster.cluster_id}")]

    def _oracle(self) -> Iterator[Finding]:
        one = self.integration
        files = self.host.files
        sqlnet = oracle.sqlnet_file(self.integration)
        yield oracle.release_finding(one.home, files.find(f"{one.home}/lib", "libclntsh.so.*"))
        yield oracle.folder_finding(one, files.find(oracle.LIBRARY_FOLDER, "*"))
        yield oracle.wallet_finding(one, files.read([sqlnet]).get(sqlnet, HostFile()).content)
