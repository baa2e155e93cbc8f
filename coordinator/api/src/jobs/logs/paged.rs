//! The output of a job in pages, for clients that ask repeatedly. A page has only whole lines, and
//! each line is in exactly one page, whichever member answers. [`super::cursor`] has the position.

use super::attempts::{One, Scope};
use super::cursor::{Cursor, Key, OPEN_MAX, Progress};
use super::silent::UNSENT_MS;
use super::{LOOKS, LogItem, LogQuery, Piece};
use crate::service::Service;
use muster_model::values::backoff::Backoff;
use muster_node::error::ApiError;
use muster_node::limits::on_thread;
use muster_state::State;
use muster_storage::util::clock::wall_ms;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Size of the output after which a page ends, in bytes.
const PAGE_BYTES: usize = 4 << 20;
/// Number of ranks that are read at the same time. Each of them can fill a page.
const READS: usize = 8;
/// Size from which an unfinished line is not held back, in bytes.
const LINE_BYTES: u64 = 64 << 10;
/// Pauses between two looks for new output, from the first to the longest one.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A part of the output of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogPage {
    /// Pieces and notes, by attempt in the order in which the attempts were placed.
    pub items: Vec<LogItem>,
    /// The position after them.
    pub next: String,
    /// Whether the job has ended and everything was read.
    pub is_last: bool,
}

/// Reads the output of a job page by page.
pub struct PagedLog {
    service: Service,
    query: LogQuery,
    scope: Scope,
    cursor: Cursor,
}

/// A rank that may have output after the position.
#[derive(Debug, Clone, Copy)]
struct Rank {
    one: One,
    has_begun: bool,
    progress: Progress,
}

impl Rank {
    fn key(&self) -> Key {
        (self.one.token.0, self.one.rank)
    }
}

/// What is known at one moment.
struct Unread {
    /// In the order of their keys.
    ranks: Vec<Rank>,
    /// Whether the job has ended.
    is_final: bool,
    /// All attempts of the job up to this token are known.
    last_token: u64,
}

/// Output of one rank.
struct Part {
    items: Vec<LogItem>,
    bytes: usize,
    progress: Progress,
    /// Whether there is more output than fits into a page.
    is_cut: bool,
    /// Whether no output can follow.
    is_over: bool,
}

impl Service {
    /// Opens the output of a job after a position: the text of an earlier page, or `0` for the
    /// beginning.
    ///
    /// # Errors
    /// The job, task or index does not exist, the position belongs to another request, or there is
    /// no leader.
    pub async fn paged_log(&self, mut query: LogQuery, after: &str) -> Result<PagedLog, ApiError> {
        let scope = self.scope(&mut query).await?;
        let cursor = Cursor::parse(after, &scope, [query.stdout, query.stderr]).ok_or_else(|| {
            ApiError::BadRequest(format!(
                "after: {after:?} is not a position in this output; write 0 for the beginning, or the \
                 value from the last response to the same request"
            ))
        })?;
        Ok(PagedLog { service: self.clone(), query, scope, cursor })
    }
}

impl PagedLog {
    /// Reads the next page. Waits up to `wait` for new output.
    ///
    /// # Errors
    /// The requested attempt or rank does not exist, or the history or the store cannot be read. The
    /// position then stays the same.
    pub async fn next(&mut self, wait: Duration) -> Result<LogPage, ApiError> {
        let end = Instant::now() + wait;
        let mut backoff = Backoff::new(PAUSE, PAUSE_MAX);
        loop {
            let begun = Instant::now();
            let page = self.read().await?;
            let left = end.saturating_duration_since(Instant::now());
            if !page.items.is_empty() || page.is_last || left.is_zero() {
                return Ok(page);
            }
            // The attempts of a large job take longer to read, and are read less often.
            tokio::time::sleep(backoff.next_pause().max(begun.elapsed() * 4).min(left)).await;
        }
    }

    /// The state of the job and its exit code, once it has ended.
    pub async fn outcome(&self) -> Option<(String, i32)> {
        // The log is whole also if the state of its job is no longer known.
        let (job, code) = self.service.summary_of(self.scope.job).await.ok()?;
        Some((job.state.into(), code?))
    }

