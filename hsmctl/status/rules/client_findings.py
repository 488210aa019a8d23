"""Reports for `status` whether clients can use a cluster's HSMs; `cluster_status` calls these functions.

There are three kinds of evidence. The analysis of the AWS network configuration is made in this run. The results of
*probes* (real connection tests, by `net probe`) were stored by earlier commands. So were the problems with a host's SDK
configuration, such as outdated HSM addresses.

A stored problem becomes unknown after a day (`RECENT`; its `standing` is then OLD), because nobody has seen it since.
A symptom is left out if its cause is reported: a failed probe of an unhealthy HSM is not a second problem.
"""

from collections.abc import Iterator
from dataclasses import replace

from hsmctl.base.command import Command, OptionValue
from hsmctl.base.evidence import Grade, Ok
from hsmctl.base.fix import Fix
from hsmctl.base.text_format import list_names
from hsmctl.cluster.rules.client_ownership import STRANDED
from hsmctl.cluster.rules.host_tests import is_about_addresses
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.host.rules.probe import LOCAL
from hsmctl.host.rules.serving import configure_command
from hsmctl.net.rules.finding import WHEN_GATEWAYS_COUNT, Invisible, NetFinding, NetVerdict
from hsmctl.net.rules.links import LINK_FAULTS, LinkState, links_verdict
from hsmctl.net.rules.past_probe import PastProbe, inherited_failures, outlasting_failures, past_probes
from hsmctl.state.rules.observation import RECENT, Topic
from hsmctl.state.rules.open_problems import OpenProblem, ProblemStanding, unclosed_problems
from hsmctl.status.rules.facts import ClientReach, Facts
from hsmctl.status.rules.host_problems import check_fix, host_problems, is_host_gone
from hsmctl.status.rules.problem import Cause, PathFault, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.sync.rules.evidence.cluster_evidence import some_hsms
from hsmctl.sync.rules.evidence.levels import EvidenceLevel

_NOTES = {
    Invisible.FIREWALL: "the path from {client} runs through {firewall}, whose rules hsmctl cannot see",
    Invisible.POD_ADDRESS: "the pods of {client} are allowed only with their nodes' addresses, the default of EKS",
    Invisible.NO_HOSTS: "{client} has no hosts now, so its path was not checked",
    Invisible.UNUSED_PART: "a part of the range of {client} has no hosts now, so that part was not checked",
}


def judge_reach(cluster_id: str, reach: ClientReach) -> Iterator[Problem]:
    """Yield a finding for each client: whether the AWS network configuration lets it reach the HSMs.

    A host in `reach.unassigned` reaches no HSM, and nothing says which cluster it serves; the suggestion is then to
    check that first. The notes come first, so that no passed check stands for the whole topic.
    """
    notes = {
        client: _path_note(client, cause, cause.invisible) for client, cause in reach.causes.items() if cause.invisible
    }
    for client, note in notes.items():
        yield note
        yield from _lost_link_problems(cluster_id, reach, client)
    for client, verdict_text in reach.verdicts.items():
        if client in notes:
            continue
        verdict = NetVerdict(verdict_text)
        says = f"{_path_sentence(reach, client, verdict)} according to the network configuration"
        finding = Problem(
            topic=StatusTopic.REACH,
            severity=StatusSeverity.of(verdict),
            brief=verdict,
            says=says,
            about=client,
            client=client,
            path=PathFault(cut_off_hsms=tuple(reach.blocked.get(client, ()))),
            grade=Grade.INFERRED,
        )
        if cause := reach.causes.get(client):
            summary = f"{says}: {cause.sentence.removesuffix('.')}"
            path = replace(finding.path, code=cause.code, blocked_by=(cause.code, cause.fix_at))
            finding = replace(finding, says=f"{summary} ({cause.code})", summary=summary, path=path)
        if verdict is NetVerdict.DEGRADED and finding.path.code in LINK_FAULTS:
            yield replace(finding, cause=Cause.LINK_DOWN, remedy=Remedy(fix=_show_links(cluster_id, client)))
            continue
        if verdict is not NetVerdict.REACHABLE:
            finding = replace(
                finding,
                cause=Cause.PATH,
                remedy=Remedy(
                    fix=Fix(command=Command("net explain", cluster=cluster_id, options={"--client": client}))
                ),
            )
        if client in reach.unassigned:
            check = Command("client check", client, cluster=cluster_id)
            suggestion = Fix(command=check, says=f"see whether {client} serves another cluster")
            finding = replace(finding, remedy=replace(finding.remedy, suggestion=suggestion))
        yield finding
        yield from _lost_link_problems(cluster_id, reach, client)


