"""CloudHSM in memory with its own pace: slow states, late listings, lost and late answers, failed and replaced HSMs."""

from collections import Counter
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import partial
from random import Random

from botocore.exceptions import ClientError
from support.aws.memory_aws import CREATION_FAILED, FakePlane
from support.model.harm import HarmWatch
from support.model.timeline import DAY, MINUTE, Timeline, moment
from support.model.true_cluster import TrueCluster
from support.sample_cluster import REGION, ZONES, hsm, three_hsms

from hsmctl.aws.cluster import Backup, BackupState, Cluster, ClusterState, HsmState
from hsmctl.aws.errors import CloudHsmRefusal, aws_errors
from hsmctl.base.errors import Conflict, Unreachable

REPLACEMENT_TAKES = 5 * MINUTE
INTERNAL_FAILURE = "CloudHsmInternalFailureException"
SERVICE_ERROR = "CloudHsmServiceException"
INVALID_REQUEST = "CloudHsmInvalidRequestException"
_ANSWER_SECONDS = 60
"""How long hsmctl waits for the answer to a change."""


class Reading(StrEnum):
    """What AWS may do while an HSM has failed or is being replaced; none of it is confirmed."""

    DEGRADED_CLUSTER = "degraded cluster"
    REFUSED_CHANGES = "refused changes"
    FULL_QUOTA = "full quota"
    OLD_GOES_FIRST = "old goes first"
    """The old HSM is no longer listed while its successor is being created."""


class Killed(BaseException):
    """Ends the process."""


@dataclass
class Mishaps:
    """What goes wrong during one command."""

    arrives: float = 0
    """Seconds until the first change reaches AWS."""
    lost: bool = False
    """Whether the first change never reaches AWS."""
    silent: int = 0
    """How many reads get no answer."""
    dies: int = 0
    """The process ends at this call; 0 is never."""
    sleeps: int = 0
    """The machine sleeps for a day at this call; 0 is never."""
    disk_full: bool = False
    calls: int = field(default=0, compare=False)


def _fail_order(code):
    answer = {
        "Error": {"Code": code, "Message": "The request was rejected."},
        "ResponseMetadata": {"HTTPStatusCode": 500 if code == INTERNAL_FAILURE else 400},
    }
    with aws_errors("cloudhsm:CreateHsm"):
        raise ClientError(answer, "CreateHsm")


