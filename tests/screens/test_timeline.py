"""The timeline names sources that could not be read, can be limited to a period, and opens operations."""

from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from support.screens.stage import opened, staged
from support.status.timeline_world import event, logged
from support.world import CLUSTER, HSMS, NOW, World, three_hsms
from textual.geometry import Size

from hsmctl.base.errors import Unreachable, UsageError
from hsmctl.base.marks import Mark
from hsmctl.change.rules.operation import OperationState, new_operation
from hsmctl.screens.state.content.events import event_mark, event_title, read_events
from hsmctl.screens.views.timeline.recent_events import RecentEvents, event_lines, read_recent_actions
from hsmctl.screens.views.timeline.screen import parse_time
from hsmctl.status.rules.event_actions import KEY_GENERATED, join_into_actions
from hsmctl.status.rules.event_groups import EventGroup
from hsmctl.status.rules.timeline import EventSource, Importance, audit_log_events, convert_trail_event

pytestmark = pytest.mark.extended


def _world() -> World:
    world = World()
    world.trail.events = [
        event("CreateHsm", CLUSTER, HSMS[1], minutes=1),
        event("DeleteHsm", CLUSTER, HSMS[2], minutes=5),
    ]
    world.audit.logs = {HSMS[0]: [logged(0, "CN_LOGIN", user="crypto_user")]}
    return world


@pytest.mark.parametrize("tab", ["1", "8"])
async def test_a_narrow_list_says_what_happened_to_a_long_name(tab):
    world = World()
    world.audit.logs = {HSMS[0]: [logged(0, "CN_CREATE_USER", user="payments_settlement_batch_eu_01")]}
    async with opened(world, size=(70, 24)) as stage:
        await stage.press(tab)
        await stage.sees_line("Created crypto user")


@pytest.mark.parametrize(
    ("error", "mark"),
    [("Client.InvalidPermission.Duplicate: it exists", None), ("Client.UnauthorizedOperation", Mark.BAD)],
)
def test_a_rule_that_existed_is_no_failure(error, mark):
    call = convert_trail_event(event("AuthorizeSecurityGroupIngress", error=error), CLUSTER, EventSource.NETWORK)
    (action,) = join_into_actions([call], (), NOW)
    assert event_mark(action) is mark


async def test_the_newest_is_first_and_logins_are_shown_on_demand() -> None:
    async with opened(_world(), size=(120, 40)) as stage:
        await stage.press("t")
        await stage.sees_line("11-23 02:05:00", "▲ Deleted HSM", "alice", "CloudTrail")
        rows = [line for line in stage.text.splitlines() if "11-23 02:0" in line and "CloudTrail" in line]
        assert ["Deleted HSM" in row for row in rows] == [True, False]
        await stage.sees("1 alarm and 2 other events", "e shows 1 session event")
        await stage.press("e")
        await stage.sees("Logged in", "crypto_user")
        await stage.press("e", "w")
        await stage.sees("Alarms from", "Hidden as routine: a single failed login")
        await stage.misses("Added HSM")
        await stage.press("slash", *"deleted", "enter", "d")
        await stage.sees("192.0.2.7")


async def test_the_menu_is_not_named_after_the_id_of_an_event() -> None:
    world = World()
    world.trail.events = [replace(event("DeleteHsm", CLUSTER, HSMS[2], minutes=5), event_id="7a5a5196")]
    async with opened(world, size=(120, 40)) as stage:
        await stage.press("t")
        await stage.sees("Deleted HSM")
        await stage.press("slash", *"deleted", "enter", "full_stop")
        await stage.sees("Actions · Events")


async def test_many_of_one_kind_are_one_line_that_unfolds_and_is_searched_whole() -> None:
    world = _world()
    world.audit.logs[HSMS[0]] += [logged(number, "CN_GENERATE_KEY", user="crypto_user") for number in range(1, 40)]
    async with opened(world, size=(120, 80)) as stage:
        await stage.press("t")
        await stage.sees_line("► Generated key (39 times)")
        await stage.sees("41 other events")
        await stage.press("slash", *"generated", "enter", "enter")
        await stage.sees_line("▼ Generated key (39 times)")
        assert sum("Generated key" in line for line in stage.text.splitlines()) >= 39
        await stage.press("enter")
        await stage.sees_line("► Generated key (39 times)")


async def test_silence_of_what_could_not_be_read_is_no_silence() -> None:
    world = _world()
    world.audit.errors[""] = Unreachable("logs", "no answer", "try again")
    async with opened(world, size=(120, 40)) as stage:
        await stage.press("t")
        await stage.sees_line("HISTORY", "1 alarm")
        await stage.sees_line("? Could not read audit log", "no answer")


async def test_it_is_cut_to_a_time_and_an_odd_time_is_refused() -> None:
    async with opened(_world(), size=(120, 40)) as stage:
        await stage.press("t")
        await stage.enter("since 7m")
        await stage.sees("1 alarm and 1 other event")
        await stage.enter("until 2026-11-23T02:04")
        await stage.sees("No events were found in this period")
        await stage.enter("since soon")
        await stage.sees("soon: it is not a time")
        await stage.enter("since 1h")
        await stage.sees("NO ALARMS", "1 routine event")
        await stage.enter("until now")
        await stage.sees("1 alarm and 2 other events")


