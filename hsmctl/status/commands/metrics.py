"""The commands `metrics serve` and `metrics write`, which export the results of `status` to monitoring systems.

`serve` is a Prometheus exporter that collects at an interval. `write` collects once, for the node exporter's textfile
collector. Both can also publish to CloudWatch. A *place* is one region of one context. A *probe* is a scrape of
`/probe` for one cluster, with which several exporters can share a large fleet.

A collection only compares key counts. With `--sync-every`, the commands also run *sync checks*, which log in and list
the keys. Those store their results, and the next collection shows them.
"""

import itertools
import logging
import signal
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import timedelta
from hashlib import sha256
from ipaddress import ip_address
from pathlib import Path
from types import FrameType

import click

from hsmctl import __version__
from hsmctl.aws.errors import step_after
from hsmctl.base.clock import Clock
from hsmctl.base.command import Command, join_text
from hsmctl.base.errors import Denied, ExitCode, HsmctlError, UsageError
from hsmctl.base.output_files import STANDARD_OUTPUT
from hsmctl.base.redaction import redacted
from hsmctl.base.settings.loader import config_path
from hsmctl.base.text_format import pluralize
from hsmctl.base.time_limit import TimeLimit, apply_limit, current_limit, end_of_limit, seconds_left
from hsmctl.cli.parameters import OutputPath, Rare, split_names, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.time_options import Seconds
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Page, View
from hsmctl.status.commands.exporter_home import exporter_home
from hsmctl.status.commands.json_logs import log_as_json
from hsmctl.status.commands.kubernetes import print_cronjob, print_deployment
from hsmctl.status.commands.monitoring_files import print_container, print_dashboard, print_rules
from hsmctl.status.commands.region_options import GRACE_SECONDS, HOST, region_readers
from hsmctl.status.commands.systemd_units import CLOUDWATCH, check_publishing_interval, print_units
from hsmctl.status.commands.targets import (
    ADDRESS,
    CONTEXTS,
    EXPORTERS,
    RATE,
    REGIONS,
    build_probes,
    print_targets,
    selected_places,
)
from hsmctl.status.io.cloudwatch import MetricPublisher
from hsmctl.status.io.prometheus import METRICS_FILE, serve_in_background, write_file
from hsmctl.status.metrics import MetricsCollector, context_label
from hsmctl.status.periodic_sync import PeriodicSyncChecks
from hsmctl.status.probes import Probes
from hsmctl.status.problem_log import LogFunction, ProblemLogs
from hsmctl.status.rules.cloudwatch import metric_data
from hsmctl.status.rules.key_check import key_check_failure
from hsmctl.status.rules.metrics import MetricFamily, MetricsCollection
from hsmctl.status.rules.targets import RequestQuota
from hsmctl.status.status import StatusOptions
from hsmctl.status.sync_schedule import ScheduledRegion, SyncSchedule

