"""The root of the command tree, and `run`, which executes one command line.

Commands have the form `hsmctl NOUN VERB`. A noun's module is imported only when it is used, so the top-level help is
written from the tables here. `__main__.py` calls `run`, which creates the `Session` for the command, and turns every
error into a message and an exit code.
"""

import os
import re
import sys
import textwrap
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from importlib import import_module
from typing import TYPE_CHECKING

import click
from click.exceptions import NoArgsIsHelpError, NoSuchCommand, NoSuchOption

from hsmctl import __version__
from hsmctl.base.errors import Conflict, ExitCode, HsmctlError, NotFound, UsageError
from hsmctl.cli.error_report import report_error
from hsmctl.cli.first_steps import lacks_setting, with_first_steps
from hsmctl.cli.output import Format, Output
from hsmctl.cli.session import Connect, Session
from hsmctl.cli.verb import HELP_ALL, SHARED, shows_everything, write_examples, write_folded, write_shared_options

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

DAILY: Mapping[str, str] = {
    "ui": "Open the terminal UI.",
    "status": "Show the health of all clusters, worst first.",
    "sync check": "Check that all HSMs hold the same keys.",
    "net explain": "Show which clients reach the HSMs, and what blocks the rest.",
    "cluster up": "Create a cluster that is ready for applications.",
    "hsm add": "Add HSMs to a cluster.",
    "key list": "List keys.",
    "key generate": "Create a key.",
    "user list": "List the users of a cluster.",
    "config setup": "Find your clusters and client hosts, and save a context.",
    "lab up": "Start an emulated CloudHSM, to try hsmctl without AWS.",
}
"""The commands that help lists first."""

_SECTIONS: Mapping[str, Mapping[str, str]] = {
    "Health": {
        "status": "Show the health of all clusters, worst first.",
        "sync": "Compare keys, users and policies across HSMs, and repair them.",
        "net": "Check whether clients can reach the HSMs, and who else can.",
        "posture": "Audit the security of clusters and their AWS account.",
        "timeline": "Show the events of a cluster.",
        "metrics": "Export metrics to Prometheus.",
        "explain": "Explain a PKCS#11 or cloudhsm-cli error.",
    },
    "Clusters": {
        "cluster": "List, create, initialize and change clusters.",
        "hsm": "List, add, replace and remove HSMs.",
        "backup": "List, copy, share and test backups.",
        "recovery": "Check disaster recovery: restore tests and failover.",
        "operation": "List, resume and abandon interrupted changes.",
        "team": "Share locks, holds and operations through S3.",
        "journal": "Verify the journal, the audit trail of all changes.",
    },
    "Keys": {
        "key": "Manage, use, copy and check keys.",
        "kms": "Manage KMS key stores and their keys, and import keys into KMS.",
        "token": "Show and test PKCS#11 tokens.",
        "integration": "Set up and check servers and programs that use keys.",
    },
    "Access": {
        "user": "Manage the users of a cluster.",
        "quorum": "Manage quorum approval by several admins.",
        "mtls": "Manage mutual TLS between clients and HSMs.",
        "client": "Configure and check client hosts.",
        "login": "Show and clear hsmctl's failed-login guard.",
        "iam": "Print IAM policies.",
    },
    "This machine": {
        "ui": "Open the terminal UI.",
        "lab": "Run an emulated CloudHSM on this machine.",
        "config": "Set up, change, show and check the configuration.",
        "doctor": "Check the installation, and what hsmctl assumes about AWS.",
        "help": "Show the manual, the help of a command or a JSON schema.",
        "completion": "Print a shell completion script.",
        "version": "Print the version.",
    },
}
NOUNS: Mapping[str, str] = {noun: says for nouns in _SECTIONS.values() for noun, says in nouns.items()}
"""The help line of each noun, which can be shown without importing the noun's module."""
_RARE = ("team", "journal", "token", "quorum", "mtls", "login", "iam", "completion", "version")
"""The nouns that only --help-all describes."""

