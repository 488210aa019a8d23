"""Declares the UI commands that are shared: those that open screens, and those that every screen has.

It also has the commands of single screens to which the setting `ui.keys` may give keys, so that the setting can be
checked without importing every screen. A *noun* is a command that opens the screen of the same name.
"""

import re

from hsmctl.screens.state.commands.command import (
    ArgumentKind,
    UiCommand,
    accepts_hsm_changes,
    form_command,
    has_client_host,
    has_readable_keys,
    in_lab,
    shows_cluster,
    uses_aws,
)


def _screen(name: str, label: str, key: str, shows: str, *aliases: str) -> UiCommand:
    """Declare the command that opens a screen; `shows` is its help text. Its label names it too."""
    if label.lower() != name:
        aliases = (label.lower(), *aliases)
    return UiCommand(name=name, label=label, key=key, help=shows, aliases=aliases, noun=True)


def _cluster_screen(name: str, label: str, key: str, shows: str, *aliases: str) -> UiCommand:
    return _screen(name, label, key, shows, *aliases)._replace(takes=ArgumentKind.CLUSTER, available=uses_aws)


def _cluster_or_token_screen(name: str, label: str, key: str, shows: str) -> UiCommand:
    return _screen(name, label, key, shows)._replace(takes=ArgumentKind.CLUSTER_OR_TOKEN)


FLEET = _screen("fleet", "Clusters", "0", "show all clusters, the worst first")
OVERVIEW = _cluster_screen("overview", "Overview", "1,v", "show whether all is well with a cluster")
CLUSTER = _cluster_screen("cluster", "HSMs", "2", "list a cluster's HSMs")
KEY = _cluster_or_token_screen("key", "Keys", "3,K", "browse the keys of a cluster or token")
SYNC = _cluster_or_token_screen("sync", "Sync", "4,s", "show whether every HSM has every key and user")
NET = _cluster_screen("net", "Network", "5,n", "show which client can reach which HSM")
USER = _cluster_screen("user", "Users", "6,u", "list a cluster's users and quorum settings")
BACKUPS = _cluster_screen("backups", "Backups", "7", "list a cluster's backups", "backup")
TIMELINE = _cluster_screen("timeline", "Events", "8,t", "show what happened to a cluster and who did it")
MORE = UiCommand(name="more", help="list the other screens", key="9")
TABS = (OVERVIEW, CLUSTER, KEY, SYNC, NET, USER, BACKUPS, TIMELINE, MORE)
TOKENS = _screen("token", "Tokens", "number_sign", "list the PKCS#11 tokens, and open their keys")
TOKEN_TABS = (TOKENS, KEY, SYNC, MORE)
"""The tabs of a token that belongs to no cluster."""

ATTENTION = _screen("attention", "Problems", "exclamation_mark", "list all problems and their fixes")
CLIENTS = _screen("clients", "Clients", "at", "check, add and configure the client hosts")._replace(available=uses_aws)
HSM = _screen("hsm", "HSM", "H", "show one HSM: plots, audit log and network")._replace(
    takes=ArgumentKind.HSM, available=uses_aws
)
INITIALIZATION = _cluster_screen(
    "ceremony", "Initialization", "I", "create a cluster, or finish the selected one", "init"
)
OPERATION = _screen("operation", "Operations", "x", "show changes and their progress")
POSTURE = _cluster_screen("posture", "Posture", "A", "check a cluster and its AWS account as an auditor does")
KMS = _screen("kms", "KMS", "M", "show KMS key stores, their keys, and imported keys")._replace(available=uses_aws)
RECOVERY = _cluster_screen(
    "recovery", "Recovery", "R", "show restore tests, capacity, and what an AZ outage would mean"
)
INTEGRATION = _screen("integration", "Integrations", "W", "check the servers and programs that use keys")
TEAM = _screen("team", "Team", "", "show the shared state and who holds which lock")
METRICS = _screen("metrics", "Metrics", "", "show the alerts for Prometheus and save its files")._replace(
    available=uses_aws
)
LOG = _screen("log", "Journal", "l", "show the journal of changes")
LAB = _screen("lab", "Lab", "L", "show the lab; inject faults, play scenarios")._replace(available=in_lab)
OTHER_SCREENS = (
    FLEET,
    ATTENTION,
    CLIENTS,
    TOKENS,
    HSM,
    INITIALIZATION,
    OPERATION,
    POSTURE,
    KMS,
    RECOVERY,
    INTEGRATION,
    TEAM,
    METRICS,
    LOG,
    LAB,
)
NOUNS = (*TABS[:-1], *OTHER_SCREENS)
"""Commands that open a screen."""


