"""The commands of the lab's program: start, status, activate, faults, stop, reset.

Each runs in its own short process and calls the supervisor over HTTP. No heavy imports here, to keep the commands fast.
"""

from __future__ import annotations

import json
import platform
import select
import shutil
import subprocess
import sys
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from hsmctl.base.errors import Conflict, Unreachable, described
from hsmctl.base.extras import install_command
from hsmctl.base.outdated_lab import outdated_lab_error
from hsmctl.lab.client.host import check_available, client_hosts
from hsmctl.lab.configuration import LabConfiguration, Options
from hsmctl.lab.context import environment, ordinary_context, write_profile
from hsmctl.lab.faults.fault import KINDS, ActiveFaults, Fault
from hsmctl.lab.folder import LabFolder, NodeFolder
from hsmctl.lab.folder_owner import end_owner, exclusive_lock, wait_free
from hsmctl.lab.hsm_processes import ProcessState
from hsmctl.lab.network.address_plan import Topology
from hsmctl.lab.slow_profile import SlowProfile
from hsmctl.lab.supervisor_client import SupervisorClient, find

_START_SECONDS = 120.0
_STOP_SECONDS = 15.0
_DELETED_AT_ONCE = 8
"""Folders of HSMs that are deleted in parallel: most of that time is spent waiting for the disk."""
_BROKEN = {"dead", "unresponsive"}
_GIVEN_BY_THE_LAB = ("fault_id", "since", "heals")
"""Fields that a fault gets when it is injected."""


def start(lab: LabFolder, options: Options) -> Mapping[str, Any]:
    """Start the lab or, if it runs, restart its dead HSMs; returns the status.

    A lab that another version of hsmctl has started is restarted as a whole.

    Raises:
        UsageError: the options are not valid.
        Conflict: a lab with other options exists in this folder, or a required program is not installed.
        Unreachable: the supervisor did not start.
    """
    options.check()
    check_machine()
    # The demo runs without sshd too. Then only the paths of its client hosts can be analysed.
    if options.network != Topology.SAME_VPC or (options.clients > 1 and not options.history):
        check_available()
    lab.path.mkdir(mode=0o700, parents=True, exist_ok=True)
    with exclusive_lock(lab.start_lock):
        if known := LabConfiguration.read(lab):
            known.check(options)
        if outdated_lab_error(lab.path):
            stop(lab)
        if running := find(lab):
            running.call("repair")
        else:
            _launch(lab, options)
    return status(lab)


def check_machine() -> None:
    """Check that the required software is installed.

    Raises:
        Conflict: SoftHSM or the extra `lab` is missing.
    """
    if platform.system() != "Linux":
        raise Conflict(
            "the lab needs Linux", f"this is {platform.system()}", "use a container: hsmctl help installation"
        )
    from hsmctl.lab.hsm.softhsm import module_path

    module_path()
    for package in ("werkzeug", "moto", "flask", "cbor2"):
        if find_spec(package) is None:
            why = "hsmctl is installed without the extra lab"
            raise Conflict(f"Python package {package} not found", why, install_command("lab"))


def status(lab: LabFolder) -> Mapping[str, Any]:
    """The state of the lab, from its supervisor or, if that is not running, from its folder; changes nothing.

    Raises:
        Conflict: the lab is stored in a newer format.
    """
    configuration = LabConfiguration.read(lab)
    running = find(lab)
    said = running.call("status") if running else {}
    nodes = [_with_memory(node) for node in said["nodes"]] if running else _stopped_nodes(lab)
    hosts = said.get("client_hosts") or _stopped_hosts(lab, configuration)
    if "client_host" in said:  # the supervisor was started by an earlier release
        hosts = [{**hosts[0], **said["client_host"]}]
    is_broken = any(part["state"] in _BROKEN for part in (*nodes, *hosts))
    return {
        "running": running is not None,
        "healthy": running is not None and not is_broken and not outdated_lab_error(lab.path),
        "folder": str(lab.path),
        "endpoint_url": configuration.endpoint_url if configuration and running else None,
        "env": dict(environment(lab, configuration)) if configuration and running else {},
        "clusters": sorted({node["cluster_id"] for node in nodes}),
        "nodes": nodes,
        "options": asdict(configuration.options) if configuration else None,
        "pid": running.pid if running else None,
        "subnets": dict(configuration.subnets) if configuration else None,
        "client_host": hosts[0] if hosts else None,
        "client_hosts": hosts,
        "faults": _faults(lab),
        "seconds_behind": said.get("seconds_behind", 0.0),
        "slow_factor": SlowProfile.read(lab.aws).factor,
    }


