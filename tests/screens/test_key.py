"""The key screen lists the keys of a replica, never reads labels as markup, and can be filtered."""

from collections.abc import Callable
from dataclasses import replace
from threading import Event

import pytest
from support.screens.stage import opened
from support.world import CLUSTER, HSMS, NOW, FakeClock, FakeToken, World, aes, made_keys, three_hsms
from textual import events
from textual.events import Paste

from hsmctl.app import forms
from hsmctl.base.errors import Unreachable
from hsmctl.base.marks import Mark
from hsmctl.base.progress import track_listing
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.base.time_limit import timed_out
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.screens.state.content.key_rows import key_rows, list_keys
from hsmctl.screens.state.facts.cli_listing import CliListing
from hsmctl.screens.state.facts.sync_check import SyncCheck
from hsmctl.screens.views.key.details import key_lines
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence, KeyPast
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing
from hsmctl.sync.rules.verdict import SyncVerdict
from hsmctl.token.rules.key import Key, KeyKind, KeySpec, ObjectClass

NASTY = "[/x] [red]no[/red]"


async def test_a_label_that_looks_like_markup_is_text_everywhere() -> None:
    world = World([aes(NASTY)])
    world.tokens.held[HSMS[1]].clear()
    async with opened(world) as stage:
        await stage.sees(NASTY)
        for keys in (("s",), ("d",), ("escape",), ("K",), ("d",), ("escape",), ("y",)):
            await stage.press(*keys)
            await stage.sees(NASTY)
        assert stage.app.clipboard == NASTY


async def test_a_label_cannot_move_the_cursor_of_the_terminal() -> None:
    async with opened(World([aes("evil\x1b[2Jlabel")])) as stage:
        await stage.press("K")
        await stage.sees("evil\\x1b[2Jlabel")


async def test_the_browser_says_who_saw_what_where() -> None:
    world = World()
    world.tokens.hidden = 7
    async with opened(world) as stage:
        await stage.press("K")
        await stage.sees("Keys visible to crypto_user", "Covers 5 of 12 keys")
        await stage.sees("db-kek-000")


def list_in_two_pages(world: World, second_page: Callable[[], object]) -> None:
    """Let the screen's listing deliver two of the five keys after 40 s, and the others when `second_page` returns."""

    class PagedToken(FakeToken):
        def inventory(self, *, skip_unreadable=False):
            inventory = super().inventory()
            if not skip_unreadable:  # else it is the sync check's listing
                clock = FakeClock()
                with track_listing("object", clock) as tally:
                    clock.sleep(40)
                    tally.add(inventory.keys[:2], 5)
                    second_page()
            return inventory

    world.tokens.token_for = PagedToken


async def test_the_list_fills_as_pages_arrive_and_says_how_long_the_rest_takes() -> None:
    world = World()
    arrived = Event()
    list_in_two_pages(world, arrived.wait)
    async with opened(world) as stage:
        stage.app.post_message(events.Key("K", "K"))
        await stage.until(lambda: "db-kek-001" in stage.text, "the first page")
        first_text = stage.text
        arrived.set()
        await stage.sees("db-kek-004")
    assert "Read 2 of 5 objects, about 1 min left" in first_text
    assert "db-kek-004" not in first_text


async def test_a_list_that_times_out_keeps_its_first_pages_but_changes_none_of_them() -> None:
    def fall_silent():
        raise timed_out("no answer")

    world = World()
    list_in_two_pages(world, fall_silent)
    async with opened(world) as stage:
        await stage.press("K")
        await stage.sees("db-kek-001", "The list is incomplete", "read 2 of 5 objects")
        await stage.press("U")
        await stage.sees("not all keys have been read")


async def test_filters_by_text_by_absence_and_by_column() -> None:
    world = World([aes("tls-web"), aes("tls-old", size="128"), aes("db-kek")])
    async with opened(world) as stage:
        await stage.press("K", "slash", *"tls")
        await stage.sees("2 of 3", "tls-web", "tls-old")
        await stage.misses("db-kek")
        await stage.press("space", *"!old")
        await stage.sees("1 of 3", "tls-web")
        await stage.press("escape", "slash")
        stage.app.post_message(Paste("type:128"))
        await stage.sees("1 of 3", "tls-old")


