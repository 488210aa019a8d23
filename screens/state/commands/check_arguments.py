"""Parses what the user types after `:check` into the options of a sync check.

The arguments are a subset of those of `hsmctl sync check`, and are parsed with that command's click parameters.
"""

import shlex

import click

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.connection import Connection
from hsmctl.screens.state.facts.sync_check import CheckOptions
from hsmctl.sync.checking.check_sources import choose_sources
from hsmctl.sync.checking.checks import SyncChecks
from hsmctl.sync.commands.sync import check_sync

_ACCEPTED_OPTIONS = ("cluster", "via", "client", "deadline", "deep", "yes")
"""The parameters of `sync check` that work in the UI. The others set the exit code, or concern files and tokens that
the screen does not show."""
_WAYS_TO_CHECK = ("--via login", "--via lab-node", "--via each-hsm", "--via host", "--via control", "--deep")


def possible_checks(connection: Connection, *, of_tokens: bool) -> list[str]:
    """Return the arguments to offer after `:check`: those that the context accepts as they are."""
    parse = token_check_options if of_tokens else check_options

    def is_accepted(line: str) -> bool:
        try:
            parse(line, connection)
        except HsmctlError:
            return False
        return True

    ways = list(filter(is_accepted, _WAYS_TO_CHECK))
    if "--deep" not in ways and is_accepted("--deep --yes"):
        ways.append("--deep --yes")
    return ways


def check_options(line: str, connection: Connection) -> tuple[str, CheckOptions]:
    """Return the cluster that the arguments name, if any, and the options.

    `--via` chooses how the HSMs are read, `--client` the host that runs cloudhsm-cli, and `--timeout` (the parameter
    `deadline`) the time limit. `--deep` uses each key once to verify it, which needs PKCS#11 access (`reads_tokens`)
    and the consent `--yes`.

    Raises HsmctlError if the arguments are wrong, or do not fit the context.

    Args:
        line: The text after `:check`.
    """
    parsed = _parse_arguments(line)
    via = parsed.params["via"]
    client = parsed.params["client"]
    deep = parsed.params["deep"]
    if via == "each-hsm" and deep:
        raise UsageError("--via each-hsm", "it only compares key listings", "leave out --deep")
    names = [entry.name for entry in connection.context.clients]
    if client and client not in names:
        raise UsageError(f"--client {client}", "no such client host", f"the context has {', '.join(names) or 'none'}")
    seconds = parsed.params["deadline"]
    options = CheckOptions(
        via=via, client=client, reads_tokens=deep, deep=deep, confirmed=parsed.params["yes"], seconds=seconds
    )
    # Both calls are made only for their errors: options that cannot be combined, and a --deep that is not allowed.
    choose_sources(connection.context, options, None)
    connection.use(SyncChecks).nonce(options)
    return parsed.params["cluster"] or "", options


def token_check_options(line: str, connection: Connection) -> CheckOptions | None:
    """Return the options for a comparison of the context's tokens; None without arguments.

    Raises:
        HsmctlError: the arguments are wrong, or concern a cluster.
    """
    if not line:
        return None
    parsed = _parse_arguments(line)
    if any(parsed.params[name] for name in ("cluster", "via", "client")):
        raise UsageError(f"check {line}", "tokens are compared here, not a cluster", "use --deep or --timeout")
    return check_options(line, connection)[1]


def _parse_arguments(line: str) -> click.Context:
    """Parse the line with click, and turn click's errors into a UsageError with a hint for the UI."""
    parser = click.Command("check", params=[option for option in check_sync.params if option.name in _ACCEPTED_OPTIONS])
    try:
        return parser.make_context("check", shlex.split(line), help_option_names=[])
    except click.NoSuchOption as error:
        if any(error.option_name in option.opts for option in check_sync.params):
            hint = "add it there to " + Command("sync check", cluster=SAME_CLUSTER)
            raise UsageError(error.option_name, "it works only in a shell", hint) from error
        raise UsageError(error.option_name, "no such option", "use --via, --client, --timeout or --deep") from error
    except click.UsageError as error:
        raise UsageError("check", error.format_message().rstrip("."), "for example :check --via login") from error
    except ValueError as error:
        raise UsageError("check", "a quotation mark is not closed", "for example :check --via login") from error
