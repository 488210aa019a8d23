"""The commands `config check`, `show`, `path`, `init` and `use-context`, and the group `config` itself.

They work on the configuration file, and send nothing to AWS or an HSM.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, fields
from importlib import import_module
from pathlib import Path

import click

from hsmctl.app.commands.config_contexts import get_contexts
from hsmctl.app.commands.config_set import set_values, unset
from hsmctl.base.command import Command, advice_lines
from hsmctl.base.errors import AlreadyExists, ExitCode, UsageError, file_errors
from hsmctl.base.marks import Mark
from hsmctl.base.private_files import write_private
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context, Flags, Settings, Ui
from hsmctl.base.settings.check import find_problems
from hsmctl.base.settings.entries import ClientEntry, ClusterEntry, TokenEntry
from hsmctl.base.settings.hints import config_unset
from hsmctl.base.settings.lines import key_lines, line_of
from hsmctl.base.settings.loader import LAB, VARIABLES, config_path, config_text, context_from, read, read_ui
from hsmctl.base.settings.values import did_you_mean
from hsmctl.base.text_format import pluralize
from hsmctl.base.waiver import unknown_rule_warnings
from hsmctl.cli.parameters import Completed
from hsmctl.cli.session import Session
from hsmctl.cli.table import details
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Page, View

_NOT_SET = "–"


@dataclass(frozen=True, slots=True, kw_only=True)
class SettingProblemRow:
    """A setting that would make a later command fail, with its line in the file; one row of `config check`."""

    key: str
    line: int | None
    why: str
    fix: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigChecked:
    """The result of `config check` for a file that could be parsed."""

    path: str
    exists: bool
    contexts: tuple[str, ...]
    problems: tuple[SettingProblemRow, ...]


@verb("check", "hsmctl config check")
def check(session: Session) -> int:
    """Check the configuration file, and the files, programs and AWS profiles that it names.

    Exit 1 if a later command would fail. Nothing is sent to AWS or an HSM.
    """
    config_file = config_path(session.environ)
    contexts = read(config_file)
    findings = [
        problem._replace(key=f"context.{name}.{problem.key}")
        for name, context in contexts.items()
        for problem in find_problems(context, session.environ)
    ]
    # A note is a missing file that a later command will create; it is only a warning.
    errors = [(problem.key, problem.why, problem.fix) for problem in findings if not problem.is_note]
    notes = tuple(f"{problem.key}: {problem.why}" for problem in findings if problem.is_note)
    if waivers := [waiver for context in contexts.values() for waiver in context.waivers]:
        from hsmctl.posture.rules.judge import EVERY_RULE  # slow to import

        notes += tuple(unknown_rule_warnings(waivers, EVERY_RULE))
    lines = key_lines(config_text(config_file))
    rows = [
        SettingProblemRow(key=key, line=line_of(key, lines), why=why, fix=fix or None)
        for key, why, fix in (
            *errors,
            *_ui_problems(read_ui(config_file)),
            *_variable_problems(session.environ, contexts),
        )
    ]
    result = ConfigChecked(
        path=str(config_file), exists=config_file.exists(), contexts=tuple(contexts), problems=tuple(rows)
    )
    return session.show_local(CHECK, result, code=ExitCode.NO if rows else ExitCode.OK, warnings=notes)


def _ui_problems(ui: Ui) -> Iterator[tuple[str, str, str]]:
    """Yield the key, the reason and the fix for each invalid setting of the terminal UI.

    The UI is slow to import, so it is imported only if the file has settings for it.
    """
    if ui.theme or ui.keys:
        for key, error in import_module("hsmctl.screens").invalid_settings(ui):
            yield key, str(error), config_unset(key) if key == "ui.theme" else error.hint


def _variable_problems(environ: Mapping[str, str], contexts: Iterable[str]) -> Iterator[tuple[str, str, str]]:
    """Yield the name, the reason and the fix for each wrong HSMCTL_ environment variable."""
    config_file = config_path(environ)
    context = environ.get("HSMCTL_CONTEXT")
    if environ.get("HSMCTL_CONFIG") and not config_file.exists():
        yield "HSMCTL_CONFIG", f"there is no file {config_file}", "hsmctl config init"
    if context and context not in (LAB, *contexts):
        yield (
            "HSMCTL_CONTEXT",
            f"there is no context {context}",
            did_you_mean(context, contexts) or "unset HSMCTL_CONTEXT",
        )
    for name in environ:
        if name.startswith("HSMCTL_") and name not in VARIABLES and (hint := did_you_mean(name, VARIABLES)):
            yield name, "hsmctl does not read this variable", hint


def _check_lines(result: ConfigChecked, _: Page) -> Iterator[str]:
    if result.exists:
        mark = Mark.BAD if result.problems else Mark.PROVED
        summary = pluralize(len(result.problems), "problem") if result.problems else "no errors"
        yield f"{mark.glyph} {result.path} has {summary}"
        yield f"  contexts: {', '.join(result.contexts) or 'none'}"
    elif not result.problems:
        yield f"{Mark.ATTENTION.glyph} {result.path} does not exist: hsmctl config setup"
    for problem in result.problems:
        yield f"{Mark.BAD.glyph} {f'line {problem.line}: ' if problem.line else ''}{problem.key}: {problem.why}"
        if problem.fix:
            yield from advice_lines("  next: ", problem.fix)


CHECK: View[ConfigChecked] = View(
    schema="config.check@1",
    document=ConfigChecked,
    lines=_check_lines,
    names=lambda checked: checked.contexts,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenSettings:
    """One PKCS#11 token of a context. `module` is its library, in which `label`, `serial` or `slot` selects it."""

    name: str
    module: str
    label: str
    serial: str
    slot: int | None
    environment: Mapping[str, str]
    host: str
    """Client host on which the library is; empty for this machine."""
    init_parameters: str = ""
    cluster: str
    """The CloudHSM cluster to which the library connects; empty for any other token."""
    site: str
    user: str
    password: str | None
    """Source of the password, never the password."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientSettings:
    """One client host of a context."""

    name: str
    host: str | None
    user: str | None
    port: int | None
    source: str | None
    """Instance, interface, address or prefix in AWS."""
    cli: str | None
    """Path of cloudhsm-cli on the host; null is the default below /opt/cloudhsm/bin."""
    config_folder: str | None
    """Folder of its configuration; null is /opt/cloudhsm/etc."""
    links: tuple[str, ...] = ()
    sudo: bool = False
    """Whether its files are changed with sudo."""
    exec: str | None = None
    """The program that reaches the host instead of SSH; its arguments are left out, because they may be secret."""
    python: str | None = None
    """The Python that runs the token agent; null if hsmctl searches for one."""
    cli_mode: str = "auto"
    """How cloudhsm-cli is run: auto, interactive or single."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AccountSettings:
    """How hsmctl gets access to another AWS account."""

    account: str
    """The account's ID, or * for all other accounts."""
    profile: str | None
    role: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterSettings:
    """The settings of one cluster that override the context's; null and empty values are inherited.

    Fields that `ContextDetails` has too mean the same as there.
    """

    cluster: str
    """Its ID or Name tag."""
    user: str | None
    password: str | None
    """Source of the password, never the password."""
    passwords: Mapping[str, str | None]
    admin_keys: Mapping[str, str] = field(default_factory=dict)
    crypto_users: tuple[str, ...] | None
    count_only_users: tuple[str, ...]
    retired_users: tuple[str, ...] = ()
    """The users who are meant to stay locked."""
    customer_ca: str | None
    clients: tuple[str, ...] | None
    count_only: bool | None
    """Whether comparing AWS's key counts is enough as the sync check, if the cluster has no client host."""
    min_hsms: int | None
    min_azs: int | None


