"""A baseline matches keys one to one, and the journal explains only what hsmctl has done to that very key."""

import json
from cProfile import Profile
from dataclasses import replace
from datetime import timedelta

import pytest
from support.sync.readings import NOW, key, reading

from hsmctl.sync.commands.baseline_file import load_baseline, save_baseline
from hsmctl.sync.rules.checking.baseline import changes_since, make_baseline
from hsmctl.sync.rules.checking.baseline_journal import explain_losses
from hsmctl.token.rules.key import ObjectClass
from hsmctl.token.rules.key_record import deletion_record, key_inputs
from hsmctl.token.rules.replica import Replica

ORDERS = Replica(name="hsm", cluster_id="orders")
KEK = key("kek", digest=b"one")
NAMESAKE = key("kek", digest=b"two")
RENAMED = key("old", digest=b"one")
BLANK = key("kek", digest=None)
GENERIC_BLANK = replace(BLANK, key_type="GENERIC")
RENAMED_BLANK = key("old", digest=None)


def compare(before, after):
    return changes_since(make_baseline([reading(name, *before) for name in "ab"], NOW), [reading("a", *after)])


def fates(before, after, *records, replicas=(ORDERS,)):
    changes = explain_losses(compare(before, after), records, replicas, ["orders"])
    return [difference.fate for difference in changes.differences]


def deletion(deleted, replica=ORDERS, at=NOW):
    return {"kind": "key-deleted", "at": at.isoformat(), **deletion_record(deleted, replica)}


def rename(before, after):
    new_name = {f"to_{name}": value for name, value in key_inputs(after).items()}
    return {"kind": "key-renamed", "at": NOW.isoformat(), **key_inputs(before), **new_name}


def dismissal(before, after, cluster="orders"):
    losses = [loss.loss_id for loss in compare(before, after).losses]
    return {"kind": "problem-dismissed", "at": NOW.isoformat(), "cluster": cluster, "losses": losses}


MATCHES = {
    "two of one label": ([KEK, NAMESAKE], [NAMESAKE, KEK], []),
    "one of them gone": ([KEK, NAMESAKE], [NAMESAKE], ["lost"]),
    "rotated": ([KEK], [RENAMED, NAMESAKE], ["renamed"]),
    "replaced": ([KEK], [NAMESAKE], ["lost"]),
    "a copy is no rename": ([KEK, RENAMED], [RENAMED], ["lost"]),
    "another type": ([KEK], [replace(RENAMED, key_type="GENERIC")], ["lost"]),
    "another class": ([KEK], [replace(KEK, identity=KEK.identity._replace(object_class=ObjectClass.PUBLIC))], ["lost"]),
    "no value": ([BLANK, BLANK], [BLANK, BLANK], []),
    "no value, one gone": ([BLANK, BLANK], [BLANK], ["lost"]),
    "no value, another type": ([BLANK], [GENERIC_BLANK], ["lost"]),
    "beside another type": ([KEK, GENERIC_BLANK], [GENERIC_BLANK], ["lost"]),
    "no value, another label": ([BLANK], [RENAMED_BLANK], ["lost"]),
}


@pytest.mark.parametrize(("before", "after", "expected"), MATCHES.values(), ids=MATCHES)
def test_matching(before, after, expected):
    assert fates(before, after) == expected


def test_a_renamed_key_is_changed_and_its_successor_is_new():
    changes = compare([KEK], [RENAMED, NAMESAKE])
    assert changes.changed == (KEK.identity,)
    assert not changes.gone
    assert changes.new == 1


RECORDS = {
    "deleted": ([deletion(KEK)], "deleted"),
    "renamed and deleted": ([rename(KEK, RENAMED), deletion(RENAMED)], "deleted"),
    "by an earlier release": ([deletion(KEK, Replica(name="orders"))], "deleted"),
    "by the name of the token": ([deletion(KEK, Replica(name=ORDERS.name))], "deleted"),
    "from another token": ([deletion(KEK, Replica(name="safe"))], "lost"),
    "before the baseline": ([deletion(KEK, at=NOW - timedelta(seconds=1))], "lost"),
    "from a clone": ([deletion(KEK, replace(ORDERS, cluster_id="clone"))], "lost"),
    "its namesake": ([deletion(NAMESAKE)], "lost"),
    "its copy": ([deletion(RENAMED)], "lost"),
    "garbled": ([deletion(KEK) | {"label": "?"}], "lost"),
    "dismissed": ([dismissal([KEK], [])], "dismissed"),
    "dismissed for a clone": ([dismissal([KEK], [], "clone")], "lost"),
    "its namesake dismissed": ([dismissal([NAMESAKE], [])], "lost"),
}


@pytest.mark.parametrize(("records", "fate"), RECORDS.values(), ids=RECORDS)
def test_what_the_journal_explains(records, fate):
    assert fates([KEK], [], *records) == [fate]


def test_a_record_explains_one_of_two_keys_that_look_alike():
    assert fates([BLANK, BLANK], [], deletion(BLANK)) == ["deleted", "lost"]
    assert fates([BLANK, BLANK], [], dismissal([BLANK, BLANK], [BLANK])) == ["dismissed", "lost"]


def test_a_deletion_does_not_explain_the_loss_on_another_token():
    assert fates([KEK], [], deletion(KEK), replicas=(ORDERS, Replica(name="safe"))) == ["lost"]


def test_the_journal_follows_a_renamed_key_without_a_value():
    assert fates([BLANK], [RENAMED_BLANK], rename(BLANK, RENAMED_BLANK)) == ["renamed"]


def test_a_rename_does_not_explain_a_later_replacement():
    assert fates([KEK], [key("old", digest=b"two")], rename(KEK, RENAMED)) == ["lost"]


def test_a_namesake_that_only_another_user_sees_is_no_rename():
    changes = replace(compare([BLANK], []), new_keys=compare([], [BLANK]).new_keys)
    assert explain_losses(changes, [], [ORDERS], ["orders"]).losses


@pytest.mark.parametrize(
    "make_key", [lambda number: key(digest=b"%d" % number), lambda number: key(str(number))], ids=["label", "value"]
)
def test_the_work_grows_linearly_if_all_keys_share_something(make_key):
    def count_calls(count):
        before = list(map(make_key, range(count)))
        after = list(map(make_key, range(count, 3 * count)))
        with Profile() as profile:
            fates(before, after, *map(deletion, reversed(before)))
        return sum(function.callcount for function in profile.getstats())

    assert count_calls(200) < 2.2 * count_calls(100)


def test_an_earlier_file_with_one_entry_for_two_keys_misses_either(tmp_path):
    file = tmp_path / "keys.json"
    save_baseline(file, make_baseline([reading("a", KEK, NAMESAKE)], NOW))
    document = json.loads(file.read_text())
    entry, other = document["keys"]
    entry["fingerprints"] += other["fingerprints"]
    del entry["type"]
    file.write_text(json.dumps(document | {"keys": [entry]}))
    assert changes_since(load_baseline(file), [reading("a", KEK, NAMESAKE)]).kept
    assert changes_since(load_baseline(file), [reading("a", KEK)]).gone == (KEK.identity,)
