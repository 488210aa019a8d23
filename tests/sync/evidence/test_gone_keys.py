"""A key that every HSM has lost is noticed without a baseline, and a deletion raises no alarm, whatever the logs do."""

import random
import re
import shlex
from collections import defaultdict
from dataclasses import replace
from datetime import timedelta

import pytest
from support.full_disk import full_disk
from support.host.memory_clients import ADMIN_PASSWORD, Stored
from support.state.remembered import damage
from support.status.scheduled_world import ScheduledWorld
from support.world import CLUSTER, HSMS, NOW, seed_keys

from hsmctl.base.errors import Denied
from hsmctl.base.settings.entries import ClusterEntry, TokenEntry
from hsmctl.cluster.io.audit_log import AuditLogEntries
from hsmctl.cluster.rules.audit_log import TOMBSTONE, AuditEntry
from hsmctl.cluster.rules.hsm_log import HsmLog
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.state.rules.note_values import Absence, KeyCheck, OwnedKeys
from hsmctl.state.rules.notes import KEY_DIGESTS, MISSING_TIMES, OWNED_KEYS, ROSTER
from hsmctl.sync.rules.evidence.gone_keys import judge_absences
from hsmctl.sync.rules.evidence.sightings import seen_key

CRON = "sync check --all-clusters --require-keys"
GONE = "1 key is gone, and no audit log shows a deletion so far: db-kek-000"
LOST = "Key db-kek-000 of crypto_user is lost"
MINUTE = 60
DAY = 24 * 60 * MINUTE
TOKEN_KEYS = seed_keys()
KEYS = tuple(
    ReportedKey(
        reference=f"0x{handle:016x}",
        label=key.identity.label.decode(),
        object_class="secret-key",
        check_value=f"0x{key.material.digest.hex()}",
        coverage="full",
        owners={"crypto_user": "full"},
    )
    for handle, key in enumerate(TOKEN_KEYS, 1)
)
KEY = KEYS[0]


class Logs:
    """Stands in for AwsAuditLog. Entries arrive three minutes late."""

    def __init__(self, clock):
        self.clock = clock
        self.held = defaultdict(list)
        self.delay = timedelta(minutes=3)
        self.denied = set()
        self.missing = lambda entry: False
        self.reads = 0

    def add(self, opcode, hsm_ids=HSMS, **fields):
        for hsm_id in hsm_ids:
            log = self.held[hsm_id]
            fields = {"code": 0, "response": "", **fields}
            log.append(AuditEntry(at=self.clock.now(), sequence=len(log), opcode=opcode, **fields))

    def streams(self, cluster_id, since):
        return tuple(self.held)

    def stream_starts(self, cluster_id):
        return {}

    def entries(self, cluster_id, hsm_id, since, until, *, search, most):
        self.reads += 1
        if hsm_id in self.denied:
            raise Denied("logs:FilterLogEvents", "not authorized")
        until = min(until, self.clock.now() - self.delay)
        entries = [entry for entry in self.held[hsm_id] if since <= entry.at <= until and not self.missing(entry)]
        entries = [entry for entry in entries if _matches(entry, search)]
        cut_at = entries[-most].at if len(entries) > most else None
        return AuditLogEntries(entries=entries[-most:], cut_at=cut_at)

    def oldest_entry(self, cluster_id, hsm_id, since, until):
        return next((entry for entry in self.held[hsm_id] if since <= entry.at <= until), None)


def _matches(entry, search):
    text = entry.opcode + "".join(f" Key Handle: {handle}" for handle in entry.handles)
    is_wanted = any(term in text for term in search.any_of) or not search.any_of
    return is_wanted and not any(term in text for term in search.none_of)


