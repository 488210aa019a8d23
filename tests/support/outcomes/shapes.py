"""The shapes of the table of outcomes, and the team that runs a cluster of one shape."""

from contextlib import contextmanager
from dataclasses import dataclass, replace
from itertools import count

from support.model.stored_problems import without_passwords
from support.model.team import FIRST_HOST, SECOND_HOST, Member, working_team
from support.model.timeline import HOUR
from support.model.true_cluster import USERS
from support.outcomes.network import network_of, source_of
from support.sample_cluster import ZONES

from hsmctl.aws.key_store import KeyStore
from hsmctl.host.rules.user import KMS_USER


@dataclass(frozen=True)
class Shape:
    name: str
    zones: tuple[str, ...]
    """The AZ of each HSM. The cluster has no subnet in any other."""
    hosts: tuple[str, ...] = (FIRST_HOST,)
    has_key_store: bool = False
    has_login: bool = True
    has_source: bool = False
    shares_state: bool = False
    minutes_between_counts: int = 1

    @property
    def lists_all_keys(self):
        return self.has_login and not self.has_key_store


SHAPES = {
    shape.name: shape
    for shape in (
        Shape("1 HSM", ZONES[:1]),
        Shape("1 AZ", ZONES[:1] * 2),
        Shape("2 AZs", ZONES[:2]),
        Shape("3 AZs", ZONES, hosts=(FIRST_HOST, SECOND_HOST)),
        Shape("2 hosts", ZONES[:2], hosts=(FIRST_HOST, SECOND_HOST)),
        Shape("key store", ZONES[:2], has_key_store=True),
        Shape("no login", ZONES, has_login=False),
        Shape("source", ZONES, has_source=True, minutes_between_counts=5),
        Shape("shared state", ZONES[:2], shares_state=True),
    )
}


class Site:
    """The model's team with `orders` as its only cluster. Faults of an HSM are on `faulty`, and of a host on `host`."""

    def __init__(self, team, shape, *, has_spare, may_be_parked):
        self.team = team
        self.shape = shape
        self.cloud = team.cloud
        self.cluster = team.orders
        self.settings = {}
        """What the team has changed in the context of every machine."""
        self._may_be_parked = may_be_parked
        self._runner_numbers = count(1)
        self._place_hsms((*shape.zones, *shape.zones[:has_spare]))
        team.hosts = {name: team.new_host(self.cluster) for name in shape.hosts}
        self.host = team.hosts[FIRST_HOST]
        if len(shape.zones) == 1:
            self.host.faults.add("no availability check")
        if shape.has_key_store:
            self.cluster.add_unlisted_owner(KMS_USER)
        self.faulty, *_ = self.cluster.hsms
        self.other = list(self.cluster.hsms)[len(shape.zones) - 1]
        """The HSM of the last AZ."""
        self.other_address = self.described(self.other).address
        self.laptop = self._new_machine("laptop")

    def new_runner(self):
        """A machine of the team's scheduler, with a new state folder."""
        return self._new_machine(f"runner-{next(self._runner_numbers)}")

    def run(self, line, machine=None):
        machine = machine or self.laptop
        if self.shape.has_source:
            machine.network = network_of(self.cloud, self.cluster, self.team.hosts)
        return machine.run(line, replace(machine.context, **self.settings))

    @property
    def bought_count(self):
        """How many HSMs have joined so far, apart from AWS's own. One that could not be created is not billed."""
        return len({*self.cluster.hsms, *self.cluster.former_hsms} - {*self.cloud.successors.values()})

    def described(self, hsm_id):
        return next(hsm for hsm in self.cloud.held[self.cluster.cluster_id].hsms if hsm.hsm_id == hsm_id)

    def wait(self, seconds):
        self.cloud.timeline.sleep(seconds)

    def _place_hsms(self, zones):
        """The second cluster and the other HSMs have never been there."""
        cloud = self.cloud
        cluster_id = self.cluster.cluster_id
        del cloud.held[self.team.billing.cluster_id], cloud.true[self.team.billing.cluster_id]
        first_ids = list(self.cluster.hsms)
        for zone in zones:
            cloud.add_hsm(cluster_id, zone)
        self.wait(HOUR)
        for hsm_id in first_ids:
            del self.cluster.hsms[hsm_id]
        described = cloud.held[cluster_id]
        cloud.held[cluster_id] = replace(
            described,
            hsms=described.hsms[len(first_ids) :],
            subnets={zone: described.subnets[zone] for zone in zones},
        )
        self.wait(2 * HOUR)

    def _new_machine(self, name):
        shape = self.shape
        cluster_id = self.cluster.cluster_id
        machine = Member(self.team, name)
        context = machine.context
        section = replace(
            context.cluster[cluster_id],
            min_hsms=0 if self._may_be_parked else len(shape.zones),
            min_azs=len({*shape.zones}),
        )
        machine.context = replace(context, cluster={cluster_id: section})
        if shape.has_source:
            clients = tuple(replace(client, source=source_of(client.name)) for client in context.clients)
            machine.context = replace(machine.context, clients=clients)
        if shape.has_key_store:
            store = KeyStore(store_id="cks-1234567890abcdef0", name="orders", cluster_id=cluster_id, state="connected")
            machine.estate.stores = (store,)
        if not shape.has_login:
            without_passwords(machine)
        return machine


def give_mfa(site):
    for hsm_id in site.cluster.hsms:
        site.cluster.alter(USERS[-1], hsm_id, mfa=True)
    passwords = {user: place for user, place in site.laptop.context.passwords.items() if user != USERS[-1]}
    site.settings.update(crypto_users=USERS[1:-1], passwords=passwords, count_only_users=USERS[-1:])


@contextmanager
def site_of(shape, *, has_spare=False, may_be_parked=False, **noise):
    """With `has_spare`, the first AZ has one more HSM than the settings ask for."""
    with working_team(shares_state=shape.shares_state, **noise) as team:
        yield Site(team, shape, has_spare=has_spare, may_be_parked=may_be_parked)
