"""Caches what one emulated HSM contributes to `cloudhsm-cli key list`.

`key_requests.py` asks for a digest of all keys and for the keys by reference, and both need every object file. The
results are kept until a token's folder or SoftHSM's change counter changes, so the time of a paged listing does not
grow with keys × pages. Callers must hold the HSM's module lock (`Node.lock`).
"""

import hashlib
from collections.abc import Iterator, Mapping
from pathlib import Path

from hsmctl.lab.hsm.keyring import HsmKey, Keyring
from hsmctl.lab.hsm.softhsm import change_times, read_file


class HsmKeyIndex:
    """Lists the keys of one HSM."""

    def __init__(self, tokens: Path, keyring: Keyring) -> None:
        """Start with an empty cache.

        Args:
            tokens: The folder that has a SoftHSM token folder for each crypto user, named after the user.
            keyring: Reads the keys from the object files in those folders.
        """
        self._tokens = tokens
        self._keyring = keyring
        self._files: dict[str, tuple[int, bytes]] = {}
        """The time of change and the digest of each object file."""
        self._folders: dict[Path, tuple[int, bytes]] = {}
        """The time of change and the change counter of each token."""
        self._digest = ""
        self._keys: dict[str | None, Mapping[str, HsmKey]] = {}

    def digest(self, *, continued: bool = False) -> str:
        """Return a digest of all object files.

        HSMs with the same digest list the same keys, so a client asks only one of them.

        Args:
            continued: True for a later page of a listing. Otherwise every file is checked, which also detects files
                that were overwritten by hand.
        """
        self._forget_if_changed()
        if not self._digest or not continued:
            hasher = hashlib.sha256(self._keyring.token_key)
            for token in self._folders:
                hasher.update(token.name.encode() + b"".join(sorted(self._file_digests(token))))
            if hasher.hexdigest() != self._digest:
                self._keys = {}
            self._digest = hasher.hexdigest()
        return self._digest

    def by_reference(self, user: str | None) -> Mapping[str, HsmKey]:
        """Return the keys that a crypto user can see, by key reference; all keys if `user` is None."""
        self._forget_if_changed()
        if None not in self._keys:
            self._keys[None] = {key.reference: key for key in self._keyring.visible_keys(None)}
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
        for name, modified_ns in change_times(token):
            cached = self._files.get(path := f"{user}/{name}")
            if cached is None or cached[0] != modified_ns:
                try:
                    cached = self._files[path] = (
                        modified_ns,
                        hashlib.sha256(name.encode() + read_file(token, name)).digest(),
                    )
                except FileNotFoundError:
                    continue
            yield cached[1]
