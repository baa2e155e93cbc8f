//! A complete environment. It belongs to the worker, and only tasks that get its group can read it.
//! Layout in its entry of the cache: `built.json`, and `RANDOM/out/env`, where it was built.

use super::changes::{Changes, digest};
use super::failure;
use super::handover::{Handover, count};
use super::traces::Snapshot;
use crate::PACKAGES_VARIABLE;
use muster_blobs::DiskUse;
use muster_model::jobs::packages::Kind;
use muster_model::workers::instruction::LaunchOrder;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, lchown};
use std::path::{Path, PathBuf};
use walkdir::WalkDir;

const RECORD: &str = "built.json";
const ENV: &str = "out/env";
/// The groups of environments follow the default of `isolation.users`.
const GROUPS: Range<u32> = 0x7800_0000..0x7f00_0000;
const RESULT_MAX: u64 = 1 << 20;
const NOTES_MAX: usize = 4;

#[derive(Debug, Serialize, Deserialize)]
pub struct Built {
    root: PathBuf,
    /// Its versions, or those that it was built for.
    pub pins: String,
    /// It can be that of the machine, which may be replaced.
    python: PathBuf,
    /// The digest of its files.
    files: String,
    is_isolated: bool,
    /// The warnings of the build.
    pub notes: Vec<String>,
    /// What the activation scripts of conda packages set.
    activation: Vec<(String, String)>,
    pub inputs: Inputs,
}

/// The files of the workdir that a build has read besides those of its content.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Inputs {
    pub paths: BTreeSet<String>,
    pub digest: String,
}

/// A build that has succeeded.
#[derive(Debug)]
pub struct Finished {
    pub root: PathBuf,
    pub handover: Handover,
    pub is_isolated: bool,
    pub snapshot: Snapshot,
    /// Whether the environment uses the copy of the workdir.
    pub keeps_work: bool,
    pub pins: Option<String>,
    pub inputs: Inputs,
}

impl Finished {
    /// Takes the result from the user of the build, and returns its size.
    pub fn seal(mut self) -> io::Result<DiskUse> {
        let root = self.root.as_path();
        fs::set_permissions(root, Permissions::from_mode(0o700))?;
        for entry in fs::read_dir(root)?.flatten() {
            if matches!(entry.file_name().to_str(), Some("out" | "work")) {
                self.handover.take(&entry.path(), |mode| if mode & 0o100 == 0 { 0o444 } else { 0o555 })?;
            } else {
                let _ = fs::remove_file(entry.path()).or_else(|_| fs::remove_dir_all(entry.path()));
            }
        }
        self.snapshot.keep_written(self.keeps_work)?;
        // A user namespace may lack the group. The random name of `root` is then the only protection.
        let has_group = self.is_isolated && lchown(root, None, Some(rand::random_range(GROUPS))).is_ok();
        fs::set_permissions(root, Permissions::from_mode(if has_group { 0o750 } else { 0o755 }))?;
        let mut size = DiskUse::default();
        for entry in WalkDir::new(root) {
            count(&mut size, &entry?.metadata()?);
        }
        let own_pins = result(root, "pins")?.ok_or(io::ErrorKind::NotFound)?;
        let notes = result(root, "notes")?.unwrap_or_default();
        let built = Built {
            root: root.to_owned(),
            pins: self.pins.unwrap_or(own_pins),
            python: python(root),
            files: digest(root),
            is_isolated: self.is_isolated,
            notes: notes.lines().take(NOTES_MAX).map(|line| failure::one_line(line, root)).collect(),
            activation: activation(&result(root, "variables")?.unwrap_or_default(), root),
            inputs: self.inputs,
        };
        let mut file =
            File::options().write(true).create_new(true).mode(0o600).open(root.with_file_name(RECORD))?;
        file.write_all(&serde_json::to_vec(&built)?)?;
        // Otherwise, a loss of power could leave a complete entry with empty files.
        rustix::fs::syncfs(&file)?;
        Ok(size)
    }
}

