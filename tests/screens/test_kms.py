"""The KMS screen shows why a key store failed, offers its repair, and says what it could not read."""

import pytest
from support.kms.kms_world import KmsWorld
from support.screens.stage import staged

pytestmark = pytest.mark.extended


@pytest.mark.usefixtures("form_commands")
async def test_a_failed_key_store_is_explained_and_its_repair_offered(tmp_path):
    world = KmsWorld(tmp_path).connected()
    world.run("kms key create --alias invoices")
    world.run("kms store disconnect --allow-outage test")
    world.change_user(failures=5)
    world.run("kms store connect --allow-failure test", 5)
    async with staged(world.hsmctl(), (120, 40)) as stage:
        await stage.press("M")
        await stage.sees("2 problems in 1 key store", "locked after wrong passwords", "alias/invoices")
        world.denied.add("ListKeys")
        await stage.press("r")
        await stage.sees("kms:ListKeys denied", "USER_LOCKED_OUT")
        stage.app.session.arming.arm()
        await stage.enter("repair_store")
        await stage.sees("kms store repair orders")


async def test_a_new_key_is_selected(tmp_path):
    async with staged(KmsWorld(tmp_path).connected().hsmctl(), (120, 40)) as stage:
        stage.app.session.arming.arm()
        await stage.press("M")
        await stage.sees("orders")
        await stage.enter("kms key create --alias invoices")
        await stage.sees("What happens")
        await stage.press("ctrl+j")
        await stage.until(lambda: stage.app.current_screen.table.current.key == "alias/invoices", "the new key")


async def test_f_opens_the_plan_that_connects_a_key_store(tmp_path):
    world = KmsWorld(tmp_path).connected()
    world.run("kms store disconnect --allow-outage test")
    async with staged(world.hsmctl()) as stage:
        stage.app.session.arming.arm()
        await stage.press("M")
        await stage.sees("f  Connect")
        await stage.pilot.press("f")
        await stage.sees("What happens", "Connect key store orders")


async def test_the_menu_calls_a_key_by_its_alias(tmp_path):
    world = KmsWorld(tmp_path).connected()
    world.run("kms key create --alias invoices")
    async with staged(world.hsmctl()) as stage:
        await stage.press("M")
        await stage.sees("alias/invoices")
        await stage.press("down", "full_stop")
        await stage.sees("Actions · alias/invoices")
