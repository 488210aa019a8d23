"""A few days with each kind of fault once, and with each other kind of event. As a program, it prints the verdicts."""

import json
import sys
from functools import partial

from support.model.cloud import SERVICE_ERROR
from support.model.timeline import DAY, HOUR, MINUTE
from support.year import faults
from support.year.operator import Habit, replace_hsm
from support.year.troubles import next_client_check
from support.year.year import ordinary_year

_BY_HAND = Habit(pastes=False)


def _incident(year, habit, *makers, cluster=None, recovery_minutes=240):
    year.operator.habit = habit
    year.recovery_minutes = (recovery_minutes,)
    for make in makers:
        assert year.begin(make, cluster or year.team.orders), make.__name__


def a_colleague_mistypes(year):
    year.colleague_checks("a typing error", "sync check orders")


def aws_replaces_an_hsm(year):
    year.aws_replaces_healthy_hsm(year.team.orders)


def an_hsm_dies_and_its_repair_is_abandoned(year):
    _incident(year, Habit(comes_after=15 * MINUTE, abandons=True), faults.dead_hsm, recovery_minutes=25)
    year.later(50 * MINUTE, year.monitors.stir)  # the fault is over, and the bought HSM is still there


def a_host_is_mended_by_hand(year):
    _incident(year, _BY_HAND, faults.no_route)
    _incident(year, _BY_HAND, faults.missing_anchor, cluster=year.team.billing)


def hosts_fall_silent_while_a_key_is_missing(year):
    _incident(year, Habit(comes_after=70 * MINUTE), faults.missing_key)
    year.later(12 * MINUTE, partial(year.begin, faults.silent_hosts, year.team.orders))
    year.later(22 * MINUTE, year.cloudwatch_throttles)


def the_operator_tries_to_remove_a_last_copy(year):
    _incident(year, Habit(comes_after=15 * MINUTE, removes_hsm=True), faults.last_copy)


def hosts_break_overnight(year):
    """The operator comes only after the next checks of the other machines."""
    year.live(next_client_check(year.now + HOUR) - year.now - 20 * MINUTE)
    _incident(year, Habit(), faults.broken_library, faults.one_route_of_spare_host, faults.broken_local)
    _incident(year, Habit(), faults.stranded_library, cluster=year.team.billing)
    year.later(30 * MINUTE, year.monitor_loses_state)
    year.later(40 * MINUTE, year.monitors.stir)


def counted_keys_go_missing(year):
    _incident(year, Habit(), faults.missing_counted_key)
    _incident(year, Habit(removes_hsm=True), faults.last_counted_copy, cluster=year.team.billing)


def a_new_key_dies(year):
    _incident(year, Habit(comes_after=70 * MINUTE), faults.new_key_dies, recovery_minutes=10)


def a_password_is_old(year):
    _incident(year, Habit(comes_after=15 * MINUTE), faults.old_password)


def a_cluster_is_parked(year):
    year.park_for(2 * HOUR)


def an_hsm_goes_mute_and_aws_refuses_an_order(year):
    _incident(year, Habit(order_errors=(SERVICE_ERROR,)), faults.mute_hsm)


def users_differ_during_a_job(year):
    year.cloud.timeline.later(2 * MINUTE, partial(_incident, year, Habit(), faults.missing_user, faults.locked_user))
    year.do_job(replace_hsm, year.team.billing)


def a_key_differs_beside_a_wrong_ca(year):
    _incident(year, Habit(), faults.differing_key, faults.wrong_ca)


def a_last_copy_dies(year):
    _incident(year, Habit(), faults.last_copy_dies, recovery_minutes=60)


SCENES = (
    a_colleague_mistypes,
    aws_replaces_an_hsm,
    an_hsm_dies_and_its_repair_is_abandoned,
    a_host_is_mended_by_hand,
    hosts_fall_silent_while_a_key_is_missing,
    the_operator_tries_to_remove_a_last_copy,
    hosts_break_overnight,
    counted_keys_go_missing,
    a_new_key_dies,
    a_password_is_old,
    a_cluster_is_parked,
    an_hsm_goes_mute_and_aws_refuses_an_order,
    users_differ_during_a_job,
    a_key_differs_beside_a_wrong_ca,
    a_last_copy_dies,
)


def live_through_days():
    """Each scene begins when the last is over. The days end with the first scene in which something goes wrong."""
    with ordinary_year(seed=0) as year:
        year.live(HOUR)
        for scene in SCENES:
            year.live(MINUTE)
            scene(year)
            end = year.now + 3 * DAY
            year.live(3 * HOUR)
            while not (year.judge.verdicts or year.is_quiet()):
                assert year.now < end, f"{scene.__name__} does not end: {year.monitors.pages}"
                year.live(3 * HOUR)
            if year.judge.verdicts:
                break
    return year


if __name__ == "__main__":
    json.dump(live_through_days().judge.verdicts, sys.stdout)
