"""What an HSM contributes to `key list`: a digest of its keys, and the keys by reference.

Both look at every object file. For the further pages of a listing they are kept while no token's folder or change
counter has changed, so the time of a listing does not grow with keys × pages. Callers hold the lock of the module.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from pathlib import Path

from hsmctl.lab.hsm.keyring import HsmKey, Keyring
from hsmctl.lab.hsm.softhsm import change_times, read_file


class HsmKeyIndex:
    """Lists the keys of one HSM."""

    def __init__(self, tokens: Path, keyring: Keyring) -> None:
        self._tokens = tokens
        self._keyring = keyring
        self._files: dict[str, tuple[int, bytes]] = {}
        """The time of change and the digest of each object file."""
        self._folders: dict[Path, tuple[int, bytes]] = {}
        """The time of change and the change counter of each token."""
        self._digest = ""
        self._keys: dict[str | None, Mapping[str, HsmKey]] = {}

    def digest(self, *, continued: bool = False) -> str:
        """Digest all object files. HSMs with the same digest list the same keys, so a client asks one of them.

        Unless a listing is `continued`, this also notices files that were overwritten by hand.
        """
        self._forget_if_changed()
        if not self._digest or not continued:
            whole = hashlib.sha256(self._keyring.token_key)
            for token in self._folders:
                whole.update(token.name.encode() + b"".join(sorted(self._file_digests(token))))
            if whole.hexdigest() != self._digest:
                self._keys = {}
            self._digest = whole.hexdigest()
        return self._digest

    def by_reference(self, user: str | None) -> Mapping[str, HsmKey]:
        """Return the keys that a crypto user can see; all keys if None."""
        self._forget_if_changed()
        if None not in self._keys:
            self._keys[None] = {key.reference: key for key in self._keyring.visible(None)}
        if user not in self._keys:
            self._keys[user] = {
                reference: key for reference, key in self._keys[None].items() if key.is_visible_to(user)
            }
        return self._keys[user]

    def _forget_if_changed(self) -> None:
        tokens = (self._tokens / user for user in sorted(self._keyring.users))
        folders = {token: (token.stat().st_mtime_ns, read_file(token, "generation")) for token in tokens}
        if folders != self._folders:
            self._folders = folders
            self._digest = ""
            self._keys = {}

    def _file_digests(self, token: Path) -> Iterator[bytes]:
        """Yield the digest of each object file and its name; a file is read again only after a change."""
        user = token.name
        for name, changed in change_times(token):
            seen = self._files.get(path := f"{user}/{name}")
            if seen is None or seen[0] != changed:
                try:
                    seen = self._files[path] = changed, hashlib.sha256(name.encode() + read_file(token, name)).digest()
                except FileNotFoundError:
                    continue
            yield seen[1]
