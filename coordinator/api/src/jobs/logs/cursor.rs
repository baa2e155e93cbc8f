//! The position up to which a client has read the output of a job. The client gets it as a short
//! text and sends it with its next request, to any member. No member stores it.
//!
//! Fencing tokens only grow, so one of them stands for all earlier attempts that were read to their
//! end. Attempts that can have more output are listed.

use super::attempts::Scope;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use std::collections::BTreeMap;
use std::fmt;

/// One output as it is encoded.
type Row = (u64, u64, u64, u64);

/// Maximum number of listed ranks that still run. The text has less than 3,200 characters then.
/// Some proxies accept only 4 KiB of headers.
pub(super) const OPEN_MAX: usize = 200;
/// The text of the beginning.
const START: &str = "0";
/// The first byte of the encoded position.
const FORMAT: u8 = 1;

/// Fencing token and rank. Output is read in this order.
pub(super) type Key = (u64, u32);

/// What was read of one rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Progress {
    /// Offsets after the last byte of stdout and stderr.
    pub offsets: [u64; 2],
    /// Whether the client knows that output of this rank is not available.
    pub is_told: bool,
}

/// A position in the output of one request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Cursor {
    /// Identifies the request, because the position would skip output of another one.
    request: u32,
    /// All ranks up to this one were read, apart from those in `open`.
    pub until: Key,
    /// Ranks that can have more output.
    pub open: BTreeMap<Key, Progress>,
}

impl Cursor {
    /// The position with this text. `None` if it is not one of this request. `streams`: whether
    /// stdout and stderr are requested.
    pub fn parse(text: &str, scope: &Scope, streams: [bool; 2]) -> Option<Self> {
        let request = request(scope, streams);
        if text == START {
            return Some(Self { request, ..Self::default() });
        }
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (FORMAT, rows) = bytes.split_first().map(|(format, rows)| (*format, rows))? else { return None };
        let (of, until, rows): (u32, Key, Vec<Row>) = postcard::from_bytes(rows).ok()?;
        let (mut token, mut open) = (0_u64, BTreeMap::new());
        for (distance, rank, out, err) in rows {
            token = token.checked_add(distance)?;
            let progress = Progress { offsets: [out, err], is_told: rank % 2 == 1 };
            open.insert((token, u32::try_from(rank / 2).ok()?), progress);
        }
        (of == request).then_some(Self { request, until, open })
    }

    /// Whether nothing was read yet.
    pub fn is_start(&self) -> bool {
        self.until == Key::default()
    }

    /// Whether nothing of a rank was read yet.
    pub fn is_new(&self, key: Key) -> bool {
        key > self.until && !self.open.contains_key(&key)
    }

    /// Whether a rank may have output after this position.
    pub fn misses(&self, key: Key) -> bool {
        key > self.until || self.open.contains_key(&key)
    }

    /// A later position in the same output, without open ranks.
    pub fn at(&self, until: Key) -> Self {
        Self { request: self.request, until: until.max(self.until), open: BTreeMap::new() }
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut before = 0;
        let row = |((token, rank), progress): (&Key, &Progress)| {
            let distance = token - std::mem::replace(&mut before, *token);
            let [out, err] = progress.offsets;
            (distance, u64::from(*rank) * 2 + u64::from(progress.is_told), out, err)
        };
        let rows: Vec<(u64, u64, u64, u64)> = self.open.iter().map(row).collect();
        // Plain numbers always serialize.
        let bytes = postcard::to_vec(&(FORMAT, (self.request, self.until, rows))).unwrap_or_default();
        f.write_str(&URL_SAFE_NO_PAD.encode(bytes))
    }
}

/// A short hash of what was requested.
fn request(scope: &Scope, streams: [bool; 2]) -> u32 {
    let Scope { job, task, position, attempt, rank } = scope;
    let bytes = postcard::to_vec(&(job, task, position, attempt, rank, streams));
    let [a, b, c, d, ..] = *blake3::hash(&bytes.unwrap_or_default()).as_bytes();
    u32::from_le_bytes([a, b, c, d])
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::{JobId, TaskNo};

    fn scope(rank: Option<u32>) -> Scope {
        Scope { job: JobId(7), task: Some(TaskNo(0)), position: None, attempt: None, rank }
    }

    #[test]
    fn log_cursor_is_read_only_by_the_same_request() {
        let both = [true, true];
        let start = Cursor::parse("0", &scope(None), both).expect("the beginning");
        assert!(start.is_start() && start.misses((1, 0)));
        let mut cursor = start.at((900, 3));
        cursor.open.insert((17, 0), Progress { offsets: [5, 0], is_told: false });
        cursor.open.insert((900, 2), Progress { offsets: [1 << 40, 7], is_told: true });
        assert!([(17, 0), (900, 2), (900, 4)].into_iter().all(|key| cursor.misses(key)));
        assert!([(18, 0), (900, 3)].into_iter().all(|key| !cursor.misses(key)));
        let text = cursor.to_string();
        assert_eq!(Cursor::parse(&text, &scope(None), both), Some(cursor));
        assert_eq!(Cursor::parse(&text, &scope(Some(0)), both), None);
        assert_eq!(Cursor::parse(&text, &scope(None), [true, false]), None);
        assert!(["", "1", "x.y", "AAAA"].iter().all(|bad| Cursor::parse(bad, &scope(None), both).is_none()));
    }

    /// Clients keep positions while members are upgraded.
    #[test]
    fn log_cursor_text_has_a_fixed_form() {
        let open = BTreeMap::from([((17, 0), Progress { offsets: [5, 0], is_told: false })]);
        assert_eq!(Cursor { request: 1, until: (900, 3), open }.to_string(), "AQGEBwMBEQAFAA");
    }

    #[test]
    fn log_cursor_fits_into_a_header() {
        let mut cursor = Cursor::default().at((5_000_000, 0));
        let progress = Progress { offsets: [64 << 20, 64 << 20], is_told: false };
        cursor.open.extend((0..OPEN_MAX as u64).map(|n| ((4_000_000 + n * 5_000, 0), progress)));
        assert!(cursor.to_string().len() < 3_200, "{}", cursor.to_string().len());
    }
}
