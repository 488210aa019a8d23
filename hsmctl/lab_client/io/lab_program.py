"""Controls the lab by running its program, `python -m hsmctl.lab`.

Each method of `LabProgram` runs one command in a subprocess, and converts the JSON that it prints to the dataclasses of
`values.py`. An error that the program reports is raised as the same `HsmctlError`. Nothing of the lab is imported here.
"""

import json
import subprocess
import sys
from collections.abc import Iterator, Mapping
from dataclasses import asdict
from importlib.resources import files
from pathlib import Path
from typing import Any, Self

from hsmctl.base.errors import Conflict, ExitCode, HsmctlError, restore_error
from hsmctl.base.stopped_lab import is_stopped
from hsmctl.connection import Connection
from hsmctl.lab_client.values import (
    CloneUser,
    LabClientHost,
    LabClone,
    LabContext,
    LabFault,
    LabFaultKind,
    LabNode,
    LabOptions,
    LabStatus,
)

_PROGRAM = (sys.executable, "-P", "-m", "hsmctl.lab")


class LabProgram:
    """Controls the lab in one folder, and its faults."""

    @classmethod
    def of(cls, connection: Connection) -> Self:
        """Return the adapter for the lab folder in a connection's settings. `connection.use` calls this."""
        return cls(connection.settings.lab_home)

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def start(self, options: LabOptions) -> LabStatus:
        """Start or repair the lab; returns its status. Clusters are created afterwards, through AWS's interface.

        Raises:
            Conflict: this is not Linux, or a lab with other options exists in this folder.
        """
        if sys.platform != "linux":  # here, because the lab's program may not even load there
            raise Conflict("the lab needs Linux", "run it in a container, as in: hsmctl help installation")
        option_arguments = [f"--{name.replace('_', '-')}={value}" for name, value in asdict(options).items()]
        return _parse_status(self._run("start", *option_arguments))

    def activate(self, cluster_id: str) -> None:
        """Activate a cluster as `cloudhsm-cli cluster activate` does, and create the lab's crypto user."""
        self._run("activate", cluster_id)

    def seed(self, hsm_id: str, count: int) -> int:
        """Create those of the first `count` sample keys that an HSM lacks, and return how many were created."""
        return int(self._run("seed", hsm_id, str(count))["made"])

    def equip(self, cluster_id: str) -> None:
        """Configure the client host's CloudHSM client for a cluster, unless it is already configured."""
        self._run("equip", cluster_id)

    def harden(self, cluster_id: str) -> None:
        """Give a cluster admins with MFA, quorums, mutual TLS and trusted wrapping keys."""
        self._run("harden", cluster_id)

    def slow_down(self, factor: float) -> None:
        """Give the lab the delays of a slow account, multiplied by a factor; 0 removes them."""
        self._run("slow", str(factor))

    def status(self) -> LabStatus:
        """Return the current state of the lab; changes nothing."""
        return _parse_status(self._run("status"))

    def is_stopped(self) -> bool:
        """Return whether a lab exists whose daemon has ended. This does not run the lab's program."""
        return is_stopped(self._folder)

    def context(self, name: str) -> LabContext:
        """Return hsmctl settings that use the lab like real AWS, and their AWS profile, both called `name`.

        Raises Conflict if the lab is not running.
        """
        return LabContext(**self._run("context", name))

    def stop(self) -> None:
        """Stop every process of the lab and keep its state."""
        self._run("stop")

    def reset(self) -> None:
        """Stop the lab and delete its folder."""
        self._run("reset")

    def logs(self) -> Iterator[str]:
        """Yield the lines of the lab's log."""
        with subprocess.Popen(  # noqa: S603 - our own program
            self._command_line("logs"), stdout=subprocess.PIPE, text=True, errors="backslashreplace"
        ) as program:
            for line in program.stdout or ():
                yield line.rstrip("\n")

    def clone_for(self, name: str, folder: str | None, user: CloneUser | None = None) -> LabClone:
        """Copy the lab's keys into a token for another program, unless a copy with this name exists.

        Replication keeps the copy up to date. Raises Conflict if the lab is not running, or the folder is not empty.

        Args:
            folder: Where to put the copy; None for the lab's folder.
        """
        out_option = [] if folder is None else ["--out", str(Path(folder).absolute())]
        return LabClone(**self._run("clone-for", name, *out_option, stdin=json.dumps(asdict(user or CloneUser()))))

    def kinds(self) -> tuple[LabFaultKind, ...]:
        """Return every kind of fault that can be injected."""
        return tuple(_parse_fault_kind(kind) for kind in self._run("fault", "list")["kinds"])

    def faults(self) -> tuple[LabFault, ...]:
        """Return the active faults, oldest first."""
        return tuple(LabFault(**fault) for fault in self._run("fault", "list")["faults"])

    def inject(self, fault: LabFault, heal: float | None) -> LabFault:
        """Inject a fault, for `heal` seconds if given; returns it with its id.

        Raises:
            UsageError: the fault is unknown, or its parameters are wrong.
            Conflict: it cannot be injected in the lab's current state.
        """
        parameters = {name: getattr(fault, name) for name in ("hsm", "key", "user", "region", "seconds")} | {
            "heal": heal
        }
        option_arguments = [f"--{name}={value}" for name, value in parameters.items() if value is not None]
        return LabFault(**self._run("fault", "inject", fault.name, *option_arguments))

    def clear(self, fault_id: str | None) -> tuple[LabFault, ...]:
        """Clear the fault with this id, or all; returns what was cleared.

        Raises:
            Conflict: no fault has this id.
        """
        selector = "--all" if fault_id is None else fault_id
        return tuple(LabFault(**fault) for fault in self._run("fault", "clear", selector)["cleared"])

    def scenarios(self) -> Mapping[str, str]:
        """Return the TOML text of each scripted incident that comes with hsmctl, by name."""
        shipped = files("hsmctl") / "lab" / "scenarios"
        scripts = sorted(
            (path for path in shipped.iterdir() if path.name.endswith(".toml")), key=lambda path: path.name
        )
        return {path.name.removesuffix(".toml"): path.read_text() for path in scripts}

    def _run(self, name: str, *arguments: str, stdin: str | None = None) -> Mapping[str, Any]:
        """Run one command of the lab's program and return its answer.

        Raises:
            HsmctlError: the program reported an error, or ended without an answer.
        """
        process = subprocess.run(  # noqa: S603 - our own program
            self._command_line(name, *arguments), input=stdin, capture_output=True, text=True, check=False
        )
        answer: Mapping[str, Any] = json.loads(process.stdout or "{}")
        if "error" in answer:
            raise restore_error(answer["error"])
        if process.returncode != ExitCode.OK:
            last_error_line = process.stderr.strip().rpartition("\n")[2]
            raise HsmctlError(f"lab command {name} failed", last_error_line, "hsmctl lab logs")
        return answer

    def _command_line(self, name: str, *arguments: str) -> list[str]:
        return [*_PROGRAM, name, "--home", str(self._folder), *arguments]


def _parse_status(answer: Mapping[str, Any]) -> LabStatus:
    return LabStatus(
        running=answer["running"],
        healthy=answer["healthy"],
        folder=answer["folder"],
        endpoint_url=answer["endpoint_url"],
        env=answer["env"],
        clusters=tuple(answer["clusters"]),
        nodes=tuple(LabNode(**{**node, "faults": tuple(node["faults"])}) for node in answer["nodes"]),
        options=LabOptions(**answer["options"]) if answer["options"] else None,
        pid=answer["pid"],
        subnets=answer["subnets"],
        client_host=LabClientHost(**answer["client_host"]) if answer["client_host"] else None,
        client_hosts=tuple(LabClientHost(**host) for host in answer["client_hosts"]),
        faults=tuple(LabFault(**fault) for fault in answer["faults"]),
        seconds_behind=answer["seconds_behind"],
        slow_factor=answer["slow_factor"],
    )


def _parse_fault_kind(answer: Mapping[str, Any]) -> LabFaultKind:
    return LabFaultKind(**{**answer, "takes": tuple(answer["takes"])})
