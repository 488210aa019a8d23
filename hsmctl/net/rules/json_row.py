"""Gives type-checked access to the JSON objects ("rows") of a network snapshot, which may have any shape.

The `read` methods of the network resources parse AWS's responses or a snapshot file through `Row`. A null value counts
as absent, and the caller decides what that means; the `need*` methods raise `IncompleteRow` instead. A value of the
wrong type raises an error that names its place and type, but never its text, which may be a secret.
"""

from collections.abc import Callable, Mapping, Sequence
from itertools import repeat
from typing import NamedTuple

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import UsageError
from hsmctl.net.rules.cidr import Address, Cidr


class IncompleteRow(UsageError):
    """A row lacks a required field; the other rows of the response can still be used."""


class Row(NamedTuple):
    """A JSON object and its place in the document."""

    value: Mapping[str, object]
    place: str
    """The path to the object for error messages, such as `snapshot.Vpcs[0]`."""

    def has(self, key: str) -> bool:
        """Return whether the key is present with a value other than null."""
        return self.value.get(key) is not None

    def text(self, key: str) -> str:
        """Return the string under the key; empty if it is absent."""
        member = self.value.get(key, "")
        if isinstance(member, str):
            return member
        return self._get_typed(key, str, "text") or ""

    def need(self, key: str) -> str:
        """Return the string under the key; raise IncompleteRow if it is absent or empty."""
        text = self.text(key)
        if not text:
            raise incomplete_row_error(self.place, f"it has no {key}")
        return text

    def number(self, key: str) -> int | None:
        """Return the integer under the key, or None."""
        member = self.value.get(key)
        if member is None:
            return None
        return _require_number(member, f"{self.place}.{key}")

    def flag(self, key: str) -> bool | None:
        """Return the boolean under the key, or None."""
        return self._get_typed(key, bool, "true or false")

    def row(self, key: str) -> Row:
        """Return the object under the key; an empty one if it is absent."""
        member = self.value.get(key)
        if member is None:
            member = {}
        return row_of(member, f"{self.place}.{key}")

    def rows(self, key: str) -> tuple[Row, ...]:
        """Return the objects in the list under the key; none if it is absent."""
        return tuple(row_of(value, place) for value, place in self._items(key))

    def need_rows(self, key: str) -> tuple[Row, ...]:
        """Return the objects in a list that must be present, but may be empty."""
        if not self.has(key):
            raise incomplete_row_error(self.place, f"it has no {key}")
        return self.rows(key)

    def texts(self, key: str) -> tuple[str, ...]:
        """Return the strings in the list under the key."""
        return tuple(_require_text(value, place) for value, place in self._items(key))

    def numbers(self, key: str) -> tuple[int, ...]:
        """Return the integers in the list under the key."""
        return tuple(_require_number(value, place) for value, place in self._items(key))

    def cidr(self, key: str) -> Cidr | None:
        """Return the IP prefix under the key, or None."""
        return self._get_parsed(key, Cidr.parse, "a prefix")

    def need_texts(self, key: str) -> tuple[str, ...]:
        """Return the strings in a list that must be present, but may be empty."""
        if not self.has(key):
            raise incomplete_row_error(self.place, f"it has no {key}")
        return self.texts(key)

    def need_cidr(self, key: str) -> Cidr:
        """Return the IP prefix under a key that must be present."""
        return _parse(self.need(key), Cidr.parse, "a prefix", f"{self.place}.{key}")

    def address(self, key: str) -> Address | None:
        """Return the IP address under the key, or None."""
        return self._get_parsed(key, Address.parse, "an address")

    def cidrs(self, key: str, member: str) -> tuple[Cidr, ...]:
        """Return the IP prefix under `member` of each object in the list under the key."""
        return tuple(row.need_cidr(member) for row in self.rows(key))

    def _get_typed[T](self, key: str, kind: type[T], type_description: str) -> T | None:
        member = self.value.get(key)
        if member is None or isinstance(member, kind):
            return member
        raise malformed_snapshot_error(f"{self.place}.{key}", f"it is {type(member).__name__}, not {type_description}")

    def _get_parsed[T](self, key: str, parse: Callable[[str], T], type_description: str) -> T | None:
        text = self.text(key)
        if text:
            return _parse(text, parse, type_description, f"{self.place}.{key}")
        return None

    def _items(self, key: str) -> tuple[tuple[object, str], ...]:
        """Return each element of the list under the key, with its place in the document."""
        member = self.value.get(key)
        if member is None:
            return ()
        if not isinstance(member, Sequence) or isinstance(member, str):
            raise malformed_snapshot_error(f"{self.place}.{key}", f"it is {type(member).__name__}, not a list")
        return tuple((element, f"{self.place}.{key}[{index}]") for index, element in enumerate(member))


def row_of(value: object, place: str) -> Row:
    """Wrap a JSON object as a `Row`; `place` names it in error messages.

    Raises UsageError if the value is not an object.
    """
    if not isinstance(value, (dict, Mapping)) or not all(map(isinstance, value, repeat(str))):
        raise malformed_snapshot_error(place, f"it is {type(value).__name__}, not an object")
    return Row(value, place)


def incomplete_row_error(place: str, why: str) -> IncompleteRow:
    """Return the error for a row that lacks a required field."""
    return IncompleteRow(
        f"incomplete snapshot at {place}",
        why,
        Command("net collect", cluster=SAME_CLUSTER, options={"--out": Blank("FILE")}),
    )


def malformed_snapshot_error(place: str, why: str) -> UsageError:
    """Return the error for a value that no describe_* response could contain."""
    return UsageError(
        f"malformed snapshot at {place}",
        why,
        Command("net collect", cluster=SAME_CLUSTER, options={"--out": Blank("FILE")}),
    )


def _require_text(value: object, place: str) -> str:
    if not isinstance(value, str):
        raise malformed_snapshot_error(place, f"it is {type(value).__name__}, not text")
    return value


def _require_number(value: object, place: str) -> int:
    if not isinstance(value, int) or isinstance(value, bool):
        raise malformed_snapshot_error(place, f"it is {type(value).__name__}, not a number")
    return value


def _parse[T](text: str, parse: Callable[[str], T], type_description: str, place: str) -> T:
    try:
        return parse(text)
    except ValueError:
        raise malformed_snapshot_error(place, f"it is not {type_description}") from None
