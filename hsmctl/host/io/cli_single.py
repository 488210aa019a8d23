"""Runs cloudhsm-cli in single-command mode, for client hosts whose interactive mode does not work.

Each command starts the program, connects and logs in anew (user guide, cloudhsm_cli-modes), so `log_in` only tests the
credentials and keeps them. The program takes the PIN from its environment. A constant shell script reads the PIN from
standard input, so it is in no command line and in no file.
"""

import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from hsmctl.base.clock import Clock
from hsmctl.base.errors import Conflict, Denied, DeviceError, HsmctlError, Unreachable, UsageError
from hsmctl.base.secret import Secret
from hsmctl.base.settings.entries import CliMode
from hsmctl.host.client_host import CommandResult
from hsmctl.host.io.cli_answers import CliAnswer, CliExchange, CliListener, answer, command_name, without_password
from hsmctl.host.io.cli_prompt import PASSWORD, CliDialog, Reply, check_program_ran
from hsmctl.host.rules.cli_messages import WRONG_PASSWORD, find_known_messages, is_outage
from hsmctl.host.rules.user import HsmInfo, Role
from hsmctl.token.login import Login
from hsmctl.token.rules.key_availability import KeyUnavailable

_SCRIPT = """set +xv; unset CLOUDHSM_ROLE CLOUDHSM_PIN DESTINATION_CLOUDHSM_ROLE DESTINATION_CLOUDHSM_PIN
while IFS= read -r variable && [ -n "$variable" ]; do export "$variable"; done
while IFS= read -r word; do set -- "$@" "$word"; done
exec "$@"
"""
LAUNCHER = ("sh", "-c", _SCRIPT, "sh")
"""The command prefix that starts cloudhsm-cli with variables and arguments from standard input. The input has one line
for each variable, an empty line, and one line for each argument."""

_TERMINAL_SCRIPT = (
    "set +xv -f; unset CLOUDHSM_ROLE CLOUDHSM_PIN; printf '> '; IFS= read -r words; "
    "printf 'Login password:'; IFS= read -r login || exit; echo; "
    '[ "$login" = - ] || export CLOUDHSM_ROLE="${login%% *}" CLOUDHSM_PIN="${login#* }"; '
    "\"$@\" $words; echo; printf '> '; read -r words"
)
TERMINAL_LAUNCHER = ("sh", "-c", _TERMINAL_SCRIPT, "sh")
"""Runs one command in a terminal, where it can ask for a new password. It shows a prompt and asks for the login as the
interactive mode would, so that a `CliDialog` can drive it."""
_ABOUT_TERMINAL = re.compile(r"terminal|\btty\b|cursor|no such device", re.IGNORECASE)

_KEY_SEARCH = "key list --filter attr.label=hsmctl-login-test"
_ENFORCEMENT = "cluster mtls get-enforcement"
_ONLY_CRYPTO_USERS = "crypto user must be logged in"
_NO_MATCH = "Key selection criteria matched"
REFUSED_LOGIN = re.compile(
    rf"login failed|failed to log ?in|you must be logged in|{WRONG_PASSWORD.pattern}", re.IGNORECASE
)
"""Matches the likely messages of a command whose login has failed."""
_DESTINATION_OPTION = "--destination-cluster-id"


def login_test_line(role: Role, hsms: Sequence[HsmInfo]) -> str:
    """Return a command that needs a login, and returns no key.

    AWS's guide contradicts itself on whether admins may list keys. They may read the mTLS policy, but hsm1.medium,
    whose model is NITROX, has none.
    """
    if role is Role.ADMIN and not any("NITROX" in hsm.model.upper() for hsm in hsms):
        return _ENFORCEMENT
    return _KEY_SEARCH


