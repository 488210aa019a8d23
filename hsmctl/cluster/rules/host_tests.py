"""Names the tests of a client host, and decides which stored problems their results end.

A stored problem of a host has the id of one test, and ends when that test passes, whichever command has run it. A
command reports only the tests that it has carried out. One that it skipped, or that ended in doubt, changes nothing.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import NamedTuple

from hsmctl.aws.cluster import Hsm
from hsmctl.base.findings import FindingLevel
from hsmctl.cluster.rules.client_addresses import address_problems
from hsmctl.cluster.rules.client_ownership import STRANDED
from hsmctl.host.rules.client_check import ClientAspect, ClientFinding
from hsmctl.state.rules.earlier_releases import is_old_failed_start
from hsmctl.state.rules.observation import HOST_TOPICS, Sighting, StoredFinding, Subject, Topic, Whose, cut_off_id
from hsmctl.state.rules.ownership import FROM_NEW_MACHINE

CLI = "cli"
WHOLE_HOST = "host"
"""The component of a test that is about no single one."""
FAILED_CHECK = "failed check"
"""The cause of a problem that only a sync check has found, which reports its own failure too."""
_HAD_CONNECTED = "had_connected"


class FurtherAspect(StrEnum):
    """The tests whose results `client check` shows under one of the aspects in `ClientAspect`."""

    EVERY_HSM = "every HSM"
    """cloudhsm-cli connects to all HSMs that work. `ClientAspect.CONNECTION` is that it connects at all."""
    CURRENT_ADDRESSES = "current addresses"
    """cloudhsm-cli has exactly the HSMs' addresses. `ClientAspect.ADDRESSES` is that a component has a valid one."""
    ACCEPTANCE = "accepted certificate"
    """The cluster accepts the client certificate. `ClientAspect.CERTIFICATE` is that its files can be used."""


_TOPICS: dict[str, Topic] = {
    FurtherAspect.CURRENT_ADDRESSES: Topic.ADDRESSES,
    ClientAspect.AVAILABILITY: Topic.AVAILABILITY,
}
"""All others are stored under CLIENT."""
_PROVED_BY_CONNECTION = (
    *(ClientAspect.VERSION, ClientAspect.CONFIGURATION, ClientAspect.OTHER_CLUSTER, ClientAspect.ADDRESSES),
    *(ClientAspect.CA, ClientAspect.CERTIFICATE, FurtherAspect.ACCEPTANCE),
)
_FAILED_BY_WARNING = {
    ClientAspect.CONNECTION: FurtherAspect.EVERY_HSM,
    ClientAspect.ADDRESSES: FurtherAspect.CURRENT_ADDRESSES,
}
_NEEDING_HSMS = (ClientAspect.ADDRESSES, ClientAspect.LIBRARY, FurtherAspect.ACCEPTANCE)


class HostTest(NamedTuple):
    """One test of one component of a host's client."""

    host: str
    component: str
    aspect: ClientAspect | FurtherAspect

    @property
    def problem_id(self) -> str:
        """The id of its problem. That of the connection is as release 0.8.0 has it."""
        if self.aspect is ClientAspect.CONNECTION:
            return cut_off_id(self.host)
        if self.aspect is FurtherAspect.EVERY_HSM:
            return f"{cut_off_id(self.host)} from some HSMs"
        return f"{_id_prefix(self.host, self.component)}{self.aspect}"

    def failure(self, says: str, cause: str = "") -> StoredFinding:
        """Return the finding that the host has failed it."""
        subject = Subject(_TOPICS.get(self.aspect, Topic.CLIENT), self.host)
        return StoredFinding(
            subject=subject, problem_id=self.problem_id, says=says, name=self.host, cause=cause, whose=Whose.HOST
        )

    def own_failure(self, says: str) -> StoredFinding:
        """Return the finding that this machine could not carry it out, which leaves the host's problem as it is."""
        return replace(self.failure(says), problem_id=_own_id(self.problem_id), whose=Whose.OBSERVER)


