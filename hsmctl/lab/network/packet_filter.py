"""Makes the kernel drop clients' packets to a listening socket, as a security group would.

An emulated HSM uses this while the lab's network blocks all client hosts. A BPF filter on the socket sees each packet
before TCP does, so a connection attempt times out instead of being refused. The lab's own connections are not blocked.
This works on Linux only. It needs no privilege (socket(7), SO_ATTACH_FILTER), but some containers refuse it.
"""

import ctypes
import socket
import struct
from ipaddress import IPv4Address

_SO_ATTACH_FILTER = 26
_SO_DETACH_FILTER = 27
_NETWORK_HEADER = 0xFFF00000
"""Base for offsets that count from the IP header (linux/filter.h, SKF_NET_OFF)."""
_SOURCE_ADDRESS_OFFSET = 12
"""The offset of the source address in an IPv4 header (RFC 791)."""
_LAB_MASK = 0xFFFFFF00
_LOAD_WORD = 0x20
_AND = 0x54
_JUMP_IF_EQUAL = 0x15
_RETURN = 0x06
_ACCEPT_WHOLE_PACKET = 0xFFFFFFFF


def lab_address(address: str) -> str:
    """Return the source address of the lab's own connections: 127.X.0.1 for an HSM in 127.X.0.0/16."""
    first, second, *_ = address.split(".")
    return f"{first}.{second}.0.1"


def block_clients(listening: socket.socket) -> bool:
    """Drop all packets except those from the lab itself, 127.X.0.0/24. Return False if the kernel refuses."""
    lab_network = int(IPv4Address(lab_address(listening.getsockname()[0]))) & _LAB_MASK
    program = (
        (_LOAD_WORD, 0, 0, _NETWORK_HEADER + _SOURCE_ADDRESS_OFFSET),
        (_AND, 0, 0, _LAB_MASK),
        (_JUMP_IF_EQUAL, 0, 1, lab_network),
        (_RETURN, 0, 0, _ACCEPT_WHOLE_PACKET),
        (_RETURN, 0, 0, 0),
    )
    instructions = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *instruction) for instruction in program))
    sock_fprog = struct.pack("HL", len(program), ctypes.addressof(instructions))
    try:
        listening.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, sock_fprog)
    except OSError:
        return False
    return True


def unblock_clients(listening: socket.socket) -> None:
    """Accept all packets again. Has no effect on a socket that was not blocked."""
    if block_clients(listening):  # detaching fails if no filter is attached
        listening.setsockopt(socket.SOL_SOCKET, _SO_DETACH_FILTER, 0)
