"""A missing key keeps its label, and a command that is cut short says whether its key exists."""

import shlex
from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest
from support.command_run import hsmctl
from support.key.missing_keys import missing, report
from support.token.memory_tokens import FakeToken
from support.world import CLUSTER, HSMS, NOW, World, aes, aws_context

from hsmctl.aws.metrics import Sample
from hsmctl.base.errors import Conflict, DeviceError, ExitCode, Unreachable
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.changing.planning import ChangeScope
from hsmctl.key.changing.rotate import KeyRotation
from hsmctl.key.changing.set_rename import KeyAttributes
from hsmctl.key.finding.sync_problems import KeyProblems
from hsmctl.key.playbook import KeyPlaybook
from hsmctl.key.rules.labels import missing_key_label_conflicts
from hsmctl.state.remember import remember_deletion, store
from hsmctl.state.rules.observation import Observation, Scope, Sighting, keys_of
from hsmctl.token.rules.key import Identity, ObjectClass
from hsmctl.token.rules.key_name import KeyName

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
        key = replace(aes(label), attributes=frozenset({"unwrap", "modifiable"}))
        super().__init__([key])
        self.folder = folder
        self.context = None
        (folder / "raw").write_bytes(bytes(range(128, 160)))
        (folder / "wrapped").write_bytes(bytes(range(128, 168)))
        attributes = {"class": "secret-key", "label": label, "id": f"0x{key.identity.key_id.hex()}"}
        report = ReportedKey(reference="0x1", label=label, object_class="secret-key", coverage="full", use_quorum=0)
        self.consoles.cluster.keys = (replace(report, owners={"crypto_user": "full"}, attributes=attributes),)

    def key(self, line, label="gone"):
        return hsmctl(
            self, "key", *shlex.split(line.format(folder=self.folder, label=shlex.quote(label))), context=self.context
        )

    def report(self, finding=MISSING):
        report(self.history, CLUSTER, finding)

    def kept(self, object_class=ObjectClass.SECRET, restored=()):
        return bool(
            self.hsmctl().use(KeyProblems).label_conflicts(CLUSTER, [Identity(object_class, b"", b"gone")], restored)
        )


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
    assert ran.code == ExitCode.OK
    assert "kek" in ran.out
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


class OneToken(Cluster):
    """The same cluster as AWS's library shows it. No check has run."""

    def __init__(self, folder):
        super().__init__(folder)
        entry = TokenEntry(
            name="prod", module="/opt/lib.so", cluster=CLUSTER, user="crypto_user", password=Source(SourceKind.PROMPT)
        )
        self.context = replace(aws_context(), tokens=(entry,))
        self.tokens.held = {"prod": list(self.keys)}
        self.minutes_behind = 0

    def stand_in(self, connection):
        super().stand_in(connection)
        connection.outside[AwsMetrics] = SimpleNamespace(
            samples_across=lambda *_: {hsm: self._counts(hsm) for hsm in HSMS}
        )

    def _counts(self, hsm):
        behind = self.minutes_behind if hsm == HSMS[0] else 0
        return [Sample(NOW - timedelta(minutes=age), 2 - (age < behind)) for age in reversed(range(60))]

    def hide(self, label="gone"):
        """Add a key that only cloudhsm-cli lists."""
        (present,) = self.consoles.cluster.keys
        attributes = {**present.attributes, "label": label}
        hidden = replace(present, reference="0x7", label=label, coverage="inconsistent", attributes=attributes)
        self.consoles.cluster.keys = (present, hidden)

    def scope(self):
        return ChangeScope(
            replicas=self.hsmctl(self.context).replicas.tokens(), cluster_id=CLUSTER, account="", region=""
        )


@pytest.fixture
def unchecked(tmp_path):
    return OneToken(tmp_path)


@pytest.mark.parametrize("line", [*CREATING, *RENAMING])
def test_a_key_that_only_cloudhsm_cli_lists_keeps_its_label(unchecked, line):
    unchecked.hide()
    ran = unchecked.key(line)
    assert ran.code == ExitCode.CONFLICT
    assert "label gone is in use by a missing key" in ran.err
    assert unchecked.journal.written == []


@pytest.mark.parametrize(("label", "code"), [("PROD\\old", ExitCode.CONFLICT), ("PROD\\new", ExitCode.OK)])
def test_a_label_that_fits_no_filter_is_looked_for_among_all_keys(unchecked, label, code):
    unchecked.hide("PROD\\old")
    assert unchecked.key(CREATING[0], label).code == code


@pytest.mark.parametrize(
    ("error", "connected", "code"),
    [
        (Conflict("key list", "the key availability check failed"), 2, ExitCode.CONFLICT),
        (Conflict("key list", "the key availability check needs two HSMs"), 1, ExitCode.OK),
        (Unreachable("key list", "timed out"), 3, ExitCode.UNKNOWN),
    ],
)
def test_a_listing_that_fails_frees_no_label_unless_there_is_one_hsm(unchecked, error, connected, code):
    class Refusing:
        def __iter__(self):
            raise error

    unchecked.consoles.cluster.keys = Refusing()
    unchecked.consoles.cluster.connected = set(HSMS[:connected])
    assert unchecked.key(CREATING[0]).code == code


