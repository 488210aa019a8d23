"""Which keys may be copied to which token, from the tokens' and keys' own attributes; and the plan steps of a copy."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from hsmctl.base.command import SAME_CLUSTER, Blank, Command, OptionValue
from hsmctl.base.evidence import Ok
from hsmctl.base.settings.hints import set_token
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.key.rules.change_steps import KeyAction, TokenInputs, key_inputs, kind_of
from hsmctl.key.rules.rights import restrictions_of
from hsmctl.token.rules.cloudhsm import CloudHsm
from hsmctl.token.rules.key import CLASS_NUMBERS, KEY_TYPES, Key, ObjectClass, Proof, ProofKind
from hsmctl.token.rules.key_pairs import group_pairs
from hsmctl.token.rules.key_purpose import POSSIBLE_USES, possible_uses
from hsmctl.token.rules.mechanism import KEY_WRAPS, TokenFacts
from hsmctl.token.rules.pkcs11_uri import exact_uris
from hsmctl.token.rules.replica import Inventory, Reading, Replica
from hsmctl.token.rules.transport_name import is_software

_TYPES = {name: number for number, name in KEY_TYPES.items()}
_CREATE_NEW = "create a new key on the target: " + Command(
    "key generate", Blank("TYPE"), cluster=None, options={"--label": Blank("NAME"), "--on": Blank("TARGET")}
)
_MECHANISM_WORDS = {
    "EC": ("ECDSA", "ECDH", "EC_KEY_PAIR_GEN"),
    "EDWARDS": ("EDDSA", "EDWARDS"),
    "MONTGOMERY": ("MONTGOMERY", "EDWARDS"),
    "ML-DSA": ("ML_DSA",),
}
"""A token that supports a key type has a mechanism with one of these words in its name."""
SECRET = (ObjectClass.PRIVATE, ObjectClass.SECRET)
"""Classes with a secret value."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CopyEnd:
    """The source or target of a copy."""

    replica: Replica
    serial: str = ""
    """The serial number set in the context."""
    cluster_id: str | None = None
    """The cluster set in the context."""
    lab: bool = False

    def command(self, verb: str, *arguments: str, options: Mapping[str, OptionValue] | None = None) -> Command:
        """A command to run at this end, as its user. The cluster of a copy's plan is always the target."""
        place: dict[str, OptionValue] = {"--on": self.replica.name}
        if self.cluster_id and self.replica.user:
            place["--crypto-user"] = self.replica.user
        return Command(verb, *arguments, cluster=None, options={**(options or {}), **place})


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenContent:
    """A token's description and keys when the copy was planned."""

    facts: TokenFacts
    keys: tuple[Key, ...]


def copy_step(key: Key, name: str, source: CopyEnd, target: CopyEnd, tokens: Mapping[str, str]) -> Step:
    """A step that copies one object; `tokens` are the inputs that identify both ends."""
    source_inputs = TokenInputs(name=source.replica.name, cluster=source.cluster_id or "")
    target_inputs = TokenInputs(name=target.replica.name, cluster=target.cluster_id or "")
    ends = source_inputs.stored_as("from") | target_inputs.stored_as("to")
    route = f"from {source.replica.name} to {target.replica.name}"
    secret = key.identity.object_class in SECRET
    # A key that has left a token cannot be called back, so this step needs the same confirmation as a deletion.
    effect = Effect.DESTROY if secret else Effect.CHANGE
    return Step(
        action=KeyAction.COPY_KEY,
        says=f"copy {key.identity.object_class} {name} {route}",
        effect=effect,
        inputs={**key_inputs(key), **ends, **tokens},
        group=f"copy {kind_of(key)} {route}",
        key_label=str(key.identity),
    )


def with_serials(step: Step, plan: Plan) -> Step:
    """A step of an earlier version, tied to the serial numbers that its plan showed (`check_direction`)."""
    shown_serials = []
    if plan.preconditions:
        shown_serials = re.findall(r", serial ([^)]*)\)", plan.preconditions[0].what)
    serials = {}
    if len(shown_serials) == 2:
        for end, serial in zip(("from", "to"), shown_serials, strict=True):
            if serial.strip("0 ") and not TokenInputs.at(step.inputs, end).cluster:
                serials[f"{end}_token"] = serial
    return replace(step, inputs={**serials, **step.inputs})


