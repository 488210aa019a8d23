"""ByteStream."""

from __future__ import annotations

from typing import Protocol


class ByteStream(Protocol):
    """An open TCP connection, for one thread. `deadline` is a time of the monotonic clock."""

    def send(self, data: bytes, deadline: float) -> None:
        """Send all data. If that fails, `receive` reports the end of the connection."""
        ...

    def receive(self, deadline: float) -> bytes | None:
        """Receive at least one byte; empty if the connection has ended, None at the deadline."""
        ...

    def close(self) -> None:
        """Close the connection. It can be called again."""
        ...
