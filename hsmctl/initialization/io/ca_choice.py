"""Opens the CA that signs a cluster's CSR, as the options of `cluster init` or `cluster up` selected it."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

from hsmctl.base.clock import Clock
from hsmctl.base.command import ShellCommand
from hsmctl.base.errors import Conflict, Denied, UsageError
from hsmctl.base.output_files import check_outputs, write_output
from hsmctl.base.pem import pem_blocks, read_certificates
from hsmctl.base.secret import Prompt, PromptKind, Secret, Source, read_secret
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_file import read_bytes
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.cluster.io.certificate_rules import in_issuing_order
from hsmctl.cluster.output_kinds import NEW_CA_FILE, NEW_CA_KEY
from hsmctl.cluster.rules.initialization import CaChoice, CaKind
from hsmctl.connection import Connection, Service
from hsmctl.initialization.authority import Authority
from hsmctl.initialization.io.ca_folder import SoftwareAuthority
from hsmctl.initialization.token_ca import TokenAuthority
from hsmctl.key.using.certificates import KeyCertificates
from hsmctl.token.rules.key_name import KeyName

_HINT = "--ca-key FILE --ca-cert FILE, --ca-token NAME --ca-key KEY, --ca-key-out FILE, or --signed-cert FILE"


def make_passphrase_reader(ask: Callable[[Prompt], Secret]) -> Callable[[CaChoice], Secret]:
    """Return a function that reads a software CA's passphrase from its file, or prompts with `ask`.

    The passphrase for a key that is yet to be created must be typed twice.
    """

    def read(choice: CaChoice) -> Secret:
        if choice.ca is CaKind.FILE:
            _check_encrypted(choice.key)
        file = choice.passphrase_file
        prompt = Prompt(PromptKind.PASSPHRASE, choice.key)
        if file:
            return read_secret(Source.of_option(file), lambda: ask(prompt))
        passphrase = ask(prompt)
        if _has_new_key(choice) and ask(prompt.for_confirmation()) != passphrase:
            raise UsageError(prompt, "the two entries do not match", "try again")
        return passphrase

    return read


def _check_encrypted(path: str) -> None:
    """Refuse a file that is no encrypted key before a passphrase is asked for."""
    pem = _read_as_pem(path, _read_pem_blocks)
    if "PRIVATE KEY-----" not in pem:
        raise Denied("cannot decrypt the CA's key", f"{path} holds no private key in PEM", "check the path")
    if "ENCRYPTED" not in pem:
        encrypted = f"{path}.encrypted"
        why = "it is not encrypted, so anyone who can read the file could sign cluster certificates"
        encrypt = ShellCommand(t"openssl pkcs8 -topk8 -in {path} -out {encrypted}")
        raise Conflict(
            "the CA's key is refused", why, "run " + encrypt + shell_line(t", then use --ca-key {encrypted}")
        )


def _has_new_key(choice: CaChoice) -> bool:
    return choice.ca is CaKind.NEW and not Path(choice.key).exists()


class NamedAuthorities(Service):
    """Opens, creates and describes the CA that a `CaChoice` selects."""

    def create(self, choice: CaChoice, unfinished_ca: str | None, remember: Callable[[str], None]) -> None:
        """Create the key and certificate files of a new CA, or complete those of an interrupted run.

        If an earlier run has written the key, it is kept: a missing certificate file is written from `unfinished_ca`,
        after checking that the key matches, and nothing is done if both files are there.

        Raises Denied if the context is protected and --accept-software-ca was not given.

        Raises UsageError if one of the files exists and is not of this CA, or the key would be in the state folder.

        Args:
            unfinished_ca: The certificate (PEM) that an earlier run created for this cluster, or None.
            remember: Stores the new certificate before any file is written, so that a later run can recognize the
                files.
        """
        from hsmctl.cluster.io.ca_signing import create_ca, matching_key

        self._check_software_ca_allowed(choice)
        self._check_key_folder(choice)
        key = Path(choice.key)
        certificate = Path(choice.certificate)
        if unfinished_ca and key.is_file():
            if not certificate.exists():
                key_pem = _read_as_pem(choice.key, _read_pem_blocks).encode()
                matching_key(unfinished_ca.encode(), key_pem, self._passphrase(choice))
                write_output(certificate, NEW_CA_FILE, unfinished_ca.encode())
                return
            if _read_as_pem(choice.certificate) == unfinished_ca:
                return
        check_outputs((key, NEW_CA_KEY))
        certificate_pem, encrypted_key = create_ca(
            choice.name, self._passphrase(choice), self.clock.now(), rsa_key=False
        )
        remember(certificate_pem.decode())
        write_output(key, NEW_CA_KEY, encrypted_key)
        write_output(certificate, NEW_CA_FILE, certificate_pem)

    def open(self, choice: CaChoice) -> Authority:
        """Return the selected CA, ready to sign.

        Raises Conflict if the CA's files cannot be read.

        Raises Denied if the context is protected and --accept-software-ca was not given.

        Raises UsageError if no CA is selected.
        """
        if choice.is_software:
            self._check_software_ca_allowed(choice)
        if choice.ca is CaKind.FILE and Path(choice.key).is_file():  # a plan can be made without the key
            _check_encrypted(choice.key)
        match choice.ca:
            case CaKind.CONTEXT if (authority := self.use(lab_authority)) is not None:
                return authority
            case CaKind.FILE | CaKind.NEW:
                return _FileAuthority(choice, self._passphrase, self.clock)
            case CaKind.TOKEN:
                return self._open_token_ca(choice)
            case CaKind.OFFLINE:
                return _OfflineAuthority(choice)
        raise UsageError("no CA given", "a CA is needed to sign the CSR", _HINT)

    def check_usable(self, choice: CaChoice) -> None:
        """Find out, without signing, whether a CA in files or on a token can sign later.

        Raises:
            Denied: as `open`, or the passphrase is wrong.
            Conflict: the key is not that of the certificate.
            UsageError: there is no passphrase, a new key would be in the state folder, or the token's host lacks
                python-pkcs11.
        """
        from hsmctl.cluster.io.ca_signing import matching_key

        if choice.ca is CaKind.TOKEN:
            self._open_token_ca(choice).check()
        if not choice.is_software:
            return
        self._check_software_ca_allowed(choice)
        if choice.ca is CaKind.NEW:
            self._check_key_folder(choice)
            self._passphrase(choice)
        else:
            key = _read_as_pem(choice.key, _read_pem_blocks).encode()
            matching_key(_read_as_pem(choice.certificate, _read_chain).encode(), key, self._passphrase(choice))

    def secrets(self, choice: CaChoice) -> Iterator[StepSecret]:
        """Yield the PIN or passphrase that using the CA may prompt for, so that it can be asked in advance."""
        connection = self.connection
        if choice.ca is CaKind.TOKEN:
            token = partial(connection.replicas.token, choice.token)
            yield StepSecret(
                read=lambda: connection.logins.get(token()),
                test=partial(self.check_usable, choice),
                key=choice.key,
                is_on_token=True,
            )
        elif choice.is_software:
            yield StepSecret(read=partial(self.check_usable, choice), is_new=_has_new_key(choice), key=choice.key)

    def known_certificate(self, choice: CaChoice) -> str | None:
        """Return the CA's certificate or chain in PEM if it can be read without a login; otherwise None."""
        if choice.ca is CaKind.NEW:
            return None
        path = choice.anchor if choice.ca is CaKind.OFFLINE else choice.certificate
        if path:
            return _read_as_pem(path, _read_chain)
        return None

    def describe(self, choice: CaChoice) -> str:
        """Return a description of the CA for people, such as `software CA /media/ca/ca.key`."""
        descriptions = {
            CaKind.CONTEXT: "the context's CA",
            CaKind.FILE: f"software CA {choice.key}",
            CaKind.TOKEN: f"CA key {choice.key} on {choice.token}",
            CaKind.NEW: f"new software CA {choice.key}",
            CaKind.OFFLINE: "offline CA",
        }
        return descriptions[choice.ca] if choice.ca else "no CA"

    def _open_token_ca(self, choice: CaChoice) -> TokenAuthority:
        """Return a CA whose key is on a token; without a certificate file, the token holds the certificate too."""
        anchor = ""
        if choice.certificate:
            anchor = _read_as_pem(choice.certificate, _read_chain)
        return TokenAuthority(
            certificates=self.use(KeyCertificates),
            journal=self.journal,
            replica=self.connection.replicas.token(choice.token),
            key=KeyName.parse(choice.key),
            anchor=anchor,
        )

    def _passphrase(self, choice: CaChoice) -> Secret:
        logins = self.connection.logins
        file = Source.of_option(choice.passphrase_file)
        if choice.passphrase_file and file.is_read_once:  # several steps need it, so it is kept like a typed one
            read = make_passphrase_reader(lambda prompt: logins.secret(file, prompt, None))
            return read(replace(choice, passphrase_file=""))
        return make_passphrase_reader(lambda prompt: logins.secret_for_change(prompt, None))(choice)

    def _check_key_folder(self, choice: CaChoice) -> None:
        if Path(choice.key).resolve().is_relative_to(self.connection.settings.state_folder.resolve()):
            why = "private keys are not kept in the state folder"
            raise UsageError(f"--ca-key-out {choice.key}", why, "choose another folder")

    def _check_software_ca_allowed(self, choice: CaChoice) -> None:
        if self.context.protect and not choice.accepted:
            raise Denied(
                "a software CA",
                "the context is protected, and a key file can be copied",
                "--accept-software-ca REASON",
            )


