//! Reads the metrics that a task appends to its file, one JSON object on each line.
//!
//! The task controls the file, and the worker may be root. Links are not followed, and time and memory are
//! limited whatever the file contains.

use super::onsets::Onsets;
use muster_documents::{MetricPointDoc, TaskMetricDoc};
use muster_model::search::{table::Search, trial::Scores};
use serde_json::{Map, Value};
use std::fs::{File, OpenOptions};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;

/// Maximum number of bytes in one read. If more are new, the older ones are skipped.
const READ_MAX: u64 = 16 << 20;
const LINE_MAX: usize = 64 << 10;
const METRICS_MAX: usize = 64;
const NAME_MAX: usize = 128;
/// Maximum number of points of a curve. After that, every second one is dropped.
const POINTS_MAX: usize = 256;
/// Number of bytes before the offset that show whether the file was replaced.
const SEEN: u64 = 256;

/// The values of one metric.
#[derive(Debug, Default)]
struct Series {
    doc: TaskMetricDoc,
    /// Number of finite values. The curve has every `2^halved`-th one.
    finite: u64,
    halved: u32,
}

impl Series {
    fn add(&mut self, step: f64, value: Option<f64>) {
        let doc = &mut self.doc;
        (doc.count, doc.step, doc.last) = (doc.count + 1, step, value);
        let Some(value) = value else { return };
        doc.min = Some(doc.min.map_or(value, |min| min.min(value)));
        doc.max = Some(doc.max.map_or(value, |max| max.max(value)));
        if self.finite.trailing_zeros() >= self.halved {
            if doc.points.len() >= POINTS_MAX {
                doc.points = doc.points.iter().copied().step_by(2).collect();
                self.halved += 1;
            }
            doc.points.push(MetricPointDoc { step, value });
        }
        self.finite += 1;
    }

    fn doc(&self) -> TaskMetricDoc {
        let mut doc = self.doc.clone();
        let last = doc.last.map(|value| MetricPointDoc { step: doc.step, value });
        let missing = last.filter(|last| doc.points.last() != Some(last));
        doc.points.extend(missing);
        doc
    }
}

/// The file of one attempt, and what was read of it.
#[derive(Debug, Default)]
pub struct MetricsFile {
    path: PathBuf,
    offset: u64,
    /// The last bytes before `offset`.
    seen: Vec<u8>,
    /// `offset` is in a line that is too long, or whose start was skipped.
    is_in_line: bool,
    lines: u64,
    series: Vec<Series>,
    /// Changes with each new line. 0 before the first one.
    revision: u64,
    bad_lines: u64,
    first_bad_line: u64,
    skipped_bytes: u64,
    has_other_names: bool,
    is_no_file: bool,
    /// Takes the values in place of `series`. It outlasts a replacement of the file.
    pub onsets: Option<Onsets>,
    /// The same for a trial.
    pub trial: Option<(Search, Scores)>,
    /// The steps of the metrics, beside `onsets`.
    pub trail: super::step_trail::StepTrail,
    /// The last value of each metric, beside `onsets`.
    pub last_values: std::collections::BTreeMap<String, Option<f64>>,
}

impl MetricsFile {
    pub fn new(path: PathBuf) -> Self {
        Self { path, ..Self::default() }
    }

    /// Reads the new lines, and returns the revision. A last line without its end is only read if `is_last`.
    pub fn read(&mut self, is_last: bool) -> u64 {
        let Ok(found) = std::fs::symlink_metadata(&self.path) else { return self.revision };
        self.is_no_file = !found.is_file();
        // The task may replace the file in the meantime.
        let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK | libc::O_NOCTTY;
        if found.is_file()
            && let Ok(file) = OpenOptions::new().read(true).custom_flags(flags).open(&self.path)
            && let Ok(opened) = file.metadata()
            && opened.is_file()
        {
            self.read_to(&file, opened.len(), is_last);
        }
        self.revision
    }