    async fn read(&mut self) -> Result<LogPage, ApiError> {
        // 1. Find the attempts.
        let Unread { ranks, is_final, last_token } = self.unread().await?;
        if ranks.is_empty() && self.cursor.is_start() {
            // The requested attempt may still start.
            let query = LogQuery { follow: true, ..self.query.clone() };
            self.service.check_missing(&query, &self.scope).await?;
        }
        let ended = ranks.iter().filter(|rank| rank.one.ended_ms.is_some()).count();
        let stored = self.service.stored_output(&self.scope, ended).await;
        // 2. Read them in order, until the page is full.
        let (mut items, mut bytes, mut open) = (Vec::new(), 0, BTreeMap::new());
        let (mut until, mut stopped) = (Key::default(), None);
        'page: for ranks in ranks.chunks(LOOKS) {
            let silent = self.silent(ranks, stored.as_ref()).await;
            let ranks: Vec<(&Rank, bool)> = ranks.iter().zip(silent).collect();
            for ranks in ranks.chunks(READS) {
                let parts = ranks.iter().map(|(rank, is_silent)| self.part(rank, *is_silent, is_final));
                let parts = futures::future::join_all(parts).await;
                for ((rank, _), part) in ranks.iter().zip(parts) {
                    let (part, key) = (part?, rank.key());
                    let has_room = open.len() < OPEN_MAX || !self.cursor.is_new(key);
                    if bytes >= PAGE_BYTES || !(part.is_over || part.is_cut || has_room) {
                        stopped = Some(key);
                        break 'page;
                    }
                    if !part.is_over {
                        open.insert(key, part.progress);
                    }
                    bytes += part.bytes;
                    items.extend(part.items);
                    until = key;
                }
            }
        }
        // 3. Move the position. Attempts that were not reached stay as they were.
        let until = if stopped.is_some() { until } else { (last_token, u32::MAX) };
        let mut next = self.cursor.at(until);
        let is_left = |key: &Key| key.0 > last_token || stopped.is_some_and(|stopped| *key >= stopped);
        let left = self.cursor.open.iter().filter(|&(key, _)| is_left(key));
        next.open.extend(left.map(|(key, progress)| (*key, *progress)));
        next.open.extend(open);
        let is_last = is_final && stopped.is_none() && next.open.is_empty();
        self.cursor = next;
        Ok(LogPage { items, next: self.cursor.to_string(), is_last })
    }

    /// The ranks that may have output after the position.
    async fn unread(&self) -> Result<Unread, ApiError> {
        let scope = self.scope;
        // Attempts that ended before this look are in the history when it returns.
        let look = |state: &State| {
            let live = state.live_of_job(scope.job).filter(|a| scope.holds(a.at, a.number));
            let live: Vec<(One, bool)> = live.flat_map(|attempt| scope.live(attempt)).collect();
            let is_final = state.job(scope.job).is_none_or(|job| job.state().is_terminal());
            (live, is_final, state.last_token().0)
        };
        let (live, is_final, last_token) = self.service.forward.read_stored(look).await?;
        let (history, cursor, now) = (self.service.history.clone(), self.cursor.clone(), wall_ms());
        let ended = on_thread(move || {
            let mut ones = Vec::new();
            history.visit(scope.job, scope.task, scope.position, &mut |ended| {
                if ended.token.0 <= last_token && scope.holds(ended.at, ended.number) {
                    let missed = |one: &One| cursor.misses((one.token.0, one.rank));
                    ones.extend(scope.ended(&ended, now).into_iter().filter(missed));
                }
                true
            })?;
            Ok::<_, std::io::Error>(ones)
        });
        let ended = ended.await??;
        // An attempt that ended after the look counts as live once more.
        let all = ended.into_iter().map(|one| (one, true)).chain(live);
        let mut ranks: BTreeMap<Key, Rank> = BTreeMap::new();
        for (one, has_begun) in all {
            let key = (one.token.0, one.rank);
            if self.cursor.misses(key) {
                let progress = self.cursor.open.get(&key).copied().unwrap_or_default();
                ranks.insert(key, Rank { one, has_begun, progress });
            }
        }
        Ok(Unread { ranks: ranks.into_values().collect(), is_final, last_token })
    }

    /// Whether each of these ranks has ended without any output.
    async fn silent(&self, ranks: &[Rank], stored: Option<&BTreeSet<String>>) -> Vec<bool> {
        let looks = ranks.iter().map(|rank| self.service.is_silent(rank.one, stored));
        futures::future::join_all(looks).await
    }

    /// Reads the output of one rank, up to the size of a page.
    async fn part(&self, rank: &Rank, is_silent: bool, is_final: bool) -> Result<Part, ApiError> {
        let Rank { one, has_begun, mut progress } = *rank;
        if is_silent || !has_begun {
            return Ok(Part { items: Vec::new(), bytes: 0, progress, is_cut: false, is_over: is_silent });
        }
        // 1. Read it. The sender stops when the receiver is dropped.
        let (sink, mut arrived) = mpsc::channel(16);
        let one = One { from: progress.offsets, ..one };
        let send = async move { self.service.send_output(one, &self.query, &sink).await };
        let receive = async move {
            let (mut items, mut bytes) = (Vec::new(), 0);
            while bytes < PAGE_BYTES
                && let Some(item) = arrived.recv().await
            {
                let item: LogItem = item?;
                if let LogItem::Piece(piece) = &item {
                    bytes += piece.bytes.len();
                }
                items.push(item);
            }
            Ok::<_, ApiError>((items, bytes >= PAGE_BYTES))
        };
        let (sent, received) = tokio::join!(send, receive);
        let (mut items, is_cut) = received?;
        let is_complete = if is_cut { false } else { sent? };
        // 2. Output of a lost worker can arrive later, if the worker returns.
        let is_over = one.ended_ms.is_some_and(|ended_ms| {
            !is_cut && ((is_complete && !one.is_lost) || is_final || ended_ms > UNSENT_MS)
        });
        if !is_over {
            progress.offsets = hold_back(&mut items, progress.offsets);
        }
        // 3. Report only once that output is missing.
        if progress.is_told {
            items.retain(|item| matches!(item, LogItem::Piece(_)));
        }
        progress.is_told |= items.iter().any(|item| matches!(item, LogItem::Note(_)));
        let sizes =
            items.iter().map(|item| if let LogItem::Piece(piece) = item { piece.bytes.len() } else { 0 });
        Ok(Part { bytes: sizes.sum(), items, progress, is_cut, is_over })
    }
}

