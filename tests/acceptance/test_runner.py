"""What follows a failure in scripts/acceptance: a wait, a retry, a question, a fallback, and the saved report."""

import copy
import json
import os
import pty
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from botocore.exceptions import EndpointConnectionError
from support.acceptance.made_up import refusal

from acceptance_run import change_steps, check_steps, key_steps, steps
from acceptance_run.clean_up import CleanUp
from acceptance_run.errors import OverLimit, OwnerStopped, StepFailed
from acceptance_run.findings import Verdict
from acceptance_run.programs import TIMED_OUT, Ended
from acceptance_run.report import build_report
from acceptance_run.runner import Runner
from acceptance_run.steps import Step
from acceptance_run.terminal import Choice

HOUR = 3600


class Answers:
    def __init__(self, *choices):
        self._choices = list(choices)
        self.asked = []

    def choose(self, step, log, meanwhile):
        self.asked.append(step)
        return self._choices.pop(0) if self._choices else Choice.SKIP


def run(trial, *chosen_steps, owner=None, save=lambda results: None):
    runner = Runner(trial, owner or Answers(), save)
    runner.run(chosen_steps)
    return runner.results


def nothing(trial):
    pass


def fail(trial):
    raise StepFailed("it is broken")


def read_aws(trial):
    trial.cluster()


def read_host(trial):
    trial.host.cli("user list")


def test_a_failed_step_skips_only_those_that_need_it(trial):
    results = run(trial, Step("first", fail), Step("second", nothing, ("first",)), Step("third", nothing))
    assert [result.outcome for result in results.values()] == ["failed", "skipped", "passed"]


def test_a_fallback_keeps_the_failure_and_lets_the_others_run(trial):
    results = run(trial, Step("first", fail, (), nothing), Step("second", nothing, ("first",)))
    assert [result.outcome for result in results.values()] == ["failed", "passed"]
    assert build_report(trial, results, None)["steps"][0]["fallback"] == {"outcome": "passed"}


def test_a_failed_fallback_reaches_nothing(trial):
    results = run(trial, Step("first", fail, (), fail), Step("second", nothing, ("first",)))
    assert results["second"].outcome == "skipped"


@pytest.mark.parametrize(("fallback_needs", "has_run"), [((), True), (("first",), False)])
def test_a_fallback_has_its_own_needs(trial, fallback_needs, has_run):
    results = run(trial, Step("first", fail), Step("second", nothing, ("first",), nothing, fallback_needs))
    assert (results["second"].fallback is not None) == has_run


def test_doctor_needs_no_step():
    assert next(step for step in steps.STEPS if step.name == "doctor").needs == ()


def test_the_results_are_saved_before_and_after_each_step(trial):
    saved = []
    run(trial, Step("first", nothing), Step("last", nothing), save=lambda results: saved.append(copy.deepcopy(results)))
    assert [results["last"].says for results in saved[-2:]] == ["it was interrupted", ""]
    assert saved[-2]["first"].outcome == "passed"


def test_a_user_that_was_never_created_fails_only_its_step(trial):
    (trial.folder / "user.password").unlink()
    assert "is missing" in run(trial, Step("new-key", lambda trial: trial.cli("key list")))["new-key"].says


@pytest.mark.parametrize(("part", "work", "says"), [("account", read_aws, "AWS"), ("host", read_host, "the host")])
def test_an_outage_of_an_hour_fails_no_step_and_asks_nothing(trial, capsys, part, work, says):
    getattr(trial, part).down_until = HOUR
    owner = Answers()
    assert run(trial, Step("read", work), owner=owner)["read"].outcome == "passed"
    assert capsys.readouterr().out.count(f"Waiting for {says}") == 1
    assert owner.asked == []


def test_the_wait_for_aws_ends_with_the_six_hours(trial, time):
    trial.account.down_until = 24 * HOUR
    with pytest.raises(OverLimit, match="6 hours"):
        run(trial, Step("read", read_aws))
    assert time.now < 6 * HOUR + 60


def test_a_host_that_never_returns_leaves_time_for_the_steps_that_need_only_aws(trial, time):
    trial.host.down_until = 24 * HOUR
    results = run(trial, Step("first", read_host), Step("second", read_host), Step("third", read_aws))
    assert [result.outcome for result in results.values()] == ["failed", "failed", "passed"]
    assert time.now < 4 * HOUR + 60


@pytest.mark.parametrize(("seconds", "outcome"), [(120, "passed"), (HOUR, "failed")])
def test_a_single_service_is_waited_for_only_for_minutes(trial, time, seconds, outcome):
    def read_metrics(trial):
        if time.now < seconds:
            raise EndpointConnectionError(endpoint_url="http://127.0.0.1:1")

    assert run(trial, Step("metrics", read_metrics))["metrics"].outcome == outcome
    assert time.now < 300


