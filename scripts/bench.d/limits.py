"""CPU time and memory for each kind of input at a usual size and at ten times that, and the refusal past its limit.

Every run is a child process with at most 2 GiB of data and 120 s of CPU time. Its memory is counted above that of a
child that does nothing.
"""

import json
import os
import resource
import sys
from collections.abc import Callable
from hashlib import sha256
from itertools import product
from pathlib import Path
from types import SimpleNamespace

ROOT = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT), str(ROOT / "tests")]

# ruff: noqa: E402
from recorded.server import preload
from support.command_run import hsmctl
from support.forked_runs import Ended, own_folder, start
from support.host.scripted_terminal import PROMPT, ScriptedTerminal
from support.net.connectivity import scenario
from support.parser_examples import examples
from support.world import CLUSTER, HSMS, NOW, FakeClock, World, aes, with_clients

from hsmctl.app.root import run
from hsmctl.base.errors import HsmctlError
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.rules.audit_log import find_missed_changes
from hsmctl.host.io.cli_answers import users
from hsmctl.host.io.cli_prompt import CliDialog
from hsmctl.state.io.journal_file import FileJournal

type Work = Callable[[], int]
TOO_LARGE = 0
"""Stands for a size past the limit."""


def written(name: str, text: str, size: int) -> Path:
    Path(name).write_text(text)
    if size == TOO_LARGE:
        os.truncate(name, 10 * 2**30)
    return Path(name)


def in_memory(world: World, command: str) -> int:
    ran = hsmctl(world, *command.split())
    print(ran.err, file=sys.stderr)
    return ran.code


def with_file(name: str, text: str, size: int, command: str) -> Work:
    written(name, text, size)

    def work() -> int:
        os.dup2(os.open(name, os.O_RDONLY), 0)
        return run(command.split())

    return work


def configuration(size: int) -> Work:
    text = "".join(f'[context.c{each}]\nregion = "eu-central-1"\n' for each in range(size))
    return with_file("config.toml", text, size, "-c c0 config show")


def network_snapshot(size: int) -> Work:
    document = scenario("transit")
    rows = document["snapshot"]["NetworkInterfaces"]
    rows += [{**rows[0], "NetworkInterfaceId": f"eni-x{each}"} for each in range(size)]
    return with_file("net.json", json.dumps(document), size, "net explain --from-snapshot net.json")


def posture_snapshot(size: int) -> Work:
    rows = [{"kind": "backup", "name": f"b{each}", "scope": CLUSTER, "values": {"a": "b"}} for each in range(size)]
    data = {"account": "1", "region": "eu-central-1", "at": NOW.isoformat(), "objects": rows, "unread": []}
    text = json.dumps({"schema": "hsmctl/posture.snapshot@1", "data": data})
    return with_file("posture.json", text, size, "posture diff posture.json posture.json")


def journal(size: int) -> Work:
    lines, previous = [], None
    for number, line in product(range(size), examples()["journal"][0].splitlines()):
        lines.append(json.dumps({**json.loads(line), "operation": str(number), "previous": previous}) + "\n")
        previous = sha256(lines[-1].encode()).hexdigest()
    world = World(journal=FileJournal(written("journal.jsonl", "".join(lines), size), FakeClock()))
    return lambda: in_memory(world, "operation list")


def client_log(size: int) -> Work:
    line = "2026-01-01T00:00:00Z ERROR [1234] ThreadId(1) [cloudhsm_pkcs11::sign] C_Sign failed, returning 0x00000006\n"
    return with_file("log", line * size, size, "explain -")


def command_output(size: int) -> Work:
    user = {"username": "user", "role": "crypto-user", "locked": "false", "mfa": [], "cluster-coverage": "full"}
    text = json.dumps({"error_code": 0, "data": {"users": [user] * size}}, indent=2) if size else "log\n" * 2**25
    dialog = CliDialog(ScriptedTerminal([f"{text}\n{PROMPT}"], 4096), FakeClock(), 60)
    return lambda: len(users(dialog.ask("user list"))) - size


def audit_log(size: int) -> Work:
    def page(nextToken: int = 0, **_: object) -> dict[str, object]:
        entry = "Time: usecs:{0}000000\nSequence No: {0:x}\nOpcode: CN_CHANGE_PSWD\nResponse: 0:\nUser Name: u{0}"
        first, end = int(NOW.timestamp()) - 500_000, nextToken + 1000
        return {
            "events": [{"message": entry.format(first + n)} for n in range(nextToken, end)],
            "nextToken": end != size and end,
        }

    log = AwsAuditLog(with_clients(lambda *_: SimpleNamespace(filter_log_events=page)))

    def work() -> int:
        world = World()
        world.audit.logs = {hsm: log.entries(CLUSTER, hsm, NOW, NOW, most=size).entries for hsm in HSMS}
        return len(find_missed_changes(world.audit.logs)) or in_memory(world, "timeline --since 7d --timeout 1h")

    return work


def key_list(size: int) -> Work:
    return lambda: in_memory(World(keys=[aes(f"key-{each}") for each in range(size)]), "key list --timeout 1h")


USUAL = {
    configuration: (500, "contexts"),
    network_snapshot: (5000, "interfaces"),
    posture_snapshot: (5000, "objects"),
    journal: (500, "open operations"),
    client_log: (20_000, "lines"),
    command_output: (1024, "users"),
    audit_log: (2000, "entries on each of 3 HSMs"),
    key_list: (3300, "keys"),
}


def capped(work: Work) -> int:
    resource.setrlimit(resource.RLIMIT_DATA, (2**31, 2**31))
    resource.setrlimit(resource.RLIMIT_CPU, (120, 120))
    try:
        return work()
    except HsmctlError as error:
        print(error, file=sys.stderr)
        return error.exit_code


def measured(prepare: Callable[[int], Work], size: int) -> tuple[Ended, str]:
    with own_folder():
        os.environ["HSMCTL_LAB_HOME"] = ""
        work = prepare(size)
        idle, ended = start(int)(), start(lambda: capped(work))()
    said = f", exit {ended.code}: {ended.err.partition(chr(10))[0]}" if ended.code else ""
    return ended, f"{ended.cpu:.2f} s, {ended.mebibytes - idle.mebibytes:.0f} MiB{said}"


def main() -> None:
    preload()
    for prepare, (size, unit) in USUAL.items():
        (small, first), (large, second) = measured(prepare, size), measured(prepare, 10 * size)
        print(f"{prepare.__name__.replace('_', ' ')}, {size:,} {unit}: {first}")
        print(f"  ten times that: {second}; {large.cpu / small.cpu:.1f} times the time")
        if prepare is not key_list:  # the HSM limits it
            print(f"  past the limit: {measured(prepare, TOO_LARGE)[1]}")


if __name__ == "__main__":
    main()