@dataclass(frozen=True, slots=True, kw_only=True)
class WaiverSettings:
    """One finding of the posture check, a security audit, that is accepted until a date."""

    rule: str
    about: str
    """A pattern for what the waiver covers, such as a cluster, a key's label or a user."""
    reason: str
    until: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ContextDetails:
    """The result of `config show`: the current context, after options and environment variables are applied."""

    name: str | None
    kind: str
    """aws, or lab for the context of hsmctl's local emulator."""
    emulator: bool = False
    """Whether it is an ordinary context whose endpoint is a lab."""
    profile: str | None
    region: str | None
    endpoint_url: str | None
    account_id: str | None
    accounts: tuple[AccountSettings, ...] = ()
    """How the networks of other accounts are read."""
    clusters: tuple[str, ...]
    user: str | None
    password: str | None
    """Source of the password, never the password."""
    passwords: Mapping[str, str | None]
    """Sources of other users' passwords."""
    admin_keys: Mapping[str, str] = field(default_factory=dict)
    """The path or pkcs11: URI of each admin's key for MFA and approvals."""
    crypto_users: tuple[str, ...]
    """The crypto users besides `user` whose keys a sync check must list."""
    count_only_users: tuple[str, ...]
    """The crypto users whose keys need not be listed, and are compared by count."""
    customer_ca: str | None
    hardware_roots: tuple[str, ...]
    """The files of the AWS and manufacturer root certificates, which verify HSMs."""
    subnets: Mapping[str, str]
    tokens: tuple[TokenSettings, ...]
    clients: tuple[ClientSettings, ...]
    cluster: tuple[ClusterSettings, ...] = ()
    """The settings of single clusters."""
    ssh_config: str | None
    deep_allow: tuple[str, ...]
    """Label patterns of the keys that `sync check --deep` may use in test operations."""
    state: str | None
    """The S3 location of the state that a team shares; null if the state is local."""
    canary: bool
    """Whether `sync canary` may create and delete test keys."""
    managed_by: str | None
    """The tool that manages the clusters, such as terraform; plans then warn of drift."""
    waivers: tuple[WaiverSettings, ...]
    update_clients: bool = False
    protect: bool
    """Whether changes are refused unless --break-glass gives a reason."""
    read_only: bool
    price_per_hour: str | None
    """USD per HSM, a decimal number as text."""
    ui: Ui
    config: str
    """The path of the configuration file."""
    state_folder: str
    lab_home: str


