"""The `Session`: everything that a command needs for one run of the command line.

`app/root.py` creates it, as does `app/forms.py` for a form of the terminal UI, and each command gets it as its first
argument. It holds the options that all commands share, opens the `Connection` to the chosen context on first use, and
prints the answer with `show`.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from typing import TYPE_CHECKING, TextIO

from hsmctl.base.cluster_names import ClusterNames
from hsmctl.base.command import Command, ShellContext
from hsmctl.base.errors import Conflict, ExitCode, HsmctlError
from hsmctl.base.secret import Prompt, PromptKind, Secret, Source, is_stored, read_secret
from hsmctl.base.settings import Context, ContextKind, Flags, Settings
from hsmctl.base.settings.hints import PASSWORD_SOURCE, config_set
from hsmctl.base.settings.loader import LAB, config_path, folders, load, selected_context
from hsmctl.cli.logs import configure
from hsmctl.cli.output import Format, Output
from hsmctl.cli.secret_prompt import AT_TERMINAL, NoTerminal, ask, ask_mfa_code
from hsmctl.cli.suggestions import shell_context_of
from hsmctl.cli.view import AnswerOrigin, View
from hsmctl.connection import Connection

if TYPE_CHECKING:
    from hsmctl.aws.account import Account
    from hsmctl.change.rules.plan import Plan

type Connect = Callable[[Settings, Callable[[Prompt], Secret]], Connection]
"""A function that opens a connection, given the settings and a function that prompts for secrets."""


@dataclass(kw_only=True)
class Session:
    """The first argument of every command; the connection is created when it is first used."""

    out: Output
    environ: Mapping[str, str]
    age: Callable[[], float]
    """Seconds since the process started; a time limit counts from there."""
    connect: Connect | None = None
    """Creates the connection; None creates the real one."""
    typed: dict[str, object] = field(default_factory=dict)
    """The shared options that were typed, by name; one after the verb overrides one before the noun."""
    logs: bool = True
    """Whether log records are written to the standard error of this run."""
    hand_over: Callable[[Plan], None] | None = None
    """If set, it receives a command's plan, which is then not confirmed or run here. Forms use it."""
    reads_once: bool = False
    """Whether the command ends after one answer, so that AWS's answers can be cached."""
    passphrase_option: str = ""
    """The option of the running command for a file with the passphrase of a key; empty if it has none."""
    default_admin: str = ""
    """The admin that the running command logs in as because --admin was not typed."""
    typed_command: Command | None = None
    """The running command as it was typed, without secrets and the options that choose the context."""
    _account: str | None = None
    """The id of the AWS account, once `check_account` has read it."""

    def __post_init__(self) -> None:
        self.out.shell_context = self.shell_context
        self.out.cluster_names = self.cluster_names

    @cached_property
    def connection(self) -> Connection:
        """Return the connection for the chosen context.

        Raises:
            UsageError: the configuration or the options are invalid.
            Conflict: the lab was chosen and does not exist.
        """
        return self.open_connection(load(self.flags, self.environ))

    @property
    def _is_connected(self) -> bool:
        """Return whether `connection` is open, without opening it."""
        return "connection" in vars(self)

    def connection_to(self, context: str) -> Connection:
        """Return the connection for another context, for commands that read several contexts.

        Raises:
            UsageError: there is no such context.
        """
        return self.open_connection(load(replace(self.flags, context=context, lab=context == "lab"), self.environ))

    def locations(self, regions: Iterable[tuple[str, str]]) -> str:
        """Return a text that names the account and regions of these pairs of context name and region.

        An empty context name means the chosen context.
        """
        regions_by_context: dict[str, list[str]] = {}
        for context, region in regions:
            regions_by_context.setdefault(context, []).append(region)
        locations = []
        for context, names in regions_by_context.items():
            connection = self.connection_to(context) if context else self.connection
            locations.append(connection.account.location(", ".join(names)))
        return "; ".join(locations)

    def connection_in_region(self, connection: Connection, region: str) -> Connection:
        """Return the connection for the same context in another region."""
        context = replace(connection.context, region=region)
        return self.open_connection(replace(connection.settings, context=context))

    @cached_property
    def without_context(self) -> Connection:
        """Return the connection without a context, for the clock and for a lab that may not exist."""
        return self.open_connection(folders(self.environ))

    @property
    def local_state(self) -> Connection:
        """Return a connection without a context, for the local state folder that the chosen context uses."""
        if settings := self._emulator_settings:
            return self.open_connection(replace(settings, context=Context()))
        return self.without_context

    @property
    def state_connection(self) -> Connection:
        """Return the connection for reading stored holds and earlier checks.

        It is that of the chosen context if this can be loaded, and otherwise one for the state on this machine.
        """
        try:
            return self.connection
        except Conflict:  # there is no lab, so it has no shared state either
            return self.without_context
        except HsmctlError as error:
            self.out.say(f"the shared state is unavailable: {error}")
            return self.without_context

    @property
    def flags(self) -> Flags:
        """Return the typed options that choose or change the context."""
        return Flags(
            context=self._option_text("context"),
            lab="lab" in self.typed,
            profile=self._option_text("profile"),
            region=self._option_text("region"),
            endpoint_url=self._option_text("endpoint_url"),
        )

    def shell_context(self) -> ShellContext:
        """Return what a suggested command needs to work in the context of this run.

        It may call a cluster by its name only in the default format. Any other output gets ids.
        """
        context = self.connection.context if self._is_connected else Context()
        names = self.cluster_names() if self.out.is_for_people else ClusterNames()
        return replace(shell_context_of(context, self.shell_flags), typed=self.typed_command, cluster_names=names)

    @property
    def shell_flags(self) -> Flags:
        """Return the options that select this run's context in a shell without its HSMCTL_CONTEXT."""
        flags = self.flags
        variable = self.environ.get("HSMCTL_CONTEXT")
        if flags.context or flags.lab or not variable:
            return flags
        if variable == LAB:
            return replace(flags, lab=True)
        return replace(flags, context=variable)

    def cluster_names(self) -> ClusterNames:
        """Return the names of the clusters that this run has already read, without a request to AWS."""
        if self._is_connected and "account" in vars(self.connection):
            return self.connection.account.names
        return ClusterNames()

    def suggest(self, command: Command) -> None:
        """Print the command to run next on standard error; only after a table, and not in a form."""
        if self.out.format in (Format.TABLE, Format.WIDE) and self.hand_over is None:
            self.out.flush()
            self.out.say("next: " + command)

    @property
    def lacks_configuration(self) -> bool:
        """Return whether the command runs without a context, and there is no configuration file that could have one."""
        if self._is_connected:
            is_chosen = bool(self.connection.context.name)
        else:
            is_chosen = bool(selected_context(self.flags, self.environ))
        return not (is_chosen or config_path(self.environ).exists())

    @property
    def names_lab(self) -> bool:
        """Return whether this run uses a lab.

        If no connection is open, the options, the environment and the settings decide.
        """
        if self._is_connected:
            return self.connection.context.environment is ContextKind.LAB
        return (
            self.flags.lab or selected_context(self.flags, self.environ) == LAB or self._emulator_settings is not None
        )

    @cached_property
    def _emulator_settings(self) -> Settings | None:
        """Return the settings of the chosen context, if they can be read and have `emulator = true`."""
        try:
            settings = load(self.flags, self.environ)
        except HsmctlError:
            return None
        if settings.context.emulator:
            return settings
        return None

    def begin(self, *, may_check: bool) -> None:
        """Apply the shared options, and refuse formats that the command does not have.

        Args:
            may_check: Whether the command is a check, and so supports the monitoring formats.
        """
        self.out.query = self._option_text("query")
        default_format = Format.TABLE if self.out.query is None else Format.JSON
        self.out.format = Format(self._option_text("output") or default_format)
        self.out.colour = "no_color" not in self.typed
        self.out.headings = "no_headers" not in self.typed
        self.out.check(may_check=may_check)
        if self.logs:
            self.log_to(self.out.stderr)

    def log_to(self, stream: TextIO) -> None:
        """Write log records to the stream."""
        configure(int(self._option_text("verbose") or 0), stream)

    def check_account(self, cluster_id: str | None = None) -> None:
        """Check that the credentials belong to the account of the context, before a verdict or a change.

        A context with only tokens, without an account or a cluster, is not checked.

        Raises:
            Denied: the credentials belong to another account.
        """
        context = self.connection.context
        if context.tokens and not cluster_id and not context.account_id:
            return
        account = self.account()
        if cluster_id:
            account.prefetch_clusters([cluster_id])
        elif not context.tokens:
            account.prefetch_clusters(())
        self._account = account.caller().account

    def ask_for_mfa(self, context_names: Sequence[str]) -> None:
        """Ask now for the MFA codes that these contexts need, or the current one; errors are left to the command.

        A context needs none if it has its own `access_key_id`, which is the lab's, or if it has only tokens and names
        no AWS profile or account.
        """
        with suppress(HsmctlError):
            connections = [self.connection_to(name) for name in context_names] or [self.connection]
            for connection in connections:
                context = connection.context
                has_only_tokens = context.tokens and not (context.profile or context.account_id)
                if context.access_key_id is None and not has_only_tokens:
                    connection.aws.prompt_for_mfa()

    def account(self) -> Account:
        """Return the context's AWS account; with `reads_once`, it caches answers until something is changed."""
        if self.reads_once:
            self.connection.account.keep_answers()
        return self.connection.account

    def show[T](
        self,
        view: View[T],
        document: T,
        *,
        region: str | None = None,
        warnings: tuple[str, ...] = (),
        code: int = ExitCode.OK,
    ) -> int:
        """Print a command's answer about the chosen context, and return the exit code.

        Args:
            region: The region that the answer is about, if it is not the context's.
            code: The exit code to return, unless the format has its own, as Nagios does.
        """
        context = self.connection.context
        account = self._account or context.account_id
        shown_region = region or context.region
        origin = AnswerOrigin(environment=context.environment, account=account, region=shown_region)
        warnings += self.connection.skip_notices.take()
        return self.out.answer(view, document, origin, self.connection.clock.now(), warnings, code)

    def warn_of_skipped_hosts(self) -> None:
        """Warn on standard error of the skipped client hosts that the answer has not mentioned."""
        if self._is_connected:
            for notice in self.connection.skip_notices.take():
                self.out.say("warning: " + notice)

    def show_local[T](
        self,
        view: View[T],
        document: T,
        environment: ContextKind | None = None,
        code: int = ExitCode.OK,
        warnings: tuple[str, ...] = (),
    ) -> int:
        """Print an answer that needs no context, such as the version, and return the exit code."""
        own_environment = ContextKind.LAB if self.names_lab else ContextKind.AWS
        origin = AnswerOrigin(environment=environment or own_environment, account=None, region=None)
        return self.out.answer(view, document, origin, self.without_context.clock.now(), warnings, code)

    def cluster_id(self, text: str) -> str:
        """Return the id of a cluster given by id or name; only a name needs a request to AWS.

        Raises:
            Conflict: no cluster has this name, or several do.
            Unreachable: AWS did not answer within the time limit.
        """
        from hsmctl.aws.cluster import find_cluster, is_id  # the first frame of the terminal UI needs neither module
        from hsmctl.base.fanout import run_within

        if is_id(text):
            return text
        return find_cluster(text, run_within(self.account().clusters, "AWS", clock=self.connection.clock)).cluster_id

    def trailing_cluster(self, names: Sequence[str]) -> str | None:
        """Return the cluster's id if there are two names and the second is a cluster; otherwise None."""
        if len(names) == 2:
            with suppress(HsmctlError):
                return self.cluster_id(names[1])
        return None

    def _option_text(self, name: str) -> str | None:
        """Return the value of a shared option as text; None if it was not typed."""
        if name in self.typed:
            return str(self.typed[name])
        return None

    def open_connection(self, settings: Settings) -> Connection:
        """Return a new connection for these settings, which prompts through this session.

        In the lab, the admin's password is not asked for where the lab knows it.
        """
        connection = (self.connect or Connection)(settings, self.ask)
        if connection.context.conveniences.own_secrets and connection.logins.known_password is None:
            connection.logins.known_password = partial(_lab_admin_password, connection)
        return connection

    def ask(self, prompt: Prompt) -> Secret:
        """Prompt for a secret, or read a key's passphrase from the file that --passphrase-file names.

        Raises UsageError if there is no terminal, or nothing was typed, or Ctrl-C was pressed.

        Raises Denied if other users can read the passphrase file.
        """
        if prompt.kind is PromptKind.MFA_CODE:
            return ask_mfa_code(prompt)
        if given := self.given_secret(prompt):
            return given
        if prompt.if_declined:
            self.out.say(f"Press Enter to skip {prompt.owner}; {prompt.if_declined}.")
        return ask(prompt, self.no_terminal_error(prompt).hint)

    def given_secret(self, prompt: Prompt) -> Secret | None:
        """Return the answer to a prompt if an option gives it, which --passphrase-file does."""
        file = self._option_text("passphrase_file")
        if file and prompt.kind is PromptKind.PASSPHRASE:
            return read_secret(Source.of_option(file), lambda: ask(prompt))
        return None

    def no_terminal_error(self, prompt: Prompt) -> NoTerminal:
        """Return the error for a prompt that cannot be shown."""
        hint = self._hint_without_terminal(prompt)
        if prompt.kind is PromptKind.PASSWORD and prompt.owner == self.default_admin:
            hint += ", or log in as another admin with --admin NAME"
        return NoTerminal(prompt, hint)

    def _hint_without_terminal(self, prompt: Prompt) -> str:
        """Return how to give this secret without a terminal.

        For a passphrase that is the command's option for a file, and for a password the `config set` that names its
        source. If the prompt's `owner` is no plain user name, no setting fits, and only a terminal helps.
        """
        if prompt.kind is PromptKind.PASSPHRASE and self.passphrase_option:
            return f"{self.passphrase_option} FILE"
        key = self._password_keys().get(prompt.owner)
        if key and prompt.kind is PromptKind.PASSWORD:
            return "say where it is stored: " + self._place_command(prompt, key)
        if prompt.kind is PromptKind.PASSPHRASE or not prompt.owner.replace("_", "").isalnum():
            return AT_TERMINAL
        if key != "password":
            key = f"passwords.{prompt.owner}"
        return f"{AT_TERMINAL}, or say where it is stored: " + self._place_command(prompt, key)

    def _place_command(self, prompt: Prompt, key: str) -> Command:
        """Return the `config set` command that names a password's source, for the context or one cluster."""
        if not prompt.cluster or key.startswith("tokens."):
            return config_set({key: PASSWORD_SOURCE})
        from hsmctl.password.places import PasswordPlaces

        return self.connection.use(PasswordPlaces).missing_place_command(prompt.cluster, prompt.owner)

    def _password_keys(self) -> dict[str, str]:
        """Return the configuration key of each password that must be typed, by the name in its prompt.

        That is `password` for the context's crypto user, and `tokens.NAME.password` for a token's. A password that can
        be read without a prompt (`is_stored`) is left out. If its user is prompted all the same, a change is asking,
        and a change takes its source from `passwords.USER`.
        """
        if not self._is_connected:
            return {}
        connection = self.connection
        keys = {}
        if not is_stored(connection.context.password):  # a stored one is never typed for a read
            keys[connection.context.user] = "password"
        if connection.context.tokens:
            for replica in connection.replicas.tokens():
                if not connection.logins.find(replica).is_stored:
                    keys[connection.logins.find(replica).prompt_name] = f"tokens.{replica.name}.password"
        return keys


def _lab_admin_password(connection: Connection, cluster_id: str, user: str) -> Source | None:
    """Return the lab's file with the admin's password of this cluster; None for other users, or if there is none."""
    from hsmctl.host.rules.user import ADMIN_NAME
    from hsmctl.password.lab_passwords import LabPasswords

    return connection.use(LabPasswords).source(cluster_id, user) if user == ADMIN_NAME else None
