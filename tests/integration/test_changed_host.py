"""A change acts on the host as it is now, whatever happened since its plan or since an earlier attempt."""

from dataclasses import replace

import pytest
from support.changes import meanwhile

from hsmctl.base.errors import Conflict, DeviceError, Unreachable
from hsmctl.integration.rules.host import HostFile

APPLY = "integration apply web --server-name a.test --key tls --self-signed --product nginx"
JAVA = "--product java --user build --key tls --self-signed"
PIN = "/etc/hsmctl/integrations/web/pin"
SQLNET = "/u01/db/network/admin/sqlnet.ora"


def interrupt(world, line: str, connections: int = 2) -> str:
    """Lose the host before the writing (2) or the restart (4), and return the command that resumes."""
    world.host.connections = connections
    world.do(line, 3)
    world.host.connections = 100
    return f"operation resume {world.do('operation list -o name').out}"


def interrupt_rollback(world, line: str, failure: str) -> str:
    """Lose the host when the files have been restored, and return the command that resumes."""
    files = world.host.files
    restore = files.restore

    def restore_and_disconnect(paths, folder):
        files.restore = restore
        restore(paths, folder)
        raise Unreachable("no answer from app1")

    files.restore = restore_and_disconnect
    world.host.refuses = failure
    world.do(f"{line} --confirm p1-web", 3)
    world.host.refuses = ""
    return f"operation resume {world.do('operation list -o name').out} --confirm p1-web"


def stored_certificates(world) -> list[bytes]:
    objects = world.real["alpha"].objects
    return [objects.values(handle)["value"] for handle in objects.find({"class": 1, "label": b"tls"})]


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


@pytest.mark.parametrize("failure", ["handshake", "systemctl restart nginx"])
@pytest.mark.parametrize(("is_started", "verb"), [(True, "restart"), (False, "stop")])
def test_a_rollback_stops_only_a_server_that_the_change_has_started(world, failure, is_started, verb) -> None:
    running = world.host.state
    world.host.state = replace(running, processes=())
    resume = interrupt(world, APPLY)
    if is_started:
        world.host.state = running
    world.host.refuses = failure
    world.do(resume, 5)
    assert world.host.ran[-1] == f"systemctl {verb} nginx"


@pytest.mark.parametrize(
    ("line", "failure", "last_command"),
    [
        (f"integration apply app {JAVA}", "keytool -list", "keytool -list"),
        ("integration apply web --server-name b.test --self-signed", "nginx -t", "nginx -t"),
        ("integration apply web --listen 8443", "systemctl restart nginx", "systemctl restart nginx"),
        ("integration apply web --listen 8443", "handshake", "systemctl restart nginx"),
        ("integration remove web", "nginx -t", "nginx -t"),
        ("integration remove web", "systemctl restart nginx", "systemctl restart nginx"),
    ],
)
@pytest.mark.parametrize("has_markers", [True, False])
def test_a_resume_finishes_an_interrupted_rollback(world, line, failure, last_command, has_markers) -> None:
    world.do(APPLY)
    earlier_files = dict(world.host.files)
    resume = interrupt_rollback(world, line, failure)
    if not has_markers:
        world.host.files.discard([path for path in world.host.files if path.endswith(("/rollback", "/service"))], ())
    ran = world.do(resume, 5)
    assert "the previous files were restored" in ran.err
    assert world.host.files == earlier_files
    assert world.host.ran[-1] == last_command


def test_a_resumed_rollback_restarts_the_server_without_trying_the_earlier_pin(world) -> None:
    world.do(APPLY)
    world.host.files[PIN] = HostFile("the earlier PIN", 0o400)
    resume = interrupt_rollback(world, "integration apply web", "systemctl restart nginx")
    used_pins = []
    run = world.host.run

    def note_pin_and_run(command):
        used_pins.append(world.host.files[PIN].content)
        run(command)

    world.host.run = note_pin_and_run
    world.host.ran.clear()
    world.do(resume, 5)
    assert world.host.ran[-1] == "systemctl restart nginx"
    assert "the earlier PIN" not in used_pins


