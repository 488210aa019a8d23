"""Key commands through a client host that is 50 ms away in each direction, against `ssh HOST pkcs11-tool`.

The host is a lab's sshd behind a relay that delays data and limits no bandwidth. Both programs use SoftHSM there,
hsmctl with its real agent. The lab's cluster shows what the checks before a login to a cluster add. Ratios are medians
of runs taken in turn.

    scripts/bench remote [OTHER]    with the path of another hsmctl, only compares `key list` and `key generate`
"""

import os
import re
import secrets
import statistics
import subprocess
import sys
import timeit
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

import paramiko
from key import MODULE, OBJECTS, PIN, token
from measuring import HSMCTL, PYTHON, ROOT, Cost, median, run, scratch_lab, show

sys.path.append(str(ROOT / "tests"))
from support.host.relay import Relay

DELAY = 0.05
LONG_DELAY = 0.25
ROUNDS = 5
SIGNATURES = 5_000
CONTEXT = f"""
[context.far]
ssh_config = "lab/client/ssh_config"
clients = [{{ name = "app1", host = "app1", python = "{PYTHON}" }}]
"""
ENTRY = """
[[context.far.tokens]]
name = "{name}"
host = "app1"
module = "{module}"
environment = {{ SOFTHSM2_CONF = "{configuration}" }}
password = {{ file = "pin" }}
"""


def main() -> None:
    others = [str(Path(program).absolute()) for program in sys.argv[1:]]
    with scratch_lab() as lab:
        os.chdir(lab.folder)
        lab.up(hsms=2, seed_keys=2, delay=0)
        Path("aws").write_text(lab.output("lab", "context", "prod", "--aws-profile"))
        Path("config.toml").write_text(lab.output("lab", "context", "prod") + CONTEXT + tokens())
        os.environ.update(
            HSMCTL_CONFIG=f"{lab.folder}/config.toml",
            HSMCTL_STATE_HOME=f"{lab.folder}/state",
            AWS_CONFIG_FILE=f"{lab.folder}/aws",
            AWS_ENDPOINT_URL=lab.env["AWS_ENDPOINT_URL"],
        )
        relay = delayed(lab.home / "client" / "ssh_config")
        programs = [HSMCTL, *others]
        compare(relay, programs, "list", list)
        compare(relay, programs, "generate", lambda: ["ec", "--label", secrets.token_hex(4), "--for", "sign"])
        if not others:
            measure(relay)


def tokens() -> str:
    Path("pin").touch(0o600)
    Path("pin").write_text(PIN)
    entries = ""
    for name, keys in (("small", 0), ("large", OBJECTS)):
        entries += ENTRY.format(name=name, module=MODULE, configuration=token(Path(name).absolute(), keys))
    return entries


def delayed(ssh_config: Path) -> Relay:
    """Put a relay before the host."""
    port = re.search(r"Port (\d+)", ssh_config.read_text())[1]
    relay = Relay(int(port), DELAY)
    ssh_config.write_text(ssh_config.read_text().replace(f"Port {port}", f"Port {relay.port}"))
    known_hosts = ssh_config.with_name("known_hosts")
    known_hosts.write_text(known_hosts.read_text().replace(f":{port} ", f":{relay.port} "))
    return relay


def compare(relay: Relay, programs: list[str], verb: str, arguments: Callable[[], list[str]]) -> None:
    """A key command on the cluster. The time that a much longer delay adds gives its round trips in turn."""

    def costs_by_program(delay: float, rounds: int) -> list[tuple[Cost, ...]]:
        relay.delay = delay
        costs = [
            [run([program, "-c", "prod", "key", verb, *arguments()]) for program in programs] for _ in range(rounds)
        ]
        return list(zip(*costs, strict=True))

    far = costs_by_program(LONG_DELAY, 2)
    near = costs_by_program(DELAY, ROUNDS)
    trips = []
    for far_costs, near_costs in zip(far, near, strict=True):
        added = min(cost.seconds for cost in far_costs) - min(cost.seconds for cost in near_costs)
        trips.append(added / (2 * (LONG_DELAY - DELAY)))
    show(f"key {verb} on the cluster", median(near[0]), f"{trips[0]:.1f} round trips")
    for costs, count in zip(near[1:], trips[1:], strict=True):
        remark = f"{count:.1f} round trips; ours has {trips[0] - count:+.1f} and takes {ratio(near[0], costs):.2f} x"
        show("the same with the other", median(costs), remark)


