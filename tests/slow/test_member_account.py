"""A well-run member account of an organization passes `posture check` without waivers.

The lab has no organization, so its trail, its bucket and its denial of regions are answered before a request leaves.
"""

import io
import json
import re
import time
from pathlib import Path

import boto3
import pytest
from botocore.awsrequest import AWSResponse
from botocore.handlers import BUILTIN_HANDLERS
from support.forked_runs import ANY, Operator, data, hsmctl, own_lab, shell
from urllib3 import HTTPResponse

pytestmark = pytest.mark.slow
PASSWORD = "SetByTheOperator1"
MANAGEMENT = "444455556666"
ALLOWED_REGIONS = ("us-east-1", "eu-west-1")
TRAIL = {
    "Name": "all-accounts",
    "TrailARN": f"arn:aws:cloudtrail:eu-west-1:{MANAGEMENT}:trail/all-accounts",
    "HomeRegion": "eu-west-1",
    "S3BucketName": "log-archive",
    "KmsKeyId": f"arn:aws:kms:eu-west-1:{MANAGEMENT}:key/1234abcd-12ab-34cd-56ef-1234567890ab",
    **dict.fromkeys(("IsMultiRegionTrail", "IsOrganizationTrail", "LogFileValidationEnabled"), True),
}
ALARMS = {
    "HsmUnhealthy": ("Maximum", "GreaterThanOrEqualToThreshold", 1),
    "HsmKeysTokenOccupied": ("Maximum", "GreaterThanOrEqualToThreshold", 2500),
    "HsmSessionCount": ("Maximum", "GreaterThanOrEqualToThreshold", 800),
    "HsmUsersAvailable": ("Minimum", "LessThanThreshold", 100),
}


def test_a_well_run_member_account_passes() -> None:
    with own_lab("--hsms 3 --seed-keys 0"):
        aws = boto3.Session()
        (cluster,) = aws.client("cloudhsmv2").describe_clusters()["Clusters"]
        prepare_cluster(cluster["ClusterId"])
        prepare_roles(aws)
        prepare_records(aws, cluster)

        shown = data("posture check", codes=ANY, prepare=join_organization)
        seen = [(row["rule"], each["outcome"], each["says"]) for row in shown["rules"] for each in row["observations"]]
        assert [each for each in seen if each[1] not in ("kept", "not-applicable")] == []
        assert shown["exit"] == 0
        foreign = " ".join(says for _, outcome, says in seen if outcome == "not-applicable")
        assert all(owner in foreign for owner in ("Identity Center", MANAGEMENT, "KMS key store"))


def prepare_cluster(cluster_id: str) -> None:
    """A connected key store, three admins with MFA under quorum, and a backup that is kept in two regions."""
    admins = ("alice", "bob", "admin")
    passwords = dict.fromkeys(("alice", "bob", "app", "kmsuser", "again"), PASSWORD)
    operator = Operator({**passwords, "admin": Path("lab/secrets/admin").read_text()}, confirms=True)
    backup = data("backup list", "[0].backup_id")
    for name in admins:
        shell(f"openssl genrsa -out {name}.pem 2048 && chmod 600 {name}.pem")
    app_password = Path("app.password").absolute()
    app_password.touch(0o600)
    app_password.write_text(PASSWORD)
    for line in (
        f"cluster tag {cluster_id} owner=security environment=production",
        f"backup retain {backup}",
        f"backup copy {backup} --to eu-west-1",
        "kms store create orders",
        "kms store connect",
        "kms key create --alias invoices",
        "user create app --role crypto-user",
        f"config set passwords.app file:{app_password}",
        *(f"user create {name} --role admin" for name in admins[:2]),
        *(f"user mfa enrol {name} --key {name}.pem" for name in admins),
        *(f"quorum register {name} --key {name}.pem --admin-key {name}.pem" for name in admins),
        *(f"quorum set {service} 2 --admin-key admin.pem" for service in ("user", "quorum")),
    ):
        hsmctl(line, operator=operator)


