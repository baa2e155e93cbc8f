//! Tells the user what an output lacks, at the end of the attempt's stderr.

use crate::logs::LogFile;
use crate::shim::client::logs::append;
use muster_blobs::Warning;

/// Maximum number of lines for one attempt.
const LINES_MAX: usize = 10;

/// The lines about the outputs of one attempt.
#[derive(Debug)]
pub(super) struct Remarks<'a> {
    stderr: &'a LogFile,
    lines_left: usize,
}

impl<'a> Remarks<'a> {
    pub fn new(stderr: &'a LogFile) -> Self {
        Self { stderr, lines_left: LINES_MAX }
    }

    /// Writes the warnings about an output. The worker's log has all of them.
    pub fn add(&mut self, output: &str, warnings: &[Warning]) {
        for warning in warnings {
            tracing::warn!(output, "{warning}");
        }
        let mut lines: Vec<String> =
            warnings.iter().map(|warning| format!("muster: output {output}: {warning}")).collect();
        if lines.len() > self.lines_left {
            let more = lines.split_off(self.lines_left.saturating_sub(1)).len();
            if self.lines_left > 0 {
                lines.push(format!("muster: output {output}: {more} more warnings are in the worker's log"));
            }
        }
        self.lines_left -= lines.len();
        if lines.is_empty() {
            return;
        }
        if let Err(error) = append(&self.stderr.path, self.stderr.cap, &lines.join("\n")) {
            tracing::warn!(output, %error, "cannot write to the log of a task");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_warnings_are_limited_in_the_log() {
        let top = tempfile::tempdir().unwrap();
        let log = LogFile::new(top.path().join("stderr.log"), 1 << 20);
        let warnings = |count: usize| vec![Warning::Special { path: "pipe".into() }; count];
        let mut remarks = Remarks::new(&log);
        for (output, count) in [("a", 0), ("b", 3), ("c", 20), ("d", 1)] {
            remarks.add(output, &warnings(count));
        }
        let text = std::fs::read_to_string(&log.path).unwrap();
        assert_eq!(text.lines().count(), LINES_MAX);
        assert!(text.starts_with("muster: output b: pipe is a socket"), "{text}");
        assert!(text.ends_with("muster: output c: 14 more warnings are in the worker's log\n"), "{text}");
    }
}
