//! A stored checkpoint without a verdict from the log. The agent reports it with each heartbeat
//! until the verdict arrives.

use muster_model::command::{Report, ReportKind};
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::checkpoint::{SaveId, Saved};

#[derive(Debug, Clone)]
pub struct Saving {
    saved: Saved,
    reported: Option<u64>,
}

impl Saving {
    pub fn new(saved: Saved) -> Self {
        Self { saved, reported: None }
    }

    pub fn id(&self) -> SaveId {
        self.saved.id()
    }

    /// Time of the last report (boot-time clock, ms).
    pub fn reported(&self) -> Option<u64> {
        self.reported
    }

    /// Creates the report and records its time.
    pub fn report(&mut self, token: Token, rank: u32, at: IndexRef, now: u64) -> Report {
        self.reported = Some(now);
        Report { token, rank, at, kind: ReportKind::Saved(self.saved.clone()) }
    }
}
