//! Stale answers: the state that this member knows, while no leader can confirm that it is current.
//!
//! A read fails without a leader, unless its caller accepts a stale answer. The use cases need no
//! parameter for this: [`crate::forward::Forward::catch_up`] asks [`accept`], and the answer is
//! marked when it is written. Out of scope: changes, which always need a leader.

use crate::large_json::encode;
use muster_model::values::rfc3339::rfc3339;
use serde::Serialize;
use std::cell::Cell;

pub use muster_proto::caller::ACCEPT_STALE;
/// Header of a stale answer: when its member applied its last log entry, or `unknown`.
pub const STALE: &str = "muster-stale";

/// A stale answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stale {
    /// When the member applied its last log entry, ms since 1970. `None` if that was before its
    /// start.
    known_until: Option<i64>,
}

impl Stale {
    /// The time for documents, RFC 3339.
    #[must_use]
    pub fn as_of(self) -> Option<String> {
        self.known_until.map(rfc3339)
    }
}

tokio::task_local! {
    /// Set during a read whose caller accepts a stale answer. `Some` once the answer is stale.
    static READ: Cell<Option<Stale>>;
}

/// Runs a read, which may be stale if `is_accepted`.
pub async fn allow<F: Future>(is_accepted: bool, read: F) -> F::Output {
    if is_accepted { READ.scope(Cell::new(None), read).await } else { read.await }
}

/// Whether the caller of the current read accepts a stale answer. If so, the answer is marked.
pub fn accept(known_until: impl FnOnce() -> Option<i64>) -> bool {
    READ.try_with(|read| read.set(Some(Stale { known_until: known_until() }))).is_ok()
}

/// The mark of the current answer. `None` if it is not stale.
#[must_use]
pub fn current() -> Option<Stale> {
    READ.try_with(Cell::get).ok().flatten()
}

/// A document with the fields `stale` and `as_of` before its own.
#[derive(Serialize)]
struct Marked<'a, T> {
    stale: bool,
    as_of: Option<String>,
    #[serde(flatten)]
    doc: &'a T,
}

/// The document as JSON, marked if the answer is stale.
///
/// # Errors
/// The document is no JSON object.
pub fn json<T: Serialize>(doc: &T) -> serde_json::Result<String> {
    match current() {
        Some(stale) => encode(&Marked { stale: true, as_of: stale.as_of(), doc }),
        None => encode(doc),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::QueuesDoc;

    #[tokio::test]
    async fn stale_answer_is_marked_and_needs_the_consent_of_its_caller() {
        let read = async |leads: bool| {
            if !leads && !accept(|| Some(1_000)) {
                return "no leader".to_owned();
            }
            json(&QueuesDoc::default()).expect("a document")
        };
        assert_eq!(allow(false, read(false)).await, "no leader");
        assert_eq!(allow(true, read(true)).await, r#"{"queues":[],"defaults":{}}"#);
        let marked = r#"{"stale":true,"as_of":"1970-01-01T00:00:01.000Z","queues":[],"defaults":{}}"#;
        assert_eq!(allow(true, read(false)).await, marked);
        assert_eq!(current(), None);
    }
}
