"""`net probe` shows the result for each client and HSM beside the static verdict, and claims no more than it tested."""

import threading
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from support.command_run import Ran, hsmctl
from support.host.sshd import make_key, prepared, public, running
from support.lab.hsm_port import certified, listening, new_address, tls
from support.net.connectivity import Document, scenario, snapshot_file
from support.net.net_cli import net, world_of, written
from support.net.network_world import SnapshotNetwork
from support.schema_check import validate
from support.world import ACCOUNT, World

from hsmctl.base.bytestream import ByteStream
from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import Conflict, Denied, ExitCode, HsmctlError, Unreachable
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.host.client_host import ClientHost, CommandResult
from hsmctl.host.rules.probe import LOCAL, ProbeAnswer, ProbeMethod, ProbeResult, ProbeTarget

APP1 = ClientEntry(name="app1", host="app1", source="eni-c")
APP2 = ClientEntry(name="app2", host="app2")
WATCHED = ClientEntry(name="batch", source="10.9.0.0/24")


class FakeHost:
    """ports.ClientHost with a name."""

    round_trip = 0.0

    def __init__(self, name: str) -> None:
        self.name = name

    def run(self, command: Sequence[str], stdin: bytes, deadline: float) -> CommandResult:
        raise NotImplementedError

    def open_stream(self, address: str, port: int, deadline: float) -> ByteStream:
        raise NotImplementedError

    def close(self) -> None:
        pass


class FakeHosts:
    """ports.ClientHosts and ports.Prober with a given answer per HSM, and hosts that cannot be reached."""

    def __init__(self) -> None:
        self.errors: dict[str, HsmctlError] = {}
        self.answers: dict[str, ProbeAnswer] = {}
        self.asked: list[tuple[str, str, int]] = []
        self._lock = threading.Lock()

    def connect(self, name: str, deadline: float, *, extendable: bool) -> ClientHost:
        assert extendable, "a longer ConnectTimeout is not honored"
        if name in self.errors:
            raise self.errors[name]
        return FakeHost(name)

    def probe(self, host: ClientHost, target: ProbeTarget, deadline: float) -> ProbeResult:
        with self._lock:
            self.asked.append((host.name, target.address, target.port))
        answer = self.answers.get(target.hsm_id, ProbeAnswer.OPEN_TLS_SERVER)
        opens = (0.001, 0.002, 0.003) if answer.is_open else ()
        return ProbeResult(target=target, answer=answer, opens=opens, handshake=0.004, fingerprint="ab" * 32)

    def probe_by_command(
        self, host: ClientHost, targets: Sequence[ProbeTarget], deadline: float
    ) -> tuple[ProbeResult, ...]:
        return tuple(
            ProbeResult(target=target, answer=ProbeAnswer.OPEN, method=ProbeMethod.COMMAND) for target in targets
        )


def prepared_world(name: str = "transit-zone") -> tuple[World, FakeHosts]:
    document = scenario(name)
    for hsm in (document["hsm"], *document["hsms"]):
        del hsm["EniIpV6"]
    world, hosts = world_of(document), FakeHosts()
    world.prober = hosts
    world.clock = SystemClock()  # type: ignore[assignment]
    return world, hosts


def rows(world: World, folder: Path, *arguments: str, clients: tuple[ClientEntry, ...] = (APP1,)) -> Any:
    ran = net(world, folder, "probe", *arguments, "-o", "json", clients=clients)
    validate(ran.document, "net.probe@1")
    assert ran.document["data"]["exit"] == ran.code
    return ran.document


def verdicts(document: Any) -> list[tuple[str, str, str]]:
    return [(row["hsm"], row["verdict"], row["agreement"]) for row in document["data"]["pairs"]]


def test_a_probe_that_agrees_with_the_static_verdict_is_reachable(tmp_path: Path) -> None:
    world, _ = prepared_world("transit")
    document = rows(world, tmp_path)
    assert document["data"]["exit"] == ExitCode.OK
    assert document["data"]["says"] == "3 of 3 paths reachable, as the configuration predicts"
    row = document["data"]["pairs"][0]
    assert (row["client"], row["answer"], row["p50"], row["p95"]) == ("app1", "open_tls_server", 0.002, 0.003)


