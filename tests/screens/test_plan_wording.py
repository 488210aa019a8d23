"""What a plan's window says, where that differs from the command line."""

from dataclasses import replace

import pytest
from support.screens.stage import staged
from support.world import ACCOUNT, CLUSTER, NOW, REGION, World, three_hsms

from hsmctl.app.form_fields import Field
from hsmctl.base.command import Blank, Command, OptionAdvice, waive
from hsmctl.base.settings import Context
from hsmctl.base.settings.hints import ADD_CLIENT
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.rules.plan_rows import plan_rows
from hsmctl.screens.frame.plan_change import confirm_and_apply, cover_and_run
from hsmctl.screens.state.words.plan_wording import PlanWording
from hsmctl.screens.widgets.plan_text import first_warning_lines, risk_lines

pytestmark = pytest.mark.extended

WORDING = PlanWording(CLUSTER, "orders")


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("add 1 HSM to ID", "add 1 HSM to orders"),
        ("ID is ACTIVE", "cluster orders is ACTIVE"),
        ("configure-cli --cluster-id ID", "configure-cli --cluster-id ID"),
        ("write ID.crt to /etc/ID", "write ID.crt to /etc/ID"),
    ],
)
def test_a_cluster_has_its_name_except_in_commands_and_paths(text, shown):
    assert WORDING.with_cluster_name(text.replace("ID", CLUSTER)) == shown.replace("ID", CLUSTER)
    check = Command("sync check", cluster=CLUSTER)
    assert WORDING.with_cluster_name(f"hold {CLUSTER}, then run: " + check) == f"hold orders, then run: {check}"


@pytest.mark.parametrize(
    ("fix", "waiver", "shown"),
    [
        (waive("--now", "add") + ", or wait", "--now", "waive it with a reason, or wait"),
        ("hsmctl cluster scale c --allow-outage REASON", "", "hsmctl cluster scale c --allow-outage REASON"),
        (
            OptionAdvice("choose another --label", in_window="choose another label in the form"),
            "",
            "choose another label in the form",
        ),
    ],
)
def test_advice_names_the_field_and_not_the_option(fix, waiver, shown):
    assert WORDING.check(Precondition(what="", holds=False, fix=fix, waiver=waiver)).fix == shown


def test_a_step_that_can_be_undone_for_some_days_says_so():
    step = Step(action="a", says="delete it", effect=Effect.DESTROY, undo_days=7)
    [line] = risk_lines(plan_rows([step]), 80)
    assert line[-1][0] == "Step 1 cannot be undone after 7 days"


@pytest.mark.parametrize(("other_name", "shown"), [("billing", "orders"), ("orders", CLUSTER)])
async def test_a_plan_has_the_name_of_its_cluster_unless_two_have_it(tmp_path, other_name, shown):
    world = World()
    cluster = replace(world.plane.held[CLUSTER], tags={"Name": "orders"})
    other = replace(cluster, cluster_id="cluster-zzzzzzzzzzz", hsms=(), tags={"Name": other_name})
    world.plane.held |= {CLUSTER: cluster, other.cluster_id: other}
    async with staged(world.hsmctl(folder=tmp_path)) as stage:
        stage.app.session.arming.arm()
        await stage.enter(f"hsm add {CLUSTER}")
        await stage.sees(f"Add 1 HSM to {shown}")


def test_a_warning_names_the_field_of_an_option():
    wording = replace(WORDING, options=[Field(name="tags", label="Tag", spellings=("--tag",))])
    plan = Plan(title="", region=REGION, account=ACCOUNT, made_at=NOW, cluster_id=None, steps=())
    assert wording.plan(replace(plan, warnings=("--tag KEY limits it",))).warnings == ('"Tag" limits it',)


def test_advice_names_the_context():
    check = Precondition(what="", holds=False, fix=Command("sync check", cluster=CLUSTER))
    assert "--context prod" in replace(WORDING, context=Context(name="prod")).check(check).fix


def test_a_missing_host_leads_to_its_field_or_else_to_its_key():
    check = Precondition(what="", holds=False, fix=ADD_CLIENT)
    with_form = replace(WORDING, form_fields=[Field(name="host", label="Host", setting="clients.*.host")])
    assert with_form.check(check).fix == 'add a client host: press esc and fill in "Host"'
    assert WORDING.check(check).fix == "add a client host: close this, then press @ and +"


@pytest.mark.parametrize(
    ("verb", "options", "shown"),
    [
        ("cluster up", {"--admit": Blank("GROUP")}, 'press esc and fill in "Allow from"'),
        ("cluster up", {"--admit": ("sg-1", "sg-2")}, 'press esc and fill in "Allow from" with sg-1 sg-2'),
        ("cluster up", {"--hsms": "3"}, 'press esc and fill in "HSMs" with 3'),
        ("cluster up", {"--confirm": "copy"}, "press esc and type :cluster up copy"),
        ("cluster up", {"--switch-client": "spare"}, "waive it with a reason"),
        ("cluster activate", {"--admit": "sg-1"}, "hsmctl cluster up copy --admit sg-1"),
    ],
)
def test_advice_to_repeat_the_command_keeps_what_was_typed(verb, options, shown):
    fix = Command("cluster up", "copy", cluster=None, options=options, repeats=True)
    field = Field(name="admit", label="Allow from", spellings=("--admit",))
    left_out = Field(name="hsms", label="HSMs", spellings=("--hsms",), rare=True)
    wording = replace(WORDING, verb=verb, form_fields=[field], options=[field, left_out])
    assert wording.check(Precondition(what="", holds=False, fix=fix, waiver="--switch-client")).fix == shown


async def test_the_fix_of_a_restore_is_not_an_empty_new_cluster(tmp_path):
    fix = Command("cluster up", "copy", cluster=None, options={"--admit": Blank("GROUP")}, repeats=True)
    check = Precondition(what="app1 is allowed", holds=False, fix=fix)
    plan = Plan(
        title="restore", region=REGION, account=ACCOUNT, made_at=NOW, cluster_id=None, steps=(), preconditions=(check,)
    )
    async with staged(World().hsmctl(folder=tmp_path)) as stage:
        screen = stage.app.screen
        cover_and_run(screen, lambda window: confirm_and_apply(screen, window, lambda: plan, verb="cluster up"))
        await stage.sees('press esc and fill in "Allow from"')
        assert "f  New cluster" not in stage.text


def test_the_count_of_warnings_names_no_place_because_the_plan_scrolls():
    plan = World().hsmctl().plan("cluster", "replace an HSM", three_hsms(), ())
    (line,) = first_warning_lines(replace(plan, warnings=("long " * 100, "short")), 80)
    assert "".join(text for text, _ in line).endswith("This plan has 2 warnings")
