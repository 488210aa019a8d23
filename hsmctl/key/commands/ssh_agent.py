"""The command `key ssh-agent`, which lets ssh, ssh-keygen and git sign with keys in a cluster or token.

This file runs the agent's main loop. It joins the Unix socket (`AgentSocket`) to the open token (`SshSigner`), starts
the operator's command with SSH_AUTH_SOCK set, and passes termination signals on to that command.
"""

import math
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import click

from hsmctl.base.errors import ExitCode, HsmctlError, UsageError, reason
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_format import instant, shell_word
from hsmctl.cli.parameters import Completed, ProgramLine
from hsmctl.cli.session import Session
from hsmctl.cli.time_options import Seconds
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.key.commands.token_options import TokenChoice, with_token_options
from hsmctl.key.io.agent_socket import AgentSocket, agent_socket
from hsmctl.key.rules.ssh_agent_messages import FAILURE, ListRequest, SignRequest, keys_message, parse_request
from hsmctl.key.using.ssh_agent import SshAgents, SshSigner

_POLL_SECONDS = 0.05
_ENDING_SIGNALS = (signal.SIGTERM, signal.SIGHUP)
_TERMINAL_SIGNALS = (signal.SIGINT, signal.SIGQUIT)
"""The terminal also sends these to the child command, which decides whether to end; the agent ignores them."""
_SIGNAL_EXIT_BASE = 128
"""A shell's exit code for a program that a signal ended is this number plus the signal's number."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentStarted:
    """The output of an agent that was started without a command."""

    socket: str
    """The value for SSH_AUTH_SOCK."""
    public_keys: tuple[str, ...]
    """The offered keys in the format of authorized_keys, each with the key's name as its comment."""


@verb(
    "ssh-agent",
    "hsmctl key ssh-agent release -- git commit -S",
    "hsmctl key ssh-agent ssh-ca -- ssh-keygen -s ssh-ca.pub -U -I ann -n ann -V +8h id_ed25519.pub",
    "hsmctl key ssh-agent release ssh-ca --for 1h",
    repeats=True,
)
@click.argument("keys", metavar="KEY...", nargs=-1, required=True, type=Completed("key"))
@click.argument("command", cls=ProgramLine)
@click.option("--for", "lifetime", type=Seconds(), help="Stop offering the keys after this time. Default: no limit.")
@with_token_options
def ssh_agent(
    session: Session, choice: TokenChoice, keys: tuple[str, ...], command: tuple[str, ...], lifetime: float | None
) -> int:
    """Let ssh, ssh-keygen and git sign with these keys, through an SSH agent on this machine.

    With a COMMAND, the agent ends with it and has its exit code. Without one, it prints SSH_AUTH_SOCK and serves until
    Ctrl-C. It names each signature on standard error; --timeout limits the login and each signature.
    """
    if command and not shutil.which(command[0]):
        raise UsageError("cannot run " + shell_word(command[0]), "there is no such program", "check its name and PATH")
    names = [choice.key_name(key) for key in keys]
    for name in names:
        choice = choice.narrow_to_uri(name.uri)
    agents = session.connection.use(SshAgents)
    received: list[int] = []
    with (
        agents.open_signer(choice.single_token(), names, seconds=choice.seconds) as signer,
        _handle_signals(_ENDING_SIGNALS, received.append),
    ):
        answer = partial(_answer_request, session, choice, signer)
        with agent_socket(session.environ, answer, partial(_print_error, session)) as server:
            serve = partial(_serve, session, server, signer, lifetime)
            if not command:
                _announce(session, server.path, signer)
                serve(lambda: bool(received))
                return ExitCode.OK
            with _handle_signals(_TERMINAL_SIGNALS, lambda _: None):
                child = _start_command(command, session.environ, server.path)
                serve(partial(_has_ended, child, received))
    with _handle_signals(_ENDING_SIGNALS, child.send_signal), _handle_signals(_TERMINAL_SIGNALS, lambda _: None):
        code = child.wait()
    return code if code >= 0 else _SIGNAL_EXIT_BASE - code


def _serve(
    session: Session, server: AgentSocket, signer: SshSigner, lifetime: float | None, has_ended: Callable[[], bool]
) -> None:
    """Answer requests until `has_ended` returns True or `lifetime` seconds have passed.

    The wall clock is used, so the lifetime also passes while this machine sleeps.
    """
    clock = session.connection.clock
    began = clock.now()
    max_seconds = math.inf if lifetime is None else lifetime
    while not has_ended():
        if (clock.now() - began).total_seconds() >= max_seconds:
            session.out.say("The time of --for is over; the keys are no longer offered")
            return
        server.serve(_POLL_SECONDS)
        signer.keep_alive()


def _answer_request(session: Session, choice: TokenChoice, signer: SshSigner, message: bytes) -> bytes:
    """Return the reply to an SSH client's message. An error is printed and answered with FAILURE."""
    try:
        request = parse_request(message)
        if isinstance(request, ListRequest):
            return keys_message([(public_key, offered.name) for public_key, offered in signer.keys.items()])
        if isinstance(request, SignRequest):
            with choice.fill_key_in_hints(), choice.explain_quorum_errors():
                offered, signature = signer.sign(request)
            session.out.say(
                f"{instant(session.connection.clock.now())} Signed {request.describe_data()} with {offered.name}"
            )
            return signature
    except HsmctlError as error:
        _print_error(session, error)
    return FAILURE


def _print_error(session: Session, error: HsmctlError) -> None:
    session.out.error(error, error.exit_code, lab=session.names_lab)


def _announce(session: Session, socket: Path, signer: SshSigner) -> None:
    public_keys = tuple(f"{offered.public_line} {offered.name}" for offered in signer.keys.values())
    session.show(STARTED, AgentStarted(socket=str(socket), public_keys=public_keys))
    session.out.flush()
    names = ", ".join(offered.name for offered in signer.keys.values())
    session.out.say(f"Offering {names}. Set the variable in another shell; press Ctrl-C here to stop.")


def _start_command(command: Sequence[str], environ: Mapping[str, str], socket: Path) -> subprocess.Popen[bytes]:
    variables = {**environ, "SSH_AUTH_SOCK": str(socket)}
    variables.pop("SSH_AGENT_PID", None)  # it names another agent
    try:
        return subprocess.Popen(command, env=variables)  # noqa: S603 - the operator names the command
    except OSError as error:
        raise UsageError("cannot run " + shell_word(command[0]), reason(error), "check the program") from error


def _has_ended(child: subprocess.Popen[bytes], received: list[int]) -> bool:
    """Pass the received signals on to the command, and return whether it has ended."""
    while received:
        child.send_signal(received.pop(0))
    return child.poll() is not None


@contextmanager
def _handle_signals(numbers: Sequence[int], handle: Callable[[int], None]) -> Iterator[None]:
    """Call `handle` for these signals inside the block.

    An ignored signal, such as SIGHUP under nohup, stays ignored.
    """
    before = {number: signal.getsignal(number) for number in numbers}
    try:
        for number in numbers:
            if before[number] is not signal.SIG_IGN:
                signal.signal(number, lambda received, _: handle(received))
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def _started_lines(started: AgentStarted, _: Page) -> Iterator[str]:
    yield shell_line(t"export SSH_AUTH_SOCK={started.socket}")


STARTED: View[AgentStarted] = View(
    schema="key.ssh-agent@1", document=AgentStarted, lines=_started_lines, names=lambda started: [started.socket]
)

verbs = (ssh_agent,)
