"""Applies the operator's waivers to the result of `key lint`.

A waiver can also accept keys that could not be checked. Accepted findings move to `LintResult.waived`, and waivers that
have expired or match nothing cause a warning.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from datetime import date

from hsmctl.base.waiver import Waiver, longest_waiver, unknown_rule_warnings
from hsmctl.key.rules.key_age import UNKNOWN_AGE, has_no_date
from hsmctl.key.rules.lint import LintResult, WaivedKeys, with_counts
from hsmctl.key.rules.lint_rules import RULES
from hsmctl.token.rules.key import Key, text


def key_name(key: Key) -> str:
    """Return the name of a key in waivers and posture findings: its label, or else its id in hex."""
    return text(key.identity.label) or key.identity.key_id.hex()


def apply_waivers(result: LintResult, waivers: Sequence[Waiver], place_names: Sequence[str], today: date) -> LintResult:
    """Return the result with the accepted findings moved to `waived`.

    A waiver has a `rule`, an end date `until`, and in `about` either a pattern for names or a whole cluster or token.
    For example, rule `KY-01` about `backup-*` accepts that the keys with such labels are extractable. Of several
    matching waivers, the one that ends last counts. A waiver can accept three things:

    1. A violation (in `findings`), matched by its key's name.

    2. A key that could not be checked (in `unjudged`, grouped by rule and by the reason, `doubt`). It is matched by its
    name too or, if only its date is missing, by the word `unknown-age` (`UNKNOWN_AGE`).

    3. A rule's `gap`, the keys that were not listed at all. It is matched by the name of the user whose keys are
    missing, if there is just one.

    Each rule's counts are then computed again from what is left.

    Args:
        place_names: The names of the cluster or token, by which a waiver can refer to it.
    """
    if not waivers:
        return result
    names_by_rule_text_and_waiver: dict[tuple[str, str, Waiver], list[str]] = defaultdict(list)
    expired: dict[Waiver, None] = {}

    def waive(rule_id: str, says: str, name: str, kind: str = "") -> bool:
        """Return whether an unexpired waiver accepts this finding, and record the finding or the expired waiver.

        Args:
            says: The text of the finding, by which the accepted names are grouped.
            name: The name of the key or of the unlisted user; empty if there is none.
            kind: `UNKNOWN_AGE` as a second name that a waiver can match, or empty.
        """
        waiver = longest_waiver(waivers, rule_id, (name, kind), place_names)
        if waiver is None:
            return False
        if waiver.until < today:
            expired[waiver] = None
            return False
        names_by_rule_text_and_waiver[rule_id, says, waiver].append(name)
        return True

    findings = [
        finding for finding in result.findings if not waive(finding.rule.rule_id, finding.saw, key_name(finding.key))
    ]
    unjudged = []
    for group in result.unjudged:
        kind = UNKNOWN_AGE if has_no_date(group.doubt) else ""
        keys = tuple(key for key in group.keys if not waive(group.rule.rule_id, group.doubt.why, key_name(key), kind))
        if keys:
            unjudged.append(replace(group, keys=keys))
    missing_user = result.scope.only_missing_user if result.scope else ""
    rules = []
    for rule_result in result.rules:
        gap = rule_result.gap
        if gap and waive(rule_result.rule.rule_id, gap.why, missing_user):
            gap = None
        rules.append(with_counts(replace(rule_result, gap=gap), findings, unjudged))
    waived = tuple(
        WaivedKeys(rule_id=rule_id, says=says, waiver=waiver, names=tuple(sorted(filter(None, names))))
        for (rule_id, says, waiver), names in names_by_rule_text_and_waiver.items()
    )
    result = replace(result, findings=tuple(findings), unjudged=tuple(unjudged), rules=tuple(rules), waived=waived)
    warnings = [f"the waiver of {waiver.rule} expired on {waiver.until:%Y-%m-%d}" for waiver in expired]
    warnings += _unmatched_waiver_warnings(result, [waiver for waiver in waivers if waiver not in expired], place_names)
    return replace(result, waiver_warnings=tuple(warnings))


def _unmatched_waiver_warnings(result: LintResult, waivers: Sequence[Waiver], place_names: Sequence[str]) -> list[str]:
    """Return warnings about waivers that name an unknown rule or match nothing.

    A rule is *open* if, after the waivers, it still has violations (`broken`), keys that could not be checked
    (`unjudged`) or keys that were not listed (`gap`). A waiver of an open rule gets a warning unless it covers a waived
    name, `UNKNOWN_AGE`, or the whole cluster or token. A waiver of a rule that passes here gets no warning, because it
    may be meant for another cluster.
    """
    warnings = unknown_rule_warnings((waiver for waiver in waivers if waiver.is_for_keys), RULES)
    open_rules = [
        rule_result.rule.rule_id
        for rule_result in result.rules
        if rule_result.broken or rule_result.unjudged or rule_result.gap
    ]
    known_names = [UNKNOWN_AGE, *(name for group in result.waived for name in group.names)]
    unmatched = (
        waiver
        for waiver in waivers
        if any(map(waiver.is_for, open_rules)) and not waiver.covers(known_names, place_names)
    )
    return warnings + [waiver.unmatched_warning for waiver in unmatched]
