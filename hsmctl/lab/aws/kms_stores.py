"""Operations on key stores (KMS developer guide: create-keystore, connect-keystore, fix-keystore, update-keystore)."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, TypeVar

from hsmctl.aws.cluster import ClusterState
from hsmctl.lab.aws.cloudhsm_state import ClusterRecord
from hsmctl.lab.aws.json_model import Members
from hsmctl.lab.aws.kms_session import ConnectionFailed
from hsmctl.lab.aws.kms_state import Entry, KmsState, api_members
from hsmctl.lab.aws.protocol import AwsError

if TYPE_CHECKING:
    from hsmctl.lab.aws.kms_session import ClusterSession

T = TypeVar("T")
_MOST_STORES = 10
_SETTINGS = ("CustomKeyStoreName", "CloudHsmClusterId", "TrustAnchorCertificate")


def finish_connecting(state: KmsState) -> None:
    """Connect the key stores that have been CONNECTING long enough; KMS then changes the password of its user."""
    for store in state.stores:
        if store["ConnectionState"] == "CONNECTING" and state.lab.clock() >= store["since"] + state.lab.delay:
            password = secrets.token_hex(16)
            try:
                if _log_in(state, store).change_password(password):
                    store["password"] = password
                store["ConnectionState"] = "CONNECTED"
            except ConnectionFailed as failed:
                _log_out(state, store)
                store.update(ConnectionState="FAILED", ConnectionErrorCode=str(failed))


def in_cluster(state: KmsState, store: Entry, work: Callable[[ClusterSession], T]) -> T:
    """Work as kmsuser in the cluster of a connected key store; a lost session is opened again once.

    If the work fails, the connection state stays, as in AWS.
    """
    if store["ConnectionState"] != "CONNECTED":
        raise AwsError("KMSInvalidStateException", f"{store['CustomKeyStoreId']} is not connected.")
    if session := state.sessions.get(store["CustomKeyStoreId"]):
        try:
            return work(session)
        except ConnectionFailed:
            _log_out(state, store)
    try:
        return work(_log_in(state, store))
    except ConnectionFailed as failed:
        _log_out(state, store)
        message = f"KMS cannot use {store['CloudHsmClusterId']}: {failed.__cause__ or failed}"
        raise AwsError("KMSInvalidStateException", message) from failed


def check_connection(store: Entry, *allowed: str) -> None:
    """Refuse a request unless the key store has one of these connection states."""
    if store["ConnectionState"] not in allowed:
        message = f"{store['CustomKeyStoreId']} is {store['ConnectionState']}."
        raise AwsError("CustomKeyStoreInvalidStateException", message)


def redundant_cluster(state: KmsState, cluster_id: str) -> ClusterRecord:
    """The cluster; raises AwsError unless it is ACTIVE and has ACTIVE HSMs in two zones."""
    cluster = state.cluster(cluster_id)
    if cluster is None:
        raise AwsError("CloudHsmClusterNotFoundException", f"{cluster_id} is not in this account and region.")
    if cluster.state is not ClusterState.ACTIVE:
        raise AwsError("CloudHsmClusterNotActiveException", f"{cluster_id} is {cluster.state.upper()}.")
    if len({hsm.zone for hsm in cluster.active_hsms}) < 2:
        message = f"{cluster_id} needs at least two active HSMs in different Availability Zones."
        raise AwsError("CloudHsmClusterInvalidConfigurationException", message)
    return cluster


def _describe(state: KmsState, asked: Members) -> Members:
    wanted = {"CustomKeyStoreId", "CustomKeyStoreName"} & asked.keys()
    found = [api_members(store) for store in state.stores if all(store[name] == asked[name] for name in wanted)]
    if wanted and not found:
        raise AwsError("CustomKeyStoreNotFoundException", "There is no such custom key store.")
    return {"CustomKeyStores": found, "Truncated": False}


def _create(state: KmsState, asked: Members) -> Members:
    if missing := {*_SETTINGS, "KeyStorePassword"} - asked.keys():
        raise AwsError("ValidationException", f"{', '.join(sorted(missing))} must be given.")
    wanted = {name: asked[name] for name in _SETTINGS}
    wanted.update(password=asked["KeyStorePassword"], ConnectionState="DISCONNECTED")
    same = next((store for store in state.stores if wanted.items() <= store.items()), None)
    return {"CustomKeyStoreId": (same or _add(state, wanted))["CustomKeyStoreId"]}


def _add(state: KmsState, store: Entry) -> Entry:
    _check_name(state, store["CustomKeyStoreName"])
    certificate = redundant_cluster(state, store["CloudHsmClusterId"]).certificates["ClusterCertificate"]
    if any(_certificate(state, other) == certificate for other in state.stores):
        raise AwsError("CloudHsmClusterInUseException", "The cluster, or one related to it, has a custom key store.")
    _check_anchor(store["TrustAnchorCertificate"], certificate)
    if len(state.stores) >= _MOST_STORES:
        raise AwsError("LimitExceededException", f"The account has {_MOST_STORES} custom key stores.")
    store.update(CustomKeyStoreId=f"cks-{secrets.token_hex(9)[1:]}", CustomKeyStoreType="AWS_CLOUDHSM")
    store.update(CreationDate=state.lab.clock(), certificate=certificate)
    state.stores.append(store)
    return store


def _connect(state: KmsState, asked: Members) -> Members:
    store = state.store(asked)
    check_connection(store, "DISCONNECTED", "CONNECTING", "CONNECTED")
    if store["ConnectionState"] == "DISCONNECTED":
        store.update(ConnectionState="CONNECTING", since=state.lab.clock())
    return {}


def _disconnect(state: KmsState, asked: Members) -> Members:
    store = state.store(asked)
    check_connection(store, "CONNECTED", "CONNECTING", "FAILED")
    _log_out(state, store)
    store.update(ConnectionState="DISCONNECTED", ConnectionErrorCode=None)
    return {}


def _update(state: KmsState, asked: Members) -> Members:
    store = state.store(asked)
    only_name = asked.keys() <= {"CustomKeyStoreId", "NewCustomKeyStoreName"}
    check_connection(store, "DISCONNECTED", *(["CONNECTED"] if only_name else []))
    _check_name(state, asked.get("NewCustomKeyStoreName"))
    if cluster_id := asked.get("CloudHsmClusterId"):
        if redundant_cluster(state, cluster_id).certificates["ClusterCertificate"] != _certificate(state, store):
            raise AwsError("CloudHsmClusterNotRelatedException", f"{cluster_id} has another cluster certificate.")
        store["CloudHsmClusterId"] = cluster_id
    store["CustomKeyStoreName"] = asked.get("NewCustomKeyStoreName", store["CustomKeyStoreName"])
    store["password"] = asked.get("KeyStorePassword", store.get("password", ""))
    return {}


def _delete(state: KmsState, asked: Members) -> Members:
    store = state.store(asked)
    check_connection(store, "DISCONNECTED")
    if any(key.get("CustomKeyStoreId") == store["CustomKeyStoreId"] for key in state.keys):
        raise AwsError("CustomKeyStoreHasCMKsException", "The custom key store contains KMS keys.")
    state.stores.remove(store)
    return {}


def _log_in(state: KmsState, store: Entry) -> ClusterSession:
    cluster = state.cluster(store["CloudHsmClusterId"])
    if cluster is None:
        raise ConnectionFailed("CLUSTER_NOT_FOUND")
    free = [count for name, count in state.lab.free_addresses().items() if name in cluster.subnets.values()]
    for code, applies in (
        ("INTERNAL_ERROR", state.lab.has_fault("kms-failing")),
        ("SUBNET_NOT_FOUND", None in free),
        ("INSUFFICIENT_FREE_ADDRESSES_IN_SUBNET", 0 in free),
        ("INSUFFICIENT_CLOUDHSM_HSMS", not cluster.active_hsms),
    ):
        if applies:
            raise ConnectionFailed(code)
    session = state.lab.log_in(cluster, store["TrustAnchorCertificate"], store.get("password", ""))
    state.sessions[store["CustomKeyStoreId"]] = session
    return session


def _log_out(state: KmsState, store: Entry) -> None:
    if session := state.sessions.pop(store["CustomKeyStoreId"], None):
        session.close()


def _certificate(state: KmsState, store: Entry) -> str | None:
    """The certificate of the key store's cluster; older labs did not keep it with the key store."""
    cluster = state.cluster(store["CloudHsmClusterId"])
    if cluster:
        return cluster.certificates["ClusterCertificate"]
    return store.get("certificate")


def _check_name(state: KmsState, name: str | None) -> None:
    if any(store["CustomKeyStoreName"] == name for store in state.stores):
        raise AwsError("CustomKeyStoreNameInUseException", "The name is in use.")


def _check_anchor(anchor: str, certificate: str) -> None:
    from cryptography.exceptions import InvalidSignature
    from cryptography.x509 import load_pem_x509_certificate as load

    try:
        load(certificate.encode()).verify_directly_issued_by(load(anchor.encode()))
    except (ValueError, TypeError, InvalidSignature) as error:
        raise AwsError("IncorrectTrustAnchorException", "The trust anchor is not that of the cluster.") from error


OPERATIONS: Mapping[str, Callable[[KmsState, Members], Members]] = {
    "DescribeCustomKeyStores": _describe,
    "CreateCustomKeyStore": _create,
    "ConnectCustomKeyStore": _connect,
    "DisconnectCustomKeyStore": _disconnect,
    "UpdateCustomKeyStore": _update,
    "DeleteCustomKeyStore": _delete,
}
