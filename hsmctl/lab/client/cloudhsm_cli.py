"""`python -m hsmctl.lab.client.cloudhsm_cli ROOT WORDS…`: the lab's emulation of AWS's cloudhsm-cli.

ROOT is the folder of the emulated SDK installation, and WORDS is the command line. The program runs one command, or
with `interactive` a session that continues after a failed command. Each command is parsed, passed to its function in
`HANDLERS`, and answered in JSON. Usage errors imitate clap, the argument parser of the real tool, and a slow lab adds
the real tool's delays.
"""

import logging
import os
import resource
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TextIO

from hsmctl.lab.client import (
    crypto_commands,
    key_commands,
    key_generate_commands,
    mtls_commands,
    quorum_commands,
    user_commands,
)
from hsmctl.lab.client.answer import CommandError, Data, SetupError, answer_text, setup_error_text, write_now
from hsmctl.lab.client.command_parser import ParsedCommand, UsageMessage, help_for, parse, split
from hsmctl.lab.client.command_table import WRAPPINGS
from hsmctl.lab.client.configuration_file import Installation, read
from hsmctl.lab.client.connection import HsmConnection
from hsmctl.lab.client.hsm_connections import Dial
from hsmctl.lab.client.prompt import CliPrompter, standard_prompter
from hsmctl.lab.client.release import as_printed_by
from hsmctl.lab.client.session import ToolSession
from hsmctl.lab.folder import keep_new_files_private
from hsmctl.lab.slow_profile import CLIENT_START_SECONDS, LOGIN_SECONDS, SlowProfile, cli_command_seconds

PROMPT = "aws-cloudhsm > "
USAGE = 2
"""clap's exit code for usage errors."""
_CURSOR_QUERY = "\x1b[6n"
_PANIC = (
    "thread 'CloudHSM Worker' panicked at 'failed to create appender: "
    'Os {{ code: {code}, message: "{message}" }}\', rolling.rs:499:53\n'
    "note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace\n"
)

type Handler = Callable[[ToolSession, ParsedCommand], Data]

HANDLERS: Mapping[str, Handler] = {
    "cluster activate": user_commands.activate,
    "cluster hsm-info": user_commands.hsm_info,
    "cluster mtls register-trust-anchor": mtls_commands.register,
    "cluster mtls deregister-trust-anchor": mtls_commands.deregister,
    "cluster mtls list-trust-anchors": mtls_commands.list_anchors,
    "cluster mtls get-enforcement": mtls_commands.show_enforcement,
    "cluster mtls set-enforcement": mtls_commands.set_enforcement,
    "login": user_commands.login,
    "logout": user_commands.logout,
    "user list": user_commands.list_users,
    "user create": user_commands.create,
    "user delete": user_commands.delete,
    "user change-password": user_commands.change_password,
    "user change-mfa token-sign": user_commands.change_mfa,
    "user change-quorum token-sign register": user_commands.register_quorum,
    "user replicate": user_commands.replicate,
    "quorum token-sign generate": quorum_commands.generate,
    "quorum token-sign list": quorum_commands.list_tokens,
    "quorum token-sign list-quorum-values": quorum_commands.list_values,
    "quorum token-sign set-quorum-value": quorum_commands.set_value,
    "quorum token-sign delete": quorum_commands.delete,
    "quorum token-sign list-timeouts": quorum_commands.show_timeouts,
    "quorum token-sign set-timeout": quorum_commands.set_timeout,
    "key list": key_commands.list_keys,
    "key generate-symmetric aes": key_generate_commands.generate_aes,
    "key generate-symmetric generic-secret": key_generate_commands.generate_secret,
    "key generate-asymmetric-pair rsa": key_generate_commands.generate_rsa,
    "key generate-asymmetric-pair ec": key_generate_commands.generate_ec,
    "key import pem": key_generate_commands.import_pem,
    "key generate-file": key_commands.generate_file,
    "key delete": key_commands.delete,
    "key set-attribute": key_commands.set_attribute,
    "key share": key_commands.share,
    "key unshare": key_commands.unshare,
    "key replicate": key_commands.replicate,
    **{f"key wrap {wrapping}": crypto_commands.wrap for wrapping in WRAPPINGS},
    **{f"key unwrap {wrapping}": crypto_commands.unwrap for wrapping in WRAPPINGS},
    **{f"crypto sign {algorithm}": crypto_commands.sign for algorithm in ("rsa-pkcs", "rsa-pkcs-pss", "ecdsa")},
    **{f"crypto verify {algorithm}": crypto_commands.verify for algorithm in ("rsa-pkcs", "rsa-pkcs-pss", "ecdsa")},
}
"""The handler of each command."""


