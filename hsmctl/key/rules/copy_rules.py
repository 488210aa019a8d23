"""Decides whether keys may be copied from one token to another, and builds the plan steps of `key copy`.

The two tokens are the *ends* of the copy. Except for `check_direction`, the `check_*` functions return only failures.

Copy and original are compared by their fingerprints (`material`), or by their *proofs*: the results of using each key
on the same random challenge.
"""

import json
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import combinations

from hsmctl.agent.key_constraints import CONSTRAINTS
from hsmctl.base.command import SAME_CLUSTER, Blank, Command, OptionValue
from hsmctl.base.evidence import Ok
from hsmctl.base.settings.hints import set_token
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.change.rules.precondition import CheckMarks
from hsmctl.key.rules.change_steps import TokenInputs
from hsmctl.key.rules.labels import unrelated_holders
from hsmctl.key.rules.renewal import name_for_renewal, renewal_command
from hsmctl.key.rules.rights import lost_restrictions, restrictions_of
from hsmctl.token.rules.cloudhsm import CloudHsmToken
from hsmctl.token.rules.key import CLASS_NUMBERS, KEY_TYPES, Constraints, Key, ObjectClass, Proof, ProofKind
from hsmctl.token.rules.key_data import Template
from hsmctl.token.rules.key_pairs import group_pairs
from hsmctl.token.rules.key_purpose import POSSIBLE_USES, possible_uses
from hsmctl.token.rules.mechanism import KEY_WRAPS, TokenFacts
from hsmctl.token.rules.pkcs11_uri import exact_uris
from hsmctl.token.rules.replica import Inventory, Reading, Replica
from hsmctl.token.rules.stored_certificate import certified_fingerprint
from hsmctl.token.rules.transport_name import is_software
from hsmctl.token.rules.whole_key import whole_key_of

_KEY_TYPE_NUMBERS = {name: number for number, name in KEY_TYPES.items()}
_CREATE_NEW_HINT = "create a new key on the target: " + Command(
    "key generate", Blank("TYPE"), cluster=None, options={"--label": Blank("NAME"), "--on": Blank("TARGET")}
)
_MECHANISM_WORDS = {
    "EC": ("ECDSA", "ECDH", "EC_KEY_PAIR_GEN"),
    "EDWARDS": ("EDDSA", "EDWARDS"),
    "MONTGOMERY": ("MONTGOMERY", "EDWARDS"),
    "ML-DSA": ("ML_DSA",),
}
"""A token that supports a key type has a mechanism with one of these words in its name."""
_NOT_IN_CLOUDHSM = ("allowed_mechanisms", "always_authenticate")
SECRET = (ObjectClass.PRIVATE, ObjectClass.SECRET)
"""Classes with a secret value."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CopyEnd:
    """The source or target of a copy."""

    replica: Replica
    """The HSM or token on which the session is opened."""
    serial: str = ""
    """The serial number set in the context."""
    cluster_id: str | None = None
    """The cluster that the end was chosen from, or that the token's entry in the context names; None for neither."""

    def command(self, verb: str, *arguments: str, options: Mapping[str, OptionValue] | None = None) -> Command:
        """Return a suggested command that runs on this end, as its user.

        The end is named with --on, because the cluster of a copy's plan is always the target.
        """
        end_options: dict[str, OptionValue] = {"--on": self.replica.name}
        if self.cluster_id and self.replica.user:
            end_options["--crypto-user"] = self.replica.user
        return Command(verb, *arguments, cluster=None, options={**(options or {}), **end_options})


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenContent:
    """A token's description and keys when the copy was planned."""

    facts: TokenFacts
    keys: tuple[Key, ...]
    storage_off: tuple[str, str] | None = None
    """The cause and its fix, if the library has certificate storage off and shows no certificate."""


