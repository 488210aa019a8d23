"""The token agent's operations that create objects: generate, create from values, unwrap and derive.

Each operation gets the library (`module`), a logged-in session and the JSON arguments of a request, and replies with
`{"keys": [...]}`, the new objects as in a listing.

In the arguments, bytes are in hex, and `by` identifies a key by class, id, label and fingerprint. Attributes have
lower-case names, as in `{"sign": true}`; the function `template` converts them to a `Template` for python-pkcs11.

The helpers adapt templates to the differences between CloudHSM, SoftHSM, openCryptoki and TPMs. A *use* is a usage
attribute such as CKA_SIGN. python-pkcs11 turns on uses of its own choice unless it gets `capabilities=0`, and its
`DEFAULT` as a value removes an attribute from a template. `offers` tells whether the token has a mechanism.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, TypeVar

from hsmctl.agent.ckr import Refused
from hsmctl.agent.curves import EC_CURVES, ED25519, X25519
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
    pack_template,
    template,
)

if TYPE_CHECKING:
    import pkcs11

T = TypeVar("T")
_OCTETS = b"\x04\x20"
"""The DER prefix of an OCTET STRING of 32 bytes."""
_ML_DSA = {"ML-DSA-44": 1, "ML-DSA-65": 2, "ML-DSA-87": 3}
"""The value of CKA_PARAMETER_SET for each size of an ML-DSA key."""
_TPM_USES = ("sign", "verify", "encrypt", "decrypt")
_CIPHERS = (0x00, 0x15, 0x1F)
"""CKK_RSA, CKK_DES3 and CKK_AES: the key types that encrypt and wrap."""


def generate(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Generate a key or key pair on the token, private and sensitive, and return the objects as listed.

    Raises Refused if the arguments describe no valid key, or the token cannot generate it.

    Args:
        args: Has `kind`, `size`, `label`, `id` and `extractable`. The optional `attributes` has further attributes
            under `secret`, or under `public` and `private`; uses that it does not allow are then off.
    """
    with open_session(module, session) as token:
        generate_objects = _generate_on_tpm if module.manufacturer().startswith("tpm2-software") else _generate_objects
        return _list_objects(module, session, *generate_objects(token, args))


