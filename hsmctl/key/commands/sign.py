"""The commands `key sign`, `key verify` and `key mac`, for a file or standard input.

This file collects the options in a `SignatureOptions`, streams the input to `KeySignatures`, and prints or writes the
result. With --bundle, `ApprovedSignatures` signs instead.
"""

import base64
import functools
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from hsmctl.base.errors import ExitCode, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.output_files import NEW_FILE, check_outputs, write_output
from hsmctl.base.text_format import clip_long_words
from hsmctl.cli.change_progress import wait_with_progress
from hsmctl.cli.parameters import Completed, Rare
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.host.bundle_file import BUNDLE
from hsmctl.key.commands.encrypt import mgf_option
from hsmctl.key.commands.file_input import read_all, read_parts, streaming_time_limit
from hsmctl.key.commands.file_output import NEW_PATH
from hsmctl.key.commands.token_options import TokenChoice, with_token_options
from hsmctl.key.commands.unused_options import warn_if_typed
from hsmctl.key.rules.algorithm_options import SignatureOptions
from hsmctl.key.using.signatures import KeySignatures
from hsmctl.token.rules.algorithms import HASHES, SIGNING
from hsmctl.token.rules.key import ObjectClass
from hsmctl.token.rules.key_name import name_in_result
from hsmctl.token.rules.pkcs11_uri import uri_of

