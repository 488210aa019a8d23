"""The command `doctor`, which checks hsmctl's installation and its assumptions about CloudHSM.

The local checks are in this file: Python, SoftHSM, the configuration, the state folder, the credentials, stored
passwords, and the lab. The assumptions are tested against a cluster by `app/assumptions`. Each result becomes a
`DoctorRow` with a next step, and `--out` writes an anonymous bug report.
"""

import json
import re
import stat
import sys
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from itertools import zip_longest
from pathlib import Path
from typing import TYPE_CHECKING

import click

from hsmctl import __version__
from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.aws.cluster_section import unmatched_sections
from hsmctl.aws.mfa_codes import MFA_CODES
from hsmctl.base.command import SAME_CLUSTER, Command, advice_lines
from hsmctl.base.errors import ExitCode, HsmctlError, file_errors
from hsmctl.base.extras import install_command, packages
from hsmctl.base.findings import FindingLevel
from hsmctl.base.outdated_lab import outdated_lab_error
from hsmctl.base.output_files import FileKind, write_output
from hsmctl.base.private_files import is_present
from hsmctl.base.settings import ContextKind
from hsmctl.base.settings.loader import config_path, read
from hsmctl.base.settings.tokens import has_only_tokens
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.softhsm import explain_missing_softhsm, find_softhsm
from hsmctl.base.text_format import pluralize
from hsmctl.cli.parameters import CLUSTER_NAME, OutputPath
from hsmctl.cli.problem_text import with_next_steps
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table, wrap_words
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.lab_client.lab import LabRunner

if TYPE_CHECKING:
    from hsmctl.app.assumptions.result import Tested
    from hsmctl.app.assumptions.run import Assumptions
    from hsmctl.state.io.state_check import StateProblem

