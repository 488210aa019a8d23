"""Stores users' changes to the lab's routes, network ACLs and links, so that a suggested fix can be tried out.

The network document is rebuilt for each request. So a change is stored as its API request and replayed on each new
document, with the functions of `network_edits.py`. A change that was made during an injected network fault ends with
that fault; otherwise the fault could not be injected a second time.
"""

import json
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from hsmctl.lab.aws.ec2_protocol import Ec2Model, parse_form
from hsmctl.lab.aws.json_model import JsonModel
from hsmctl.lab.aws.network_edits import DIRECT_CONNECT_EDITS, EC2_EDITS, Edit, Parameters
from hsmctl.lab.aws.network_operations import ids_in
from hsmctl.lab.aws.protocol import AwsError, AwsRequest, AwsResponse, AwsService
from hsmctl.lab.aws.router import Gap
from hsmctl.lab.folder import write_private
from hsmctl.lab.network.vpc import Document, Row

_EDITS: Mapping[str, Edit] = {**{name: edit for name, (_, edit) in EC2_EDITS.items()}, **DIRECT_CONNECT_EDITS}


class NetworkChanges:
    """Handles the requests that change the network document, and passes those for other objects to moto."""

    def __init__(self, path: Path, region: str, moto: AwsService, fault_ids: Callable[[], set[str]]) -> None:
        """Store the changes in `path`. `fault_ids` returns the ids of the active network faults."""
        self._path = path
        self._region = region
        self._moto = moto
        self._fault_ids = fault_ids
        self._lock = threading.Lock()
        self._ec2 = Ec2Model()
        self._direct_connect = JsonModel("directconnect", "2012-10-25", "DirectConnectClientException")
        self.document: Callable[[], Document] = dict
        """The network as it is now, with the changes so far."""
        self.on_change: Callable[[], None] = lambda: None
        """Called before a change is answered."""

    def gaps(self) -> Mapping[tuple[str, str], Gap]:
        """Return the handlers that the router calls instead of moto, by service and operation."""
        return {
            **{("ec2", name): partial(self._change_ec2, name) for name in EC2_EDITS},
            **{("directconnect", name): partial(self._change_direct_connect, name) for name in DIRECT_CONNECT_EDITS},
        }

    def apply(self, document: Document) -> None:
        """Replay the stored changes on a document, skipping any that a later fault has made impossible."""
        for change in self._read_current_changes():
            with suppress(AwsError):
                _EDITS[change["operation"]](document, change["parameters"])

    def _change_ec2(self, operation: str, call: AwsRequest) -> AwsResponse:
        """Answer an EC2 request that changes the network; moto gets it if it is about other objects.

        `EC2_EDITS` has, for each operation, the space-separated names of its id parameters. The request is the lab's
        only if it is for the lab's region and all those ids are in the document.
        """
        form = parse_form(call.body)
        id_parameters, _ = EC2_EDITS[operation]
        named_ids = {form.get(name) for name in id_parameters.split()}
        if call.region != self._region or not named_ids <= ids_in(self.document()):
            return self._moto.answer(call)
        if form.get("DryRun") == "true":
            raise AwsError("DryRunOperation", "Request would have succeeded, but DryRun flag is set.", 412)
        return self._ec2.answer(operation, self._try_and_store(operation, {**form, "Region": call.region}))

    def _change_direct_connect(self, operation: str, call: AwsRequest) -> AwsResponse:
        parameters = self._direct_connect.request(operation, call.body)
        return self._direct_connect.answer(operation, self._try_and_store(operation, parameters))

    def _try_and_store(self, operation: str, parameters: Parameters) -> Row:
        """Try a change on the current document, store it if it succeeds, and return the answer's members."""
        with self._lock:
            result = _EDITS[operation](self.document(), parameters)
            change = {"operation": operation, "parameters": parameters, "faults": sorted(self._fault_ids())}
            write_private(self._path, json.dumps([*self._read_current_changes(), change]).encode())
        self.on_change()
        return result

    def _read_current_changes(self) -> list[Row]:
        """Return the stored changes, except those made during a fault that has since been cleared."""
        if not self._path.exists():
            return []
        fault_ids = self._fault_ids()
        return [change for change in json.loads(self._path.read_text()) if fault_ids.issuperset(change["faults"])]