def screen_name(noun: str) -> str:
    """Return the name under which the screen with this noun is offered."""
    return next(command.offered_name for command in NOUNS if command.name == noun)


OPEN = UiCommand(name="open", help="open the selected item", key="enter")
BACK = UiCommand(
    name="back", help="close the result of a change, remove the filter, return from a jump, or go up", key="escape"
)
LAST = UiCommand(name="last", label="previous screen", help="return to the last screen", key="minus", of_app=True)
ACTIONS = UiCommand(name="actions", help="list all that can be done with the selected item", key="full_stop,a")
DETAIL_DOWN = UiCommand(
    name="detail_down", label="scroll details down", help="scroll the details down", key="right_square_bracket"
)
DETAIL_UP = UiCommand(
    name="detail_up", label="scroll details up", help="scroll the details up", key="left_square_bracket"
)
ZOOM = UiCommand(name="zoom", label="full size", help="show a panel at full size; again for the next panel", key="z")
SHELL = UiCommand(
    name="shell", help="open a shell on a client host", key="S", takes=ArgumentKind.CLIENT, available=has_client_host
)
FILTER = UiCommand(name="filter", help="show only matching rows", key="slash")
LINE = UiCommand(name="line", help="type a command or the name of a screen", key="colon", label="command")
HELP = UiCommand(name="help", help="explain keys, commands and symbols", key="question_mark")
REFRESH = UiCommand(name="refresh", help="refresh now", key="r")
DESCRIBE = UiCommand(name="describe", label="details", help="show all details of the selected item", key="d")
FIX = UiCommand(name="fix", help="open the next step of the selected problem, or of the worst", key="f")
COPY = UiCommand(name="copy", help="copy the id of the selected item", key="y")
COPY_FIX = UiCommand(name="copy_fix", label="copy command", help="copy the shell command of the next step", key="Y")
ALL_KEYS = UiCommand(name="all", label="all keys", help="show all keys, or only those that differ", key="a")
CHECK = UiCommand(
    name="check",
    help="check everything now, also that every HSM has every key",
    key="c",
    takes=ArgumentKind.CHECK,
    available=has_readable_keys,
)
HOLD = UiCommand(
    name="hold",
    help="put the cluster on hold: nothing can be deleted from it",
    takes=ArgumentKind.REASON,
    available=shows_cluster,
)
RELEASE = UiCommand(
    name="release", help="end the hold on the cluster", takes=ArgumentKind.REASON, changes=True, available=shows_cluster
)
EVIDENCE = UiCommand(
    name="evidence",
    label="support file",
    help="save the differences to a file for AWS Support",
    key="e",
    takes=ArgumentKind.BUNDLE,
    available=shows_cluster,
)
SORT = UiCommand(name="sort", help="sort by the next column, or by the named one", key="o", takes=ArgumentKind.COLUMN)
TURN = UiCommand(name="turn", label="reverse order", help="reverse the sort order", key="O")
HIDE = UiCommand(name="hide", label="hide column", help="hide a column, or show it again", takes=ArgumentKind.COLUMN)
SAVE = UiCommand(name="save", help="save this screen as csv, json or svg", key="ctrl+s", takes=ArgumentKind.FILE)
STOP = UiCommand(name="stop", label="stop waiting", help="stop waiting for answers", of_app=True)
HALT = UiCommand(
    name="halt", label="stop change", help="stop the running change; asks first", key="ctrl+x", of_app=True
)
PAUSE = UiCommand(name="pause", help="pause or continue automatic refresh", key="p", of_app=True)
EVERY = UiCommand(
    name="every",
    label="refresh interval",
    help="set the refresh interval in seconds, or off",
    takes=ArgumentKind.SECONDS,
    of_app=True,
)
ARM = UiCommand(
    name="arm", label="allow changes", help="allow changes for 10 minutes", takes=ArgumentKind.REASON, of_app=True
)
DISARM = UiCommand(name="disarm", label="forbid changes", help="forbid changes again", of_app=True)
CONTEXT = UiCommand(
    name="context",
    help="switch to another context, or show several: a,b",
    takes=ArgumentKind.CONTEXT,
    of_app=True,
    aliases=("ctx",),
)
REGION = UiCommand(
    name="region",
    help="switch to another region, or show several: a,b or all",
    takes=ArgumentKind.REGION,
    of_app=True,
)
THEME = UiCommand(name="theme", help="change the colour theme", takes=ArgumentKind.THEME, of_app=True)
QUIT = UiCommand(name="quit", help="quit hsmctl", key="q", of_app=True)
VIEW_COMMANDS = (SORT, TURN, HIDE, SAVE, PAUSE, EVERY)
SESSION = (ARM, DISARM, CONTEXT, REGION, THEME, STOP, HALT, QUIT)
BASIC = (
    OPEN,
    FIX,
    BACK,
    LAST,
    MORE,
    ACTIONS,
    FILTER,
    LINE,
    HELP,
    REFRESH,
    DESCRIBE,
    COPY,
    COPY_FIX,
    DETAIL_DOWN,
    DETAIL_UP,
    ZOOM,
    SHELL,
)
SECTIONS = (("Every screen", BASIC), ("Tables and refresh", VIEW_COMMANDS), ("Session", SESSION))
"""Groups in the help for the commands that every screen has."""
COMMON = (*BASIC, *VIEW_COMMANDS, *SESSION, *NOUNS)
"""Commands that every screen has."""