@verb("show", "hsmctl config show", "hsmctl -c prod config show -o json")
def show(session: Session) -> int:
    """Show every setting of the current context. For passwords it shows only where they are stored."""
    return session.show(SHOW, _context_details(session.connection.settings, config_path(session.environ)))


def _context_details(settings: Settings, config: Path) -> ContextDetails:
    context = settings.context
    return ContextDetails(
        name=context.name or None,
        kind=context.kind,
        emulator=context.emulator,
        profile=context.profile,
        region=context.region,
        endpoint_url=context.endpoint_url,
        account_id=context.account_id,
        accounts=tuple(
            AccountSettings(account=account, profile=entry.profile or None, role=entry.role or None)
            for account, entry in context.accounts.items()
        ),
        clusters=context.clusters,
        user=context.user or None,
        password=_source_text(context.password),
        passwords={user: _source_text(source) for user, source in context.passwords.items()},
        admin_keys=context.admin_keys,
        crypto_users=context.crypto_users,
        count_only_users=context.count_only_users,
        customer_ca=str(context.customer_ca) if context.customer_ca else None,
        hardware_roots=tuple(map(str, context.hardware_roots)),
        subnets=context.subnets,
        tokens=tuple(map(_token_settings, context.tokens)),
        clients=tuple(map(_client_settings, context.clients)),
        cluster=tuple(_cluster_settings(key, entry) for key, entry in context.cluster.items()),
        ssh_config=str(context.ssh_config) if context.ssh_config else None,
        deep_allow=context.deep_allow,
        state=str(context.state) if context.state else None,
        canary=context.canary,
        managed_by=context.managed_by or None,
        waivers=tuple(
            WaiverSettings(rule=waiver.rule, about=waiver.about, reason=waiver.reason, until=waiver.until.isoformat())
            for waiver in context.waivers
        ),
        update_clients=bool(context.update_clients),
        protect=context.protect,
        read_only=context.read_only,
        price_per_hour=None if context.price_per_hour is None else str(context.price_per_hour),
        ui=read_ui(config),
        config=str(config),
        state_folder=str(settings.state_folder),
        lab_home=str(settings.lab_home),
    )


