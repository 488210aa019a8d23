"""Describes a cluster's answers for the bug report of `doctor --out`, without names, ids or secrets.

The input is what the tests of the assumptions have collected from cloudhsm-cli, its configuration file and the audit
log.

The report keeps the paths and types of their JSON members, and replaces most values by their form, such as "digits".
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator

from hsmctl.app.assumptions.anonymous import HIDDEN, Anonymizer
from hsmctl.app.assumptions.audit_log import OPCODE
from hsmctl.app.assumptions.run import Assumptions
from hsmctl.base.settings import Context
from hsmctl.cluster.rules.audit_log import FIELDS_FOR, AuditEntry
from hsmctl.host.io.cli_transcript import CommandRecord
from hsmctl.host.rules.answer_shapes import ITEM, OBJECT, MemberPath, Shape, differences, path_text

_WORD_MEMBERS = frozenset(
    {"role", "locked", "status", "strategy", "service", "class", "key-type", "cluster-coverage", "key-coverage"}
)
"""Members whose values are fixed words of cloudhsm-cli, and are not chosen by the cluster's owner."""
_KNOWN_WORDS = frozenset({"true", "false", "full", "inconsistent", "crypto-user", "secret-key", "private-key"})
"""Values that are shown under any member except a label or user name, because they explain a new member."""
_STRUCTURE = frozenset({"data", "user", "users", "quorum", "cluster", "token", "label", "id", "sign", "verify", "wrap"})
"""Documented members, which stay readable even if a user or a key has the same name."""
_LISTS_OF_NAMED = frozenset({"users", "key-owners", "shared-users", "matched_keys", "tokens"})
"""The lists that would have names of users or keys as their members, if they were objects."""
_FORMS = {
    "empty": r"",
    "digits": r"\d+",
    "0x and hexadecimal digits": r"0x[0-9a-fA-F]*",
    "PEM": r"(?s)\s*-----BEGIN .*",
}
_MOST_WORDS = 8
_MOST_TEXTS = 4


def describe_answers(assumptions: Assumptions, context: Context) -> dict[str, object]:
    """Return the sections of the report about cloudhsm-cli, its configuration and the audit log."""
    cli = assumptions.cli
    audit_log = assumptions.audit_log
    records = [
        (mode, command, record)
        for mode, transcript in cli.transcripts.items()
        for command, record in transcript.records.items()
    ]
    shapes = [cli.configuration, *(record.shape for _, _, record in records)]
    names = [assumptions.cluster.name, *_private_names(context, shapes, audit_log.entries)]
    anonymizer = Anonymizer(names)
    unreadable_fields = {_field_names(text, anonymizer) for text in audit_log.unreadable_texts}
    return {
        "cli": [
            {"mode": mode, "command": command, **_describe_command(command, record, anonymizer)}
            for mode, command, record in records
        ],
        "cli_configuration": _describe_shape(cli.configuration, anonymizer),
        "audit_log": _describe_opcodes(audit_log.entries, anonymizer),
        "unreadable_audit_fields": sorted(unreadable_fields),
    }


def _private_names(context: Context, shapes: Iterable[Shape], entries: Iterable[AuditEntry]) -> Iterator[str]:
    """Yield every text that the cluster's owner may have chosen, and that must therefore be redacted."""
    yield from (context.name, context.profile or "", context.user, *context.crypto_users, *context.passwords)
    yield from (*context.count_only_users, *context.retired_users, *context.admin_keys)
    for client in context.clients:
        yield from (client.name, client.host or "", client.user or "")
    for entry in entries:
        yield from (entry.user, entry.actor)
    for shape in shapes:
        yield from (path[-1] for path in shape.types if _LISTS_OF_NAMED & set(path[-2:-1]) and path[-1] != ITEM)
        for path, texts in shape.texts.items():
            if path and path[-1] not in _WORD_MEMBERS:
                yield from (text for text in texts if not text.isdecimal())


