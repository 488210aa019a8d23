"""Measures the throughput and latency of a token, for `key bench`.

Only temporary session keys are used, so no stored key is touched. Each opened token has its own process, and the
results of all processes are combined into one `Speed`.
"""

from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict
from hsmctl.connection import Service
from hsmctl.key.token_errors import check_session_keys
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.benchmarks import BENCHES, Bench, combine_speeds
from hsmctl.token.rules.mechanism import Speed, TokenFacts
from hsmctl.token.rules.replica import Replica


class KeyBenchmark(Service):
    """Selects the benchmarks that a token supports and runs them.

    `replicas` are the HSMs or PKCS#11 tokens to try in turn; the first that answers is used.
    """

    def facts(self, replicas: Sequence[Replica], seconds: float) -> TokenFacts:
        """Read the token's description, including its mechanisms, within a time limit of `seconds`."""
        return self.connection.token_opener.read(replicas, seconds, lambda _, token: token.objects.describe())

    def choose(self, facts: TokenFacts, names: Sequence[str]) -> tuple[Bench, ...]:
        """Return the named benchmarks, or without names all that the token supports.

        Raises Conflict if the token does not support a named benchmark, or supports none at all.
        """
        check_session_keys(facts, "cannot run the benchmark")
        benches = [BENCHES[name] for name in names] or [bench for bench in BENCHES.values() if bench.is_offered(facts)]
        unsupported = next((bench for bench in benches if not bench.is_offered(facts)), None)
        if unsupported or not benches:
            what = f"{unsupported.name} with {unsupported.mechanism.name}" if unsupported else "any benchmark"
            raise Conflict(
                "cannot run the benchmark",
                f"{facts.label} does not support {what}",
                Command("token show", cluster=SAME_CLUSTER),
            )
        return tuple(benches)

    def measure(
        self,
        replicas: Sequence[Replica],
        benches: Sequence[Bench],
        *,
        seconds: float,
        processes: int,
        threads: int,
        setup_seconds: float,
    ) -> Iterator[tuple[Bench, Speed]]:
        """Run the benchmarks one after another, and yield each with its measured speed.

        Raises Denied if the context does not allow changes; a benchmark slows an HSM down, so it counts as one.

        Raises Conflict if several processes are requested for SoftHSM, which supports only one for each folder.

        Raises DeviceError if the token refused.

        Args:
            seconds: How long each benchmark runs.
            processes: How often the token is opened, each time in a process of its own.
            threads: The number of parallel sessions in each process.
            setup_seconds: The time limit for everything else, such as logins and creating the session keys.
        """
        fields = {"benches": [bench.name for bench in benches], "processes": processes, "threads": threads}
        # This returns the reason that the operator gave to change a protected context, or None.
        break_glass = self.connection.check_may_write()
        self.journal.append(
            "key-bench", {**fields, "on": [replica.name for replica in replicas], "break_glass": break_glass}
        )
        total_seconds = setup_seconds + seconds * len(benches)
        with ExitStack() as stack:
            replica, first_token = stack.enter_context(self.connection.token_opener.open_first(replicas, total_seconds))
            if processes > 1 and first_token.objects.describe().is_softhsm:
                raise Conflict(
                    "cannot run the benchmark", "SoftHSM supports only one process per token folder", "use --threads N"
                )
            other_tokens = [
                stack.enter_context(self.connection.token_opener.open_first([replica], total_seconds))[1]
                for _ in range(processes - 1)
            ]
            pool = stack.enter_context(ThreadPoolExecutor(processes))
            for bench in benches:
                yield bench, _measure_in_parallel(pool, [first_token, *other_tokens], bench, seconds, threads)


def _measure_in_parallel(
    pool: ThreadPoolExecutor, tokens: Sequence[Token], bench: Bench, seconds: float, threads: int
) -> Speed:
    """Run one benchmark on all opened tokens at once, after each has created its session key."""
    list(pool.map(lambda token: token.speed.prepare(bench), tokens))
    return combine_speeds(list(pool.map(lambda token: token.speed.measure(bench, seconds, threads), tokens)))
