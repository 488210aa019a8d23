"""Judges for `status` what DescribeClusters says of a cluster: its state, HSMs, zones and HSM type.

The numbers of HSMs and zones are compared with the *intended size*, the settings `min_hsms` and `min_azs`. For the
states, see "life cycle" in the CloudHSM user guide.
"""

from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime

from hsmctl.aws.cluster import Cluster, ClusterState, Hsm, HsmState
from hsmctl.base.command import Command, OptionValue
from hsmctl.base.evidence import value_or
from hsmctl.base.fix import Fix
from hsmctl.base.text_format import duration, pluralize
from hsmctl.cluster.rules.intended_size import IntendedSize
from hsmctl.cluster.rules.offline_ca import continuation_command
from hsmctl.cluster.rules.parking import Parking
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.token.rules.hsm_types import CURRENT_TYPE, type_named

_UNKNOWN_STATE_ADVICE = Fix(says="this version of hsmctl does not know the state; see the CloudHSM console, or upgrade")


def judge_state(cluster: Cluster) -> Problem:
    """Return the finding about the cluster's state. Each state has its own severity; this chooses the advice."""
    state = cluster.state
    words = state.replace("_", " ")
    finding = Problem(
        topic=StatusTopic.STATE,
        severity=StatusSeverity.of(state),
        cause=Cause.STATE,
        brief=words,
        says=_with_message(f"the cluster is {words}", cluster.message),
    )
    if state is ClusterState.ACTIVE:
        return replace(finding, cause=Cause.NONE)
    if state is ClusterState.INITIALIZED:
        return replace(
            finding,
            brief="not activated",
            says="not activated yet, so anyone who can reach an HSM can take control of it",
            remedy=Remedy(fix=Fix(command=Command("cluster activate", cluster=cluster.cluster_id))),
        )
    if state is ClusterState.DEGRADED:
        return replace(
            finding, remedy=Remedy(suggestion=Fix(says="ask AWS Support, because no HSM is known to have failed"))
        )
    if state.awaits_activation:
        lacks_hsm = state is ClusterState.UNINITIALIZED and not cluster.hsms
        return replace(
            finding,
            may_last=state is ClusterState.UNINITIALIZED,
            remedy=Remedy(
                suggestion=Fix(
                    command=Command("hsm add" if lacks_hsm else "cluster init run", cluster=cluster.cluster_id),
                    says="finish setting it up",
                    title="Continue",
                )
            ),
        )
    if finding.severity is StatusSeverity.UNKNOWN:
        return replace(finding, remedy=Remedy(suggestion=_UNKNOWN_STATE_ADVICE))
    return replace(finding, remedy=Remedy(suggestion=_wait_advice(cluster)))


def with_continuation_advice(state_finding: Problem, facts: Facts) -> Problem:
    """Adapt the advice for a cluster that is not yet activated to the work that was already begun on it.

    That is to resume an interrupted operation (`facts.open_operations`), or to continue an initialization that waits
    for an offline CA, which the journal's `facts.operations` show.
    """
    cluster = facts.cluster
    if not cluster.state.awaits_activation:
        return state_finding
    if value_or(facts.has_void_csr, default=False):
        return _void_csr_problem(state_finding, cluster)
    if operation_ids := value_or(facts.open_operations, ()):
        resume = Command("operation resume", operation_ids[0], cluster=None)
        return replace(state_finding, remedy=Remedy(fix=Fix(command=resume)))
    operations = value_or(facts.operations, ())
    command = continuation_command(cluster, operations)
    if command and cluster.state is ClusterState.UNINITIALIZED:
        says = "the cluster waits for its certificate from your offline CA"
        return replace(state_finding, says=says, remedy=Remedy(suggestion=Fix(command=command)))
    return state_finding


