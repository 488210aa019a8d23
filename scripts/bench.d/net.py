"""`net explain` from a snapshot as a whole process, beside `python -c 'import click'`; and the calls of `net collect`.

The network has 32 HSMs, 3 ports and a transit gateway with 1,000 routes. Open paths are shared by similar pairs; the
slowest case is a network in which every pair is blocked.
"""

import json
import sys
import tempfile
from ipaddress import ip_address
from pathlib import Path

from measuring import HSMCTL, IMPORT_CLICK, ROOT, median, run, scratch_lab, show, show_growth

sys.path.append(str(ROOT / "tests"))
from support.net.connectivity import large_network, row

ROUNDS, PAIRS_OF_A_CLIENT = 7, 32 * 3


def main() -> None:
    print("net explain of 1,920 pairs (goal 6 x import click)")
    with tempfile.TemporaryDirectory(prefix="hsmctl-bench-") as folder:
        file = Path(folder) / "network.json"
        for form in ("table", "nagios", "json"):
            beside_click(f"-o {form}", [*explaining(file, large_network()), "-o", form])
        beside_click("every pair blocked", explaining(file, blocked()), code=1)
        costs = []
        for clients in (209, 2_090):
            costs.append(run(explaining(file, with_clients(clients))))
            show(f"{clients * PAIRS_OF_A_CLIENT:,} pairs", costs[-1])
        show_growth("net explain", 10, *costs)
    for hsms in (3, 32):
        with scratch_lab() as lab:
            lab.up(hsms=hsms, seed_keys=0, network="tgw")
            print(
                "net collect:",
                lab.output("net", "collect", "--out", f"{lab.folder}/net.json").partition(": ")[2].strip(),
            )


def explaining(file: Path, document: dict) -> list[object]:
    """Write the snapshot; the command that explains it."""
    file.write_text(json.dumps(document))
    return [HSMCTL, "net", "explain", "--from-snapshot", file, "--timeout", "10m"]


def beside_click(what: str, command: list[object], code: int = 0) -> None:
    ours, click = map(median, zip(*((run(command, code=code), run(IMPORT_CLICK)) for _ in range(ROUNDS)), strict=True))
    show(what, ours, f"{ours.seconds / click.seconds:.1f} x import click ({click.seconds * 1000:.0f} ms)")


def blocked() -> dict:
    document = large_network()
    for group in document["snapshot"]["SecurityGroups"]:
        group["IpPermissions"] = []
    return document


def with_clients(count: int) -> dict:
    """The network with so many clients, in a subnet that is large enough."""
    document = large_network()
    model, names = row(document, "NetworkInterfaces", "eni-c"), [f"eni-m{number}" for number in range(count)]
    row(document, "Subnets", model["SubnetId"])["CidrBlock"] = "10.1.128.0/20"
    document["snapshot"]["NetworkInterfaces"] += [
        model | {"NetworkInterfaceId": name, "PrivateIpAddress": str(ip_address("10.1.128.4") + number)}
        for number, name in enumerate(names)
    ]
    return document | {"clients": [{"kind": "eni", "id": name} for name in names]}


if __name__ == "__main__":
    main()
