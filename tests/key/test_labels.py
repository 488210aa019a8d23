"""A missing key keeps its label, and a command that is cut short says whether its key exists."""

from __future__ import annotations

import shlex
from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.key.missing_keys import missing, report
from support.token.memory_tokens import FakeToken
from support.world import CLUSTER, NOW, World, aes

from hsmctl.base.errors import DeviceError, ExitCode, Unreachable
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.key_problems import KeyProblems
from hsmctl.state.remember import remember_deletion, store
from hsmctl.state.rules.observation import Observation, Scope, Sighting, keys_of
from hsmctl.token.rules.key import ObjectClass

MISSING = missing("gone")
CREATING = (
    "generate aes --label {label}",
    "import {folder}/raw --kind aes --label {label}",
    "unwrap {folder}/wrapped --by kek --kind aes --label {label}",
)
RENAMING = ("rename kek {label}", "rotate kek --label {label}", "rotate kek --rename-old {label}")


class Cluster(World):
    """A cluster with one key, which cloudhsm-cli lists too."""

    def __init__(self, folder, label="kek"):
        key = replace(aes(label), attributes=frozenset({"unwrap"}))
        super().__init__([key])
        self.folder = folder
        (folder / "raw").write_bytes(bytes(range(128, 160)))
        (folder / "wrapped").write_bytes(bytes(range(128, 168)))
        attributes = {"class": "secret-key", "label": label, "id": f"0x{key.identity.key_id.hex()}"}
        report = ReportedKey(reference="0x1", label=label, object_class="secret-key", coverage="full", use_quorum=0)
        self.consoles.cluster.keys = (replace(report, owners={"crypto_user": "full"}, attributes=attributes),)

    def key(self, line, label="gone"):
        return hsmctl(self, "key", *shlex.split(line.format(folder=self.folder, label=shlex.quote(label))))

    def report(self, finding=MISSING):
        report(self.history, CLUSTER, finding)

    def kept(self, object_class=ObjectClass.SECRET, restored=()):
        return bool(self.hsmctl().use(KeyProblems).kept_labels(CLUSTER, [(object_class, b"gone")], restored))


@pytest.fixture
def cluster(tmp_path):
    return Cluster(tmp_path)


@pytest.mark.parametrize("line", [*CREATING, *RENAMING])
def test_no_key_gets_the_label_of_a_missing_one(cluster, line):
    cluster.report()
    ran = cluster.key(line)
    assert ran.code == ExitCode.CONFLICT
    assert "label gone is in use by a missing key: gone is missing" in ran.err
    assert cluster.journal.written == []


def test_the_label_is_free_after_the_printed_dismissal(cluster):
    cluster.report()
    assert f"hsmctl sync dismiss gone --reason TEXT --cluster {CLUSTER}" in cluster.key(CREATING[0]).err
    assert hsmctl(cluster, "sync", "dismiss", "gone", "--cluster", CLUSTER, "--reason", "lost").code == ExitCode.OK
    assert cluster.key(CREATING[0]).code == ExitCode.OK


def test_no_key_is_created_while_the_problems_cannot_be_read(cluster):
    cluster.history.error = Unreachable("history.sqlite", "database is locked")
    assert cluster.key(CREATING[0]).code == ExitCode.UNKNOWN
    assert cluster.journal.written == []


def test_a_certificate_and_the_key_itself_may_have_the_label(cluster):
    cluster.report()
    assert cluster.kept(ObjectClass.PUBLIC)
    assert not cluster.kept(ObjectClass.CERTIFICATE)
    assert not cluster.kept(restored={MISSING.key.reference})


def test_a_key_that_differed_keeps_its_label_once_it_has_vanished(cluster):
    cluster.report(replace(MISSING, is_partial=False))
    assert not cluster.kept()
    store(cluster.history, CLUSTER, [Observation(at=NOW, follows=NOW, scope=Scope(), sightings={"1": Sighting.ABSENT})])
    assert cluster.kept()


def test_a_new_key_and_a_deleted_one_keep_no_label(cluster):
    cluster.report(replace(MISSING, is_new=True))
    assert not cluster.kept()
    cluster.report()
    remember_deletion(cluster.history, CLUSTER, NOW, lambda _: True)
    assert not cluster.kept()


def test_a_list_tells_of_a_missing_key_that_it_lacks(cluster):
    cluster.report()
    ran = cluster.key("list")
    assert ran.code == ExitCode.OK
    assert "the list lacks gone, which a sync check did not find on every HSM" in ran.err
    assert cluster.key("find gone").code == ExitCode.PARTIAL


@pytest.mark.parametrize(
    "finding",
    [missing("kek"), replace(MISSING, subject=keys_of("payments")), replace(MISSING, is_partial=False)],
    ids=["listed", "of another user", "on every HSM"],
)
def test_a_list_is_silent_about_other_problems(cluster, finding):
    cluster.report(finding)
    assert "the list lacks" not in cluster.key("list").err