def _void_csr_problem(state_finding: Problem, cluster: Cluster) -> Problem:
    """Report that the CSR is no longer the one that was fetched; it belongs to the first HSM, and ends with it."""
    fix = Fix(command=Command("cluster init csr", cluster=cluster.cluster_id, options={"--restart": True}))
    if not cluster.certificates.csr:
        fix = Fix(command=Command("hsm wait" if cluster.hsms else "hsm add", cluster=cluster.cluster_id))
    return replace(
        state_finding,
        severity=StatusSeverity.WARNING,
        brief="CSR changed",
        says="the CSR has changed, so a certificate for the earlier one will be refused: "
        "the first HSM was replaced, or the CSR was tampered with",
        remedy=Remedy(fix=fix),
    )


def _with_message(sentence: str, message: str) -> str:
    if message:
        return f"{sentence}: {message}"
    return sentence


def _wait_advice(cluster: Cluster) -> Fix:
    return Fix(command=Command("timeline", cluster=cluster.cluster_id), says="wait, or see who started the change")


def judge_parking(cluster: Cluster, parking: Parking, *, has_client_hosts: bool) -> Iterator[Problem]:
    """Judge a parked cluster. This replaces the findings about its state, its size and the age of its backups.

    Being parked is OK. If something threatens the keys (`parking.risk`), that is critical if no READY backup holds
    them, and a warning if that backup will expire.
    """
    options: dict[str, OptionValue] = {"--to": "2", "--update-clients": has_client_hosts}
    yield Problem(
        topic=StatusTopic.STATE,
        severity=StatusSeverity.OK,
        cause=Cause.PARKED,
        brief="parked",
        says=parking.says,
        remedy=Remedy(fix=Fix(command=Command("cluster scale", cluster=cluster.cluster_id, options=options))),
    )
    for hsm in existing_hsms(cluster):
        yield _inactive_hsm_problem(cluster, hsm)
    if not parking.risk:
        return
    problem = Problem(
        topic=StatusTopic.BACKUP,
        severity=StatusSeverity.CRITICAL,
        cause=Cause.MISSING,
        brief="no backup",
        says=parking.risk,
        remedy=Remedy(fix=parking.fix),
    )
    if parking.backup is None:
        yield problem
    else:
        yield replace(problem, severity=StatusSeverity.WARNING, cause=Cause.EXPIRY, brief="expires")


def restore_test_finding(cluster: Cluster) -> Problem:
    """Return the only finding about the temporary cluster of a restore test; the test itself checks that cluster."""
    return Problem(
        topic=StatusTopic.STATE,
        severity=StatusSeverity.PENDING,
        cause=Cause.RESTORE_TEST,
        brief="restore test",
        says=f"the temporary cluster of a restore test of {cluster.source_backup_id}; it is not checked",
        remedy=Remedy(suggestion=Fix(says="wait until the restore test deletes it")),
    )


def judge_hsms(cluster: Cluster, size: IntendedSize) -> Iterator[Problem]:
    """Judge the state of each HSM, and whether enough of them work.

    Their number is judged only while the cluster is `in_service`: activated, and not being deleted. There is no OK
    finding while any HSM is not active.
    """
    for hsm in cluster.hsms:
        if hsm.state is not HsmState.ACTIVE:
            yield _inactive_hsm_problem(cluster, hsm)
    if not cluster.state.in_service:
        return
    active = cluster.active_hsms
    if not active:
        yield Problem(
            topic=StatusTopic.HSM,
            severity=StatusSeverity.CRITICAL,
            cause=Cause.TOO_FEW,
            brief="no active HSM",
            says="no HSM is active, so no key can be used",
        )
    elif len(active) == 1 and size.hsms > 1:
        yield Problem(
            topic=StatusTopic.HSM,
            severity=StatusSeverity.WARNING,
            cause=Cause.TOO_FEW,
            brief="single HSM",
            says=f"only {active[0].hsm_id} is active; if it fails, the cluster is down. "
            "Clients can use keys only with their key availability check off",
        )
    elif len(active) < size.hsms:
        yield Problem(
            topic=StatusTopic.HSM,
            severity=StatusSeverity.WARNING,
            cause=Cause.TOO_FEW,
            brief="too few HSMs",
            says=f"only {len(active)} HSMs are active (min_hsms is {size.hsms})",
        )
    elif len(active) == len(cluster.hsms):
        says = f"{len(active)} HSMs are active"
        if len(active) == 1:
            says = f"1 HSM is active (min_hsms is {size.hsms})"
        yield Problem(topic=StatusTopic.HSM, severity=StatusSeverity.OK, brief="active", says=says)


