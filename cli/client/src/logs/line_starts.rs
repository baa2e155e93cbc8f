//! Begins each printed line of captured output with its time and the name of its task.
//!
//! A progress bar writes `\r` and its next state into the same line. On a terminal each state gets its own
//! beginning, because it overwrites the one before. In a file or pipe, a line has only its last state.

use super::line_times::LineTimes;
use std::collections::BTreeMap;

/// Source of a chunk: task, index, attempt, whether it is stderr, and rank.
pub type Source = (String, Option<u32>, u32, bool, Option<u32>);

/// Size from which an unfinished line is printed to a file or pipe, in bytes. It is kept in memory until then.
pub(crate) const KEPT_MAX: usize = 1 << 20;

/// The beginnings of lines, and the lines that are unfinished.
#[derive(Default)]
pub struct LineStarts {
    /// Prints `train[7] | `, or `train rank 0 | ` for a gang, before each line.
    pub prefix: bool,
    /// Adds the number of the attempt to the prefix.
    pub number_attempts: bool,
    /// The times of the lines, if they are printed.
    pub times: Option<LineTimes>,
    unfinished: BTreeMap<Source, Line>,
    /// Source of the last line on the terminal, if that line is unfinished.
    on_screen: Option<Source>,
}

/// An unfinished line.
#[derive(Default)]
struct Line {
    /// What was not printed yet, with its beginning. Always empty on a terminal.
    text: Vec<u8>,
    cursor: Cursor,
}

impl Line {
    fn ended(mut self) -> Vec<u8> {
        if self.cursor == Cursor::Returned {
            self.text.pop();
        }
        self.text.push(b'\n');
        self.text
    }
}

/// Where the next character of a line appears.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Cursor {
    /// In an empty line.
    #[default]
    Empty,
    /// At the beginning of a line with text, after `\r`.
    Returned,
    /// After the text.
    Within,
}

impl LineStarts {
    /// `prefix`: whether to print the name of the task before each line.
    #[must_use]
    pub fn new(prefix: bool) -> Self {
        Self { prefix, ..Self::default() }
    }

    /// Whether lines have a beginning at all. Otherwise, output is printed as it was written.
    #[must_use]
    pub fn are_printed(&self) -> bool {
        self.prefix || self.times.is_some()
    }

    /// The text to print for `bytes`, which begin at `offset` of the source.
    pub fn add(&mut self, source: &Source, on_terminal: bool, mut offset: u64, bytes: &[u8]) -> Vec<u8> {
        let name = self.name(source);
        let mut out = Vec::with_capacity(bytes.len() + 64);
        if on_terminal && let Some(other) = self.on_screen.take_if(|open| *open != *source) {
            self.unfinished.remove(&other);
            out.push(b'\n');
        }
        let Line { mut text, mut cursor } = self.unfinished.remove(source).unwrap_or_default();
        for part in bytes.split_inclusive(|b| matches!(b, b'\n' | b'\r')) {
            let end = part.last().copied().filter(|b| matches!(b, b'\n' | b'\r'));
            let has_text = part.len() > usize::from(end.is_some());
            let begins = match cursor {
                Cursor::Empty => has_text || end == Some(b'\n'),
                Cursor::Returned => has_text,
                Cursor::Within => false,
            };
            if begins {
                if !on_terminal {
                    text.clear();
                }
                let time = self.times.as_mut().map_or("", |times| times.of_line(offset));
                text.extend_from_slice(time.as_bytes());
                text.extend_from_slice(name.as_bytes());
            }
            text.extend_from_slice(part);
            cursor = match end {
                Some(b'\n') => {
                    out.append(&mut text);
                    Cursor::Empty
                }
                Some(_) if cursor == Cursor::Empty && !has_text => Cursor::Empty,
                Some(_) => Cursor::Returned,
                None => Cursor::Within,
            };
            offset += part.len() as u64;
        }
        if on_terminal {
            out.append(&mut text);
            self.on_screen = (cursor != Cursor::Empty).then(|| source.clone());
        } else if text.len() > KEPT_MAX {
            out.append(&mut text);
            out.push(b'\n');
            cursor = Cursor::Empty;
        }
        if cursor != Cursor::Empty {
            self.unfinished.insert(source.clone(), Line { text, cursor });
        }
        out
    }

    /// Forgets the unfinished line on the terminal if a message has ended it, so that the next text begins a
    /// new one.
    pub fn forget_if(&mut self, has_ended: impl Fn(&Source) -> bool) {
        if let Some(ended) = self.on_screen.take_if(|open| has_ended(open)) {
            self.unfinished.remove(&ended);
        }
    }

