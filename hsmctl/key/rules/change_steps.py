"""The inputs that the plan steps which create, change and delete keys share, and their journal records.

A step is stored in the journal, so its *inputs* are a mapping of strings. The key services use this file to convert
keys, tokens and attribute values to and from that form.

A key's *uses* are those of its flags encrypt, decrypt, sign, verify, wrap, unwrap and derive that are on. To *disable*
a key is to turn them off. The journal then records the previous uses, and also the token, because several tokens can
hold the same key. When a key is renamed, the journal records both names, so that its earlier records are still found.
"""

import json
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from enum import StrEnum
from typing import Any, Self

from hsmctl.base.command import OptionAdvice
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Step
from hsmctl.token.rules.key import PAIRED, Identity, Key, KeyKind, KeySpec, ObjectClass, text
from hsmctl.token.rules.key_purpose import POSSIBLE_USES
from hsmctl.token.rules.key_record import key_inputs
from hsmctl.token.rules.pkcs11_uri import exact_uris


class KeyAction(StrEnum):
    """The steps that change keys; the journal stores these words."""

    MAKE_KEY = "make-key"
    MAKE_QUORUM_KEY = "make-quorum-key"
    """An action of its own, so that an older version cannot resume it and create the key without its quorum."""
    RENAME_NEW_KEY = "rename-new-key"
    DELETE_KEY = "delete-key"
    TRUST_KEY = "trust-key"
    CHANGE_KEY = "change-key"
    COPY_KEY = "copy-key"
    SHARE_KEY = "share-key"
    UNSHARE_KEY = "unshare-key"
    WAIT_KEYS = "wait-keys"


QUARANTINE = timedelta(days=7)
"""How long a key must be disabled before it is deleted; by then, applications that need it should have failed."""
DISABLE_INSTEAD = OptionAdvice("run the same command with disable instead of delete", in_window="disable the keys")
"""The advice of a plan that deletes several keys which were not disabled."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Disabled:
    """A disabled key's record in the journal."""

    at: datetime
    uses: tuple[str, ...]
    """The uses that the key had before it was disabled."""
    reference: str = ""
    """Its key-reference, if the record has one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangedToken:
    """The token whose keys are changed."""

    name: str
    """Its name in the context."""
    identity: str
    """Its permanent identity: its cluster id, or else its serial number, or else its name."""
    inputs: Mapping[str, str]
    """What a step needs to find it again (`PlannedTokens.inputs`)."""


@dataclass(frozen=True, kw_only=True)
class TokenInputs(Inputs):
    """The step inputs that identify one token and its user.

    `end` is `on`, or for a copy `from` or `to`. The token's name is stored under `end`, and each other field under
    `end_FIELD`.
    """

    name: str
    cluster: str | None = None
    token: str | None = None
    """The token's exact identity. Plans of earlier versions have neither this nor `user`."""
    user: str | None = None
    chosen_user: str | None = None
    """The crypto user, if the command named one instead of the context's."""
    client: str | None = None
    """The only client host that may be used, if the command named one."""

    def stored_as(self, end: str) -> dict[str, str]:
        """Return the fields as step inputs, under the names for this `end`."""
        inputs = {}
        for name, value in self.stored().items():
            input_name = end if name == "name" else f"{end}_{name}"
            inputs[input_name] = value
        return inputs

    @classmethod
    def at(cls, stored: Mapping[str, str], end: str = "on") -> Self:
        """Read the token for this `end` from the inputs of a step."""
        names = {end: "name"} | {
            f"{end}_{field}": field for field in ("cluster", "token", "user", "chosen_user", "client")
        }
        return cls.of({field: stored[name] for name, field in names.items() if name in stored})

    @classmethod
    def all_of(cls, stored: Mapping[str, str]) -> list[Self]:
        """Read every token that a step names."""
        return [cls.at(stored, end) for end in ("on", "from", "to") if end in stored]


