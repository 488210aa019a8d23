"""A stored password that was never accepted is not sent again and again while its logins get no answer."""

from contextlib import suppress

import pytest
from support.world import CLUSTER, FakeClock

from hsmctl.base.errors import DeviceError, HsmctlError, TimedOut, Unreachable
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.host.rules.skipped_hosts import ConnectionLost
from hsmctl.state.local_logins import LocalLogins
from hsmctl.token.io.pin_breaker import FileBreaker
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Replica

SILENCE = TimedOut("login")


def stored(password="secret"):
    secret = Secret(password)
    secret.source = Source(SourceKind.FILE, ("/password",))
    return Login("ops_cu", secret)


def sent_count(folder, outcomes, login=None):
    """Log in once for each outcome, as a new process would; None is an accepted login."""
    count = 0
    for outcome in outcomes:
        breaker = FileBreaker(folder, FakeClock())
        gate = LocalLogins().gate(breaker, Replica(name="app1", cluster_id=CLUSTER), login or stored(), 0)
        with suppress(HsmctlError, KeyboardInterrupt), gate:
            count += 1
            if outcome:
                raise outcome
    return count


@pytest.mark.parametrize("outcome", [SILENCE, ConnectionLost("login"), KeyboardInterrupt()])
def test_the_fourth_login_waits_for_a_reset_and_is_no_refusal(tmp_path, outcome):
    assert sent_count(tmp_path, [outcome] * 7) == 3
    breaker = FileBreaker(tmp_path, FakeClock())
    assert breaker.refused_logins() == ()
    with pytest.raises(Unreachable, match="got no answer"), breaker.counting(CLUSTER, stored(), 0):
        pass
    assert sent_count(tmp_path, [outcome], stored("another")) == 1
    breaker.reset(breaker.unanswered_logins())
    assert sent_count(tmp_path, [None]) == 1


@pytest.mark.parametrize(
    "outcomes",
    [
        [None, *[SILENCE] * 5],
        [SILENCE, SILENCE, DeviceError("busy"), SILENCE, SILENCE, None],
        [Unreachable("no HSM is connected")] * 6,
    ],
)
def test_an_accepted_password_an_answer_and_a_login_that_reached_nobody_do_not_count(tmp_path, outcomes):
    assert sent_count(tmp_path, outcomes) == 6


def test_a_typed_password_and_one_that_hsmctl_has_set_never_wait(tmp_path):
    assert sent_count(tmp_path, [SILENCE] * 6, Login("ops_cu", Secret("typed"))) == 6
    LocalLogins().forget(FileBreaker(tmp_path, FakeClock()), CLUSTER, stored())
    assert sent_count(tmp_path, [SILENCE] * 6) == 6
