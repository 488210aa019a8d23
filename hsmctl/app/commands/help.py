"""The command `help`, which shows pages of the manual, help texts of commands, and JSON schemas.

A topic is a page of the manual, or a section that has a name of its own. Words that name no topic, command or heading
are searched for in the manual.
"""

import re
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import click

from hsmctl.access.commands.explain import VIEW as EXPLANATIONS
from hsmctl.app.manual_search import ManualMatch, search_manual
from hsmctl.base.command import Command
from hsmctl.base.errors import UsageError
from hsmctl.base.manual_pages import DEVELOPER_PAGES, MANUAL, SECTIONS, anchor, manual_text, page_names, section_named
from hsmctl.base.settings.values import did_you_mean
from hsmctl.cli.manual import show_markdown, show_page, show_text
from hsmctl.cli.output import Format
from hsmctl.cli.session import Session
from hsmctl.cli.table import wrap_words
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.host.rules.error_explanation import Explanation, explain

SCHEMAS = MANUAL.parent / "schemas"
CHAPTERS = {
    "Get started": ("installation", "lab", "ui", "connect", "first-cluster", "changes"),
    "Daily work": ("clusters", "sync", "net", "keys", "key-tasks", "certificates", "troubleshooting", "incidents"),
    "Monitors and alerts": ("monitoring", "prometheus", "runbook"),
    "Administration": ("hsm-deletion", "client-hosts", "users", "recovery", "acceptance"),
    "Security": ("permissions", "passwords", "hardening", "posture", "security"),
    "Larger setups": ("several-clusters", "team", "terraform"),
    "Applications": ("integrations", "kms"),
    "Reference": (
        "index",
        "glossary",
        "commands",
        "configuration",
        "output",
        "limits",
        "assumptions",
        "figures",
        "upgrading",
    ),
}
"""The order in which the pages for operators are listed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HelpTopic:
    """A page of the manual, or a section that has a name of its own."""

    topic: str
    title: str
    says: str
    """What the page is for, in one sentence."""
    page: str
    """The name of the page; for a section, of the page that contains it."""


def _completions(context: click.Context, _: click.Parameter, prefix: str) -> list[str]:
    """Return the shell's completions: topics for the first word, and schema names after `schema`."""
    match context.params.get("topic") or ():
        case ():
            names = [*topic_names(), "schema"]
        case ("schema",):
            names = list(schema_names(SCHEMAS))
        case _:
            names = []
    return [name for name in names if name.startswith(prefix)]


@verb("help", "hsmctl help", "hsmctl help sync check", "hsmctl help mfa", "hsmctl help schema cluster.list", limit="")
@click.argument("topic", nargs=-1, shell_complete=_completions)
def noun(session: Session, topic: tuple[str, ...]) -> int:
    """Show a page of the manual, the help of a command, or the JSON schema of an answer.

    Without a topic it lists the pages. A page is formatted and paged on a terminal, and plain Markdown in a pipe.
    Other words are searched for in the manual, and errors are explained. `help schema` lists the schemas.
    """
    match topic:
        case ():
            return session.show_local(TOPICS, tuple(map(_read_topic, topic_names())))
        case ("schema",):
            return session.show_local(SCHEMA_NAMES, schema_names(SCHEMAS))
        case ("schema", name):
            return show_text(session, schema(SCHEMAS, name))
        case (name,) if name in topic_names():
            return show_page(session, name)
    try:
        help_text = _help_of_command(topic)
    except UsageError:
        is_for_people = session.out.format in (Format.TABLE, Format.WIDE)
        if is_for_people and (section := section_named(" ".join(topic))):
            return show_markdown(session, section)
        words = " ".join(topic)
        explanations = () if words.isdigit() else explain(words)  # that is rather an exit code or a port
        if matches := search_manual(topic):
            return session.show_local(_with_explanations(explanations), matches)
        if explanations:
            return session.show_local(EXPLANATIONS, explanations)
        raise
    return show_text(session, help_text)


def _with_explanations(explanations: tuple[Explanation, ...]) -> View[tuple[ManualMatch, ...]]:
    """Return the view of matches that first explains the errors among the words."""

    def lines(matches: tuple[ManualMatch, ...], page: Page) -> Iterator[str]:
        if explanations:
            yield from (*EXPLANATIONS.lines(explanations, page), "")
        yield from _match_lines(matches, page)

    return replace(MATCHES, lines=lines)


