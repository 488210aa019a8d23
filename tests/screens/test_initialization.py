"""The wizard for a new cluster: all steps in one plan or one at a time, and leaving it loses nothing."""

from dataclasses import replace
from pathlib import Path

import pytest
from support.initialization.empty_region import CONTEXT, UP, EmptyRegion
from support.screens.stage import Stage, opened, staged
from support.world import CLUSTER, NOW, World, aws_context, customer_ca, lab_context, three_hsms

from hsmctl.app.plans import playbook_of
from hsmctl.aws.cluster import Certificates, ClusterState
from hsmctl.base.errors import Unreachable
from hsmctl.base.evidence import Ok
from hsmctl.base.marks import Mark
from hsmctl.change.rules.plan import Step
from hsmctl.cluster.clusters import create_cluster_step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import NewCluster
from hsmctl.host.rules.user import Role
from hsmctl.initialization.rules.up_steps import NOUN, PlannedUser, UpAction
from hsmctl.screens.frame.plan_change import _show_result, confirm_and_apply, cover_and_run
from hsmctl.screens.state.facts.cluster_progress import ClusterProgress
from hsmctl.screens.state.facts.cluster_progress import Stage as ClusterStage
from hsmctl.screens.state.facts.fleet_state import FleetState
from hsmctl.screens.state.facts.known_facts import KnownFacts
from hsmctl.state.rules.initialization import Initialization
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.status import cluster_status


def _unclaimed(state: ClusterState = ClusterState.UNINITIALIZED, **more: object) -> World:
    world = World()
    shown = Certificates(csr="PEM", hsm="PEM", aws_hardware="PEM", manufacturer_hardware="PEM")
    first = three_hsms().hsms[:1]
    known: dict[str, object] = {"state": state, "certificates": shown, "hsms": first, **more}
    world.plane.held = {CLUSTER: replace(three_hsms(), **known)}  # type: ignore[arg-type]
    return world


@pytest.mark.parametrize(("has_cluster", "word"), [(False, "Begin"), (True, "Continue")])
async def test_the_key_line_says_begin_until_there_is_a_cluster(tmp_path: Path, has_cluster, word) -> None:
    world = _unclaimed()
    if not has_cluster:
        world.plane.held = {}
    async with staged(world.hsmctl(folder=tmp_path), (120, 40)) as stage:
        await stage.press("I")
        await stage.sees(f"^j {word}")


@pytest.mark.usefixtures("form_commands")
async def test_each_step_is_a_form_and_its_evidence_stays_when_one_leaves(tmp_path: Path) -> None:
    world = _unclaimed()
    async with staged(world.hsmctl(folder=tmp_path), (120, 40)) as stage:
        await stage.press("I")
        await stage.sees("●  4 Verify hardware", ":csr")
        await stage.pilot.press("enter")
        await stage.sees("Allow changes for 10 min?")
        await stage.pilot.press("escape")
        await stage.enter("arm")
        await _step(stage, "cluster init csr")
        await stage.sees("SHA-256", "enter  :verify")
        await _step(stage, "cluster init verify")
        await stage.sees("✓  4 Verify hardware", "both chains are valid")
        await _step(stage, "cluster init sign")
        await stage.sees("✓  5 Sign certificate")
        await stage.press("escape", "I")
        await stage.sees("●  6 Client host", "Your CA (trust anchor)", "Cluster certificate", "SHA-256")
        await stage.pilot.resize_terminal(80, 24)
        await stage.sees_line("… ", "more lines: ] scrolls down")
        await stage.pilot.resize_terminal(120, 40)
        await stage.pilot.press("enter")
        await stage.sees("cannot be undone", "cluster")
        await stage.pilot.press("escape")
        assert world.plane.held[CLUSTER].state is ClusterState.UNINITIALIZED


@pytest.mark.usefixtures("form_commands")
async def test_the_menu_is_named_after_the_cluster_and_not_a_fingerprint(tmp_path: Path) -> None:
    async with staged(_unclaimed().hsmctl(folder=tmp_path), (120, 40)) as stage:
        await stage.press("I")
        await stage.sees(":csr")
        await stage.enter("arm")
        await _step(stage, "cluster init csr")
        await stage.press("full_stop")
        await stage.sees(f"Actions · {CLUSTER}")


