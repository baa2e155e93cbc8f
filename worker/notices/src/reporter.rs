//! The output of a notice source: notices for the worker, and log lines about errors.

use crate::merge::{SourceReport, Standing};
use muster_model::workers::notice::NoticeSource;
use std::fmt::Display;
use tokio::sync::mpsc::UnboundedSender;

/// The handle through which a source reports.
#[derive(Debug, Clone)]
pub struct Reporter {
    source: NoticeSource,
    out: UnboundedSender<SourceReport>,
}

impl Reporter {
    pub fn new(source: NoticeSource, out: UnboundedSender<SourceReport>) -> Self {
        Self { source, out }
    }

    /// Reports the current notice on one subject. Repeating it is harmless.
    pub fn report(&self, part: &str, standing: Option<Standing>) {
        let _ = self.out.send(SourceReport { source: self.source, part: part.to_owned(), standing });
    }

    /// Creates the error log for one part of the source.
    pub fn trouble(&self, what: &'static str) -> Trouble {
        Trouble { source: self.source, what, last: None }
    }
}

/// Logs an error once instead of at each retry, and logs the recovery once.
#[derive(Debug)]
pub struct Trouble {
    source: NoticeSource,
    what: &'static str,
    last: Option<String>,
}

impl Trouble {
    /// Records an error.
    pub fn met(&mut self, why: &impl Display) {
        let why = crate::merge::words(&why.to_string());
        if self.last.as_ref() != Some(&why) {
            tracing::warn!(
                source = self.source.as_str(),
                what = self.what,
                why,
                "a source of preemption notices does not answer; retrying"
            );
            self.last = Some(why);
        }
    }

    /// Records a success.
    pub fn over(&mut self) {
        if self.last.take().is_some() {
            tracing::info!(
                source = self.source.as_str(),
                what = self.what,
                "a source of preemption notices answers again"
            );
        }
    }
}
