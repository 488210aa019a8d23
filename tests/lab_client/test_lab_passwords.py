"""The passwords that the lab has made need not be typed in its terminal UI, nor the admin's in commands."""

import sys
from contextlib import suppress
from dataclasses import replace

import pytest
from support.initialization.empty_region import CONTEXT, UP, EmptyRegion
from support.world import CLUSTER, HSMS, World

from hsmctl.base.errors import PinRefused
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.cli.output import Output
from hsmctl.cli.session import Session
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


NO_ADMIN = replace(CONTEXT, passwords={"admin2": CONTEXT.passwords["admin2"]})
CREATE_USER = ("user", "create", "ann", "--role", "crypto-user", "--sink", "ssm:/hsm/ann")
CHANGE_PASSWORD = ("user", "change-password", "admin", "--sink", "ssm:/hsm/new")


@pytest.fixture
def region(tmp_path):
    (tmp_path / "lab" / "secrets").mkdir(parents=True)
    for user in ("admin", "ops_cu"):
        (tmp_path / "lab" / "secrets" / user).touch(0o600)
        (tmp_path / "lab" / "secrets" / user).write_text("made by the lab")
    return EmptyRegion(tmp_path)


def password_in_commands(region, user="admin"):
    connection = region.hsmctl(NO_ADMIN, folder=region.folder, ask=lambda _: Secret("typed"))
    out = Output(stdout=sys.stdout, stderr=sys.stderr, environ={})
    session = Session(out=out, environ={}, age=lambda: 0.0, connect=lambda *_: connection)
    session.open_connection(connection.settings)
    (cluster_id,) = region.plane.held
    return connection.logins.secret_for_change(Prompt(PromptKind.PASSWORD, user), cluster_id).reveal()


@pytest.mark.parametrize("words", [CREATE_USER, CHANGE_PASSWORD])
def test_a_command_knows_the_admins_password_after_cluster_up(region, words):
    region.run(*UP, context=NO_ADMIN)
    assert region.run(*words, context=NO_ADMIN).code == 0


def test_the_labs_password_is_not_tried_on_a_cluster_that_was_activated_with_another(region):
    region.run(*UP, "--sink", "ssm:/hsm/own", context=NO_ADMIN)
    assert password_in_commands(region) == "typed"


def test_the_labs_password_is_not_tried_after_a_change_to_another_place(region):
    region.run(*UP, context=NO_ADMIN)
    region.run(*CHANGE_PASSWORD, context=NO_ADMIN)
    assert password_in_commands(region) == "typed"


@pytest.mark.parametrize(("user", "password"), [("admin", "made by the lab"), ("ops_cu", "typed")])
def test_a_command_takes_only_the_admins_password_from_the_lab(region, user, password):
    region.run(*UP, context=NO_ADMIN)
    assert password_in_commands(region, user) == password
