"""What the loss of a zone means for keys, clients and key stores; what was not read is unknown."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.recovery.drill_world import reported
from support.world import CLUSTER, HSMS, ZONES, World, aes, three_hsms

from hsmctl.aws.key_store import KeyStore
from hsmctl.base.errors import Denied, Unreachable
from hsmctl.base.evidence import Ok
from hsmctl.base.settings import ContextKind
from hsmctl.recovery.rules.client_loss import ClientFacts, ClientPlace, judge_client


def levels(world, topic, *words):
    """The level of a topic without each zone, with the names that it is about."""
    every = hsmctl(world, "cluster", "what-if", "-o", "json", *words).document["data"]
    found = [one for each in every for one in each["findings"] if one["topic"] == topic]
    return [" ".join((each["level"], *each["names"])) for each in found]


@pytest.mark.parametrize("words", [("--zone", ZONES[0]), ("--zone", "a"), ("--hsm", HSMS[0]), ("--hsm", "127.16.1.10")])
def test_three_zones_survive_the_loss_of_one(words):
    ran = hsmctl(World(), "cluster", "what-if", "-o", "json", *words)
    assert (ran.code, [each["hsms_left"] for each in ran.document["data"]]) == (0, [list(HSMS[1:])])


@pytest.mark.parametrize(
    ("words", "code"),
    [(("--zone", "eu-west-1a"), 5), (("--zone", ""), 5), (("--hsm", "hsm-x"), 5), (("--zone", "a", "--hsm", "x"), 2)],
)
def test_the_loss_of_something_that_is_not_there_is_refused(words, code):
    assert hsmctl(World(), "cluster", "what-if", *words).code == code


def test_hsms_that_can_be_read_give_the_sole_and_the_single_copies():
    world = World()
    world.tokens.held[HSMS[0]] += [aes("sole"), aes("pair")]
    world.tokens.held[HSMS[1]] += [aes("pair")]
    assert levels(world, "keys") == ["bad sole", "ok", "ok"]
    assert levels(world, "single copies") == ["warn pair"] * 2
    world.tokens.errors[HSMS[2]] = Unreachable(HSMS[2], "no answer")
    assert levels(world, "keys") == ["unknown"] * 3


def test_a_real_cluster_gives_them_by_coverage_and_counts():
    world = World()
    world.consoles.cluster.keys = (reported(1), reported(2, coverage="inconsistent"))
    world.estate.keys[HSMS[0]] = (6,)
    assert levels(world, "keys", "--via", "login") == ["bad kek-2", "unknown kek-2", "unknown kek-2"]
    assert levels(world, "keys", "--via", "control") == ["bad", "unknown", "unknown"]


def test_full_coverage_of_too_few_hsms_proves_nothing():
    world = World()
    world.consoles.cluster.connected.remove(HSMS[0])
    world.estate.keys_error = Denied("cloudwatch:GetMetricData denied")
    assert levels(world, "keys", "--via", "login") == ["unknown"] * 3


@pytest.mark.parametrize("words", [("--via", "login"), ()])
def test_a_host_that_does_not_serve_the_cluster_is_named(words):
    world = World()
    world.consoles.cluster.addresses = ("127.17.1.10",)
    context = replace(world.hsmctl().context, kind=ContextKind.AWS, endpoint_url=None)
    ran = hsmctl(world, "cluster", "what-if", "--zone", "a", "-o", "json", *words, context=context)
    (keys,) = (finding for finding in ran.document["data"][0]["findings"] if finding["topic"] == "keys")
    assert keys["level"] == "unknown"
    assert "app1 is configured for 127.17.1.10" in keys["says"]


def test_a_client_needs_the_address_of_a_remaining_hsm():
    world = World()
    world.clients.hosts["app1"] = ("127.16.2.10",)
    world.clients.errors["app2"] = Unreachable("app2", "no answer")
    assert levels(world, "client app1") == ["ok", "bad", "ok"]
    assert levels(world, "client app2") == ["unknown"] * 3


def test_an_unhealthy_hsm_does_not_count_for_clients_and_key_stores():
    world = World()
    world.estate.stores = (KeyStore(store_id="cks-1", name="pay", cluster_id=CLUSTER, state="connected"),)
    world.estate.sick = {HSMS[2]}
    assert levels(world, "client app1") == ["bad", "bad", "ok"]
    assert levels(world, "key store pay") == ["warn", "warn", "ok"]
    world.clients.check = False
    assert levels(world, "client app1") == ["ok"] * 3
    world.estate.sick = set(HSMS[1:])
    assert levels(world, "key store pay")[0] == levels(world, "keys")[0] == "bad"


@pytest.mark.parametrize(
    ("place", "level"),
    [
        (ClientPlace(zone=ZONES[1]), "ok"),
        (ClientPlace(zone=ZONES[0]), "warn"),
        (ClientPlace(blocked=frozenset(HSMS[2:])), "bad"),
        (ClientPlace(unknown=frozenset(HSMS[2:])), "unknown"),
    ],
)
def test_the_zone_and_the_paths_of_a_client_count(place, level):
    cluster, client = three_hsms(), ClientFacts("app1", Ok(World().clients.inspect("app1")), Ok(place))
    assert [each.level for each in judge_client(client, cluster, ZONES[0], cluster.hsms[1:])] == [level]
