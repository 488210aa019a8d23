"""The command `key bench`, which measures a token's operations per second and latencies.

`KeyBenchmark` runs the measurements with temporary session keys. This file asks for confirmation, and converts each
result to a `BenchRow`.
"""

import click

from hsmctl.cli.confirmation import Confirmation
from hsmctl.cli.session import Session
from hsmctl.cli.time_options import Seconds
from hsmctl.cli.verb import verb
from hsmctl.key.commands.benchmark_output import BENCHMARK_VIEW, BenchRow, KeyBenched
from hsmctl.key.commands.import_export import check_change_allowed
from hsmctl.key.commands.token_options import TokenChoice, with_token_options
from hsmctl.key.using.benchmark import KeyBenchmark
from hsmctl.token.rules.benchmarks import BENCHES, Bench, percentile
from hsmctl.token.rules.mechanism import Speed
from hsmctl.token.rules.transport_name import is_software


@verb(
    "bench",
    "hsmctl key bench --on alpha",
    "hsmctl key bench rsa-2048 ec-p256 --threads 4 --seconds 10s --on alpha",
    "hsmctl key bench ec-p256 --processes 2 --confirm 4d5e6f",
    rare=True,
)
@click.argument("benches", nargs=-1, type=click.Choice(list(BENCHES)), metavar="[ALGORITHM]...")
@click.option(
    "--seconds", type=Seconds(), default="2s", show_default=True, help="Duration of each benchmark; at most 1 minute."
)
@click.option(
    "--processes",
    type=click.IntRange(1, 32),
    default=1,
    show_default=True,
    help="Number of processes; each logs in once.",
)
@click.option(
    "--threads", type=click.IntRange(1, 64), default=1, show_default=True, help="Number of sessions in each process."
)
@click.option(
    "--confirm",
    "typed",
    metavar="XXXXXX",
    help="Last 6 characters of the cluster's id, or the token's name, to confirm.",
)
@click.option("--break-glass", metavar="REASON", default="", help="Reason for loading a protected context (logged).")
@with_token_options
def bench_token(
    session: Session,
    choice: TokenChoice,
    benches: tuple[str, ...],
    seconds: float,
    processes: int,
    threads: int,
    typed: str | None,
    break_glass: str,
) -> int:
    """Measure the throughput and latency of key operations.

    Only temporary session keys are used.

    A benchmark slows down other clients of the HSM, so it must be confirmed, except in a lab and on software tokens.
    """
    check_change_allowed(session, choice, break_glass)
    service = session.connection.use(KeyBenchmark)
    replicas = choice.single_token()
    facts = service.facts(replicas, choice.seconds)
    # `sample_keys` is true only in a lab, where no real client can be slowed down.
    if not session.connection.context.conveniences.sample_keys and not is_software(facts):
        confirmation = replicas[0].cluster_id[-6:] or replicas[0].name
        Confirmation(
            f"run benchmarks on {replicas[0].cluster_id or replicas[0].name}",
            confirmation,
            typed,
            "they slow down other clients",
        ).obtain()
    selected_benches = service.choose(facts, benches)
    measurements = service.measure(
        replicas, selected_benches, seconds=seconds, processes=processes, threads=threads, setup_seconds=choice.seconds
    )
    rows = []
    for bench, speed in measurements:
        rows.append(_bench_row(bench, speed))
        session.out.say(f"{bench.name}: {rows[-1].per_second:,.0f} operations per second")
    result = KeyBenched(token=facts.label, processes=processes, threads=threads, rows=tuple(rows))
    return session.show(BENCHMARK_VIEW, result)


def _bench_row(bench: Bench, speed: Speed) -> BenchRow:
    def latency_ms(fraction: float) -> float:
        return round(percentile(speed.latencies, fraction) * 1000, 4)

    return BenchRow(
        name=bench.name,
        how=bench.how,
        mechanism=bench.mechanism.name,
        bytes=bench.bytes,
        count=speed.count,
        seconds=round(speed.seconds, 3),
        per_second=round(speed.count / speed.seconds, 1),
        p50_ms=latency_ms(0.5),
        p95_ms=latency_ms(0.95),
        p99_ms=latency_ms(0.99),
        longest_ms=latency_ms(1.0),
    )


verbs = (bench_token,)
