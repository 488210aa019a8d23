"""Tests whether applications can start CloudHSM's PKCS#11 library on a client host. Nobody is logged in."""

import re
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import Command, OptionValue
from hsmctl.base.errors import DeviceError, HsmctlError, Unreachable
from hsmctl.base.fanout import run_within
from hsmctl.base.findings import FindingLevel
from hsmctl.base.settings.tokens import is_cloudhsm_library
from hsmctl.connection import Service
from hsmctl.host.library_check import LibraryNotFound
from hsmctl.host.rules.client_check import (
    LIBRARY,
    ClientAspect,
    ClientFinding,
    ClientState,
    keeps_from_starting,
    untested,
)
from hsmctl.host.rules.probe import LOCAL
from hsmctl.host.rules.serving import NotServing
from hsmctl.host.rules.skipped_hosts import SessionFailure, is_cut_short
from hsmctl.token.replicas import entry_replica
from hsmctl.token.rules.agent_host import Unprepared
from hsmctl.token.rules.library_setup import UnknownSlot
from hsmctl.token.rules.replica import Replica

_NOT_THE_LIBRARY = (LibraryNotFound, NotServing, UnknownSlot, Unprepared)
"""The errors that come before the library is started, or that concern only hsmctl."""
_PERMISSION_DENIED = re.compile("[Pp]ermission denied")
_ABOUT_LOG = re.compile(r"\blog\b|appender", re.IGNORECASE)


class LibraryStarts(Service):
    """Starts the library as the login on a host, with the configuration that applications have."""

    def test(
        self, cluster: Cluster, state: ClientState, findings: Sequence[ClientFinding], deadline: float
    ) -> tuple[ClientFinding, ...]:
        """Return the finding about the library; none if the host lacks it, or another error of it says more.

        Nor is there one for a cluster that serves no application, because it is parked or not activated.

        Args:
            findings: What is known of the host so far.
        """
        host = state.host
        if not cluster.active_hsms or not cluster.state.in_service:
            return ()
        own_findings = [finding for finding in findings if finding.component == LIBRARY]
        if not own_findings or any(map(keeps_from_starting, own_findings)):
            return ()
        if why := _why_untestable(cluster, state):
            return (untested_library(host, why),)
        finding = partial(ClientFinding, host=host, component=LIBRARY, what=ClientAspect.LIBRARY)
        try:
            run_within(
                partial(self._start, cluster, host, deadline), "the library", clock=self.clock, deadline=deadline
            )
        except SessionFailure:
            raise
        except HsmctlError as error:
            if not self._is_failed_start(error, deadline):
                return (untested_library(host, error.why or str(error)),)
            fix = _fix(cluster, host, findings)
            says = f"the PKCS#11 library does not start: {error.why or error}"
            return (finding(level=FindingLevel.BAD, says=says, fix=fix),)
        return (finding(level=FindingLevel.OK, says="it starts"),)

    def tokens_on(self, host: str, cluster_id: str) -> list[Replica]:
        """Return the tokens of the settings that are CloudHSM's library on a host, or else the one that is implied."""
        replicas = [
            replace(entry_replica(entry), expected_cluster=cluster_id)
            for entry in self.context.tokens
            if entry.host == host and entry.cluster in ("", cluster_id) and is_cloudhsm_library(entry.module)
        ]
        address = self.connection.libraries.library_address(host)
        return replicas or [Replica(name=host, address=address, cluster_id=cluster_id)]

    def _start(self, cluster: Cluster, host: str, deadline: float) -> None:
        for token in self.tokens_on(host, cluster.cluster_id):
            self.connection.tokens.load(token, deadline)

    def _is_failed_start(self, error: HsmctlError, deadline: float) -> bool:
        """Return whether the library refused, crashed or hung, as it would for an application's user too."""
        if isinstance(error, _NOT_THE_LIBRARY) or _is_denied_to_login(error.why):
            return False
        if is_cut_short(error, has_time_left=self.clock.monotonic() < deadline):
            return False
        return isinstance(error, DeviceError | Unreachable)


def _is_denied_to_login(why: str) -> bool:
    """Return whether the library could not open a file that it needs. Without its log, it complains and goes on."""
    return any(_PERMISSION_DENIED.search(line) and not _ABOUT_LOG.search(line) for line in why.splitlines())


def untested_library(host: str, why: str) -> ClientFinding:
    """Return the note that it is not known whether the library starts."""
    return untested(host, LIBRARY, ClientAspect.LIBRARY, "whether the PKCS#11 library starts", why)


def _why_untestable(cluster: Cluster, state: ClientState) -> str:
    """Return why a failed start would say nothing about the applications of a host; empty if it would."""
    library = next(component for component in state.components if component.name == LIBRARY)
    if library.configuration is None:
        return f"the login cannot read {library.path}"
    entry = library.configuration.entry_for(cluster.cluster_id)
    paths = (entry.ca_file, *(path for pair in entry.tls_pairs for path in pair)) if entry else ()
    unreadable_paths = [path for path in dict.fromkeys(paths) if path in state.unreadable]
    return f"the login cannot read {', '.join(unreadable_paths)}" if unreadable_paths else ""


def _fix(cluster: Cluster, host: str, findings: Sequence[ClientFinding]) -> str:
    """Return the fix of a warning that may be the cause, or else where to look for it."""
    causes = (ClientAspect.ADDRESSES, ClientAspect.PORT, ClientAspect.CA_PATH, ClientAspect.CERTIFICATE)
    for finding in findings:
        if finding.component == LIBRARY and finding.what in causes and finding.fix:
            return finding.fix
    read_log = f"mend what the library's log on {host} names, usually /opt/cloudhsm/run/cloudhsm-pkcs11.log*"
    if any(finding.what == ClientAspect.CONNECTION and finding.level is not FindingLevel.BAD for finding in findings):
        return f"{read_log}; then run: " + Command("client check", host, cluster=cluster.cluster_id)
    origin: dict[str, OptionValue] = {"--local": True} if host == LOCAL else {"--client": host}
    return f"{read_log}; to test the network: " + Command("net probe", cluster=cluster.cluster_id, options=origin)
