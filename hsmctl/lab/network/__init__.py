"""The emulated network of the lab (the local CloudHSM emulator): its addresses, VPCs, and links to client hosts."""
