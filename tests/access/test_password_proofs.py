"""No step that sets a password ends as a plain success with a mistyped or outdated one."""

import os
import re
from dataclasses import replace
from pathlib import Path

import pytest
from support.access.approval_files import write_key
from support.access.vault import Vault
from support.command_run import hsmctl
from support.host.memory_clients import ADMIN_PASSWORD, Stored
from support.world import CLUSTER, HSMS

from hsmctl.access.password_proofs import SETTING_ACTIONS
from hsmctl.access.proof_result import PASSWORD_TEST
from hsmctl.base.errors import ExitCode
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.screens.state.facts.change_notice import notice_of_run
from hsmctl.screens.state.facts.running_change import RunningChange

RIGHT = "the right one"
WRONG = "the rihgt one"
ANN = Stored("crypto-user", RIGHT)
WORKS = "a login works"
SCENES = {
    # The command, ann on the first HSM and on the others, and the exit code if her present password is got wrong.
    "create": ("user create ann --role crypto-user", None, None, None),
    "change": ("user change-password ann", ANN, ANN, None),
    "replicate": ("user replicate ann", None, ANN, ExitCode.PARTIAL),
    "missing": ("user repair ann", None, ANN, ExitCode.PARTIAL),
    "role": ("user repair ann --role crypto-user", replace(ANN, role="admin"), ANN, ExitCode.PARTIAL),
    "unlock": ("user unlock ann", replace(ANN, failures=5), ANN, ExitCode.OK),
    "locked": ("user repair ann", replace(ANN, failures=5), ANN, ExitCode.OK),
    "enrol": ("user mfa enrol ann --key {key}", ANN, ANN, ExitCode.DENIED),
    "new key": ("user mfa enrol ann --key {key}", replace(ANN, mfa=True), replace(ANN, mfa=True), ExitCode.OK),
    "remove": ("user mfa remove ann", replace(ANN, mfa=True), replace(ANN, mfa=True), ExitCode.OK),
    "some mfa": ("user repair ann", replace(ANN, mfa=True), ANN, ExitCode.OK),
}
PROVED_ELSEWHERE = {
    "initialization/activation.py": "it sets only saved passwords, and a step of its own logs in with each",
    "initialization/io/activation.py": "the adapter of those steps",
    "kms/store_password.py": "KMS gets the same value, and logs in when the key store connects",
}


class Operator(Vault):
    """Types `entries` for ann's password, and then repeats the last."""

    entries = (RIGHT,)

    def hsmctl(self, context=None, **options):
        entries = iter(self.entries)
        return super().hsmctl(context, ask=lambda _: Secret(next(entries, self.entries[-1])), **options)

    def store(self, password):
        self.storage("ann").replace(Secret(password))
        self.context = replace(self.context, passwords={**self.context.passwords, "ann": self.source("ann")})

    def play(self, scene):
        line, on_first, on_others, _ = SCENES[scene]
        for hsm, user in zip(HSMS, (on_first, on_others, on_others), strict=True):
            self.hsms.users[hsm].pop("ann", None)
            if user:
                self.hsms.users[hsm]["ann"] = user
        words = line.format(key=self.key).split()
        return hsmctl(self, *words, "--confirm", CLUSTER[-6:], context=self.context, folder=self.folder)

    @property
    def passwords(self):
        return {users["ann"].password for users in self.hsms.users.values() if "ann" in users}


@pytest.fixture(scope="module")
def key(tmp_path_factory):
    return write_key(tmp_path_factory.mktemp("key") / "ann.pem")


@pytest.fixture
def operator(tmp_path, key):
    operator = Operator(tmp_path, "file")
    operator.key = key
    return operator


@pytest.mark.sample(law=5)
def test_every_call_that_sets_a_password_is_proved():
    root = Path(__file__).parents[2] / "hsmctl"
    call = re.compile(r"(?:session\.(?:create_user|change_password|(?:de)?register_mfa)|(?:console|\))\.activate)\(")
    sources = {str(path.relative_to(root)): path.read_text() for path in root.rglob("*.py")}
    unproved = {
        name for name, text in sources.items() if len(call.findall(text)) > text.count("PasswordProofs).set_password(")
    }
    assert unproved == set(PROVED_ELSEWHERE)


