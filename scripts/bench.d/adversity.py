"""A check of 32 HSMs of which one is frozen, one dies, one dribbles its bytes and one is slow beyond the deadline.

    scripts/bench adversity [SECONDS]    the deadline, 10 by default; HSMCTL_LAB_HOME is a running lab of 32 HSMs

It must answer within a second of the deadline, with 28 HSMs read and exit code 6. Faults are cleared in the end.
"""

import json
import os
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

HSMCTL = str(Path(__file__).resolve().parents[2] / ".venv" / "bin" / "hsmctl")
PORT = 2223


def main() -> None:
    seconds = float(sys.argv[1]) if len(sys.argv) > 1 else 10.0
    hsms = json.loads(hsmctl("hsm", "list", "-o", "json").stdout)["data"]
    names = [hsm["hsm_id"] for hsm in hsms]
    frozen, killed, dribbling, slow = names[:4]
    address = next(hsm["address"] for hsm in hsms if hsm["hsm_id"] == dribbling)
    try:
        inject("node-frozen", frozen)
        inject("node-slow", slow, "--seconds", str(int(seconds * 3)))
        dribble = listen(address)
        replicas = [word for name in names if name != dribbling for word in ("--replica", name)]
        replicas += ["--replica", f"{dribbling}=tls:127.0.0.1:{dribble}"]
        threading.Timer(0.7, inject, ("node-killed", killed)).start()
        began = time.perf_counter()
        ran = hsmctl("sync", "check", "--deadline", f"{seconds:g}s", "-o", "json", *replicas)
        took = time.perf_counter() - began
    finally:
        hsmctl("lab", "fault", "clear", "--all")
    data = json.loads(ran.stdout)["data"]
    mute = {replica["name"]: replica["error"] for replica in data["replicas"] if replica["keys"] is None}
    print(f"{len(names)} HSMs, deadline {seconds:g} s: {data['says']} (exit {ran.returncode}, goal 6)")
    read = len(names) - len(mute)
    print(f"  answered after {took:.1f} s as a whole process (goal {seconds + 1:g}); {read} read (goal 28)")
    for name, why in mute.items():
        print(f"  {name}: {why}")
    print(f"  false accusations: {len(data['differences'])}")


def listen(address: str) -> int:
    """The port of a go-between that hands on a byte at a time."""
    server = socket.create_server(("127.0.0.1", 0))

    def serve() -> None:
        while True:
            near, _ = server.accept()
            far = socket.create_connection((address, PORT))
            for one, other in ((near, far), (far, near)):
                threading.Thread(target=pass_on, args=(one, other), daemon=True).start()

    threading.Thread(target=serve, daemon=True).start()
    return server.getsockname()[1]


def pass_on(one: socket.socket, other: socket.socket) -> None:
    try:
        while data := one.recv(4096):
            for byte in data:
                other.sendall(bytes([byte]))
                time.sleep(0.02)
    except OSError:
        return


def inject(kind: str, hsm: str, *more: str) -> None:
    hsmctl("lab", "fault", "inject", kind, "--hsm", hsm, *more)


def hsmctl(*words: str) -> subprocess.CompletedProcess[str]:
    ran = subprocess.run([HSMCTL, *words], env={**os.environ, "HSMCTL_CONTEXT": "lab"}, capture_output=True, text=True)
    if ran.returncode not in (0, 1, 6):
        sys.exit(f"hsmctl {' '.join(words[:4])}: {ran.stderr.strip()}")
    return ran


if __name__ == "__main__":
    main()
