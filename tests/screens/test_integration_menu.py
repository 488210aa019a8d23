"""The menu of the integration screen speaks of the selected row, and never of its fix."""

import pytest
from support.screens.stage import opened

from hsmctl.base.findings import Finding, FindingLevel
from hsmctl.integration.rules.finding import CheckedIntegration

pytestmark = pytest.mark.extended


def _unread(host):
    finding = Finding("host", FindingLevel.UNKNOWN, "it did not answer", f"Start sshd on {host}")
    return CheckedIntegration(host, None, (finding,))


async def _open_menu(stage):
    await stage.enter("integration")
    await stage.settle()
    stage.app.current_screen.integrations.show([_unread("web1")])
    await stage.press("full_stop")


async def test_the_menu_is_named_after_the_host():
    async with opened() as stage:
        await _open_menu(stage)
        await stage.sees("Actions · web1")


async def test_the_warning_about_a_changed_list_names_the_host():
    async with opened(size=(120, 40)) as stage:
        await _open_menu(stage)
        stage.app.current_screen.integrations.show([_unread("web2")])
        await stage.press("enter")
        await stage.until(lambda: "since the menu opened for web1;" in stage.messages, "the warning")
