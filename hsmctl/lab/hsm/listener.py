"""The network server of one emulated HSM, with one thread for each client connection.

Like a real HSM, it uses TLS inside TLS. The outer layer has a self-signed certificate like AWS's, and requests one from
the client. The inner layer has the HSM's certificate, which the customer's CA issues when the cluster is initialized.
Connections from the lab's own address are exempt from mutual TLS and from injected network faults. `connection.py`
answers the requests.
"""

import socket
import ssl
import struct
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from hsmctl import __version__
from hsmctl.agent import nested_tls
from hsmctl.agent.conversation import serve
from hsmctl.agent.frame import Malformed
from hsmctl.agent.inventory import Module, ModuleSession, Refused, TokenOperation
from hsmctl.agent.proof import LISTINGS
from hsmctl.lab.client.host_of_connection import host_of_connection
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.hsm.administration import Administration
from hsmctl.lab.hsm.connection import ClientConnection
from hsmctl.lab.hsm.library_templates import CERTIFICATE
from hsmctl.lab.hsm.policy import Enforcement, PolicyAnchor
from hsmctl.lab.network.packet_filter import block_clients, lab_address, unblock_clients

PORT = 2223
"""The port of an HSM (user guide, security groups)."""
_HANDSHAKE_SECONDS = 10.0
_RESET = struct.pack("ii", 1, 0)
"""The value of SO_LINGER with which closing a connection resets it."""


