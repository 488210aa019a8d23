"""Makes a finding for each key of a real cluster that is missing or different on an HSM.

cloudhsm-cli lists each key with its `reference` (its number in the cluster) and its `coverage`: `full` if every HSM has
it, `session` for a session key, or `inconsistent`. It marks an attribute or a user's access as `inconsistent` too, but
never says on which HSM. For a missing key, the `KeyLocator` infers the HSM from CloudWatch's counts and the audit logs.
This file words the result with no more certainty than it has, and adds the evidence (`Clue`s) and the possible repairs.
For example: "Key web is missing, probably on hsm-a".

AWS gets 15 minutes to copy a key. A key is *young* (`is_young`) if it is known to have been made less than 15 minutes
ago, and no check has yet seen it on every HSM. It is *new* (`is_new`) if it is young and has no open problem from an
earlier check, other than being copied.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from hsmctl.base.command import Blank, Command
from hsmctl.base.text_format import short_label
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL, INCONSISTENT, UNKNOWN
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    REPAIRABLE,
    SESSION,
    Certainty,
    Clue,
    ClueSource,
    ClusterEvidence,
    EvidenceKind,
    KeyPast,
    NextStep,
    StepAction,
    SyncFinding,
    SyncSeverity,
    format_minute,
    some_hsms,
)
from hsmctl.sync.rules.evidence.key_location import HALF_DELETED, LOST, MISSING, KeyLocation, KeyLocator
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.listing.hsm_listings import as_key
from hsmctl.token.rules.key_name import ambiguous_labels

NO_SUSPECT = "the evidence does not show which one lacks it"
"""The words for a missing key whose HSM is unknown. They are replaced if an earlier check named one."""
KEY_VALUE_ATTRIBUTES = frozenset(
    {"check-value", "modulus", "public-exponent", "ec-point", "curve", "key-type", "class", "key-length-bytes"}
)
"""Attributes of the key value. If they differ, HSMs hold different keys under one reference."""
_USES = ("encrypt", "decrypt", "sign", "verify", "wrap", "unwrap", "derive")
_PAIR_CLASSES = {"private-key", "public-key"}
_KEEP_KEY_CAUTION = "Do not delete or recreate the key. A new key has a different value."


def key_findings(evidence: ClusterEvidence, locator: KeyLocator) -> Iterator[SyncFinding]:
    """Yield the findings about keys. The halves of a key pair that have the same problem are one finding.

    Args:
        evidence: All that the check has read. Its `known_keys` are the keys that were listed or that made a listing
            fail, and its `missing_keys` are the token keys among them that are not on every connected HSM.
        locator: Infers from the same evidence where each missing key is missing.
    """
    missing_references = {key.reference for key in evidence.missing_keys}
    groups: dict[tuple[str, str], list[tuple[ReportedKey, SyncFinding]]] = {}
    for key in evidence.known_keys:
        finding: SyncFinding | None
        if key.reference in missing_references:
            finding = _missing_key_finding(key, locator.locate(key), evidence)
        else:
            finding = _present_key_finding(key, evidence)
        if finding:
            groups.setdefault((finding.name, finding.headline), []).append((key, finding))
    names = {name for name, _ in groups}
    ambiguous = ambiguous_labels(as_key(key) for key in evidence.known_keys if key.token and key.label in names)
    for (name, _), group in groups.items():
        findings = [finding for _, finding in group]
        if name.encode(errors="replace") in ambiguous:
            yield from (_with_reference(finding, key) for key, finding in group)
        elif len(group) == 2 and {key.object_class for key, _ in group} == _PAIR_CLASSES:
            yield _merge_pair(*findings)
        else:
            yield from findings


def _with_reference(finding: SyncFinding, key: ReportedKey) -> SyncFinding:
    """Add the key-reference to the finding about a key whose label other keys have too."""
    says = f"({key.reference}) {finding.says}"
    return replace(finding, says=says, headline=f"Key {short_label(finding.name)} {says}")


def _merge_pair(first: SyncFinding, second: SyncFinding) -> SyncFinding:
    return replace(
        first,
        headline=f"Key pair {short_label(first.name)} {first.says}",
        references=(*first.references, *second.references),
        steps=(*first.steps, *second.steps),
    )


def find_unlabelled(finding: SyncFinding, earlier_findings: Mapping[str, SyncFinding]) -> SyncFinding | None:
    """Return the earlier finding about a missing key, from a refused listing that did not give its label.

    Args:
        earlier_findings: The findings about keys, by name.
    """
    if finding.cause not in (MISSING, LOST):
        return None
    names = (*finding.references, _name_by_user(finding.listed_by))
    return next((earlier_findings[name] for name in names if name in earlier_findings), None)


def _name_by_user(user: str) -> str:
    return f"of {user}"


def _base_finding(key: ReportedKey, evidence: ClusterEvidence, says: str, severity: SyncSeverity) -> SyncFinding:
    """Return what all findings about a key have in common; `says` completes "Key NAME".

    The finding names the crypto user who listed the key, or else the first that logged in (`as_user`).
    """
    user = evidence.listed_by.get(key.reference, evidence.as_user)
    name = key.label or key.reference or _name_by_user(user)
    uses = ", ".join(use for use in _USES if key.attributes.get(use) is True)
    owners = ", ".join(key.owners) or "unknown"
    if key.shared:
        owners += f", shared with {', '.join(key.shared)}"
    return SyncFinding(
        EvidenceKind.KEY,
        name,
        says,
        severity,
        EvidenceLevel.LOGIN,
        headline=f"Key {short_label(name)} {says}",
        references=(key.reference,) if key.reference else (),
        facts=(
            ("Key", " · ".join(filter(None, (key.key_type.upper(), uses, key.reference)))),
            ("Owner", owners),
        ),
        listed_by=user,
    )


def _missing_key_finding(key: ReportedKey, location: KeyLocation, evidence: ClusterEvidence) -> SyncFinding:
    """Return the finding about a key that is not on every HSM, worded by its age and by how well it is located.

    A key that is young but not new is UNSEEN: an earlier check reported it before its age was known.

    `location.settled` means that the counts or earlier listings show the key missing for 15 minutes or more.
    """
    age = evidence.ages.get(key.reference, KeyPast())
    if evidence.is_new(key) and location.cause == MISSING and not _differing_value_attributes(key):
        return _new_key_finding(key, age, location, evidence)
    half_deleted = location.cause == HALF_DELETED
    says = _where_missing(location)
    if differing_values := _differing_value_attributes(key):
        says += f", and its {differing_values} differs"
    if age.was_everywhere and not location.hsms:
        says += "; a check with --via each-hsm can show where"
    may_be_new = location.cause == MISSING and not (age.was_everywhere or age.made_at or age.is_overdue)
    if may_be_new and not location.settled:
        says += "; AWS may still be copying it"
        if evidence.log_shortcoming:
            says += f" (its age is unknown because the audit logs {evidence.log_shortcoming})"
    severity = SyncSeverity.DRIFT
    if evidence.is_young(key) and location.cause == MISSING and not differing_values:
        # It was reported as missing before the audit log showed its age, so it counts as unknown, never as OK.
        severity = SyncSeverity.UNSEEN
        says = "is still not on every HSM, but it is new and AWS may be copying it"
    finding = _base_finding(key, evidence, says, severity)
    caution = _KEEP_KEY_CAUTION
    if half_deleted:
        caution = "Ask who deleted the key before you delete the remaining copies."
    return replace(
        finding,
        cause=location.cause,
        hsms=location.hsms,
        candidates=location.candidates,
        holders=() if differing_values else location.holders,
        certainty=location.certainty,
        since=location.since,
        effect="Operations with the key can fail, and removing an HSM can destroy its last copy.",
        made_after=age.earliest,
        clues=(_listing_clue(key, age, evidence), *location.clues, _conclusion_clue(location, evidence)),
        caution=caution,
    )


def _new_key_finding(key: ReportedKey, age: KeyPast, location: KeyLocation, evidence: ClusterEvidence) -> SyncFinding:
    """Return the note about a new key that is being copied.

    Counts and logs lag behind such a key, so the HSMs that they point to are only candidates.
    """
    says = "is new and not yet on every HSM; it is probably being copied"
    candidates = tuple(sorted({*location.hsms, *location.candidates}))
    clues = [_listing_clue(key, age, evidence)]
    if age.made_at:
        clues.append(Clue("The key is new", f"It was made at {format_minute(age.made_at)}.", ClueSource.AUDIT_LOG))
    elif age.made_after:
        clues.append(
            Clue("The key is new", f"The check of {format_minute(age.made_after)} did not list it.", ClueSource.CLI)
        )
    return replace(
        _base_finding(key, evidence, says, SyncSeverity.NOTE),
        cause=COPYING,
        candidates=candidates,
        certainty=Certainty.CANDIDATES if candidates else Certainty.UNKNOWN,
        since=age.made_at,
        made_after=age.earliest,
        effect="Until it is copied, operations with the key can fail, and removing an HSM can destroy its last copy.",
        clues=tuple(clues),
    )


def _listing_clue(key: ReportedKey, age: KeyPast, evidence: ClusterEvidence) -> Clue:
    """Return what cloudhsm-cli itself reported, which is the first piece of a missing key's evidence.

    That is usually the key's coverage. But the SDK's key availability check can refuse a whole listing because of one
    key (`unavailable_keys`), and the other keys of that listing are then unknown.
    """
    says = f'Its cluster-coverage is "{key.coverage}". {evidence.connection_sentence}'
    if key in evidence.unavailable_keys:
        refusal = "The key availability check refused the whole listing, so more keys may be affected."
        says = f"{refusal} {evidence.connection_sentence}"
    if age.was_everywhere:
        says += " An earlier check listed it on every HSM."
    return Clue("The key is not on every HSM", says, ClueSource.CLI)


def _where_missing(location: KeyLocation) -> str:
    """Say where a key is missing, to follow "Key NAME", with no more certainty than the evidence has."""
    hsms = some_hsms(location.hsms)
    certain = location.certainty is Certainty.CERTAIN
    if location.cause == HALF_DELETED:
        if certain:
            return f"is half deleted: gone from {hsms}"
        return f"is half deleted: probably gone from {hsms}"
    if location.hsms:
        if certain:
            return f"is missing on {hsms}"
        return f"is missing, probably on {hsms}"
    if location.candidates:
        return f"is not on every HSM (candidates: {some_hsms(location.candidates)})"
    return f"is not on every HSM ({NO_SUSPECT})"


def _conclusion_clue(location: KeyLocation, evidence: ClusterEvidence) -> Clue:
    """Return the last piece of evidence: which HSM lacks the key, or why that is not certain.

    Counts can be matched with a listing only if both cover the same HSMs (`counts_fit_listing`), and if the keys of all
    crypto users were listed (`sees_every_key`). The first of these that is not so is given as the reason.
    """
    source = ClueSource.INFERRED
    candidates_note = ""
    if location.candidates:
        candidates_note = f" {some_hsms(location.candidates)} may lack it too."
    if location.certainty is Certainty.CERTAIN:
        says = (
            f"The gap in the key counts has been steady for 15 minutes and has no other explanation.{candidates_note}"
        )
        return Clue(f"The key is missing on {some_hsms(location.hsms)}", says, source)
    if not evidence.counts_fit_listing:
        why = "An HSM is joining, leaving, degraded or not connected."
    elif not evidence.sees_every_key:
        why = "Keys of other crypto users were not listed and can change the counts."
    elif location.hsms:
        why = "The key counts do not prove it yet."
    else:
        why = "The key counts and logs match more than one HSM."
    title = "The affected HSM is unknown"
    if location.hsms:
        title = f"The key is probably missing on {some_hsms(location.hsms)}"
    return Clue(title, f"AWS does not report which HSM lacks a key. {why}{candidates_note}", source)


def _present_key_finding(key: ReportedKey, evidence: ClusterEvidence) -> SyncFinding | None:
    """Return the finding about a key that no HSM is known to lack; None if the key is consistent.

    Counts and logs cannot show on which HSM something differs.
    """
    if differing_values := _differing_value_attributes(key):
        finding = _base_finding(
            key, evidence, f"has a different key value on at least one HSM ({differing_values})", SyncSeverity.DRIFT
        )
        return replace(
            finding,
            cause="different",
            effect="Results depend on the HSM that answers: what one encrypts or signs, another may reject.",
            clues=(
                Clue("The HSMs hold different values", f'Its {differing_values} is "{INCONSISTENT}".', ClueSource.CLI),
            ),
            caution="Do not delete the key or remove an HSM. Data may depend on either value.",
        )
    missing_users = {user.name for user in evidence.users or () if user.coverage not in (FULL, UNKNOWN)}
    coverages = {**key.owners, **key.shared}
    inconsistent_users = [name for name, coverage in coverages.items() if coverage not in (FULL, SESSION, UNKNOWN)]
    users = [name for name in inconsistent_users if name not in missing_users]  # a missing user has its own finding
    if users or key.differing:
        return _repairable_key_finding(key, users, evidence)
    if UNKNOWN in (key.coverage, *coverages.values()):
        return _base_finding(key, evidence, "was listed without its coverage", SyncSeverity.UNSEEN)
    if key.label == INCONSISTENT:
        says = f"should be renamed: {ClueSource.CLI} prints that word for labels that differ between HSMs"
        options = {"--crypto-user": key.owner}
        rename = Command("key rename", key.reference, Blank("NEW"), cluster=evidence.cluster_id, options=options)
        return replace(_base_finding(key, evidence, says, SyncSeverity.NOTE), repair=rename)
    return None


def _repairable_key_finding(key: ReportedKey, users: Sequence[str], evidence: ClusterEvidence) -> SyncFinding:
    """Return the finding about differing attributes or sharing, with a repair for each value to choose from.

    Args:
        users: The users whose access to the key differs between HSMs.
    """
    differences = ", ".join([*key.differing, *(f"access of {name}" for name in users)])
    if users:
        severity = SyncSeverity.DRIFT
        cause = "sharing"
    else:
        severity = SyncSeverity.ATTRIBUTES
        cause = "attributes"
    finding = replace(
        _base_finding(key, evidence, f"differs between HSMs in: {differences}", severity),
        cause=cause,
        effect="An operation with the key can succeed on one HSM and be refused on another.",
        clues=(
            Clue(
                "The HSMs disagree",
                f'"{INCONSISTENT}": {differences}. Counts cannot show on which HSM.',
                ClueSource.CLI,
            ),
        ),
    )
    repairs = []
    says = "On every HSM, if that is the intended value; it sets a hold first."
    owner_option = {}
    # Only the owner can repair a key. It goes unnamed only if it was the first to log in and no login failed.
    if key.owner and (key.owner != evidence.as_user or evidence.failed_logins):
        owner_option = {"--crypto-user": key.owner}
    for title, option in _repair_choices(key, users):
        command = Command("sync repair", key.reference, cluster=evidence.cluster_id, options=option | owner_option)
        repairs.append(NextStep(StepAction.REPAIR, title, says, command))
    if not repairs:
        return finding
    return replace(finding, repair=repairs[0].command, steps=tuple(repairs))


def _repair_choices(key: ReportedKey, users: Sequence[str]) -> Iterator[tuple[str, dict[str, str]]]:
    """Yield each value that the operator can choose as the right one: its title and its option of `sync repair`.

    An owner's access cannot be changed by sharing.
    """
    if "label" in key.differing:
        yield "Set the label", {"--set": Blank("label=LABEL")}
    if "id" in key.differing:
        yield "Set the id", {"--set": Blank("id=HEX")}
    for name in key.differing:
        for value in REPAIRABLE.get(name, ()):
            yield f"Set {name} to {value}", {"--set": f"{name}={value}"}
    for user in users:
        if user not in key.owners:
            yield f"Share it with {user}", {"--share": user}
            yield f"Stop sharing it with {user}", {"--unshare": user}


def _differing_value_attributes(key: ReportedKey) -> str:
    """Return the names of the differing attributes that belong to the key's value; empty if there are none."""
    return ", ".join(name for name in key.differing if name in KEY_VALUE_ATTRIBUTES)
