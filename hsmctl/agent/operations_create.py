"""Operations that create objects, and return them as they are listed: generate, create from values, unwrap, derive."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, TypeVar

from hsmctl.agent.ckr import Refused
from hsmctl.agent.inventory import Module, ModuleSession, TokenOperation
from hsmctl.agent.object_reader import CKK_CLOUDHSM_ML_DSA
from hsmctl.agent.operations_mechanism import mechanism_named, offers, prepare_mechanism
from hsmctl.agent.operations_token import (
    CERTIFICATE,
    CLOUDHSM_PARAMETER_SET,
    ML_DSA,
    MONTGOMERY,
    PARAMETER_SET,
    Template,
    bytes_argument,
    find_one,
    open_session,
    packed,
    template,
)

if TYPE_CHECKING:
    import pkcs11

T = TypeVar("T")
CURVES: Mapping[str, bytes] = {
    "P-256": bytes.fromhex("06082a8648ce3d030107"),
    "P-224": bytes.fromhex("06052b81040021"),
    "P-384": bytes.fromhex("06052b81040022"),
    "P-521": bytes.fromhex("06052b81040023"),
    "secp256k1": bytes.fromhex("06052b8104000a"),
}
"""CKA_EC_PARAMS, DER, by the curves' usual names."""
ED25519 = bytes.fromhex("130c656477617264733235353139")
"""The curve's name as a PrintableString, which SoftHSM and PKCS#11 3.0 accept."""
_ED25519_OID = bytes.fromhex("06032b6570")
"""The curve's object identifier (RFC 8410): the only form that openCryptoki accepts; PKCS#11 3.0 allows it too."""
_X25519 = bytes.fromhex("06032b656e")
"""The curve's object identifier (RFC 8410), which SoftHSM and PKCS#11 3.0 accept."""
_OCTETS = b"\x04\x20"
"""The DER prefix of an OCTET STRING of 32 bytes."""
_ML_DSA = {"ML-DSA-44": 1, "ML-DSA-65": 2, "ML-DSA-87": 3}
_TPM_USES = ("sign", "verify", "encrypt", "decrypt")
_CIPHERS = (0x00, 0x15, 0x1F)
"""CKK_RSA, CKK_DES3 and CKK_AES: the key types that encrypt and wrap."""


