"""Short commands as whole processes, beside bare scripts that do the same."""

import statistics

from measuring import HSMCTL, IMPORT_CLICK, PYTHON, run, scratch_lab

BARE_BOTO3 = "import boto3; print(boto3.client('cloudhsmv2').describe_clusters()['Clusters'][0]['ClusterId'])"


def main() -> None:
    versus("--version", "python -c 'import click'", IMPORT_CLICK, 1.5, {})
    with scratch_lab() as lab:
        lab.up(hsms=1, seed_keys=0)
        versus("cluster list", "bare boto3", (PYTHON, "-c", BARE_BOTO3), 1.3, lab.env)


def versus(words: str, peer: str, command: tuple[str, ...], goal: float, env: dict[str, str]) -> None:
    """Print the median ratio of pairs taken in turn."""
    pairs = [(run([HSMCTL, *words.split()], env).seconds, run(command, env).seconds) for _ in range(16)][1:]
    ratio = statistics.median(our / their for our, their in pairs)
    our, their = (statistics.median(column) for column in zip(*pairs, strict=True))
    print(f"hsmctl {words}: {our * 1000:.0f} ms, {peer}: {their * 1000:.0f} ms, ratio {ratio:.2f} (goal {goal})")


if __name__ == "__main__":
    main()
