"""What three commands fetch from CloudWatch Logs if each of three HSMs logs a million entries a day.

    scripts/bench logs

The lab's application logs in and unwraps a session key for every request. Before the newest entries, a user has deleted
a key, another has failed to log in five times, and an HSM has lost a key. A relay in front of the lab counts the bytes.
"""

import http.client
import json
import os
import re
import subprocess
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from measuring import HSMCTL, ScratchLab, scratch_lab

GOAL_BYTES = 5_000_000
DELETED = "pin-block-004"
LOST = "db-kek-000"
SECONDS_OF_NEWEST = 50
"""After this time, an entry is no longer among the 500 that are fetched without a filter."""


class Relay(ThreadingHTTPServer):
    """Passes requests on to the lab, and notes the size of each answer to FilterLogEvents."""

    def __init__(self, lab_address: str) -> None:
        super().__init__(("127.0.0.1", 0), RelayedRequest)
        self.lab_address = lab_address
        self.sizes: list[int] = []


class RelayedRequest(BaseHTTPRequestHandler):
    server: Relay

    def do_POST(self) -> None:
        lab = http.client.HTTPConnection(self.server.lab_address)
        lab.request(self.command, self.path, self.rfile.read(int(self.headers["Content-Length"] or 0)), self.headers)
        answer = lab.getresponse()
        body = answer.read()
        if self.headers.get("X-Amz-Target", "").endswith("FilterLogEvents"):
            self.server.sizes.append(len(body))
        self.send_response_only(answer.status)
        for name, value in answer.getheaders():
            self.send_header(name, value)
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        self.do_POST()


def main() -> None:
    with scratch_lab() as lab:
        lab.up(hsms=3, seed_keys=10)
        context = lab.output("lab", "context", "bench")
        relay = Relay(setting(context, "endpoint_url").removeprefix("http://"))
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        faulty_hsm = prepare_incident(lab, context)

        (missing,) = measured(lab, relay, "sync check")["findings"]
        expect(missing["name"] == LOST and missing["hsms"] == [faulty_hsm], missing)

        timeline = measured(lab, relay, "timeline --alarms")
        deletions = [(event["who"], event["key_label"]) for event in timeline["happenings"] if event["key_label"]]
        expect(timeline["whole"] and deletions == [("ops_cu", DELETED)], timeline)

        (rule,) = (rule for rule in measured(lab, relay, "posture check")["rules"] if rule["rule"] == "LG-09")
        expect("5 failed logins" in json.dumps(rule), rule)


def prepare_incident(lab: ScratchLab, context: str) -> str:
    """Return the HSM that has lost a key."""
    lab.run("lab", "fault", "inject", "logs-busy")
    lab.run("lab", "fault", "inject", "logs-second-layout")
    lab.run("sync", "check")
    password = (lab.home / "secrets" / "ops_cu").read_text()
    for pin in (f"ops_cu:{password}", *["stranger:no-password"] * 5):
        login = {"CLOUDHSM_ROLE": "crypto-user", "CLOUDHSM_PIN": pin}
        delete = [setting(context, "cli"), "key", "delete", "--filter", f"attr.label={DELETED}"]
        subprocess.run(delete, env=os.environ | login, capture_output=True, check=False)
    faulty_hsm = lab.output("hsm", "list", "-o", "name").split()[1]
    lab.run("lab", "fault", "inject", "key-missing", "--hsm", faulty_hsm, "--key", LOST)
    time.sleep(SECONDS_OF_NEWEST)
    return faulty_hsm


def measured(lab: ScratchLab, relay: Relay, line: str) -> dict[str, Any]:
    """Run a command through the relay, print what it fetched, and return its answer."""
    relay.sizes.clear()
    command = [HSMCTL, "--endpoint-url", f"http://127.0.0.1:{relay.server_port}", *line.split(), "-o", "json"]
    ended = subprocess.run(command, env=os.environ | lab.env, capture_output=True, text=True, check=False)
    fetched = sum(relay.sizes)
    print(
        f"  {line:<20}{fetched / 1e6:5.2f} MB in {len(relay.sizes):2} requests, {fetched / GOAL_BYTES:.2f} of the goal"
    )
    expect(bool(ended.stdout), ended.stderr)
    return json.loads(ended.stdout)["data"]


def setting(context: str, name: str) -> str:
    """Return the first value with this name in the text of a context."""
    return re.findall(rf'^{name} = "(.*)"', context, re.MULTILINE)[0]


def expect(is_right: object, answer: object) -> None:
    if not is_right:
        sys.exit(f"wrong answer: {answer}")


if __name__ == "__main__":
    main()
