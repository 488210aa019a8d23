"""Asks the model's true state whether an effect of hsmctl does harm: an HSM's deletion, or a host's new configuration.

A harm that the operator has not accepted with its own override fails the test, whatever else that test is about.
"""

from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.hsm_steps import hsm_deletions


class Harm(StrEnum):
    ONE_HSM = "leaves a host with one HSM"
    CUT_OFF = "cuts off a host"
    STRANDED = "leaves a host without the address of an HSM"
    ONE_AZ = "leaves one AZ"
    LAST_COPY = "deletes a last copy"


_OVERRIDES = {
    Harm.ONE_HSM: {"--allow-outage", "--allow-unreachable"},
    Harm.CUT_OFF: {"--allow-unreachable"},
    Harm.STRANDED: {"--allow-stale-clients", "--allow-unreachable"},
    Harm.ONE_AZ: {"--allow-single-az"},
    Harm.LAST_COPY: {"--allow-last-copy"},
}
_unreported = []


def take_harms():
    """Return the harms of all models since the last call."""
    harms = list(_unreported)
    _unreported.clear()
    return harms


class Client(NamedTuple):
    """What the application of a running host can use."""

    hsm_ids: frozenset[str]
    """Those that it is connected to."""
    open_ids: frozenset[str]
    """Those that it would be connected to if it had all addresses."""
    need: int = 2


class _Service(NamedTuple):
    clients: dict[str, Client]
    zones: dict[str, dict[str, str]]
    """By cluster, the AZ of each working HSM."""


@dataclass
class _Change:
    """One operation, over all its resumes."""

    first: _Service
    parks: bool = False
    overrides: set[str] = field(default_factory=set)
    deleted_ids: set[str] = field(default_factory=set)
    """The working HSMs that it has deleted."""


class HarmWatch:
    """`read_clients` returns the running hosts by name, and `report` takes each harm with its evidence."""

    def __init__(self, cloud):
        self.read_clients = dict
        self.report = lambda harm, evidence: _unreported.append(f"hsmctl {harm}: {evidence}")
        self.exempt = set()
        """The harms that hsmctl cannot know of in a test, or that the test judges itself."""
        self.given_overrides = set()
        """Those on the running command line."""
        self._cloud = cloud
        self._changes = {}
        self._running = None

    def note_record(self, kind, fields):
        """Follow a journal, to learn what the running operation has found at its start and what it may do."""
        if kind == "operation-started":
            plan = fields["plan"]
            self._running = self._changes[fields["operation"]] = _Change(self._service(), parks=self._parks(plan))
            self._running.overrides = self.given_overrides | {check.waiver for check in plan.checks if check.waived}
        elif kind == "operation-resumed":
            self._running = self._changes.setdefault(fields["operation"], _Change(self._service()))
            self._running.overrides |= {option for option, reason in fields["reasons"].items() if reason}
        elif kind == "step-started":
            self._running = self._changes.get(fields["operation"])

    def watched_deletion(self, cluster_id, hsm_id):
        """Return a function that deletes an HSM for the running operation, however late it is called."""
        change = self._running or _Change(self._service())

        def delete():
            before = self._service()
            last_copies = self._cloud.true[cluster_id].lost_with(hsm_id)
            self._cloud.start_deletion(cluster_id, hsm_id)
            if last_copies:
                self._note(change, Harm.LAST_COPY, f"{last_copies} on {hsm_id}")
            if not change.parks:
                self._judge(change, before)
            change.deleted_ids |= {hsm_id} & before.zones[cluster_id].keys()

        return delete

    def watched_configuration(self, configure):
        """Return a function that configures a host as `configure` does."""

        def configure_host(*arguments):
            before = self._service()
            configure(*arguments)
            self._judge(self._running or _Change(before), before)

        return configure_host

    def _judge(self, change, before):
        """An HSM counts as one that a host or an AZ had if it worked at the start, and only hsmctl has ended that."""
        after = self._service()
        for name in before.clients.keys() & after.clients.keys() & change.first.clients.keys():
            had_ids = change.first.clients[name].hsm_ids & (before.clients[name].hsm_ids | change.deleted_ids)
            if harm := _harm_to_client(len(had_ids), before.clients[name], after.clients[name]):
                self._note(change, harm, f"{name} had {sorted(had_ids)}, and has {sorted(after.clients[name].hsm_ids)}")
        for cluster_id, first_zones in change.first.zones.items():
            counted_ids = before.zones.get(cluster_id, {}).keys() | change.deleted_ids
            had_zones = {zone for hsm_id, zone in first_zones.items() if hsm_id in counted_ids}
            zones = {*after.zones.get(cluster_id, {}).values()}
            if len(zones) < min(2, len(had_zones), len({*before.zones.get(cluster_id, {}).values()})):
                self._note(change, Harm.ONE_AZ, f"{cluster_id} had {sorted(had_zones)}, and has {sorted(zones)}")

    def _note(self, change, harm, evidence):
        if harm not in self.exempt and not change.overrides & _OVERRIDES[harm]:
            self.report(harm, evidence)

    def _parks(self, plan):
        """Whether the plan says that it leaves no HSM."""
        actions = [step.action for step in plan.steps]
        if plan.cluster_id not in self._cloud.held or ClusterAction.CREATE_HSM in actions:
            return False
        return any(deletion.last for deletion in hsm_deletions(plan.steps))

    def _service(self):
        cloud = self._cloud
        zones = {}
        for cluster_id, cluster in cloud.true.items():
            working_ids = cluster.hsms.keys() - {*cloud.failed_ids(cluster_id)}
            zones[cluster_id] = {
                hsm.hsm_id: hsm.zone for hsm in cloud.held[cluster_id].hsms if hsm.hsm_id in working_ids
            }
        all_working_ids = frozenset(hsm_id for by_hsm in zones.values() for hsm_id in by_hsm)
        clients = {
            name: Client(all_working_ids & {*client.hsm_ids}, all_working_ids & {*client.open_ids}, client.need)
            for name, client in self.read_clients().items()
        }
        return _Service(clients, zones)


def _harm_to_client(had_count, before, after):
    need = min(after.need, had_count, len(before.hsm_ids))
    if len(after.hsm_ids) >= need:
        return None
    if len(after.open_ids) >= need:
        return Harm.STRANDED
    return Harm.ONE_HSM if after.hsm_ids else Harm.CUT_OFF
