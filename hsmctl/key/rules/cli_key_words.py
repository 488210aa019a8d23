"""Builds the cloudhsm-cli arguments that generate or unwrap a key with a quorum, or sign with such a key.

PKCS#11 can neither set a quorum nor pass approvals, so `NewKeyAccess` and `ApprovedSignatures` use cloudhsm-cli
instead. The *words* that the functions return are command-line arguments.

The syntax follows the user guide: cloudhsm_cli-key-generate, cloudhsm_cli-key-unwrap and cloudhsm_cli-crypto-sign, with
their subpages.
"""

from collections.abc import Mapping

from hsmctl.agent.curves import EC_CURVES
from hsmctl.base.errors import UsageError
from hsmctl.host.rules.cli_word import cli_label
from hsmctl.key.rules.import_templates import KINDS
from hsmctl.key.rules.key_access import KeyAccess
from hsmctl.key.rules.rights import rights_of_spec
from hsmctl.token.rules.algorithms import Signing
from hsmctl.token.rules.key import KeyKind, KeySpec, ObjectClass
from hsmctl.token.rules.key_purpose import USES
from hsmctl.token.rules.mechanism import Mechanism

_TYPE_CLASSES = {
    KeyKind.AES: "aes",
    KeyKind.GENERIC: "generic-secret",
    KeyKind.RSA: "rsa-private",
    KeyKind.EC: "ec-private",
}
_CURVES = {name: curve.cli_names[0] for name, curve in EC_CURVES.items()}
_UNWRAPS = {
    "AES_KEY_WRAP_PAD": ("aes-zero-pad",),
    "AES_KEY_WRAP": ("aes-no-pad",),
    "CLOUDHSM_AES_KEY_WRAP_PKCS5_PAD": ("aes-pkcs5-pad",),
    "AES_GCM": ("cloudhsm-aes-gcm",),
    "CLOUDHSM_AES_GCM": ("cloudhsm-aes-gcm",),
    "RSA_PKCS_OAEP": ("rsa-oaep",),
    "RSA_AES_KEY_WRAP": ("rsa-aes",),
}
_SIGNATURES = {"rsa-pkcs": "rsa-pkcs", "rsa-pss": "rsa-pkcs-pss", "ecdsa": "ecdsa"}
_DEFAULTS = {
    **dict.fromkeys((*USES, "wrap_with_trusted"), False),
    **dict.fromkeys(("extractable", "modifiable", "destroyable"), True),
}
"""The attribute defaults of cloudhsm-cli. Only values that differ from them are passed. cloudhsm-cli refuses
extractable=true, and uses that a key type cannot have."""
_SECRET_DEFAULTS: Mapping[str, bool | None] = {**_DEFAULTS, "sign": None, "verify": None}
"""The defaults for secret keys. The default of sign and verify depends on how the key is created. None differs from
both True and False, so a wanted value for these two is always passed."""


def check_kind_takes_quorum(kind: KeyKind) -> None:
    """Raise UsageError for a type that hsmctl could not use with approvals."""
    if kind not in _TYPE_CLASSES:
        why = "hsmctl sets quorum values for AES, GENERIC, RSA and EC keys"
        raise UsageError(f"cannot create an {kind} key with a quorum", why, "choose one of these types")