def host_test_of(finding: ClientFinding) -> HostTest:
    """Return the test of which a finding of `client check` is the result."""
    if finding.is_rejection:
        return HostTest(finding.host, finding.component, FurtherAspect.ACCEPTANCE)
    return HostTest(finding.host, finding.component, finding.what)


def connection_test(host: str) -> HostTest:
    """Return the test that cloudhsm-cli connects at all."""
    return HostTest(host, CLI, ClientAspect.CONNECTION)


def every_hsm_test(host: str) -> HostTest:
    """Return the test that cloudhsm-cli connects to all HSMs that work."""
    return HostTest(host, CLI, FurtherAspect.EVERY_HSM)


def proved_by_connection(host: str) -> set[HostTest]:
    """Return the tests that a host has passed if its cloudhsm-cli is connected to an HSM of the right cluster."""
    of_cli = {HostTest(host, CLI, aspect) for aspect in _PROVED_BY_CONNECTION}
    return {*of_cli, HostTest(host, WHOLE_HOST, ClientAspect.OTHER_CLUSTER)}


def is_of_component(finding: StoredFinding, component: str) -> bool:
    """Return whether a finding is the failure of one of this component's tests."""
    if finding.is_about_connection:
        return component == CLI
    return finding.problem_id.startswith(_id_prefix(finding.name, component))


def is_shown_by(stored: StoredFinding, finding: ClientFinding) -> bool:
    """Return whether a finding of `client check` reports this stored problem."""
    if finding.level is FindingLevel.OK or finding.unhealthy_hsms or finding.is_in_doubt:
        return False
    test = host_test_of(finding)
    if finding.is_of_observer:
        return stored.problem_id == _own_id(test.problem_id)
    if finding.level is FindingLevel.WARN:
        if finding.what not in _FAILED_BY_WARNING:
            return False
        test = test._replace(aspect=_FAILED_BY_WARNING[finding.what])
    return stored.problem_id == test.problem_id


def with_attempt(finding: StoredFinding, hsm_ids: Sequence[str], connected: int) -> StoredFinding:
    """Return a failed connection with the HSMs that it has tried, and the number that it has missed."""
    return replace(finding, details={"tried": list(hsm_ids), "missed": len(hsm_ids) - connected})


def attempt_of(finding: StoredFinding) -> tuple[frozenset[str], int]:
    """Return the HSMs that a failed connection or probe has tried, and how many it has missed; else none."""
    match finding.details:
        case {"tried": list(hsm_ids), "missed": int(missed)}:
            return frozenset(map(str, hsm_ids)), missed
    probed_ids = finding.hsms if finding.subject.topic is Topic.PROBE else ()
    return frozenset(probed_ids), len(probed_ids)


def after_connection(finding: StoredFinding) -> StoredFinding:
    """Mark a failure of cloudhsm-cli that came after it had connected to an HSM."""
    details = finding.details if isinstance(finding.details, dict) else {}
    return replace(finding, details={**details, _HAD_CONNECTED: True})


def has_reached_no_hsm(finding: StoredFinding) -> bool:
    """Return whether a finding says that a host has answered, but cloudhsm-cli has not connected or has a wrong CA."""
    tests = (connection_test(finding.name), HostTest(finding.name, CLI, ClientAspect.CA))
    had_connected = isinstance(finding.details, dict) and _HAD_CONNECTED in finding.details
    return finding.problem_id in {test.problem_id for test in tests} and not had_connected


def keeps_from_connecting(finding: StoredFinding) -> bool:
    """Return whether a host's problem explains that its cloudhsm-cli does not connect, as far as its form tells."""
    if not finding.needs_sighting:
        return not is_old_failed_start(finding)
    return is_of_component(finding, CLI) and not finding.problem_id.endswith(ClientAspect.FILE_MODE)


def is_about_addresses(finding: StoredFinding) -> bool:
    """Return whether a finding says that a change of HSMs has left a host with outdated addresses, or without any."""
    return finding.subject.topic is Topic.ADDRESSES or finding.cause == STRANDED


def needs_hsms(finding: StoredFinding) -> bool:
    """Return whether a finding's test cannot be repeated while the cluster has no HSMs."""
    test_id = finding.problem_id.removesuffix(_own_id(""))
    return finding.needs_sighting and (finding.is_about_connection or test_id.endswith(_NEEDING_HSMS))


