"""A host is a network namespace. Its only way out is a tun device, whose packets delay-links.c forwards."""

import contextlib
import ctypes
import fcntl
import os
import socket
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path

LOOPBACK = "127.0.0.1"
SUBNET = "10.90.0"
DEVICE = "delayed"
SOCKET_TIMEOUT_S = 60

# From linux/sched.h and linux/if_tun.h.
CLONE_NEWNET = 0x40000000
TUNSETIFF = 0x400454CA
TUNSETOFFLOAD = 0x400454D0
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000
IFF_VNET_HDR = 0x4000
TUN_F_CSUM = 0x01
TUN_F_TSO4 = 0x02
TUN_F_USO4 = 0x20
TUN_F_USO6 = 0x40

libc = ctypes.CDLL(None, use_errno=True)


def address(host: int) -> str:
    return f"{SUBNET}.{host}"


class Host:
    def __init__(self, number: int) -> None:
        with returning_to_namespace():
            check_call("unshare", libc.unshare(CLONE_NEWNET))
            self.namespace = open_namespace()
            self.device = create_device(address(number))

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        """Moves this thread to the host. The sockets and processes that it creates there stay there."""
        with returning_to_namespace():
            check_call("setns", libc.setns(self.namespace, CLONE_NEWNET))
            yield

    def connect(self, port: int, to: str = LOOPBACK) -> socket.socket:
        with self.entered():
            connection = socket.create_connection((to, port), SOCKET_TIMEOUT_S)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection

    def received_bytes(self) -> int:
        """Returns how much has arrived from the other hosts."""
        with self.entered():
            counters = Path("/proc/thread-self/net/dev").read_text()
        return int(counters.split(f"{DEVICE}:")[1].split()[0])

    def close(self) -> None:
        os.close(self.device)
        os.close(self.namespace)


def check_call(name: str, result: int) -> None:
    if result != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{name} of a network namespace: {os.strerror(number)}")


def open_namespace() -> int:
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


@contextlib.contextmanager
def returning_to_namespace() -> Iterator[None]:
    original = open_namespace()
    try:
        yield
    finally:
        check_call("setns", libc.setns(original, CLONE_NEWNET))
        os.close(original)


def create_device(own_address: str) -> int:
    """Creates the tun device of the current namespace, and returns its descriptor."""
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI | IFF_VNET_HDR))
    # Up to 64 KiB then pass as one packet. Otherwise forwarding would take more processor time than the nodes.
    fcntl.ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4 | TUN_F_USO4 | TUN_F_USO6)

    commands = [
        "link set lo up",
        f"link set {DEVICE} up mtu 1500 txqueuelen 10000",
        f"address add {own_address}/32 dev {DEVICE}",
        # The machine's default may be another algorithm, which would make its figures incomparable.
        f"route add {SUBNET}.0/24 dev {DEVICE} congctl cubic",
    ]
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands) + "\n", text=True, check=True)
    return device
