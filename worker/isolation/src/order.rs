//! How the shim isolates an attempt. The agent decides it and sends it with the launch.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The isolation of one attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Isolation {
    /// User and group of the processes. Never root.
    pub uid: u32,
    pub gid: u32,
    /// Supplementary groups.
    pub groups: Vec<u32>,
    /// Addresses to which the processes cannot connect.
    pub blocked: Vec<IpAddr>,
    /// The sandbox. `None` for the level `user`.
    pub room: Option<Room>,
    /// The umask of the processes. `None` for that of the worker.
    pub umask: Option<u32>,
}

/// What an attempt finds in its sandbox. All paths are absolute, and those inside are the same as
/// outside.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    /// The directory of the worker. The sandbox has no other attempt in it.
    pub worker: String,
    /// The directory of the attempt, which it can write where permissions allow it.
    pub attempt: String,
    /// The directory that becomes `/tmp` and `/var/tmp`.
    pub tmp: String,
    /// The file that becomes `/etc/passwd`.
    pub accounts: String,
    /// Directories that stay visible although they are below `/tmp` or another replaced directory.
    pub visible: Vec<String>,
    /// Directories of the machine that the attempt can write. Missing ones are ignored.
    pub writable: Vec<String>,
    /// Device files, and directories of them, besides the standard ones and the granted GPUs. Missing
    /// ones are ignored.
    pub devices: Vec<String>,
    /// Whether the only network is loopback.
    pub is_offline: bool,
    /// Maximum size of `/dev/shm` in bytes. 0 for half of the machine's memory.
    pub shared_memory: u64,
    /// A second path for `attempt`, directly below an empty directory of the machine. Released formats have
    /// no field for it, so the shim takes it from the variables of the task.
    #[serde(skip)]
    pub place: Option<String>,
}
