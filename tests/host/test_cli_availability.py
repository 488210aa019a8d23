"""cloudhsm-cli is not left to refuse after 87 s what its key availability check is known to refuse."""

import pytest

from hsmctl.base.alarm import time_limit_error
from hsmctl.base.errors import Conflict, TimedOut
from hsmctl.host.io.cli_session import CliSession
from hsmctl.host.rules.user import HsmInfo


class SlowDialog:
    """Knows its HSMs, and answers nothing else in time."""

    connected_hsms = None

    def __init__(self, count):
        self._count = count

    def hsms(self):
        return (HsmInfo(serial="S"),) * self._count

    def ask(self, _line):
        raise time_limit_error()


@pytest.mark.parametrize(
    ("hsms", "checks", "error", "says"),
    [(1, True, Conflict, "one HSM"), (2, True, TimedOut, "after about 87 s"), (1, False, TimedOut, "timed out$")],
)
def test_the_check_is_named_where_it_applies(hsms, checks, error, says):
    session = CliSession(SlowDialog(hsms), None, "alice", checks_availability=checks)
    for command in (session.keys, lambda: session.share_key("0x01", "bob"), lambda: session.generate_key(["aes"])):
        with pytest.raises(error, match=says):
            command()
