"""Finds out which of the lab's emulated client hosts made a connection to an emulated HSM.

The HSM's listener needs this for faults that block single hosts. All hosts connect from 127.0.0.1, so the address does
not tell. Instead, /proc shows which process has the other end of the connection, and that process descends from the
sshd of its host. Any other process of this machine counts as the first host.
"""

import os
from contextlib import suppress
from pathlib import Path

from hsmctl.lab.folder import LabFolder
from hsmctl.lab.network.address_plan import host_name

PID_FILE = "sshd.pid"


def host_of_connection(lab: LabFolder, client_port: int, hsm_port: int) -> str:
    """Return the name of the host whose process connected from `client_port` to `hsm_port`.

    The name is empty for the emulated KMS, which runs in the supervisor.

    Args:
        lab: The emulator's folder. `further_clients` has a subfolder for each host after the first, and the file `lock`
            begins with the supervisor's process id.
    """
    sockets = _sockets(client_port, hsm_port)
    for pid_file in lab.further_clients.glob(f"*/{PID_FILE}"):
        if any(sockets & _open_files(pid) for pid in descendants(int(pid_file.read_text()))):
            return pid_file.parent.name
    supervisor_pid, *_ = lab.lock.read_text().split()
    if sockets & _open_files(int(supervisor_pid)):
        return ""
    return host_name(1)


def descendants(pid: int) -> list[int]:
    """All descendants of a process."""
    try:
        children = [int(word) for word in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
    except OSError:
        return []
    return [*children, *(other for child in children for other in descendants(child))]


def _sockets(local_port: int, remote_port: int) -> set[str]:
    """The TCP sockets between these ports, named as in /proc/PID/fd; see proc_net(5)."""
    sockets = set()
    for table in Path("/proc/net").glob("tcp*"):
        for line in table.read_text().splitlines()[1:]:
            columns = line.split()
            if columns[1].endswith(f":{local_port:04X}") and columns[2].endswith(f":{remote_port:04X}"):
                sockets.add(f"socket:[{columns[9]}]")
    return sockets


def _open_files(pid: int) -> set[str]:
    """Return the targets of a process's file descriptors; empty if the process has ended."""
    files = set()
    with suppress(OSError):  # the process has ended
        for descriptor in os.scandir(f"/proc/{pid}/fd"):
            with suppress(OSError):  # the file was closed
                files.add(str(Path(descriptor).readlink()))
    return files
