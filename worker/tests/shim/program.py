"""What frameworks expect of a machine: processes, shared memory, semaphores, sockets and terminals.

Argument: the level of isolation. Prints `done` at the end, or fails with the first thing that does not work.
"""

import getpass
import grp
import mmap
import multiprocessing
import os
import pty
import pwd
import socket
import subprocess
import sys
import tempfile
from multiprocessing.shared_memory import SharedMemory

WITHIN_S = 60


def double(memory: str, turn, done) -> None:
    """Doubles a byte in shared memory."""
    shared = SharedMemory(memory)
    with turn:
        shared.buf[0] *= 2
    shared.close()
    done.put(os.getpid())


def processes(method: str) -> None:
    """Several processes change the same memory, one after another."""
    context = multiprocessing.get_context(method)
    turn, done = context.Semaphore(1), context.Queue()
    shared = SharedMemory(create=True, size=1 << 20)
    shared.buf[0] = 1
    children = [context.Process(target=double, args=(shared.name, turn, done)) for _ in range(3)]
    for child in children:
        child.start()
    ids = {done.get(timeout=WITHIN_S) for _ in children}
    for child in children:
        child.join(WITHIN_S)
    assert len(ids) == 3 and shared.buf[0] == 8, (method, ids, shared.buf[0])
    shared.close()
    shared.unlink()


def talk(server: socket.socket) -> None:
    """Sends a byte to a server of this program."""
    with server, socket.socket(server.family) as client:
        client.settimeout(WITHIN_S)
        client.connect(server.getsockname())
        accepted, _ = server.accept()
        client.sendall(b"x")
        assert accepted.recv(1) == b"x"
        accepted.close()


def sockets() -> None:
    """Loopback, as rendezvous of trainings use it, and sockets in files and without."""
    talk(socket.create_server(("127.0.0.1", 0)))
    for address in (os.path.join(tempfile.mkdtemp(), "socket"), f"\0muster-test-{os.getpid()}"):
        server = socket.socket(socket.AF_UNIX)
        server.bind(address)
        server.listen()
        talk(server)


def terminal() -> None:
    """Notebooks open terminals."""
    child, terminal = pty.fork()
    if child == 0:
        os.write(1, b"hello")
        os._exit(0)
    assert os.read(terminal, 5) == b"hello"
    os.waitpid(child, 0)


def user(level: str) -> None:
    """Programs look up their user, and write into its home directory."""
    assert getpass.getuser() and os.access(os.path.expanduser("~"), os.W_OK)
    if level == "sandbox":
        name = pwd.getpwuid(os.getuid()).pw_name
        assert grp.getgrgid(os.getgid()).gr_name in (name, "muster-jobs"), name


def memory() -> None:
    """Compilers at run time map memory for code, some of them /dev/zero."""
    code = mmap.PROT_READ | mmap.PROT_WRITE | mmap.PROT_EXEC
    with open("/dev/zero", "r+b", buffering=0) as zero:
        mmap.mmap(zero.fileno(), mmap.PAGESIZE, flags=mmap.MAP_PRIVATE, prot=code).close()


def outputs() -> None:
    """Scripts write to the names of their outputs."""
    subprocess.run(["/bin/sh", "-c", "echo done >/dev/stdout; echo error >/dev/stderr"], check=True)


if __name__ == "__main__":
    for method in ("fork", "spawn"):
        processes(method)
    sockets()
    terminal()
    user(sys.argv[1])
    memory()
    outputs()