MODULES: Mapping[str, str] = {
    "status": "hsmctl.status.commands.status",
    "sync": "hsmctl.sync.commands.sync",
    "net": "hsmctl.net.commands.net",
    "posture": "hsmctl.posture.commands.posture",
    "timeline": "hsmctl.status.commands.timeline",
    "metrics": "hsmctl.status.commands.metrics",
    "explain": "hsmctl.access.commands.explain",
    "cluster": "hsmctl.cluster.commands.cluster",
    "hsm": "hsmctl.cluster.commands.hsm",
    "backup": "hsmctl.cluster.commands.backup",
    "recovery": "hsmctl.recovery.commands.recovery",
    "operation": "hsmctl.app.commands.operation",
    "team": "hsmctl.app.commands.team",
    "journal": "hsmctl.app.commands.journal",
    "key": "hsmctl.key.commands.key",
    "kms": "hsmctl.kms.commands.kms",
    "token": "hsmctl.key.commands.token",
    "integration": "hsmctl.integration.commands.integration",
    "user": "hsmctl.access.commands.user",
    "quorum": "hsmctl.access.commands.quorum",
    "mtls": "hsmctl.access.commands.mtls",
    "client": "hsmctl.access.commands.client",
    "login": "hsmctl.access.commands.login",
    "iam": "hsmctl.cluster.commands.iam",
    "ui": "hsmctl.app.commands.ui",
    "lab": "hsmctl.lab_client.commands.lab",
    "config": "hsmctl.app.commands.config",
    "doctor": "hsmctl.app.commands.doctor",
    "help": "hsmctl.app.commands.help",
    "completion": "hsmctl.app.commands.completion",
    "version": "hsmctl.app.commands.version",
}
"""The module of each noun. Its attribute `noun` is the click command or group."""

EXAMPLES = ("hsmctl --lab sync check", "hsmctl -c prod cluster list -o json", "hsmctl ui --lab")
_EPILOG = """\
Exit codes: 0 OK, 1 problem found, 2 usage error, 3 unknown or timed out,
4 access denied, 5 not found or wrong state, 6 partly done or incomplete,
7 refused by the HSM, 70 bug in hsmctl, 130 interrupted.
With -o nagios: 0 OK, 1 warning, 2 critical, 3 unknown.

"hsmctl NOUN --help" lists the verbs of a noun, "hsmctl help" the manual."""