def measure(relay: Relay) -> None:
    connections = []

    def key(context: str, line: str) -> Cost:
        before = relay.connections
        cost = run([HSMCTL, "-c", context, "key", *line.split()])
        connections.append(relay.connections - before)
        Path("out").unlink(missing_ok=True)
        return cost

    Path("message").write_text("release")
    key("far", "generate rsa --label signer --for sign --on small")
    key("far", "generate aes --label data --for data --on small")
    key("prod", "generate rsa --label signer --for sign")
    sign = "sign signer message --algorithm rsa-pkcs --out out"
    tool_sign = f"--sign -m SHA256-RSA-PKCS -i {Path('message').absolute()}"
    rounds = [(key("far", f"{sign} --on small"), key("prod", sign), tool("small", tool_sign)) for _ in range(ROUNDS)]
    on_token, on_cluster, by_tool = zip(*rounds, strict=True)
    show("ssh HOST pkcs11-tool --sign", median(by_tool))
    show("key sign", median(on_token), f"{ratio(on_token, by_tool):.2f} x (goal 2.5)")
    show("key sign on the cluster", median(on_cluster), f"{ratio(on_cluster, by_tool):.2f} x")

    measure_agent(relay)

    rounds = [(key("far", "list --on large"), tool("large", "-O")) for _ in range(3)]
    listed, by_tool = zip(*rounds, strict=True)
    show("ssh HOST pkcs11-tool -O", median(by_tool))
    show(f"key list, {OBJECTS:,} keys", median(listed), f"{ratio(listed, by_tool):.2f} x (goal below 1)")

    for megabytes in (10, 100):
        os.truncate("message", megabytes * 10**6)
        show(
            f"key encrypt, {megabytes} MB", key("far", "encrypt data message --algorithm aes-cbc --out out --on small")
        )
    print(f"  SSH connections of one command: at most {max(connections)} (goal 1)")


def measure_agent(relay: Relay) -> None:
    """Further signatures of `key ssh-agent` on the cluster; those for the memory go without the delay."""
    run([HSMCTL, "-c", "prod", "key", "generate", "ec", "--label", "ssh-ca", "--for", "sign"])
    words = [HSMCTL, "-c", "prod", "key", "ssh-agent", "ssh-ca", "-o", "name"]
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as agent:
        try:
            os.environ["SSH_AUTH_SOCK"] = agent.stdout.readline().strip()
            with closing(paramiko.Agent()) as client:
                sign = partial(client.get_keys()[0].sign_ssh_data, b"release")
                seconds = statistics.median(timeit.repeat(sign, number=1, repeat=20))
                print(f"  key ssh-agent, a further signature: {seconds / (2 * DELAY):.2f} round trips (goal 3)")
                relay.delay = 0.0
                before = resident_mib(agent.pid)
                timeit.timeit(sign, number=SIGNATURES)
                print(
                    f"  its memory after {SIGNATURES:,} more: {resident_mib(agent.pid) / before:.2f} x {before:.0f} MiB"
                )
        finally:
            relay.delay = DELAY
            del os.environ["SSH_AUTH_SOCK"]
            agent.terminate()


def resident_mib(pid: int) -> float:
    return int(re.search(r"VmRSS:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) / 1024


def tool(name: str, options: str) -> Cost:
    configuration = Path(name, "softhsm2.conf").absolute()
    line = f"SOFTHSM2_CONF={configuration} pkcs11-tool --module {MODULE} --token-label bench --pin {PIN} {options}"
    return run(["ssh", "-n", "-F", "lab/client/ssh_config", "app1", line])


def ratio(ours: tuple[Cost, ...], theirs: tuple[Cost, ...]) -> float:
    return statistics.median(our.seconds / their.seconds for our, their in zip(ours, theirs, strict=True))


if __name__ == "__main__":
    main()