def create(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Create a token object with the values of `template`, and return it as the token lists it.

    Raises:
        Refused: The template is invalid, or the token does not accept this value in the clear.
    """
    attributes = {**template(args.get("template") or {}), **template({"token": True})}
    if (args.get("template") or {}).get("class") == CERTIFICATE:
        return {
            "keys": module.reader(session).page(
                [module.direct.create_certificate(session.handle, pack_template(attributes))]
            )
        }
    with open_session(module, session) as token:
        unsupported_uses = absent_uses(token, (args.get("template") or {}).get("key_type"))
        # Drop an unsupported use that is false. One that is true stays, for the token to refuse.
        attributes = {name: value for name, value in attributes.items() if value or name not in unsupported_uses}
        return _list_objects(module, session, create_in_any_form(attributes, token.create_object))


def unwrap(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Unwrap the argument `data` with the key that the argument `by` identifies, and store the result.

    Raises Refused if the token cannot unwrap it.

    Args:
        args: Also has the `mechanism`, and for the new key the numbers `class` and `key_type`, and a `template`.
    """
    from pkcs11 import KeyType, ObjectClass

    data = bytes_argument(args, "data")
    attributes = template(args.get("template") or {})
    with open_session(module, session) as token:
        unwrapping_key = find_one(token, module.reader(session), args.get("by") or {})
        if not hasattr(unwrapping_key, "unwrap_key"):
            raise Refused("CKR_KEY_FUNCTION_NOT_PERMITTED", "the key has no permission to unwrap")
        mechanism = prepare_mechanism(args.get("mechanism") or {})
        class_and_type = ObjectClass(_int_argument(args, "class")), KeyType(_int_argument(args, "key_type"))
        attributes = {
            **_without_impossible_uses(class_and_type[0]),
            **attributes,
            **absent_uses(token, class_and_type[1]),
        }
        new_key = unwrapping_key.unwrap_key(
            *class_and_type, data, store=True, capabilities=0, template=attributes, **mechanism.arguments
        )
        return _list_objects(module, session, new_key)


def derive(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Derive a secret key from the key that the argument `by` identifies, and store it.

    Raises Refused if the token cannot derive it.

    Args:
        args: Also has the `mechanism`, and for the new key the numbers `key_type` and `bits`, and a `template`. If
            `value` is true, the reply has the key's bytes in `data` instead, and nothing is stored.
    """
    from pkcs11 import Attribute, KeyType

    only_value = bool(args.get("value"))
    attributes = template(args.get("template") or {})
    if only_value:
        attributes |= template({"sensitive": False, "extractable": True})
    with open_session(module, session) as token:
        base_key = find_one(token, module.reader(session), args.get("by") or {})
        if not hasattr(base_key, "derive_key"):
            raise Refused("CKR_KEY_FUNCTION_NOT_PERMITTED", "the key has no permission to derive")
        mechanism = prepare_mechanism(args.get("mechanism") or {})
        type_and_bits = KeyType(_int_argument(args, "key_type")), _int_argument(args, "bits")
        attributes = {**derived_defaults(token, type_and_bits[0]), **attributes}
        new_key = base_key.derive_key(
            *type_and_bits, store=not only_value, capabilities=0, template=attributes, **mechanism.arguments
        )
        if only_value:
            return {"data": new_key[Attribute.VALUE].hex()}
        return _list_objects(module, session, new_key)


CREATING: Mapping[str, TokenOperation] = {"generate": generate, "create": create, "unwrap": unwrap, "derive": derive}
"""Operations that may create a token object."""


def create_in_any_form(wanted: Template, make: Callable[[Template], T]) -> T:
    """Call `make` with a template; for a Curve 25519 key, try each encoding that tokens use.

    A refused template has created nothing, so the next attempt cannot create a second key.

    Raises PKCS11Error if the token refuses every encoding.
    """
    from pkcs11 import PKCS11Error

    *earlier_forms, last_form = _template_variants(wanted)
    for form in earlier_forms:
        with suppress(PKCS11Error):
            return make(form)
    return make(last_form)


def _template_variants(original: Template) -> list[Template]:
    """Return the templates to try: the original, then with the curve's OID, then with a bare point (PKCS#11 3.0)."""
    from pkcs11 import Attribute

    curve = original.get(Attribute.EC_PARAMS)
    point = original.get(Attribute.EC_POINT, b"")
    forms = [original]
    if curve == ED25519.printable_name:
        forms.append({**original, Attribute.EC_PARAMS: ED25519.oid})
    if curve in (ED25519.printable_name, X25519.oid) and point.startswith(_OCTETS):
        forms.append({**forms[-1], Attribute.EC_POINT: point[len(_OCTETS) :]})
    return forms


def absent_uses(session: pkcs11.Session, key_type: int | None) -> Template:
    """Return template entries that remove the uses which CloudHSM lacks for a key type; none for other tokens.

    CloudHSM refuses these attributes even if they are false. It is recognized by its own AES-GCM mechanism.
    """
    from pkcs11 import Attribute
    from pkcs11.constants import DEFAULT

    if key_type in _CIPHERS or not offers(session, "CLOUDHSM_AES_GCM"):
        return {}
    return dict.fromkeys((Attribute.ENCRYPT, Attribute.DECRYPT, Attribute.WRAP, Attribute.UNWRAP), DEFAULT)


def derived_defaults(session: pkcs11.Session, key_type: int) -> Template:
    """Return the `absent_uses` for a derived key, and on CloudHSM also remove CKA_SENSITIVE, which it sets itself."""
    from pkcs11 import Attribute
    from pkcs11.constants import DEFAULT

    set_by_token = {Attribute.SENSITIVE: DEFAULT} if offers(session, "CLOUDHSM_AES_GCM") else {}
    return {**absent_uses(session, key_type), **set_by_token}


def _without_impossible_uses(object_class: int) -> Template:
    """Return template entries that remove the uses which a private key cannot have.

    python-pkcs11 puts these into every template.
    """
    from pkcs11 import Attribute, ObjectClass
    from pkcs11.constants import DEFAULT

    if object_class != ObjectClass.PRIVATE_KEY:
        return {}
    return dict.fromkeys((Attribute.ENCRYPT, Attribute.VERIFY, Attribute.WRAP), DEFAULT)


def _list_objects(module: Module, session: ModuleSession, *objects: Any) -> dict[str, object]:  # noqa: ANN401 - python-pkcs11's objects
    """Return the reply that describes newly created objects."""
    reader = module.reader(session)
    return {"keys": [reader.read(item.handle) for item in objects]}


def _int_argument(args: Mapping[str, Any], name: str) -> int:
    value = args.get(name)
    if not isinstance(value, int):
        raise Refused("CKR_ARGUMENTS_BAD", f"{name} must be a number")
    return value


def _generate_objects(session: pkcs11.Session, args: Mapping[str, Any]) -> tuple[Any, ...]:
    """Generate a secret key or a pair, and return `(secret,)` or `(public, private)`.

    If the request has `attributes`, only the uses in them are on. Otherwise the key gets the default uses of its type,
    except a generic secret, which gets none.
    """
    from pkcs11 import Attribute, KeyType

    kind = args.get("kind")
    size = str(args.get("size"))
    public, secret = _templates(args)
    options: dict[str, Any] = {} if args.get("attributes") is None else {"capabilities": 0}
    pair_options: dict[str, Any] = {"public_template": public, "private_template": secret, "store": True, **options}
    if kind == "aes" and size.isdecimal():
        return (session.generate_key(KeyType.AES, int(size), template=secret, store=True, **options),)
    if kind == "generic" and size.isdecimal():
        options = options or {"capabilities": 0}
        secret = {**secret, **absent_uses(session, KeyType.GENERIC_SECRET)}
        return (session.generate_key(KeyType.GENERIC_SECRET, int(size), template=secret, store=True, **options),)
    if kind == "rsa" and size.isdecimal():
        return session.generate_keypair(KeyType.RSA, int(size), **pair_options)
    if kind == "ec" and size in EC_CURVES:
        return _generate_on_curve(session, KeyType.EC, {Attribute.EC_PARAMS: EC_CURVES[size].oid}, pair_options)
    if kind == "ed25519":
        return generate_ed25519(session, pair_options)
    if kind == "x25519":
        return _generate_x25519(session, pair_options)
    if kind == "ml-dsa" and size in _ML_DSA:
        return _generate_ml_dsa(session, _ML_DSA[size], pair_options)
    raise Refused("CKR_ARGUMENTS_BAD", f"unknown key kind {kind} or size {size}")


def _generate_on_tpm(session: pkcs11.Session, args: Mapping[str, Any]) -> tuple[Any, ...]:
    """Generate a pair, then set its uses: tpm2-pkcs11 ties CKA_ENCRYPT to CKA_SIGN, and CKA_VERIFY to CKA_DECRYPT.

    So the pair is generated with uses that satisfy those ties, and each half then gets the requested ones. Without a
    request, the pair signs and verifies.
    """
    requested = args.get("attributes") or {}
    if args.get("kind") not in ("rsa", "ec"):
        return _generate_objects(session, args)
    public = requested.get("public") or {"verify": True}
    private = requested.get("private") or {"sign": True}
    sign = bool(private.get("sign"))
    decrypt = bool(private.get("decrypt")) or (sign and args["kind"] == "rsa")  # it signs by decrypting
    tpm_attributes = {
        "public": {**public, "encrypt": sign, "verify": decrypt},
        "private": {**private, "decrypt": decrypt},
    }
    key_pair = _generate_objects(session, {**args, "attributes": tpm_attributes})
    for half, half_attributes in ((key_pair[0], public), (key_pair[1], private)):
        for attribute, value in template({use: bool(half_attributes.get(use)) for use in _TPM_USES}).items():
            half[attribute] = value
    return key_pair


def generate_ed25519(session: pkcs11.Session, pair: Mapping[str, Any]) -> tuple[Any, ...]:
    """Generate an Ed25519 pair: of the Edwards type, or on CloudHSM as an EC key on this curve.

    Args:
        pair: Keyword arguments for python-pkcs11's `generate_keypair`.
    """
    from pkcs11 import Attribute, KeyType

    if offers(session, "CLOUDHSM_EDDSA") and not offers(session, "EC_EDWARDS_KEY_PAIR_GEN"):
        return _generate_on_curve(session, KeyType.EC, {Attribute.EC_PARAMS: ED25519.oid}, pair)
    domain: Template = {Attribute.EC_PARAMS: ED25519.printable_name}
    return create_in_any_form(
        domain, lambda curve_template: _generate_on_curve(session, KeyType.EC_EDWARDS, curve_template, pair)
    )


def _generate_ml_dsa(session: pkcs11.Session, parameter_set: int, pair_options: Mapping[str, Any]) -> tuple[Any, ...]:
    """Generate an ML-DSA pair as PKCS#11 3.2 does, or with CloudHSM's own mechanism and attribute."""
    from pkcs11 import Attribute, KeyType, MechanismFlag
    from pkcs11.constants import DEFAULT

    options = dict(pair_options)
    if offers(session, "CLOUDHSM_ML_DSA_KEY_PAIR_GEN") and not offers(session, "ML_DSA_KEY_PAIR_GEN"):
        removed_attributes = {**absent_uses(session, CKK_CLOUDHSM_ML_DSA), Attribute.DERIVE: DEFAULT}
        for half in ("public_template", "private_template"):
            options[half] = {**pair_options[half], **removed_attributes, CLOUDHSM_PARAMETER_SET: parameter_set}
        options |= {"capabilities": 0, "mechanism": mechanism_named("CLOUDHSM_ML_DSA_KEY_PAIR_GEN")}
        return session.generate_keypair(KeyType(CKK_CLOUDHSM_ML_DSA), **options)
    options["public_template"] = {**pair_options["public_template"], PARAMETER_SET: parameter_set}
    options.setdefault("capabilities", MechanismFlag.SIGN | MechanismFlag.VERIFY)
    return session.generate_keypair(KeyType(ML_DSA), mechanism=mechanism_named("ML_DSA_KEY_PAIR_GEN"), **options)


def _generate_x25519(session: pkcs11.Session, pair_options: Mapping[str, Any]) -> tuple[Any, ...]:
    """Generate an X25519 pair: of the Montgomery type (PKCS#11 3.0), or of the Edwards type, as SoftHSM does."""
    from pkcs11 import Attribute, KeyType, MechanismFlag

    standard = mechanism_named("EC_MONTGOMERY_KEY_PAIR_GEN")
    has_standard = offers(session, standard.name)
    key_type = KeyType(MONTGOMERY) if has_standard else KeyType.EC_EDWARDS
    mechanism = standard if has_standard else mechanism_named("EC_EDWARDS_KEY_PAIR_GEN")
    options = {"capabilities": MechanismFlag.DERIVE, **pair_options, "mechanism": mechanism}
    return _generate_on_curve(session, key_type, {Attribute.EC_PARAMS: X25519.oid}, options)


def _generate_on_curve(
    session: pkcs11.Session, key_type: pkcs11.KeyType, domain: Template, pair_options: Mapping[str, Any]
) -> tuple[Any, ...]:
    """Generate a pair with these domain parameters."""
    parameters = session.create_domain_parameters(key_type, domain, local=True)
    return parameters.generate_keypair(**pair_options)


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
    requested = args.get("attributes") or {}
    if requested and requested.get("secret") is None:
        return {**public, **template(requested.get("public") or {})}, {
            **secret,
            **template(requested.get("private") or {}),
        }
    return public, {**secret, **template(requested.get("secret") or {})}