async def test_claimed_and_not_activated_is_critical() -> None:
    world = _unclaimed(ClusterState.INITIALIZED)
    world.recovery.admitted[CLUSTER] = ["10.0.0.0/8"]
    async with opened(world, size=(120, 40)) as stage:
        await stage.press("I")
        await stage.sees_line("× UNSAFE", "Not activated")
        await stage.sees("×  8 Activate", "Its security group allows 10.0.0.0/8")


async def test_verdict_and_result_begin_with_the_takeover(tmp_path: Path) -> None:
    region = EmptyRegion(tmp_path)
    append = region.journal.append

    def failing(kind, fields):
        if kind == "step-started" and fields["action"] == ClusterAction.ACTIVATE:
            raise Unreachable("app1", "lost")
        append(kind, fields)

    region.journal.append = failing
    region.run(*UP)
    async with staged(region.hsmctl(context=CONTEXT, folder=tmp_path), (160, 40)) as stage:
        await stage.press("enter")
        await stage.sees_line("UNSAFE", "is open to takeover")
        await stage.enter("arm")
        for view in "vI":
            await stage.press(view)
            await stage.pilot.press("f")
            await stage.sees("ring up orders", "What happens", "esc cancel")
            await stage.press("escape")
        await stage.press("x")
        await stage.sees_line("×", "is open to takeover")
        (operation,) = region.hsmctl().operations.all()
        playbook = playbook_of(stage.app.session.connection, operation.plan.noun)
        await _show_result(stage.app, stage.app.session.resume(operation, playbook, operation.plan))
        await stage.settle()
        assert "is open to takeover" in stage.app.results[-1].lines[0].partition(":")[0]


@pytest.mark.usefixtures("form_commands")
async def test_after_the_pause_every_key_asks_for_the_certificate(tmp_path: Path) -> None:
    region = EmptyRegion(tmp_path)
    (tmp_path / "ca.pem").write_text(customer_ca())
    region.run(*UP, "--trust-anchor", f"{tmp_path}/ca.pem", "--csr-out", f"{tmp_path}/orders.csr")
    async with staged(region.hsmctl(context=CONTEXT, folder=tmp_path), (160, 40)) as stage:
        await stage.press("enter")
        await stage.enter("arm")
        for key in ("f", "enter", "ctrl+j"):
            await stage.pilot.press(key)
            await stage.sees("Signed certificate *", "cluster up orders --hsms 3")
            assert "CA key *" not in stage.text
            await stage.press("escape")


async def test_a_finished_cluster_is_opened_once(tmp_path: Path) -> None:
    region = EmptyRegion(tmp_path)
    async with staged(region.hsmctl(context=CONTEXT, folder=tmp_path), (120, 40)) as stage:
        await stage.enter("arm")
        await stage.pilot.press(*":up orders", "enter")
        await stage.sees("What happens")
        await stage.pilot.press(*"orders", "enter")
        await stage.sees("Recent events")
        await stage.press("minus")
        await stage.sees("READY", "10 More AZs")


async def test_unverified_hardware_stays_unverified() -> None:
    world = _unclaimed(ClusterState.ACTIVE)
    world.ceremonies.remembered[CLUSTER] = Initialization(cluster_id=CLUSTER, csr_sha256="ab" * 32, unverified="a test")
    async with opened(world, size=(120, 40)) as stage:
        await stage.press("I")
        await stage.sees("▲  4 Verify hardware", "UNVERIFIED: a test")
        await stage.sees("?  9 Crypto user", "● 10 More AZs")
        await stage.misses("can take it over")


@pytest.mark.usefixtures("form_commands")
async def test_without_an_hsm_the_first_one_is_what_comes_next() -> None:
    async with opened(_unclaimed(hsms=(), certificates=Certificates()), size=(120, 40)) as stage:
        await stage.press("I")
        await stage.sees("●  3 First HSM")
        await stage.enter("arm")
        await stage.pilot.press("enter")
        await stage.sees("hsm add", "Balanced")


