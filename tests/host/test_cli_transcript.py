"""A transcript tells which answers of cloudhsm-cli are not those that hsmctl expects."""

import json

import pytest

from hsmctl.base.settings.entries import CliMode
from hsmctl.host.io.cli_answers import CliExchange
from hsmctl.host.io.cli_transcript import CliTranscript

USER = {"username": "ann", "role": "admin", "locked": "false", "mfa": [], "quorum": [], "cluster-coverage": "full"}
USAGE = "error: invalid value '1000' for '--max-items <MAX_ITEMS>'"


def success(data):
    return json.dumps({"error_code": 0, "data": data})


def surprises(command, *outputs):
    transcript = CliTranscript()
    for printed in outputs:
        transcript(CliExchange(command, printed, 0.1, CliMode.SINGLE))
    return transcript.surprises()


@pytest.mark.parametrize("users", [[USER], [], [USER | {"locked": False, "new": 1}], [USER | {"role": "Admin"}]])
def test_documented_answers_and_added_members_are_no_surprise(users):
    assert surprises("user list", success({"users": users})) == []


@pytest.mark.parametrize(
    ("data", "sentence"),
    [
        ("done", "data of user list is text instead of object"),
        ({"people": [USER]}, "user list has no data.users"),
        ({"users": ["ann"]}, "data.users[] of user list is text instead of object"),
        ({"users": [USER | {"mfa": [{"state": "on"}]}]}, "user list has no data.users[].mfa[].status"),
        ({"users": [USER | {"locked": 0}]}, "data.users[].locked of user list is number instead of text"),
        (
            {"users": [USER | {"cluster-coverage": "all"}]},
            "data.users[].cluster-coverage of user list has another value than full, inconsistent, session",
        ),
    ],
)
def test_one_change_gives_one_sentence(data, sentence):
    assert surprises("user list", success(data)) == [sentence]


@pytest.mark.parametrize("printed", [USAGE, '{"status": "ok"}', '{"error_code": 1, "data": "Not supported"}'])
def test_a_command_that_never_succeeds_is_refused(printed):
    assert surprises("key list", printed) == ["key list was refused, or did not answer with the documented JSON"]


def test_a_refusal_that_a_smaller_page_overcomes_is_no_surprise():
    assert surprises("key list", USAGE, success({"matched_keys": [], "total_key_count": 0})) == []


@pytest.mark.parametrize("printed", ["", 'Error: "Failed to initialize hsm1 context"'])
def test_silence_and_a_blocked_network_are_no_refusal(printed):
    assert surprises("user list", printed) == []


def test_a_wrong_password_is_no_refusal_of_the_command():
    assert surprises("login", '{"error_code": 1, "data": "Login failed"}') == []
    assert surprises("key list", '{"error_code": 1, "data": "Login failed"}') == []
