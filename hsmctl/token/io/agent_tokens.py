"""Opens PKCS#11 tokens, logs in, and exchanges requests with their agents.

A *conversation* is one connection to an agent, with its own child process or socket. `Tokens.open` takes a `Replica`.
It starts a conversation, logs in, and yields the conversation as a `Token` object. A parameter or field `wanted` picks
one of the library's PKCS#11 tokens by `label`, `serial` or `slot`.

CKR_*, TLS and socket errors are converted to hsmctl's errors here and nowhere else.

Two limits apply to each request. The `deadline`, on the monotonic clock, ends the whole conversation. The `silence` is
the number of seconds that the agent may take for its next reply.

A refused login is never repeated: five wrong ones lock the user, which may be the one the application uses.
"""

import logging
import ssl
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from hsmctl import __version__
from hsmctl.agent.frame import LIMIT, LOGIN_LIMIT, PRIVATE_CONFIGURATION, PROTOCOL, Malformed, read_frame, write_frame
from hsmctl.base.clock import Clock
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import DeviceError, NotFound, PinRefused, TimedOut, Unreachable, UsageError, reason
from hsmctl.base.progress import report_if_slow, track_listing, waiting_on
from hsmctl.base.secret import Secret, redact
from hsmctl.base.settings.hints import ADD_CLIENT
from hsmctl.base.text_format import printable
from hsmctl.base.time_limit import LONG_SILENCE_SECONDS, SILENCE_SECONDS, deadline_for_answer, timed_out
from hsmctl.token.io.address import (
    ModuleAddress,
    NodeAddress,
    RemoteAddress,
    TokenAddress,
    parse_address,
    with_variable,
)
from hsmctl.token.io.agent_channel import AGENT, Channel, open_module, open_node
from hsmctl.token.io.agent_requests import TokenObjects, TokenSpeed, TokenUses, parse_keys
from hsmctl.token.login import Login
from hsmctl.token.rules.agent_host import install_packages_command
from hsmctl.token.rules.key import CLASS_NUMBERS, Identity, Key, KeySpec, ObjectClass
from hsmctl.token.rules.key_availability import one_hsm_fix, waiting_for, with_likely_cause
from hsmctl.token.rules.library_setup import LibrarySetup, NotInitialized, SlotInfo, check_named_slot, only_slot
from hsmctl.token.rules.replica import Inventory, Replica
from hsmctl.token.rules.return_values import RETRIED
from hsmctl.token.rules.token_errors import LibraryKind, library_lines, library_of, token_error

if TYPE_CHECKING:
    from hsmctl.token.io.remote_agent import Hosts

_logger = logging.getLogger(__name__)
type LoginGate = Callable[[Replica, Login, float], AbstractContextManager[None]]
"""Returns a context manager that wraps each login. It may delay or refuse the login, and sees its outcome. The float is
the deadline."""


def _no_gate(*_: object) -> AbstractContextManager[None]:
    """Allow every login."""
    return nullcontext()


class StartedLibrary(NamedTuple):
    """A conversation that has not logged in yet. CloudHSM's library has connected to the HSMs by then."""

    token: Token
    replica: Replica
    wanted: Mapping[str, str | int]
    """The label, serial or slot of the library's token to log in to."""


type StartLibrary = Callable[[LibrarySetup, ExitStack], StartedLibrary]
"""Starts a library, which is closed with the ExitStack."""


def _start_as_named(replica: Replica, _deadline: float, start: StartLibrary, stack: ExitStack) -> StartedLibrary:
    """Start the library at the replica's own address, without searching for a client host."""
    return start(LibrarySetup(replica=replica), stack)


