//! Keeps the lines of concurrent tasks apart in a file or pipe. Output arrives in chunks that end anywhere, so
//! the beginning of a line waits for its end. No byte is added or changed.

use super::line_starts::{KEPT_MAX, Source};
use std::collections::BTreeMap;

/// The unfinished lines of followed output.
#[derive(Default)]
pub struct WholeLines {
    /// The request is for one index or rank.
    is_one: bool,
    first_task: Option<String>,
    /// Until then, the output is that of one process, and nothing waits.
    are_several: bool,
    kept: BTreeMap<Source, Vec<u8>>,
}

impl WholeLines {
    /// `is_one`: whether only one index or rank is followed.
    #[must_use]
    pub fn new(is_one: bool) -> Self {
        Self { is_one, ..Self::default() }
    }

    /// What can be printed of `bytes` and of the bytes before them. A state of a progress bar counts as a line.
    pub fn add(&mut self, source: &Source, bytes: &[u8]) -> Vec<u8> {
        let (task, index, _, _, rank) = source;
        let is_other_task = self.first_task.get_or_insert_with(|| task.clone()) != task;
        self.are_several |= is_other_task || (!self.is_one && (index.is_some() || rank.is_some()));
        let mut text = self.kept.remove(source).unwrap_or_default();
        let last_end = bytes.iter().rposition(|byte| matches!(byte, b'\n' | b'\r'));
        let whole = last_end.map_or(0, |at| text.len() + at + 1);
        text.extend_from_slice(bytes);
        if self.are_several && (1..=KEPT_MAX).contains(&(text.len() - whole)) {
            self.kept.insert(source.clone(), text.split_off(whole));
        }
        text
    }

    /// The last bytes of a source that has ended.
    pub fn end(&mut self, source: &Source) -> Option<Vec<u8>> {
        self.kept.remove(source)
    }

    /// All bytes that were not printed. The first value says whether they are from stderr.
    pub fn rest(&mut self) -> Vec<(bool, Vec<u8>)> {
        std::mem::take(&mut self.kept).into_iter().map(|(source, text)| (source.3, text)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(task: &str, index: Option<u32>) -> Source {
        (task.to_owned(), index, 1, false, None)
    }

    #[test]
    fn lines_of_concurrent_indices_are_not_torn_and_lose_no_byte() {
        let (mut lines, a, b) = (WholeLines::new(false), source("t", Some(0)), source("t", Some(1)));
        let chunks = [(&a, "a1\na"), (&b, "b"), (&a, "2"), (&b, "1\n5%\r6"), (&a, "\nlast")];
        let printed = chunks.map(|(source, text)| lines.add(source, text.as_bytes()));
        assert_eq!(printed.concat(), b"a1\nb1\n5%\ra2\n");
        assert_eq!(lines.end(&a), Some(b"last".to_vec()));
        assert_eq!(lines.rest(), [(false, b"6".to_vec())]);
    }

    #[test]
    fn unfinished_line_waits_only_among_several_tasks_and_up_to_a_limit() {
        assert_eq!(WholeLines::new(true).add(&source("t", Some(3)), b"name? "), b"name? ");
        let mut lines = WholeLines::new(false);
        assert_eq!(lines.add(&source("a", None), b"name? "), b"name? ");
        assert_eq!(lines.add(&source("b", None), &vec![0; KEPT_MAX]), b"");
        assert_eq!(lines.add(&source("b", None), &[0]).len(), KEPT_MAX + 1);
    }
}
