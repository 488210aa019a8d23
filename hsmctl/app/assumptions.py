"""Tests what hsmctl assumes about CloudHSM against one cluster, by reading only.

The page `limits` lists the assumptions under the same names. A result's `says` goes into reports that leave the
company, so it consists of fixed words, numbers, and texts that match a narrow pattern. All else belongs in `detail`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import partial
from itertools import pairwise

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.metrics import Samples
from hsmctl.base.command import SAME_CLUSTER, AwsCommand, Command
from hsmctl.base.errors import Conflict, Denied, DeviceError, ExitCode, HsmctlError, Unreachable, UsageError
from hsmctl.base.evidence import Failed, Outcome
from hsmctl.base.fanout import each
from hsmctl.base.findings import FindingLevel
from hsmctl.base.progress import PROGRESS
from hsmctl.base.settings.hints import ADD_CLIENT, PASSWORD_SOURCE, set_token
from hsmctl.base.text_format import counted, lasting, some
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.cluster.rules.audit_log import OPCODES
from hsmctl.connection import Connection, is_stored
from hsmctl.host.io.cli_answers import UnknownFormat
from hsmctl.host.rules.client_check import judge_release
from hsmctl.host.rules.reported import connected_hsms
from hsmctl.host.rules.user import ADMIN_NAME, FULL, INCONSISTENT, UNKNOWN
from hsmctl.key.admins import Admins
from hsmctl.net.io.aws_network import AwsNetwork
from hsmctl.net.rules.aws_query import NetworkFailure, NetworkKind, NetworkQuery, SelectBy
from hsmctl.password.places import PasswordPlaces
from hsmctl.status.io.cloudtrail import AwsCloudTrail
from hsmctl.sync.key_listing import KeyListings
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, USER_METRIC
from hsmctl.sync.rules.key_listing import ClusterKeyListing
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.key import ObjectClass
from hsmctl.token.rules.mechanism import TokenFacts
from hsmctl.token.rules.replica import Replica

_METRICS = (KEY_METRIC, USER_METRIC, "HsmUnhealthy", "HsmSessionCount")
_METRIC_SPAN = timedelta(minutes=15)
_ML_DSA = ("CLOUDHSM_ML_DSA_KEY_PAIR_GEN", "CLOUDHSM_ML_DSA")
_WRAPS = tuple(f"CLOUDHSM_AES_KEY_WRAP_{padding}_PAD" for padding in ("NO", "PKCS5", "ZERO"))
_MECHANISMS = ("CLOUDHSM_AES_GCM", *_WRAPS)
"""The vendor mechanisms that hsmctl uses on every HSM type; a token lists one by this name if its number is right."""
_FIRST_VENDOR_NUMBER = 0x80000000
_SECONDS = 60.0
"""The time limit of one test."""
_POLICY = Command("iam policy", "viewer", cluster=None)
_REPORT = Command("doctor", cluster=None, options={"--out": "report.json"}) + ", for a bug report"


@dataclass(frozen=True, slots=True)
class Tested:
    """Whether an assumption holds: OK if it does, BAD if not, WARN if in part, UNKNOWN if it was not tested."""

    level: FindingLevel
    says: str
    """Without names, ids or secrets."""
    fix: str = ""
    detail: str = ""
    """The text of an error, which may contain names and ids."""


class Assumptions:
    """The tests of one cluster with an ACTIVE HSM. No key is used, and only stored passwords are tried."""

    def __init__(self, connection: Connection, cluster: Cluster, seconds: float) -> None:
        self._connection = connection
        self._cluster = cluster
        self._clock = connection.clock
        self._end = self._clock.monotonic() + seconds
        self._hsms = [hsm.hsm_id for hsm in cluster.active_hsms]
        self._host = ""
        self._listing: ClusterKeyListing | None = None
        self._certificates: int | None = None
        self._library: TokenFacts | None = None
        self._login_failed = False

    def tested(self) -> dict[str, Tested]:
        """Return the result of each test, by the name of its assumption."""
        of_aws = {
            "permissions": self._permissions,
            "metrics": self._metrics,
            "metric-period": self._metric_period,
            "audit-log": self._audit_log,
            "cloudtrail": self._cloudtrail,
            "quotas": self._quotas,
        }
        in_turn = {  # later tests use what earlier ones have read
            "cli-answers": self._cli_answers,
            "cli-version": self._cli_version,
            "cli-keys": self._cli_keys,
            "admin-keys": self._admin_keys,
            "each-hsm": self._each_hsm,
            "mechanisms": self._mechanisms,
            "ml-dsa": self._ml_dsa,
            "key-counts": self._key_counts,
        }
        found = self._run(of_aws)
        for name, test in in_turn.items():
            PROGRESS.debug("testing %s", name)
            found |= self._run({name: test})
        return found

    def _run(self, tests: dict[str, Callable[[], Tested]]) -> dict[str, Tested]:
        now = self._clock.monotonic()
        if now >= self._end:
            return dict.fromkeys(tests, _not_tested("timed out", "allow more time with --timeout"))
        deadline = min(self._end, now + _SECONDS)
        outcomes = dict(each(list(tests), lambda name: tests[name](), clock=self._clock, deadline=deadline))
        return {name: _result(outcomes[name]) for name in tests}

    def _permissions(self) -> Tested:
        use = self._connection.use
        cluster = self._cluster
        now = self._clock.now()
        reads: tuple[Callable[[], object], ...] = (
            partial(self._connection.account.backups, cluster.cluster_id),
            partial(self._samples, KEY_METRIC),
            partial(use(AwsAuditLog).streams, cluster.cluster_id, now),
            partial(use(AwsAuditLog).entries, cluster.cluster_id, self._hsms[0], now, now),
            partial(use(AwsCloudTrail).of_operation, "CreateHsm", now - _METRIC_SPAN, now),
            self._connection.key_stores.all,
            partial(self._read_network, NetworkKind.SECURITY_GROUPS, SelectBy.BY_ID, cluster.security_group),
            partial(self._read_network, NetworkKind.INTERFACES, SelectBy.BY_ID, cluster.active_hsms[0].eni_id),
            *(
                partial(self._read_network, kind, SelectBy.BY_VPC, cluster.vpc_id)
                for kind in (NetworkKind.SUBNETS, NetworkKind.ROUTE_TABLES, NetworkKind.NETWORK_ACLS)
            ),
        )
        outcomes = each(reads, lambda read: read(), clock=self._clock, deadline=self._end)
        errors = [outcome.error for _, outcome in outcomes if isinstance(outcome, Failed)]
        if denied := sorted({_action(error) for error in errors if isinstance(error, Denied)}):
            return Tested(FindingLevel.WARN, f"IAM denies {', '.join(denied)}", _POLICY)
        if others := [error for error in errors if not isinstance(error, Conflict)]:  # no log group is no refusal
            raise others[0]
        return Tested(FindingLevel.OK, "IAM allows reading clusters, backups, metrics, logs, events, KMS and the VPC")

    def _read_network(self, kind: NetworkKind, by: SelectBy, value: str) -> None:
        query = NetworkQuery(kind=kind, region=self._cluster.region, select_by=by, values=(value,))
        answer = self._connection.use(AwsNetwork).read(query)
        if isinstance(answer, NetworkFailure):
            raise (Denied if answer.denied else Unreachable)(answer.action, answer.why)

    def _samples(self, metric: str) -> Samples:
        found = self._connection.use(AwsMetrics).samples(self._cluster.cluster_id, self._hsms, metric, _METRIC_SPAN)
        return {hsm: values for hsm, values in found.items() if values}

    def _metrics(self) -> Tested:
        total = len(self._hsms)
        reporting = {metric: len(self._samples(metric)) for metric in _METRICS}
        lacking = [
            f"{metric} ({total - count} of {total} HSMs)" for metric, count in reporting.items() if count < total
        ]
        if not lacking:
            return Tested(FindingLevel.OK, f"every HSM reports all {len(_METRICS)} metrics")
        level = FindingLevel.WARN if all(reporting.values()) else FindingLevel.BAD
        says = f"no values in {lasting(_METRIC_SPAN)} for {', '.join(lacking)}"
        return Tested(level, says, "if the HSMs are new, wait; otherwise: " + _REPORT)

    def _metric_period(self) -> Tested:
        series = list(self._samples(KEY_METRIC).values())
        steps = [later.at - earlier.at for values in series for earlier, later in pairwise(values)]
        if not steps:
            return _not_tested(f"{KEY_METRIC} has too few values", "try again in a few minutes")
        period = min(steps)
        delay = max(self._clock.now() - values[-1].at for values in series)
        says = f"one value every {lasting(period)}; the newest is {lasting(delay)} old"
        if max(period, delay) > timedelta(minutes=5):
            return Tested(FindingLevel.WARN, says, _REPORT)
        return Tested(FindingLevel.OK, says)

    def _audit_log(self) -> Tested:
        log = self._connection.use(AwsAuditLog)
        cluster_id = self._cluster.cluster_id
        now = self._clock.now()
        # The stream that is named after the cluster is that of its certificates.
        streams = [name for name in log.streams(cluster_id, now - timedelta(days=1)) if name != cluster_id]
        if foreign := [name for name in streams if not name.startswith("hsm-")]:
            return _holds(f"{len(foreign)} of {len(streams)} log streams are not named after an HSM", holds=False)
        periods = ((hsm, now - timedelta(hours=hours)) for hours in (1, 24) for hsm in streams if hsm in self._hsms)
        readings = (log.entries(cluster_id, hsm, since, now) for hsm, since in periods)
        read = next((found for found in readings if found.entries or found.unreadable), None)
        if read is None:
            return _not_tested(
                "no HSM has logged anything for 24 hours",
                "run " + Command("doctor", cluster=None) + " again after a login",
            )
        if unreadable := read.unreadable + sum(entry.code < 0 for entry in read.entries):
            total = len(read.entries) + read.unreadable
            return _holds(f"{unreadable:,} of {total:,} entries have an unknown format", holds=False)
        new = _matching(r"CN_[A-Z0-9_]{1,40}", {entry.opcode for entry in read.entries} - OPCODES.keys())
        says = f"read {counted(len(read.entries), 'event')} of one HSM in the expected format"
        return Tested(FindingLevel.OK, f"{says}; not decoded, shown by name only: {new}" if new else says)

    def _cloudtrail(self) -> Tested:
        now = self._clock.now()
        events = self._connection.use(AwsCloudTrail).of_operation("CreateHsm", now - timedelta(days=90), now).events
        if not events:
            return _not_tested("no HSM was created in the last 90 days")
        named = sum(any(name.startswith("cluster-") for name in event.mentions) for event in events)
        return _holds(f"{named} of {len(events)} CreateHsm events name their cluster", holds=named > 0)

    def _quotas(self) -> Tested:
        placement = self._connection.use(AwsClusterPlacement)
        if placement.quota().documented or placement.hsm_quota().documented:
            says = "Service Quotas returned no values, so the documented defaults are used"
            return Tested(
                FindingLevel.WARN, says, AwsCommand("service-quotas list-service-quotas --service-code cloudhsm")
            )
        return Tested(FindingLevel.OK, "Service Quotas has the quotas of clusters and HSMs")

    def _cli_answers(self) -> Tested:
        if not self._connection.host_names(self._cluster):
            return _not_tested("the context has no client host", ADD_CLIENT)
        with self._connection.console.open(self._cluster.cluster_id) as console:
            serials = {hsm.serial for hsm in console.hsms()}
            users = console.users()
            self._host = console.host
            console.quorum()
            if self._cluster.hsm_type.startswith("hsm2"):
                console.anchors()
        if vague := sum(UNKNOWN in (user.role, user.locked, user.coverage) for user in users):
            return _holds(f"user list lacks role, lock or coverage for {vague} of {len(users)} users", holds=False)
        if len(serials) != len(self._hsms):
            says = (
                f"the answers are readable, but cluster hsm-info lists {connected_hsms(len(serials), len(self._hsms))}"
            )
            return Tested(FindingLevel.WARN, says, Command("client check", cluster=SAME_CLUSTER))
        return Tested(FindingLevel.OK, "the lists of HSMs, users and policies are readable and complete")

    def _cli_version(self) -> Tested:
        if not self._connection.host_names(self._cluster):
            return _not_tested("the context has no client host", ADD_CLIENT)
        components = self._connection.clients.look(
            self._host or self._connection.host_names(self._cluster)[0]
        ).components
        found = [re.search(r"\d{1,2}\.\d{1,3}\.\d{1,3}", part.version) for part in components if part.name == "cli"]
        if not found or found[0] is None:
            return _not_tested(
                "the version of cloudhsm-cli could not be read", Command("client check", cluster=SAME_CLUSTER)
            )
        level, says = judge_release(found[0][0], "hsm2m.medium" if "hsm2" in self._cluster.hsm_type else "")
        return Tested(level, f"cloudhsm-cli {says}", "" if level is FindingLevel.OK else "update the Client SDK")

    def _cli_keys(self) -> Tested:
        if not self._host:
            return _not_tested("cloudhsm-cli did not answer; see cli-answers")
        self._login_failed = True
        listing = self._connection.use(KeyListings).list(self._cluster, self._host, deadline=self._deadline())
        self._login_failed = self._connection.context_of(self._cluster).user.lower() in listing.errors
        if not listing.listed_by:
            for error in listing.errors.values():
                raise error
            if listing.needs_no_login:
                return _not_tested("the keys of every crypto user are only counted")
            fix = self._connection.use(PasswordPlaces).missing_login_hint(self._cluster.cluster_id)
            untested = _not_tested("the context has no crypto user with a stored password", fix)
            return replace(untested, detail=f"the cluster has {some(listing.scope.unlisted_users) or 'none'}")
        keys = listing.keys
        if not keys:
            return _not_tested("no keys are visible to the crypto users")
        if listing.missed_keys:
            says = f"key list returned {len(keys):,} of {len(keys) + listing.missed_keys:,} keys"
            return Tested(FindingLevel.WARN, says, "try again")
        self._listing = listing
        if vague := sum(key.coverage not in (FULL, INCONSISTENT) for key in keys):
            return _holds(f"key list lacks the coverage of {vague:,} of {len(keys):,} keys", holds=False)
        scope = listing.scope
        says = f"key list reports the coverage of {counted(len(keys), 'key')}"
        if not scope.complete:
            says += f"; the keys of {counted(len(scope.unlisted_users), 'crypto user')} were not listed"
        return Tested(FindingLevel.OK, says, scope.fix, detail=scope.line)

    def _admin_keys(self) -> Tested:
        """Test whether an admin's `key list` has every user's keys. AWS does not say; nothing depends on it."""
        listing = self._listing
        if listing is None or all(key.object_class == ObjectClass.PUBLIC for key in listing.keys):
            return _not_tested("no private or secret keys were listed; see cli-keys")
        cluster_id = self._cluster.cluster_id
        if not is_stored(self._connection.context_of(self._cluster).password_source(ADMIN_NAME)):
            return _not_tested("the password of the admin is not stored")
        admins = self._connection.use(Admins)
        with admins.logged_in(admins.default_access(cluster_id, self._host or "")) as (_console, session):
            keys, _ = session.keys(verbose=False)
        expected = listing.scope.listed_keys if listing.scope.complete else listing.count.keys
        if expected is None:
            return _not_tested("the number of all keys is unknown; see metrics")
        if len(keys) < expected:
            says = f"an admin lists {len(keys):,} of {counted(expected, 'key')}; hsmctl does not depend on it"
            return Tested(FindingLevel.WARN, says)
        return Tested(FindingLevel.OK, f"an admin lists every key ({len(keys):,})")

    def _deadline(self) -> float:
        """Return when a test must have read what it needs."""
        return min(self._end, self._clock.monotonic() + _SECONDS) - 1

    def _each_hsm(self) -> Tested:
        if not self._host:
            return _not_tested("cloudhsm-cli did not answer; see cli-answers")
        hsms = [hsm for hsm in self._cluster.active_hsms if hsm.address or hsm.address6]
        if len(hsms) < 2:
            return _not_tested("it needs two ACTIVE HSMs")
        with self._connection.console.open(self._cluster.cluster_id, self._host) as console:
            entry = console.configuration().of(self._cluster.cluster_id)
            address = hsms[0].addresses_for(entry.addresses if entry else ())[0]
            with console.isolated(()).open(hsms[0].hsm_id, address, self._deadline()) as session:
                listed = len(session.serials)
        if listed != 1:
            says = f"cloudhsm-cli lists {counted(listed, 'HSM')} although it reaches only one"
            return Tested(FindingLevel.WARN, says, "use sync check --via login instead of --via each-hsm")
        return Tested(FindingLevel.OK, "cloudhsm-cli starts with one reachable HSM and lists only that one")

    def _mechanisms(self) -> Tested:
        connection = self._connection
        try:
            replicas = connection.key_replicas(self._cluster)
        except (UsageError, Unreachable) as error:
            return _not_tested(error.why, error.hint)
        if not replicas:
            return _not_tested("the cluster has no HSM")
        replica = replicas[0]
        if not is_stored(connection.login_entry(replica).password):
            fix = "say where it is stored: " + set_token(replica.name, password=PASSWORD_SOURCE)
            if replica.is_implied:
                fix = connection.use(PasswordPlaces).missing_login_hint(replica.cluster_id)
            return _not_tested("the crypto user's password is not stored", fix)
        if self._login_failed:
            return _not_tested("the login failed; see cli-keys")
        try:
            facts = connection.token_opener.look([replica], _SECONDS - 1, self._read_library)
        except (Conflict, Unreachable) as error:
            if not replica.is_implied:
                raise
            return _not_tested(str(error), error.hint)  # a client host need not have the library
        if not facts.is_cloudhsm:
            return _not_tested("the PKCS#11 library is not CloudHSM's")
        self._library = facts
        missing = [name for name in _MECHANISMS if not facts.offers(name)]
        says = (
            f"the library lacks {', '.join(missing)}" if missing else "the library has the expected vendor mechanisms"
        )
        return _holds(says + _unnamed_mechanisms(facts), holds=not missing)

    def _read_library(self, _: Replica, token: Token) -> TokenFacts:
        self._certificates = sum(key.identity.object_class is ObjectClass.CERTIFICATE for key in token.inventory().keys)
        return token.objects.describe()

    def _ml_dsa(self) -> Tested:
        if self._library is None:
            return _not_tested("the library was not read; see mechanisms")
        makes, signs = map(self._library.offers, _ML_DSA)
        if not makes:
            return _not_tested("the library has no ML-DSA")
        return _holds(f"the library {'lists' if signs else 'lacks'} {_ML_DSA[1]}", holds=signs)

    def _key_counts(self) -> Tested:
        if self._listing is None:
            return _not_tested("no keys were listed; see cli-keys")
        scope = self._listing.scope
        keys = scope.listed_keys
        certificates = self._certificates
        counts = {int(values[-1].value) for values in self._samples(KEY_METRIC).values()}
        if len(counts) != 1:
            return _not_tested(
                "the HSMs report different key counts, or none", Command("sync check", cluster=SAME_CLUSTER)
            )
        (count,) = counts
        says = f"CloudWatch counts {count:,}, and the crypto users see {counted(keys, 'key')}"
        if count < keys:
            return Tested(FindingLevel.WARN, says, "if keys are new, wait 10 minutes; otherwise: " + _REPORT)
        if count == keys:
            about = "certificates are not counted" if certificates else "no certificates were seen"
            return Tested(FindingLevel.OK, f"{says}; {about}")
        if certificates and count == keys + certificates:
            says += f" and {counted(certificates, 'certificate')}, so a missing certificate looks like a missing key"
            return Tested(FindingLevel.WARN, says)
        if not scope.unlisted:
            return Tested(FindingLevel.WARN, says, "if keys were just deleted, wait 10 minutes; otherwise: " + _REPORT)
        return _not_tested(f"{says}; the others may belong to users that were not listed", scope.fix)


def _holds(says: str, *, holds: bool) -> Tested:
    if holds:
        return Tested(FindingLevel.OK, says)
    return Tested(FindingLevel.BAD, says, _REPORT)


def _not_tested(why: str, fix: str = "") -> Tested:
    return Tested(FindingLevel.UNKNOWN, "not tested: " + why, fix)


def _result(outcome: Outcome[Tested]) -> Tested:
    """Return the result, or the kind of its error; an answer that hsmctl cannot parse disproves the assumption."""
    if not isinstance(outcome, Failed):
        return outcome.value
    error = outcome.error
    if isinstance(error, UnknownFormat):
        return replace(_holds("an answer of cloudhsm-cli has an unknown format", holds=False), detail=str(error))
    why = {
        ExitCode.USAGE: "a setting is invalid or missing",
        ExitCode.DENIED: f"{_action(error)} was denied",
        ExitCode.CONFLICT: "a prerequisite is missing",
        ExitCode.DEVICE: "the HSM returned an error",
    }.get(error.exit_code, "there was no usable answer")
    code = _matching(r"CKR_[A-Z_]{1,40}", [error.ckr]) if isinstance(error, DeviceError) else ""
    return replace(_not_tested(f"{why}, {code}" if code else why, error.hint), detail=str(error))


def _action(error: HsmctlError) -> str:
    """Return the IAM action that an error is about."""
    services = "cloudhsm|cloudwatch|cloudtrail|logs|kms|ec2|secretsmanager|ssm"
    return _matching(rf"(?:{services}):[A-Z][A-Za-z]+", error.what.split()[:1]) or "access"


def _unnamed_mechanisms(facts: TokenFacts) -> str:
    vendor = (found for found in facts.mechanisms if found.number >= _FIRST_VENDOR_NUMBER)
    others = [f"{found.number:#x}" for found in vendor if not found.name.startswith("CLOUDHSM_")]
    if others:
        return f"; it also has {', '.join(others)}"
    return ""


def _matching(pattern: str, texts: Iterable[str]) -> str:
    """Join the texts that match a pattern, so that no name or id from outside is repeated."""
    return ", ".join(sorted(text for text in texts if re.fullmatch(pattern, text)))