class Root(click.Group):
    """The top-level click group, which imports nouns on demand and writes the help in sections."""

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002 - click's signature
        """Return the nouns."""
        return list(NOUNS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:  # noqa: ARG002 - click's
        """Return the noun, imported if necessary; None if there is no such noun."""
        if cmd_name not in NOUNS:
            return None
        command: click.Command = import_module(MODULES[cmd_name]).noun
        return command

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Return the nouns and options that begin with what was typed, without importing a noun."""
        from click.shell_completion import CompletionItem

        nouns = [CompletionItem(noun, help=says) for noun, says in NOUNS.items() if noun.startswith(incomplete)]
        return [*nouns, *click.Command.shell_complete(self, ctx, incomplete)]

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the daily commands, then the other nouns."""
        shows_all = shows_everything(ctx)
        width = max(map(len, DAILY))
        folded = () if shows_all else _RARE
        for title, lines in {"Daily commands": DAILY, **_SECTIONS}.items():
            left_out = () if shows_all or lines is DAILY else (*DAILY, *folded)
            with formatter.section(title):
                formatter.write_dl(
                    [(name.ljust(width), help_line) for name, help_line in lines.items() if name not in left_out]
                )
        write_folded(formatter, "More commands", folded)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the nouns, then the options."""
        self.format_commands(ctx, formatter)
        write_shared_options(ctx, formatter, (*SHARED, HELP_ALL))

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002 - click's
        """Write exit codes, shell completion and examples."""
        formatter.write_paragraph()
        for line in _EPILOG.splitlines():
            formatter.write(f"{line}\n")
        write_examples(formatter, EXAMPLES)


root = Root(
    "hsmctl",
    help="The operator's console for AWS CloudHSM.",
    params=[*SHARED, HELP_ALL],
    subcommand_metavar="NOUN VERB [ARGS]...",
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)
root = click.version_option(__version__, message="hsmctl %(version)s")(root)


def run(
    arguments: Sequence[str],
    connect: Connect | None = None,
    environ: Mapping[str, str] = os.environ,
    age: Callable[[], float] = lambda: 0.0,
) -> int:
    """Run one command line and return its exit code.

    `service` is the name that starts a line of `-o nagios`, and `names_lab` says whether the run uses the lab.

    Raises BrokenPipeError if the reader of standard output closed the pipe.

    Args:
        connect: Replaces the function that opens the connection; tests use it.
        age: Returns the age of the process in seconds.
    """
    arguments = _split_short_options(arguments)
    out = Output(
        stdout=sys.stdout,
        stderr=sys.stderr,
        environ=environ,
        format=_typed_format(arguments),
        service=next((word.upper() for word in arguments if word in NOUNS), "HSMCTL"),
    )
    session = Session(out=out, environ=environ, age=age, connect=connect)
    try:
        with _naming_deleted_backup(session), _naming_open_rotation(session):
            code = _invoke(arguments, session)
        out.flush()
        session.warn_of_skipped_hosts()
    except KeyboardInterrupt:
        return out.error(HsmctlError("interrupted"), ExitCode.INTERRUPTED, lab=session.names_lab)
    except HsmctlError as error:
        is_first_contact = lacks_setting(error) and session.lacks_configuration
        shown = with_first_steps(error) if is_first_contact else error
        return report_error(out, shown, error.also, error.exit_code, lab=session.names_lab)
    except BrokenPipeError:
        raise
    except Exception as bug:  # noqa: BLE001 - any other exception is an error of this machine or a bug
        from hsmctl.app.bug_report import bug_report, machine_error

        if local_error := machine_error(bug):
            return out.error(local_error, local_error.exit_code, lab=session.names_lab)
        return out.error(bug_report(bug, environ, out.say), ExitCode.BUG, lab=session.names_lab)
    return code


@contextmanager
def _naming_deleted_backup(session: Session) -> Iterator[None]:
    """Add to the error "no such cluster" where the keys are, if that cluster was deleted."""
    try:
        yield
    except NotFound as error:
        from hsmctl.aws.cluster import NoSuchCluster
        from hsmctl.status.deleted_backups import DeletedBackups  # loads slowly

        if not isinstance(error, NoSuchCluster):
            raise
        raise session.connection.use(DeletedBackups).explain(error) from None


@contextmanager
def _naming_open_rotation(session: Session) -> Iterator[None]:
    """Add to the error "2 objects match" the unfinished rotation that is its cause."""
    try:
        yield
    except Conflict as error:
        from hsmctl.token.rules.key_name import AmbiguousName

        ambiguous = error if isinstance(error, AmbiguousName) else error.__cause__
        if not isinstance(ambiguous, AmbiguousName):
            raise
        from hsmctl.key.changing.open_rotations import OpenRotations  # loads slowly

        raise session.connection.use(OpenRotations).explain(error, ambiguous) from None


def _invoke(arguments: Sequence[str], session: Session) -> int:
    """Parse and run the command; exceptions of click become exit codes or errors of hsmctl."""
    if "_HSMCTL_COMPLETE" in os.environ:
        root.main(prog_name="hsmctl", obj=session)
    try:
        with root.make_context("hsmctl", list(arguments), obj=session) as context:
            code = root.invoke(context)
    except click.exceptions.Exit as end:
        return end.exit_code
    except NoArgsIsHelpError as error:
        session.out.text_on_stderr(_short_help() if error.ctx.command is root else error.format_message())
        return ExitCode.USAGE
    except click.ClickException as error:
        raise to_usage_error(error, arguments) from error
    return int(code or ExitCode.OK)


def _short_help() -> str:
    """Return the help that `hsmctl` shows without arguments; it fits 24 lines of 80 columns."""
    width = max(map(len, DAILY))
    other_nouns = ", ".join(noun for noun in NOUNS if noun not in DAILY)
    lines = [
        f"Usage: hsmctl [OPTIONS] {root.subcommand_metavar}",
        "",
        f"  {root.help}",
        "",
        "Daily commands:",
        *(f"  {name.ljust(width)}  {help_line}" for name, help_line in DAILY.items()),
        "",
        *textwrap.wrap(f"More: {other_nouns}", 79, subsequent_indent="  "),
        "",
        '"hsmctl --help" describes commands and options, "hsmctl help" lists the manual.',
        '"hsmctl ui --lab" opens the terminal UI on an emulated cluster.',
    ]
    return "\n".join(lines)


def to_usage_error(error: click.ClickException, arguments: Sequence[str] = ()) -> UsageError:
    """Convert an error of click into a `UsageError`, with what was meant if that is known."""
    from hsmctl.app.usage_hints import usage_hint

    context = error.ctx if isinstance(error, click.UsageError) else None
    path = context.command_path if context else "hsmctl"
    message = error.message if isinstance(error, NoSuchOption | NoSuchCommand) else error.format_message()
    message = " ".join(map(str.strip, message.splitlines()))
    hint = usage_hint(root, error, arguments) if isinstance(error, click.UsageError) else None
    return UsageError(
        path.removeprefix("hsmctl").strip() or "command line",
        f"{message[:1].lower()}{message[1:]}".rstrip("."),
        hint or f"{path} --help",
    )


def _split_short_options(arguments: Sequence[str]) -> list[str]:
    """Rewrite kubectl's `-o=json` as `-o json`, because click would read the value as `=json`."""
    words: list[str] = []
    for word in arguments:
        if re.match(r"-[a-z]=", word) and "--" not in words:
            words += word.split("=", 1)
        else:
            words.append(word)
    return words


def _typed_format(arguments: Sequence[str]) -> Format:
    """Return the value of -o, read before the command line is parsed, so that usage errors have this format too."""
    output_format = Format.TABLE
    for word, next_word in zip(arguments, [*arguments, ""][1:], strict=True):
        value = next_word if word in ("-o", "--output") else word.removeprefix("--output=").removeprefix("-o")
        if word == "--":
            break
        if word == "--json":
            output_format = Format.JSON
        if word.startswith(("-o", "--output")) and value in list(Format):
            output_format = Format(value)
    return output_format
