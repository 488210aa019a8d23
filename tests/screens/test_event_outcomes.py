"""Every event begins with its outcome, says each thing once, and a link that changes is one."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.changes.meanwhile import interrupt
from support.net.connectivity import scenario
from support.screens.stage import NEVER, staged
from support.status.timeline_world import event, logged
from support.world import CLUSTER, HSMS, NOW, World, three_hsms
from support.world_faults import FAULTS, healthy
from textual.geometry import Size

from hsmctl.base.evidence import Ok
from hsmctl.base.settings import ContextKind
from hsmctl.change.rules.event import ENDED_EARLY
from hsmctl.change.rules.operation import OperationState, StepRecord, new_operation, operations
from hsmctl.change.rules.outcome import change_title
from hsmctl.change.rules.plan import Step
from hsmctl.cluster.rules.audit_log import OPCODES
from hsmctl.net.rules.links import Link, LinkKind, LinkState
from hsmctl.screens.state.content.events import caller_name, event_title, read_events
from hsmctl.screens.state.facts.watched_links import WatchedLinks
from hsmctl.screens.views.timeline.recent_events import RecentEvents, event_lines, read_recent_actions
from hsmctl.screens.views.timeline.screen import EVENT_COLUMNS, TimelineRow, event_rows
from hsmctl.state.rules.past_check import PastCheck
from hsmctl.status.rules import event_titles
from hsmctl.status.rules.event_actions import join_into_actions
from hsmctl.status.rules.event_groups import EventGroup
from hsmctl.status.rules.facts import ClientReach, Facts
from hsmctl.status.rules.status import cluster_status
from hsmctl.status.rules.timeline import GAP, EventSource, audit_log_events, convert_trail_event, journal_events

pytestmark = pytest.mark.extended

LONG = "payments-card-issuer-2027-primary-" * 3
RECORD = {"cluster": CLUSTER, "at": NOW.isoformat(), "os_user": "root"}
DAY = timedelta(days=1)


def text(spans):
    return "".join(part for part, _ in spans)


def link_events(*readings):
    """The events after the one link of app3 was seen in these states."""
    watched = WatchedLinks()
    for state in readings:
        link = Link(kind=LinkKind.VPN_TUNNEL, id="vpn-1", tunnel="203.0.113.1", state=state)
        reach = ClientReach(verdicts={}, link_states={"app3": [link]})
        watched.watch(cluster_status(Facts(cluster=three_hsms(), at=NOW, reach=Ok(reach))), NOW)
    return watched.events.get(CLUSTER, ())


def checked(*exit_codes):
    """A world with a check in each of the last minutes."""
    world = World()
    for minutes, code in enumerate(reversed(exit_codes)):
        at = NOW - timedelta(minutes=minutes)
        verdict = {0: "in sync", 1: "not in sync"}.get(code, "unknown")
        check = PastCheck(at=at, scope=CLUSTER, verdict=verdict, says=verdict, exit=code, keys=1, replicas=())
        world.history.record(check, frozenset())
    return world


def happenings(world):
    return read_events(world.hsmctl(), CLUSTER, NOW - DAY, NOW + DAY, 5).happenings


def every_event():
    """Yield each kind of event with long names, and its outcome; None for a verb in the past."""
    for opcode in (*OPCODES, "CN_NEW"):
        for code, outcome in ((0, None), (1, "Could not")):
            (entry,) = audit_log_events(HSMS[0], [logged(1, opcode, user=LONG, code=code)], NOW)
            assert (opcode in entry.title) == (opcode not in OPCODES)
            yield entry, outcome
    yield list(audit_log_events(HSMS[0], [logged(1, "CN_LOGIN"), logged(5, "CN_LOGIN")], NOW))[-1], "Missing"
    calls = [event(name, CLUSTER, HSMS[0]) for name in (*event_titles._CALL_TITLES, "AssignPrivateIpAddresses")]
    calls += [event(name, CLUSTER, by_service=True) for name in event_titles._SERVICE_TITLES]
    for call in calls:
        yield convert_trail_event(call, CLUSTER, EventSource.CLOUDTRAIL), None
        yield convert_trail_event(replace(call, error=LONG), CLUSTER, EventSource.CLOUDTRAIL), "Could not"
    records = [{"kind": kind, "reason": LONG} for kind in event_titles._RECORD_TITLES]
    records += [
        {"kind": "ceremony", "what": what} for what in (*event_titles._INITIALIZATION_TITLES, "CSR signed by x")
    ]
    records.append({"kind": "key-deleted", "label": LONG.encode().hex()})
    records += [
        {"kind": "backup-drill", "result": {"verdict": word, "backup_id": LONG}} for word in ("passed", "failed")
    ]
    for recorded in journal_events([RECORD | record for record in records], CLUSTER):
        yield recorded, "Did not verify" if "UNVERIFIED" in recorded.says else None
    plan = World().hsmctl().plan("cluster", f"replace {HSMS[0]} of {LONG}, which has failed", three_hsms(), ())
    for state, error, outcome in (
        (OperationState.FINISHED, "", "Done"),
        (OperationState.REFUSED, LONG, "Failed"),
        (OperationState.ABANDONED, "", "Abandoned"),
        (OperationState.OPEN, LONG, "Failed"),
        (OperationState.OPEN, "", "Stopped"),
    ):
        step = StepRecord(number=1, step=Step(action="create-hsm", says="create an HSM"), error=error)
        operation = replace(new_operation("op-1", plan), state=state, steps=(step,))
        yield join_into_actions([replace(recorded, reference="op-1")], [operation], NOW)[0], outcome
    yield from zip(happenings(checked(0, 0, 1, 3)), ("Passed", "Found a problem", "Incomplete"), strict=True)
    yield from zip(link_events(LinkState.UP, LinkState.DOWN, LinkState.UP), ("Went down", "Came back"), strict=True)


def test_every_event_keeps_its_outcome_at_every_width():
    what_column = next(column for column in EVENT_COLUMNS if column.name == "WHAT")
    for shown, outcome in every_event():
        title = event_title(shown)
        if outcome is None:
            outcome = title.split()[0].removesuffix(":")
            assert outcome.endswith("ed") or outcome in ("Set", "Sent", "Ran", "Broke", "Done"), title
        group = EventGroup((replace(shown, who=LONG),))
        recent = RecentEvents("cluster-other", [group], [], shown.at + DAY)
        for columns in range(80, 201):
            (line,) = event_lines(recent, (), Size(columns - 4, 1))
            # From the least width that the table gives to the column.
            cell = what_column.cell(TimelineRow(fold=group), what_column.width + columns - 80)
            for words in (text(line)[len(" 11-23 02:00 × ") :], text(cell)[len("× ") :]):
                kept, is_cut, _ = words.partition("…")
                assert kept.startswith(outcome), (columns, words)
                assert not is_cut or title.startswith(kept.strip()[: len(title)]), (columns, words)


def operation_event(state, **step_fields):
    """The event of an operation that began at NOW and was last updated a day later."""
    plan = World().hsmctl().plan("cluster", "replace an HSM", three_hsms(), ())
    step = StepRecord(number=1, step=Step(action="wait", says="wait"), **step_fields)
    operation = replace(new_operation("op-1", plan), state=state, steps=(step,), updated_at=NOW + DAY)
    (record,) = journal_events([RECORD | {"kind": "operation-started"}], CLUSTER)
    (action,) = join_into_actions([replace(record, reference="op-1")], [operation], NOW)
    return action


@pytest.mark.parametrize(
    ("state", "error"), [(OperationState.FINISHED, ""), (OperationState.OPEN, "no"), (OperationState.OPEN, "")]
)
def test_an_operation_has_the_time_of_its_last_record(state, error):
    assert operation_event(state, error=error).at == NOW + DAY


def test_a_repair_that_became_needless_has_replaced_nothing():
    action = operation_event(OperationState.FINISHED, found={ENDED_EARLY: "every HSM has the key now"})
    assert event_title(action) == "Done: Every HSM has the key now"


def test_a_repair_that_a_check_has_ended_has_replaced_nothing(tmp_path):
    world = World()
    world.folder = tmp_path
    operation_id = interrupt(world, "hsm add").split()[2]
    world.journal.append("operation-finished", {"operation": operation_id, "found": {ENDED_EARLY: "hsm-a is kept"}})
    records = list(world.journal.records())
    (operation,) = operations(records)
    assert change_title(operation) == "hsm-a is kept"
    *_, end = journal_events(records, CLUSTER)
    assert (end.title, end.says) == ("Done: hsm-a is kept", "finished: hsm-a is kept")


@pytest.mark.parametrize(
    ("exit_codes", "titles"),
    [
        ((0, 0, 0), ["Nothing changed in the last 24 hours"]),
        ((0, 1, 0, 0), ["02:09 ✓ Passed: sync check", "02:08 × Found a problem: sync check"]),
    ],
)
def test_the_overview_has_a_pass_only_after_a_failure_and_no_source(exit_codes, titles):
    lines = event_lines(read_recent_actions(checked(*exit_codes).hsmctl(), three_hsms()), (), Size(80, 9))
    assert [text(line).strip() for line in lines] == titles


def test_several_gaps_in_an_audit_log_are_no_command():
    entries = audit_log_events(HSMS[0], [logged(number, "CN_LOGIN") for number in (1, 5, 9)], NOW)
    (row,) = event_rows([entry for entry in entries if entry.what == GAP], frozenset())
    assert row.what == "Missing in the audit log: entries in 2 places"


def test_events_keeps_repeated_passes():
    assert [event_title(shown) for shown in happenings(checked(0, 0))] == [
        "Passed: sync check (2 times, last at 02:10)"
    ]


@pytest.mark.parametrize(("seconds", "count"), [(1, 1), (60, 2)])
def test_both_halves_of_a_deleted_pair_are_one_event(seconds, count):
    world = World()
    for at in (NOW, NOW + timedelta(seconds=seconds)):
        world.journal.append("key-deleted", RECORD | {"label": b"tls".hex(), "at": at.isoformat()})
    assert [event_title(shown) for shown in happenings(world)] == ["Deleted key tls"] * count


@pytest.mark.parametrize(("callers", "name"), [(["lab"], "probably lab"), (["ann", "bob"], "root")])
def test_an_operator_has_one_name_unless_the_account_is_shared(callers, name):
    world = World()
    world.journal.append("hold-set", RECORD | {"reason": "audit"})
    for caller in callers:
        world.journal.append("hold-released", RECORD | {"caller": f"arn:aws:iam::1:user/{caller}"})
    assert [caller_name(shown) for shown in happenings(world)] == [name, *callers]


@pytest.mark.parametrize(
    ("readings", "outcomes"),
    [
        ("down down", []),
        ("up unknown up", []),
        ("up unknown down down", ["went down"]),
        ("down up", ["came back"]),
    ],
)
def test_only_a_change_of_a_link_that_was_seen_is_an_event(readings, outcomes):
    events = link_events(*map(LinkState, readings.split()))
    assert [shown.says for shown in events] == [f"{word}: VPN tunnel 203.0.113.1 of app3" for word in outcomes]


async def test_a_tunnel_that_goes_down_and_comes_back_is_listed_on_both_screens():
    world = healthy()
    FAULTS["net-tunnel"](world)
    connection = world.hsmctl(replace(world.context, kind=ContextKind.AWS))
    async with staged(connection, (120, 40), start_on="overview", every=NEVER) as stage:
        await stage.sees("app1: a tunnel of its VPN is down")
        one_tunnel = world.network.snapshot
        world.network.snapshot = scenario("vpn-without-tunnels")["snapshot"]
        await stage.press("r")
        await stage.sees("app1: its VPN is down", "▲ Went down: VPN tunnel 203.0.113.1 of app1")
        connection.use_new_settings(None)  # as after any change that saves a setting
        await stage.press("8")
        await stage.sees("Went down: VPN tunnel")
        world.network.snapshot = one_tunnel
        stage.app.look(afresh=True)
        await stage.sees("Came back: VPN tunnel 203.0.113.1 of app1")
