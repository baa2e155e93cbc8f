//! The Landlock rules of sandboxed attempts, where the kernel has Landlock.
//!
//! They repeat what the mounts and permissions of the sandbox ensure, so that one mistake there is not
//! enough: files can be created and removed only in the directories of the attempt. They also keep
//! an attempt from mounts, and from the signals and abstract sockets of other processes.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use landlock::{
    ABI, Access, AccessFs, BitFlags, CompatLevel, Compatible, Ruleset, RulesetAttr, RulesetCreatedAttr,
    RulesetError, Scope, path_beneath_rules,
};

use crate::order::Room;

/// Directories in which every program can create files.
const SHARED: [&str; 4] = ["/tmp", "/var/tmp", "/dev/shm", "/dev/mqueue"];

/// Creates the rules for a sandbox with this first process. `None` if the kernel does not support what
/// they need.
///
/// # Errors
/// Errors of the kernel.
pub(crate) fn rules(room: &Room, first: i32) -> Result<Option<OwnedFd>, RulesetError> {
    let create: BitFlags<AccessFs> = AccessFs::RemoveDir
        | AccessFs::RemoveFile
        | AccessFs::MakeDir
        | AccessFs::MakeReg
        | AccessFs::MakeSock
        | AccessFs::MakeFifo
        | AccessFs::MakeSym;
    // The shim is outside, and the rules are for files as they are inside.
    let inside = PathBuf::from(format!("/proc/{first}/root"));
    let place = |path: &str| inside.join(Path::new(path).strip_prefix("/").unwrap_or(Path::new(path)));
    let own = std::iter::once(room.attempt.as_str()).chain(room.writable.iter().map(String::as_str));
    let paths: Vec<PathBuf> = own.chain(SHARED).map(place).collect();
    let rules = Ruleset::default()
        // Without this right, nothing could be moved to another directory.
        .set_compatibility(CompatLevel::SoftRequirement)
        .handle_access(AccessFs::Refer)?
        .set_compatibility(CompatLevel::BestEffort)
        .handle_access(create | AccessFs::MakeChar | AccessFs::MakeBlock)?
        .scope(Scope::from_all(ABI::V6))?
        .create()?
        .add_rules(path_beneath_rules(paths, create | AccessFs::Refer))?;
    Ok(rules.into())
}
