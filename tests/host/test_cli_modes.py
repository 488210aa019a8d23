"""Proves when cloudhsm-cli is driven with single commands, what they send, and what is refused without a session."""

import json
import re
import shlex
from contextlib import contextmanager, suppress
from datetime import timedelta
from types import SimpleNamespace

import pytest
from support.world import FakeClock, World

from hsmctl.base.errors import Conflict, Denied, DeviceError, HsmctlError, PinRefused, TimedOut, Unreachable, UsageError
from hsmctl.base.secret import Secret
from hsmctl.base.settings.entries import ClientEntry, CliMode
from hsmctl.cluster.approvals import ApprovalRequest, Approvals
from hsmctl.host.approval import SigningKey
from hsmctl.host.client_host import CommandResult
from hsmctl.host.io.cli_answers import UnknownFormat
from hsmctl.host.io.cli_console import CliConsoles
from hsmctl.host.io.cli_single import LAUNCHER, TERMINAL_LAUNCHER
from hsmctl.host.io.cli_trial import cli_trial
from hsmctl.host.rules.cli_session_commands import NoSession
from hsmctl.host.rules.user import Role
from hsmctl.token.login import Login

CLUSTER = "cluster-a2b3c4d5e6f"
CLONE = "cluster-c2b3c4d5e6f"
PASSWORD = "planted-secret"
ALICE = Login("alice", Secret(PASSWORD))
ADMIN = Login("admin", Secret(PASSWORD))
PROMPT = "aws-cloudhsm > "
QUERY = "\x1b[6n"
END = ""
BROKEN_STARTS = {
    "gives up": [QUERY, "Error: the position of the cursor could not be read\n", END],
    "waits": [QUERY],
    "is silent": [],
    "has no such command": ["error: unrecognized subcommand 'interactive'\n", END],
    "has another prompt": ["cloudhsm% "],
}


def envelope(data, code=0):
    return json.dumps({"error_code": code, "data": data}) + "\n"


class Host:
    """A client host in memory, whose cloudhsm-cli takes time on a fake clock."""

    name = "app1"

    def __init__(self, folder):
        self.clock = FakeClock()
        self.folder = folder
        self.clusters = [CLUSTER]
        self.start_output = [PROMPT]
        self.answers_at_prompt = True
        self.start_seconds = 0.5
        self.password = PASSWORD
        self.refusal = "Incorrect authentication credentials."
        self.hsm_count = 2
        self.model = "LS2"
        self.question = "Enter password:"
        self.single_output = [envelope("Failed to read from the terminal", 1) + "> "]
        """What a single command in a terminal prints after its login, and after each answer."""
        self.failure = lambda words: None
        """Returns what a command prints instead of its answer."""
        self.starts = 0
        self.typed = []
        self.commands = []
        """The words and variables of each single command."""
        self.refused = []
        """The users whose refusal the gate has recorded."""

    def consoles(self, mode=CliMode.AUTO, host="app1.internal"):
        entry = ClientEntry(name="app1", host=host, cli_mode=mode)
        hosts = SimpleNamespace(shared=lambda *_, **__: self)
        return CliConsoles(hosts, [entry], self.gate, self.clock, self.folder)

    def console(self, mode=CliMode.AUTO):
        """Open a console as a new process would."""
        return self.consoles(mode).open("app1", CLUSTER)

    def list_users(self, mode=CliMode.AUTO):
        with self.console(mode) as console:
            console.users()
            return console.mode

    @contextmanager
    def gate(self, _replica, login, _deadline):
        assert login.is_admin == (login.user == "admin")
        try:
            yield
        except PinRefused:
            self.refused.append(login.user)
            raise

    @property
    def logins(self):
        return sum("CLOUDHSM_PIN" in variables for _, variables in self.commands)

    def run(self, command, stdin, _deadline):
        if LAUNCHER[2] not in command:
            clusters = [{"cluster": {"cluster_id": cluster_id}} for cluster_id in self.clusters]
            text = "/tmp/folder" if "mktemp" in command[2] else "\0" + json.dumps({"clusters": clusters})
            return CommandResult(0, text.encode(), b"")
        lines = stdin.decode().splitlines()
        variables = dict(line.split("=", 1) for line in lines[: lines.index("")])
        words = lines[lines.index("") + 1 :]
        self.commands.append((words, variables))
        self.clock.sleep(self.start_seconds)
        if not variables.get("CLOUDHSM_PIN", self.password).endswith(self.password):
            return CommandResult(1, envelope(self.refusal, 1).encode(), b"")
        return CommandResult(0, self.answer(words).encode(), b"")

    def answer(self, words):
        if failure := self.failure(words):
            return failure
        user = {"locked": "false", "cluster-coverage": "full"}
        users = [{"username": "admin", "role": "admin", **user}, {"username": "alice", "role": "crypto-user", **user}]
        keys = [{"key-reference": "0x01", "attributes": {"label": PASSWORD}}]
        return envelope({"users": users, "hsms": [{"model": self.model}] * self.hsm_count, "matched_keys": keys})

    def open_terminal(self, command, _deadline):
        if TERMINAL_LAUNCHER[2] in command:
            output = iter(["> ", "Login password:", *self.single_output])
            return SimpleNamespace(send=len, receive=lambda _: next(output, END).encode(), close=list)
        self.starts += 1
        return Terminal(self)

    def close(self):
        pass