def with_serials(step: Step, plan: Plan) -> Step:
    """Upgrade a step that an earlier version planned, so that it checks the tokens' serial numbers.

    The numbers are parsed from the text of the plan's first precondition, which `check_direction` wrote.
    """
    shown_serials = []
    if plan.preconditions:
        shown_serials = re.findall(r", serial ([^)]*)\)", plan.preconditions[0].what)
    serials = {}
    if len(shown_serials) == 2:
        for end, serial in zip(("from", "to"), shown_serials, strict=True):
            # A serial number of only zeros and blanks is none, and a cluster is identified by its id instead.
            if serial.strip("0 ") and not TokenInputs.at(step.inputs, end).cluster:
                serials[f"{end}_token"] = serial
    return replace(step, inputs={**serials, **step.inputs})


def check_direction(
    source: CopyEnd, target: CopyEnd, source_content: TokenContent, target_content: TokenContent
) -> tuple[Precondition, ...]:
    """Return the three preconditions about the two tokens.

    The context must identify the target, so that keys do not reach another token by mistake.
    """
    target_facts = target_content.facts
    to_software = is_software(target_facts) or target_facts.is_lab
    from_hsm = not (is_software(source_content.facts) or source_content.facts.is_lab)
    target_is_identified = target.cluster_id is not None or (target.serial and target.serial == target_facts.serial)
    same_token = (source_content.facts.serial, source.replica.cluster_id) == (
        target_facts.serial,
        target.replica.cluster_id,
    )
    if not target_facts.serial.strip("0 ") and not target.replica.cluster_id:  # NSS and TPMs have no serial number
        same_token = same_token and source.replica.address == target.replica.address
    target_kind = "a lab" if target_facts.is_lab else "a software token"
    return (
        Precondition(
            what=f"from {_description(source, source_content.facts)} to {_description(target, target_facts)}",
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
            holds=bool(target_is_identified),
            why=_identified_by(target, target_facts),
            fix="if this is the right token, save its serial number: "
            + set_token(target.replica.name, serial=target_facts.serial),
        ),
    )


def _description(end: CopyEnd, facts: TokenFacts) -> str:
    """Return a token's name with all details that identify it. `with_serials` parses this text."""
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


def check_keys(
    keys: Sequence[Key], target_keys: Sequence[Key], source: CopyEnd, target: CopyEnd
) -> tuple[Precondition, ...]:
    """Return failures for keys whose attributes forbid a copy, or whose class, id and label the target has."""
    names_in_use = {key.identity for key in target_keys}
    failures = []
    for key in keys:
        if key.identity in names_in_use:
            why = "the target already has an object with this class, id and label"
            what = f"{key.identity} does not exist on the target"
            fix = renewal_on_target(key, target_keys, target)
            failures.append(
                replace(_not_copyable(key, why, fix), what=what, inputs=CheckMarks(name_taken=True).stored())
            )
        if key.identity.object_class not in SECRET:
            continue
        if "extractable" not in key.attributes:
            why = "it is not extractable"
            fix = _CREATE_NEW_HINT
            if source.cluster_id and target.cluster_id:
                replicate = Command("key copy", cluster=None, options={"--replicate": True}, repeats=True)
                fix = "if one cluster was restored from a backup of the other: " + replicate + "; otherwise " + fix
        elif "wrap_with_trusted" in key.attributes:
            why = "only a trusted key may wrap it, and a copy is wrapped with a temporary key"
            fix = "wrap it with a key that an admin has marked as trusted: " + source.command(
                "key wrap", Blank("KEY"), options={"--by": Blank("TRUSTED_KEY"), "--out": Blank("FILE")}
            )
        else:
            continue
        failures.append(_not_copyable(key, why, fix))
    return tuple(failures)


def renewal_on_target(certificate: Key, target_keys: Sequence[Key], target: CopyEnd) -> str:
    """Return how a renewed certificate reaches a target that has its key and an earlier one; otherwise empty."""
    certified = certified_fingerprint(certificate)
    if not certified or any(stored.der == certificate.der for stored in target_keys):
        return ""
    for stored in target_keys:
        if certified_fingerprint(stored) == certified and not whole_key_of(stored, target_keys).key.is_certificate:
            renewal = renewal_command(name_for_renewal(stored), options={"--chain": True})
            command = target.command(renewal.verb, *renewal.arguments, options=renewal.options)
            return f"to renew the certificate on {target.replica.name}, give it the new one's file: " + command
    return ""


