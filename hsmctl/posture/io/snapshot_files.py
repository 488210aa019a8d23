"""Reads snapshots from files; hsmctl writes them as its JSON answer."""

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
    """The snapshot in a file.

    Raises:
        UsageError: the file cannot be read, or is no snapshot.
    """
    try:
        document = json_document(read_text(path, LARGEST_DOCUMENT))
        if document["schema"] != f"hsmctl/{SCHEMA}":
            raise UsageError(
                str(path),
                f"it holds {document['schema']}",
                Command("posture snapshot", cluster=SAME_CLUSTER, options={"--out": Blank("FILE")}),
            )
        return _parsed(document["data"])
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


def _parsed(data: dict[str, Any]) -> PostureSnapshot:
    for number, each in enumerate(data["objects"], 1):
        named = isinstance(each["values"], dict) and (
            each["kind"],
            each["name"],
            each["scope"],
            *each["values"].values(),
        )
        if not named or not all(isinstance(value, str) for value in named):
            raise ValueError(f"object {number} has a value that is not text")
    return PostureSnapshot(
        account=data["account"],
        region=data["region"],
        at=datetime.fromisoformat(data["at"]),
        objects=tuple(SnapshotObject(**each) for each in data["objects"]),
        unread=tuple(UnreadKind(**each) for each in data["unread"]),
    )