def _path_note(client: str, doubt: NetFinding, invisible: Invisible) -> Problem:
    """Return the note about a path on which nothing visible is wrong."""
    says = _NOTES[invisible].format(client=client, firewall=doubt.fix_at)
    if doubt.skips_gateways:
        says += f". {WHEN_GATEWAYS_COUNT}"
    return Problem(
        topic=StatusTopic.REACH,
        severity=StatusSeverity.OK,
        cause=Cause.NOT_VISIBLE,
        brief=invisible,
        says=says,
        about=client,
        client=client,
        path=PathFault(code=doubt.code),
        grade=None,
    )


def _show_links(cluster_id: str, client: str) -> Fix:
    return Fix(command=Command("net links", cluster=cluster_id, options={"--client": client}))


def _lost_link_problems(cluster_id: str, reach: ClientReach, client: str) -> Iterator[Problem]:
    """Yield a warning if a client has lost one of its redundant links, such as a VPN tunnel.

    This is for paths whose verdict has another cause, such as a firewall, and so does not mention the link.
    """
    links = reach.link_states.get(client, ())
    if links_verdict(links) is NetVerdict.DEGRADED:
        down = [link.name for link in links if link.state is LinkState.DOWN]
        names = down or [link.name for link in links if link.lacks_route]
        state_text = "down" if down else "without a route"
        yield Problem(
            topic=StatusTopic.REACH,
            severity=StatusSeverity.WARNING,
            cause=Cause.LINK_DOWN if down else Cause.PATH,
            brief="link down" if down else "route missing",
            says=f"{len(names)} of the {len(links)} links of {client} {state_text}: {list_names(names)}",
            about=f"links {client}",
            client=client,
            remedy=Remedy(fix=_show_links(cluster_id, client)),
        )


def _path_sentence(reach: ClientReach, client: str, verdict: NetVerdict) -> str:
    blocked = reach.blocked.get(client, ())
    if not blocked:
        return f"the path from {client} is {verdict.untested_word}"
    if len(blocked) == 1:
        return f"{client} cannot reach {blocked[0]}"
    return f"{client} cannot reach {len(blocked)} of {reach.hsms} HSMs"


def judge_probes(facts: Facts) -> Iterator[Problem]:
    """Report each client whose last probe failed, unless a blocked path or a failed HSM explains that.

    A probe without an `answer` could not test the HSM at all, so its problem is not attributed to any HSM.
    """
    failed_by_client: dict[str, list[PastProbe]] = {}
    for probe in failed_probes(facts):
        if not _is_explained(probe, facts):
            failed_by_client.setdefault(probe.client, []).append(probe)
    stored_by_subject = {problem.finding.subject: problem for problem in unclosed_problems(facts.observations)}
    for client, failed in failed_by_client.items():
        worst = failed[0]
        hsms = tuple(sorted({probe.hsm_id for probe in failed}))
        origin: dict[str, OptionValue] = {"--local": True} if client == LOCAL else {"--client": client}
        yield Problem(
            topic=StatusTopic.REACH,
            severity=StatusSeverity.of(worst.verdict) if facts.at - worst.at <= RECENT else StatusSeverity.UNKNOWN,
            cause=Cause.PROBE_FAILED,
            brief="test failed",
            says=f"the connection test from {client} to {some_hsms(hsms)} failed: {worst.why}",
            about=f"probe {client}",
            client=client,
            hsms=hsms if worst.answer else (),
            as_of=worst.at,
            stored=stored_by_subject.get(worst.subject),
            remedy=Remedy(fix=Fix(command=Command("net probe", cluster=facts.cluster.cluster_id, options=origin))),
        )