def check_storage(selected: Sequence[Key], target: TokenContent) -> Iterator[Precondition]:
    """Yield a failure if certificates are to be copied through a library that has certificate storage off."""
    if target.storage_off:
        yield from (_not_copyable(key, *target.storage_off) for key in selected if key.is_certificate)


def rename_advice(new: Sequence[Key], holders: Sequence[Key], end: CopyEnd) -> str:
    """Return how to free the first label of `new` that an unrelated object of this end has; empty if none has."""
    for holder, public, _ in group_pairs(unrelated_holders(new, holders)):
        rename = end.command("key rename", exact_uris(holders)(holder), Blank("OLD"), options={"--pair": bool(public)})
        return "use --allow-duplicate, or first rename that key: " + rename
    return ""


def _not_copyable(key: Key, why: str, fix: str = "") -> Precondition:
    return Precondition(
        what=f"{key.identity} can be copied",
        problem=f"cannot copy {key.title}",
        holds=False,
        why=why,
        fix=fix,
        group=f"cannot copy: {why}",
        key_label=str(key.identity),
    )


def check_mechanisms(selected: Sequence[Key], end: CopyEnd, facts: TokenFacts, use: str) -> Iterator[Precondition]:
    """Yield a failure if a token lacks the mechanisms that move a secret; `use` is `wrap` or `unwrap`."""
    if not any(key.identity.object_class in SECRET for key in selected):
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


def check_token_takes(selected: Sequence[Key], target: CopyEnd, facts: TokenFacts) -> Iterator[Precondition]:
    """Yield a failure for each curve or ML-DSA key for whose type the target lists no mechanism."""
    for key in selected:
        words = _MECHANISM_WORDS.get(key.key_type, ())
        if words and not any(word in mechanism.name for mechanism in facts.mechanisms for word in words):
            why = f"{target.replica.name} does not support {key.algorithm} keys"
            yield _not_copyable(key, why, "choose another target")


def public_keys_of(selected: Sequence[Key], keys: Sequence[Key]) -> tuple[Key, ...]:
    """Return the public keys in `keys` that belong to `selected` private keys and are not selected themselves."""
    selected_set = set(selected)
    public_keys = (public for group in group_pairs(keys) if group.key in selected_set for public in group.public)
    return tuple(key for key in dict.fromkeys(public_keys) if key not in selected_set)


def check_copyable(selected: Sequence[Key], keys: Sequence[Key], source: CopyEnd) -> Iterator[Precondition]:
    """Yield a failure for each object whose type hsmctl does not copy, or that could be taken for another.

    Args:
        keys: All objects that were found on the source.
    """
    identity_counts = Counter(key.identity for key in selected)
    equal_counts = Counter((key.identity, key.material) for key in keys)
    uri = exact_uris(keys)
    for key in selected:
        if key.key_type not in _KEY_TYPE_NUMBERS and key.identity.object_class is not ObjectClass.CERTIFICATE:
            why = f"hsmctl does not copy objects of the type {key.key_type or key.identity.object_class}"
            yield _not_copyable(key, why, "use the vendor's own tool")
        elif identity_counts[key.identity] > 1 or equal_counts[key.identity, key.material] > 1:
            why = "another object has the same class, id and label"
            fix = source.command("key rename", key.reference or uri(key), Blank("NEW"))
            yield _not_copyable(key, why, fix)


def check_cloudhsm_takes(selected: Sequence[Key], target: CloudHsmToken | None) -> Iterator[Precondition]:
    """Yield a failure for each object that CloudHSM cannot store; `target` is None for other tokens."""
    for key in selected:
        if target and (key.key_type in _KEY_TYPE_NUMBERS or key.identity.object_class is ObjectClass.CERTIFICATE):
            limit = target.import_limit(copy_template(key, to_cloudhsm=True), key.bits, key.curve)
            if limit:
                yield _not_copyable(key, limit.why, limit.fix)


