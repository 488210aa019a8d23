"""The verbs that work on one key, on a cluster with 10,000 keys against one with 20, through an ordinary context.

    scripts/bench one-key [FACTOR [CHAIN...]]    on `lab up --slow-factor FACTOR`, by default 1

The chains of verbs are pairs, secrets, changes, copy, halves and references; by default all.
Each verb runs on both labs at the same time, so that both have the same machine. With the factor 0 nothing waits, and
the ratios show the lab: after each change, SoftHSM reads the folder with all keys again.
Exit code 1 if a ratio is above the goal.
"""

import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

from measuring import HSMCTL, SEED_KEYS_FOR_10_000, ScratchLab, run, scratch_lab

from hsmctl.lab.hsm.softhsm import module_path

SEED_KEYS_FOR_20 = 14
GOAL = 1.2
CHAINS = {
    "pairs": {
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
    "secrets": {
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
    "changes": {
        "share": "share pin-block-004 --with other",
        "unshare": "unshare pin-block-004 --with other --confirm {word}",
        "disable": "disable pin-block-004 --confirm {word}",
        "enable": "enable pin-block-004",
        "set": "set pin-block-004 decrypt=false --confirm {word}",
        "copy, to the cluster": "copy visitor --from vault --to {cluster} --confirm {word}",
        "rotate --disable-old": "rotate visitor --label successor --disable-old --confirm {word}",
    },
    "copy": {
        "generate, to copy": "generate aes --label leaving --for data --extractable",
        "copy, from the cluster": "copy leaving --from {cluster} --to vault --confirm vault",
    },
    "halves": {
        "show, a pair without id": "show made-a",
        "csr, by the other half": "csr made-b --subject CN=bench --out {file}.other.csr",
        "sign": "sign made-a {message} --out {file}.sig",
        "verify": "verify made-a {message} --signature {file}.sig",
        "ssh-agent": "ssh-agent made-a -- true",
        "rename": "rename made-a renamed --confirm {word}",
        "delete --pair": "delete renamed --pair --now bench --confirm {word}",
    },
    "references": {
        "show, without label and id": "show {unnamed}",
        "sign, the same key": "sign {unnamed} {message} --out {file}.unnamed.sig",
        "disable, the same key": "disable {unnamed} --confirm {word}",
        "delete, the same key": "delete {unnamed} --now bench --confirm {word}",
    },
}
"""Lines that follow each other. The chains mostly wait, so on a slow lab they run side by side."""


def main() -> None:
    factor = sys.argv[1] if sys.argv[1:] else "1"
    chains = [CHAINS[name] for name in sys.argv[2:] or CHAINS]
    with ExitStack() as stack:
        labs = [prepared_lab(stack, keys, factor) for keys in (SEED_KEYS_FOR_20, SEED_KEYS_FOR_10_000)]
        pool = stack.enter_context(ThreadPoolExecutor(1 if factor == "0" else len(CHAINS)))
        print(f"  {'key':<28}{'20 keys':>9}{'10,000':>9}   ratio (goal {GOAL})")
        ratios = []
        for seconds_by_verb in pool.map(partial(run_chain, labs), chains):
            for verb, (small, large) in seconds_by_verb.items():
                ratios.append(large / small)
                print(f"  {verb:<28}{small:7.1f} s{large:7.1f} s   {ratios[-1]:.2f}")
    sys.exit(max(ratios) > GOAL)


def prepared_lab(stack: ExitStack, seed_keys: int, factor: str) -> ScratchLab:
    """A lab with a second crypto user, a token to copy to, and two pairs without an id: with two labels, and none."""
    lab = stack.enter_context(scratch_lab())
    lab.up(hsms=2, seed_keys=seed_keys)
    lab.use_ordinary_context()
    lab.run("config", "set", "passwords.other", f"file:{lab.folder}/other.password")
    lab.run("user", "create", "other", "--role", "crypto-user")
    cli = lab.data("lab", "status")["client_host"]["cli"]
    login = {"CLOUDHSM_ROLE": "crypto-user", "CLOUDHSM_PIN": f"ops_cu:{(lab.home / 'secrets' / 'ops_cu').read_text()}"}
    words = "key generate-asymmetric-pair ec --curve secp256r1 --private-label made-a --public-label made-b"
    run([cli, *words.split(), "--private-attributes", "sign=true", "--public-attributes", "verify=true"], login)
    words = "key generate-asymmetric-pair rsa --modulus-size-bits 2048 --public-exponent 65537"
    options = ["--private-label", "", "--public-label", "", "--private-attributes", "sign=true"]
    pair = json.loads(subprocess.check_output([cli, *words.split(), *options], env=os.environ | login))["data"]
    (lab.folder / "unnamed").write_text(pair["private_key"]["key-reference"])
    lab.run("key", "show", "made-a")  # the lab's HSMs build their index at the first search
    (lab.folder / "message").write_text("release")
    add_vault(lab)
    lab.slow_down(factor)
    return lab


def add_vault(lab: ScratchLab) -> None:
    """Add the SoftHSM token `vault`, with the key `visitor`, to the context."""
    (lab.folder / "vault").mkdir()
    configuration = lab.folder / "softhsm2.conf"
    configuration.write_text(f"directories.tokendir = {lab.folder}/vault\n")
    pin = lab.folder / "pin"
    pin.touch(0o600)
    pin.write_text("bench")
    env = os.environ | {"SOFTHSM2_CONF": str(configuration)}
    tool = "softhsm2-util"
    run([tool, "--init-token", "--free", "--label", "vault", "--so-pin", "bench", "--pin", "bench"], env)
    slots = subprocess.check_output([tool, "--show-slots"], env=env, text=True)
    serial = slots.partition("Serial number:")[2].split()[0]
    with (lab.folder / "config.toml").open("a") as file:
        file.write(
            f'\n[[context.prod.tokens]]\nname = "vault"\nmodule = "{module_path()}"\nlabel = "vault"\n'
            f'serial = "{serial}"\nenvironment = {{ SOFTHSM2_CONF = "{configuration}" }}\n'
            f'password = {{ file = "{pin}" }}\n'
        )
    lab.run("key", "generate", "aes", "--label", "visitor", "--for", "data", "--extractable", "--on", "vault")


def run_chain(labs: list[ScratchLab], chain: dict[str, str]) -> dict[str, list[float]]:
    """The seconds of each verb on each lab. A chain has a machine of its own, so that no other holds its lock."""
    runners = [lab.fresh_runner() for lab in labs]
    with ThreadPoolExecutor(len(labs)) as pool:
        return {verb: list(pool.map(partial(seconds_of, line), labs, runners)) for verb, line in chain.items()}


def seconds_of(line: str, lab: ScratchLab, runner: dict[str, str]) -> float:
    if not line.startswith("copy"):
        command, dashes, program = line.partition(" -- ")
        line = f"{command} --on {{cluster}}{dashes}{program}"
    words = line.format(
        file=lab.folder / "file",
        message=lab.folder / "message",
        cluster=lab.clusters[0],
        word=lab.clusters[0][-6:],
        unnamed=(lab.folder / "unnamed").read_text(),
    ).split()
    return run([HSMCTL, "key", *words], runner).seconds


if __name__ == "__main__":
    main()