async def test_a_csr_that_has_changed_stops_everything() -> None:
    world = _unclaimed()
    world.ceremonies.remembered[CLUSTER] = Initialization(
        cluster_id=CLUSTER, csr_sha256="ab" * 32, signed_csr_sha256="ab" * 32
    )
    async with opened(world, size=(120, 40)) as stage:
        await stage.press("I")
        await stage.sees("×  4 Verify hardware", "The CSR has changed")


@pytest.mark.usefixtures("form_commands")
async def test_plus_opens_the_form_of_cluster_up_on_the_list_of_clusters() -> None:
    async with opened(size=(120, 40)) as stage:
        await stage.enter("arm")
        await stage.pilot.press("plus")
        await stage.sees("hsmctl --lab cluster up NAME")
        assert stage.noun == "ceremony"
        assert "CA key  " not in stage.text


@pytest.mark.usefixtures("form_commands")
async def test_an_interrupted_cluster_is_found_again_and_another_one_can_begin(tmp_path: Path) -> None:
    admin = PlannedUser(name="admin", role=Role.ADMIN, sink="prompt")
    world = World()
    connection = world.hsmctl(folder=tmp_path)
    steps = (
        Step(action=UpAction.PROVIDE_PASSWORD, says="save", inputs=admin.stored()),
        create_cluster_step(NewCluster(subnets=("s",), hsm_type="hsm2m.medium", mode="FIPS")),
    )
    plan = replace(connection.plan(NOUN, "bring up orders", None, steps, subject="orders"), confirmed_by="orders")
    world.journal.append("operation-started", {"operation": "01A", "plan": plan})
    world.journal.append("step-done", {"operation": "01A", "number": 1, "found": {}})
    async with staged(connection, (120, 40)) as stage:
        await stage.enter("arm")
        await stage.pilot.press("plus")
        await stage.sees("New cluster: orders", "At step 2; f resumes it", "✓  1 Prepare", "press + again")
        await stage.pilot.press("enter")
        await stage.sees("ring up orders", "► What happens")
        await stage.pilot.press("tab", "enter")
        await stage.sees("✓ done")
        await stage.pilot.press("escape")
        await stage.misses("ring up orders")
        await stage.pilot.press("plus")
        await stage.sees("cluster up NAME")


async def test_a_read_only_context_and_a_plan_without_steps_say_why_nothing_happens() -> None:
    async with opened(_unclaimed(), replace(lab_context(), read_only=True), size=(120, 40)) as stage:
        await stage.press("I")
        await stage.sees("●  4 Verify hardware")
        await stage.pilot.press("enter")
        await stage.sees("the context is read-only")
        screen = stage.app.current_screen
        plan = stage.app.session.connection.plan(NOUN, "bring up", None, ())
        cover_and_run(screen, lambda window: confirm_and_apply(screen, window, lambda: plan))
        await stage.sees("Nothing to change")


async def _step(stage: Stage, title: str) -> None:
    """Run the form of the current step unchanged, and read the result."""
    await stage.pilot.press("enter")
    await stage.sees(title, "$ hsmctl --lab")
    await stage.pilot.press("ctrl+j")
    await stage.sees("esc closes")
    await stage.pilot.press("escape")
    await stage.settle()


def test_an_activated_cluster_is_not_judged_by_the_backups_from_before() -> None:
    before = Facts(cluster=replace(three_hsms(), state=ClusterState.UNINITIALIZED), at=NOW, backups=Ok(()))
    known = KnownFacts()
    known.take([cluster_status(before)], {})
    fleet = known.judge(FleetState(account="", region="", clusters=(three_hsms(),)), aws_context(), NOW, ())
    assert fleet.problems[CLUSTER] == ()
    assert CLUSTER not in fleet.statuses


@pytest.mark.parametrize(("backup", "mark"), [("backup-a2b3c4d5e6f", Mark.REPORTED), ("", Mark.UNPROVEN)])
@pytest.mark.parametrize("step", [ClusterStage.VERIFY, ClusterStage.USERS])
def test_a_restore_leaves_no_step_open_that_its_backup_replaces(step: ClusterStage, backup: str, mark: Mark) -> None:
    progress = ClusterProgress(cluster=replace(three_hsms(), source_backup_id=backup))
    assert progress.passed[step] is mark
