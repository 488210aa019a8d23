"""Reads a posture snapshot from a file, for `posture diff`.

The file is the JSON answer of `posture snapshot`.
"""

from __future__ import annotations

from datetime import datetime
from pathlib import Path
from typing import Any

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.documents import json_document, reading_fault
from hsmctl.base.errors import UsageError
from hsmctl.base.text_file import LARGEST_DOCUMENT, read_text
from hsmctl.posture.rules.snapshot import PostureSnapshot, SnapshotObject, UnreadKind

SCHEMA = "posture.snapshot@1"


def read_snapshot(path: Path) -> PostureSnapshot:
    """Return the snapshot in a file. Raises UsageError if the file cannot be read, or is not a snapshot."""
    try:
        document = json_document(read_text(path, LARGEST_DOCUMENT))
        if document["schema"] != f"hsmctl/{SCHEMA}":
            raise UsageError(
                str(path),
                f"it holds {document['schema']}",
                Command("posture snapshot", cluster=SAME_CLUSTER, options={"--out": Blank("FILE")}),
            )
        return _parse_snapshot(document["data"])
    except OSError as error:
        raise UsageError(
            str(path),
            error.strerror or str(error),
            Command("posture snapshot", cluster=SAME_CLUSTER, options={"--out": Blank("FILE")}),
        ) from error
    except (ValueError, KeyError, TypeError) as error:
        why = f"not a snapshot of hsmctl: {reading_fault(error)}"
        raise UsageError(
            str(path), why, Command("posture snapshot", cluster=SAME_CLUSTER, options={"--out": Blank("FILE")})
        ) from error


def _parse_snapshot(data: dict[str, Any]) -> PostureSnapshot:
    """Convert the member `data` of the JSON. Raises ValueError, KeyError or TypeError if it has another form."""
    for number, item in enumerate(data["objects"], 1):
        if not _has_only_text(item):
            raise ValueError(f"object {number} has a value that is not text")
    return PostureSnapshot(
        account=data["account"],
        region=data["region"],
        at=datetime.fromisoformat(data["at"]),
        objects=tuple(SnapshotObject(**item) for item in data["objects"]),
        unread=tuple(UnreadKind(**unread) for unread in data["unread"]),
        only_clusters=tuple(data.get("only_clusters", ())),
    )


def _has_only_text(item: dict[str, Any]) -> bool:
    if not isinstance(item["values"], dict):
        return False
    texts = (item["kind"], item["name"], item["scope"], *item["values"].values())
    return all(isinstance(text, str) for text in texts)
