"""The emulated network of the lab: its addresses, VPCs, and links to client hosts."""
