"""`help`: the pages of the manual, the help texts of commands, and the JSON schemas of answers."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from hsmctl.app.manual_search import ManualMatch, search_manual
from hsmctl.base.command import Command
from hsmctl.base.errors import UsageError
from hsmctl.base.manual_pages import MANUAL, SECTIONS, manual_text, page_names
from hsmctl.base.settings.values import nearest
from hsmctl.cli.manual import show_page, show_text
from hsmctl.cli.session import Session
from hsmctl.cli.table import wrapped
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View

SCHEMAS = MANUAL.parent / "schemas"
_CHAPTERS = {
    "Get started": ("connect", "installation", "upgrading", "lab", "first-cluster", "ui"),
    "Daily work": ("clusters", "sync", "net", "keys", "key-tasks", "monitoring", "troubleshooting"),
    "Administration": ("changes", "client-hosts", "users", "hardening", "recovery", "posture", "security"),
    "Applications": ("integrations", "kms"),
    "Reference": ("glossary", "commands", "configuration", "output", "limits", "figures", "maintaining"),
}
"""The order in which pages are listed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Topic:
    """A page of the manual, or a section that has a name of its own."""

    topic: str
    title: str
    says: str
    """What the page is for, in one sentence."""
    page: str
    """The page that it is, or is a section of."""


def _completions(context: click.Context, _: click.Parameter, typed: str) -> list[str]:
    """Topics as the first word, and schemas after `schema`."""
    match context.params.get("topic") or ():
        case ():
            names = [*topic_names(), "schema"]
        case ("schema",):
            names = list(schema_names(SCHEMAS))
        case _:
            names = []
    return [name for name in names if name.startswith(typed)]


@verb("help", "hsmctl help", "hsmctl help sync check", "hsmctl help mfa", "hsmctl help schema cluster.list", limit="")
@click.argument("topic", nargs=-1, shell_complete=_completions)
def noun(session: Session, topic: tuple[str, ...]) -> int:
    """Show a page of the manual, the help of a command, or the JSON schema of an answer.

    Without a topic it lists the pages. A page is formatted and paged on a terminal, and plain Markdown in a pipe.
    Any other words are searched for in the manual. `help schema` lists the schemas.
    """
    match topic:
        case ():
            return session.show_local(TOPICS, tuple(map(_topic, topic_names())))
        case ("schema",):
            return session.show_local(SCHEMA_NAMES, schema_names(SCHEMAS))
        case ("schema", name):
            return show_text(session, schema(SCHEMAS, name))
        case (name,) if name in topic_names():
            return show_page(session, name)
    try:
        help_text = _help_of_command(topic)
    except UsageError:
        if matches := search_manual(topic):
            return session.show_local(MATCHES, matches)
        raise
    return show_text(session, help_text)


def topic_names() -> list[str]:
    """The pages and the named sections, sorted."""
    return sorted([*page_names(), *SECTIONS])


def schema_names(folder: Path) -> tuple[str, ...]:
    """The names of the schemas, such as `cluster.list@1`."""
    return tuple(sorted(path.stem for path in folder.glob("*.json")))


def schema(folder: Path, name: str) -> str:
    """The JSON schema of this name; `hsmctl/` before it and the version after it may be missing.

    Raises:
        UsageError: there is no such schema.
    """
    known = schema_names(folder)
    wanted = name.removeprefix("hsmctl/")
    found = [each for each in known if wanted in (each, each.partition("@")[0])]
    if not found:
        raise UsageError(f"no schema {name}", "", nearest(wanted, known) or "hsmctl help schema")
    newest = max(found, key=lambda each: int(each.partition("@")[2]))
    return (folder / f"{newest}.json").read_text()


def _topic(name: str) -> Topic:
    """A text begins with `# Title` and a paragraph that says what it is for."""
    title, paragraph, _ = manual_text(name).split("\n\n", 2)
    page = SECTIONS[name].page if name in SECTIONS else name
    return Topic(topic=name, title=title.removeprefix("# "), says=" ".join(paragraph.split()), page=page)


def _help_of_command(words: Sequence[str]) -> str:
    """The help text of a command.

    Raises:
        UsageError: there is neither a page nor a command of this name.
    """
    context = click.get_current_context().find_root()
    for word in words:
        group = context.command
        found = group.get_command(context, word) if isinstance(group, click.Group) else None
        if found is None:
            known = group.list_commands(context) if isinstance(group, click.Group) else []
            known += [] if context.parent else topic_names()
            raise UsageError(f"no help on {' '.join(words)}", "", nearest(word, known) or "hsmctl help")
        context = click.Context(found, context, found.name)
    return context.get_help()


def _lines(found: tuple[Topic, ...], page: Page) -> Iterator[str]:
    says = {each.topic: re.sub(r"[`*]", "", each.says) for each in found}
    indent = max(map(len, says)) + 4
    for chapter, names in _CHAPTERS.items():
        yield f"{chapter}:"
        for name in names:
            yield from wrapped(f"  {name}", says[name].split(), page.width or sys.maxsize, indent)
        yield ""
    yield from wrapped("Sections:", ", ".join(SECTIONS).split(), page.width or sys.maxsize, indent)
    yield ""
    yield "Read a page or a section with: hsmctl help TOPIC"


def _match_lines(matches: tuple[ManualMatch, ...], page: Page) -> Iterator[str]:
    for match in matches:
        yield f"{match.page}: {match.heading}"
        if match.says:
            yield from wrapped(" ", match.says.split(), page.width, 2)
    yield ""
    yield "Read a page with: " + Command("help", matches[0].page, cluster=None)


MATCHES: View[tuple[ManualMatch, ...]] = View(
    schema="help.search@1",
    document=tuple[ManualMatch, ...],
    lines=_match_lines,
    names=lambda matches: dict.fromkeys(match.page for match in matches),
    items=lambda matches: matches,
)
TOPICS: View[tuple[Topic, ...]] = View(
    schema="help.topics@1",
    document=tuple[Topic, ...],
    lines=_lines,
    names=lambda found: [each.topic for each in found],
    items=lambda found: found,
)
SCHEMA_NAMES: View[tuple[str, ...]] = View(
    schema="help.schemas@1",
    document=tuple[str, ...],
    lines=lambda found, _: found,
    names=lambda found: found,
    items=lambda found: found,
)
