"""The HTTP client with which the lab's commands call the supervisor.

`find_supervisor` reads the supervisor's port and secret token from the lab's folder. `SupervisorClient.call` then sends
a "control call": a named request with JSON arguments, which `supervisor_calls.py` handles.
"""

import http.client
import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from hsmctl.base.errors import Unreachable, reason, restore_error
from hsmctl.lab.folder import LabFolder

_HEALTH_SECONDS = 10.0
_CALL_SECONDS = 120.0
_HINT = "hsmctl lab logs"


@dataclass(frozen=True, slots=True)
class SupervisorClient:
    """A connection to the running supervisor."""

    pid: int
    port: int
    token: str

    def call(self, name: str, /, **arguments: object) -> Mapping[str, Any]:
        """Make a control call and return its answer.

        Raises:
            HsmctlError: the supervisor reported this error.
            Unreachable: the supervisor does not answer.
        """
        try:
            status, answer = _send_request(
                self.port, "POST", name, _CALL_SECONDS, {"X-Hsmctl-Token": self.token}, json.dumps(arguments)
            )
        except (OSError, http.client.HTTPException, ValueError) as error:
            raise Unreachable("the lab's supervisor did not answer", reason(error), _HINT) from error
        if status != http.client.OK:
            raise restore_error(answer["error"])
        return answer


def find_supervisor(lab: LabFolder) -> SupervisorClient | None:
    """Return a client of the lab's supervisor, or None if none is running.

    `supervisor.json` may be stale, so the process on its port must answer with the pid that the file names.
    """
    try:
        process_record = json.loads(lab.supervisor.read_text())
        token = json.loads(lab.configuration.read_text())["control_token"]
        status, answer = _send_request(process_record["port"], "GET", "health", _HEALTH_SECONDS, {})
    except OSError, http.client.HTTPException, ValueError:
        return None
    if status != http.client.OK or answer.get("pid") != process_record["pid"]:
        return None
    return SupervisorClient(process_record["pid"], process_record["port"], token)


def _send_request(
    port: int, method: str, name: str, timeout: float, headers: Mapping[str, str], body: str | None = None
) -> tuple[int, Mapping[str, Any]]:
    """Send the control call `name`, and return the HTTP status and the JSON reply."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)
    try:
        connection.request(method, f"/_hsmctl/{name}", body, headers)
        response = connection.getresponse()
        return response.status, json.loads(response.read())
    finally:
        connection.close()
