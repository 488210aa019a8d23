"""The cells of the table of outcomes: which there are, how one is played, and its line."""

import re
from itertools import product
from typing import NamedTuple

from support.model.timeline import HOUR, MINUTE
from support.outcomes.faults import CHECK, CURED, DURING, FAULTS, LATER, MOMENTS, PLANNED, STATUS
from support.outcomes.following import Follower, overrides_in
from support.outcomes.jobs import JOBS, PARK_LINE, STATUS_LINE, scheduled_check
from support.outcomes.judge import CellJudge, Ending
from support.outcomes.shapes import SHAPES, site_of

SEPARATOR = " | "
_KEPT = "is back or AWS has replaced it"


class Cell(NamedTuple):
    fault: str
    moment: str
    command: str
    shape: str

    def __str__(self):
        return SEPARATOR.join(self)


REPORTED_CELLS = (
    Cell("AZ is out", DURING, "repair", "2 AZs"),
    Cell("missing counted key", LATER, STATUS, "2 AZs"),
    Cell("moved password", LATER, STATUS, "shared state"),
    Cell("no client certificate", DURING, "park", "1 HSM"),
    Cell("no client certificate", DURING, "replace", "key store"),
    Cell("one service error", DURING, "unpark", "1 HSM"),
    Cell("new HSM is blocked", DURING, "replace", "2 AZs"),
    Cell("second host lacks a route", DURING, "remove", "2 hosts"),
    Cell("another HSM is mute", PLANNED, "park", "no login"),
    Cell("last counted copy is replaced", DURING, STATUS, "2 AZs"),
    Cell("none", DURING, "empty an AZ", "2 AZs"),
    Cell("none", DURING, "park", "key store"),
    Cell("dead HSM", DURING, "repair", "no login"),
    Cell("dead HSM", CURED, "repair", "2 AZs"),
)
"""Those in which a fault of hsmctl has needed just that shape, and one of each refusal that no fault changes."""


def all_cells():
    """Every fault meets every command that it can affect, at each of their moments. The shapes take turns."""
    cells = []
    for fault_number, (name, fault) in enumerate(FAULTS.items()):
        for (moment_number, moment), (job_number, command) in product(enumerate(MOMENTS), enumerate(JOBS)):
            shapes = [shape.name for shape in SHAPES.values() if _can_meet(fault, moment, JOBS[command], shape)]
            turn = fault_number + 3 * moment_number + job_number
            if shapes:
                cells.append(Cell(name, moment, command, shapes[turn % len(shapes)]))
    return [*cells, *(cell for cell in REPORTED_CELLS if cell not in cells)]


def _can_meet(fault, moment, job, shape):
    if moment not in fault.moments or moment not in job.moments or not fault.fits(shape) or not job.fits(shape):
        return False
    if fault.needs_order and not job.orders:
        return False
    if job.begins_parked and moment == DURING and fault.needs_hsms:
        return False
    return not _needs_missing_key(fault, moment, job) or (len(shape.zones) > 1 and shape.lists_all_keys)


def _needs_missing_key(fault, moment, job):
    return job.repairs and (moment == PLANNED or not fault.is_repairable)


class Outcome(NamedTuple):
    text: str
    """It has no sentence, so that better wording changes no cell."""
    broken: dict
    """The evidence for each rule that the cell breaks."""