_SUFFIX = ".prom"
_SHORTEST_SYNC_LIMIT = 360.0
"""The least time limit of sync checks, in seconds. A shorter --timeout is meant for a collection."""
_SYNC_EVERY = click.option(
    "--sync-every",
    type=Seconds(),
    default="0",
    help="Also run sync check on each cluster at this interval; needs a client host and stored passwords.",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class MetricsWritten:
    """The result of `metrics write`. `places` counts the regions of all contexts."""

    file: str
    """Empty if the metrics were only published."""
    series: int
    clusters: int
    places_read: int
    places: int
    published: int
    """Values sent to CloudWatch."""


class _Exporter:
    """The parts of `metrics serve` that depend on the configuration."""

    def __init__(
        self,
        *,
        collector: MetricsCollector,
        probes: Probes,
        sync_schedule: SyncSchedule,
        publishers: Mapping[str, MetricPublisher],
    ) -> None:
        self.collector = collector
        self.probes = probes
        self.sync_schedule = sync_schedule
        self.publishers = publishers

    def families(self) -> tuple[MetricFamily, ...]:
        """Return the metrics of the page `/metrics`."""
        build = MetricFamily("hsmctl_build_info", "The version of hsmctl; always 1.", (({"version": __version__}, 1),))
        collected = self.collector.families() if self.collector.reads_clusters else self.collector.unfinished_families()
        return build, *collected, *self.probes.families()


@verb(
    "serve",
    "hsmctl -c prod metrics serve --count 1",
    "hsmctl -c prod metrics serve --listen 127.0.0.1:9556 --every 2m --regions eu-central-1,us-east-1 --count 2",
    repeats=True,
)
@click.option("--listen", metavar="ADDRESS:PORT", default=ADDRESS, show_default=True, help="Address to listen on.")
@click.option("--every", type=Seconds(), default="60s", show_default=True, help="Time between collections.")
@_SYNC_EVERY
@CLOUDWATCH
@timeout_option(says="Time limit of a collection.")
@click.option(
    "--max-age", cls=Rare, type=Seconds(), default="26h", show_default=True, help="Maximum age of the newest backup."
)
@HOST
@REGIONS
@CONTEXTS
@click.option("--count", cls=Rare, type=click.IntRange(min=1), help="Stop after this many collections.")
@click.option("--probe-only", cls=Rare, is_flag=True, help="Read only the clusters that are asked for at /probe.")
@EXPORTERS
@click.option(
    "--rate",
    cls=Rare,
    type=click.IntRange(1, 1000),
    default=RATE,
    show_default=True,
    help="Requests per second for probes, to each service of an account and region, from all exporters together.",
)
@click.option(
    "--log-format", cls=Rare, type=click.Choice(["text", "json"]), default="text", show_default=True, help="Log format."
)
@click.option("--reload", cls=Rare, is_flag=True, help="Use changes of the configuration without a restart.")
def serve_metrics(
    session: Session,
    listen: str,
    every: float,
    sync_every: float,
    max_age: float,
    regions: str | None,
    contexts: str | None,
    count: int | None,
    exporters: str | None,
    rate: int,
    log_format: str,
    *,
    host: bool,
    probe_only: bool,
    cloudwatch: bool,
    reload: bool,
) -> int:
    """Run a Prometheus exporter; by default it listens only on localhost.

    The results of `hsmctl status` are collected in the background, so a scrape never waits for AWS;
    hsmctl_collection_age_seconds gives their age. There is no login and no TLS: anyone who can reach the port
    can read the ids and the problems of your clusters. `hsmctl help fleets` explains /probe and /targets.

    To use the node exporter instead of another port, use `metrics write`.
    """
    address, port = _parse_listen_address(listen)
    if cloudwatch:
        check_publishing_interval(every, probe_only=probe_only)
    log = _log_function(session, log_format)
    logs = ProblemLogs(log)
    options = StatusOptions(reports_deleted=True, oldest_backup=timedelta(seconds=max_age), host=host)

    def build(session: Session) -> _Exporter:
        places = selected_places(session, regions, contexts)
        probes = build_probes(session, places, options, exporters, logs, every=every, rate=rate, keeps_targets=True)
        scheduled_regions = [
            ScheduledRegion(
                checks=session.open_connection(place).use(PeriodicSyncChecks),
                cluster_ids=region.probed_cluster_ids if probe_only else None,  # other exporters have the rest
            )
            for place, region in zip(places, probes.regions, strict=True)
            if sync_every
        ]
        interval = timedelta(seconds=sync_every)
        return _Exporter(
            collector=_build_collector(
                session,
                regions,
                contexts,
                options,
                clusters=not probe_only,
                logs=logs,
                count_request=probes.pacing.count,
            ),
            probes=probes,
            sync_schedule=SyncSchedule(
                regions=scheduled_regions, every=interval, longest_pause=every, limit=_sync_limit(), log=log
            ),
            publishers=_build_publishers(session, contexts) if cloudwatch else {},
        )

    code = ExitCode.OK
    with _until_sigterm(), ExitStack() as running:
        watch = _ConfigurationWatch(session, build, log)
        exporter = build(session)
        running.enter_context(closing(exporter.probes))
        address, port = running.enter_context(serve_in_background(address, port, exporter.families, exporter.probes))
        log(logging.INFO, f"metrics at http://{address}:{port}/metrics, collected every {every:g} s")
        for _ in _rounds(session.without_context.clock, every, count):
            if reload and (successor := watch.build_if_changed()):
                exporter.sync_schedule.stop()
                running.close()
                exporter = successor
                running.enter_context(closing(exporter.probes))
                running.enter_context(serve_in_background(address, port, exporter.families, exporter.probes))
            collection = exporter.collector.collect()
            try:
                _publish(exporter.publishers, collection)
                code = ExitCode.OK
            except HsmctlError as error:
                failure = join_text("; ", ("metrics were not published: " + str(error), error.hint))
                log(logging.ERROR, session.out.runnable(failure))
                code = error.exit_code
            exporter.sync_schedule.keep_running()
        exporter.sync_schedule.stop()
    return code


@verb(
    "write",
    "hsmctl -c prod metrics write hsmctl.prom",
    "hsmctl -c prod metrics write hsmctl.prom --regions eu-central-1,us-east-1 --max-age 30h",
)
@click.argument("out", metavar="[FILE]", type=OutputPath(METRICS_FILE, dir_okay=False), required=False)
@click.option("--require-keys", is_flag=True, help="With --sync-every: fail as `sync check --require-keys` does.")
@_SYNC_EVERY
@CLOUDWATCH
@timeout_option(says="Time limit; what is missing then is unknown.")
@click.option(
    "--max-age", cls=Rare, type=Seconds(), default="26h", show_default=True, help="Maximum age of the newest backup."
)
@HOST
@REGIONS
@CONTEXTS
def write_metrics(
    session: Session,
    out: Path | None,
    sync_every: float,
    max_age: float,
    regions: str | None,
    contexts: str | None,
    *,
    host: bool,
    cloudwatch: bool,
    require_keys: bool,
) -> int:
    """Write metrics once: to a file for the node exporter's textfile collector, or to CloudWatch.

    On Debian the collector reads /var/lib/prometheus/node-exporter. The file is also written if AWS does not answer,
    because an old file would still report that all is well; the exit code is 3 then. Sync checks that are due
    come first, and have a time limit of their own: the same, but at least six minutes.
    """
    if out is None and not cloudwatch:
        raise UsageError("metrics write", "it needs a FILE, --cloudwatch or both", "add hsmctl.prom")
    if require_keys and not sync_every:
        raise UsageError("--require-keys", "no keys are checked without --sync-every", "add --sync-every 5m")
    if out and out != STANDARD_OUTPUT and out.suffix != _SUFFIX:
        raise UsageError(str(out), f"the textfile collector only reads files that end in {_SUFFIX}", f"{out}{_SUFFIX}")
    # The sync checks must not use up the collection's time. So the seconds that are left are noted now, and the
    # collection gets a limit whose clock (`age`) stays at 0.
    collection_limit = replace(current_limit(), age=lambda: 0.0)
    seconds = max(1.0, seconds_left())
    places = selected_places(session, regions, contexts) if sync_every else ()
    sync_checks = [session.open_connection(place).use(PeriodicSyncChecks) for place in places]
    not_checked = _check_before_writing(session, sync_checks, sync_every, require_keys=require_keys)
    options = StatusOptions(reports_deleted=True, oldest_backup=timedelta(seconds=max_age), host=host, seconds=seconds)
    with apply_limit(collection_limit):
        collector = _build_collector(session, regions, contexts, options)
        collection = collector.collect()
    series = 0
    published = 0
    try:
        if out:
            series = write_file(out, collector.families())
    finally:
        if cloudwatch:
            with apply_limit(TimeLimit()):  # also if the collection has used up --timeout
                published = _publish(_build_publishers(session, contexts), collection)
    written = MetricsWritten(
        file=str(out or ""),
        published=published,
        series=series,
        clusters=sum(len(place.statuses) for place in collection.places),
        places_read=sum(place.read for place in collection.places),
        places=len(collection.places),
    )
    code = _exit_code(written)
    # Each failure is a warning, mapped to an exit code. The codes count only with --require-keys; then the lowest wins,
    # so that a real difference (1) comes before what is merely unchecked.
    failures = dict.fromkeys(not_checked, ExitCode.PARTIAL)
    if require_keys:
        failures |= _key_check_failures(collection, sync_checks, sync_every)
        code = min(failures.values(), default=code)
    return session.show(WRITE, written, warnings=(*collector.unread, *failures), code=code)


noun = Noun(
    "metrics",
    "Export cluster status to Prometheus or CloudWatch.",
    serve_metrics,
    write_metrics,
    print_targets,
    print_rules,
    print_dashboard,
    print_units,
    print_container,
    print_deployment,
    print_cronjob,
)


class _ConfigurationWatch:
    """Notices when the configuration, or a file of AWS that the environment names, has changed, for `--reload`."""

    def __init__(self, session: Session, build: Callable[[Session], _Exporter], log: LogFunction) -> None:
        self._session = session
        self._build = build
        self._log = log
        self._contents = self._read_files()

    def build_if_changed(self) -> _Exporter | None:
        """Return an exporter for a changed configuration. One that is unusable is tried again at the next call."""
        contents = self._read_files()
        if contents == self._contents:
            return None
        try:
            exporter = self._build(replace(self._session))  # a copy has no connection yet
        except HsmctlError as error:
            self._log(logging.ERROR, f"the changed configuration is not used: {error}")
            return None
        self._contents = contents
        self._log(logging.INFO, "the configuration has changed, and is used now")
        return exporter

    def _read_files(self) -> dict[Path, bytes]:
        environ = self._session.environ
        aws_files = [
            Path(environ[name]) for name in ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE") if name in environ
        ]
        contents = {}
        for path in (config_path(environ), *aws_files):
            with suppress(OSError):
                if path.is_file():
                    contents[path] = sha256(path.read_bytes()).digest()
        return contents


def _check_before_writing(
    session: Session, sync_checks: Sequence[PeriodicSyncChecks], every: float, *, require_keys: bool
) -> list[str]:
    """Run as many due sync checks as there is time for, and return a message for each that could not run."""
    with apply_limit(_sync_limit()):
        until = end_of_limit(session.connection.clock)
        return [
            text
            for checks in sync_checks
            for text in checks.run_due(timedelta(seconds=every), until, require_keys=require_keys)
        ]


def _sync_limit() -> TimeLimit:
    """Return the time limit of the sync checks that an exporter runs.

    It is the value of --timeout (`typed`), but at least six minutes. Without that option it is hsmctl's default limit.
    """
    typed = current_limit().typed
    if typed is None:
        return TimeLimit()
    return TimeLimit(typed=max(typed, _SHORTEST_SYNC_LIMIT))


def _log_function(session: Session, log_format: str) -> LogFunction:
    """Return a function that reports a message of the exporter, given its log level and text."""
    if log_format == "json":
        return log_as_json().log
    return lambda _level, text, **_: session.out.say(redacted(session.out.runnable(text)))


def _exit_code(written: MetricsWritten) -> ExitCode:
    if not written.places_read:
        return ExitCode.UNKNOWN
    if written.places_read < written.places:
        return ExitCode.PARTIAL
    return ExitCode.OK


def _build_collector(
    session: Session,
    regions: str | None,
    contexts: str | None,
    options: StatusOptions,
    *,
    clusters: bool = True,
    logs: ProblemLogs | None = None,
    count_request: Callable[[RequestQuota], None] | None = None,
) -> MetricsCollector:
    connection = session.connection
    exported = [session.connection_to(name) for name in split_names(contexts)] or [connection]
    return MetricsCollector(
        clock=connection.clock,
        regions=region_readers(session, regions, contexts, options, clusters=clusters, count_request=count_request),
        reads_clusters=clusters,
        home=exporter_home(session.environ, (other.context for other in exported)),
        logs=logs,
        environment=connection.context.environment,
        context=connection.context.name,
        seconds=options.seconds + GRACE_SECONDS,
    )


def _rounds(clock: Clock, every: float, count: int | None) -> Iterator[int]:
    """Yield once in each interval, `count` times or forever."""
    for number in itertools.count(1):
        began = clock.monotonic()
        yield number
        if number == count:
            return
        clock.sleep(max(0.0, every - (clock.monotonic() - began)))


def _build_publishers(session: Session, contexts: str | None) -> dict[str, MetricPublisher]:
    """Return a CloudWatch publisher for each context, by the value of the metrics' label `context`."""
    connections = {name: session.connection_to(name) for name in split_names(contexts)}
    if not connections:
        connections[context_label(session.connection.context.name)] = session.open_connection(
            session.connection.settings
        )
    return {name: connection.use(MetricPublisher) for name, connection in connections.items()}


def _publish(publishers: Mapping[str, MetricPublisher], collection: MetricsCollection) -> int:
    """Publish each cluster's values in its own region, and return their number.

    A region that fails does not stop the others; the first error is raised at the end.
    """
    if not publishers:
        return 0
    published = 0
    errors: list[HsmctlError] = []
    for place in collection.places:
        values = [value for status in place.statuses for value in metric_data(status)]
        try:
            publishers[place.labels["context"]].publish(place.labels["region"], values)
        except Denied as error:
            policy = Command("iam policy", "viewer", cluster=None, options={"--cloudwatch": True})
            errors.append(Denied(error.what, error.why, step_after(error, policy)))
        except HsmctlError as error:
            errors.append(error)
        published += len(values)
    if errors:
        raise errors[0]
    return published


def _key_check_failures(
    collection: MetricsCollection, sync_checks: Sequence[PeriodicSyncChecks], sync_every: float
) -> dict[str, ExitCode]:
    """Return why clusters do not meet --require-keys, or were not found, with the exit code for each."""
    max_age = timedelta(seconds=sync_every + max(_SHORTEST_SYNC_LIMIT, current_limit().used))  # checks take their time
    results = {cluster_id: result for checks in sync_checks for cluster_id, result in checks.results.items()}
    statuses = [status for place in collection.places for status in place.statuses]
    failures = {}
    for status in statuses:
        if failure := key_check_failure(status, results.get(status.cluster.cluster_id), max_age):
            code, why = failure
            failures[f"{status.cluster.cluster_id}: " + why] = code
    if not statuses:
        failures["no cluster was checked"] = ExitCode.UNKNOWN
    elif all(place.read for place in collection.places):
        found_ids = {status.cluster.cluster_id for status in statuses}
        for account in {checks.context.name: checks.account for checks in sync_checks}.values():
            with apply_limit(TimeLimit()):  # also if the checks have used up --timeout
                failures |= dict.fromkeys(account.missing_clusters(found_ids), ExitCode.UNKNOWN)
    return failures


def _parse_listen_address(text: str) -> tuple[str, int]:
    """Parse an address and a port; names are not accepted, so that the address is always the intended one.

    Raises:
        UsageError: the text is not ADDRESS:PORT.
    """
    host, _, port = text.rpartition(":")
    try:
        address = ip_address(host.strip("[]"))
        number = int(port)
    except ValueError as error:
        raise UsageError(f"--listen {text}", "it is not ADDRESS:PORT", "--listen 127.0.0.1:9555") from error
    if not 0 <= number < 65_536:
        raise UsageError(f"--listen {text}", "the port must be 0 to 65535", "--listen 127.0.0.1:9555")
    return str(address), number


class _Terminated(Exception):
    """SIGTERM was received."""


@contextmanager
def _until_sigterm() -> Iterator[None]:
    """Stop cleanly on SIGTERM, which service managers send to stop a service."""

    def stop(number: int, frame: FrameType | None) -> None:  # noqa: ARG001 - the signature of signal
        raise _Terminated

    previous_handler = signal.signal(signal.SIGTERM, stop)
    try:
        yield
    except _Terminated:
        sys.stderr.flush()
    finally:
        signal.signal(signal.SIGTERM, previous_handler)


def _lines(written: MetricsWritten, _: Page) -> list[str]:
    outputs = []
    if written.file:
        outputs.append(f"{written.file}: {written.series:,} series")
    if written.published or not written.file:
        outputs.append(f"CloudWatch: {pluralize(written.published, 'value')}")
    line = f"{', '.join(outputs)} for {pluralize(written.clusters, 'cluster')}"
    if unread_regions := written.places - written.places_read:
        line += f"; {pluralize(unread_regions, 'region')} not read"
    return [line]


WRITE: View[MetricsWritten] = View(
    schema="metrics.write@1",
    document=MetricsWritten,
    lines=_lines,
    names=lambda written: filter(None, [written.file]),
)
