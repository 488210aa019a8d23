"""Looks on this machine for the manifest that an earlier restore test has used."""

from hashlib import file_digest
from pathlib import Path

from hsmctl.cluster.rules.past_drills import PastDrill


def has_manifest_of(drill: PastDrill) -> bool:
    """Return whether the drill's manifest is at its path, and unchanged."""
    file = Path(drill.manifest)
    try:
        if not file.is_file():
            return False
        with file.open("rb") as stream:
            return file_digest(stream, "sha256").hexdigest() == drill.manifest_sha256
    except OSError:
        return False
