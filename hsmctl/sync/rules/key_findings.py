"""One finding for each key that is missing or different on an HSM, with its evidence and the next steps."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from hsmctl.base.text_format import brief, shell_word
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL, INCONSISTENT, UNKNOWN
from hsmctl.sync.rules.cluster_evidence import (
    REPAIRABLE,
    SESSION,
    Certainty,
    Clue,
    ClusterEvidence,
    CoverageFinding,
    EvidenceKind,
    EvidenceLevel,
    EvidenceSeverity,
    NextStep,
    StepAction,
    some_hsms,
)
from hsmctl.sync.rules.key_location import HALF_DELETED, KeyLocation, KeyLocator

_MATERIAL = frozenset(
    {"check-value", "modulus", "public-exponent", "ec-point", "curve", "key-type", "class", "key-length-bytes"}
)
"""Attributes of the key value. If they differ, HSMs hold different keys under one reference."""
_USES = ("encrypt", "decrypt", "sign", "verify", "wrap", "unwrap", "derive")
_HALVES = {"private-key", "public-key"}
_CLI = "cloudhsm-cli"
_KEEP = "Do not delete or recreate the key. A new key has a different value."


def key_findings(evidence: ClusterEvidence, locator: KeyLocator) -> Iterator[CoverageFinding]:
    """The findings about keys. The halves of a key pair that have the same problem are one finding."""
    missing = {key.reference for key in evidence.missing_keys}
    alike: dict[tuple[str, str], list[tuple[ReportedKey, CoverageFinding]]] = {}
    for key in evidence.keys or ():
        found = _missing(key, locator.locate(key), evidence) if key.reference in missing else _present(key, evidence)
        if found:
            alike.setdefault((found.name, found.headline), []).append((key, found))
    for group in alike.values():
        findings = [finding for _, finding in group]
        if len(group) == 2 and {key.object_class for key, _ in group} == _HALVES:
            yield _pair(*findings)
        else:
            yield from findings


def _pair(first: CoverageFinding, second: CoverageFinding) -> CoverageFinding:
    repairs = [each for each in second.steps if each.action is StepAction.REPAIR]
    at = sum(each.action is StepAction.REPAIR for each in first.steps)
    return replace(
        first,
        headline=first.headline.replace("Key", "Key pair", 1),
        references=(*first.references, *second.references),
        steps=(*first.steps[:at], *repairs, *first.steps[at:]),
    )


def _about(key: ReportedKey, evidence: ClusterEvidence, says: str, severity: EvidenceSeverity) -> CoverageFinding:
    """What all findings about a key have in common; `says` completes "Key NAME"."""
    name = key.label or key.reference
    uses = ", ".join(each for each in _USES if key.attributes.get(each) is True)
    shared = f", shared with {', '.join(key.shared)}" if key.shared else ""
    return CoverageFinding(
        EvidenceKind.KEY,
        name,
        says,
        severity,
        EvidenceLevel.LOGIN,
        headline=f"Key {brief(name)} {says}",
        references=(key.reference,),
        facts=(
            ("Key", " · ".join(filter(None, (key.key_type.upper(), uses, key.reference)))),
            ("Owner", f"{', '.join(key.owners) or 'unknown'}{shared}"),
        ),
        listed_by=evidence.listed_by.get(key.reference, evidence.as_user),
    )


def _missing(key: ReportedKey, where: KeyLocation, evidence: ClusterEvidence) -> CoverageFinding:
    deleted, there = where.cause == HALF_DELETED, some_hsms(where.hsms)
    if deleted:
        says = f"is half deleted: {'' if where.certainty is Certainty.CERTAIN else 'probably '}gone from {there}"
    elif where.hsms:
        says = f"is missing on {there}" if where.certainty is Certainty.CERTAIN else f"is missing, probably on {there}"
    elif where.candidates:
        says = f"is not on every HSM (candidates: {some_hsms(where.candidates)})"
    else:
        says = "is not on every HSM (the evidence does not show which one lacks it)"
    if material := _differing_value(key):
        says += f", and its {material} differs"
    waits = not where.settled and not deleted
    found = _about(key, evidence, says + ("; AWS may still be copying it" if waits else ""), EvidenceSeverity.DRIFT)
    reached = f"{evidence.host} was connected to {evidence.connected} of {len(evidence.active)} HSMs."
    listed = Clue("The key is not on every HSM", f'Its cluster-coverage is "{key.coverage}". {reached}', _CLI)
    wait = NextStep(StepAction.WAIT, "Wait 15 minutes", "AWS copies keys in the background.", done=where.settled)
    return replace(
        found,
        cause=where.cause,
        hsms=where.hsms,
        candidates=where.candidates,
        certainty=where.certainty,
        since=where.since,
        effect="Operations with the key can fail, and removing an HSM can destroy its last copy.",
        clues=(listed, *where.clues, _conclusion(where, evidence)),
        steps=_protect(found, evidence, *(() if deleted else (wait,))),
        caution="Ask who deleted the key before you delete the remaining copies." if deleted else _KEEP,
    )


def _conclusion(where: KeyLocation, evidence: ClusterEvidence) -> Clue:
    source, others = "inferred", f" {some_hsms(where.candidates)} may lack it too." if where.candidates else ""
    if where.certainty is Certainty.CERTAIN:
        says = f"The key counts have been stable for 15 minutes and have no other explanation.{others}"
        return Clue(f"The key is missing on {some_hsms(where.hsms)}", says, source)
    if not evidence.sees_every_hsm:
        why = "An HSM is joining, leaving, degraded or not connected."
    elif not evidence.sees_every_key:
        why = "Keys of other crypto users were not listed and can change the counts (setting: crypto_users)."
    elif where.hsms:
        why = "Check again in 15 minutes to confirm it."
    else:
        why = "The key counts and logs match more than one HSM."
    title = f"The key is probably missing on {some_hsms(where.hsms)}" if where.hsms else "The affected HSM is unknown"
    return Clue(title, f"AWS does not report which HSM lacks a key. {why}{others}", source)


def _present(key: ReportedKey, evidence: ClusterEvidence) -> CoverageFinding | None:
    """The finding about a key that no HSM is known to lack. Counts and logs cannot locate these differences."""
    if material := _differing_value(key):
        found = _about(
            key, evidence, f"has a different key value on at least one HSM ({material})", EvidenceSeverity.DRIFT
        )
        return replace(
            found,
            cause="different",
            effect="Results depend on the HSM that answers: what one encrypts or signs, another may reject.",
            clues=(Clue("The HSMs hold different values", f'Its {material} is "{INCONSISTENT}".', _CLI),),
            steps=_protect(found, evidence),
            caution="Do not delete the key or remove an HSM. Data may depend on either value.",
        )
    absent = {user.name for user in evidence.users or () if user.coverage not in (FULL, UNKNOWN)}
    uneven = [name for name, word in {**key.owners, **key.shared}.items() if word not in (FULL, SESSION)]
    users = [name for name in uneven if name not in absent]  # for the others, the user is the problem
    if users or key.differing:
        return _repairable(key, users, evidence)
    if key.coverage == UNKNOWN:
        return _about(key, evidence, "was listed without its coverage", EvidenceSeverity.UNSEEN)
    return None


def _repairable(key: ReportedKey, users: Sequence[str], evidence: ClusterEvidence) -> CoverageFinding:
    what = ", ".join([*key.differing, *(f"access of {name}" for name in users)])
    severity = EvidenceSeverity.DRIFT if users else EvidenceSeverity.ATTRIBUTES
    found = _about(key, evidence, f"differs between HSMs in: {what}", severity)
    choices = [
        *(
            (f"Set {name} to {value}", f"--set {name}={value}")
            for name in key.differing
            for value in REPAIRABLE.get(name, ())
        ),
        *(
            (f"{verb} {name}", f"{option} {shell_word(name)}")
            for name in users
            if name not in key.owners
            for verb, option in (("Share it with", "--share"), ("Stop sharing it with", "--unshare"))
        ),
    ]
    says = "On every HSM, if that is the intended value; it sets a hold first."
    repairs = tuple(
        NextStep(
            StepAction.REPAIR,
            title,
            says,
            f"hsmctl sync repair {key.reference} {option} --cluster {evidence.cluster_id}",
        )
        for title, option in choices
    )
    return replace(
        found,
        cause="sharing" if users else "attributes",
        repair=repairs[0].command if repairs else "",
        effect="An operation with the key can succeed on one HSM and be refused on another.",
        clues=(Clue("The HSMs disagree", f'"{INCONSISTENT}": {what}. Counts cannot show on which HSM.', _CLI),),
        steps=(*repairs, release_step(evidence.cluster_id)) if repairs else _protect(found, evidence),
    )


def _differing_value(key: ReportedKey) -> str:
    return ", ".join(each for each in key.differing if each in _MATERIAL)


def _protect(found: CoverageFinding, evidence: ClusterEvidence, *wait: NextStep) -> tuple[NextStep, ...]:
    reason = f"key {found.references[0]} differs between HSMs"
    return protecting_steps(evidence.cluster_id, reason, *wait, held=evidence.on_hold)


def protecting_steps(cluster: str, reason: str, *wait: NextStep, held: bool = False) -> tuple[NextStep, ...]:
    """The steps for a key that hsmctl does not repair, because that would change the key itself."""
    return (
        NextStep(
            StepAction.HOLD,
            "Block deletions",
            "Sets a hold: hsmctl will not remove HSMs or keys from this cluster.",
            f"hsmctl sync hold set {cluster} --reason {shell_word(reason)}",
            done=held,
        ),
        *wait,
        NextStep(StepAction.CHECK, "Check again", "A passed check clears the problem.", f"hsmctl sync check {cluster}"),
        NextStep(
            StepAction.EVIDENCE,
            "Open an AWS Support case",
            "Saves the evidence as case.json, with names redacted.",
            f"hsmctl sync evidence {cluster} --out case.json",
        ),
        release_step(cluster),
    )


def release_step(cluster: str) -> NextStep:
    """The last step for every key that differs."""
    command = f"hsmctl sync hold release {cluster} --reason 'keys are in sync again'"
    return NextStep(StepAction.RELEASE, "Release the hold", "After a check has passed.", command)
