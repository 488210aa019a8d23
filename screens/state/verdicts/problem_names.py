"""Names a problem in a few words, for a banner: what is at fault, and how. The list of problems has the sentence."""

from hsmctl.base.text_format import pluralize
from hsmctl.net.rules.finding import FindingCode
from hsmctl.screens.state.verdicts.problem_screens import screen_of
from hsmctl.screens.state.words.capitals import capital
from hsmctl.status.rules.client_faults import has_wrong_ca, is_failed_connection
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic
from hsmctl.sync.rules.evidence.cluster_evidence import GONE, EvidenceKind

_PATH_FAULTS: dict[str, str] = {
    FindingCode.VPN_STATE: "its VPN is down",
    FindingCode.VPN_TUNNELS_ALL_DOWN: "its VPN is down",
    FindingCode.VPN_BGP_DOWN: "BGP is down on its VPN",
    FindingCode.VPN_ONE_TUNNEL_DOWN: "a tunnel of its VPN is down",
    FindingCode.DX_CONNECTION_DOWN: "its Direct Connect is down",
    FindingCode.DX_VIF_DOWN: "its Direct Connect is down",
    FindingCode.DX_BGP_DOWN: "BGP is down on its Direct Connect",
    FindingCode.CVPN_STATE: "its Client VPN is down",
    FindingCode.PCX_NOT_ACTIVE: "its VPC peering is not active",
    FindingCode.RT_NO_ROUTE: "a route is missing",
    FindingCode.RT_BLACKHOLE: "a route leads nowhere",
}
"""The words for the most common codes of `net explain`."""
_OBSTACLES = {
    "SG": "a security group",
    "NACL": "a network ACL",
    "RT": "a route table",
    "PCX": "its VPC peering",
    "TGW": "the transit gateway",
    "VGW": "the virtual private gateway",
    "VPN": "its VPN",
    "DX": "its Direct Connect",
    "CVPN": "its Client VPN",
}
"""What the other codes are about, by their first word."""
_UNCHECKED_BY_SCREEN = {
    "sync": "keys",
    "user": "users",
    "net": "network",
    "hsm": "HSM",
    "backups": "backups",
    "kms": "KMS",
}


def problem_name(problem: Problem) -> str:
    """Return words such as `app3: its VPN is down` or `Key counts differ`."""
    if problem.remedy.repair and problem.remedy.repair.awaits_last_check:
        return capital(problem.brief)
    if problem.client and problem.topic is StatusTopic.REACH:
        return f"{problem.client}: {_client_fault(problem)}"
    if problem.cause is Cause.LOGIN_REFUSED:
        return "A login was refused"
    if problem.severity is StatusSeverity.UNKNOWN:
        return capital(f"{_UNCHECKED_BY_SCREEN.get(screen_of(problem), 'cluster')} not fully checked")
    if problem.cause is Cause.NO_METRIC and problem.may_last:
        return "Counts differ"
    if problem.topic is StatusTopic.HSM and len(problem.hsms) == 1:
        return f"{problem.hsms[0]}: {problem.brief.removeprefix('HSM ')}"
    return capital(_sync_fault(problem) or _cluster_fault(problem))


def _client_fault(problem: Problem) -> str:
    if problem.cause is Cause.PROBE_FAILED:
        targets = f" to {pluralize(len(problem.hsms), 'HSM')}" if problem.hsms else ""
        return f"the connection test{targets} failed"
    if problem.severity is StatusSeverity.UNKNOWN:
        return "not fully checked"
    if is_failed_connection(problem):
        return "not connected to every HSM"
    if has_wrong_ca(problem):
        return "its CA is wrong"
    if problem.cause is Cause.CLIENT_SETUP:
        return "its configuration needs a change"
    return _path_fault(problem) if problem.path.code else problem.brief


def _path_fault(problem: Problem) -> str:
    code = problem.path.code
    is_blocked = bool(problem.path.cut_off_hsms)
    if code in _PATH_FAULTS and (is_blocked or code == FindingCode.VPN_ONE_TUNNEL_DOWN):
        return _PATH_FAULTS[code]
    if problem.cause is Cause.LINK_DOWN:
        return "one of its links is down"
    obstacle = _OBSTACLES.get(code.partition("_")[0], "the network")
    return f"blocked by {obstacle}" if is_blocked else f"not reliable because of {obstacle}"


def _sync_fault(problem: Problem) -> str:
    """Name a difference between HSMs; empty if the problem's own few words do."""
    finding = problem.sync_finding
    if finding is None or problem.cause is Cause.COPYING or finding.cause == GONE:
        return ""
    if finding.kind is EvidenceKind.COUNT:
        return "user counts differ" if problem.topic is StatusTopic.USERS else "key counts differ"
    if problem.cause in (Cause.DIFFERS, Cause.MISSING):
        return f"{finding.kind} {finding.name} differs between HSMs"
    return ""


def _cluster_fault(problem: Problem) -> str:
    if problem.topic is StatusTopic.CERTIFICATE and problem.cause is Cause.EXPIRY:
        return f"certificate {problem.brief}"
    if problem.topic is StatusTopic.BACKUP and problem.cause is Cause.TOO_OLD:
        return f"the newest backup is {problem.brief} old"
    if problem.topic is StatusTopic.KMS:
        return f"KMS {problem.brief}" if problem.cause is Cause.EXPIRY else f"KMS key store: {problem.brief}"
    if problem.cause is Cause.LIMIT:
        return f"near a limit: {problem.measurement.usage or problem.brief}"
    if problem.cause is Cause.HELD:
        return "on hold: nothing can be deleted"
    if problem.cause is Cause.INTERRUPTED:
        return f"a change has {problem.brief}"
    if problem.topic is StatusTopic.KEYS and not problem.sync_finding and problem.cause is not Cause.COPYING:
        return f"keys: {problem.brief}"
    if problem.topic is StatusTopic.STATE:
        return f"cluster: {problem.brief}"
    return problem.brief
