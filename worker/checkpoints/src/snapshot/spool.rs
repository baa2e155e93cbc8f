//! Holds the copies of many small files in one file. Creating and removing a file for each takes longer than their
//! upload. Everything here blocks.

use super::held::changed;
use super::removal::OpenDirectory;
use crate::listing::Stamp;
use rustix::fs::{Mode, OFlags};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// A spool takes no further copy from this size on, because one copy that is still needed keeps all of it, bytes.
const FULL: u64 = 4 << 20;

/// It is removed with its last copy.
#[derive(Debug)]
struct Spool {
    dir: Arc<OpenDirectory>,
    name: String,
    /// The task can put another file in its place.
    created: Stamp,
}

/// A spool that a snapshot is filling.
#[derive(Debug)]
pub(crate) struct SpoolWriter {
    spool: Arc<Spool>,
    file: File,
    bytes: u64,
}

#[derive(Debug)]
pub(crate) struct SpooledCopy {
    spool: Arc<Spool>,
    offset: u64,
    size: u64,
}

/// Keeps the spool of the last copy open, because the next one is usually in it too.
#[derive(Debug, Default)]
pub(crate) struct SpoolReader {
    last: Option<(Arc<Spool>, File)>,
}

impl Spool {
    fn open(&self) -> io::Result<File> {
        let how = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::openat(&self.dir.fd, self.name.as_str(), how, Mode::empty())?);
        let found = Stamp::of_file(&file)?;
        if (found.dev, found.ino) != (self.created.dev, self.created.ino) {
            return Err(changed());
        }
        Ok(file)
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        self.dir.remove(&self.name, FULL);
    }
}

impl SpoolWriter {
    /// `file` is the new file `name` in `dir`.
    pub(super) fn new(dir: Arc<OpenDirectory>, name: String, file: File) -> io::Result<Self> {
        let created = Stamp::of_file(&file)?;
        Ok(Self { spool: Arc::new(Spool { dir, name, created }), file, bytes: 0 })
    }

    pub(super) fn has_room(&self) -> bool {
        self.bytes < FULL
    }

    /// Copies the first `size` bytes.
    pub(super) fn add(&mut self, from: &File, size: u64) -> io::Result<SpooledCopy> {
        let offset = self.bytes;
        self.file.write_all_at(&read(from, 0, size)?, offset)?;
        self.bytes += size;
        Ok(SpooledCopy { spool: self.spool.clone(), offset, size })
    }
}

impl SpooledCopy {
    pub fn read(&self) -> io::Result<Vec<u8>> {
        read(&self.spool.open()?, self.offset, self.size)
    }
}

impl SpoolReader {
    pub fn read(&mut self, copy: &SpooledCopy) -> io::Result<Vec<u8>> {
        let open = match self.last.take().filter(|(spool, _)| Arc::ptr_eq(spool, &copy.spool)) {
            Some(open) => open,
            None => (copy.spool.clone(), copy.spool.open()?),
        };
        let (_, file) = self.last.insert(open);
        read(file, copy.offset, copy.size)
    }
}

fn read(file: &File, offset: u64, size: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; size as usize];
    match file.read_exact_at(&mut bytes, offset) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(changed()),
        read => read.map(|()| bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::held::{CopyDirectory, HeldFile, is_changed};

    #[test]
    fn spool_keeps_each_version_in_few_files_until_its_last_copy_is_gone() {
        let top = tempfile::tempdir().unwrap();
        let mut directory = CopyDirectory::new(top.path());
        directory.prepare(top.path());
        let spools = || std::fs::read_dir(top.path().join(".muster-held")).unwrap().count();
        let original = tempfile::tempfile().unwrap();
        let mut writer = None;
        let mut copies: Vec<HeldFile> = Vec::new();
        for byte in 0..50 {
            original.write_all_at(&vec![byte; 100_000], 0).unwrap();
            let stamp = Stamp::of_file(&original).unwrap();
            copies.push(directory.copy_small(&mut writer, &original, &stamp).unwrap());
        }
        let longer = Stamp { size: 100_001, ..copies[0].stamp };
        assert!(is_changed(&directory.copy_small(&mut writer, &original, &longer).unwrap_err()));
        drop(writer);

        let mut reader = SpoolReader::default();
        for (byte, copy) in (0_u8..).zip(&copies) {
            assert!(reader.read(copy.spooled().unwrap()).unwrap() == vec![byte; 100_000], "{byte}");
            assert!(copy.spooled().unwrap().read().unwrap() == vec![byte; 100_000], "{byte}");
        }
        drop(reader);
        assert_eq!(spools(), 2);
        copies.truncate(1);
        assert_eq!(spools(), 1);
    }
}