class Tool:
    """One run of cloudhsm-cli."""

    def __init__(
        self,
        installation: Installation,
        environ: Mapping[str, str],
        prompt: CliPrompter,
        complaints: TextIO,
        dial: Dial = HsmConnection,
    ) -> None:
        """Prepare a run.

        Args:
            prompt: The streams for input and answers.
            complaints: The stream for errors that are not JSON answers, normally standard error.
            dial: Opens a connection to an HSM.
        """
        self._installation = installation
        self._environ = environ
        self._prompt = prompt
        self._error_stream = complaints
        self._dial = dial
        self._profile = SlowProfile.read(installation.root)

    def run(self, words: Sequence[str]) -> int:
        """Run a command or an interactive session; returns the exit code."""
        self._profile.wait(CLIENT_START_SECONDS)
        if words[:1] == ["interactive"]:
            return self._run_interactive(words[1:])
        session = self._new_session()
        if list(words) in (["--version"], ["-V"]):
            write_now(self._prompt.shown, f"cloudhsm-cli {'.'.join(map(str, session.release))}\n")
            return 0
        try:
            return self._run_command(session, words)
        finally:
            session.close()

    def _run_interactive(self, words: Sequence[str]) -> int:
        """Read and run commands until `quit`, `exit` or the end of the input, and return the exit code.

        `session.terminal_wait` is a lab setting that is normally empty. If it is set, no command is read, and the tool
        imitates a line editor that waits for its terminal.
        """
        session = self._new_session(interactive=True)
        try:
            session.cluster_id = _cluster_id(words)
            session.connect("")
        except (SetupError, UsageMessage) as error:
            write_now(self._error_stream, setup_error_text(error) if isinstance(error, SetupError) else f"{error}\n")
            return 1
        if session.terminal_wait:
            session.close()
            return self._wait_for_terminal(session.terminal_wait)
        while line := self._read_command():
            if line.strip() in ("quit", "exit"):
                break
            if line.strip():
                self._run_line(session, line)
        session.close()
        return 0

    def _wait_for_terminal(self, manner: str) -> int:
        """Imitate a line editor whose terminal does not answer, and return the exit code.

        Args:
            manner: `silent` hangs without output, and `gives-up` asks for the cursor position and fails. Any other
                value asks and hangs.
        """
        if manner != "silent":
            write_now(self._prompt.shown, _CURSOR_QUERY)
        if manner != "gives-up":
            threading.Event().wait()
        write_now(self._error_stream, "Error: The cursor position could not be read within a normal duration\n")
        return 1

    def _read_command(self) -> str:
        """Read a command; as in the guide's examples, a line that ends with a backslash continues on the next one."""
        write_now(self._prompt.shown, PROMPT)
        line = self._prompt.typed.readline()
        while line.rstrip().endswith("\\"):
            line = f"{line.rstrip()[:-1]} {self._prompt.typed.readline()}"
        return line

    def _run_line(self, session: ToolSession, line: str) -> None:
        try:
            words = list(split(line))
        except UsageMessage as error:
            write_now(self._error_stream, f"{error}\n")
        else:
            self._run_command(session, words)

    def _run_command(self, session: ToolSession, words: Sequence[str]) -> int:
        """Run one command; returns the exit code."""
        if not words or words[0] in ("help", "--help", "-h"):
            return self._help(words[1:])
        try:
            data = self._handle(session, parse(words))
        except UsageMessage as error:
            write_now(self._error_stream, f"{error}\n")
            return USAGE
        except SetupError as error:
            write_now(self._error_stream, setup_error_text(error))
            return 1
        except CommandError as error:
            write_now(self._prompt.shown, answer_text(1, str(error)))
            return 1
        # `as_printed_by` removes the JSON members that the emulated SDK release does not have yet.
        write_now(self._prompt.shown, answer_text(0, as_printed_by(session.release, data)))
        return 0

    def _handle(self, session: ToolSession, parsed: ParsedCommand) -> Data:
        """Run the handler of a command, and take as long as the command does in a slow lab."""
        _check_page_size(parsed.text("max-items"), session.largest_page)
        command = " ".join(parsed.command.path)
        began = time.monotonic()
        logins_before = session.logins
        data = None
        try:
            data = HANDLERS[command](session, parsed)
        finally:
            seconds = cli_command_seconds(command, data, verbose=parsed.has_option("verbose"))
            self._profile.wait(seconds + LOGIN_SECONDS * (session.logins - logins_before), since=began)
        return data

    def _help(self, words: Sequence[str]) -> int:
        try:
            write_now(self._prompt.shown, help_for(words))
        except UsageMessage as error:
            write_now(self._error_stream, f"{error}\n")
            return USAGE
        return 0

    def _new_session(self, *, interactive: bool = False) -> ToolSession:
        return ToolSession(
            installation=self._installation,
            environ=self._environ,
            prompt=self._prompt,
            interactive=interactive,
            dial=self._dial,
        )


