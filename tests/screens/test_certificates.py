"""The overview passes only the certificates that were read, and names one that expires."""

import pytest
from support.initialization import certificates
from support.screens.stage import NEVER, staged
from support.world import CLUSTER, HSMS, NOW, World

from hsmctl.cluster.certificate_notes import CertificateNotes
from hsmctl.host.rules.mtls import Anchor

pytestmark = pytest.mark.extended


def world_with_anchor(days):
    world = World()
    pem = certificates.root("clients", NOW, days=(-1, days)).pem
    world.consoles.cluster.anchors["0x01"] = (pem, set(HSMS))
    world.hsmctl().use(CertificateNotes).note_anchors(
        CLUSTER, [Anchor(reference="0x01", certificate=pem, coverage="full")]
    )
    return world


async def test_a_pass_is_limited_to_the_known_certificates():
    async with staged(world_with_anchor(900).hsmctl(), start_on="overview", every=NEVER) as stage:
        await stage.sees("✓ 1 certificate ")
        await stage.enter("certificates")
        await stage.sees("This lists only stored certificates. Overview also counts")


async def test_a_certificate_that_an_earlier_command_has_read_is_a_problem():
    async with staged(world_with_anchor(9).hsmctl(), start_on="overview", every=NEVER) as stage:
        await stage.sees("▲ Certificates", "The trust anchor 0x01 (CN=clients) expires on")