def generate_words(spec: KeySpec, access: KeyAccess) -> list[str]:
    """Return the arguments after `key` that generate a key or pair.

    Raises UsageError if the key's type or label cannot be used with cloudhsm-cli.
    """
    check_kind_takes_quorum(spec.kind)
    label = cli_label(spec.label)
    public_label = cli_label(spec.public_label or spec.label)

    def attributes(object_class: ObjectClass) -> list[str]:
        return _attribute_arguments(
            rights_of_spec(spec, object_class), spec.key_id, secret=object_class is ObjectClass.SECRET
        )

    if spec.kind in (KeyKind.AES, KeyKind.GENERIC):
        return [
            *("generate-symmetric", _TYPE_CLASSES[spec.kind], "--key-length-bytes", str(int(spec.size) // 8)),
            *("--label", label, "--attributes", *attributes(ObjectClass.SECRET)),
            *_access_arguments(access, "key"),
        ]
    if spec.kind is KeyKind.RSA:
        size = ["rsa", "--modulus-size-bits", spec.size, "--public-exponent", "65537"]
    else:
        size = ["ec", "--curve", _CURVES.get(spec.size, spec.size)]
    return [
        *("generate-asymmetric-pair", *size),
        *("--public-label", public_label, "--public-attributes", *attributes(ObjectClass.PUBLIC)),
        *("--private-label", label, "--private-attributes", *attributes(ObjectClass.PRIVATE)),
        *_access_arguments(access, "private-key"),
    ]


def unwrap_words(mechanism: Mechanism, template: Mapping[str, bool | int | bytes], access: KeyAccess) -> list[str]:
    """Return the arguments after `key unwrap`, without the unwrapping key and the data.

    Raises UsageError if the key's type or label, or an OAEP label, cannot be used with cloudhsm-cli.

    Args:
        template: The new key's PKCS#11 attributes, by lower-case name without `CKA_`. It must have `key_type` (a CKK_*
            number), `label` and `id`.
    """
    kind = KINDS[int(template["key_type"])]
    check_kind_takes_quorum(kind)
    if mechanism.label:
        raise UsageError("--oaep-label", "cloudhsm-cli, which sets quorum values, has no such option", "omit it")
    algorithm = list(_UNWRAPS[mechanism.name])
    if mechanism.name.endswith("GCM"):
        algorithm += ["--tag-length-bits", str(mechanism.tag_bits)]
    if mechanism.aad:
        algorithm += ["--aad", f"0x{mechanism.aad.hex()}"]
    if mechanism.name.startswith("RSA"):
        algorithm += ["--hash-function", mechanism.hash, "--mgf", f"mgf1-{mechanism.mgf or mechanism.hash}"]
    secret = kind in (KeyKind.AES, KeyKind.GENERIC)
    return [
        *algorithm,
        *("--key-type-class", _TYPE_CLASSES[kind], "--label", cli_label(bytes(template["label"]))),
        *("--attributes", *_attribute_arguments(template, bytes(template["id"]), secret=secret)),
        *_access_arguments(access, "key"),
    ]


def sign_words(signing: Signing) -> list[str]:
    """Return the arguments after `crypto sign` for a digest, without the key and the data.

    Raises UsageError if hsmctl cannot pass approvals for this algorithm.
    """
    if signing.algorithm not in _SIGNATURES:
        why = f"approvals can be passed only for {', '.join(_SIGNATURES)}"
        raise UsageError(f"cannot use {signing.algorithm} with a key that has a quorum", why, "use an RSA or EC key")
    words = [_SIGNATURES[signing.algorithm], "--hash-function", signing.hash, "--data-type", "digest"]
    if signing.algorithm == "rsa-pss":
        mask = signing.mechanism.mgf or signing.hash
        words += ["--mgf", f"mgf1-{mask}", "--salt-length", str(signing.mechanism.salt)]
    return words


def _attribute_arguments(wanted: Mapping[str, object], key_id: bytes, *, secret: bool) -> list[str]:
    """Return the id, and each boolean attribute in `wanted` that differs from cloudhsm-cli's default.

    An example is `["id=0x01", "sign=true", "extractable=false"]`. `secret` says whether the key is a secret key.
    """
    defaults = _SECRET_DEFAULTS if secret else _DEFAULTS
    words = [f"id=0x{key_id.hex()}"]
    for name, default in defaults.items():
        if name in wanted and wanted[name] is not default:
            words.append(f"{name.replace('_', '-')}={str(wanted[name]).lower()}")
    return words


def _access_arguments(access: KeyAccess, half: str) -> list[str]:
    """Return the sharing and quorum options; `half` is "key" or "private-key", as in the options' names."""
    return [
        *("--share-crypto-users", *access.users),
        *(f"--manage-{half}-quorum-value", str(access.manage_quorum)),
        *(f"--use-{half}-quorum-value", str(access.use_quorum)),
    ]
