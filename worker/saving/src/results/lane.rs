//! When the results are captured, stored and reported. Each commit wants a capture, and a later capture serves the
//! earlier saves too, so each stage keeps only the newest.
//!
//! ```text
//! wanted ──► capturing ──► waiting ──► uploading ──► unsent ──► reported ──► verdict
//!                │         for the upload of the save   ▲
//!                └──────────── none, or unchanged ──────┘ only if the log expects a report
//! ```

use super::CaptureOrder;
use crate::limits::Retry;
use crate::machine::{Exited, Phase};
use crate::numbering::Address;
use crate::rank::Rank;
use crate::turn::Turn;
use crate::watch::RETRY_AFTER_MS;
use crate::{Action, Failure, FailureKind};
use muster_model::ids::Token;
use muster_model::jobs::checkpoint::SaveId;
use muster_model::training::results::{
    Coverage, RankResults, ResultsAnswer, ResultsId, ResultsReport, StoredResults,
};

/// A capture waits this long for a good moment, and looks for one this often, ms. Until then, the save has no results.
const SETTLE_MS: u64 = 2_000;
const SETTLE_EVERY_MS: u64 = 100;
/// The other ranks may wait for a failed one in a collective, so it waits only this long for its results, ms.
const FAILED_MS: u64 = 30_000;

/// What a capture has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Captured {
    Empty,
    /// The results are those of the last capture that was `Changed`.
    Same,
    Changed,
    /// A later moment would be better.
    Unsettled,
}

#[derive(Debug, Clone, Copy)]
struct Want {
    serial: u64,
    coverage: Coverage,
    /// The wall time of the save.
    saved_ms: i64,
    since_ms: u64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Results {
    serial: u64,
    /// The wall times of the last two saves, the older one first.
    saves_ms: [Option<i64>; 2],
    wanted: Option<Want>,
    capturing: Option<Want>,
    /// When the next capture may begin, and whether a file of the last one has changed before its upload.
    capture_ms: u64,
    is_spoiled: bool,
    /// The capture that has replaced a spoiled one. It has copies of all files.
    recaptured: Option<u64>,
    waiting: Option<Want>,
    uploading: Option<Want>,
    /// Set while the store does not answer.
    retry: Option<Retry>,
    /// The last capture or upload has failed for another reason. Nothing waits for the next try.
    trouble: Option<Trouble>,
    /// Of the last capture that needs no upload any more. `None` if it is empty.
    stored: Option<StoredResults>,
    /// The log expects a report with this coverage.
    owed: Option<Coverage>,
    unsent: Option<ResultsReport>,
    /// With the time since which it has no verdict.
    reported: Option<(ResultsReport, u64)>,
    /// This rank has reported a part of a checkpoint.
    has_parts: bool,
}

#[derive(Debug, Clone)]
struct Trouble {
    why: String,
    /// The next try, unless a save or the exit comes first.
    retry_ms: u64,
    is_final: bool,
}

fn up_to(address: Address) -> Coverage {
    Coverage::UpTo(SaveId { step: address.step, revision: address.revision })
}

impl Results {
    fn want(&mut self, coverage: Coverage, saved_ms: i64, turn: &Turn) {
        // An earlier agent has used smaller numbers.
        self.serial = (self.serial + 1).max(turn.now.wall_ms.unsigned_abs());
        if Some(saved_ms) > self.saves_ms[1] {
            self.saves_ms = [self.saves_ms[1], Some(saved_ms)];
        }
        let since_ms = self.wanted.map_or(turn.now.ms, |earlier| earlier.since_ms);
        // It also serves the saves of the capture that it replaces.
        let coverage = self.newest().map_or(coverage, |earlier| earlier.coverage.max(coverage));
        self.wanted = Some(Want { serial: self.serial, coverage, saved_ms, since_ms });
        self.trouble = None;
    }

    /// The newest capture that is not stored.
    fn newest(&self) -> Option<Want> {
        self.wanted.or(self.capturing).or(self.waiting).or(self.uploading)
    }

    pub fn state(&self, token: Token) -> RankResults {
        match (self.newest(), self.stored) {
            (Some(want), _) => RankResults::Pending(ResultsId { token, serial: want.serial }),
            (None, Some(stored)) => RankResults::Stored(stored),
            (None, None) => RankResults::Empty,
        }
    }

    /// What the report of the part at this address says about the results.
    pub fn report_with(&mut self, address: Address, token: Token) -> RankResults {
        self.has_parts = true;
        if let Some(want) = self.newest() {
            self.owed = self.owed.max(Some(want.coverage.min(up_to(address))));
        }
        self.state(token)
    }

