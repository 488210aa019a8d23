"""The answer of `key bench`: its JSON document and its lines."""

from collections.abc import Iterator
from dataclasses import dataclass

from hsmctl.base.text_format import pluralize
from hsmctl.cli.table import Column, table
from hsmctl.cli.view import Page, View


@dataclass(frozen=True, slots=True, kw_only=True)
class BenchRow:
    """The result of one benchmark."""

    name: str
    how: str
    """`sign` or `encrypt`."""
    mechanism: str
    bytes: int
    """Data in each operation, in bytes."""
    count: int
    seconds: float
    per_second: float
    p50_ms: float
    p95_ms: float
    p99_ms: float
    longest_ms: float


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyBenched:
    """The results of a token's benchmarks."""

    token: str
    """The token's label."""
    processes: int
    threads: int
    """Threads in each process; every one has its own session."""
    rows: tuple[BenchRow, ...]


def _result_lines(result: KeyBenched, page: Page) -> Iterator[str]:
    columns: tuple[Column[BenchRow], ...] = (
        Column(title="ALGORITHM", cell=lambda row: row.name),
        Column(title="OPERATION", cell=lambda row: f"{row.how} {row.bytes:,} B"),
        Column(title="PER SECOND", cell=lambda row: f"{row.per_second:,.0f}", right=True),
        Column(title="P50 ms", cell=lambda row: f"{row.p50_ms:.3f}", right=True),
        Column(title="P95 ms", cell=lambda row: f"{row.p95_ms:.3f}", right=True),
        Column(title="P99 ms", cell=lambda row: f"{row.p99_ms:.3f}", right=True),
        Column(title="MAX ms", cell=lambda row: f"{row.longest_ms:.3f}", right=True),
        Column(title="MECHANISM", cell=lambda row: row.mechanism, wide=True),
    )
    yield from table(columns, result.rows, wide=page.wide, width=page.width)
    yield ""
    in_processes = f" in each of {result.processes} processes" if result.processes > 1 else ""
    yield f"{pluralize(result.threads, 'session')}{in_processes} on {result.token}, with temporary session keys"


BENCHMARK_VIEW: View[KeyBenched] = View(
    schema="key.bench@1",
    document=KeyBenched,
    lines=_result_lines,
    names=lambda benched: [row.name for row in benched.rows],
    items=lambda benched: benched.rows,
)
