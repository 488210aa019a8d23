"""The commands of the lab's emulated cloudhsm-cli that use keys: sign, verify, wrap and unwrap.

The algorithm is the last word of the command, as in `crypto sign ecdsa`. See the user guide: cloudhsm_cli-crypto,
cloudhsm_cli-key-wrap and -unwrap.
"""

import base64

from hsmctl.lab.client import key_commands, key_generate_commands
from hsmctl.lab.client.answer import CommandError, Data
from hsmctl.lab.client.command_parser import ParsedCommand
from hsmctl.lab.client.session import ToolSession


def sign(session: ToolSession, asked: ParsedCommand) -> Data:
    """Sign data."""
    cluster = session.connect_logged_in(asked)
    reference = key_commands.select_key(session, cluster, asked.many("key-filter"))
    request = {**_signature_arguments(session, asked), **session.approval(asked)}
    answer = key_commands.ask_one(cluster, "key use", action="sign", reference=reference, **request)
    return {"key-reference": reference, "signature": answer["result"]}


def verify(session: ToolSession, asked: ParsedCommand) -> Data:
    """Verify a signature."""
    cluster = session.connect_logged_in(asked)
    reference = key_commands.select_key(session, cluster, asked.many("key-filter"))
    signature = _option_or_file(session, asked, "signature")
    request = {**_signature_arguments(session, asked), "signature": signature}
    key_commands.ask_one(cluster, "key use", action="verify", reference=reference, **request)
    return {"message": "Signature verified successfully"}


def wrap(session: ToolSession, asked: ParsedCommand) -> Data:
    """Wrap a key with another key."""
    cluster = session.connect_logged_in(asked)
    wrapping, payload = (
        key_commands.select_key(session, cluster, asked.many(name)) for name in ("wrapping-filter", "payload-filter")
    )
    answer = key_commands.ask_one(
        cluster,
        "key use",
        action="wrap",
        reference=wrapping,
        payload=payload,
        **_wrapping_arguments(asked),
        **session.approval(asked, "wrapping-approval"),
        **session.approval(asked, "payload-approval"),
    )
    data = {"payload_key_reference": payload, "wrapping_key_reference": wrapping}
    if asked.has_option("path"):  # UNCONFIRMED: whether the data is printed, too
        session.write_file(asked.text("path"), base64.b64decode(answer["result"]))
    return {**data, "wrapped_key_data": answer["result"]}


def unwrap(session: ToolSession, asked: ParsedCommand) -> Data:
    """Unwrap a key and store it as a new key.

    This takes two requests: an HSM returns the plain value, which only an emulation can do, and the value is then
    imported like a new key.

    The key starts with the attributes `UNWRAPPED`: sensitive, not local, and with no use allowed. `--attributes`
    overrides them. Its `id` and `extractable` must be set when the key is created, so they go with the label
    (`identity_arguments`), and all others are set afterwards.
    """
    cluster = session.connect_logged_in(asked)
    kind = asked.text("key-type-class")
    if kind not in ("aes", "generic-secret", "rsa-private", "ec-private"):
        raise CommandError(f"Unwrapping {kind} is not emulated")
    reference = key_commands.select_key(session, cluster, asked.many("filter"))
    request = {**_wrapping_arguments(asked), "data": _option_or_file(session, asked, "data"), **session.approval(asked)}
    value = key_commands.ask_one(cluster, "key use", action="unwrap", reference=reference, **request)["result"]
    given_attributes = key_generate_commands.parse_attributes(asked.many("attributes"))
    object_class = "private-key" if kind.endswith("-private") else "secret-key"
    all_attributes = {
        **key_generate_commands.UNWRAPPED,
        **key_generate_commands.attributes_set_after_creation(given_attributes),
    }
    key_request = {
        **_unwrapped_key_request(kind, value),
        **key_generate_commands.quorum_values(asked),
        **key_generate_commands.identity_arguments(asked.text("label"), given_attributes),
        "attributes": {object_class: all_attributes},
    }
    created = key_generate_commands.create_keys(session, cluster, key_request, asked.many("share-crypto-users"))
    return {"key": created[object_class]}


def _unwrapped_key_request(kind: str, value: str) -> dict[str, object]:
    """Build the request that stores an unwrapped value, which is a secret or PKCS#8 in base64."""
    if kind.endswith("-private"):
        return key_generate_commands.private_key_request(base64.b64decode(value), kind)
    # The HSM generates an AES key of this size and overwrites its value, so 256 serves for a generic secret.
    size = 8 * len(base64.b64decode(value)) if kind == "aes" else 256
    return {"kind": kind, "size": str(size), "value": value}


def _wrapping_arguments(asked: ParsedCommand) -> dict[str, str]:
    """The algorithm of a wrap, and the parameters of AES-GCM."""
    return {"algorithm": asked.command.path[-1], "aad": asked.text("aad"), "tag_bits": asked.text("tag-length-bits")}


def _signature_arguments(session: ToolSession, asked: ParsedCommand) -> dict[str, object]:
    """The arguments of a signature: algorithm, hash and data."""
    return {
        "algorithm": asked.command.path[-1],
        "hash": asked.text("hash-function"),
        "data": _option_or_file(session, asked, "data"),
        "is_digest": asked.text("data-type") == "digest",
        "salt": asked.text("salt-length"),
    }


def _option_or_file(session: ToolSession, asked: ParsedCommand, name: str) -> str:
    """Return the base64 data of `--NAME`, or of the file in `--NAME-path`; exactly one must be given."""
    if asked.has_option(name) == asked.has_option(f"{name}-path"):
        raise CommandError(f"Either --{name} or --{name}-path must be provided")
    if asked.has_option(name):
        return asked.text(name)
    return base64.b64encode(session.read_file(asked.text(f"{name}-path"))).decode()
