"""Audit entries are read in every format that the user guide shows, and missing numbers are found."""

from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.status.timeline_world import logged

from hsmctl.cluster.rules.audit_log import find_missing_entries, parse_audit_entry
from hsmctl.lab.hsm.audit_log import convert_to_second_layout

LOGIN = """\
Time: 12/19/17 21:01:16.962174, usecs:1513717276962174
Sequence No : 0x17
Reboot counter : 0xe8
Command Type(hex) : CN_MGMT_CMD (0x0)
Opcode : CN_LOGIN (0xd)
Session Handle : 0x7014006
Response : 0:HSM Return: SUCCESS
Log type : MGMT_USER_DETAILS_LOG (2)
User Name : admin
User Type : CN_CRYPTO_OFFICER (2)
"""


def test_the_user_guides_entries_are_read() -> None:
    read = parse_audit_entry(LOGIN)
    assert read.at == datetime(2017, 12, 19, 21, 1, 16, 962174, tzinfo=UTC)
    assert (read.sequence, read.opcode, read.code, read.response) == (0x17, "CN_LOGIN", 0, "SUCCESS")
    assert (read.user, read.user_type, read.handles) == ("admin", "CN_CRYPTO_OFFICER", ())


def test_separators_and_failures_may_vary() -> None:
    text = LOGIN.replace(" : ", ":\t").replace("0:HSM Return: SUCCESS", "163:HSM Error: RET_USER_LOGIN_FAILURE")
    read = parse_audit_entry(text + "Priv/Secret Key Handle : 262152\nPublic Key Handle : 0\n")
    assert (read.code, read.response, read.handles) == (163, "RET_USER_LOGIN_FAILURE", (262152,))


@pytest.mark.parametrize("text", ["", "hello", "Time: now\nSequence No : 0x1\nOpcode : CN_LOGIN (0xd)"])
def test_other_text_is_not_an_entry(text: str) -> None:
    with pytest.raises(ValueError, match="no audit log entry"):
        parse_audit_entry(text)


def test_missing_numbers_are_a_gap_whatever_the_order() -> None:
    entries = [logged(number, "CN_LOGIN", seconds=number) for number in (9, 3, 4, 6)]
    assert [(gap.first, gap.last) for gap in find_missing_entries(entries)] == [(5, 5), (7, 8)]
    assert list(find_missing_entries(entries[:1])) == []


NAMES = ("Time", "Sequence No", "Opcode", "Response", "User Name", "User Type", "Public Key Handle", "Other")
LINES = st.tuples(st.sampled_from(NAMES), st.sampled_from([":", " : ", ":\t", " "]), st.text(max_size=12))
TIMES = st.integers(0, 10**30).map(lambda usecs: f"Time: x, usecs:{usecs}\nSequence No: 0x1\nOpcode: CN_LOGIN (0xd)\n")


@settings(max_examples=100, deadline=None)
@given(st.lists(LINES, max_size=8).map(lambda lines: "\n".join(map("".join, lines))), TIMES | st.just(""))
def test_no_text_crashes_the_parser(text: str, start: str) -> None:
    with suppress(ValueError):
        parse_audit_entry(start + text)


@settings(max_examples=60, deadline=None)
@given(
    st.integers(0, 2**64 - 1), st.integers(0, 4 * 10**15), st.sampled_from([": ", " : ", ":\t"]), st.permutations(NAMES)
)
def test_an_entry_is_read_in_any_order(sequence: int, usecs: int, colon: str, order: list[str]) -> None:
    values = {
        "Time": f"01/01/26 00:00:00.0, usecs:{usecs}",
        "Sequence No": f"{sequence:#x}",
        "Opcode": "CN_DELETE_USER (0xa1)",
        "Response": "157:HSM Error: user: none",
        "User Name": "alice",
        "User Type": "CN_CRYPTO_USER (1)",
        "Public Key Handle": "7",
        "Other": "a: b",
    }
    read = parse_audit_entry("\n".join(f"{name}{colon}{values[name]}" for name in order))
    assert (read.sequence, read.opcode, read.code, read.response) == (sequence, "CN_DELETE_USER", 157, "user: none")
    assert (read.user, read.user_type, read.handles) == ("alice", "CN_CRYPTO_USER", (7,))
    assert abs(read.at.timestamp() - usecs / 1_000_000) < 0.001


@settings(max_examples=60, deadline=None)
@given(st.sets(st.integers(0, 60), min_size=1))
def test_gaps_and_entries_make_a_whole(numbers: set[int]) -> None:
    found = [
        each
        for gap in find_missing_entries([logged(n, "CN_LOGIN", seconds=n) for n in numbers])
        for each in range(gap.first, gap.last + 1)
    ]
    assert sorted([*found, *numbers]) == list(range(min(numbers), max(numbers) + 1))


def message(opcode, *details, response="0:HSM Return: SUCCESS"):
    head = "Time: 12/13/17 23:09:04.761594, usecs:1513206544761594", "Sequence No : 0x29", f"Opcode : {opcode}"
    return "\n".join((*head, "Session Handle : 0x2014004", f"Response : {response}", *details))


@pytest.mark.parametrize(
    "text",
    [
        message("CN_TOMBSTONE_OBJECT", "Priv/Secret Key Handle : 131079", "Public Key Handle : 0"),
        message("CN_GENERATE_KEY_PAIR (0x19)", "Priv/Secret Key Handle : 131079", "Public Key Handle : 131078"),
        message("CN_DELETE_USER (0xa1)", "User Name : alice", "User Type : CN_CRYPTO_OFFICER (2)"),
    ],
)
def test_both_layouts_give_the_same_entry(text):
    assert replace(parse_audit_entry(convert_to_second_layout(text)), actor_id="") == parse_audit_entry(text)
    assert not parse_audit_entry(convert_to_second_layout(text)).lacks


def test_user_name_beside_a_target_is_the_actor():
    deletion = parse_audit_entry(message("CN_DELETE_USER", "User Name : admin", "Target User Name : alice"))
    assert deletion.user == "alice"
    assert deletion.actor == "admin"


def test_user_name_beside_a_key_is_the_actor():
    deletion = parse_audit_entry(message("CN_TOMBSTONE_OBJECT", "User Name : alice", "Key Handle : 0x20007"))
    assert deletion.actor == "alice"
    assert deletion.handles == (131079,)


@pytest.mark.parametrize(
    ("text", "lacks"),
    [
        (message("CN_TOMBSTONE_OBJECT", "Object : 7"), ("key handle",)),
        (message("CN_DELETE_USER", "Subject : alice"), ("user name",)),
        (message("CN_ZEROIZE", response="fine"), ("response",)),
        (message("CN_TOMBSTONE_OBJECT", response="198:HSM Error: denied"), ()),
        (message("CN_DELETE_USER", response="157:HSM Error: no such user"), ()),
        (message("CN_SHARE_OBJECT"), ()),
    ],
)
def test_entry_names_what_it_lacks(text, lacks):
    assert parse_audit_entry(text).lacks == lacks


def test_entry_keeps_the_names_of_its_fields():
    assert parse_audit_entry(message("CN_LOGIN", "Name\t: x")).field_names[-2:] == ("Response", "Name")
