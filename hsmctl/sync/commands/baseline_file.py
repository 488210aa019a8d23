"""Reads and writes the JSON file of `sync check --baseline` and `--save-baseline`.

A later check compares with the baseline to notice a key that every HSM has lost. Each key is stored with its identity
(class, id and label) and its fingerprints (`Material`), such as a check value or a digest of the public key. `keys` are
those that the configured user saw, and `further_keys` those that only other crypto users saw. The file holds no secret.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from datetime import datetime
from pathlib import Path
from typing import Any

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.documents import json_document, reading_fault
from hsmctl.base.errors import Conflict, Denied, UsageError
from hsmctl.base.json_encoding import json_value
from hsmctl.base.output_files import FileKind, write_output
from hsmctl.base.text_file import LARGEST_DOCUMENT, read_text
from hsmctl.base.text_format import shell_word
from hsmctl.sync.rules.replicas.baseline import Baseline, KeyValues
from hsmctl.token.rules.key import Identity, Material, MaterialKind, ObjectClass

_SCHEMA = "hsmctl/sync.baseline@1"
_HINT = "create one: " + Command("sync check", cluster=SAME_CLUSTER, options={"--save-baseline": Blank("FILE")})
BASELINE_FILE = FileKind(
    earlier=rb'\{\s*"schema": ?"hsmctl/sync\.baseline@', mode=0o600, updated=True, makes_folder=True
)
"""How the file is written. `earlier` recognizes an older baseline, which may be replaced."""


def load_baseline(path: Path) -> Baseline:
    """Read a baseline file.

    Raises:
        Conflict: there is no such file.
        Denied: it may not be read.
        UsageError: it is not a baseline file, or a newer hsmctl wrote it.
    """
    try:
        document = json_document(read_text(path, LARGEST_DOCUMENT))
        if not isinstance(document, dict) or document.get("schema") != _SCHEMA:
            raise UsageError(str(path), f"not a baseline file (schema {_SCHEMA})", _HINT)
        further_keys = dict(document.get("further_keys", {}))
        return Baseline(
            taken_at=datetime.fromisoformat(document["taken_at"]),
            keys=dict(map(_parse_key_entry, document["keys"])),
            user=str(document.get("user", "")),
            further_keys={user: dict(map(_parse_key_entry, entries)) for user, entries in further_keys.items()},
        )
    except FileNotFoundError as error:
        raise Conflict(str(path), "no such file", _HINT) from error
    except OSError as error:
        raise Denied(str(path), error.strerror or str(error), f"ls -l {shell_word(path)}") from error
    except (KeyError, TypeError, ValueError) as error:
        raise UsageError(str(path), f"not a valid baseline file: {reading_fault(error)}", _HINT) from error


def save_baseline(path: Path, baseline: Baseline) -> None:
    """Write a baseline file, readable only by its owner.

    Raises:
        HsmctlError: as `write_output`.
    """
    document = {
        "schema": _SCHEMA,
        "taken_at": json_value(baseline.taken_at),
        "user": baseline.user,
        "keys": list(_key_entries(baseline.keys)),
        "further_keys": {user: list(_key_entries(keys)) for user, keys in baseline.further_keys.items()},
    }
    write_output(path, BASELINE_FILE, json.dumps(document, indent=1).encode() + b"\n")


def _key_entries(keys: KeyValues) -> Iterator[Mapping[str, object]]:
    """Yield the JSON object of each key, with its id, label and digests in hex."""
    for identity, materials in keys.items():
        fingerprints = [
            {"kind": material.kind.value, "by": material.by, "digest": material.digest.hex()}
            for material in sorted(materials)
        ]
        yield {
            "class": identity.object_class.value,
            "id": identity.key_id.hex(),
            "label": identity.label.hex(),
            "fingerprints": fingerprints,
        }


def _parse_key_entry(entry: Mapping[str, Any]) -> tuple[Identity, frozenset[Material]]:
    """Return the identity and the fingerprints in one key's JSON object."""
    identity = Identity(ObjectClass(entry["class"]), bytes.fromhex(entry["id"]), bytes.fromhex(entry["label"]))
    fingerprints = (
        Material(MaterialKind(fingerprint["kind"]), bytes.fromhex(fingerprint["digest"]), str(fingerprint["by"]))
        for fingerprint in entry["fingerprints"]
    )
    return identity, frozenset(fingerprints)