class HsmListener:
    """Accepts connections to one HSM for as long as its process lives.

    It keeps three TLS contexts: `_outer`, `_inner` for clients, and `_inner_for_lab`, which never requires a client
    certificate. `apply_network_faults` rebuilds the first, and `certify` the other two. A connection uses those that
    are current when it arrives.
    """

    def __init__(self, hsm: Administration, block: Callable[[socket.socket], bool] = block_clients) -> None:
        """Prepare the server for an HSM.

        Args:
            hsm: The state that all connections share: users, policies and quorum tokens. Its `node` has the HSM's
                folder and its SoftHSM module.
            block: Makes the kernel drop the packets of clients on a socket; returns False if that is not possible.
        """
        self._hsm = hsm
        self._node = hsm.node
        self._block = block
        self._resets = False
        """Whether clients are blocked by a reset, because the kernel cannot drop their packets."""
        self._blocked_hosts: Sequence[str] = ()
        """The client hosts to reset while others may connect; the kernel cannot tell their packets apart."""
        self._is_behind_proxy = False
        """Whether a proxy answers clients with its own certificate, which the customer CA has not issued."""
        self._listening: socket.socket | None = None
        self._connections_without_mtls: set[nested_tls.Stream] = set()
        """Connections without a client certificate, except those of the lab itself."""
        self._anchors_of: dict[nested_tls.Stream, set[str]] = {}
        """For each connection with a client certificate, the trust anchors that may have issued it."""
        self._served = threading.local()
        """Has the `stream` of the thread's own connection."""
        self._count_lock = threading.Lock()
        self.connections = 0
        """The number of open connections."""
        self.apply_network_faults()
        self.certify()
        hsm.on_policy_change = self.certify

    def apply_network_faults(self) -> None:
        """Apply the faults that files in the HSM's folder set: a false outer certificate, or blocked clients.

        Without the file `closed`, no client is blocked. If the file names client hosts, their connections are accepted
        and then reset. If it is empty, all clients are blocked: the kernel drops their packets or, where it cannot,
        their connections are reset.
        """
        folder = self._node.folder
        self._is_behind_proxy = folder.foreign_certificate.exists()
        certificate = folder.foreign_certificate if self._is_behind_proxy else folder.outer_certificate
        self._outer = _tls_context(certificate)
        self._outer.load_verify_locations(certificate)
        self._outer.verify_mode = ssl.CERT_OPTIONAL
        closed = folder.closed.exists()
        self._blocked_hosts = folder.closed.read_text().split() if closed else ()
        if self._blocked_hosts:
            closed = False
        if self._listening and not closed:
            unblock_clients(self._listening)
        self._resets = bool(self._listening and closed and not self._block(self._listening))

    def certify(self) -> None:
        """Load the certificate of the inner TLS layer and the trust anchors from the folder.

        With mTLS enforcement, connections without a client certificate are closed
        (cloudhsm_cli-cluster-mtls-set-enforcement), except those of the lab itself. So are those whose trust anchor is
        gone (cloudhsm_cli-cluster-mtls-deregister-trust-anchor). UNCONFIRMED: the remover gets its answer first.
        """
        folder = self._node.folder
        policies = self._hsm.policies
        certificate = next((path for path in (folder.false_certificate, folder.certificate) if path.exists()), None)
        self._inner = self._inner_for_lab = _tls_context(certificate) if certificate else self._outer
        enforced = policies.enforcement is Enforcement.CLUSTER
        if certificate and policies.anchors:
            self._inner = _tls_context(certificate)
            self._inner.verify_mode = ssl.CERT_REQUIRED if enforced else ssl.CERT_OPTIONAL
            self._inner.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
            self._inner.load_verify_locations(cadata="".join(anchor.certificate for anchor in policies.anchors))
        if enforced:
            for connection in tuple(self._connections_without_mtls):
                connection.close()
        for connection in tuple(self._anchors_of):
            if connection is not getattr(self._served, "stream", None):
                self._drop_if_untrusted(connection)

    def _drop_if_untrusted(self, stream: nested_tls.Stream) -> None:
        anchors = self._anchors_of.get(stream)
        if anchors and anchors.isdisjoint(anchor.certificate for anchor in self._hsm.policies.anchors):
            stream.close()

    def start(self) -> None:
        """Start to accept connections.

        Raises:
            OSError: the address does not belong to this machine, or is in use.
        """
        self._listening = socket.create_server((self._node.record.place.address, PORT), backlog=128)
        self.apply_network_faults()
        threading.Thread(target=self._accept, args=(self._listening,), daemon=True).start()

    @contextmanager
    def _count_connection(self) -> Iterator[None]:
        """Count a connection while it is open."""
        self._count(1)
        try:
            yield
        finally:
            self._count(-1)

    def _count(self, change: int) -> None:
        with self._count_lock:
            self.connections += change

    def _accept(self, listening: socket.socket) -> None:
        while True:
            connection, _ = listening.accept()
            threading.Thread(target=self._handle_connection, args=(connection,), daemon=True).start()

    def _handle_connection(self, connection: socket.socket) -> None:
        """Serve one client until it disconnects; errors of TLS or protocol end the connection."""
        with closing(connection), self._count_connection():
            try:
                from_lab = connection.getpeername()[0] == lab_address(connection.getsockname()[0])
                if not from_lab and self._is_blocked(connection):
                    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
                    return
                inner_for_clients = self._outer if self._is_behind_proxy else self._inner
                inner = self._inner_for_lab if from_lab else inner_for_clients
                with closing(nested_tls.accept(connection, self._outer, inner, _HANDSHAKE_SECONDS)) as stream:
                    self._serve(stream, from_lab=from_lab)
            except OSError, Malformed, Refused:
                return

    def _is_blocked(self, connection: socket.socket) -> bool:
        """Return whether a fault demands that this connection is reset.

        If the fault names client hosts, the host is looked up by the connection's source port. Otherwise all
        connections are reset or none is.
        """
        if not self._blocked_hosts:
            return self._resets
        lab = LabFolder(self._node.folder.path.parents[1])
        return host_of_connection(lab, connection.getpeername()[1], PORT) in self._blocked_hosts

    def _serve(self, stream: nested_tls.Stream, *, from_lab: bool) -> None:
        """Answer requests until the client disconnects or a change of the mTLS policy closes the connection."""
        self._served.stream = stream
        certificate = stream.peer_certificate
        if certificate:
            self._anchors_of[stream] = _issuing_anchors(certificate, self._hsm.policies.anchors)
        elif not from_lab:
            self._connections_without_mtls.add(stream)

        def write(data: bytes) -> None:
            stream.write(data)
            self._drop_if_untrusted(stream)

        try:
            handler = _ConnectionHandler(self._hsm, write, mutual=bool(certificate))
            serve(stream.read_exactly, handler.write, handler.conversation)
        finally:
            self._connections_without_mtls.discard(stream)
            self._anchors_of.pop(stream, None)


def _issuing_anchors(der: bytes, anchors: Sequence[PolicyAnchor]) -> set[str]:
    """Return the trust anchors with the issuer of a client's certificate; all, if that is an intermediate CA."""
    from cryptography import x509  # imported on first use, to keep idle HSMs small

    from hsmctl.base.certificate_signatures import is_issued_by

    certificate = x509.load_der_x509_certificate(der)
    chains = {anchor.certificate: x509.load_pem_x509_certificates(anchor.certificate.encode()) for anchor in anchors}
    return {pem for pem, chain in chains.items() if any(is_issued_by(certificate, ca) for ca in chain)} or set(chains)


