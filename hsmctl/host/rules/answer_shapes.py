"""Compares the structure of cloudhsm-cli's JSON answers with what hsmctl expects.

A `Shape` collects the members and types of all answers to one command. `differences` describes where they depart from
`_EXPECTED`, which follows the user guide's CLI reference. `doctor` uses this to detect a release of cloudhsm-cli that
hsmctl would misread.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

type MemberPath = tuple[str, ...]
"""The names that lead to a value; `ITEM` stands for every element of a list."""

ITEM = "[]"
OBJECT = "object"
_LIST = "list"
_TEXT = "text"
_NUMBER = "number"
_BOOLEAN = "boolean"
_TYPE_NAMES: Mapping[type, str] = {
    dict: OBJECT,
    list: _LIST,
    str: _TEXT,
    int: _NUMBER,
    float: _NUMBER,
    bool: _BOOLEAN,
    type(None): "null",
}
_MAX_DEPTH = 12


class Shape:
    """The members of all documents that were added, with their types and texts."""

    def __init__(self) -> None:
        self.types: dict[MemberPath, set[str]] = defaultdict(set)
        self.texts: dict[MemberPath, set[str]] = defaultdict(set)
        """The values that are texts. They include the names of users and keys."""

    def add(self, value: object, path: MemberPath = ()) -> None:
        """Add a JSON value, and everything in it."""
        self.types[path].add(_TYPE_NAMES[type(value)])
        if len(path) >= _MAX_DEPTH:
            return
        if isinstance(value, str):
            self.texts[path].add(value)
        elif isinstance(value, list):
            for item in value:
                self.add(item, (*path, ITEM))
        elif isinstance(value, dict):
            for name, member in value.items():
                self.add(member, (*path, name))


def path_text(path: MemberPath) -> str:
    """Return a path as in `data.users[].role`."""
    return ".".join(path).replace(f".{ITEM}", ITEM)


@dataclass(frozen=True, slots=True)
class _ExpectedMember:
    """What hsmctl expects of one member."""

    types: tuple[str, ...]
    words: tuple[str, ...] = ()
    """The allowed string values, in lower case; empty if any string is allowed."""
    is_optional: bool = False


_AN_OBJECT = _ExpectedMember((OBJECT,))
_A_LIST = _ExpectedMember((_LIST,))
_A_TEXT = _ExpectedMember((_TEXT,))
_A_COUNT = _ExpectedMember((_NUMBER, _TEXT, OBJECT))
_A_FLAG = _ExpectedMember((_TEXT, _BOOLEAN), ("true", "false", "inconsistent"))
_COVERAGE = _ExpectedMember((_TEXT,), ("full", "inconsistent", "session"))
_ROLE = _ExpectedMember(
    (_TEXT,), ("admin", "unactivated-admin", "crypto-user", "internal(appliance_user)", "inconsistent")
)
_CLASS = _ExpectedMember((_TEXT,), ("secret-key", "private-key", "public-key", "inconsistent"))
_KEY = "matched_keys[]"

_EXPECTED: Mapping[str, Mapping[str, _ExpectedMember]] = {
    "cluster hsm-info": {"hsms": _A_LIST, "hsms[]": _AN_OBJECT, "hsms[].serial-number": _A_TEXT},
    "user list": {
        "users": _A_LIST,
        "users[]": _AN_OBJECT,
        "users[].username": _A_TEXT,
        "users[].role": _ROLE,
        "users[].locked": _A_FLAG,
        "users[].cluster-coverage": _COVERAGE,
        "users[].mfa": _A_LIST,
        "users[].mfa[].status": _A_TEXT,
        "users[].quorum": _A_LIST,
        "users[].quorum[].status": _A_TEXT,
    },
    "quorum token-sign list-quorum-values": {"user": _A_COUNT, "quorum": _A_COUNT},
    "quorum token-sign list": {
        "tokens": _A_LIST,
        "tokens[]": _AN_OBJECT,
        "tokens[].username": _A_TEXT,
        "tokens[].service": _A_TEXT,
    },
    "cluster mtls list-trust-anchors": {
        "trust_anchors": _A_LIST,
        "trust_anchors[]": _AN_OBJECT,
        "trust_anchors[].certificate-reference": _A_TEXT,
        "trust_anchors[].certificate": _A_TEXT,
        "trust_anchors[].cluster-coverage": _COVERAGE,
    },
    "key list": {
        "matched_keys": _A_LIST,
        "total_key_count": _A_COUNT,
        _KEY: _AN_OBJECT,
        f"{_KEY}.key-reference": _A_TEXT,
        f"{_KEY}.key-info": _AN_OBJECT,
        f"{_KEY}.key-info.cluster-coverage": _COVERAGE,
        f"{_KEY}.key-info.key-owners": _A_LIST,
        f"{_KEY}.key-info.key-owners[]": _AN_OBJECT,
        f"{_KEY}.key-info.key-owners[].username": _A_TEXT,
        f"{_KEY}.key-info.key-owners[].key-coverage": _COVERAGE,
        f"{_KEY}.key-info.shared-users": _A_LIST,
        f"{_KEY}.key-info.shared-users[]": _AN_OBJECT,
        f"{_KEY}.key-info.shared-users[].username": _A_TEXT,
        f"{_KEY}.key-info.key-quorum-values": _ExpectedMember((OBJECT,), is_optional=True),
        f"{_KEY}.key-info.key-quorum-values.manage-key-quorum-value": _A_COUNT,
        f"{_KEY}.key-info.key-quorum-values.use-key-quorum-value": _A_COUNT,
        f"{_KEY}.attributes": _AN_OBJECT,
        f"{_KEY}.attributes.label": _A_TEXT,
        f"{_KEY}.attributes.id": _A_TEXT,
        f"{_KEY}.attributes.class": _CLASS,
        f"{_KEY}.attributes.key-type": _A_TEXT,
        f"{_KEY}.attributes.token": _A_FLAG,
        f"{_KEY}.attributes.extractable": _A_FLAG,
        f"{_KEY}.attributes.check-value": _ExpectedMember((_TEXT,), is_optional=True),
    },
}
"""By command, the members below `data` that hsmctl relies on."""
DOCUMENTED_MEMBERS = frozenset(
    name for members in _EXPECTED.values() for path in members for name in path.replace(ITEM, "").split(".")
)


def differences(command: str, shape: Shape, *, with_optional: bool = False) -> Iterator[str]:
    """Yield a sentence for each member that a command's successful answers lack or have in another form.

    The sentences quote nothing from the answers.

    Args:
        with_optional: Also report missing members that a healthy cluster can lack.
    """
    members = _EXPECTED.get(command)
    if members is None:
        return
    expected = {"data": _AN_OBJECT} | {f"data.{name}": member for name, member in members.items()}
    for name, member in expected.items():
        path = tuple(name.replace(ITEM, f".{ITEM}").split("."))
        types = shape.types.get(path, set())
        texts = {text.lower() for text in shape.texts.get(path, ())}
        # A member is missing only if the object that should hold it was seen. An empty list lacks nothing.
        is_missing = not types and OBJECT in shape.types.get(path[:-1], ()) and path[-1] != ITEM
        if is_missing and not member.is_optional:
            yield f"{command} has no {name}"
        elif is_missing and with_optional:
            yield f"{command} has no {name}, which is optional"
        elif other_types := types.difference(member.types):
            yield f"{name} of {command} is {' or '.join(sorted(other_types))} instead of {member.types[0]}"
        elif member.words and not texts.issubset(member.words):
            yield f"{name} of {command} has another value than {', '.join(member.words)}"
