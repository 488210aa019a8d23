"""The commands of `python -m hsmctl.lab`, which start, inspect, change and stop the lab.

Each command runs in a short-lived process, and `__main__.py` prints its result as JSON. Most only forward a request
over HTTP to the supervisor. Heavy modules are imported inside the functions that need them, to keep the commands fast.
"""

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

from hsmctl.base.errors import Conflict, Unreachable, restore_error
from hsmctl.base.extras import install_command
from hsmctl.base.outdated_lab import outdated_lab_error
from hsmctl.lab.client import sshd
from hsmctl.lab.client.host import client_hosts
from hsmctl.lab.configuration import LabConfiguration, Options
from hsmctl.lab.context import environment, ordinary_context, write_profile
from hsmctl.lab.faults.fault import KINDS, ActiveFaults, Fault
from hsmctl.lab.folder import LabFolder, NodeFolder
from hsmctl.lab.folder_owner import end_owner, exclusive_lock, wait_free
from hsmctl.lab.hsm_processes import ProcessState
from hsmctl.lab.network.address_plan import ALL_LINKS, Topology
from hsmctl.lab.slow_profile import SlowProfile
from hsmctl.lab.supervisor_client import SupervisorClient, find_supervisor

_START_SECONDS = 120.0
_STOP_SECONDS = 15.0
_PARALLEL_DELETIONS = 8
"""How many HSM folders are deleted in parallel. Deleting mostly waits for the disk."""
_BROKEN_STATES = {"dead", "unresponsive"}
_FIELDS_SET_ON_INJECTION = ("fault_id", "since", "heals")
"""The fields of a fault that the supervisor fills in, so they are left out of the request."""


def start(lab: LabFolder, options: Options) -> Mapping[str, Any]:
    """Start the lab or, if it runs, restart its dead HSMs; returns the status.

    A lab that another version of hsmctl has started is restarted as a whole.

    Raises:
        UsageError: the options are not valid.
        Conflict: a lab with other options exists in this folder, or a required program is not installed.
        Unreachable: the supervisor or a client host did not start.
    """
    options.check()
    check_machine()
    # Without sshd, this machine stands in for a first host in the HSMs' VPC. The other hosts of the demo (`history`)
    # and of a lab with all links are still useful then, because their paths can be analysed.
    if options.network not in (Topology.SAME_VPC, ALL_LINKS) or (options.clients > 1 and not options.history):
        sshd.check_usable()
    lab.path.mkdir(mode=0o700, parents=True, exist_ok=True)
    with exclusive_lock(lab.start_lock):
        if configuration := LabConfiguration.read(lab):
            configuration.check(options)
        if outdated_lab_error(lab.path):
            stop(lab)
        if supervisor := find_supervisor(lab):
            supervisor.call("repair")
        else:
            _launch_supervisor(lab, options)
    lab_status = status(lab)
    for host in lab_status["client_hosts"]:
        if host["state"] == "dead":
            raise Unreachable(f"client host {host['name']} did not start", "its sshd has ended", f"see {lab.log}")
    return lab_status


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
    """Return the state of the lab, from its supervisor or, if that is not running, from its folder.

    Changes nothing. Raises Conflict if the lab is stored in a newer format.
    """
    configuration = LabConfiguration.read(lab)
    supervisor = find_supervisor(lab)
    supervisor_status = supervisor.call("status") if supervisor else {}
    nodes = [_add_memory_use(node) for node in supervisor_status["nodes"]] if supervisor else _stopped_nodes(lab)
    hosts = supervisor_status.get("client_hosts") or _stopped_hosts(lab, configuration)
    is_broken = any(part["state"] in _BROKEN_STATES for part in (*nodes, *hosts))
    return {
        "running": supervisor is not None,
        "healthy": supervisor is not None and not is_broken and not outdated_lab_error(lab.path),
        "folder": str(lab.path),
        "endpoint_url": configuration.endpoint_url if configuration and supervisor else None,
        "env": dict(environment(lab, configuration)) if configuration and supervisor else {},
        "clusters": sorted({node["cluster_id"] for node in nodes}),
        "nodes": nodes,
        "options": asdict(configuration.options) if configuration else None,
        "pid": supervisor.pid if supervisor else None,
        "subnets": dict(configuration.subnets) if configuration else None,
        "client_host": hosts[0] if hosts else None,
        "client_hosts": hosts,
        "faults": _describe_active_faults(lab),
        "seconds_behind": supervisor_status.get("seconds_behind", 0.0),
        "slow_factor": SlowProfile.read(lab.aws).factor,
    }


