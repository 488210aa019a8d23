"""Declares the UI commands that several screens offer and that run a shell command of hsmctl.

A form opens only after the operator has allowed changes, and never in a read-only context. `changes=False` lifts both
rules, for a command that changes no cluster, key or client host. It may still write a file or hsmctl's own state.
"""

from hsmctl.screens.state.commands.command import form_command, report_command

APPROVE = form_command("approve", "approve the request in a file with your key", "quorum", "sign", changes=False)
COMPARE = form_command(
    "diff",
    "compare the keys with those of another cluster or token",
    "sync",
    "diff",
    changes=False,
    label="compare with",
    key="equals_sign",
)
RESET_LOGIN = form_command("reset_login", "clear hsmctl's failed-login guard", "login", "reset", changes=False)
FAILED_LOGINS = report_command("failed_logins", "list the users whose password was refused", "login", "status")
MECHANISMS = report_command("mechanisms", "list the mechanisms of the cluster or token", "token", "show")
TEST_TOKEN = form_command(
    "test_token",
    "test which mechanisms work, with session keys",
    "token",
    "doctor",
    changes=False,
    label="test mechanisms",
)
ADD_CLIENT = form_command("add_client", "make a host a client of a cluster", "client", "add", key="plus")
EXPOSURE = report_command(
    "exposure",
    "list what can reach the HSMs but is no client of the context",
    "net",
    "exposure",
    label="exposure",
)
LINKS = report_command("links", "show the health of peerings, VPN tunnels and Direct Connect", "net", "links")
COLLECT = form_command(
    "save_network", "save a snapshot of the network to a file", "net", "collect", changes=False, label="save snapshot"
)
