"""Faults of the subnet in the last zone of the lab's VPC, as EC2 shows them and KMS meets them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from hsmctl.lab.faults.fault import ActiveFaults
from hsmctl.lab.network.vpc import Document


@dataclass(frozen=True, slots=True)
class SubnetFaults:
    """The subnet that the faults `subnet-full` and `subnet-deleted` affect."""

    active: ActiveFaults
    subnet_id: str

    def free_addresses(self) -> Mapping[str, int | None]:
        """The free addresses of the subnet while it has a fault; None if it is deleted."""
        if self.active.of("subnet-deleted"):
            return {self.subnet_id: None}
        if self.active.of("subnet-full"):
            return {self.subnet_id: 0}
        return {}

    def shown_in(self, document: Document) -> Document:
        """The network document with the faults."""
        free = self.free_addresses()
        count = "AvailableIpAddressCount"
        rows = [{**row, count: free.get(row["SubnetId"], row[count])} for row in document["Subnets"]]
        return {**document, "Subnets": [row for row in rows if row[count] is not None]}
