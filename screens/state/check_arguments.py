"""Read the arguments of `:check`, which are those of `hsmctl sync check`."""

from __future__ import annotations

import shlex

import click
from hsmctl.screens.state.sync_check import CheckOptions

from hsmctl.base.errors import UsageError
from hsmctl.connection import Connection
from hsmctl.sync.commands.evidence_report import EvidenceOptions, levels
from hsmctl.sync.commands.replica_run import deep_nonce
from hsmctl.sync.commands.sync import check_sync

_TAKEN = ("cluster", "via", "client", "deadline", "deep", "yes")
"""The other options set the exit code, or concern files and tokens that the screen does not show."""


def check_options(line: str, connection: Connection) -> tuple[str, CheckOptions]:
    """Return the cluster that the arguments name, if any, and the options.

    Raises:
        HsmctlError: the arguments are wrong, or do not fit the context.
    """
    given = _parsed(line)
    via, client, deep = given.params["via"], given.params["client"], given.params["deep"]
    if via == "each-hsm" and deep:
        raise UsageError("--via each-hsm", "it only compares key listings", "leave out --deep")
    if client and client not in (names := [each.name for each in connection.context.clients]):
        raise UsageError(f"--client {client}", "no such client host", f"the context has {', '.join(names) or 'none'}")
    if deep and not (connection.context.conveniences.hsms_are_tokens or connection.context.tokens):
        raise UsageError("--deep", "the HSMs of a real cluster cannot be read one by one", ":check --via login")
    typed = given.get_parameter_source("deadline") is click.core.ParameterSource.COMMANDLINE
    wanted = EvidenceOptions(via=via, replicas=deep)
    return given.params["cluster"] or "", CheckOptions(
        levels=levels(connection.context, wanted, None),
        plain=via is None and not deep,
        each_hsm=via == "each-hsm",
        client=client,
        seconds=given.params["deadline"] if typed else None,
        nonce=deep_nonce(connection, "sync check", yes=given.params["yes"]) if deep else None,
    )


def _parsed(line: str) -> click.Context:
    parser = click.Command("check", params=[each for each in check_sync.params if each.name in _TAKEN])
    try:
        return parser.make_context("check", shlex.split(line), help_option_names=[])
    except click.NoSuchOption as error:
        known = any(error.option_name in each.opts for each in check_sync.params)
        fix = f"hsmctl sync check {line}" if known else "use --via, --client, --timeout or --deep"
        raise UsageError(error.option_name, "it works only in a shell" if known else "no such option", fix) from error
    except click.UsageError as error:
        raise UsageError("check", error.format_message().rstrip("."), "for example :check --via login") from error
    except ValueError as error:
        raise UsageError("check", "a quotation mark is not closed", "for example :check --via login") from error
