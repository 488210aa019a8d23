"""The lab's injectable faults `subnet-full` and `subnet-deleted`, which affect the subnet in the lab's last zone.

They change only what EC2's DescribeSubnets reports, and what the emulated KMS finds when it connects a key store. The
HSMs in the subnet keep working.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from hsmctl.lab.faults.fault import ActiveFaults
from hsmctl.lab.network.vpc import Document


@dataclass(frozen=True, slots=True)
class SubnetFaults:
    """Looks up the faults of the subnet `subnet_id`."""

    active: ActiveFaults
    subnet_id: str

    def free_addresses(self) -> Mapping[str, int | None]:
        """Return the subnet's free addresses by its id: 0 if full, None if deleted. Empty without a fault."""
        if self.active.of("subnet-deleted"):
            return {self.subnet_id: None}
        if self.active.of("subnet-full"):
            return {self.subnet_id: 0}
        return {}

    def apply_to_document(self, document: Document) -> Document:
        """Return a copy of the lab's network description in which the subnet is full or missing, if faulty."""
        free_by_subnet = self.free_addresses()
        count_member = "AvailableIpAddressCount"
        rows = [
            {**row, count_member: free_by_subnet.get(row["SubnetId"], row[count_member])} for row in document["Subnets"]
        ]
        return {**document, "Subnets": [row for row in rows if row[count_member] is not None]}
