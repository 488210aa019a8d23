"""The commands of every screen, and those of single screens that the configuration can give keys."""

from __future__ import annotations

import re

from hsmctl.screens.state.command import (
    ArgumentKind,
    UiCommand,
    about_cluster,
    accepts_hsm_changes,
    form_command,
    has_client_host,
    has_readable_keys,
    in_lab,
)

FLEET = UiCommand(name="fleet", help="show all clusters, the worst first", noun=True)
CLUSTER = UiCommand(
    name="cluster", help="show a cluster's HSMs, backups and facts", noun=True, takes=ArgumentKind.CLUSTER
)
SYNC = UiCommand(
    name="sync", help="show which replica holds which key", key="s", noun=True,
    takes=ArgumentKind.CLUSTER,
)  # fmt: skip
KEY = UiCommand(
    name="key", help="browse a cluster's keys", key="K", label="keys", noun=True, takes=ArgumentKind.CLUSTER,
)  # fmt: skip
OPERATION = UiCommand(name="operation", help="show changes and their progress", key="x", noun=True)
NET = UiCommand(
    name="net", help="show which client can reach which HSM", key="n", noun=True, takes=ArgumentKind.CLUSTER
)
USER = UiCommand(
    name="user", help="show a cluster's users and quorum", key="u", label="users", noun=True, takes=ArgumentKind.CLUSTER
)
CEREMONY = UiCommand(
    name="ceremony",
    help="initialize a cluster: CSR, hardware check, signature, activation",
    key="I",
    noun=True,
    takes=ArgumentKind.CLUSTER,
)
TIMELINE = UiCommand(
    name="timeline",
    help="show what happened to a cluster and who did it",
    key="t",
    noun=True,
    takes=ArgumentKind.CLUSTER,
)
POSTURE = UiCommand(
    name="posture",
    help="check a cluster and its AWS account as an auditor does",
    key="A",
    noun=True,
    takes=ArgumentKind.CLUSTER,
)
RECOVERY = UiCommand(
    name="recovery",
    help="show drills, capacity, and what the loss of a zone would mean",
    key="R",
    noun=True,
    takes=ArgumentKind.CLUSTER,
)
INTEGRATION = UiCommand(name="integration", help="check the servers and programs that use keys", key="W", noun=True)
TEAM = UiCommand(name="team", help="show the shared state and who holds which lock", noun=True)
METRICS = UiCommand(name="metrics", help="show the alerts for Prometheus and save its files", noun=True)
LAB = UiCommand(name="lab", help="show the lab; inject faults, play scenarios", key="L", noun=True, available=in_lab)
LOG = UiCommand(name="log", help="show the journal", key="l", noun=True)
ATTENTION = UiCommand(
    name="attention", help="list all findings, each with its next step", key="exclamation_mark", noun=True
)
OVERVIEW = UiCommand(name="overview", help="show zones, keys, backups, certificates and capacity", key="v", noun=True)
HSM = UiCommand(
    name="hsm",
    help="show one HSM: plots, audit log and network",
    key="H",
    label="HSM",
    noun=True,
    takes=ArgumentKind.HSM,
)
KMS = UiCommand(name="kms", help="show KMS key stores, their keys, and imported keys", key="M", noun=True)
NOUNS = (
    FLEET,
    ATTENTION,
    OVERVIEW,
    CLUSTER,
    HSM,
    SYNC,
    KEY,
    NET,
    USER,
    CEREMONY,
    TIMELINE,
    POSTURE,
    KMS,
    RECOVERY,
    INTEGRATION,
    OPERATION,
    TEAM,
    METRICS,
    LAB,
    LOG,
)
"""Commands that open a screen."""