async def test_it_goes_on_by_itself_as_long_as_it_goes_until_now() -> None:
    world = _world()
    async with staged(world.hsmctl(), (120, 40), every=30) as stage:
        await stage.press("t")
        await stage.sees("1 alarm and 2 other events")
        world.trail.events.append(event("ModifyCluster", CLUSTER, minutes=10.5))
        world.clock.sleep(60)
        await stage.sees("Changed cluster settings")


async def test_an_event_of_ours_leads_to_its_operation(tmp_path: Path) -> None:
    async with staged(World().hsmctl(folder=tmp_path), (120, 40)) as stage:
        await stage.enter("arm")
        await stage.press("enter")
        await stage.enter("add")
        await stage.sees("Create an HSM")
        await stage.pilot.press("ctrl+j")
        await stage.settle()
        await stage.press("t")
        await stage.sees_line("hsmctl", "Done: Add 1 HSM")
        await stage.press("slash", *"done", "enter", "enter")
        await stage.shows("operation")
        await stage.sees_line("Done: Add 1 HSM")


async def test_a_period_can_reach_to_the_ends_of_the_calendar(tmp_path: Path) -> None:
    world = World()
    world.audit.logs[HSMS[0]] = [logged(1, "CN_CREATE_USER", user="visitor")]
    async with staged(world.hsmctl(folder=tmp_path), (120, 40)) as stage:
        await stage.press("enter", "t")
        for line in ("until 9999-12-31", "until 9999-12-31T23:59:59", "since 0001-01-01"):
            await stage.enter(line)
            assert "out of range" not in stage.messages
            await stage.sees("to 12-31 00:00", "visitor")


def test_a_time_is_how_long_ago_or_a_moment() -> None:
    assert parse_time("24h", NOW) == NOW - timedelta(days=1)
    assert parse_time("2026-11-23T02:00", NOW) == NOW - timedelta(minutes=10)
    assert parse_time("2026-11-23T03:00+01:00", NOW) == NOW - timedelta(minutes=10)
    for edge_of_the_calendar in ("0001-01-01T00:00+05:00", "9999-12-31T23:59-05:00"):
        with pytest.raises(UsageError, match="out of range"):
            parse_time(edge_of_the_calendar, NOW)
    with pytest.raises(UsageError):
        parse_time("soon", NOW)


def test_events_are_told_in_words_and_a_failure_never_as_done() -> None:
    entries = [
        logged(1, "CN_LOGIN", user="ops", code=1),
        replace(logged(2, "CN_GENERATE_KEY"), handles=(0x1C,)),
        logged(3, "CN_CHANGE_PSWD", user="ops"),
        logged(4, "CN_DELETE_USER", user="ops", code=1),
    ]
    refused = convert_trail_event(
        replace(event("DeleteHsm", CLUSTER), error="AccessDenied"), CLUSTER, EventSource.CLOUDTRAIL
    )
    assert [event_title(each) for each in (*audit_log_events(HSMS[0], entries, NOW), refused)] == [
        "Could not log in",
        "Generated key 0x1c",
        "Changed the password of ops",
        "Could not delete user ops",
        "Could not delete HSM: AccessDenied",
    ]


def _told(world: World) -> list[tuple[str, int]]:
    timeline = read_events(world.hsmctl(), CLUSTER, NOW - timedelta(days=1), NOW, 5)
    return [(event_title(event), len(event.parts)) for event in timeline.happenings]


def test_what_cloudhsm_does_for_a_new_hsm_is_part_of_one_event_unless_it_failed() -> None:
    world = World()
    world.trail.events = [event("CreateHsm", CLUSTER, HSMS[1], minutes=-1)]
    world.audit.logs = {
        HSMS[1]: [logged(1, "CN_RESTORE_BEGIN"), logged(2, "CN_RESTORE_END"), logged(3, "CN_INIT_DONE", code=1)]
    }
    assert _told(world) == [("Added HSM", 3), ("Could not finish HSM initialization", 0)]
    world.trail.events = []
    assert [title for title, _ in _told(world)][:2] == ["Started restore", "Finished restore"]


def test_a_network_interface_that_a_person_created_is_an_event_of_its_own() -> None:
    added = convert_trail_event(event("CreateHsm", CLUSTER, HSMS[1]), CLUSTER, EventSource.CLOUDTRAIL)
    by_hand = event("CreateNetworkInterface", "eni-1")
    for call, count in ((by_hand, 2), (replace(by_hand, invoked_by="cloudhsm.amazonaws.com"), 1)):
        assert (
            len(join_into_actions([added, convert_trail_event(call, CLUSTER, EventSource.NETWORK)], (), NOW)) == count
        )