class Terminal:
    def __init__(self, host):
        self._host = host
        self._ready_at = host.clock.monotonic() + host.start_seconds
        self._output = list(host.start_output)

    def send(self, data):
        line = data.decode().strip()
        self._host.typed.append(line)
        if line.startswith(("login", "user create")):
            self._output.append(self._host.question)
        elif self._host.answers_at_prompt:
            self._output.append(self._host.answer(shlex.split(line)) + PROMPT)

    def receive(self, deadline):
        clock = self._host.clock
        if clock.monotonic() >= deadline or not self._output or self._ready_at > deadline:
            clock.sleep(max(0, deadline - clock.monotonic()))
            raise TimedOut("no answer from cloudhsm-cli", "timed out")
        clock.sleep(max(0, self._ready_at - clock.monotonic()))
        return self._output.pop(0).replace(PASSWORD, "label").encode()

    def close(self):
        pass


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)


@pytest.fixture
def broken(host):
    host.start_output = BROKEN_STARTS["gives up"]
    return host


def test_a_working_interactive_mode_runs_no_single_command(host):
    assert host.list_users() is CliMode.INTERACTIVE
    assert host.commands == []


@pytest.mark.parametrize("seconds", [2, 6, 21, 60])
def test_a_slow_start_is_not_taken_for_a_missing_mode(host, seconds):
    host.start_seconds = seconds
    assert host.list_users() is CliMode.INTERACTIVE
    assert host.list_users() is CliMode.INTERACTIVE


def test_a_query_before_the_prompt_does_not_rule_out_the_mode(host):
    host.start_output = [QUERY, PROMPT]
    assert host.list_users() is CliMode.INTERACTIVE


@pytest.mark.parametrize("manner", BROKEN_STARTS)
def test_single_commands_take_over_before_any_password(host, manner):
    host.start_output = BROKEN_STARTS[manner]
    with host.console() as console, console.login(ALICE, Role.CRYPTO_USER) as session:
        keys, _ = session.keys()
    assert [key.label for key in keys] == [PASSWORD]
    assert host.typed == []
    assert host.starts == 1
    assert host.clock.monotonic() < 20


def test_a_query_that_is_not_answered_costs_only_seconds(host):
    host.start_output = BROKEN_STARTS["waits"]
    host.list_users()
    assert host.clock.monotonic() < 5


def test_a_prompt_that_takes_no_commands_is_no_interactive_mode(host):
    host.answers_at_prompt = False
    assert host.list_users() is CliMode.SINGLE