class Cloud(FakePlane):
    """Implements ControlPlane for the clusters `orders` and `billing`."""

    def __init__(self, seed):
        super().__init__()
        self.timeline = Timeline()
        self.mishaps = Mishaps()
        self.obstacles = set()
        self.metric_reads_to_lose = 0
        self.true = {}
        self.harms = HarmWatch(self)
        self.open_operations = set()
        self.running_step = None
        """The operation and number of the step whose start was journaled last."""
        self.purchases = []
        """The step that asked for each accepted purchase."""
        self.before_deletion = None
        """Called with the cluster and the HSM whenever hsmctl asks for a deletion."""
        self.after_creation = lambda hsm_id: None
        """Called whenever an HSM that somebody has ordered has joined."""
        self.after_record = lambda kind, fields: None
        """Called whenever hsmctl has written a record to a journal."""
        self.backup_list = ()
        self.readings = set()
        self.refusing_zones = set()
        self.order_errors = []
        """The codes with which the next orders of HSMs fail."""
        self.zone_errors = {}
        """By zone, the code with which all orders fail."""
        self.taken_addresses = set()
        """The addresses that other interfaces of the VPC have."""
        self.configured = {}
        """By client host, addresses that only hsmctl changes. If empty, somebody keeps the hosts up to date."""
        self.successors = {}
        """For each HSM that AWS has begun to replace unasked, the id of the new one."""
        self.first_metrics_after = 10 * MINUTE
        """How long after it has become ACTIVE a successor is first measured."""
        self.minutes_between_counts = 1
        self.range_reads = []
        """The length of each time for which the lowest and highest counts were asked for."""
        self._number = 0
        self._deletions = Counter()
        for name, cluster_id, size in (("orders", "cluster-a2b3c4d5e6f", 3), ("billing", "cluster-g2h3i4j5k6l", 2)):
            hsms = tuple(self._new_hsm(zone, HsmState.ACTIVE) for zone in ZONES[:size])
            self.held[cluster_id] = replace(three_hsms(), cluster_id=cluster_id, hsms=hsms, tags={"Name": name})
            hsm_ids = [member.hsm_id for member in hsms]
            self.true[cluster_id] = TrueCluster(cluster_id, name, hsm_ids, self.timeline, Random(f"{seed} {name}"))
            self._back_up_daily(cluster_id)

    def call(self, *_):
        """Let the process sleep or die here if its time has come. A dead one makes no further call."""
        mishaps = self.mishaps
        mishaps.calls += 1
        if mishaps.calls == mishaps.sleeps:
            self.timeline.sleep(DAY)
        if 0 < mishaps.dies <= mishaps.calls:
            raise Killed

    def clusters(self, ids=()):
        self._read()
        return tuple(self._as_shown(cluster) for name, cluster in self.held.copy().items() if not ids or name in ids)

    def backups(self, cluster_id=None):
        self._read()
        return super().backups(cluster_id)

    def create_hsm(self, cluster_id, zone, address=None):
        step = self.running_step
        new_hsm = self._new_hsm(zone, HsmState.CREATE_IN_PROGRESS, address)

        def accept():
            self._check_accepts_changes(cluster_id, "CreateHsm")
            if Reading.FULL_QUOTA in self.readings:
                raise CloudHsmRefusal("cloudhsm:CreateHsm refused", "The account has reached its limit of HSMs")
            if zone in self.refusing_zones:
                raise CloudHsmRefusal("cloudhsm:CreateHsm refused", "The request cannot be fulfilled")
            # If somebody deletes an HSM of the zone, the one that was bought looks like its replacement by AWS.
            self.purchases.append((step, self._deletions[cluster_id, zone]))
            self._start_creation(cluster_id, new_hsm)

        if code := self.order_errors.pop(0) if self.order_errors else self.zone_errors.get(zone):
            self.call()
            _fail_order(code)
        if address in self.taken_addresses:
            self.call()
            _fail_order(INVALID_REQUEST)
        self._send(accept)
        return new_hsm

    def create_cluster(self, *, subnets, **wanted):
        step = self.running_step
        cluster_id = self._new_id("cluster")
        cluster = Cluster(
            cluster_id=cluster_id,
            state=ClusterState.CREATE_IN_PROGRESS,
            region=REGION,
            hsm_type=wanted["hsm_type"],
            mode=wanted["mode"],
            subnets=dict(zip(ZONES, subnets, strict=False)),
            created=moment(self.timeline.now),
        )

        def accept():
            self.purchases.append(step)
            finished = replace(cluster, state=ClusterState.UNINITIALIZED)
            self.timeline.later(5, partial(self.held.update, {cluster_id: cluster}))
            self.timeline.later(60, partial(self.held.update, {cluster_id: finished}))

        self._send(accept)
        return cluster

    def delete_hsm(self, cluster_id, hsm_id):
        delete = self.harms.watched_deletion(cluster_id, hsm_id)

        def accept():
            self._check_accepts_changes(cluster_id, "DeleteHsm")
            if self.states(cluster_id).get(hsm_id) in (None, HsmState.DELETE_IN_PROGRESS):
                raise CloudHsmRefusal("cloudhsm:DeleteHsm refused", f"no HSM {hsm_id}")
            delete()

        self.before_deletion(self.true[cluster_id], hsm_id)
        self._send(accept)

    def states(self, cluster_id):
        return {member.hsm_id: member.state for member in self.held[cluster_id].hsms}

    def add_hsm(self, cluster_id, zone):
        self._start_creation(cluster_id, self._new_hsm(zone, HsmState.CREATE_IN_PROGRESS))

    def start_deletion(self, cluster_id, hsm_id):
        self._deletions[cluster_id, self._zone(cluster_id, hsm_id)] += 1
        self.set_state(cluster_id, hsm_id, HsmState.DELETE_IN_PROGRESS)
        self.true[cluster_id].leave(hsm_id)
        self.timeline.later(100, partial(self._unlist, cluster_id, hsm_id))
        self.timeline.later(130, partial(self._back_up, cluster_id))

    def replace_hsm(self, cluster_id, hsm_id):
        """Replace an HSM by one with another id and address, as CloudHSM can."""
        new_hsm = self._new_hsm(self._zone(cluster_id, hsm_id), HsmState.ACTIVE)
        self._unlist(cluster_id, hsm_id)
        self.true[cluster_id].leave(hsm_id)
        self._list(cluster_id, new_hsm)
        self.true[cluster_id].join(new_hsm.hsm_id)

    def begin_replacement(self, cluster_id, hsm_id):
        """Replace an HSM as AWS does: on the same interface and address, within five minutes, and unseen by CloudTrail.

        Nothing happens if the HSM is joining, leaving, gone, or being replaced already.
        """
        if self.states(cluster_id).get(hsm_id) not in (HsmState.ACTIVE, HsmState.DEGRADED) or hsm_id in self.successors:
            return
        old = next(member for member in self.held[cluster_id].hsms if member.hsm_id == hsm_id)
        successor = replace(old, hsm_id=self._new_id("hsm"), state=HsmState.CREATE_IN_PROGRESS, message="")
        self.successors[hsm_id] = successor.hsm_id
        self._list(cluster_id, successor)
        if Reading.OLD_GOES_FIRST in self.readings:
            self._unlist(cluster_id, hsm_id)
            self.true[cluster_id].leave(hsm_id)
        self.timeline.later(REPLACEMENT_TAKES, partial(self._finish_replacement, cluster_id, hsm_id))

    def replace_if_failed(self, cluster_id, hsm_id, after):
        """Replace an HSM so many seconds from now, unless it works by then."""

        def begin():
            if hsm_id in self.failed_ids(cluster_id):
                self.begin_replacement(cluster_id, hsm_id)

        self.timeline.later(after, begin)

    def maintain(self, cluster_id, pause=15 * MINUTE):
        """Replace the present HSMs in turn, beginning now; `pause` is from the end of one to the start of the next."""
        first, *others = self.states(cluster_id)
        self.begin_replacement(cluster_id, first)
        for turn, hsm_id in enumerate(others, 1):
            self.timeline.later(turn * (REPLACEMENT_TAKES + pause), partial(self.begin_replacement, cluster_id, hsm_id))

    def failed_ids(self, cluster_id):
        states = self.states(cluster_id)
        hsms = self.true[cluster_id].hsms if cluster_id in self.true else {}
        degraded_ids = [hsm_id for hsm_id, state in states.items() if state is HsmState.DEGRADED]
        return [hsm_id for hsm_id, hsm in hsms.items() if hsm.is_dead or hsm.is_unhealthy or hsm_id in degraded_ids]

    def is_replacing(self, cluster_id):
        states = self.states(cluster_id)
        return any(states.get(hsm_id) is HsmState.CREATE_IN_PROGRESS for hsm_id in self.successors.values())

    def _finish_replacement(self, cluster_id, hsm_id):
        successor_id = self.successors[hsm_id]
        cluster = self.true[cluster_id]
        if self.states(cluster_id).get(successor_id) is not HsmState.CREATE_IN_PROGRESS:
            return
        self.set_state(cluster_id, successor_id, HsmState.ACTIVE)
        cluster.join(successor_id)
        cluster.hsms[successor_id].measured_from = self.timeline.now + self.first_metrics_after
        if hsm_id in cluster.hsms:
            self.set_state(cluster_id, hsm_id, HsmState.DELETE_IN_PROGRESS)
            cluster.leave(hsm_id)
            self.timeline.later(100, partial(self._unlist, cluster_id, hsm_id))

    def _as_shown(self, cluster):
        if Reading.DEGRADED_CLUSTER in self.readings and self.failed_ids(cluster.cluster_id):
            return replace(cluster, state=ClusterState.DEGRADED)
        return cluster

    def _check_accepts_changes(self, cluster_id, operation):
        if Reading.REFUSED_CHANGES in self.readings and (self.failed_ids(cluster_id) or self.is_replacing(cluster_id)):
            raise CloudHsmRefusal(f"cloudhsm:{operation} refused", "The cluster cannot be changed now")

    def set_state(self, cluster_id, hsm_id, state, message=""):
        cluster = self.held[cluster_id]
        hsms = [replace(old, state=state, message=message) if old.hsm_id == hsm_id else old for old in cluster.hsms]
        self.held[cluster_id] = replace(cluster, hsms=tuple(hsms))

    def _zone(self, cluster_id, hsm_id):
        return next(member.zone for member in self.held[cluster_id].hsms if member.hsm_id == hsm_id)

    def _read(self):
        self.call()
        if self.mishaps.silent:
            self.mishaps.silent -= 1
            self.timeline.sleep(10)
            raise Unreachable("cloudhsm:DescribeClusters", "no answer")

    def _send(self, accept):
        """Send a change: it can be lost, arrive late, or get its answer after the process has died."""
        self.call()
        delay = self.mishaps.arrives
        is_lost = self.mishaps.lost
        self.mishaps.arrives = 0
        self.mishaps.lost = False
        refusals = []

        def arrive():
            try:
                accept()
            except Conflict as error:
                refusals.append(error)

        if not is_lost:
            self.timeline.later(delay, arrive)
        if is_lost or delay > _ANSWER_SECONDS:
            self.timeline.sleep(_ANSWER_SECONDS)
            raise Unreachable("cloudhsm: no answer", "Read timeout")
        if delay:
            self.call()
        self.timeline.sleep(delay)
        self.call()
        if refusals:
            raise refusals[0]

    def _start_creation(self, cluster_id, new_hsm):
        self.timeline.later(5, partial(self._list, cluster_id, new_hsm))
        self.timeline.later(300, partial(self._finish_creation, cluster_id, new_hsm))

    def _finish_creation(self, cluster_id, new_hsm):
        if self.states(cluster_id).get(new_hsm.hsm_id) is not HsmState.CREATE_IN_PROGRESS:
            return
        if new_hsm.zone in self.full_zones:
            self.set_state(cluster_id, new_hsm.hsm_id, HsmState.DEGRADED, CREATION_FAILED)
            return
        self.set_state(cluster_id, new_hsm.hsm_id, HsmState.ACTIVE)
        self.true[cluster_id].join(new_hsm.hsm_id)
        self.after_creation(new_hsm.hsm_id)

    def _list(self, cluster_id, new_hsm):
        cluster = self.held[cluster_id]
        self.held[cluster_id] = replace(cluster, hsms=(*cluster.hsms, new_hsm))

    def _unlist(self, cluster_id, hsm_id):
        cluster = self.held[cluster_id]
        self.held[cluster_id] = replace(cluster, hsms=tuple(old for old in cluster.hsms if old.hsm_id != hsm_id))

    def _back_up_daily(self, cluster_id):
        self._back_up(cluster_id)
        if cluster_id in self.true:
            self.true[cluster_id].back_up(self.true[cluster_id].hsms)
        self.timeline.later(DAY, partial(self._back_up_daily, cluster_id))

    def _back_up(self, cluster_id):
        backup_id = f"backup-{len(self.backup_list):011d}"
        created = moment(self.timeline.now)
        backup = Backup(backup_id=backup_id, state=BackupState.READY, cluster_id=cluster_id, created=created)
        self.backup_list = (*self.backup_list, backup)

    def _new_hsm(self, zone, state, address=None):
        hsm_id = self._new_id("hsm")
        block, place = divmod(self._number, 256)
        return hsm(hsm_id, zone, address or f"127.16.{9 + block}.{place}", state)

    def _new_id(self, kind):
        self._number += 1
        return f"{kind}-" + f"{self._number:011d}".translate(str.maketrans("0123456789", "xabcdefghi"))