def context(lab: LabFolder, name: str) -> Mapping[str, Any]:
    """Return the text of an hsmctl context that uses the running lab like real AWS, and of its AWS profile.

    Both are called `name`. Raises Conflict if the lab is not running.
    """
    configuration = LabConfiguration.read(lab)
    if configuration is None or find_supervisor(lab) is None:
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
    _require_supervisor(lab).call("activate", cluster_id=cluster_id)


def seed(lab: LabFolder, hsm_id: str, count: int) -> Mapping[str, Any]:
    """Create those of the first `count` sample keys that an HSM lacks, and return `{"made": NUMBER}`.

    Raises HsmctlError if the lab is not running, or the HSM cannot store the keys.
    """
    return _require_supervisor(lab).call("seed", hsm_id=hsm_id, count=count)


def equip(lab: LabFolder, cluster_id: str) -> None:
    """Configure the client host's CloudHSM client for a cluster, unless it is already configured.

    Raises:
        Conflict: the lab is not running.
    """
    _require_supervisor(lab).call("equip", cluster_id=cluster_id)


def harden(lab: LabFolder, cluster_id: str) -> None:
    """Give a cluster admins with MFA, quorums, mutual TLS and trusted wrapping keys, unless that was done before.

    Raises:
        Conflict: the lab is not running, or cannot log in as the cluster's admin.
    """
    _require_supervisor(lab).call("harden", cluster_id=cluster_id)


def slow_down(lab: LabFolder, factor: float) -> None:
    """Give the lab the delays of a slow account, multiplied by a factor; 0 removes them.

    Raises:
        Conflict: the lab is not running.
    """
    _require_supervisor(lab).call("slow", factor=factor)


def faults(lab: LabFolder) -> Mapping[str, Any]:
    """Return all kinds of fault and the active faults. A stopped lab lists the faults that it will start with."""
    return {
        "kinds": [
            {"name": kind.name, "family": kind.family, "takes": kind.takes, "lasts": kind.lasts, "says": kind.says}
            for kind in KINDS.values()
        ],
        "faults": _describe_active_faults(lab),
    }


def inject(lab: LabFolder, fault: Fault, heal: float | None) -> Mapping[str, Any]:
    """Inject a fault and return it with its id.

    Raises HsmctlError if the lab is not running, or the fault is not possible in the lab's current state.

    Args:
        heal: Seconds after which the fault clears automatically; None keeps it until it is cleared.
    """
    fault_fields = {name: value for name, value in fault.described().items() if name not in _FIELDS_SET_ON_INJECTION}
    return _require_supervisor(lab).call("inject", **fault_fields, heal=heal)


def clear(lab: LabFolder, fault_id: str | None) -> Mapping[str, Any]:
    """Clear one fault, or all if None; returns what was cleared.

    Raises:
        HsmctlError: the lab is not running, the fault is unknown, or it cannot be cleared now.
    """
    return _require_supervisor(lab).call("clear", fault_id=fault_id)


def clone_for(lab: LabFolder, name: str, out: str | None, user: Mapping[str, str]) -> Mapping[str, Any]:
    """Copy a crypto user's keys into a SoftHSM token for another program, such as nginx.

    Returns the copy's name and folder, and the environment variables that the program needs. Raises HsmctlError if the
    lab is not running, or the copy failed.

    Args:
        name: The name of the copy, which is also the label of its token.
        out: The folder for the copy; None puts it in the lab's folder.
        user: The `owner` (the program's Unix account), and the `cluster_id` and `pin` of the crypto user.
    """
    return _require_supervisor(lab).call("clone_for", name=name, out=out, user=user)


def stop(lab: LabFolder) -> None:
    """Stop every process of the lab and keep its state; a lab that is not running is no error."""
    if not lab.path.exists():
        return
    if supervisor := find_supervisor(lab):
        supervisor.call("stop")
        wait_free(lab.lock, _STOP_SECONDS)
    for lock in (lab.lock, *(NodeFolder(path).lock for path in lab.nodes.glob("*"))):
        end_owner(lock)
        if not wait_free(lock, 1.0):
            why = f"it still locks {lock}"
            raise Unreachable("a process of the lab does not end", why, f"find and end it: fuser -v {lock}")


