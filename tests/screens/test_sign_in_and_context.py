"""The UI asks for an MFA code, and New cluster asks for what the context lacks."""

from dataclasses import replace

import pytest
from support.aws.sign_in_stand_ins import ACCOUNT, DEVICE, sign_in_server
from support.screens.contexts import configured
from support.screens.stage import NEVER, staged
from support.world import World
from textual.app import active_app

from hsmctl.aws.mfa_codes import MFA_CODES
from hsmctl.base.errors import TimedOut, UsageError
from hsmctl.base.settings import Context, Settings
from hsmctl.base.settings.loader import read
from hsmctl.connection import Connection
from hsmctl.screens.state.settings.context_completion import complete_context, is_incomplete
from hsmctl.screens.state.words.hints import error_text
from hsmctl.screens.widgets.allow_window import AllowWindow
from hsmctl.screens.widgets.password_window import password_asker

pytestmark = pytest.mark.extended

REGION = "eu-central-1"
TYPED = {
    "name": ("prod-admin",),
    "host": ("ec2-user@app1.internal",),
    "source": ("i-0a1b2c3d4e5f60718",),
    "sudo": ("yes",),
    "user": ("app",),
    "password": ("ssm:/hsm/{cluster}/app",),
    "save": ("in the configuration",),
}


def saved(folder, text):
    path = folder / "config.toml"
    path.write_bytes(text.encode())
    path.chmod(0o600)
    return path


async def test_a_cancelled_mfa_code_is_asked_for_again_with_r(tmp_path, monkeypatch):
    profile = f"role_arn = arn:aws:iam::{ACCOUNT}:role/ops\nsource_profile = user\nmfa_serial = {DEVICE}"
    user = "aws_access_key_id = USER\naws_secret_access_key = s"
    (tmp_path / "aws").write_text(f"[profile mfa]\n{profile}\n[profile user]\n{user}\n")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "aws"))
    monkeypatch.setenv("HOME", str(tmp_path))
    MFA_CODES.ask_again()
    with sign_in_server() as server:
        context = Context(name="prod", profile="mfa", region=REGION, emulator=True, endpoint_url=server.url)
        settings = Settings(context=context, state_folder=tmp_path / "state", lab_home=tmp_path / "lab")
        connection = Connection(settings, lambda prompt: password_asker(active_app.get())(prompt))
        async with staged(connection, settled=False, every=NEVER) as stage:
            await stage.sees("MFA code of")
            await stage.pilot.press("escape")
            await stage.sees("press r to enter it")
            await stage.pilot.press("r")
            await stage.sees("MFA code of")
            await stage.pilot.press(*"123456", "enter")
            await stage.sees("create a cluster")
    assert server.assumed == [("USER", "ops")]


async def test_new_cluster_completes_a_copy_of_a_read_only_context_and_goes_on(tmp_path):
    world = World()
    connection = world.hsmctl(Context(name="prod", region=REGION, read_only=True))
    other_contexts = configured(tmp_path, connection)
    other_contexts.command.connect = lambda settings, _: world.hsmctl(settings.context)
    path = saved(tmp_path, f'[context.prod]\nregion = "{REGION}"\nread_only = true\n')
    async with staged(connection, other_contexts=other_contexts) as stage:
        await stage.press("plus")
        await stage.sees("prod stays read-only", "prod-admin", "Crypto user")
        await stage.pilot.press(*"app1", "ctrl+j")
        await stage.sees("Allow changes for 10 min?", "prod-admin")
    contexts = read(path)
    assert is_incomplete(contexts["prod"])
    assert (contexts["prod"].read_only, contexts["prod-admin"].read_only) == (True, False)
    assert contexts["prod-admin"] == stage.app.session.connection.context


@pytest.mark.parametrize("read_only", ["true", "false"])
def test_what_is_saved_is_what_is_used_and_the_rest_of_the_file_stays(tmp_path, read_only):
    rest = f'read_only = {read_only}\r\nprotect = true\r\n[context.prod.subnets]\r\n{REGION}a = "subnet-0a1b2c3d"\r\n'
    path = saved(tmp_path, f"[context.prod] # mine\r\n{rest}")
    context = complete_context(read(path)["prod"], TYPED, path)
    assert read(path)[context.name] == context
    assert (is_incomplete(context), context.protect, context.clients[0].user) == (False, True, "ec2-user")
    old_lines = rest.splitlines(keepends=True)
    lines = path.read_bytes().decode().splitlines(keepends=True)
    assert [line for line in lines if line in old_lines][: len(old_lines)] == old_lines
    assert read(path)["prod"].read_only is (read_only == "true")


def test_without_a_file_one_is_made_only_if_that_is_wanted(tmp_path):
    path = tmp_path / "new/config.toml"
    context = complete_context(Context(profile="p", region=REGION), {**TYPED, "save": ("only until I quit",)}, path)
    assert not path.exists()
    assert complete_context(Context(profile="p", region=REGION), TYPED, path) == context == read(path)["prod-admin"]
    assert is_incomplete(replace(context, clients=()))
    assert is_incomplete(replace(context, password=None))


@pytest.mark.parametrize(
    ("field", "value"),
    [("name", "prod"), ("name", "."), ("host", ""), ("password", "Hunter:2"), ("password", "ssm:")],
)
def test_a_wrong_value_saves_nothing(tmp_path, field, value):
    text = "[context.prod]\nread_only = true\n"
    path = saved(tmp_path, text)
    with pytest.raises(UsageError) as raised:
        complete_context(read(path)["prod"], {**TYPED, field: (value,)}, path)
    assert "Hunter" not in str(raised.value)
    assert path.read_text() == text


def test_the_crypto_users_password_can_be_typed(tmp_path):
    path = saved(tmp_path, "[context.prod]\nread_only = true\n")
    context = complete_context(read(path)["prod"], {**TYPED, "password": ("prompt",)}, path)
    assert context.password.kind == "prompt"


def test_a_screen_advises_no_option_that_it_lacks():
    assert "in a shell" in error_text(TimedOut("AWS", "timed out", "increase --timeout"))


def test_a_context_on_one_line_is_completed(tmp_path):
    path = saved(tmp_path, f'context = {{ prod = {{ region = "{REGION}" }} }}\n')
    context = complete_context(read(path)["prod"], TYPED, path)
    assert read(path)["prod"] == context


def test_a_read_only_context_that_lacks_nothing_else_is_copied(tmp_path):
    settings = 'user = "app"\npassword = { ssm = "/hsm/app" }\nclients = [{ name = "app1", host = "app1" }]\n'
    path = saved(tmp_path, f"[context.prod]\nread_only = true\n{settings}")
    context = read(path)["prod"]
    assert is_incomplete(context)
    complete_context(context, TYPED, path)
    assert read(path)["prod-admin"] == replace(context, name="prod-admin", read_only=False)


async def test_allowing_changes_in_a_read_only_context_does_not_end_the_ui():
    answers = []
    async with staged(World().hsmctl(Context(name="prod", region=REGION, read_only=True))) as stage:
        await stage.app.push_screen(AllowWindow(stage.app.session.arming, "prod"), answers.append)
        await stage.pilot.press("ctrl+j")
        await stage.until(lambda: answers, "the answer")
    assert answers == [False]
