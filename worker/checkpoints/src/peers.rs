//! Which processes may use the socket for tasks. The worker's own user and root may do all. A task with
//! its own user may commit only the checkpoints of its attempts, and cannot take all connections.

use crate::savers::Savers;
use muster_host::peer;
use muster_model::ids::Token;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

/// Maximum number of parallel connections of one user of tasks.
const CONNECTIONS_MAX: usize = 64;

/// The open connections of each user of tasks.
#[derive(Debug, Clone, Default)]
pub(crate) struct Peers(Arc<Mutex<HashMap<u32, usize>>>);

/// The process at the other end of a connection.
#[derive(Debug)]
pub(crate) struct Peer {
    /// `None` for the worker's own user and root.
    user: Option<u32>,
    all: Peers,
}

impl Peers {
    /// Admits a new connection. `None` if its user is unknown or has too many.
    pub fn admit(&self, stream: &impl AsFd) -> Option<Peer> {
        if peer::trusted(stream) {
            return Some(Peer { user: None, all: self.clone() });
        }
        self.admit_user(peer::user(stream)?)
    }

    fn admit_user(&self, user: u32) -> Option<Peer> {
        let mut open = self.0.lock();
        let count = open.entry(user).or_default();
        if *count >= CONNECTIONS_MAX {
            return None;
        }
        *count += 1;
        Some(Peer { user: Some(user), all: self.clone() })
    }
}

impl Peer {
    /// Whether the process may commit checkpoints of the attempt with this token: its checkpoint
    /// directory belongs to the user of the attempt.
    pub fn may_commit(&self, savers: &Savers, token: u64) -> bool {
        let Some(user) = self.user else { return true };
        let owner = savers.get(Token(token)).and_then(|saver| std::fs::metadata(&saver.whose.dir).ok());
        owner.is_some_and(|dir| dir.uid() == user)
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let Some(user) = self.user else { return };
        let mut open = self.all.0.lock();
        if let Some(count) = open.get_mut(&user) {
            *count -= 1;
            if *count == 0 {
                open.remove(&user);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_socket_limits_the_connections_of_each_user() {
        let peers = Peers::default();
        let mut admitted: Vec<Peer> = (0..CONNECTIONS_MAX).filter_map(|_| peers.admit_user(5_001)).collect();
        assert_eq!(admitted.len(), CONNECTIONS_MAX);
        assert!(peers.admit_user(5_001).is_none() && peers.admit_user(5_002).is_some());
        admitted.pop();
        assert!(peers.admit_user(5_001).is_some());
        admitted.clear();
        assert!(peers.0.lock().is_empty());
    }
}