@pytest.mark.sample(law=5)
def test_each_plan_says_that_it_sets_the_password_and_logs_in_last(operator):
    actions = set()
    for scene in SCENES:
        ran = operator.play(scene)
        assert ran.code == ExitCode.OK, ran.err
        assert operator.hsms.attempts[-1] == "ann"
        (step,) = (step for step in operator.operation.plan.steps if step.action in SETTING_ACTIONS)
        assert "password" in step.says
        assert (operator.operation.found[PASSWORD_TEST] == WORKS) is (SCENES[scene][-1] is not ExitCode.OK)
        actions.add(step.action)
    assert actions == set(SETTING_ACTIONS)


@pytest.mark.parametrize("scene", SCENES)
def test_a_typing_error_sets_nothing(operator, scene):
    operator.entries = (WRONG, RIGHT)
    assert operator.play(scene).code == ExitCode.USAGE
    assert WRONG not in operator.passwords


@pytest.mark.sample(law=5)
@pytest.mark.parametrize("is_stored", [True, False])
@pytest.mark.parametrize("scene", [name for name, scene in SCENES.items() if scene[-1] is not None])
def test_an_outdated_password_is_never_a_plain_success(operator, scene, is_stored):
    operator.entries = (WRONG,)
    if is_stored:
        operator.store(WRONG)
    ran = operator.play(scene)
    assert ran.code == SCENES[scene][-1], ran.err
    assert ("not tested" in ran.out) is (ran.code == ExitCode.OK)
    assert (WRONG in operator.passwords) is (ran.code != ExitCode.DENIED)
    assert operator.hsms.attempts.count("ann") == 1


@pytest.mark.parametrize("scene", ["missing", "enrol"])
def test_a_script_pipes_the_current_password_once(operator, scene):
    reader, writer = os.pipe()
    os.write(writer, RIGHT.encode())
    os.close(writer)
    passwords = {**operator.context.passwords, "ann": Source(SourceKind.FD, (str(reader),))}
    operator.context = replace(operator.context, passwords=passwords)
    operator.entries = (WRONG,)
    ran = operator.play(scene)
    os.close(reader)
    assert WORKS in ran.out, ran.err


@pytest.mark.parametrize(("scene", "says"), [("missing", "Done"), ("unlock", "not tested"), ("remove", "not tested")])
def test_the_ui_says_what_was_not_tested(operator, scene, says):
    operator.play(scene)
    operation = operator.operation
    at = operation.started_at
    notice = notice_of_run(RunningChange(plan=operation.plan, began=at, ended=at, results=operation.found))
    assert says in " ".join((notice.verdict, *notice.lines))


def test_the_advice_mends_a_password_that_differs_between_hsms(operator):
    operator.store(WRONG)
    assert "user change-password ann" in operator.play("missing").err
    operator.storage("ann", "right").put(Secret(RIGHT))
    operator.change("ann", f"--sink {operator.sink('right')}")
    assert operator.passwords == {RIGHT}


def test_a_known_mfa_key_tests_the_stored_password_before_mfa_is_removed(operator):
    operator.play("enrol")
    operator.store(WRONG)
    operator.context = replace(operator.context, admin_keys={"ann": str(operator.key)})
    assert operator.play("remove").code == ExitCode.DENIED
    assert operator.passwords == {RIGHT}


@pytest.mark.parametrize(("is_stored", "outcome"), [(True, WORKS), (False, "not tested")])
def test_a_resumed_operation_tests_a_stored_password(operator, is_stored, outcome):
    if is_stored:
        operator.store(RIGHT)
    operator.play("missing")
    operator.forget_journal_after("step-done", 1)
    assert outcome in operator.resume().out


def test_a_rotation_keeps_a_symbolic_link(operator):
    link = operator.folder / "crypto_user"
    target = link.rename(operator.folder / "of the application")
    link.symlink_to(target)
    operator.change("crypto_user")
    assert link.is_symlink()
    assert Secret(target.read_text().strip()) == operator.password("crypto_user")


def test_a_file_that_a_second_user_reads_is_not_rotated(operator):
    (operator.folder / "ann").symlink_to(operator.folder / "crypto_user")
    operator.store(ADMIN_PASSWORD)
    assert "the password of ann is also read" in operator.change("crypto_user", code=ExitCode.CONFLICT).err


def test_the_place_of_a_new_admins_password_is_saved(operator):
    operator.run(f"user create ann --role admin --sink {operator.sink('ann')}")
    assert list(operator.operation.plan.settings.values) == ["passwords.ann"]
