"""Law 12: only a passed test of the same thing ends a problem, and every problem has an end."""

import re
from contextlib import contextmanager
from dataclasses import replace

import pytest
from support.host.memory_clients import ADMIN_PASSWORD
from support.model.monitors import shown_in
from support.model.stored_problems import CHECKS, KINDS, without_passwords
from support.model.team import Member, working_team
from support.model.timeline import HOUR, MINUTE

from hsmctl.base.errors import ExitCode
from hsmctl.cluster.rules.host_tests import FurtherAspect
from hsmctl.host.rules.client_check import ClientAspect
from hsmctl.state.rules.observation import Topic

WITHOUT_ROW = {
    Topic.TOKENS: "the model has no tokens, baselines or KMS; these and a surplus have tests of their own",
    ClientAspect.REACHED: "a host that cannot be read stores nothing",
    ClientAspect.KEY_OPERATIONS: "it concerns only hsmctl, and is not stored",
    **dict.fromkeys(
        (ClientAspect.CLOCK, ClientAspect.TUNNEL, ClientAspect.RETRY_MODE, ClientAspect.CERTIFICATE_EXPIRY),
        "it is never more than a warning",
    ),
}


def test_every_kind_of_stored_problem_has_a_row():
    in_rows = {name for kind in KINDS.values() for name in kind.stored_as}
    assert {*Topic, *ClientAspect, *FurtherAspect} - in_rows == WITHOUT_ROW.keys()


def run(machine, check):
    machine.clock.sleep(MINUTE)
    return run_now(machine, CHECKS[check])


def run_now(machine, line):
    """The model's prober stands in only for a context without sections."""
    return machine.run(line, replace(machine.context, cluster={}) if line.startswith("net probe") else None)


def severities(machine, kind):
    lines = shown_in(machine.run("status orders -o json"))
    return {line.severity for line in lines if line.is_alarm and kind.says in line.says}


@contextmanager
def problem_found(kind):
    with working_team() as team:
        finder = Member(team, "finder")
        cure = kind.begin(finder)
        finder.clock.sleep(10 * MINUTE)
        assert run(finder, kind.found_by).code != ExitCode.USAGE
        assert severities(finder, kind)
        yield finder, Member(team, "colleague"), cure


@contextmanager
def ordinary(_):
    yield


@contextmanager
def parked(colleague):
    held = colleague.team.cloud.held
    cluster_id = colleague.team.orders.cluster_id
    cluster = held[cluster_id]
    context = colleague.context
    section = replace(context.cluster[cluster_id], min_hsms=0)
    held[cluster_id] = replace(cluster, hsms=())
    colleague.context = replace(context, cluster={**context.cluster, cluster_id: section})
    yield
    colleague.context = context
    held[cluster_id] = cluster


@contextmanager
def unreadable_files(colleague):
    colleague.lacks.add("the library's files")
    yield


@contextmanager
def another_password(colleague):
    colleague.keep_password(ADMIN_PASSWORD)
    yield


@contextmanager
def no_password(colleague):
    without_passwords(colleague)
    yield


@contextmanager
def after_25_hours(colleague):
    if colleague.clock.monotonic() < 25 * HOUR:
        colleague.clock.sleep(25 * HOUR)
    yield


@contextmanager
def after_a_replacement(colleague):
    """AWS replaces the last HSM, which is never the faulty one, from its own backup."""
    cloud = colleague.team.cloud
    orders = colleague.team.orders
    if not cloud.successors:
        colleague.clock.sleep(2 * HOUR)
        orders.backed_up_hsm = orders.hsms[orders.reached[-1]]
        cloud.begin_replacement(orders.cluster_id, orders.reached[-1])
        colleague.clock.sleep(30 * MINUTE)
    yield


CONDITIONS = (ordinary, parked, unreadable_files, another_password, no_password, after_25_hours, after_a_replacement)
QUICK_CELLS = {
    parked: ("no route", "library", "single HSM", "stranded library"),
    unreadable_files: ("wrong key", "library", "single HSM", "stranded library"),
    another_password: ("shared password",),
    no_password: ("no certificate",),
    after_a_replacement: ("one route", "failed probe"),
}
CELLS = [
    pytest.param(
        name,
        condition,
        id=f"{name}-{condition.__name__}",
        marks=[] if condition is ordinary or name in QUICK_CELLS.get(condition, ()) else [pytest.mark.slow],
    )
    for condition in CONDITIONS
    for name in KINDS
]


def erasing_checks(name, condition):
    """Return the checks after which the problem is gone or only a warning. It is found again after each of them."""
    kind = KINDS[name]
    erasing = []
    with problem_found(kind) as (finder, colleague, _):
        enough = {"critical", "unknown"} | severities(finder, kind)
        for check in CHECKS:
            with condition(colleague):
                run(colleague, check)
            if enough.isdisjoint(severities(finder, kind)):
                erasing.append(check)
                run(finder, kind.found_by)
    return erasing


@pytest.mark.sample(law=12, cases=["one route-ordinary", "wrong key-unreadable_files"])
@pytest.mark.extended
@pytest.mark.parametrize(("name", "condition"), CELLS)
def test_without_the_cure_no_check_ends_a_problem(name, condition):
    assert erasing_checks(name, condition) == []


@pytest.mark.sample(law=12, cases=["no route-keys through it"])
@pytest.mark.extended
@pytest.mark.parametrize(("name", "proof"), [(name, proof) for name, kind in KINDS.items() for proof in kind.proofs])
def test_after_the_cure_each_check_that_proves_it_ends_the_problem_for_everybody(name, proof):
    kind = KINDS[name]
    with problem_found(kind) as (finder, colleague, cure):
        cure()
        run(colleague if kind.is_shared else finder, proof)
        assert not severities(finder, kind)
        assert not severities(colleague, kind)


@pytest.mark.sample(law=12, cases=["stranded by a removal"])
@pytest.mark.extended
@pytest.mark.parametrize("name", KINDS)
def test_after_the_cure_pasting_what_status_prints_ends_the_problem(name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # `sync evidence` writes a file
    kind = KINDS[name]
    with problem_found(kind) as (finder, colleague, cure):
        cure()
        operator = colleague if kind.is_shared else finder
        transcript = ""
        for _ in range(3):
            operator.clock.sleep(10 * MINUTE)
            printed = operator.run("status orders").out
            transcript += printed
            for line in re.findall(r": hsmctl ([^\n]*)", printed) if severities(operator, kind) else ():
                ran = run_now(operator, re.sub(r" --context \w+", "", line))
                transcript += ran.out + ran.err
        assert not severities(finder, kind), transcript
