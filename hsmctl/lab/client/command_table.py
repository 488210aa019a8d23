"""Declares the commands and options that the lab's emulated cloudhsm-cli accepts.

`command_parser.py` parses command lines and prints help from `COMMANDS`, and `cloudhsm_cli.py` maps each command to its
handler. The names are those of the user guide (cloudhsm_cli-reference and its pages). The private constants are
options, or groups of options, that several commands share.
"""

from dataclasses import dataclass
from enum import StrEnum
from typing import NamedTuple


class Takes(StrEnum):
    """The kind of value an option takes."""

    VALUE = "value"
    MANY = "many"
    NOTHING = "nothing"
    WORD = "word"
    """No value, and no dashes before the name: a sub-command after options."""


class CliOptionSpec(NamedTuple):
    """One option of a command."""

    name: str
    takes: Takes = Takes.VALUE
    required: bool = False
    choices: tuple[str, ...] = ()

    @property
    def shown(self) -> str:
        """The option as it is written in a usage line."""
        if self.takes is Takes.WORD:
            return self.name
        if self.takes is Takes.NOTHING:
            return f"--{self.name}"
        value = f"<{self.name.upper().replace('-', '_')}>"
        return f"--{self.name} {f'[{value}...]' if self.takes is Takes.MANY else value}"


@dataclass(frozen=True, slots=True)
class CliCommandSpec:
    """One command."""

    path: tuple[str, ...]
    """The words that name the command, such as `("user", "list")`."""
    about: str
    """The one-line description in the help."""
    options: tuple[CliOptionSpec, ...] = ()

    @property
    def usage(self) -> str:
        """The usage line."""
        required_options = " ".join(option.shown for option in self.options if option.required)
        return f"Usage: {' '.join(self.path)} [OPTIONS] {required_options}".rstrip()

    @property
    def help(self) -> str:
        """The text that `help` prints."""
        lines = [self.about, "", self.usage, "", "Options:", *(f"      {option.shown}" for option in self.options)]
        return "\n".join([*lines, "  -h, --help", "          Print help", ""])


def required_option(name: str, *choices: str) -> CliOptionSpec:
    """Declare a required option, optionally limited to these choices."""
    return CliOptionSpec(name, required=True, choices=choices)


WRAPPINGS: dict[str, tuple[CliOptionSpec, ...]] = {
    "aes-no-pad": (),
    "aes-zero-pad": (),
    "aes-pkcs5-pad": (),
    "cloudhsm-aes-gcm": (
        required_option("tag-length-bits", "64", "96", "104", "112", "120", "128"),
        CliOptionSpec("aad"),
    ),
}
"""The emulated wrapping mechanisms, with their own options."""
_CLUSTER = CliOptionSpec("cluster-id")
_ROLES = ("crypto-user", "admin")
_USER = (required_option("username"), required_option("role", *_ROLES))
_PASSWORD = CliOptionSpec("password")
_APPROVAL = CliOptionSpec("approval")
_FILTER = CliOptionSpec("filter", Takes.MANY)
_SOURCE_AND_DESTINATION = (required_option("source-cluster-id"), required_option("destination-cluster-id"))


def _command(path: str, about: str, *options: CliOptionSpec) -> CliCommandSpec:
    return CliCommandSpec(tuple(path.split()), about, (_CLUSTER, *options))


