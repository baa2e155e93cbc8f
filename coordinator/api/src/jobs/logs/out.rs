//! Output for the reader of one stream: in order, without repetition, or only the last lines.

use super::waits::Waits;
use super::{LogItem, Piece, Sink};
use bytes::Bytes;
use muster_model::jobs::log_parts::{END_BYTES, HEAD_BYTES};
use muster_model::jobs::log_times::{LogTime, within};
use muster_node::error::ApiError;
use std::sync::Arc;

/// Maximum size of a message to the reader, in bytes.
const CHUNK_BYTES: usize = 256 << 10;
/// Maximum size of the buffer for the last lines, in bytes.
pub(super) const TAIL_BYTES: usize = 8 << 20;

/// The output of one stream.
pub(super) struct Out<'a> {
    pub sink: &'a Sink,
    pub task: Arc<str>,
    pub index: Option<u32>,
    pub attempt: u32,
    pub rank: Option<u32>,
    pub stderr: bool,
    /// The offset after the last received byte.
    pub offset: u64,
    /// Number of requested last lines, and the buffer for them. `None` to send everything.
    pub tail: Option<(u64, Vec<u8>)>,
    /// The times of the buffer for the last lines.
    pub times: Vec<LogTime>,
    /// Where output begins to be missing right before the buffer for the last lines.
    pub gap: Option<u64>,
    /// Whether the times are read from the store.
    pub has_times: bool,
    pub waits: Waits,
    /// Whether the last line that was sent is unfinished.
    pub is_in_line: bool,
    /// Whether the reader is told that the stream ends within a line.
    pub tells_end: bool,
}

impl Out<'_> {
    /// `times`: when the bytes were written. Empty if unknown.
    pub async fn take(&mut self, offset: u64, mut bytes: Bytes, times: &[LogTime]) -> Result<(), ApiError> {
        // Bytes that were already received are not sent again.
        if offset < self.offset {
            let known = usize::try_from(self.offset - offset).unwrap_or(usize::MAX).min(bytes.len());
            bytes = bytes.slice(known..);
        }
        self.pass_dropped(offset).await?;
        let from = offset.max(self.offset);
        self.offset = from + bytes.len() as u64;
        match &mut self.tail {
            Some((_, kept)) => {
                kept.extend_from_slice(&bytes);
                self.times.extend(within(times, from, self.offset));
                // Moving the buffer for each piece would take seconds.
                if kept.len() > TAIL_BYTES + TAIL_BYTES / 8 {
                    kept.drain(..kept.len() - TAIL_BYTES);
                    self.gap = None;
                    self.times = within(&self.times, self.offset - TAIL_BYTES as u64, self.offset);
                }
                Ok(())
            }
            None => self.send(from, bytes, times).await,
        }
    }

    /// Continues at `offset`, if that is later. The output before it is missing.
    pub async fn pass_dropped(&mut self, offset: u64) -> Result<(), ApiError> {
        let from = self.offset;
        if offset <= from {
            return Ok(());
        }
        self.skip_to(offset);
        if self.tail.is_some() {
            self.gap = Some(from);
            return Ok(());
        }
        // The halves of two lines would look like one that the task has written.
        if self.is_in_line {
            self.send(offset - 1, Bytes::from_static(b"\n"), &[]).await?;
        }
        self.note_dropped(&format!("{} bytes", offset - from), from).await;
        Ok(())
    }

    /// Continues at `offset`, if that is later. The output before it is not needed.
    pub fn skip_to(&mut self, offset: u64) {
        if offset > self.offset {
            self.restart_at(offset);
        }
    }

    /// Begins again with the output that can have the last lines, if a gap has left too few of them. Returns
    /// whether it did.
    pub fn rewind_over_gap(&mut self) -> bool {
        let lacks_lines = self.gap_in_tail().is_some();
        if lacks_lines {
            self.restart_at(self.offset.saturating_sub(TAIL_BYTES as u64));
        }
        lacks_lines
    }

    fn restart_at(&mut self, offset: u64) {
        self.offset = offset;
        self.gap = None;
        self.times.clear();
        if let Some((_, kept)) = &mut self.tail {
            kept.clear();
        }
    }

    /// The start of a gap into which the requested last lines reach.
    fn gap_in_tail(&self) -> Option<u64> {
        let gap = self.gap?;
        let (lines, kept) = self.tail.as_ref()?;
        (*lines > 0 && last_lines(kept, *lines) == 0).then_some(gap)
    }

    /// `from`: the offset of the first byte that is missing.
    async fn note_dropped(&self, what: &str, from: u64) {
        let stream = if self.stderr { "stderr" } else { "stdout" };
        let index = self.index.map_or_else(String::new, |index| format!("[{index}]"));
        let why = if from >= HEAD_BYTES {
            format!(
                "the store keeps the first {} GiB of a stream and its last {} MiB",
                HEAD_BYTES >> 30,
                END_BYTES >> 20
            )
        } else {
            "they exceeded the `--log-cap` of the worker while it could not store them".to_owned()
        };
        self.note(format!("{what} of {stream} of {}{index} were dropped here: {why}", self.task)).await;
    }

    async fn send(&mut self, mut offset: u64, mut bytes: Bytes, times: &[LogTime]) -> Result<(), ApiError> {
        if let Some(last) = bytes.last() {
            self.is_in_line = *last != b'\n';
        }
        while !bytes.is_empty() {
            let part = bytes.split_to(bytes.len().min(CHUNK_BYTES));
            let length = part.len() as u64;
            let piece = self.piece(offset, part, within(times, offset, offset + length));
            self.sink.send(Ok(piece)).await.map_err(|_| disconnected())?;
            offset += length;
        }
        Ok(())
    }

    fn piece(&self, offset: u64, bytes: Bytes, times: Vec<LogTime>) -> LogItem {
        let Self { index, attempt, rank, stderr, .. } = *self;
        LogItem::Piece(Piece { task: self.task.clone(), index, attempt, rank, stderr, offset, bytes, times })
    }

    /// Waits until the reader has taken half of what is queued for it. A slow reader then gets many
    /// parts from each new request to the worker.
    pub async fn wait_read(&self) -> Result<(), ApiError> {
        let half = self.sink.max_capacity().div_ceil(2);
        self.sink.reserve_many(half).await.map(drop).map_err(|_| disconnected())
    }

    pub async fn finish_tail(&mut self) -> Result<(), ApiError> {
        if let Some(from) = self.gap_in_tail() {
            self.note_dropped("lines", from).await;
        }
        let Some((lines, kept)) = self.tail.take() else { return Ok(()) };
        let from = last_lines(&kept, lines);
        let at = self.offset - (kept.len() - from) as u64;
        let times = std::mem::take(&mut self.times);
        self.send(at, Bytes::from(kept).slice(from..), &times).await
    }

    /// Ends the stream. An empty piece tells the reader that its unfinished line does not continue.
    pub async fn finish(mut self) -> Result<(), ApiError> {
        self.finish_tail().await?;
        if self.is_in_line && self.tells_end {
            let end = self.piece(self.offset, Bytes::new(), Vec::new());
            self.sink.send(Ok(end)).await.map_err(|_| disconnected())?;
        }
        Ok(())
    }

    pub async fn note(&self, text: String) {
        let _ = self.sink.send(Ok(LogItem::Note(text))).await;
    }
}