def test_a_resumed_rollback_does_not_restart_a_server_that_the_change_has_not_touched(world) -> None:
    world.do(APPLY)
    resume = interrupt(world, "integration apply web --listen 8443 --confirm p1-web", 4)
    resume = interrupt_rollback(world, resume, "nginx -t")
    world.host.ran.clear()
    world.do(resume, 5)
    assert world.host.ran == []


def test_an_interrupted_rollback_of_a_repair_keeps_the_new_pin(world) -> None:
    world.do(APPLY)
    new_pin = world.host.files[PIN]
    world.host.files[PIN] = HostFile("the earlier PIN", 0o400)
    world.do(interrupt_rollback(world, "integration apply web", "nginx -t"), 5)
    assert world.host.files[PIN] == new_pin


def test_a_resumed_rollback_does_not_start_a_server_whose_pin_is_now_refused(world) -> None:
    world.do(APPLY)
    resume = interrupt_rollback(world, "integration apply web --listen 8443", "handshake")
    world.host.refuses = "nginx -t"
    world.host.ran.clear()
    ran = world.do(resume, 5)
    assert "the service may be down: nginx -t failed" in ran.err
    assert "may still use the new settings" in ran.err
    assert world.host.ran == ["nginx -t"]


@pytest.mark.parametrize(("is_installed", "verb"), [(True, "stop"), (False, "restart")])
def test_a_resumed_rollback_tests_no_pin_that_the_server_will_not_use(world, is_installed, verb) -> None:
    if is_installed:
        world.do(APPLY)
        world.host.state = replace(world.host.state, processes=())
    resume = interrupt_rollback(world, f"{APPLY} --listen 8443", "handshake")
    world.host.refuses = "nginx -t"
    world.do(resume, 5)
    assert world.host.ran[-1] == f"systemctl {verb} nginx"


def test_a_rollback_of_the_writing_goes_on_although_the_record_is_back(world) -> None:
    resume = interrupt(world, APPLY)
    (backup,) = (path for path, file in world.host.files.items() if isinstance(file, dict))
    world.host.files[f"{backup}/rollback"] = HostFile()
    world.host.files[PIN] = HostFile("not yet deleted", 0o400)
    world.do(resume, 5)
    assert PIN not in world.host.files


def test_a_full_disk_does_not_prevent_a_rollback(world) -> None:
    def refuse(changes):
        raise Conflict("writing files failed", "No space left on device")

    resume = interrupt(world, APPLY, 3)
    world.host.files.write = refuse
    world.host.refuses = "nginx -t"
    world.do(resume, 5)
    assert PIN not in world.host.files


def test_the_interrupted_rollback_of_a_repair_is_finished_although_the_disk_was_full(world) -> None:
    write = world.host.files.write

    def write_only_empty_files(changes):
        if any(file.content for file in changes.values()):
            raise Conflict("writing files failed", "No space left on device")
        write(changes)

    world.do(APPLY)
    world.host.files[PIN] = HostFile("the earlier PIN", 0o400)
    resume = interrupt(world, "integration apply web", 3)
    world.host.files.write = write_only_empty_files
    resume = interrupt_rollback(world, resume, "nginx -t")
    world.host.files.write = write
    assert "the previous files were restored" in world.do(resume, 5).err


def test_a_server_that_ran_all_along_is_not_said_to_have_been_started(world) -> None:
    assert "since the plan" not in world.do(APPLY).out


def test_a_removal_stops_the_server_that_the_integration_started(world) -> None:
    world.host.state = replace(world.host.state, processes=())
    world.do(APPLY)
    world.do("integration remove web --confirm p1-web")
    assert world.host.ran[-1] == "systemctl stop nginx"


@pytest.mark.parametrize("resumed", [False, True])
@pytest.mark.parametrize(
    ("site", "verb"),
    [
        ("server { listen 80; server_name shop.test; }", "restart"),
        ("server {", "restart"),
        ("server { listen 80; server_name _; }", "stop"),
    ],
)
def test_a_removal_does_not_stop_a_server_that_has_gained_a_site(world, site, verb, resumed) -> None:
    world.host.state = replace(world.host.state, processes=())
    world.do(APPLY)
    line = "integration remove web --confirm p1-web"
    if resumed:
        line = interrupt(world, line) + " --confirm p1-web"
    world.host.files["/etc/nginx/conf.d/other.conf"] = HostFile(site)
    ran = world.do(line)
    assert world.host.ran[-1] == f"systemctl {verb} nginx"
    assert resumed or f"{verb} nginx" in ran.err


