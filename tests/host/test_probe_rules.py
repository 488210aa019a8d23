"""Only HSM ports can be probed; how answers are read; the verdict from static analysis and probe together."""

from datetime import UTC, datetime

import pytest

from hsmctl.aws.cluster import Cluster, ClusterState, Hsm, HsmState
from hsmctl.base.errors import UsageError
from hsmctl.host.rules.probe import (
    PORTS,
    ConnectionFailure,
    ProbeAnswer,
    ProbePair,
    ProbeResult,
    ProbeTarget,
    failure_from_message,
    percentile,
    probe_targets,
)
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.probe_verdict import Agreement, combine_verdicts

TARGET = ProbeTarget("hsm-aaaaaaaaaaa", "10.0.1.5", 2223)


@pytest.mark.parametrize("port", [22, 443, 2222, 2226, 0, -1])
def test_only_hsm_ports_can_be_targets(port: int) -> None:
    with pytest.raises(UsageError, match="2223 to 2225"):
        ProbeTarget("hsm-aaaaaaaaaaa", "10.0.1.5", port)


@pytest.mark.parametrize(
    "address", ["hsm.example.com", "", "10.0.1.5; reboot", "10.0.1", "fe80::1%eth0", "fe80::1%a\n10.0.0.1"]
)
def test_a_host_name_cannot_be_a_target(address: str) -> None:
    with pytest.raises(UsageError, match="not an IP address"):
        ProbeTarget("hsm-aaaaaaaaaaa", address, 2223)


@pytest.mark.parametrize(
    ("sentence", "answer"),
    [
        ("Connection refused", ProbeAnswer.REFUSED),
        ("Connection timed out", ProbeAnswer.TIMED_OUT),
        ("No route to host", ProbeAnswer.UNREACHABLE),
        ("Network is unreachable\n", ProbeAnswer.UNREACHABLE),
        ("Operation not permitted", ProbeAnswer.UNREACHABLE),
        ("Too many open files", ProbeAnswer.FAILED),
    ],
)
def test_error_texts_of_the_system_are_understood(sentence: str, answer: ProbeAnswer) -> None:
    assert failure_from_message(sentence) == ConnectionFailure(answer, sentence.strip())


def test_percentiles_are_measured_values() -> None:
    hundred = [number / 100 for number in range(100, 0, -1)]
    assert percentile(hundred, 0.5) == 0.5
    assert percentile(hundred, 0.95) == 0.95
    assert percentile([0.25], 0.95) == 0.25
    assert percentile([], 0.5) is None


def test_the_targets_of_a_cluster_are_the_hsms_that_have_an_address() -> None:
    cluster = Cluster(
        cluster_id="cluster-a2b3c4d5e6f",
        state=ClusterState.ACTIVE,
        region="eu-central-1",
        created=datetime(2026, 11, 23, tzinfo=UTC),
        hsms=(
            Hsm(hsm_id="hsm-both", state=HsmState.ACTIVE, address="10.0.1.5", address6="2001:db8::5"),
            Hsm(hsm_id="hsm-weak", state=HsmState.DEGRADED, address="10.0.1.6"),
            Hsm(hsm_id="hsm-new", state=HsmState.CREATE_IN_PROGRESS, address="10.0.1.7"),
            Hsm(hsm_id="hsm-bare", state=HsmState.ACTIVE),
        ),
    )

    targets = probe_targets(cluster, (2223, 2225))

    assert [(target.hsm_id, target.address, target.port) for target in targets] == [
        ("hsm-both", "10.0.1.5", 2223),
        ("hsm-both", "10.0.1.5", 2225),
        ("hsm-both", "2001:db8::5", 2223),
        ("hsm-both", "2001:db8::5", 2225),
        ("hsm-weak", "10.0.1.6", 2223),
        ("hsm-weak", "10.0.1.6", 2225),
    ]
    assert {target.port for target in probe_targets(cluster)} == {PORTS[0]}


def test_a_pair_names_itself_in_errors() -> None:
    assert str(ProbePair("app1", TARGET)) == "app1 to hsm-aaaaaaaaaaa at 10.0.1.5 port 2223"


def result(answer: ProbeAnswer, opens: int = 0, losses: int = 0) -> ProbeResult:
    return ProbeResult(target=TARGET, answer=answer, opens=(0.01,) * opens, losses=losses)


