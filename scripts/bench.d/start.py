"""Short commands as whole processes, beside bare scripts that do the same, or beside another release."""

import statistics
import sys
from collections.abc import Callable, Iterator
from functools import partial

import click
from measuring import HSMCTL, IMPORT_CLICK, PYTHON, Cost, median, run, scratch_lab

from hsmctl.app.root import root

BARE_BOTO3 = "import boto3; print(boto3.client('cloudhsmv2').describe_clusters()['Clusters'][0]['ClusterId'])"
DAILY_COMMANDS = ("--help", "cluster list", "hsm list", "key list", "status", "sync check", "net explain")

type Measure = Callable[[], Cost]


def main() -> None:
    match sys.argv[1:]:
        case ["help"]:
            help_and_tab()
        case [other_hsmctl]:
            beside_release(other_hsmctl)
        case _:
            beside_bare_scripts()


def beside_bare_scripts() -> None:
    versus("--version", "python -c 'import click'", IMPORT_CLICK, 1.5, {})
    with scratch_lab() as lab:
        lab.up(hsms=1, seed_keys=0)
        versus("cluster list", "bare boto3", (PYTHON, "-c", BARE_BOTO3), 1.3, lab.env)


def versus(words: str, peer: str, command: tuple[str, ...], goal: float, env: dict[str, str]) -> None:
    """Print the median ratio of pairs taken in turn."""
    pairs = [(run([HSMCTL, *words.split()], env), run(command, env)) for _ in range(16)][1:]
    ratio = statistics.median(our.seconds / their.seconds for our, their in pairs)
    cpu_ratio = statistics.median(our.cpu / their.cpu for our, their in pairs)
    our, their = (median(costs).seconds for costs in zip(*pairs, strict=True))
    times = f"hsmctl {words}: {our * 1000:.0f} ms, {peer}: {their * 1000:.0f} ms"
    print(f"{times}, ratio {ratio:.2f} (goal {goal}), of CPU time {cpu_ratio:.2f}")


def beside_release(other_hsmctl: str) -> None:
    """Print the CPU time of daily commands as a share of the other release's; each has a lab of its own."""
    with scratch_lab() as our_lab, scratch_lab(other_hsmctl) as other_lab:
        for lab in (our_lab, other_lab):
            lab.up(hsms=3)
        for line in DAILY_COMMANDS:
            ours, theirs = (partial(run, [lab.program, *line.split()], lab.env) for lab in (our_lab, other_lab))
            print(f"hsmctl {line}: {median_cpu_ratio(ours, theirs, 9):.2f} of the other release's CPU time")


def help_and_tab() -> None:
    """Print the CPU time of the slowest help texts and completions, as a multiple of that of `hsmctl --help`."""
    measures: dict[str, Measure] = {}
    for line, command in command_tree("hsmctl", root):
        measures[f"{line} --help"] = partial(run, [HSMCTL, *line.split()[1:], "--help"])
        typed = f"{line} " if isinstance(command, click.Group) else f"{line} --"
        measures[f"{typed}<Tab>"] = partial(press_tab, typed)
    usual = measures.pop("hsmctl --help")
    first_ratios = {name: median_cpu_ratio(measure, usual, 1) for name, measure in measures.items()}
    slowest = sorted(first_ratios, key=first_ratios.__getitem__)[-20:]
    ratios = {name: median_cpu_ratio(measures[name], usual, 7) for name in ("hsmctl <Tab>", *slowest)}
    print(f"hsmctl --help: {median([usual() for _ in range(7)]).cpu * 1000:.0f} ms of CPU time")
    print(f"median of {len(first_ratios)} help texts and completions: {statistics.median(first_ratios.values()):.2f}")
    for name in sorted(ratios, key=ratios.__getitem__):
        print(f"{name}: {ratios[name]:.2f} (goal 2 on Python 3.15)")


def command_tree(line: str, command: click.Command) -> Iterator[tuple[str, click.Command]]:
    yield line, command
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            if subcommand := command.get_command(context, name):
                yield from command_tree(f"{line} {name}", subcommand)


def press_tab(typed: str) -> Cost:
    variables = {"_HSMCTL_COMPLETE": "zsh_complete", "COMP_WORDS": typed, "COMP_CWORD": str(typed.count(" "))}
    return run([HSMCTL], variables)


def median_cpu_ratio(measure: Measure, peer: Measure, pair_count: int) -> float:
    return statistics.median(measure().cpu / peer().cpu for _ in range(pair_count))


if __name__ == "__main__":
    main()