def has_reached_all(facts: Facts, client: str) -> bool:
    """Return whether a client's last probes connected to every active HSM within the last day, and these work."""
    probes = [probe for probe in last_probes(facts) if probe.client == client]
    if not probes or any(probe.verdict is not NetVerdict.REACHABLE for probe in probes):
        return False
    if facts.situation.failed_hsms:
        return False
    return {hsm.hsm_id for hsm in facts.cluster.active_hsms} <= {probe.hsm_id for probe in probes}


def last_probes(facts: Facts) -> list[PastProbe]:
    """Return the latest probes: those that connected within the last day, then the failed ones, the worst last."""
    recent = (probe for probe in _current_probes(facts) if facts.at - probe.at <= RECENT)
    return [*(probe for probe in recent if probe.verdict is NetVerdict.REACHABLE), *reversed(failed_probes(facts))]


def failed_probes(facts: Facts) -> list[PastProbe]:
    """Return the last probes that did not connect, whether or not another problem explains that; worst first."""
    failed = (probe for probe in _current_probes(facts) if probe.verdict is not NetVerdict.REACHABLE)
    return sorted(failed, key=lambda probe: StatusSeverity.of(probe.verdict).rank)


def _current_probes(facts: Facts) -> Iterator[PastProbe]:
    """Yield the last probes of the active HSMs' addresses. A path that failed to an earlier HSM is unknown."""
    addresses = {hsm.hsm_id: (hsm.address, hsm.address6) for hsm in facts.cluster.active_hsms}
    gone = {
        problem.finding.subject for problem in unclosed_problems(facts.observations) if is_host_gone(problem, facts)
    }
    hosts_of_others = facts.context_clients - facts.clients
    probes = [
        probe
        for probe in past_probes(facts.observations, facts.unhealthy_ids)
        if probe.subject not in gone and probe.client not in hosts_of_others
    ]
    yield from (probe for probe in probes if probe.address in addresses.get(probe.hsm_id, ()))
    successors = inherited_failures(probes, facts.situation.roster, facts.cluster)
    for probe in outlasting_failures(probes, facts.situation.roster, facts.cluster, facts.unhealthy_ids):
        if probe in successors:
            why = f"{probe.why} (tested before AWS replaced {probe.hsm_id})"
            yield replace(probe, hsm_id=successors[probe].hsm_id, verdict=NetVerdict.UNKNOWN, why=why)
        else:
            yield replace(probe, verdict=NetVerdict.UNKNOWN, why=f"{probe.why} (that HSM has left since)")


def _is_explained(probe: PastProbe, facts: Facts) -> bool:
    if facts.is_unhealthy(probe.hsm_id):
        return True
    blocked_ids = facts.reach.value.blocked.get(probe.client, ()) if isinstance(facts.reach, Ok) else ()
    has_left = all(hsm.hsm_id != probe.hsm_id for hsm in facts.cluster.hsms)
    return probe.hsm_id in blocked_ids or (has_left and bool(blocked_ids))