class Tokens:
    """Opens tokens by address: `module:` in a child process, `ssh:` on a client host, `tls:` for a lab HSM."""

    def __init__(
        self,
        clock: Clock,
        locks: Path,
        authority: Path | Callable[[str], Path | None] | None = None,
        *,
        gate: LoginGate = _no_gate,
        hosts: Hosts | None = None,
        locate: Callable[[Replica, float, StartLibrary, ExitStack], StartedLibrary] = _start_as_named,
        python_of: Callable[[str], str] = lambda _host: "",
        command: tuple[str, ...] = AGENT,
        grace: float = 2.0,
    ) -> None:
        """Create the opener; nothing is opened or read yet.

        Args:
            clock: gives the time of an inventory.
            locks: folder of the lock files that stop two processes from using one SoftHSM folder.
            authority: the PEM file of the CA, or what finds it by a cluster's id; `tls:` trusts only this.
            gate: a context around each login; the HSM is connected by then: an unreachable one blocks no login.
            hosts: connects to client hosts; None if there are none.
            locate: finds a library that serves the token's cluster before a deadline, and starts it.
            python_of: the Python that the settings of a client host name, or an empty text.
            command: starts an agent; module and lock file are appended.
            grace: seconds that an agent has to finish its last call before it is killed.
        """
        self._clock = clock
        self._locks = locks
        self._authority = authority
        self._gate = gate
        self._hosts = hosts
        self._python_of = python_of
        self._locate = locate
        self._command = command
        self._grace = grace

    @contextmanager
    def open(self, replica: Replica, login: Login, deadline: float) -> Iterator[Token]:
        """Open a conversation with the replica for the duration of the `with` block.

        `deadline` is a point on the monotonic clock after which every answer is given up.

        Raises:
            Unreachable: nobody answered in time, or it is not the HSM it should be.
            Denied: the login was refused; it is not tried again.
        """
        with ExitStack() as stack:
            library = self._locate(replica, deadline, partial(self._start_library, login.user, deadline), stack)
            with self._gate(library.replica, login, deadline):
                self._log_in(library.token, login, library.replica, library.wanted)
            yield library.token

    def load(self, replica: Replica, deadline: float) -> None:
        """Load and initialize the library as `open` does, and close it without a login."""
        with ExitStack() as stack:
            self._locate(replica, deadline, partial(self._start_library, "", deadline), stack)

    def _start_library(self, user: str, deadline: float, setup: LibrarySetup, stack: ExitStack) -> StartedLibrary:
        """Start the library without logging in.

        For a cluster, a DeviceError becomes NotInitialized, which tells callers that the library of another host may
        work.
        """
        address = parse_address(setup.replica.address)
        try:
            if setup.private_configuration:
                return self._start_for_one_cluster(setup, address, user, deadline, stack)
            token = stack.enter_context(self._conversation(setup, address, user, deadline))
        except DeviceError as error:
            if not setup.replica.cluster_id:
                raise
            raise NotInitialized(error.what, error.why, error.hint, ckr=error.ckr) from error
        return StartedLibrary(token, setup.replica, _requested_token(address))

    @contextmanager
    def _conversation(self, setup: LibrarySetup, address: TokenAddress, user: str, deadline: float) -> Iterator[Token]:
        """Start a conversation with the agent, without logging in."""
        with _connection_errors(setup.replica.name):
            channel = self._open_channel(address, setup.replica.cluster_id, deadline)
        with closing(channel):
            token = Token(setup, user, channel, deadline, self._clock)
            token.exchange_versions()
            yield token

    def _start_for_one_cluster(
        self, setup: LibrarySetup, address: TokenAddress, user: str, deadline: float, stack: ExitStack
    ) -> StartedLibrary:
        """Start a library that is configured for several clusters with only the wanted one.

        The agent gets the reduced configuration in the variable `PRIVATE_CONFIGURATION`. The library then shows only
        one slot, which is the one to log in to.

        A slot number in the settings refers to the host's full configuration. In that case a first conversation lists
        the slots of all clusters, to check that the number is this cluster's.
        """
        wanted = _requested_token(address)
        host_slots: Sequence[SlotInfo] = ()
        if "slot" in wanted:
            with self._conversation(setup, address, user, deadline) as with_all_clusters:
                host_slots = with_all_clusters.slots()
        private_address = with_variable(address, PRIVATE_CONFIGURATION, setup.private_configuration)
        token = stack.enter_context(self._conversation(setup, private_address, user, deadline))
        own_slot = only_slot(setup.replica, token.slots())
        if "slot" in wanted:
            check_named_slot(setup.replica, int(wanted["slot"]), own_slot, host_slots)
        return StartedLibrary(token, setup.replica, {**wanted, "slot": own_slot.slot_id})

    def _log_in(self, token: Token, login: Login, replica: Replica, wanted: Mapping[str, str | int]) -> None:
        """Log in with the PIN `user:password` of CloudHSM.

        SoftHSM has no users and no limit of attempts. Unless it stands in for a cluster, the password alone is tried
        too, so that a user in the configuration does no harm.
        """
        try:
            token.log_in(login.user, login.password, wanted)
        except PinRefused:
            if not login.user or library_of(replica) is not LibraryKind.SOFTHSM:
                raise
            token.log_in("", login.password, wanted)

    def _open_channel(self, address: TokenAddress, cluster_id: str, deadline: float) -> Channel:
        """Open the byte channel to the agent."""
        match address:
            case NodeAddress():
                authority = self._authority(cluster_id) if callable(self._authority) else self._authority
                return open_node(address, authority, deadline_for_answer(deadline, _LAB_HSM_SILENCE))
            case ModuleAddress():
                return open_module(address, self._locks, deadline, self._command, self._grace)
        if self._hosts is None:
            raise NotFound(f"no client host {address.host}", "no client hosts are configured", ADD_CLIENT)
        from hsmctl.token.io.remote_agent import open_remote  # reads a file of the agent

        return open_remote(address, self._hosts, deadline, self._python_of(address.host))


