//! Encodes the document of an answer. Only the encoding shows its size, and a large one would keep a thread of the
//! runtime from heartbeats and other calls.

use muster_raft::long_work::aside;
use serde::Serialize;
use std::io::{self, Write};

/// Size of a small answer. It takes less than a millisecond to encode.
pub const SMALL_BYTES_MAX: usize = 256 << 10;

/// The document as JSON. One that turns out to be large is encoded again, as long work.
pub(crate) fn encode<T: Serialize>(doc: &T) -> serde_json::Result<String> {
    match encode_within(doc, SMALL_BYTES_MAX) {
        Err(error) if error.is_io() => aside(|| encode_within(doc, usize::MAX)),
        other => other,
    }
}

fn encode_within<T: Serialize>(doc: &T, limit: usize) -> serde_json::Result<String> {
    let mut buffer = BoundedBuffer { bytes: Vec::new(), limit };
    serde_json::to_writer(&mut buffer, doc)?;
    String::from_utf8(buffer.bytes).map_err(serde::ser::Error::custom)
}

struct BoundedBuffer {
    bytes: Vec<u8>,
    limit: usize,
}

impl Write for BoundedBuffer {
    #[inline]
    fn write(&mut self, more: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + more.len() > self.limit {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.bytes.extend_from_slice(more);
        Ok(more.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use std::time::Duration;

    /// Is `true` if another task runs while it is encoded.
    struct Probe(mpsc::Receiver<()>);

    impl Serialize for Probe {
        fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
            to.serialize_bool(self.0.recv_timeout(Duration::from_secs(30)).is_ok())
        }
    }

    #[test]
    fn large_document_is_whole_and_stops_no_other_task() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let call = runtime.spawn(async {
            let (beat, beats) = mpsc::channel();
            tokio::spawn(async move { beat.send(()) });
            let long = "x".repeat(SMALL_BYTES_MAX);
            encode(&(&long, Probe(beats))).unwrap().replace(&long, "all")
        });
        assert_eq!(runtime.block_on(call).unwrap(), r#"["all",true]"#);
    }
}