def _token_settings(entry: TokenEntry) -> TokenSettings:
    values = {entry_field.name: getattr(entry, entry_field.name) for entry_field in fields(entry)}
    return TokenSettings(**{**values, "password": _source_text(entry.password)})


def _client_settings(entry: ClientEntry) -> ClientSettings:
    return ClientSettings(
        name=entry.name,
        host=entry.host or None,
        user=entry.user or None,
        port=entry.port,
        source=entry.source or None,
        cli=entry.cli or None,
        config_folder=entry.config_folder or None,
        links=entry.links,
        sudo=entry.sudo,
        python=entry.python or None,
        cli_mode=entry.cli_mode.value,
        exec=entry.exec[0] if entry.exec else None,
    )


def _cluster_settings(key: str, entry: ClusterEntry) -> ClusterSettings:
    return ClusterSettings(
        cluster=key,
        user=entry.user or None,
        password=_source_text(entry.password),
        passwords={user: _source_text(source) for user, source in entry.passwords.items()},
        admin_keys=entry.admin_keys,
        crypto_users=entry.crypto_users,
        count_only_users=entry.count_only_users,
        retired_users=entry.retired_users,
        customer_ca=str(entry.customer_ca) if entry.customer_ca else None,
        clients=entry.clients,
        count_only=entry.count_only,
        min_hsms=entry.min_hsms,
        min_azs=entry.min_azs,
    )


def _source_text(source: Source | None) -> str | None:
    """Return the source of a secret as text. A command's arguments are left out, because they may be secret."""
    if source is None:
        return None
    location = source.where[:1] if source.kind is SourceKind.COMMAND else source.where
    return " ".join([source.kind, *location])


def _show_lines(context: ContextDetails, _: Page) -> list[str]:
    """List every setting under its name in the file.

    For tokens, clients and waivers, only the settings that have a value are listed.
    """
    return details([pair for name, value in _field_values(context) for pair in _setting_rows(name, value)])


def _setting_rows(name: str, value: object) -> Iterator[tuple[str, str]]:
    """Yield the dotted key and the text of a setting, or of each setting that is nested in it.

    The UI's settings become `ui.theme`, a cluster's section `cluster.orders.user`, and a list of tokens, clients,
    accounts or waivers `tokens[0].name`.
    """
    if isinstance(value, Ui):
        yield from ((f"{name}.{key}", _value_text(setting) or _NOT_SET) for key, setting in _field_values(value))
    elif isinstance(value, tuple) and value and isinstance(value[0], ClusterSettings):
        for table in value:
            for key, setting in _field_values(table):
                if key != "cluster" and setting not in (None, {}):
                    yield f"{name}.{table.cluster}.{key}", _value_text(setting) or "none"
    elif isinstance(value, tuple) and value and not isinstance(value[0], str):
        for index, entry in enumerate(value):
            yield from (
                (f"{name}[{index}].{key}", _value_text(setting))
                for key, setting in _field_values(entry)
                if setting is not False
            )
    else:
        yield name, _value_text(value) or _NOT_SET


def _field_values(
    settings: ContextDetails | TokenSettings | ClientSettings | ClusterSettings | AccountSettings | WaiverSettings | Ui,
) -> list[tuple[str, object]]:
    return [(field.name, getattr(settings, field.name)) for field in fields(settings)]