def _requested_token(address: TokenAddress) -> Mapping[str, str | int]:
    """Return the label, serial or slot in an address. A lab HSM needs none: it has one token per user."""
    match address:
        case ModuleAddress():
            return address.token
        case RemoteAddress():
            return address.module.token
    return {}


class Token:
    """An open conversation with the agent of one PKCS#11 token or HSM; not shared between threads.

    It is used in this order: `exchange_versions`, `log_in`, then any requests. Once the agent is unreachable, the
    channel is closed for good. Further requests are grouped in `objects` (finding and changing objects), `uses`
    (cryptographic operations) and `speed` (benchmarks).
    """

    def __init__(self, setup: LibrarySetup, user: str, channel: Channel, deadline: float, clock: Clock) -> None:
        self._setup = setup
        self._replica = setup.replica
        self._name = setup.replica.name
        self.stores_certificates = setup.stores_certificates
        self._user = user
        self._channel = channel
        self._deadline = deadline
        self._clock = clock
        self._frame_limit = LOGIN_LIMIT
        self._request_id = 0
        self._vendor = ""
        self.objects: TokenObjects = TokenObjects(self._request, self._parse_keys)
        self.uses: TokenUses = TokenUses(self._request, self._parse_keys)
        self.speed: TokenSpeed = TokenSpeed(self._request)

    @property
    def host(self) -> str:
        """The client host on which the library runs; empty for this machine."""
        address = parse_address(self._replica.address)
        return address.host if isinstance(address, RemoteAddress) else ""

    def exchange_versions(self) -> None:
        """Check that both sides use the same protocol version, and that the right HSM answers.

        Raises:
            Unreachable: Another HSM answers, or the versions differ.
        """
        versions = {"protocol": PROTOCOL, "version": __version__}
        with self._close_on_error():
            answer = next(self._replies("hello", versions))
            if {name: answer.get(name) for name in versions} != versions:
                raise Malformed(f"it uses protocol {answer.get('protocol')} of hsmctl {answer.get('version')}")
            if answer.get("hsm_id") not in (None, self._name):
                raise Unreachable(
                    f"no answer from {self._name}",
                    f"{answer['hsm_id']} responded instead",
                    Command("hsm list", cluster=SAME_CLUSTER),
                )

    def slots(self) -> list[SlotInfo]:
        """Return the library's slots; this needs no login."""
        return [SlotInfo(*slot) for slot in self._request("slots", {})["slots"]]

    def log_in(self, user: str, password: Secret, token: Mapping[str, str | int]) -> None:
        """Log in once, without retries. After that, the agent's messages may be larger.

        Raises PinRefused if the PIN was refused, and Denied if the user cannot log in for another reason.

        Args:
            token: The `label`, `serial` or `slot` of the library's token; empty if it has only one.
        """
        with self._close_on_error():
            arguments = {"user": user, "password": password.reveal(), "token": token}
            answer = next(self._replies("login", arguments))
        self._vendor = str(answer.get("manufacturer", ""))
        if self._replica.is_single_hsm and answer.get("hides_certificates"):
            self.stores_certificates = False
        self._frame_limit = LIMIT

    def set_deadline(self, deadline: float) -> None:
        """Give the following requests another deadline. An agent on a client host learns it with the next one."""
        self._deadline = deadline

    def ping(self) -> None:
        """Check that the agent answers."""
        self._request("ping", {})

    def inventory(self, *, skip_unreadable: bool = False) -> Inventory:
        """List every token object that the user may see, in one bulk pass.

        With `skip_unreadable`, objects that the library refuses to read are only counted, unless that is all of them.

        Raises:
            Unreachable: it did not answer in time; the conversation is closed and no late answer is ever matched.
            DeviceError: the token refused.
        """
        return self._request_inventory("inventory", {"skip_unreadable": True} if skip_unreadable else {})

    def prove(
        self,
        nonce: bytes,
        only: Collection[Identity] | None = None,
        per_second: float | None = None,
        *,
        among: Collection[Identity] | None = None,
    ) -> Inventory:
        """Return the inventory with each key's *proof*: the result of using the key once on a challenge.

        Comparing proofs shows whether two HSMs hold the same key value. Raises Unreachable as `inventory` does, and
        DeviceError if the token refuses the request. If it refuses only one key, that key's proof has the reason.

        Args:
            nonce: The 32 random bytes of this check, from which the challenges are derived.
            only: The keys that may be used, or None for all.
            per_second: The most keys to use in a second, or None for no limit.
            among: The objects to search for, or None to list all.
        """
        names = {"only": _encode_identities(only), "among": _encode_identities(among)}
        return self._request_inventory("prove", {"nonce": nonce.hex(), **names, "per_second": per_second})

    def generate(self, spec: KeySpec) -> tuple[Key, ...]:
        """Generate a secret key or a pair, and return the new objects as the token lists them afterwards."""
        attributes: dict[str, dict[str, bool | str]] = {
            half: {**wanted, **spec.constraints.get(half, {})} for half, wanted in (spec.attributes or {}).items()
        }
        arguments = {
            "kind": spec.kind,
            "size": spec.size,
            "label": spec.label.hex(),
            "id": spec.key_id.hex(),
            "extractable": spec.extractable,
            "attributes": spec.attributes and attributes,
        }
        if spec.public_label:
            arguments["public_label"] = spec.public_label.hex()
        with self._guard_availability("generate", arguments), self._close_on_error():
            return parse_keys(next(self._replies("generate", arguments)), self._vendor)

    def _request(self, op: str, args: Mapping[str, object]) -> Mapping[str, Any]:
        """Send a request and return its single reply.

        If the HSM is busy, which it shows by quickly refusing with a return value in `RETRIED`, a request that changes
        nothing is repeated after each of `_PAUSES`. A request without an answer is never repeated; if it stores or
        removes something, the error says that the change may have been made.

        Args:
            op: The name of the agent's operation, such as `find`.
            args: Its arguments, as JSON values.
        """
        for pause in (*_PAUSES, None):
            began = time.monotonic()
            try:
                with self._guard_availability(op, args), self._close_on_error():
                    return next(self._replies(op, args))
            except Unreachable as error:
                if op not in _CHANGING_OPERATIONS or args.get("value"):  # a derived value is not stored
                    raise
                raise Unreachable(
                    error.what, f"{error.why}; the change may have been made", Command("key list", cluster=SAME_CLUSTER)
                ) from error
            except DeviceError as error:
                was_busy = error.ckr in RETRIED and time.monotonic() - began < _BUSY_SECONDS
                if pause is None or op not in _REPEATABLE or not was_busy:
                    raise
            self._clock.sleep(pause)
        raise AssertionError("the last attempt returns or raises")

    @contextmanager
    def _guard_availability(self, op: str, args: Mapping[str, Any]) -> Iterator[None]:
        """Wrap a request to which the key availability check applies, and explain the waits that the check causes.

        Nothing is done if the check is off, the operation neither creates nor uses a stored key, or the object is a
        certificate. On a cluster with one HSM the check would refuse after a long wait, so DeviceError is raised at
        once. Otherwise the request runs, and the check is named as the likely cause of a slow answer or a timeout.
        """
        is_certificate = args.get("template", {}).get("class") == CLASS_NUMBERS[ObjectClass.CERTIFICATE]
        if not self._setup.checks_availability or op not in _WITH_TOKEN_KEYS or is_certificate:
            yield
            return
        if self._setup.refuses_every_key:
            raise DeviceError(f"cannot create or use keys on {self._name}", _ONE_HSM, one_hsm_fix("pkcs11"))
        try:
            with report_if_slow(waiting_for("the PKCS#11 library")):
                yield
        except TimedOut as error:
            raise with_likely_cause(error) from error

    def _parse_keys(self, reply: Mapping[str, Any]) -> tuple[Key, ...]:
        """Return the keys in a reply."""
        with self._close_on_error():
            return parse_keys(reply, self._vendor)

    def _request_inventory(self, op: str, args: Mapping[str, object]) -> Inventory:
        """Request a listing, and collect it from its several replies.

        Each reply has `keys`, in which an object that could not be read is `{"unreadable": CKR}`, and may have
        `expected`, the size of the whole listing. The last has `total`, the number of objects of all users, or None.
        """
        taken_at = self._clock.now()
        keys: list[Key] = []
        unreadable: list[str] = []
        total: int | None = None
        with track_listing("object", self._clock) as tally, self._close_on_error():
            for part in self._replies(op, args):
                if page := parse_keys(part, self._vendor):
                    keys += page
                    tally.add(page, part.get("expected"))
                unreadable += (str(raw["unreadable"]) for raw in part["keys"] if "unreadable" in raw)
                total = part.get("total")
        if unreadable and not keys:
            raise token_error(
                self._replica, self._user, unreadable[0], "C_GetAttributeValue failed", self._library_output()
            )
        return Inventory(
            keys=tuple(keys),
            taken_at=taken_at,
            user=self._user,
            total=total,
            unreadable=tuple(unreadable),
        )

    @contextmanager
    def _close_on_error(self) -> Iterator[None]:
        """Convert low-level errors to hsmctl's errors, and close the channel if the token cannot be reached."""
        try:
            with _connection_errors(self._name):
                yield
        except Unreachable as error:
            self._channel.close()
            # UNCONFIRMED: the key availability check holds up listings too.
            if self._setup.refuses_every_key and isinstance(error, TimedOut):
                raise type(error)(error.what, f"{error.why}; {_ONE_HSM}", one_hsm_fix("pkcs11")) from error
            raise

    def _replies(self, op: str, args: Mapping[str, object]) -> Iterator[Mapping[str, Any]]:
        """Send a request, and yield the `ok` values of all its replies; the caller must read every one.

        A reply is `{"id", "ok"}`, with `more` if another follows, or `{"id", "error"}`. An error has the return value's
        name in `ckr` and a message in `what`, and `needs_package` if the host lacks python-pkcs11.
        """
        self._request_id += 1
        deadline_ms = max(0, int((self._deadline - time.monotonic()) * 1000))
        silence = _allowed_silence(op, args)
        self._channel.set_deadline(deadline_for_answer(self._deadline, silence))
        write_frame(self._channel.write, {"id": self._request_id, "op": op, "args": args, "deadline_ms": deadline_ms})
        more = True
        while more:
            reply = self._next_reply(silence)
            match reply:
                case None:
                    raise ConnectionResetError("the other side closed the connection")
                case {"error": {"what": str(why), "needs_package": True}}:
                    raise self._package_error(why)
                case {"error": {"ckr": str(ckr), "what": str(what)}}:
                    raise token_error(self._replica, self._user, ckr, what, self._library_output())
                case {"id": self._request_id, "ok": dict(answer)}:
                    more = bool(reply.get("more"))
                    self._library_output()
                    yield answer
                case _:
                    raise Malformed("the reply belongs to a different request")

    def _next_reply(self, silence: float) -> Mapping[str, Any] | None:
        """Wait for one reply; None if the other side has closed the connection."""
        give_up_at = deadline_for_answer(self._deadline, silence)
        self._channel.set_deadline(give_up_at)
        with (
            waiting_on(f"the PKCS#11 library of {self._name}"),
            _connection_errors(self._name, silence if give_up_at < self._deadline else None),
        ):
            return read_frame(self._channel.read_exactly, self._frame_limit)

    def _package_error(self, why: str) -> UsageError:
        """Return the error of a client host without python-pkcs11. Nothing was changed."""
        host = self.host or self._name
        return UsageError(f"{host} can only list and compare keys", printable(why), install_packages_command(host))

    def _library_output(self) -> list[str]:
        """Return the lines that the library wrote since the last reply; they are logged too."""
        lines = library_lines(redact(self._channel.error_output()))
        for line in lines:
            _logger.debug("the library of %s says: %s", self._name, line)
        return lines


