"""cloudhsm-cli is not left to refuse after 87 s what its key availability check is known to refuse."""

from __future__ import annotations

import json

import pytest

from hsmctl.base.alarm import time_limit_error
from hsmctl.base.errors import Conflict, TimedOut
from hsmctl.host.io.cli_answers import answer
from hsmctl.host.io.cli_session import CliSession


class SlowDialog:
    """Knows its HSMs, and answers nothing else in time."""

    def __init__(self, hsms):
        self._hsms = [{"serial-number": f"S-{number}"} for number in range(hsms)]

    def ask(self, line):
        if line != "cluster hsm-info":
            raise time_limit_error()
        return answer(line, json.dumps({"error_code": 0, "data": {"hsms": self._hsms}}))


@pytest.mark.parametrize(
    ("hsms", "checks", "error", "says"),
    [(1, True, Conflict, "one HSM"), (2, True, TimedOut, "after about 87 s"), (1, False, TimedOut, "timed out$")],
)
def test_the_check_is_named_where_it_applies(hsms, checks, error, says):
    session = CliSession(SlowDialog(hsms), None, "alice", checks_availability=checks)
    for command in (session.keys, lambda: session.share_key("0x01", "bob"), lambda: session.generate_key(["aes"])):
        with pytest.raises(error, match=says):
            command()
