"""Every verb and key type: done and checked with OpenSSL, or refused. Run with `-s` to see the tables.

`--token FILE` tries another token than SoftHSM. The file has the lines of its entry in a context, without `name` and
`password`, and the line `pin = "…"`. The token must be empty; the keys stay on it.
"""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest
from slow.key_table import generates_secret, key, rows, table
from support.forked_runs import data, hsmctl, own_lab, shell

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


def changes(name: str) -> None:
    key("generate generic --label old")
    key("rename old renamed")
    key("set renamed derive=true")
    key("rotate renamed --label rotated --disable-old")
    key("enable renamed")
    key("mac renamed message")
    key(f"delete renamed --now test --confirm {name}")
    assert "renamed" not in key("list -o name")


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


def new_softhsm() -> str:
    Path("tokens").mkdir()
    Path("softhsm.conf").write_text(f"directories.tokendir = {Path.cwd()}/tokens\n")
    shell("softhsm2-util --init-token --free --label table --pin 123456 --so-pin 654321", SOFTHSM2_CONF="softhsm.conf")
    environment = f'environment = {{ SOFTHSM2_CONF = "{Path.cwd()}/softhsm.conf" }}'
    return f'module = "{module_path()}"\nlabel = "table"\npin = "123456"\n{environment}\n'


def test_every_verb_and_key_type_on_a_token(pytestconfig):
    given = pytestconfig.getoption("token") and Path(pytestconfig.getoption("token")).read_text()
    more = [
        ("rename, set, rotate, disable, enable, delete", lambda: changes("tried")),
        ("bench", lambda: key("bench --seconds 50ms --on tried --confirm tried")),
        ("token doctor", lambda: hsmctl("token doctor --on tried")),
    ]
    with own_lab("--empty") as folder:
        entry = given or new_softhsm()
        Path("pin").touch(mode=0o600)
        Path("pin").write_text(tomllib.loads(entry)["pin"])
        lines = [
            Path("lab/context.toml").read_text(),
            "[[context.lab.tokens]]",
            'name = "tried"',
            f'password = {{ file = "{folder}/pin" }}',
        ]
        lines += [line for line in entry.splitlines() if line.partition("=")[0].strip() != "pin"]
        Path("lab/context.toml").write_text("\n".join(lines))
        results = table(tomllib.loads(entry)["module"], [*rows("sha1"), *more])
    assert not [name for name, result in results.items() if result.startswith("FAILED")]