def _value_text(value: object) -> str:
    match value:
        case None:
            return ""
        case bool():
            return str(value).lower()
        case Mapping():
            return " ".join(f"{name}={item}" for name, item in value.items())
        case tuple():
            return " ".join(map(_value_text, value))
    return str(value)


SHOW: View[ContextDetails] = View(
    schema="config.show@1",
    document=ContextDetails,
    lines=_show_lines,
    names=lambda context: [context.name or ""],
)


EXAMPLE = """\
# The contexts of hsmctl. Unknown keys are errors; check this file with `hsmctl config check`.
# default_context = "prod"

# [ui]
# theme = "hsmctl-contrast"             # list the themes with :theme in hsmctl ui
# keys = { refresh = "f5" }             # command name to key; press ? to list them

# [context.prod]
# profile = "prod"                      # AWS profile, as in the AWS CLI
# region = "eu-central-1"
# account_id = "111122223333"           # checks and changes are refused in any other account
# accounts."*" = { role = "hsmctl-network" }    # follow network paths into other accounts
# clusters = ["cluster-a2b3c4d5e6f"]
# user = "ops_check"                    # crypto user that reads the keys
# password = { keyring = ["hsmctl", "ops_check"] }
#            # or { prompt = true }, { file = "…" }, { fd = 3 }, { command = ["pass", "hsm/ops_check"] }
# passwords.admin = { secretsmanager = "hsm/admin" }    # or { ssm = "…" }; for changes without a terminal
# admin_keys.admin = "admin.pem"        # key for the login of an admin with MFA
# crypto_users = ["app_pay"]            # sync check must list their keys too; see passwords
# count_only_users = ["vendor"]         # sync check --require-keys passes without their passwords
# customer_ca = "customerCA.crt"
# deep_allow = ["app-*"]                # labels of the keys that sync check --deep may use
# canary = true                         # sync canary may create keys, as a user without other keys
# update_clients = true                 # adding and deleting HSMs updates the client hosts
# protect = true                        # changes need --break-glass REASON
# managed_by = "terraform"              # plans warn of drift
# price_per_hour = 1.60                 # USD per HSM
#
# [[context.prod.tokens]]               # a PKCS#11 token to compare
# name = "onprem-1"
# module = "/usr/lib/softhsm/libsofthsm2.so"
# label = "prod"
# password = { file = "onprem-1.pin" }  # mode 600; contains only the PIN
# environment = { SOFTHSM2_CONF = "/etc/softhsm2-prod.conf" }
#            # instead of label: serial = "…" or slot = 0. site = "Frankfurt" is shown in tables.
#            # user = "ops_check" and cluster = "cluster-…" for the PKCS#11 library of CloudHSM only.
#            # host = "app1" for a library on that client host; hsmctl runs its agent there during a check
#
# [[context.prod.clients]]              # a host that uses the HSMs, for net and client commands
# name = "app1"
# host = "app1.internal"                # SSH host; user and port as in ~/.ssh/config
#            # or exec = ["kubectl", "exec", "-i", "POD", "--"] instead; see hsmctl help client-hosts
# source = "i-0a1b2c3d4e5f60718"        # instance, interface, address or prefix in AWS
# cli = "/opt/cloudhsm/bin/cloudhsm-cli"
# config_folder = "/opt/cloudhsm/etc"
# sudo = true                           # change the client's files with sudo -n: the login is not root
#
# [context.prod.cluster.orders]         # one cluster's own settings, by its Name tag or ID
# passwords.admin = { secretsmanager = "hsm/orders/admin" }    # also user, password and crypto_users
# customer_ca = "ordersCA.crt"
# min_hsms = 1                          # its intended size, with min_azs; 0 if it may be parked
# retired_users = ["legacy"]            # users who are meant to stay locked
# clients = ["app1"]
#            # or for all clusters at once: passwords.admin = { secretsmanager = "hsm/{cluster}/admin" }
"""
"""The content of the file that `config init` creates."""


