"""The command `config setup`, which leads from an AWS profile to a saved context and a check of all keys.

The work is done by `Setup` in `app/setup`, which the terminal UI uses too. This module turns the options into answers
that need not be asked for, asks the remaining questions at the terminal, and prints the result.
"""

import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import click

from hsmctl.app.setup.dialog import Answers, SetupQuestion
from hsmctl.app.setup.service import Setup, SetupResult
from hsmctl.base.alarm import alarm_paused
from hsmctl.base.command import Command, advice_lines
from hsmctl.base.errors import Interrupted, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.settings.keys import parse_key
from hsmctl.base.settings.typed import typed_value
from hsmctl.cli.output import Output
from hsmctl.cli.parameters import Rare
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.connection import Connection


class TerminalDialog:
    """The setup's `Dialog` at a terminal. It writes to standard error, so that stdout has only the result."""

    def __init__(self, out: Output, *, can_ask: bool) -> None:
        self._out = out
        self.can_ask = can_ask

    def ask(self, question: SetupQuestion) -> str:
        """Print the question and read one line. The end of the input ends the setup, as Ctrl-C does."""
        for line in question.introduction:
            self._out.say(line)
        try:
            self._out.prompt(question.prompt)
            with alarm_paused():
                line = sys.stdin.buffer.readline().decode(errors="replace")
        except KeyboardInterrupt:
            line = ""
        if not line:
            self._out.say("")
            setup_command = Command("config setup", cluster=None)
            raise Interrupted(
                "config setup", "interrupted", "the answers so far are saved; go on with " + setup_command
            )
        return line

    def tell(self, mark: Mark, text: str, fix: str = "") -> None:
        """Print a result after its mark, such as ✓, and the next step below it."""
        self._out.say(f"{mark.glyph} " + text)
        if fix:
            for line in advice_lines("  next: ", fix):
                self._out.say(line)


@verb(
    "setup",
    "hsmctl config setup",
    "hsmctl config setup --profile prod --host app1 --password-source billing=ssm:/hsm/billing --test-passwords",
    limit="1h",
    repeats=True,
    chooses_context=True,
)
@click.argument("clusters", nargs=-1)
@click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="HOST[=SSH-NAME]",
    help="Client host to log in to: its Name tag, instance or SSH name, local[=INSTANCE], or all; repeatable.",
)
@click.option(
    "--record-host",
    "recorded_hosts",
    multiple=True,
    metavar="HOST",
    help="Host to record without a login, for its network path: its Name tag or instance, or all; repeatable.",
)
@click.option(
    "--password-source",
    "sources",
    multiple=True,
    metavar="[CLUSTER/]USER=PLACE",
    help="Where a crypto user's password is, as for config set; repeatable.",
)
@click.option(
    "--test-passwords/--no-test-passwords",
    default=None,
    help="Log in with the passwords; a wrong one counts towards locking its user. Default: ask.",
)
@click.option("--allow-changes", is_flag=True, help="Do not make a new context read-only.")
@click.option(
    "--ssh-config",
    cls=Rare,
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    metavar="FILE",
    help="SSH configuration to use instead of yours.",
)
@click.option("--cli", cls=Rare, default="", metavar="PATH", help="Path of cloudhsm-cli, where it is not found.")
@click.option("--config-folder", cls=Rare, default="", metavar="PATH", help="Its folder, where it is not found.")
@click.option("--emulator", cls=Rare, is_flag=True, help="Confirm that an endpoint on this machine is a lab.")
@click.option("--no-input", cls=Rare, is_flag=True, help="Skip every question, as without a terminal.")
def setup(
    session: Session,
    *,
    clusters: tuple[str, ...],
    hosts: tuple[str, ...],
    recorded_hosts: tuple[str, ...],
    sources: tuple[str, ...],
    test_passwords: bool | None,
    allow_changes: bool,
    ssh_config: Path | None,
    cli: str,
    config_folder: str,
    emulator: bool,
    no_input: bool,
) -> int:
    """Connect to existing clusters: find their hosts and crypto users, save them as a context, and check all keys.

    It only reads from AWS and from hosts, and tries a password only when you agree. Any question can be skipped with
    "skip", or answered by an option; --profile, --region and --context answer the first ones. Run it again to add a
    new user, host or cluster.

    With CLUSTERS, by id or name, it sets up only those. The exit code is that of `sync check`, or 6 if an
    option's answer did not work.
    """
    answers = Answers(
        clusters=clusters,
        hosts=hosts,
        recorded_hosts=recorded_hosts,
        ssh_config=ssh_config,
        cli=cli,
        config_folder=config_folder,
        password_sources=_parse_password_sources(sources),
        test_passwords=test_passwords,
        emulator=emulator,
        read_only=not allow_changes,
    )
    can_ask = not no_input and sys.stdin is not None and sys.stdin.isatty() and session.out.interactive

    def choose_context(connection: Connection) -> None:
        """Switch the session to the context, so that suggested commands name it instead of the profile."""
        session.connection = connection
        for option in ("profile", "region", "endpoint_url"):
            session.typed.pop(option, None)
        session.typed["context"] = connection.context.name

    service = Setup(TerminalDialog(session.out, can_ask=can_ask), answers, session.open_connection, session.environ)
    result = service.run(session.flags, choose_context)
    code = session.show(SETUP, result, code=result.exit_code)
    if result.checks and not any(check.next_step for check in result.checks):
        session.suggest(Command("ui", cluster=None))
    return code


verbs = (setup,)


def _parse_password_sources(words: Sequence[str]) -> dict[str, str]:
    """Parse the values of --password-source into sources by `USER` or `CLUSTER/USER`.

    A wrong value is refused before any question is asked. The error does not repeat it, because it may be a password.
    """
    sources = {}
    for word in words:
        owner, has_source, source = word.partition("=")
        if not (owner and has_source):
            raise UsageError("--password-source", "it takes USER=PLACE", "write it like app=secretsmanager:hsm/app")
        try:
            typed_value(parse_key("password"), source)
        except UsageError as error:
            raise UsageError("--password-source", error.why, error.hint) from None
        cluster, slash, user = owner.rpartition("/")
        sources[f"{cluster}{slash}{user.lower()}"] = source
    return sources


def _lines(result: SetupResult, _: Page) -> Iterator[str]:
    for mark, text, fix in result.outcome():
        yield f"{mark.glyph} " + text
        if fix:
            yield from advice_lines("  next: ", fix)


SETUP: View[SetupResult] = View(
    schema="config.setup@1", document=SetupResult, lines=_lines, names=lambda result: [result.context]
)
