"""The in-memory world with KMS: hsmctl's own requests go through botocore to the lab's KMS, without a socket."""

import hmac
import json
from dataclasses import replace
from functools import cache
from types import SimpleNamespace

import botocore.session
from botocore.awsrequest import AWSResponse
from botocore.config import Config
from botocore.exceptions import ReadTimeoutError
from cryptography.hazmat.primitives.asymmetric import ec
from support.cluster.safety_check_data import FakeGrounds
from support.command_run import hsmctl
from support.host.memory_clients import ADMIN_PASSWORD
from support.initialization import certificates
from support.schema_check import validate
from support.world import ACCOUNT, CLUSTER, NOW, REGION, World, lab_context, three_hsms, with_clients

from hsmctl.aws.cluster import Certificates
from hsmctl.aws.key_store_listing import AwsKeyStores
from hsmctl.base.secret import Secret
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.kms.io.keys import AwsKmsKeys
from hsmctl.kms.io.network import AwsStoreNetwork
from hsmctl.kms.io.stores import AwsStoreChanges
from hsmctl.lab.aws.kms import EmulatedKms
from hsmctl.lab.aws.kms_session import ConnectionFailed
from hsmctl.lab.aws.kms_state import KmsSurroundings
from hsmctl.lab.aws.protocol import AwsError, AwsRequest, error_answer

KNOWN_PASSWORD = "Known2TheOperator"
_MEMBERS = {"IpProtocol": "tcp", "FromPort": 2223, "ToPort": 2225, "UserIdGroupPairs": [{"GroupId": "sg-0a1b2c3d"}]}
_session = cache(botocore.session.get_session)


@cache
def _ca_and_certificate():
    ca = certificates.root("customer", NOW)
    return ca.pem, ca.sign(certificates.csr(ec.generate_private_key(ec.SECP256R1())), NOW)


class MemoryKmsUser:
    """Implements KmsUserSession on the users and keys that the client hosts show."""

    def __init__(self, world, password):
        self.cluster = world.consoles.cluster
        users = [held.get("kmsuser") for held in self.cluster.users.values()]
        if world.failure or None in users:
            raise ConnectionFailed(world.failure or "USER_NOT_FOUND")
        if any(user.failures >= 5 for user in users):
            raise ConnectionFailed("USER_LOCKED_OUT")
        world.tried.append(password)
        if any(user.password != password for user in users):
            raise ConnectionFailed("INVALID_CREDENTIALS")
        self.world = world

    def change_password(self, password):
        self.world.change_user(password=password)
        return True

    def generate(self, label, key_id):
        self.cluster.keys += (ReportedKey(reference=f"0x{key_id[:16]}", label=label),)
        return f"0x{key_id[:16]}"

    def derive(self, label, key_id, salt):
        return hmac.digest(key_id.encode(), salt, "sha256")

    def delete(self, reference):
        self.cluster.keys = tuple(key for key in self.cluster.keys if key.reference != reference)

    def close(self):
        pass


