"""Compare the target of each form and plan with what was on the screen when it was asked for."""

from collections import Counter
from weakref import WeakKeyDictionary

from hsmctl.screens.frame.cluster_screen import ClusterOrTokenScreen
from hsmctl.screens.frame.command_runner import CommandRunner
from hsmctl.screens.frame.navigation import Navigation
from hsmctl.screens.widgets.confirm_window import ConfirmWindow
from hsmctl.screens.widgets.form_window import FormWindow
from hsmctl.screens.widgets.table import Table
from hsmctl.screens.widgets.wait_window import WaitWindow
from hsmctl.token.rules.pkcs11_uri import Uri

WORKLOAD = "-of-app"
"""The labels of an application's keys end with this."""


def watch_targets(monkeypatch) -> Counter[str]:
    """End the app at a wrong target. Returns the number of comparisons of each kind, which grows."""
    compared = Counter()
    _watch_windows(monkeypatch, compared)
    _watch_cursor(monkeypatch, compared)
    _watch_tabs(monkeypatch, compared)
    return compared


def _keys_in_sight(table):
    rows = [row for row in table.rows.shown if table._identity(row) in table.marked] or [table.current]
    return [half.identity for row in rows if row for half in row.halves]


def _watch_windows(monkeypatch, compared):
    open_form = CommandRunner.open_form
    ask = WaitWindow.ask
    on_screen = WeakKeyDictionary()

    def open_and_note(runner, command, arguments, **options):
        screen = runner._screen
        cover = open_form(runner, command, arguments, **options)
        if isinstance(screen, ClusterOrTokenScreen) and not arguments:
            keys = None
            if screen.noun == "key" and command in screen.commands:
                keys = _keys_in_sight(screen.table)
            on_screen[cover] = screen.cluster, screen.hsm_id, keys
        return cover

    async def compare_and_ask(cover, window):
        if cover in on_screen and isinstance(window, FormWindow):
            _compare_form(window._fields._known, *on_screen[cover])
            compared["forms"] += 1
        elif cover in on_screen and isinstance(window, ConfirmWindow):
            _compare_plan(window.plan, *on_screen[cover])
            compared["plans"] += 1
        return await ask(cover, window)

    monkeypatch.setattr(CommandRunner, "open_form", open_and_note)
    monkeypatch.setattr(WaitWindow, "ask", compare_and_ask)


def _compare_form(values, cluster, hsm_id, keys):
    for name in values.get("cluster", ()):
        assert name == cluster.cluster_id
    for name in (*values.get("hsm", ()), *values.get("hsms", ())):
        assert name == hsm_id
    if keys is not None:
        for uri in (*values.get("key", ()), *values.get("keys", ())):
            assert Uri.parse(uri).label in {key.label for key in keys}, (uri, keys)


def _compare_plan(plan, cluster, hsm_id, keys):
    if plan.cluster_id and cluster and not plan.title.startswith(("copy", "bring up")):  # their forms ask for it
        assert plan.cluster_id == cluster.cluster_id, plan.title
    if hsm_id and " hsm-" in plan.title:
        assert hsm_id in plan.title
    if keys is not None:
        assert {step.key_label for step in plan.steps if step.key_label} <= {*map(str, keys)}, plan.title


def _watch_cursor(monkeypatch, compared):
    show = Table.show

    def show_and_compare(table, *arguments, **options):
        before = table._selected_identity
        show(table, *arguments, **options)
        if table.id == "keys" and before and table.current_identity not in (None, before):
            assert not str(table.current.key.identity).endswith(WORKLOAD), before
        compared["key lists"] += table.id == "keys"

    monkeypatch.setattr(Table, "show", show_and_compare)


def _watch_tabs(monkeypatch, compared):
    go = Navigation.go

    def go_and_compare(navigation, noun, name=""):
        screen = navigation._screen
        before = screen.hsmctl_app.last_cluster
        go(navigation, noun, name)
        after = screen.hsmctl_app.last_cluster
        if before and after and not name and noun != "hsm":
            assert after.cluster_id == before.cluster_id, f"from {screen.noun} to {noun}"
            compared["tabs"] += 1

    monkeypatch.setattr(Navigation, "go", go_and_compare)