pub(super) fn disconnected() -> ApiError {
    ApiError::Stopped("the reader has disconnected".to_owned())
}

/// The offset at which the last `lines` lines begin.
fn last_lines(text: &[u8], lines: u64) -> usize {
    if lines == 0 {
        return text.len();
    }
    let body = text.strip_suffix(b"\n").unwrap_or(text);
    let ends = body.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n');
    let nth = usize::try_from(lines - 1).unwrap_or(usize::MAX);
    ends.map(|(at, _)| at + 1).nth(nth).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::mpsc;

    #[test]
    fn last_lines_are_counted_with_and_without_a_final_newline() {
        for (text, lines, rest) in [
            ("a\nb\nc\n", 2, "b\nc\n"),
            ("a\nb\nc", 2, "b\nc"),
            ("a\nb\n", 9, "a\nb\n"),
            ("", 3, ""),
            ("a\n", 0, ""),
            ("a\n\nb\n", 2, "\nb\n"),
        ] {
            assert_eq!(&text[last_lines(text.as_bytes(), lines)..], rest, "{text:?} {lines}");
        }
    }

    #[tokio::test]
    async fn last_lines_keep_their_times() {
        let (sink, mut items) = mpsc::channel(8);
        let time = |offset, unix_us| LogTime { offset, unix_us };
        let mut out = Out {
            sink: &sink,
            task: "t".into(),
            index: None,
            attempt: 1,
            rank: None,
            stderr: false,
            offset: 0,
            tail: Some((2, Vec::new())),
            times: Vec::new(),
            gap: None,
            has_times: true,
            waits: Waits::default(),
            is_in_line: false,
            tells_end: false,
        };
        out.take(0, Bytes::from_static(b"a\nb\n"), &[time(0, 1), time(2, 2)]).await.expect("taken");
        out.take(4, Bytes::from_static(b"c\n"), &[time(4, 3)]).await.expect("taken");
        out.finish().await.expect("sent");
        let Some(Ok(LogItem::Piece(piece))) = items.recv().await else { panic!("nothing was sent") };
        assert_eq!((&piece.bytes[..], piece.times), (&b"b\nc\n"[..], vec![time(2, 2), time(4, 3)]));
    }

    #[tokio::test]
    async fn dropped_output_is_named_with_its_reason_if_the_reader_needs_it() {
        for (offset, tail, expected) in [
            (0, None, Some("9 bytes of stdout of t were dropped here: they exceeded the `--log-cap`")),
            (
                HEAD_BYTES,
                None,
                Some("9 bytes of stdout of t were dropped here: the store keeps the first 10 GiB"),
            ),
            (0, Some(5), Some("lines of stdout of t were dropped here: they exceeded")),
            (0, Some(1), None),
        ] {
            let (sink, mut items) = mpsc::channel(8);
            let mut out = Out {
                sink: &sink,
                task: "t".into(),
                index: None,
                attempt: 1,
                rank: None,
                stderr: false,
                offset,
                tail: tail.map(|lines| (lines, Vec::new())),
                times: Vec::new(),
                gap: None,
                has_times: false,
                waits: Waits::default(),
                is_in_line: false,
                tells_end: false,
            };
            out.take(offset + 9, Bytes::from_static(b"a\nb\n"), &[]).await.expect("taken");
            out.finish().await.expect("sent");
            match (items.recv().await, expected) {
                (Some(Ok(LogItem::Note(note))), Some(start)) => assert!(note.starts_with(start), "{note}"),
                (Some(Ok(LogItem::Piece(piece))), None) => assert_eq!(&piece.bytes[..], b"b\n"),
                other => panic!("{other:?}"),
            }
        }
    }

    #[tokio::test]
    async fn dropped_output_ends_the_line_before_it() {
        let (sink, mut items) = mpsc::channel(8);
        let mut out = Out {
            sink: &sink,
            task: "t".into(),
            index: None,
            attempt: 1,
            rank: None,
            stderr: false,
            offset: 0,
            tail: None,
            times: Vec::new(),
            gap: None,
            has_times: false,
            waits: Waits::default(),
            is_in_line: false,
            tells_end: false,
        };
        out.take(0, Bytes::from_static(b"1"), &[]).await.expect("taken");
        out.take(9, Bytes::from_static(b"2"), &[]).await.expect("taken");
        let mut text = Vec::new();
        while let Ok(item) = items.try_recv() {
            if let Ok(LogItem::Piece(piece)) = item {
                text.extend_from_slice(&piece.bytes);
            }
        }
        assert_eq!(text, b"1\n2");
    }

    #[tokio::test]
    async fn log_output_is_not_sent_twice() {
        let (sink, mut items) = mpsc::channel(8);
        let mut out = Out {
            sink: &sink,
            task: "t".into(),
            index: None,
            attempt: 1,
            rank: None,
            stderr: false,
            offset: 0,
            tail: None,
            times: Vec::new(),
            gap: None,
            has_times: true,
            waits: Waits::default(),
            is_in_line: false,
            tells_end: false,
        };
        out.take(0, Bytes::from_static(b"hello"), &[]).await.expect("taken");
        out.take(3, Bytes::from_static(b"lo world"), &[]).await.expect("taken");
        drop(out);
        drop(sink);
        let mut text = Vec::new();
        while let Some(Ok(LogItem::Piece(Piece { bytes, offset, .. }))) = items.recv().await {
            assert_eq!(offset, text.len() as u64);
            text.extend_from_slice(&bytes);
        }
        assert_eq!(text, b"hello world");
    }

    #[tokio::test]
    async fn log_that_ends_within_a_line_ends_with_an_empty_piece() {
        for (text, tells_end, expected) in
            [("a\nb", true, vec![3, 0]), ("a\n", true, vec![2]), ("a\nb", false, vec![3])]
        {
            let (sink, mut items) = mpsc::channel(8);
            let mut out = Out {
                sink: &sink,
                task: "t".into(),
                index: None,
                attempt: 1,
                rank: None,
                stderr: false,
                offset: 0,
                tail: None,
                times: Vec::new(),
                gap: None,
                has_times: false,
                waits: Waits::default(),
                is_in_line: false,
                tells_end,
            };
            out.take(0, Bytes::from_static(text.as_bytes()), &[]).await.expect("taken");
            out.finish().await.expect("sent");
            let mut lengths = Vec::new();
            while let Ok(Ok(LogItem::Piece(piece))) = items.try_recv() {
                lengths.push(piece.bytes.len());
            }
            assert_eq!(lengths, expected, "{text:?}");
        }
    }
}
