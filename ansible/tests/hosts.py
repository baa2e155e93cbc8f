"""Test hosts: machines that boot Debian with systemd and are reached over SSH, without a virtual machine.

Each host is a container of systemd-nspawn with its own file system, network and processes. The hosts and this process
share a network of their own, in which no other machine can be reached. Limits: the kernel is shared, so kernel
parameters, clocks and memory limits of units cannot be tested.

  hosts.py NAME…      starts hosts and a shell that reaches them, for experiments
"""

from __future__ import annotations

import contextlib
import ctypes
import hashlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

CACHE = Path(os.environ.get("MUSTER_CACHE", "~/.cache/muster")).expanduser() / "ansible-hosts"
NETWORK = "10.77.0"
USER = "admin"
PACKAGES = "systemd,systemd-sysv,dbus,openssh-server,python3,python3-apt,iproute2,procps,sudo"
CLONE_NEWNS, CLONE_NEWNET = 0x0002_0000, 0x4000_0000
# Trees in which a container creates groups: cgroup v2, or v1 with its two trees for systemd. Only v2 can kill a
# group at once.
CGROUPS = [Path("/sys/fs/cgroup"), Path("/sys/fs/cgroup/systemd"), Path("/sys/fs/cgroup/unified")]


class HostsError(Exception):
    """The hosts cannot be started on this machine."""


def run(*command: str | Path, **options) -> subprocess.CompletedProcess:
    done = subprocess.run(
        [str(word) for word in command], capture_output=True, text=True, check=False, **options
    )
    if done.returncode != 0:
        raise HostsError(f"{' '.join(map(str, command))}: {done.stderr.strip() or done.stdout.strip()}")
    return done


def missing() -> str | None:
    """Why this machine cannot run test hosts. `None` if it can."""
    if os.geteuid() != 0:
        return "test hosts need root"
    for program, package in {
        "systemd-nspawn": "systemd-container",
        "debootstrap": "debootstrap",
        "ssh": "openssh-client",
    }.items():
        if not shutil.which(program):
            return f"{program} is not installed (apt-get install {package})"
    return None


def base_directory() -> Path:
    """Place of the file system that all hosts begin with. Its name depends on how it is made."""
    recipe = Path(__file__).read_bytes().partition(b"def base()")[2].partition(b"\ndef ")[0]
    return CACHE / f"base-{hashlib.sha256(recipe + PACKAGES.encode()).hexdigest()[:12]}"


def base() -> Path:
    """Creates the file system of the hosts, about 320 MB, if it does not exist."""
    root = base_directory()
    if root.exists():
        return root
    print(f"hosts: installing Debian into {root} (3 minutes, once)", file=sys.stderr, flush=True)
    partial = root.with_suffix(".partial")
    shutil.rmtree(partial, ignore_errors=True)
    partial.parent.mkdir(parents=True, exist_ok=True)
    run("debootstrap", "--variant=minbase", f"--include={PACKAGES}", "bookworm", partial)
    shutil.rmtree(partial / "var/cache/apt/archives", ignore_errors=True)
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", partial / "client-key")
    run("chroot", partial, "useradd", "--create-home", "--shell", "/bin/bash", USER)
    run("chroot", partial, "systemctl", "enable", "systemd-networkd", "ssh")
    (partial / "etc/sudoers.d/admin").write_text(f"{USER} ALL=(ALL) NOPASSWD: ALL\n", encoding="utf-8")
    keys = partial / f"home/{USER}/.ssh/authorized_keys"
    keys.parent.mkdir()
    shutil.copy(partial / "client-key.pub", keys)
    partial.rename(root)
    return root