_FILE = click.Path(dir_okay=False, allow_dash=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class SignatureMade:
    """A signature or MAC."""

    key: str
    """The key's URI."""
    replica: str
    algorithm: str
    hash: str
    """Empty if the algorithm has a fixed hash."""
    signature: bytes
    encoding: str
    """`raw`, or `der` for ECDSA in ASN.1."""
    written_to: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class SignatureChecked:
    """Whether a signature is valid."""

    key: str
    """The name of the key, as the operator typed it."""
    fits: bool
    """Whether the signature is valid."""
    why: str | None
    """Why the signature is not valid; null if it is."""


def _signing_options(function: Callable[..., int]) -> Callable[..., int]:
    """Add the options for signing and verifying; the command gets them as `options`."""

    @functools.wraps(function)
    def call(session: Session, *, mgf: str | None, **typed: Any) -> int:  # noqa: ANN401 - click's values
        settings = {name: typed.pop(name) for name in ("algorithm", "digest", "prehashed", "der", "salt")}
        return function(session, options=SignatureOptions(mgf=mgf or "", **settings), **typed)

    for option in (
        mgf_option,
        click.option(
            "--salt-length",
            "salt",
            cls=Rare,
            metavar="BYTES",
            default="",
            help="Salt of RSA-PSS: a number, digest, max, or to verify auto. Default: digest.",
        ),
        click.option("--der", is_flag=True, help="Use ASN.1 for ECDSA signatures, like OpenSSL."),
        click.option("--prehashed", cls=Rare, is_flag=True, help="FILE holds the digest, raw or in hex, not the data."),
        click.option(
            "--hash", "digest", type=click.Choice(HASHES), default="sha256", show_default=True, help="Hash algorithm."
        ),
        click.option(
            "--algorithm", type=click.Choice(SIGNING), help="Signature algorithm. Default: depends on the key's type."
        ),
    ):
        option(call)
    return call


@verb(
    "sign",
    "hsmctl key sign code-sign release.tar.gz --out release.sig",
    "hsmctl key sign tls-2027 --hash sha384 --der --out sig.der -",
    "hsmctl key sign 'pkcs11:object=root;type=private' digest.bin --prehashed --algorithm rsa-pss",
    "hsmctl key sign root-2027 firmware.bin --bundle approve.json --out firmware.sig",
)
@click.argument("key", type=Completed("key"))
@click.argument("file", type=_FILE, default="-")
@click.option("--out", type=NEW_PATH, help="Write the signature to this file.")
@click.option("--bundle", metavar="FILE", default="", help="File for requesting approvals, if the key has a quorum.")
@_signing_options
@with_token_options
def sign_file(
    session: Session, choice: TokenChoice, key: str, file: str, out: Path | None, bundle: str, options: SignatureOptions
) -> int:
    """Sign a file of any size. RSA and ECDSA hash the file on this machine and send only the digest."""
    if options.salt == "auto":
        raise UsageError("--salt-length auto", "it applies only to verification", "give a number, digest or max")
    if bundle:
        check_outputs((Path(bundle), BUNDLE))
        if out and out.resolve() == Path(bundle).resolve():
            raise UsageError("--bundle", "it names the same file as --out", "choose another file")
    return _sign(session, choice, key, file, out, options, bundle)


@verb(
    "mac",
    "hsmctl key mac webhook message.json",
    "hsmctl key mac pin-block --algorithm cmac block.bin -o name",
    rare=True,
)
@click.argument("key", type=Completed("key"))
@click.argument("file", type=_FILE, default="-")
@click.option("--out", type=NEW_PATH, help="Write the MAC to this file.")
@click.option(
    "--algorithm", type=click.Choice(["hmac", "cmac"]), help="MAC algorithm. Default: depends on the key's type."
)
@click.option("--hash", "digest", type=click.Choice(HASHES), default="sha256", show_default=True, help="Hash for HMAC.")
@with_token_options
def mac_file(
    session: Session, choice: TokenChoice, key: str, file: str, out: Path | None, algorithm: str | None, digest: str
) -> int:
    """Compute the MAC of a file with a secret key. The whole file is sent to the cluster or token."""
    options = SignatureOptions(algorithm=algorithm, digest=digest, signers=(ObjectClass.SECRET,))
    return _sign(session, choice, key, file, out, options)


@verb(
    "verify",
    "hsmctl key verify code-sign release.tar.gz --signature release.sig",
    "hsmctl key verify tls-2027 message --signature sig.der --der",
)
@click.argument("key", type=Completed("key"))
@click.argument("file", type=_FILE, default="-")
@click.option(
    "--signature",
    type=click.Path(dir_okay=False),
    required=True,
    help="File that holds the signature: raw, hex or base64.",
)
@_signing_options
@with_token_options
def verify_file(
    session: Session, choice: TokenChoice, key: str, file: str, signature: str, options: SignatureOptions
) -> int:
    """Check a signature or MAC with a key in a cluster or token. Exit code 1 if it is not valid."""
    name = choice.key_name(key)
    replicas = choice.single_token(name.uri)
    seconds = streaming_time_limit(file, choice.seconds)
    signature_bytes = read_all(signature, "signature", choice.seconds)
    signing, why = session.connection.use(KeySignatures).verify(
        replicas, name, read_parts(file, seconds), signature_bytes, options, seconds=seconds
    )
    if signing.hash != options.digest:
        warn_if_typed(session, ("digest",), f"with {signing.algorithm} and this key")
    result = SignatureChecked(key=key, fits=why is None, why=why)
    code = ExitCode.OK if result.fits else ExitCode.NO
    return session.show(CHECKED, result, code=code)


def _sign(
    session: Session,
    choice: TokenChoice,
    key: str,
    file: str,
    out: Path | None,
    options: SignatureOptions,
    bundle: str = "",
) -> int:
    """Compute a signature or MAC of `file`, write or print it, and return the exit code."""
    name = choice.key_name(key)
    replicas = choice.single_token(name.uri)
    seconds = streaming_time_limit(file, choice.seconds)
    parts = read_parts(file, seconds)
    if bundle:
        from hsmctl.key.using.approved_signatures import ApprovedSignatures  # slow to import, and rarely needed

        signatures = session.connection.use(ApprovedSignatures)
        signed = wait_with_progress(session, signatures.sign(replicas, name, parts, options, bundle, seconds=seconds))
    else:
        signed = session.connection.use(KeySignatures).sign(replicas, name, parts, options, seconds=seconds)
    if signed.hash != options.digest:
        warn_if_typed(session, ("digest",), f"with {signed.algorithm} and this key")
    if out is not None:
        write_output(out, NEW_FILE, signed.signature)
    document = SignatureMade(
        key=uri_of(signed.key.identity, fingerprint=name.uri.fingerprint),
        replica=signed.replica,
        algorithm=signed.algorithm,
        hash=signed.hash,
        signature=signed.signature,
        encoding="der" if options.der else "raw",
        written_to=str(out) if out else None,
    )
    code = session.show(SIGNED, document)
    if signed.warning:
        session.out.say(f"warning: {signed.warning}")
    if signed.algorithm == "ecdsa" and not options.der:
        session.out.say("note: the signature is raw (r and s), as in JWT; for OpenSSL, Java and Go, sign with --der")
    return code


def _signed_lines(signed: SignatureMade, _: Page) -> Iterator[str]:
    method = f"{signed.algorithm} {signed.hash}".strip()
    if signed.written_to:
        key = clip_long_words(name_in_result(signed.key))
        yield f"{Mark.REPORTED.glyph} {method} by {key} on {signed.replica}: {signed.written_to}"
    else:
        yield base64.b64encode(signed.signature).decode()


def _checked_lines(result: SignatureChecked, _: Page) -> Iterator[str]:
    if result.fits:
        yield f"{Mark.PROVED.glyph} the signature is valid: {clip_long_words(result.key)}"
    else:
        yield f"{Mark.BAD.glyph} the signature is not valid: {clip_long_words(result.key)}"
    if result.why:
        yield f"  {result.why}"


SIGNED: View[SignatureMade] = View(
    schema="key.sign@1",
    document=SignatureMade,
    lines=_signed_lines,
    names=lambda signed: [signed.signature.hex()],
)
CHECKED: View[SignatureChecked] = View(
    schema="key.verify@1", document=SignatureChecked, lines=_checked_lines, names=lambda checked: [checked.key]
)

verbs = (sign_file, verify_file, mac_file)
