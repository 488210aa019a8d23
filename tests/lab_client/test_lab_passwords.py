"""The passwords that the lab has made need not be typed in its terminal UI."""

from contextlib import suppress
from dataclasses import replace

from support.world import CLUSTER, HSMS, World

from hsmctl.base.errors import PinRefused
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.screens.state.session.lab_session import LabSession
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Replica


def test_a_password_of_the_lab_is_asked_for_only_once_it_was_refused(tmp_path):
    (tmp_path / "secrets").mkdir()
    (tmp_path / "secrets" / "admin").touch(0o600)
    (tmp_path / "secrets" / "admin").write_text("made by the lab")
    connection = World().hsmctl(folder=tmp_path)
    connection.settings = replace(connection.settings, lab_home=tmp_path)
    connection.ask = lambda _: Secret("typed")
    LabSession(connection, lambda _: None)

    def password(user, kind=PromptKind.PASSWORD):
        return connection.for_change().logins.secret_for_change(Prompt(kind, user), CLUSTER)

    assert password("admin").reveal() == "made by the lab"
    assert password("bob").reveal() == password("admin", PromptKind.NEW_PASSWORD).reveal() == "typed"
    replica = Replica(name=HSMS[0], cluster_id=CLUSTER)
    with suppress(PinRefused), connection.breaker.gate(replica, Login("admin", password("admin")), 1.0):
        raise PinRefused(HSMS[0])
    assert password("admin").reveal() == "typed"
