"""Checks the integrations of several hosts at the same time."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, HsmctlError, Interrupted
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import each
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
        """Check the named integrations, or all; raises Conflict if it is certain that a named one does not exist."""
        clock = self.clock
        deadline = clock.monotonic() + seconds
        listing = self.use(IntegrationRecords).list(hosts)
        chosen = {str(one): one for one in listing.integrations if not names or one.name in names}
        if not listing.unread and (missing := set(names) - {one.name for one in chosen.values()}):
            raise Conflict(
                f"no integration {min(missing)}",
                "it is not on any client host",
                Command("integration list", cluster=None),
            )
        # Passwords are read here, because a prompt cannot be shared by threads.
        access = {name: self._access(one, password_file) for name, one in chosen.items()}
        done = dict(
            each([*chosen], lambda name: self._check(chosen[name], access[name]), clock=clock, deadline=deadline)
        )
        checked = [
            _unread(one.host, one, outcome.error) if isinstance(outcome := done[name], Failed) else outcome.value
            for name, one in chosen.items()
        ]
        silent = (_unread(host, None, error) for host, error in listing.unread.items())
        return [*(_with_limits(one, checked) for one in checked), *silent]

    def _access(self, one: Integration, password_file: str) -> ServiceLogin | HsmctlError:
        try:
            replicas = find_replicas(self.connection, one.cluster_id, one.token)
            own = self.connection.login_entry(replicas[0]).user
            on_host = own and own != one.crypto_user and one.product is not Product.ORACLE
            return ServiceLogin(
                replicas, None if on_host else login_of(self.connection, replicas[0], one.crypto_user, password_file)
            )
        except Interrupted:
            raise
        except HsmctlError as error:
            return error

    def _check(self, one: Integration, access: ServiceLogin | HsmctlError) -> CheckedIntegration:
        with self.use(ServiceHosts).open(one.host) as host:
            host.check_root()
            inspection = IntegrationInspection(self.connection, host, one, access)
            return CheckedIntegration(one.host, one, tuple(inspection.findings()), inspection.service)


def _unread(host: str, one: Integration | None, error: HsmctlError) -> CheckedIntegration:
    return CheckedIntegration(host, one, (unread("host", error),))


def _with_limits(checked: CheckedIntegration, everything: Sequence[CheckedIntegration]) -> CheckedIntegration:
    """Add the findings about limits, which all integrations of a cluster share."""
    one = checked.integration
    if not (one and one.cluster_id and one.unit and checked.service):
        return checked
    beside = [other for other in everything if other.integration and other.integration.cluster_id == one.cluster_id]
    others = sum(
        host_checks.connections_of(other.service) for other in beside if other.service and other is not checked
    )
    return replace(checked, findings=(*checked.findings, *host_checks.limit_findings(checked.service, others)))