def check_direction(
    source: CopyEnd, target: CopyEnd, source_content: TokenContent, target_content: TokenContent
) -> tuple[Precondition, ...]:
    """Whether keys may be copied from this token to that one."""
    facts = target_content.facts
    to_software = is_software(target_content.facts) or target.lab
    from_hsm = not (is_software(source_content.facts) or source.lab)
    pinned = target.cluster_id is not None or (target.serial and target.serial == facts.serial)
    same_token = (source_content.facts.serial, source.replica.cluster_id) == (facts.serial, target.replica.cluster_id)
    if not facts.serial.strip("0 ") and not target.replica.cluster_id:  # NSS and TPMs have no serial number
        same_token = same_token and source.replica.address == target.replica.address
    target_kind = "a lab" if target.lab else "a software token"
    return (
        Precondition(
            what=f"from {_description(source, source_content.facts)} to {_description(target, facts)}",
            problem="the source and the target are the same",
            holds=not same_token,
            why="both names mean the same cluster or token" if same_token else "",
            fix="name two different clusters or tokens",
        ),
        Precondition(
            what="HSM keys are not copied to a software token or a lab",
            problem="HSM keys cannot be copied to a software token or a lab",
            holds=not (from_hsm and to_software),
            why=f"{target.replica.name} is {target_kind}" if to_software else "",
            fix="copy to another HSM; for test keys: "
            + Command("key generate", Blank("TYPE"), cluster=SAME_CLUSTER, options={"--label": Blank("NAME")}),
        ),
        Precondition(
            what=f"the context identifies {target.replica.name}",
            problem=f"cannot confirm the identity of {target.replica.name}",
            holds=bool(pinned),
            why=_identified_by(target, facts),
            fix="if this is the right token, save its serial number: "
            + set_token(target.replica.name, serial=facts.serial),
        ),
    )


def _description(end: CopyEnd, facts: TokenFacts) -> str:
    """A token's name with all identifying details."""
    cluster = f"{end.cluster_id}, " if end.cluster_id else ""
    return f"{end.replica.name} ({cluster}{facts.label}, {facts.manufacturer} {facts.model}, serial {facts.serial})"


def _identified_by(target: CopyEnd, facts: TokenFacts) -> str:
    if target.cluster_id is not None:
        return f"by its cluster {target.cluster_id}"
    if not target.serial:
        return "no serial number is configured for it"
    if target.serial == facts.serial:
        return f"serial {facts.serial}"
    return f"serial {facts.serial}, not {target.serial}"


def check_keys(keys: Sequence[Key], target_keys: Sequence[Key], source: CopyEnd) -> tuple[Precondition, ...]:
    """Whether each key's attributes allow the copy, and whether its identity is free on the target."""
    names_in_use = {key.identity for key in target_keys}
    failures = []
    for key in keys:
        if key.identity in names_in_use:
            why = "the target already has an object with this class, id and label"
            failures.append(replace(_not_copyable(key, why), what=f"{key.identity} does not exist on the target"))
        if key.identity.object_class not in SECRET:
            continue
        if "extractable" not in key.attributes:
            why = "it is not extractable"
            fix = _CREATE_NEW
        elif "wrap_with_trusted" in key.attributes:
            why = "only a trusted key may wrap it, and a copy is wrapped with a temporary key"
            fix = "wrap it with a key that an admin has marked as trusted: " + source.command(
                "key wrap", Blank("KEY"), options={"--by": Blank("TRUSTED_KEY"), "--out": Blank("FILE")}
            )
        else:
            continue
        failures.append(_not_copyable(key, why, fix))
    return tuple(failures)


def _not_copyable(key: Key, why: str, fix: str = "") -> Precondition:
    return Precondition(
        what=f"{key.identity} can be copied",
        problem=f"cannot copy {key.identity}",
        holds=False,
        why=why,
        fix=fix,
        group=f"cannot copy: {why}",
        key_label=str(key.identity),
    )


def check_mechanisms(chosen: Sequence[Key], end: CopyEnd, facts: TokenFacts, use: str) -> Iterator[Precondition]:
    """Whether a token lists the mechanisms that move a secret; `use` is `wrap` or `unwrap`."""
    if not any(key.identity.object_class in SECRET for key in chosen):
        return
    missing = []
    if not any(facts.offers(name) for name in KEY_WRAPS):
        missing.append("AES key wrap with padding (RFC 5649)")
    if not facts.offers("RSA_PKCS_OAEP"):
        missing.append("RSA-OAEP")
    if missing:
        yield Precondition(
            what=f"{end.replica.name} can {use} keys",
            problem=f"{end.replica.name} cannot {use} keys",
            holds=False,
            why=f"it does not support {' or '.join(missing)}",
            fix="create a new key on the target; see also: "
            + Command("token show", cluster=None, options={"--on": end.replica.name}),
        )