@dataclass(frozen=True, kw_only=True)
class ChangeInputs(Inputs):
    """The inputs of a change of attributes, beside its key, its token and the new values."""

    place: str | None = None
    """The token's permanent identity; plans of earlier versions lack it."""
    why: str = ""
    """`disable` or `enable` if that is the purpose of the change; otherwise empty."""
    uses: tuple[str, ...] = ()
    """The key's uses before the change."""
    reference: str | None = None
    """The key reference, if cloudhsm-cli makes the change."""
    bundle: str | None = None
    """The bundle file for approvals, if one was given."""


@dataclass(frozen=True, kw_only=True)
class StepKeyName(Inputs):
    """The label and id, in hex, of the key that a step creates, changes, copies or deletes."""

    label: str = ""
    id: str = ""


@dataclass(frozen=True, kw_only=True)
class _LabelTerms(Inputs):
    allow_duplicate: bool = False


@dataclass(frozen=True, kw_only=True)
class NewKeyInputs(Inputs):
    """A `KeySpec` as text: label and id in hex, the attributes and constraints in JSON."""

    kind: KeyKind
    size: str
    label: str
    id: str
    extractable: str
    attributes: str
    public_label: str | None = None
    constraints: str | None = None

    @property
    def spec(self) -> KeySpec:
        """The key specification."""
        return KeySpec(
            kind=self.kind,
            size=self.size,
            label=bytes.fromhex(self.label),
            key_id=bytes.fromhex(self.id),
            extractable=self.extractable == "True",
            attributes=json.loads(self.attributes),
            public_label=bytes.fromhex(self.public_label or ""),
            constraints=json.loads(self.constraints or "{}"),
        )


def search_inputs(key: Key) -> dict[str, str]:
    """Return what is known beside `key_inputs` to find a key again."""
    inputs = {"reference": key.reference, "search_value": key.search_value.hex()}
    return {name: value for name, value in inputs.items() if value}


def allows_duplicate(step: Step) -> bool:
    """Return whether a step gives its label without checking that it is free."""
    return _LabelTerms.of(step.inputs).allow_duplicate


def with_label_checks(steps: Iterable[Step], *, allow_duplicate: bool) -> tuple[Step, ...]:
    """Return steps that give labels, of which only the first for each label checks it, or else none.

    A later step is for the other half or the certificate, and would find the object of the first.
    """
    marked_steps = []
    checked_labels = set()
    for step in steps:
        label = attributes_of_inputs(step.inputs).get("label", bytes.fromhex(StepKeyName.of(step.inputs).label))
        marked_steps.append(step.with_inputs(_LabelTerms(allow_duplicate=allow_duplicate or label in checked_labels)))
        checked_labels.add(label)
    return tuple(marked_steps)


def plan_names(keys: Sequence[Key]) -> Callable[[Key], str]:
    """Return a function that names a key in a plan: by label if that is unique, else by key-reference or URI."""
    namesakes = Counter((key.identity.object_class, key.identity.label) for key in keys)
    uri = exact_uris(keys)

    def name_of(key: Key) -> str:
        if key.identity.label and namesakes[key.identity.object_class, key.identity.label] <= 1:
            return str(key.identity)
        return key.reference or uri(key)

    return name_of


def kind_of(key: Key) -> str:
    """Return the type and class of an object, by which a summary counts it."""
    return f"{key.algorithm} {key.identity.object_class}".strip()


def value_as_text(name: str, value: object) -> str:
    """Return an attribute's value as people type it."""
    if isinstance(value, bytes):
        return f"0x{value.hex()}" if name == "id" else text(value)
    return str(value).lower()


def attributes_of_half(half: Key, wanted: Mapping[str, bool | bytes]) -> dict[str, bool | bytes]:
    """Return those of the `wanted` attributes that apply to `half`, the private or public key of a pair.

    Names and the flags in `of_both_halves` apply to both. The uses of a public key, such as verify, apply only to the
    public key, and every other attribute only to the private key. A certificate gets only the names.
    """
    if half.is_certificate:
        return {name: value for name, value in wanted.items() if name in ("label", "id")}
    is_public = half.identity.object_class is ObjectClass.PUBLIC
    public_uses = POSSIBLE_USES[ObjectClass.PUBLIC]
    of_both_halves = ("label", "id", "modifiable", "copyable", "destroyable")
    return {
        name: value for name, value in wanted.items() if name in of_both_halves or (name in public_uses) is is_public
    }


