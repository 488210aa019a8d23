"""Caches the credentials of assumed roles in the AWS CLI's folder, in the format that the AWS CLI uses.

One MFA code then serves both programs until the credentials expire. `sign_in.py` hands the cache to botocore.
"""

import json
from datetime import datetime
from pathlib import Path
from typing import Any

from hsmctl.base.private_files import write_atomically
from hsmctl.base.progress import PROGRESS

FOLDER = "~/.aws/cli/cache"
_SECRETS = ("AccessKeyId", "SecretAccessKey", "SessionToken")

_unsaved: dict[Path, dict[str, Any]] = {}
"""The entries that could not be written to disk, by path. They still serve the other sessions of this process."""


class RoleCache:
    """A cache for botocore. Unlike botocore's own, it survives a damaged file and a folder that cannot be written."""

    def __init__(self, own_folder: Path | None = None) -> None:
        """Prepare the cache.

        Args:
            own_folder: Where to write instead of the AWS CLI's folder, which is then only read. That keeps the
                credentials of an emulator away from the AWS CLI.
        """
        self._shared_folder = Path(FOLDER).expanduser()
        self._folder = own_folder or self._shared_folder

    def __contains__(self, key: str) -> bool:
        return self._entry(key) is not None

    def __getitem__(self, key: str) -> dict[str, Any]:
        entry = self._entry(key)
        if entry is None:
            raise KeyError(key)
        return entry

    def __setitem__(self, key: str, answer: dict[str, Any]) -> None:
        path = self._folder / f"{key}.json"
        text = json.dumps(answer, default=datetime.isoformat)
        try:
            self._folder.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._folder.mkdir(mode=0o700, exist_ok=True)
            write_atomically(path, text.encode(), 0o600)
        except OSError as error:
            PROGRESS.debug("the role's credentials are not saved in %s: %s", self._folder, error.strerror)
            _unsaved[path] = json.loads(text)
        else:
            _unsaved.pop(path, None)

    def _entry(self, key: str) -> dict[str, Any] | None:
        """Return the cached response of STS, or None if there is no usable one."""
        return self._read(self._folder / f"{key}.json") or self._read(self._shared_folder / f"{key}.json")

    def _read(self, path: Path) -> dict[str, Any] | None:
        from botocore.utils import parse_timestamp

        try:
            entry: dict[str, Any] = _unsaved.get(path) or json.loads(path.read_bytes())
            credentials = entry["Credentials"]
            has_secrets = all(isinstance(credentials[name], str) for name in _SECRETS)
            has_time_zone = parse_timestamp(credentials["Expiration"]).tzinfo is not None
        except OSError, ValueError, LookupError, TypeError:
            return None
        if has_secrets and has_time_zone:
            return entry
        return None
