"""`cluster up` and `cluster activate` with passwords that are typed and saved nowhere."""

from collections import Counter
from dataclasses import replace

import pytest
from support import world
from support.initialization.empty_region import CONTEXT, UP, EmptyRegion, Killed

from hsmctl.app.plan_secrets import PlanSecrets
from hsmctl.aws.cluster import ClusterState
from hsmctl.base.errors import UsageError
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.change.rules.operation import OperationState
from hsmctl.cluster.rules.offline_ca import continuation_command

PROMPT = Source(SourceKind.PROMPT)
TYPED = replace(CONTEXT, password=PROMPT, passwords={"admin": PROMPT, "admin2": PROMPT})
PASSWORDS = {"admin": "Tulip4harbour", "admin2": "Granite7meadow", "app": "Copper2lantern"}
ACTIVATE = ("cluster", "activate", "orders", "--confirm", "000000")


def twice(*users):
    return [f"new password of {user}{again}" for user in users for again in ("", ", again")]


class Keyboard(EmptyRegion):
    """A region whose operator answers every prompt for a password."""

    def __init__(self, folder):
        super().__init__(folder)
        self.prompts = []
        self.records_at_prompt = []
        self.typing_errors = set()
        self.is_attended = True

    def hsmctl(self, context=None, *, folder=None):
        return super().hsmctl(context, folder=self.folder, ask=self._ask)

    def _ask(self, prompt):
        if not self.is_attended:
            raise UsageError(prompt, "cannot prompt without a terminal")
        self.prompts.append(prompt.replace(f" on {prompt.cluster}", ""))
        self.records_at_prompt.append(len(self.journal.written))
        return Secret(PASSWORDS[prompt.owner] + ("x" if prompt in self.typing_errors else ""))

    def run(self, *words, context=TYPED):
        self.prompts.clear()
        self.records_at_prompt.clear()
        return super().run(*words, context=context)

    def die_at(self, record, *words, context=TYPED):
        self.journal.left = record
        with pytest.raises(Killed):
            self.run(*words, context=context)

    def set_passwords(self):
        return {name: user.password for name, user in self.plane.hsms.users["first"].items() if user.password}

    def open_operations(self):
        return [each for each in self.hsmctl(TYPED).operations.all() if each.state is OperationState.OPEN]

    def record_of(self, action, kind="step-started"):
        """The number of the journal's first record of this kind for a step."""
        started = next(each for each in self.journal.written if each.get("action") == action)
        records = enumerate(self.journal.written, 1)
        return next(n for n, each in records if (each["kind"], each.get("number")) == (kind, started["number"]))


@pytest.fixture
def region(tmp_path):
    return Keyboard(tmp_path)


@pytest.fixture(scope="module")
def finished(tmp_path_factory):
    region = Keyboard(tmp_path_factory.mktemp("finished"))
    region.ran = region.run(*UP)
    assert region.ran.code == 0, region.ran.err
    return region


def initialized(folder, finished):
    """A region whose cluster awaits its activation, with no open operation."""
    region = Keyboard(folder)
    region.die_at(finished.record_of("activate"), *UP)
    region.hsmctl(TYPED).operations.abandon(region.open_operations()[0].operation_id, "by hand from here")
    return region


def test_each_password_is_asked_for_twice_and_set(finished):
    assert finished.prompts == twice("admin", "admin2", "app")
    assert finished.set_passwords() == PASSWORDS


def test_they_are_asked_for_before_anything_is_bought(finished):
    assert max(finished.records_at_prompt) < finished.record_of("create-cluster")


def test_the_plan_says_that_nobody_can_recover_them(finished):
    assert "is not saved, and nobody can recover it (admin, admin2, app)" in finished.ran.err


def test_nothing_that_is_stored_depends_on_them(finished):
    files = [path for path in finished.folder.rglob("*") if path.is_file()]
    stored = repr((finished.journal.written, files, [path.read_bytes() for path in files]))
    assert (finished.stored.secrets, finished.stored.parameters) == ({}, {})
    assert "digest" not in stored
    for password in PASSWORDS.values():
        assert password not in stored


