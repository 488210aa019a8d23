"""Tests hsmctl's assumptions about CloudHSM's PKCS#11 library, for `hsmctl doctor`.

It logs in once, with a stored password, and checks the library's vendor mechanisms and slots. It also compares the keys
that cloudhsm-cli listed with CloudWatch's key count.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace

from hsmctl.app.assumptions.aws import AwsAssumptions
from hsmctl.app.assumptions.cli import CliAssumptions
from hsmctl.app.assumptions.result import Tested, holds, not_tested, wrong
from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Unreachable, UsageError
from hsmctl.base.findings import FindingLevel
from hsmctl.base.settings.hints import PASSWORD_SOURCE, set_token
from hsmctl.base.text_format import pluralize
from hsmctl.base.time_limit import seconds_left
from hsmctl.connection import Connection
from hsmctl.host.io.cli_answers import BUG_REPORT
from hsmctl.password.places import PasswordPlaces
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.key import CLASS_NUMBERS, ObjectClass
from hsmctl.token.rules.library_setup import UnknownSlot
from hsmctl.token.rules.mechanism import TokenFacts
from hsmctl.token.rules.replica import Replica

_ML_DSA = ("CLOUDHSM_ML_DSA_KEY_PAIR_GEN", "CLOUDHSM_ML_DSA")
_WRAPS = tuple(f"CLOUDHSM_AES_KEY_WRAP_{padding}_PAD" for padding in ("NO", "PKCS5", "ZERO"))
_MECHANISMS = ("CLOUDHSM_AES_GCM", *_WRAPS)
"""The vendor mechanisms that hsmctl uses on every HSM type. A token's mechanism gets one of these names only if it has
the number that hsmctl expects."""
_FIRST_VENDOR_NUMBER = 0x80000000


class LibraryAssumptions:
    """The tests of the library. They run in order after those of cloudhsm-cli, whose results they use.

    A test returns `holds`, `wrong`, a warning, or `not_tested` if something that it needs is missing. A message such as
    "see cli-keys" names the other test that explains why.

    Only the first test, `mechanisms`, opens the library. It leaves the library's description in `_library` and the
    number of certificates in `_certificate_count`, which stay None if it did not get that far. If it could not tell
    which slot is the cluster's, it leaves that error in `_slot_error`.
    """

    def __init__(self, connection: Connection, cluster: Cluster, aws: AwsAssumptions, cli: CliAssumptions) -> None:
        self._connection = connection
        self._cluster = cluster
        self._aws = aws
        self._cli = cli
        self._certificate_count: int | None = None
        self._library: TokenFacts | None = None
        self._slot_error: UnknownSlot | None = None

    def tests(self) -> Mapping[str, Callable[[], Tested]]:
        """Return each test by the name of its assumption."""
        return {
            "mechanisms": self._test_mechanisms,
            "slots": self._test_slots,
            "ml-dsa": self._test_ml_dsa,
            "key-counts": self._test_key_counts,
        }

    def _test_mechanisms(self) -> Tested:
        """Read the library, keep the result for later tests, and test its vendor mechanisms.

        No login is tried if the password would have to be typed, or if cloudhsm-cli's login may have been refused,
        because failed logins lock the user.

        If a configured token cannot be read, the error is raised. An implied one only leaves the assumption untested,
        because the operator never said that the client host has the library.
        """
        connection = self._connection
        try:
            replicas = connection.replicas.for_keys(self._cluster)
        except (UsageError, Unreachable) as error:
            return replace(not_tested("no host or token has the library", error.hint), detail=error.why)
        if not replicas:
            return not_tested("the cluster has no HSM")
        replica = replicas[0]
        if not connection.logins.find(replica).is_stored:
            fix = "say where it is stored: " + set_token(replica.name, password=PASSWORD_SOURCE)
            if replica.is_implied:
                fix = connection.use(PasswordPlaces).missing_login_hint(replica.cluster_id)
            return not_tested("the crypto user's password is not stored", fix)
        if self._cli.has_login_failed:
            return not_tested("the login failed; see cli-keys")
        try:
            facts = connection.token_opener.read([replica], seconds_left(), self._read_library)
        except UnknownSlot as error:
            self._slot_error = error
            return not_tested("the cluster's slot is unknown; see slots")
        except (Conflict, Unreachable) as error:
            if not replica.is_implied:
                raise
            untested = not_tested("the client host has no library that can be used", error.hint)
            return replace(untested, detail=str(error))
        if not facts.is_cloudhsm:
            return not_tested("the PKCS#11 library is not CloudHSM's")
        self._library = facts
        missing = [name for name in _MECHANISMS if not facts.offers(name)]
        if missing:
            return wrong(f"the library lacks {', '.join(missing)}" + _unnamed_mechanisms(facts))
        return holds("the library has the expected vendor mechanisms" + _unnamed_mechanisms(facts))

    def _test_slots(self) -> Tested:
        """Test that a library which serves several clusters has one slot for this cluster.

        hsmctl picks the slot by giving the library a configuration with only this cluster, and assumes that exactly one
        slot remains. `_slot_error` shows that this failed. Success proves something only if the host's own
        configuration has several clusters.
        """
        if self._slot_error:
            return wrong("with one cluster in its configuration, the library has no single slot", str(self._slot_error))
        if self._library is None:
            return not_tested("the library was not read; see mechanisms")
        configurations = [component.configuration for component in self._cli.components if component.name == "pkcs11"]
        if not any(configuration and len(configuration.clusters) > 1 for configuration in configurations):
            return not_tested("the library on the client host has only one cluster")
        return holds("on a host with several clusters, the library has one slot for this one")

    def _read_library(self, _: Replica, token: Token) -> TokenFacts:
        """Count the token's certificates, and return the token's description."""
        self._certificate_count = len(token.objects.find({"class": CLASS_NUMBERS[ObjectClass.CERTIFICATE]}))
        return token.objects.describe()

    def _test_ml_dsa(self) -> Tested:
        """Test that a library which generates ML-DSA keys also lists the expected signing mechanism."""
        if self._library is None:
            return not_tested("the library was not read; see mechanisms")
        can_generate, can_sign = map(self._library.offers, _ML_DSA)
        if not can_generate:
            return not_tested("the library has no ML-DSA")
        if not can_sign:
            return wrong(f"the library lacks {_ML_DSA[1]}")
        return holds(f"the library lists {_ML_DSA[1]}")

    def _test_key_counts(self) -> Tested:
        """Test that CloudWatch's key count equals the number of listed keys, without certificates.

        A lower count is a warning, because the metric may be late. A count that is higher by exactly the number of
        certificates is a warning too. Any other higher count leaves the assumption untested if some crypto users did
        not list their keys (`scope.unlisted`), because the difference may be theirs; otherwise it is a warning.
        """
        if self._cli.listing is None:
            return not_tested("no keys were listed; see cli-keys")
        scope = self._cli.listing.scope
        listed_keys = scope.listed_keys
        certificates = self._certificate_count
        counts = self._aws.key_counts()
        if len(counts) != 1:
            return not_tested(
                "the HSMs report different key counts, or none", Command("sync check", cluster=SAME_CLUSTER)
            )
        (count,) = counts
        says = f"CloudWatch counts {count:,}, and the crypto users see {pluralize(listed_keys, 'key')}"
        if count < listed_keys:
            return Tested(FindingLevel.WARN, says, "if keys are new, wait 10 minutes; otherwise: " + BUG_REPORT)
        if count == listed_keys:
            certificate_note = "certificates are not counted" if certificates else "no certificates were seen"
            return holds(f"{says}; {certificate_note}")
        if certificates and count == listed_keys + certificates:
            says += f" and {pluralize(certificates, 'certificate')}, so a missing certificate looks like a missing key"
            return Tested(FindingLevel.WARN, says)
        if not scope.unlisted:
            return Tested(
                FindingLevel.WARN, says, "if keys were just deleted, wait 10 minutes; otherwise: " + BUG_REPORT
            )
        return not_tested(f"{says}; the others may belong to users that were not listed", scope.fix)


def _unnamed_mechanisms(facts: TokenFacts) -> str:
    """Return a clause that lists the vendor mechanisms unknown to hsmctl; empty if there are none."""
    vendor_mechanisms = (mechanism for mechanism in facts.mechanisms if mechanism.number >= _FIRST_VENDOR_NUMBER)
    unknown_numbers = [
        f"{mechanism.number:#x}" for mechanism in vendor_mechanisms if not mechanism.name.startswith("CLOUDHSM_")
    ]
    if unknown_numbers:
        return f"; it also has {', '.join(unknown_numbers)}"
    return ""
