"""How fast the screens are, on a real pseudo-terminal: `scripts/bench ui` runs this.

First frames are whole processes, ours against a bare Textual app in turn. Keys are timed from the byte that goes in to
the first byte that comes out, on a lab, and for the largest tables in an app over a world in memory.
"""

import fcntl
import os
import pty
import select
import statistics
import struct
import subprocess
import sys
import termios
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PYTHON = str(ROOT / ".venv" / "bin" / "python")
HSMCTL = str(ROOT / ".venv" / "bin" / "hsmctl")
PRESSES = 200
TYPING = b"x\x7f"
OTHER_VIEWS = {
    **dict.fromkeys(("posture", "recovery", "metrics", "log", "lab"), b"jk"),
    "ceremony": b"kj",
    **dict.fromkeys(("hsm", "operation", "attention", "kms", "integration", "team", "fleet"), TYPING),
}
"""The keys that are timed. Where a healthy lab has fewer than two rows, they are typed into the command line."""
BARE = """
from textual.app import App
from textual.widgets import Static

class Bare(App):
    def compose(self):
        yield Static("fleet")

Bare().run()
"""


def main() -> None:
    if len(sys.argv) == 2:
        child(sys.argv[1])
        return
    with a_lab() as lab:
        env = os.environ | {"TERM": "xterm-256color", "COLORTERM": "truecolor"} | lab
        tabs(env)
        subprocess.run([HSMCTL, "lab", "fault", "inject", "cloud-slow", "--seconds", "2"], check=True, env=env)
        first_frame(env)
    for scene, what in (
        ("overview", "overview of 32 HSMs with 16,666 keys (goal 16 ms)"),
        ("matrix", "matrix of 32 x 16,666 = 533,312 cells (goal 16 ms)"),
        ("keys", "key browser of 16,666 rows (goal 16 ms)"),
        ("hang", "matrix while an HSM hangs for 60 s and AWS throttles (goal 50 ms)"),
    ):
        keys(scene, what)


