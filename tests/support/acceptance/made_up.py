"""An account, a host and programs in memory, on which the steps of scripts/acceptance take no time."""

import copy
from datetime import UTC, datetime, timedelta
from itertools import count

from botocore.exceptions import ClientError, EndpointConnectionError

from acceptance_run import arguments
from acceptance_run.account import Account
from acceptance_run.errors import ConnectionLost, SignInFailed
from acceptance_run.host import SpareHost
from acceptance_run.outages import Outages
from acceptance_run.programs import Ended, Programs
from acceptance_run.record import TAG, Record
from acceptance_run.trial import CA, USER_PASSWORD, Trial

WORDS = ["--profile=lent", "--subnet=subnet-1", "--aws-root=a", "--manufacturer-root=m", "--host=spare", "--source=i-1"]
ACCOUNT = "111122223333"
CLUSTER = "cluster-aaaaaaaaaab"
ENTRY = "Time: x, usecs:1\nSequence No : 0x1\nOpcode : CN_LOGOUT (0x1)\nResponse : 0:HSM Return: SUCCESS"


def refusal(code="CloudHsmInvalidRequestException", status=400):
    return ClientError({"Error": {"Code": code}, "ResponseMetadata": {"HTTPStatusCode": status}}, "Operation")


class Time:
    """Stands in for the module `time`."""

    def __init__(self):
        self.now = 0.0

    def monotonic(self):
        return self.now

    def sleep(self, seconds):
        self.now += seconds


class MadeUpAccount(Account):
    def __init__(self, record, time):
        super().__init__(record.site, ACCOUNT)
        self._time = time
        self._numbers = count()
        self.cluster = {
            "ClusterId": CLUSTER,
            "State": "ACTIVE",
            "HsmType": "hsm2m.medium",
            "Mode": "FIPS",
            "SubnetMapping": {"a": "subnet-1", "b": "subnet-2"},
            "TagList": [{"Key": TAG, "Value": record.run_id}],
            "Hsms": [],
        }
        self.all_clusters = [self.cluster]
        self.down_until = 0.0
        self.sent = []
        """The operations that have arrived."""
        self.before_order = self.after_order = lambda request: None
        """May raise an error."""
        self.restored_state = "ACTIVE"
        self.minutes_ago = [3, 2, 1]
        self.key_count = 2
        self.log = lambda hsm: [ENTRY]
        self.trail = [{"CloudTrailEvent": CLUSTER}]
        self.quota_values = {"clusters": 4, "hsms": 6}
        self._create_hsm(AvailabilityZone="a")
        self._create_hsm(AvailabilityZone="b")

    def sign_in(self):
        if self._time.now < self.down_until:
            raise SignInFailed("no connection")

    def clusters(self):
        if self._time.now < self.down_until:
            raise EndpointConnectionError(endpoint_url="http://127.0.0.1:1")
        return copy.deepcopy(self.all_clusters)

    def backups(self, cluster_ids):
        return [{"BackupId": "backup-1", "BackupState": "READY"}]

    def interfaces(self, filter_name, value):
        return []

    def quotas(self):
        return self.quota_values

    def metric_by_time(self, hsm, name):
        now = datetime.now(UTC)
        return {now - timedelta(minutes=minutes): self.key_count for minutes in self.minutes_ago}

    def first_log_entries(self, hsm, count):
        return self.log(hsm)

    def events(self, name):
        return self.trail

    def order(self, operation, **request):
        self.before_order(request)
        self.call(operation, **request)
        self.after_order(request)

    def call(self, operation, service="", **request):
        self.sent.append(operation)
        getattr(self, f"_{operation}")(**request)

    def _create_hsm(self, **request):
        number = next(self._numbers)
        cluster = self._cluster_of(request)
        hsm = {"HsmId": f"hsm-{number}", "State": "ACTIVE", "EniId": f"eni-{number}", "ClusterId": cluster["ClusterId"]}
        hsm |= {"AvailabilityZone": request["AvailabilityZone"], "EniIp": request.get("IpAddress", f"127.0.0.{number}")}
        cluster["Hsms"].append(hsm)

    def _delete_hsm(self, **request):
        cluster = self._cluster_of(request)
        cluster["Hsms"] = [hsm for hsm in cluster["Hsms"] if hsm["HsmId"] != request["HsmId"]]

    def _cluster_of(self, request):
        return {cluster["ClusterId"]: cluster for cluster in self.all_clusters}[request.get("ClusterId", CLUSTER)]

    def _create_cluster(self, **request):
        is_restored = "SourceBackupId" in request
        cluster_id = "cluster-restored" if is_restored else "cluster-new"
        state = self.restored_state if is_restored else "UNINITIALIZED"
        self.all_clusters.append({**request, "ClusterId": cluster_id, "State": state, "Hsms": []})

    def _delete_cluster(self, **request):
        self.all_clusters = [cluster for cluster in self.all_clusters if cluster["ClusterId"] != request["ClusterId"]]


class MadeUpHost(SpareHost):
    def __init__(self, record, time):
        super().__init__(record, None)
        self._time = time
        self.down_until = 0.0
        self.entries = []
        self.ca = "own CA"
        self.answer = lambda line, pin: {"error_code": 0, "data": {"matched_keys": [], "total_key_count": 2}}
        self.changes = []

    def require_answer(self):
        if self._time.now < self.down_until:
            raise ConnectionLost("ssh exited with 255", "Connection timed out")

    def cli(self, line, pin=""):
        self.require_answer()
        return self.answer(line, pin)

    def connect_to(self, addresses, ca):
        self.require_answer()
        self.changes.append(addresses)

    def configure_cli(self, options):
        self.changes.append(options)

    def set_password(self, line, password, admin_password=""):
        self.changes.append(line)
        return {"error_code": 0}

    def _entries(self, *, strict=True):
        self.require_answer()
        return self.entries

    def _read(self, path):
        return self.ca


class MadeUpPrograms(Programs):
    def __init__(self, folder):
        super().__init__(folder, lock=0)
        self.lines = []
        self.answer = lambda line: Ended(0, b"", "")

    def run(self, command, **_):
        self.lines.append(" ".join(command[1:]))
        return self.answer(self.lines[-1])


def made_up_trial(folder, time):
    """A run whose cluster is ACTIVE and has two HSMs."""
    record = Record.create(folder, arguments.parse(WORDS)[1], ACCOUNT)
    (record.folder / CA).write_text("own CA")
    (record.folder / USER_PASSWORD).write_text("right")
    trial = Trial(record, MadeUpAccount(record, time), MadeUpPrograms(record.folder))
    trial.host = MadeUpHost(record, time)
    trial.outages = Outages(trial.account, trial.host, trial.watch, trial.tell)
    trial.watch.look()
    return trial
