"""The form of a new cluster shows each subnet's range, and takes one subnet in each AZ of one VPC."""

from dataclasses import replace

import pytest
from support.initialization.empty_region import CONTEXT, EmptyRegion
from support.screens.stage import staged
from textual.events import Paste

from hsmctl.cluster.io.subnets import _parse_subnet

pytestmark = pytest.mark.extended

PLACES = (("a", "1"), ("a", "1"), ("b", "1"), ("c", "1"), ("b", "2"))
IDS = [f"subnet-0123456789abcdef{number}" for number in range(len(PLACES))]
SUBNETS = [
    _parse_subnet(
        {
            "SubnetId": IDS[number],
            "VpcId": f"vpc-0123456789abcdef{vpc}",
            "AvailabilityZone": f"ap-southeast-2{zone}",
            "CidrBlock": f"172.131.{100 + number}.128/25",
            "Tags": [{"Key": "Name", "Value": f"payments-production-private-{zone}"}],
        }
    )
    for number, (zone, vpc) in enumerate(PLACES)
]


@pytest.mark.parametrize("size", [(80, 24), (120, 40)])
async def test_only_subnets_that_fit_together_are_offered_and_taken(size, tmp_path):
    region = EmptyRegion(tmp_path)
    region.grounds.subnets = lambda _: SUBNETS
    async with staged(region.hsmctl(context=replace(CONTEXT, subnets={}), folder=tmp_path), size) as stage:
        stage.app.session.arming.arm()
        await stage.press("I")
        await stage.pilot.press("ctrl+j")
        await stage.sees("Subnets")
        picker = stage.app.screen.controls["subnets"]
        picker.focus()
        await stage.sees_line(IDS[0], "2a 172.131.100.128/25")
        await stage.pilot.press("enter")
        await stage.sees_line(IDS[2], "2b 172.131.102.128/25")
        assert [pick.value for pick in picker.matches] == IDS[2:4]
        stage.app.post_message(Paste(f"{IDS[1]} "))
        await stage.pilot.press("tab")
        await stage.sees("× Use one subnet in each AZ")