class _ConnectionHandler:
    """Connects one client to the HSM's operations, and delays answers until changes are replicated.

    `conversation` answers the client's requests. It gets the PKCS#11 operations by name: those that only read are
    unchanged, and those that create, delete or change objects also report that for replication. `total` counts the
    objects of all users, and `lock` is held for each call into SoftHSM. The HSM calls `conversation.reopen` after each
    restart of SoftHSM, to open the client's session again.
    """

    def __init__(self, hsm: Administration, write: Callable[[bytes], None], *, mutual: bool) -> None:
        node = hsm.node
        self._hsm = hsm
        self._node = node
        self._write = write
        self._client = hsm.new_client(mutual=mutual)
        self._last_report_number = 0
        self.conversation = ClientConnection(
            node.module,
            version=__version__,
            operations={
                **{name: _agent_operation(name) for name in _READING},
                **{name: self._with_change_report(_agent_operation(name), self._check_key_limit) for name in _CREATING},
                **{
                    name: self._with_change_report(_agent_operation(name), _no_check, destroys=True)
                    for name in _DESTROYING
                },
                "change": self._with_change_report(_agent_operation("change"), _no_check, rewrites=True),
            },
            listings=LISTINGS,
            authenticate=self._authenticate,
            total=node.total,
            lock=node.lock,
            hsm_id=node.record.place.hsm_id,
            hsm=hsm,
            client=self._client,
        )
        hsm.add_connection(self._client, self.conversation.reopen)

    def write(self, data: bytes) -> None:
        """Send an answer after the other HSMs have the changes of the request."""
        self._node.wait_replicated(self._last_report_number)
        time.sleep(self._node.delay)
        self._write(data)

    def _authenticate(self, user: str, password: str, token: Mapping[str, Any]) -> tuple[int, str]:
        """Log in a crypto user, and return the slot and internal PIN of the user's SoftHSM token.

        `token["tokens"]` has the entries of the signed MFA token file, if there is one.
        """
        return self._hsm.log_in_crypto_user(self._client, user, password, token.get("tokens"))

    def _check_key_limit(self, arguments: Mapping[str, Any]) -> None:
        """Check that CloudHSM has room for the key."""
        self._node.key_limits.check(arguments)

    def _with_change_report(
        self, operation: TokenOperation, check: _Check, *, destroys: bool = False, rewrites: bool = False
    ) -> TokenOperation:
        """Wrap an operation so that it reports the object files that it created, rewrote or deleted.

        The report goes to the lab's main process, which replicates the files. Its number is kept, so that `write` can
        hold back the answer until then.

        Args:
            check: Runs before the operation, and may refuse its arguments.
        """

        def run(module: Module, session: ModuleSession, arguments: Mapping[str, Any]) -> Mapping[str, object]:
            check(arguments)
            users = [self._client.user]
            if (arguments.get("key") or {}).get("class") == CERTIFICATE:  # it lies in the token of whoever stored it
                users = list(self._node.record.tokens)
            calls = [self._node.begin(user, destroys=destroys, rewrites=rewrites) for user in users]
            try:
                return operation(module, session, arguments)
            finally:
                self._last_report_number = max(map(self._node.finish, calls))

        return run


def _agent_operation(name: str) -> TokenOperation:
    """Return a PKCS#11 operation of hsmctl's agent, imported on first use to keep idle HSMs small."""

    def run(module: Module, session: ModuleSession, arguments: Mapping[str, Any]) -> Mapping[str, object]:
        from hsmctl.agent.operations import OPERATIONS

        return OPERATIONS[name](module, session, arguments)

    return run


def _no_check(_: Mapping[str, Any]) -> None:
    """Accept all arguments."""


type _Check = Callable[[Mapping[str, Any]], None]
"""Raises Refused for arguments that CloudHSM does not accept."""
_CREATING = ("generate", "create", "unwrap", "derive")
_DESTROYING = ("destroy",)
_READING = (
    *("find", "read", "wrap", "token", "use", "verify", "mac-begin", "mac-update", "mac-end"),
    *("bench-key", "bench", "probe"),
)
"""The operations that do not change the token."""


def _tls_context(certificate: Path) -> ssl.SSLContext:
    """A TLS server context with the key and certificate in a file."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate)
    context.num_tickets = 0  # no client resumes a session
    return context