class LoggedWorld(ScheduledWorld):
    @property
    def keys_of_cli(self):
        return self.consoles.cluster.keys

    @property
    def stored_history(self):
        return self.hsmctl(self.context, folder=self.folder).history

    def hold(self, *keys):
        self.consoles.cluster.keys = keys
        self.estate.keys = {hsm_id: [float(len(keys))] * 30 for hsm_id in HSMS}

    def type(self, line):
        return self.run(*shlex.split(line))

    def check(self, line="sync check", after=5 * MINUTE):
        self.clock.sleep(after)
        self.audit.add("CN_LOGIN", user="crypto_user")
        return self.type(line)

    def checks(self, count, line="sync check"):
        return [self.check(line) for _ in range(count)]

    def lose(self, key=KEY):
        self.clock.sleep(20)
        self.hold(*(other for other in self.keys_of_cli if other.reference != key.reference))

    def delete(self, key=KEY, opcode=TOMBSTONE, **fields):
        self.lose(key)
        self.audit.add(opcode, **{"handles": (int(key.reference, 16),), **fields})

    def is_quiet(self, count=6):
        return [ran.code for ran in self.checks(count)] == [0] * count

    def add_billing(self):
        for users in self.consoles.cluster.users.values():
            users["billing"] = Stored("crypto-user", ADMIN_PASSWORD)
        self.context = replace(self.context, passwords={"billing": self.context.password})
        self.hold(replace(KEY, owners={"billing": "full"}), *KEYS[1:])
        assert self.check().code == 0

    def drop_billing(self, *, only_password=False):
        self.context = replace(self.context, passwords={}, count_only_users=("billing",))
        self.lose()
        for users in () if only_password else self.consoles.cluster.users.values():
            del users["billing"]


@pytest.fixture
def world(tmp_path):
    world = LoggedWorld.at(tmp_path)
    world.audit = Logs(world.clock)
    world.hold(*KEYS)
    assert world.check(after=0).code == 0
    return world


@pytest.fixture
def lost(world):
    world.lose()
    world.check()
    assert world.check(after=15 * MINUTE).code == 1
    return world


def test_a_loss_pages_within_half_an_hour_also_on_fresh_runners(world):
    world.share_state()
    world.check(CRON)
    world.lose()
    *early, last = world.checks(4, CRON)
    assert [(ran.code, GONE in ran.out) for ran in early] == [(0, True)] * 3
    assert last.code == 1
    assert LOST in last.out
    assert GONE not in last.out
    assert LOST in world.type("status").out
    assert world.type(f"metrics write {world.folder}/hsmctl.prom --sync-every 5m --require-keys").code == 1


@pytest.mark.parametrize(
    ("min_hsms", "has_password", "is_checked"), [(1, True, True), (1, False, False), (None, True, False)]
)
def test_the_exporter_follows_the_keys_of_a_cluster_that_is_meant_to_have_one_hsm(
    world, min_hsms, has_password, is_checked
):
    cluster = world.plane.held[CLUSTER]
    world.plane.held[CLUSTER] = replace(cluster, hsms=cluster.hsms[:1])
    world.consoles.cluster.connected = {HSMS[0]}
    password = world.context.password if has_password else None
    world.context = replace(world.context, password=password, cluster={CLUSTER: ClusterEntry(min_hsms=min_hsms)})
    world.lose()
    last = world.checks(4, f"metrics write {world.folder}/hsmctl.prom --sync-every 5m --require-keys")[-1]
    assert last.code == int(is_checked)
    assert (LOST in last.err) == is_checked
    assert "no sync check" not in last.err


def test_every_output_names_a_gone_key(world):
    world.lose()
    assert world.check("sync check -o json").document["data"]["gone_keys"] == [KEY.label]
    for line in ("sync check -o nagios", f"{CRON} -o nagios", "sync watch --count 1", "sync check --via login"):
        assert GONE in world.check(line, after=1).out, line


def test_status_reports_a_loss_once_and_however_old_it_is(lost):
    assert lost.type("status --all").out.count("is lost") == 1
    lost.clock.sleep(40 * DAY)
    assert lost.check("sync check --via host").code == 1
    assert LOST in lost.type("status").out


def test_no_log_is_read_while_no_key_is_gone(world):
    world.checks(2)
    assert world.audit.reads == 0


@pytest.mark.parametrize("name", ["", KEY.label, KEY.reference])
def test_one_dismissal_ends_it(lost, name):
    (printed,) = re.findall("hsmctl (sync dismiss .*)", lost.check().out)
    assert lost.type(printed.replace("lost-keys", name or "lost-keys")).code == 0
    assert lost.is_quiet(2)
    assert "lost" not in lost.type("status").out


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"reference": "0x63", "label": "restored"}, 0),
        ({"check_value": "0xabcdef"}, 1),
        ({"reference": "0x63", "object_class": "public-key"}, 1),
        ({"reference": "0x63", "token": False, "coverage": "session"}, 1),
    ],
)
def test_only_a_key_with_the_same_check_value_ends_it(lost, changes, code):
    lost.hold(replace(KEY, **changes), *KEYS[1:])
    assert lost.check().code == code


