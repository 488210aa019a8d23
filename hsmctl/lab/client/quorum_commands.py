"""The `quorum token-sign` commands of the lab's emulated cloudhsm-cli.

A quorum token consists of one random value from each connected HSM; concatenated, they are its approval data. It is
written to a file, to which the approvers add their signatures (user guide, cloudhsm_cli-qm-token and its pages).
"""

import base64
import hashlib
import json

from hsmctl.lab.client.answer import CommandError, Data
from hsmctl.lab.client.command_parser import ParsedCommand
from hsmctl.lab.client.hsm_connections import common_value, coverage
from hsmctl.lab.client.key_commands import select_key
from hsmctl.lab.client.release import KEY_QUORUM
from hsmctl.lab.client.session import ToolSession, approval_data, token_file

_ADMIN_SERVICES = ("user", "quorum", "cluster")


def generate(session: ToolSession, asked: ParsedCommand) -> Data:
    """Get a random value from every HSM, and write the token file for approvers or a registering user.

    For `registration`, the file has challenges that the user signs to register a public key. For the admin services it
    has a quorum token. For `key-usage` and `key-management`, the quorum token is tied to the key that `--filter`
    selects. An HSM's answer calls its random value `number` (base64).
    """
    cluster = session.connect_logged_in(asked)
    credentials = session.login_of(cluster)
    if credentials is None:
        raise CommandError("You must be logged in to run this command")
    service = asked.text("service")
    path = asked.text("token")
    if service == "registration":
        session.write_file(path, token_file(cluster.challenge(credentials.username), with_data=True))
    elif service in _ADMIN_SERVICES:
        challenges = [answer["number"] for answer in cluster.ask_all("token open", service=service)]
        session.write_file(path, _approval_file(service, approval_data(challenges)))
    else:
        reference = select_key(session, cluster, asked.many("filter"))
        challenges = [answer["number"] for answer in cluster.ask_all("key token", service=service, reference=reference)]
        session.write_file(path, _approval_file(service, approval_data(challenges), key_reference=reference))
    # `session.release` is the emulated SDK version, and KEY_QUORUM is version 5.16.
    return {"path" if session.release >= KEY_QUORUM else "filepath": path}  # `filepath` in the guide of 2023


def list_tokens(session: ToolSession, asked: ParsedCommand) -> Data:
    """List the open tokens; HSMs do not know the number of approvals, which are only in the token files.

    Each HSM reports its own copy of a token, with the `required` approvals and the `seconds` left. A token for a key
    also has the key's `reference`, and is printed in a shorter format.
    """
    answers = session.connect_logged_in(asked).ask_all("tokens")
    copies_by_token: dict[tuple[str, str], list[dict[str, int]]] = {}
    for answer in answers:
        for token in answer["tokens"]:
            copies_by_token.setdefault((token["username"], token["service"]), []).append(token)
    return {
        "tokens": [
            {
                "username": username,
                "service": service,
                "key-reference": copies[0]["reference"],
                "minimum-token-count": 1,
            }
            if copies[0].get("reference")
            else {
                "username": username,
                "service": service,
                "approvals-required": common_value([token["required"] for token in copies]),
                "number-of-approvals": 0,
                "token-timeout-seconds": min(token["seconds"] for token in copies),
                "cluster-coverage": coverage(len(copies), len(answers)),
            }
            for (username, service), copies in copies_by_token.items()
        ]
    }


def list_values(session: ToolSession, asked: ParsedCommand) -> Data:
    """List the quorum value of each service."""
    values_per_hsm = [answer["values"] for answer in session.cluster(asked).ask_all("quorum values")]
    return {
        service: common_value([hsm_values[service] for hsm_values in values_per_hsm]) for service in values_per_hsm[0]
    }


def set_value(session: ToolSession, asked: ParsedCommand) -> Data:
    """Set the number of approvals that a service requires.

    This change can need a quorum itself, so the signed token file of `--approval`, if given, is sent with it.
    """
    if not asked.text("value").isdecimal():
        raise CommandError(f"Quorum value {asked.text('value')} is not allowed for service {asked.text('service')}")
    args = {"service": asked.text("service"), "value": int(asked.text("value")), **session.approval(asked)}
    session.connect_logged_in(asked).change("quorum value", args)
    return "Set Quorum Value successful"


def delete(session: ToolSession, asked: ParsedCommand) -> Data:
    """Delete the user's own tokens, or all tokens."""
    session.connect_logged_in(asked).change("tokens delete", {"scope": asked.text("scope")})
    return "Deletion of quorum token(s) successful"


def show_timeouts(session: ToolSession, asked: ParsedCommand) -> Data:
    """Show the timeouts of tokens."""
    return session.connect_logged_in(asked).ask_all("timeouts")[0]


def set_timeout(session: ToolSession, asked: ParsedCommand) -> Data:
    """Set the timeouts of tokens; only in the guide of 2023."""
    session.connect_logged_in(asked).change(
        "timeouts", {name: asked.text(name) for name in ("generated", "approved") if asked.has_option(name)}
    )
    return "Set token timeout successful"


def _approval_file(service: str, data: bytes, **key: str) -> bytes:
    """Build the token file for approvers, whose `token` is the digest of the approval data.

    The format is that of the user guide (quorum token file).
    """
    document = {
        "version": "2.0",
        "service": service,
        **key,
        "approval_data": base64.b64encode(data).decode(),
        "token": base64.b64encode(hashlib.sha256(data).digest()).decode(),
        "signatures": [],
    }
    return json.dumps(document, indent=2).encode()
