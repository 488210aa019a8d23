"""Manifests as files: JSON, with the signature in FILE.sig and the public key in FILE.pem, as for posture reports."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from hashlib import sha256
from pathlib import Path
from typing import Any

from hsmctl.base.documents import TooManyValues, json_document, reading_fault
from hsmctl.base.errors import Conflict, UsageError, explained
from hsmctl.base.json_encoding import indented
from hsmctl.base.output_files import check_outputs, write_output
from hsmctl.base.private_files import write_private
from hsmctl.base.text_file import LARGEST_DOCUMENT, decoded, read_limited
from hsmctl.host.approval import SigningKey
from hsmctl.posture.io.detached_signature import key_fingerprint, signed_by
from hsmctl.recovery.output_kinds import MANIFEST_FILE
from hsmctl.recovery.rules.manifest import Manifest, ManifestEntry

_FORMAT = "hsmctl/manifest@1"
_HINT = "give a file that recovery manifest wrote, with its .sig and .pem beside it"


@dataclass(frozen=True, slots=True)
class SignedManifest:
    """The bytes of a manifest with their signature."""

    data: bytes
    signature: bytes
    public_key: str

    @classmethod
    def of(cls, manifest: Manifest, key: SigningKey) -> SignedManifest:
        """Sign a manifest."""
        data = f"{indented({'format': _FORMAT, 'manifest': manifest})}\n".encode()
        return cls(data, key.sign_document(data), key.public_key)

    @classmethod
    def read(cls, file: Path, signer: Path | None) -> SignedManifest:
        """Read a manifest and verify it with this public key, or with the one beside it.

        Raises:
            UsageError: a file cannot be read.
            Conflict: the signature does not fit.
        """
        key = signer or Path(f"{file}.pem")
        found = cls(_read(file), _read(Path(f"{file}.sig")), decoded(_read(key), str(key)))
        try:
            signed = signed_by(found.public_key, found.signature, found.data)
        except UsageError as error:
            raise UsageError(str(key), error.why, _HINT) from error
        if not found.signature:
            raise Conflict(f"{file}.sig", "the file is empty", "use an unchanged copy")
        if not signed:
            raise Conflict(
                str(file),
                f"it was modified, or signed with a different key{_damage(found.data)}",
                "use an unchanged copy",
            )
        return found

    @property
    def digest(self) -> str:
        """Return the SHA-256 of the file."""
        return sha256(self.data).hexdigest()

    @property
    def signer(self) -> str:
        """Return the SHA-256 of the public key."""
        return key_fingerprint(self.public_key)

    def write(self, file: Path) -> None:
        """Write the three files for the user, the manifest last.

        Raises:
            UsageError: they cannot be written, or would replace other files than those of a manifest.
        """
        check_outputs((file, MANIFEST_FILE))
        for end, data in self._parts().items():
            write_output(Path(f"{file}{end}"), MANIFEST_FILE.beside.get(end, MANIFEST_FILE), data)

    def keep(self, file: Path) -> None:
        """Write the three files in the state folder, the manifest last."""
        with explained(file, "written"):
            for end, data in self._parts().items():
                write_private(Path(f"{file}{end}"), data)

    def _parts(self) -> dict[str, bytes]:
        return {".sig": self.signature, ".pem": self.public_key.encode(), "": self.data}


def read_manifest(file: Path, digest: str) -> Manifest:
    """Return the manifest in a file whose signature was verified when it had this SHA-256."""
    data = _read(file)
    if sha256(data).hexdigest() != digest:
        raise Conflict(str(file), "it was changed after its signature was verified", "use an unchanged copy")
    try:
        document = json_document(data)
        if document["format"] != _FORMAT:
            raise UsageError(str(file), f"its format is not {_FORMAT}", "update hsmctl")
        return _manifest(document["manifest"])
    except (ValueError, KeyError, TypeError) as error:
        raise UsageError(str(file), f"it is not a manifest: {reading_fault(error)}", _HINT) from error


def _damage(data: bytes) -> str:
    try:
        json_document(data)
    except TooManyValues as error:
        return f"; {error}"
    except ValueError as error:
        return f"; it is not JSON: {error}"
    return ""


def _manifest(fields: Mapping[str, Any]) -> Manifest:
    """Parse a manifest. One that 0.2.0 or an earlier version has signed has the keys of `as_user` alone."""
    return Manifest(
        cluster_id=str(fields["cluster_id"]),
        taken_at=datetime.fromisoformat(fields["taken_at"]).astimezone(UTC),
        as_user=str(fields["as_user"]),
        listed_by=tuple(str(user).lower() for user in fields.get("listed_by", [fields["as_user"]])),
        has_all_keys=bool(fields.get("has_all_keys", not fields["hidden_keys"])),
        hidden_keys=int(fields["hidden_keys"]),
        users=tuple(ManifestEntry(**each) for each in fields["users"]),
        keys=tuple(ManifestEntry(**each) for each in fields["keys"]),
    )


def _read(file: Path) -> bytes:
    try:
        with file.open("rb") as stream:
            return read_limited(stream, str(file), LARGEST_DOCUMENT)
    except OSError as error:
        raise UsageError(str(file), error.strerror or str(error), _HINT) from error
