"""No prompt for a secret comes between a change and its last checks."""

from dataclasses import replace

import pytest
from change.test_every_impact import lose_an_hsm
from change.test_every_pause import _tokens, has_plan  # noqa: F401 - a fixture
from support.changes import scenes
from support.changes.meanwhile import connect, interrupt
from support.changes.scenes import END, SCENES, Scene, run
from support.host.memory_clients import ADMIN_PASSWORD

from hsmctl.base.errors import ExitCode
from hsmctl.base.secret import PromptKind, Secret, Source, SourceKind

pytestmark = pytest.mark.extended

ONLY_READS = "compare-manifest"
"""This step of a restore test has no guard, and a failed prompt must not keep its cluster from being deleted."""


class Typist:
    """Types every password; `meanwhile` is called at each prompt."""

    def __init__(self, meanwhile):
        self._meanwhile = meanwhile

    def watch(self, connection):
        def ask(prompt):
            self._meanwhile(prompt)
            return Secret("a new password" if prompt.kind is PromptKind.NEW_PASSWORD else ADMIN_PASSWORD)

        context = replace(connection.context, password=Source(SourceKind.PROMPT), passwords={})
        connection.settings = replace(connection.settings, context=context)
        connection.ask = ask


@pytest.mark.parametrize("scene", [scene for scene in SCENES if not scene.refusal and has_plan(scene)], ids=str)
def test_no_change_prompts_once_it_has_started(scene, tmp_path):
    """It is resumed, so that no prompt of its planning has supplied a secret."""
    late_prompts = []

    def note(prompt):
        for operation in connect(world).operations.all():
            late_prompts.extend((record.step.action, prompt) for record in operation.left if record.changed)

    with scene.set_up(tmp_path / "world") as world:
        run(world, interrupt(world, scene.line), Typist(note))
    assert [prompt for action, prompt in late_prompts if action != ONLY_READS] == []


@pytest.mark.sample(law=4)
@pytest.mark.parametrize(
    ("line", "kind", "cause", "refusal"),
    [
        ("user change-password ann", PromptKind.NEW_PASSWORD, lose_an_hsm, "not connected"),
        ("user create bob --role admin", PromptKind.NEW_PASSWORD, scenes._user("bob"), "bob exists"),
        ("user create bob --role admin --sink ssm:/bob", PromptKind.PASSWORD, scenes._user("bob"), "bob exists"),
    ],
)
def test_what_happens_during_a_prompt_refuses_the_change(line, kind, cause, refusal, tmp_path):
    def hesitate(prompt):
        if prompt.kind is kind:
            world.clock.sleep(10)
            cause(world)

    with Scene(line).set_up(tmp_path / "world") as world:
        ran = run(world, f"{line} {END}", Typist(hesitate))
    assert ran.code == ExitCode.CONFLICT, ran.err
    assert refusal in ran.err


@pytest.mark.parametrize(
    "line", ["user create bob --role admin", "user change-password ann", "user mfa enrol ann --key rsa.pem"]
)
def test_the_admins_password_is_asked_for_last(line, tmp_path):
    prompts = []
    with Scene(line).set_up(tmp_path / "world") as world:
        run(world, f"{line} {END}", Typist(prompts.append))
    assert [prompt.owner == "admin" for prompt in prompts] == [False, False, True]