/// Removes the unfinished last lines of stdout and stderr, which are sent when they are complete.
/// `from` is where the streams begin. Returns where they continue.
fn hold_back(items: &mut Vec<LogItem>, from: [u64; 2]) -> [u64; 2] {
    let ends = [false, true].map(|stderr| {
        let pieces = items.iter().filter_map(|item| match item {
            LogItem::Piece(piece) if piece.stderr == stderr => Some(piece),
            _ => None,
        });
        end_of_lines(&pieces.collect::<Vec<_>>()).unwrap_or(from[usize::from(stderr)])
    });
    items.retain_mut(|item| {
        let LogItem::Piece(piece) = item else { return true };
        let whole = ends[usize::from(piece.stderr)].saturating_sub(piece.offset);
        piece.bytes.truncate(usize::try_from(whole).unwrap_or(usize::MAX));
        !piece.bytes.is_empty()
    });
    ends
}

/// The offset after the last complete line of a stream. `None` if there is none. A very long line
/// is divided.
fn end_of_lines(pieces: &[&Piece]) -> Option<u64> {
    let last = pieces.last()?;
    let end = last.offset + last.bytes.len() as u64;
    let line = |piece: &&Piece| Some(piece.offset + last_break(&piece.bytes)? as u64);
    let complete = pieces.iter().rev().find_map(line);
    let begins = complete.unwrap_or(pieces[0].offset);
    if end - begins > LINE_BYTES { Some(end) } else { complete }
}

/// The position after the last line, or before the last state of a progress bar, which begins with
/// a carriage return.
fn last_break(bytes: &[u8]) -> Option<usize> {
    let is_break = |at: &usize| {
        let is_after_line = at.checked_sub(1).is_some_and(|before| bytes[before] == b'\n');
        is_after_line
            || (bytes.get(*at) == Some(&b'\r') && bytes.get(at + 1).is_some_and(|next| *next != b'\n'))
    };
    (0..=bytes.len()).rev().find(is_break)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn piece(stderr: bool, offset: u64, text: &str) -> LogItem {
        let bytes = Bytes::copy_from_slice(text.as_bytes());
        let (task, times) = ("t".into(), Vec::new());
        LogItem::Piece(Piece { task, index: None, attempt: 1, rank: None, stderr, offset, bytes, times })
    }

    /// The text that is sent of these pieces, and where stdout and stderr continue.
    fn sent(pieces: &[(bool, u64, &str)]) -> (String, [u64; 2]) {
        let mut items: Vec<LogItem> = pieces.iter().map(|(err, at, text)| piece(*err, *at, text)).collect();
        let ends = hold_back(&mut items, [10, 20]);
        let text = items.iter().map(|item| match item {
            LogItem::Piece(piece) => String::from_utf8_lossy(&piece.bytes).into_owned(),
            other => format!("{other:?}"),
        });
        (text.collect(), ends)
    }

    #[test]
    fn log_page_holds_back_unfinished_lines_of_each_stream() {
        assert_eq!(sent(&[]), (String::new(), [10, 20]));
        assert_eq!(sent(&[(false, 10, "a\nb")]), ("a\n".into(), [12, 20]));
        assert_eq!(sent(&[(false, 10, "half")]), (String::new(), [10, 20]));
        assert_eq!(
            sent(&[(false, 10, "a\n"), (true, 20, "x"), (false, 12, "b\n")]),
            ("a\nb\n".into(), [14, 20])
        );
        // The unfinished line begins in the first piece.
        assert_eq!(sent(&[(true, 20, "a\nb"), (true, 23, "c")]), ("a\n".into(), [10, 22]));
        // The last state of a progress bar, and a line that ends like on Windows.
        assert_eq!(sent(&[(false, 10, "\r10%\r20%")]), ("\r10%".into(), [14, 20]));
        assert_eq!(sent(&[(false, 10, "a\r\nb\r")]), ("a\r\n".into(), [13, 20]));
    }

    #[test]
    fn log_page_divides_a_line_that_is_too_long() {
        let long = "x".repeat(LINE_BYTES as usize + 1);
        let (text, ends) = sent(&[(false, 10, &long), (true, 20, "y")]);
        assert_eq!((text.len() as u64, ends), (LINE_BYTES + 1, [10 + LINE_BYTES + 1, 20]));
    }
}
