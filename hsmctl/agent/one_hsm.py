"""Runs cloudhsm-cli on a client host so that it reaches only one HSM, for checks that compare the HSMs.

`host/io/isolated_cli.py` passes this file to `python3 -c`; it needs Linux and Python 3.6. The arguments are the HSM's
address (empty for the whole cluster), the configuration file, the cluster id, a time limit in seconds, and the command.

The command gets a network namespace in which only that address exists. This process relays its connections, and cannot
read them. A changed configuration is mounted over the host's, for the command alone; it and the log stay in memory and
end with the command. This is no security boundary. Reports look like log lines of cloudhsm-cli.
"""

import array
import contextlib
import ctypes
import fcntl
import json
import os
import signal
import socket
import struct
import sys
import threading
from pathlib import Path
from typing import NoReturn

CONNECTED = "0000-00-00T00:00:00Z INFO hsmctl relay connected"
NO_NAMESPACES = "Error: no namespaces"
_PORT = 2223
_NEW_MOUNTS = 0x20000
_NEW_USER = 0x10000000
_NEW_NETWORK = 0x40000000
_MS_BIND = 0x1000
_MS_REC_PRIVATE = 0x44000
_MNT_DETACH = 2
_SIOCSIFFLAGS = 0x8914
_SIOCSIFADDR = 0x8916
_SIOCSIFNETMASK = 0x891C
_IP_FREEBIND = 15
_PR_SET_PDEATHSIG = 1


def main(address: str, configuration: str, cluster_id: str, seconds: str, *command: str) -> NoReturn:
    """Run the command, and exit when it ends or the time limit has passed.

    The child process enters new namespaces, opens a socket there that listens on the HSM's address, passes that socket
    to the parent, and becomes the command. The parent stays in the host's network. It accepts the command's connections
    on that socket and forwards them to the real HSM; no other HSM can be reached.

    The exit code is 0 if the command succeeded, and otherwise 1. At the time limit SIGALRM ends the parent, and the
    kernel then kills the command (PR_SET_PDEATHSIG).
    """
    parent_end, child_end = socket.socketpair()
    if not os.fork():
        try:
            _isolate(address, Path(configuration), cluster_id, child_end)
        except OSError as error:
            _fail(f"{NO_NAMESPACES}: {error}")
        os.environ.pop("CLOUDHSM_CONFIG_FILENAME", None)
        try:
            os.execvp(command[0], command)  # noqa: S606 - cloudhsm-cli of the context
        except OSError as error:
            _fail(f"{command[0]}: {error.strerror}")
    child_end.close()
    signal.alarm(int(seconds))
    # Receive the child's listening socket; none comes for the whole cluster.
    for _, _, descriptors in parent_end.recvmsg(1, socket.CMSG_LEN(4))[1]:
        listener = socket.socket(_family(address), fileno=array.array("i", descriptors)[0])
        threading.Thread(target=_relay, args=(listener, address), daemon=True).start()
    os._exit(int(os.wait()[1] != 0))


def _isolate(address: str, configuration: Path, cluster_id: str, parent: socket.socket) -> None:
    """Enter the namespaces, and send the parent a socket that listens on the address there.

    Without an address only the mounts are isolated, and no socket is sent. An unprivileged user can create the
    namespaces only together with a user namespace, in which it keeps its own ids. Under sudo, the process returns to
    the invoking user once the namespaces are set up.
    """
    user = os.getuid()
    group = os.getgid()
    namespaces = _NEW_MOUNTS | _NEW_NETWORK * bool(address)
    try:
        _call_libc("unshare", namespaces)
    except PermissionError:
        _call_libc("unshare", namespaces | _NEW_USER)
        for name, text in (("setgroups", "deny"), ("uid_map", f"{user} {user} 1"), ("gid_map", f"{group} {group} 1")):
            Path("/proc/self", name).write_text(text)
    _call_libc("mount", None, b"/", None, ctypes.c_ulong(_MS_REC_PRIVATE), None)
    _mount_configuration(configuration.resolve(), cluster_id, address)
    if address:
        listener = _listen(address)
        parent.sendmsg([b"."], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", [listener.fileno()]))])
    if os.environ.get("SUDO_UID") and not user:  # sudo is only for the namespaces
        user = int(os.environ["SUDO_UID"])
        group = int(os.environ["SUDO_GID"])
        os.initgroups(os.environ["SUDO_USER"], group)
        os.setgid(group)
        os.setuid(user)
    _call_libc("prctl", _PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))


