"""The rules about access to a cluster: network, certificates and users, in the form of `cluster_catalogue`."""

from __future__ import annotations

from hsmctl.base.findings import Severity
from hsmctl.base.settings_hints import SET_CUSTOMER_CA
from hsmctl.posture.rules.rule import rule

_CRITICAL, _HIGH, _MEDIUM, _LOW = Severity
_NETWORK = (
    rule(
        "NW-01",
        _CRITICAL,
        "only registered clients can reach the HSMs",
        "anyone who reaches the ports can try to log in, and can zeroize an HSM",
        "hsmctl net exposure CLUSTER",
        "CloudHSM user guide, security groups; NIST SP 800-53 SC-7; PCI DSS 1.3",
    ),
    rule(
        "NW-02",
        _HIGH,
        "HSMs are in subnets without a route to the internet",
        "a wrong rule in a security group would be enough to expose the HSMs",
        "",
        "CloudHSM user guide, best practices for cluster management; AWS FSBP EC2.15",
    ),
    rule(
        "NW-03",
        _HIGH,
        "the cluster's security group has the rules that AWS created",
        "KMS and clients in this group cannot reach the HSMs",
        "hsmctl net explain CLUSTER",
        "CloudHSM user guide, security groups",
    ),
    rule(
        "NW-04",
        _LOW,
        "the cluster's security group opens no other ports and has no stale rules",
        "its rules also apply to every client in the group",
        "hsmctl net exposure CLUSTER",
        "NIST SP 800-53 CM-7",
    ),
    rule(
        "NW-05",
        _MEDIUM,
        "flow logs record connections to the HSMs",
        "it cannot be found out which hosts connected",
        "",
        "AWS FSBP EC2.6; CIS AWS 4.7 (v6.0); NIST SP 800-53 AU-12",
    ),
    rule(
        "NW-06",
        _LOW,
        "the VPC has an endpoint for CloudHSM's API",
        "clients need the internet to look up the HSMs' addresses",
        "",
        "CloudHSM user guide, VPC endpoints; NIST SP 800-53 AC-4",
    ),
    rule(
        "NW-07",
        _MEDIUM,
        "every subnet has two free addresses and assigns no public ones",
        "new HSMs and KMS need an address; a host with a public address is exposed",
        "",
        "KMS developer guide, AWS CloudHSM key stores; AWS FSBP EC2.15",
    ),
)
_CRYPTOGRAPHY = (
    rule(
        "CR-01",
        _HIGH,
        "no certificate of the cluster expires within 30 days",
        "clients refuse the connection; a cluster's own certificates cannot be replaced",
        "hsmctl cluster show CLUSTER -o wide",
        "NIST SP 800-53 SC-12, SC-17",
    ),
    rule(
        "CR-02",
        _CRITICAL,
        "AWS supports the type of the HSMs, and no migration waits for a decision",
        "AWS ends the support of old types and migrates them itself",
        "hsmctl cluster modify CLUSTER --type hsm2m.medium",
        "CloudHSM user guide, deprecations; NIST SP 800-53 SA-22",
    ),
    rule(
        "CR-03",
        _HIGH,
        "the cluster runs in FIPS mode",
        "the FIPS 140-3 certificate does not cover other clusters",
        "create a new cluster in FIPS mode, and copy the keys: the mode cannot be changed",
        "CloudHSM user guide, FIPS validation; NIST SP 800-53 SC-13",
    ),
    rule(
        "CR-04",
        _HIGH,
        "the certificate of the customer CA is kept",
        "without it no new client can check that it talks to your HSMs",
        SET_CUSTOMER_CA,
        "CloudHSM user guide, initialize a cluster",
    ),
    rule(
        "CR-05",
        _MEDIUM,
        "clients need a certificate to connect (mTLS)",
        "a stolen password is enough to use keys from any host that reaches the HSMs",
        "hsmctl mtls status CLUSTER",
        "CloudHSM user guide, mutual TLS; NIST SP 800-53 IA-3",
    ),
)
_USERS = (
    rule(
        "US-01",
        _HIGH,
        "there are at least two admins",
        "if the only admin is locked or lost, nobody can manage users, and AWS cannot help",
        "hsmctl user create NAME --role admin --cluster CLUSTER",
        "CloudHSM user guide, best practices for HSM users",
    ),
    rule(
        "US-02",
        _HIGH,
        "changes of users and of quorum values need the approval of at least two admins",
        "one person alone can create users and reset passwords",
        "",
        "CloudHSM user guide, quorum authentication; PCI DSS 3.7.6; NIST SP 800-53 AC-5",
    ),
    rule(
        "US-03",
        _HIGH,
        "there is at least one approver more than the largest quorum value",
        "if one approver is lost, no change of users is possible again",
        "",
        "CloudHSM user guide, best practices for HSM users",
    ),
    rule(
        "US-04",
        _HIGH,
        "admins log in with MFA",
        "a stolen password is enough to manage all users",
        "",
        "CloudHSM user guide, MFA for users; NIST SP 800-53 IA-2(1); PCI DSS 8.4",
    ),
    rule(
        "US-05",
        _MEDIUM,
        "no user is locked",
        "somebody guessed passwords, or a program has a wrong one",
        "",
        "NIST SP 800-53 AC-2(3), AC-7",
    ),
    rule(
        "US-06",
        _LOW,
        "duties are divided among several crypto users",
        "one password gives access to all keys",
        "hsmctl user create NAME --role crypto-user --cluster CLUSTER",
        "CloudHSM user guide, best practices for HSM users",
    ),
)

ACCESS_RULES = (*_NETWORK, *_CRYPTOGRAPHY, *_USERS)