    fn read_to(&mut self, file: &File, length: u64, is_last: bool) {
        let between = |from: u64, to: u64| {
            let mut bytes = vec![0u8; usize::try_from(to.checked_sub(from)?).ok()?];
            file.read_exact_at(&mut bytes, from).ok().map(|()| bytes)
        };
        let before = |offset: u64| between(offset.saturating_sub(SEEN), offset);
        if before(self.offset).as_ref() != Some(&self.seen) {
            *self = Self {
                revision: self.revision,
                onsets: self.onsets.take(),
                trial: self.trial.take(),
                trail: std::mem::take(&mut self.trail),
                ..Self::new(std::mem::take(&mut self.path))
            };
        }
        let from = self.offset.max(length.saturating_sub(READ_MAX));
        let Some(bytes) = between(from, length) else { return };
        if from > self.offset {
            self.skipped_bytes += from - self.offset;
            (self.offset, self.is_in_line) = (from, true);
        }
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            let is_whole = line.ends_with(b"\n");
            if !is_whole && !is_last && line.len() <= LINE_MAX {
                break;
            }
            if !std::mem::replace(&mut self.is_in_line, !is_whole) {
                self.add_line(line);
            }
            self.offset += line.len() as u64;
        }
        self.seen = before(self.offset).unwrap_or_default();
    }

    fn add_line(&mut self, line: &[u8]) {
        self.lines += 1;
        if line.trim_ascii().is_empty() {
            return;
        }
        self.revision += 1;
        let Some(object) = parse(line) else {
            if self.bad_lines == 0 {
                self.first_bad_line = self.lines;
            }
            self.bad_lines += 1;
            return;
        };
        let step = object.get("step").and_then(Value::as_f64);
        if let Some(step) = step.filter(|_| self.onsets.is_some()) {
            let names =
                object.keys().filter(|name| name.len() <= NAME_MAX && (*name != "step" || object.len() == 1));
            names.for_each(|name| self.trail.add(name, step));
        }
        for (name, value) in object.iter().filter(|(name, _)| *name != "step") {
            self.add_value(name, value, step);
        }
    }

    /// Adds a number, or the numbers in an object under names such as `eval.loss`.
    fn add_value(&mut self, name: &str, value: &Value, step: Option<f64>) {
        let value = match value {
            _ if name.len() > NAME_MAX => {
                self.has_other_names = true;
                return;
            }
            Value::Number(number) => number.as_f64(),
            Value::String(text) if text.parse::<f64>().is_ok_and(|number| !number.is_finite()) => None,
            Value::Object(inner) => {
                return inner
                    .iter()
                    .for_each(|(key, value)| self.add_value(&format!("{name}.{key}"), value, step));
            }
            _ => return,
        };
        if let Some((search, scores)) = &mut self.trial {
            scores.add(search, name, step, value);
        }
        if let Some(onsets) = &mut self.onsets {
            if let Some(last) = self.last_values.get_mut(name) {
                *last = value;
            } else if self.last_values.len() < METRICS_MAX {
                self.last_values.insert(name.to_owned(), value);
            }
            return onsets.add(name, step, value.is_some());
        }
        let at = self.series.iter().position(|series| series.doc.name == name).unwrap_or(self.series.len());
        if at == self.series.len() && at < METRICS_MAX {
            let doc = TaskMetricDoc { name: name.to_owned(), ..TaskMetricDoc::default() };
            self.series.push(Series { doc, ..Series::default() });
        }
        match self.series.get_mut(at) {
            Some(series) => {
                series.doc.steps_are_lines =
                    step.is_none() && (series.doc.count == 0 || series.doc.steps_are_lines);
                series.add(step.unwrap_or(self.lines as f64), value);
            }
            None => self.has_other_names = true,
        }
    }

    /// The metrics, and notes about what is left out.
    pub fn docs(&self) -> (Vec<TaskMetricDoc>, Vec<String>) {
        let mut notes = Vec::new();
        if self.is_no_file {
            notes.push("$MUSTER_METRICS_FILE is not read, because it is not a regular file".to_owned());
        }
        if self.bad_lines > 0 {
            notes.push(format!(
                "lines of $MUSTER_METRICS_FILE that are not a JSON object of at most {} KiB: {}; the first is \
                 line {}",
                LINE_MAX >> 10,
                self.bad_lines,
                self.first_bad_line
            ));
        }
        if self.skipped_bytes > 0 {
            let bytes = self.skipped_bytes;
            notes.push(format!("{bytes} bytes of $MUSTER_METRICS_FILE were skipped; write fewer lines"));
        }
        if self.has_other_names {
            notes
                .push(format!("only {METRICS_MAX} metrics are kept, with names of at most {NAME_MAX} bytes"));
        }
        (self.series.iter().map(Series::doc).collect(), notes)
    }
}

pub fn parse(line: &[u8]) -> Option<Map<String, Value>> {
    if line.len() > LINE_MAX {
        return None;
    }
    serde_json::from_slice(line).or_else(|_| serde_json::from_slice(&with_quoted_nan(line))).ok()
}

