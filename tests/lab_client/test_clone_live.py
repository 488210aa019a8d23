"""A program's copy of the keys has followed each change when the command ends."""

import json
import os
import subprocess
from pathlib import Path

import pytest
from support.forked_runs import hsmctl
from support.lab.rehearsal import rehearsal

pytestmark = pytest.mark.extended


def test_a_copy_follows_sharing_labels_attributes_and_deletions():
    with rehearsal("--hsms 2 --seed-keys 0"):
        hsmctl("user create billing --role crypto-user --sink file:billing.password --save")
        clone = json.loads(hsmctl("lab clone-for app --crypto-user billing -o json").out)["data"]
        assert clone["crypto_user"] == "billing"
        variables = os.environ | clone["env"] | {"PIN": Path(clone["env"]["PKCS11_PIN_FILE"]).read_text()}
        listing = ["pkcs11-tool", "--module", variables["PKCS11_MODULE"], "--login", "--pin", "env:PIN", "-O"]

        def objects_after(line):
            hsmctl(line)
            return subprocess.run(listing, env=variables, check=True, capture_output=True, text=True).stdout

        generate = "key generate AES --label orders --for data --if-missing"
        assert "orders" not in objects_after(generate)
        assert "not shared with billing" in hsmctl(f"{generate} --share-with billing", [5]).err
        assert "encrypt" in objects_after("key share orders --with billing")
        hsmctl(f"{generate} --share-with billing")
        assert "belongs to ops_cu" in hsmctl(f"{generate} --crypto-user billing", [5]).err
        assert "quorum is" in hsmctl(f"{generate} --share-with billing --use-quorum 2", [5]).err
        assert "invoices" in objects_after("key rename orders invoices")
        assert "encrypt" not in objects_after("key set invoices encrypt=false")
        assert "invoices" not in objects_after("key unshare invoices --with billing")
        assert "orders" in objects_after(f"{generate} --share-with billing")
        assert "orders" not in objects_after(f"key delete orders --now unused --confirm {clone['cluster_id'][-6:]}")
        assert "keys of billing" in hsmctl("lab clone-for app --crypto-user ops_cu", [5]).err
