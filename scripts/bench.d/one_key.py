"""The verbs that work on one key, on a cluster with 10,000 keys against one with 20, through an ordinary context.

    scripts/bench one-key [FACTOR]    with a factor, on `lab up --slow-factor FACTOR`

Each verb runs on both labs at the same time, so that both have the same machine. Ratios are medians of the rounds.
Exit code 1 if one is above the goal.
"""

import statistics
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from measuring import HSMCTL, SEED_KEYS_FOR_10_000, ScratchLab, run, scratch_lab

SEED_KEYS_FOR_20 = 14
GOAL = 1.2
ROUNDS = 3
VERBS = {
    "generate aes": "generate aes --label data{n} --for data --extractable",
    "generate ec": "generate ec --label signer{n} --for sign",
    "generate a wrapping key": "generate aes --label kek{n} --for kek",
    "show": "show signer{n}",
    "show, a pair of cloudhsm-cli": "show made{n}-a",
    "export": "export signer{n} --out {out}.pem",
    "csr": "csr signer{n} --subject CN=bench --out {out}.csr",
    "csr, by the other half": "csr made{n}-b --subject CN=bench --out {out}.other.csr",
    "selfsign": "selfsign signer{n} --subject CN=bench --out {out}.crt",
    "cert import": "cert import {out}.crt --key signer{n}",
    "cert export": "cert export signer{n} --out {out}.exported.crt",
    "import": "import {out}.pem --label imported{n}",
    "sign": "sign signer{n} {out}.pem --out {out}.sig",
    "verify": "verify signer{n} {out}.pem --signature {out}.sig",
    "encrypt": "encrypt data{n} {out}.pem --algorithm aes-gcm --out {out}.enc",
    "decrypt": "decrypt data{n} {out}.enc --algorithm aes-gcm --out {out}.dec",
    "wrap": "wrap data{n} --by kek{n} --out {out}.wrapped",
    "share": "share data{n} --with other",
    "unshare": "unshare data{n} --with other --confirm {word}",
    "disable": "disable data{n} --confirm {word}",
    "enable": "enable data{n}",
    "set": "set data{n} decrypt=false --confirm {word}",
    "rename": "rename data{n} renamed{n} --confirm {word}",
    "rotate": "rotate signer{n} --label next{n}",
    "delete": "delete kek{n} --now bench --confirm {word}",
    "delete --pair": "delete made{n}-a --pair --now bench --confirm {word}",
}


def main() -> None:
    factor = sys.argv[1] if sys.argv[1:] else "0"
    rounds = ROUNDS if factor == "0" else 1
    with ExitStack() as stack, ThreadPoolExecutor(2) as pool:
        labs = [prepared_lab(stack, keys, factor) for keys in (SEED_KEYS_FOR_20, SEED_KEYS_FOR_10_000)]
        print(f"  {'key':<32}{'20 keys':>9}{'10,000':>9}   ratio (goal {GOAL})")
        ratios = []
        for verb, line in VERBS.items():
            pairs = [list(pool.map(seconds_of, labs, [line] * 2, [number] * 2)) for number in range(rounds)]
            small, large = map(statistics.median, zip(*pairs, strict=True))
            ratios.append(statistics.median(on_large / on_small for on_small, on_large in pairs))
            print(f"  {verb:<32}{small:7.1f} s{large:7.1f} s   {ratios[-1]:.2f}")
    sys.exit(max(ratios) > GOAL)


def prepared_lab(stack: ExitStack, seed_keys: int, factor: str) -> ScratchLab:
    """A lab with a second crypto user, and pairs as cloudhsm-cli makes them: without an id, and with two labels."""
    lab = stack.enter_context(scratch_lab())
    lab.up(hsms=2, seed_keys=seed_keys)
    lab.use_ordinary_context()
    lab.output("config", "set", "passwords.other", f"file:{lab.folder}/other.password")
    lab.output("user", "create", "other", "--role", "crypto-user")
    cli = lab.data("lab", "status")["client_host"]["cli"]
    login = {"CLOUDHSM_ROLE": "crypto-user", "CLOUDHSM_PIN": f"ops_cu:{(lab.home / 'secrets' / 'ops_cu').read_text()}"}
    for number in range(ROUNDS):
        labels = f"--private-label made{number}-a --public-label made{number}-b"
        words = f"key generate-asymmetric-pair ec --curve secp256r1 {labels} --private-attributes sign=true"
        run([cli, *words.split()], login)
    lab.slow_down(factor)
    return lab


def seconds_of(lab: ScratchLab, line: str, number: int) -> float:
    words = line.format(n=number, out=lab.folder / f"file{number}", word=lab.clusters[0][-6:]).split()
    return run([HSMCTL, "key", *words], lab.env).seconds


if __name__ == "__main__":
    main()