@dataclass(frozen=True, kw_only=True)
class CopyRestrictions(Inputs):
    """The inputs of a copy step that say how restricted the copy must be."""

    constraints: str | None = None
    """The `Constraints` that it gets, in JSON."""
    allow_break: str | None = None
    """The operator's reason for a copy without the restrictions that the target cannot hold."""

    @property
    def wanted(self) -> Constraints:
        """The constraints that the copy gets."""
        return dict(json.loads(self.constraints or "{}"))


def possible_constraints(
    original: Key, constraints: Constraints, *, to_cloudhsm: bool
) -> tuple[Constraints, list[Precondition]]:
    """Return the constraints that a copy can get, and the refusals for the restrictions that it is known to lack."""
    refusals = []
    if unread := [name for name, value in constraints.items() if not value]:
        refusals.append(lost_restrictions(original, unread, "it cannot be read", "use the vendor's own tool"))
    lost = [name for name in (*constraints, *restrictions_of(original)) if to_cloudhsm and name in _NOT_IN_CLOUDHSM]
    if lost:
        refusals.append(lost_restrictions(original, lost, "CloudHSM has no such attribute", "create a new key there"))
    return {name: value for name, value in constraints.items() if name not in (*unread, *lost)}, refusals


def weaker_templates(template: Template, original: Key) -> Iterator[Template]:
    """Yield a copy's template without one of its restrictions, then without two, and so on."""
    names = [name for name in (*CONSTRAINTS, *restrictions_of(original)) if name in template]
    for count in range(1, len(names) + 1):
        for left_out in combinations(names, count):
            yield {name: value for name, value in template.items() if name not in left_out}


def copy_template(original: Key, *, to_cloudhsm: bool = False) -> dict[str, bool | int | bytes]:
    """Return the template of a copy: exactly the uses and restrictions of the original, but never CKA_TRUSTED."""
    identity = original.identity
    if identity.object_class is ObjectClass.CERTIFICATE:
        return {"class": 1, "certificate_type": 0, "label": identity.label, "id": identity.key_id}
    uses = {use: use in original.attributes for use in POSSIBLE_USES[identity.object_class]}
    restrictions = restrictions_of(original)
    protections: dict[str, bool | int | bytes] = {}
    if identity.object_class in SECRET:
        # Without these attributes in the template, the token would choose their values.
        protections = {"sensitive": True, "extractable": "extractable" in original.attributes}
    kind = {"class": CLASS_NUMBERS[identity.object_class], "key_type": _KEY_TYPE_NUMBERS[original.key_type]}
    # CloudHSM has no keys that can be read without a login. It copies no objects, and refuses CKA_COPYABLE.
    protections["private"] = to_cloudhsm or identity.object_class in SECRET or "private" in original.attributes
    if to_cloudhsm:
        for name in ("copyable", *_NOT_IN_CLOUDHSM):
            restrictions.pop(name, None)
        # Other tokens report uses that the type cannot have, such as decrypt for an EC key.
        uses = {
            use: allowed and use in possible_uses(original.key_type, identity.object_class)
            for use, allowed in uses.items()
        }
    return {**kind, "label": identity.label, "id": identity.key_id, **uses, **restrictions, **protections}


def only_related(inventory: Inventory, original: Key) -> Inventory:
    """Reduce an inventory to the key, and the public keys that can verify its signature."""
    namesakes = [key for key in inventory.keys if key.identity == original.identity]
    return replace(inventory, keys=(*namesakes, *public_keys_of(namesakes, inventory.keys)), total=None)


def proof_in(reading: Reading, original: Key) -> Proof:
    """Return the key's answer to the challenge, from the listing of one token."""
    keys: Sequence[Key] = ()
    if isinstance(reading.outcome, Ok):
        keys = reading.outcome.value.keys
    proofs = (key.proof for key in keys if key.identity == original.identity)
    return next(proofs, None) or Proof(ProofKind.NONE, reason="the key was not listed")


def same_fingerprint(key: Key, other: Key) -> bool | None:
    """Return whether two objects have the same fingerprint; None if their fingerprints cannot be compared."""
    if key.material is None or other.material is None:
        return None
    # `by` is the vendor of a check value; vendors compute those differently.
    if (key.material.kind, key.material.by) != (other.material.kind, other.material.by):
        return None
    return key.material.digest == other.material.digest
