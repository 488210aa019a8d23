"""The interface of a TCP connection, for code that does not care how the connection was opened."""

from typing import Protocol


class ByteStream(Protocol):
    """An open TCP connection, for use by one thread. Each `deadline` is a time of the monotonic clock."""

    def send(self, data: bytes, deadline: float) -> None:
        """Send all data. If that fails, `receive` reports the end of the connection."""
        ...

    def receive(self, deadline: float) -> bytes | None:
        """Return at least one byte; empty if the connection has ended, or None at the deadline."""
        ...

    def close(self) -> None:
        """Close the connection. Closing it twice is harmless."""
        ...