def attributes_of_inputs(inputs: Mapping[str, str]) -> dict[str, bool | bytes]:
    """Return the attributes that a step sets."""
    settings = {name.removeprefix("set:"): value for name, value in inputs.items() if name.startswith("set:")}
    attributes: dict[str, bool | bytes] = {}
    for name, value in settings.items():
        if name in ("label", "id"):
            attributes[name] = bytes.fromhex(value)
        else:
            attributes[name] = value == "True"
    return attributes


def identity_after(identity: Identity, wanted: Mapping[str, object]) -> Identity:
    """Return an object's identity after these attributes are set."""
    label = wanted.get("label")
    key_id = wanted.get("id")
    if isinstance(label, bytes):
        identity = identity._replace(label=label)
    if isinstance(key_id, bytes):
        identity = identity._replace(key_id=key_id)
    return identity


def rename_record(key: Key, wanted: Mapping[str, object]) -> dict[str, str]:
    """Return the journal record of a rename: the old and the new identity."""
    after = replace(key, identity=identity_after(key.identity, wanted))
    return {**key_inputs(key), **{f"to_{name}": value for name, value in key_inputs(after).items()}}


DISABLING_RECORDS = ("key-disabled", "key-enabled", "key-renamed")
"""The kinds of records that `disabled_keys` reads."""


def disabled_keys(records: Iterable[Mapping[str, Any]], token: str) -> Callable[[Key], Disabled | None]:
    """Return a function that finds the journal's record of disabling a key on `token`, or None.

    Args:
        records: Each has its `kind`, the fields of `key_inputs`, and the token in `place`. `key-disabled` adds the time
            `at` and the space-separated `uses`. `key-renamed` adds the new name in `to_class`, `to_id`, `to_label` and
            `to_material`. The oldest records have no `place`, and apply to every token.
        token: The token's permanent identity, as in `ChangedToken.identity`.
    """
    disabled: dict[tuple[Any, ...], Disabled] = {}
    names = ("class", "id", "label", "material")
    for record in records:
        if record.get("place", token) != token:
            continue
        # A mark is also kept under the key-reference, which tells apart keys with the same name and fingerprint.
        own_reference = record.get("reference", "")
        for reference in {"", own_reference}:
            name_before = (*(record.get(name) for name in names), reference)
            if record.get("kind") == "key-disabled":
                disabled_at = datetime.fromisoformat(str(record["at"]))
                uses = tuple(str(record["uses"]).split())
                disabled[name_before] = Disabled(at=disabled_at, uses=uses, reference=own_reference)
            elif record.get("kind") == "key-enabled":
                disabled.pop(name_before, None)
            elif record.get("kind") == "key-renamed":
                name_after = (*(record.get(f"to_{name}") for name in names), reference)
                disabled.pop(name_after, None)
                # Keep the old name too: an interrupted change may not have been made.
                if mark := _mark_of(disabled, name_before[:-1], own_reference):
                    disabled[name_after] = mark

    def disabled_since(key: Key) -> Disabled | None:
        inputs = key_inputs(key)
        return _mark_of(disabled, tuple(inputs[name] for name in names), key.reference)

    return disabled_since


def _mark_of(disabled: Mapping[tuple[Any, ...], Disabled], name: tuple[Any, ...], reference: str) -> Disabled | None:
    """Return the mark of a key by its name, unless that mark is known to be of another key-reference."""
    mark = disabled.get((*name, reference)) or disabled.get((*name, ""))
    if mark and reference and mark.reference not in ("", reference):
        return None
    return mark


def new_identities(spec: KeySpec) -> tuple[Identity, ...]:
    """Return the identities of the new objects."""
    if spec.kind not in PAIRED:
        return (Identity(ObjectClass.SECRET, spec.key_id, spec.label),)
    public = Identity(ObjectClass.PUBLIC, spec.key_id, spec.public_label or spec.label)
    return Identity(ObjectClass.PRIVATE, spec.key_id, spec.label), public
