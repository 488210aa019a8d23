"""The administrative state of one emulated HSM: users, policies, quorum tokens and client logins.

The handlers of cloudhsm-cli's requests (`user_requests.py`, `policy_requests.py`, `key_requests.py`) get an
`Administration` as their `hsm` argument. Its `node` holds the keys, and runs the SoftHSM library, the *module*. Every
change is written to a file before it takes effect, and is sent as an event to the supervisor, which keeps the audit
log.

Three things are called a token. A *SoftHSM token* stores the keys of one crypto user. A *quorum token* is a request
that other users approve by signing it. An *MFA token file* holds each HSM's login challenge with the user's signature.
"""

import itertools
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from hsmctl.agent.inventory import Refused
from hsmctl.lab.hsm.limits import check_user_fits
from hsmctl.lab.hsm.node import Node
from hsmctl.lab.hsm.policy import Policies, ProtectedService
from hsmctl.lab.hsm.quorum import Quorum, check_challenge
from hsmctl.lab.hsm.user import LoginResult, User, UserRole

_BUSY_SECONDS = 10.0
"""How long the creation of a crypto user waits for running requests to finish."""
LOGIN_FAILED = "Login failed: Incorrect authentication credentials"
"""The message for a failed login. The wording is UNCONFIRMED: AWS documents no example."""


@dataclass(eq=False, slots=True, kw_only=True)
class ClientLogin:
    """The login state of one connection to an HSM."""

    number: int
    """The serial number of the connection, which ties quorum tokens to it."""
    mutual: bool = False
    """Whether the client showed a certificate issued by a trust anchor."""
    user: str = ""
    """The name of the logged-in user; empty before a login."""
    role: UserRole | None = None
    challenges: dict[str, bytes] = field(default_factory=dict)
    """Random challenges to sign, by the name of the user."""


class Administration:
    """State shared by all connections to one HSM, apart from its PKCS#11 module."""

    def __init__(self, node: Node, clock: Callable[[], float] = time.time) -> None:
        self.node = node
        self.users = node.users
        self.policies = Policies.read(node.folder.policies)
        self.quorum = Quorum(lambda: self.policies, clock)
        self.on_policy_change: Callable[[], None] = lambda: None
        """Called after a policy change that affects TLS connections."""
        self._connections: dict[ClientLogin, Callable[[], None]] = {}
        """The open connections, each with the function that opens its session again."""
        self._numbers = itertools.count(1)

    def new_client(self, *, mutual: bool) -> ClientLogin:
        """Return the login state for a new connection; `mutual` says whether it uses mutual TLS."""
        return ClientLogin(number=next(self._numbers), mutual=mutual)

    def add_connection(self, client: ClientLogin, reopen: Callable[[], None]) -> None:
        """Register an open connection; `reopen` is called after each restart of the module."""
        self._connections[client] = reopen

    def remove_connection(self, client: ClientLogin) -> None:
        """Remove a closed connection and its quorum tokens."""
        self._connections.pop(client, None)
        self.quorum.forget(client.number)

    def is_logged_in(self, user: str) -> bool:
        """Whether a connection is logged in as this user."""
        return any(client.user == user for client in tuple(self._connections))

    def authenticate_client(self, client: ClientLogin, name: str, password: str, tokens: object = None) -> User:
        """Check a user's password, and the MFA signature if MFA is on, and return the user.

        Raises Refused if the user is locked or the credentials are wrong.

        Args:
            tokens: The entries of the signed MFA token file.
        """
        login_result = self.users.authenticate(name, password)
        user = self.users.get(name)
        role = user.role if user else UserRole.CRYPTO_USER
        self.node.send_event({"event": "login", "user": name.lower(), "role": role, "response": login_result})
        if login_result is LoginResult.LOCKED:
            raise Refused(login_result, f"{name} is locked on {self.node.record.place.hsm_id}")
        if login_result is not LoginResult.OK or user is None:
            raise Refused(LoginResult.INCORRECT, LOGIN_FAILED)
        if user.mfa:
            check_challenge(user.public_key, client.challenges.pop(user.name, None), tokens)
        return user

    def log_in_crypto_user(self, client: ClientLogin, name: str, password: str, tokens: object) -> tuple[int, str]:
        """Log a crypto user in, and return the slot and internal PIN of the user's SoftHSM token.

        Args:
            tokens: The entries of the signed MFA token file.
        """
        user = self.authenticate_client(client, name, password, tokens)
        if user.role is not UserRole.CRYPTO_USER:
            raise Refused(LoginResult.INCORRECT, LOGIN_FAILED)
        client.user = user.name
        client.role = user.role
        return self.node.open_token(user.name)

    def approve(self, client: ClientLogin, service: ProtectedService, args: Mapping[str, Any]) -> None:
        """Check that an operation has the approvals its service requires, and use up the quorum token.

        `args["approval"]` has the approval `data` and the approvers' `signatures`. It may be missing if the service has
        no quorum; then nothing is logged either.

        Raises Refused if approvals are missing or not valid.
        """
        if self.quorum.approve(client.user, service, args.get("approval"), self.users):
            self.log_user_change("approve token", self.users.require(client.user))

    def activate(self, password: str) -> None:
        """Activate the HSM by setting the first password of `admin`.

        Raises:
            UsageError: CloudHSM does not accept the password.
            Conflict: the HSM is already activated.
        """
        self.users.activate(password)
        self.node.send_event({"event": "activated"})

    def add_user(self, name: str, role: UserRole, password: str) -> None:
        """Create a user; a crypto user also gets a SoftHSM token for its keys.

        Raises UsageError if CloudHSM does not accept the name or password.

        Raises Conflict if the HSM has the maximum number of users for its type, which is among `key_limits.most`.

        Raises Refused if the HSM is too busy to create the SoftHSM token.
        """
        self.users.check_free(name)
        check_user_fits(self.users, self.node.key_limits.most)
        if role is UserRole.CRYPTO_USER:
            self._create_softhsm_token(name.lower())
        self.log_user_change("create user", self.users.add(name, role, password))

    def put_user(self, user: User) -> None:
        """Store a user that was replicated from a clone of this cluster."""
        if user.role is UserRole.CRYPTO_USER:
            self._create_softhsm_token(user.name)
        self.users.put(user.name, user, self.users.place(user.name))
        self.log_user_change("create user", user)

    def set_policies(self, policies: Policies) -> None:
        """Replace the policies."""
        policies.write(self.node.folder.policies)
        self.policies = policies
        self.on_policy_change()

    def log_user_change(self, what: str, user: User) -> None:
        """Record a change of a user in the audit log; `what` names the action, such as "create user"."""
        self.node.send_event({"event": "user", "what": what, "user": user.name, "role": user.role})

    def log_key_change(self, client: ClientLogin, what: str, *names: str) -> None:
        """Record a change of keys, named by their object files, in the audit log."""
        self.node.send_event({"event": "key", "what": what, "names": names, "by": client.user})

    def _create_softhsm_token(self, user: str) -> None:
        """Create the SoftHSM token of a crypto user, unless it exists.

        SoftHSM finds new tokens only when it starts. So the module is restarted while no request is running, and every
        connection then opens its session again. If the running requests do not finish in time, this raises Refused with
        code 187, CloudHSM's answer for a busy HSM.
        """
        if user in self.node.record.tokens:
            return
        try:
            with self.node.restart_lock.exclusive(_BUSY_SECONDS):
                self.node.add_token(user, tuple(self._connections.values()))
        except TimeoutError as error:
            raise Refused("", "Received error response code from Server. Response Code: 187") from error
        self.node.send_event({"event": "token", "user": user})
