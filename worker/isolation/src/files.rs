//! Gives an attempt its files. They belong to its user, and no other user can reach them. Everything
//! else in its directory stays with the worker, which reads and writes there as root.

use std::fs::{File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, chown, lchown};
use std::path::{Path, PathBuf};

use walkdir::WalkDir;

use crate::account::Account;
use crate::steps::GROUPS;

/// The part of the attempt's directory that only isolated attempts have.
pub const ROOM: &str = "room";
/// The file in it with the maximum disk space of a sandboxed attempt, in bytes. 0 for all that is free.
pub(crate) const DISK: &str = "disk";

/// What a sandbox shows at other places.
#[derive(Debug)]
pub(crate) struct Furniture {
    /// For `/tmp`.
    pub tmp: PathBuf,
    /// For `/etc/passwd`.
    pub accounts: PathBuf,
}

/// Gives directories that Muster has created, with their content, to the user of an attempt. Missing
/// ones are ignored. Links are not followed. What a view shows of the cache has that user already.
///
/// # Errors
/// Errors of the file system.
pub fn give<'a>(dirs: impl IntoIterator<Item = &'a PathBuf>, account: &Account) -> io::Result<()> {
    for dir in dirs.into_iter().filter(|dir| dir.is_dir()) {
        let own = |path: &Path| lchown(path, Some(account.uid), Some(account.gid));
        match muster_host::views::written(dir)? {
            Some(written) => written.iter().try_for_each(|path| own(path))?,
            None => contents_first(dir).try_for_each(|entry| own(entry?.path()))?,
        }
        std::fs::set_permissions(dir, Permissions::from_mode(0o700))?;
    }
    Ok(())
}

/// Whether [`give`] has given this directory to the user before.
#[must_use]
pub fn is_given(dir: &Path, account: &Account) -> bool {
    dir.symlink_metadata().is_ok_and(|found| {
        found.uid() == account.uid && found.gid() == account.gid && found.mode() == libc::S_IFDIR | 0o700
    })
}

/// The entries of a directory, each directory after its content. Another attempt of the same user could replace
/// what is in a directory that already belongs to it, for example by a link to a file of the machine.
fn contents_first(dir: &Path) -> walkdir::IntoIter {
    WalkDir::new(dir).follow_links(false).contents_first(true).into_iter()
}

