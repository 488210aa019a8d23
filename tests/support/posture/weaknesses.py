"""The weaknesses that the slow tests make in a lab, and the commands that `posture check` prints for each."""

import re
from collections.abc import Mapping
from dataclasses import dataclass

from hsmctl.posture.rules.judge import EVERY_RULE
from hsmctl.posture.rules.log_rules import SERVICE_ROLE

_AWS = "cloudhsmv2|cloudtrail|cloudwatch|ec2|events|iam|kms|logs|s3|s3api|secretsmanager|sns"
_COMMAND = re.compile(
    r"\bhsmctl (?:--region \S* )?(status|timeline|doctor|[a-z]+ [a-z-]+)"
    rf"|(?:^|aws )((?:{_AWS}) (?:mb|subscribe|[a-z]+-[a-z-]+))"
)


def commands(text: str) -> set[str]:
    """The names of the commands of hsmctl and the AWS CLI in a text."""
    return {own or other for own, other in _COMMAND.findall(text)}


@dataclass(frozen=True)
class Weakness:
    """A reason for a rule to fail."""

    make: str
    """The commands that make it; none if the lab has it by then."""
    prints: str
    """The names of the commands that the test must have run for it, separated by commas."""
    undo: str = ""
    """What ends it, if the printed commands only show more about it."""

    @property
    def commands(self) -> set[str]:
        return set(self.prints.split(", "))


def _uses(names: str) -> str:
    return " ".join(f"--attr {name}=true" for name in names.split())


_OPEN = "aws ec2 authorize-security-group-ingress --group-id GROUP"
_PORTS = "IpProtocol=tcp,FromPort=2223,ToPort=2225"
_MEMBERS = f"--group-id GROUP --ip-permissions '{_PORTS},UserIdGroupPairs=[{{GroupId=GROUP}}]'"
_UDP = "security-group-ingress --group-id GROUP --protocol udp --port 53 --cidr 10.0.0.0/8"
_SHORT = """'{"Rules":[{"ID":"short","Status":"Enabled","Filter":{"Prefix":"AWSLogs/"},"Expiration":{"Days":30}}]}'"""
_EVERYBODY = """'{"Statement":[{"Effect":"Allow","Principal":"*","Action":"cloudhsm:DescribeBackups"}]}'"""
_FAULT, _CLEAR, _KEY = "hsmctl lab fault inject", "hsmctl lab fault clear --all", "hsmctl key generate"
_APPROVERS = ("carol", "dave")
_STAYS = "true"
"""For a weakness that does not disturb the later ones, such as an old key beside its replacement."""
_REVOKE = "ec2 revoke-security-group-ingress"
WEAKNESSES: Mapping[str, Weakness] = {
    "AV-02": Weakness("", "hsm add"),
    "AV-09": Weakness(f"{_FAULT} client-stale", "client configure", _CLEAR),
    "LG-01 none": Weakness("", "s3 mb, s3api put-bucket-policy, cloudtrail create-trail"),
    "LG-06": Weakness("", "sns create-topic, sns subscribe, cloudwatch put-metric-alarm"),
    "LG-07": Weakness("", "cloudwatch put-metric-alarm"),
    "LG-08 none": Weakness("", "sns set-topic-attributes, events put-rule, events put-targets"),
    "LG-10": Weakness("", "kms create-key, cloudtrail update-trail"),
    "NW-05": Weakness("", "ec2 create-flow-logs"),
    "NW-06": Weakness("", "ec2 describe-vpcs, ec2 create-security-group, ec2 create-vpc-endpoint"),
    "AV-11": Weakness("", "cluster tag"),
    "BK-03": Weakness("", "backup copy"),
    "BK-05": Weakness(f"{_FAULT} backup-taken && hsmctl backup delete BACKUP", "backup restore"),
    "BK-06": Weakness("", "backup retain"),
    "AV-01": Weakness(f"{_FAULT} hsm-degraded --hsm HSM", "status", _CLEAR),
    "AV-03": Weakness(
        f"{_FAULT} key-attribute --hsm HSM --key db-kek-000",
        "sync repair",
        f"{_CLEAR} && hsmctl sync hold release CLUSTER --reason done",
    ),
    "AV-06": Weakness(f"{_FAULT} net-acl", "net explain", _CLEAR),
    "AV-08": Weakness("", "hsm add"),
    "AV-07": Weakness("hsmctl sync hold set CLUSTER --reason forgotten", "sync hold"),
    "BK-02": Weakness("hsmctl cluster modify CLUSTER --retention 7", "cluster modify"),
    "BK-04": Weakness("hsmctl backup share BACKUP --with 444455556666", "backup unshare"),
    "BK-04 everybody": Weakness(
        f"aws cloudhsmv2 put-resource-policy --resource-arn ARN --policy {_EVERYBODY}",
        "cloudhsmv2 delete-resource-policy",
    ),
    "NW-01": Weakness(f"{_OPEN} --protocol tcp --port 2223-2225 --cidr 0.0.0.0/0", _REVOKE),
    "NW-01 prefix list": Weakness(
        "list=$(aws ec2 create-managed-prefix-list --prefix-list-name office --max-entries 1 "
        "--address-family IPv4 --entries Cidr=127.0.0.0/8 --query PrefixList.PrefixListId --output text) && "
        f'{_OPEN} --ip-permissions "{_PORTS},PrefixListIds=[{{PrefixListId=$list}}]"',
        _REVOKE,
    ),
    "NW-03 ingress": Weakness(f"aws {_REVOKE} {_MEMBERS}", "ec2 authorize-security-group-ingress"),
    "NW-03 egress": Weakness(f"aws ec2 revoke-security-group-egress {_MEMBERS}", "ec2 authorize-security-group-egress"),
    "NW-04": Weakness(f"{_OPEN} --protocol tcp --port 22 --cidr 10.0.0.0/8", _REVOKE),
    "NW-04 UDP": Weakness(f"aws ec2 authorize-{_UDP}", "ec2 describe-security-group-rules", f"aws ec2 revoke-{_UDP}"),
    "NW-07": Weakness(
        "aws ec2 modify-subnet-attribute --subnet-id SUBNET --map-public-ip-on-launch", "ec2 modify-subnet-attribute"
    ),
    "NW-07 full": Weakness(f"{_FAULT} subnet-full", "ec2 describe-network-interfaces", _CLEAR),
    "LG-01 stopped": Weakness("aws cloudtrail stop-logging --name TRAIL", "cloudtrail start-logging"),
    "LG-01 selectors": Weakness(
        "aws cloudtrail put-event-selectors --trail-name TRAIL --event-selectors ReadWriteType=ReadOnly",
        "cloudtrail put-event-selectors",
    ),
    "LG-02": Weakness(
        "aws cloudtrail update-trail --name TRAIL --no-enable-log-file-validation", "cloudtrail update-trail"
    ),
    "LG-03": Weakness(
        f"aws s3api put-bucket-lifecycle-configuration --bucket TRAIL --lifecycle-configuration {_SHORT}",
        "s3api put-bucket-lifecycle-configuration",
    ),
    "LG-05": Weakness(
        "aws logs put-retention-policy --log-group-name /aws/cloudhsm/CLUSTER --retention-in-days 30",
        "logs put-retention-policy",
    ),
    "LG-08 disabled": Weakness("aws events disable-rule --name cloudhsm-deletions", "events put-rule"),
    "KY-03": Weakness(
        f"{_KEY} AES --label kek --for kek && {_KEY} AES --label loose --extractable --attr wrap_with_trusted=false",
        "key lint, key set",
    ),
    "KY-01": Weakness(f"{_KEY} AES --label open --extractable", "key lint, key set"),
    "KY-02": Weakness(f"{_KEY} EC --label root-ca --for ca --extractable", "key generate", _STAYS),
    "KY-05": Weakness(f"{_KEY} EC --label small --size secp256k1", "key generate, key disable", _STAYS),
    "KY-06": Weakness(f"{_KEY} AES --label all {_uses('wrap unwrap encrypt decrypt')}", "key generate, key set"),
    "KY-06 pair": Weakness(f"{_KEY} RSA --label both {_uses('sign unwrap')}", "key generate, key set"),
    "KY-08": Weakness(f"{_KEY} AES --label db-kek-000 --allow-duplicate", "key rename"),
    "US-05": Weakness(
        f"hsmctl user create spare --role admin && {_FAULT} user-locked --hsm HSM --user spare", "user unlock"
    ),
    "US-01": Weakness("hsmctl user delete spare", "user create"),
    "US-06": Weakness("", "user create"),
    "US-02": Weakness(
        " && ".join(f"hsmctl user create {name} --role admin" for name in _APPROVERS), "quorum register, quorum set"
    ),
    "US-04": Weakness("", "user mfa"),
    "US-03": Weakness(
        " && ".join(f"{_FAULT} user-locked --hsm HSM --user {name}" for name in _APPROVERS),
        "user create, quorum register",
    ),
    "US-05 with MFA and approvals": Weakness("", "user unlock"),
}
"""In the order in which they are made in one lab; the first word is the rule that fails."""

