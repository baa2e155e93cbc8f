//! Removes the leftovers of dead shims: finds their groups through recorded directories, kills the
//! processes and removes the directories.
//!
//! The location of the groups depends on the cgroup in which the worker was started, and this can
//! change when the worker is restarted from another terminal. A shim therefore records its
//! directories in `DIR/cgroups` before it uses them.

use muster_model::values::backoff::Backoff;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::fs::{numbered, open, open_dir, short_hash};
use super::nested::{remove_base, remove_everywhere};
use super::{CgroupError, Kind, Members};
use muster_host::ballast;

/// Name of the file in the worker's directory. It has one line for each backend: its name and its
/// directories, separated by tabs. The line [`OWNER`] has the path of the worker's directory.
const RECORD: &str = "cgroups";
const OWNER: &str = "dir";

/// Empties and removes all groups that are recorded for `dir`, and those that older shims of `dir`
/// left next to `bases`. Then records `bases` for the next time. Returns the number of groups that
/// contained processes.
///
/// # Errors
/// [`CgroupError::Unkillable`] if processes remain after `patience`. The record is then unchanged.
pub fn sweep(dir: &Path, kind: Kind, bases: &[PathBuf], patience: Duration) -> Result<u32, CgroupError> {
    let until = Instant::now() + patience;
    let path = dir.join(RECORD);
    let mut swept = 0;
    let record = std::fs::read_to_string(&path).unwrap_or_default();
    let owner = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    if !is_copied(&record, dir, &owner) {
        for (kind, old) in parse(&record) {
            swept += sweep_bases(kind, &old, until)?;
            remove(old.iter().filter(|base| !bases.contains(base)));
        }
    }
    for (at, base) in bases.iter().enumerate() {
        let old = older(dir, base);
        // On v1, only the first hierarchy lists processes.
        if at == 0 {
            for base in &old {
                swept += sweep_bases(kind, std::slice::from_ref(base), until)?;
            }
        }
        old.iter().flat_map(|base| numbered(base)).for_each(|(_, group)| remove_everywhere(&group));
        remove(old.iter());
    }
    swept += sweep_bases(kind, bases, until)?;
    let new = format!("{OWNER}\t{}\n{}", owner.display(), line(kind, bases));
    // On a full disk, the file may be impossible to write.
    if new != record {
        ballast::with_space(ballast::worker_dir(dir), || std::fs::write(&path, &new))
            .map_err(|e| CgroupError::file("cannot write", &path, e))?;
    }
    Ok(swept)
}

/// Whether the record was copied with the worker's directory, and the groups belong to the worker of
/// the original. If the original no longer exists, the directory was moved, and its groups with it.
fn is_copied(record: &str, dir: &Path, owner: &Path) -> bool {
    let original = record.lines().find_map(|line| line.strip_prefix(OWNER)?.strip_prefix('\t'));
    if let Some(original) = original {
        return Path::new(original) != owner && Path::new(original).exists();
    }
    // Version 0.1.0 recorded no path, but the names of the groups depend on it.
    let prefix = name_prefix(dir);
    let is_own = |base: &PathBuf| base.file_name().is_some_and(|n| n.to_string_lossy().starts_with(&prefix));
    parse(record).iter().flat_map(|(_, bases)| bases).any(|base| !is_own(base))
}

/// The beginning of the names of all groups of the worker with this directory.
fn name_prefix(dir: &Path) -> String {
    format!("muster-{}", short_hash(dir))
}

/// Directories next to `base` that differ only in the process ID. They belong to shims whose record
/// was deleted with their directory.
fn older(dir: &Path, base: &Path) -> Vec<PathBuf> {
    let prefix = name_prefix(dir);
    let siblings = base.parent().and_then(|parent| std::fs::read_dir(parent).ok()).into_iter().flatten();
    let ours = siblings.flatten().filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix));
    ours.map(|entry| entry.path()).filter(|path| path != base).collect()
}

/// Removes empty directories. One that is not empty may still be used by another shim.
fn remove<'a>(bases: impl Iterator<Item = &'a PathBuf>) {
    bases.for_each(|base| remove_base(base));
}

/// Kills the processes and removes the groups below `bases`. The groups in the first directory list
/// their processes. On v1, the other directories belong to the other controllers.
fn sweep_bases(kind: Kind, bases: &[PathBuf], until: Instant) -> Result<u32, CgroupError> {
    let mut swept = 0;
    for (_, group) in bases.first().map(|base| numbered(base)).unwrap_or_default() {
        let members = match kind {
            Kind::V2 => super::v2::members(&group)?,
            Kind::V1 => {
                Members::V1 { state: open(&group.join("freezer.state"), true)?, dir: open_dir(&group)? }
            }
            Kind::None => continue,
        };
        swept += u32::from(empty(&members, &group, until)?);
    }
    for base in bases {
        for (_, group) in numbered(base) {
            remove_everywhere(&group);
        }
    }
    Ok(swept)
}

/// Kills until no process is left. Returns whether there was one.
fn empty(members: &Members, path: &Path, until: Instant) -> Result<bool, CgroupError> {
    let mut killed = false;
    let mut backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(50));
    loop {
        if members.is_empty().map_err(|e| CgroupError::file("cannot read", path, e))? {
            return Ok(killed);
        }
        killed = true;
        members.kill().map_err(|e| CgroupError::file("cannot kill processes in", path, e))?;
        if Instant::now() > until {
            let left = members.list();
            let first = left.first().copied().unwrap_or(0);
            return Err(CgroupError::Unkillable { path: path.to_owned(), count: left.len(), first });
        }
        std::thread::sleep(backoff.next_pause());
    }
}

fn line(kind: Kind, bases: &[PathBuf]) -> String {
    let mut line = kind.name().to_owned();
    for base in bases {
        line.push('\t');
        line.push_str(&base.to_string_lossy());
    }
    line.push('\n');
    line
}

fn parse(text: &str) -> Vec<(Kind, Vec<PathBuf>)> {
    let one = |line: &str| {
        let mut parts = line.split('\t');
        let kind = Kind::parse(parts.next()?)?;
        Some((kind, parts.map(PathBuf::from).collect()))
    };
    text.lines().filter_map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cgroup_record_round_trips() {
        let bases =
            vec![PathBuf::from("/sys/fs/cgroup/freezer/muster-1"), PathBuf::from("/sys/fs/cgroup/my memory")];
        assert_eq!(parse(&line(Kind::V1, &bases)), [(Kind::V1, bases)]);
        assert_eq!(parse("cgroup9\t/x\n"), []);
        assert_eq!(parse("dir\t/x\n"), []);
    }

    #[test]
    fn groups_of_a_copied_directory_belong_to_the_original() {
        let home = tempfile::tempdir().expect("dir");
        let (here, original) = (home.path().join("copy"), home.path().join("original"));
        let record = format!("dir\t{}\ncgroup2\t/sys/fs/cgroup/x\n", original.display());
        assert!(!is_copied(&record, &here, &here), "the directory was moved");
        std::fs::create_dir(&original).expect("directory");
        assert!(is_copied(&record, &here, &here));
        assert!(!is_copied(&record, &original, &original));
        let old = |dir: &Path| line(Kind::V2, &[PathBuf::from("/x").join(format!("{}-7", name_prefix(dir)))]);
        assert!(is_copied(&old(&original), &here, &here));
        assert!(!is_copied(&old(&here), &here, &here));
        assert!(!is_copied("", &here, &here));
    }
}