_DOCTOR_HINT = Command("doctor", cluster=None)
_ANSWERED_AT_ONCE = frozenset({"hello", "slots", "login", "ping"})
"""Operations without keys, which the key availability check cannot hold up."""
_LAB_HSM_SILENCE = 10.0
"""Seconds to connect to an HSM of the lab, which runs on this machine."""
_REPEATABLE = frozenset({"find", "read", "wrap", "token", "use", "verify"})
"""Operations that change nothing and can be repeated."""
_PLAIN_TIME_OUTS = ("timed out", "the deadline has passed", "The read operation timed out")
"""The messages of a TimeoutError that add nothing to hsmctl's own."""
_CHANGING_OPERATIONS = frozenset({"create", "unwrap", "derive", "change", "destroy"})
_WITH_TOKEN_KEYS = frozenset({"generate", "create", "unwrap", "derive", "wrap", "use", "verify", "mac-begin"})
"""The operations that create or use stored keys, to which the key availability check applies."""
_ONE_HSM = "the cluster has one HSM, and the key availability check of the library needs two"
_BUSY_SECONDS = 10.0
"""A busy HSM refuses within this time. A later refusal with the same return value comes from the key availability
check, and a retry would take as long again."""
_PAUSES = (0.1, 0.3, 0.9)
"""Seconds before a busy HSM is asked again. UNCONFIRMED: how often SDK 5 retries is not documented."""


