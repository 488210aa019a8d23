"""Work on one key lists no others."""

import pytest
from support.key.key_token import working_in

LINES = (
    "generate aes --label kek --for kek",
    "generate aes --label spare --for kek",
    "generate aes --label data --for data --extractable",
    "generate ec --label signer --for sign --extractable",
    "show signer",
    "show 'pkcs11:object=data?x-fingerprint={fingerprint}'",
    "export signer --out public.pem",
    "export signer --format jwk --out public.jwk",
    "import public.pem --label imported",
    "csr signer --subject CN=a --out request.pem",
    "selfsign signer --subject CN=a --out certificate.pem",
    "cert import certificate.pem --key signer",
    "cert export signer --out exported.pem",
    "sign signer public.pem --out signature",
    "verify signer public.pem --signature signature",
    "encrypt data public.pem --algorithm aes-cbc --out encrypted",
    "wrap data --by kek --out wrapped",
    "disable data --confirm alpha",
    "enable data",
    "set data decrypt=false --confirm alpha",
    "rename data renamed --confirm alpha",
    "rotate renamed --label next --disable-old --confirm alpha",
    "rotate signer --rename-old retired --confirm alpha",
    "delete kek --now test --confirm alpha",
    "delete retired --pair --now test --confirm alpha",
)


def test_no_verb_lists_the_token(tmp_path, monkeypatch):
    with working_in(tmp_path, ("alpha", "beta")) as world:
        for name in ("alpha", "beta"):
            monkeypatch.setattr(world.real[name], "inventory", pytest.fail)
        for line in LINES:
            if "{fingerprint}" in line:
                (key,) = world.real["alpha"].objects.find({"label": b"data"})
                line = line.format(fingerprint=key.material.digest.hex())
            world.key(f"{line} --on alpha")
        world.key("copy signer --from alpha --to beta --confirm beta")


def test_a_dry_run_does_not_use_a_key_to_compare_it_with_its_copy(tmp_path, monkeypatch):
    with working_in(tmp_path, ("alpha", "beta")) as world:
        world.key("generate ec --label signer --for sign --extractable --on alpha")
        copy = "copy signer --from alpha --to beta --confirm beta --if-missing"
        world.key(copy)
        monkeypatch.setattr(world.real["alpha"], "prove", pytest.fail)
        world.key(f"{copy} --dry-run", says="not compared")


def test_a_proof_reads_only_the_keys_that_it_is_about(tmp_path):
    with working_in(tmp_path) as world:
        world.key("generate aes --label wanted --for data")
        world.key("generate aes --label other --for data")
        token = world.real["alpha"]
        (key,) = token.objects.find({"label": b"wanted"})
        (proved,) = token.prove(bytes(32), {key.identity}, among={key.identity}).keys
        assert proved.proof.value
