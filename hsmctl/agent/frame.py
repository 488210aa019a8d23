"""The wire format between hsmctl and a token agent.

A frame is a 32-bit big-endian length and that many bytes of UTF-8 JSON. A request is `{id, op, args, deadline_ms}`. Its
reply is `{id, ok}` or `{id, error: {ckr, what}}`, where `ckr` names a PKCS#11 return value; a reply in several frames
has `more: true` on all but the last. Bytes are sent as hex. The few other constants that both sides must agree on are
here too.

Python 3.9 and the standard library only: this file is sent to client hosts.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Any

PROTOCOL = 3
"""The version of the protocol, which both sides compare in the first request."""
LOGIN_LIMIT = 4 * 1024
"""Maximum bytes of a frame before the login; limits the memory that an unknown client can use."""
LIMIT = 8 * 1024 * 1024
"""Maximum bytes of a frame after the login."""
PRIVATE_CONFIGURATION = "HSMCTL_PRIVATE_CONFIGURATION"
"""The environment variable with a configuration that CloudHSM's library is to read instead of the host's."""
PARAMETERS = "PKCS11_INIT_PARAMETERS"
"""The environment variable in which a local agent gets the parameters of C_Initialize, before the first frame."""
LAB_PLACEHOLDER = "A placeholder of hsmctl's lab."
"""The start of the text file that stands in for CloudHSM's library on an emulated client host."""

ReadExactly = Callable[[int], bytes]
"""Returns exactly this many bytes; fewer only at the end of the stream."""
Write = Callable[[bytes], object]


class Malformed(Exception):
    """An invalid frame: incomplete, too large, not a JSON object, or with a field of the wrong type."""


def read_frame(read_exactly: ReadExactly, limit: int) -> dict[str, Any] | None:
    """Return the next message, or None at the end of the stream. Raises Malformed for an invalid frame."""
    header = read_exactly(4)
    if not header:
        return None
    length = int.from_bytes(header, "big")
    if len(header) == 4 and length > limit:
        raise Malformed(f"a frame of {length} bytes where {limit} are allowed")
    body = read_exactly(length)
    if len(header) < 4 or len(body) < length:
        raise Malformed("the stream ended inside a frame")
    try:
        message = json.loads(body)
    except (ValueError, RecursionError) as error:
        raise Malformed("a frame that is not JSON") from error
    if not isinstance(message, dict):
        raise Malformed("a frame that is not a JSON object")
    return message


def write_frame(write: Write, message: Mapping[str, object]) -> None:
    """Write one message as one frame. Raises Malformed if it is too large for any reader."""
    body = json.dumps(message, separators=(",", ":")).encode()
    if len(body) > LIMIT:
        raise Malformed(f"a frame of {len(body)} bytes where {LIMIT} are allowed")
    write(len(body).to_bytes(4, "big") + body)
