"""Stands in for hsmctl's agent and CloudHSM's PKCS#11 library on the lab's client host.

The lab has no loadable library, so this module reads the agent's requests from standard input and forwards them to an
emulated HSM. Like the real library, it reads cloudhsm-pkcs11.cfg, has one slot for each cluster, connects from the
client host, and logs in on every HSM. It reveals neither which HSM answers nor how many keys other users have.

For the client `local`, hsmctl runs it as `python -m hsmctl.lab.client.library LIBRARY`.
"""

import hashlib
import os
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from hsmctl import __version__
from hsmctl.agent.ckr import Refused
from hsmctl.agent.frame import LIMIT, PROTOCOL, Malformed, read_frame, write_frame
from hsmctl.agent.module_start import private_configuration, reserve_output
from hsmctl.agent.remote import limit_lifetime, live_until_deadline
from hsmctl.lab.client.answer import SetupError
from hsmctl.lab.client.configuration_file import Installation, read, select_cluster
from hsmctl.lab.client.connection import Disconnected, HsmConnection, HsmRefusal
from hsmctl.lab.client.hsm_connections import ClusterConnections
from hsmctl.lab.slow_profile import SlowProfile, library_call_seconds, library_reply_seconds

_FIRST_SLOT = 0x2000000000000001
_LABEL = "hsm1"
_CONNECT_SECONDS = 5.0


def stand_in(root: Path, header: Mapping[str, Any]) -> None:
    """Act as the agent: skip its source code on standard input, then answer requests until the input ends.

    Args:
        root: The folder of the emulated SDK installation.
        header: The first line that hsmctl sends to the agent, parsed. It has the `seconds` after which the process must
            end, `environment` variables, hsmctl's `version`, and `sources`: the name and size of each module whose code
            follows.
    """
    limit_lifetime(header["seconds"])
    os.environ.update(header["environment"])
    sys.stdin.buffer.read(sum(size for _, size in header["sources"]))
    _answer_requests(root, header["version"])


def _answer_requests(root: Path, version: str) -> None:
    library = _Library(Installation(root), version)
    profile = SlowProfile.read(root)
    write = reserve_output()
    with suppress(Malformed, BrokenPipeError):
        while (request := read_frame(sys.stdin.buffer.read, LIMIT)) is not None:
            live_until_deadline(request)
            began = time.monotonic()
            seconds = library_call_seconds(request["op"])
            try:
                for reply in library.answer(request):
                    seconds += library_reply_seconds(request["op"], reply["ok"])
                    profile.wait(seconds, since=began)
                    write_frame(write, {**reply, "id": request["id"]})
            except Refused as refused:
                profile.wait(seconds, since=began)
                write_frame(write, refused.reply(request["id"]))


class _Library:
    """The clusters of a configuration file by slot, and the HSM that answers after the login."""

    def __init__(self, installation: Installation, version: str) -> None:
        self._installation = installation
        self._version = version
        self._slots: dict[int, ClusterConnections] = {}
        self._hsm: HsmConnection | None = None

    def answer(self, request: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
        """Yield the replies to one request; raises Refused.

        A request has the operation `op`, its `args` and `deadline_ms`, and a reply has its result in `ok`. `hello`
        stands for C_Initialize and connects to the clusters. `slots` and `login` are answered here too. Every other
        request goes to the first HSM of the slot that was logged in to.
        """
        try:
            if request["op"] == "hello":
                with private_configuration():
                    self._initialize()
                yield {"ok": {"protocol": PROTOCOL, "version": self._version, "hsm_id": None}}
            elif request["op"] == "slots":
                yield {"ok": {"slots": [(slot, _LABEL, _serial(cluster)) for slot, cluster in self._slots.items()]}}
            elif request["op"] == "login":
                yield {"ok": self._log_in(request["args"])}
            elif self._hsm is None:
                raise Refused("CKR_USER_NOT_LOGGED_IN", f"{request['op']} before login")
            else:
                for reply in self._hsm.replies(request["op"], request["args"], request["deadline_ms"] / 1000 + 1):
                    # `total` counts the keys of all users, which the real library does not reveal.
                    reply["ok"].pop("total", None)
                    yield reply
        except HsmRefusal as refusal:
            raise Refused(refusal.code, refusal.sentence) from refusal
        except Disconnected as error:
            raise Refused("CKR_DEVICE_ERROR", "HSM is disconnected") from error

    def _initialize(self) -> None:
        configuration = os.environ.get("CLOUDHSM_CONFIG_FILENAME") or self._installation.configuration("pkcs11")
        try:
            for slot, entry in enumerate(read(Path(configuration))["clusters"], _FIRST_SLOT):
                cluster = select_cluster({"clusters": [entry]}, "")
                self._slots[slot] = ClusterConnections(cluster, HsmConnection, _CONNECT_SECONDS)
        except SetupError as error:
            sys.stderr.write(f"{error}\n")
            raise Refused("CKR_GENERAL_ERROR", "C_Initialize failed") from error

    def _log_in(self, args: Mapping[str, Any]) -> Mapping[str, object]:
        """Log in on every HSM of the selected slot. A wrong password counts on the first HSM only.

        `args["token"]` may select by `slot` and `label`, and exactly one slot must match. If `args["user"]` is empty,
        `args["password"]` is the whole PIN, `user:password`.
        """
        token_selector = args["token"]
        slots = [slot for slot in self._slots if token_selector.get("slot", slot) == slot]
        if token_selector.get("label", _LABEL) != _LABEL:
            slots = []
        if len(slots) != 1:
            labels = ", ".join(f"{_LABEL} (slot {slot})" for slot in self._slots)
            why = f"{len(slots) or 'no'} initialized tokens match; the library has {labels}"
            raise Refused("CKR_TOKEN_NOT_PRESENT", why)
        user = args["user"]
        password = args["password"]
        if not user:
            user, _, password = password.partition(":")
        first_hsm, *other_hsms = self._slots[slots[0]].hsms
        token = first_hsm.ask("login", user=user, password=password)
        for hsm in other_hsms:
            with suppress(HsmRefusal, Disconnected):
                hsm.ask("login", user=user, password=password)
        self._hsm = first_hsm
        return token


def _serial(connections: ClusterConnections) -> str:
    """Return the serial number of a slot. UNCONFIRMED: that it differs between clusters."""
    return hashlib.sha256(repr(connections.cluster.addresses).encode()).hexdigest()[:16]


if __name__ == "__main__":
    _answer_requests(Path(sys.argv[1]).resolve().parents[1], __version__)
