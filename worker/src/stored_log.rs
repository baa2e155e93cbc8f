//! A log that is one object in the store, with another one for its times. `logs_upload::parts` has longer ones.

use crate::logs::LogFile;
use muster_blobs::{BlobError, Store};
use muster_model::jobs::log_times::{LogTime, encode, log_times_key};
use std::io::{self, Cursor, Read};

/// A log above this size is read from its files during the upload. The default cap is below it.
const MEMORY_BYTES: u64 = 80 << 20;

/// A log to store.
pub struct StoredLog {
    /// All output, unless it exceeds [`MEMORY_BYTES`].
    bytes: Vec<u8>,
    file: LogFile,
    from: u64,
    /// Size of the object.
    pub size: u64,
    /// The offsets are those of `bytes`. Empty if an older shim wrote the log.
    times: Vec<LogTime>,
    /// Length of the stream, with the output that the cap has removed.
    pub length: u64,
}

/// Reads a stream up to the offset `until`, with a line in place of the output that the cap has removed.
struct Reader {
    file: LogFile,
    offset: u64,
    until: u64,
    ready: Cursor<Vec<u8>>,
    size: u64,
    times: Vec<LogTime>,
}

impl Reader {
    fn new(file: LogFile, offset: u64, until: u64) -> Self {
        Self { file, offset, until, ready: Cursor::default(), size: 0, times: Vec::new() }
    }

    fn fill(&mut self) -> io::Result<()> {
        let chunk = self.file.read(self.offset..self.until, 1 << 20)?;
        let mut bytes = match chunk.skipped {
            0 => Vec::new(),
            skipped => format!("\n[muster: {skipped} bytes of output were dropped here]\n").into_bytes(),
        };
        let start = self.size + bytes.len() as u64;
        for time in &chunk.times {
            // The first time of a part is often that of the part before.
            if self.times.last().is_none_or(|last| last.unix_us != time.unix_us) {
                self.times.push(LogTime { offset: time.offset - chunk.offset + start, ..*time });
            }
        }
        bytes.extend_from_slice(&chunk.bytes);
        self.size += bytes.len() as u64;
        (self.offset, self.ready) = (chunk.next(), Cursor::new(bytes));
        Ok(())
    }
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.ready.position() == self.ready.get_ref().len() as u64 && self.offset < self.until {
            self.fill()?;
        }
        self.ready.read(buffer)
    }
}

impl StoredLog {
    /// Reads the log from this offset of its stream to its present end. `has_ended`: no output follows.
    pub fn read(file: &LogFile, from: u64, has_ended: bool) -> io::Result<Self> {
        let until = if has_ended { file.end()? } else { file.decided_end()? };
        let mut reader = Reader::new(file.clone(), from, until);
        let mut bytes = Vec::new();
        reader.by_ref().take(MEMORY_BYTES).read_to_end(&mut bytes)?;
        if io::copy(&mut reader, &mut io::sink())? > 0 {
            bytes = Vec::new();
        }
        let Reader { file, offset: length, size, times, .. } = reader;
        Ok(Self { bytes, file, from, size, times, length })
    }

    /// Writes the output under `key`.
    pub async fn put(self, key: &str, store: &Store) -> Result<(), BlobError> {
        if self.size <= MEMORY_BYTES {
            return store.put_soon(key, self.bytes.into()).await;
        }
        store.put_from(key, Reader::new(self.file, self.from, self.length), self.size).await?;
        Ok(())
    }

    /// Writes the times of the output that belongs under `key`.
    pub async fn put_times(&self, key: &str, store: &Store) -> Result<(), BlobError> {
        if self.times.is_empty() {
            return Ok(());
        }
        store.put_soon(&log_times_key(key), encode(&self.times).into()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shim::logs::CAP_MIN;

    #[test]
    fn log_times_are_stored_with_the_offsets_of_the_stored_log() {
        let top = tempfile::tempdir().unwrap();
        let file = LogFile::new(top.path().join("stdout.log"), CAP_MIN);
        let write = |name: &str, bytes: &[u8]| std::fs::write(top.path().join(name), bytes).unwrap();
        write("stdout.log", &[b'a'; 2048]);
        write("stdout.log.times", &encode(&[LogTime { offset: 0, unix_us: 1 }]));
        // Two segments were removed.
        write("stdout.log.3", b"last");
        write("stdout.log.3.times", &encode(&[LogTime { offset: 4096, unix_us: 2 }]));
        let log = StoredLog::read(&file, 0, true).unwrap();
        assert!(log.bytes.ends_with(b" dropped here]\nlast"));
        let last = LogTime { offset: log.bytes.len() as u64 - 4, unix_us: 2 };
        assert_eq!((log.times, log.length), (vec![LogTime { offset: 0, unix_us: 1 }, last], 4100));
    }

    #[tokio::test]
    async fn whole_log_under_a_large_cap_is_stored_without_being_in_memory() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let file = LogFile::new(top.path().join("stdout.log"), 1 << 40);
        std::fs::File::create(&file.path).unwrap().set_len(MEMORY_BYTES + 1).unwrap();
        let log = StoredLog::read(&file, 0, true).unwrap();
        assert!(log.bytes.is_empty());
        log.put("log", &store).await.unwrap();
        assert_eq!(store.size_at("log").await.unwrap(), Some(MEMORY_BYTES + 1));
    }
}
