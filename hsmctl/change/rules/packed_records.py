"""Keeps, in compressed form, the journal records that never go out of date, such as when a key was generated.

The journal's summary drops old operations, but must keep every record of the `LASTING_KINDS`, and there can be
thousands. They are compressed in blocks, so that only a command that asks for them pays for parsing them.
"""

import base64
import json
import zlib
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

LASTING_KINDS = frozenset(
    {
        *("key-generate", "key-generated", "key-import", "key-imported-into-kms"),
        *("key-renamed", "key-disabled", "key-enabled", "key-deleted", "transport-made", "transport-gone"),
        *("integration-applied", "integration-removed", "master-key-seen", "backup-drill", "manifest-signed"),
        *("problem-dismissed", "report-signed"),
    }
)
_RECORDS_IN_A_BLOCK = 200
_LEFT_OUT = ("previous", "pid")
"""Fields that no reader of these records needs, and that do not compress."""


@dataclass(frozen=True, slots=True)
class PackedRecords:
    """An immutable list of records, of which all but the newest are compressed."""

    blocks: tuple[str, ...] = ()
    """Lists of older records, each as JSON with zlib and Base64."""
    newest: tuple[Mapping[str, Any], ...] = ()
    """The records after the last block; they are compressed once they fill a block."""

    def with_record(self, record: Mapping[str, Any]) -> PackedRecords:
        """Return these records and one more."""
        newest = (*self.newest, {name: value for name, value in record.items() if name not in _LEFT_OUT})
        if len(newest) < _RECORDS_IN_A_BLOCK:
            return PackedRecords(self.blocks, newest)
        block = base64.b64encode(zlib.compress(json.dumps(newest).encode())).decode()
        return PackedRecords((*self.blocks, block))

    def select_kinds(self, kinds: Collection[str]) -> Iterator[Mapping[str, Any]]:
        """Yield the records of these kinds, oldest first."""
        for block in self.blocks:
            records = json.loads(zlib.decompress(base64.b64decode(block)))
            yield from (record for record in records if record["kind"] in kinds)
        yield from (record for record in self.newest if record["kind"] in kinds)
