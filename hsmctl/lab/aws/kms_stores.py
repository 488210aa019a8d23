"""The operations on CloudHSM key stores in the lab's emulated KMS.

`kms.py` calls a function of `OPERATIONS` with the KMS state and the request's members. Connecting a key store really
logs in to the lab's HSMs as `kmsuser`. In a key store's record, capitalized names are those of the KMS API, and
lower-case ones are internal. The behaviour follows the KMS developer guide (create-keystore, connect-keystore,
fix-keystore, update-keystore).
"""

import secrets
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from hsmctl.aws.cluster import ClusterState
from hsmctl.lab.aws.cloudhsm_state import ClusterRecord
from hsmctl.lab.aws.json_model import Members
from hsmctl.lab.aws.kms_session import ConnectionFailed
from hsmctl.lab.aws.kms_state import Entry, KmsState, api_members
from hsmctl.lab.aws.protocol import AwsError

if TYPE_CHECKING:
    from hsmctl.lab.aws.kms_session import ClusterSession

_MAX_STORES = 10
_SETTINGS = ("CustomKeyStoreName", "CloudHsmClusterId", "TrustAnchorCertificate")


def finish_connecting(state: KmsState) -> None:
    """Connect the key stores that have been CONNECTING long enough, and rotate the password of `kmsuser`.

    A key store's `since` is when it began to connect, and `password` is the current password of `kmsuser`. The password
    is rotated only if every HSM is connected. If KMS cannot log in, the key store becomes FAILED with KMS's error code.
    """
    for store in state.stores:
        if store["ConnectionState"] == "CONNECTING" and state.lab.clock() >= store["since"] + state.lab.delay:
            password = secrets.token_hex(16)
            try:
                if _log_in(state, store).change_password(password):
                    store["password"] = password
                store["ConnectionState"] = "CONNECTED"
            except ConnectionFailed as error:
                _log_out(state, store)
                store.update(ConnectionState="FAILED", ConnectionErrorCode=str(error))


