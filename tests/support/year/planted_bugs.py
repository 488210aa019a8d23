"""Bugs to plant in a copy of hsmctl, each with the verdict that the year's judge must give."""

from typing import NamedTuple

from support.year.judge import EARLY_ENDS, FALSE_PAGES, LATE_PAGES, LOST_KEYS, UNNAMED_HSMS


class Bug(NamedTuple):
    file: str
    """Below `hsmctl/`."""
    right: str
    wrong: str
    count: str
    kind: str
    evidence: str = ""
    """Words of the verdict, if its count and kind do not tell the reason."""


BUGS = {
    "a colleague's typing error alarms": Bug(
        "state/rules/ownership.py",
        "return finding.whose is Whose.OBSERVER or _is_about_local(finding)",
        "return _is_about_local(finding)",
        FALSE_PAGES,
        "keys",
        "was refused",
    ),
    "a successor alarms": Bug(
        "status/rules/starting.py",
        "if ids_without_metrics and ids_without_metrics <= facts.new_hsms:",
        "if False:",
        FALSE_PAGES,
        "hsm",
        "no recent HsmUnhealthy",
    ),
    "client check stores no errors": Bug(
        "access/client_results.py", "failed=failed,", "failed=[],", LATE_PAGES, "broken_library"
    ),
    "a sync check closes a host's problem": Bug(
        "sync/rules/evidence/host_results.py",
        "passed = proved_by_connection(host)",
        'passed = proved_by_connection(host) | {HostTest(host, "pkcs11", ClientAspect.ADDRESSES)}',
        LATE_PAGES,
        "stranded_library",
    ),
    "a dead HSM is not reported": Bug(
        "status/rules/fact_findings.py", "elif series[-1].value > 0:", "elif False:", LATE_PAGES, "dead_hsm"
    ),
    "a failed read closes a key's problem": Bug(
        "state/rules/open_problems.py",
        "return None if is_in_order else problem",
        "return None if is_in_order or (finding.key and observation.verdict) else problem",
        EARLY_ENDS,
        "missing_key",
    ),
    "the guard passes a last copy": Bug(
        "sync/removing/last_copy_search.py",
        "copies = tuple(dict.fromkeys((*self.decision.copies_at_risk(self._began), *self._unproven)))",
        "copies = ()",
        LOST_KEYS,
        "deletion",
    ),
    "a leftover HSM is unnamed": Bug(
        "sync/rules/advice/left_over.py",
        "for purchase in situation.purchases:\n        if not",
        "for purchase in ():\n        if not",
        UNNAMED_HSMS,
        "surplus",
    ),
    "a host's problem outlives a passing sync check": Bug(
        "sync/rules/evidence/host_results.py",
        "passed.add(connection_test(host))",
        "pass",
        FALSE_PAGES,
        "reach",
        "cannot reach any HSM",
    ),
    "a mute HSM counts as healthy": Bug(
        "status/rules/fact_findings.py",
        "yield _missing_health_problem(facts, hsm.hsm_id)",
        "pass",
        LATE_PAGES,
        "mute_hsm",
    ),
    "a lasting gap in the counts is ignored": Bug(
        "sync/rules/evidence/count_findings.py",
        "return _lasting_gap_finding(evidence, KEY_METRIC, history, unexplained_gaps)",
        "return None",
        LATE_PAGES,
        "missing_counted_key",
    ),
    "a new key that dies with its HSM is forgotten": Bug(
        "sync/evidence/evidence_check.py",
        "if finding.is_new and not (left_ids and has_failed_hsm_left(left_ids, problem.found_in.at)):",
        "if finding.is_new:",
        EARLY_ENDS,
        "new_key_dies",
    ),
    "a refused password outlives its correction": Bug(
        "sync/rules/evidence/observed.py",
        "subjects.update(Subject(Topic.LOGIN, user.lower()) for user in evidence.as_users)",
        "pass",
        FALSE_PAGES,
        "keys",
        "was refused",
    ),
    "what a running change has planned alarms": Bug(
        "cluster/rules/planned_change.py",
        "if operation.plan.noun not in _NOUNS:",
        "if True:",
        FALSE_PAGES,
        "zones",
        "all active HSMs are in",
    ),
    "a server's own fault is kept from the team": Bug(
        "state/rules/ownership.py",
        "findings=(*shared, *notices))",
        "findings=tuple(shared))",
        LATE_PAGES,
        "broken_local",
    ),
}
