"""The commands of the lab's emulated cloudhsm-cli that generate and import keys.

A handler builds a `key generate` request for one HSM, which answers after the key was replicated to the others. Sharing
is then set on each HSM in turn (user guide, cloudhsm_cli-key-generate and its pages).
"""

import base64
import secrets
from collections.abc import Iterable, Mapping
from typing import Any

from hsmctl.lab.client.answer import CommandError, Data
from hsmctl.lab.client.command_parser import ParsedCommand
from hsmctl.lab.client.hsm_connections import ClusterConnections
from hsmctl.lab.client.key_commands import ask_one, check_availability, collect_keys, key_entry
from hsmctl.lab.client.session import ToolSession

_CURVES = {
    "secp224r1": "P-224",
    "secp256r1": "P-256",
    "prime256v1": "P-256",
    "secp384r1": "P-384",
    "secp521r1": "P-521",
    "secp256k1": "secp256k1",
}
_AES_DEFAULTS = {"sign": "true", "verify": "true"}
_SENSITIVE = {"sensitive": "true", "always-sensitive": "true"}
"""Attributes of every secret and private key, extractable or not (cloudhsm_cli-key-attributes)."""
_USES = ("encrypt", "decrypt", "sign", "verify", "wrap", "unwrap", "derive")
UNWRAPPED = {**dict.fromkeys(_USES, "false"), "sensitive": "true", "local": "false", "never-extractable": "false"}
"""The attributes of an unwrapped key, unless others are given."""


def generate_aes(session: ToolSession, asked: ParsedCommand) -> Data:
    """Generate an AES key."""
    if asked.text("key-length-bytes") not in ("16", "24", "32"):
        raise CommandError("Key length must be 16, 24 or 32 bytes")
    return _create_secret_key(
        session, asked, {"kind": "aes", "size": str(8 * int(asked.text("key-length-bytes")))}, _AES_DEFAULTS
    )


def generate_secret(session: ToolSession, asked: ParsedCommand) -> Data:
    """Generate a generic secret key.

    Its value is made here and sent as an import, so that it can have any length. The `size` of 256 is only that of the
    key which the HSM generates and then overwrites.
    """
    length = int(asked.text("key-length-bytes")) if asked.text("key-length-bytes").isdecimal() else 0
    if not 1 <= length <= 800:
        raise CommandError("Key length must be 1 to 800 bytes")
    value = base64.b64encode(secrets.token_bytes(length)).decode()
    return _create_secret_key(session, asked, {"kind": "generic-secret", "size": "256", "value": value}, {})


def generate_rsa(session: ToolSession, asked: ParsedCommand) -> Data:
    """Generate an RSA key pair."""
    return _create_pair(session, asked, {"kind": "rsa", "size": asked.text("modulus-size-bits")})


def generate_ec(session: ToolSession, asked: ParsedCommand) -> Data:
    """Generate an EC key pair."""
    curve = _CURVES.get(asked.text("curve"))
    if curve is None:
        raise CommandError(f"Curve {asked.text('curve')} is not supported")
    return _create_pair(session, asked, {"kind": "ec", "size": curve})


def import_pem(session: ToolSession, asked: ParsedCommand) -> Data:
    """Import a public key."""
    cluster = _connect(session, asked)
    given_attributes = parse_attributes(asked.many("attributes"))
    all_attributes = {
        **dict.fromkeys(_USES, "false"),
        "local": "false",
        **attributes_set_after_creation(given_attributes),
    }
    key_request = {
        **_public_key_request(session.read_file(asked.text("path")), asked.text("key-type-class")),
        **identity_arguments(asked.text("label"), given_attributes),
        "attributes": {"public-key": all_attributes},
    }
    return {"key": create_keys(session, cluster, key_request, ())["public-key"], "message": "Successfully imported key"}


def create_keys(
    session: ToolSession, cluster: ClusterConnections, key_request: Mapping[str, object], sharers: Iterable[str]
) -> dict[str, Any]:
    """Create a key or key pair and share it with these users; returns the new keys by class.

    The classes are `secret-key`, `public-key` and `private-key`. One HSM creates the keys, and returns the reference
    (cloudhsm-cli's number for a key) of each. All but the public key are then shared on every HSM. Last, the keys are
    read back from all HSMs, in the form that cloudhsm-cli prints.

    Raises CommandError if an HSM refuses, or if the client has CloudHSM's key availability check on and is connected to
    fewer than two HSMs.

    Args:
        key_request: The arguments of `key generate`: `kind`, `size` (bits or curve), `label` and `id` in hex,
            `extractable`, the other `attributes` by class, and optionally the `quorum` values. To import a key, it also
            has `value` (a secret in base64), `private` (PKCS#8 in hex) or `public` (the parts of a public key in hex).
            The HSM then generates a key and overwrites its value.
    """
    check_availability(session, cluster)
    references = ask_one(cluster, "key generate", **key_request)["references"]
    for username in sharers:
        for key_class, reference in references.items():
            if key_class != "public-key":
                # `is_new` waives the key's quorum approvals; an HSM that lacks the key ("missing") is skipped.
                cluster.change(
                    "key share", {"reference": reference, "username": username, "is_new": True}, settled="missing"
                )
    entries_by_reference = collect_keys(cluster, full=True, references=list(references.values()))
    return {
        key_class: key_entry(reference, entries_by_reference[reference], len(cluster.hsms), full=True)
        for key_class, reference in references.items()
    }


