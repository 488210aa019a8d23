"""`config check`: errors of the configuration file, and settings that would make a later command fail."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from importlib import import_module

from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.settings import Ui
from hsmctl.base.settings_check import problems
from hsmctl.base.settings_lines import key_lines, line_of
from hsmctl.base.settings_loader import LAB, VARIABLES, config_path, config_text, read, read_ui
from hsmctl.base.settings_values import nearest
from hsmctl.base.text_format import counted
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigProblem:
    """One setting that would make a later command fail."""

    key: str
    line: int | None
    why: str
    fix: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigChecked:
    """A configuration file that can be read, and what would make later commands fail."""

    path: str
    exists: bool
    contexts: tuple[str, ...]
    problems: tuple[ConfigProblem, ...]


@verb("check", "hsmctl config check")
def check(session: Session) -> int:
    """Check the configuration file, and the files, programs and AWS profiles that it names.

    Exit 1 if a later command would fail. Nothing is sent to AWS or an HSM.
    """
    where = config_path(session.environ)
    contexts = read(where)
    found = [
        (f"context.{name}.{problem.key}", problem.why, problem.fix)
        for name, context in contexts.items()
        for problem in problems(context, session.environ)
    ]
    lines = key_lines(config_text(where))
    rows = [
        ConfigProblem(key=key, line=line_of(key, lines), why=why, fix=fix or None)
        for key, why, fix in (*found, *_ui_problems(read_ui(where)), *_variable_problems(session.environ, contexts))
    ]
    checked = ConfigChecked(path=str(where), exists=where.exists(), contexts=tuple(contexts), problems=tuple(rows))
    return session.show_local(CHECK, checked, code=ExitCode.NO if rows else ExitCode.OK)


def _ui_problems(ui: Ui) -> Iterator[tuple[str, str, str]]:
    """What the terminal UI would refuse; it is imported only if the file has settings for it."""
    if ui.theme or ui.keys:
        for key, error in import_module("hsmctl.screens").invalid_settings(ui):
            yield key, str(error), 'theme = "hsmctl"' if key == "ui.theme" else error.hint


def _variable_problems(environ: Mapping[str, str], contexts: Iterable[str]) -> Iterator[tuple[str, str, str]]:
    """What is wrong with the environment variables of hsmctl."""
    where, context = config_path(environ), environ.get("HSMCTL_CONTEXT")
    if environ.get("HSMCTL_CONFIG") and not where.exists():
        yield "HSMCTL_CONFIG", f"there is no file {where}", "hsmctl config init"
    if context and context not in (LAB, *contexts):
        yield "HSMCTL_CONTEXT", f"there is no context {context}", nearest(context, contexts) or "unset HSMCTL_CONTEXT"
    for name in environ:
        if name.startswith("HSMCTL_") and name not in VARIABLES and (hint := nearest(name, VARIABLES)):
            yield name, "hsmctl does not read this variable", hint


def _check_lines(checked: ConfigChecked, _: Page) -> Iterator[str]:
    if checked.exists:
        mark = Mark.BAD if checked.problems else Mark.PROVED
        found = counted(len(checked.problems), "problem") if checked.problems else "no errors"
        yield f"{mark.glyph} {checked.path} has {found}"
        yield f"  contexts: {', '.join(checked.contexts) or 'none'}"
    elif not checked.problems:
        yield f"{Mark.ATTENTION.glyph} {checked.path} does not exist: hsmctl config init"
    for problem in checked.problems:
        yield f"{Mark.BAD.glyph} {f'line {problem.line}: ' if problem.line else ''}{problem.key}: {problem.why}"
        if problem.fix:
            yield f"  fix: {problem.fix}"


CHECK: View[ConfigChecked] = View(
    schema="config.check@1",
    document=ConfigChecked,
    lines=_check_lines,
    names=lambda checked: checked.contexts,
)