@pytest.mark.parametrize(
    ("error", "code"),
    [(Conflict("no cloudhsm-cli on this host", ""), ExitCode.OK), (Unreachable("app1", "timed out"), ExitCode.UNKNOWN)],
)
def test_a_host_need_not_have_cloudhsm_cli_but_must_answer(unchecked, error, code):
    unchecked.consoles.cluster.down = {"app1": error}
    assert unchecked.key(CREATING[0]).code == code


@pytest.mark.parametrize(("connected", "sign"), [(3, "✓"), (2, "?")])
def test_a_label_gets_a_tick_only_if_every_hsm_was_asked(unchecked, connected, sign):
    unchecked.consoles.cluster.connected = set(HSMS[:connected])
    lines = unchecked.key("rotate kek --label gone --dry-run").out.splitlines()
    assert {line.split()[0] for line in lines if "label gone is free" in line} == {sign}


def test_a_label_that_not_every_hsm_was_asked_for_gets_a_note_without_a_logger(unchecked):
    unchecked.consoles.cluster.connected = set(HSMS[:2])
    assert "note: not checked that label fresh is free" in unchecked.key(CREATING[0], "fresh").err


def test_a_renaming_asks_again_when_it_runs(unchecked):
    changes = unchecked.hsmctl(unchecked.context).use(KeyAttributes)
    (step,) = changes.plan_rename(unchecked.scope(), list, b"gone", seconds=30).steps
    unchecked.hide()
    with pytest.raises(Conflict, match="in use by a missing key"):
        list(changes.use(KeyPlaybook).playbook().action(step).run({"cluster_id": CLUSTER}))


@pytest.mark.parametrize("is_listed", [True, False])
def test_a_rotation_asks_again_before_its_first_renaming(unchecked, is_listed):
    rotation = unchecked.hsmctl(unchecked.context).use(KeyRotation)
    plan = rotation.plan_in_place(unchecked.scope(), KeyName.parse("kek"), "gone", seconds=30)
    step = plan.steps[-2]
    if is_listed:
        unchecked.tokens.held["prod"].append(aes("gone"))
    else:
        unchecked.hide()
    with pytest.raises(Conflict, match="label gone"):
        list(rotation.use(KeyPlaybook).playbook().action(step).run({"cluster_id": CLUSTER}))


@pytest.mark.parametrize(("key_id", "failures"), [(b"\x01", 0), (b"\x02", 1)])
def test_a_half_that_is_still_being_copied_leaves_its_label_to_its_other_half(key_id, failures):
    private = ReportedKey(
        reference="0x1", label="web", object_class="private-key", coverage="inconsistent", attributes={"id": "0x01"}
    )
    assert (
        len(missing_key_label_conflicts(CLUSTER, [Identity(ObjectClass.PUBLIC, key_id, b"web")], [private])) == failures
    )


@pytest.mark.parametrize("options", ["-o wide", "--sharing", "--all-users", "--filter shared:false"])
def test_a_list_that_asks_cloudhsm_cli_marks_the_key(unchecked, options):
    unchecked.hide()
    rows = unchecked.key(f"list {options}").out.splitlines()
    assert [row.split()[0] for row in rows if "not on every HSM" in row] == ["gone"]


def test_the_inventory_names_the_key(unchecked):
    unchecked.hide()
    assert "not on every HSM: gone" in unchecked.key("inventory").err


@pytest.mark.parametrize(("minutes", "warns"), [(0, False), (3, False), (30, True)])
def test_the_plain_list_warns_of_a_lasting_gap_without_another_login(unchecked, minutes, warns):
    unchecked.minutes_behind = minutes
    assert ("the list may lack keys" in unchecked.key("list").err) == warns
    assert unchecked.consoles.cluster.attempts == []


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


def test_a_label_that_a_key_has_on_only_some_hsms_is_not_free(unchecked):
    unchecked.hide()
    present, hidden = unchecked.consoles.cluster.keys
    unchecked.consoles.cluster.keys = (present, replace(hidden, coverage="full", differing=("label",)))
    assert "0x7 has it on some HSMs" in unchecked.key(CREATING[0]).err


def test_a_renaming_stops_if_an_unrelated_key_has_got_the_label(unchecked):
    changes = unchecked.hsmctl(unchecked.context).use(KeyAttributes)
    (step,) = changes.plan_rename(unchecked.scope(), list, b"gone", seconds=30).steps
    unchecked.hide()
    unchecked.consoles.cluster.keys = tuple(replace(key, coverage="full") for key in unchecked.consoles.cluster.keys)
    with pytest.raises(Conflict, match="label gone is already in use"):
        list(changes.use(KeyPlaybook).playbook().action(step).run({"cluster_id": CLUSTER}))