def tabs(env: dict[str, str]) -> None:
    """Keys in every view of a lab with 32 HSMs, and the CPU that the overview takes while nobody types."""
    with terminal([HSMCTL, "ui"], env) as (pid, fd):
        wait_for(fd, b"HEALTHY", 120)
        idle(fd, 5)
        began = cpu(pid)
        idle(fd, 60)
        print(f"idle for a minute, refreshing as in the lab: {(cpu(pid) - began) / 60:.1%} of a core (goal 2 %)")
        os.write(fd, b"p")
        for key, name in enumerate(("HSMs", "Keys", "Sync", "Network", "Users", "Backups", "Events"), 2):
            os.write(fd, str(key).encode())
            idle(fd, 8)
            move = b"hh" if name == "Network" else b"jk"
            report(f"{name}, 32 HSMs", [press(fd, move[count % 2 :][:1]) for count in range(PRESSES // 2)])
        for name, move in OTHER_VIEWS.items():
            os.write(fd, f":{name}\r".encode())
            if name == "posture":  # a key draws nothing while the list is empty
                wait_for(fd, b"rules:", 300)
            idle(fd, 20 if name == "recovery" else 3)
            os.write(fd, b":" if move is TYPING else b"")
            idle(fd, 0.5)
            report(f":{name}, 32 HSMs", [press(fd, move[count % 2 :][:1]) for count in range(PRESSES // 2)])
            os.write(fd, b"\x1b" if move is TYPING else b"")
            idle(fd, 0.5)
        os.write(fd, b"q")
        with suppress(OSError):  # the terminal closes; until then a full one would block the UI
            while os.read(fd, 65_536):
                pass


def idle(fd: int, seconds: float) -> None:
    """Read what is drawn for this time."""
    end = time.monotonic() + seconds
    while select.select([fd], [], [], max(0, end - time.monotonic()))[0]:
        os.read(fd, 65_536)


def report(what: str, times: list[float], more: str = "") -> None:
    """Print the times of keys."""
    times.sort()
    p50, p95 = times[len(times) // 2], times[int(len(times) * 0.95)]
    print(f"{what}: key to repaint p50 {p50 * 1000:.1f} ms, p95 {p95 * 1000:.1f} ms{more}")


def first_frame(env: dict[str, str], pairs: int = 31) -> None:
    """Whole processes from their start to the last known state, in turn, while AWS answers after 2 s."""
    ours, bare = [HSMCTL, "ui"], [PYTHON, "-c", BARE]
    taken = [(until(ours, env, b"HEALTHY"), until(bare, env, b"fleet")) for _ in range(pairs)][1:]
    for what, index in (("wall", 0), ("CPU", 1)):
        ratio = statistics.median(our[index] / their[index] for our, their in taken)
        our, their = (statistics.median(column[index] for column in columns) for columns in zip(*taken, strict=True))
        print(
            f"first frame, {what}: {our * 1000:.0f} ms, bare Textual: {their * 1000:.0f} ms, "
            f"ratio {ratio:.2f} (goal 1.5)"
        )


def keys(scene: str, what: str) -> None:
    """Times of one key after the other, once the scene is whole."""
    with terminal([PYTHON, __file__, scene], os.environ | {"TERM": "xterm-256color", "TEXTUAL_FPS": "120"}) as (
        pid,
        fd,
    ):
        wait_for(fd, b"READY", 120)
        began, moves = cpu(pid), b"jk" if scene == "overview" else b"j" * 30 + b"k" * 10
        times = [press(fd, moves[count % len(moves) :][:1]) for count in range(PRESSES)]
        each = (cpu(pid) - began) / PRESSES
        memory = int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 2**20
    report(what, times, f"; {each * 1000:.1f} ms of CPU a key, {memory:.0f} MiB")


def until(command: list[str], env: dict[str, str], marker: bytes) -> tuple[float, float]:
    """Seconds from the start of a process to a text on its terminal, and those of CPU it took."""
    began = time.perf_counter()
    with terminal(command, env) as (pid, fd):
        wait_for(fd, marker, 60)
        return time.perf_counter() - began, cpu(pid)


def cpu(pid: int) -> float:
    """Seconds of CPU the process has used, which another process on the machine does not change."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def press(fd: int, key: bytes) -> float:
    """Seconds from a key to what it draws."""
    while select.select([fd], [], [], 0.02)[0]:
        os.read(fd, 65_536)
    began = time.perf_counter()
    os.write(fd, key)
    if not select.select([fd], [], [], 10)[0]:
        sys.exit("no answer to a key in 10 s")
    return time.perf_counter() - began


def wait_for(fd: int, marker: bytes, seconds: float) -> None:
    """Read until a text has come."""
    seen, end = b"", time.monotonic() + seconds
    while marker not in seen:
        if time.monotonic() > end or not select.select([fd], [], [], seconds)[0]:
            sys.exit(f"{marker!r} did not come: {seen[-2000:]!r}")
        seen += os.read(fd, 65_536)


@contextmanager
def terminal(command: list[str], env: dict[str, str]) -> Iterator[tuple[int, int]]:
    """A process on a terminal of its own: its id, and the other end."""
    ours, theirs = pty.openpty()
    fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", 48, 160, 0, 0))
    process = subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs, env=env, start_new_session=True)
    os.close(theirs)
    try:
        yield process.pid, ours
    finally:
        process.kill()
        process.wait()
        os.close(ours)


@contextmanager
def a_lab() -> Iterator[dict[str, str]]:
    """A lab of 32 HSMs."""
    import tempfile

    with tempfile.TemporaryDirectory(prefix="hsmctl-bench-") as folder:
        home = {"HSMCTL_LAB_HOME": f"{folder}/lab", "HSMCTL_STATE_HOME": f"{folder}/state", "HSMCTL_CONTEXT": "lab"}
        env = os.environ | home
        command = [HSMCTL, "lab", "up", "--hsms", "32"]
        subprocess.run(command, check=True, env=env, capture_output=True)
        try:
            yield home
        finally:
            subprocess.run([HSMCTL, "lab", "reset", "--yes"], check=True, env=env, capture_output=True)


def child(scene: str) -> None:
    """An app over a world in memory, which says READY in its title line once the scene is whole."""
    sys.path[:0] = [str(ROOT / "tests")]
    from support.world import CLUSTER

    from hsmctl.base.errors import Unreachable
    from hsmctl.screens.app import HsmctlApp
    from hsmctl.screens.frame.base_screen import BaseScreen

    world, many = world_of(scene)

    class Scene(HsmctlApp):
        CSS_PATH = ROOT / "screens" / "hsmctl.tcss"

        async def on_ready(self) -> None:
            self.run_worker(self.set_the_scene(), group="scene")

        async def set_the_scene(self) -> None:
            await until_true(lambda: bool(self.session.fleet.checks.get(CLUSTER)))
            if scene == "hang":
                world.plane.error = Unreachable("DescribeClusters", "throttled", "try again in a minute")
                self.look()
                await until_true(lambda: answered(self.session.fleet.checks[CLUSTER]) == many - 1)
            else:
                await until_true(lambda: not self.session.fleet.checks[CLUSTER].running)
            self.go({"keys": "key", "overview": "overview"}.get(scene, "sync"), self.session.fleet.cluster(CLUSTER))
            await until_true(lambda: isinstance(self.screen, BaseScreen) and len(self.screen.table.rows.items) > 0)
            if scene in ("matrix", "hang"):
                self.screen.action_all()
            await until_true(lambda: self.screen.table.counts[0] > (1 if scene == "overview" else 900))
            os.write(2, b"\x1b]0;READY\x07")  # the title of the terminal

    def answered(check) -> int:  # noqa: ANN001 - a Check
        return len(check.judgement.report.readings) if check.judgement else 0

    async def until_true(holds) -> None:  # noqa: ANN001 - a function of nothing
        import asyncio

        while not holds():  # noqa: ASYNC110 - what is waited for are many things
            await asyncio.sleep(0.1)

    Scene(world.hsmctl(), every=3_600.0, handles_signals=True, start_on="").run()


def world_of(scene: str):  # noqa: ANN201 - a World of the tests, and how many HSMs it has
    """The world of a scene: every HSM lacks a key of its own, and in `hang` the fourth does not answer for a minute."""
    import threading
    from dataclasses import replace

    from support.world import CLUSTER, World, hsm, seed_keys, three_hsms

    count, many = (16_666, 32) if scene != "hang" else (1_000, 8)
    world = World(keys=seed_keys(count))
    zones = ("eu-central-1a", "eu-central-1b", "eu-central-1c")
    hsms = tuple(hsm(f"hsm-{n:011d}", zones[n % 3], f"127.16.{n % 3}.{n}") for n in range(many))
    world.plane.held = {CLUSTER: replace(three_hsms(), hsms=hsms)}
    world.tokens.held = {each.hsm_id: list(world.keys) for each in hsms}
    for index, each in enumerate(hsms):
        world.tokens.held[each.hsm_id].pop(7 * index)
    if scene == "overview":
        world.estate.sick = {each.hsm_id for each in hsms[:3]}
    if scene == "hang":
        opened = world.tokens.open

        def hanging(replica, login, deadline):  # noqa: ANN001, ANN202
            if replica.name == hsms[3].hsm_id:
                threading.Event().wait(60)
            return opened(replica, login, deadline)

        world.tokens.open = hanging  # type: ignore[method-assign]
    return world, many


if __name__ == "__main__":
    main()
