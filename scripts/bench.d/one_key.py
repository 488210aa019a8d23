"""The verbs that work on one key, on a cluster with 10,000 keys against one with 20, through an ordinary context.

    scripts/bench one-key [FACTOR]    on `lab up --slow-factor FACTOR`, by default 1

Each verb runs on both labs at the same time, so that both have the same machine. With the factor 0 nothing waits, and
the ratios show the lab: after each change, SoftHSM reads the folder with all keys again.
Exit code 1 if a ratio is above the goal.
"""

import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

from measuring import HSMCTL, SEED_KEYS_FOR_10_000, ScratchLab, run, scratch_lab

SEED_KEYS_FOR_20 = 14
GOAL = 1.2
CHAINS = (
    {
        "generate ec": "generate ec --label signer --for sign",
        "show": "show signer",
        "export": "export signer --out {file}.pem",
        "import": "import {file}.pem --label imported",
        "generate, for ECDH": "generate ec --label agreeing --for agree",
        "derive": "derive agreeing --peer {file}.pem --out {file}.secret",
        "csr": "csr signer --subject CN=bench --out {file}.csr",
        "selfsign": "selfsign signer --subject CN=bench --ca --out {file}.crt",
        "cert import": "cert import {file}.crt --key signer",
        "cert export": "cert export signer --out {file}.exported.crt",
        "issue": "issue signer {file}.csr --for client --out {file}.issued.crt",
        "rotate --rename-old": "rotate signer --rename-old retired --confirm {word}",
    },
    {
        "generate aes": "generate aes --label data --for data --extractable",
        "encrypt": "encrypt data {message} --algorithm aes-gcm --out {file}.enc",
        "decrypt": "decrypt data {file}.enc --algorithm aes-gcm --out {file}.dec",
        "wrap": "wrap data --by db-kek-000 --out {file}.wrapped",
        "unwrap": "unwrap {file}.wrapped --by db-kek-000 --kind aes --label unwrapped --for sign",
        "mac": "mac unwrapped {message}",
        "data-key": "data-key generate data --out {file}.key --plaintext {file}.plain",
        "data-key decrypt": "data-key decrypt data {file}.key --plaintext {file}.again",
        "rotate": "rotate data --label next",
        "delete, a wrapping key": "delete db-kek-008 --now bench --confirm {word}",
    },
    {
        "share": "share pin-block-004 --with other",
        "unshare": "unshare pin-block-004 --with other --confirm {word}",
        "disable": "disable pin-block-004 --confirm {word}",
        "enable": "enable pin-block-004",
        "set": "set pin-block-004 decrypt=false --confirm {word}",
    },
    {
        "show, a pair without id": "show made-a",
        "csr, by the other half": "csr made-b --subject CN=bench --out {file}.other.csr",
        "sign": "sign made-a {message} --out {file}.sig",
        "verify": "verify made-a {message} --signature {file}.sig",
        "ssh-agent": "ssh-agent made-a -- true",
        "rename": "rename made-a renamed --confirm {word}",
        "delete --pair": "delete renamed --pair --now bench --confirm {word}",
    },
)
"""Lines that follow each other. The chains mostly wait, so on a slow lab they run side by side."""


def main() -> None:
    factor = sys.argv[1] if sys.argv[1:] else "1"
    with ExitStack() as stack:
        labs = [prepared_lab(stack, keys, factor) for keys in (SEED_KEYS_FOR_20, SEED_KEYS_FOR_10_000)]
        pool = stack.enter_context(ThreadPoolExecutor(1 if factor == "0" else len(CHAINS)))
        print(f"  {'key':<28}{'20 keys':>9}{'10,000':>9}   ratio (goal {GOAL})")
        ratios = []
        for seconds_by_verb in pool.map(partial(run_chain, labs), CHAINS):
            for verb, (small, large) in seconds_by_verb.items():
                ratios.append(large / small)
                print(f"  {verb:<28}{small:7.1f} s{large:7.1f} s   {ratios[-1]:.2f}")
    sys.exit(max(ratios) > GOAL)


def prepared_lab(stack: ExitStack, seed_keys: int, factor: str) -> ScratchLab:
    """A lab with a second crypto user, and a pair as cloudhsm-cli makes it: without an id, and with two labels."""
    lab = stack.enter_context(scratch_lab())
    lab.up(hsms=2, seed_keys=seed_keys)
    lab.use_ordinary_context()
    lab.run("config", "set", "passwords.other", f"file:{lab.folder}/other.password")
    lab.run("user", "create", "other", "--role", "crypto-user")
    cli = lab.data("lab", "status")["client_host"]["cli"]
    login = {"CLOUDHSM_ROLE": "crypto-user", "CLOUDHSM_PIN": f"ops_cu:{(lab.home / 'secrets' / 'ops_cu').read_text()}"}
    words = "key generate-asymmetric-pair ec --curve secp256r1 --private-label made-a --public-label made-b"
    run([cli, *words.split(), "--private-attributes", "sign=true", "--public-attributes", "verify=true"], login)
    lab.run("key", "show", "made-a")  # the lab's HSMs build their index at the first search
    (lab.folder / "message").write_text("release")
    lab.slow_down(factor)
    return lab


def run_chain(labs: list[ScratchLab], chain: dict[str, str]) -> dict[str, list[float]]:
    """The seconds of each verb on each lab. A chain has a machine of its own, so that no other holds its lock."""
    runners = [lab.fresh_runner() for lab in labs]
    with ThreadPoolExecutor(len(labs)) as pool:
        return {verb: list(pool.map(partial(seconds_of, line), labs, runners)) for verb, line in chain.items()}


def seconds_of(line: str, lab: ScratchLab, runner: dict[str, str]) -> float:
    words = line.format(file=lab.folder / "file", message=lab.folder / "message", word=lab.clusters[0][-6:]).split()
    return run([HSMCTL, "key", *words], runner).seconds


if __name__ == "__main__":
    main()
