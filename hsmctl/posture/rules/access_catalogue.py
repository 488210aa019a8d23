"""The rules about access to a cluster: network, certificates and users, in the form of `cluster_catalogue`."""

from __future__ import annotations

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.findings import Severity
from hsmctl.base.settings.hints import SET_CUSTOMER_CA
from hsmctl.posture.rules.rule import rule

_CRITICAL, _HIGH, _MEDIUM, _LOW = Severity
_NETWORK = (
    rule(
        "NW-01",
        _CRITICAL,
        "only registered clients should be able to reach the HSMs",
        "anyone who reaches the ports can try to log in, and can zeroize an HSM",
        Command("net exposure", cluster=SAME_CLUSTER),
        "CloudHSM user guide, security groups; NIST SP 800-53 SC-7; PCI DSS 1.3",
    ),
    rule(
        "NW-02",
        _HIGH,
        "HSMs should be in subnets without a route to the internet",
        "a wrong rule in a security group would be enough to expose the HSMs",
        "",
        "CloudHSM user guide, best practices for cluster management; AWS FSBP EC2.15",
    ),
    rule(
        "NW-03",
        _HIGH,
        "the cluster's security group should keep the rules that AWS created",
        "KMS and clients in this group cannot reach the HSMs",
        Command("net explain", cluster=SAME_CLUSTER),
        "CloudHSM user guide, security groups",
    ),
    rule(
        "NW-04",
        _LOW,
        "the cluster's security group should open no other ports and have no stale rules",
        "its rules also apply to every client in the group",
        Command("net exposure", cluster=SAME_CLUSTER),
        "NIST SP 800-53 CM-7",
    ),
    rule(
        "NW-05",
        _MEDIUM,
        "VPC flow logs should record connections to the HSMs",
        "you cannot find out which hosts connected",
        "",
        "AWS FSBP EC2.6; CIS AWS 4.7 (v6.0); NIST SP 800-53 AU-12",
    ),
    rule(
        "NW-06",
        _LOW,
        "the VPC should have an endpoint for the CloudHSM API",
        "clients need the internet to look up the HSMs' addresses",
        "",
        "CloudHSM user guide, VPC endpoints; NIST SP 800-53 AC-4",
    ),
    rule(
        "NW-07",
        _MEDIUM,
        "every subnet should have two free addresses and not assign public ones",
        "new HSMs and KMS need an address; a host with a public address is exposed",
        "",
        "KMS developer guide, AWS CloudHSM key stores; AWS FSBP EC2.15",
    ),
)
_CRYPTOGRAPHY = (
    rule(
        "CR-01",
        _HIGH,
        "certificates should be valid for more than 30 days, and the cluster's should use SHA-2",
        "connections and signatures are refused; a cluster's own certificates cannot be replaced",
        Command("cluster show", cluster=SAME_CLUSTER, options={"-o": "wide"}),
        "NIST SP 800-53 SC-12, SC-17",
    ),
    rule(
        "CR-02",
        _CRITICAL,
        "the HSM type should be supported by AWS, with no migration pending",
        "AWS ends support for old types and migrates them automatically",
        Command("cluster modify", cluster=SAME_CLUSTER, options={"--type": "hsm2m.medium"}),
        "CloudHSM user guide, deprecations; NIST SP 800-53 SA-22",
    ),
    rule(
        "CR-03",
        _HIGH,
        "the cluster should run in FIPS mode",
        "the FIPS 140-3 certificate does not cover other clusters",
        "create a new cluster in FIPS mode, and copy the keys: the mode cannot be changed",
        "CloudHSM user guide, FIPS validation; NIST SP 800-53 SC-13",
    ),
    rule(
        "CR-04",
        _HIGH,
        "the customer CA certificate should be available",
        "without it, new clients cannot verify that they are connected to your HSMs",
        SET_CUSTOMER_CA,
        "CloudHSM user guide, initialize a cluster",
    ),
    rule(
        "CR-05",
        _MEDIUM,
        "client certificates (mTLS) should be required",
        "a stolen password is enough to use keys from any host that reaches the HSMs",
        "",
        "CloudHSM user guide, mutual TLS; NIST SP 800-53 IA-3",
    ),
)
_USERS = (
    rule(
        "US-01",
        _HIGH,
        "there should be at least two admins",
        "if the only admin is locked or lost, nobody can manage users, and AWS cannot help",
        Command("user create", Blank("NAME"), cluster=SAME_CLUSTER, options={"--role": "admin"}),
        "CloudHSM user guide, best practices for HSM users",
    ),
    # Advice is printed in this order. MFA comes before the quorum, which would have to approve each enrolment.
    rule(
        "US-04",
        _HIGH,
        "admins should use MFA",
        "a stolen password is enough to manage all users",
        "",
        "CloudHSM user guide, MFA for users; NIST SP 800-53 IA-2(1); PCI DSS 8.4",
    ),
    rule(
        "US-02",
        _HIGH,
        "user and quorum changes should require approval by at least two admins",
        "one person alone can create users and reset passwords",
        "",
        "CloudHSM user guide, quorum authentication; PCI DSS 3.7.6; NIST SP 800-53 AC-5",
    ),
    rule(
        "US-03",
        _HIGH,
        "there should be at least one more approver than the largest quorum value",
        "if one approver is lost, users can never be changed again",
        "",
        "CloudHSM user guide, best practices for HSM users",
    ),
    rule(
        "US-05",
        _MEDIUM,
        "no user should be locked",
        "someone may be guessing passwords, or an application has a wrong one",
        "",
        "NIST SP 800-53 AC-2(3), AC-7",
    ),
    rule(
        "US-06",
        _LOW,
        "duties should be divided among several crypto users",
        "one password gives access to all keys",
        Command("user create", Blank("NAME"), cluster=SAME_CLUSTER, options={"--role": "crypto-user"}),
        "CloudHSM user guide, best practices for HSM users",
    ),
)

ACCESS_RULES = (*_NETWORK, *_CRYPTOGRAPHY, *_USERS)