def play(cell):
    fault = FAULTS[cell.fault]
    job = JOBS[cell.command]
    shape = SHAPES[cell.shape]
    noise = {"is_noisy": True, "minutes_between_counts": shape.minutes_between_counts}
    with site_of(shape, has_spare=job.has_spare, may_be_parked=job.parks, **noise) as site:
        judge = CellJudge(site, fault, job)
        _reach_moment(site, fault, job, judge, cell.moment)
        faulty_count = _faulty_count(site, fault) if judge.fault_lasts else 0
        faulty_count += _needs_missing_key(fault, cell.moment, job)
        earlier_count = site.bought_count
        follower = Follower(site, job, judge)
        ran = follower.run_job()
        first = _result(ran, site.bought_count - earlier_count)
        judge.fault_lasts &= not fault.is_passing
        if job.begins_parked and cell.moment == DURING and site.cluster.hsms:
            _look(site)  # no check has had a chance to see the fault
        if cell.command in (STATUS, CHECK):
            judge.judge_monitor(ran, fault.is_seen_by_status if cell.command == STATUS else fault.is_seen_by_check)
        last_status = follower.follow(follower.last_try)
        waits_for_aws = _KEPT in last_status.out
        if waits_for_aws:
            _replace_failed_hsms(site)
            judge.fault_lasts &= bool(fault.says)  # else the failure was all of it
            last_status = follower.follow_anew()
        ending = judge.ending_of(last_status, follower.last_check, follower.refusals_of_advice(last_status))
        bought_count = site.bought_count - earlier_count
        judge.judge_purchases(bought_count, faulty_count)
        if ending is Ending.GREEN:
            judge.judge_size(follower.last_try)
        parts = [
            ending,
            *["AWS replaced"] * waits_for_aws,
            *["dismissed"] * follower.has_dismissed,
            *["key lost"] * bool(judge.lost_names),
        ]
        if not job.is_done(site):
            parts.append(" ".join(("not done", *overrides_in(follower.last_try))))
        parts.append(f"bought {bought_count}")
        return Outcome(SEPARATOR.join((first, ", ".join(parts))), judge.broken)


def _result(ran, bought_count):
    return " ".join((f"exit {ran.code}", *overrides_in(ran))) + f", bought {bought_count}"


def _faulty_count(site, fault):
    failed_count = len(site.cloud.failed_ids(site.cluster.cluster_id))
    return max(failed_count, len(site.cluster.hsms) - 1 if fault.spares_one else fault.faulty_count)


def _reach_moment(site, fault, job, judge, moment):
    _look(site)
    if _needs_missing_key(fault, moment, job):
        site.cluster.lose("kek-3", [site.faulty])
        site.cluster.backed_up_hsm = site.cluster.hsms[site.other]
    is_met_by_command = moment == DURING and (fault.is_passing or job.begins_parked)
    cure = None if is_met_by_command or moment == PLANNED else fault.begin(site)
    judge.note_truth()
    site.wait(35 * MINUTE)
    _look(site)
    if moment in (CURED, LATER):
        cure()
        judge.note_truth()
        site.wait(30 * MINUTE)
        site.run(scheduled_check(site), site.new_runner())
    if moment == LATER:
        site.wait(25 * HOUR)
        _replace_last_hsm(site)
    if job.begins_parked:
        parking = _park(site)
        assert not site.cluster.hsms, f"the cell tests nothing, because the parking was refused:\n{parking.err}"
        site.wait(8 * HOUR)
    if is_met_by_command:
        fault.begin(site)
    if moment == PLANNED:
        _begin_with_first_step(site, fault, judge)
    judge.fault_lasts = moment in (DURING, PLANNED)


def _park(site):
    """A cured fault may need its dismissal first."""
    line = f"{PARK_LINE} --allow-unequal night --confirm {site.cluster.cluster_id[-6:]}"
    parking = site.run(line)
    if dismissal := re.search(r"sync dismiss hsm-\w+", parking.err):
        site.run(f"{dismissal[0]} --reason cured --cluster orders")
        return site.run(line)
    return parking


def _begin_with_first_step(site, fault, judge):
    def begin(kind, fields):
        if kind == "step-started":
            site.cloud.after_record = lambda *_: None
            fault.begin(site)
            judge.note_truth()

    site.cloud.after_record = begin


def _look(site):
    """A team with shared state schedules its check on new runners; any other runs it on the operator's machine."""
    site.run(scheduled_check(site), site.new_runner() if site.shape.shares_state else None)
    site.run("client check --cluster orders")
    site.run(STATUS_LINE)


def _replace_failed_hsms(site):
    for hsm_id in site.cloud.failed_ids(site.cluster.cluster_id):
        site.cloud.begin_replacement(site.cluster.cluster_id, hsm_id)
        site.wait(45 * MINUTE)


def _replace_last_hsm(site):
    """It was not the faulty one, unless it is the only one. Its successor then takes its part."""
    *_, hsm_id = site.cluster.hsms
    site.cloud.begin_replacement(site.cluster.cluster_id, hsm_id)
    site.wait(45 * MINUTE)
    site.faulty = site.cloud.successors.get(site.faulty, site.faulty)
