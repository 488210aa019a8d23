"""The commands of the lab's emulated cloudhsm-cli for activation, login and user management.

Users are not replicated, so a listing shows `inconsistent` where the HSMs differ, and `cluster.change` sends a request
to each connected HSM (user guide, cloudhsm_cli-user and its pages).

"Token" never means a PKCS#11 token here. `--token` names a file with one challenge from each HSM, which the user signs
to prove possession of a private key, and `tokens` are that file's entries.
"""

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
    """Show hardware and firmware of every connected HSM.

    With the lab setting `members_missing` at `list`, each HSM that could not be reached is shown too, with a made-up
    serial number.
    """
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
    tokens = _prompt_for_signed_tokens(session, cluster, asked) if asked.has_option("mfa-token-sign") else []
    session.log_in(cluster, ToolCredentials(username, role, password, tokens))
    return {"username": username, "role": role}


def logout(session: ToolSession, asked: ParsedCommand) -> Data:
    """Log out."""
    session.log_out(session.connect_logged_in(asked))
    return "Logout successful"


def list_users(session: ToolSession, asked: ParsedCommand) -> Data:
    """List the users of all connected HSMs, and whether they are equal on each."""
    answers = session.cluster(asked).ask_all("users")
    users_per_hsm = [{user["username"]: user for user in answer["users"]} for answer in answers]
    names = dict.fromkeys(name for hsm_users in users_per_hsm for name in hsm_users)
    return {
        "users": [
            _list_entry([hsm_users[name] for hsm_users in users_per_hsm if name in hsm_users], len(users_per_hsm))
            for name in names
        ]
    }


def create(session: ToolSession, asked: ParsedCommand) -> Data:
    """Create a user on every HSM that does not have it; if all have it, that is an error.

    So repeating the command with the same password adds a user that is missing on one HSM, as on real clusters.
    """
    cluster = session.connect_logged_in(asked)
    password = asked.text("password") or session.prompt.new_password()
    args = {**_user_arguments(asked), "password": password, **session.approval(asked)}
    cluster.change("user create", args, settled="exists")
    return _user_arguments(asked)


def delete(session: ToolSession, asked: ParsedCommand) -> Data:
    """Delete a user on every HSM that has it; the refusal `missing` is an error only if all HSMs give it."""
    args = {**_user_arguments(asked), **session.approval(asked)}
    session.connect_logged_in(asked).change("user delete", args, settled="missing")
    return _user_arguments(asked)


def change_password(session: ToolSession, asked: ParsedCommand) -> Data:
    """Set the password of a user, which also unlocks it."""
    cluster = session.connect_logged_in(asked)
    password = asked.text("password") or session.prompt.new_password()
    args = {
        **_user_arguments(asked),
        "password": password,
        "deregister_mfa": asked.has_option("deregister-mfa"),
        "deregister_quorum": asked.has_option("deregister-quorum"),
        **session.approval(asked),
    }
    cluster.change("user password", args)
    return _user_arguments(asked)


def change_mfa(session: ToolSession, asked: ParsedCommand) -> Data:
    """Register or remove the key for MFA; this also sets the password.

    To register a key, the user signs one challenge from each HSM. Each HSM then gets the public key and the signature
    of its own challenge.
    """
    if asked.has_option("token") == asked.has_option("deregister"):
        raise CommandError("Either --token or --deregister must be provided")
    cluster = session.connect_logged_in(asked)
    password = asked.text("change-password") or session.prompt.new_password()
    args = {**_user_arguments(asked), "password": password, "change_quorum": asked.has_option("change-quorum")}
    args |= session.approval(asked)
    if asked.has_option("deregister"):
        cluster.change("user mfa", args)
        return _user_arguments(asked)
    signed_arguments_for = cluster.signed_token_arguments(_prompt_for_signed_tokens(session, cluster, asked))
    key = session.read_file(session.prompt.path(KEY_PATH)).decode(errors="replace")
    cluster.change("user mfa", lambda hsm: {**args, "public_key": key, **signed_arguments_for(hsm)})
    return _user_arguments(asked)


def register_quorum(session: ToolSession, asked: ParsedCommand) -> Data:
    """Register the key with which the logged-in user signs approvals."""
    cluster = session.connect_logged_in(asked)
    credentials = session.login_of(cluster)
    if credentials is None:
        raise CommandError("You must be logged in to run this command")
    key = session.read_file(asked.text("public-key")).decode(errors="replace")
    signed_arguments_for = cluster.signed_token_arguments(
        session.read_json(asked.text("signed-token")).get("tokens") or ()
    )
    cluster.change("user quorum", lambda hsm: {"public_key": key, **signed_arguments_for(hsm)})
    return {"username": credentials.username, "role": credentials.role}


def replicate(session: ToolSession, asked: ParsedCommand) -> Data:
    """Copy a user, with its credentials, to a clone of its cluster. All source HSMs must agree about the user.

    Both logins come from environment variables; those for the destination have the prefix `DESTINATION_`.
    """
    source = session.log_in_from_environment(asked.text("source-cluster-id"), "")
    destination = session.log_in_from_environment(asked.text("destination-cluster-id"), "DESTINATION_")
    source_copies = [answer["user"] for answer in source.ask_all("user read", **_user_arguments(asked))]
    if common_value([_comparable_fields(user) for user in source_copies]) == INCONSISTENT:
        raise CommandError("Specified user is inconsistent across the cluster")
    destination.change("user write", {"user": source_copies[0], **session.approval(asked)})
    answers = destination.ask_all("users")
    destination_copies = [
        user for answer in answers for user in answer["users"] if user["username"] == source_copies[0]["name"]
    ]
    return {"user": _list_entry(destination_copies, len(answers)), "message": "Successfully replicated user"}


def _comparable_fields(user: Mapping[str, Any]) -> dict[str, object]:
    """The user without fields that always differ between HSMs: salted verifier and failed logins."""
    return {name: value for name, value in user.items() if name not in ("verifier", "failures")}


def _user_arguments(asked: ParsedCommand) -> dict[str, object]:
    """Name and role of the user in a command; names are in lower case."""
    return {"username": asked.text("username").lower(), "role": asked.text("role")}


def _prompt_for_signed_tokens(
    session: ToolSession, cluster: ClusterConnections, asked: ParsedCommand
) -> list[Mapping[str, str]]:
    """Write an unsigned token file, wait until it is signed, and return its entries."""
    unsigned = asked.text("token")
    if not unsigned:
        raise CommandError("--token must be provided")
    session.write_file(unsigned, token_file(cluster.challenge(asked.text("username"))))
    signed = session.prompt.path(SIGNED_PATH) or unsigned
    return list(session.read_json(signed).get("tokens") or ())


def _list_entry(copies: Sequence[Mapping[str, Any]], hsm_count: int) -> dict[str, object]:
    """Merge a user's entries from the HSMs that have it into the printed entry, whose flags are strings."""
    locked = common_value([user["locked"] for user in copies])
    return {
        "username": copies[0]["username"],
        "role": common_value([user["role"] for user in copies]),
        "locked": locked if locked == INCONSISTENT else str(locked).lower(),
        "mfa": _strategy_status([user["mfa"] for user in copies]),
        "quorum": _strategy_status([user["quorum"] for user in copies]),
        "cluster-coverage": coverage(len(copies), hsm_count),
    }


def _strategy_status(registered: Sequence[bool]) -> list[dict[str, str]]:
    """Return the printed MFA or quorum status, from whether the user is registered on each HSM."""
    if not any(registered):
        return []
    return [{"strategy": "token-sign", "status": "enabled" if all(registered) else INCONSISTENT}]
