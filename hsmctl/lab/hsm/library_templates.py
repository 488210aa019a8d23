"""Checks PKCS#11 templates as CloudHSM's library does, and fills in its defaults.

The emulated library (`library.py`) calls this before it passes a template to SoftHSM, which accepts more. The rules are
from the user guide (PKCS#11 attributes and key types). Return values that the guide does not give are those that
Princemachiavelli/cakeys reports for hsm2m.medium. The first constants are CKO_* and CKK_* numbers.
"""

from enum import Enum, auto
from typing import NamedTuple

from hsmctl.lab.hsm.library_calls import NO, YES, CallFailed, Cka, EmulatedCkr, Template, number_of
from hsmctl.lab.hsm.offered import CURVES, GENERIC_BYTES, RSA_BITS

CERTIFICATE = 1
PUBLIC = 2
PRIVATE = 3
SECRET = 4
RSA = 0x00
EC = 0x03
GENERIC = 0x10
DES3 = 0x15
AES = 0x1F
EDWARDS = 0x40
ED25519 = bytes.fromhex("06032b6570")
_FIPS_GENERIC_BYTES = 14
"""UNCONFIRMED: 1 byte is known to fail in FIPS mode and 16 to work; 112 bits is NIST's minimum."""
_USES = (Cka.ENCRYPT, Cka.DECRYPT, Cka.WRAP, Cka.UNWRAP, Cka.SIGN, Cka.VERIFY, Cka.DERIVE)
_SET_BY_THE_HSM = {Cka.LOCAL, Cka.NEVER_EXTRACTABLE, Cka.ALWAYS_SENSITIVE, Cka.CHECK_VALUE}
_UNSUPPORTED_ATTRIBUTES = {Cka.COPYABLE, Cka.ALWAYS_AUTHENTICATE, Cka.ALLOWED_MECHANISMS, Cka.KEY_GEN_MECHANISM}
_NOT_IN_CLASS = {
    PUBLIC: {Cka.DECRYPT, Cka.UNWRAP, Cka.SIGN, Cka.SENSITIVE, Cka.EXTRACTABLE, Cka.WRAP_WITH_TRUSTED, Cka.VALUE_LEN},
    PRIVATE: {Cka.ENCRYPT, Cka.WRAP, Cka.VERIFY, Cka.TRUSTED, Cka.VALUE_LEN},
    SECRET: set(),
}
"""For each class of key, the attributes that it cannot have."""
_MAX_VALUE_BYTES: dict[int, int] = {Cka.LABEL: 127, Cka.ID: 128, Cka.VALUE: 32 * 1024}


class TemplateUse(Enum):
    """What a template is used for. These are the columns of the user guide's attribute tables."""

    GENERATE = auto()
    CREATE = auto()
    UNWRAP = auto()
    DERIVE = auto()
    READ = auto()


class ClassAndKeyType(NamedTuple):
    """CKA_CLASS and CKA_KEY_TYPE of an object."""

    object_class: int | None
    key_type: int | None

    @classmethod
    def from_template(cls, template: Template) -> ClassAndKeyType:
        """Read the class and key type from a template; each is None if it is not given."""
        return cls(number_of(template.get(Cka.CLASS)), number_of(template.get(Cka.KEY_TYPE)))


def has_attribute(call: TemplateUse, form: ClassAndKeyType, attribute: int) -> bool:
    """Return whether CloudHSM allows the attribute, with any value, for this call, class and key type."""
    if form.object_class not in _NOT_IN_CLASS:
        return True
    if attribute in _NOT_IN_CLASS[form.object_class] or attribute in _UNSUPPORTED_ATTRIBUTES:
        return False
    match attribute:
        case Cka.ENCRYPT | Cka.DECRYPT | Cka.WRAP | Cka.UNWRAP:
            return form.key_type in (RSA, AES, DES3) or (form.key_type == EC and call is TemplateUse.GENERATE)
        case Cka.VALUE_LEN:
            return call not in (TemplateUse.CREATE, TemplateUse.UNWRAP)
        case Cka.CHECK_VALUE:
            return form.key_type != GENERIC
        case _:
            return attribute not in (Cka.SIGN_RECOVER, Cka.VERIFY_RECOVER)


