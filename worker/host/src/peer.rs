//! Which processes may send requests to the sockets of a worker.

use std::os::fd::AsFd;

/// The user of the process at the other end. `None` if it is unknown.
#[must_use]
pub fn user(stream: &impl AsFd) -> Option<u32> {
    rustix::net::sockopt::socket_peercred(stream).ok().map(|peer| peer.uid.as_raw())
}

/// Whether the process at the other end may send requests. Only the worker's own user and root may.
#[must_use]
pub fn trusted(stream: &impl AsFd) -> bool {
    let own = rustix::process::geteuid();
    rustix::net::sockopt::socket_peercred(stream).is_ok_and(|peer| peer.uid == own || peer.uid.is_root())
}