@pytest.mark.parametrize(("arguments", "is_named"), [((), True), (("--client", "app1"), False)])
def test_a_test_of_all_clients_names_those_without_a_login(tmp_path: Path, arguments, is_named) -> None:
    world, _ = prepared_world("transit")
    ran = net(world, tmp_path, "probe", *arguments, clients=(APP1, WATCHED))
    assert ran.code == ExitCode.OK
    assert ("did not test batch" in ran.err) is is_named


def test_a_client_without_a_login_is_not_called_unknown(tmp_path: Path) -> None:
    world, _ = prepared_world("transit")
    ran = net(world, tmp_path, "probe", "--client", "batch", clients=(APP1, WATCHED))
    assert "cannot test from batch: hsmctl has no login there" in ran.err


@pytest.mark.parametrize("words", [(), ("--client", LOCAL), ("--client", LOCAL, "--local")])
def test_the_client_local_is_probed_once_and_compared_with_its_source(tmp_path: Path, words) -> None:
    world, _ = prepared_world("transit")
    document = rows(world, tmp_path, *words, clients=(ClientEntry(name=LOCAL, source="eni-c"),))
    assert document["data"]["says"] == "3 of 3 paths reachable, as the configuration predicts"


def test_local_is_probed_beside_the_other_hosts(tmp_path: Path) -> None:
    world, hosts = prepared_world("transit")
    net(world, tmp_path, "probe", clients=(APP1, ClientEntry(name=LOCAL)))
    assert {name for name, _, _ in hosts.asked} == {LOCAL, "app1"}


def test_the_hint_for_an_unregistered_local_sets_no_host(tmp_path: Path) -> None:
    world, _ = prepared_world("transit")
    assert "clients.local.source" in net(world, tmp_path, "probe", "--client", LOCAL, clients=(APP1,)).err


def test_static_verdict_and_probe_are_compared_and_contradictions_marked(tmp_path: Path) -> None:
    world, hosts = prepared_world("transit-zone")
    hosts.answers = {"hsm-1": ProbeAnswer.TIMED_OUT}
    document = rows(world, tmp_path)
    assert verdicts(document) == [
        ("hsm-1", "blocked", "contradicts"),
        ("hsm-2", "reachable", "agrees"),
        ("hsm-3", "unknown", "contradicts"),
    ]
    assert "TGW_AZ_NOT_ATTACHED" in document["data"]["pairs"][2]["codes"]
    table = net(world, tmp_path, "probe", clients=(APP1,))
    assert table.code == ExitCode.NO
    assert "×  app1    hsm-1  2223  timed out" in table.out
    assert "?  app1    hsm-3  2223  open, TLS server  2.0 ms  3.0 ms  blocked ▲" in table.out
    assert "▲ Unexpected: app1 to hsm-3 tcp/2223: connected. The configuration predicts" in table.out
    assert "hsmctl net collect --out FILE (TGW_AZ_NOT_ATTACHED)" in " ".join(table.out.split())
    monitored = net(world, tmp_path, "probe", "-o", "nagios", clients=(APP1,)).out
    assert "app1 to hsm-3 tcp/2223 open, TLS server TGW_AZ_NOT_ATTACHED" in monitored


@pytest.mark.parametrize("answer", [ProbeAnswer.OPEN_NO_TLS, ProbeAnswer.OPEN_TLS_TIMED_OUT, ProbeAnswer.REFUSED])
def test_a_predicted_block_is_called_predicted_however_the_connection_fails(tmp_path: Path, answer) -> None:
    world, hosts = prepared_world("transit-zone")
    hosts.answers = {"hsm-3": answer}
    data = rows(world, tmp_path)["data"]
    assert data["says"] == "1 of 3 paths blocked, 2 reachable, as the configuration predicts"
    assert "The configuration predicts a timeout" in data["pairs"][2]["says"]


def test_a_refusal_on_an_open_path_is_not_called_predicted(tmp_path: Path) -> None:
    world, hosts = prepared_world("transit")
    hosts.answers = {"hsm-3": ProbeAnswer.REFUSED}
    assert rows(world, tmp_path)["data"]["says"].endswith("; 1 result not predicted by the configuration")


def test_results_equal_for_several_ports_are_printed_once(tmp_path: Path) -> None:
    world, hosts = prepared_world("transit")
    hosts.answers = {"hsm-1": ProbeAnswer.REFUSED}
    told = net(world, tmp_path, "probe", "--port", "2223-2225", clients=(APP1,)).out
    spare = [line for line in told.splitlines() if line.startswith("app1 to hsm-1 tcp/2224-2225: ")]
    assert len(spare) == 1
    assert told.count("Client SDK 5 needs only port 2223") == 1