_REPORT = FileKind(earlier=rb'\{\s*"hsmctl_doctor":')
"""The kind of file that --out writes; the pattern recognizes an earlier report."""
_CONTEXT_CHECK = "context"
_LAB_CHECK = "lab"
_ASSUMPTION_PREFIX = "assumption "
_OUTCOMES = {
    FindingLevel.BAD: "failed",
    FindingLevel.WARN: "with a warning",
    FindingLevel.UNKNOWN: "not tested",
    FindingLevel.OK: "passed",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class DoctorRow:
    """One checked item of `doctor`; a row of its table and its JSON."""

    level: FindingLevel
    what: str
    """The name of the check."""
    says: str
    """The result as a sentence."""
    next_step: str | None = None


@verb("doctor", "hsmctl doctor", "hsmctl -c prod doctor --out report.json", "hsmctl doctor --repair")
@click.option("--repair", is_flag=True, help="Fix the modes of state files, and accept damaged lines of the journal.")
@click.option(
    "--assumptions/--no-assumptions",
    default=None,
    help="Test what hsmctl assumes about CloudHSM. Default: if a context in AWS is chosen.",
)
@click.option(
    "--cluster", type=CLUSTER_NAME, metavar="ID", help="Cluster to test. Default: the first with an ACTIVE HSM."
)
@click.option(
    "--out",
    type=OutputPath(_REPORT),
    metavar="FILE",
    help="Write a bug report: the results and the shape of each answer, without names, ids or secrets.",
)
def noun(session: Session, cluster: str | None, out: Path | None, *, repair: bool, assumptions: bool | None) -> int:
    """Check the installation on this machine, and what hsmctl assumes about AWS.

    With a context in AWS it tests what `hsmctl help assumptions` lists: permissions, metrics, logs,
    cloudhsm-cli and the PKCS#11 library. It only reads, uses no key, and logs in only with a stored password.
    Exit code 1: something is broken, a stored password cannot be read, or an assumption is wrong. That includes a
    command that cloudhsm-cli refuses, and an answer that hsmctl cannot read. Exit code 3: --assumptions or --cluster
    was given, and no activated cluster could be tested.

    To check the configuration file in detail use `config check`, to test PKCS#11 mechanisms `token doctor`.
    """
    if repair:
        _repair(session)
    local_results = tuple(_run_local_checks(session))
    MFA_CODES.raise_if_interrupted()
    should_test = (
        _has_working_aws_context(session, local_results) or cluster is not None if assumptions is None else assumptions
    )
    test_run, assumption_results = _test_assumptions(session, cluster) if should_test else (None, {})
    findings = (*local_results, *(_assumption_row(name, result, out) for name, result in assumption_results.items()))
    if out is not None:
        write_output(out, _REPORT, _build_report(session, local_results, test_run, assumption_results))
        session.out.say(f"Wrote {out}: {pluralize(len(findings), 'result')} without names, ids or secrets")
    code = ExitCode.OK
    if any(finding.level is FindingLevel.BAD for finding in findings):
        code = ExitCode.NO
    elif should_test and (assumptions or cluster) and not (test_run and test_run.cluster.state.in_service):
        code = ExitCode.UNKNOWN
    warnings = ("this tested the lab, which proves nothing about AWS",) if test_run and session.names_lab else ()
    return session.show_local(VIEW, findings, code=code, warnings=warnings)


def _has_working_aws_context(session: Session, local_results: Iterable[DoctorRow]) -> bool:
    """Return whether a context for AWS is chosen, and the local checks found that its credentials work."""
    if any(result.what == _CONTEXT_CHECK and result.level is not FindingLevel.OK for result in local_results):
        return False
    context = session.connection.context
    return bool(context.name) and context.kind is ContextKind.AWS


def _test_assumptions(session: Session, name: str | None) -> tuple[Assumptions | None, Mapping[str, Tested]]:
    """Test the assumptions on one cluster, and return the test run and the result of each.

    If there is no cluster to test, return None and a single result, named "all", that says why.

    Args:
        name: The cluster's id or name; None for the first activated cluster with an ACTIVE HSM.
    """
    from hsmctl.app.assumptions.result import Tested
    from hsmctl.app.assumptions.run import Assumptions

    try:
        account = session.connection.account
        clusters = [account.cluster(name)] if name else account.clusters()
    except HsmctlError as error:
        return None, {"all": Tested(FindingLevel.UNKNOWN, "not tested: no cluster was read", error.hint, str(error))}
    if not name:
        for warning in unmatched_sections(session.connection.context, clusters):
            session.out.say("warning: " + warning)
    usable = [cluster for cluster in clusters if cluster.active_hsms and (name or cluster.state.in_service)]
    if not usable:
        return None, {
            "all": Tested(
                FindingLevel.UNKNOWN,
                "not tested: no activated cluster has an ACTIVE HSM",
                Command("status", cluster=SAME_CLUSTER),
            )
        }
    if len(usable) > 1:
        session.out.say(f"Testing {usable[0].cluster_id}, 1 of {len(usable)} clusters (choose another with --cluster)")
    assumptions = Assumptions(session.connection, usable[0])
    return assumptions, assumptions.run()


def _assumption_row(name: str, tested: Tested, report: Path | None) -> DoctorRow:
    """Return an assumption's result as a row; `report` is the file that this run writes."""
    from hsmctl.host.io.cli_answers import BUG_REPORT

    says = f"{tested.says} ({tested.detail})" if tested.detail else tested.says
    fix = tested.fix
    if report is not None and fix == BUG_REPORT:
        fix = f"update hsmctl, or send {report} to its maintainers"
    return DoctorRow(level=tested.level, what=f"{_ASSUMPTION_PREFIX}{name}", says=says, next_step=fix or None)


def _build_report(
    session: Session,
    local_results: Iterable[DoctorRow],
    assumptions: Assumptions | None,
    assumption_results: Mapping[str, Tested],
) -> bytes:
    """Return the content of the bug report. Local checks appear without their texts, which contain paths."""
    document: dict[str, object] = {
        "hsmctl_doctor": __version__,
        "python": ".".join(map(str, sys.version_info[:3])),
        "system": sys.platform,
        "environment": "lab" if session.names_lab else "aws",
        "cluster": None,
        "checks": [{"what": check.what, "level": check.level} for check in local_results],
        "assumptions": [
            {"name": name, "level": result.level, "says": result.says, "seconds": round(result.seconds, 1)}
            for name, result in assumption_results.items()
        ],
    }
    if assumptions is not None:
        from hsmctl.app.assumptions.report import describe_answers

        cluster = assumptions.cluster
        document["cluster"] = {"hsm_type": cluster.hsm_type, "mode": cluster.mode, "hsms": len(cluster.active_hsms)}
        document |= describe_answers(assumptions, session.connection.context_of(cluster))
    return f"{json.dumps(document, indent=2, ensure_ascii=False)}\n".encode()


def _run_local_checks(session: Session) -> Iterator[DoctorRow]:
    yield _check_python()
    yield _check_softhsm(session.environ)
    if _can_run_lab():
        yield _check_lab_extra()
    yield _run_check("configuration", lambda: _check_configuration(config_path(session.environ)))
    yield from _check_state_folder(session)
    context = _run_check(_CONTEXT_CHECK, lambda: _check_context(session))
    yield context
    if context.level is FindingLevel.OK:
        yield from _check_passwords(session)
    yield _run_check(_LAB_CHECK, lambda: _check_lab(session))


def _can_run_lab() -> bool:
    """Return whether the lab can run on this system."""
    return sys.platform == "linux"


def _run_check(what: str, check: Callable[[], DoctorRow]) -> DoctorRow:
    """Run a check and return its result; an error becomes a failed result named `what`."""
    try:
        return check()
    except HsmctlError as error:
        return DoctorRow(level=FindingLevel.BAD, what=what, says=str(error), next_step=error.hint or None)


def _check_python() -> DoctorRow:
    version = ".".join(map(str, sys.version_info[:3]))
    return DoctorRow(level=FindingLevel.OK, what="python", says=f"{version} in {sys.prefix}")


def _check_softhsm(environ: Mapping[str, str]) -> DoctorRow:
    if library := find_softhsm(environ):
        return DoctorRow(level=FindingLevel.OK, what="softhsm", says=str(library))
    purpose = "only the lab needs it" if _can_run_lab() else "needed only to try the key commands on a software token"
    why, step = explain_missing_softhsm(environ)
    return DoctorRow(level=FindingLevel.WARN, what="softhsm", says=f"{why}; {purpose}", next_step=step)


def _check_lab_extra() -> DoctorRow:
    """Check whether the packages of the extra `lab` are installed, as the metadata of hsmctl lists them."""
    missing = [
        name
        for name in (re.split(r"[^\w.-]", requirement)[0] for requirement in packages("lab"))
        if not _is_installed(name)
    ]
    if missing:
        says = f"{', '.join(missing)} not installed; only the lab needs it"
        return DoctorRow(level=FindingLevel.WARN, what="extra lab", says=says, next_step=install_command("lab"))
    return DoctorRow(level=FindingLevel.OK, what="extra lab", says="installed")


def _is_installed(name: str) -> bool:
    from importlib import metadata

    try:
        return bool(metadata.version(name))
    except metadata.PackageNotFoundError:
        return False


def _check_configuration(path: Path) -> DoctorRow:
    with file_errors(path, "read"):
        exists = is_present(path)
    if not exists:
        says = f"not created yet ({path})"
        return DoctorRow(level=FindingLevel.UNKNOWN, what="configuration", says=says, next_step="hsmctl config setup")
    if path.stat().st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        # The file can name commands that hsmctl runs.
        says = f"other users can write {path}"
        step = shell_line(t"chmod go-w {path}")
        return DoctorRow(level=FindingLevel.BAD, what="configuration", says=says, next_step=step)
    return DoctorRow(
        level=FindingLevel.OK, what="configuration", says=f"{path}: {', '.join(read(path)) or 'no context'}"
    )


def _check_state_folder(session: Session) -> Iterator[DoctorRow]:
    """Yield a result for each problem in the state folder, or one passed result if there is none."""
    what = "state folder"
    folder = session.local_state.settings.state_folder
    problems = _state_problems(session)
    for problem in problems:
        yield DoctorRow(level=FindingLevel.BAD, what=what, says=problem.says, next_step=problem.next_step)
    if not problems:
        says = str(folder) if folder.exists() else f"{folder} will be created when needed"
        yield DoctorRow(level=FindingLevel.OK, what=what, says=says)


def _state_problems(session: Session) -> tuple[StateProblem, ...]:
    from hsmctl.state.io.state_check import state_problems

    local_state = session.local_state
    folder = local_state.settings.state_folder
    return tuple(state_problems(folder, local_state.clock, partial(_read_state, session)))


def _read_state(session: Session, path: Path) -> None:
    """Read a file of the state folder as other commands would, so that a damaged file raises an error."""
    from hsmctl.state.io.hold_files import parse_hold
    from hsmctl.token.io.pin_breaker import KEY_BYTES

    connection = session.local_state
    if path.parent.name == "holds":
        parse_hold(path.read_bytes(), str(path))
    elif path.name == "breaker.json":
        connection.breaker.refused_logins()
    elif path.name == "ceremony.json":
        connection.initializations.load(path.parent.name)
    elif path.name == "history.sqlite":
        connection.history.checks(None, connection.clock.now() - timedelta(days=7))
    elif path.name == "breaker.key" and path.stat().st_size != KEY_BYTES:
        raise ValueError("wrong length")
    elif path.suffix == ".pem" and "-----END " not in path.read_text():
        raise ValueError("cut off")


def _repair(session: Session) -> None:
    """Repair the problems of the state folder that can be repaired without loss, and print each."""
    for problem in _state_problems(session):
        if problem.repair:
            problem.repair()
            session.out.say(f"repaired: {problem.says}")


def _check_context(session: Session) -> DoctorRow:
    """Check the current context and the identity that AWS reports for it."""
    context = session.connection.context
    if not context.name:
        step = "--context NAME or --lab"
        return DoctorRow(
            level=FindingLevel.UNKNOWN,
            what=_CONTEXT_CHECK,
            says="no context selected; AWS credentials not checked",
            next_step=step,
        )
    caller = session.connection.aws.identity(context.account_id).caller()
    return DoctorRow(level=FindingLevel.OK, what=_CONTEXT_CHECK, says=f"{context.name}: {caller.arn}")


def _check_passwords(session: Session) -> Iterator[DoctorRow]:
    """Check that the stored passwords can be read.

    Clusters that are not activated are skipped, because their passwords have not been written yet. An unreadable
    password is a failure, with two exceptions. One that only changes need may be denied to a read-only role, and counts
    as not tested. One whose source comes from a `{cluster}` template, for a user that this cluster need not have
    (`is_optional`), is a warning.

    Passwords that several clusters share are reported too, except in the lab, which supplies its own (`own_secrets`).
    """
    from hsmctl.aws.errors import IamDenial
    from hsmctl.password.stored_secrets import StoredSecrets

    connection = session.connection
    clusters: Sequence[Cluster] = ()
    if connection.context.name and not has_only_tokens(connection.context):
        with suppress(HsmctlError):  # the assumptions report it
            clusters = connection.account.clusters()
    activated = [cluster for cluster in clusters if cluster.state in (ClusterState.ACTIVE, ClusterState.DEGRADED)]
    errors = connection.use(StoredSecrets).read_all(activated)
    for secret, error in errors.items():
        if isinstance(error, IamDenial) and secret.is_for_changes:
            says = f"skipped that of {secret.owner}, which this role may not read and checks do not need"
            yield DoctorRow(level=FindingLevel.UNKNOWN, what="passwords", says=says)
        elif error is not None:
            level = FindingLevel.WARN if secret.is_optional else FindingLevel.BAD
            says = f"that of {secret.owner} cannot be read: {error}"
            yield DoctorRow(level=level, what="passwords", says=says, next_step=error.hint or None)
    if errors and not any(errors.values()):
        yield DoctorRow(level=FindingLevel.OK, what="passwords", says=f"{len(errors):,} stored and readable")
    if not connection.context.conveniences.own_secrets:
        yield from _check_shared_passwords(session, activated)


def _check_shared_passwords(session: Session, clusters: Sequence[Cluster]) -> Iterator[DoctorRow]:
    """Yield a warning for each stored password that is read by clusters which are not copies of each other."""
    from hsmctl.password.places import PasswordPlaces

    for shared in session.connection.use(PasswordPlaces).find_shared_places(clusters):
        says = (
            f"{' and '.join(shared.clusters)} read that of {shared.user} from one place, but are not copies of each "
            f"other; if their passwords differ, five runs with fresh state folders lock {shared.user}"
        )
        yield DoctorRow(level=FindingLevel.WARN, what="passwords", says=says, next_step=shared.fix)


def _check_lab(session: Session) -> DoctorRow:
    if not _can_run_lab():
        return DoctorRow(level=FindingLevel.OK, what=_LAB_CHECK, says="not available; it needs Linux")
    if outdated := outdated_lab_error(session.without_context.settings.lab_home):
        raise outdated
    status = session.without_context.use(LabRunner).status()
    if status.healthy:
        says = f"running in {status.folder} with {len(status.nodes)} HSMs"
        return DoctorRow(level=FindingLevel.OK, what=_LAB_CHECK, says=says)
    if status.running:
        says = f"something is broken in {status.folder}"
        return DoctorRow(level=FindingLevel.BAD, what=_LAB_CHECK, says=says, next_step="hsmctl lab up")
    return DoctorRow(level=FindingLevel.OK, what=_LAB_CHECK, says="not running", next_step="hsmctl lab up")


def _lines(findings: tuple[DoctorRow, ...], page: Page) -> Iterator[str]:
    assumption_rows = [finding for finding in findings if finding.what.startswith(_ASSUMPTION_PREFIX)]
    yield from _machine_lines([finding for finding in findings if finding not in assumption_rows], page)
    if assumption_rows:
        yield from _assumption_lines(assumption_rows, page)


def _machine_lines(results: Sequence[DoctorRow], page: Page) -> Iterator[str]:
    """Yield the lines for the local checks.

    Without -o wide, the passed checks that have no next step are summed up in one line.
    """
    if page.wide:
        lines = table(_COLUMNS, results, wide=True, width=page.width)
        yield from with_next_steps(lines, [result.next_step for result in results])
        return
    passed = [result for result in results if result.level is FindingLevel.OK]
    folded = [result for result in passed if result.what == _LAB_CHECK or not result.next_step]
    others = [result for result in results if result not in folded]
    yield from _result_lines(others, page)
    if folded:
        checks = pluralize(len(folded), "other check" if others else "check")
        yield f"{FindingLevel.OK.mark.glyph} {checks} of this machine passed (-o wide lists them)"


def _assumption_lines(results: Sequence[DoctorRow], page: Page) -> Iterator[str]:
    """Yield a count of the assumptions' results, then the failures, warnings and untested assumptions.

    Without -o wide, an untested assumption gets its own line only if it is the first with its next step.
    """
    levels = Counter(result.level for result in results)
    counts = ", ".join(f"{levels[level]} {word}" for level, word in _OUTCOMES.items() if levels[level])
    yield from ("", f"Assumptions about CloudHSM: {counts}")
    if page.wide:
        yield from _result_lines(results, page)
        yield "Assumptions that only a change can test were skipped; see hsmctl help assumptions"
        return
    untested = [result for result in results if result.level is FindingLevel.UNKNOWN]
    first_by_step = {result.next_step: result for result in reversed(untested) if result.next_step}
    detailed = [result for result in results if result.level is FindingLevel.BAD]
    detailed += [result for result in results if result.level is FindingLevel.WARN]
    detailed += [result for result in untested if result in first_by_step.values()]
    yield from _result_lines(detailed, page)
    if names := [result.what.removeprefix(_ASSUMPTION_PREFIX) for result in untested if result not in detailed]:
        words = f"Not tested: {', '.join(names)} (-o wide says why)".split()
        yield from wrap_words(FindingLevel.UNKNOWN.mark.glyph, words, page.width, 2)
    if names := [result.what.removeprefix(_ASSUMPTION_PREFIX) for result in results if result.level is FindingLevel.OK]:
        yield from wrap_words(FindingLevel.OK.mark.glyph, f"Passed: {', '.join(names)}".split(), page.width, 2)


def _result_lines(results: Sequence[DoctorRow], page: Page) -> Iterator[str]:
    """Yield the lines of each result. Consecutive results with the same next step print it once."""
    names = [result.what.removeprefix(_ASSUMPTION_PREFIX) for result in results]
    indent = max(map(len, names), default=0) + 4
    for name, result, following in zip_longest(names, results, results[1:]):
        yield from wrap_words(f"{result.level.mark.glyph} {name}", result.says.split(), page.width, indent)
        if result.next_step and (following is None or following.next_step != result.next_step):
            yield from advice_lines(" " * indent + "next: ", result.next_step)


_COLUMNS: tuple[Column[DoctorRow], ...] = (
    Column(title="", cell=lambda row: row.level.mark.glyph),
    Column(title="", cell=lambda row: row.level),
    Column(title="CHECK", cell=lambda row: row.what),
    Column(title="RESULT", cell=lambda row: row.says),
)
VIEW: View[tuple[DoctorRow, ...]] = View(
    schema="doctor.check@1",
    document=tuple[DoctorRow, ...],
    lines=_lines,
    names=lambda findings: [finding.what for finding in findings if finding.level is not FindingLevel.OK],
    items=lambda findings: findings,
)