def generate(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Generate token objects that are private and sensitive; return them as the token lists them.

    `attributes` can set attributes of the `secret` key, or of each half of a pair; uses that it does not allow are off.

    Raises:
        Refused: The arguments describe no valid key, or the token cannot generate it.
    """
    with open_session(module, session) as token:
        generate_objects = _generate_on_tpm if module.manufacturer().startswith("tpm2-software") else _generate_objects
        return _list_objects(module, session, *generate_objects(token, args))


def create(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Create a token object with the values of `template`, and return it as the token lists it.

    Raises:
        Refused: The template is invalid, or the token does not accept this value in the clear.
    """
    wanted = {**template(args.get("template") or {}), **template({"token": True})}
    if (args.get("template") or {}).get("class") == CERTIFICATE:
        return {"keys": module.reader(session).page([module.direct.create_certificate(session.handle, packed(wanted))])}
    with open_session(module, session) as token:
        absent = absent_uses(token, (args.get("template") or {}).get("key_type"))
        wanted = {name: value for name, value in wanted.items() if value or name not in absent}
        return _list_objects(module, session, create_in_any_form(wanted, token.create_object))


def unwrap(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Unwrap the key in `data` with the key that `by` identifies.

    Raises:
        Refused: The token cannot unwrap it.
    """
    from pkcs11 import KeyType, ObjectClass

    data = bytes_argument(args, "data")
    wanted = template(args.get("template") or {})
    with open_session(module, session) as token:
        by = find_one(token, module.reader(session), args.get("by") or {})
        if not hasattr(by, "unwrap_key"):
            raise Refused("CKR_KEY_FUNCTION_NOT_PERMITTED", "the key has no permission to unwrap")
        how = prepare_mechanism(args.get("mechanism") or {})
        kind = ObjectClass(_number(args, "class")), KeyType(_number(args, "key_type"))
        wanted = {**_without_impossible_uses(kind[0]), **wanted, **absent_uses(token, kind[1])}
        made = by.unwrap_key(*kind, data, store=True, capabilities=0, template=wanted, **how.arguments)
        return _list_objects(module, session, made)


def derive(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Derive a secret key from the key that `by` identifies; with `value`, return its bytes and store nothing.

    Raises:
        Refused: The token cannot derive it.
    """
    from pkcs11 import Attribute, KeyType

    bare = bool(args.get("value"))
    wanted = template(args.get("template") or {})
    if bare:
        wanted |= template({"sensitive": False, "extractable": True})
    with open_session(module, session) as token:
        by = find_one(token, module.reader(session), args.get("by") or {})
        if not hasattr(by, "derive_key"):
            raise Refused("CKR_KEY_FUNCTION_NOT_PERMITTED", "the key has no permission to derive")
        how = prepare_mechanism(args.get("mechanism") or {})
        kind = KeyType(_number(args, "key_type")), _number(args, "bits")
        wanted = {**derived_defaults(token, kind[0]), **wanted}
        made = by.derive_key(*kind, store=not bare, capabilities=0, template=wanted, **how.arguments)
        if bare:
            return {"data": made[Attribute.VALUE].hex()}
        return _list_objects(module, session, made)


CREATING: Mapping[str, TokenOperation] = {"generate": generate, "create": create, "unwrap": unwrap, "derive": derive}
"""Operations that may create a token object."""


def create_in_any_form(wanted: Template, make: Callable[[Template], T]) -> T:
    """Create an object from a template. Curve 25519 keys are tried in each form that tokens use.

    A refused template has created nothing, so the next attempt cannot create a second key.

    Raises:
        PKCS11Error: The token refuses every form.
    """
    from pkcs11 import PKCS11Error

    *others, last = _forms(wanted)
    for form in others:
        with suppress(PKCS11Error):
            return make(form)
    return make(last)


def _forms(wanted: Template) -> list[Template]:
    """Offer the template as it is, with the curve's identifier for its name, and with a bare point (PKCS#11 3.0)."""
    from pkcs11 import Attribute

    named = wanted.get(Attribute.EC_PARAMS)
    point = wanted.get(Attribute.EC_POINT, b"")
    forms = [wanted]
    if named == ED25519:
        forms.append({**wanted, Attribute.EC_PARAMS: _ED25519_OID})
    if named in (ED25519, _X25519) and point.startswith(_OCTETS):
        forms.append({**forms[-1], Attribute.EC_POINT: point[len(_OCTETS) :]})
    return forms


def absent_uses(session: pkcs11.Session, key_type: int | None) -> Template:
    """Remove the uses that CloudHSM does not have for a key type: it refuses them even if they are false."""
    from pkcs11 import Attribute
    from pkcs11.constants import DEFAULT

    if key_type in _CIPHERS or not offers(session, "CLOUDHSM_AES_GCM"):
        return {}
    return dict.fromkeys((Attribute.ENCRYPT, Attribute.DECRYPT, Attribute.WRAP, Attribute.UNWRAP), DEFAULT)


def derived_defaults(session: pkcs11.Session, key_type: int) -> Template:
    """Remove the `absent_uses` from a derived key, and CKA_SENSITIVE, which CloudHSM sets itself."""
    from pkcs11 import Attribute
    from pkcs11.constants import DEFAULT

    own = {Attribute.SENSITIVE: DEFAULT} if offers(session, "CLOUDHSM_AES_GCM") else {}
    return {**absent_uses(session, key_type), **own}


def _without_impossible_uses(object_class: int) -> Template:
    """Remove the uses that a private key cannot have, which python-pkcs11 puts into every template."""
    from pkcs11 import Attribute, ObjectClass
    from pkcs11.constants import DEFAULT

    if object_class != ObjectClass.PRIVATE_KEY:
        return {}
    return dict.fromkeys((Attribute.ENCRYPT, Attribute.VERIFY, Attribute.WRAP), DEFAULT)


def _list_objects(module: Module, session: ModuleSession, *made: Any) -> dict[str, object]:  # noqa: ANN401 - python-pkcs11's objects
    reader = module.reader(session)
    return {"keys": [reader.read(item.handle) for item in made]}


def _number(args: Mapping[str, Any], name: str) -> int:
    value = args.get(name)
    if not isinstance(value, int):
        raise Refused("CKR_ARGUMENTS_BAD", f"{name} must be a number")
    return value


def _generate_objects(session: pkcs11.Session, args: Mapping[str, Any]) -> tuple[Any, ...]:
    """Generate a key or a key pair."""
    from pkcs11 import Attribute, KeyType

    kind = args.get("kind")
    size = str(args.get("size"))
    public, secret = _templates(args)
    told: dict[str, Any] = {} if args.get("attributes") is None else {"capabilities": 0}
    pair: dict[str, Any] = {"public_template": public, "private_template": secret, "store": True, **told}
    if kind == "aes" and size.isdecimal():
        return (session.generate_key(KeyType.AES, int(size), template=secret, store=True, **told),)
    if kind == "generic" and size.isdecimal():
        told = told or {"capabilities": 0}
        secret = {**secret, **absent_uses(session, KeyType.GENERIC_SECRET)}
        return (session.generate_key(KeyType.GENERIC_SECRET, int(size), template=secret, store=True, **told),)
    if kind == "rsa" and size.isdecimal():
        return session.generate_keypair(KeyType.RSA, int(size), **pair)
    if kind == "ec" and size in CURVES:
        return _generate_on_curve(session, KeyType.EC, {Attribute.EC_PARAMS: CURVES[size]}, pair)
    if kind == "ed25519":
        return generate_ed25519(session, pair)
    if kind == "x25519":
        return _generate_x25519(session, pair)
    if kind == "ml-dsa" and size in _ML_DSA:
        return _generate_ml_dsa(session, _ML_DSA[size], pair)
    raise Refused("CKR_ARGUMENTS_BAD", f"unknown key kind {kind} or size {size}")


def _generate_on_tpm(session: pkcs11.Session, args: Mapping[str, Any]) -> tuple[Any, ...]:
    """Generate a pair, then set its uses: tpm2-pkcs11 ties CKA_ENCRYPT to CKA_SIGN, and CKA_VERIFY to CKA_DECRYPT."""
    asked = args.get("attributes") or {}
    if args.get("kind") not in ("rsa", "ec"):
        return _generate_objects(session, args)
    public = asked.get("public") or {"verify": True}
    private = asked.get("private") or {"sign": True}
    sign = bool(private.get("sign"))
    decrypt = bool(private.get("decrypt")) or (sign and args["kind"] == "rsa")  # it signs by decrypting
    tied = {"public": {**public, "encrypt": sign, "verify": decrypt}, "private": {**private, "decrypt": decrypt}}
    made = _generate_objects(session, {**args, "attributes": tied})
    for half, wanted in ((made[0], public), (made[1], private)):
        for attribute, value in template({use: bool(wanted.get(use)) for use in _TPM_USES}).items():
            half[attribute] = value
    return made


def generate_ed25519(session: pkcs11.Session, pair: Mapping[str, Any]) -> tuple[Any, ...]:
    """Generate an Ed25519 pair: of the Edwards type, or on CloudHSM as an EC key on this curve."""
    from pkcs11 import Attribute, KeyType

    if offers(session, "CLOUDHSM_EDDSA") and not offers(session, "EC_EDWARDS_KEY_PAIR_GEN"):
        return _generate_on_curve(session, KeyType.EC, {Attribute.EC_PARAMS: _ED25519_OID}, pair)
    domain: Template = {Attribute.EC_PARAMS: ED25519}
    return create_in_any_form(domain, lambda named: _generate_on_curve(session, KeyType.EC_EDWARDS, named, pair))


def _generate_ml_dsa(session: pkcs11.Session, parameter_set: int, pair: Mapping[str, Any]) -> tuple[Any, ...]:
    """Generate an ML-DSA pair as PKCS#11 3.2 does, or with CloudHSM's own mechanism and attribute."""
    from pkcs11 import Attribute, KeyType, MechanismFlag
    from pkcs11.constants import DEFAULT

    told = dict(pair)
    if offers(session, "CLOUDHSM_ML_DSA_KEY_PAIR_GEN") and not offers(session, "ML_DSA_KEY_PAIR_GEN"):
        absent = {**absent_uses(session, CKK_CLOUDHSM_ML_DSA), Attribute.DERIVE: DEFAULT}
        for half in ("public_template", "private_template"):
            told[half] = {**pair[half], **absent, CLOUDHSM_PARAMETER_SET: parameter_set}
        told |= {"capabilities": 0, "mechanism": mechanism_named("CLOUDHSM_ML_DSA_KEY_PAIR_GEN")}
        return session.generate_keypair(KeyType(CKK_CLOUDHSM_ML_DSA), **told)
    told["public_template"] = {**pair["public_template"], PARAMETER_SET: parameter_set}
    told.setdefault("capabilities", MechanismFlag.SIGN | MechanismFlag.VERIFY)
    return session.generate_keypair(KeyType(ML_DSA), mechanism=mechanism_named("ML_DSA_KEY_PAIR_GEN"), **told)


def _generate_x25519(session: pkcs11.Session, pair: Mapping[str, Any]) -> tuple[Any, ...]:
    """Generate an X25519 pair: of the Montgomery type (PKCS#11 3.0), or of the Edwards type, as SoftHSM does."""
    from pkcs11 import Attribute, KeyType, MechanismFlag

    standard = mechanism_named("EC_MONTGOMERY_KEY_PAIR_GEN")
    offered = offers(session, standard.name)
    key_type = KeyType(MONTGOMERY) if offered else KeyType.EC_EDWARDS
    how = standard if offered else mechanism_named("EC_EDWARDS_KEY_PAIR_GEN")
    told = {"capabilities": MechanismFlag.DERIVE, **pair, "mechanism": how}
    return _generate_on_curve(session, key_type, {Attribute.EC_PARAMS: _X25519}, told)


def _generate_on_curve(
    session: pkcs11.Session, key_type: pkcs11.KeyType, domain: Template, pair: Mapping[str, Any]
) -> tuple[Any, ...]:
    """Generate a pair with these domain parameters."""
    parameters = session.create_domain_parameters(key_type, domain, local=True)
    return parameters.generate_keypair(**pair)


def _templates(args: Mapping[str, Any]) -> tuple[Template, Template]:
    """Return the templates of the public object, and of the private or secret one."""
    from pkcs11 import Attribute

    label = bytes_argument(args, "label")
    key_id = bytes_argument(args, "id")
    extractable = args.get("extractable")
    if not isinstance(extractable, bool):
        raise Refused("CKR_ARGUMENTS_BAD", "extractable must be true or false")
    public: Template = {Attribute.LABEL: label, Attribute.ID: key_id, Attribute.PRIVATE: True}
    secret: Template = {**public, Attribute.SENSITIVE: True, Attribute.EXTRACTABLE: extractable}
    if "public_label" in args:
        public[Attribute.LABEL] = bytes_argument(args, "public_label")
    told = args.get("attributes") or {}
    if told and told.get("secret") is None:
        return {**public, **template(told.get("public") or {})}, {**secret, **template(told.get("private") or {})}
    return public, {**secret, **template(told.get("secret") or {})}
