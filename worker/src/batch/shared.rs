//! The directories that a worker has in common with other machines.

use crate::config::WorkerConfig;
use std::net::SocketAddr;

/// Types of file systems that several machines mount. `autofs` mounts them on demand.
const NETWORK: &str = "nfs nfs4 lustre gpfs beegfs ceph cifs smb3 wekafs panfs pvfs2 gfs2 ocfs2 virtiofs 9p autofs \
    fuse.glusterfs fuse.ceph-fuse fuse.juicefs fuse.sshfs fuse.daos fuse.quobyte";

/// The value of the label with these directories: those of `worker.shared`, or else the mounted network file
/// systems. If the members are on this machine, the whole cluster is taken to be, and shares everything.
#[must_use]
pub fn label(config: &WorkerConfig) -> String {
    let is_here = |member: &String| {
        member.starts_with("localhost:")
            || member.parse::<SocketAddr>().is_ok_and(|member| member.ip().is_loopback())
    };
    let dirs = if !config.shared.is_empty() {
        config.shared.iter().map(|dir| dir.display().to_string()).collect()
    } else if config.join.iter().all(is_here) {
        vec!["/".to_owned()]
    } else {
        mounted(&String::from_utf8_lossy(&std::fs::read("/proc/self/mounts").unwrap_or_default()))
    };
    dirs.join("\n")
}

fn mounted(mounts: &str) -> Vec<String> {
    let point = |line: &str| {
        let mut fields = line.split(' ').skip(1);
        let (point, kind) = (fields.next()?, fields.next()?);
        let is_shared = NETWORK.split_whitespace().any(|known| known == kind) && !point.starts_with("/proc/");
        is_shared.then(|| point.replace("\\040", " "))
    };
    let mut all: Vec<String> = mounts.lines().filter_map(point).collect();
    all.sort_by(|a, b| std::path::Path::new(a).cmp(std::path::Path::new(b)));
    // What is mounted below another one comes and goes, and would make equal workers differ.
    all.dedup_by(|inner, outer| std::path::Path::new(inner).starts_with(outer));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_directories_are_the_network_file_systems() {
        let mounts = "/dev/sda1 / ext4 rw 0 0\nnas:/ann /home/ann nfs4 rw 0 0\nauto.home /home autofs rw 0 0\n\
                      systemd-1 /proc/sys/fs/binfmt_misc autofs rw 0 0\nmds:/x /big\\040data lustre rw 0 0\n";
        assert_eq!(mounted(mounts), ["/big data", "/home"]);
    }
}