def isolate() -> None:
    """Moves this process into its own network and mounts. Both disappear with its last child."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS | CLONE_NEWNET) != 0:
        raise HostsError("this process may not create namespaces")
    run("mount", "--make-rprivate", "/")
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "br0", "type", "bridge")
    run("ip", "address", "add", f"{NETWORK}.1/24", "dev", "br0")
    run("ip", "link", "set", "br0", "up")


def kill_group(group: Path) -> None:
    """Ends all processes of a host at once, and removes its groups."""
    if (group / "cgroup.kill").exists():
        (group / "cgroup.kill").write_text("1", encoding="utf-8")
        while "populated 1" in (group / "cgroup.events").read_text(encoding="utf-8"):
            time.sleep(0.01)
    for path, _, _ in os.walk(group, topdown=False):
        with contextlib.suppress(OSError):
            os.rmdir(path)


def remove_leftovers() -> None:
    """Ends the hosts of test runs that were killed, and deletes their disks."""
    groups = [group for tree in CGROUPS for group in tree.glob("muster-hosts-*")]
    for path in [*sorted(groups, reverse=True), *CACHE.glob("muster-hosts-*")]:
        if Path("/proc", path.name.split("-")[2]).exists():
            continue
        if path in groups:
            kill_group(path)
        else:
            shutil.rmtree(path, ignore_errors=True)


class Host:
    """One machine. Its disk survives a power failure."""

    boot_seconds, connect_seconds = 60, 2

    def __init__(self, hosts: Hosts, name: str, number: int) -> None:
        self.hosts, self.name, self.address = hosts, name, f"{NETWORK}.{number}"
        self.dir = hosts.dir / name
        self.process: subprocess.Popen | None = None
        self.machine = f"mt{os.getpid() % 10000}{name}"
        trees = [tree for tree in CGROUPS if (tree / "cgroup.procs").exists()]
        self.cgroups = [tree / f"muster-hosts-{os.getpid()}-{name}" for tree in trees]

    def prepare(self) -> None:
        """An empty disk: the base, and a layer for what this host writes."""
        for part in ("written", "work", "root"):
            (self.dir / part).mkdir(parents=True)
        layers = f"lowerdir={self.hosts.base},upperdir={self.dir}/written,workdir={self.dir}/work"
        run("mount", "-t", "overlay", "overlay", "-o", layers, self.dir / "root")
        etc = self.dir / "root/etc"
        (etc / "hostname").write_text(f"{self.name}\n", encoding="utf-8")
        (etc / "hosts").write_text(f"127.0.0.1 localhost {self.name}\n", encoding="utf-8")
        (etc / "machine-id").write_text("", encoding="utf-8")
        (etc / "systemd/network/10-host0.network").write_text(
            f"[Match]\nName=host0\n[Network]\nAddress={self.address}/24\nLinkLocalAddressing=no\nIPv6AcceptRA=no\n",
            encoding="utf-8",
        )

    def start(self) -> None:
        # The container needs a terminal to boot, which `script` provides. 133 is a reboot.
        boot = (
            f"while :; do systemd-nspawn --boot --quiet --register=no --keep-unit --link-journal=no --resolv-conf=off"
            f" --timezone=off --network-bridge=br0 --machine={self.machine} --directory={self.dir}/root"
            f" --bind={self.hosts.shared}:/srv/muster; [ $? = 133 ] || break;"
            # The kernel removes the network of the host a little later, but the next boot needs the name.
            f" ip link delete vb-{self.machine} 2>/dev/null; done"
        )
        self.process = subprocess.Popen(
            ["script", "-qefc", boot, str(self.dir / "console.log")],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            start_new_session=True,
            env=os.environ | {"SHELL": "/bin/sh"},
            preexec_fn=self.enter_cgroups,
        )

    def enter_cgroups(self) -> None:
        """Without groups of its own, a host could end the processes of the others."""
        for group in self.cgroups:
            group.mkdir(exist_ok=True)
            (group / "cgroup.procs").write_text(str(os.getpid()), encoding="utf-8")

    def await_boot(self) -> None:
        until = time.monotonic() + self.boot_seconds
        while time.monotonic() < until:
            if self.ssh("systemctl is-system-running --wait").stdout.strip() in ("running", "degraded"):
                return
            time.sleep(0.2)
        raise HostsError(f"{self.name} did not boot within {self.boot_seconds} s, see {self.dir}/console.log")

    def ssh(self, command: str, **options) -> subprocess.CompletedProcess:
        return subprocess.run(
            ["ssh", *self.hosts.ssh_options, "-o", f"ConnectTimeout={self.connect_seconds}", f"{USER}@{self.address}",
             f"sudo sh -c {quoted(command)}"],
            capture_output=True, text=True, check=False, **options,
        )  # fmt: skip

    def cut_power(self) -> None:
        """Ends everything on the host at once, like a power failure."""
        if not self.process:
            return
        # The last group is that of cgroup v2, which can be killed.
        for group in reversed(self.cgroups):
            kill_group(group)
        self.process.wait()
        self.process = None
        # As after a reboot.
        subprocess.run(["ip", "link", "delete", f"vb-{self.machine}"], capture_output=True, check=False)

    def wipe(self) -> None:
        """Replaces the disk by an empty one. The power must be off."""
        run("umount", "--lazy", self.dir / "root")
        shutil.rmtree(self.dir)
        self.prepare()


def quoted(text: str) -> str:
    return "'" + text.replace("'", "'\\''") + "'"


class Hosts:
    """All hosts of a test, with a directory that they share as /srv/muster."""

    def __init__(self, files: Path | None = None, kind: type[Host] = Host) -> None:
        remove_leftovers()
        self.base, self.kind = files or base(), kind
        isolate()
        self.dir = Path(tempfile.mkdtemp(prefix=f"muster-hosts-{os.getpid()}-", dir=CACHE))
        self.shared = self.dir / "shared"
        self.shared.mkdir()
        self.all: dict[str, Host] = {}
        key = self.dir / "key"
        shutil.copy(self.base / "client-key", key)
        key.chmod(0o600)
        server_key = (self.base / "etc/ssh/ssh_host_ed25519_key.pub").read_text(encoding="utf-8")
        known = self.dir / "known_hosts"
        known.write_text(f"{NETWORK}.* {server_key}", encoding="utf-8")
        self.ssh_options = [
            "-i",
            str(key),
            "-o",
            f"UserKnownHostsFile={known}",
            "-o",
            "LogLevel=ERROR",
            # Several times faster than the default, for the copies of the program.
            "-o",
            "Ciphers=aes128-gcm@openssh.com",
            "-F",
            "none",
        ]

    def start(self, *names: str) -> None:
        """Boots new hosts at the same time."""
        new = [self.kind(self, name, 10 + len(self.all) + index) for index, name in enumerate(names)]
        for host in new:
            self.all[host.name] = host
            host.prepare()
            host.start()
        for host in new:
            host.await_boot()

    def __getitem__(self, name: str) -> Host:
        return self.all[name]

    def stop(self) -> None:
        for host in self.all.values():
            host.cut_power()
            subprocess.run(["umount", "--lazy", str(host.dir / "root")], check=False)
        shutil.rmtree(self.dir, ignore_errors=True)


def main() -> None:
    if reason := missing():
        sys.exit(f"error: {reason}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    hosts = Hosts()
    try:
        hosts.start(*(sys.argv[1:] or ["h1"]))
        print(
            f"hosts: {', '.join(f'{host.name} {host.address}' for host in hosts.all.values())}; files in {hosts.dir}"
        )
        print(
            f"hosts: ssh {' '.join(hosts.ssh_options)} {USER}@ADDRESS; this process is {os.getpid()}",
            flush=True,
        )
        subprocess.run([os.environ.get("SHELL", "bash")], check=False)
    finally:
        hosts.stop()


if __name__ == "__main__":
    main()