@pytest.mark.parametrize("user", PASSWORDS)
def test_a_typing_error_buys_nothing_and_leaves_no_operation(region, user):
    region.typing_errors.add(f"new password of {user}, again")
    assert "do not match" in region.run(*UP).err
    assert not region.plane.held
    assert not region.open_operations()


def test_no_host_is_read_between_two_prompts(region):
    inspect = region.clients.inspect
    prompts_at_reading = set()
    region.clients.inspect = lambda host: prompts_at_reading.add(len(region.prompts)) or inspect(host)
    region.run(*UP)
    assert prompts_at_reading == {0, 6}


def test_without_a_terminal_nothing_is_bought(region):
    region.is_attended = False
    assert region.run(*UP).code == 2
    assert not region.plane.held


def test_a_dry_run_asks_nothing(region):
    assert region.run(*UP[:-2], "--dry-run").code == 0
    assert region.prompts == []


def test_the_options_override_stored_places(region):
    assert region.run(*UP, "--sink", "prompt", "--second-sink", "prompt", context=CONTEXT).code == 0
    assert region.prompts == twice("admin", "admin2")
    assert set(region.stored.secrets) == {"hsm/app"}
    assert region.set_passwords()["admin"] == PASSWORDS["admin"]


def test_the_refusal_of_no_place_offers_typing(region):
    context = replace(TYPED, passwords={}, emulator=True, kind=world.aws_context().kind)
    assert "--sink prompt" in region.run(*UP, "--ca-key-out", str(region.folder / "ca.key"), context=context).err
    assert not region.plane.held


def test_a_resume_asks_twice_for_what_is_not_set_and_once_at_most_for_the_rest(tmp_path, finished):
    for record, written in enumerate(finished.journal.written, 1):
        if written["kind"] != "step-done":
            continue
        region = Keyboard(tmp_path)
        region.die_at(record, *UP)
        unset = [user for user in PASSWORDS if user not in region.set_passwords()]
        records_before = len(region.journal.written)
        ran = region.run(*UP)
        assert ran.code == 0, (record, ran.err)
        assert region.set_passwords() == PASSWORDS
        assert [prompt for prompt in region.prompts if prompt.startswith("new")] == twice(*unset), record
        assert max(Counter(region.prompts).values(), default=1) == 1, record
        assert not any(f"password of {user}" in region.prompts for user in unset), record
        asked_at = [at for prompt, at in zip(region.prompts, region.records_at_prompt, strict=True) if "new" in prompt]
        before_prompts = region.journal.written[records_before : max(asked_at, default=0)]
        assert not any(each.get("action") in ("create-cluster", "create-hsm") for each in before_prompts), record


def test_a_resume_activates_an_open_cluster_before_it_needs_a_terminal(region, tmp_path_factory):
    context = replace(CONTEXT, password=PROMPT)
    whole = Keyboard(tmp_path_factory.mktemp("whole"))
    whole.run(*UP, context=context)
    region.die_at(whole.record_of("activate"), *UP, context=context)
    region.is_attended = False
    assert region.run(*UP, context=context).code == 2
    assert "admin" in region.set_passwords()


@pytest.mark.parametrize(
    ("action", "kind", "questions"),
    [
        ("create-hsm", "step-done", twice("admin", "admin2", "app")[::2]),
        ("activate", "step-started", twice("admin", "admin2", "app")[::2]),
        ("activate", "step-done", ["password of admin", *twice("admin2", "app")[::2]]),
        ("add-user", "step-done", ["password of admin", "password of admin2", "new password of app"]),
    ],
)
def test_the_ui_knows_every_question_of_a_resume_in_advance(region, finished, action, kind, questions):
    region.die_at(finished.record_of(action, kind), *UP)
    (operation,) = region.open_operations()
    connection = region.hsmctl(TYPED)
    secrets = PlanSecrets(connection, operation)
    asked = secrets.questions()
    assert [question.prompt for question in asked] == questions
    assert secrets.accept({question: Secret(PASSWORDS[question.prompt.owner]) for question in asked}) is None
    region.is_attended = False
    list(connection.operations.resume(operation.operation_id, secrets.playbook, confirmed=True))
    assert region.set_passwords() == PASSWORDS