@verb("path", "hsmctl config path", rare=True)
def path(session: Session) -> int:
    """Print the path of the configuration file."""
    return session.show_local(PATH, str(config_path(session.environ)))


@verb("init", "hsmctl config init --profile prod --region eu-central-1", "hsmctl config init")
def init(session: Session) -> int:
    """Create a configuration file with examples as comments; an existing file is never changed.

    With --profile or --region it gets a read-only default context for them, named by --context or after the profile.
    """
    from hsmctl.base.settings.editor import edit_config

    config_file = config_path(session.environ)
    exists_error = AlreadyExists(
        f"{config_file} exists", "an existing configuration is never overwritten", "hsmctl config check"
    )
    if config_file.exists() or config_file.is_symlink():
        raise exists_error
    flags = session.flags
    if flags.profile or flags.region:
        context = _first_context(flags, config_file)
        mistakes = [problem for problem in find_problems(context, session.environ) if not problem.is_note]
        for mistake in mistakes:
            if flags.region and mistake.key == "region":  # a missing profile can still be created
                raise UsageError("--region", mistake.why, "write the region like eu-central-1")
        # The examples before `account_id` are cut off, since the new context has its own header, profile and region.
        examples = EXAMPLE[EXAMPLE.index("# account_id") :].replace("[context.prod", f"[context.{context.name}")
        with edit_config(config_file, session.environ) as file:
            if file.text:
                raise exists_error
            file.add_first_context(context.name, flags)
            file.add_comments(examples)
        session.out.say(f"created the read-only context {context.name}, which is the default")
        for mistake in mistakes:
            session.out.say(f"warning: {mistake.key}: {mistake.why}")
        session.out.say("next: " + Command("config check" if mistakes else "status", cluster=None))
    else:
        with file_errors(config_file, "written"):
            write_private(config_file, EXAMPLE.encode())
        session.out.say("created; uncomment the lines that you need, then run hsmctl config check")
    session.out.changed = True
    return session.show_local(INIT, str(config_file))


def _first_context(flags: Flags, config_file: Path) -> Context:
    """Return a read-only context for --profile and --region; raise UsageError if it is invalid."""
    from hsmctl.base.settings.editor import context_name_for

    settings = {"profile": flags.profile, "region": flags.region, "read_only": True}
    return context_from(
        flags.context or context_name_for(flags.profile),
        {key: value for key, value in settings.items() if value},
        config_file,
    )


@verb("use-context", "hsmctl config use-context prod")
@click.argument("name", metavar="CONTEXT", type=Completed("default context"))
def use_context(session: Session, name: str) -> int:
    """Set the default context in the configuration file."""
    from hsmctl.base.settings.editor import edit_config

    with edit_config(config_path(session.environ), session.environ) as file:
        file.set_default(name)
    shell_context = session.environ.get("HSMCTL_CONTEXT", name)
    if shell_context != name:
        session.out.say(f"warning: this shell still uses {shell_context}, because HSMCTL_CONTEXT is set")
    session.out.changed = file.was_written
    return session.show_local(USE_CONTEXT, name)


noun = Noun(
    "config",
    "Set up, change, show and check the configuration.",
    set_values,
    unset,
    path,
    show,
    check,
    init,
    get_contexts,
    use_context,
    later={"setup": "hsmctl.app.commands.config_setup"},
)


def _path_view(schema: str) -> View[str]:
    return View(
        schema=schema, document=str, lines=lambda file_path, _: [file_path], names=lambda file_path: [file_path]
    )


PATH = _path_view("config.path@1")
INIT = _path_view("config.init@1")
USE_CONTEXT: View[str] = View(
    schema="config.use-context@1",
    document=str,
    lines=lambda name, _: [f"the default context is {name}"],
    names=lambda name: [name],
)
