"""`key bench`: confirmation, supported algorithms and results."""

from collections.abc import Iterator
from dataclasses import replace

import pytest
from support.command_run import Ran, hsmctl
from support.key.key_token import TokenWorld
from support.world import World

from hsmctl.base.errors import ExitCode
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.token.rules.benchmarks import combine_speeds, percentile
from hsmctl.token.rules.mechanism import Speed

HSM = Context(name="onprem", tokens=(TokenEntry(name="vault", module="/opt/hsm.so"),))
"""The description of a token that is an HSM."""


def bench(*words: str, context: Context = HSM) -> Ran:
    return hsmctl(World(), "key", "bench", *words, context=context)


def test_a_benchmark_of_an_hsm_needs_confirmation() -> None:
    refused = bench("ec-p256")
    assert refused.code == ExitCode.USAGE
    assert "--confirm vault" in refused.err
    assert "slow down other clients" in refused.err
    assert bench("ec-p256", "--confirm", "other").code == ExitCode.DENIED


def test_the_results_include_all_processes() -> None:
    ran = bench("ec-p256", "--confirm", "vault", "--processes", "3", "--threads", "2", "-o", "json")
    (row,) = ran.document["data"]["rows"]
    assert (row["count"], row["per_second"]) == (6000, 3000.0)
    assert (row["p50_ms"], row["longest_ms"]) == (1.0, 2.0)


def test_an_unsupported_algorithm_is_refused() -> None:
    refused = bench("ed25519", "--confirm", "vault")
    assert refused.code == ExitCode.CONFLICT
    assert "EDDSA" in refused.err


def test_a_read_only_context_refuses_benchmarks() -> None:
    assert bench("--confirm", "vault", context=replace(HSM, read_only=True)).code == ExitCode.DENIED


def test_rates_use_the_total_duration() -> None:
    early = Speed(count=10, began=1.0, seconds=2.0, latencies=(1.0, 3.0))
    late = Speed(count=20, began=2.0, seconds=2.0, latencies=(2.0,))
    both = combine_speeds([early, late])
    assert (both.count, both.began, both.seconds, both.latencies) == (30, 1.0, 3.0, (1.0, 2.0, 3.0))
    assert [percentile((1, 2, 3, 4), share) for share in (0.01, 0.5, 0.75, 0.99, 1.0)] == [1, 2, 3, 4, 4]


@pytest.fixture(scope="module")
def software(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TokenWorld]:
    world = TokenWorld(tmp_path_factory.mktemp("bench"), ("soft",))
    yield world
    world.real.stack.close()


def test_a_software_token_needs_no_confirmation_and_keeps_no_key(software: TokenWorld) -> None:
    words = ("ec-p256", "hmac-sha256", "--seconds", "50ms", "--threads", "2", "--on", "soft")
    ran = software.ok("key", "bench", *words, "-o", "json")
    assert [row["name"] for row in ran.document["data"]["rows"]] == ["ec-p256", "hmac-sha256"]
    assert all(row["per_second"] > 1 for row in ran.document["data"]["rows"])
    assert software.ok("key", "list", "--on", "soft", "-o", "name").out == ""
    assert software.run("key", "bench", *words, "--processes", "2").code == ExitCode.CONFLICT
