"""Checks what an integration depends on but hsmctl does not write for it.

These are the cluster, the configuration of the CloudHSM client, SELinux, and for Oracle the database installation.
`integration apply` turns the findings into preconditions and warnings, and `integration check` prints them.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from hsmctl.access.client_checks import ClientChecks
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Failed
from hsmctl.base.findings import Finding, FindingLevel
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.rules.plan import Precondition
from hsmctl.cluster.parked import intended_size
from hsmctl.connection import Connection
from hsmctl.host.rules.client_check import ClientAspect
from hsmctl.integration.io.shell_host import ServiceHost
from hsmctl.integration.rules import oracle
from hsmctl.integration.rules.finding import bad, ok, required, unread
from hsmctl.integration.rules.host import HostFile, version_of
from hsmctl.integration.rules.host_checks import access_finding, selinux_findings
from hsmctl.integration.rules.integration import Integration, Product
from hsmctl.integration.rules.key_checks import cluster_finding
from hsmctl.integration.rules.libraries import NEEDS

_REQUIREMENTS = {
    "cluster": ("the cluster can be read", "cannot read the cluster"),
    "client": ("the CloudHSM client is configured", "the CloudHSM client is not configured correctly"),
    "access": ("the service's user can load the library", "the service's user cannot load the library"),
    "workers": ("the cluster accepts a connection from every worker", "too many worker processes"),
    "sessions": ("every thread can have a session", "too many threads"),
    "Oracle": ("AWS supports this release of Oracle", "AWS does not support this release of Oracle"),
    "library": ("Oracle finds only one library", "Oracle may load the wrong library"),
    "wallet": ("the database has no other key store", "the database has another key store"),
}
"""The two texts of a precondition, by the name of its check: what must hold, and the problem if it does not."""


def preconditions_of(findings: Iterable[Finding]) -> list[Precondition]:
    """Turn each finding that is no warning into a precondition."""
    return [
        required(*_REQUIREMENTS[finding.what], [finding])
        for finding in findings
        if finding.level is not FindingLevel.WARN
    ]


@dataclass(frozen=True, slots=True)
class EnvironmentChecks:
    """Checks the cluster, the CloudHSM client and the Oracle installation that one integration depends on."""

    connection: Connection
    host: ServiceHost
    integration: Integration

    def findings(self) -> Iterator[Finding]:
        """Yield the result of every check."""
        try:
            yield from self._check_cluster_and_client()
        except HsmctlError as error:
            yield unread("cluster", error)
        if self.integration.product is Product.ORACLE:
            yield from self._check_oracle()

    def findings_with_access(self) -> list[Finding]:
        """Return the result of every check, and whether the service's user can open the library's files."""
        inaccessible = self.host.inaccessible_paths(self.integration.user, self.needed_files())
        return [*self.findings(), access_finding(self.integration, inaccessible)]

    def needed_files(self) -> list[str]:
        """Return the files that every worker process of the server reads when it loads the library."""
        integration = self.integration
        files = [self.integration.module]
        for component in (
            self.connection.clients.inspect(integration.host).components if integration.on_cloudhsm else ()
        ):
            entry = component.configuration and component.configuration.entry_for(integration.cluster_id)
            if entry and component.name == NEEDS[integration.library].component:
                files += filter(None, (component.path, entry.ca_file, entry.client_certificate, entry.client_key))
        return files

    def _check_cluster_and_client(self) -> Iterator[Finding]:
        """Check the cluster and, unless it is emulated, SELinux and the host's CloudHSM client."""
        integration = self.integration
        if not integration.cluster_id:
            return
        cluster = self.connection.account.cluster(integration.cluster_id)
        component = NEEDS[integration.library].component
        yield cluster_finding(cluster, intended_size(self.connection.context_of(cluster)))
        if not integration.on_cloudhsm:
            return
        yield from selinux_findings(integration, self.host.software())
        ((_, outcome),) = self.connection.use(ClientChecks).check(cluster, [integration.host], seconds=seconds_left())
        if isinstance(outcome, Failed):
            raise outcome.error
        client_findings = {finding.what: finding for finding in outcome.value if finding.component == component}
        # These are the findings of `client check`; one that has a fix is a problem.
        problems = [
            Finding("client", FindingLevel(finding.level), f"{component}: {check_name}: {finding.says}", finding.fix)
            for check_name, finding in client_findings.items()
            if finding.fix
        ]
        if not client_findings:
            fix = f"install cloudhsm-{component}, then " + Command(
                "client configure", integration.host, cluster=SAME_CLUSTER
            )
            problems.append(bad("client", f"{integration.host} has no configuration for {component}", fix))
        release = client_findings.get(ClientAspect.VERSION)
        if integration.product is Product.ORACLE and release and version_of(release.version) < (5, 6):
            problems.append(bad("client", "Oracle needs Client SDK 5.6 or later", "update the CloudHSM client"))
        yield from problems or [ok("client", f"{component} is configured for {cluster.cluster_id}")]

    def _check_oracle(self) -> Iterator[Finding]:
        """Check Oracle's release, its library folder, and that sqlnet.ora names no other key store."""
        integration = self.integration
        files = self.host.files
        sqlnet = oracle.sqlnet_file(self.integration)
        yield oracle.release_finding(integration.home, files.find(f"{integration.home}/lib", "libclntsh.so.*"))
        yield oracle.folder_finding(integration, files.find(oracle.LIBRARY_FOLDER, "*"))
        yield oracle.wallet_finding(integration, files.read([sqlnet]).get(sqlnet, HostFile()).content)
