"""A private copy of what a release stored, which works in any folder, on any day and beside any other lab."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest
from recorded import lab_bucket, play
from recorded.play import Entry, Player

from hsmctl.lab.folder import LabFolder

RELEASES = (
    *("0.1.0-1", "0.1.0-2", "0.1.0-3", "0.1.0-4"),
    *("0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0", "0.10.0", "0.11.0", "0.12.0"),
)
"""Oldest first. Four commits were released as 0.1.0; the manual's page `releasing` names them."""
RECORDED_IN = "/srv/hsmctl"
"""The folder in which record_state.py works."""
_STORED = Path(__file__).parents[1] / "data" / "state"
_SPARE_NETWORKS = range(2, 16)


def stored_since(first_release: str) -> list[Path]:
    """The folders of this release and the later ones; newest first, so that tests of fewer share their copies."""
    releases = RELEASES[RELEASES.index(first_release) :]
    return [_STORED / release for release in reversed(releases)]


def continued_since(first_release: str) -> list:
    """The same folders for a test that starts their labs, which takes about 20 s of each release.

    The releases from 0.3.0 on share that time: the newest has it, and the others run among the slow tests.
    """
    superseded = stored_since("0.3.0")[1:]
    return [
        pytest.param(folder, id=folder.name, marks=[pytest.mark.slow] if folder in superseded else [])
        for folder in stored_since(first_release)
    ]


@contextmanager
def copy_of(recorded: Path, folder: Path, recorded_in: str) -> Iterator[Player]:
    """A player in a copy of a recorded folder, whose lab's client finds its CA file at the new place."""
    shutil.copytree(recorded, folder)
    for path in (folder, *folder.rglob("*")):
        path.chmod(0o700 if path.is_dir() else 0o600)  # a checkout has other modes
    subprocess.run(["tar", "-xzf", "lab.tar.gz", "--no-same-owner"], cwd=folder, check=True)
    for configuration in (folder / "lab" / "client").rglob("*.cfg"):
        configuration.write_text(configuration.read_text().replace(recorded_in, str(folder)))
    with play.player(folder, files=None) as player:
        yield player


def answer(player: Player, words: str, code: int = 0, variables: str = "") -> Any:
    """The data of a command's answer."""
    entry, ran = player.run(Entry(f"{variables}hsmctl {words} -o json"))
    assert entry.ended.startswith(f"exit {code},"), ran["out"] + ran["err"]
    return json.loads(ran["out"])["data"]


def start_lab(player: Player, options: str = "", code: int = 0) -> None:
    """Start the stored lab, unless it runs, in the first free one of the networks that no new lab takes."""
    lab = player.folder / "lab"
    if LabFolder(lab).supervisor.exists():
        return
    _keep_backups(lab)
    for network in _SPARE_NETWORKS:
        _move_to_network(lab, network)
        _, ran = player.run(Entry(f"hsmctl lab up {options}"))
        if "is in use" not in ran["err"]:
            break
    assert ran["code"] == code, ran["err"]


def _move_to_network(lab: Path, network: int) -> None:
    """Give a stopped lab the addresses 127.NETWORK.0.0/16."""
    configuration = json.loads((lab / "lab.json").read_text())
    old_prefix = re.compile(rf"\b127\.{configuration['network']}\.(?=\d+\.\d)")
    (lab / "lab.json").write_text(json.dumps(configuration | {"network": network}))
    for path in lab.rglob("*"):
        if path.suffix in (".json", ".jsonl", ".cfg", ".toml"):
            path.write_text(old_prefix.sub(f"127.{network}.", path.read_text()))


def _keep_backups(lab: Path) -> None:
    """Lengthen the retention of the lab's backups beyond any day on which the tests run."""
    service = lab / "aws" / "cloudhsm.json"
    service.write_text(re.sub(r'"never_expires": ?false', '"never_expires": true', service.read_text()))


def move_journal(state: Path, folder: Path, lab: Path) -> None:
    """Make a journal's plans name the files and the client host of the copy, and link its records again.

    The host of the started lab has another port than the recorded one if some other connection was using that.
    """
    journal = state / "journal.jsonl"
    port = (lab / "client" / "port").read_text()
    text = journal.read_text().replace(RECORDED_IN, str(folder))
    text = re.sub(r"(?<=/etc on 127\.0\.0\.1:)\d+", port, text)
    lines = []
    for line in text.splitlines():
        record = json.loads(line)
        if lines:
            record["previous"] = sha256(lines[-1]).hexdigest()
        lines.append(json.dumps(record, separators=(",", ":")).encode() + b"\n")
    journal.write_bytes(b"".join(lines))


@contextmanager
def lab_settings(player: Player, **settings: str) -> Iterator[None]:
    """Set keys of the lab's context for a while; the values are TOML."""
    context = player.folder / "lab" / "context.toml"
    original = context.read_text()
    others = [line for line in original.splitlines(keepends=True) if line.partition(" = ")[0] not in settings]
    added = "".join(f"{key} = {value}\n" for key, value in settings.items())
    context.write_text("".join(others).replace("[context.lab]\n", f"[context.lab]\n{added}"))
    try:
        yield
    finally:
        context.write_text(original)


def password_in(player: Player, kind: str, name: str, *, pending: bool = False) -> str:
    """A stored password, read without hsmctl from where 0.1.0-3 keeps it."""
    suffix = ".pending" if pending else ""
    if kind == "file":
        return (player.folder / "lab" / f"{name}{suffix}").read_text().strip()
    client = lab_bucket.lab_client(player.run(Entry("hsmctl lab env"))[1]["out"], kind)
    if kind == "ssm":
        value = client.get_parameter(Name=name + suffix, WithDecryption=True)["Parameter"]["Value"]
    else:
        stage = "AWSPENDING" if pending else "AWSCURRENT"
        value = client.get_secret_value(SecretId=name, VersionStage=stage)["SecretString"]
    return json.loads(value)["password"]
