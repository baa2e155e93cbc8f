//! Combines captured output to plain text.

use axum::body::Bytes;
use muster_api::jobs::logs::{LogItem, Piece};
use muster_model::values::rfc3339::rfc3339;
use std::sync::Arc;

/// Source of a piece: task, index, attempt, rank, and whether it is stderr.
pub(crate) type Source = (Arc<str>, Option<u32>, u32, Option<u32>, bool);

/// Combines the output of all sources to one text. Each line is from one source.
pub(crate) struct Lines {
    /// Whether each line begins with its time.
    timestamps: bool,
    /// Source of the last line, if that line is unfinished.
    open: Option<Source>,
}

impl Lines {
    pub fn new(timestamps: bool) -> Self {
        Self { timestamps, open: None }
    }

    /// The text of all items, which ends with a line break.
    pub fn whole(mut self, items: Vec<LogItem>) -> Vec<u8> {
        let mut text = self.written(items);
        if self.open.is_some() {
            text.push(b'\n');
        }
        text
    }

    /// The text of all items. Its last line may be unfinished, like that of a progress bar.
    pub fn written(&mut self, items: Vec<LogItem>) -> Vec<u8> {
        let mut text = Vec::new();
        items.into_iter().filter_map(|item| self.text(item)).for_each(|part| text.extend_from_slice(&part));
        text
    }

    /// The text of the next item. `None` if it has none.
    pub fn text(&mut self, item: LogItem) -> Option<Bytes> {
        match item {
            LogItem::Piece(piece) => Some(self.piece(piece)),
            LogItem::Note(note) => {
                let end = if self.open.take().is_some() { "\n" } else { "" };
                Some(format!("{end}muster: {note}\n").into())
            }
            LogItem::End { .. } => None,
        }
    }

    /// The bytes of the piece, after the end of another source's unfinished line.
    fn piece(&mut self, piece: Piece) -> Bytes {
        let Some(last) = piece.bytes.last().copied() else { return piece.bytes };
        let source = source(&piece);
        let mut in_line = self.open.as_ref() == Some(&source);
        let breaks = self.open.is_some() && !in_line;
        self.open = (last != b'\n').then_some(source);
        if !breaks && !self.timestamps {
            return piece.bytes;
        }
        let (mut text, mut at) = (Vec::with_capacity(piece.bytes.len() + 64), piece.offset);
        if breaks {
            text.push(b'\n');
        }
        for line in piece.bytes.split_inclusive(|byte| *byte == b'\n') {
            let next = piece.times.partition_point(|time| time.offset <= at);
            if self.timestamps
                && !in_line
                && let Some(time) = next.checked_sub(1).map(|last| piece.times[last])
            {
                let ms = i64::try_from(time.unix_us / 1_000).unwrap_or(i64::MAX);
                text.extend_from_slice(format!("{} ", rfc3339(ms)).as_bytes());
            }
            text.extend_from_slice(line);
            at += line.len() as u64;
            in_line = false;
        }
        text.into()
    }
}

pub(crate) fn source(piece: &Piece) -> Source {
    (piece.task.clone(), piece.index, piece.attempt, piece.rank, piece.stderr)
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::jobs::log_times::LogTime;

    fn piece(stderr: bool, offset: u64, bytes: &'static [u8], times: Vec<LogTime>) -> LogItem {
        let (task, bytes) = ("t".into(), Bytes::from_static(bytes));
        let (index, attempt, rank) = (None, 1, None);
        LogItem::Piece(Piece { task, index, attempt, rank, stderr, offset, bytes, times })
    }

    #[test]
    fn log_lines_begin_with_their_times() {
        let mut lines = Lines::new(true);
        let mut text = |offset, bytes: &'static [u8], times| {
            lines.text(piece(false, offset, bytes, times)).expect("text")
        };
        let time = |offset, ms: u64| LogTime { offset, unix_us: ms * 1_000 };
        assert_eq!(
            text(0, b"a\nb\nc", vec![time(0, 0), time(2, 5)]),
            "1970-01-01T00:00:00.000Z a\n1970-01-01T00:00:00.005Z b\n1970-01-01T00:00:00.005Z c"
        );
        assert_eq!(text(5, b"c\nd\n", vec![time(5, 7)]), "c\n1970-01-01T00:00:00.007Z d\n");
        assert_eq!(text(9, b"e\n", Vec::new()), "e\n");
    }

    #[test]
    fn log_lines_of_two_streams_are_separated() {
        let mut lines = Lines::new(false);
        let items = [
            piece(true, 0, b"no newline", Vec::new()),
            piece(true, 10, b" at end", Vec::new()),
            piece(false, 0, b"x\ny", Vec::new()),
            LogItem::Note("lost".to_owned()),
            piece(false, 3, b"z\n", Vec::new()),
        ];
        let text: Vec<u8> = items.into_iter().filter_map(|item| lines.text(item)).flatten().collect();
        assert_eq!(String::from_utf8_lossy(&text), "no newline at end\nx\ny\nmuster: lost\nz\n");
    }

    #[test]
    fn log_text_of_a_page_ends_with_a_line_break() {
        let whole = |items| String::from_utf8_lossy(&Lines::new(false).whole(items)).into_owned();
        assert_eq!(whole(Vec::new()), "");
        assert_eq!(
            whole(vec![piece(false, 0, b"a\n", Vec::new()), piece(true, 0, b"b", Vec::new())]),
            "a\nb\n"
        );
    }
}