def _id_prefix(host: str, component: str) -> str:
    return f"test of {component} on {host}: "


def _own_id(problem_id: str) -> str:
    return f"{problem_id} {Whose.OBSERVER}"


@dataclass(frozen=True, slots=True, kw_only=True)
class HostResults:
    """The tests that one command has carried out on one host."""

    host: str
    failed: Sequence[StoredFinding] = ()
    passed: Collection[HostTest] = ()
    installed: Collection[str] | None = None
    """The host's components, if all were listed. Any other was uninstalled, which ends its problems."""
    reached_addresses: Collection[str] = ()
    """The addresses of the HSMs to which it has connected, which ends their failed probes."""
    present_hsms: Collection[str] = ()
    """The cluster's HSMs, if it has connected to all that work. That ends its failed probes of any other."""
    replaced_topics: Collection[Topic] = ()
    """The topics whose findings of earlier releases these results replace. Such a finding names no test."""
    has_untried_library: bool = False

    def joined(self, other: HostResults) -> HostResults:
        """Return these results with further tests of the same host."""
        return replace(
            self,
            failed=(*self.failed, *other.failed),
            passed={*self.passed, *other.passed},
            replaced_topics={*self.replaced_topics, *other.replaced_topics},
        )

    def sightings(self, open_findings: Iterable[StoredFinding]) -> dict[str, Sighting]:
        """Return the problems that these results end, by id."""
        return {finding.problem_id: Sighting.IN_ORDER for finding in open_findings if self._ends(finding)}

    def untested(self, open_findings: Iterable[StoredFinding]) -> list[str]:
        """Return the ids of the host's problems that these results neither confirm nor end."""
        failed_ids = {finding.problem_id for finding in self.failed}
        own_findings = (finding for finding in open_findings if self._is_about_host(finding))
        left = (finding for finding in own_findings if not self._ends(finding))
        return [finding.problem_id for finding in left if finding.problem_id not in failed_ids]

    def _is_about_host(self, finding: StoredFinding) -> bool:
        return finding.subject.topic in HOST_TOPICS and finding.subject.name == self.host

    def _ends(self, finding: StoredFinding) -> bool:
        if finding.cause == FROM_NEW_MACHINE:
            return every_hsm_test(self.host) in self.passed
        if finding.subject.topic is Topic.PROBE:
            has_hsm_left = bool(self.present_hsms) and {*self.present_hsms}.isdisjoint(finding.hsms)
            is_reached = finding.subject.name in {f"{self.host} {address}" for address in self.reached_addresses}
            return is_reached or (has_hsm_left and finding.name == self.host)
        if not self._is_about_host(finding):
            return False
        passed_ids = {test.problem_id for test in self.passed}
        tested_ids = passed_ids | {failure.problem_id for failure in self.failed}
        if finding.problem_id in passed_ids or finding.problem_id in map(_own_id, tested_ids):
            return True
        if not finding.needs_sighting:
            is_untried = self.has_untried_library and is_old_failed_start(finding)
            return finding.subject.topic in self.replaced_topics and not is_untried
        if self.installed is None:
            return False
        return not any(is_of_component(finding, component) for component in (*self.installed, WHOLE_HOST))


def retired_host(host: str) -> HostResults:
    """Return the results for a host that is no longer a client of the cluster, which end all its problems."""
    passed = [HostTest(host, WHOLE_HOST, aspect) for aspect in ClientAspect]
    return HostResults(host=host, passed=passed, installed=(), replaced_topics=HOST_TOPICS)


def cli_address_results(host: str, hsms: Sequence[Hsm], configured: Collection[str]) -> HostResults:
    """Return whether cloudhsm-cli has the addresses of exactly these HSMs, which changes of users need."""
    test = HostTest(host, CLI, FurtherAspect.CURRENT_ADDRESSES)
    failed = [test.failure(says) for says in address_problems(host, hsms, configured)]
    return HostResults(host=host, failed=failed, passed=() if failed else (test,), replaced_topics=(Topic.ADDRESSES,))