/// Quotes the words for numbers that are not finite. Python and `printf` write them, but JSON has none.
fn with_quoted_nan(line: &[u8]) -> Vec<u8> {
    const WORDS: [&str; 6] = ["-infinity", "infinity", "-inf", "inf", "-nan", "nan"];
    let (mut out, mut rest, mut is_in_text) = (Vec::with_capacity(line.len()), line, false);
    while let Some(first) = rest.first() {
        let starts =
            |word: &&str| rest.get(..word.len()).is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()));
        let word = if is_in_text { None } else { WORDS.into_iter().find(starts) };
        let length = word.map_or(if *first == b'\\' { rest.len().min(2) } else { 1 }, str::len);
        is_in_text ^= *first == b'"';
        out.extend_from_slice(if word.is_some() { b"\"nan\"".as_slice() } else { &rest[..length] });
        rest = &rest[length..];
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn new() -> (tempfile::TempDir, MetricsFile) {
        let top = tempfile::tempdir().unwrap();
        let file = MetricsFile::new(top.path().join("metrics"));
        (top, file)
    }

    fn append(file: &mut MetricsFile, text: &str) {
        let mut opened = OpenOptions::new().append(true).create(true).open(&file.path).unwrap();
        opened.write_all(text.as_bytes()).unwrap();
        file.read(false);
    }

    fn last(file: &MetricsFile) -> Vec<(String, f64, Option<f64>)> {
        file.docs().0.into_iter().map(|metric| (metric.name, metric.step, metric.last)).collect()
    }

    #[test]
    fn metrics_wait_for_the_end_of_a_torn_line() {
        let (_top, mut file) = new();
        append(&mut file, "{\"step\": 10, \"loss\": 0.5, \"phase\": \"train\"}\n{\"step\": 20, \"lo");
        assert_eq!(last(&file), [("loss".to_owned(), 10.0, Some(0.5))]);
        append(&mut file, "ss\": 0.25}\r\n\nnot json\n{\"eval\": {\"f1\": 1}}");
        assert_eq!(last(&file), [("loss".to_owned(), 20.0, Some(0.25))]);
        file.read(true);
        assert_eq!(last(&file)[1], ("eval.f1".to_owned(), 5.0, Some(1.0)));
        assert!(file.docs().1[0].ends_with(": 1; the first is line 4"), "{:?}", file.docs().1);
    }

    #[test]
    fn metrics_that_are_not_finite_have_no_value_and_keep_their_line() {
        let (_top, mut file) = new();
        append(&mut file, "{\"a\": 1}\n{\"a\": NaN, \"b\": -Infinity, \"c \\\" NaN\": 2, \"d\": null}\n");
        let expected = [("a", None), ("b", None), ("c \" NaN", Some(2.0))];
        assert_eq!(last(&file), expected.map(|(name, value)| (name.to_owned(), 2.0, value)));
        let (metrics, notes) = file.docs();
        assert_eq!((metrics[0].min, metrics[0].points.len(), notes.len()), (Some(1.0), 1, 0));
    }

    #[test]
    fn metrics_are_thinned_and_limited() {
        let (_top, mut file) = new();
        let lines: Vec<String> = (1..=5_000).map(|n| format!("{{\"loss\": {n}, \"m{n}\": 0}}\n")).collect();
        append(&mut file, &lines.concat());
        let (metrics, notes) = file.docs();
        let loss = &metrics[0];
        assert_eq!((metrics.len(), loss.count, loss.max, notes.len()), (METRICS_MAX, 5_000, Some(5e3), 1));
        assert!((POINTS_MAX / 2..=POINTS_MAX + 1).contains(&loss.points.len()));
        assert_eq!((loss.points[0].value, loss.points.last().unwrap().value), (1.0, 5e3));
    }

    #[test]
    fn metrics_of_a_huge_file_are_read_from_its_end() {
        let (_top, mut file) = new();
        File::create(&file.path).unwrap().set_len(1 << 36).unwrap();
        file.read(false);
        append(&mut file, "\n{\"loss\": 3}\n");
        assert_eq!(last(&file)[0].2, Some(3.0));
        assert!(file.docs().1[0].contains("were skipped"));
    }

    #[test]
    fn metrics_of_a_rewritten_file_replace_the_earlier_ones() {
        let (_top, mut file) = new();
        append(&mut file, "{\"loss\": 3}\n");
        std::fs::write(&file.path, "{\"loss\": 2}\n").unwrap();
        assert_eq!(file.read(false), 2);
        assert_eq!((last(&file)[0].2, file.docs().0[0].count), (Some(2.0), 1));
    }

    #[test]
    fn metrics_file_is_neither_a_link_nor_a_pipe() {
        let (top, mut file) = new();
        std::fs::write(top.path().join("other"), "{\"private\": 1}\n").unwrap();
        std::os::unix::fs::symlink("other", &file.path).unwrap();
        file.read(true);
        std::fs::remove_file(&file.path).unwrap();
        nix::unistd::mkfifo(&file.path, nix::sys::stat::Mode::S_IRWXU).unwrap();
        file.read(true);
        assert!(last(&file).is_empty() && file.docs().1[0].contains("not a regular file"));
    }
}
