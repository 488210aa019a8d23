"""Converts the findings of `client check` into the results of tests: passed, failed, or not carried out."""

from collections.abc import Collection, Iterator, Sequence

from hsmctl.aws.cluster import Cluster, HsmState
from hsmctl.base.findings import FindingLevel
from hsmctl.cluster.rules.client_addresses import outdated_addresses_message
from hsmctl.cluster.rules.host_tests import (
    CLI,
    WHOLE_HOST,
    FurtherAspect,
    HostResults,
    HostTest,
    connection_test,
    every_hsm_test,
    host_test_of,
    with_attempt,
)
from hsmctl.host.rules.client_check import (
    ClientAspect,
    ClientFinding,
    ClientState,
    is_library_unseen,
    keeps_from_starting,
)
from hsmctl.state.rules.observation import StoredFinding, Topic

_SILENT_IF_PASSED = (
    ClientAspect.CONFIGURATION,
    ClientAspect.OTHER_CLUSTER,
    ClientAspect.PORT,
    ClientAspect.CA_PATH,
    ClientAspect.CERTIFICATE,
)
"""The tests that every component with an entry for the cluster gets, and that have a finding only if they fail."""


def client_results(
    cluster: Cluster, state: ClientState, findings: Sequence[ClientFinding], accepted: Collection[str]
) -> HostResults:
    """Return the results of a host's check. The key availability check is left to `availability_results`.

    A warning, such as an old release, has passed its test.

    Args:
        accepted: The components whose client certificate, or lack of one, the cluster is known to accept.
    """
    host = state.host
    passed = {HostTest(host, component, FurtherAspect.ACCEPTANCE) for component in accepted}
    failed: list[StoredFinding] = []
    if not any(finding.component == WHOLE_HOST and finding.level is FindingLevel.BAD for finding in findings):
        passed.update(_silent_tests(cluster, state))
    for finding in findings:
        if finding.what in (ClientAspect.AVAILABILITY, ClientAspect.CONNECTION):
            continue
        test = host_test_of(finding)
        if finding.is_of_observer:
            passed.discard(test)
            failed.append(test.own_failure(_sentence(finding)))
        elif _is_unjudged(finding, cluster):
            passed.discard(test)
        elif finding.level is FindingLevel.BAD:
            passed.discard(test)
            failed.append(test.failure(_sentence(finding)))
        elif not finding.is_rejection:
            passed.add(test)
    for outcome in (*_address_outcomes(cluster, state, findings), *_connection_outcomes(cluster, findings)):
        if isinstance(outcome, HostTest):
            passed.add(outcome)
        else:
            failed.append(outcome)
    is_cut_short = any(finding.is_of_observer or finding.is_of_cluster for finding in findings)
    replaced_topics = [] if is_cut_short else [Topic.CLIENT]
    if not any(finding.is_of_observer or finding.is_pending for finding in findings):
        replaced_topics.append(Topic.ADDRESSES)
    return HostResults(
        host=host,
        failed=failed,
        passed=passed,
        present_hsms=[hsm.hsm_id for hsm in cluster.hsms] if any(map(_reaches_working_hsms, findings)) else (),
        replaced_topics=replaced_topics,
        has_untried_library=is_library_unseen(findings),
    )


def _reaches_working_hsms(finding: ClientFinding) -> bool:
    if (finding.component, finding.what) != (CLI, ClientAspect.CONNECTION) or finding.is_pending:
        return False
    return finding.level is FindingLevel.OK or (finding.level is FindingLevel.WARN and bool(finding.unhealthy_hsms))


def _sentence(finding: ClientFinding) -> str:
    return f"client {finding.host}: {finding.says}"


def _is_unjudged(finding: ClientFinding, cluster: Cluster) -> bool:
    lacks_hsms = finding.what is ClientAspect.ADDRESSES and not cluster.member_count
    return finding.is_untested or finding.is_pending or finding.is_in_doubt or lacks_hsms


def _silent_tests(cluster: Cluster, state: ClientState) -> Iterator[HostTest]:
    """Yield the tests that have passed unless a finding says otherwise."""
    yield HostTest(state.host, WHOLE_HOST, ClientAspect.OTHER_CLUSTER)
    for component in state.components:
        if component.configuration is None:
            continue
        yield HostTest(state.host, component.name, ClientAspect.CONFIGURATION)
        entry = component.configuration.entry_for(cluster.cluster_id)
        if entry:
            yield from (HostTest(state.host, component.name, aspect) for aspect in _SILENT_IF_PASSED)
        if entry and entry.tunnel:  # it needs no address of an HSM
            yield HostTest(state.host, component.name, ClientAspect.ADDRESSES)


def _address_outcomes(
    cluster: Cluster, state: ClientState, findings: Sequence[ClientFinding]
) -> Iterator[HostTest | StoredFinding]:
    """Yield whether cloudhsm-cli has the current addresses, and that each component now has a result of its own."""
    host = state.host
    judged = {
        finding.component: finding
        for finding in findings
        if finding.what in (ClientAspect.ADDRESSES, ClientAspect.TUNNEL) and not _is_unjudged(finding, cluster)
    }
    if all(component.name in judged for component in state.components):
        yield HostTest(host, WHOLE_HOST, ClientAspect.ADDRESSES)
    if of_cli := judged.get(CLI):
        test = HostTest(host, CLI, FurtherAspect.CURRENT_ADDRESSES)
        is_outdated = of_cli.what is ClientAspect.ADDRESSES and of_cli.level is FindingLevel.WARN
        yield test.failure(outdated_addresses_message(host, of_cli.says)) if is_outdated else test


def _connection_outcomes(cluster: Cluster, findings: Sequence[ClientFinding]) -> Iterator[HostTest | StoredFinding]:
    """Yield the passed tests and the failures of cloudhsm-cli's connection.

    A failure is left out if it follows from another fault of cloudhsm-cli, or from HSMs that have failed or change.
    """
    of_cli = [finding for finding in findings if finding.component == CLI]
    connection = next((finding for finding in of_cli if finding.what is ClientAspect.CONNECTION), None)
    if connection is None or connection.is_pending or connection.is_of_cluster:
        return
    host = connection.host
    active_ids = [hsm.hsm_id for hsm in cluster.active_hsms]
    are_all_active = all(hsm.state is HsmState.ACTIVE or hsm.creation_failed for hsm in cluster.hsms)
    if connection.reaches_working:
        yield from (connection_test(host), every_hsm_test(host))
    elif connection.level is FindingLevel.OK:
        yield connection_test(host)
        if not any(hsm.is_degraded_member for hsm in cluster.hsms):
            yield every_hsm_test(host)
    elif connection.level is FindingLevel.WARN:
        has_other_addresses = any(finding.what is ClientAspect.ADDRESSES and finding.fix for finding in of_cli)
        if connection.unhealthy_hsms or has_other_addresses:
            yield connection_test(host)
        elif are_all_active:
            yield connection_test(host)
            yield with_attempt(every_hsm_test(host).failure(_sentence(connection)), active_ids, connection.connected)
    elif connection.is_of_observer:
        yield with_attempt(connection_test(host).own_failure(_sentence(connection)), active_ids, 0)
    elif not any(map(_explains_connection, of_cli)):
        yield with_attempt(connection_test(host).failure(_sentence(connection)), active_ids, 0)


def _explains_connection(finding: ClientFinding) -> bool:
    return keeps_from_starting(finding) and not finding.is_in_doubt
