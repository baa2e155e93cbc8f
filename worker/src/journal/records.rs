//! The records of the journal, and how they are encoded. Each has its length and a checksum.

use serde::{Deserialize, Serialize};

/// Format of the file, stored in its first record.
pub const FORMAT: u16 = 1;

/// One incarnation of a worker. While it is unchanged, earlier leases remain valid.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Incarnation {
    /// The kernel's boot ID.
    pub boot: String,
    /// Random number of the journal file. Its first half identifies the data directory and outlives
    /// reboots, so that the cluster recognises a removed worker.
    pub journal: u64,
}

impl std::fmt::Display for Incarnation {
    /// The form in which the worker registers.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{:016x}", self.boot, self.journal)
    }
}

/// A change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// The attempt is about to be launched.
    Started {
        token: u64,
        /// The identity and command of the attempt, as encoded by the caller.
        attempt: Vec<u8>,
    },
    /// The result of the attempt is known.
    Finished {
        token: u64,
        /// The result, as encoded by the caller.
        result: Vec<u8>,
    },
    /// The coordinator has committed the result, or does not know the attempt.
    Acknowledged {
        /// The attempt's fencing token.
        token: u64,
    },
    /// The highest term whose leader has instructed this worker.
    Term {
        /// Raft term.
        term: u64,
    },
}

/// The journal's data of one attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Fencing token.
    pub token: u64,
    /// The value of [`Record::Started`].
    pub attempt: Vec<u8>,
    /// The value of [`Record::Finished`].
    pub result: Option<Vec<u8>>,
}

/// The first record of the file.
#[derive(Serialize, Deserialize)]
pub struct Head {
    pub format: u16,
    pub incarnation: Incarnation,
    pub highest_token: u64,
    pub term: u64,
}

impl Head {
    /// The head of a new incarnation. `earlier` is the number of the previous one in this directory.
    pub fn new(boot: &str, earlier: Option<u64>) -> Self {
        const DIRECTORY: u64 = !0 << 32;
        let number: u64 = rand::random();
        let journal = earlier.map_or(number, |earlier| (earlier & DIRECTORY) | (number & !DIRECTORY));
        let incarnation = Incarnation { boot: boot.to_owned(), journal };
        Self { format: FORMAT, incarnation, highest_token: 0, term: 0 }
    }
}

/// Appends length, checksum and body of a record.
pub fn put(out: &mut Vec<u8>, value: &impl Serialize) {
    // Encoding plain data into memory cannot fail.
    let Ok(body) = postcard::to_vec(value) else { return };
    out.extend_from_slice(&u32::try_from(body.len()).unwrap_or(u32::MAX).to_le_bytes());
    out.extend_from_slice(&blake3::hash(&body).as_bytes()[..8]);
    out.extend_from_slice(&body);
}

/// All records until the first damaged one.
pub fn records(mut rest: &[u8]) -> Vec<Record> {
    let mut found = Vec::new();
    while let Some((record, after)) = next(rest) {
        found.push(record);
        rest = after;
    }
    found
}

/// The first record and the bytes after it. `None` if it is damaged.
pub fn next<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Option<(T, &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    let (sum, rest) = rest.split_at_checked(8)?;
    let (body, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    (blake3::hash(body).as_bytes()[..8] == *sum)
        .then(|| postcard::from_bytes(body).ok())
        .flatten()
        .map(|value| (value, rest))
}
