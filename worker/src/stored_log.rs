//! A log as it is in the object store: one object with the output, and one with its times.

use crate::logs::LogFile;
use crate::shim::client::logs::read;
use muster_blobs::{BlobError, Store};
use muster_model::jobs::log_times::{LogTime, encode, log_times_key};
use std::io;

/// A log to store.
pub struct StoredLog {
    bytes: Vec<u8>,
    /// The offsets are those of `bytes`. Empty if an older shim wrote the log.
    times: Vec<LogTime>,
    /// Length of the stream, with the output that the cap has removed.
    pub length: u64,
}

impl StoredLog {
    /// Reads the whole log, with a line in place of the output that the cap has removed.
    pub fn read(file: &LogFile) -> io::Result<Self> {
        let mut log = Self { bytes: Vec::new(), times: Vec::new(), length: 0 };
        loop {
            let chunk = read(&file.path, file.cap, log.length, 1 << 20)?;
            if chunk.bytes.is_empty() {
                return Ok(log);
            }
            if chunk.skipped > 0 {
                log.bytes.extend_from_slice(
                    format!("\n[muster: {} bytes of output were dropped here]\n", chunk.skipped).as_bytes(),
                );
            }
            let start = log.bytes.len() as u64;
            for time in &chunk.times {
                // The first time of a part is often that of the part before.
                if log.times.last().is_none_or(|last| last.unix_us != time.unix_us) {
                    log.times.push(LogTime { offset: time.offset - chunk.offset + start, ..*time });
                }
            }
            log.length = chunk.next();
            log.bytes.extend_from_slice(&chunk.bytes);
        }
    }

    /// Writes the output under `key`.
    pub async fn put(self, key: &str, store: &Store) -> Result<(), BlobError> {
        store.put_soon(key, self.bytes.into()).await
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
        let file = LogFile { path: top.path().join("stdout.log"), cap: CAP_MIN };
        let write = |name: &str, bytes: &[u8]| std::fs::write(top.path().join(name), bytes).unwrap();
        write("stdout.log", &[b'a'; 2048]);
        write("stdout.log.times", &encode(&[LogTime { offset: 0, unix_us: 1 }]));
        // Two segments were removed.
        write("stdout.log.3", b"last");
        write("stdout.log.3.times", &encode(&[LogTime { offset: 4096, unix_us: 2 }]));
        let log = StoredLog::read(&file).unwrap();
        assert!(log.bytes.ends_with(b" dropped here]\nlast"));
        let last = LogTime { offset: log.bytes.len() as u64 - 4, unix_us: 2 };
        assert_eq!((log.times, log.length), (vec![LogTime { offset: 0, unix_us: 1 }, last], 4100));
    }
}
