"""The catalogue of the `key lint` rules KY-01 to KY-10: what each requires, why, and how to fix a violation.

The checks are in `attribute_checks`, `key_age` and `sharing`. For each key they return `Broken`, `Doubt` or None.
`lint` combines a `Broken` with its rule and key into a `Violation`.
"""

from dataclasses import dataclass
from typing import NamedTuple

from hsmctl.agent.curves import P384
from hsmctl.base.command import SAME_CLUSTER, Blank, Command, fill_blank
from hsmctl.base.findings import RuleSeverity
from hsmctl.key.rules.lost_uses import what_stops
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.pkcs11_uri import uri_to_type


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule:
    """One rule."""

    rule_id: str
    severity: RuleSeverity
    says: str
    """The requirement."""
    why: str
    """The consequence of a violation."""
    fix: str
    """The next steps, separated by semicolons; KEY stands for the key's URI."""
    stops: str = ""
    """What no longer works after the fix."""
    basis: str
    """The source of the rule."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Violation:
    """A violation of a rule by one key."""

    rule: Rule
    key: Key
    saw: str
    """The violation, such as `is extractable`."""
    step: str = ""
    """The fix for this key, if the rule's general one does not fit; otherwise empty."""
    stops: str = ""
    """What no longer works after the fix."""
    fingerprint: str = ""
    """The `x-fingerprint` that makes the key's URI unique; empty if none is needed."""
    reference: str = ""
    """The key-reference, if it is known and the label does not identify the key."""
    surplus_use: str = ""
    """The use to turn off, if the key combines two that conflict."""
    is_overshared: bool = False
    """Whether it is shared with too many users."""
    shares_id: bool = False
    """Whether another key has its id."""

    @property
    def fix(self) -> str:
        """The next step, as a command for this key."""
        return fill_blank(
            self.step or self.rule.fix, "KEY", self.reference or uri_to_type(self.key.identity, self.fingerprint)
        )


class Doubt(NamedTuple):
    """Why something could not be checked or read, and how to make that possible."""

    why: str
    fix: str


class Broken(NamedTuple):
    """A check's result for a key that violates its rule.

    `saw` is the violation, and `step` an optional specific fix.
    """

    saw: str
    step: str = ""
    surplus_use: str = ""
    """The use to turn off, if the key combines two that conflict."""
    is_overshared: bool = False
    shares_id: bool = False
    stops: str = ""
    """What no longer works after the fix in `step`."""


TRUST_WRAPPING_KEY = Command("key set", Blank("WRAPPING_KEY"), "trusted=true", cluster=SAME_CLUSTER)
_DISABLING_STOPS = (
    "applications can no longer use the disabled key, not even to decrypt, unwrap or verify what it protected"
)

RULES = {
    rule.rule_id: rule
    for rule in (
        Rule(
            rule_id="KY-01",
            severity=RuleSeverity.HIGH,
            says="private and secret keys should not be extractable",
            why="anyone who can use a wrapping key can export it from the HSM",
            fix=Command("key set", Blank("KEY"), "extractable=false", cluster=SAME_CLUSTER)
            + "; or --allow LABEL, if it must be extractable",
            stops=what_stops({"extractable": False}),
            basis="NIST SP 800-57 part 1, 6.2.1.3; PCI DSS 3.6.1.2",
        ),
        Rule(
            rule_id="KY-02",
            severity=RuleSeverity.MEDIUM,
            says="CA keys should be generated on the HSM and never be extractable",
            why="a copy may exist outside the HSM and could sign as the CA",
            fix=Command("key generate", "EC", cluster=SAME_CLUSTER, options={"--for": "ca", "--label": Blank("NEW")})
            + ", in a new key ceremony",
            basis="PCI DSS 3.6.1; CA/B baseline requirements 6.2",
        ),
        Rule(
            rule_id="KY-03",
            severity=RuleSeverity.HIGH,
            says="extractable keys should be wrappable only by trusted keys",
            why="anyone who knows the wrapping key's value can read the key",
            fix=TRUST_WRAPPING_KEY
            + "; "
            + Command("key set", Blank("KEY"), "wrap_with_trusted=true", cluster=SAME_CLUSTER)
            + ", which cannot be undone",
            stops=what_stops({"wrap_with_trusted": True}),
            basis="PKCS#11 wrap attacks; NIST SP 800-57 part 1, 6.2",
        ),
        Rule(
            rule_id="KY-04",
            severity=RuleSeverity.HIGH,
            says="trusted wrapping keys should not be extractable",
            why="a copy of it can unwrap everything that it wrapped",
            fix="wrap its keys again with a trusted, non-extractable key; "
            + Command("key disable", Blank("KEY"), cluster=SAME_CLUSTER),
            stops=_DISABLING_STOPS,
            basis="dual control",
        ),
        Rule(
            rule_id="KY-05",
            severity=RuleSeverity.HIGH,
            says="keys should have a NIST-approved type and length",
            why="it may be too weak, or fail an audit",
            fix=Command(
                "key generate", "EC", cluster=SAME_CLUSTER, options={"--size": P384.name, "--label": Blank("NEW")}
            )
            + ", or another approved type; "
            + Command("key disable", Blank("KEY"), cluster=SAME_CLUSTER),
            stops=_DISABLING_STOPS,
            basis="NIST SP 800-57 part 1, tables 2 and 4; SP 800-131A; SP 800-186",
        ),
        Rule(
            rule_id="KY-06",
            severity=RuleSeverity.MEDIUM,
            says="each key should have a single purpose",
            why="one operation can expose what the other protects",
            fix=Command("key generate", "AES", cluster=SAME_CLUSTER, options={"--for": "data", "--label": Blank("NEW")})
            + ", for a second key; move the applications and their data to it; "
            + Command("key set", Blank("KEY"), Blank("USE=false"), cluster=SAME_CLUSTER),
            basis="NIST SP 800-57 part 1, 5.2",
        ),
        Rule(
            rule_id="KY-07",
            severity=RuleSeverity.MEDIUM,
            says="keys should be rotated within their cryptoperiod",
            why="the longer a key is used, the more data its compromise exposes",
            fix=Command("key rotate", Blank("KEY"), cluster=SAME_CLUSTER, options={"--label": Blank("NEW")}),
            basis="NIST SP 800-57 part 1, 5.3.6; PCI DSS 3.7.4",
        ),
        Rule(
            rule_id="KY-08",
            severity=RuleSeverity.LOW,
            says="every key should have a label, and share label and id only with its other half",
            why="it is unclear which key a program uses",
            fix=Command("key rename", Blank("KEY"), Blank("NEW"), cluster=SAME_CLUSTER),
            basis="NIST SP 800-53 CM-8",
        ),
        Rule(
            rule_id="KY-09",
            severity=RuleSeverity.MEDIUM,
            says="keys should be shared with few users, and CA keys should require a quorum",
            why="every user it is shared with can use it, and one person alone can change it",
            fix="cloudhsm-cli key unshare, for users who do not need it",
            basis="PCI DSS 3.7.6, dual control; NIST SP 800-53 AC-5",
        ),
        Rule(
            rule_id="KY-10",
            severity=RuleSeverity.MEDIUM,
            says="no temporary hsmctl transport keys should remain",
            why="it can still wrap other keys",
            fix="the next key copy or key import to this cluster or token deletes it",
            basis="hsmctl deletes transport keys after each copy",
        ),
    )
}
"""All rules, by id."""