def prepare_roles(aws: boto3.Session) -> None:
    """Administrators of Identity Center and the organization, a role for emergencies, and one for the client host."""
    iam, account = aws.client("iam"), aws.client("sts").get_caller_identity()["Account"]

    def role(name: str, policy: str, path: str = "/", **trust: object) -> None:
        iam.create_role(
            RoleName=name, Path=path, AssumeRolePolicyDocument=allow(**{"Action": "sts:AssumeRole", **trust})
        )
        iam.put_role_policy(RoleName=name, PolicyName="own", PolicyDocument=policy)

    everything = allow(Action="*", Resource="*")
    role(
        "AWSReservedSSO_AdministratorAccess_0123456789abcdef",
        everything,
        "/aws-reserved/sso.amazonaws.com/",
        Principal={"Federated": f"arn:aws:iam::{account}:saml-provider/AWSSSO_0123_DO_NOT_DELETE"},
        Action=["sts:AssumeRoleWithSAML", "sts:TagSession"],
    )
    role("OrganizationAccountAccessRole", everything, Principal={"AWS": f"arn:aws:iam::{MANAGEMENT}:root"})
    mfa = {"Bool": {"aws:MultiFactorAuthPresent": "true"}}
    role("break-glass", hsmctl("iam policy break-glass").out, Principal={"AWS": account}, Condition=mfa)
    role("app", hsmctl("iam policy viewer").out, Principal={"Service": "ec2.amazonaws.com"})
    iam.create_instance_profile(InstanceProfileName="app")
    iam.add_role_to_instance_profile(InstanceProfileName="app", RoleName="app")
    ec2 = aws.client("ec2")
    host = ec2.describe_instances()["Reservations"][0]["Instances"][0]["InstanceId"]
    ec2.associate_iam_instance_profile(InstanceId=host, IamInstanceProfile={"Name": "app"})


def prepare_records(aws: boto3.Session, cluster: dict) -> None:
    """Alarms and an event rule that reach a subscriber, flow logs, and an endpoint for the API."""
    sns, events, ec2 = (aws.client(name) for name in ("sns", "events", "ec2"))
    topic = sns.create_topic(Name="pager")["TopicArn"]
    senders = {"Service": ["cloudwatch.amazonaws.com", "events.amazonaws.com"]}
    policy = allow(Principal=senders, Action="sns:Publish", Resource=topic)
    sns.set_topic_attributes(TopicArn=topic, AttributeName="Policy", AttributeValue=policy)
    sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=topic.replace(":sns:", ":sqs:"))
    for metric, (statistic, operator, threshold) in ALARMS.items():
        aws.client("cloudwatch").put_metric_alarm(
            AlarmName=metric,
            Namespace="AWS/CloudHSM",
            MetricName=metric,
            Dimensions=[{"Name": "ClusterId", "Value": cluster["ClusterId"]}],
            Statistic=statistic,
            Period=300,
            EvaluationPeriods=1,
            Threshold=threshold,
            ComparisonOperator=operator,
            AlarmActions=[topic],
        )
    events.put_rule(Name="cloudhsm", EventPattern='{"source": ["aws.cloudhsm"]}')
    events.put_targets(Rule="cloudhsm", Targets=[{"Id": "1", "Arn": topic}])
    aws.client("s3").create_bucket(Bucket="flows")
    ec2.create_flow_logs(
        ResourceType="VPC",
        ResourceIds=[cluster["VpcId"]],
        TrafficType="ALL",
        LogDestinationType="s3",
        LogDestination="arn:aws:s3:::flows",
    )
    ec2.create_vpc_endpoint(
        VpcEndpointType="Interface",
        VpcId=cluster["VpcId"],
        ServiceName="com.amazonaws.us-east-1.cloudhsmv2",
        SubnetIds=list(cluster["SubnetMapping"].values()),
        PrivateDnsEnabled=True,
    )


def allow(**statement: object) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **statement}]})


def join_organization() -> None:
    BUILTIN_HANDLERS.append(("before-send", answer_as_organization))


def answer_as_organization(request, event_name: str, **_) -> AWSResponse | None:
    """The answer that a member account gets, or None to ask the lab."""
    operation = event_name.rpartition(".")[2]
    region = re.search(rb"Credential=\w+/\d+/([\w-]+)/", request.headers["Authorization"])[1].decode()
    answers = {
        "DescribeTrails": {"trailList": [TRAIL]},
        "GetTrailStatus": {"IsLogging": True, "LatestDeliveryTime": time.time()},
        "GetEventSelectors": {"EventSelectors": [{"ReadWriteType": "All", "IncludeManagementEvents": True}]},
    }
    if region not in ALLOWED_REGIONS:
        why = (
            f"User is not authorized to perform: cloudhsm:{operation} with an explicit deny in a service control policy"
        )
        status, body = 400, json.dumps({"__type": "AccessDeniedException", "Message": why})
    elif operation in answers:
        status, body = 200, json.dumps(answers[operation])
    elif TRAIL["S3BucketName"] in request.url.partition("?")[0]:
        status, body = 403, "<Error><Code>AccessDenied</Code><Message>Access Denied</Message></Error>"
    else:
        return None
    return AWSResponse(request.url, status, {}, HTTPResponse(io.BytesIO(body.encode()), preload_content=False))