def topic_names() -> list[str]:
    """Return the names of the pages and of the named sections, sorted."""
    return sorted([*page_names(), *SECTIONS])


def schema_names(folder: Path) -> tuple[str, ...]:
    """Return the names of the schemas in a folder, such as `cluster.list@1`."""
    return tuple(sorted(path.stem for path in folder.glob("*.json")))


def schema(folder: Path, name: str) -> str:
    """Return the text of a JSON schema. The prefix `hsmctl/` is optional; without a version, the newest is taken.

    Raises UsageError if there is no such schema.
    """
    all_names = schema_names(folder)
    bare_name = name.removeprefix("hsmctl/")
    versions = [schema_name for schema_name in all_names if bare_name in (schema_name, schema_name.partition("@")[0])]
    if not versions:
        raise UsageError(f"no schema {name}", "", did_you_mean(bare_name, all_names) or "hsmctl help schema")
    newest = max(versions, key=lambda schema_name: int(schema_name.partition("@")[2]))
    return (folder / f"{newest}.json").read_text()


def _read_topic(name: str) -> HelpTopic:
    """Read the title and the summary of a topic, whose text begins with `# Title` and a summary paragraph."""
    title, paragraph, _ = manual_text(name).split("\n\n", 2)
    page = SECTIONS[name].page if name in SECTIONS else name
    return HelpTopic(topic=name, title=title.removeprefix("# "), says=" ".join(paragraph.split()), page=page)


def _help_of_command(words: Sequence[str]) -> str:
    """Return the help text of the command that these words name.

    Raises UsageError if there is neither a page nor a command of this name.
    """
    context = click.get_current_context().find_root()
    for word in words:
        group = context.command
        command = group.get_command(context, word) if isinstance(group, click.Group) else None
        if command is None:
            candidates = group.list_commands(context) if isinstance(group, click.Group) else []
            candidates += [] if context.parent else topic_names()
            raise UsageError(f"no help on {' '.join(words)}", "", did_you_mean(word, candidates) or "hsmctl help")
        context = click.Context(command, context, command.name)
    return context.get_help()


def _topic_lines(topics: tuple[HelpTopic, ...], page: Page) -> Iterator[str]:
    summaries = {topic.topic: re.sub(r"[`*]", "", topic.says) for topic in topics}
    indent = max(map(len, summaries)) + 4
    for chapter, names in CHAPTERS.items():
        yield f"{chapter}:"
        for name in names:
            yield from wrap_words(f"  {name}", summaries[name].split(), page.width or sys.maxsize, indent)
        yield ""
    for title, names in (("Sections:", tuple(SECTIONS)), ("For developers:", DEVELOPER_PAGES)):
        yield from wrap_words(title, ", ".join(names).split(), page.width or sys.maxsize, indent)
    yield ""
    yield "Read a page or a section with: hsmctl help TOPIC"


def _match_lines(matches: tuple[ManualMatch, ...], page: Page) -> Iterator[str]:
    for match in matches:
        yield f"{match.page}: {match.heading}"
        if match.says:
            yield from wrap_words(" ", match.says.split(), page.width, 2)
    yield ""
    yield "Read a section with: " + Command("help", matches[0].page, anchor(matches[0].heading), cluster=None)


MATCHES: View[tuple[ManualMatch, ...]] = View(
    schema="help.search@1",
    document=tuple[ManualMatch, ...],
    lines=_match_lines,
    names=lambda matches: dict.fromkeys(match.page for match in matches),
    items=lambda matches: matches,
)
TOPICS: View[tuple[HelpTopic, ...]] = View(
    schema="help.topics@1",
    document=tuple[HelpTopic, ...],
    lines=_topic_lines,
    names=lambda topics: [topic.topic for topic in topics],
    items=lambda topics: topics,
)
SCHEMA_NAMES: View[tuple[str, ...]] = View(
    schema="help.schemas@1",
    document=tuple[str, ...],
    lines=lambda names, _: names,
    names=lambda names: names,
    items=lambda names: names,
)
