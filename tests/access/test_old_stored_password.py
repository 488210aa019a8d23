"""A locked user cannot prove a password. An unlock says that it may be old, and stops if the audit log shows that."""

import io
from dataclasses import replace
from datetime import timedelta

import pytest
from support.access.vault import Vault
from support.command_run import hsmctl
from support.status.timeline_world import logged
from support.world import CLUSTER, HSMS

from hsmctl.base.errors import Denied, ExitCode
from hsmctl.base.secret import Secret

USER = "crypto_user"
UNLOCK = f"user unlock {USER} --cluster {CLUSTER}"
ROTATED = "Rotated-this-week-7"


@pytest.fixture
def vault(tmp_path):
    """An hour ago, hsmctl has set the password of the user, and logged in with it."""
    vault = Vault(tmp_path, "file")
    vault.change(USER)
    vault.clock.sleep(3600)
    return vault


def log_change(vault, hours_ago=0.5, **fields):
    entry = logged(1, "CN_CHANGE_PSWD", user=USER)
    vault.audit.logs[HSMS[0]] = [replace(entry, at=vault.clock.now() - timedelta(hours=hours_ago), **fields)]


def lock(vault, **changes):
    vault.hsms.each(lambda users: users.update({USER: replace(users[USER], failures=5, **changes)}))


def test_a_script_is_told_but_not_stopped(vault):
    lock(vault)
    assert "may be an old one" in vault.run(UNLOCK).err


def test_a_terminal_asks(vault, monkeypatch):
    lock(vault)
    typed = io.StringIO("no\n")
    typed.isatty = lambda: True
    monkeypatch.setattr("sys.stdin", typed)
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    ran = hsmctl(vault, *UNLOCK.split(), context=vault.context, folder=vault.folder, terminal=True)
    assert ran.code == ExitCode.DENIED


@pytest.mark.sample(law=13)
@pytest.mark.parametrize("verb", ["unlock", "repair"])
def test_the_application_keeps_a_password_that_was_changed_without_hsmctl(vault, verb):
    log_change(vault)
    lock(vault, password=ROTATED)
    assert "The audit log shows a change" in vault.run(UNLOCK.replace("unlock", verb), ExitCode.USAGE).err
    assert vault.password(USER) == Secret(ROTATED)


def test_a_place_that_another_cluster_reads_does_not_hide_the_change(vault):
    vault.add_cluster()
    log_change(vault)
    lock(vault)
    assert "The audit log shows a change" in vault.run(UNLOCK, ExitCode.USAGE).err


def test_the_advice_to_store_the_current_password_ends_the_stop(vault):
    log_change(vault)
    lock(vault, password=ROTATED)
    (vault.folder / USER).write_text(ROTATED)
    vault.run(UNLOCK)
    assert vault.password(USER) == Secret(ROTATED)


def test_the_last_login_counts_without_the_journal(vault):
    vault.journal.written.clear()
    log_change(vault)
    lock(vault)
    vault.run(UNLOCK, ExitCode.USAGE)


def test_the_journal_counts_on_a_machine_that_has_not_logged_in(vault):
    for path in vault.folder.glob("locks/accepted-*"):
        path.unlink()
    log_change(vault)
    lock(vault)
    vault.run(UNLOCK, ExitCode.USAGE)


@pytest.mark.parametrize("entry", [{"hours_ago": 2}, {"user": "other"}, {"code": 163}, {"opcode": "CN_LOGIN"}])
def test_other_entries_stop_nothing(vault, entry):
    log_change(vault, **entry)
    lock(vault)
    vault.run(UNLOCK)


@pytest.mark.parametrize("stream", ["", HSMS[0]])
def test_an_unread_log_stops_nothing(vault, stream):
    log_change(vault)
    vault.audit.errors[stream] = Denied("logs:FilterLogEvents", "IAM does not allow it")
    lock(vault)
    vault.run(UNLOCK)