class KmsWorld(World):
    """A healthy cluster without a key store."""

    def __init__(self, folder):
        super().__init__()
        self.folder = folder
        ca, certificate = _ca_and_certificate()
        (folder / "ca.pem").write_text(ca)
        self.context = replace(lab_context(), customer_ca=folder / "ca.pem")
        self.cluster = replace(three_hsms(), certificates=Certificates(cluster=certificate))
        self.put(self.cluster)
        self.consoles.cluster.keys = (ReportedKey(reference="0x01", label="of-an-application"),)
        self.placement = FakeGrounds()
        self.group = {"GroupId": "sg-0a1b2c3d", "IpPermissions": [_MEMBERS], "IpPermissionsEgress": [_MEMBERS]}
        self.routes = []
        self.failure = ""
        """The ConnectionErrorCode of every login of KMS."""
        self.tried, self.requests = [], []
        """The passwords that KMS logged in with, and the operations and bodies that it got."""
        self.denied, self.lost_requests, self.lost_answers = set(), set(), set()
        """Operations that IAM refuses, and those whose next request or answer is lost."""
        self.start_kms()
        once = Config(retries={"total_max_attempts": 1})
        keys = {"aws_access_key_id": "id", "aws_secret_access_key": "key"}
        self.client = _session().create_client("kms", REGION, endpoint_url="http://127.0.0.1:1", config=once, **keys)
        self.client.meta.events.register("before-send", self._answer)

    def start_kms(self):
        lab = KmsSurroundings(
            account_id=ACCOUNT,
            region=REGION,
            clock=lambda: self.clock.now().timestamp(),
            delay=0.05,
            clusters=lambda: list(map(_record, self.plane.clusters())),
            free_addresses=lambda: {"subnet-c": None} | {each.subnet_id: each.free for each in self.placement.known},
            log_in=lambda cluster, anchor, password: MemoryKmsUser(self, password),
            has_fault=lambda name: False,
        )
        self.kms = EmulatedKms(self.folder, lab, None, moto_has_state=lambda: False)

    def put(self, cluster):
        self.plane.held[cluster.cluster_id] = cluster

    def change_user(self, **changes):
        for held in self.consoles.cluster.users.values():
            held["kmsuser"] = replace(held.get("kmsuser", held["crypto_user"]), **changes)

    def hsmctl(self, context=None, **more):
        def ask(prompt):
            return Secret(KNOWN_PASSWORD if "kmsuser" in prompt else ADMIN_PASSWORD)

        return super().hsmctl(context or self.context, **{**more, "folder": self.folder, "ask": ask})

    def stand_in(self, connection):
        super().stand_in(connection)
        ec2 = SimpleNamespace(
            describe_security_groups=lambda **_: {"SecurityGroups": [self.group]},
            describe_route_tables=lambda **_: {"RouteTables": self.routes},
        )
        real = with_clients(lambda service, _: ec2 if service == "ec2" else self.client)
        real.use = lambda kind: kind(real)
        connection.outside |= {kind: kind(real) for kind in (AwsStoreChanges, AwsKmsKeys, AwsStoreNetwork)}
        connection.key_stores = AwsKeyStores(lambda: real.aws)
        connection.outside[AwsClusterPlacement] = self.placement

    def run(self, line, code=0):
        """Run a command line that must end with this code."""
        ran = hsmctl(self, *line.split(), folder=self.folder)
        assert ran.code == code, ran.out + ran.err
        return ran

    def data(self, line, code=0):
        """The data of a command's JSON answer, checked against its schema."""
        document = self.run(f"{line} -o json", code).document
        validate(document, document["schema"].removeprefix("hsmctl/"))
        return document["data"]

    def connected(self):
        """Create and connect the key store `orders`."""
        self.run(f"kms store create orders --cluster {CLUSTER}")
        self.run("kms store connect")
        return self

    def resume(self):
        """Resume the last operation."""
        last = self.hsmctl().operations.all()[-1]
        return self.run(f"operation resume {last.operation_id} --confirm {last.confirmation}")

    @property
    def store(self):
        (store,) = self.client.describe_custom_key_stores()["CustomKeyStores"]
        return store

    def _answer(self, request, **_):
        headers = {"x-amz-target": request.headers["X-Amz-Target"].decode()}
        call = AwsRequest(access_key_id="id", region=REGION, service="kms", headers=headers, body=request.body)
        _lose(call, self.lost_requests)
        self.requests.append((call.operation, json.loads(call.body)))
        try:
            denial = error_answer(AwsError("AccessDeniedException", "no policy allows it"), headers)
            answer = denial if call.operation in self.denied else self.kms.answer(call)
        except AwsError as error:
            answer = error_answer(error, headers)
        _lose(call, self.lost_answers)
        return AWSResponse(request.url, answer.status, {}, SimpleNamespace(stream=lambda: [answer.body]))


def _lose(call, operations):
    if call.operation in operations:
        operations.remove(call.operation)
        raise ReadTimeoutError(endpoint_url="kms")


def _record(cluster):
    """The cluster with the members that KMS reads."""
    same = {name: getattr(cluster, name) for name in ("cluster_id", "state", "subnets", "active_hsms")}
    return SimpleNamespace(certificates={"ClusterCertificate": cluster.certificates.cluster}, **same)
