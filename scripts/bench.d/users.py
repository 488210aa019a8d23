"""The listing of a cluster's keys with eight crypto users, beside the same keys of one user, over the lab's sshd.

    scripts/bench users [KEYS]    16,000 keys by default, a tenth of them public keys, which every user sees

The keys are dealt to the users by moving their object files. The figures are medians of three alternating runs of a
program that only lists. CPU time is that of this program alone.
"""

import statistics
import sys
from pathlib import Path

from measuring import HSMCTL, PYTHON, ScratchLab, median, run, scratch_lab, show

from hsmctl.base.settings import Flags
from hsmctl.base.settings.loader import load
from hsmctl.connection import Connection
from hsmctl.host.rules.user import Role
from hsmctl.sync.listing.key_listing import KeyListings

ROUNDS = 3
USERS = ("ops_cu", *(f"application{number}" for number in range(1, 8)))
MOST_PAIRS = 1654
"""The key pairs among the lab's seed keys."""


def list_keys(expected_keys: int, expected_users: int) -> None:
    connection = Connection(load(Flags()), ask=sys.exit)
    scope = connection.use(KeyListings).list(connection.account.cluster_or_only(None)).scope
    if (scope.listed_keys, len(scope.listed_by)) != (expected_keys, expected_users):
        sys.exit(f"{scope.line} {scope.failures}")


def warm_up() -> None:
    """Make the lab's HSMs read the files that were moved."""
    connection = Connection(load(Flags()), ask=sys.exit)
    cluster_id = connection.account.cluster_or_only(None).cluster_id
    login = connection.logins.get(cluster_id, USERS[0])
    with connection.console.open(cluster_id) as console, console.login(login, Role.CRYPTO_USER) as session:
        session.keys({"label": "none"})


def deal(lab: ScratchLab, users: tuple[str, ...]) -> int:
    """Give each of these users an equal part of the keys; returns the number of keys."""
    for tokens in lab.home.glob("nodes/*/tokens"):
        files = sorted((file for file in tokens.glob("*/*.object") if file.stem != "token"), key=lambda file: file.name)
        for number, file in enumerate(files):
            file.rename(tokens / users[number % len(users)] / file.name)
    return len(files)


def ssh_connections(lab: ScratchLab) -> int:
    logs = (config.with_name("log") for config in lab.home.rglob("sshd_config"))
    return sum(log.read_text().count("Accepted publickey") for log in logs)


def write_contexts(lab: ScratchLab) -> dict[int, Path]:
    """Create the users; returns the configurations with the password of one user and of all."""
    configurations = {1: lab.folder / "one.toml", len(USERS): lab.folder / "all.toml"}
    for path in configurations.values():
        path.touch(0o600)
        path.write_text(lab.output("lab", "context", "prod"))
    (lab.folder / "aws").write_text(lab.output("lab", "context", "prod", "--aws-profile"))
    lab.env |= {"HSMCTL_CONTEXT": "prod", "AWS_CONFIG_FILE": str(lab.folder / "aws")}
    lab.env["HSMCTL_CONFIG"] = str(configurations[len(USERS)])
    for user in USERS[1:]:
        run([HSMCTL, "config", "set", f"passwords.{user}", f"file:{lab.folder / user}"], lab.env)
        run([HSMCTL, "user", "create", user, "--role", "crypto-user", "--timeout", "5m"], lab.env)
    return configurations


def main(keys: int = 16_000) -> None:
    with scratch_lab() as lab:
        lab.up(hsms=2, delay=0, seed_keys=keys - min(MOST_PAIRS, keys // 5), timeout="20m")
        configurations = write_contexts(lab)
        costs = {users: [] for users in configurations}
        for _ in range(ROUNDS):
            for users, configuration in configurations.items():
                keys = deal(lab, USERS[:users])
                environment = lab.env | {"HSMCTL_CONFIG": str(configuration)}
                run([PYTHON, __file__, "warm"], environment)
                before = ssh_connections(lab)
                costs[users].append(run([PYTHON, __file__, "list", keys, users], environment))
                connections = ssh_connections(lab) - before
    one, eight = costs.values()
    ratio = statistics.median(many.seconds / single.seconds for single, many in zip(one, eight, strict=True))
    show(f"{keys:,} keys of 1 user", median(one))
    show(f"the same keys of {len(USERS)} users", median(eight), f"{ratio:.2f} x (goal 1.5, within 300 MB)")
    print(f"  SSH connections of one listing: {connections} (goal 1)")


if __name__ == "__main__":
    if sys.argv[1:2] == ["list"]:
        list_keys(*map(int, sys.argv[2:]))
    elif sys.argv[1:] == ["warm"]:
        warm_up()
    else:
        main(*map(int, sys.argv[1:]))
