"""No check passes for counts, clusters or tokens that it has not seen, and one cause is one problem."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from support.answers.situations import SECOND, TWO_HOSTS, Situation, fall_sick, replace_client_ca
from support.command_run import hsmctl
from support.host.memory_clients import ADMIN_PASSWORD, Stored
from support.status.scheduled_world import KEYS, ScheduledWorld
from support.world import ACCOUNT, CLUSTER, HSMS, NOW, REGION, World, seed_keys

from hsmctl.base.errors import PinRefused
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC

OTHER_CLUSTER = "cluster-z2b3c4d5e6f"


class LateCounts(ScheduledWorld):
    silence = timedelta()
    """For how long the first HSM has published no key count."""

    def stand_in(self, connection):
        super().stand_in(connection)
        metrics = connection.outside[AwsMetrics]
        values = metrics._values

        def published(hsm_id, metric):
            until = self.clock.now() - self.silence * ((hsm_id, metric) == (HSMS[0], KEY_METRIC))
            return [sample for sample in values(hsm_id, metric) if sample.at <= until]

        metrics._values = published

    def add_counted_user(self):
        for users in self.consoles.cluster.users.values():
            users["batch"] = Stored("crypto-user", ADMIN_PASSWORD)
        self.estate.keys = {hsm_id: [6.0] * 30 for hsm_id in HSMS}
        self.context = replace(self.context, count_only_users=("batch",))

    def export(self):
        return self.run("metrics", "write", str(self.folder / "hsmctl.prom"), "--sync-every", "5m", "--require-keys")


@pytest.fixture
def world(tmp_path):
    return LateCounts.at(tmp_path)


@pytest.mark.parametrize("minutes", [17, 120])
def test_counted_keys_need_the_count_of_every_hsm(world, minutes):
    world.add_counted_user()
    world.silence = timedelta(minutes=minutes)
    plain = world.run("sync", "check")
    assert plain.code == 6
    assert "The keys of batch were not checked" in plain.out
    assert world.run("sync", "check", "--require-keys").code == 6
    assert world.run("status", "--all").code != 0
    assert world.export().code == 6


def test_listed_keys_need_no_counts(world):
    world.silence = timedelta(minutes=17)
    assert world.run("sync", "check", "--require-keys").code == 0
    assert world.export().code == 0


def test_counts_that_hide_a_missing_key_do_not_show_that_a_user_has_none(world):
    world.add_counted_user()
    world.estate.keys = {hsm_id: [float(len(KEYS))] * 30 for hsm_id in HSMS}
    world.lose_key()
    assert not world.run("sync", "check", "-o", "json").document["data"]["key_scope"]["complete"]


def test_a_weaker_check_does_not_replace_that_of_the_exporter(world):
    world.add_counted_user()
    world.run("sync", "check")
    world.context = replace(world.context, passwords={"batch": world.context.password})
    world.export()
    assert "batch" in world.consoles.cluster.attempts
    assert "hsmctl_not_asked{" not in (world.folder / "hsmctl.prom").read_text()


@pytest.mark.parametrize("options", ["", "--via each-hsm", f"{CLUSTER} --min-copies 1"])
def test_no_option_drops_the_comparison_of_the_tokens(world, options):
    tokens = tuple(TokenEntry(name=name, module="/lib/p11.so", password=world.context.password) for name in "ab")
    world.context = replace(world.context, tokens=tokens, clusters=(CLUSTER,))
    assert world.run("sync", "check", *options.split()).code == 0
    world.tokens.held["b"] = list(seed_keys(4))
    assert world.run("sync", "check", *options.split()).code == 1


def test_a_pin_that_the_library_refused_is_not_sent_by_cloudhsm_cli(world):
    token = TokenEntry(name="hsm", module="/lib/p11.so", user="crypto_user", password=world.context.password)
    world.context = replace(world.context, tokens=(token,))
    world.tokens.errors["hsm"] = PinRefused("hsm", "the PIN is wrong")
    assert world.run("sync", "check", "--min-copies", "1").code != 0
    assert world.consoles.cluster.attempts == []


@pytest.mark.parametrize("line", ["status", "status --all", "backup check", "sync check", "sync check --all-clusters"])
def test_without_a_cluster_nagios_gets_unknown(world, line):
    world.plane.held.clear()
    ran = world.run(*line.split(), "-o", "nagios")
    assert ran.code == 3
    assert f"{REGION}, account {ACCOUNT}" in ran.out


def test_an_unknown_id_in_the_settings_hides_no_other_cluster(world):
    world.context = replace(world.context, clusters=(CLUSTER, OTHER_CLUSTER))
    ran = world.run("status", "-o", "json")
    assert ran.code != 0
    assert [row["cluster_id"] for row in ran.document["data"]["clusters"]] == [CLUSTER]
    assert f"{OTHER_CLUSTER} not found" in ran.out


def test_snapshots_are_compared_only_where_both_cover(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    world = World()
    world.plane.held[OTHER_CLUSTER] = replace(world.plane.held[CLUSTER], cluster_id=OTHER_CLUSTER, hsms=())
    hsmctl(world, "posture", "snapshot", CLUSTER, "--out", "one.json")
    hsmctl(world, "posture", "snapshot", "--out", "all.json")
    assert hsmctl(world, "posture", "diff", "one.json", "-o", "name").out == ""
    narrowed = hsmctl(world, "posture", "diff", "all.json", "one.json")
    assert narrowed.code == 6
    assert f"{OTHER_CLUSTER}: the new snapshot does not cover it" in narrowed.out


@pytest.fixture
def two_hosts(tmp_path):
    world = Situation("", (), TWO_HOSTS, most_words=0).world(tmp_path)
    assert world.run("status", "--all").code == 0
    return world


def test_a_dead_hsm_is_blamed_on_no_host(two_hosts):
    fall_sick(two_hosts)
    two_hosts.contents.connected.remove(SECOND)
    assert "client app" not in two_hosts.run("status", "--all").out
    assert f"AWS reports {SECOND} as unhealthy" in two_hosts.run("client", "check").out


def test_a_connection_from_before_a_fault_is_no_test_of_the_network(two_hosts):
    two_hosts.contents.connected.remove(SECOND)
    out = two_hosts.run("status", "--all").out
    assert "wrong certificate" not in out
    assert "--client app1 --client app2" in out


def test_hosts_with_the_same_fault_get_one_command(two_hosts):
    replace_client_ca(two_hosts)
    (step,) = (line for line in two_hosts.run("status", "--all").out.splitlines() if "next:" in line)
    assert "client fix app1 app2" in step


def test_an_accepted_expiry_of_the_cluster_comes_back_when_it_happens(two_hosts):
    two_hosts.clock.sleep((datetime(2035, 12, 20, tzinfo=UTC) - NOW).total_seconds())
    assert "sync dismiss cluster-certificates" in two_hosts.run("status").out
    assert two_hosts.run("sync", "dismiss", "cluster-certificates", "--reason", "known").code == 0
    assert "cluster certificate" not in two_hosts.run("status").out
    two_hosts.clock.sleep(timedelta(days=20).total_seconds())
    assert "cluster certificate expired" in two_hosts.run("status").out