def context(lab: LabFolder, name: str) -> Mapping[str, Any]:
    """An ordinary context for the running lab and its AWS profile, both with this name.

    Raises:
        Conflict: the lab is not running.
    """
    configuration = LabConfiguration.read(lab)
    if configuration is None or find(lab) is None:
        raise Conflict("the lab is not running", f"its folder is {lab.path}", "hsmctl lab up")
    return {
        "name": name,
        "context": ordinary_context(lab, configuration, name),
        "aws_profile": write_profile(lab, configuration, name),
    }


def activate(lab: LabFolder, cluster_id: str) -> None:
    """Activate a cluster as `cloudhsm-cli cluster activate` does, and create the lab's crypto user.

    Raises:
        Conflict: the lab is not running, or the cluster is not INITIALIZED.
    """
    _supervisor(lab).call("activate", cluster_id=cluster_id)


def seed(lab: LabFolder, hsm_id: str, count: int) -> Mapping[str, Any]:
    """Create the missing seed keys on an HSM; returns how many were `made`.

    Raises:
        HsmctlError: the lab is not running, or the HSM cannot store them.
    """
    return _supervisor(lab).call("seed", hsm_id=hsm_id, count=count)


def equip(lab: LabFolder, cluster_id: str) -> None:
    """Configure the client host's CloudHSM client for a cluster, unless it is already configured.

    Raises:
        Conflict: the lab is not running.
    """
    _supervisor(lab).call("equip", cluster_id=cluster_id)


def harden(lab: LabFolder, cluster_id: str) -> None:
    """Give a cluster admins with MFA, quorums, mutual TLS and trusted wrapping keys, unless that was done before.

    Raises:
        Conflict: the lab is not running, or cannot log in as the cluster's admin.
    """
    _supervisor(lab).call("harden", cluster_id=cluster_id)


def slow_down(lab: LabFolder, factor: float) -> None:
    """Give the lab the delays of a slow account, multiplied by a factor; 0 removes them.

    Raises:
        Conflict: the lab is not running.
    """
    _supervisor(lab).call("slow", factor=factor)


def faults(lab: LabFolder) -> Mapping[str, Any]:
    """All kinds of fault, and the active faults; if the lab is stopped, those that are active after its start."""
    return {
        "kinds": [
            {"name": kind.name, "family": kind.family, "takes": kind.takes, "lasts": kind.lasts, "says": kind.says}
            for kind in KINDS.values()
        ],
        "faults": _faults(lab),
    }


def inject(lab: LabFolder, fault: Fault, heal: float | None) -> Mapping[str, Any]:
    """Inject a fault; returns it with its id.

    Raises:
        HsmctlError: the lab is not running, or the fault is not possible in its current state.
    """
    wanted = {name: value for name, value in fault.described().items() if name not in _GIVEN_BY_THE_LAB}
    return _supervisor(lab).call("inject", **wanted, heal=heal)


def clear(lab: LabFolder, fault_id: str | None) -> Mapping[str, Any]:
    """Clear one fault, or all if None; returns what was cleared.

    Raises:
        HsmctlError: the lab is not running, the fault is unknown, or it cannot be cleared now.
    """
    return _supervisor(lab).call("clear", fault_id=fault_id)


def clone_for(lab: LabFolder, name: str, out: str | None, user: Mapping[str, str]) -> Mapping[str, Any]:
    """Copy the lab's keys for another program; returns the variables it needs. `user` has owner, cluster_id and pin.

    Raises:
        HsmctlError: the lab is not running, or the copy failed.
    """
    return _supervisor(lab).call("clone_for", name=name, out=out, user=user)