def test_keys_are_listed_while_the_problems_cannot_be_read(cluster):
    cluster.history.error = Unreachable("history.sqlite", "database is locked")
    ran = cluster.key("list")
    assert (ran.code, "kek" in ran.out) == (ExitCode.OK, True)
    assert "the results of sync checks are unknown" in ran.err


@pytest.mark.parametrize(("differing", "is_listed"), [((), True), (("id",), False)])
def test_the_keys_of_all_users_include_one_that_the_answering_hsm_lacks(cluster, differing, is_listed):
    (present,) = cluster.consoles.cluster.keys
    uneven = replace(present, coverage="inconsistent")
    attributes = {**present.attributes, "label": "gone"}
    gone = replace(uneven, reference="0x7", label="gone", attributes=attributes, differing=differing)
    cluster.consoles.cluster.keys = (uneven, gone)
    listed = cluster.key("list --all-users -o json").document["data"]["keys"]
    assert [key["label"] for key in listed] == ["gone"] * is_listed + ["kek"]


@pytest.mark.parametrize("name", ["gone", "0x7"])
def test_show_tells_of_a_missing_key(cluster, name):
    cluster.report()
    ran = cluster.key("show {label}", name)
    assert ran.code == ExitCode.CONFLICT
    assert "gone is missing" in ran.err
    assert "hsmctl sync check" in ran.err


def test_show_tells_of_the_problem_of_a_key_that_it_finds(cluster):
    assert cluster.key("show kek -o json").document["data"]["problems"] == []
    cluster.report(missing("kek"))
    assert "kek is missing" in cluster.key("show kek").out


@pytest.mark.parametrize("label", ["PROD\\orders", 'the "old" one', "-old", "caf\udce9"])
@pytest.mark.parametrize(
    "line",
    [
        "rename kek -- {label}",
        "rotate kek --rename-old={label}",
        "generate aes --label={label} --share-with crypto_user2 --use-quorum 2",
    ],
)
def test_a_label_that_cloudhsm_cli_cannot_get_is_refused_first(cluster, line, label):
    for users in cluster.consoles.cluster.users.values():
        users["crypto_user2"] = users["crypto_user"]
    ran = cluster.key(line, label)
    assert ran.code == ExitCode.USAGE
    assert "invalid label" in ran.err
    assert not [record for record in cluster.journal.written if record["kind"] == "operation-started"]


def test_a_rotation_is_refused_if_the_new_key_cannot_get_the_old_label(tmp_path):
    cluster = Cluster(tmp_path, "PROD\\orders")
    ran = cluster.key("rotate {label} --rename-old old", "PROD\\orders")
    assert ran.code == ExitCode.USAGE
    assert "cannot take over the label" in ran.err
    assert cluster.journal.written == []


class CutOff:
    """Stands in for a part of a token; its requests that create a key end with an error."""

    def __init__(self, real, error):
        self._real = real
        self._error = error

    def __getattr__(self, name):
        if name in ("generate", "create", "unwrap"):
            raise self._error
        if name in ("objects", "uses"):
            return CutOff(getattr(self._real, name), self._error)
        return getattr(self._real, name)


def cut_off(cluster, error):
    cluster.tokens.token_for = lambda *values: CutOff(FakeToken(*values), error)


@pytest.mark.parametrize("line", CREATING)
@pytest.mark.parametrize(
    ("error", "code", "may_exist"),
    [
        (KeyboardInterrupt(), ExitCode.INTERRUPTED, True),
        (Unreachable("app1", "the connection closed"), ExitCode.UNKNOWN, True),
        (DeviceError("app1", "it is gone", ckr="CKR_DEVICE_REMOVED"), ExitCode.DEVICE, True),
        (DeviceError("app1", "it is full", ckr="CKR_DEVICE_MEMORY"), ExitCode.DEVICE, False),
    ],
)
def test_a_request_without_an_answer_may_have_created_the_key(cluster, line, error, code, may_exist):
    cut_off(cluster, error)
    ran = cluster.key(line, "fresh")
    assert ran.code == code
    assert ("fresh may have been created" in ran.err) == may_exist


@pytest.mark.parametrize("line", CREATING[:2])
def test_ctrl_c_before_and_after_the_request(cluster, line):
    def interrupt(_):
        raise KeyboardInterrupt

    cluster.tokens.errors = dict.fromkeys(cluster.tokens.held, KeyboardInterrupt())
    assert "nothing was created" in cluster.key(line, "fresh").err
    cluster.tokens.errors = {}
    cluster.tokens.replicate = False
    cluster.clock.sleep = interrupt
    ran = cluster.key(line, "fresh")
    assert ran.code == ExitCode.INTERRUPTED
    assert "fresh was created, but not checked on every HSM" in ran.err
    assert cluster.journal.written[-1]["kind"] in ("key-generated", "key-imported")
