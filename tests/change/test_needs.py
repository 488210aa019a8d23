"""A change names all that it lacks in one error, or asks for it at a terminal before its first step."""

import io
import json
import sys
from dataclasses import replace
from types import SimpleNamespace

import pytest
from change.test_every_prompt import Typist
from support.changes import scenes
from support.changes.meanwhile import interrupt
from support.changes.scenes import Scene, run
from support.changes.unattended import UnattendedJob
from support.recovery.drill_world import Crash
from support.world import World, aws_context

from hsmctl.base.errors import ExitCode, HsmctlError, Interrupted, PinRefused, UsageError
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.cli.needs import meet_needs
from hsmctl.cli.output import Output
from hsmctl.cli.session import Session

ENROL = "user mfa enrol ann --key rsa.pem"


class Keyboard(io.StringIO):
    def isatty(self):
        return True


def unattended(line, folder, *before):
    with Scene(line, before).set_up(folder / "world") as world:
        ran = UnattendedJob(world, line).run()
        assert world.journal.written == []
    return ran


def complaints(ran):
    return [line for line in ran.err.splitlines() if line.startswith(("hsmctl: ", "also: "))]


def test_each_missing_password_is_named_once_with_its_own_hint(tmp_path):
    ran = unattended("user create bob --role admin", tmp_path)
    assert ran.code == ExitCode.USAGE
    assert complaints(ran) == [
        "hsmctl: new password of bob: cannot prompt without a terminal",
        "also: password of admin: cannot prompt without a terminal",
    ]
    assert "config set passwords.bob " in ran.err
    assert "config set passwords.admin " in ran.err


def test_json_has_one_error_with_the_code_of_the_first_and_the_text_of_all(tmp_path):
    ran = unattended("user delete kmsuser -o json", tmp_path, scenes._user("kmsuser"), scenes.key_store)
    error = json.loads(ran.err.splitlines()[-1])["error"]
    assert (ran.code, error["code"], error["exit"]) == (ExitCode.CONFLICT, "conflict", 5)
    assert "no terminal to confirm on; also password of admin: cannot prompt" in error["message"]
    assert "add --confirm 4d5e6f; then " in error["hint"]


@pytest.mark.parametrize("output", ["table", "json"])
def test_no_failed_check_is_left_out(tmp_path, output):
    ran = unattended(f"cluster delete -o {output}", tmp_path, scenes.without_hsms, scenes.key_store, scenes.no_backup)
    said = ran.err.splitlines()[-1] if output == "json" else ran.err
    assert all(words in said for words in ("key store", "backup", "--confirm"))
    assert len(complaints(ran)) == (0 if output == "json" else 2)


def test_a_wrong_confirmation_is_named_with_the_passwords(tmp_path):
    ran = unattended("user delete ann --confirm=wrong", tmp_path)
    assert ran.code == ExitCode.DENIED
    assert "also: password of admin" in ran.err


def bare_context(world):
    world.context = replace(aws_context(), user="", password=None)


def test_the_first_cluster_is_told_every_input_that_its_plan_needs(tmp_path):
    with Scene("", (bare_context,), scenes.empty).set_up(tmp_path / "world") as world:
        ran = run(world, "cluster up orders")
    assert [line.split(": ")[1] for line in complaints(ran)] == [
        "0 subnets",
        "no CA given",
        "no crypto user",
        "nowhere to save the admin's password",
    ]


def open_key(world):
    (world.folder / "rsa.pem").chmod(0o644)


def test_a_key_file_that_cannot_be_used_is_named_once_with_the_passwords(tmp_path):
    ran = unattended("quorum set user 1 --admin-key rsa.pem", tmp_path, scenes._user("admin", mfa=True), open_key)
    assert ran.err.count("other users can read this private key") == 1
    assert "also: password of admin" in ran.err


def test_at_a_terminal_all_is_asked_before_the_operation_starts(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "stdin", Keyboard("4d5e6f\n"))
    records_at_prompts = []
    with Scene(ENROL).set_up(tmp_path / "world") as world:
        ran = run(world, ENROL, Typist(lambda _: records_at_prompts.append(len(world.journal.written))))
    assert (ran.code, records_at_prompts) == (ExitCode.OK, [0, 0, 0]), ran.err


@pytest.mark.parametrize(
    ("line", "typed", "code"), [("user delete kmsuser", "4d5e6f\n", 5), ("user delete ann", "no\n", 4)]
)
def test_at_a_terminal_a_refused_change_asks_for_no_password(tmp_path, monkeypatch, line, typed, code):
    monkeypatch.setattr(sys, "stdin", Keyboard(typed))
    prompts = []
    with Scene(line, (scenes._user("kmsuser"), scenes.key_store)).set_up(tmp_path / "world") as world:
        ran = run(world, line, Typist(prompts.append))
    assert (ran.code, prompts) == (code, [])
    assert "also: " not in ran.err


def test_a_resumed_restore_test_deletes_its_cluster_without_a_password(tmp_path):
    def crash(world):
        world.journal.moments_left = 22
        with pytest.raises(Crash):
            world.drill()

    with Scene("", (crash,), scenes.restoring).set_up(tmp_path / "world") as world:
        UnattendedJob(world, "operation resume {operation} --confirm=4d5e6f").run()
        assert (world.left(), world.open_operations()) == (set(), [])


def meet(*secrets):
    """Meet the needs of one step with these secrets, and return the error."""
    playbook = SimpleNamespace(upgrade_steps=lambda operation: operation, secrets=lambda *_: secrets)
    operation = SimpleNamespace(operation_id="", left=[SimpleNamespace(step=None)])
    session = Session(out=Output(stdout=io.StringIO(), stderr=io.StringIO(), environ={}), environ={}, age=float)
    session.connection = World().hsmctl()
    with pytest.raises(HsmctlError) as caught:
        meet_needs(session, operation, playbook, (), None)
    return caught.value


def failing(error, key=""):
    def read():
        raise error

    return StepSecret(read=read, key=key)


@pytest.mark.parametrize("error", [PinRefused("the PIN"), Interrupted("the MFA code")])
def test_nothing_more_is_read_after_a_refused_pin_or_ctrl_c(error):
    assert meet(failing(error), StepSecret(read=pytest.fail)) is error


def test_each_key_is_opened_once_and_each_that_fails_is_named():
    first, second = UsageError("a.pem"), UsageError("b.pem")
    error = meet(failing(first, "a.pem"), StepSecret(read=pytest.fail, key="a.pem"), failing(second, "b.pem"))
    assert (error, *error.also) == (first, second)


def test_a_resumed_change_names_the_password_of_its_token_with_the_confirmation(tmp_path):
    with Scene("").set_up(tmp_path / "world") as world:
        resume = interrupt(world, f"key delete data --now test {scenes.END}")
        ran = UnattendedJob(world, resume).run()
    assert "no terminal to confirm on" in ran.err
    assert "also: password of crypto_user" in ran.err