def _inactive_hsm_problem(cluster: Cluster, hsm: Hsm) -> Problem:
    words = hsm.state.replace("_", " ")
    problem = Problem(
        topic=StatusTopic.HSM,
        severity=StatusSeverity.of(hsm.state),
        cause=Cause.STATE,
        brief=words,
        says=_with_message(f"{hsm.hsm_id}: {words}", hsm.message),
        about=hsm.hsm_id,
        hsms=(hsm.hsm_id,),
        remedy=Remedy(suggestion=_wait_advice(cluster)),
    )
    if hsm.state is HsmState.DEGRADED:
        says = _with_message(f"{hsm.hsm_id} is degraded", hsm.message)
        return replace(problem, brief="HSM degraded", says=says)
    if problem.severity is StatusSeverity.UNKNOWN:
        return replace(problem, remedy=Remedy(suggestion=_UNKNOWN_STATE_ADVICE))
    return problem


def judge_zones(cluster: Cluster, size: IntendedSize) -> Iterator[Problem]:
    """Judge whether the HSMs are in enough AZs. An unintended single HSM is left to `judge_hsms`."""
    zones = cluster.active_zones
    lacks_second_hsm = len(cluster.active_hsms) == 1 and size.hsms > 1
    if not cluster.state.in_service or not zones or lacks_second_hsm:
        return
    brief = pluralize(len(zones), "AZ")
    finding = Problem(topic=StatusTopic.ZONES, severity=StatusSeverity.OK, brief=brief, says=f"active HSMs in {brief}")
    problem = replace(finding, severity=StatusSeverity.WARNING, cause=Cause.TOO_FEW)
    if len(zones) >= size.zones:
        yield finding
    elif len(zones) == 1:
        says = f"all active HSMs are in {zones[0]}; if this AZ fails, the cluster is down"
        yield replace(problem, brief="single AZ", says=says)
    else:
        yield replace(problem, brief="too few AZs", says=f"active HSMs in only {brief} (min_azs is {size.zones})")


def judge_hsm_type(cluster: Cluster, now: datetime) -> Iterator[Problem]:
    """Report the end of support of the HSM type, or the rollback deadline of a migration to another type.

    See "hsm1-to-hsm2-migration" in the CloudHSM user guide.
    """
    if cluster.rollback_until is None:
        if support_ends := type_named(cluster.hsm_type).support_ends:
            yield _support_problem(cluster, support_ends, now)
    elif now < cluster.rollback_until:
        migrated = sum(not type_named(hsm.hsm_type).is_superseded for hsm in cluster.hsms)
        time_left = duration(cluster.rollback_until - now)
        yield Problem(
            topic=StatusTopic.TYPE,
            severity=StatusSeverity.WARNING,
            cause=Cause.MIGRATION,
            brief=f"migrating, {time_left} left",
            says=f"{migrated} of {len(cluster.hsms)} HSMs have migrated; a rollback is possible for another "
            f"{time_left} and loses everything created since",
            remedy=Remedy(suggestion=Fix(says="test your applications before the time for a rollback ends")),
        )


def _support_problem(cluster: Cluster, support_ends: datetime, now: datetime) -> Problem:
    problem = Problem(
        topic=StatusTopic.TYPE,
        severity=StatusSeverity.WARNING,
        cause=Cause.EXPIRY,
        brief=cluster.hsm_type.partition(".")[0],
        says=f"{cluster.hsm_type} is supported until {support_ends:%Y-%m-%d}",
        remedy=Remedy(
            fix=Fix(
                command=Command("cluster modify", cluster=cluster.cluster_id, options={"--type": CURRENT_TYPE.name})
            )
        ),
    )
    if now < support_ends:
        return problem
    says = f"{cluster.hsm_type} is out of support since {support_ends:%Y-%m-%d}"
    return replace(problem, severity=StatusSeverity.CRITICAL, says=says)
