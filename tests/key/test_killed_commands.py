"""Copies and rotations that are killed with SIGKILL and finished by the next run."""

import io
from collections.abc import Mapping, Sequence
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path

import pytest
from support.key.killed_copies import Copies, main, spawned

pytestmark = pytest.mark.extended


def near(words: Sequence[str], calls: int, environ: Mapping[str, str]) -> tuple[int, str, str]:
    """Run a command in this process, or in its own process if it is to be killed."""
    if calls:
        return spawned(words, calls, environ)
    out, err = io.StringIO(), io.StringIO()
    with pytest.MonkeyPatch.context() as patch, redirect_stdout(out), redirect_stderr(err):
        patch.delenv("AWS_ENDPOINT_URL", raising=False)
        for name, value in environ.items():
            patch.setenv(name, value)
        code = main(0, list(words))
    return code, out.getvalue(), err.getvalue()


@pytest.mark.parametrize(("kind", "calls"), [("aes", 14), ("ec", 30)])
def test_a_killed_copy_is_finished_by_the_next_run(tmp_path: Path, kind: str, calls: int) -> None:
    copies = Copies(tmp_path, kind, run=near)
    assert copies.killed(calls)
    assert copies.listed() != copies.before
    copies.finished()


def test_a_killed_rotation_is_finished_without_a_second_key(tmp_path: Path) -> None:
    copies, here = Copies(tmp_path, run=near), ("--on", "alpha")
    copies.hsmctl("key", "generate", "aes", "--label", "old", *here)
    before = copies.listed()["alpha"]
    assert copies.killed(16, "key", "rotate", "old", "--label", "new", "--disable-old", *here)
    assert len(made := copies.listed()["alpha"] - before) == 1
    begun = copies.hsmctl("operation", "list", "-o", "name").split()
    copies.hsmctl("operation", "resume", *begun)
    assert copies.listed()["alpha"] - before == made
    shown = copies.hsmctl("key", "show", "old", *here, "-o", "json", "--query", "key.attributes")
    assert "encrypt" not in shown
