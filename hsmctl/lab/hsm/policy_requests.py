"""Handles cloudhsm-cli's requests to one emulated HSM about quorum, trust anchors and mutual TLS.

`connection.py` finds the handler in `OPERATIONS`, and calls it with the HSM, the connection's login and the request's
JSON arguments. A handler returns the JSON answer or raises Refused, with a PKCS#11 return value (empty if none applies)
and a message. The rules follow the user guide (cloudhsm_cli-qm-token, cloudhsm_cli-cluster-mtls and their pages).
"""

import base64
from collections.abc import Mapping
from dataclasses import replace

from hsmctl.agent.inventory import Refused
from hsmctl.lab.hsm.administration import Administration, ClientLogin
from hsmctl.lab.hsm.policy import Enforcement, PolicyAnchor, ProtectedService
from hsmctl.lab.hsm.user_requests import ADMINS, ANYBODY, USERS, Answer, Arguments, Operation


def _values(hsm: Administration, _: ClientLogin, __: Arguments) -> Answer:
    """Return the number of approvals that each service requires."""
    return {"values": dict(hsm.policies.quorum)}


def _set_value(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Set a quorum value; this needs the approvals of the service `quorum`."""
    changed = hsm.policies.with_value(str(args["service"]), int(args["value"]))
    hsm.approve(client, ProtectedService.QUORUM, args)
    hsm.set_policies(changed)
    hsm.log_user_change("set value", hsm.users.require(client.user))
    return {}


def _open_token(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Issue a quorum token for an admin service, and return its random value as `number`, in base64.

    The token expires with the connection, whose serial number is `client.number`.
    """
    service = ProtectedService(args["service"])
    number = hsm.quorum.open(client.user, service, client.number)
    hsm.log_user_change("get token", hsm.users.require(client.user))
    return {"number": base64.b64encode(number).decode()}


def _tokens(hsm: Administration, _: ClientLogin, __: Arguments) -> Answer:
    """List the open quorum tokens."""
    return {"tokens": hsm.quorum.list_tokens()}


def _delete_tokens(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Delete the quorum tokens of all users if `scope` is "all", else those of the logged-in user."""
    hsm.quorum.delete(None if args["scope"] == "all" else client.user)
    return {}


def _timeouts(hsm: Administration, _: ClientLogin, args: Arguments) -> Answer:
    """Read or set the timeouts of tokens (cloudhsm_cli-qm-token-set-tm, only in the guide of 2023).

    `generated` is the seconds for which a new token is valid, and `approved` the timeout of an approved one. A value
    that the request omits stays as it is.
    """
    current = hsm.policies
    changed = replace(
        current,
        generated=float(args.get("generated", current.generated)),
        approved=float(args.get("approved", current.approved)),
    )
    if changed != current:
        hsm.set_policies(changed)
    return {"generated": int(hsm.policies.generated), "approved": int(hsm.policies.approved)}


def _anchors(hsm: Administration, _: ClientLogin, __: Arguments) -> Answer:
    """List the trust anchors for mutual TLS."""
    return {
        "anchors": [
            {"reference": anchor.reference, "certificate": anchor.certificate} for anchor in hsm.policies.anchors
        ]
    }


def _register_anchor(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Add a trust anchor, a CA certificate for mutual TLS; this needs the approvals of the service `cluster`."""
    changed = hsm.policies.with_anchor(PolicyAnchor(int(args["reference"]), str(args["certificate"])))
    hsm.approve(client, ProtectedService.CLUSTER, args)
    hsm.set_policies(changed)
    return {}


def _deregister_anchor(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Remove the trust anchor with this `reference`; this needs the approvals of the service `cluster`."""
    hsm.approve(client, ProtectedService.CLUSTER, args)
    hsm.set_policies(hsm.policies.without_anchor(int(args["reference"])))
    return {}


def _enforcement(hsm: Administration, _: ClientLogin, __: Arguments) -> Answer:
    """Return whether mutual TLS is enforced."""
    return {"level": hsm.policies.enforcement}


def _enforce(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Turn client certificate enforcement on or off; connections without a certificate are closed at once.

    Only the user named `admin` may do this. Turning it on also requires that this connection uses mutual TLS
    (`client.mutual`).
    """
    level = Enforcement(args["level"])
    if client.user != "admin":
        raise Refused("", "An Admin must be logged in to set policy on an HSM")
    if level is Enforcement.CLUSTER and not client.mutual:
        raise Refused(
            "", "Failed to set the mtls enforcement. Current connection must be mtls to set this enforcement."
        )
    hsm.approve(client, ProtectedService.CLUSTER, args)
    hsm.set_policies(replace(hsm.policies, enforcement=level))
    return {}


OPERATIONS: Mapping[str, Operation] = {
    "quorum values": (ANYBODY, _values),
    "quorum value": (ADMINS, _set_value),
    "token open": (USERS, _open_token),
    "tokens": (USERS, _tokens),  # free for everybody in the guide's overview, but not on the command's own page
    "tokens delete": (ADMINS, _delete_tokens),
    "timeouts": (USERS, _timeouts),
    "anchors": (ANYBODY, _anchors),
    "anchor register": (ADMINS, _register_anchor),
    "anchor deregister": (ADMINS, _deregister_anchor),
    "enforcement": (USERS, _enforcement),
    "enforce": (ADMINS, _enforce),
}
"""For each request name, the roles that may send it and its handler."""
