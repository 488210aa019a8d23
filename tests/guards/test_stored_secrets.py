"""A stored password is never overwritten, and none is set that is not safely stored."""

import os
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.changes.meanwhile import connect
from support.changes.scenes import run
from support.world import CLUSTER, HSMS

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.key.io.secret_files import secret_bytes
from hsmctl.password.io.storage import password_storage
from hsmctl.password.passwords import FROM_CONTEXT, PLACEHOLDER, Passwords
from hsmctl.password.rotation import PasswordRotation


def test_no_user_gets_a_password_that_reads_back_differently(world):
    create_secret = world.stored.create_secret
    world.stored.create_secret = lambda **request: create_secret(**request | {"SecretString": "Of-a-colleague-7"})
    ran = run(world, "user create bob --role crypto-user --sink secretsmanager:hsm/bob")
    assert "someone else has saved a different password" in ran.err
    assert "bob" not in world.consoles.cluster.users[HSMS[0]]


def test_an_entry_of_the_keyring_is_not_overwritten():
    entry = password_storage("keyring:hsm/ann")
    entry.read = lambda: Secret("The-earlier-one-7")
    entry.replace = lambda _: pytest.fail("it was overwritten")
    with pytest.raises(Conflict, match="does not overwrite"):
        entry.put(Secret("A-new-one-8"))


def test_a_file_with_a_password_is_not_free(tmp_path):
    file = password_storage(f"file:{tmp_path}/ann")
    file.put(Secret("The-earlier-one-7"))
    with pytest.raises(Conflict):
        file.check_free()


def test_a_saved_password_that_is_gone_is_an_error(world):
    with pytest.raises(Conflict, match="the saved password is missing"):
        connect(world).use(Passwords).read_saved("secretsmanager:hsm/gone", "ann", CLUSTER)


def test_the_copy_of_an_earlier_password_is_not_overwritten(world):
    connection = connect(world)
    rotation = connection.use(PasswordRotation)
    storage = connection.use(Passwords).storage("secretsmanager:hsm/admin", "admin")
    suffix = rotation.new_suffix()
    list(rotation.keep(storage, suffix))
    earlier = storage.read()
    world.stored.secrets["hsm/admin"]["AWSCURRENT"] = "A-later-one-8"
    with pytest.raises(Conflict):
        list(rotation.keep(storage, suffix))
    assert storage.copy(suffix).read() == earlier


@pytest.mark.parametrize("place", ["vault:ann", "file:", "keyring:hsm", "keyring:/ann", f"file:{PLACEHOLDER}/ann"])
def test_a_password_is_saved_only_in_a_complete_place(world, place):
    with pytest.raises(UsageError):
        connect(world).use(Passwords).storage(place, "ann")


@pytest.mark.parametrize("place", [FROM_CONTEXT, "ssm:/hsm/ann"])
def test_a_stored_password_that_is_too_short_is_refused_by_the_plan_and_by_the_step(world, place):
    world.stored.parameters["/hsm/ann"] = "x7"
    passwords = connect(world).use(Passwords)
    with pytest.raises(UsageError):
        passwords.has(place, "ann", CLUSTER)
    with pytest.raises(UsageError):
        list(passwords.obtain_password(place, "ann", CLUSTER))


def test_an_open_password_file_on_a_read_only_mount_gets_no_advice_to_change_it(world, monkeypatch):
    file = Path("password").absolute()
    file.write_text("correct horse")
    file.chmod(0o666)
    world.context = replace(world.context, password=Source(SourceKind.FILE, (str(file),)))
    monkeypatch.setattr(os, "fstatvfs", lambda _: SimpleNamespace(f_flag=os.ST_RDONLY))
    assert "mounted read-only" in run(world, "key list").err


@pytest.mark.parametrize(
    ("encoding", "why"), [("hex", "not hex text"), ("base64", "not base64 text"), ("auto", "not hex or base64")]
)
def test_a_file_of_other_text_does_not_become_a_key(encoding, why):
    with pytest.raises(UsageError, match=why):
        secret_bytes(b"no key!", encoding, (16, 32))
