"""Defines the files in which a team's bucket stores the results of sync checks.

The checks of one scope on one UTC day are in `checks/DAY/HASH.jsonl.gz`, one on each line, where HASH comes from the
scope. So `SharedHistory` can fetch a period of one cluster without reading the rest. In a line, `troubles` are the keys
that differed.
"""

import json
import zlib
from collections.abc import Iterable
from datetime import UTC, datetime
from hashlib import sha256

from hsmctl.base.documents import json_document
from hsmctl.base.json_encoding import json_value
from hsmctl.base.typed_json import StoredForm, read_as
from hsmctl.state.rules.past_check import Cell, PastCheck, PastDifference
from hsmctl.token.rules.key import Identity, ObjectClass

CHECKS = "checks/"
_GZIP = 31
"""The value of zlib's `wbits` that selects the gzip format."""
_MAX_UNPACKED_BYTES = 256 << 20
"""The most bytes that are decompressed from one file."""


def day_folder(at: datetime) -> str:
    """Return the folder with the checks of the UTC day of a time."""
    return f"{CHECKS}{at.astimezone(UTC).date().isoformat()}/"


def scope_file(scope: str | None) -> str:
    """Return the name of a scope's file in each day's folder; for None, a glob pattern that matches all."""
    return f"{'*' if scope is None else sha256(scope.encode(errors='replace')).hexdigest()[:16]}.jsonl.gz"


def compress_lines(lines: Iterable[bytes]) -> bytes:
    """Return the compressed content of a file with these lines, sorted."""
    return zlib.compress(b"".join(line + b"\n" for line in sorted(lines)), wbits=_GZIP)


def decompress_lines(body: bytes) -> list[bytes]:
    """Return the lines of a compressed file. A damaged file gives one empty line, which fails to parse."""
    try:
        return zlib.decompressobj(_GZIP).decompress(body, _MAX_UNPACKED_BYTES).splitlines() or [b""]
    except zlib.error:
        return [b""]


def check_line(check: PastCheck) -> bytes:
    """Serialize a check as one line of JSON.

    `says` is the result as a sentence, `exit` the exit code, and `keys` the number of keys compared. `replicas` are the
    HSMs or tokens that were read separately, each with its number of keys and of `wrong` ones. Each of the `troubles`
    is a list: a key's class, id and label, a replica's name, and the key's state there (`cell`), such as "missing".
    """
    fields = {name: getattr(check, name) for name in ("at", "scope", "verdict", "says", "exit", "keys", "replicas")}
    if check.leaves_problem is not None:
        fields["leaves_problem"] = check.leaves_problem
    troubles = [
        (
            difference.identity.object_class.value,
            difference.identity.key_id,
            difference.identity.label,
            difference.replica,
            difference.cell.value,
        )
        for difference in check.troubles
    ]
    return json.dumps(json_value({**fields, "troubles": troubles})).encode()


def parse_check(line: bytes) -> PastCheck | None:
    """Parse a line; return None if it is damaged."""
    try:
        return read_as(PastCheck, json_document(line), _FORM)
    except ValueError:
        return None


def _differences(rows: list[tuple[ObjectClass, bytes, bytes, str, Cell]]) -> tuple[PastDifference, ...]:
    return tuple(
        PastDifference(identity=Identity(object_class, key_id, label), replica=replica, cell=cell)
        for object_class, key_id, label, replica, cell in rows
    )


_FORM = StoredForm(PastCheck, types={"troubles": _differences}, required=["troubles"])
