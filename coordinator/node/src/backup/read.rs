//! Reads a backup from start to end. Data is used only after its checksum was verified.

use super::error::BackupError;
use super::format::{
    BODY_BYTES_MAX, Chain, END, FILE, FORMAT, HASH_BYTES, HEAD, Head, MAGIC, PREAMBLE_BYTES,
    RECORD_HEAD_BYTES,
};
use muster_proto::raft::{SnapshotEnd, SnapshotFile};
use muster_raft::snapshot::{ReceiveError, Receiver};
use muster_storage::Checkpoint;
use prost::Message;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

/// The result of a complete verification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verified {
    pub head: Head,
    /// Checksum of the whole file, in hexadecimal.
    pub checksum: String,
    /// Size of the file in bytes.
    pub bytes: u64,
}

/// Verifies a whole backup. `progress` receives the number of bytes read so far.
///
/// # Errors
/// Those of [`BackupError`]: the file is not a backup, is newer, damaged, incomplete or unreadable.
pub fn verify(path: &Path, progress: impl FnMut(u64)) -> Result<Verified, BackupError> {
    read(path, progress, |_| Ok(()))
}

/// Verifies a whole backup and writes its files to `dir`, an empty directory. The files are synced.
pub(super) fn unpack(
    path: &Path,
    dir: PathBuf,
    progress: impl FnMut(u64),
) -> Result<(Verified, Checkpoint), BackupError> {
    // A full disk says nothing about the backup.
    let not_written = BackupError::io(&dir);
    let failed = |error| match error {
        ReceiveError::Io(error) => not_written(error),
        error => BackupError::Unpack { path: path.to_owned(), reason: error.to_string() },
    };
    let mut receiver = Some(Receiver::new(Checkpoint::adopt(dir)));
    let mut files = None;
    let verified = read(path, progress, |part| {
        match (part, receiver.take()) {
            (Part::File(file), Some(mut open)) => {
                open.take(file).map_err(failed)?;
                receiver = Some(open);
            }
            (Part::End(end), Some(open)) => files = Some(open.finish(end).map_err(failed)?),
            (_, None) => return Err(failed(ReceiveError::Unfinished)),
        }
        Ok(())
    })?;
    let files = files.ok_or_else(|| BackupError::Cut { path: path.to_owned(), at: verified.bytes })?;
    Ok((verified, files))
}

enum Part {
    File(SnapshotFile),
    End(SnapshotEnd),
}

/// A file and the current position in it.
struct Input {
    path: PathBuf,
    file: BufReader<File>,
    at: u64,
}

impl Input {
    /// Fills the buffer. If the file ends before, it is incomplete.
    fn take(&mut self, buffer: &mut [u8]) -> Result<(), BackupError> {
        match self.file.read_exact(buffer) {
            Ok(()) => {
                self.at += buffer.len() as u64;
                Ok(())
            }
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                let at = self.file.get_ref().metadata().map_or(self.at, |meta| meta.len());
                Err(BackupError::Cut { path: self.path.clone(), at })
            }
            Err(error) => Err(BackupError::Io { path: self.path.clone(), error }),
        }
    }

    fn damaged(&self, at: u64, reason: &'static str) -> BackupError {
        BackupError::Damaged { path: self.path.clone(), at, reason }
    }
}

fn read(
    path: &Path,
    mut progress: impl FnMut(u64),
    mut each: impl FnMut(Part) -> Result<(), BackupError>,
) -> Result<Verified, BackupError> {
    let file = File::open(path).map_err(BackupError::io(path))?;
    let mut input = Input { path: path.to_owned(), file: BufReader::with_capacity(1 << 20, file), at: 0 };
    // 1. Check the preamble. A file that is too short is not a backup either.
    let mut preamble = [0u8; PREAMBLE_BYTES];
    let not_ours = || BackupError::NotABackup { path: path.to_owned() };
    match input.take(&mut preamble) {
        Err(BackupError::Cut { .. }) => return Err(not_ours()),
        taken => taken?,
    }
    if &preamble[..MAGIC.len()] != MAGIC {
        return Err(not_ours());
    }
    let found = u32::from_be_bytes(preamble[MAGIC.len()..].try_into().unwrap_or_default());
    if found > FORMAT {
        return Err(BackupError::NewerFormat { path: path.to_owned(), found, known: FORMAT });
    }
    if found != FORMAT {
        return Err(input.damaged(MAGIC.len() as u64, "unknown backup format"));
    }
    // 2. Read the records. Each one is verified with the chain of checksums before its contents are
    //    used.
    let mut chain = Chain::start(&preamble);
    let mut head: Option<Head> = None;
    let mut body = Vec::new();
    loop {
        let begins = input.at;
        let mut record = [0u8; RECORD_HEAD_BYTES];
        input.take(&mut record)?;
        let length = u32::from_be_bytes(record[1..].try_into().unwrap_or_default()) as usize;
        if length > BODY_BYTES_MAX {
            return Err(input.damaged(begins, "a record is too long"));
        }
        body.resize(length, 0);
        input.take(&mut body)?;
        let mut stored = [0u8; HASH_BYTES];
        input.take(&mut stored)?;
        chain = chain.next(&record, &body);
        if chain.0 != blake3::Hash::from_bytes(stored) {
            return Err(input.damaged(begins, "the checksum does not match"));
        }
        progress(input.at);
        match (record[0], &head) {
            (HEAD, None) => {
                head = Some(
                    serde_json::from_slice(&body)
                        .map_err(|_| input.damaged(begins, "the metadata is not readable"))?,
                );
            }
            (FILE, Some(_)) => {
                let file = SnapshotFile::decode(&body[..])
                    .map_err(|_| input.damaged(begins, "a part of a file is not readable"))?;
                each(Part::File(file))?;
            }
            (END, Some(head)) => {
                let end = SnapshotEnd::decode(&body[..])
                    .map_err(|_| input.damaged(begins, "the last record is not readable"))?;
                if (end.files, end.size) != (head.files, head.size) {
                    return Err(input.damaged(
                        begins,
                        "the last record and the metadata disagree about the number of files",
                    ));
                }
                each(Part::End(end))?;
                if input.file.read(&mut [0]).map_err(BackupError::io(path))? != 0 {
                    return Err(BackupError::Trailing { path: path.to_owned(), at: input.at });
                }
                return Ok(Verified {
                    head: head.clone(),
                    checksum: chain.0.to_hex().to_string(),
                    bytes: input.at,
                });
            }
            _ => return Err(input.damaged(begins, "a record is at the wrong position")),
        }
    }
}