@pytest.mark.parametrize(
    ("before", "after", "is_gone"),
    [
        ({}, {"label": "renamed"}, False),
        ({}, {"check_value": ""}, False),
        ({}, {"check_value": "", "label": "other"}, True),
        ({"check_value": ""}, {"check_value": "", "label": "renamed"}, False),
        ({"check_value": "0x000000"}, {"check_value": "0x000000", "reference": "0x63"}, True),
        ({"owners": {"other": "full"}}, {"reference": "0x63", "check_value": "0x01"}, False),
        ({"token": False}, {"reference": "0x63", "check_value": "0x01"}, False),
    ],
)
def test_which_changes_make_a_key_gone(tmp_path, before, after, is_gone):
    world = LoggedWorld.at(tmp_path)
    world.audit = Logs(world.clock)
    world.hold(replace(KEY, **before))
    world.check()
    world.hold(replace(KEY, **after))
    assert (GONE in world.check().out) == is_gone


@pytest.mark.parametrize("hsm_ids", [HSMS, HSMS[2:], ("hsm-former23456",)])
def test_a_deletion_in_any_log_explains_it(world, hsm_ids):
    world.delete(hsm_ids=hsm_ids)
    *early, last = world.checks(4)
    assert [ran.code for ran in (*early, last)] == [0] * 4
    assert "gone" not in last.out
    assert (GONE in early[0].out) == {*hsm_ids}.isdisjoint(HSMS)


def test_no_further_log_is_searched_once_a_deletion_is_found(world):
    world.delete()
    world.check()
    assert world.audit.reads == 1


def test_the_deletion_of_another_key_with_its_handle_does_not(world):
    world.audit.add(TOMBSTONE, handles=(1,))
    world.check(after=30 * MINUTE)
    world.lose()
    world.check()
    world.clock.sleep(30 * MINUTE)
    world.audit.add(TOMBSTONE, handles=(1,))
    assert world.check().code == 1


@pytest.mark.parametrize(("is_logged", "code"), [(True, 0), (False, 1)])
def test_the_keys_of_a_user_who_is_gone_need_its_deletion(world, is_logged, code):
    world.add_billing()
    world.drop_billing()
    if is_logged:
        world.audit.add("CN_DELETE_USER", user="Billing")
    last = world.checks(4)[-1]
    assert last.code == code
    assert "gone" not in last.out


def test_only_its_owners_listing_can_miss_a_key(world):
    world.add_billing()
    with_password = world.context
    world.drop_billing(only_password=True)
    without_password = world.context
    assert "gone" not in world.check().out
    world.context = with_password
    assert GONE in world.check().out
    world.context = without_password
    assert world.check(after=120 * MINUTE).code == 0
    world.context = with_password
    assert world.check().code == 1


def test_a_listing_that_misses_an_hsm_misses_no_key(world):
    world.consoles.cluster.connected.remove(HSMS[0])
    world.lose()
    assert "gone" not in world.check().out


def test_a_key_that_had_a_problem_is_reported_only_as_that(world):
    world.hold(replace(KEY, coverage="inconsistent"), *KEYS[1:])
    assert world.check("status --all").code == 1
    world.lose()
    findings = world.checks(5, "sync check -o json")[-1].document["data"]["findings"]
    assert [finding["headline"].partition(":")[0] for finding in findings] == ["Key db-kek-000 is lost"]


def test_another_hsm_type_starts_afresh(world):
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], hsm_type="hsm1.medium")
    world.lose()
    assert "gone" not in world.check().out


def are_late(world):
    world.audit.delay = timedelta(minutes=45)
    world.delete()


def have_stalled(world):
    world.audit.add("CN_LOGOUT")
    world.audit.missing = lambda entry: entry.at > NOW
    world.delete()


def have_expired(world):
    world.delete()
    deleted_at = world.clock.now()
    world.audit.missing = lambda entry: entry.at <= deleted_at


