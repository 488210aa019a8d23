"""`python -m hsmctl.lab.hsm FOLDER`: the process of one emulated HSM.

The supervisor starts it and exchanges JSON lines with it: commands arrive on standard input, and answers and events
leave on standard output. Clients connect separately, over TLS. When standard input is closed, the process exits after
the current PKCS#11 call.
"""

import json
import os
import resource
import signal
import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from types import FrameType
from typing import Any, BinaryIO

from hsmctl.lab.folder import NodeFolder
from hsmctl.lab.hsm.administration import Administration
from hsmctl.lab.hsm.listener import HsmListener
from hsmctl.lab.hsm.node import Node
from hsmctl.lab.hsm.policy import policies_from
from hsmctl.lab.hsm.user import user_from


class Pipe:
    """The connection to the supervisor: one JSON object per line, in both directions."""

    def __init__(self, commands: BinaryIO, answers: BinaryIO) -> None:
        self._commands = commands
        self._answers = answers
        self._lock = threading.Lock()

    def send_event(self, message: Mapping[str, object]) -> None:
        """Send an event or answer. A broken pipe is ignored, because `read_commands` then ends too."""
        with self._lock:
            try:
                self._answers.write(json.dumps(message).encode() + b"\n")
                self._answers.flush()
            except BrokenPipeError:
                return

    def read_commands(self) -> Iterator[dict[str, Any]]:
        """Yield the supervisor's commands until it closes the connection."""
        for line in self._commands:
            yield json.loads(line)


def main() -> None:
    """Run the HSM whose folder is the only argument."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # this process holds PINs
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, _terminate)
    # Output of libraries must go to the log, not between the messages.
    answers = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)
    pipe = Pipe(sys.stdin.buffer, answers)
    node = Node(NodeFolder(Path(sys.argv[1])), pipe.send_event)
    node.start()
    with suppress(SystemExit):
        _serve(node, pipe)
    node.stop()
    os._exit(0)  # do not wait for the threads of connections


def _serve(node: Node, pipe: Pipe) -> None:
    """Run the supervisor's commands until `quit` or the end of the input.

    A command is `{"command": NAME, ...}` with its arguments. Most also have an `id`, which the reply repeats as
    `answer`. Besides `quit`, two commands get no reply. `delay` sets the seconds by which answers to clients are
    delayed.

    The other is `replicated`. This HSM sends each change of its keys to the supervisor as a numbered report, and the
    client that made the change waits. `replicated` releases the clients of all reports up to `number`. `settled` is
    true if all HSMs now have those changes, and false if the clients go on because replication is delayed.
    """
    hsm = Administration(node)
    listener = HsmListener(hsm)
    listener.start()
    pipe.send_event({"event": "ready"})
    for command in pipe.read_commands():
        match command["command"]:
            case "replicated":
                node.acknowledge_replication(command["number"], settled=command["settled"])
            case "delay":
                node.delay = command["seconds"]
            case "quit":
                return
            case name:
                pipe.send_event({"answer": command["id"], **_run_command(hsm, listener, name, command)})


def _run_command(
    hsm: Administration, listener: HsmListener, name: str, command: Mapping[str, Any]
) -> Mapping[str, object]:
    """Run a command that expects an answer, and return `{"ok": result}` or `{"error": message}`.

    `snapshot` copies the HSM's keys, users and policies to `destination`; files that are unchanged since the backup
    `earlier` become hard links. `certify` reloads the TLS certificate. `user` stores a user at the position `place` in
    the user list, or removes the user if `user` is null.

    `policies` replaces the policies, and `expire` deletes all quorum tokens. `face_clients` applies the injected
    network faults, and `counts` returns the figures for CloudWatch's metrics.
    """
    node = hsm.node
    try:
        match name:
            case "ping":
                pass
            case "snapshot":
                earlier = command.get("earlier")
                node.snapshot(Path(command["destination"]), Path(earlier) if earlier else None)
            case "certify":
                listener.certify()
            case "user":
                user = command["user"]
                node.users.put(command["name"], user_from(user) if user else None, command["place"])
            case "policies":
                hsm.set_policies(policies_from(command["policies"]))
            case "expire":
                hsm.quorum.delete(None)
            case "face_clients":
                listener.apply_network_faults()
            case "counts":
                users = [user.name for user in node.users.all()]
                key_counts = {"objects": node.total(), "session_keys": node.library.session_keys}
                return {"ok": {**key_counts, "users": users, "sessions": listener.connections}}
            case _:
                return {"error": f"unknown command {name}"}
    except OSError as error:
        return {"error": str(error)}
    return {"ok": {}}


def _terminate(signal_number: int, _: FrameType | None) -> None:
    """Handle SIGTERM by leaving the command loop, and ignore further SIGTERMs during the shutdown."""
    signal.signal(signal_number, signal.SIG_IGN)
    raise SystemExit


if __name__ == "__main__":
    main()
