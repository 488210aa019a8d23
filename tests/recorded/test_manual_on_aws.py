"""The pages about AWS, followed with an ordinary context on one lab: through sshd, and with closed security groups.

The tests run in their order; each starts from the clusters that the earlier ones left.
"""

import json
from collections.abc import Iterator

import boto3
import pytest
from support.forked_runs import Operator, shell
from support.lab.rehearsal import Rehearsal, rehearsal
from support.manual_page import ManualPage, prepare_reader

PASSPHRASE = "of the CA key"


@pytest.fixture(scope="module")
def lab() -> Iterator[Rehearsal]:
    with rehearsal("--empty --zones 2 --clients 3 --closed-groups") as running:
        prepare_reader(running)
        yield running


@pytest.fixture(scope="module")
def first_cluster(lab: Rehearsal) -> ManualPage:
    new_key = f"-newkey rsa:2048 -keyout ca.key -passout 'pass:{PASSPHRASE}'"
    shell(f"openssl req -x509 {new_key} -subj /CN=Orders -days 3652 -out ca.crt && cp ca.crt chain.pem")
    return ManualPage("first-cluster", lab, "prod.toml", Operator({"": PASSPHRASE}, confirms=True))


def client(lab: Rehearsal, name: str) -> str:
    entry = f'name = "{name}"\nhost = "{name}.internal"\nsource = "{lab.hosts[name].source}"\nsudo = true\n'
    return f"[[context.prod.clients]]\n{entry}"


def password(secret: str) -> str:
    stored = boto3.Session().client("secretsmanager").get_secret_value(SecretId=secret)
    return json.loads(stored["SecretString"])["password"]


def test_create_a_cluster(first_cluster: ManualPage) -> None:
    first_cluster.leave_out("lab up --empty", "--lab cluster up")  # tests/slow/test_cluster_up.py runs them
    first_cluster.follow(until="--dry-run", skip=["iam policy provisioner"])
    assert "secret:hsm/admin2" in first_cluster.run("iam policy provisioner").text
    assert "in the cluster's security group" in first_cluster.run("--dry-run").text
    assert "is ACTIVE with" in first_cluster.run("--confirm orders").text


def test_connect_to_an_existing_cluster(lab: Rehearsal, first_cluster: ManualPage) -> None:
    sink = "--sink secretsmanager:hsm/ops_check"
    first_cluster.type(f"hsmctl -c prod user create ops_check --role crypto-user {sink}")
    operator = Operator({"": password("hsm/ops_check")}, quits_at="orders")
    page = ManualPage("first-look", lab, "first-look.toml", operator)
    results = page.follow()
    assert "No problems in 1 cluster" in results["hsmctl --profile prod --region eu-central-1 status"].text
    assert json.loads((lab.folder / "report.json").read_text())["environment"] == "lab"


def test_add_a_host(lab: Rehearsal, first_cluster: ManualPage) -> None:
    filters = [{"Name": "attachment.instance-id", "Values": [lab.hosts["app3"].source]}]
    (interface,) = boto3.Session().client("ec2").describe_network_interfaces(Filters=filters)["NetworkInterfaces"]
    first_cluster.replacements |= {"GROUP": interface["Groups"][0]["GroupId"], "HOST": "app3"}
    first_cluster.configure(client(lab, "app3"))
    first_cluster.type("hsmctl -c prod net explain --client app3", 1)
    first_cluster.follow(until="--trust-anchor")
    first_cluster.type("hsmctl -c prod net explain --client app3")
    assert "admin2" in first_cluster.type("hsmctl -c prod user list --client app3").text


def test_with_an_offline_ca(lab: Rehearsal, first_cluster: ManualPage) -> None:
    cloudhsm = boto3.Session().client("cloudhsmv2")
    (cluster,) = cloudhsm.describe_clusters()["Clusters"]
    cloudhsm.tag_resource(ResourceId=cluster["ClusterId"], TagList=[{"Key": "Name", "Value": "staging"}])
    first_cluster.configure(f'[context.prod.cluster.orders]\nclients = ["app2"]\n{client(lab, "app2")}')
    first_cluster.run("--trust-anchor chain.pem --confirm", 6)
    ca = f"-CA ca.crt -CAkey ca.key -passin 'pass:{PASSPHRASE}'"
    shell(f"openssl x509 -req -in orders.csr {ca} -set_serial 1 -days 3650 -out orders.crt")
    assert "is ACTIVE with" in first_cluster.run("--signed-cert").text
    assert "clients" in first_cluster.run("help configuration").text
    assert not first_cluster.steps


def test_unattended_use(lab: Rehearsal) -> None:
    shared = password("hsm/admin")
    page = ManualPage("unattended", lab, "prod.toml")
    page.replacements["ROLE"] = "provisioner"
    page.leave_out("operation resume ID")  # tests/access/test_password_change.py interrupts the change
    page.follow()
    assert password("hsm/admin") == shared != password("hsm/staging/admin")
    page.type("hsmctl -c prod user create ann --role crypto-user --cluster staging --sink ssm:/hsm/ann")