def have_a_gap(world):
    world.delete()
    world.audit.missing = lambda entry: entry.opcode == TOMBSTONE


def are_denied(world):
    world.audit.denied = {*HSMS}
    world.delete()


def are_denied_for_the_hsm_that_logged_it(world):
    world.audit.denied = {HSMS[1]}
    world.delete(hsm_ids=HSMS[1:2])


def name_no_handle(world):
    world.delete(handles=(), lacks=("key handle",))


def number_keys_otherwise(world):
    world.delete(handles=(4711,))


def call_it_a_session_key(world):
    world.delete(opcode="CN_DESTROY_OBJECT")


def have_another_opcode(world):
    world.delete(opcode="CN_RETIRE_OBJECT")


def have_another_opcode_and_field(world):
    world.delete(opcode="CN_RETIRE_OBJECT", handles=(), field_names=("Object Handle",))


def have_another_response(world):
    world.delete(code=1)


@pytest.mark.parametrize(
    "logs",
    [
        are_late,
        have_stalled,
        have_expired,
        have_a_gap,
        are_denied,
        are_denied_for_the_hsm_that_logged_it,
        name_no_handle,
        have_another_opcode_and_field,
    ],
)
def test_a_deletion_stays_quiet_and_is_named_for_an_hour(world, logs):
    logs(world)
    checks = [world.check(after=minutes * MINUTE) for minutes in (5, 15, 15, 30)]
    assert [ran.code for ran in checks] == [0] * 4
    assert GONE in checks[1].out
    assert (GONE in checks[-1].out) == bool(world.audit.denied)


@pytest.mark.parametrize(
    "logs", [number_keys_otherwise, call_it_a_session_key, have_another_opcode, have_another_response]
)
def test_a_deletion_in_another_form_explains_it_after_a_quarter_of_an_hour(world, logs):
    logs(world)
    checks = [world.check(after=minutes * MINUTE) for minutes in (5, 15, 60)]
    assert [(ran.code, GONE in ran.out) for ran in checks] == [(0, True), (0, False), (0, False)]


@pytest.mark.parametrize(("days", "code"), [(6, 1), (8, 0)])
def test_logs_that_cannot_be_read_are_awaited_for_a_week(world, days, code):
    world.audit.denied = {*HSMS}
    world.lose()
    world.check()
    assert world.check(after=days * DAY).code == 0
    world.audit.denied = set()
    assert world.check().code == code


@pytest.mark.parametrize("opcode", ["CN_DELETE_TOKEN", "CN_UNDOCUMENTED", "CN_GENERATE_KEY"])
def test_other_entries_do_not_hide_a_loss(world, opcode):
    world.lose()
    world.audit.add(opcode, field_names=("Session Handle",), handles=(99,) * (opcode == "CN_GENERATE_KEY"))
    world.check()
    assert world.check(after=15 * MINUTE).code == 1


@pytest.mark.parametrize(("recognized", "unexplained", "code"), [(0, 0, 0), (2, 0, 0), (3, 0, 1), (3, 3, 0), (4, 3, 1)])
def test_another_deletion_hides_a_loss_until_three_keys_and_most_have_matched(world, recognized, unexplained, code):
    others = [replace(KEY, label=f"old-{n}", reference=f"0x{n:016x}", check_value=f"0x{n}") for n in range(100, 107)]
    world.hold(*KEYS, *others)
    world.check()
    for handle, key in enumerate(others[:unexplained], 4711):
        world.delete(key, handles=(handle,))
    world.check()
    assert world.check(after=60 * MINUTE).code == 0
    for key in others[3 : 3 + recognized]:
        world.delete(key)
    world.check()
    world.lose()
    world.audit.add(TOMBSTONE, handles=(99,))
    world.check()
    assert world.check(after=15 * MINUTE).code == code


def test_a_frequent_opcode_that_was_left_out_may_have_been_the_deletion():
    listed, missed = (KeyCheck(began=at, ended=at, hsms=HSMS[:1]) for at in (NOW, NOW + timedelta(minutes=5)))
    absence = Absence(owner="crypto_user", keys=(seen_key(KEY),), listed=listed, missed=missed)
    login = AuditEntry(at=NOW, sequence=0, opcode="CN_LOGIN", code=0, response="")
    later = replace(login, at=NOW + timedelta(hours=1), sequence=1, opcode=TOMBSTONE, handles=(99,))
    log = HsmLog(entries=[login, later])
    for left_out, loss_count in (({}, 1), ({later.opcode: later.at}, 0)):
        _, losses = judge_absences(OwnedKeys(), [absence], {HSMS[0]: replace(log, left_out=left_out)}, ())
        assert len(losses) == loss_count