def test_a_changed_host_key_is_denied_with_a_hint(tmp_path: Path) -> None:
    world, hosts = prepared_world("transit")
    hosts.errors = {"app1": Denied("app1 shows another host key", "SHA256:new", "ssh-keygen -R app1")}
    ran = net(world, tmp_path, "probe", clients=(APP1,))
    assert ran.code == ExitCode.DENIED
    assert "? app1 shows another host key: SHA256:new\n  ssh-keygen -R app1\n" in ran.out
    monitored = net(world, tmp_path, "probe", "-o", "nagios", clients=(APP1,))
    assert monitored.code == 3
    assert monitored.out.count("app1 shows another host key: SHA256:new") == 1
    assert net(world, tmp_path, "probe", "-o", "nagios", clients=(APP1,)).code == 3


def test_an_unreachable_client_is_unknown_and_hides_no_other(tmp_path: Path) -> None:
    world, hosts = prepared_world("transit")
    hosts.errors = {"app1": Unreachable("app1", "no answer")}
    document = rows(world, tmp_path, clients=(APP1, APP2))
    assert document["data"]["exit"] == ExitCode.UNKNOWN
    assert [row["verdict"] for row in document["data"]["pairs"]] == ["unknown"] * 3 + ["reachable"] * 3
    hosts.answers = {"hsm-2": ProbeAnswer.REFUSED}
    assert rows(world, tmp_path, clients=(APP1, APP2))["data"]["exit"] == ExitCode.NO


def test_a_probe_without_a_result_does_not_confirm_the_static_verdict(tmp_path: Path) -> None:
    world, hosts = prepared_world("transit")
    hosts.answers = dict.fromkeys(("hsm-1", "hsm-2", "hsm-3"), ProbeAnswer.PROHIBITED)
    assert rows(world, tmp_path, "--method", "channel")["data"]["exit"] == ExitCode.UNKNOWN


def test_without_static_analysis_the_probe_decides_and_a_warning_says_why(tmp_path: Path) -> None:
    world, _ = prepared_world("transit")
    document = rows(world, tmp_path, clients=(APP2,))
    assert {agreement for _, _, agreement in verdicts(document)} == {"probe_decides"}

    class Broken(SnapshotNetwork):
        def read(self, query: object) -> Any:
            raise Conflict("ec2", "it is on fire")

    world.network = Broken(scenario("transit")["snapshot"])
    document = rows(world, tmp_path)
    assert document["data"]["exit"] == ExitCode.OK
    assert {row["static"] for row in document["data"]["pairs"]} <= {None, "unknown"}


def test_options_choose_the_client_hosts(tmp_path: Path) -> None:
    world, hosts = prepared_world("transit")
    both = (APP1, APP2)
    for words, names in (
        ((), {"app1", "app2"}),
        (("--client", "app2"), {"app2"}),
        (("--local",), {LOCAL}),
        (("--local", "--client", "app1"), {LOCAL, "app1"}),
    ):
        hosts.asked.clear()
        net(world, tmp_path, "probe", *words, clients=both)
        assert {name for name, _, _ in hosts.asked} == names
    assert net(world, tmp_path, "probe", "--client", "nobody", clients=both).code == ExitCode.CONFLICT
    assert net(world, tmp_path, "probe").code == ExitCode.CONFLICT


def test_only_hsm_ports_are_probed(tmp_path: Path) -> None:
    world, hosts = prepared_world("transit")
    assert net(world, tmp_path, "probe", "--port", "22", clients=(APP1,)).code == ExitCode.USAGE
    assert hosts.asked == []
    net(world, tmp_path, "probe", "--port", "2223-2225", clients=(APP1,))
    assert {(address, port) for _, address, port in hosts.asked} == {
        (f"10.0.{number}.10", port) for number in (1, 2, 3) for port in (2223, 2224, 2225)
    }


def test_a_shell_on_the_host_can_probe(tmp_path: Path) -> None:
    world, _ = prepared_world("transit")
    document = rows(world, tmp_path, "--method", "command")
    assert {row["method"] for row in document["data"]["pairs"]} == {"command"}


