//! [`Machine`]: the replicated state machine. Every member applies the same batches of the log in
//! the same order.

use std::fmt::Debug;
use std::io;

use muster_format::Decode;
use muster_format::Encode;
use muster_format::Kind;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The result of applying one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied<R> {
    /// Replies for the caller, sent after the rows are stored.
    pub replies: R,
    /// The changed rows with their new values. `None` deletes the row. They are written atomically
    /// with the log position.
    pub rows: ChangedRows,
}

/// Keys with their new values. `None` deletes the row.
pub type ChangedRows = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// Read access to the stored rows.
pub trait Rows: Send + Sync {
    /// The value of a row.
    ///
    /// # Errors
    /// Disk errors.
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>>;

    /// Visits rows in key order until `each` returns false. The range is `from` (inclusive) to `to`
    /// (exclusive). `None` if there is no upper limit.
    ///
    /// # Errors
    /// Disk errors.
    fn scan(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        each: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> io::Result<()>;
}

/// Why the state cannot be rebuilt from its rows.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("cannot read the rows: {0}")]
    Io(#[from] io::Error),
    #[error("cannot read row {key:02x?}: {reason}")]
    BadRow { key: Vec<u8>, reason: String },
}

/// A deterministic state machine that applies the log.
///
/// It is shared as `Arc<RwLock<M>>`, so that other parts can read it. Each call below holds the
/// lock only for its own duration.
pub trait Machine: Send + Sync + 'static {
    /// The contents of one log entry.
    type Batch: Encode + Decode + Serialize + DeserializeOwned + Debug + Send + Sync + 'static;
    /// The result that the proposer receives.
    type Replies: Answer;

    /// Rows with smaller keys are read at every start and are part of the state's digest. There may
    /// be many rows above this key.
    const DIGEST_BELOW: &'static [u8];

    /// Applies a batch. It never fails: an invalid command results in a reply. `rows` contains the
    /// state up to the previous entry only if [`Machine::needs_rows`] returned true. Otherwise
    /// recent rows may be missing.
    fn apply(&mut self, index: u64, batch: &Self::Batch, rows: &dyn Rows) -> Applied<Self::Replies>;

    /// Whether this batch reads rows that are not in memory.
    fn needs_rows(&self, _batch: &Self::Batch) -> bool {
        false
    }

    /// Whether the members compare their states after this batch.
    fn is_comparison(_batch: &Self::Batch) -> bool {
        false
    }

    /// Checks that the batch was written for a state like this one.
    ///
    /// # Errors
    /// It would give another state than on the other members. The member stops.
    fn check(&self, _batch: &Self::Batch) -> io::Result<()> {
        Ok(())
    }

    /// Called when the rows of all entries up to `index` are stored, before the callers receive
    /// their replies.
    fn stored(&mut self, _index: u64) {}

    /// Clears the state and rebuilds it from its rows, as of log index `applied`. Called at start
    /// and after a snapshot replaced the store.
    ///
    /// # Errors
    /// Rows cannot be read. The member stops.
    fn restore(&mut self, rows: &dyn Rows, applied: u64) -> Result<(), RestoreError>;
}

/// The requirements for a reply.
pub trait Answer: Serialize + DeserializeOwned + Debug + Send + Sync + 'static {}
impl<T: Serialize + DeserializeOwned + Debug + Send + Sync + 'static> Answer for T {}

/// Decodes a batch. An entry of a newer format stops the member and is never skipped.
///
/// # Errors
/// The bytes have another version or are not a batch.
pub fn decode<B: Decode + DeserializeOwned>(bytes: &[u8]) -> io::Result<B> {
    muster_format::decode(Kind::Message, bytes)
        .map_err(|error| io::Error::other(format!("cannot read a log entry: {error}")))
}
