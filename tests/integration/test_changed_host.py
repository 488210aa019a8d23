"""A change acts on the host as it is now, whatever happened since its plan or since an earlier attempt."""

from __future__ import annotations

from dataclasses import replace

from hsmctl.integration.rules.host import HostFile

APPLY = "integration apply web --server-name a.test --key tls --self-signed --product nginx"
PIN = "/etc/hsmctl/integrations/web/pin"
SQLNET = "/u01/db/network/admin/sqlnet.ora"


def interrupt(world, line: str) -> str:
    """Lose the connection before any file is written, and return the command that resumes."""
    world.host.connections = 2
    world.do(line, 3)
    world.host.connections = 100
    return f"operation resume {world.do('operation list -o name').out}"


def write_pin_without_restart(world) -> None:
    world.do(APPLY)
    world.host.files[PIN] = HostFile("the earlier PIN", 0o400)
    world.host.refuses = "nginx -t"
    world.do("integration apply web", 5)


def test_a_server_with_an_earlier_pin_is_restarted_and_not_reloaded(world) -> None:
    write_pin_without_restart(world)
    world.do("integration apply web")
    assert world.host.ran[-1] == "systemctl restart nginx"
    assert world.problems() == {}


def test_a_check_names_a_server_with_an_earlier_pin(world) -> None:
    write_pin_without_restart(world)
    assert "needs a restart" in world.problems()["service"]


def test_a_resume_gives_no_service_a_second_integration(world) -> None:
    resume = interrupt(world, APPLY)
    world.do(f"{APPLY.replace('web', 'shop')} --listen 8443")
    assert "already has the integration shop" in world.do(resume, 5).err
    assert PIN not in world.host.files


def test_a_resume_does_not_override_a_new_key_store_of_oracle(world) -> None:
    resume = interrupt(world, "integration apply tde --product oracle")
    wallet = HostFile("ENCRYPTION_WALLET_LOCATION = (SOURCE = (METHOD = FILE))\n")
    world.host.files[SQLNET] = wallet
    assert "another key store" in world.do(resume, 5).err
    assert world.host.files[SQLNET] == wallet


def interrupt_removal_from_stopped_server(world) -> str:
    world.do(APPLY)
    world.host.state = replace(world.host.state, processes=())
    return interrupt(world, "integration remove web --confirm p1-web") + " --confirm p1-web"


def test_a_removal_leaves_a_stopped_server_stopped(world) -> None:
    world.do(interrupt_removal_from_stopped_server(world))
    assert world.host.ran[-1] == "systemctl stop nginx"


def test_a_removal_does_not_stop_a_server_that_was_started_since_the_plan(world) -> None:
    running = world.host.state
    resume = interrupt_removal_from_stopped_server(world)
    world.host.state = running
    world.do(resume)
    assert world.host.ran[-1] == "systemctl restart nginx"


def test_a_removal_stops_the_server_that_the_integration_started(world) -> None:
    world.host.state = replace(world.host.state, processes=())
    world.do(APPLY)
    world.do("integration remove web --confirm p1-web")
    assert world.host.ran[-1] == "systemctl stop nginx"