def judge_addresses(facts: Facts) -> Iterator[Problem]:
    """Report the client hosts whose SDK configuration has outdated HSM addresses.

    It is critical if a host is *stranded*: none of its addresses is valid, so no application can start there.
    """
    if not all(hsm.state.settled for hsm in facts.cluster.hsms):
        return  # the addresses are about to change
    if not existing_hsms(facts.cluster):
        return  # a parked cluster has no addresses to configure
    worst_by_host: dict[str, OpenProblem] = {}
    for open_problem in host_problems(facts):
        stored = open_problem.finding
        if is_about_addresses(stored) and (stored.cause == STRANDED or stored.name not in worst_by_host):
            worst_by_host[stored.name] = open_problem
    for client, open_problem in worst_by_host.items():
        stored = open_problem.finding
        is_stranded = stored.cause == STRANDED
        has_other_hosts = facts.has_hosts_beside(client)
        problem = Problem(
            topic=StatusTopic.REACH,
            severity=StatusSeverity.CRITICAL if is_stranded else StatusSeverity.WARNING,
            cause=Cause.CLIENT_SETUP,
            brief="no valid address" if is_stranded else "client outdated",
            says=stored.says,
            about=f"{Topic.ADDRESSES} {client}",
            client=client,
            as_of=open_problem.found_in.at,
            stored=open_problem,
            remedy=Remedy(
                fix=Fix(command=configure_command(facts.cluster.cluster_id, client, has_other_hosts=has_other_hosts))
            ),
        )
        if open_problem.standing is ProblemStanding.OLD:
            problem = replace(problem, severity=StatusSeverity.UNKNOWN, remedy=Remedy(fix=check_fix(facts, client)))
        yield problem


def judge_skipped_hosts(facts: Facts) -> Iterator[Problem]:
    """Report the broken client hosts that this run's check had to skip, unless another problem names them.

    The check of keys and users (`facts.coverage`) tries the hosts in order until one works; `evidence.host` is that
    one. If none did, that failure is a problem of its own, and nothing is reported here.

    Three kinds of skipped host are not reported. A host that uses a tunnel or lacks cloudhsm-cli may be as intended,
    and is not `is_broken`. A host without any valid HSM address (`is_stranded`) is left to `judge_addresses`. A host
    that did not answer (`may_be_stopped`) raises no alarm if another host was used: it would not have been noticed
    either if it came later in the settings.
    """
    if not isinstance(facts.coverage, Ok):
        return
    evidence = facts.coverage.value.evidence
    if EvidenceLevel.HOST in evidence.failures and not evidence.host:
        return
    substitute_note = f"; used {evidence.host}" if evidence.host else ""
    for host in evidence.skipped_hosts:
        if host.is_broken and not (host.is_stranded or (host.may_be_stopped and evidence.host)):
            yield Problem(
                topic=StatusTopic.REACH,
                severity=StatusSeverity.UNKNOWN,
                cause=Cause.NOT_CONNECTED,
                brief="host skipped",
                says=f"client host {host.says}{substitute_note}",
                about=host.name,
                client=host.name,
                grade=None,
                remedy=Remedy(fix=Fix.from_hint(host.fix)),
            )


def judge_availability(facts: Facts) -> Iterator[Problem]:
    """Report the client hosts that refuse every key because the cluster has only one HSM.

    The SDK's key availability check requires each key on two HSMs, so the problem ends once there is a second.
    """
    if len(facts.cluster.active_hsms) != 1 or (facts.planned and facts.planned.suspends_service(facts.cluster)):
        return
    if facts.situation.roster.awaited_successors(facts.cluster, facts.at):
        return
    for open_problem in host_problems(facts):
        stored = open_problem.finding
        client = stored.subject.name
        if stored.subject.topic is not Topic.AVAILABILITY:
            continue
        problem = Problem(
            topic=StatusTopic.REACH,
            severity=StatusSeverity.UNKNOWN,
            cause=Cause.CLIENT_SETUP,
            brief="refuses keys",
            says=stored.says,
            about=" ".join(stored.subject),
            client=client,
            as_of=open_problem.found_in.at,
            stored=open_problem,
            remedy=Remedy(fix=check_fix(facts, client)),
        )
        if open_problem.standing is not ProblemStanding.OLD:
            problem = replace(problem, severity=StatusSeverity.CRITICAL)
            if facts.size.hsms > 1:
                add_hsm = Command("hsm add", cluster=facts.cluster.cluster_id)
                suggestion = Fix(command=add_hsm, says="turn the check off as client check shows, or add an HSM")
                problem = replace(problem, remedy=replace(problem.remedy, suggestion=suggestion))
        yield problem