UNMADE: Mapping[str, str] = {
    **{
        rule: EVERY_RULE[rule].fix
        for rule in (
            "AV-03",
            "AV-04",
            "AV-05",
            "AV-07",
            "AV-09",
            "BK-01",
            "CR-01",
            "LG-09",
            "NW-01",
            "KY-04",
            "KY-09",
            "KY-10",
        )
    },
    "CR-04": "hsmctl config set customer_ca customerCA.crt --create --context other",
    "BK-07": "hsmctl --region us-east-2 backup list",
    "NW-02": "aws ec2 describe-route-tables --route-table-ids TABLE",
    "LG-01": "aws s3api get-bucket-policy --bucket TRAIL && aws cloudtrail get-trail-status --name TRAIL",
    "LG-04": SERVICE_ROLE,
    "LG-08": "hsmctl posture check --rule LG-01",
    "LG-06": "hsmctl iam policy auditor",
    "KY-07": "hsmctl key generate AES --label old && hsmctl key rotate old --label new",
}
"""The commands for weaknesses that a lab cannot have. They are run, but no check follows."""

IN_OWN_TESTS: Mapping[str, str] = {
    "AV-10": "cluster init",
    "CR-05": "mtls register, client configure, mtls enforce",
    "IA-02": "iam delete-login-profile",
    "IA-04": "iam put-user-policy, iam update-assume-role-policy",
    "IA-07": "iam create-role, iam put-role-policy, iam create-instance-profile, iam add-role-to-instance-profile, "
    "ec2 associate-iam-instance-profile",
}
"""The commands that the tests with a lab of their own run, also in `test_iam_fixes.py` and `test_hardening.py`."""