/// The text of a file that `build.sh` may have written.
fn result(root: &Path, name: &str) -> io::Result<Option<String>> {
    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    let file = match File::options().read(true).custom_flags(flags).open(root.join("out").join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let mut bytes = Vec::new();
    file.take(RESULT_MAX).read_to_end(&mut bytes)?;
    Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
}

/// The variables in the output of `env`, without those of the shell and those that name the build's own files.
fn activation(lines: &str, root: &Path) -> Vec<(String, String)> {
    let root = root.to_string_lossy();
    let is_lasting = |value: &str| !value.replace(&format!("{root}/out"), "").contains(&*root);
    let pairs = lines.lines().filter_map(|line| line.split_once('='));
    let pairs =
        pairs.filter(|(name, value)| !matches!(*name, "_" | "PATH" | "PWD" | "OLDPWD") && is_lasting(value));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

impl Built {
    /// The environment in an entry of the cache. `None` if it was found changed.
    pub fn read(entry: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(entry.join(RECORD)).ok()?).ok()
    }

    /// Whether its files and its Python are those of the build.
    pub fn is_intact(&self, changes: &Changes) -> bool {
        if !changes.is_intact(&self.root, &self.files, self.is_isolated) {
            // Running tasks still need the files. Later ones do not compare them again.
            let _ = fs::remove_file(self.root.with_file_name(RECORD));
            return false;
        }
        self.python == python(&self.root)
    }

    /// The variables that those of the task replace. `stated`: those of a conda file.
    pub fn defaults(&self, stated: &[(String, String)]) -> Vec<(String, String)> {
        // The shim trusts the variables of Muster.
        let is_allowed = |(name, value): &&(String, String)| {
            !name.starts_with("MUSTER_")
                && name.starts_with(|c: char| !c.is_ascii_digit())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
                && !value.contains('\0')
        };
        self.activation.iter().chain(stated).filter(is_allowed).cloned().collect()
    }

    /// The variables of its tasks. With those of uv, `uv run` uses the environment as it is.
    pub fn variables(&self, kind: Kind) -> Vec<(String, String)> {
        let active = if kind == Kind::Conda { "CONDA_PREFIX" } else { "VIRTUAL_ENV" };
        let env = self.root.join(ENV).display().to_string();
        let paths =
            [PACKAGES_VARIABLE, active, "UV_PROJECT_ENVIRONMENT"].map(|name| (name.to_owned(), env.clone()));
        paths.into_iter().chain([("UV_NO_SYNC".to_owned(), "1".to_owned())]).collect()
    }
}

fn python(root: &Path) -> PathBuf {
    root.join(ENV).join("bin/python").canonicalize().unwrap_or_default()
}

/// The directory with all files of the environment that [`Built::variables`] has added to an order.
pub fn root_of(order: &LaunchOrder) -> Option<&str> {
    order.process.packages.as_ref()?;
    order.env.iter().rfind(|(name, _)| name == PACKAGES_VARIABLE)?.1.strip_suffix(ENV)?.strip_suffix('/')
}

/// The directory with its programs.
pub fn bin_of(order: &LaunchOrder) -> Option<String> {
    root_of(order).map(|root| format!("{root}/{ENV}/bin"))
}

/// The group that can read it.
pub fn group_of(order: &LaunchOrder) -> Option<u32> {
    Some(fs::metadata(root_of(order)?).ok()?.gid()).filter(|gid| GROUPS.contains(gid))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packages_are_used_only_when_complete_and_unchanged() {
        let entry = tempfile::tempdir().unwrap();
        let root = entry.path().join("a");
        let site = root.join("out/env/lib/python3/site-packages");
        fs::create_dir_all(&site).unwrap();
        fs::write(root.join("out/pins"), "pip a==1\n").unwrap();
        fs::write(root.join("stderr.log"), "").unwrap();
        assert!(Built::read(entry.path()).is_none());
        fs::create_dir(root.join("work")).unwrap();
        let finished = Finished {
            snapshot: Snapshot::take(&root.join("work"), root.join("stderr.log")).unwrap(),
            root: root.clone(),
            handover: Handover::default(),
            is_isolated: false,
            keeps_work: false,
            pins: None,
            inputs: Inputs::default(),
        };
        finished.seal().unwrap();
        let built = Built::read(entry.path()).unwrap();
        assert_eq!(built.pins, "pip a==1\n");
        assert!(built.is_intact(&Changes::default()) && !root.join("stderr.log").exists());
        fs::write(site.join("added.py"), "").unwrap();
        assert!(!built.is_intact(&Changes::default()));
        assert!(Built::read(entry.path()).is_none());
    }
}