def test_a_snapshot_replaces_aws(tmp_path: Path) -> None:
    world, hosts = prepared_world("transit-zone")
    world.aws.error = Denied("sts", "would be asked")
    document = rows(world, tmp_path, "--from-snapshot", snapshot_file("transit-zone"))
    assert ("hsm-3", "unknown", "contradicts") in verdicts(document)
    assert {port for _, _, port in hosts.asked} == {2223}


def test_a_terminal_shows_results_as_they_arrive(tmp_path: Path) -> None:
    world, _ = prepared_world("transit")
    assert net(world, tmp_path, "probe", clients=(APP1,)).err == ""
    assert len(net(world, tmp_path, "probe", clients=(APP1,), terminal=True).err.splitlines()) == 3


def snapshot_of(folder: Path, address: str) -> str:
    document: Document = scenario("same-vpc")
    document["hsms"] = [{**document["hsms"][0], "EniIp": address}]
    del document["hsm"], document["hsms"][0]["EniIpV6"]
    return written(folder, document)


def real(folder: Path, server_config: str, *arguments: str) -> Ran:
    """A run from a client host that is a real sshd, to an HSM that is a real listener."""
    (folder / "ssh_config").write_text(server_config)
    context = Context(
        name="prod",
        account_id=ACCOUNT,
        clients=(ClientEntry(name="app1", host="app1"),),
        ssh_config=folder / "ssh_config",
    )
    world = World()
    world.prober = None
    world.clock = SystemClock()  # type: ignore[assignment]
    return hsmctl(world, "net", "probe", *arguments, "-o", "json", context=context, folder=folder)


def test_a_real_client_host_reaches_an_open_port_and_not_a_closed_one(tmp_path: Path) -> None:
    serve = tls(certified(tmp_path / "aws.pem", "AWS", "CloudHSM"))
    with running(prepared(tmp_path / "server")) as server, listening(serve) as address:
        config = server.client_config("app1")
        for words in ((), ("--local",), ("--method", "command")):
            opened = real(tmp_path, config, "--from-snapshot", snapshot_of(tmp_path, address), *words)
            assert opened.code == ExitCode.OK
            [row] = opened.document["data"]["pairs"]
            assert row["answer"] == ("open" if "command" in words else "open_tls_server")
        refused = real(tmp_path, config, "--from-snapshot", snapshot_of(tmp_path, new_address()))
        assert (refused.code, refused.document["data"]["pairs"][0]["answer"]) == (1, "refused")


def test_a_real_host_key_that_changed_is_denied(tmp_path: Path) -> None:
    server = prepared(tmp_path / "server")
    server.trust(public(make_key(tmp_path / "other")))
    with running(server):
        ran = real(tmp_path, server.client_config("app1"), "--from-snapshot", snapshot_of(tmp_path, new_address()))
    assert ran.code == ExitCode.DENIED
    assert "SHA256:" in ran.out


@pytest.mark.parametrize("form", ["wide", "name", "jsonl", "prometheus", "junit"])
def test_every_format_has_the_exit_code(form: str, tmp_path: Path) -> None:
    world, hosts = prepared_world("transit")
    hosts.answers = {"hsm-2": ProbeAnswer.TIMED_OUT}
    ran = net(world, tmp_path, "probe", "-o", form, clients=(APP1,))
    assert ran.code == ExitCode.NO
    assert "hsm-2" in ran.out


@pytest.mark.parametrize("answer", [ProbeAnswer.OPEN_TLS_TIMED_OUT, ProbeAnswer.OPEN_NO_TLS, ProbeAnswer.FAILED])
def test_a_path_that_the_configuration_blocks_stays_blocked_after_a_failed_test(tmp_path: Path, answer) -> None:
    world, hosts = prepared_world("transit-zone")
    hosts.answers = {"hsm-3": answer}
    assert rows(world, tmp_path)["data"]["pairs"][2]["verdict"] == "blocked"


def test_a_path_that_the_last_test_found_blocked_stays_so_if_the_host_is_down(tmp_path: Path) -> None:
    world, hosts = prepared_world("transit")
    hosts.answers = {"hsm-1": ProbeAnswer.TIMED_OUT}
    rows(world, tmp_path)
    hosts.errors = {"app1": Unreachable("app1", "timed out")}
    assert [verdict for _, verdict, _ in verdicts(rows(world, tmp_path))] == ["blocked", "unknown", "unknown"]