    /// A capture needs no upload any more.
    fn settle(&mut self, coverage: Coverage, is_new: bool) {
        if self.owed.is_some() || is_new {
            self.unsent = Some(ResultsReport { coverage, stored: self.stored });
        }
        self.owed.take_if(|owed| *owed <= coverage);
        self.trouble = None;
    }

    fn abort_upload(&mut self, turn: &mut Turn) {
        if let Some(want) = self.uploading.take() {
            turn.act(Action::AbortResultsUpload);
            self.waiting.get_or_insert(want);
        }
    }

    pub fn on_verdict(&mut self, answer: ResultsAnswer, turn: &mut Turn) {
        let Some((report, _)) = self.reported.take_if(|(report, _)| report.coverage == answer.coverage)
        else {
            return;
        };
        if let (Some(stored), Some(kept)) = (report.stored, answer.kept) {
            turn.act(Action::CollectResults { reported: stored.id, kept });
        }
    }

    pub fn is_capturing(&self) -> bool {
        self.capturing.is_some() || (self.wanted.is_some() && self.trouble.is_none())
    }

    pub fn is_uploading(&self) -> bool {
        self.uploading.is_some()
    }

    fn is_retrying(&self) -> bool {
        self.retry.is_some()
    }

    pub fn asked_ms(&self) -> Option<u64> {
        self.reported.map(|(_, since_ms)| since_ms)
    }

    pub fn is_busy(&self) -> bool {
        self.newest().is_some() || self.unsent.is_some() || self.reported.is_some()
    }
}

impl Rank {
    /// A commit begins, of a save that has the work up to the wall time `saved_ms`.
    pub fn want_results(&mut self, address: Address, saved_ms: i64, turn: &Turn) {
        if self.setup.has_results {
            self.results.want(up_to(address), saved_ms, turn);
        }
    }

    /// The log has a checkpoint, and does not know the results of this rank.
    pub fn owe_results(&mut self, address: Address, turn: &Turn) {
        self.owe(up_to(address), turn);
    }

    fn owe(&mut self, coverage: Coverage, turn: &Turn) {
        if self.setup.has_results {
            // This rank does not know when the save was made.
            let saved_ms = self.exited().map_or(turn.now.wall_ms, |exited| exited.exit.wall_ms);
            self.results.want(coverage, saved_ms, turn);
            self.results.owed = self.results.owed.max(Some(coverage));
        }
    }

    /// An earlier agent may not have stored the results of its last commit.
    pub fn adopt_results(&mut self, turn: &Turn) {
        let step = self.records.committed.map(|step| Address { step, revision: 0 });
        if let Some(address) = step.max(self.records.newest.map(|newest| newest.address)) {
            self.owe_results(address, turn);
        }
    }

    /// Rank 0 may still commit a save without this rank, which then cannot answer any more.
    pub fn want_last_results(&mut self, exited: Exited, turn: &Turn) {
        let has_ended_with_gang = exited.exit.is_success && self.results.has_parts;
        if self.setup.rank > 0 && !has_ended_with_gang {
            self.owe(Coverage::All, turn);
        }
    }

    /// The outputs of a success are stored anyway. Only a rank that a saving gang goes on without needs its results too.
    fn needs_upload(&self) -> bool {
        let may_save = self.setup.spec.is_watched() || self.steps.committed_step().is_some();
        !self.exited().is_some_and(|exited| exited.exit.is_success)
            || (may_save && self.results.owed == Some(Coverage::All))
    }

    /// Whether the results wait for the store to return.
    pub fn do_results_lack_store(&self) -> bool {
        self.results.is_retrying() && self.needs_upload() && !self.commits.is_uploading()
    }

    /// Whether the results that are not stored yet will be.
    pub fn are_results_on_their_way(&self) -> bool {
        let results = &self.results;
        results.is_capturing()
            || (results.newest().is_some() && results.trouble.is_none() && self.needs_upload())
    }

    /// Whether the ended attempt need not wait for its results.
    pub fn are_results_done(&self, exited: Exited, turn: &mut Turn) -> bool {
        let is_reporting = self.results.unsent.is_some() || self.results.reported.is_some();
        let holds_gang = exited.exit.has_failed && self.records.has_peers;
        !(self.are_results_on_their_way() || is_reporting)
            || (holds_gang && turn.is_due(exited.since_ms + FAILED_MS))
    }

    pub fn end_results(&mut self, turn: &mut Turn) {
        self.results.abort_upload(turn);
    }

    /// For the log of the ended task.
    pub fn why_results_are_unstored(&self) -> Option<String> {
        let results = &self.results;
        if results.owed.is_none() || !self.steps.has_own() || !self.needs_upload() {
            return None;
        }
        let why = match &results.trouble {
            Some(trouble) => &trouble.why,
            None if results.is_retrying() => "the store did not answer",
            None => "their upload has not finished",
        };
        Some(format!("the results that belong to the last checkpoint are not stored: {why}"))
    }

