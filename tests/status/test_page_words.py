"""A page says how urgent it is, and where its command must be run."""

import socket
from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.judges import metric_families
from support.status.alert_situations import SITUATIONS, cluster_with, estate_with, world_with
from support.world import CLUSTER, HSMS, NOW, three_hsms
from support.world_faults import FAULTS, healthy

from hsmctl.base.command import Command
from hsmctl.base.fix import Fix
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.state_url import state_url
from hsmctl.status.commands.exporter_home import exporter_home
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.status.rules.problem_words import ExporterHome, what_is_at_stake, what_to_do
from hsmctl.status.rules.sync_findings import LAST_CHECK
from hsmctl.sync.rules.advice.next_steps import ATTACH_EVIDENCE
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, StepAction

LABELS = {"context": "prod", "region": "eu-central-1"}
OPTIONS = "--context prod --region eu-central-1"
ALONE = ExporterHome(place="there", prefix="X=1 ")
IN_TEAM = replace(ALONE, shared_contexts=frozenset({"prod"}))


def words_of(world, context, cause, **environ):
    metrics = hsmctl(world, "metrics", "write", "-", context=context, environ=environ).out
    (family,) = (family for family in metric_families(metrics) if family.name == "hsmctl_problem_info")
    return next(sample.labels for sample in family.samples if sample.labels["cause"] == cause)


def problem_with(command, cause=Cause.PROBE_FAILED, client="app1"):
    return Problem(
        topic=StatusTopic.REACH,
        severity=StatusSeverity.CRITICAL,
        cause=cause,
        brief="",
        says="",
        client=client,
        as_of=NOW,
        remedy=Remedy(fix=Fix(command=Command(command, cluster=None))),
    )


def test_the_death_of_an_only_hsm_does_not_read_like_that_of_one_of_three():
    one_of_three = world_with(estate_with(sick={HSMS[0]}))
    only = world_with(cluster_with(hsms=three_hsms().hsms[:1]), estate_with(sick={HSMS[0]}))
    assert "2 HSMs still work" in words_of(one_of_three, one_of_three.context, "unhealthy")["what"]
    assert "no HSM works" in words_of(only, only.context, "unhealthy")["what"]


def test_the_page_of_a_missing_key_says_what_not_to_do():
    world = healthy()
    FAULTS["key-missing"](world)
    hsmctl(world, "sync", "check", context=world.context)
    assert "Do not delete or recreate the key" in words_of(world, world.context, "missing")["what"]


def test_a_page_keeps_the_warning_of_a_further_step_but_not_that_of_an_alternative():
    steps = (
        NextStep(StepAction.EVIDENCE, "Ask", "An alternative.", "hsmctl sync evidence", due=True),
        NextStep(StepAction.REPLACE, "Add an HSM", "It is billed.", "hsmctl hsm add", due=True),
        NextStep(StepAction.REPLACE, "Remove it", "Not due yet.", "hsmctl hsm remove"),
        NextStep(StepAction.CHECK, "Check", "Harmless.", "hsmctl sync check", due=True),
        NextStep(StepAction.EVIDENCE, "Ask", f"This is urgent. {ATTACH_EVIDENCE}", "hsmctl sync evidence", due=True),
    )
    remedy = Remedy(suggestion=steps[1].fix, steps=steps)
    problem = replace(problem_with("status", client=""), says="It failed", remedy=remedy)
    assert what_is_at_stake(problem) == "It failed. Add an HSM. It is billed. Ask. This is urgent"


def test_the_page_of_a_hold_keeps_its_condition_and_names_the_exporters_state():
    world = world_with(*SITUATIONS["CloudHsmUnfinishedWork"].causes)
    words = words_of(world, world.context, "held", HSMCTL_STATE_HOME="/srv/my state", USER="mon")
    assert words["what"].endswith("Only if ann, who set it, no longer needs it")
    assert words["next"].startswith(f"on the exporter's host {socket.gethostname()}, as mon: ")
    assert f"HSMCTL_STATE_HOME='/srv/my state' hsmctl sync hold release {CLUSTER}" in words["next"]


def test_the_page_of_a_refused_password_says_how_to_allow_a_retry(tmp_path):
    password_file = tmp_path / "password"
    password_file.touch(0o600)
    password_file.write_text("not yet on the HSMs")
    world = world_with()
    context = replace(world.context, password=Source(SourceKind.FILE, (str(password_file),)))
    hsmctl(world, "sync", "check", context=context)
    step = words_of(world, context, "login-refused")["next"]
    assert step.startswith("on the exporter's host ")
    assert "hsmctl login reset crypto_user --context prod" in step


def test_the_page_of_a_password_that_the_exporter_does_not_read_keeps_its_own_step():
    dismiss = Command("sync dismiss", "ann", cluster=CLUSTER, options={"--reason": "unused"})
    step = NextStep(StepAction.REPAIR, "", "Correct it, or dismiss it.", dismiss)
    problem = replace(problem_with("status", Cause.LOGIN_REFUSED, client=""), remedy=Remedy(steps=(step,)))
    assert what_to_do(problem, LABELS, IN_TEAM).startswith("Correct it, or dismiss it: hsmctl sync dismiss ann ")


@pytest.mark.parametrize(("home", "where"), [(ALONE, "there: X=1 "), (IN_TEAM, "")], ids=["own state", "shared state"])
def test_a_stored_problem_is_ended_in_the_state_that_has_it(home, where):
    assert what_to_do(problem_with("net probe"), LABELS, home) == f"{where}hsmctl net probe {OPTIONS}"


def test_an_incomplete_check_is_repeated_with_the_exporters_own_access():
    problem = replace(problem_with("sync check", Cause.NOT_CONNECTED), about=LAST_CHECK)
    assert what_to_do(problem, LABELS, IN_TEAM) == f"there: X=1 hsmctl sync check {OPTIONS}"


def test_a_command_that_changes_the_cluster_runs_anywhere():
    assert what_to_do(problem_with("hsm add", Cause.TOO_FEW), LABELS, ALONE) == f"hsmctl hsm add {OPTIONS}"


def test_the_exporters_own_host_is_mended_there_even_with_shared_state():
    assert what_to_do(problem_with("client configure", client="local"), LABELS, IN_TEAM).startswith("there: X=1 ")


@pytest.mark.parametrize(("home", "checks_again"), [(ALONE, True), (IN_TEAM, False)])
def test_a_repaired_host_is_checked_again_in_the_state_that_has_its_problem(home, checks_again):
    step = what_to_do(problem_with("client configure", Cause.CLIENT_SETUP), LABELS, home)
    assert step.startswith("hsmctl client configure")
    assert step.endswith(f"\nthen there: X=1 hsmctl client check app1 {OPTIONS}") == checks_again


def test_a_pod_is_reached_with_kubectl():
    home = exporter_home({"KUBERNETES_SERVICE_HOST": "10.96.0.1", "POD_NAMESPACE": "mon"}, ())
    assert home.prefix.startswith(f"kubectl exec -it -n mon {socket.gethostname()} -- /")


def test_only_a_context_with_a_bucket_has_shared_state():
    contexts = Context(name="prod", state=state_url("s3://acme-ops/prod", "state")), Context(name="staging")
    assert exporter_home({}, contexts).shared_contexts == {"prod"}