@pytest.mark.parametrize(
    ("static", "answer", "verdict", "agreement"),
    [
        ("reachable", ProbeAnswer.OPEN_TLS_SERVER, "reachable", "agrees"),
        ("reachable", ProbeAnswer.OPEN, "reachable", "agrees"),
        ("reachable", ProbeAnswer.TIMED_OUT, "blocked", "contradicts"),
        ("reachable", ProbeAnswer.UNREACHABLE, "blocked", "contradicts"),
        ("reachable", ProbeAnswer.REFUSED, "blocked", "agrees"),
        ("reachable", ProbeAnswer.OPEN_TLS_TIMED_OUT, "blocked", "contradicts"),
        ("reachable", ProbeAnswer.OPEN_TLS_UNTRUSTED, "unknown", "contradicts"),
        ("reachable", ProbeAnswer.OPEN_NO_TLS, "unknown", "contradicts"),
        ("reachable", ProbeAnswer.PROHIBITED, "reachable", "static_decides"),
        ("blocked", ProbeAnswer.TIMED_OUT, "blocked", "agrees"),
        ("blocked", ProbeAnswer.UNREACHABLE, "blocked", "agrees"),
        ("blocked", ProbeAnswer.REFUSED, "blocked", "contradicts"),
        ("blocked", ProbeAnswer.OPEN_TLS_SERVER, "unknown", "contradicts"),
        ("blocked", ProbeAnswer.FAILED, "blocked", "static_decides"),
        ("degraded", ProbeAnswer.OPEN_TLS_SERVER, "degraded", "agrees"),
        ("degraded", ProbeAnswer.TIMED_OUT, "blocked", "contradicts"),
        ("unknown", ProbeAnswer.OPEN_TLS_SERVER, "reachable", "probe_decides"),
        ("unknown", ProbeAnswer.TIMED_OUT, "blocked", "probe_decides"),
        ("unknown", ProbeAnswer.OPEN_TLS_UNTRUSTED, "unknown", "probe_decides"),
        ("unknown", ProbeAnswer.PROHIBITED, "unknown", "static_decides"),
    ],
)
def test_static_verdict_and_probe_are_combined(static: str, answer: ProbeAnswer, verdict: str, agreement: str) -> None:
    combined = combine_verdicts(static, result(answer, opens=3 if answer.is_open else 0))
    assert (combined.verdict, combined.agreement) == (verdict, agreement)


def test_some_failed_attempts_mean_degraded() -> None:
    mixed = result(ProbeAnswer.OPEN_TLS_SERVER, opens=2, losses=1)
    assert mixed.intermittent
    assert combine_verdicts("reachable", mixed).verdict is NetVerdict.DEGRADED
    assert combine_verdicts("reachable", mixed).agreement is Agreement.CONTRADICTS
    assert combine_verdicts("degraded", mixed).agreement is Agreement.AGREES
    assert combine_verdicts("unknown", mixed).verdict is NetVerdict.DEGRADED


def test_without_a_probe_the_static_verdict_counts() -> None:
    assert combine_verdicts("reachable", None).agreement is Agreement.STATIC_DECIDES
    assert combine_verdicts("reachable", None).sentence == "not probed"


def test_missing_and_incomplete_static_analysis_are_distinguished() -> None:
    refused = result(ProbeAnswer.REFUSED, opens=0)
    assert combine_verdicts(None, refused).verdict is combine_verdicts("unknown", refused).verdict is NetVerdict.BLOCKED
    assert combine_verdicts(None, refused).sentence == "connection refused; the AWS configuration was not checked"
    assert (
        combine_verdicts("unknown", refused).sentence
        == "connection refused; the AWS configuration could only be checked in part"
    )


@pytest.mark.parametrize("static", list(NetVerdict))
@pytest.mark.parametrize("answer", list(ProbeAnswer))
@pytest.mark.parametrize("losses", [0, 1])
def test_every_combination_has_a_verdict_and_reachable_needs_evidence(
    static: NetVerdict, answer: ProbeAnswer, losses: int
) -> None:
    combined = combine_verdicts(static, result(answer, opens=int(answer.is_open), losses=losses))
    assert combined.sentence
    if combined.verdict is NetVerdict.REACHABLE:
        seen = answer in (ProbeAnswer.OPEN_TLS_SERVER, ProbeAnswer.OPEN)
        assert seen or (static is NetVerdict.REACHABLE and combined.agreement is Agreement.STATIC_DECIDES)
        assert static is not NetVerdict.BLOCKED


def test_an_unknown_verdict_word_is_an_error() -> None:
    with pytest.raises(ValueError, match="perhaps"):
        combine_verdicts("perhaps", None)
