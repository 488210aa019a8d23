"""Commands of the emulated cloudhsm-cli for activation, login and users (cloudhsm_cli-user and its pages)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from hsmctl.lab.client.answer import CommandError, Data
from hsmctl.lab.client.command_parser import ParsedCommand
from hsmctl.lab.client.hsm_connections import INCONSISTENT, ClusterConnections, ToolCredentials, common_value, coverage
from hsmctl.lab.client.session import ToolSession, token_file

SIGNED_PATH = "Enter signed token file path (press enter if same as the unsigned token file):"
KEY_PATH = "Enter public key PEM file path:"


def activate(session: ToolSession, asked: ParsedCommand) -> Data:
    """Activate a cluster by setting the first password of the admin."""
    cluster = session.cluster(asked)
    password = asked.text("password") or session.prompt.new_password()
    cluster.change("activate", {"password": password})
    return "Cluster activation successful"


def hsm_info(session: ToolSession, asked: ParsedCommand) -> Data:
    """Show hardware and firmware of every connected HSM."""
    cluster = session.cluster(asked)
    hsms = [answer["info"] for answer in cluster.ask_all("hsm info")]
    missing = range(cluster.missing if session.members_missing == "list" else 0)
    return {"hsms": [*hsms, *({**hsms[0], "serial-number": f"unknown-{number}"} for number in missing)]}


def login(session: ToolSession, asked: ParsedCommand) -> Data:
    """Log in, with the second factor if requested."""
    cluster = session.cluster(asked)
    username = asked.text("username").lower()
    role = asked.text("role")
    password = asked.text("password") or session.prompt.password()
    tokens = _signed_tokens(session, cluster, asked) if asked.typed("mfa-token-sign") else []
    session.log_in(cluster, ToolCredentials(username, role, password, tokens))
    return {"username": username, "role": role}


def logout(session: ToolSession, asked: ParsedCommand) -> Data:
    """Log out."""
    session.log_out(session.connect_logged_in(asked))
    return "Logout successful"


def list_users(session: ToolSession, asked: ParsedCommand) -> Data:
    """List the users of all connected HSMs, and whether they are equal on each."""
    answers = session.cluster(asked).ask_all("users")
    listed = [{user["username"]: user for user in answer["users"]} for answer in answers]
    names = dict.fromkeys(name for each in listed for name in each)
    return {"users": [_list_entry([each[name] for each in listed if name in each], len(listed)) for name in names]}


def create(session: ToolSession, asked: ParsedCommand) -> Data:
    """Create a user on every HSM that does not have it; if all have it, that is an error.

    So repeating the command with the same password adds a user that is missing on one HSM, as on real clusters.
    """
    cluster = session.connect_logged_in(asked)
    password = asked.text("password") or session.prompt.new_password()
    args = {**_user(asked), "password": password, **session.approval(asked)}
    cluster.change("user create", args, settled="exists")
    return _user(asked)


def delete(session: ToolSession, asked: ParsedCommand) -> Data:
    """Delete a user on every HSM that has it."""
    args = {**_user(asked), **session.approval(asked)}
    session.connect_logged_in(asked).change("user delete", args, settled="missing")
    return _user(asked)


def change_password(session: ToolSession, asked: ParsedCommand) -> Data:
    """Set the password of a user, which also unlocks it."""
    cluster = session.connect_logged_in(asked)
    password = asked.text("password") or session.prompt.new_password()
    args = {
        **_user(asked),
        "password": password,
        "deregister_mfa": asked.typed("deregister-mfa"),
        "deregister_quorum": asked.typed("deregister-quorum"),
        **session.approval(asked),
    }
    cluster.change("user password", args)
    return _user(asked)


def change_mfa(session: ToolSession, asked: ParsedCommand) -> Data:
    """Register or remove the key for the second factor; this also sets the password."""
    if asked.typed("token") == asked.typed("deregister"):
        raise CommandError("Either --token or --deregister must be provided")
    cluster = session.connect_logged_in(asked)
    password = asked.text("change-password") or session.prompt.new_password()
    args = {**_user(asked), "password": password, "change_quorum": asked.typed("change-quorum")}
    args |= session.approval(asked)
    if asked.typed("deregister"):
        cluster.change("user mfa", args)
        return _user(asked)
    tokens = cluster.signed(_signed_tokens(session, cluster, asked))
    key = session.read_file(session.prompt.path(KEY_PATH)).decode(errors="replace")
    cluster.change("user mfa", lambda line: {**args, "public_key": key, **tokens(line)})
    return _user(asked)


def register_quorum(session: ToolSession, asked: ParsedCommand) -> Data:
    """Register the key with which the logged-in user signs approvals."""
    cluster = session.connect_logged_in(asked)
    login_of = session.login_of(cluster)
    if login_of is None:
        raise CommandError("You must be logged in to run this command")
    key = session.read_file(asked.text("public-key")).decode(errors="replace")
    tokens = cluster.signed(session.read_json(asked.text("signed-token")).get("tokens") or ())
    cluster.change("user quorum", lambda line: {"public_key": key, **tokens(line)})
    return {"username": login_of.username, "role": login_of.role}


def replicate(session: ToolSession, asked: ParsedCommand) -> Data:
    """Copy a user, with its credentials, to a clone of its cluster."""
    source = session.log_in_from_environment(asked.text("source-cluster-id"), "")
    destination = session.log_in_from_environment(asked.text("destination-cluster-id"), "DESTINATION_")
    found = [answer["user"] for answer in source.ask_all("user read", **_user(asked))]
    if common_value([_comparable(user) for user in found]) == INCONSISTENT:
        raise CommandError("Specified user is inconsistent across the cluster")
    destination.change("user write", {"user": found[0], **session.approval(asked)})
    answers = destination.ask_all("users")
    listed = [user for answer in answers for user in answer["users"] if user["username"] == found[0]["name"]]
    return {"user": _list_entry(listed, len(answers)), "message": "Successfully replicated user"}


def _comparable(user: Mapping[str, Any]) -> dict[str, object]:
    """The user without fields that always differ between HSMs: salted verifier and failed logins."""
    return {name: value for name, value in user.items() if name not in ("verifier", "failures")}


def _user(asked: ParsedCommand) -> dict[str, object]:
    """Name and role of the user in a command; names are in lower case."""
    return {"username": asked.text("username").lower(), "role": asked.text("role")}


def _signed_tokens(session: ToolSession, cluster: ClusterConnections, asked: ParsedCommand) -> list[Mapping[str, str]]:
    """Write an unsigned token file, wait until it is signed, and return its entries."""
    unsigned = asked.text("token")
    if not unsigned:
        raise CommandError("--token must be provided")
    session.write_file(unsigned, token_file(cluster.challenge(asked.text("username"))))
    signed = session.prompt.path(SIGNED_PATH) or unsigned
    return list(session.read_json(signed).get("tokens") or ())


def _list_entry(found: Sequence[Mapping[str, Any]], of: int) -> dict[str, object]:
    """One list entry from the answers of all HSMs that have the user; flags are strings."""
    locked = common_value([user["locked"] for user in found])
    return {
        "username": found[0]["username"],
        "role": common_value([user["role"] for user in found]),
        "locked": locked if locked == INCONSISTENT else str(locked).lower(),
        "mfa": _strategy([user["mfa"] for user in found]),
        "quorum": _strategy([user["quorum"] for user in found]),
        "cluster-coverage": coverage(len(found), of),
    }


def _strategy(registered: Sequence[bool]) -> list[dict[str, str]]:
    if not any(registered):
        return []
    return [{"strategy": "token-sign", "status": "enabled" if all(registered) else INCONSISTENT}]