    /// The unfinished lines that were not printed, with a line break. The first value says whether the line is
    /// from stderr.
    pub fn rest(&mut self) -> Vec<(bool, Vec<u8>)> {
        let all = std::mem::take(&mut self.unfinished);
        let (kept, printed): (BTreeMap<_, _>, BTreeMap<_, _>) =
            all.into_iter().partition(|(_, line)| !line.text.is_empty());
        self.unfinished = printed;
        kept.into_iter().map(|(source, line)| (source.3, line.ended())).collect()
    }

    /// The last line of a source that has ended, with a line break. `None` if it was printed.
    pub fn end(&mut self, source: &Source) -> Option<Vec<u8>> {
        self.unfinished.get(source).filter(|line| !line.text.is_empty())?;
        self.unfinished.remove(source).map(Line::ended)
    }

    /// The name of the source before a line. Empty without a prefix.
    fn name(&self, (task, index, attempt, _, rank): &Source) -> String {
        if !self.prefix {
            return String::new();
        }
        let index = index.map_or_else(String::new, |index| format!("[{index}]"));
        let rank = rank.map_or_else(String::new, |rank| format!(" rank {rank}"));
        let attempt = if self.number_attempts { format!("#{attempt}") } else { String::new() };
        format!("{task}{index}{attempt}{rank} | ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(task: &str, index: Option<u32>) -> Source {
        (task.to_owned(), index, 1, false, None)
    }

    fn with_prefix() -> LineStarts {
        LineStarts::new(true)
    }

    /// The text for chunks of one task, and what remains at the end.
    fn printed(on_terminal: bool, chunks: &[&str]) -> String {
        let mut lines = with_prefix();
        let mut out = Vec::new();
        for chunk in chunks {
            out.extend(lines.add(&source("a", None), on_terminal, 0, chunk.as_bytes()));
        }
        out.extend(lines.rest().into_iter().flat_map(|(_, text)| text));
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn log_prefix_separates_lines_of_several_tasks() {
        let mut lines = with_prefix();
        let mut shown = lines.add(&source("a", None), true, 0, b"one\ntw");
        shown.extend(lines.add(&source("a", None), true, 6, b"o\nth"));
        shown.extend(lines.add(&source("b", Some(7)), true, 0, b"x\n"));
        assert_eq!(String::from_utf8(shown).unwrap(), "a | one\na | two\na | th\nb[7] | x\n");
        lines.number_attempts = true;
        assert_eq!(lines.add(&source("a", Some(7)), true, 0, b"x\n"), b"a[7]#1 | x\n");
    }

    #[test]
    fn progress_bar_on_a_terminal_does_not_overwrite_the_beginning_of_its_line() {
        let bar = printed(true, &["\repoch 1", "\repoch 2\r", "epoch 3", "\nend\r\n\n"]);
        assert_eq!(bar, "\ra | epoch 1\ra | epoch 2\ra | epoch 3\na | end\r\na | \n");
    }

    #[test]
    fn progress_bar_in_a_file_has_only_its_last_state() {
        let bar = printed(false, &["\repoch 1", "\repoch 2\r", "epoch 3", "\nend\r\n\nlast"]);
        assert_eq!(bar, "a | epoch 3\na | end\r\na | \na | last\n");
    }

    #[test]
    fn progress_bar_has_the_time_of_its_last_state() {
        use muster_proto::api::{LogChunk, LogTime};
        let time = |offset, second: u64| LogTime { offset, unix_us: second * 1_000_000 };
        let times = vec![time(0, 1_782_000_000), time(4, 1_782_000_060)];
        let mut expected = LineTimes::default();
        let chunk = LogChunk { bytes: "\r10%\r20%\n".into(), times, ..LogChunk::default() };
        assert_eq!(expected.take(&chunk), None);
        let mut lines = LineStarts { times: Some(LineTimes::default()), ..LineStarts::default() };
        assert_eq!(lines.times.as_mut().and_then(|times| times.take(&chunk)), None);
        let shown = lines.add(&source("a", None), false, 0, &chunk.bytes);
        assert_eq!(String::from_utf8(shown).unwrap(), format!("{}20%\n", expected.of_line(5)));
    }

    #[test]
    fn unfinished_lines_of_several_tasks_stay_whole_in_a_file() {
        let mut lines = with_prefix();
        let mut shown = lines.add(&source("a", None), false, 0, b"th");
        shown.extend(lines.add(&source("b", None), false, 0, b"x\n"));
        shown.extend(lines.add(&source("a", None), false, 2, b"ree\n"));
        assert_eq!(String::from_utf8(shown).unwrap(), "b | x\na | three\n");
        assert!(lines.rest().is_empty());
    }
}