def _hsm_change(verb: str, says: str, takes: ArgumentKind) -> UiCommand:
    """Declare the command that opens the form of `hsmctl hsm VERB`; `says` is its help text."""
    return form_command(verb, says, "hsm", verb)._replace(takes=takes, available=accepts_hsm_changes, at_once=True)


def _count_or_zone(word: str) -> str:
    """Return the form field that a bare argument of `:add` fills; empty if it is no number or AZ."""
    if word.isdecimal():
        return "count"
    if re.fullmatch(r"[a-z-]+-\d[a-z]", word):
        return "zones"
    return ""


ADD = _hsm_change("add", "add an HSM, a number of them, or one in each named zone", ArgumentKind.ZONE)._replace(
    shorthand=_count_or_zone, key="plus", label="add HSM", at_once=False
)
REMOVE = _hsm_change("remove", "delete the selected HSM, or the named ones", ArgumentKind.HSM)._replace(
    key="ctrl+d", label="delete"
)
REPLACE = _hsm_change("replace", "replace the selected or named HSM with a new one", ArgumentKind.HSM)._replace(key="X")
RESUME = UiCommand(name="resume", help="resume a stopped or failed change", takes=ArgumentKind.OPERATION, changes=True)
ABANDON = UiCommand(
    name="abandon",
    help="close a stopped or failed change without finishing it",
    key="ctrl+d",
    takes=ArgumentKind.REASON,
    changes=True,
)
NEXT_HSM = UiCommand(name="next_hsm", help="show the path to the next HSM", key="h", label="next HSM")
PROBE = UiCommand(name="probe", label="test", help="test from all client hosts whether the HSMs answer", key="c")
CLIENT = UiCommand(name="client", label="show client", help="add a client to the table", takes=ArgumentKind.CLIENT)
SINCE = UiCommand(name="since", help="show events since then: 24h, 7d, or a time", takes=ArgumentKind.TIME)
UNTIL = UiCommand(name="until", help="show events until this time; by default until now, live", takes=ArgumentKind.TIME)
SESSIONS = UiCommand(name="sessions", help="show or hide logins and logouts", key="e")
ALARMS = UiCommand(name="alarms", help="show only alarms, or all events", key="w")
CREATE = form_command(
    "create", "create a cluster without HSMs, or from a backup", "cluster", "create", label="create without HSMs"
)
NEW = UiCommand(name="new", label="new cluster", help="create a cluster step by step", key="plus", of_app=True)
INJECT = UiCommand(name="inject", help="inject a fault at the selected HSM", key="i", takes=ArgumentKind.FAULT)
CLEAR = UiCommand(name="clear", help="clear a fault, or all", key="C", takes=ArgumentKind.ACTIVE_FAULT)
PLAY = UiCommand(name="play", help="play a scenario", key="P", takes=ArgumentKind.SCENARIO)
ALL = (
    *COMMON,
    NEXT_HSM,
    PROBE,
    CLIENT,
    INJECT,
    CLEAR,
    PLAY,
    CHECK,
    ALL_KEYS,
    HOLD,
    RELEASE,
    EVIDENCE,
    ADD,
    REMOVE,
    REPLACE,
    RESUME,
    ABANDON,
)
"""Commands that the configuration may name without loading all screens."""
REPAIRS = (CHECK, HOLD, RELEASE, ADD, REMOVE, REPLACE)
"""The commands with which the screens of a whole cluster check and repair it."""