@pytest.mark.parametrize("printed", ['Error: "HSM is disconnected"\n', "sh: cloudhsm-cli: not found\n"])
def test_a_failure_with_another_cause_does_not_change_the_mode(host, printed):
    host.start_output = [printed, END]
    with pytest.raises(HsmctlError):
        host.list_users()
    assert host.commands == []


def test_nothing_is_remembered_if_both_modes_fail(broken):
    broken.failure = lambda _: 'Error: "HSM is disconnected"'
    with pytest.raises(Unreachable, match="HSM is disconnected"):
        broken.list_users()
    assert list(broken.folder.iterdir()) == []


def test_the_host_is_remembered_for_a_week(broken):
    broken.list_users()
    broken.list_users()
    assert broken.starts == 1
    broken.clock.sleep(timedelta(days=7).total_seconds())
    broken.list_users()
    assert broken.starts == 2


def test_another_host_of_the_same_name_is_tested_itself(broken):
    broken.list_users()
    with broken.consoles(host="other.internal").open("app1", CLUSTER) as console:
        assert console.mode is CliMode.AUTO


@pytest.mark.parametrize("content", [b"\xff", b"2026-01-01"])
def test_a_damaged_memory_is_ignored(broken, content):
    broken.list_users()
    (path,) = broken.folder.glob("cli-modes/*")
    path.write_bytes(content)
    assert broken.list_users() is CliMode.SINGLE
    assert broken.starts == 2


def test_a_state_folder_that_cannot_be_written_does_no_harm(broken):
    (broken.folder / "cli-modes").touch()
    assert broken.list_users() is CliMode.SINGLE


def test_the_setting_single_starts_no_terminal(host):
    assert host.list_users(CliMode.SINGLE) is CliMode.SINGLE
    assert host.starts == 0


def test_the_setting_interactive_has_no_fallback_and_overrides_the_memory(broken):
    broken.list_users()
    with pytest.raises(HsmctlError, match="position of the cursor"):
        broken.list_users(CliMode.INTERACTIVE)


def test_a_forced_mode_shows_what_was_printed(broken):
    exchanges = []
    consoles = broken.consoles(CliMode.SINGLE)
    with (
        cli_trial(CliMode.INTERACTIVE, exchanges.append),
        consoles.open("app1", CLUSTER) as console,
        pytest.raises(HsmctlError),
    ):
        console.users()
    assert [exchange.printed[:4] for exchange in exchanges] == [QUERY]


def test_commands_select_their_cluster_and_keep_a_label_in_one_word(broken):
    broken.clusters.append(CLONE)
    with broken.console() as console, console.login(ALICE, Role.CRYPTO_USER) as session:
        session.set_attribute("0x01", "label", "it's --token $HOME")
    words, variables = broken.commands[-1]
    assert words[-4:] == ["--value", "it's --token $HOME", "--cluster-id", CLUSTER]
    assert variables == {"CLOUDHSM_ROLE": "crypto-user", "CLOUDHSM_PIN": f"alice:{PASSWORD}"}


def test_a_replication_gets_the_logins_of_both_clusters(broken):
    broken.clusters.append(CLONE)
    consoles = broken.consoles()
    with (
        consoles.open("app1", CLUSTER) as source,
        consoles.open("app1", CLONE) as clone,
        source.login(ALICE, Role.CRYPTO_USER) as session,
    ):
        clone.join(session, Login("alice", Secret(f"other-{PASSWORD}")), Role.CRYPTO_USER)
        assert broken.commands[-1][0][-2:] == ["--cluster-id", CLONE]
        session.replicate_key("0x01", CLUSTER, CLONE)
    words, variables = broken.commands[-1]
    assert "--cluster-id" not in words
    assert variables["CLOUDHSM_PIN"] == f"alice:{PASSWORD}"
    assert variables["DESTINATION_CLOUDHSM_PIN"] == f"alice:other-{PASSWORD}"


@pytest.mark.parametrize("refusal", ["Incorrect authentication credentials.", "an unknown wording"])
def test_a_wrong_password_is_sent_once_and_recorded(broken, refusal):
    broken.password = "another"
    broken.refusal = refusal
    with broken.console() as console, pytest.raises(PinRefused), console.login(ALICE, Role.CRYPTO_USER):
        pass
    assert broken.logins == 1
    assert broken.refused == ["alice"]


