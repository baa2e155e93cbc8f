//! Finds out whether programs would notice a view on this machine. That depends on the kernel, on the file system and
//! on the rights of the worker.

use super::{Durability, Owner, View, ViewedTree, files_of, kernel, lay_over};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

const PROBE: &str = "views-probe";

/// Why a worker mounts no views.
#[derive(Debug, thiserror::Error)]
pub enum ProbeFault {
    #[error("the worker is not root")]
    NotRoot,
    #[error("cannot use an overlay in the data directory: {0}")]
    Refused(#[from] io::Error),
    #[error("an overlay in the data directory gets {0} wrong")]
    Differs(&'static str),
    #[error("{0} does not see the mounts of the worker")]
    Unseen(&'static str),
}

/// Mounts a view of two layers below the directory of a worker, and uses it as a program would.
///
/// # Errors
/// The reason why the worker must copy.
pub fn probe(worker: &Path, owner: Option<Owner>) -> Result<(), ProbeFault> {
    if !rustix::process::geteuid().is_root() {
        return Err(ProbeFault::NotRoot);
    }
    let top = std::path::absolute(worker)?.join(PROBE);
    // A killed agent may have left it.
    let _ = fs::remove_dir_all(&top);
    let root = top.join("attempts/0");
    let difference = kernel::with_own_mounts(|| {
        create_layers(&top.join("cache"))?;
        fs::create_dir_all(root.join("out"))?;
        let tree = ViewedTree { place: "work".into(), layers: vec!["edit".into(), "base".into()] };
        View { cache: top.join("cache"), trees: vec![tree], owner, durability: Durability::Volatile }
            .mount(&root)?;
        let difference = first_difference(&root, &files_of(&top.join("cache"), "base"), owner);
        kernel::detach(&root).and(difference)
    });
    let _ = fs::remove_dir_all(&top);
    difference?.map_or(Ok(()), |what| Err(ProbeFault::Differs(what)))
}

fn create_layers(cache: &Path) -> io::Result<()> {
    let (base, edit) = (files_of(cache, "base"), files_of(cache, "edit"));
    for (layer, name) in [(&base, "dir/old"), (&base, "gone"), (&base, "file"), (&edit, "dir/new")] {
        fs::create_dir_all(layer.join("dir"))?;
        fs::write(layer.join(name), "a")?;
    }
    lay_over(&edit, "base", std::iter::once(PathBuf::from("gone")))
}

fn first_difference(root: &Path, base: &Path, owner: Option<Owner>) -> io::Result<Option<&'static str>> {
    let (file, link) = (root.join("work/file"), root.join("out/link"));
    let before = file.metadata()?;
    fs::set_permissions(&file, Permissions::from_mode(0o751))?;
    fs::hard_link(&file, &link)?;
    write_mapped(&link, b'b')?;
    fs::rename(root.join("work/dir"), root.join("out/dir"))?;
    let after = file.metadata()?;
    let own = Owner { uid: rustix::process::geteuid().as_raw(), gid: rustix::process::getegid().as_raw() };
    let is_owned =
        |found: &fs::Metadata| Owner { uid: found.uid(), gid: found.gid() } == owner.unwrap_or(own);
    let checks = [
        ("the owners of files", is_owned(&before) && is_owned(&after)),
        // The worker finds the changes of a program by these numbers.
        ("the numbers of inodes", (before.dev(), before.ino()) == (after.dev(), after.ino())),
        ("the device of files", after.dev() == root.metadata()?.dev()),
        ("modes", after.mode() & 0o777 == 0o751),
        ("hard links", after.nlink() == 2 && link.metadata()?.ino() == after.ino()),
        ("mapped files", fs::read(&file)? == b"b" && fs::read(base.join("file"))? == b"a"),
        ("renamed directories", fs::read_dir(root.join("out/dir"))?.count() == 2),
        ("removed files", fs::read_dir(root.join("work"))?.count() == 1),
    ];
    Ok(checks.into_iter().find(|(_, is_right)| !is_right).map(|(what, _)| what))
}

/// Sets the first byte of a file that is not empty.
fn write_mapped(path: &Path, byte: u8) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let access = libc::PROT_READ | libc::PROT_WRITE;
    // SAFETY: the mapping is new, has one byte of the file, and ends in this block.
    unsafe {
        let at = libc::mmap(std::ptr::null_mut(), 1, access, libc::MAP_SHARED, file.as_raw_fd(), 0);
        if at == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        at.cast::<u8>().write(byte);
        libc::munmap(at, 1);
    }
    Ok(())
}

/// Whether this process has the mounts of the one that has started it. Otherwise its next start gets other ones.
#[must_use]
pub fn has_mounts_of_parent() -> bool {
    let mounts = |process: &str| fs::read_link(format!("/proc/{process}/ns/mnt")).ok();
    // The first process of a container has no parent, and all others end with it.
    let parent = std::os::unix::process::parent_id();
    mounts(&parent.to_string()).is_none_or(|theirs| Some(theirs) == mounts("thread-self"))
}

/// For each process whose arguments `is_meant`, whether it has the mounts of this one.
pub fn sees_mounts(is_meant: impl Fn(&[&[u8]]) -> bool) -> Vec<bool> {
    let own = fs::read_link("/proc/self/ns/mnt").ok();
    let sees = |process: fs::DirEntry| {
        process.file_name().to_str()?.parse::<u32>().ok()?;
        let line = fs::read(process.path().join("cmdline")).ok()?;
        let arguments: Vec<&[u8]> = line.split(|byte| *byte == 0).collect();
        is_meant(&arguments).then(|| fs::read_link(process.path().join("ns/mnt")).ok() == own)
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(sees).collect()
}

#[cfg(test)]
mod tests {
    use super::super::{beneath, hard_link, is_view, record_of, remove, rename, restore, written};
    use super::*;
    use crate::shipped_folders::ShippedFolders;

    const OWNER: Owner = Owner { uid: 5_001, gid: 5_002 };

    /// Runs `test` with the directory of a worker, and that of an attempt with a view.
    fn with_view(test: impl FnOnce(&Path, &Path) + Send) {
        let top = tempfile::tempdir().unwrap();
        if probe(top.path(), Some(OWNER)).is_err() {
            muster_skip::skip("this machine cannot mount views");
            return;
        }
        let (cache, root) = (top.path().join("cache"), top.path().join("attempts/7"));
        let run = || {
            create_layers(&cache)?;
            let tree = ViewedTree { place: "work".into(), layers: vec!["edit".into(), "base".into()] };
            let durability = Durability::Volatile;
            View { cache: cache.clone(), trees: vec![tree], owner: Some(OWNER), durability }.mount(&root)?;
            test(top.path(), &root);
            Ok(())
        };
        kernel::with_own_mounts(run).unwrap();
    }

    #[test]
    fn view_leaves_what_was_written_and_an_unchanged_cache() {
        with_view(|top, root| {
            let work = root.join("work");
            fs::write(work.join("file"), "changed").unwrap();
            fs::remove_file(work.join("dir/old")).unwrap();
            let mut own = written(&work).unwrap().unwrap();
            own.sort();
            assert_eq!(own, [work.clone(), work.join("dir"), work.join("file")]);
            assert!(!beneath(root, || work.join("dir/new").try_exists()).unwrap());

            remove(root).unwrap();

            assert!(!is_view(root) && !record_of(root).exists());
            assert_eq!(fs::read_dir(work.join("dir")).unwrap().count(), 0);
            assert_eq!(fs::read(work.join("file")).unwrap(), b"changed");
            let base = files_of(&top.join("cache"), "base");
            assert!(fs::read(base.join("file")).unwrap() == b"a" && base.join("dir/old").exists());
        });
    }

    #[test]
    fn view_takes_and_gives_files_without_a_copy() {
        with_view(|top, root| {
            let (outside, inside) = (top.join("save"), root.join("work/dir/save"));
            fs::write(&outside, "s").unwrap();
            let inode = outside.metadata().unwrap().ino();
            assert!(!inside.exists());
            hard_link(&outside, &root.join("image")).unwrap();
            rename(&outside, &inside).unwrap();
            assert_eq!(fs::read(&inside).unwrap(), b"s");
            rename(&inside, &outside).unwrap();
            let found = outside.metadata().unwrap();
            assert_eq!((found.ino(), found.nlink(), inside.exists()), (inode, 2, false));
        });
    }

    #[test]
    fn view_tells_a_written_directory_from_a_moved_and_a_new_one() {
        with_view(|_, root| {
            let (folder, moved) = (root.join("work/dir"), root.join("work/moved"));
            ShippedFolders::record(root).unwrap();
            let shipped = ShippedFolders::of(root).unwrap();
            fs::write(folder.join("old"), "changed").unwrap();
            assert!(!shipped.has_arrived(&folder));
            fs::rename(&folder, &moved).unwrap();
            fs::create_dir(&folder).unwrap();
            assert!(shipped.has_arrived(&moved) && shipped.has_arrived(&folder));
        });
    }

    #[test]
    fn view_needs_the_mounts_of_the_parent() {
        with_view(|_, _| assert!(!has_mounts_of_parent()));
        assert!(has_mounts_of_parent());
    }

    #[test]
    fn view_is_mounted_again_only_in_its_boot() {
        with_view(|top, root| {
            kernel::detach(root).unwrap();
            assert!(restore(&top.join("attempts")).is_empty());
            assert_eq!(root.join("work/file").metadata().unwrap().uid(), OWNER.uid);
            assert!(super::super::check(root).is_ok());
            kernel::detach(root).unwrap();
            assert!(super::super::check(root).is_err());
            fs::write(record_of(root).join("terms"), "earlier-boot\ntrue\nedit/layer:base/layer").unwrap();
            assert!(restore(&top.join("attempts")).is_empty());
            assert!(!is_view(root) && !record_of(root).exists());
        });
    }
}