def ends_a_session_key(world):
    world.audit.add("CN_DESTROY_OBJECT", handles=(99,))


def makes_and_deletes_a_key(world):
    world.audit.add("CN_GENERATE_KEY_PAIR", handles=(98, 99))
    world.audit.add(TOMBSTONE, handles=(98, 99))


def deletes_a_listed_key(world):
    world.delete(KEYS[1])


@pytest.mark.parametrize("application", [ends_a_session_key, makes_and_deletes_a_key, deletes_a_listed_key])
def test_these_deletions_hide_no_loss(world, application):
    world.lose()
    application(world)
    world.check()
    assert LOST in world.check(after=15 * MINUTE).out


def test_a_key_that_came_and_went_before_the_listing_hides_no_loss(world):
    world.clock.sleep(MINUTE)
    makes_and_deletes_a_key(world)
    world.check(after=MINUTE)
    world.lose()
    world.check()
    assert LOST in world.check(after=15 * MINUTE).out


def test_both_handles_of_a_pair_count_and_each_only_once(world):
    for key in KEYS[:3]:
        world.delete(key, handles=(98, 99))
    world.check()
    ran = world.check(after=15 * MINUTE)
    assert ran.code == 1
    assert "1 of these 3 keys is lost: db-kek-000, " in ran.out
    assert "1 of these 3 keys is lost" in world.type("status").out
    world.hold(KEY, *KEYS[3:])
    assert world.check().code == 0


def test_a_key_that_is_back_ends_only_its_part_of_a_loss(world):
    for key in KEYS[:3]:
        world.delete(key, handles=(99,))
    world.check()
    assert "2 of these 3 keys are lost" in world.check(after=15 * MINUTE).out
    world.hold(KEY, *KEYS[3:])
    assert world.check().code == 1


@pytest.mark.parametrize("offset", [0, 5000])
def test_a_month_of_deletions_stays_quiet_whatever_the_logs_call_a_key(world, offset):
    chance = random.Random(offset)
    temporary = {}
    for _ in range(30):
        for pause in (DAY, 5 * MINUTE, 15 * MINUTE):
            for _ in range(chance.randrange(8)):
                world.clock.sleep(chance.randrange(30))
                handle = chance.randrange(100, 108)
                ends_a_session_key(world)
                if key := temporary.pop(handle, None):
                    world.delete(key, handles=(handle + offset,))
                else:
                    temporary[handle] = replace(KEY, reference=f"0x{handle:x}", check_value=hex(chance.getrandbits(24)))
                    world.hold(*world.keys_of_cli, temporary[handle])
                    world.audit.add("CN_GENERATE_KEY", handles=(handle + offset,))
            assert world.check(CRON, after=pause).code == 0


def test_a_gone_key_fails_a_check_that_cannot_be_stored(world):
    with full_disk():
        assert world.check().code == 0
        world.lose()
        ran = world.check()
    assert ran.code == 6
    assert "1 key may be lost, and hsmctl cannot store that" in ran.out


def test_busy_hours_raise_only_the_true_alarm(world):
    """Applications reuse handles, and most of their keys live too briefly to be listed."""
    chance = random.Random(0)
    temporary = {}
    codes = []
    for number in range(30):
        for _ in range(12):
            handle = chance.randrange(100, 108)
            if key := temporary.pop(handle, None):
                world.delete(key)
            else:
                temporary[handle] = replace(KEY, reference=f"0x{handle:x}", check_value=hex(chance.getrandbits(24)))
                world.hold(*world.keys_of_cli, temporary[handle])
                world.audit.add("CN_GENERATE_KEY", handles=(handle,))
        if number == 26:
            world.lose()
        codes.append(world.check(CRON, after=3 * MINUTE).code)
    assert codes == [0] * 29 + [1]