def test_a_removal_does_not_stop_a_proxy_with_another_frontend(world) -> None:
    world.host.state = replace(world.host.state, processes=())
    world.do(APPLY.replace("nginx", "haproxy"))
    world.host.files["/etc/haproxy/conf.d/other.cfg"] = HostFile("frontend other\n  bind :80\n")
    world.do("integration remove web --confirm p1-web")
    assert world.host.ran[-1] == "systemctl restart haproxy"


def test_a_planned_reload_becomes_a_restart_if_the_pin_has_changed(world) -> None:
    world.do(APPLY)
    resume = interrupt(world, "integration apply web --self-signed")
    world.host.files[PIN] = HostFile("the earlier PIN", 0o400)
    world.do(resume)
    assert world.host.ran[-1] == "systemctl restart nginx"


def test_a_resume_does_not_restart_a_server_that_would_no_longer_start(world) -> None:
    resume = interrupt(world, APPLY, connections=4)
    world.host.refuses = "nginx -t"
    world.do(resume, 5)
    assert "systemctl restart nginx" not in world.host.ran
    assert PIN not in world.host.files


@pytest.mark.parametrize("connections", [2, 4])
def test_a_resume_installs_no_expired_certificate(world, connections) -> None:
    resume = interrupt(world, f"{APPLY} --days 1", connections)
    world.clock.sleep(2 * 86_400)
    assert "no valid certificate" in world.do(resume, 5).err
    assert PIN not in world.host.files


def test_a_resume_checks_the_client_again(world) -> None:
    world.as_cloudhsm()
    resume = interrupt(world, f"{APPLY} --crypto-user ops_cu")
    world.clients.hosts["app1"] = ("127.16.7.10",)
    assert "client is not configured correctly" in world.do(resume, 5).err
    assert PIN not in world.host.files


@pytest.mark.parametrize(("name", "value"), [("refuses", "keytool -list"), ("closed", ("/lib/module.so",))])
def test_a_failed_setup_puts_back_the_certificate_on_the_token(world, name, value) -> None:
    world.do(f"integration apply first {JAVA}")
    certificates = stored_certificates(world)
    resume = interrupt(world, f"integration apply second {JAVA}")
    setattr(world.host, name, value)
    world.do(resume, 5)
    assert stored_certificates(world) == certificates


@pytest.mark.parametrize("crashes", [1, 2])
def test_a_certificate_that_an_interrupted_step_has_replaced_is_put_back(world, crashes) -> None:
    world.do(f"integration apply first {JAVA}")
    certificates = stored_certificates(world)
    line = f"integration apply second {JAVA}"
    for _ in range(crashes):
        line = meanwhile.interrupt(world, line, "step-done", 2)
    world.host.refuses = "keytool -list"
    world.do(line, 5)
    assert stored_certificates(world) == certificates


def test_a_certificate_that_a_failed_step_has_deleted_is_put_back(world) -> None:
    world.do(f"integration apply first {JAVA}")
    certificates = stored_certificates(world)
    world.do("key selfsign tls --subject CN=second --out second.pem")
    objects = world.real["alpha"].objects
    create = objects.create

    def fail_once(_):
        objects.create = create
        raise DeviceError("the token refused", ckr="CKR_FUNCTION_FAILED")

    objects.create = fail_once
    world.do(f"integration apply second {JAVA.replace('--self-signed', '--cert second.pem')}", 6)
    world.host.refuses = "keytool -list"
    world.do(f"operation resume {world.do('operation list -o name').out}", 5)
    assert stored_certificates(world) == certificates


@pytest.mark.parametrize(
    ("options", "warns"),
    [("--days 365", True), ("--subject CN=b", True), ("--days 365 --self-signed", False), ("", False)],
)
def test_options_for_a_new_certificate_are_not_ignored_silently(world, options, warns) -> None:
    world.do(APPLY)
    assert ("no certificate is issued" in world.do(f"integration plan web {options}").out) is warns


def test_a_server_name_with_a_final_dot_fits_the_certificate_issued_for_it(world) -> None:
    world.do(APPLY.replace("a.test", "a.test."))
    assert world.problems() == {}