@pytest.mark.parametrize(
    "message", ["the key must be available on at least 2 HSMs", "Key selection criteria matched 0 keys."]
)
def test_an_error_after_the_login_is_no_refusal(broken, message):
    broken.failure = lambda words: envelope(message, 1) if words[0] == "key" else None
    with broken.console() as console, console.login(ALICE, Role.CRYPTO_USER):
        pass
    assert broken.refused == []


def test_a_connection_that_fails_at_the_login_is_no_refusal(broken):
    broken.failure = lambda _: 'Error: "an unknown wording"' if broken.logins else None
    with broken.console() as console, pytest.raises(Unreachable), console.login(ALICE, Role.CRYPTO_USER):
        pass
    assert broken.refused == []


def test_a_password_that_changes_between_commands_is_sent_only_once_more(broken):
    with broken.console() as console, console.login(ALICE, Role.CRYPTO_USER) as session:
        broken.password = "another"
        for _ in range(3):
            with suppress(Denied):
                session.keys()
    assert broken.logins == 2
    assert broken.refused == ["alice"]


def test_a_late_refusal_is_raised_as_a_refused_pin(broken):
    with broken.console() as console, pytest.raises(PinRefused), console.login(ALICE, Role.CRYPTO_USER) as session:  # noqa: PT012
        broken.password = "another"
        session.keys()


def test_a_password_with_a_line_break_is_not_sent(broken):
    login = Login("alice", Secret("first\n\nsecond"))
    with broken.console() as console, pytest.raises(UsageError), console.login(login, Role.CRYPTO_USER):
        pass
    assert broken.logins == 0


def test_a_printed_password_reaches_neither_error_nor_listener(broken):
    exchanges = []
    broken.failure = lambda words: f'Error: "bad PIN alice:{PASSWORD}"' if words[0] == "key" else None
    with (
        cli_trial(listener=exchanges.append),
        broken.console() as console,
        pytest.raises(HsmctlError, match="bad PIN") as caught,
        console.login(ALICE, Role.CRYPTO_USER),
    ):
        pass
    assert PASSWORD not in str(caught.value)
    assert exchanges[-2].printed == 'Error: "bad PIN alice:***"'


def test_one_hsm_is_refused_at_once_without_a_login(broken):
    broken.hsm_count = 1
    with broken.console() as console, pytest.raises(Conflict, match="one HSM"), console.login(ALICE, Role.CRYPTO_USER):
        pass
    assert broken.logins == 0


def test_a_closed_session_starts_nothing(broken):
    with broken.console() as console, console.login(ALICE, Role.CRYPTO_USER) as session:
        pass
    with pytest.raises(Unreachable, match="closed"):
        session.keys()


@pytest.mark.parametrize(
    ("printed", "error"),
    [
        ([], NoSession),
        (["Enter password:", envelope("Failed to read from the terminal", 1) + "> "], NoSession),
        (["Enter password:"], Unreachable),
        (["Enter password:", envelope("The user is logged in", 1) + "> "], DeviceError),
        ([envelope("Login failed: Communication with the device was lost", 1) + "> "], Unreachable),
        ([envelope("Quorum approval is required", 1) + "> "], Denied),
        ([envelope("Incorrect authentication credentials", 1) + "> "], PinRefused),
    ],
)
def test_commands_are_printed_only_if_a_single_command_cannot_ask(broken, printed, error):
    broken.single_output = printed
    with broken.console() as console, pytest.raises(error), console.login(ADMIN, Role.ADMIN) as session:
        session.create_user("bob", Role.CRYPTO_USER, Secret("a new password"))