async def test_mark_all_leaves_out_a_key_that_the_filter_matches_only_by_its_id() -> None:
    payments = aes("payments")
    payments = replace(payments, identity=payments.identity._replace(key_id=bytes.fromhex("db41")))
    async with opened(World([payments, aes("db-old")])) as stage:
        await stage.press("K", "slash", *"db", "enter")
        await stage.sees("payments", "db-old")
        await stage.press("m")
        await stage.sees("1 marked", "not marked: 1 key")


async def test_an_error_keeps_what_was_there_and_says_why() -> None:
    world = World()
    async with opened(world) as stage:
        await stage.press("K")
        world.tokens.errors = {name: Unreachable(name, "no answer", "hsmctl lab status") for name in HSMS}
        await stage.press("r")
        await stage.sees(f"{HSMS[2]}: no answer")
        await stage.sees("db-kek-000")


async def test_the_next_replica_answers_for_a_dead_one() -> None:
    world = World()
    world.tokens.errors[HSMS[0]] = Unreachable(HSMS[0], "no answer", "hsmctl lab status")
    async with opened(world) as stage:
        await stage.press("K")
        await stage.sees("db-kek-000")
        assert stage.app.current_screen.own.value.replica.name == HSMS[1]


async def test_nothing_readable_teaches_why() -> None:
    world = World()
    world.tokens.errors = {name: Unreachable(name, "no answer", "hsmctl lab status") for name in HSMS}
    async with opened(world) as stage:
        await stage.press("K")
        await stage.sees("no answer")
        await stage.sees("hsmctl lab status")
        await stage.press("enter")
        await stage.sees("next")


async def test_a_pair_is_one_row_and_is_deleted_as_a_whole() -> None:
    pair = made_keys(KeySpec(kind=KeyKind.RSA, size="2048", label=b"tls", key_id=b"1"))
    async with opened(World(pair), size=(120, 40)) as stage:
        await stage.press("K")
        await stage.sees_line("✓ tls", "RSA-2048", "pair", "sign")
        assert "on all 3 HSMs" not in stage.text
        await stage.sees("Covers all 2 keys", "1 pair (a pair is 2 keys)", "Key pair")
        values = stage.app.current_screen.form_values
        assert len(values(forms.form(("key", "delete")))["keys"]) == 2
        assert "type=private" in values(forms.form(("key", "rotate")))["key"][0]
        assert values(forms.form(("key", "sign")))["key"] == ("pkcs11:id=%31;object=tls",)
        await stage.press("U")
        await stage.sees("Use tls", "sign a file")
        assert "encrypt a file" not in stage.text


async def test_the_worst_key_is_first_and_f_opens_its_fix() -> None:
    world = World([aes("a-fine"), aes("b-loose", extractable=True), aes("c-lost")])
    world.tokens.held[HSMS[1]].pop()
    async with opened(world, size=(120, 40)) as stage:
        await stage.press("K")
        await stage.sees("NOT IN SYNC", "1 with problems", "1 with warnings")
        screen = stage.app.current_screen
        assert [row.status for row in screen.table.rows.items] == ["not on every HSM", "extractable", "on all 3 HSMs"]
        await stage.press("f")
        await stage.shows("sync")
        await stage.enter("arm")
        await stage.press("K", "j")
        await stage.sees("This key is extractable", "Make it non-extractable")


