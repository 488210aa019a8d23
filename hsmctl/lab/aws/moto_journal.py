"""The journal that makes moto survive a restart.

moto keeps its state in memory only. So `MotoService` appends every successful request that changes something to this
journal, with the random seed that it ran with. Replaying the requests with the same seeds restores the state with the
same ids. An incomplete last line, left by a killed lab, was never answered and is dropped.
"""

import json
import os
from base64 import b64decode, b64encode
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from pathlib import Path

from hsmctl.lab.aws.protocol import AwsRequest

_READ_PREFIXES = (
    "describe",
    "list",
    "get",
    "search",
    "lookup",
    "filter",
    "simulate",
    "head",
    "scan",
    "query",
    "select",
)
_WRITES_NAMED_LIKE_READS = frozenset({"GetSessionToken", "GetFederationToken"})
"""Operations that create access keys, although their names look like reads."""
_KEPT_HEADERS = frozenset({"authorization", "content-type", "host"})


@dataclass(frozen=True, slots=True)
class JournalEntry:
    """One request and the seed for its random numbers."""

    call: AwsRequest
    seed: int


def is_write_request(call: AwsRequest) -> bool:
    """Return whether a request may change something, judging by its operation's name or its HTTP method."""
    operation = call.operation
    # A REST service such as S3 has no operation name; `operation` is then "METHOD PATH".
    if " " in operation:
        return call.method not in ("GET", "HEAD", "OPTIONS")
    return operation in _WRITES_NAMED_LIKE_READS or not operation.lower().startswith(_READ_PREFIXES)


class MotoJournal:
    """The journal of one lab, oldest first."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._is_tail_checked = False
        """Whether the file was already checked for an incomplete last line."""

    def __bool__(self) -> bool:
        """Return whether the journal has entries."""
        return self._path.exists()

    def entries(self) -> Iterator[JournalEntry]:
        """Yield all entries, oldest first."""
        if not self._path.exists():
            return
        lines = self._path.read_bytes().split(b"\n")
        for line in lines[:-1]:  # text after the last line end is incomplete
            raw = json.loads(line)
            raw["call"]["body"] = b64decode(raw["call"]["body"])
            yield JournalEntry(AwsRequest(**raw["call"]), raw["seed"])

    def add(self, entry: JournalEntry) -> None:
        """Add an entry; returns after it is on disk."""
        call = asdict(entry.call)
        call["body"] = b64encode(entry.call.body).decode()
        call["headers"] = {name: value for name, value in entry.call.headers.items() if _is_needed_for_replay(name)}
        self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        descriptor = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
        with os.fdopen(descriptor, "a+b") as stream:
            if not self._is_tail_checked:
                stream.seek(0)
                stream.truncate(stream.read().rfind(b"\n") + 1)
                self._is_tail_checked = True
            stream.write(json.dumps({"seed": entry.seed, "call": call}).encode() + b"\n")
            stream.flush()
            os.fsync(stream.fileno())


def _is_needed_for_replay(header: str) -> bool:
    """Return whether a header is needed to replay the request. Session tokens are secret, and not needed."""
    return header in _KEPT_HEADERS or (header.startswith("x-amz-") and header != "x-amz-security-token")