@pytest.mark.parametrize(
    ("model", "failures", "tests"),
    [
        ("LS2", {}, ["mtls"]),
        ("LS2", {"mtls": "error: unrecognized subcommand 'mtls'"}, ["mtls", "list"]),
        ("NITROX-III", {}, ["list"]),
    ],
)
def test_an_admin_who_may_not_list_keys_logs_in(broken, model, failures, tests):
    broken.model = model
    no_keys = envelope("A crypto user must be logged in", 1)
    broken.failure = lambda words: no_keys if words[0] == "key" else failures.get(words[1])
    with broken.console() as console, console.login(ADMIN, Role.ADMIN):
        assert [words[1] for words, variables in broken.commands if variables] == tests


@pytest.mark.parametrize("mode", [CliMode.INTERACTIVE, CliMode.SINGLE])
@pytest.mark.parametrize(
    ("message", "error", "offers_reset"),
    [
        ("Login failed: Underlying connection to provider was lost", Unreachable, False),
        ("Communication with the device was lost", Unreachable, False),
        ("The HSM could not queue the request", Unreachable, False),
        ("Login failed: Response Code: 187", Unreachable, False),
        ("Incorrect authentication credentials; Tls disconnected", PinRefused, False),
        ("Login failed: E4711", PinRefused, True),
    ],
)
def test_a_failed_login_is_judged_by_its_message(host, mode, message, error, offers_reset):
    host.failure = lambda words: envelope(message, 1) if words[0] in ("key", PASSWORD) else None
    with (
        host.console(mode) as console,
        pytest.raises(error, match=message) as caught,
        console.login(ALICE, Role.CRYPTO_USER),
    ):
        pass
    assert ("login reset" in caught.value.hint) is offers_reset


def test_a_password_may_be_part_of_the_prompt(host):
    with host.console() as console, console.login(Login("alice", Secret("cloudhsm")), Role.CRYPTO_USER):
        assert host.refused == []


def test_a_question_in_other_words_is_reported_and_gets_no_answer(host):
    host.question = "PIN: "
    with host.console() as console, pytest.raises(UnknownFormat, match="PIN:"), console.login(ALICE, Role.CRYPTO_USER):
        pass
    assert host.typed[-1].startswith("login")


def test_setting_a_password_names_the_commands_to_type(broken):
    with broken.console() as console, console.login(ADMIN, Role.ADMIN) as session, pytest.raises(NoSession) as caught:
        session.create_user("bob", Role.CRYPTO_USER, Secret("a new password"))
    assert caught.value.what == "setting a password needs the interactive mode of cloudhsm-cli"
    assert caught.value.hint == (
        "on app1, run `cloudhsm-cli interactive` and type `login --username admin --role admin`, "
        "then `user create --username bob --role crypto-user`"
    )
    assert broken.starts == 1


def test_a_trial_of_single_commands_blames_no_setting(host):
    with (
        cli_trial(CliMode.SINGLE),
        host.console() as console,
        pytest.raises(NoSession, match="it did not come up on app1"),
        console.login(ADMIN, Role.ADMIN, SigningKey("PEM", bytes)),
    ):
        pass


def test_mfa_is_refused_before_the_password_is_sent(host):
    with (
        host.console(CliMode.SINGLE) as console,
        pytest.raises(NoSession, match=r"MFA needs .* cli_mode of app1") as caught,
        console.login(ADMIN, Role.ADMIN, SigningKey("PEM", bytes)),
    ):
        pass
    assert "mfa-token-sign --token MFA_FILE" in caught.value.hint
    assert "config unset clients.app1.cli_mode" in caught.value.hint
    assert host.logins == 0
    assert host.refused == []


def test_a_quorum_token_is_not_created_by_a_single_command(broken):
    with (
        broken.console() as console,
        console.login(ADMIN, Role.ADMIN) as session,
        pytest.raises(NoSession, match="quorum approval needs"),
    ):
        session.new_token("user")
    assert broken.logins == 1


