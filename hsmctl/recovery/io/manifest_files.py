"""Signs, writes, reads and verifies manifest files.

A manifest is a JSON file, with the signature in FILE.sig and the public key in FILE.pem, like a posture report.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from hashlib import sha256
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import Prehashed
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from hsmctl.base.documents import TooManyValues, json_document
from hsmctl.base.errors import Conflict, UsageError, file_errors
from hsmctl.base.json_encoding import json_text
from hsmctl.base.output_files import check_outputs, write_output
from hsmctl.base.private_files import write_private
from hsmctl.base.text_file import LARGEST_DOCUMENT, decode_text, read_limited
from hsmctl.base.typed_json import StoredForm, read_as, read_member
from hsmctl.host.approval import SigningKey
from hsmctl.posture.io.detached_signature import is_signed_by, key_fingerprint
from hsmctl.recovery.output_kinds import MANIFEST_FILE
from hsmctl.recovery.rules.manifest import Manifest, ManifestEntry

_FORMAT = "hsmctl/manifest@1"
_ENTRY = StoredForm(ManifestEntry, is_closed=True)
_HINT = "give a file that recovery manifest wrote, with its .sig and .pem beside it"


@dataclass(frozen=True, slots=True)
class SignedManifest:
    """The bytes of a manifest file, with their signature and the signer's public key as PEM."""

    data: bytes
    signature: bytes
    public_key: str

    @classmethod
    def of(cls, manifest: Manifest, key: SigningKey) -> SignedManifest:
        """Sign a manifest."""
        data = f"{json_text({'format': _FORMAT, 'manifest': manifest})}\n".encode()
        return cls(data, key.sign_document(data), key.public_key)

    @classmethod
    def with_one_time_key(cls, manifest: Manifest) -> SignedManifest:
        """Sign a manifest with a new key, which is kept nowhere."""
        key = ec.generate_private_key(ec.SECP256R1())
        public_key = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
        return cls.of(manifest, SigningKey(public_key, lambda digest: key.sign(digest, ec.ECDSA(Prehashed(SHA256())))))

    @classmethod
    def read(cls, file: Path, signer: Path | None) -> SignedManifest:
        """Read a manifest, and verify it with the public key in the file `signer`, or else in FILE.pem.

        Raises UsageError if a file cannot be read, and Conflict if the signature does not match.
        """
        key_file = signer or Path(f"{file}.pem")
        signed_manifest = cls(
            _read_file(file), _read_file(Path(f"{file}.sig")), decode_text(_read_file(key_file), str(key_file))
        )
        try:
            is_valid = is_signed_by(signed_manifest.public_key, signed_manifest.signature, signed_manifest.data)
        except UsageError as error:
            raise UsageError(str(key_file), error.why, _HINT) from error
        if not signed_manifest.signature:
            raise Conflict(f"{file}.sig", "the file is empty", "use an unchanged copy")
        if not is_valid:
            raise Conflict(
                str(file),
                f"it was modified, or signed with a different key{_describe_damage(signed_manifest.data)}",
                "use an unchanged copy",
            )
        return signed_manifest

    @property
    def digest(self) -> str:
        """The SHA-256 of the manifest file."""
        return sha256(self.data).hexdigest()

    @property
    def signer(self) -> str:
        """The SHA-256 of the signer's public key."""
        return key_fingerprint(self.public_key)

    def write(self, file: Path) -> None:
        """Write the three files to a path that the operator chose, the manifest last.

        Raises UsageError if they cannot be written, or would replace files that do not belong to a manifest.
        """
        check_outputs((file, MANIFEST_FILE))
        for suffix, data in self._contents_by_suffix().items():
            write_output(Path(f"{file}{suffix}"), MANIFEST_FILE.beside.get(suffix, MANIFEST_FILE), data)

    def keep(self, file: Path) -> None:
        """Write the three files to a path in hsmctl's state folder, the manifest last."""
        with file_errors(file, "written"):
            for suffix, data in self._contents_by_suffix().items():
                write_private(Path(f"{file}{suffix}"), data)

    def _contents_by_suffix(self) -> dict[str, bytes]:
        return {".sig": self.signature, ".pem": self.public_key.encode(), "": self.data}


def read_manifest(file: Path, digest: str) -> Manifest:
    """Parse a manifest file whose signature was verified earlier, when its SHA-256 was `digest`.

    Raises Conflict if it has changed since, and UsageError if it is not a manifest of a known format.
    """
    data = _read_file(file)
    if sha256(data).hexdigest() != digest:
        raise Conflict(str(file), "it was changed after its signature was verified", "use an unchanged copy")
    try:
        document = json_document(data)
        if read_member(document, "format", str) != _FORMAT:
            raise UsageError(str(file), f"its format is not {_FORMAT}", "update hsmctl")
        return _parse_manifest(read_member(document, "manifest", dict[str, object]))
    except ValueError as error:
        raise UsageError(str(file), f"it is not a manifest: {error}", _HINT) from error


def _describe_damage(data: bytes) -> str:
    """Return a remark for the error message if the data cannot be parsed as JSON; otherwise an empty string."""
    try:
        json_document(data)
    except TooManyValues as error:
        return f"; {error}"
    except ValueError as error:
        return f"; it is not JSON: {error}"
    return ""


def _parse_manifest(fields: Mapping[str, object]) -> Manifest:
    """Parse a manifest. One from hsmctl 0.2.0 or earlier has no `listed_by`, and only the keys of `as_user`."""
    earlier = {"listed_by": [fields.get("as_user")], "has_all_keys": not fields.get("hidden_keys")}
    manifest = read_as(Manifest, {**earlier, **fields}, _ENTRY)
    return replace(manifest, listed_by=tuple(user.lower() for user in manifest.listed_by))


def _read_file(file: Path) -> bytes:
    try:
        with file.open("rb") as stream:
            return read_limited(stream, str(file), LARGEST_DOCUMENT)
    except OSError as error:
        raise UsageError(str(file), error.strerror or str(error), _HINT) from error
