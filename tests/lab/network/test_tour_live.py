"""The manual's tour of `lab up --network all`: each link is broken, and mended by the printed command."""

import pytest
from support.forked_runs import data, hsmctl, own_lab
from support.lab.printed_fixes import run_printed_fixes
from support.shown_output import compare_output, compares_output, pending_examples

pytestmark = pytest.mark.extended


def failing_clients() -> set[str]:
    return {pair["name"] for pair in data("net explain", "pairs", (0, 1)) if pair["verdict"] != "reachable"}


@compares_output("net", "A tour of the links")
def test_each_link_is_broken_and_mended_while_the_other_clients_stay_green() -> None:
    _reset, up, *examples = pending_examples()
    with own_lab(up.line.removeprefix("hsmctl lab up") + " --seed-keys 0"):
        for example in examples:
            ended = hsmctl(example.line.removeprefix("hsmctl "), (example.exit_code,))
            compare_output(example, ended.text, {})
        for fault, client in (("net-route", "app2"), ("net-propagation", "app3"), ("net-prefixes", "app4")):
            hsmctl(f"lab fault inject {fault}")
            assert failing_clients() == {client}
            run_printed_fixes()
            assert failing_clients() == set()
        hsmctl("net probe")
        hsmctl("net exposure")