def _mount_configuration(path: Path, cluster_id: str, address: str) -> None:
    """Mount over the configuration a copy for this cluster and address, without the key availability check.

    The copy is written to a tmpfs that covers the file's folder for a moment, and is bound onto the original through a
    descriptor opened before. The tmpfs is then detached; the log reaches it through another descriptor.
    """
    document = json.loads(path.read_bytes().decode())
    clusters = document["clusters"]
    document["clusters"] = [entry for entry in clusters if entry["cluster"].get("cluster_id") == cluster_id] or clusters
    cluster = document["clusters"][0]["cluster"]
    cluster.setdefault("options", {})["disable_key_availability_check"] = True
    if address:
        cluster["servers"] = [{"hostname": address, "port": _PORT, "enable": True}]
    original = os.open(path, os.O_PATH)
    folder = bytes(path.parent)
    _call_libc("mount", b"tmpfs", folder, b"tmpfs", ctypes.c_ulong(0), b"size=16m")
    memory = os.open(folder, os.O_PATH)
    fcntl.fcntl(memory, fcntl.F_SETFD, 0)  # os.set_inheritable of Python 3.6 and 3.7 fails for O_PATH
    document.setdefault("logging", {}).update(log_type="file", log_file=f"/proc/self/fd/{memory}/log")
    path.write_text(json.dumps(document))
    path.chmod(0o644)
    _call_libc("mount", bytes(path), b"/proc/self/fd/%d" % original, None, ctypes.c_ulong(_MS_BIND), None)
    _call_libc("umount2", folder, _MNT_DETACH)


def _listen(address: str) -> socket.socket:
    """Give the new network's loopback the address, and listen on it."""
    listener = socket.socket(_family(address))
    packed = socket.inet_pton(listener.family, address)
    # The packed values are Linux's `ifreq` and, for an IPv6 address, `in6_ifreq`. The flag 1 is IFF_UP.
    fcntl.ioctl(listener, _SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", 1))
    if listener.family == socket.AF_INET6:
        fcntl.ioctl(listener, _SIOCSIFADDR, struct.pack("16sIi", packed, 128, socket.if_nametoindex("lo")))
    else:
        for request, value in ((_SIOCSIFADDR, packed), (_SIOCSIFNETMASK, b"\xff" * 4)):
            fcntl.ioctl(listener, request, struct.pack("16sH2x4s16x", b"lo:1", socket.AF_INET, value))
    listener.setsockopt(socket.SOL_IP, _IP_FREEBIND, 1)  # a new IPv6 address cannot be bound at once
    listener.bind((address, _PORT))
    listener.listen()
    return listener


def _relay(listener: socket.socket, address: str) -> None:
    """Connect each connection of the command to the HSM, through the host's network."""
    report = f"{CONNECTED}\n".encode()
    while True:
        cli_socket = listener.accept()[0]
        try:
            hsm_socket = socket.create_connection((address, _PORT))
        except OSError:
            cli_socket.close()
            continue
        os.write(1, report)
        report = b""
        for source, target in ((cli_socket, hsm_socket), (hsm_socket, cli_socket)):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=_copy, args=(source, target), daemon=True).start()


def _copy(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        for data in iter(lambda: source.recv(65536), b""):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_WR)


def _family(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def _call_libc(name: str, *arguments: object) -> None:
    """Call a function of the C library, and raise OSError if it fails."""
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")


def _fail(message: str) -> NoReturn:
    os.write(2, f"{message}\n".encode())
    os._exit(1)


if __name__ == "__main__":
    main(*sys.argv[1:])