    pub fn advance_results(&mut self, turn: &mut Turn) -> Option<()> {
        if self.results.reported.is_none()
            && let Some(report) = self.results.unsent.take()
        {
            self.results.reported = Some((report, turn.now.ms));
            turn.act(Action::ReportResults(report));
            return Some(());
        }
        if let Some(trouble) = &self.results.trouble {
            // The try after the exit is the last one.
            if trouble.is_final || (self.exited().is_none() && !turn.is_due(trouble.retry_ms)) {
                return None;
            }
            self.results.trouble = None;
        }
        self.capture_results(turn).or_else(|| self.upload_results(turn))
    }

    fn capture_results(&mut self, turn: &mut Turn) -> Option<()> {
        let end = self.exited().map(|exited| exited.end);
        let results = &mut self.results;
        let want = results.wanted.filter(|_| results.capturing.is_none())?;
        if end.is_none() {
            turn.until(results.capture_ms)?;
        }
        results.capturing = results.wanted.take();
        let is_urgent = end.is_some() || turn.now.ms >= want.since_ms + SETTLE_MS;
        let saved_before_ms = results.saves_ms[0];
        let order =
            CaptureOrder { serial: want.serial, saved_ms: want.saved_ms, saved_before_ms, end, is_urgent };
        turn.act(Action::Capture { order, is_spoiled: std::mem::take(&mut results.is_spoiled) });
        Some(())
    }

    pub fn on_captured(&mut self, result: Result<Captured, String>, turn: &mut Turn) {
        let results = &mut self.results;
        let Some(want) = results.capturing.take() else { return };
        match result {
            Ok(Captured::Changed) => results.waiting = Some(want),
            Ok(Captured::Same) => match results.waiting.as_mut().or(results.uploading.as_mut()) {
                Some(same) => same.coverage = want.coverage,
                // The capture that it equals cannot be uploaded, and the next one is wanted.
                None if results.is_spoiled => {}
                None => results.settle(want.coverage, false),
            },
            Ok(Captured::Empty) => {
                results.abort_upload(turn);
                results.waiting = None;
                results.retry = None;
                results.stored = None;
                results.settle(want.coverage, false);
            }
            Ok(Captured::Unsettled) => {
                let next = results.wanted.unwrap_or(want);
                results.wanted = Some(Want { since_ms: want.since_ms, ..next });
                results.capture_ms = turn.after(SETTLE_EVERY_MS);
            }
            Err(why) => {
                results.wanted.get_or_insert(want);
                self.on_results_trouble(why, turn);
            }
        }
    }

    fn upload_results(&mut self, turn: &mut Turn) -> Option<()> {
        // The save goes first. Only under a stop does it interrupt the results, or frequent saves would starve them.
        if self.commits.is_uploading() {
            let is_in_haste = !matches!(self.phase, Phase::Running) && self.commits.is_storing_save();
            return (is_in_haste && self.results.is_uploading()).then(|| self.results.abort_upload(turn));
        }
        let want = self.results.waiting.filter(|_| !self.results.is_uploading() && self.needs_upload())?;
        if let Some(retry) = self.results.retry {
            turn.until(retry.due_ms(self.limits.end_ms()))?;
        }
        self.results.uploading = self.results.waiting.take();
        turn.act(Action::UploadResults(want.serial));
        Some(())
    }

    pub fn on_results_uploaded(&mut self, result: Result<StoredResults, Failure>, turn: &mut Turn) {
        let results = &mut self.results;
        let Some(want) = results.uploading.take() else { return };
        let retry = results.retry.take();
        match result {
            Ok(stored) => {
                results.stored = Some(stored);
                results.settle(want.coverage, true);
            }
            Err(failure) if failure.is_outlasted(self.limits.is_cancelled) => {
                results.waiting.get_or_insert(want);
                results.retry = Some(Retry::after(retry, turn.now));
            }
            Err(failure)
                if failure.kind == FailureKind::Changed && results.recaptured != Some(want.serial) =>
            {
                let newest = results.newest().unwrap_or(want);
                results.waiting = None;
                results.is_spoiled = true;
                results.want(newest.coverage, newest.saved_ms, turn);
                results.recaptured = Some(results.serial);
            }
            Err(failure) => {
                results.waiting.get_or_insert(want);
                self.on_results_trouble(failure.message, turn);
            }
        }
    }

    fn on_results_trouble(&mut self, why: String, turn: &mut Turn) {
        if self.exited().is_none() {
            self.account
                .hint(format!("the results of the task are not stored with its checkpoint: {why}"), turn);
        }
        self.results.trouble =
            Some(Trouble { why, retry_ms: turn.after(RETRY_AFTER_MS), is_final: self.exited().is_some() });
    }
}