def _encode_identities(identities: Collection[Identity] | None) -> list[tuple[int, str, str]] | None:
    if identities is None:
        return None
    return [(CLASS_NUMBERS[object_class], key_id.hex(), label.hex()) for object_class, key_id, label in identities]


def _allowed_silence(op: str, args: Mapping[str, Any]) -> float:
    """Return how long the library may be silent about a request; a benchmark is silent for its `seconds`."""
    if op in _ANSWERED_AT_ONCE:
        return SILENCE_SECONDS
    return LONG_SILENCE_SECONDS + float(args.get("seconds") or 0)


@contextmanager
def _connection_errors(name: str, silence: float | None = None) -> Iterator[None]:
    """Convert connection errors to Unreachable.

    Args:
        name: The name of the HSM or token.
        silence: The seconds that one answer was allowed to take, if that was the limit; for the timeout message.
    """
    try:
        yield
    except ssl.SSLCertVerificationError as error:
        raise Unreachable(
            f"could not verify the identity of {name}",
            f"the cluster's CA did not issue its certificate: {error.verify_message}",
            Command("hsm list", cluster=SAME_CLUSTER),
        ) from error
    except TimeoutError as error:
        time_out = timed_out(f"no answer from {name} in time", silence=silence, fix=_DOCTOR_HINT)
        detail = "the TLS handshake timed out" if str(error).startswith("_ssl.c:") else str(error)
        if detail not in _PLAIN_TIME_OUTS:
            time_out = TimedOut(time_out.what, f"{time_out.why}; {detail}", time_out.hint, fix=time_out.fix)
        raise time_out from error
    except (OSError, Malformed) as error:
        raise Unreachable(f"no answer from {name}", reason(error), _DOCTOR_HINT) from error