/// Lets only the user of the attempt into its directory. The files in it that the worker has written
/// for the task are readable.
///
/// # Errors
/// Errors of the file system.
pub fn admit(root: &Path, account: &Account) -> io::Result<()> {
    for name in ["run.sh", "script", "hostfile"] {
        match std::fs::set_permissions(root.join(name), Permissions::from_mode(0o755)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    // Each change of a reused directory would be a write to the file system.
    let found = root.metadata()?;
    if found.gid() == account.gid && found.mode() == libc::S_IFDIR | 0o750 {
        return Ok(());
    }
    chown(root, None, Some(account.gid))?;
    std::fs::set_permissions(root, Permissions::from_mode(0o750))
}

/// Creates the home directory of the user, and what the sandbox needs. `disk`: the maximum disk space in
/// bytes. `None` if it is not measured.
///
/// # Errors
/// Errors of the file system.
pub(crate) fn furnish(root: &Path, account: &Account, disk: Option<u64>) -> io::Result<Furniture> {
    let room = root.join(ROOM);
    let (home, tmp, accounts) = (room.join("home"), room.join("tmp"), room.join("passwd"));
    // An earlier attempt of the job may have left both.
    if !(is_given(&home, account) && tmp.is_dir()) {
        for dir in [&home, &tmp] {
            std::fs::create_dir_all(dir)?;
        }
        std::fs::set_permissions(&tmp, Permissions::from_mode(0o1777))?;
        give([&home], account)?;
    }
    let home = account.home.clone().unwrap_or(home);
    list("/etc/passwd", &accounts, account, &account.line(&home.display().to_string()))?;
    list("/etc/group", &room.join(GROUPS), account, &format!("{}:x:{}:\n", account.name, account.gid))?;
    if let Some(disk) = disk {
        overwrite(&room.join(DISK), &disk.to_string())?;
    }
    Ok(Furniture { tmp, accounts })
}

/// Gives the group of all jobs a name in the sandbox that [`furnish`] has prepared.
pub(crate) fn name_shared_group(root: &Path, gid: u32) -> io::Result<()> {
    let file = root.join(ROOM).join(GROUPS);
    let known = std::fs::read_to_string(&file)?;
    overwrite(&file, &format!("muster-jobs:x:{gid}:\n{known}"))
}

/// Whether the attempt in `root` was prepared by a worker with the level `sandbox`.
#[must_use]
pub fn is_sandboxed(root: &Path) -> bool {
    root.join(ROOM).join(DISK).exists()
}

/// Copies a list of the machine with one more line for the user of a job. Programs look up their user and
/// group there. Those of an account are listed already, or another service knows them.
fn list(of_machine: &str, copy: &Path, account: &Account, line: &str) -> io::Result<()> {
    let mut known = std::fs::read_to_string(of_machine).unwrap_or_default();
    if account.home.is_none() {
        if !known.is_empty() && !known.ends_with('\n') {
            known.push('\n');
        }
        known.push_str(line);
    }
    overwrite(copy, &known)
}

/// Makes `text` the content of a file that all users can read. The file of an earlier attempt is not emptied
/// first, because ext4 would then write it to the disk at once.
fn overwrite(path: &Path, text: &str) -> io::Result<()> {
    let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
    let mut old = Vec::with_capacity(text.len() + 1);
    (&file).take(text.len() as u64 + 1).read_to_end(&mut old)?;
    if old.is_empty() {
        file.set_permissions(Permissions::from_mode(0o644))?;
    }
    if old != text.as_bytes() {
        file.write_all_at(text.as_bytes(), 0)?;
    }
    if old.len() > text.len() {
        file.set_len(text.len() as u64)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An account with the user of this test, so that root is not needed.
    fn own() -> Account {
        Account {
            name: "muster-7".into(),
            uid: rustix::process::geteuid().as_raw(),
            gid: rustix::process::getegid().as_raw(),
            groups: Vec::new(),
            home: None,
            shell: "/bin/sh".into(),
        }
    }

    #[test]
    fn attempt_directory_admits_only_its_user() {
        let top = tempfile::tempdir().unwrap();
        let mode = |path: &Path| std::fs::symlink_metadata(path).unwrap().mode() & 0o7777;
        let work = top.path().join("work");
        std::fs::create_dir(&work).unwrap();
        std::os::unix::fs::symlink("/etc/passwd", work.join("link")).unwrap();
        std::fs::write(top.path().join("hostfile"), "").unwrap();
        give([&work, &top.path().join("absent")], &own()).unwrap();
        admit(top.path(), &own()).unwrap();
        assert_eq!(
            [mode(&work), mode(top.path()), mode(&top.path().join("hostfile"))],
            [0o700, 0o750, 0o755]
        );
    }

    #[test]
    fn directory_is_given_away_after_its_content() {
        let top = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(top.path().join("a/b")).unwrap();
        std::fs::write(top.path().join("a/b/c"), "").unwrap();
        let order: Vec<PathBuf> =
            contents_first(top.path()).map(|entry| entry.unwrap().into_path()).collect();
        assert_eq!(order, ["a/b/c", "a/b", "a", ""].map(|path| top.path().join(path)));
    }

    #[test]
    fn user_of_a_job_is_listed_in_its_sandbox() {
        let top = tempfile::tempdir().unwrap();
        furnish(top.path(), &own(), None).unwrap();
        assert!(!top.path().join("room/disk").exists(), "only a sandbox has a limit");
        furnish(top.path(), &own(), Some(5_000)).unwrap();
        let furniture = furnish(top.path(), &own(), Some(5)).unwrap();
        let known = std::fs::read_to_string(&furniture.accounts).unwrap();
        let last = known.lines().last().unwrap();
        assert!(last.starts_with("muster-7:x:") && last.contains("/room/home:"), "{last}");
        let groups = std::fs::read_to_string(top.path().join("room/group")).unwrap();
        assert_eq!(groups.lines().last(), Some(format!("muster-7:x:{}:", own().gid).as_str()));
        assert_eq!(std::fs::read_to_string(top.path().join("room/disk")).unwrap(), "5");
    }
}