def parse_attributes(pairs: Iterable[str]) -> dict[str, str]:
    """Parse attributes given as name=value."""
    parsed: dict[str, str] = {}
    for pair in pairs:
        name, equals, value = pair.partition("=")
        if not equals:
            raise CommandError(f"Attribute {pair} must be given as name=value")
        if name == "token":
            raise CommandError("Token key attribute cannot be supplied via optional attributes")
        if pair == "extractable=true":
            raise CommandError("Attribute extractable cannot be set to the value true by the user for this operation")
        parsed[name] = value
    return parsed


def identity_arguments(label: str, given_attributes: Mapping[str, str]) -> dict[str, object]:
    """Return the label, id and extractable flag for a key request; keys are extractable by default."""
    return {
        "label": label.encode().hex(),
        "id": given_attributes.get("id", "").removeprefix("0x"),
        "extractable": given_attributes.get("extractable", "true") == "true",
    }


def _create_secret_key(
    session: ToolSession, asked: ParsedCommand, key_request: Mapping[str, object], default_attributes: Mapping[str, str]
) -> Data:
    cluster = _connect(session, asked)
    given_attributes = parse_attributes(asked.many("attributes"))
    all_attributes = {
        **dict.fromkeys(_USES, "false"),
        **_SENSITIVE,
        **default_attributes,
        **attributes_set_after_creation(given_attributes),
    }
    key_request = {
        **key_request,
        **quorum_values(asked),
        **identity_arguments(asked.text("label"), given_attributes),
        "attributes": {"secret-key": all_attributes},
    }
    return {"key": create_keys(session, cluster, key_request, asked.many("share-crypto-users"))["secret-key"]}


def _create_pair(session: ToolSession, asked: ParsedCommand, key_request: Mapping[str, object]) -> Data:
    cluster = _connect(session, asked)
    public, private = (parse_attributes(asked.many(f"{half}-attributes")) for half in ("public", "private"))
    attributes_by_class = {
        "public-key": {**dict.fromkeys(_USES, "false"), "label": asked.text("public-label"), **public},
        "private-key": {**dict.fromkeys(_USES, "false"), **_SENSITIVE, **attributes_set_after_creation(private)},
    }
    key_request = {
        **key_request,
        **quorum_values(asked),
        **identity_arguments(asked.text("private-label"), private),
        "attributes": attributes_by_class,
    }
    new_keys = create_keys(session, cluster, key_request, asked.many("share-crypto-users"))
    return {"public_key": new_keys["public-key"], "private_key": new_keys["private-key"]}


def quorum_values(asked: ParsedCommand) -> dict[str, list[int]]:
    """Return a new key's quorum values for managing and using it, as arguments for the request.

    Both options or neither must be given, and neither may exceed 8 or the number of the key's users.
    """
    # Sorting by name puts the value for managing the key before that for using it.
    option_values = [asked.text(name) for name in sorted(asked.values) if name.endswith("quorum-value")]
    if not option_values:
        return {}
    values = [int(text) if text.isdecimal() else 0 for text in option_values]
    if len(values) != 2 or min(values) < 2:
        raise CommandError("The manage key and use key quorum values must be set to a value greater than 1")
    if max(values) > min(8, 1 + len(asked.many("share-crypto-users"))):
        raise CommandError("Invalid quorum value provided.")
    return {"quorum": values}


def attributes_set_after_creation(given_attributes: Mapping[str, str]) -> dict[str, str]:
    """Return the attributes without `id` and `extractable`, which are set when the key is created."""
    return {name: value for name, value in given_attributes.items() if name not in ("id", "extractable")}


def _connect(session: ToolSession, asked: ParsedCommand) -> ClusterConnections:
    if asked.has_option("session"):
        raise CommandError("Session keys are not emulated")
    return session.connect_logged_in(asked)


def private_key_request(pkcs8: bytes, kind: str) -> dict[str, object]:
    """Build the request that stores an unwrapped private key; `kind` is rsa-private or ec-private."""
    from cryptography.hazmat.primitives.asymmetric import ec, rsa
    from cryptography.hazmat.primitives.serialization import load_der_private_key

    try:
        key = load_der_private_key(pkcs8, None)
    except ValueError as error:
        raise CommandError("Unwrapping failed") from error
    if isinstance(key, rsa.RSAPrivateKey) and kind == "rsa-private":
        return {"kind": "rsa", "size": str(key.key_size), "private": pkcs8.hex()}
    if isinstance(key, ec.EllipticCurvePrivateKey) and kind == "ec-private" and key.curve.name in _CURVES:
        return {"kind": "ec", "size": _CURVES[key.curve.name], "private": pkcs8.hex()}
    raise CommandError("Unwrapping failed")


def _public_key_request(pem: bytes, kind: str) -> dict[str, object]:
    """Build the request that imports a public key; `kind` is rsa-public or ec-public."""
    from cryptography.hazmat.primitives.asymmetric import ec, rsa
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_public_key

    try:
        key = load_pem_public_key(pem)
    except ValueError as error:
        raise CommandError("Failed to parse the PEM file") from error
    if isinstance(key, rsa.RSAPublicKey) and kind == "rsa-public":
        numbers = key.public_numbers()
        public = {"modulus": f"{numbers.n:x}", "exponent": f"{numbers.e:06x}"}
        return {"kind": "rsa", "size": str(key.key_size), "public": public}
    if isinstance(key, ec.EllipticCurvePublicKey) and kind == "ec-public" and key.curve.name in _CURVES:
        point = key.public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
        return {"kind": "ec", "size": _CURVES[key.curve.name], "public": {"point": point.hex()}}
    raise CommandError(f"The PEM file holds no {kind} key")