@pytest.mark.parametrize(
    ("coverage", "connected", "status"),
    [
        ("full", 3, "on all 3 HSMs"),
        ("full", 2, "unknown on some HSMs"),
        ("full", None, "sync not checked"),
        ("inconsistent", 3, "not on every HSM"),
        ("inconsistent", None, "not on every HSM"),
    ],
)
def test_a_real_cluster_has_a_key_everywhere_only_by_a_check_that_saw_every_hsm(coverage, connected, status) -> None:
    key, world = aes("kek"), World([])
    world.tokens.held |= {"other": [], "own": [key]}
    tokens = (
        TokenEntry(name="other", module="/p", cluster="cluster-z"),
        TokenEntry(name="own", module="/p", cluster=CLUSTER),
    )
    connection = world.hsmctl(
        Context(name="prod", tokens=tokens, user="crypto_user", password=Source(SourceKind.PROMPT))
    )
    reported = ReportedKey(
        reference="0x1c",
        label="kek",
        object_class="secret-key",
        coverage=coverage,
        attributes={"id": key.identity.key_id.hex()},
        owners={"ops": "full"},
        shared={"pay": "full"},
    )
    evidence = ClusterEvidence(cluster_id=CLUSTER, active=tuple(HSMS), connected=connected, keys=(reported,))
    report = CoverageReport(evidence=evidence, findings=(), verdict=SyncVerdict.UNKNOWN, scope="", full_scope=False)
    check = SyncCheck(coverage=report if connected else None)
    listing = list_keys(connection, three_hsms(), check)
    cli = CliListing(ClusterKeyListing().with_keys(listing.inventory.user, [reported]), 2, NOW)
    (row,) = key_rows(connection, three_hsms(), listing, check, cli).rows
    assert (listing.replica.name, row.status) == ("own", status)
    words = " ".join(text for line in key_lines(row, 50, str, checked="", no_report="") for text, _ in line).split()
    assert {"ops", "pay", "0x1c"} <= set(words)


@pytest.mark.parametrize(
    ("coverage", "listed_before", "mark"),
    [
        ("full", None, Mark.REPORTED),
        ("inconsistent", None, Mark.UNREADABLE),
        ("inconsistent", "no key", Mark.PENDING),
        ("inconsistent", "a new key", Mark.PENDING),
        ("inconsistent", "an old key", Mark.BAD),
    ],
)
def test_only_a_key_that_is_known_to_be_overdue_has_failed(coverage, listed_before, mark) -> None:
    reported = ReportedKey(
        reference="0x1", label="kek", object_class="secret-key", coverage=coverage, attributes={"id": b"kek".hex()}
    )
    keys = () if listed_before == "no key" else (reported,)
    ages = {"0x1": KeyPast(made_at=NOW)} if listed_before == "a new key" else {}
    evidence = ClusterEvidence(cluster_id=CLUSTER, active=tuple(HSMS), at=NOW, connected=3, keys=keys, ages=ages)
    report = CoverageReport(evidence=evidence, findings=(), verdict=SyncVerdict.UNKNOWN, scope="", full_scope=False)
    check = SyncCheck(coverage=report, at=NOW) if listed_before else SyncCheck()
    connection = World([aes("kek")]).hsmctl()
    listing = list_keys(connection, three_hsms(), check)
    cli = CliListing(ClusterKeyListing().with_keys(listing.inventory.user, [reported]), 3, NOW)
    (row,) = key_rows(connection, three_hsms(), listing, check, cli).rows
    assert row.mark is mark


async def test_a_small_terminal_shows_twelve_keys_and_a_disabled_one_has_no_tick() -> None:
    disabled = replace(aes("a-off"), attributes=frozenset({"sensitive"}))
    others = (aes(f"kek-{number:02}", key_id=bytes([number])) for number in range(20))
    async with opened(World([disabled, *others])) as stage:
        await stage.press("K")
        await stage.sees("PASSED", "– a-off", "✓ kek-11")


async def test_a_certificate_that_cloudhsm_cli_cannot_list_is_not_compared_and_the_keys_pass() -> None:
    key = aes("kek")
    certificate = Key(identity=key.identity._replace(object_class=ObjectClass.CERTIFICATE), key_type="")
    reported = ReportedKey(
        reference="0x1", label="kek", object_class="secret-key", coverage="full", attributes={"id": b"kek".hex()}
    )
    evidence = ClusterEvidence(cluster_id=CLUSTER, active=tuple(HSMS), connected=3, keys=(reported,))
    report = CoverageReport(evidence=evidence, findings=(), verdict=SyncVerdict.UNKNOWN, scope="", full_scope=False)
    async with opened(World([key, certificate])) as stage:
        stage.app.session._set_check(three_hsms(), SyncCheck(coverage=report))
        await stage.press("K")
        await stage.sees_line("PASSED", "1 other object not compared")
        await stage.sees_line("? kek", "not compared")


async def test_keys_with_one_id_are_advised_to_get_another() -> None:
    async with opened(World([aes(label, key_id=b"same") for label in ("a", "b")]), size=(120, 40)) as stage:
        await stage.press("K")
        await stage.sees("id not unique", "Give it another id")