def _describe_command(command: str, record: CommandRecord, anonymizer: Anonymizer) -> dict[str, object]:
    parts = {
        "differences": list(differences(command, record.shape, with_optional=True)),
        "members": _describe_shape(record.shape, anonymizer),
        "other_output": [anonymizer.text(text) for text in record.other_output[:_MOST_TEXTS]],
        "last_control_sequences": [_describe_sequence(sequence) for sequence in record.control_sequences],
    }
    timing = {"runs": record.runs, "slowest_seconds": round(record.slowest_seconds, 2)}
    return timing | {name: part for name, part in parts.items() if part}


def _describe_sequence(sequence: str) -> str:
    """Return a control sequence as text. An OSC can set the window's title, so only its number is kept."""
    if command := re.match(r"\x1b\](\d{0,4})", sequence):
        return f"ESC ]{command[1]}{HIDDEN}"
    return f"ESC {sequence[1:]}"


def _describe_shape(shape: Shape, anonymizer: Anonymizer) -> dict[str, str]:
    """Return the types and harmless values of each member, by its path."""
    descriptions: dict[str, set[str]] = defaultdict(set)
    for path, types in list(shape.types.items()):
        if not path:
            continue
        anonymous_path = tuple(_member_name(path[:length], shape, anonymizer) for length in range(1, len(path) + 1))
        texts = {_describe_text(path[-1], text) for text in shape.texts.get(path, ())}
        descriptions[path_text(anonymous_path)] |= texts | (types - {"text"})
    return {path: ", ".join(sorted(words)[:_MOST_WORDS]) for path, words in descriptions.items()}


def _member_name(path: MemberPath, shape: Shape, anonymizer: Anonymizer) -> str:
    """Return the last member of a path, redacted if it may be the name of a user or key.

    `ITEM` stands in a path for the elements of a list. If a member and all its siblings hold objects, their parent may
    be a mapping by name, such as `{"alice": {…}, "bob": {…}}`. The member is then shown only if it consists of ordinary
    words.
    """
    name = path[-1]
    if name == ITEM or name in _STRUCTURE or name in _WORD_MEMBERS:
        return name
    siblings = (types for other_path, types in shape.types.items() if other_path and other_path[:-1] == path[:-1])
    return anonymizer.member(name, may_be_name=all(OBJECT in types for types in siblings))


def _describe_text(member: str, text: str) -> str:
    """Return a text in quotes if it is a word of cloudhsm-cli, and otherwise only its form."""
    is_word = member in _WORD_MEMBERS and re.fullmatch(r"[\w()-]{1,30}", text)
    if is_word or (text in _KNOWN_WORDS and member not in ("label", "username")):
        return f"text '{text}'"
    form = next((name for name, pattern in _FORMS.items() if re.fullmatch(pattern, text)), "")
    return f"text ({form})" if form else "text"


def _describe_opcodes(entries: Iterable[AuditEntry], anonymizer: Anonymizer) -> list[dict[str, object]]:
    """Return a row for each opcode and each layout of its entries, with the number of such entries.

    If an entry `lacks` something, the row says in which log fields hsmctl looked (`FIELDS_FOR`).
    """
    counts: dict[tuple[str, str, tuple[str, ...]], int] = defaultdict(int)
    for entry in entries:
        opcode = entry.opcode if re.fullmatch(OPCODE, entry.opcode) else anonymizer.text(entry.opcode)
        counts[opcode, ", ".join(map(anonymizer.member, entry.field_names)), entry.lacks] += 1
    rows = []
    for (opcode, fields, lacks), count in sorted(counts.items()):
        row: dict[str, object] = {"opcode": opcode, "entries": count, "fields": fields}
        if lacks:
            row["hsmctl_finds_no"] = [f"{lack} in {' or '.join(FIELDS_FOR[lack])}" for lack in lacks]
        rows.append(row)
    return rows


def _field_names(event: str, anonymizer: Anonymizer) -> str:
    """Return the redacted field names of a log event that hsmctl could not parse as an audit entry."""
    names = re.findall(r'(?:^|[{,])\s*"?([^:"\n]{1,50}?)"?\s*:', event, re.MULTILINE)
    return ", ".join(anonymizer.member(name, may_be_name=True) for name in names)
