"""The network connection from the lab's emulated client software to one emulated HSM.

It uses TLS inside TLS, as the real client does, and carries the request frames of hsmctl's agent protocol.
`hsm_connections.py` keeps one for each HSM of a cluster. The HSM's side is `lab/hsm/listener.py`.
"""

import logging
import ssl
import time
from collections.abc import Iterator, Mapping
from typing import Any

from hsmctl import __version__
from hsmctl.agent.frame import LIMIT, PROTOCOL, Malformed, read_frame, write_frame
from hsmctl.agent.nested_tls import Stream, connect
from hsmctl.lab.client.configuration_file import SdkClusterEntry

_ANSWER_SECONDS = 60.0

_log = logging.getLogger(__name__)


class HsmRefusal(Exception):
    """The HSM refused an operation. `sentence` is the message; `code` names the reason, or is empty."""

    def __init__(self, code: str, sentence: str) -> None:
        super().__init__(sentence)
        self.code = code
        self.sentence = sentence


class Disconnected(Exception):
    """The HSM cannot be reached, or the connection was lost."""


class HsmConnection:
    """The connection to one HSM."""

    def __init__(self, host: str, port: int, cluster: SdkClusterEntry, seconds: float) -> None:
        """Connect and greet the HSM within `seconds`. Raises Disconnected if that fails."""
        self.host = host
        self._last_request_id = 0
        outer = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        outer.check_hostname = False
        outer.verify_mode = ssl.CERT_NONE  # it is self-signed; the inner layer authenticates the HSM
        try:
            self._stream: Stream = connect(host, port, outer, _inner_tls_context(cluster), time.monotonic() + seconds)
            self.ask("hello", protocol=PROTOCOL, version=__version__)
        except OSError as error:
            _log.error("Tls connection to %s failed: %s", host, error)
            raise Disconnected(f"{host}: {error}") from error

    def ask(self, op: str, **args: object) -> dict[str, Any]:
        """Run an operation and return its answer, or the last part of an answer that has several.

        Raises HsmRefusal if the HSM refuses, and Disconnected if the connection was lost.
        """
        *_, answer = self.stream(op, **args)
        return answer

    def stream(self, op: str, **args: object) -> Iterator[dict[str, Any]]:
        """Run an operation and yield the parts of its answer."""
        for reply in self.replies(op, args, _ANSWER_SECONDS):
            yield reply["ok"]

    def replies(self, op: str, args: Mapping[str, object], seconds: float) -> Iterator[dict[str, Any]]:
        """Run an operation and yield the frames of its answer, all within `seconds`.

        A frame has a part of the answer in `ok`, and `more` if another frame follows. A frame with `error` raises
        HsmRefusal, with `ckr` as the code and `what` as the message.
        """
        self._last_request_id += 1
        request = {"id": self._last_request_id, "op": op, "args": args, "deadline_ms": int(seconds * 1000)}
        try:
            self._stream.deadline = time.monotonic() + seconds
            write_frame(self._stream.write, request)
            while True:
                reply = read_frame(self._stream.read_exactly, LIMIT)
                if reply is None:
                    raise ConnectionResetError("closed by the HSM")
                if "error" in reply:
                    raise HsmRefusal(reply["error"]["ckr"], reply["error"]["what"])
                yield reply
                if not reply.get("more"):
                    return
        except (OSError, Malformed) as error:
            _log.error("Tls disconnected from %s: %s", self.host, error)
            self.close()
            raise Disconnected(f"{self.host}: {error}") from error

    def close(self) -> None:
        """Close the connection."""
        self._stream.close()


def _inner_tls_context(cluster: SdkClusterEntry) -> ssl.SSLContext:
    """Build the inner TLS context, which trusts only the customer CA and has any client certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(cluster.ca)
    if cluster.certificate and cluster.key:
        context.load_cert_chain(cluster.certificate, cluster.key)
    return context
