//! The output of an attempt as lines for a page: its end, or the lines that contain a text.

use crate::visit::Visit;
use crate::words::shortened;
use anstream::adapter::strip_str;
use maud::{Html, html};
use muster_api::jobs::logs::{LogItem, LogQuery, Piece};
use muster_http::rest::Problem;
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Maximum number of lines on a page, and of characters in a line.
pub const LINES_MAX: usize = 300;
const LINE_MAX: usize = 1_000;
/// A longer line is searched in parts, bytes.
const UNFINISHED_MAX: usize = 64 << 10;
/// Limits of one read.
const BYTES_MAX: usize = 256 << 20;
const TAIL_WITHIN: Duration = Duration::from_secs(2);
const SEARCH_WITHIN: Duration = Duration::from_secs(10);

#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Line {
    pub stderr: bool,
    pub rank: Option<u32>,
    pub text: String,
}

#[derive(Debug, Default, Serialize)]
pub struct Log {
    /// The last lines that match.
    pub lines: VecDeque<Line>,
    /// Number of all lines that were read and match.
    pub matches: u64,
    /// Why a part of the output is missing.
    pub notes: Vec<String>,
    /// The beginning of the next line of each stream of each rank.
    #[serde(skip)]
    unfinished: BTreeMap<(Option<u32>, bool), Vec<u8>>,
}

/// What a terminal would show of a line: without colours, and only the last state of a progress bar.
fn visible(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let last = text.trim_end_matches(['\n', '\r']).rsplit('\r').next().unwrap_or_default();
    strip_str(last).flat_map(str::chars).filter(|letter| *letter == '\t' || !letter.is_control()).collect()
}

impl Log {
    /// The last lines of a text.
    pub fn of_text(text: &str) -> Self {
        let mut log = Self::default();
        for line in text.lines() {
            log.add_line((None, false), line.as_bytes(), "");
        }
        log
    }

    /// `wanted` is in lower case.
    fn add_line(&mut self, (rank, stderr): (Option<u32>, bool), bytes: &[u8], wanted: &str) {
        let text = visible(bytes);
        if wanted.is_empty() || text.to_ascii_lowercase().contains(wanted) {
            self.matches += 1;
            if self.lines.len() == LINES_MAX {
                self.lines.pop_front();
            }
            self.lines.push_back(Line { stderr, rank, text: shortened(&text, LINE_MAX) });
        }
    }

    fn add(&mut self, piece: &Piece, wanted: &str) {
        let stream = (piece.rank, piece.stderr);
        let mut line = self.unfinished.remove(&stream).unwrap_or_default();
        for part in piece.bytes.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(part);
            if line.ends_with(b"\n") || line.len() > UNFINISHED_MAX {
                self.add_line(stream, &line, wanted);
                line.clear();
            }
        }
        if !line.is_empty() {
            self.unfinished.insert(stream, line);
        }
    }

    fn finish(mut self, wanted: &str) -> Self {
        for (stream, line) in std::mem::take(&mut self.unfinished) {
            self.add_line(stream, &line, wanted);
        }
        self
    }

    /// The lines, with the searched text marked.
    pub fn markup(&self, wanted: &str) -> Html {
        let wanted = wanted.to_ascii_lowercase();
        html! {
            @for line in &self.lines {
                span class=[line.stderr.then_some("err")] {
                    @if let Some(rank) = line.rank { span.rank { "rank " (rank) " " } }
                    // A change of the case of ASCII keeps all positions.
                    @let found = line.text.to_ascii_lowercase().find(&wanted);
                    @if let Some(at) = found.filter(|_| !wanted.is_empty()) {
                        (&line.text[..at]) mark {
                            (&line.text[at..at + wanted.len()])
                        } (&line.text[at + wanted.len()..])
                    } @else {
                        (line.text)
                    }
                    "\n"
                }
            }
        }
    }
}

/// Reads output, and keeps the lines that contain `wanted` in any case.
///
/// # Errors
/// The user may not read it, or the attempt does not exist.
pub async fn read(visit: &Visit, query: LogQuery, wanted: &str) -> Result<Log, Problem> {
    let wanted = wanted.to_ascii_lowercase();
    let deadline = Instant::now() + if wanted.is_empty() { TAIL_WITHIN } else { SEARCH_WITHIN };
    let mut items = visit.read("GET /v1/jobs/{id}/logs", visit.service.logs(query)).await?;
    let (mut log, mut bytes) = (Log::default(), 0);
    loop {
        let is_within = bytes < BYTES_MAX && Instant::now() < deadline;
        match timeout_at(deadline, items.recv()).await.ok().filter(|_| is_within) {
            Some(Some(Ok(LogItem::Piece(piece)))) => {
                bytes += piece.bytes.len();
                log.add(&piece, &wanted);
                tokio::task::yield_now().await;
            }
            Some(Some(Ok(LogItem::Note(note)))) => log.notes.push(note),
            Some(Some(Err(error))) => log.notes.push(error.to_string()),
            Some(None | Some(Ok(LogItem::End { .. }))) => break,
            None => {
                log.notes.push(
                    "only a part of the output could be read in time; `muster logs` reads all".to_owned(),
                );
                break;
            }
        }
    }
    Ok(log.finish(&wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pieces: &[(bool, &'static str)], wanted: &str) -> Log {
        let mut log = Log::default();
        for (stderr, text) in pieces {
            let (task, bytes, times) = ("t".into(), bytes::Bytes::from_static(text.as_bytes()), Vec::new());
            log.add(
                &Piece {
                    task,
                    index: None,
                    attempt: 1,
                    rank: None,
                    stderr: *stderr,
                    offset: 0,
                    bytes,
                    times,
                },
                wanted,
            );
        }
        log.finish(wanted)
    }

    #[test]
    fn dashboard_log_joins_the_pieces_of_each_stream() {
        let log = read(&[(false, "a"), (true, "\u{1b}[31mred\u{1b}[0m\r\n"), (false, "b\n10%\r20%")], "");
        let lines: Vec<(bool, &str)> =
            log.lines.iter().map(|line| (line.stderr, line.text.as_str())).collect();
        assert_eq!(lines, [(true, "red"), (false, "ab"), (false, "20%")]);
    }

    #[test]
    fn dashboard_log_search_marks_text_and_keeps_markup_as_text() {
        let log = read(&[(false, "one\nä <b>Err"), (false, "or</b>\n")], "error");
        assert_eq!(
            log.markup("error").into_string(),
            "<span>ä &lt;b&gt;<mark>Error</mark>&lt;/b&gt;\n</span>"
        );
    }
}