_USER_COMMANDS = (
    _command("cluster activate", "Activate a cluster", _PASSWORD),
    _command("cluster hsm-info", "List info about each HSM in the cluster"),
    _command(
        "cluster mtls register-trust-anchor",
        "Register a trust anchor for mtls",
        CliOptionSpec("path", Takes.MANY, required=True),
        _APPROVAL,
    ),
    _command(
        "cluster mtls deregister-trust-anchor",
        "Deregister a trust anchor for mtls",
        CliOptionSpec("certificate-reference", Takes.MANY, required=True),
        _APPROVAL,
    ),
    _command("cluster mtls list-trust-anchors", "List all trust anchors for mtls"),
    _command("cluster mtls get-enforcement", "Get the status of mtls enforcement in the cluster"),
    _command(
        "cluster mtls set-enforcement",
        "Set mtls enforcement policy in the cluster",
        required_option("level", "none", "cluster"),
        _APPROVAL,
    ),
    _command(
        "login",
        "Login to your cluster",
        *_USER,
        _PASSWORD,
        CliOptionSpec("mfa-token-sign", Takes.WORD),
        CliOptionSpec("token"),
    ),
    _command("logout", "Logout of your cluster"),
    _command("user list", "List the users in your cluster"),
    _command("user create", "Create a new user", *_USER, _PASSWORD, _APPROVAL),
    _command("user delete", "Delete a user", *_USER, _APPROVAL),
    _command(
        "user change-password",
        "Change a user's password",
        *_USER,
        _PASSWORD,
        _APPROVAL,
        CliOptionSpec("deregister-mfa", Takes.NOTHING),
        CliOptionSpec("deregister-quorum", Takes.NOTHING),
    ),
    _command(
        "user change-mfa token-sign",
        "Register or Deregister a public key using token-sign mfa strategy",
        *_USER,
        CliOptionSpec("change-password"),
        CliOptionSpec("token"),
        _APPROVAL,
        CliOptionSpec("deregister", Takes.NOTHING),
        CliOptionSpec("change-quorum", Takes.NOTHING),
    ),
    _command(
        "user change-quorum token-sign register",
        "Register a user for quorum authentication with a public key",
        required_option("public-key"),
        required_option("signed-token"),
    ),
    _command(
        "user replicate", "Replicate a user from a source to a destination cluster", *_USER, *_SOURCE_AND_DESTINATION
    ),
)
_QUORUM_COMMANDS = (
    _command(
        "quorum token-sign generate",
        "Generate a token",
        required_option("service", "user", "quorum", "cluster", "registration", "key-usage", "key-management"),
        required_option("token"),
        _FILTER,
    ),
    _command("quorum token-sign list", "List the token-sign tokens in your cluster"),
    _command("quorum token-sign list-quorum-values", "List current quorum values"),
    _command(
        "quorum token-sign set-quorum-value",
        "Set a quorum value",
        required_option("service", "user", "quorum", "cluster"),
        required_option("value"),
        _APPROVAL,
    ),
    _command("quorum token-sign delete", "Delete one or more tokens", required_option("scope", "user", "all")),
    _command("quorum token-sign list-timeouts", "Get token timeouts in seconds for all token types"),
    _command(
        "quorum token-sign set-timeout",
        "Set timeout for a token type",
        CliOptionSpec("generated"),
        CliOptionSpec("approved"),
    ),
)

