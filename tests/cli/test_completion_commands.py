"""Tests shell completion: existing names, without characters that a shell interprets."""

import io
import sys
import threading
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from click.shell_completion import ShellComplete
from support.command_run import hsmctl
from support.healthy.shaped_world import ShapedWorld
from support.healthy.shapes import Shape
from support.judges import shell_output
from support.world import CLUSTER, HSMS, World, aes, lab_context

from hsmctl.app.commands.completion import VARIABLE
from hsmctl.app.root import root
from hsmctl.base.errors import Unreachable
from hsmctl.base.settings import Context
from hsmctl.cli import completion_names
from hsmctl.cli.output import Output
from hsmctl.cli.session import Session
from hsmctl.state.rules.past_check import PastCheck, PastReplica
from hsmctl.token.rules.key import Identity, ObjectClass


def offered(world: World, line: str, folder: Path, context: Context | None = None) -> list[str]:
    """What the shell offers for the last word of the line."""
    environ = {"HSMCTL_STATE_HOME": str(folder), "HSMCTL_CONFIG": str(folder / "config.toml")}
    out = Output(stdout=io.StringIO(), stderr=io.StringIO(), environ=environ)
    session = Session(
        age=lambda: 0.0,
        out=out,
        environ=environ,
        connect=lambda *_: world.hsmctl(context, folder=folder),
    )
    *words, last = line.split(" ")
    found = ShellComplete(root, {"obj": session}, "hsmctl", VARIABLE).get_completions(words[1:], last)
    return [item.value for item in found]


def test_names_of_this_estate_are_offered(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text("[context.prod]\n[context.stage]\n")
    assert offered(World(), "hsmctl -c p", tmp_path) == ["prod"]
    assert offered(World(), "hsmctl cluster list --contexts stage,p", tmp_path) == ["stage,prod"]
    assert offered(World(), "hsmctl cluster show ", tmp_path) == [CLUSTER, "lab"]
    assert offered(World(), "hsmctl hsm list --cluster l", tmp_path) == ["lab"]
    assert offered(World(), "hsmctl hsm remove hsm-", tmp_path) == list(HSMS)
    assert "db-kek-000" in offered(World(), "hsmctl key show db", tmp_path)


def test_names_that_a_shell_would_interpret_are_left_out(tmp_path: Path) -> None:
    world = World(keys=(aes("plain"), aes("$(reboot)"), aes("a b"), aes("`x`"), aes("a;b"), aes("*"), aes("--now=x")))
    assert offered(world, "hsmctl key show ", tmp_path) == ["plain"]


def test_help_offers_pages_named_sections_and_schemas(tmp_path: Path) -> None:
    assert offered(World(), "hsmctl help first", tmp_path) == ["first-cluster", "first-look"]
    assert offered(World(), "hsmctl help schema hsm.li", tmp_path) == ["hsm.list@1"]
    assert offered(World(), "hsmctl help sync c", tmp_path) == []


def test_old_names_of_options_are_not_offered(tmp_path: Path) -> None:
    options = offered(World(), "hsmctl key show --", tmp_path)
    assert "--timeout" in options
    assert "--cluster-id" not in options


def test_clusters_of_aws_are_kept_for_some_minutes(tmp_path: Path) -> None:
    world, context = World(), replace(lab_context(), name="prod", kind=Context().kind, clusters=())
    assert offered(world, "hsmctl cluster show ", tmp_path, context) == [CLUSTER, "lab"]
    world.plane.error = Unreachable("cloudhsm", "asked again")
    assert offered(world, "hsmctl cluster show ", tmp_path, context) == [CLUSTER, "lab"]
    world.clock.sleep(timedelta(minutes=6).total_seconds())
    assert offered(world, "hsmctl cluster show ", tmp_path, context) == []
    (tmp_path / "completion.json").write_text("{")
    assert offered(world, "hsmctl cluster show ", tmp_path, replace(context, clusters=("cluster-x",))) == ["cluster-x"]


def test_the_shell_waits_no_longer_than_the_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    world, answer = World(), threading.Event()
    world.plane.clusters = lambda *_: answer.wait() and ()
    monkeypatch.setattr(completion_names, "_LAB_LIMIT", 0.01)
    assert offered(world, "hsmctl hsm remove ", tmp_path) == []
    answer.set()


def test_keys_of_aws_come_from_the_last_check_without_a_login(tmp_path: Path) -> None:
    world, context = World(), replace(lab_context(), name="prod", kind=Context().kind, clusters=(CLUSTER,))
    connection = world.hsmctl(context, folder=tmp_path)
    replicas, now = (PastReplica(name=CLUSTER, keys=1, wrong=0),), connection.clock.now()
    check = PastCheck(at=now, scope=CLUSTER, verdict="in sync", says="", exit=0, keys=1, replicas=replicas)
    connection.history.record(check, frozenset({Identity(ObjectClass.SECRET, b"1", b"tls")}))
    assert offered(world, "hsmctl key show ", tmp_path, context) == ["tls"]


@pytest.mark.parametrize("command", ["sync check", "key list"])
def test_the_keys_of_a_cluster_come_from_its_last_listing(tmp_path: Path, command: str) -> None:
    world = ShapedWorld(Shape(), tmp_path)
    assert offered(world, "hsmctl key show ", tmp_path / "state", world.context) == []
    world.run(*command.split())
    labels = sorted(key.label for key in world.contents.keys)
    assert offered(world, "hsmctl key show ", tmp_path / "state", world.context) == labels


COMPLETING = {
    "bash": 'source ./script; COMP_WORDS=(hsmctl clu); COMP_CWORD=1; _hsmctl_completion hsmctl; echo "${COMPREPLY[@]}"',
    "fish": "source ./script; complete --do-complete 'hsmctl clu' | cut -f 1",
    # zsh completes only in a terminal. After the Tab, Ctrl-A lets echo take the line.
    "zsh": r"""
        zmodload zsh/zpty
        zpty terminal zsh -f -i
        zpty -w terminal $'bindkey -e; source ./script\nhsmctl clu\t>line; exit\C-aecho '
        zpty -r terminal >screen
        cut -d ' ' -f 2- line
    """,
}


@pytest.mark.parametrize(
    "shell", ["bash", *(pytest.param(name, marks=pytest.mark.extended) for name in ("zsh", "fish"))]
)
def test_a_shell_completes_with_its_script(shell: str, tmp_path: Path) -> None:
    (tmp_path / "script").write_text(hsmctl(World(), "completion", shell).out)
    program = tmp_path / "hsmctl"
    program.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m hsmctl "$@"\n')
    program.chmod(0o755)
    assert shell_output(shell, COMPLETING[shell], tmp_path) == "cluster\n"


def test_the_script_for_zsh_keeps_an_option_before_its_value_and_needs_no_compinit() -> None:
    script = hsmctl(World(), "completion", "zsh").out
    assert 'compset -P 1 "*="' in script
    assert script.count(" -U ${IPREFIX:+-i$IPREFIX}") == 2
    assert script.index("compinit -i") < script.index("    compdef ")