OPEN = UiCommand(name="open", help="open the selected item", key="enter")
BACK = UiCommand(name="back", help="remove the filter, or go up the path", key="escape")
LAST = UiCommand(name="last", help="return to the last screen", key="minus", of_app=True)
ACTIONS = UiCommand(name="actions", help="list all that can be done with the selected item", key="a,full_stop")
DETAIL_DOWN = UiCommand(name="detail_down", help="scroll the details down", key="right_square_bracket")
DETAIL_UP = UiCommand(name="detail_up", help="scroll the details up", key="left_square_bracket")
SHELL = UiCommand(
    name="shell", help="open a shell on a client host", key="S", takes=ArgumentKind.CLIENT, available=has_client_host
)
FILTER = UiCommand(name="filter", help="show only matching rows", key="slash")
LINE = UiCommand(name="line", help="type a command or the name of a screen", key="colon", label="go")
HELP = UiCommand(name="help", help="explain keys, commands and symbols", key="question_mark")
REFRESH = UiCommand(name="refresh", help="refresh now", key="r")
DESCRIBE = UiCommand(name="describe", help="show all details of the selected item", key="d")
COPY = UiCommand(name="copy", help="copy the id of the selected item", key="y")
ALL_KEYS = UiCommand(name="all", help="show all keys, or only those that differ", key="a")
CHECK = UiCommand(name="check", help="compare the keys on all replicas now", key="c", available=has_readable_keys)
HOLD = UiCommand(
    name="hold",
    help="put the cluster on hold: nothing can be deleted from it",
    takes=ArgumentKind.REASON,
    available=about_cluster,
)
RELEASE = UiCommand(
    name="release", help="end the hold on the cluster", takes=ArgumentKind.REASON, changes=True, available=about_cluster
)
EVIDENCE = UiCommand(
    name="evidence", help="save the differences to a file for AWS Support", key="e", takes=ArgumentKind.BUNDLE,
    available=about_cluster,
)  # fmt: skip
SORT = UiCommand(name="sort", help="sort by the next column, or by the named one", key="o", takes=ArgumentKind.COLUMN)
TURN = UiCommand(name="turn", help="reverse the sort order", key="O")
HIDE = UiCommand(name="hide", help="hide a column, or show it again", takes=ArgumentKind.COLUMN)
SAVE = UiCommand(name="save", help="save this screen as csv, json or svg", key="ctrl+s", takes=ArgumentKind.FILE)
STOP = UiCommand(name="stop", help="stop waiting for answers", of_app=True)
PAUSE = UiCommand(name="pause", help="pause or continue automatic refresh", key="p", of_app=True)
EVERY = UiCommand(
    name="every", help="set the refresh interval in seconds, or off", takes=ArgumentKind.SECONDS, of_app=True
)
ARM = UiCommand(name="arm", help="allow changes for 10 minutes", takes=ArgumentKind.REASON, of_app=True)
DISARM = UiCommand(name="disarm", help="forbid changes again", of_app=True)
CONTEXT = UiCommand(
    name="context", help="switch to another context, or show several: a,b", takes=ArgumentKind.CONTEXT, of_app=True
)
REGION = UiCommand(
    name="region",
    help="switch to another region, or show several: a,b or all",
    takes=ArgumentKind.REGION,
    of_app=True,
)
THEME = UiCommand(name="theme", help="change the colour theme", takes=ArgumentKind.THEME, of_app=True)
QUIT = UiCommand(name="quit", help="quit hsmctl", key="q", of_app=True)
LOOKING = (SORT, TURN, HIDE, SAVE, PAUSE, EVERY)
SESSION = (ARM, DISARM, CONTEXT, REGION, THEME, STOP, QUIT)
BASIC = (OPEN, BACK, LAST, ACTIONS, FILTER, LINE, HELP, REFRESH, DESCRIBE, COPY, DETAIL_DOWN, DETAIL_UP, SHELL)
SECTIONS = (("EVERY SCREEN", BASIC), ("TABLES AND REFRESH", LOOKING), ("SESSION", SESSION))
"""Groups in the help for the commands that every screen has."""
COMMON = (*BASIC, *LOOKING, *SESSION, *NOUNS)
"""Commands that every screen has."""


def _hsm_change(verb: str, says: str, takes: ArgumentKind) -> UiCommand:
    return form_command(verb, says, "hsm", verb)._replace(takes=takes, available=accepts_hsm_changes, at_once=True)


def _count_or_zone(word: str) -> str:
    return "count" if word.isdecimal() else "zones" if re.fullmatch(r"[a-z-]+-\d[a-z]", word) else ""


ADD = _hsm_change("add", "add an HSM, a number of them, or one in each named zone", ArgumentKind.ZONE)._replace(
    shorthand=_count_or_zone
)
REMOVE = _hsm_change("remove", "delete the selected HSM, or the named ones", ArgumentKind.HSM)
REPLACE = _hsm_change("replace", "replace the selected or named HSM with a new one", ArgumentKind.HSM)
RESUME = UiCommand(name="resume", help="resume the interrupted operation", takes=ArgumentKind.OPERATION, changes=True)
ABANDON = UiCommand(
    name="abandon", help="close an interrupted operation without finishing it", takes=ArgumentKind.REASON, changes=True
)
NEXT_HSM = UiCommand(name="next_hsm", help="show the path to the next HSM", key="h", label="next HSM")
PROBE = UiCommand(name="probe", help="test from all client hosts whether the HSMs answer", key="c")
CLIENT = UiCommand(name="client", help="add a client to the table", takes=ArgumentKind.CLIENT)
FIX = UiCommand(name="fix", help="copy the command that fixes the path", key="f", label="copy fix")
SINCE = UiCommand(name="since", help="show events since then: 24h, 7d, or a time", takes=ArgumentKind.TIME)
UNTIL = UiCommand(name="until", help="show events until this time; by default until now, live", takes=ArgumentKind.TIME)
SESSIONS = UiCommand(name="sessions", help="show or hide logins and logouts", key="e")
ALARMS = UiCommand(name="alarms", help="show only alarms (deleted, opened, failed), or all events", key="w")
CREATE = UiCommand(
    name="create", help="create a cluster; then :ceremony initializes it", form=("cluster", "create"), changes=True
)
INJECT = UiCommand(name="inject", help="inject a fault at the selected HSM", key="i", takes=ArgumentKind.FAULT)
CLEAR = UiCommand(name="clear", help="clear a fault, or all", key="C", takes=ArgumentKind.IN_FORCE)
PLAY = UiCommand(name="play", help="play a scenario", key="P", takes=ArgumentKind.SCENARIO)
ALL = (
    *COMMON,
    NEXT_HSM,
    PROBE,
    CLIENT,
    FIX,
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
