"""`sync check --all-clusters` of four clusters, beside the same line for one, with AWS and the hosts 100 ms away.

    scripts/bench clusters [ROUNDS]    medians of three alternating runs by default

Each cluster has two HSMs and a client host of its own. CPU time is that of hsmctl alone; the lab's hosts and HSMs run
on the same cores.
"""

import re
import statistics
import sys
from pathlib import Path

from measuring import HSMCTL, ROOT, ScratchLab, median, run, scratch_lab, show

sys.path.append(str(ROOT / "tests"))
from support.host.relay import Relay

CLUSTERS = 4
ROUND_TRIP = 0.1
CHECK = (HSMCTL, "sync", "check", "--all-clusters", "--require-keys")


def add_clusters(lab: ScratchLab) -> None:
    lab.output("lab", "fault", "inject", "backup-taken")
    backup = lab.data("backup", "list")[0]["backup_id"]
    for number in range(2, CLUSTERS + 1):
        name = f"copy{number}"
        run([HSMCTL, "config", "set", f"cluster.{name}.clients", f"app{number}"], lab.env)
        line = f"cluster up {name} --from-backup {backup} --hsms 2 --confirm {name} --switch-client benchmark"
        run([HSMCTL, *line.split()], lab.env)


def delay_hosts(home: Path) -> None:
    """Put a relay before each host."""
    ssh_config = home / "client" / "ssh_config"
    for port in set(re.findall(r"Port (\d+)", ssh_config.read_text())):
        relay = Relay(int(port), ROUND_TRIP / 2)
        ssh_config.write_text(ssh_config.read_text().replace(f"Port {port}\n", f"Port {relay.port}\n"))
        for known_hosts in home.rglob("known_hosts"):
            known_hosts.write_text(known_hosts.read_text().replace(f":{port} ", f":{relay.port} "))


def main(rounds: int = 3) -> None:
    with scratch_lab() as lab:
        lab.up(hsms=2, seed_keys=20, delay=0, clients=CLUSTERS)
        all_clusters = lab.folder / "all.toml"
        all_clusters.write_text(lab.output("lab", "context", "prod"))
        (lab.folder / "aws").write_text(lab.output("lab", "context", "prod", "--aws-profile"))
        lab.env |= {
            "HSMCTL_CONTEXT": "prod",
            "HSMCTL_CONFIG": str(all_clusters),
            "AWS_CONFIG_FILE": f"{lab.folder}/aws",
        }
        first_id = lab.data("cluster", "list")[0]["cluster_id"]
        one_cluster = lab.folder / "one.toml"
        one_cluster.write_text(all_clusters.read_text())
        narrow_env = lab.env | {"HSMCTL_CONFIG": str(one_cluster)}
        run([HSMCTL, "config", "set", "clusters", first_id], narrow_env)
        add_clusters(lab)
        delay_hosts(lab.home)
        lab.output("lab", "fault", "inject", "cloud-slow", "--seconds", str(ROUND_TRIP))
        pairs = [(run(CHECK, narrow_env), run(CHECK, lab.env)) for _ in range(rounds)]
    ratio = statistics.median(four.seconds / one.seconds for one, four in pairs)
    show("1 cluster", median([one for one, _ in pairs]))
    show(f"{CLUSTERS} clusters", median([four for _, four in pairs]), f"{ratio:.2f} x (goal 1.5)")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