def test_the_six_hours_begin_when_the_owner_agrees(trial, time):
    time.sleep(24 * HOUR)
    trial.watch.start_clock()
    trial.watch.guard()
    assert trial.watch.hours() == 0


@pytest.mark.parametrize(("code", "outcome"), [(7, "passed"), (70, "failed"), (-11, "failed"), (TIMED_OUT, "failed")])
def test_a_crash_is_not_taken_for_a_refusal(trial, code, outcome):
    trial.programs.answer = lambda line: Ended(code, b"", "")
    assert run(trial, Step("ml-dsa", key_steps.try_ml_dsa))["ml-dsa"].outcome == outcome


def test_a_denial_is_no_outage(trial, time):
    def denied(trial):
        raise refusal("AccessDeniedException")

    assert run(trial, Step("read", denied))["read"].retries == []


def test_what_was_concluded_during_an_outage_is_discarded(trial, time):
    def judge(trial):
        is_down = time.now < trial.host.down_until
        trial.findings.add("cli-answers", "seen", holds=not is_down)
        trial.ask_hsmctl("doctor")

    trial.host.down_until = 120
    run(trial, Step("doctor", judge))
    assert trial.findings.decisive("cli-answers").verdict is Verdict.CONFIRMED


@pytest.mark.parametrize(
    "lost",
    [
        Ended(3, b"", "hsmctl: cloudhsm:DescribeClusters: closed\nhint: check the network and the endpoint"),
        Ended(3, b"? spare cannot be\n  reached at spare.internal:22: timed out", ""),
    ],
)
def test_a_command_is_repeated_whose_outage_was_over_when_it_ended(trial, lost):
    answers = [lost]
    trial.programs.answer = lambda line: answers.pop() if answers else Ended(0, b"", "")
    assert run(trial, Step("status", lambda trial: trial.hsmctl("status")))["status"].outcome == "passed"


NO_ANSWER = {"name": "cli-config", "level": "unknown", "says": "not tested: there was no usable answer"}
PASSED = {"name": "cli-config", "level": "ok", "says": "it reads the file"}
CUT = b"login: the connection closed before the result arrived"


def run_doctor(trial, *answers):
    """Each answer is a result and what is printed. The last one is repeated."""
    remaining = list(answers)

    def hsmctl(line):
        if not line.startswith("doctor"):
            return Ended(0, b"", "")
        result, printed = remaining.pop(0) if remaining else answers[-1]
        (trial.folder / "doctor.json").write_text(json.dumps({"cluster": {}, "assumptions": [result]}))
        return Ended(0, printed, "")

    trial.programs.answer = hsmctl
    return run(trial, Step("doctor", check_steps.run_doctor))["doctor"]


def test_doctor_is_repeated_if_a_short_outage_left_assumptions_untested(trial):
    assert run_doctor(trial, (NO_ANSWER, CUT), (PASSED, b"")).outcome == "passed"
    assert trial.findings.decisive("cli-config").verdict is Verdict.CONFIRMED


@pytest.mark.parametrize("answer", [(NO_ANSWER, b""), (PASSED, CUT)])
def test_doctor_is_not_repeated_without_both_a_gap_and_an_outage(trial, answer):
    assert run_doctor(trial, answer).retries == []


def test_the_last_report_of_doctor_stays_if_it_always_loses_its_connection(trial):
    assert run_doctor(trial, (NO_ANSWER, CUT)).outcome == "failed"
    assert trial.findings.evidence["cli-config"]


@pytest.mark.parametrize(
    ("says", "is_allowed"),
    [
        ("a single command was refused a password that the interactive mode accepts", True),
        ("a single command was refused", False),
    ],
)
def test_only_a_password_that_works_is_allowed_again_after_doctor(trial, says, is_allowed):
    run_doctor(trial, ({"name": "cli-single", "level": "bad", "says": says}, b""))
    assert ("login reset acceptance" in trial.programs.lines) is is_allowed


def test_a_short_outage_is_not_taken_for_a_refusal_of_ml_dsa(trial):
    answers = [Ended(7, b"", "CKR_MECHANISM_INVALID"), Ended(3, b"", CUT.decode())]
    trial.programs.answer = lambda line: answers.pop() if line.startswith("key") else Ended(0, b"", "")
    run(trial, Step("ml-dsa", key_steps.try_ml_dsa))
    assert trial.ml_dsa_errors == ["CKR_MECHANISM_INVALID"]


