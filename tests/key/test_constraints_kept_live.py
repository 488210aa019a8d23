"""A key's templates pass through CloudHSM's library: into a cluster, through a rotation, and out again."""

import struct

import pytest
from support.key.key_sites import cluster_site
from support.key.key_token import HeldTokens

from hsmctl.token.rules.key import KeyKind, KeySpec
from hsmctl.token.rules.key_purpose import Purpose, attributes_for

pytestmark = pytest.mark.extended

SENSITIVE_AES = (struct.pack("LLL", 0x100, 8, 0x1F) + struct.pack("LL?", 0x103, 1, True)).hex()
TEMPLATES = {"wrap_template": SENSITIVE_AES, "unwrap_template": SENSITIVE_AES}
KEK = KeySpec(
    kind=KeyKind.AES,
    size="256",
    label=b"kek",
    key_id=b"kek",
    extractable=True,
    attributes=attributes_for(KeyKind.AES, Purpose.KEK),
    constraints={"secret": TEMPLATES},
)


def test_a_key_that_a_cluster_has_rotated_keeps_its_templates():
    with cluster_site() as site:
        tokens = HeldTokens(site.folder, ("beta",), fresh=False)
        with tokens.stack:
            tokens["beta"].generate(KEK)
        site.key("copy kek", on="beta")
        site.key("rotate kek --label next")
        site.key("copy next")
        tokens = HeldTokens(site.folder, ("beta",), fresh=False)
        with tokens.stack:
            objects = tokens["beta"].objects
            assert [objects.constraints(key) for key in objects.find({"label": b"next"})] == [TEMPLATES]
