"""Says which tests of client hosts a check of the cluster has carried out on its way."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from hsmctl.cluster.rules.client_ownership import STRANDED
from hsmctl.cluster.rules.host_tests import (
    CLI,
    FAILED_CHECK,
    FurtherAspect,
    HostResults,
    HostTest,
    after_connection,
    cli_address_results,
    connection_test,
    every_hsm_test,
    proved_by_connection,
    with_attempt,
)
from hsmctl.host.rules.client_check import ClientAspect, expected_addresses
from hsmctl.state.rules.observation import StoredFinding, Topic
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence, SyncFinding


def host_results(evidence: ClusterEvidence) -> Iterator[HostResults]:
    """Yield the results for the host that has answered, and for each that was skipped for having no valid address.

    Only cloudhsm-cli was read, so they say nothing about a host's other components.
    """
    for skipped in evidence.skipped_hosts:
        if skipped.is_stranded:
            failure = HostTest(skipped.name, CLI, ClientAspect.ADDRESSES).failure(skipped.says, STRANDED)
            replaced = HostTest(skipped.name, CLI, FurtherAspect.CURRENT_ADDRESSES)
            yield HostResults(host=skipped.name, failed=[failure], passed=[replaced], replaced_topics=[Topic.ADDRESSES])
    host = evidence.host
    if evidence.configured is not None:
        addresses = cli_address_results(host, evidence.hsms, evidence.configured)
        if evidence.reaches_working or not addresses.failed:  # a host that misses HSMs has a finding already
            yield addresses
    if evidence.connected and not evidence.was_cut_short:
        yield _passed_by_connection(evidence)


def _passed_by_connection(evidence: ClusterEvidence) -> HostResults:
    host = evidence.host
    passed = proved_by_connection(host)
    reached_addresses: Sequence[str] = ()
    if evidence.reaches_healthy or _knows_working_hsms(evidence):
        passed.add(connection_test(host))
    if evidence.reaches_working:
        passed.add(every_hsm_test(host))
        reached_hsms = [hsm for hsm in evidence.hsms if hsm.hsm_id not in evidence.silent]
        reached_addresses = expected_addresses(reached_hsms, evidence.configured or ())
    present_ids = [hsm.hsm_id for hsm in evidence.hsms] if evidence.reaches_healthy else []
    return HostResults(host=host, passed=passed, reached_addresses=reached_addresses, present_hsms=present_ids)


def hosts_to_retry(evidence: ClusterEvidence, open_findings: Sequence[StoredFinding]) -> set[str]:
    """Return the hosts that last missed an HSM, and that a check through another host has not tried."""
    if not evidence.connected or evidence.was_cut_short:
        return set()
    failures = (
        finding for finding in open_findings if finding.is_about_connection or finding.subject.topic is Topic.PROBE
    )
    tried = {evidence.host, *(skipped.name for skipped in evidence.skipped_hosts)}
    return {finding.name for finding in failures} - tried


def retry_results(evidence: ClusterEvidence, why: str, open_findings: Sequence[StoredFinding]) -> HostResults:
    """Return the results of trying a host again. A failure confirms its problem, so that this does not grow old.

    Args:
        evidence: The check's evidence, with this host and its connections in place of the chosen host's.
        why: Why it has connected to no HSM; empty if it has.
    """
    host = evidence.host
    results = _passed_by_connection(evidence) if evidence.connected else HostResults(host=host)
    had_failed = any(finding.is_about_connection and finding.name == host for finding in open_findings)
    if evidence.reaches_healthy or not (had_failed and _knows_working_hsms(evidence)):
        return results
    test = every_hsm_test(host) if evidence.connected else connection_test(host)
    says = why or f"{host} is connected to {evidence.connected} of {len(evidence.compared)} HSMs"
    failure = _failure(test, f"client {says}", evidence, open_findings)
    return replace(results, failed=[failure])


def failed_hosts(
    evidence: ClusterEvidence, failures: Sequence[SyncFinding], earlier: Sequence[OpenProblem]
) -> Iterator[StoredFinding]:
    """Yield a problem for each client host that has failed a sync check.

    That a host misses HSMs is its problem only while AWS reports nothing that could explain it.

    Args:
        failures: The check's findings that are a host's fault.
    """
    if not failures:
        return
    sentences: dict[HostTest, str] = {}
    host = evidence.failed_host or evidence.host
    wrong_ca_hosts = [] if evidence.host else [other for other in evidence.skipped_hosts if other.has_wrong_ca]
    for other in wrong_ca_hosts:  # if one has answered, the choice of the host has stored them
        sentences[HostTest(other.name, CLI, ClientAspect.CA)] = f"client {other.says}"
    if _knows_working_hsms(evidence):
        for other in evidence.skipped_hosts:
            if other.is_cut_off and not (other.has_wrong_ca or evidence.host):
                sentences[connection_test(other.name)] = f"client {other.says}"
        if host and all(other.name != host for other in wrong_ca_hosts):
            misses_some = evidence.connected and not (evidence.was_cut_short or evidence.reaches_healthy)
            test = every_hsm_test(host) if misses_some else connection_test(host)
            sentences.setdefault(test, f"client {host}: {failures[0].says}")
    open_findings = [problem.finding for problem in earlier]
    for test, says in sentences.items():
        failure = _failure(test, says, evidence, open_findings)
        yield after_connection(failure) if evidence.connected and test == connection_test(host) else failure


def _failure(
    test: HostTest, says: str, evidence: ClusterEvidence, open_findings: Sequence[StoredFinding]
) -> StoredFinding:
    """Return the finding of a failed test. It keeps the cause with which another command has stored it."""
    causes = {finding.problem_id: finding.cause for finding in open_findings if finding.needs_sighting}
    failure = test.failure(says, causes.get(test.problem_id, FAILED_CHECK))
    connected = evidence.connected if test.aspect is FurtherAspect.EVERY_HSM else 0
    return with_attempt(failure, evidence.compared, connected or 0) if failure.is_about_connection else failure


def _knows_working_hsms(evidence: ClusterEvidence) -> bool:
    """Return whether a host should be connected to exactly the `compared` HSMs."""
    are_failed_silent = {*evidence.unhealthy, *evidence.degraded} <= {*evidence.silent}
    return bool(evidence.compared) and are_failed_silent and not evidence.moving
