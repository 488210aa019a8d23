"""The command line of the lab: `python -m hsmctl.lab COMMAND --home FOLDER`.

`hsmctl lab` runs this program and parses its output. `serve` turns the process into the supervisor; the other commands
are implemented in `commands.py`.

A command that has a result prints it as one JSON object (`logs` prints plain text). A command that fails prints
`{"error": {"what", "why", "hint", "exit_code"}}` and exits with that code.
"""

import argparse
import json
import os
import resource
import shutil
import sys
from collections.abc import Mapping
from pathlib import Path

from hsmctl.base.errors import HsmctlError
from hsmctl.lab import commands as command
from hsmctl.lab.configuration import Options
from hsmctl.lab.faults.fault import Parameter, new_fault
from hsmctl.lab.folder import LabFolder, keep_new_files_private

_COMMANDS = (
    *("start", "serve", "status", "activate", "seed", "equip", "harden", "slow", "stop", "reset"),
    *("logs", "fault", "clone-for", "context"),
)


def main(argv: list[str]) -> int:
    """Run the command in `argv` and return its exit code."""
    keep_new_files_private()
    arguments = _build_parser().parse_args(argv)
    lab = LabFolder(Path(arguments.home).absolute())
    try:
        _run_command(lab, arguments)
    except HsmctlError as error:
        _print_json({"error": error.describe()})
        return int(error.exit_code)
    return 0


def _run_command(lab: LabFolder, arguments: argparse.Namespace) -> None:
    """Run the parsed command, and print its result if it has one.

    `activate` activates a cluster and creates the lab's crypto user, and `seed` creates sample keys on an HSM. `equip`
    configures the client hosts for a cluster. `harden` gives a cluster admins with MFA, quorums, mutual TLS and trusted
    wrapping keys.

    `slow` adds the delays of a slow AWS account, multiplied by `factor`; 0 removes them. `reset` stops the lab and
    deletes its files.

    `clone-for` copies a user's keys into a SoftHSM token for another program, and `context` prints hsmctl settings that
    use the lab like real AWS.
    """
    match arguments.command:
        case "start":
            _print_json(command.start(lab, _options_from_arguments(arguments)))
        case "status":
            _print_json(command.status(lab))
        case "activate":
            command.activate(lab, arguments.cluster_id)
        case "seed":
            _print_json(command.seed(lab, arguments.hsm_id, arguments.count))
        case "equip":
            command.equip(lab, arguments.cluster_id)
        case "harden":
            command.harden(lab, arguments.cluster_id)
        case "slow":
            command.slow_down(lab, arguments.factor)
        case "stop":
            command.stop(lab)
        case "reset":
            command.reset(lab)
        case "logs":
            _print_log(lab)
        case "fault":
            _print_json(_run_fault_command(lab, arguments))
        case "clone-for":
            # Standard input has a JSON object with `owner`, `cluster_id` and the secret `pin`.
            _print_json(command.clone_for(lab, arguments.name, arguments.out, json.load(sys.stdin)))
        case "context":
            _print_json(command.context(lab, arguments.name))
        case "serve":
            _serve(lab, _options_from_arguments(arguments))


def _build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m hsmctl.lab", description="The lab's own commands.")
    commands = parser.add_subparsers(dest="command", required=True)
    for name in _COMMANDS:
        subparser = commands.add_parser(name)
        subparser.add_argument("--home", required=True, help="the lab's folder")
        if name in ("start", "serve"):
            subparser.add_argument("--hsms", type=int, required=True)
            subparser.add_argument("--zones", type=int, required=True)
            subparser.add_argument("--hsm-type", required=True)
            subparser.add_argument("--delay", type=float, required=True)
            subparser.add_argument("--seed-keys", type=int, required=True)
            subparser.add_argument("--network", required=True)
            subparser.add_argument("--mode", choices=("FIPS", "NON_FIPS"), default="FIPS")
            subparser.add_argument("--clients", type=int, default=1)
            subparser.add_argument("--closed-groups", choices=("True", "False"), default="False")
            subparser.add_argument("--key-changes", type=int, default=0)
            subparser.add_argument("--copy-time", type=float, default=0.0)
            subparser.add_argument("--history", choices=("True", "False"), default="False")
        if name in ("activate", "equip", "harden"):
            subparser.add_argument("cluster_id")
        if name == "slow":
            subparser.add_argument("factor", type=float)
        if name == "seed":
            subparser.add_argument("hsm_id")
            subparser.add_argument("count", type=int)
        if name in ("clone-for", "context"):
            subparser.add_argument("name")
        if name == "clone-for":
            subparser.add_argument("--out")
        if name == "fault":
            _add_fault_verbs(subparser)
    return parser


def _add_fault_verbs(fault_parser: argparse.ArgumentParser) -> None:
    verbs = fault_parser.add_subparsers(dest="verb", required=True)
    verbs.add_parser("list")
    inject = verbs.add_parser("inject")
    inject.add_argument("name")
    for parameter in Parameter:
        inject.add_argument(f"--{parameter}", type=float if parameter is Parameter.SECONDS else str)
    inject.add_argument("--heal", type=float, help="seconds after which the fault clears automatically")
    clear = verbs.add_parser("clear")
    one_or_all = clear.add_mutually_exclusive_group(required=True)
    one_or_all.add_argument("fault_id", nargs="?")
    one_or_all.add_argument("--all", action="store_true")


def _run_fault_command(lab: LabFolder, arguments: argparse.Namespace) -> Mapping[str, object]:
    match arguments.verb:
        case "list":
            return command.faults(lab)
        case "inject":
            parameters = {parameter: getattr(arguments, parameter) for parameter in Parameter}
            return command.inject(lab, new_fault(arguments.name, **parameters), arguments.heal)
        case _:
            return command.clear(lab, arguments.fault_id)


def _options_from_arguments(arguments: argparse.Namespace) -> Options:
    return Options(
        hsms=arguments.hsms,
        zones=arguments.zones,
        hsm_type=arguments.hsm_type,
        delay=arguments.delay,
        seed_keys=arguments.seed_keys,
        network=arguments.network,
        mode=arguments.mode,
        clients=arguments.clients,
        closed_groups=arguments.closed_groups == "True",
        key_changes=arguments.key_changes,
        copy_time=arguments.copy_time,
        history=arguments.history == "True",
    )


def _serve(lab: LabFolder, options: Options) -> None:
    """Run the supervisor, which prints one line when the lab is ready and then writes only to the log."""
    import logging

    from hsmctl.lab.supervisor import run

    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # this process holds passwords
    logging.basicConfig(format="%(asctime)s %(levelname)s %(name)s: %(message)s", level=logging.INFO)
    run(lab, options, _announce_ready)


def _announce_ready() -> None:
    """Tell the `start` command that the lab is ready, then redirect standard output to the log."""
    _print_json({"up": True})
    os.dup2(2, 1)


def _print_log(lab: LabFolder) -> None:
    if lab.log.exists():
        with lab.log.open("rb") as log:
            shutil.copyfileobj(log, sys.stdout.buffer)


def _print_json(answer: Mapping[str, object]) -> None:
    sys.stdout.write(json.dumps(answer) + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
