"""A check of 32 HSMs of which one is frozen, one dies, one dribbles its bytes and one is slow beyond the deadline.

    scripts/bench adversity [SECONDS [KEYS]]    a deadline of 10 s and 200 seed keys by default

It must answer within a second of the deadline, with 28 HSMs read and exit code 6.
"""

import json
import os
import socket
import subprocess
import sys
import threading
import time

from measuring import HSMCTL, ScratchLab, scratch_lab

PORT = 2223


def main(seconds: int = 10, keys: int = 200) -> None:
    with scratch_lab() as lab:
        lab.up(hsms=32, azs=4, seed_keys=keys)
        replicas = troubled(lab, seconds)
        command = [HSMCTL, "sync", "check", "--timeout", f"{seconds}s", "-o", "json"]
        command += [f"--replica={replica}" for replica in replicas]
        killing = threading.Timer(0.7, inject, (lab, "node-killed", replicas[0]))
        killing.start()
        began = time.perf_counter()
        ran = subprocess.run(command, env=os.environ | lab.env, capture_output=True, text=True, check=False)
        took = time.perf_counter() - began
        killing.join()
    if ran.returncode not in (0, 1, 6):
        sys.exit(f"hsmctl sync check: exit {ran.returncode}: {ran.stderr.strip()}")
    data = json.loads(ran.stdout)["data"]
    mute = {replica["name"]: replica["error"] for replica in data["replicas"] if replica["keys"] is None}
    print(f"{len(replicas)} HSMs, deadline {seconds} s: {data['says']} (exit {ran.returncode}, goal 6)")
    read = len(replicas) - len(mute)
    print(f"  answered after {took:.1f} s as a whole process (goal {seconds + 1}); {read} read (goal 28)")
    for name, why in mute.items():
        print(f"  {name}: {why}")
    print(f"  false accusations: {len(data['differences'])}")


def troubled(lab: ScratchLab, seconds: int) -> list[str]:
    """Make three HSMs frozen, slow and dribbling; returns all as values of --replica, a healthy one first."""
    *healthy, frozen, slow, dribbling = lab.data("hsm", "list")
    inject(lab, "node-frozen", frozen["hsm_id"])
    inject(lab, "node-slow", slow["hsm_id"], "--seconds", str(3 * seconds))
    relayed = f"{dribbling['hsm_id']}=tls:127.0.0.1:{listen(dribbling['address'])}"
    return [*(hsm["hsm_id"] for hsm in (*healthy, frozen, slow)), relayed]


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


def inject(lab: ScratchLab, kind: str, hsm: str, *more: str) -> None:
    lab.output("lab", "fault", "inject", kind, "--hsm", hsm, *more)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
