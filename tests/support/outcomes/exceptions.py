"""The cells of the table of outcomes that may break a rule, each kind with its reason."""

import re
from typing import NamedTuple

from support.outcomes.judge import Rule


class Declared(NamedTuple):
    rule: Rule
    cells: str
    """A pattern for `fault/moment/command/shape`."""
    evidence: str
    """A pattern for what the judge has seen."""
    reason: str

    def names(self, cell):
        return bool(re.fullmatch(self.cells, "/".join(cell)))

    def covers(self, cell, rule, evidence):
        return rule is self.rule and self.names(cell) and bool(re.search(self.evidence, evidence))


DECLARED = (
    Declared(
        Rule.WOLF,
        "(missing key|last copy|new key on one HSM|last copy dies|missing user)/.*",
        "^status .*it was only on",
        "a check has listed it on too few HSMs, and these have left. Only a listing decides, and status prints that",
    ),
    Declared(
        Rule.WOLF,
        "(missing (counted )?key|last (counted )?copy( dies)?|new key on one HSM|dead HSM|mute HSM)/(cured|later)/.*",
        "accept the loss of any key that cannot be listed",
        "after 25 minutes out of step, equal counts do not show that the keys are the same. A dismissal ends that",
    ),
    Declared(
        Rule.WOLF,
        "last copy dies/(cured|later)/.*/(key store|no login)",
        "--allow-last-copy",
        "equal counts do not show that an unlisted key was copied: the others can have got another meanwhile",
    ),
    Declared(
        Rule.ENDS,
        "mute HSM/during/.*/1 HSM",
        "no printed step",
        "without another HSM, nothing tells its silence from that of CloudWatch. AWS replaces it",
    ),
    Declared(
        Rule.ENDS,
        "(missing key|last copy|new key on one HSM|differing key)/during/park/.*",
        "no printed step",
        "keys that differed when an override parked the cluster cannot be checked before it is back",
    ),
    Declared(
        Rule.ENDS,
        "last counted copy/after the plan/replace/key store",
        "timed out|counted fewer keys",
        "status first sends to AWS Support. The operation can be resumed once the counts are equal again",
    ),
    Declared(
        Rule.ENDS,
        "(no route/after the plan|new HSM lacks a key/during)/repair/.*",
        "cannot list the keys|the new HSM lacks a key too",
        "status names the second fault and its step first, and then the repair, which is refused while that lasts",
    ),
    Declared(
        Rule.REASSURES,
        "new HSM lacks a key/during/unpark/.*",
        "status passes",
        "a key that no HSM has after the night looks like one that its owner has deleted",
    ),
    Declared(
        Rule.REASSURES,
        "another HSM is mute/during/repair/.*",
        "status passes beside .'kek-3'.",
        "AWS has replaced the dead HSM with the only copy. The check names the key as gone, and a later one as lost",
    ),
    Declared(
        Rule.REASSURES,
        "AZ refuses/during/replace/.*",
        "billed HSMs",
        "the operator has added an HSM in another AZ by hand, and has not yet removed the old one",
    ),
    Declared(
        Rule.REASSURES,
        "degraded HSM/during/check/.*",
        "passes",
        "the HSM answers and has every key, which is all that the check is about. It warns, and status fails",
    ),
)


def undeclared(cell, broken):
    """Return those of the broken rules, with their evidence, that no exception covers."""
    return {
        rule: evidence
        for rule, evidence in broken.items()
        if not any(declared.covers(cell, rule, evidence) for declared in DECLARED)
    }