def run_in_cluster[T](state: KmsState, store: Entry, work: Callable[[ClusterSession], T]) -> T:
    """Call `work` with a session in the cluster of a connected key store, and return its result.

    A lost session is reopened once. If the work still fails, AwsError is raised and, as in AWS, the key store stays
    CONNECTED.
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
    except ConnectionFailed as error:
        _log_out(state, store)
        message = f"KMS cannot use {store['CloudHsmClusterId']}: {error.__cause__ or error}"
        raise AwsError("KMSInvalidStateException", message) from error


def check_connection(store: Entry, *allowed: str) -> None:
    """Refuse a request unless the key store has one of these connection states."""
    if store["ConnectionState"] not in allowed:
        message = f"{store['CustomKeyStoreId']} is {store['ConnectionState']}."
        raise AwsError("CustomKeyStoreInvalidStateException", message)


def require_redundant_cluster(state: KmsState, cluster_id: str) -> ClusterRecord:
    """Return the cluster; raise AwsError unless it is ACTIVE and has ACTIVE HSMs in two zones."""
    cluster = state.cluster(cluster_id)
    if cluster is None:
        raise AwsError("CloudHsmClusterNotFoundException", f"{cluster_id} is not in this account and region.")
    if cluster.state is not ClusterState.ACTIVE:
        raise AwsError("CloudHsmClusterNotActiveException", f"{cluster_id} is {cluster.state.upper()}.")
    if len({hsm.zone for hsm in cluster.active_hsms}) < 2:
        message = f"{cluster_id} needs at least two active HSMs in different Availability Zones."
        raise AwsError("CloudHsmClusterInvalidConfigurationException", message)
    return cluster


def _describe_stores(state: KmsState, request: Members) -> Members:
    filter_names = {"CustomKeyStoreId", "CustomKeyStoreName"} & request.keys()
    stores = [
        api_members(store) for store in state.stores if all(store[name] == request[name] for name in filter_names)
    ]
    if filter_names and not stores:
        raise AwsError("CustomKeyStoreNotFoundException", "There is no such custom key store.")
    return {"CustomKeyStores": stores, "Truncated": False}


def _create_store(state: KmsState, request: Members) -> Members:
    """Answer CreateCustomKeyStore. Repeating a request returns the same key store while it is disconnected."""
    if missing := {*_SETTINGS, "KeyStorePassword"} - request.keys():
        raise AwsError("ValidationException", f"{', '.join(sorted(missing))} must be given.")
    new_store = {name: request[name] for name in _SETTINGS}
    new_store.update(password=request["KeyStorePassword"], ConnectionState="DISCONNECTED")
    identical_store = next((store for store in state.stores if new_store.items() <= store.items()), None)
    return {"CustomKeyStoreId": (identical_store or _add_store(state, new_store))["CustomKeyStoreId"]}


def _add_store(state: KmsState, store: Entry) -> Entry:
    """Validate a new key store against its cluster and the other key stores, give it an id, and add it.

    Clusters that were restored from each other's backups are "related": they have the same cluster certificate, and
    only one of them can have a key store.
    """
    _check_name_is_free(state, store["CustomKeyStoreName"])
    certificate = require_redundant_cluster(state, store["CloudHsmClusterId"]).certificates["ClusterCertificate"]
    if any(_cluster_certificate(state, other) == certificate for other in state.stores):
        raise AwsError("CloudHsmClusterInUseException", "The cluster, or one related to it, has a custom key store.")
    _check_anchor(store["TrustAnchorCertificate"], certificate)
    if len(state.stores) >= _MAX_STORES:
        raise AwsError("LimitExceededException", f"The account has {_MAX_STORES} custom key stores.")
    store.update(CustomKeyStoreId=f"cks-{secrets.token_hex(9)[1:]}", CustomKeyStoreType="AWS_CLOUDHSM")
    store.update(CreationDate=state.lab.clock(), certificate=certificate)
    state.stores.append(store)
    return store


def _connect(state: KmsState, request: Members) -> Members:
    store = state.store(request)
    check_connection(store, "DISCONNECTED", "CONNECTING", "CONNECTED")
    if store["ConnectionState"] == "DISCONNECTED":
        store.update(ConnectionState="CONNECTING", since=state.lab.clock())
    return {}


def _disconnect(state: KmsState, request: Members) -> Members:
    store = state.store(request)
    check_connection(store, "CONNECTED", "CONNECTING", "FAILED")
    _log_out(state, store)
    store.update(ConnectionState="DISCONNECTED", ConnectionErrorCode=None)
    return {}


def _update_store(state: KmsState, request: Members) -> Members:
    store = state.store(request)
    is_only_rename = request.keys() <= {"CustomKeyStoreId", "NewCustomKeyStoreName"}
    check_connection(store, "DISCONNECTED", *(["CONNECTED"] if is_only_rename else []))
    _check_name_is_free(state, request.get("NewCustomKeyStoreName"))
    if cluster_id := request.get("CloudHsmClusterId"):
        if require_redundant_cluster(state, cluster_id).certificates["ClusterCertificate"] != _cluster_certificate(
            state, store
        ):
            raise AwsError("CloudHsmClusterNotRelatedException", f"{cluster_id} has another cluster certificate.")
        store["CloudHsmClusterId"] = cluster_id
    store["CustomKeyStoreName"] = request.get("NewCustomKeyStoreName", store["CustomKeyStoreName"])
    store["password"] = request.get("KeyStorePassword", store.get("password", ""))
    return {}


def _delete_store(state: KmsState, request: Members) -> Members:
    store = state.store(request)
    check_connection(store, "DISCONNECTED")
    if any(key.get("CustomKeyStoreId") == store["CustomKeyStoreId"] for key in state.keys):
        raise AwsError("CustomKeyStoreHasCMKsException", "The custom key store contains KMS keys.")
    state.stores.remove(store)
    return {}


def _log_in(state: KmsState, store: Entry) -> ClusterSession:
    """Open and remember a session in the key store's cluster, or raise ConnectionFailed with KMS's error code."""
    cluster = state.cluster(store["CloudHsmClusterId"])
    if cluster is None:
        raise ConnectionFailed("CLUSTER_NOT_FOUND")
    # Only subnets with an injected fault are listed: None for a deleted one, 0 for a full one.
    free_address_counts = [
        count for subnet_id, count in state.lab.free_addresses().items() if subnet_id in cluster.subnets.values()
    ]
    for code, applies in (
        ("INTERNAL_ERROR", state.lab.has_fault("kms-failing")),
        ("SUBNET_NOT_FOUND", None in free_address_counts),
        ("INSUFFICIENT_FREE_ADDRESSES_IN_SUBNET", 0 in free_address_counts),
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


def _cluster_certificate(state: KmsState, store: Entry) -> str | None:
    """Return the certificate of the key store's cluster or, if that is deleted, the key store's copy of it.

    Key stores that older versions of the lab created have no copy.
    """
    cluster = state.cluster(store["CloudHsmClusterId"])
    if cluster:
        return cluster.certificates["ClusterCertificate"]
    return store.get("certificate")


def _check_name_is_free(state: KmsState, name: str | None) -> None:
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
    "DescribeCustomKeyStores": _describe_stores,
    "CreateCustomKeyStore": _create_store,
    "ConnectCustomKeyStore": _connect,
    "DisconnectCustomKeyStore": _disconnect,
    "UpdateCustomKeyStore": _update_store,
    "DeleteCustomKeyStore": _delete_store,
}