def test_an_offline_ca_postpones_the_prompts_and_keeps_the_option(region):
    (region.folder / "ca.pem").write_text(world.customer_ca())
    offline = (*UP, "--trust-anchor", f"{region.folder}/ca.pem", "--csr-out", f"{region.folder}/csr")
    offline += ("--sink", "prompt")
    assert region.run(*offline).code == 6
    assert region.prompts == []
    (cluster,) = region.plane.held.values()
    assert "--sink prompt" in continuation_command(cluster, region.hsmctl(TYPED).operations.all())
    assert region.run(*offline, "--signed-cert", f"{region.folder}/ca.pem").code == 0
    assert region.prompts == twice("admin", "admin2", "app")


def test_a_cluster_in_use_gets_a_typed_second_admin_only_on_request(region):
    region.run(*UP, context=replace(TYPED, passwords={"admin": PROMPT}))
    ran = region.run(*UP)
    assert "nothing to change" in ran.out
    assert "admin2 is not created; to type its password, add --second-sink prompt" in ran.out + ran.err
    assert region.prompts == []
    assert region.run(*UP, "--second-sink", "prompt").code == 0
    assert sorted(region.prompts) == sorted(["password of admin", *twice("admin2"), "password of app"])
    assert region.set_passwords() == PASSWORDS


def test_a_run_after_an_abandoned_one_creates_the_typed_second_admin(region, finished):
    region.die_at(finished.record_of("activate", "step-done"), *UP)
    region.hsmctl(TYPED).operations.abandon(region.open_operations()[0].operation_id, "start again")
    assert set(region.set_passwords()) == {"admin"}
    assert region.run(*UP).code == 0
    assert region.set_passwords() == PASSWORDS
    again = region.run(*UP)
    assert "admin2" not in again.out + again.err


def test_a_typed_second_admin_who_was_deleted_is_not_created_again(region):
    region.run(*UP)
    for users in region.plane.hsms.users.values():
        users.pop("admin2", None)
    assert "nothing to change" in region.run(*UP).out
    assert "admin2" not in region.set_passwords()


def test_activate_asks_for_both_passwords_before_it_sets_one(tmp_path, finished):
    region = initialized(tmp_path, finished)
    region.typing_errors.add("new password of admin2")
    assert "do not match" in region.run(*ACTIVATE).err
    assert [cluster.state for cluster in region.plane.clusters()] == [ClusterState.INITIALIZED]
    region.typing_errors.clear()
    ran = region.run(*ACTIVATE)
    assert ran.code == 0, ran.err
    assert "nobody can recover it" in ran.err
    assert region.prompts == twice("admin", "admin2")
    assert region.set_passwords() == {"admin": PASSWORDS["admin"], "admin2": PASSWORDS["admin2"]}
    assert "digest" not in repr(region.journal.written)


def test_activate_can_save_one_password_and_ask_for_the_other(tmp_path, finished):
    region = initialized(tmp_path, finished)
    assert region.run(*ACTIVATE, "--sink", f"file:{tmp_path}/admin", "--second-sink", "prompt").code == 0
    assert region.prompts == twice("admin2")
    assert region.set_passwords()["admin"] == (tmp_path / "admin").read_text().strip()


@pytest.mark.parametrize("record", range(2, 17))
def test_an_interrupted_activation_is_resumed_with_the_same_passwords(tmp_path, finished, record):
    region = initialized(tmp_path, finished)
    region.die_at(record, *ACTIVATE)
    unset = [user for user in ("admin", "admin2") if user not in region.set_passwords()]
    ran = region.run("operation", "resume", region.open_operations()[0].operation_id, *ACTIVATE[-2:])
    assert ran.code == 0, ran.err
    assert [prompt for prompt in region.prompts if prompt.startswith("new")] == twice(*unset)
    assert region.set_passwords() == {"admin": PASSWORDS["admin"], "admin2": PASSWORDS["admin2"]}
