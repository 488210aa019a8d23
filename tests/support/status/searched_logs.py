"""CloudWatch Logs in memory, with the lab's filter patterns, page limits and busy application."""

import json
from collections import defaultdict
from datetime import timedelta

from support.world import HSMS, NOW, with_clients

from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.lab.aws.busy_log import BusyLog
from hsmctl.lab.aws.log_search import next_page
from hsmctl.lab.hsm.audit_log import HsmLogEntry

SUCCESS = "0:HSM Return: SUCCESS"
FAILURE = "163:HSM Error: RET_USER_LOGIN_FAILURE"


class SearchedLogs:
    """Stands in for the boto client, below the real adapter. The application has worked for `busy_hours`."""

    def __init__(self, world, busy_hours=0.0):
        self.stored = defaultdict(list)
        self.requests = []
        self.fetched_bytes = 0
        self.has_second_layout = False
        self.before_request = lambda request: None
        self._busy_since = _milliseconds(busy_hours * 60)
        world.audit = AwsAuditLog(with_clients(lambda *_: self))

    def write(self, opcode, minutes_ago, *, on=HSMS[:1], handle=0, user="", session=0x2014004, response=SUCCESS):
        for hsm_id in on:
            at = _milliseconds(minutes_ago)
            lines = [f"Time: x, usecs:{at * 1000}", f"Sequence No : {len(self.stored[hsm_id]) + 1:#x}"]
            lines += [f"Opcode : {opcode}", f"Session Handle : {session:#x}", f"Response : {response}"]
            if handle:
                lines += [f"Priv/Secret Key Handle : {handle}", "Public Key Handle : 0"]
            if user:
                lines += [f"User Name : {user}", "User Type : CN_CRYPTO_USER (1)"]
            self.stored[hsm_id].append(HsmLogEntry(at, "\n".join(lines)))

    def describe_log_streams(self, **_):
        return {"logStreams": [{"logStreamName": hsm_id} for hsm_id in HSMS]}

    def filter_log_events(self, **request):
        self.requests.append(request)
        self.before_request(request)
        stored = sorted(self.stored[request["logStreamNames"][0]], key=lambda entry: entry.milliseconds)
        log = BusyLog(stored, self._busy_since, _milliseconds(0))
        page = next_page(log, request, has_second_layout=self.has_second_layout)
        self.fetched_bytes += len(json.dumps(page))
        return page


def _milliseconds(minutes_ago):
    return int((NOW - timedelta(minutes=minutes_ago)).timestamp() * 1000)