_SHARED = CliOptionSpec("share-crypto-users", Takes.MANY)
_SESSION = CliOptionSpec("session", Takes.NOTHING)
_QUORUM = (CliOptionSpec("manage-key-quorum-value"), CliOptionSpec("use-key-quorum-value"))
_PAIR = (
    required_option("public-label"),
    required_option("private-label"),
    _SESSION,
    CliOptionSpec("public-attributes", Takes.MANY),
    CliOptionSpec("private-attributes", Takes.MANY),
    _SHARED,
    CliOptionSpec("manage-private-key-quorum-value"),
    CliOptionSpec("use-private-key-quorum-value"),
)
_SECRET = (
    required_option("label"),
    required_option("key-length-bytes"),
    _SESSION,
    CliOptionSpec("attributes", Takes.MANY),
    _SHARED,
    *_QUORUM,
)
_REQUIRED_FILTER = CliOptionSpec("filter", Takes.MANY, required=True)
_SHARE = (_REQUIRED_FILTER, required_option("username"), required_option("role", "crypto-user"), _APPROVAL)
_KEY_COMMANDS = (
    _command(
        "key list",
        "List keys the current user owns, shared, and all public keys in the HSM",
        _FILTER,
        CliOptionSpec("max-items"),
        CliOptionSpec("starting-token"),
        CliOptionSpec("verbose", Takes.NOTHING),
    ),
    _command("key generate-symmetric aes", "Generate an AES key", *_SECRET),
    _command("key generate-symmetric generic-secret", "Generate a generic secret key", *_SECRET),
    _command(
        "key generate-asymmetric-pair rsa",
        "Generate an RSA key pair",
        required_option("public-exponent"),
        required_option("modulus-size-bits"),
        *_PAIR,
    ),
    _command(
        "key generate-asymmetric-pair ec", "Generate an Elliptic-Curve key pair", required_option("curve"), *_PAIR
    ),
    _command(
        "key import pem",
        "Import a key from a PEM file",
        required_option("path"),
        required_option("label"),
        required_option("key-type-class", "ec-public", "rsa-public"),
        CliOptionSpec("attributes", Takes.MANY),
    ),
    _command(
        "key generate-file",
        "Generate a key file from a key in the HSM",
        required_option("encoding"),
        required_option("path"),
        _REQUIRED_FILTER,
    ),
    _command("key delete", "Delete a key from the HSM cluster", _REQUIRED_FILTER),
    _command(
        "key set-attribute",
        "Set key attribute of a key",
        _REQUIRED_FILTER,
        required_option("name"),
        required_option("value"),
        _APPROVAL,
    ),
    _command("key share", "Share a key in the HSM cluster with another user", *_SHARE),
    _command("key unshare", "Unshare a key in the HSM cluster with another user", *_SHARE),
    _command(
        "key replicate",
        "Replicate a key from a source to a destination cluster",
        _REQUIRED_FILTER,
        *_SOURCE_AND_DESTINATION,
    ),
)
_WRAP = (
    CliOptionSpec("payload-filter", Takes.MANY, required=True),
    CliOptionSpec("wrapping-filter", Takes.MANY, required=True),
    CliOptionSpec("path"),
    CliOptionSpec("wrapping-approval"),
    CliOptionSpec("payload-approval"),
)
_UNWRAP = (
    _REQUIRED_FILTER,
    required_option("key-type-class"),
    required_option("label"),
    CliOptionSpec("data"),
    CliOptionSpec("data-path"),
    CliOptionSpec("attributes", Takes.MANY),
    _SHARED,
    *_QUORUM,
    _SESSION,
    _APPROVAL,
)
_SIGN = (
    CliOptionSpec("key-filter", Takes.MANY, required=True),
    required_option("hash-function", "sha1", "sha224", "sha256", "sha384", "sha512"),
    CliOptionSpec("data"),
    CliOptionSpec("data-path"),
    CliOptionSpec("data-type", choices=("raw", "digest")),
    _APPROVAL,
)
_PSS = (CliOptionSpec("mgf"), CliOptionSpec("salt-length"))
_VERIFY = (*_SIGN, CliOptionSpec("signature"), CliOptionSpec("signature-path"))
_SIGNING = {"rsa-pkcs": (), "rsa-pkcs-pss": _PSS, "ecdsa": ()}
_CRYPTO_COMMANDS = (
    *(
        _command(f"key wrap {wrapping}", f"Wrap a payload key with {wrapping}", *_WRAP, *extra)
        for wrapping, extra in WRAPPINGS.items()
    ),
    *(
        _command(f"key unwrap {wrapping}", f"Unwrap a key with {wrapping}", *_UNWRAP, *extra)
        for wrapping, extra in WRAPPINGS.items()
    ),
    *(
        _command(f"crypto sign {algorithm}", f"Sign with {algorithm}", *_SIGN, *extra)
        for algorithm, extra in _SIGNING.items()
    ),
    *(
        _command(f"crypto verify {algorithm}", f"Verify with {algorithm}", *_VERIFY, *extra)
        for algorithm, extra in _SIGNING.items()
    ),
)

COMMANDS: dict[tuple[str, ...], CliCommandSpec] = {
    command.path: command for command in (*_USER_COMMANDS, *_QUORUM_COMMANDS, *_KEY_COMMANDS, *_CRYPTO_COMMANDS)
}
"""All commands, by the words that name them."""