@pytest.fixture
def baseline(world):
    """The check against a baseline that has the key, which is gone now."""
    token = TokenEntry(name="hsm", module="/opt/cloudhsm/lib/libcloudhsm_pkcs11.so", cluster=CLUSTER)
    world.context = replace(world.context, tokens=(token,))
    world.tokens.held["hsm"] = list(TOKEN_KEYS)
    assert world.check(f"sync check --save-baseline {world.folder}/keys.json", after=0).code == 0
    world.lose()
    del world.tokens.held["hsm"][0]
    return f"sync check --baseline {world.folder}/keys.json"


@pytest.mark.parametrize(
    ("compares_first", "minutes", "name"),
    [(True, 15, "lost-keys"), (True, 15, "baseline"), (True, 5, "baseline"), (False, 15, "lost-keys")],
)
def test_one_dismissal_also_ends_the_report_of_a_baseline(world, baseline, compares_first, minutes, name):
    world.check(baseline if compares_first else "sync check")
    world.check(after=minutes * MINUTE)
    assert world.type(f"sync dismiss {name} --reason retired").code == 0
    assert world.is_quiet(3)
    assert "is missing, and was dismissed" in world.check(baseline).out
    assert "db-kek-000" not in world.type("status --all").out


@pytest.mark.parametrize(("options", "line_count"), [("", 11), ("-o wide", 30)])
def test_a_dismissal_of_many_keys_names_them_all_only_if_asked(world, options, line_count):
    many = [replace(KEY, label=f"old-{n}", reference=f"0x{n:016x}", check_value=f"0x{n}") for n in range(100, 130)]
    world.hold(*KEYS, *many)
    world.check()
    world.hold(*KEYS)
    world.check()
    assert world.checks(4)[-1].code == 1
    dismissal = world.type(f"sync dismiss lost-keys --reason retired {options}")
    assert len(dismissal.out.splitlines()) == line_count
    assert ("Also dismissed 20 more problems." in dismissal.out) == (not options)
    assert world.is_quiet(3)


def test_a_dismissal_leaves_another_key_with_that_label(world, baseline):
    world.hold(replace(KEY, check_value="0xabcdef", reference="0x63"), *KEYS)
    world.check()
    world.hold(*KEYS)
    world.check()
    world.check(after=15 * MINUTE)
    assert world.type("sync dismiss lost-keys --reason retired").code == 0
    assert "dismissed" not in world.check(baseline).out


def test_a_check_says_once_that_it_cannot_read_the_earlier_listing(world):
    damage(world.stored_history, OWNED_KEYS)
    ran = world.check()
    assert ran.code == 6
    assert "Could not check for lost keys" in ran.out
    assert world.check().code == 0
    world.lose()
    world.check()
    assert LOST in world.check(after=15 * MINUTE).out


@pytest.mark.parametrize("note", [KEY_DIGESTS, MISSING_TIMES, ROSTER])
def test_a_check_replaces_an_unreadable_note(world, note):
    damage(world.stored_history, note)
    assert world.check().code == 0
    assert isinstance(note.newest(world.stored_history.memory(CLUSTER).observations), note.kind)


def use_many_session_keys(world):
    for _ in range(600):
        world.clock.sleep(0.1)
        world.audit.add("CN_GENERATE_KEY", handles=(7000,))
        world.audit.add("CN_DESTROY_OBJECT", handles=(7000,))


def test_in_a_large_log_a_short_lived_key_hides_no_loss(world):
    world.lose()
    makes_and_deletes_a_key(world)
    world.check()
    use_many_session_keys(world)
    assert LOST in world.check(after=15 * MINUTE).out


@pytest.mark.parametrize(("is_logged", "code"), [(True, 0), (False, 1)])
def test_more_keys_than_can_be_searched_at_once(world, is_logged, code):
    many = [replace(KEY, label=f"old-{n}", reference=f"0x{n:016x}", check_value=f"0x{n}") for n in range(100, 400)]
    world.hold(*KEYS, *many)
    world.check()
    world.hold(*KEYS)
    for handle in range(100, 400) if is_logged else ():
        world.clock.sleep(0.1)
        world.audit.add("CN_DESTROY_OBJECT", handles=(handle,))
    world.check()
    use_many_session_keys(world)
    assert [world.check(after=15 * MINUTE).code for _ in range(2)] == [code] * 2