def reset(lab: LabFolder) -> None:
    """Stop the lab and delete its files. Its folder is deleted too, unless other files are in it.

    Raises Unreachable if a process does not end.
    """
    from hsmctl.lab.hsm.program_clone import ProgramClones

    stop(lab)
    ProgramClones(lab).remove_all()
    with ThreadPoolExecutor(_PARALLEL_DELETIONS) as pool:
        list(pool.map(shutil.rmtree, lab.nodes.glob("*/tokens")))
    for path in lab.managed_paths():
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)
    if lab.path.exists() and not any(lab.path.iterdir()):
        lab.path.rmdir()


def _launch_supervisor(lab: LabFolder, options: Options) -> None:
    """Start the supervisor in a new process session, and wait until it reports that the lab is ready."""
    option_arguments = [f"--{name.replace('_', '-')}={value}" for name, value in asdict(options).items()]
    with lab.log.open("ab") as log:
        supervisor = subprocess.Popen(  # noqa: S603 - our own program
            [sys.executable, "-P", "-m", "hsmctl.lab", "serve", "--home", str(lab.path), *option_arguments],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=log,
            start_new_session=True,
        )
    first_line = _read_first_line(supervisor)
    if not first_line:
        why = f"no answer from the supervisor (pid {supervisor.pid}, exit code {supervisor.poll()})"
        raise Unreachable("the lab did not start", why, "hsmctl lab logs")
    startup_report = json.loads(first_line)
    if "error" in startup_report:
        raise restore_error(startup_report["error"])


def _read_first_line(supervisor: subprocess.Popen[bytes]) -> bytes:
    """Return the first line of the supervisor's output; empty if the supervisor exits or times out first."""
    if supervisor.stdout is None:
        raise AssertionError("the supervisor was started without a pipe")
    with supervisor.stdout as output:
        readable, _, _ = select.select([output], [], [], _START_SECONDS)
        if readable:
            return output.readline()
        return b""


def _add_memory_use(node: Mapping[str, Any]) -> dict[str, Any]:
    """Return an HSM's status with `pss_kib` added, the proportional set size of its process in KiB."""
    return {**node, "pss_kib": _read_pss_kib(node["pid"]) if node["pid"] else None}


def _read_pss_kib(pid: int) -> int | None:
    try:
        text = Path(f"/proc/{pid}/smaps_rollup").read_text()
    except OSError:
        return None
    line = next((line for line in text.splitlines() if line.startswith("Pss:")), None)
    if line:
        return int(line.split()[1])
    return None


def _stopped_nodes(lab: LabFolder) -> list[dict[str, Any]]:
    """Return the status of each HSM of a stopped lab, read from its folder."""
    from hsmctl.lab.hsm.managed_hsm import ManagedHsm
    from hsmctl.lab.hsm.record import NodeRecord

    active_faults = ActiveFaults(lab.faults)
    nodes = []
    for path in sorted(lab.nodes.glob("*/node.json")):
        hsm = ManagedHsm(NodeRecord.read(NodeFolder(path.parent)).place, NodeFolder(path.parent))
        fault_names = [fault.name for fault in active_faults.all() if hsm.place.hsm_id in fault.hsms]
        nodes.append({**hsm.status_entry(ProcessState.STOPPED), "pss_kib": None, "waiting": 0, "faults": fault_names})
    return nodes


def _stopped_hosts(lab: LabFolder, configuration: LabConfiguration | None) -> list[dict[str, Any]]:
    if configuration is None:
        return []
    return [dict(host.status_entry(stopped=True)) for host in client_hosts(lab, configuration.network_plan)]


def _describe_active_faults(lab: LabFolder) -> list[dict[str, Any]]:
    """Return the active faults from the lab's folder, oldest first. They outlast a restart of the lab."""
    return [fault.described() for fault in ActiveFaults(lab.faults).all()]


def _require_supervisor(lab: LabFolder) -> SupervisorClient:
    """Return a client of the supervisor; raise an error if none runs or another hsmctl version started it."""
    supervisor = find_supervisor(lab)
    if supervisor is None:
        raise Conflict("the lab is not running", "this command needs its HSMs", "hsmctl lab up")
    if outdated := outdated_lab_error(lab.path):
        raise outdated
    return supervisor