def test_an_interrupted_change_is_resumed_and_not_begun_again(trial, time):
    def hsmctl(line):
        if line.startswith("cluster scale"):
            trial.account.down_until = time.now + 120
            return Ended(3, b"", "")
        if line.startswith("operation resume"):
            trial.account.cluster["Hsms"] = []
        return Ended(0, b"01OPEN" if trial.account.cluster["Hsms"] else b"", "")

    trial.programs.answer = hsmctl
    assert run(trial, Step("park", change_steps.park))["park"].outcome == "passed"
    assert [line.split()[1] for line in trial.programs.lines if "--confirm" in line] == ["scale", "resume"]


def test_the_change_of_an_earlier_failed_step_is_not_resumed(trial):
    trial.programs.answer = lambda line: Ended(0, b"01OLD", "") if "list" in line else Ended(70, b"", "")
    trial.abandon_operations()
    trial.is_retry = True
    assert not trial.resume()


def test_the_owner_can_retry(trial):
    outcomes = [nothing, fail]
    result = run(trial, Step("step", lambda trial: outcomes.pop()(trial)), owner=Answers(Choice.RETRY))["step"]
    assert result.outcome == "passed"
    assert result.retries == [{"says": "it is broken", "because": "the owner asked for it"}]


def test_the_owner_can_clean_up_before_a_fallback_buys_anything(trial):
    with pytest.raises(OwnerStopped):
        run(trial, Step("step", fail, (), lambda trial: pytest.fail("it ran")), owner=Answers(Choice.CLEAN_UP))


def test_the_clean_up_waits_70_minutes_at_most_and_logs_its_result(trial, time):
    trial.account.down_until = 24 * HOUR
    trial.record.is_open = True
    CleanUp(trial).run()
    assert time.now < 71 * 60
    assert trial.record.is_open
    assert "HSMs may be left" in trial.log_file.read_text()


def test_the_clean_up_says_once_what_it_waits_for(trial):
    trial.account.down_until = 24 * HOUR
    CleanUp(trial).run()
    assert trial.log_file.read_text().count("renew the credentials of the profile lent") == 1


SIGNALLED = """
import signal, sys
from acceptance_run import terminal
number = int(sys.argv[1])
signal.signal(number, signal.SIG_IGN)
terminal.stop_at_signals()
signal.raise_signal(number)
"""


@pytest.mark.parametrize(("number", "stops"), [(signal.SIGINT, True), (signal.SIGHUP, False)])
def test_of_the_signals_that_the_caller_ignores_only_a_lost_terminal_stops_nothing(number, stops):
    command = [sys.executable, "-c", SIGNALLED, str(int(number))]
    ended = subprocess.run(command, cwd=Path(steps.__file__).parents[1], capture_output=True, text=True, check=False)
    assert ("KeyboardInterrupt" in ended.stderr) == stops


ASKING = """
import os, sys
from acceptance_run import terminal
terminal._ANSWER_SECONDS = float(sys.argv[1])
if sys.argv[2] == "background" and os.fork():
    os.wait()
    sys.exit()
if sys.argv[2] == "background":
    os.setpgid(0, 0)
owner = terminal.Owner()
print("chosen:", owner.choose("sign", "log", lambda: None), "and", owner.choose("park", "log", lambda: None))
"""


def ask_at_a_terminal(typed, seconds=600, where="foreground"):
    """Type one of the lines after each question, and return what the terminal has shown."""
    terminal, device = pty.openpty()
    environment = os.environ | {"PYTHONPATH": str(Path(steps.__file__).parents[1])}
    command = [sys.executable, "-c", ASKING, str(seconds), where]
    with subprocess.Popen(command, env=environment, preexec_fn=lambda: os.login_tty(device)):
        shown = ""
        answered = 0
        while "chosen:" not in shown or not shown.endswith("\n"):
            shown += os.read(terminal, 1000).decode()
            if answered < min(shown.count("is skipped:"), len(typed)):
                os.write(terminal, f"{typed[answered]}\n".encode())
                answered += 1
    os.close(terminal)
    os.close(device)
    return shown


def test_a_terminal_asks_until_it_gets_one_of_the_answers():
    assert "chosen: retry and clean up" in ask_at_a_terminal(["what?", "Retry", "clean-up"])


def test_without_an_answer_it_skips_and_asks_no_more():
    shown = ask_at_a_terminal([], seconds=0.1)
    assert "chosen: skip and skip" in shown
    assert shown.count("Type retry") == 1


def test_a_run_in_the_background_asks_nothing():
    assert ask_at_a_terminal([], where="background").strip() == "chosen: skip and skip"