def _check_page_size(size: str, largest: int) -> None:
    """Refuse a value of `--max-items` above `largest`, as clap refuses a number outside its range.

    A `largest` of 0 means that there is no limit.
    """
    if largest and size.isdigit() and int(size) > largest:
        raise UsageMessage(f"error: invalid value '{size}' for '--max-items <MAX_ITEMS>': not in 1..={largest}")


def _cluster_id(words: Sequence[str]) -> str:
    """The cluster id in the arguments of `interactive`, or an empty string."""
    if not words:
        return ""
    if len(words) == 2 and words[0] == "--cluster-id":
        return words[1]
    raise UsageMessage(f"error: unexpected argument '{words[0]}' found\n\nUsage: cloudhsm-cli interactive [OPTIONS]")


def _start_log(installation: Installation) -> None:
    """Log where the configuration says. Like the real tool, print a panic and go on if that file cannot be written."""
    settings: Mapping[str, str] = {}
    with suppress(SetupError):
        settings = read(installation.configuration("cli")).get("logging", {})
    handler: logging.Handler = logging.StreamHandler()
    try:
        if settings.get("log_type") != "term":
            handler = logging.FileHandler(settings.get("log_file") or installation.log("cli"))
    except OSError as error:
        write_now(sys.stderr, _PANIC.format(code=error.errno, message=error.strerror))
    layout = "%(asctime)s %(levelname)-5s [%(process)d] ThreadId(1) [%(name)s] %(message)s"
    logging.Formatter.converter = time.gmtime
    logging.basicConfig(handlers=[handler], format=layout, datefmt="%Y-%m-%dT%H:%M:%S.000Z", level=logging.INFO)


def main(words: list[str]) -> int:
    """Run the tool; `words` are the installation folder and the command line."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # this process holds passwords
    keep_new_files_private()
    installation = Installation(Path(words[0]))
    _start_log(installation)
    try:
        return Tool(installation, os.environ, standard_prompter(), sys.stderr).run(words[1:])
    except BrokenPipeError:  # the reader has closed the pipe
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 1
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
