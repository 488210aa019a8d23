"""Of two rotations of one key at the same time, at most one finishes."""

import pytest
from support.key.key_token import working_in

from hsmctl.base.errors import ExitCode
from hsmctl.state.io.journal_file import FileJournal
from hsmctl.token.rules.key import KeyKind, KeySpec


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with working_in(tmp_path_factory.mktemp("rotations")) as world:
        yield world


def interrupt_at(monkeypatch, kind, number, action):
    """Run `action` once, right after the journal has got this record."""
    append = FileJournal.append

    def append_and_act(journal, written_kind, fields):
        append(journal, written_kind, fields)
        if (written_kind, fields.get("number")) == (kind, number):
            monkeypatch.undo()
            action()

    monkeypatch.setattr(FileJournal, "append", append_and_act)


def abandon_open_operations(world):
    for operation_id in world.run("operation", "list", "-o", "name").out.split():
        world.run("operation", "abandon", operation_id, "--reason", "overtaken")


@pytest.mark.parametrize(
    ("option", "kind", "number", "code"),
    [
        ("--rename-old", "operation-started", None, ExitCode.CONFLICT),
        ("--rename-old", "step-done", 1, ExitCode.CONFLICT),
        ("--rename-old", "key-renamed", None, ExitCode.CONFLICT),
        ("--rename-old", "key-generate", None, ExitCode.PARTIAL),
    ],
)
def test_a_rotation_stops_when_another_key_gets_its_label(world, monkeypatch, option, kind, number, code):
    label = f"kek{option}-{kind}"
    world.key(f"generate aes --label {label}")
    spec = KeySpec(kind=KeyKind.AES, size="256", label=label.encode(), key_id=kind.encode())
    interrupt_at(monkeypatch, kind, number, lambda: world.real["alpha"].generate(spec))
    ran = world.key(f"rotate {label} {option} {label}-2 --on alpha", code, f"another key has got the label {label}")
    assert "Done" not in ran.out
    abandon_open_operations(world)


def test_a_renaming_stops_when_another_key_gets_its_label(world, monkeypatch):
    world.key("generate aes --label early")
    spec = KeySpec(kind=KeyKind.EC, size="P-256", label=b"late", key_id=b"late")
    interrupt_at(monkeypatch, "operation-started", None, lambda: world.real["alpha"].generate(spec))
    world.key("rename early late", ExitCode.CONFLICT, "label late is already in use")
    abandon_open_operations(world)


@pytest.mark.parametrize(
    ("line", "record"),
    [
        ("generate ec --if-missing", "key-generate"),
        ("rotate SOURCE", "key-generate"),
        ("import SOURCE.bin --kind aes", "key-import"),
        ("unwrap SOURCE.wrapped --by SOURCE-kek --kind aes", "key-unwrap"),
    ],
)
def test_a_creation_reads_its_label_back(world, monkeypatch, line, record):
    monkeypatch.chdir(world.folder)
    source = line.split()[0]
    (world.folder / f"{source}.bin").write_bytes(bytes(range(32)))
    world.key(f"generate aes --label {source} --extractable")
    world.key(f"generate aes --label {source}-kek --for kek")
    world.key(f"wrap {source} --by {source}-kek --out {source}.wrapped")
    rival = KeySpec(kind=KeyKind.AES, size="256", label=f"{source}-raced".encode(), key_id=source.encode())
    interrupt_at(monkeypatch, record, None, lambda: world.real["alpha"].generate(rival))
    world.key(f"{line.replace('SOURCE', source)} --label {source}-raced", ExitCode.CONFLICT, "new object was deleted")
    assert [key.identity.key_id for key in world.real["alpha"].objects.find({"label": rival.label})] == [rival.key_id]


@pytest.mark.parametrize("line", ["rotate {0} --rename-old {0}-2", "show {0}"])
def test_a_rotation_that_stopped_between_its_renamings_is_named(world, monkeypatch, line):
    def stop():
        raise KeyboardInterrupt

    label = f"stopped-{line[:4]}"
    world.key(f"generate aes --label {label}")
    interrupt_at(monkeypatch, "step-done", 2, stop)
    world.key(f"rotate {label} --rename-old {label}-old --on alpha", ExitCode.INTERRUPTED)
    ran = world.key(f"{line.format(label)} --on alpha", ExitCode.CONFLICT, "a rotation has not renamed the old key")
    (operation_id,) = world.run("operation", "list", "-o", "name").out.split()
    assert f"operation resume {operation_id}" in ran.err
    assert world.run("operation", "resume", operation_id).code == ExitCode.OK
    world.key(f"show {label} --on alpha")
