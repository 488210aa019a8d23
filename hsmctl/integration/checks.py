"""Runs the checks of `integration check` on all client hosts in parallel.

This module finds the integrations, gets the passwords of their crypto users, and lets `IntegrationInspection` check
each one on its host. The caller gets a list of findings (passed and failed checks) for each integration.
"""

from collections.abc import Sequence
from dataclasses import replace

from hsmctl.base.command import Command
from hsmctl.base.errors import HsmctlError, Interrupted, NotFound
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out
from hsmctl.connection import Service
from hsmctl.integration.inspection import IntegrationInspection, ServiceLogin
from hsmctl.integration.io.shell_host import ServiceHosts
from hsmctl.integration.records import IntegrationRecords
from hsmctl.integration.rules import host_checks
from hsmctl.integration.rules.finding import CheckedIntegration, unread
from hsmctl.integration.rules.integration import Integration, Product
from hsmctl.integration.service_keys import find_replicas, login_of


class IntegrationChecks(Service):
    """Checks the integrations of a context."""

    def check(
        self, names: Sequence[str] = (), hosts: Sequence[str] = (), password_file: str = "", *, seconds: float
    ) -> list[CheckedIntegration]:
        """Check the named integrations, or all of them, and return their findings.

        A host that cannot be read gives a result without an integration. Raises Conflict if a named integration does
        not exist, but only if every host could be read.

        Args:
            hosts: The client hosts to search; empty for all.
            password_file: The file with the password of Oracle's crypto user, if that is not the user of the context.
            seconds: The time limit for all checks together.
        """
        clock = self.clock
        deadline = clock.monotonic() + seconds
        listing = self.use(IntegrationRecords).list(hosts)
        selected = {
            str(integration): integration
            for integration in listing.integrations
            if not names or integration.name in names
        }
        if not listing.unread and (missing := set(names) - {integration.name for integration in selected.values()}):
            raise NotFound(
                f"no integration {min(missing)}",
                "it is not on any client host",
                Command("integration list", cluster=None),
            )
        # Passwords are read here, because a prompt cannot be shared by threads.
        logins = {name: self._prepare_login(integration, password_file) for name, integration in selected.items()}
        outcomes = dict(
            fan_out(
                [*selected],
                lambda name: self._check_on_host(selected[name], logins[name]),
                clock=clock,
                deadline=deadline,
            )
        )
        results = [
            _unread_result(integration.host, integration, outcome.error)
            if isinstance(outcome := outcomes[name], Failed)
            else outcome.value
            for name, integration in selected.items()
        ]
        unread_hosts = (_unread_result(host, None, error) for host, error in listing.unread.items())
        has_all = not hosts and not listing.unread and len(selected) == len(listing.integrations)
        return [*(_add_limit_findings(result, results, has_all=has_all) for result in results), *unread_hosts]

    def _prepare_login(self, integration: Integration, password_file: str) -> ServiceLogin | HsmctlError:
        """Return the HSMs and the login for reading the integration's keys, or the error that prevents it.

        The replicas are the token that holds the keys, or each HSM of an emulated cluster. The context's user is the
        crypto user that hsmctl's own settings name for them.

        If the service logs in as a different user, the login is None, and the check uses the PIN that is stored on the
        host. Oracle is the exception, because hsmctl stores no PIN for it: its password comes from `password_file`, the
        settings or a prompt.
        """
        try:
            replicas = find_replicas(self.connection, integration.cluster_id, integration.token)
            context_user = self.connection.logins.find(replicas[0]).user
            if context_user == integration.crypto_user:
                return ServiceLogin(replicas, self.connection.logins.get(replicas[0]))
            if context_user and integration.product is not Product.ORACLE:
                return ServiceLogin(replicas, None)
            login = login_of(self.connection, replicas[0], integration.crypto_user, password_file)
            return ServiceLogin(replicas, login)
        except Interrupted:
            raise
        except HsmctlError as error:
            return error

    def _check_on_host(self, integration: Integration, access: ServiceLogin | HsmctlError) -> CheckedIntegration:
        with self.use(ServiceHosts).open(integration.host) as host:
            host.check_root()
            inspection = IntegrationInspection(self.connection, host, integration, access)
            return CheckedIntegration(integration.host, integration, tuple(inspection.findings()), inspection.service)


def _unread_result(host: str, integration: Integration | None, error: HsmctlError) -> CheckedIntegration:
    """Return a result whose only finding, of the level unknown, is the error of reaching or reading the host."""
    return CheckedIntegration(host, integration, (unread("host", error),))


def _add_limit_findings(
    result: CheckedIntegration, all_results: Sequence[CheckedIntegration], *, has_all: bool
) -> CheckedIntegration:
    """Add the findings about the limits on connections and sessions to the result of one integration.

    All integrations of a cluster share its connections, so those of the others in `all_results` count too. `has_all`
    says whether no integration was left out.
    """
    integration = result.integration
    if not (integration and integration.cluster_id and integration.unit and result.service):
        return result
    same_cluster = [
        other for other in all_results if other.integration and other.integration.cluster_id == integration.cluster_id
    ]
    other_connections = sum(
        host_checks.connections_of(other.service) for other in same_cluster if other.service and other is not result
    )
    limit_findings = host_checks.limit_findings(result.service, other_connections, has_all=has_all)
    return replace(result, findings=(*result.findings, *limit_findings))