def test_an_approved_key_change_is_named_with_its_token(broken):
    request = ApprovalRequest(
        cluster_id=CLUSTER, service="key-management", says="share", asked_by="alice", path="", key_reference="0x01"
    )
    with broken.console() as console, console.login(ALICE, Role.CRYPTO_USER) as session:
        with pytest.raises(StopIteration) as collected:
            next(World().hsmctl().use(Approvals).collect(session, request, 2, ()))
        with pytest.raises(NoSession) as caught:
            session.share_key("0x01", "bob", collected.value.value)
    assert re.findall("`(.*?)`", caught.value.hint)[2:] == [
        "quorum token-sign generate --service key-management --token TOKEN_FILE --filter key-reference=0x01",
        "key share --filter key-reference=0x01 --username bob --role crypto-user --approval TOKEN_FILE",
    ]
    assert broken.logins == 1


def test_what_needs_a_session_tests_a_remembered_host_again(broken):
    broken.list_users()
    broken.start_output = [PROMPT]
    with broken.console() as console, console.login(ADMIN, Role.ADMIN) as session:
        session.create_user("bob", Role.CRYPTO_USER, Secret("a new password"))
    assert broken.typed[1:4] == [
        "login --username admin --role admin",
        PASSWORD,
        "user create --username bob --role crypto-user",
    ]
    assert list(broken.folder.glob("cli-modes/*")) == []


PAGE_REFUSALS = (
    "error: invalid value for '--max-items <MAX_ITEMS>'\n",
    'Error: "too many"\n',
    envelope("Invalid argument", 1),
)


def page_sizes(host):
    lines = [*host.typed, *(" ".join(words) for words, _ in host.commands)]
    return [line.removeprefix("key list --verbose").split()[-1:] for line in lines if "--verbose" in line]


@pytest.mark.parametrize("mode", [CliMode.INTERACTIVE, CliMode.SINGLE])
@pytest.mark.parametrize("refusal", PAGE_REFUSALS)
def test_a_refused_page_is_asked_for_in_a_smaller_size(host, mode, refusal):
    host.failure = lambda words: refusal if "1000" in words else None
    with host.console(mode) as console, console.login(ALICE, Role.CRYPTO_USER) as session:
        session.keys()
        session.keys()
    assert page_sizes(host) == [["1000"], ["100"], ["100"]]
    assert host.refused == []


@pytest.mark.parametrize(
    ("printed", "error", "tries"),
    [
        (envelope("Invalid argument", 1), DeviceError, 3),
        (envelope("A crypto user must be logged in", 1), DeviceError, 1),
        (envelope("User type should be CO or CU", 1), DeviceError, 1),
        ("Killed", Unreachable, 1),
    ],
)
def test_a_listing_is_repeated_only_if_the_page_may_be_the_cause(broken, printed, error, tries):
    broken.failure = lambda words: printed if "--verbose" in words else None
    with broken.console() as console, console.login(ALICE, Role.CRYPTO_USER) as session, pytest.raises(error):
        session.keys()
    assert len(page_sizes(broken)) == tries
    assert broken.refused == []


def fail_after_login(host, message):
    host.failure = lambda words: envelope(message, 1) if {"key", "mtls"} & set(words) else None


@pytest.mark.parametrize(("login", "role"), [(ALICE, Role.CRYPTO_USER), (ADMIN, Role.ADMIN)])
@pytest.mark.parametrize("message", ["You must be logged in", "Error 4711", "Incorrect authentication credentials"])
def test_a_password_that_one_hsm_refuses_is_noticed_in_any_words(host, login, role, message):
    fail_after_login(host, message)
    with pytest.raises(PinRefused) as refusal, host.console() as console, console.login(login, role) as session:
        session.check_logged_in(role)
    assert host.refused == [login.user]
    assert bool(refusal.value.unknown_message) == (message == "Error 4711")


@pytest.mark.parametrize(
    ("model", "message"),
    [("LS2", "Response Code: 187"), ("LS2", "User type should be CO or CU"), ("NITROX-III", "Error 4711")],
)
def test_a_failure_that_has_another_explanation_says_nothing_about_the_password(host, model, message):
    host.model = model
    fail_after_login(host, message)
    with host.console() as console, console.login(ADMIN, Role.ADMIN) as session:
        assert not session.check_logged_in(Role.ADMIN)
