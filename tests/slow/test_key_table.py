"""Every verb and key type: done and checked with OpenSSL, or refused. Run with `-s` to see the tables.

`--token FILE` tries another token than SoftHSM. The file has the lines of its entry in a context, without `name` and
`password`, and the line `pin = "…"`. The token must be empty; the keys stay on it.
"""

import os
import sys
import tomllib
from fnmatch import fnmatchcase
from pathlib import Path

import pytest
from slow.key_table import certifies, generates_secret, key, rows, same, signs, table
from slow.scratch_host import on_scratch_host
from support.forked_runs import data, hsmctl, own_lab, require, shell
from support.lab.rehearsal import rehearsal
from support.token.other_tokens import TOKENS, Entry, entry_text, nss

from hsmctl.lab.hsm.softhsm import module_path

pytestmark = pytest.mark.slow
ALWAYS_REFUSED = {
    *("generate x25519", "import x25519", "import ed25519", "import rsa-1024", "derive hkdf"),
    *("generate, not sensitive", "generate, not private", "generate generic that encrypts"),
    *("encrypt aes-gcm, longer IV", "encrypt rsa-oaep, other mask"),
}
REFUSED = {
    "FIPS": {*ALWAYS_REFUSED, "generate ml-dsa", "generate ed25519", "encrypt rsa-pkcs"},
    "NON_FIPS": {*ALWAYS_REFUSED, "generate ml-dsa"},
}
_BY_EVERY_TOKEN = ("* x25519", "generate ml-dsa", "wrap, * with aes-gcm", "wrap, * with rsa-aes", "derive hkdf")
REFUSED_BY_TOKEN = {
    "softhsm": ("encrypt rsa-oaep, other mask",),
    "nss": ("* P-224", "* secp256k1", "* ed25519", "wrap, unwrap P-256 *"),
    "opencryptoki": (
        *("generate aes", "generate generic", "generate, not private", "* P-???", "* secp256k1", "* ed25519"),
        *("encrypt aes-ctr*", "encrypt aes-gcm*", "wrap, * with aes-*", "wrap, unwrap data *"),
    ),
    "tpm2-pkcs11": (
        *("generate aes*", "generate generic*", "* P-521", "* secp256k1", "* ed25519", "bench"),
        *("import aes*", "import generic", "import P-*", "import public key"),
        *("import rsa", "import rsa-1024", "import rsa that decrypts", "import rsa that unwraps"),
        *("sign rsa-pss", "mac *", "encrypt *", "wrap, *", "derive *", "csr, *", "list, *"),
    ),
    "p11-kit": (
        *("generate aes", "generate generic", "* ed25519", "*encrypt aes-*", "encrypt rsa-oaep, other mask"),
        *("wrap, * with aes-*", "wrap, unwrap data *", "derive *"),
    ),
}
"""Patterns of the further rows that Debian 12's versions refuse, also for want of a key from a refused row."""


def check_refused_rows(token: str, results: dict[str, str]) -> None:
    patterns = (*_BY_EVERY_TOKEN, *REFUSED_BY_TOKEN[token])
    expected = [name for name in results if any(fnmatchcase(name, pattern) for pattern in patterns)]
    refused = [name for name, result in results.items() if result != "done"]
    assert refused == expected, "\n".join(f"{name}: {results[name]}" for name in sorted({*refused} ^ {*expected}))


def changes(name: str, kind: str = "generic", on: str = "") -> None:
    for line in (
        f"generate {kind} --label old --for sign",
        "rename old renamed",
        "set renamed derive=true",
        "rotate renamed --label rotated --disable-old",
        "enable renamed",
        "sign renamed message --out out",
        f"delete renamed --now test --confirm {name}",
    ):
        key(f"{line} {on}")
    assert "renamed" not in key(f"list -o name {on}")


@pytest.mark.parametrize("mode", REFUSED)
def test_every_verb_and_key_type(mode):
    only_in_a_lab = [
        ("rename, set, rotate, disable, enable, delete", lambda: changes(data("cluster list", "[0].cluster_id")[-6:])),
        ("generate, wrap generic of 33 bytes", lambda: generates_secret("generic", 264)),
        ("bench", lambda: key("bench --seconds 50ms")),
        ("token doctor", lambda: hsmctl("token doctor")),
        ("sync check --deep", lambda: hsmctl("sync check --deep")),
        *(
            (
                f"kms key import {each}",
                lambda each=each: hsmctl(f"kms key import --from {each} --alias {each} --expires 30d"),
            )
            for each in ("data", "hmac", "rsa", "P-256")
        ),
    ]
    with own_lab(f"--hsms 2 --azs 2 --seed-keys 8 --mode {mode}"):
        results = table(f"lab, {mode}", [*rows(), *only_in_a_lab])
    assert {name for name, result in results.items() if result != "done"} == REFUSED[mode]
    assert all(results[name].startswith("refused beforehand") for name in REFUSED[mode])


def test_every_verb_and_key_type_through_a_client_host_of_the_cluster():
    more = [
        ("rename, set, rotate, disable, enable, delete", lambda: changes(confirmation)),
        ("bench", lambda: key(f"bench --seconds 50ms --confirm {confirmation}")),
        ("token doctor", lambda: hsmctl("token doctor")),
        ("kms key import", lambda: hsmctl("kms key import --from data --alias data --expires 30d")),
    ]
    with rehearsal("--hsms 2 --seed-keys 0 --delay 0 --mode FIPS") as lab:
        lab.add_settings("canary = true")
        confirmation = data("cluster list", "[0].cluster_id")[-6:]
        hsmctl("sync canary")
        results = table("the cluster's token on app1", [*rows(), *more])
    assert {name for name, result in results.items() if result != "done"} == REFUSED["FIPS"]


