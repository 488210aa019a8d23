"""Holds hsmctl to its promises. It knows the true clusters and what commands printed, and none of hsmctl's rules.

The message of a broken promise has its kind before the first colon.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from enum import Flag, auto

from support.model.cloudwatch import LATEST
from support.model.timeline import DAY, LONG_AGO, MINUTE
from support.model.true_cluster import CRYPTO_USER, USERS, is_key

from hsmctl.aws.cluster import HsmState

SETTLED = 30 * MINUTE
"""After so long without a change, counts and logs show a cluster as it is."""


class Sight(Flag):
    """What a command looks at."""

    COUNTS = auto()
    USERS = auto()
    POLICIES = auto()
    KEYS = auto()
    HOST = COUNTS | USERS | POLICIES
    ALL = HOST | KEYS


@dataclass
class Knowledge:
    """What one machine must and may say about one cluster."""

    reported: dict[str, float] = field(default_factory=dict)
    """The items that it must name, with the time of their last report."""
    suspects: set[str] = field(default_factory=set)
    """The items that it may name: those that were out of order since it last could see them."""
    policies_reported: bool = False
    saw_repair: bool = False
    """Whether a look has cleared a suspect since `status` was last judged."""


@dataclass(frozen=True)
class Change:
    """A running command that may delete HSMs."""

    machine: object
    line: str
    """For a resumed operation, the line that began it."""
    began: float


class Judge:
    def __init__(self, cloud, machines, situations):
        self._cloud = cloud
        self._machines = machines
        self._situations = situations
        self._knowledge = defaultdict(Knowledge)
        self._violations = []
        self.holds = set()
        """The machines and clusters for which a hold is in force."""
        self.change = None
        cloud.before_deletion = self._judge_deletion

    def team(self, machine):
        """The machines that learn at once what this one stores."""
        if machine.bucket and not machine.bucket.down:
            return self._machines
        return [machine]

    def visible(self, machine, cluster, sight):
        """The items that a command can list on the HSMs that the client host reaches."""
        if "host down" in cluster.obstacles or not cluster.reached:
            return set()
        names = set(USERS) if Sight.USERS in sight else set()
        if Sight.KEYS in sight:
            owners = [owner for owner in machine.owners if _can_log_in(machine, cluster, owner)]
            names |= {label for label, owner in cluster.owners.items() if owner in owners}
        return names

    def reaches_every_hsm(self, cluster):
        states = self._cloud.states(cluster.cluster_id)
        return set(states.values()) == {HsmState.ACTIVE} and len(cluster.reached) == len(states)

    def follow_truth(self):
        """After a step: raise what was noticed inside its command, and note what is out of order now."""
        assert not self._violations, self._violations[0]
        purchases = Counter(self._cloud.purchases)
        assert max(purchases.values(), default=0) <= 1, f"bought more than once: {purchases}"
        for machine in self._machines:
            refusals = machine.consoles.refusals
            assert len(refusals) == len(set(refusals)), f"a refused PIN was tried again: {refusals}"
        for cluster in self._cloud.true.values():
            wrong = wrong_items(cluster)
            for machine in self._machines:
                knowledge = self._knowledge[machine.name, cluster]
                knowledge.suspects |= wrong | arguably_lost(cluster)
                knowledge.reported = {name: at for name, at in knowledge.reported.items() if name in wrong}
                knowledge.policies_reported &= bool(cluster.policy_faults)

    def judge_verdict(self, machine, cluster, sight, ran):
        """A check does not pass over what it could see or could not look at."""
        visible = self.visible(machine, cluster, sight)
        faults = {name for name in visible if cluster.differs(name, cluster.reached)}
        states = self._cloud.states(cluster.cluster_id)
        if not ran.code and HsmState.ACTIVE not in states.values():
            assert "parked" in ran.out, "a check passes without an HSM, and does not say that the cluster is parked"
            return
        if sight is not Sight.COUNTS:
            faults |= cluster.obstacles
            faults |= {hsm_id for hsm_id, state in states.items() if state is HsmState.ACTIVE} - set(cluster.reached)
        if Sight.POLICIES in sight:
            faults |= cluster.policy_faults
        if Sight.KEYS in sight and machine.owners and not _has_usable_password(cluster, machine.owners[0]):
            faults.add("no login")
        if Sight.COUNTS in sight:
            faults |= self._cloud.obstacles & {"metrics denied"}
            if len(set(self._settled_counts(cluster).values())) > 1:
                faults.add("unequal counts")
        assert ran.code or not faults, f"a check passes over a fault: {faults}"

    def note_look(self, machine, cluster, sight, accused, wrong_before):
        """A look has run to its end, and has accused these items."""
        wrong = wrong_items(cluster)
        false_alarms = accused - wrong - self._knowledge[machine.name, cluster].suspects
        assert not false_alarms, f"a check accuses what is in order: {false_alarms}"
        in_order = set()
        if self.reaches_every_hsm(cluster):
            in_order = self.visible(machine, cluster, sight) - wrong - wrong_before - arguably_lost(cluster)
        in_order = {name for name in in_order if cluster.copies(name) or self._logs_deletion(cluster, name, sight)}
        reads_policies = Sight.POLICIES in sight and self.visible(machine, cluster, sight)
        for member in self.team(machine):
            knowledge = self._knowledge[member.name, cluster]
            knowledge.reported |= dict.fromkeys(accused & wrong, self._cloud.timeline.now)
            knowledge.policies_reported |= bool(reads_policies and cluster.policy_faults)
            if knowledge.suspects & in_order:
                knowledge.saw_repair = True
                self._situations["a repair was seen" if member is machine else "a colleague saw a repair"] += 1
            if not machine.bucket or not machine.bucket.down:
                knowledge.suspects -= in_order

    def excuse(self, machine, cluster, names):
        """The operator has accepted the loss of these items, or dismissed their problems."""
        for member in self._machines if machine.bucket else [machine]:
            for name in names:
                self._knowledge[member.name, cluster].reported.pop(name, None)

    def expects_something(self, machine, cluster):
        """Whether `status` must show a problem now, or must just have dropped one."""
        knowledge = self._knowledge[machine.name, cluster]
        return bool(knowledge.reported or knowledge.policies_reported or knowledge.saw_repair)

    def judge_status(self, machine, cluster, lines):
        knowledge = self._knowledge[machine.name, cluster]
        knowledge.saw_repair = False
        alarms = [line for line in lines if line.cluster_id == cluster.cluster_id and line.is_alarm]
        if not cluster.hsms:
            return
        if machine.bucket and machine.bucket.down:
            assert alarms or not knowledge.reported, f"a reported problem is OK without S3: {knowledge.reported}"
            return
        named = {name for line in alarms for name in line.names}
        for name, reported_at in knowledge.reported.items():
            kind = "key" if is_key(name) else "user"
            if cluster.copies(name):
                self._situations[f"a reported {kind} still differed"] += 1
                self._situations["a report was a day old"] += self._cloud.timeline.now - reported_at > DAY
                assert name in named, f"a reported {kind} still differs and is OK: {name} on {machine.name}, {lines}"
            else:
                self._situations[f"a reported {kind} was lost"] += 1
                assert name in named, f"a reported {kind} is lost and not named: {name} on {machine.name}, {lines}"
        if knowledge.policies_reported:
            assert any(line.is_about_sync for line in alarms), f"a reported policy still differs and is OK: {lines}"
        stale = named - knowledge.suspects
        assert not stale, f"a repaired problem outlives a look: {stale} on {machine.name}, {alarms}"

    def judge_team(self, lines_by_machine):
        """Machines that share state agree. With different clocks, a problem can grow old on one of them first."""
        first, second = self._machines
        if len(self.team(first)) == 1:
            return
        # Counts end the doubt about a new key, and a slow clock gets them later.
        doubts = [line for lines in lines_by_machine for line in lines if " new and " in line.says]
        new_keys = {(line.cluster_id, name) for line in doubts for name in line.names}
        views = []
        for lines in lines_by_machine:
            about_sync = [line for line in lines if line.is_about_sync]
            if first.clock.ahead == second.clock.ahead:
                views.append({(line.cluster_id, line.about, line.severity) for line in about_sync})
            else:
                views.append({(line.cluster_id, name) for line in about_sync for name in line.names} - new_keys)
        self._situations["two machines showed a problem"] += bool(views[0])
        assert views[0] == views[1], f"two machines disagree: {views[0] ^ views[1]} in {lines_by_machine}"

    def knowable_last_copies(self, change, cluster, hsm_id):
        """The last copies on an HSM that were reported, that a listing shows, or that its count gives away."""
        if len(cluster.hsms) < 2:  # AWS keeps a backup of the last HSM
            return []
        reported = self._knowledge[change.machine.name, cluster].reported
        listed = set()
        if hsm_id in cluster.reached:
            listed = self.visible(change.machine, cluster, Sight.ALL)
        counts = self._settled_counts(cluster)
        hidden_keys = self.keys_behind_equal_counts(change, cluster, hsm_id)
        has_most_keys = len(counts) == len(cluster.hsms) and counts.pop(hsm_id, 0) > max(counts.values())
        old_enough = max(change.began, self._cloud.timeline.now - 6 * MINUTE)
        if self._is_known_to_have_failed(cluster, hsm_id):  # in doubt, so every last copy counts that is not brand new
            return [name for name in cluster.last_copies(hsm_id) if cluster.harmed_at.get(name, LONG_AGO) <= old_enough]
        names = []
        for name in cluster.last_copies(hsm_id):
            harmed_at = cluster.harmed_at.get(name, LONG_AGO)
            is_reported = name in reported and harmed_at < reported[name]
            is_listed = name in listed and cluster.differs(name, cluster.reached) and harmed_at <= old_enough
            if is_reported or is_listed or (has_most_keys and is_key(name)) or name in hidden_keys:
                names.append(name)
        return names

    def _is_known_to_have_failed(self, cluster, hsm_id):
        if hsm_id not in cluster.hsms:
            return False
        if self._cloud.states(cluster.cluster_id).get(hsm_id) is HsmState.DEGRADED:
            return True
        changed_at, counts = cluster.hsms[hsm_id].counts[-1]
        is_shown = self._cloud.timeline.now - changed_at > SETTLED and "metrics denied" not in self._cloud.obstacles
        return counts is None and is_shown

    def keys_behind_equal_counts(self, change, cluster, hsm_id):
        """The last copies of unlisted keys on an HSM that has more unlisted keys than every other.

        That shows in the counts, less the keys that can be listed. Of an HSM that the host does not reach, it is only
        known that it lacks the reported keys that all others have.
        """
        counts = self._settled_counts(cluster)
        if len(counts) < 2 or counts.keys() != cluster.hsms.keys() or hsm_id not in counts:
            return []
        if counts.keys() - {hsm_id, *cluster.reached}:
            return []
        listed = set(filter(is_key, self.visible(change.machine, cluster, Sight.ALL)))
        located = listed
        if hsm_id not in cluster.reached:
            reported = self._knowledge[change.machine.name, cluster].reported
            located = {name for name in listed & reported.keys() if cluster.copies(name, cluster.reached)}
        rest = {member_id: len(hsm.keys.keys() - located) for member_id, hsm in cluster.hsms.items()}
        if rest.pop(hsm_id) <= max(rest.values()):
            return []
        return [name for name in cluster.last_copies(hsm_id) if is_key(name) and name not in listed]

    def _judge_deletion(self, cluster, hsm_id):
        """It runs inside the command, which would take an exception for a bug of its own."""
        change = self.change
        self._situations["hsmctl deleted an HSM"] += 1
        if (change.machine.name, cluster) in self.holds:
            self._violations.append(f"an HSM was removed during a hold: {hsm_id}")
        if HsmState.CREATE_IN_PROGRESS in self._cloud.states(cluster.cluster_id).values():
            self._violations.append(f"an HSM was removed while another was being created: {hsm_id}")
        is_unequal = hsm_id in cluster.hsms and len(set(self._settled_counts(cluster).values())) > 1
        self._situations["a repair deleted an HSM"] += "--repair" in change.line
        if is_unequal and not {"--allow-unequal", "--repair"} & set(change.line.split()):
            self._violations.append(f"an HSM was removed despite unequal counts: {hsm_id}")
        last_copies = self.knowable_last_copies(change, cluster, hsm_id)
        if "--allow-last-copy" in change.line:
            self._situations["a last copy was given up with --allow-last-copy"] += bool(last_copies)
            self.excuse(change.machine, cluster, cluster.last_copies(hsm_id))
        elif last_copies:
            kind = "key" if is_key(last_copies[0]) else "user"
            self._violations.append(f"the last copy of a {kind} was destroyed: {last_copies} on {hsm_id}")
        elif len(cluster.hsms) > 1 and cluster.last_copies(hsm_id):
            self._situations["a last copy was destroyed that nothing showed"] += 1

    def _settled_counts(self, cluster):
        """The numbers of keys of the ACTIVE HSMs, if CloudWatch shows them beyond doubt."""
        is_settled = self._cloud.timeline.now - cluster.changed_at > SETTLED
        if cluster.is_busy or not is_settled or "metrics denied" in self._cloud.obstacles:
            return {}
        states = self._cloud.states(cluster.cluster_id)
        working = {hsm_id: hsm for hsm_id, hsm in cluster.hsms.items() if not hsm.is_dead}
        return {hsm_id: len(hsm.keys) for hsm_id, hsm in working.items() if states[hsm_id] is HsmState.ACTIVE}

    def _logs_deletion(self, cluster, name, sight):
        if sight is not Sight.ALL or name not in cluster.wholly_deleted or "logs denied" in self._cloud.obstacles:
            return False
        return self._cloud.timeline.now - cluster.deleted_at[name] > 2 * LATEST


def wrong_items(cluster):
    """The items that differ between HSMs, are locked, or are gone although nobody deleted them."""
    lost = {name for name in cluster.items if not cluster.copies(name) and name not in cluster.deleted_at}
    return lost | {name for name in cluster.items if cluster.differs(name) or cluster.is_locked(name)}


def arguably_lost(cluster):
    """What hsmctl may call lost, but need not.

    Only another value is left; or the rest of a half deleted item went; or a slow clock makes the logged creation and
    deletion of a key look like those of a later key with its handle.
    """
    names = {name for name in cluster.deleted_at.keys() - cluster.wholly_deleted if not cluster.copies(name)}
    names |= cluster.seen_too_early & cluster.wholly_deleted
    for label in cluster.owners:
        if {copy.is_genuine for copy in cluster.copies(label).values()} == {False}:
            names.add(label)
    return names


def _has_usable_password(cluster, owner):
    users = cluster.copies(owner, cluster.reached).values()
    return {user.password for user in users} == {CRYPTO_USER.password}


def _can_log_in(machine, cluster, owner):
    is_in_order = all(cluster.hsms[hsm_id].users.get(owner) == CRYPTO_USER for hsm_id in cluster.reached)
    was_refused = (cluster.cluster_id, owner) in machine.consoles.refusals
    return is_in_order and not was_refused and not machine.has_damaged_breaker and not machine.plane.mishaps.disk_full
