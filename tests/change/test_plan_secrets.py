"""All that an operation would prompt for is known before it starts, and a wrong password changes nothing."""

from dataclasses import replace
from pathlib import Path

import pytest
from support.access.approval_files import write_key
from support.host.memory_clients import ADMIN_PASSWORD
from support.initialization.empty_region import CONTEXT, EmptyRegion
from support.key.clones import CLONE, Clones, key
from support.world import CLUSTER, World, aws_context

from hsmctl.app import forms
from hsmctl.app.plan_secrets import PlanSecrets
from hsmctl.app.plans import playbook_of
from hsmctl.base.errors import PinRefused, UsageError
from hsmctl.base.secret import Prompt, PromptKind, Secret, SecretCache, Source, SourceKind
from hsmctl.change.action import Action
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.operation import StepState, new_operation
from hsmctl.key.copying.replicate import KeyReplication, Replication

NEW = "horse-41x-battery"


def _no_prompt(prompt: Prompt) -> Secret:
    raise AssertionError(f"asked for the {prompt}")


def _planned(connection, command: str, **values: str):
    plan = forms.fill(connection, forms.form(command.split()), {name: [text] for name, text in values.items()}).plan
    connection.ask = _no_prompt
    return plan, PlanSecrets(connection, new_operation("", plan))


def _answers(secrets: PlanSecrets, admin: str = ADMIN_PASSWORD, new: str = NEW):
    return {question: Secret(new if question.is_new else admin) for question in secrets.questions()}


@pytest.mark.parametrize(
    ("command", "values", "prompts"),
    [
        ("user create", {"name": "bob", "role": "crypto-user"}, ["password of admin", "new password of bob"]),
        ("user change-password", {"name": "admin"}, ["password of admin", "new password of admin"]),
        ("user delete", {"name": "crypto_user"}, ["password of admin"]),
        ("quorum register", {"name": "admin", "key": "KEY"}, ["password of admin"]),
        ("quorum delete", {}, ["password of admin"]),
    ],
)
def test_the_operation_asks_for_nothing_more(tmp_path: Path, command, values, prompts) -> None:
    connection = World().hsmctl(aws_context(), folder=tmp_path)
    if "key" in values:
        values = {**values, "key": str(write_key(tmp_path / "admin.pem"))}
    plan, secrets = _planned(connection, command, **values)
    answers = _answers(secrets)
    assert [question.prompt for question in answers] == prompts
    assert secrets.accept(answers) is None
    connection.logins.forget_answers()  # as the end of any other command does
    list(connection.operations.apply(plan, secrets.playbook))
    assert connection.operations.all()[-1].state == "finished"


def test_cluster_up_asks_once_for_a_new_crypto_user(tmp_path: Path) -> None:
    context = replace(CONTEXT, password=Source(SourceKind.PROMPT))
    connection = EmptyRegion(tmp_path).hsmctl(context, folder=tmp_path)
    plan, secrets = _planned(connection, "cluster up", name="orders")
    answers = _answers(secrets)
    assert [question.prompt for question in answers] == ["new password of app"]
    assert secrets.accept(answers) is None
    list(connection.operations.apply(plan, secrets.playbook))


def test_replicating_a_users_own_keys_asks_for_no_password_of_an_admin(tmp_path: Path) -> None:
    clones = Clones(World(), tmp_path)
    clones.cluster.keys = (key(1, "data"),)
    connection = clones.world.hsmctl(folder=tmp_path)
    route = Replication(source=CLUSTER, clone=CLONE, host="app1", admin="admin")
    plan = connection.use(KeyReplication).plan(route, None)
    questions = PlanSecrets(connection, new_operation("", plan)).questions()
    assert [question.prompt for question in questions if "admin" in question.prompt] == []


def test_a_wrong_password_is_sent_once_and_can_be_corrected(tmp_path: Path) -> None:
    world = World()
    _, secrets = _planned(world.hsmctl(aws_context(), folder=tmp_path), "user create", name="bob", role="admin")
    admin, new = secrets.questions()
    refusal = secrets.accept({admin: Secret("wrong horse"), new: Secret("short")})
    assert (refusal.question, type(refusal.error), world.consoles.cluster.attempts) == (new, UsageError, [])
    refusal = secrets.accept({admin: Secret("wrong horse"), new: Secret(NEW)})
    assert (refusal.question, type(refusal.error), world.consoles.cluster.attempts) == (admin, PinRefused, ["admin"])
    assert secrets.accept({admin: Secret(ADMIN_PASSWORD), new: Secret(NEW)}) is None
    assert not world.journal.written


def test_no_login_is_tried_for_a_step_that_may_have_changed_the_password(tmp_path: Path) -> None:
    world = World()
    connection = world.hsmctl(aws_context(), folder=tmp_path)
    plan, _ = _planned(connection, "user change-password", name="admin")
    first, *others = new_operation("op", plan).steps
    interrupted = replace(new_operation("op", plan), steps=(replace(first, state=StepState.UNCERTAIN), *others))
    secrets = PlanSecrets(connection, interrupted)
    assert secrets.accept(_answers(secrets)) is None
    assert world.consoles.cluster.attempts == []


@pytest.mark.parametrize("noun", ["user", "quorum", "mtls"])
def test_every_step_of_an_admin_names_its_secrets(noun: str, tmp_path: Path) -> None:
    kinds = [served.kind for served in playbook_of(World().hsmctl(folder=tmp_path), noun).actions.values()]
    through_cli = [kind for kind in kinds if isinstance(kind.impact, Impact) and Impact.THROUGH_CLI in kind.impact]
    assert through_cli
    assert [kind.action for kind in through_cli if kind.secrets is Action.secrets] == []


def test_only_a_typed_secret_that_was_refused_is_asked_for_again() -> None:
    cache = SecretCache()
    typed = Source(SourceKind.PROMPT, (CLUSTER,))
    ann, bob = (Prompt(PromptKind.PASSWORD, name) for name in ("ann", "bob"))
    kept = cache.get_or_read(typed, ann, lambda _: Secret("same"))
    cache.get_or_read(typed, bob, lambda _: Secret("same")).was_refused = True
    assert cache.forget_refused()
    assert cache.get_or_read(typed, ann, _no_prompt) is kept
    assert cache.get_or_read(typed, bob, lambda _: Secret("other")) == Secret("other")
    assert not cache.forget_refused()
