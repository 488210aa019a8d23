"""A name means one key: every verb that takes a key, on keys whose labels do not simply identify them."""

import secrets
from collections.abc import Mapping, Sequence
from pathlib import Path

from support.judges import verify_signature
from support.key.key_sites import ClusterSite, Site
from support.key.key_token import tool

from hsmctl.base.errors import ExitCode

OAEP = "--algorithm rsa-oaep --hash sha1"
LINES = {
    "show": "{rsa}",
    "export": "{rsa} --out {new}.pem",
    "sign": "{rsa} message --out {new}.sig",
    "verify": "{rsa} message --signature {old}.sig",
    "encrypt": f"{{rsa}} message {OAEP} --out {{new}}.enc",
    "decrypt": f"{{rsa}} {{old}}.enc {OAEP} --out {{new}}.dec",
    "csr": "{rsa} --subject CN=a.test --out {new}.csr",
    "selfsign": "{rsa} --subject CN=Root --ca --out {new}.crt",
    "issue": "{rsa} {old}.csr --ca-cert {old}.crt",
    "cert import": "{old}.crt --key {rsa} --label {new}-certificate",
    "cert export": "{rsa}",
    "ssh-agent": "{rsa} -- true",
    "derive": "{ec} --peer peer.pem --out {new}.secret",
    "mac": "{aes} message",
    "data-key generate": "{aes} --out {new}.key --plaintext {new}.plain",
    "data-key decrypt": "{aes} {old}.key --plaintext {new}.again",
    "wrap": "{ec} --by {aes} --out {new}.wrapped",
    "unwrap": "{old}.wrapped --by {aes} --kind ec --label {new}-unwrapped",
    "copy": "{aes}",
    "share": "{rsa} --with other",
    "unshare": "{rsa} --with other",
    "disable": "{rsa} --pair",
    "enable": "{rsa} --pair",
    "set": "{aes} wrap=false",
    "rotate": "{aes} --label {new}-next --disable-old",
    "rename": "{aes} {new}-renamed",
    "delete": "{rsa} --pair --now test",
}
"""The arguments of each verb, in an order that works. `old` names the files of earlier lines."""
EVERY_VERB = tuple(LINES)
MAIN_VERBS = ("export", "sign", "encrypt", "decrypt", "rename", "delete")
LABELLING_LINES = {
    "generate": "aes --label {label}",
    "import": "peer.pem --label {label}",
    "unwrap": "{source}.wrapped --by {source} --kind ec --label {label}",
    "rotate": "{source} --label {label}",
    "rename": "{source} {label}",
    "derive": "{source} --hkdf sha256 --label {label}",
    "copy": "{label}",
}
SHAPES = ("no label", "doubled, with quotes", "halves with two labels", "unrelated halves")


def check_shape(site: Site, shape: str, verbs: Sequence[str] = EVERY_VERB) -> None:
    """Plant keys of this shape beside others with the same labels, and run the verbs on them."""
    labels = {kind: f"{kind}-{secrets.token_hex(3)}" for kind in ("aes", "rsa", "ec")}
    if shape == "halves with two labels":
        bystanders = site.rows()
        for kind, label in labels.items():
            site.plant(kind, label if kind == "aes" else f"{label}-signer", label)
        run_verbs(site, verbs, labels, bystanders)
        return
    if shape == "no label":
        labels = dict.fromkeys(labels, "")
    elif shape == "doubled, with quotes":
        labels = {kind: f'the "{label}"' for kind, label in labels.items()}
    for kind, label in labels.items():
        if shape == "unrelated halves":
            site.plant("rsa" if kind == "rsa" else "ec", f"stranger-{label}", label)
        else:
            site.plant(kind, label)
    bystanders = site.rows()
    names = {}
    for kind, label in labels.items():
        names[kind] = site.plant(
            kind, label, f"own-{label}" if (shape, kind) == ("unrelated halves", "rsa") else label
        )[0]
    run_verbs(site, verbs, names, bystanders, {kind: f"'{label}'" for kind, label in labels.items() if label})


def check_tool(site: Site, maker: str, verbs: Sequence[str] = EVERY_VERB, *, certified: bool) -> None:
    """Run the verbs on keys as another tool leaves them. The name that signs must also be the one that is disabled."""
    bystanders = site.rows()
    names = {
        kind: site.plant_as(maker, kind, f"{kind}-{secrets.token_hex(3)}", certified=certified)
        for kind in ("rsa", "ec")
    }
    (names["aes"],) = site.plant("aes", f"aes-{secrets.token_hex(3)}")
    run_verbs(site, verbs, names, bystanders)
    assert "BEGIN PUBLIC KEY" in site.key(f"export {names['ec']}").out
    site.key(f"sign {names['ec']} message")
    site.key(f"disable {names['ec']} --pair")
    site.key(f"sign {names['ec']} message", (ExitCode.CONFLICT, ExitCode.DEVICE))


def run_verbs(
    site: Site,
    verbs: Sequence[str],
    names: Mapping[str, str],
    bystanders: list[dict],
    ambiguous: Mapping[str, str] | None = None,
) -> None:
    """Each verb refuses the `ambiguous` names, works with `names`, and changes none of the `bystanders`."""
    _write_inputs()
    stem = f"file-{secrets.token_hex(3)}"
    for verb in verbs:
        line = LINES[verb]
        if "share" in verb and not isinstance(site, ClusterSite):
            continue
        if ambiguous:
            refused = site.key(f"{verb} {line.format(**ambiguous, old=stem, new='never')}", (ExitCode.CONFLICT,))
            assert "objects match" in refused.err, verb
            assert any(name.strip("'") in refused.err for name in names.values()), refused.err
        site.key(f"{verb} {line.format(**names, old=stem, new=stem)}")
    assert Path(f"{stem}.dec").read_bytes() == Path("message").read_bytes()
    verify_signature("message", f"{stem}.sig", f"{stem}.pem")
    remaining = [{**row, "uri": ""} for row in site.rows()]
    assert [row for row in bystanders if {**row, "uri": ""} not in remaining] == []


def check_labelling(site: Site, verb: str, holder: str) -> None:
    """A verb refuses a label that a `secret`, `private` or `public` key has, except with --allow-duplicate."""
    _write_inputs()
    label, source, spare = (f"key-{secrets.token_hex(3)}" for _ in range(3))
    site.plant(*{"secret": ("aes", label), "private": ("ec", label, spare), "public": ("ec", spare, label)}[holder])
    site.plant("aes", source)
    on = "beta" if verb == "copy" else ""
    if verb == "copy":
        site.key(f"generate aes --label {label} --extractable", on=on)
    if verb == "unwrap":
        site.key(f"wrap {site.plant('ec', f'{source}-ec')[0]} --by {source} --out {source}.wrapped")
    line = f"{verb} {LABELLING_LINES[verb].format(label=label, source=source)}"
    assert "already in use" in site.key(line, (ExitCode.CONFLICT,), on).err
    assert [row["label"] for row in site.rows()].count(label) == 1
    site.key(f"{line} --allow-duplicate", (ExitCode.DEVICE,) if verb == "derive" else (0,), on)  # SoftHSM has no HKDF


def _write_inputs() -> None:
    Path("message").write_text("release")
    private = tool(Path.cwd(), "openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256")
    Path("peer.pem").write_bytes(tool(Path.cwd(), "openssl", "pkey", "-pubout", stdin=private))
