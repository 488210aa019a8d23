"""A terminal whose output is written beforehand."""

from collections.abc import Iterable
from io import BytesIO

PROMPT = "\x1b[1maws-cloudhsm\x1b[0m > "


class ScriptedTerminal:
    """A terminal that prints the next text after each line of input, in pieces of a given size."""

    def __init__(self, texts: Iterable[str], size: int) -> None:
        self.sent: list[bytes] = []
        self._texts = iter([PROMPT, *texts])
        self._size = size
        self._left = BytesIO(next(self._texts).encode())

    def send(self, data: bytes) -> None:
        self.sent.append(data)
        self._left = BytesIO(next(self._texts, "").encode())

    def receive(self, deadline: float) -> bytes:
        return self._left.read(self._size)

    def close(self) -> None:
        pass
