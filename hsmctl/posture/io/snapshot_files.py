"""Reads a posture snapshot from a file, for `posture diff`.

The file is the JSON answer of `posture snapshot`.
"""

from pathlib import Path

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.documents import json_document
from hsmctl.base.errors import UsageError
from hsmctl.base.text_file import LARGEST_DOCUMENT, read_text
from hsmctl.base.typed_json import read_member
from hsmctl.posture.rules.snapshot import PostureSnapshot

SCHEMA = "posture.snapshot@1"


def read_snapshot(path: Path) -> PostureSnapshot:
    """Return the snapshot in a file. Raises UsageError if the file cannot be read, or is not a snapshot."""
    hint = Command("posture snapshot", cluster=SAME_CLUSTER, options={"--out": Blank("FILE")})
    try:
        document = json_document(read_text(path, LARGEST_DOCUMENT))
        if read_member(document, "schema", str) != f"hsmctl/{SCHEMA}":
            raise UsageError(str(path), f"it holds {document['schema']}", hint)
        return read_member(document, "data", PostureSnapshot)
    except OSError as error:
        raise UsageError(str(path), error.strerror or str(error), hint) from error
    except ValueError as error:
        raise UsageError(str(path), f"not a snapshot of hsmctl: {error}", hint) from error