def key_template(call: TemplateUse, form: ClassAndKeyType, template: Template, *, fips: bool) -> dict[int, bytes]:
    """Return the template with CloudHSM's defaults added. Raises CallFailed if CloudHSM refuses it.

    By default a key is private, sensitive and extractable, and allows no use; only a generated secret key can sign and
    verify.
    """
    if form.object_class not in _NOT_IN_CLASS:
        raise CallFailed(EmulatedCkr.TEMPLATE_INCOMPLETE)
    for attribute, value in template.items():
        _check_attribute(call, form, attribute, value)
    _check_type(call, form, template, fips=fips)
    signs = call is TemplateUse.GENERATE and form.object_class == SECRET
    defaults: dict[int, bytes] = {
        **dict.fromkeys(_USES, NO),
        **dict.fromkeys((Cka.SIGN, Cka.VERIFY), YES if signs else NO),
        **dict.fromkeys((Cka.PRIVATE, Cka.SENSITIVE, Cka.EXTRACTABLE), YES),
    }
    if form.object_class != SECRET:
        defaults[Cka.VERIFY_RECOVER if form.object_class == PUBLIC else Cka.SIGN_RECOVER] = NO
    absent = _NOT_IN_CLASS[form.object_class]
    return {**{name: value for name, value in defaults.items() if name not in absent}, **template}


def check_certificate(template: Template) -> None:
    """Raise CallFailed if certificate storage refuses this template."""
    if not template.get(Cka.SUBJECT):
        raise CallFailed(EmulatedCkr.TEMPLATE_INCOMPLETE)
    too_long = any(len(template.get(attribute, b"")) > max_bytes for attribute, max_bytes in _MAX_VALUE_BYTES.items())
    if too_long or any(template.get(flag, NO) != NO for flag in (Cka.PRIVATE, Cka.TRUSTED, Cka.COPYABLE)):
        raise CallFailed(EmulatedCkr.ATTRIBUTE_VALUE_INVALID)


def _check_attribute(call: TemplateUse, form: ClassAndKeyType, attribute: int, value: bytes) -> None:
    if attribute in _SET_BY_THE_HSM or (attribute, call) == (Cka.SENSITIVE, TemplateUse.DERIVE):
        raise CallFailed(EmulatedCkr.ATTRIBUTE_READ_ONLY)
    if attribute in _UNSUPPORTED_ATTRIBUTES:
        raise CallFailed(EmulatedCkr.ATTRIBUTE_TYPE_INVALID)
    if not has_attribute(call, form, attribute):
        raise CallFailed(EmulatedCkr.TEMPLATE_INCONSISTENT)
    must_be_true = attribute in (Cka.PRIVATE, Cka.SENSITIVE) or (attribute, call) == (
        Cka.EXTRACTABLE,
        TemplateUse.DERIVE,
    )
    if (must_be_true and value == NO) or (attribute == Cka.LABEL and len(value) > _MAX_VALUE_BYTES[Cka.LABEL]):
        raise CallFailed(EmulatedCkr.ATTRIBUTE_VALUE_INVALID)


def _check_type(call: TemplateUse, form: ClassAndKeyType, template: Template, *, fips: bool) -> None:
    """Check type, size and curve, as far as the template shows them."""
    length = len(template[Cka.VALUE]) if Cka.VALUE in template else number_of(template.get(Cka.VALUE_LEN))
    if form.key_type == RSA:
        bits = int.from_bytes(template.get(Cka.MODULUS, b"")).bit_length() or number_of(template.get(Cka.MODULUS_BITS))
        is_offered = bits is None or bits in RSA_BITS
        is_function_failed = not is_offered and (call, form.object_class) == (TemplateUse.CREATE, PRIVATE)
    elif form.key_type == EC:
        curve = template.get(Cka.EC_PARAMS)
        is_offered = curve in (None, *CURVES) or (curve == ED25519 and call is TemplateUse.GENERATE and not fips)
        is_function_failed = False
    elif form.key_type == GENERIC:
        is_offered = length is None or length in GENERIC_BYTES
        is_function_failed = fips and length is not None and length < _FIPS_GENERIC_BYTES
    else:
        is_offered = form.key_type == DES3 or (form.key_type == AES and length in (None, 16, 24, 32))
        is_function_failed = fips and (call, form.key_type) == (TemplateUse.GENERATE, DES3)
    if is_function_failed or not is_offered:
        raise CallFailed(EmulatedCkr.FUNCTION_FAILED if is_function_failed else EmulatedCkr.ATTRIBUTE_VALUE_INVALID)