def check_token_takes(chosen: Sequence[Key], target: CopyEnd, facts: TokenFacts) -> Iterator[Precondition]:
    """Whether the target lists any mechanism for the type of each key on a curve."""
    for key in chosen:
        words = _MECHANISM_WORDS.get(key.key_type, ())
        if words and not any(word in mechanism.name for mechanism in facts.mechanisms for word in words):
            why = f"{target.replica.name} does not support {key.algorithm} keys"
            yield _not_copyable(key, why, "choose another target")


def public_keys_of(chosen: Sequence[Key], keys: Sequence[Key]) -> tuple[Key, ...]:
    """The public keys of the chosen private keys that are not chosen themselves."""
    identities = {key.identity for key in chosen}
    public_keys = (public for group in group_pairs(keys) if group.key.identity in identities for public in group.public)
    return tuple(key for key in dict.fromkeys(public_keys) if key.identity not in identities)


def check_copyable(chosen: Sequence[Key], keys: Sequence[Key], source: CopyEnd) -> Iterator[Precondition]:
    """Whether hsmctl copies objects of their kinds, and whether their names are unique, as those of the copies are."""
    identity_counts = Counter(key.identity for key in keys)
    uri = exact_uris(keys)
    for key in chosen:
        if key.key_type not in _TYPES and key.identity.object_class is not ObjectClass.CERTIFICATE:
            why = f"hsmctl does not copy objects of the type {key.key_type or key.identity.object_class}"
            yield _not_copyable(key, why, "use the vendor's own tool")
        elif identity_counts[key.identity] > 1:
            why = "another object has the same class, id and label"
            fix = source.command("key rename", uri(key), Blank("NEW"))
            yield _not_copyable(key, why, fix)


def check_cloudhsm_takes(chosen: Sequence[Key], target: CloudHsm | None) -> Iterator[Precondition]:
    """Whether a target that is CloudHSM can hold such objects."""
    for key in chosen:
        if target and (key.key_type in _TYPES or key.identity.object_class is ObjectClass.CERTIFICATE):
            limit = target.storing(copy_template(key, to_cloudhsm=True), key.bits, key.curve)
            if limit:
                yield _not_copyable(key, limit.why, limit.fix)


def copy_template(original: Key, *, to_cloudhsm: bool = False) -> dict[str, bool | int | bytes]:
    """The attributes of the copy: exactly the uses and restrictions of the original; never CKA_TRUSTED."""
    identity = original.identity
    if identity.object_class is ObjectClass.CERTIFICATE:
        return {"class": 1, "certificate_type": 0, "label": identity.label, "id": identity.key_id}
    uses = {use: use in original.attributes for use in POSSIBLE_USES[identity.object_class]}
    restrictions = restrictions_of(original)
    protections: dict[str, bool | int | bytes] = {}
    if identity.object_class in SECRET:
        # Without these attributes in the template, the token would choose their values.
        protections = {"sensitive": True, "extractable": "extractable" in original.attributes}
    kind = {"class": CLASS_NUMBERS[identity.object_class], "key_type": _TYPES[original.key_type]}
    # CloudHSM has no keys that can be read without a login. It copies no objects, and refuses CKA_COPYABLE.
    protections["private"] = to_cloudhsm or identity.object_class in SECRET or "private" in original.attributes
    if to_cloudhsm:
        restrictions.pop("copyable", None)
        # Other tokens report uses that the type cannot have, such as decrypt for an EC key.
        uses = {
            use: allowed and use in possible_uses(original.key_type, identity.object_class)
            for use, allowed in uses.items()
        }
    return {**kind, "label": identity.label, "id": identity.key_id, **uses, **restrictions, **protections}


def only_related(inventory: Inventory, original: Key) -> Inventory:
    """The key, and the public keys that can verify its signature."""
    namesakes = [key for key in inventory.keys if key.identity == original.identity]
    return replace(inventory, keys=(*namesakes, *public_keys_of(namesakes, inventory.keys)), total=None)


def proof_in(reading: Reading, original: Key) -> Proof:
    """The proof of the key on one token."""
    keys: Sequence[Key] = ()
    if isinstance(reading.outcome, Ok):
        keys = reading.outcome.value.keys
    proofs = (key.proof for key in keys if key.identity == original.identity)
    return next(proofs, None) or Proof(ProofKind.NONE, reason="the key was not listed")


def same_fingerprint(key: Key, other: Key) -> bool | None:
    """Whether two objects have the same fingerprint; None if their fingerprints cannot be compared."""
    if key.material is None or other.material is None:
        return None
    if (key.material.kind, key.material.by) != (other.material.kind, other.material.by):
        return None
    return key.material.digest == other.material.digest