class _FileAuthority:
    """A CA with an encrypted key file and a certificate file."""

    def __init__(self, choice: CaChoice, passphrase: Callable[[CaChoice], Secret], clock: Clock) -> None:
        self._choice = choice
        self._passphrase = passphrase
        self._clock = clock

    def certificate(self) -> str:
        """Return the CA's certificate, or its chain up to the root, in PEM."""
        return _read_as_pem(self._choice.certificate, _read_chain)

    def sign(self, csr: str) -> str:
        """Sign the CSR, and return the certificate in PEM."""
        from hsmctl.cluster.io.ca_signing import sign_csr

        key = _read_as_pem(self._choice.key, _read_pem_blocks).encode()
        return sign_csr(csr, self.certificate().encode(), key, self._passphrase(self._choice), self._clock.now())


class _OfflineAuthority:
    """Stands in for an offline CA, which has already signed the CSR."""

    def __init__(self, choice: CaChoice) -> None:
        self._choice = choice

    def certificate(self) -> str:
        """Return the trust anchor in PEM."""
        return _read_as_pem(self._choice.anchor, _read_chain)

    def sign(self, csr: str) -> str:  # noqa: ARG002 - already signed; the caller compares it with the CSR
        """Return the certificate that the offline CA signed, in PEM."""
        return _read_as_pem(self._choice.signed)


def _read_chain(path: Path) -> str:
    pem = read_certificates(path)
    if not pem.strip():
        raise Conflict(str(path), "it holds no certificate", "check the path")
    return in_issuing_order(pem)


def _read_pem_blocks(path: Path) -> str:
    return "".join(block.pem.decode() for block in pem_blocks(read_bytes(path), str(path)))


def _read_as_pem(path: str, read: Callable[[Path], str] = read_certificates) -> str:
    """Read a file with `read` and return PEM text; files saved on Windows and DER certificates work too."""
    try:
        return read(Path(path))
    except OSError as error:
        raise Conflict(path, str(error.strerror), "check the path") from error


def lab_authority(connection: Connection) -> Authority | None:
    """Return the lab's own customer CA; None outside the lab, where the operator must name a CA.

    Only the lab's context has `own_secrets` set.
    """
    certificate = connection.context.customer_ca
    if connection.context.conveniences.own_secrets and certificate:
        return SoftwareAuthority.in_lab(certificate.parent)
    return None
