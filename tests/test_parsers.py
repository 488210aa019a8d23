"""Every parser of our own gives a result or the expected error for any input; a slow test searches further."""

from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.parser_examples import examples
from support.parsers import PARSERS, damaged

from hsmctl.base.errors import UsageError
from hsmctl.host.io.cli_answers import answer
from hsmctl.key.io.file_formats import file_parts
from hsmctl.key.io.private_keys import load_private_key

# cryptography warns of certificates that it still reads, such as those with a negative serial number.
pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")
FOUND = {
    "frame": [b"[" * 2000],
    "jwk": [b"[" * 2000],
    "journal": [b"[" * 2000],
    "uri": [b"pkcs11:object=caf\xe9", b"pkcs11:slot-id=" + b"9" * 5000],
    "scenario": [b'title="t"\n[[step]]\n' + step for step in (b"wait=-1", b"wait=nan", b'fault="f"\nhsm=inf')],
    "ssh-answer": [
        *(b"time to update this host", b"file systems are full", b"identityfile ~nobody-at-all/key"),
        *("* ssh-rsa é".encode(), b"*" * 40 + b"x ssh-rsa AAAA"),
    ],
}
"""Inputs at which a parser once failed or did not end."""


@pytest.mark.parametrize("name", PARSERS)
def test_the_properties_hold_for_damaged_inputs(name):
    chance, valid = Random(0), examples()[name]
    for data in (*valid, *FOUND.get(name, ()), *(damaged(chance.choice(valid), chance) for _ in range(300))):
        PARSERS[name](data)


@settings(max_examples=50, derandomize=True)
@given(st.binary() | st.text().map(str.encode), st.integers(0, 500))
def test_the_properties_hold_for_any_bytes_alone_and_inside_a_valid_input(data, place):
    for name, check in PARSERS.items():
        valid = examples()[name][0]
        check(data)
        check(valid[:place] + data + valid[place:])


def test_an_answer_is_found_after_any_number_of_log_lines_with_braces():
    assert answer("user list", "Connection { id: 1 }\n" * 200_000 + '{"error_code": 0, "data": "x"}').data == "x"


def test_a_block_that_is_cut_off_is_not_dropped_from_a_key_file():
    whole = b"-----BEGIN PUBLIC KEY-----\nAA==\n-----END PUBLIC KEY-----\n"
    with pytest.raises(UsageError, match="PRIVATE KEY at line 4 has no END line"):
        file_parts(whole + b"-----BEGIN PRIVATE KEY-----\n" * 30_000)


def test_a_key_whose_value_does_not_fit_its_algorithm_is_called_damaged():
    ed448_of_32_bytes = bytes.fromhex("302e020100300506032b657104220420") + bytes(32)
    with pytest.raises(UsageError, match="damaged"):
        load_private_key(ed448_of_32_bytes, pytest.fail)