def test_an_operation_takes_in_only_the_calls_of_its_own_caller() -> None:
    plan = World().hsmctl().plan("cluster", "delete an HSM", three_hsms(), ())
    operation = replace(new_operation("op-1", plan), state=OperationState.FINISHED, caller="arn:aws:iam::1:user/ops")
    call = convert_trail_event(event("DeleteHsm", CLUSTER, HSMS[1]), CLUSTER, EventSource.CLOUDTRAIL)
    record = replace(call, source=EventSource.JOURNAL, reference="op-1", weight=Importance.CHANGE)
    own_call = replace(call, who=operation.caller)
    later_call = replace(own_call, at=call.at + timedelta(minutes=1))
    joined = join_into_actions([record, own_call, call, later_call], [operation], NOW)
    assert [event_title(each) for each in joined] == ["Deleted HSM", "Done: Delete an HSM", "Deleted HSM"]
    assert (joined[1].weight, joined[1].parts) == (Importance.CHANGE, (record, own_call))
    (unfinished,) = join_into_actions([record, own_call], [replace(operation, state=OperationState.OPEN)], NOW)
    assert event_mark(unfinished) is Mark.ATTENTION


def test_short_lived_keys_and_a_single_failed_login_are_no_alarms() -> None:
    def entry(minute: int, opcode: str, key: int = 0, user: str = ""):
        handles = (key,) if key else ()
        at = NOW + timedelta(minutes=minute)
        return replace(logged(minute, opcode, user=user, code=int(bool(user))), at=at, handles=handles)

    entries = [
        entry(1, "CN_TOMBSTONE_OBJECT", 1),
        entry(2, "CN_GENERATE_KEY", 2),
        entry(3, "CN_LOGIN", user="ann"),
        entry(4, "CN_TOMBSTONE_OBJECT", 2),
        entry(5, "CN_TOMBSTONE_OBJECT", 3),
        entry(6, "CN_LOGIN", user="bob"),
        entry(7, "CN_LOGIN", user="bob"),
    ]
    events = join_into_actions(list(audit_log_events(HSMS[0], entries, NOW)), (), NOW)
    assert [event.subject or event.who for event in events if event_mark(event)] == ["0x3", "bob", "bob"]


def test_the_overview_tells_the_keys_that_applications_make_all_day_once() -> None:
    world = World()
    opcodes = ["CN_GENERATE_KEY", "CN_TOMBSTONE_OBJECT"] * 3
    world.audit.logs = {HSMS[0]: [replace(logged(n, opcode), handles=(n + 1,)) for n, opcode in enumerate(opcodes)]}
    lines = event_lines(read_recent_actions(world.hsmctl(), world.plane.held[CLUSTER]), (), Size(80, 9))
    assert ["".join(text for text, _ in line)[9:].strip() for line in lines] == [
        "Deleted key (3 times in 24 h)",
        "Generated key (3 times in 24 h)",
    ]


def test_yesterdays_event_has_its_date():
    world = World()
    world.audit.logs = {HSMS[0]: [logged(0, "CN_GENERATE_KEY")]}
    events = read_recent_actions(world.hsmctl(), world.plane.held[CLUSTER])
    [line] = event_lines(events._replace(read_at=events.read_at + timedelta(days=1)), (), Size(80, 9))
    assert line[0][0] == f" {events.groups[0].members[0].at:%m-%d %H:%M} "


@pytest.mark.parametrize(
    ("users", "shown"),
    [
        (["ann", "ann"], "ann"),
        (["bob", "ann"], "ann, bob"),
        (["", "ann"], ""),
        (["payments_cu", "billing_cu", "ann"], "3 users"),
    ],
)
def test_a_group_names_all_its_actors_or_none(users, shown):
    (generated,) = audit_log_events(HSMS[0], [logged(0, "CN_GENERATE_KEY")], NOW)
    group = EventGroup(tuple(replace(generated, who=user) for user in users))
    (line,) = event_lines(RecentEvents(CLUSTER, [group], [], NOW), (), Size(80, 9))
    assert "".join(text for text, _ in line).partition("24 h)")[2].strip() == shown


@pytest.mark.parametrize(("entry_count", "action_count"), [(2, 2), (3, 5)])
def test_keys_that_were_generated_in_a_row_are_listed_once_unless_somebody_else_made_one(entry_count, action_count):
    entries = [replace(logged(n, "CN_GENERATE_KEY", seconds=n), handles=(n + 7,)) for n in range(entry_count)]
    logged_events = list(audit_log_events(HSMS[0], entries, NOW))
    records = [replace(each, source=EventSource.JOURNAL, what=KEY_GENERATED) for each in logged_events[:2]]
    assert len(join_into_actions([*logged_events, *records], (), NOW)) == action_count


def test_the_copies_of_both_halves_belong_to_a_new_key_pair():
    entries = [replace(logged(0, "CN_GENERATE_KEY_PAIR"), handles=(7, 8))]
    entries += [replace(logged(n, "CN_EXTRACT_MASKED_OBJECT_USER", seconds=n), handles=(n + 6,)) for n in (1, 2)]
    assert len(join_into_actions(list(audit_log_events(HSMS[0], entries, NOW)), (), NOW)) == 1
