//! The files that several entries of the cache have through hard links. Each counts once, until the last of
//! these entries is removed.

use std::collections::HashMap;
use std::path::Path;
use std::{fs, io};

/// The file of an entry with its linked files.
const FILE: &str = "linked";

/// The space that the content of an entry takes, in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskUse {
    /// Of all but its linked files.
    pub own: u64,
    /// Of each file with several links, by inode.
    pub linked: HashMap<u64, u64>,
}

#[derive(Debug, Default)]
pub(super) struct LinkedFiles {
    files: HashMap<u64, LinkedFile>,
    pub bytes: u64,
}

#[derive(Debug)]
struct LinkedFile {
    bytes: u64,
    entries: u32,
}

impl LinkedFiles {
    /// Adds the files of an entry, and returns their inodes.
    pub fn add(&mut self, linked: &HashMap<u64, u64>) -> Vec<u64> {
        for (inode, bytes) in linked {
            let file = self.files.entry(*inode).or_insert(LinkedFile { bytes: *bytes, entries: 0 });
            self.bytes += if file.entries == 0 { file.bytes } else { 0 };
            file.entries += 1;
        }
        linked.keys().copied().collect()
    }

    /// The bytes of the files that only some entries have. `inodes` are those of each of these entries.
    pub fn bytes_only_of(&self, inodes: impl Iterator<Item = u64>) -> u64 {
        let mut entries: HashMap<u64, u32> = HashMap::new();
        inodes.for_each(|inode| *entries.entry(inode).or_default() += 1);
        let own = entries
            .iter()
            .filter_map(|(inode, count)| self.files.get(inode).filter(|it| it.entries == *count));
        own.map(|file| file.bytes).sum()
    }

    /// Removes the files of an entry, and returns the bytes of those that no other one has.
    pub fn remove(&mut self, inodes: &[u64]) -> u64 {
        let mut freed = 0;
        for inode in inodes {
            let Some(file) = self.files.get_mut(inode) else { continue };
            file.entries -= 1;
            if file.entries == 0 {
                freed += file.bytes;
                self.files.remove(inode);
            }
        }
        self.bytes -= freed;
        freed
    }
}

pub(super) fn write(entry: &Path, linked: &HashMap<u64, u64>) -> io::Result<()> {
    if linked.is_empty() && !entry.join(FILE).exists() {
        return Ok(());
    }
    let numbers = linked.iter().flat_map(|(inode, bytes)| [inode.to_le_bytes(), bytes.to_le_bytes()]);
    fs::write(entry.join(FILE), numbers.collect::<Vec<_>>().as_flattened())
}

/// Empty for an entry without linked files.
pub(super) fn read(entry: &Path) -> io::Result<HashMap<u64, u64>> {
    let bytes = match fs::read(entry.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(HashMap::new()),
        bytes => bytes?,
    };
    let pairs = bytes.as_chunks::<8>().0.as_chunks::<2>().0.iter();
    Ok(pairs.map(|pair| (u64::from_le_bytes(pair[0]), u64::from_le_bytes(pair[1]))).collect())
}