def stop(lab: LabFolder) -> None:
    """Stop every process of the lab and keep its state; a lab that is not running is no error."""
    if not lab.path.exists():
        return
    if running := find(lab):
        running.call("stop")
        wait_free(lab.lock, _STOP_SECONDS)
    for lock in (lab.lock, *(NodeFolder(path).lock for path in lab.nodes.glob("*"))):
        end_owner(lock)
        if not wait_free(lock, 1.0):
            why = f"it still locks {lock}"
            raise Unreachable("a process of the lab does not end", why, f"find and end it: fuser -v {lock}")


def reset(lab: LabFolder) -> None:
    """Stop the lab and delete its files, and its folder if that is empty then.

    Raises:
        Unreachable: a process does not end.
    """
    from hsmctl.lab.hsm.program_clone import ProgramClones

    stop(lab)
    ProgramClones(lab).remove_all()
    with ThreadPoolExecutor(_DELETED_AT_ONCE) as pool:
        list(pool.map(shutil.rmtree, lab.nodes.glob("*/tokens")))
    for path in lab.everything():
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)
    if lab.path.exists() and not any(lab.path.iterdir()):
        lab.path.rmdir()


def _launch(lab: LabFolder, options: Options) -> None:
    """Start the supervisor in a new process session, and wait until it reports that the lab is ready."""
    words = [f"--{name.replace('_', '-')}={value}" for name, value in asdict(options).items()]
    with lab.log.open("ab") as log:
        supervisor = subprocess.Popen(  # noqa: S603 - our own program
            [sys.executable, "-P", "-m", "hsmctl.lab", "serve", "--home", str(lab.path), *words],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=log,
            start_new_session=True,
        )
    first = _first_line(supervisor)
    if not first:
        why = f"no answer from the supervisor (pid {supervisor.pid}, exit code {supervisor.poll()})"
        raise Unreachable("the lab did not start", why, "hsmctl lab logs")
    said = json.loads(first)
    if "error" in said:
        raise described(said["error"])


def _first_line(supervisor: subprocess.Popen[bytes]) -> bytes:
    """The first line of the supervisor's output; empty if it ends or takes too long."""
    if supervisor.stdout is None:
        raise AssertionError("the supervisor was started without a pipe")
    with supervisor.stdout as answers:
        readable, _, _ = select.select([answers], [], [], _START_SECONDS)
        if readable:
            return answers.readline()
        return b""


def _with_memory(node: Mapping[str, Any]) -> dict[str, Any]:
    """The node's status with the proportional set size of its process, in KiB."""
    return {**node, "pss_kib": _pss_kib(node["pid"]) if node["pid"] else None}


def _pss_kib(pid: int) -> int | None:
    try:
        text = Path(f"/proc/{pid}/smaps_rollup").read_text()
    except OSError:
        return None
    line = next((line for line in text.splitlines() if line.startswith("Pss:")), None)
    if line:
        return int(line.split()[1])
    return None


def _stopped_nodes(lab: LabFolder) -> list[dict[str, Any]]:
    """The status of the HSMs of a stopped lab."""
    from hsmctl.lab.hsm.managed_hsm import ManagedHsm
    from hsmctl.lab.hsm.record import NodeRecord

    active = ActiveFaults(lab.faults)
    found = []
    for path in sorted(lab.nodes.glob("*/node.json")):
        hsm = ManagedHsm(NodeRecord.read(NodeFolder(path.parent)).place, NodeFolder(path.parent))
        about = [fault.name for fault in active.all() if hsm.place.hsm_id in fault.hsms]
        found.append({**hsm.described(ProcessState.STOPPED), "pss_kib": None, "waiting": 0, "faults": about})
    return found


def _stopped_hosts(lab: LabFolder, configuration: LabConfiguration | None) -> list[dict[str, Any]]:
    if configuration is None:
        return []
    return [{**host.described(), "state": "stopped"} for host in client_hosts(lab, configuration.network_plan)]


def _faults(lab: LabFolder) -> list[dict[str, Any]]:
    """The active faults, or those that are active after the next start, oldest first."""
    return [fault.described() for fault in ActiveFaults(lab.faults).all()]


def _supervisor(lab: LabFolder) -> SupervisorClient:
    """The client of the running supervisor."""
    running = find(lab)
    if running is None:
        raise Conflict("the lab is not running", "this command needs its HSMs", "hsmctl lab up")
    if outdated := outdated_lab_error(lab.path):
        raise outdated
    return running
