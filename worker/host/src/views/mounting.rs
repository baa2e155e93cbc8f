//! Mounts and removes the view of an attempt. `DIR/views/TOKEN` is its record, which outlasts the agent. The links by
//! which the attempt holds its layers are there too, so they go only after the mount.

use super::crossing::{MARK, is_view, is_whiteout};
use super::kernel::{self, Overlay};
use super::layers::{LAYER, lay_over};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// The options of a mount have at most 4,096 bytes, and a layer takes 71.
pub const LAYERS_MAX: usize = 48;

/// The kernel renames no folder of a view whose path has more than 256 bytes. The rest is for the place of its tree.
pub const FOLDER_PATH_MAX: usize = 160;

const VIEWS: &str = "views";
/// The first lower layer. It gives each tree its place in the root, and hides the names of the layers.
pub(super) const SKELETON: &str = "skeleton";
/// A link to the directory of the layers.
const CACHE: &str = "cache";
/// The boot, the durability, the layers, and the owner if there is one, each on a line.
const TERMS: &str = "terms";

/// The user to which the files of a view belong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner {
    pub uid: u32,
    pub gid: u32,
}

/// What `fsync` does in a view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// The same as on the disk. The kernel then syncs the whole disk at the end of the view.
    Synced,
    /// Nothing, and neither does the end of the view.
    Volatile,
}

/// One tree of a view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ViewedTree {
    /// Relative to the root.
    pub place: PathBuf,
    /// Its own layer, and then those below.
    pub layers: Vec<String>,
}

/// The trees of an attempt. No two of them may share a layer: the kernel would take its files at both places for one.
#[derive(Debug, Clone)]
pub struct View {
    pub cache: PathBuf,
    pub trees: Vec<ViewedTree>,
    /// `None` for the user of the worker.
    pub owner: Option<Owner>,
    pub durability: Durability,
}

/// The record of the view on `root`, which is `DIR/attempts/TOKEN`.
#[must_use]
pub fn record_of(root: &Path) -> PathBuf {
    let worker = root.ancestors().nth(2).unwrap_or(root);
    worker.join(VIEWS).join(root.file_name().unwrap_or_default())
}

impl View {
    /// Mounts it on the directory of an attempt. The places of the trees belong to the worker.
    ///
    /// # Errors
    /// Errors of the file system or of the mount. The caller then calls [`remove`].
    pub fn mount(&self, root: &Path) -> io::Result<()> {
        let record = record_of(root);
        let skeleton = record.join(SKELETON);
        fs::create_dir_all(&skeleton)?;
        fs::write(skeleton.join(MARK), "")?;
        let mut layers = Vec::new();
        for tree in &self.trees {
            let place = skeleton.join(&tree.place);
            fs::create_dir_all(&place)?;
            fs::create_dir_all(root.join(&tree.place))?;
            lay_over(&place, tree.layers.first().expect("a tree has its own layer"), std::iter::empty())?;
            for name in &tree.layers {
                kernel::create_whiteout(&skeleton.join(name))?;
                layers.push(format!("{name}/{LAYER}"));
            }
        }
        std::os::unix::fs::symlink(std::path::absolute(&self.cache)?, record.join(CACHE))?;
        let terms = Terms { layers: layers.join(":"), owner: self.owner, durability: self.durability };
        terms.write(&record)?;
        terms.mount(root)
    }
}

/// What a mount needs besides the directories of its record.
struct Terms {
    layers: String,
    owner: Option<Owner>,
    durability: Durability,
}

impl Terms {
    fn write(&self, record: &Path) -> io::Result<()> {
        let owner = self.owner.map_or_else(String::new, |it| format!("\n{}\n{}", it.uid, it.gid));
        let is_volatile = self.durability == Durability::Volatile;
        fs::write(record.join(TERMS), format!("{}\n{is_volatile}\n{}{owner}", boot()?, self.layers))
    }

    /// `None` if the view was never mounted in this boot. A power cut may have damaged the layers of an earlier one.
    fn read(record: &Path) -> Option<Self> {
        let text = fs::read_to_string(record.join(TERMS)).ok()?;
        let lines: Vec<&str> = text.lines().collect();
        let ([written_in, is_volatile, layers], owner) = lines.split_first_chunk::<3>()?;
        let owner = match owner {
            [uid, gid] => Some(Owner { uid: uid.parse().ok()?, gid: gid.parse().ok()? }),
            _ => None,
        };
        let durability = if *is_volatile == "true" { Durability::Volatile } else { Durability::Synced };
        (*written_in == boot().ok()?).then(|| Self { layers: (*layers).to_owned(), owner, durability })
    }

    fn mount(&self, root: &Path) -> io::Result<()> {
        let root = std::path::absolute(root)?;
        let record = record_of(&root);
        // The kernel refuses the directory of an earlier volatile mount.
        let work = record.join(format!("work-{}", fs::read_dir(&record)?.count()));
        fs::create_dir(&work)?;
        let overlay = Overlay {
            root: &root,
            work: &work,
            skeleton: &record.join(SKELETON),
            layers: &self.layers,
            cache: &record.join(CACHE).canonicalize()?,
            owner: self.owner,
            durability: self.durability,
        };
        overlay.mount()
    }
}

fn boot() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// Checks that the attempt in `root` has not lost its view, as it has if [`restore`] failed.
///
/// # Errors
/// It has, so its folders lack the files that it has not written.
pub fn check(root: &Path) -> io::Result<()> {
    if record_of(root).join(TERMS).exists() && !is_view(root) {
        return Err(io::Error::other("the view of its workdir and inputs is no longer mounted"));
    }
    Ok(())
}

/// Ends the view on `root`, if it has one. What the attempt has written stays there, as ordinary files.
///
/// # Errors
/// The view is still mounted, or errors of the file system.
pub fn remove(root: &Path) -> io::Result<()> {
    let record = record_of(root);
    if !record.exists() {
        return Ok(());
    }
    if is_view(root) {
        let last_user = File::open(root)?;
        kernel::detach(root)?;
        // The end of an overlay syncs its disk, which can take seconds.
        std::thread::Builder::new().spawn(move || drop(last_user))?;
    }
    for entry in walkdir::WalkDir::new(root).into_iter().flatten().filter(is_whiteout) {
        fs::remove_file(entry.path())?;
    }
    fs::remove_dir_all(record)
}

/// Deals with the records of an earlier agent. Its mounts usually remain. Those that have ended with its container are
/// mounted again, because outputs can have files of the trees. Those of an earlier boot are removed. Returns the
/// errors, each with its attempt.
#[must_use]
pub fn restore(attempts: &Path) -> Vec<(PathBuf, io::Error)> {
    let records = fs::read_dir(attempts.with_file_name(VIEWS)).into_iter().flatten().flatten();
    let roots = records.map(|record| attempts.join(record.file_name())).filter(|root| !is_view(root));
    let restored = |root: &Path| match Terms::read(&record_of(root)) {
        Some(terms) if root.is_dir() => terms.mount(root),
        _ => remove(root),
    };
    roots.filter_map(|root| restored(&root).err().map(|error| (root, error))).collect()
}
