"""Reads and writes the JSON file of `sync check --baseline` and `--save-baseline`.

A later check compares with the baseline to notice a key that every HSM has lost. Each key is stored with its identity
(class, id and label) and its fingerprints (`Material`), such as a check value or a digest of the public key. `keys` are
those that the configured user saw, and `further_keys` those that only other crypto users saw. The file holds no secret.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.documents import json_document
from hsmctl.base.errors import Conflict, Denied, UsageError
from hsmctl.base.json_encoding import json_value
from hsmctl.base.output_files import write_output
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_file import LARGEST_DOCUMENT, read_text
from hsmctl.base.typed_json import StoredForm, read_as
from hsmctl.sync.checking.output_kinds import BASELINE_FILE
from hsmctl.sync.rules.checking.baseline import Baseline, BaselineKey, keys_of_name
from hsmctl.token.rules.key import Identity, Material

_SCHEMA = "hsmctl/sync.baseline@1"
_HINT = "create one: " + Command("sync check", cluster=SAME_CLUSTER, options={"--save-baseline": Blank("FILE")})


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
        return read_as(Baseline, document, *_FORMS)
    except FileNotFoundError as error:
        raise Conflict(str(path), "no such file", _HINT) from error
    except OSError as error:
        raise Denied(str(path), error.strerror or str(error), shell_line(t"ls -l {path}")) from error
    except ValueError as error:
        raise UsageError(str(path), f"not a valid baseline file: {error}", _HINT) from error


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


def _key_entries(keys: Sequence[BaselineKey]) -> Iterator[Mapping[str, object]]:
    """Yield the JSON object of each key, with its id, label and digests in hex."""
    for identity, materials, key_type in keys:
        fingerprints = [
            {"kind": material.kind.value, "by": material.by, "digest": material.digest.hex()}
            for material in sorted(materials)
        ]
        yield {
            "class": identity.object_class.value,
            "id": identity.key_id.hex(),
            "label": identity.label.hex(),
            "type": key_type,
            "fingerprints": fingerprints,
        }


def _single_keys(entries: list[BaselineKey]) -> Sequence[BaselineKey]:
    """Before 0.7.0, all keys with one name shared an entry."""
    return [key for entry in entries for key in keys_of_name(entry.identity, entry.fingerprints, entry.key_type)]


def _single_keys_by_user(entries_by_user: Mapping[str, list[BaselineKey]]) -> Mapping[str, Sequence[BaselineKey]]:
    return {user: _single_keys(entries) for user, entries in entries_by_user.items()}


_FORMS = (
    StoredForm(Baseline, types={"keys": _single_keys, "further_keys": _single_keys_by_user}),
    StoredForm(BaselineKey, names={"identity": "", "key_type": "type"}),
    StoredForm(Identity, names={"object_class": "class", "key_id": "id"}),
    StoredForm(Material, required=["by"]),
)