class SingleCommands:
    """Runs commands one by one, as the user who has logged in; not shared between threads."""

    def __init__(
        self,
        run: Callable[[bytes, float], CommandResult],
        cluster_option: tuple[str, ...],
        clock: Clock,
        client: str,
        listener: CliListener,
    ) -> None:
        """Prepare the commands.

        Args:
            run: runs cloudhsm-cli behind `LAUNCHER`, with an input and before a deadline.
            cluster_option: the words that select the cluster; empty if the host knows only one.
            clock: measures the time of each command.
            client: the name of the host, for hints.
            listener: gets what each command has printed.
        """
        self._run = run
        self._cluster_option = cluster_option
        self._clock = clock
        self._client = client
        self._listener = listener
        self.logins: dict[str, tuple[Login, Role]] = {}
        """The accepted logins: the own cluster's under the empty text, and a joined cluster's under its id."""
        self.refusal: Denied | None = None
        """Set if an accepted PIN was refused later, because the password has changed. No command is run after that."""

    def log_in(self, login: Login, role: Role, cluster_id: str, deadline: float, line: str) -> None:
        """Test a password with `line`, a command that only reads, and keep it for the later commands.

        `cluster_id` names the destination of a replication; it is empty for the own cluster.

        Raises:
            UsageError: the password cannot be passed on.
            HsmctlError: the login failed.
        """
        if re.search(r"[\n\0]", login.user + login.password.reveal()):
            raise UsageError(f"the password of {login.user}", "it has a line break or a NUL byte", "correct it")
        cluster_option = ("--cluster-id", cluster_id) if cluster_id else self._cluster_option
        try:
            # A refusal by the SDK's key availability check, or a filter without a match, shows that the login worked.
            with suppress(KeyUnavailable):  # this check comes after the login
                self._ask(line, cluster_option, {"": (login, role)}, deadline)
        except Conflict as error:
            if _NO_MATCH not in error.why:
                raise
        except UsageError:  # an old release rejects the command before it logs in
            if line == _KEY_SEARCH:
                raise
            self.log_in(login, role, cluster_id, deadline, _KEY_SEARCH)
        except DeviceError as error:
            if role is not Role.ADMIN or _ONLY_CRYPTO_USERS not in error.why:
                self._check_connects(cluster_option, deadline)
                raise
        self.logins[cluster_id] = (login, role)

    def ask(self, line: str, deadline: float) -> CliAnswer:
        """Run a command, written as at the prompt, and return its answer.

        Raises:
            Unreachable: no answer, so the command may have been run or not.
            HsmctlError: the command failed.
        """
        if not self.logins:
            return self.ask_without_login(line, deadline)
        if self.refusal:
            raise self.refusal
        # These keys are prefixes of the variables. A replication names both clusters itself, and needs both PINs.
        logins = {"": self.logins[""]}
        cluster_option = self._cluster_option
        for cluster_id, credentials in self.logins.items():
            if cluster_id and f"{_DESTINATION_OPTION} {cluster_id}" in line:
                logins["DESTINATION_"] = credentials
                cluster_option = ()
        try:
            return self._ask(line, cluster_option, logins, deadline)
        except _RefusedLogin as refusal:
            self.refusal = refusal
            raise

    def set_password(self, line: str, password: Reply, dialog: CliDialog) -> CliAnswer | None:
        """Run a command that asks for a new password, in a dialog with `TERMINAL_LAUNCHER`; raises as `ask` does.

        Returns None if the command could not ask for the password, and so has changed nothing.
        """
        if self.refusal:
            raise self.refusal
        credentials = "-"
        if self.logins:
            login, role = self.logins[""]
            credentials = f"{role} {login.user}:{login.password.reveal()}"
        try:
            words = " ".join((line, *self._cluster_option))
            return dialog.ask(words, {"Login password": Secret(credentials), PASSWORD: password})
        except HsmctlError as error:
            why = without_password(error.why, *(login.password for login, _ in self.logins.values()))
            if self.logins and REFUSED_LOGIN.search(why) and not is_outage(why):
                self.refusal = _RefusedLogin(error.what, why, error.hint)
                raise self.refusal from None
            has_other_cause = is_outage(why) or find_known_messages(why)
            has_got_password = dialog.secrets_sent > 1 and not (
                isinstance(error, DeviceError) and _ABOUT_TERMINAL.search(why)
            )
            if has_other_cause or has_got_password:
                raise type(error)(error.what, why, error.hint) from None
        return None

    def ask_without_login(self, line: str, deadline: float) -> CliAnswer:
        """Run a command that needs no login; raises as `ask` does."""
        return self._ask(line, self._cluster_option, {}, deadline)

    def _check_connects(self, cluster_option: tuple[str, ...], deadline: float) -> None:
        """Raise Unreachable if a command fails without a login too: then an unknown message is not about the PIN."""
        try:
            self._ask("cluster hsm-info", cluster_option, {}, deadline)
        except DeviceError as error:
            raise Unreachable(error.what, error.why, error.hint) from error

    def _ask(
        self, line: str, cluster_option: tuple[str, ...], logins: Mapping[str, tuple[Login, Role]], deadline: float
    ) -> CliAnswer:
        """Run a command, and return its answer.

        The output is first parsed as it is. If that gives an error, it is parsed again with the passwords masked, so
        that the error which is raised contains none.

        Args:
            logins: The credentials by the prefix of their variables: empty for the own cluster, `DESTINATION_` for the
                destination of a replication.
        """
        command = command_name(line)
        variables = []
        for prefix, (login, role) in logins.items():
            variables.append(f"{prefix}CLOUDHSM_ROLE={role}")
            variables.append(f"{prefix}CLOUDHSM_PIN={login.user}:{login.password.reveal()}")
        input_lines = (*variables, "", *shlex.split(line), *cluster_option)
        began = self._clock.monotonic()
        result = self._run("".join(f"{text}\n" for text in input_lines).encode(), deadline)
        stdout = result.stdout.decode(errors="replace")
        stderr = result.stderr.decode(errors="replace")
        passwords = [login.password for login, _ in logins.values()]
        masked_stdout = without_password(stdout, *passwords)
        masked_stderr = without_password(stderr, *passwords)
        self._listener(
            CliExchange(command, masked_stdout + masked_stderr, self._clock.monotonic() - began, CliMode.SINGLE)
        )
        with suppress(HsmctlError):  # a key label may contain the password, so only errors are masked
            return answer(command, stdout, stderr)
        check_program_ran(masked_stdout + masked_stderr, self._client)
        try:
            return answer(command, masked_stdout, masked_stderr)
        except HsmctlError as error:
            if logins and REFUSED_LOGIN.search(error.why) and not is_outage(error.why):
                raise _RefusedLogin(command, error.why, error.hint) from error
            raise


class _RefusedLogin(Denied):
    """A command failed, because its login did."""
