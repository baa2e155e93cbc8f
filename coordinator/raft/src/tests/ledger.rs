//! The state machine of the tests. It stores every write once and computes a digest over all
//! applied writes.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_format::Stored;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::machine::{Applied, Machine, RestoreError, Rows};

/// A write: the ID of the writer and the number of the write.
pub type Write = (u64, u64);

/// The contents of a log entry.
#[derive(Debug, Clone, Serialize, Deserialize, Stored)]
pub struct Writes(pub Vec<Write>);

impl Writes {
    /// The members compare their states after it.
    pub fn comparison() -> Self {
        Self(vec![(u64::MAX, 0)])
    }
}

/// The writes that any member ever applied, by log index.
pub type History = Arc<Mutex<BTreeMap<u64, Vec<Write>>>>;

/// The state.
#[derive(Debug, Default)]
pub struct Ledger {
    pub writes: BTreeMap<Write, u64>,
    pub digest: [u8; 32],
    /// The last entry in `writes` and `digest`, which may not be stored yet.
    pub applied: u64,
    pub stored: u64,
    pub history: History,
}

const DIGEST: &[u8] = b"digest";

impl Machine for Ledger {
    type Batch = Writes;
    type Replies = Vec<u64>;
    const DIGEST_BELOW: &'static [u8] = &[0xff];

    fn apply(&mut self, index: u64, batch: &Writes, _rows: &dyn Rows) -> Applied<Vec<u64>> {
        let mut history = self.history.lock();
        let known = history.entry(index).or_insert_with(|| batch.0.clone());
        assert_eq!(known, &batch.0, "two members applied different entries at {index}");
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.digest);
        hasher.update(&index.to_be_bytes());
        let mut rows = Vec::new();
        let mut replies = Vec::new();
        for write in &batch.0 {
            hasher.update(&write.0.to_be_bytes());
            hasher.update(&write.1.to_be_bytes());
            let first = *self.writes.entry(*write).or_insert(index);
            replies.push(first);
            let key = [b"w".as_slice(), &write.0.to_be_bytes(), &write.1.to_be_bytes()].concat();
            rows.push((key, Some(first.to_be_bytes().to_vec())));
        }
        self.digest = *hasher.finalize().as_bytes();
        self.applied = index;
        rows.push((DIGEST.to_vec(), Some(self.digest.to_vec())));
        Applied { replies, rows }
    }

    fn is_comparison(batch: &Writes) -> bool {
        batch.0 == Writes::comparison().0
    }

    fn stored(&mut self, index: u64) {
        assert!(index >= self.stored);
        self.stored = index;
    }

    fn restore(&mut self, rows: &dyn Rows, applied: u64) -> Result<(), RestoreError> {
        let number = |bytes: &[u8]| u64::from_be_bytes(bytes.try_into().expect("eight bytes"));
        self.writes.clear();
        rows.scan(b"w", Some(b"x"), &mut |key, value| {
            self.writes.insert((number(&key[1..9]), number(&key[9..17])), number(value));
            true
        })?;
        self.digest = rows.get(DIGEST)?.map_or([0; 32], |bytes| bytes.try_into().expect("a digest"));
        (self.applied, self.stored) = (applied, applied);
        Ok(())
    }
}
