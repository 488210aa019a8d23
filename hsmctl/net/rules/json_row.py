"""Read the rows of a snapshot: JSON objects that may have any shape.

A null value counts as absent. A value of the wrong type is an error that names its place and type, but never its text,
which may be a secret. The caller decides what an absent value means.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from itertools import repeat
from typing import NamedTuple, TypeVar

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import UsageError
from hsmctl.net.rules.cidr import Address, Cidr

T = TypeVar("T")


class IncompleteRow(UsageError):
    """A row lacks a member that is needed to judge it; the other rows of the answer can still be used."""


class Row(NamedTuple):
    """A JSON object and its place in the document."""

    value: Mapping[str, object]
    place: str

    def has(self, key: str) -> bool:
        """Whether the key is present with a value other than null."""
        return self.value.get(key) is not None

    def text(self, key: str) -> str:
        """The text under the key, "" if absent."""
        member = self.value.get(key, "")
        if isinstance(member, str):
            return member
        return self._typed(key, str, "text") or ""

    def need(self, key: str) -> str:
        """The text under a key that must be present."""
        text = self.text(key)
        if not text:
            raise incomplete(self.place, f"it has no {key}")
        return text

    def number(self, key: str) -> int | None:
        """The whole number under the key, or None."""
        member = self.value.get(key)
        if member is None:
            return None
        return _number_of(member, f"{self.place}.{key}")

    def flag(self, key: str) -> bool | None:
        """True or false under the key, or None."""
        return self._typed(key, bool, "true or false")

    def row(self, key: str) -> Row:
        """The object under the key, an empty one if absent."""
        member = self.value.get(key)
        if member is None:
            member = {}
        return row_of(member, f"{self.place}.{key}")

    def rows(self, key: str) -> tuple[Row, ...]:
        """The objects of the list under the key."""
        return tuple(row_of(value, place) for value, place in self._items(key))

    def need_rows(self, key: str) -> tuple[Row, ...]:
        """The objects of a list that must be present, but may be empty."""
        if not self.has(key):
            raise incomplete(self.place, f"it has no {key}")
        return self.rows(key)

    def texts(self, key: str) -> tuple[str, ...]:
        """The texts of the list under the key."""
        return tuple(_text_of(value, place) for value, place in self._items(key))

    def numbers(self, key: str) -> tuple[int, ...]:
        """The whole numbers of the list under the key."""
        return tuple(_number_of(value, place) for value, place in self._items(key))

    def cidr(self, key: str) -> Cidr | None:
        """The prefix under the key, or None."""
        return self._parsed(key, Cidr.parse, "a prefix")

    def need_texts(self, key: str) -> tuple[str, ...]:
        """The texts of a list that must be present, but may be empty."""
        if not self.has(key):
            raise incomplete(self.place, f"it has no {key}")
        return self.texts(key)

    def need_cidr(self, key: str) -> Cidr:
        """The prefix under a key that must be present."""
        return _parse(self.need(key), Cidr.parse, "a prefix", f"{self.place}.{key}")

    def address(self, key: str) -> Address | None:
        """The address under the key, or None."""
        return self._parsed(key, Address.parse, "an address")

    def cidrs(self, key: str, member: str) -> tuple[Cidr, ...]:
        """The prefixes under `member` of each object of the list under the key."""
        return tuple(row.need_cidr(member) for row in self.rows(key))

    def _typed(self, key: str, kind: type[T], name: str) -> T | None:
        member = self.value.get(key)
        if member is None or isinstance(member, kind):
            return member
        raise malformed(f"{self.place}.{key}", f"it is {type(member).__name__}, not {name}")

    def _parsed(self, key: str, parse: Callable[[str], T], name: str) -> T | None:
        text = self.text(key)
        if text:
            return _parse(text, parse, name, f"{self.place}.{key}")
        return None

    def _items(self, key: str) -> tuple[tuple[object, str], ...]:
        member = self.value.get(key)
        if member is None:
            return ()
        if not isinstance(member, Sequence) or isinstance(member, str):
            raise malformed(f"{self.place}.{key}", f"it is {type(member).__name__}, not a list")
        return tuple((element, f"{self.place}.{key}[{index}]") for index, element in enumerate(member))


def row_of(value: object, place: str) -> Row:
    """A value that must be a JSON object.

    Raises:
        UsageError: it is something else.
    """
    if not isinstance(value, (dict, Mapping)) or not all(map(isinstance, value, repeat(str))):
        raise malformed(place, f"it is {type(value).__name__}, not an object")
    return Row(value, place)


def incomplete(place: str, why: str) -> IncompleteRow:
    """The error for a row without a member that is needed."""
    return IncompleteRow(
        f"incomplete snapshot at {place}",
        why,
        Command("net collect", cluster=SAME_CLUSTER, options={"-o": Blank("FILE")}),
    )


def malformed(place: str, why: str) -> UsageError:
    """The error for a value that no describe_* answer contains."""
    return UsageError(
        f"malformed snapshot at {place}",
        why,
        Command("net collect", cluster=SAME_CLUSTER, options={"-o": Blank("FILE")}),
    )


def _text_of(value: object, place: str) -> str:
    if not isinstance(value, str):
        raise malformed(place, f"it is {type(value).__name__}, not text")
    return value


def _number_of(value: object, place: str) -> int:
    if not isinstance(value, int) or isinstance(value, bool):
        raise malformed(place, f"it is {type(value).__name__}, not a number")
    return value


def _parse(text: str, parse: Callable[[str], T], name: str, place: str) -> T:
    try:
        return parse(text)
    except ValueError:
        raise malformed(place, f"it is not {name}") from None