def new_softhsm() -> str:
    Path("tokens").mkdir()
    Path("softhsm.conf").write_text(f"directories.tokendir = {Path.cwd()}/tokens\n")
    shell("softhsm2-util --init-token --free --label table --pin 123456 --so-pin 654321", SOFTHSM2_CONF="softhsm.conf")
    environment = f'environment = {{ SOFTHSM2_CONF = "{Path.cwd()}/softhsm.conf" }}'
    return f'module = "{module_path()}"\nlabel = "table"\npin = "123456"\n{environment}\n'


def encrypts_with_new(kind: str, algorithm: str) -> None:
    """For tokens that neither import nor wrap keys, so that OpenSSL cannot have the key."""
    key(f"generate {kind} --label {kind}-inside --for data")
    key(f"encrypt {kind}-inside message --algorithm {algorithm} --out {kind}.inside")
    key(f"decrypt {kind}-inside {kind}.inside --algorithm {algorithm} --out out")
    same("out")


def table_of_token(title: str, entry: Entry, kind: str = "generic", hosts: str = "") -> dict[str, str]:
    """The table of this token, alone in a context; plans need an account, so they run in the current lab's."""
    Path("config.toml").write_text(hosts + entry_text("t", "tried", entry))
    with Path("lab/context.toml").open("a") as context:
        context.write(entry_text("lab", "tried", entry))
    os.environ["HSMCTL_CONTEXT"] = "t"

    def changes_in_the_lab() -> None:
        os.environ["HSMCTL_CONTEXT"] = "lab"
        changes("tried", kind, "--on tried")

    pss = "--algorithm rsa-pss", "-pkeyopt rsa_padding_mode:pss"
    more = [
        ("generate aes, encrypt aes-cbc", lambda: encrypts_with_new("aes", "aes-cbc")),
        ("generate rsa, encrypt rsa-oaep", lambda: encrypts_with_new("rsa", "rsa-oaep --hash sha1")),
        ("sign rsa-pss with a generated key", lambda: signs("new-rsa", "new-rsa.exported", *pss)),
        ("certificates with a generated key", lambda: certifies("new-rsa")),
        ("rename, set, rotate, disable, enable, delete", changes_in_the_lab),
        ("bench", lambda: key("bench --seconds 50ms --timeout 10m --on tried --confirm tried")),
        ("token doctor", lambda: hsmctl("token doctor --on tried", (0, 1, 5))),
    ]
    results = table(title, [*rows("sha1"), *more])
    assert not {name: result for name, result in results.items() if result.startswith("FAILED")}
    return results


def test_every_verb_and_key_type_on_a_token(pytestconfig):
    given = pytestconfig.getoption("token") and Path(pytestconfig.getoption("token")).read_text()
    with own_lab("--empty"):
        entry = tomllib.loads(given or new_softhsm())
        results = table_of_token(entry["module"], entry)
    assert "done" in results.values()
    if not given:
        check_refused_rows("softhsm", results)


def test_every_verb_and_key_type_on_a_token_over_ssh():
    """The real agent over the lab's sshd does all that it does on this machine."""
    require("sshd", "openssh-server")
    with own_lab("--empty"):
        local_results = table_of_token("SoftHSM", tomllib.loads(new_softhsm()))
    with own_lab("--empty"):
        client = f'host = "app1"\npython = "{sys.executable}"\n'
        lab_context = Path("lab/context.toml")
        lab_context.write_text(lab_context.read_text().replace('host = "app1"\n', client))
        hosts = f'[context.t]\nssh_config = "lab/client/ssh_config"\n[[context.t.clients]]\nname = "app1"\n{client}'
        results = table_of_token("SoftHSM over SSH", {**tomllib.loads(new_softhsm()), "host": "app1"}, hosts=hosts)
    check_refused_rows("softhsm", results)
    assert results == local_results


@pytest.mark.parametrize("vendor", TOKENS)
def test_every_verb_and_key_type_of_another_vendor(vendor):
    def run() -> None:
        with own_lab("--empty") as folder, TOKENS[vendor](folder / "token") as entry:
            results = table_of_token(vendor, entry, "ec" if vendor == "tpm2-pkcs11" else "generic")
        check_refused_rows(vendor, results)

    (on_scratch_host(run) if vendor == "opencryptoki" else run)()


def test_keys_are_copied_from_a_cluster_to_nss_and_back():
    with own_lab("--hsms 2 --azs 2 --seed-keys 0") as folder, nss(folder / "nss") as entry:
        with Path("lab/context.toml").open("a") as context:
            context.write(entry_text("lab", "nss", entry))
        hsm, cluster = data("hsm list", "[0].hsm_id"), data("cluster list", "[0].cluster_id")[-6:]
        for kind in ("aes", "generic", "rsa", "ec"):
            hsmctl(f"key generate {kind} --label moved-{kind} --for sign --extractable")
        hsmctl(f"key copy --filter moved- --from {hsm} --to nss --confirm nss")
        sys.stdout.write(hsmctl(f"sync diff {hsm} nss --deep").text)
        hsmctl(f"key delete --filter moved- --now test --confirm {cluster}")
        hsmctl(f"sync diff {hsm} nss --deep", (1,))
        hsmctl(f"key copy --filter moved- --from nss --to {hsm} --confirm {cluster}")
        sys.stdout.write(hsmctl(f"sync diff {hsm} nss --deep").text)
