"""Rules for the labels of new and renamed keys.

A *missing key* exists on only some HSMs, so a PKCS#11 listing may not show it, but its label must not be reused.
"""

from collections.abc import Collection, Iterable, Sequence

from hsmctl.base.command import Command, OptionAdvice
from hsmctl.change.rules.plan import Precondition
from hsmctl.change.rules.precondition import CheckMarks
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL, UNKNOWN
from hsmctl.key.rules.change_steps import kind_of
from hsmctl.key.rules.sharing import reported_identity
from hsmctl.token.rules.key import Identity, Key, ObjectClass, text
from hsmctl.token.rules.key_pairs import HALF_IN_LABEL, may_share_label

ANOTHER_LABEL = OptionAdvice("choose another label, or use --allow-duplicate", in_window="choose another label")


def future_keys(identities: Iterable[Identity]) -> list[Key]:
    """Return keys that do not exist yet, and so belong to no object that does."""
    return [Key(identity=identity, key_type="") for identity in identities]


def unrelated_holders(new: Iterable[Key], holders: Iterable[Key]) -> list[Key]:
    """Return those of `holders` that have the label of one of the objects `new`, and may not share it with that."""
    new_by_label: dict[bytes, list[Key]] = {}
    for key in new:
        new_by_label.setdefault(key.identity.label, []).append(key)
    new_by_label.pop(b"", None)
    return [
        holder
        for holder in holders
        if not all(key is holder or may_share_label(key, holder) for key in new_by_label.get(holder.identity.label, ()))
    ]


def label_conflicts(
    new: Iterable[Key], holders: Iterable[Key], where: str, fix: str = ANOTHER_LABEL
) -> tuple[Precondition, ...]:
    """Return a failed precondition for each label of `new` that an unrelated one of `holders` has.

    Args:
        new: The objects as they will be, with their new labels.
        where: The name of the cluster or token that has `holders`.
    """
    failures = {}
    for holder in unrelated_holders(new, holders):
        label = text(holder.identity.label)
        failures[label] = Precondition(
            what=f"the label {label} is free",
            problem=f"label {label} is already in use",
            inputs=CheckMarks(name_taken=True).stored(),
            holds=False,
            why=f"{where} has the {kind_of(holder)} {label}",
            fix=fix,
            group="the label is already in use",
            key_label=label,
        )
    return tuple(failures.values())


def missing_key_label_conflicts(
    cluster_id: str, new: Sequence[Identity], reports: Iterable[ReportedKey], own: Collection[str] = ()
) -> tuple[Precondition, ...]:
    """Return a failed precondition for each label in `new` that belongs to a key on only some HSMs.

    Keys that every HSM has are ignored here, because a search on the token finds them.

    Args:
        new: The class, id and label of each key that is about to be created or renamed.
        reports: What cloudhsm-cli lists under these labels.
        own: cloudhsm-cli's key references of keys that do not count, such as the key that is being renamed.
    """
    failures = {}
    for report in reports:
        holder = reported_identity(report)
        # Skip what is no key, has the label on every HSM, or is only a session key (not `token`).
        is_everywhere = report.coverage == FULL and "label" not in report.differing
        if holder is None or is_everywhere or not report.token or report.reference in own:
            continue
        if any(_clashes(identity, holder) for identity in new):
            label = text(holder.label)
            why = f"cloudhsm-cli lists the {holder.object_class} {report.reference}, which is not on every HSM"
            if report.coverage == FULL:
                why = f"the {holder.object_class} {report.reference} has it on some HSMs"
            check = Command("sync check", cluster=cluster_id)
            fix = "choose another label; to repair that key, start with " + check
            if report.coverage == UNKNOWN:
                why = f"cloudhsm-cli lists the {holder.object_class} {report.reference}"
                fix = "choose another label"
            failures[label] = label_in_use_failure(label, why, fix)
    return tuple(failures.values())


def label_in_use_failure(label: str, why: str, fix: str) -> Precondition:
    """Return the failed precondition for a label that a missing key has."""
    return Precondition(
        what=f"no missing key has the label {label}",
        problem=f"label {label} is in use by a missing key",
        inputs=CheckMarks(name_taken=True).stored(),
        holds=False,
        why=why,
        fix=fix,
        group="a missing key has the label",
        key_label=label,
    )


def _clashes(new: Identity, holder: Identity) -> bool:
    """Return whether a new key would duplicate the label of `holder`.

    The two halves of one pair do not clash; the first of them may simply not have reached every HSM yet.
    """
    are_halves = {new.object_class, holder.object_class} == {ObjectClass.PRIVATE, ObjectClass.PUBLIC}
    is_same_pair = are_halves and new.key_id == holder.key_id
    return bool(new.label) and new.label == holder.label and not is_same_pair


def public_label_like(private: bytes, public: bytes, new_private: bytes) -> bytes:
    """Derive a label for a new public key from `new_private`, following the old pair's naming pattern.

    For example, `a-priv` and `a-pub` with `b-priv` give `b-pub`. If the old labels differ, the new ones differ too;
    without a recognizable pattern, `-pub` is appended.
    """
    if private == public or not private:
        return new_private
    stem = private
    while not public.startswith(stem):
        stem = stem[:-1]
    private_ending = private.removeprefix(stem)
    public_word = HALF_IN_LABEL.search(public.lower())
    new_word = HALF_IN_LABEL.search(new_private.lower())
    label = b""
    # The ending differs: `a-priv` and `a-pub`, with `b-priv`, give `b-pub`.
    if stem and new_private.endswith(private_ending):
        label = new_private.removesuffix(private_ending) + public.removeprefix(stem)
    elif public.endswith(private):
        # The public label has a prefix: `a` and `pub-a`, with `b`, give `pub-b`.
        label = public.removesuffix(private) + new_private
    elif public_word and new_word:
        # Both have a word such as priv or pub: `private-a` and `public-a`, with `private-b`, give `public-b`.
        word = public[public_word.start() : public_word.end()]
        label = new_private[: new_word.start()] + word + new_private[new_word.end() :]
    if label in (b"", new_private):
        return new_private + b"-pub"
    return label
