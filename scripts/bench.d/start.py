"""Short commands as whole processes, beside bare scripts that do the same."""

import statistics

from measuring import HSMCTL, IMPORT_CLICK, PYTHON, median, run, scratch_lab

BARE_BOTO3 = "import boto3; print(boto3.client('cloudhsmv2').describe_clusters()['Clusters'][0]['ClusterId'])"


def main() -> None:
    versus("--version", "python -c 'import click'", IMPORT_CLICK, 1.5, {})
    with scratch_lab() as lab:
        lab.up(hsms=1, seed_keys=0)
        versus("cluster list", "bare boto3", (PYTHON, "-c", BARE_BOTO3), 1.3, lab.env)


def versus(words: str, peer: str, command: tuple[str, ...], goal: float, env: dict[str, str]) -> None:
    """Print the median ratio of pairs taken in turn."""
    pairs = [(run([HSMCTL, *words.split()], env), run(command, env)) for _ in range(16)][1:]
    ratio = statistics.median(our.seconds / their.seconds for our, their in pairs)
    cpu_ratio = statistics.median(our.cpu / their.cpu for our, their in pairs)
    our, their = (median(costs).seconds for costs in zip(*pairs, strict=True))
    times = f"hsmctl {words}: {our * 1000:.0f} ms, {peer}: {their * 1000:.0f} ms"
    print(f"{times}, ratio {ratio:.2f} (goal {goal}), of CPU time {cpu_ratio:.2f}")


if __name__ == "__main__":
    main()
