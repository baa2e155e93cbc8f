//! The machine: its phases, what each event does, and the order in which its parts advance.
//!
//! ```text
//!                        StopWanted
//! Preparing ──► Running ───────────► Stopping ──► Signalled ──► Exited ──► Storing ──► Over
//!       Started  │ ▲ the stop's time is over │  Signalled  Exited │  last scan   all is committed,
//!                │ └─────────────────────────┘                    │              or the time is over
//!                └──── Signalled and Exited can come at any time ─┘
//!
//! Abandoned ends all commits at once. Exited and the last scan still follow, and Storing waits for nothing.
//! ```
//!
//! The phase does not stop the work below. From Running to Storing, these run side by side:
//!
//! ```text
//! scans ──► queue of snapshots ──► watch ──┐            ┌─► upload ──► report ──► verdict
//!            `muster checkpoint commit` ───┴─► commits ─┤  (one commit at a time, with retries)
//!                                                       └─► capture of the results ──► upload ──► report
//! ```
//!
//! A notice arrives as three events, and none of them interrupts a commit:
//!
//! 1. `Deadline` says when the machine may be gone. Retries of an upload come sooner near that time.
//! 2. `StopWanted` holds the signal back while a save is written or committed, see [`Saver::holds_signal`]. The worker
//!    takes its times from the deadline, and sends the signal at the answer.
//! 3. `Signalled` and `Grace` begin the grace period, which a save in progress extends (`grace`). At its end, the
//!    worker kills the program.
//!
//! A withdrawal is a `Deadline` without a time. It ends no stop.
//!
//! After the exit, the last scan finds what the program has left, and Storing lasts until that and its results are in
//! the log. A deadline that passes does not end this: a worker that is still there keeps trying, until its patience is
//! over (`limits`) or the attempt is abandoned.

use crate::gang::notes::{Poll, Topic};
use crate::grace::Grace;
use crate::rank::Rank;
use crate::turn::{Now, Turn};
use crate::watch::Watch;
use crate::{Action, Event, Exit, Records, Setup, Summary};
use muster_grading::pairing::StopTimes;
use muster_grading::{End, Manner};

/// Time between two reads of the other ranks' reports while a stop waits, and while an ended rank 0 does, ms.
const REPORTS_EVERY_MS: u64 = 150;
/// The longest wait of an ended rank 0 for a rank that has not begun the last save in their shared folder, ms.
const LAG_MAX_MS: u64 = 5_000;
/// The times of files lag by a tick of the kernel, ms.
const KERNEL_TICK_MS: i64 = 10;

/// Decides about the saves of one rank of an attempt.
#[derive(Debug, Clone)]
pub struct Saver {
    rank: Rank,
    watch: Watch,
    wake_ms: Option<u64>,
}

/// Where an attempt is. The diagram is at the top of this file.
#[derive(Debug, Clone)]
pub(crate) enum Phase {
    Preparing,
    Running,
    /// A stop wants to send its signal. The program runs on.
    Stopping {
        stop: Stop,
        wait: StopWait,
    },
    /// The program has got the signal. `stop`: the one that has waited before it.
    Signalled {
        wall_ms: i64,
        stop: Option<Stop>,
        grace: Option<Grace>,
    },
    /// No process is left, and the last scan has not ended. Before it, rank 0 may wait for writes of the `others`.
    Exited {
        exited: Exited,
        others: Option<Poll>,
    },
    Storing(Exited),
    Over(Exited),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Stop {
    pub since_ms: u64,
    pub until_ms: u64,
    pub latest_ms: u64,
    length_ms: u64,
    /// The program has no handler, so the signal ends it at once.
    is_fatal: bool,
}

/// What the answer to a stop waits for.
#[derive(Debug, Clone)]
pub(crate) enum StopWait {
    /// The reports of the other ranks, read since this time.
    Reports(u64),
    /// A new scan. This many had begun before it.
    Scan(u64),
    /// The end of what holds the signal back.
    Save(Poll),
    Answered,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Exited {
    pub exit: Exit,
    pub end: End,
    pub since_ms: u64,
}

impl Stop {
    fn new(until_ms: u64, latest_ms: u64, is_fatal: bool, now: Now) -> Self {
        let length_ms = until_ms.saturating_sub(now.ms);
        Self { since_ms: now.ms, until_ms, latest_ms: latest_ms.max(until_ms), length_ms, is_fatal }
    }

    pub fn times(self, now: Now) -> StopTimes {
        StopTimes { since_ms: now.wall_of(self.since_ms), now_ms: now.wall_ms }
    }
}

impl Saver {
    #[must_use]
    pub fn new(setup: Setup) -> Self {
        Self { rank: Rank::new(setup), watch: Watch::Off, wake_ms: None }
    }

    /// Handles an event, and returns what has to be done.
    pub fn step(&mut self, now: Now, event: Event) -> Vec<Action> {
        let mut turn = Turn { now, actions: Vec::new(), wake_ms: None };
        self.on_event(event, &mut turn);
        while self.advance(&mut turn).is_some() {
            turn.wake_ms = None;
        }
        self.wake_ms = turn.wake_ms;
        turn.actions
    }

    /// When [`Event::Tick`] is due, unless another event comes first.
    #[must_use]
    pub fn wake_ms(&self) -> Option<u64> {
        self.wake_ms
    }

    /// Whether the next scan is so far off that it pays to look out for [`Event::FolderChanged`].
    #[must_use]
    pub fn wants_glances(&self) -> bool {
        self.rank.wants_glances()
    }

    #[must_use]
    pub fn summary(&self) -> Summary {
        self.rank.summary()
    }

    fn on_event(&mut self, event: Event, turn: &mut Turn) {
        let rank = &mut self.rank;
        match event {
            _ if matches!(rank.phase, Phase::Over(_)) => rank.on_event_too_late(&event, turn),
            Event::Tick => {}
            Event::Restored { step, doubt } => rank.steps.on_restored(step, doubt.as_ref()),
            Event::Started(records) => self.on_started(records, turn),
            Event::Requested(request) => rank.on_request(request, turn),
            Event::Deadline(at_ms) => rank.limits.gone_ms = at_ms,
            Event::StopWanted { until_ms, latest_ms, is_fatal } => {
                self.on_stop_wanted(Stop::new(until_ms, latest_ms, is_fatal, turn.now), turn);
            }
            Event::StopStillWanted => self.on_stop_still_wanted(turn),
            Event::Signalled { wall_ms } => self.on_signalled(wall_ms, turn),
            Event::Grace { until_ms, latest_ms } => rank.on_grace(until_ms, latest_ms, turn),
            Event::Exited(exit) => self.on_exited(exit, turn),
            Event::Cancelled => rank.on_cancelled(turn),
            Event::Abandoned => self.abandon(turn),
            Event::Verdict { address, answer } => rank.on_verdict(address, answer, turn),
            Event::ResultsVerdict(answer) => rank.results.on_verdict(answer, turn),
            Event::FolderChanged => rank.on_folder_changed(turn),
            Event::Scanned(report) => rank.on_scanned(report, turn),
            Event::Looked(written_ms) => rank.on_looked(written_ms, turn),
            Event::Uploaded(result) => rank.on_uploaded(result, turn),
            Event::Captured(result) => rank.on_captured(result, turn),
            Event::ResultsUploaded(result) => rank.on_results_uploaded(result, turn),
            Event::NotesRead { topic, notes } => rank.on_notes_read(topic, notes, turn),
            Event::NoteWritten { topic, is_stored } => rank.notes.on_written(topic, is_stored, turn),
        }
    }

    /// Makes the first transition that is possible. `None` if all parts wait.
    fn advance(&mut self, turn: &mut Turn) -> Option<()> {
        let Self { rank, watch, .. } = self;
        if matches!(rank.phase, Phase::Preparing | Phase::Over(_)) {
            return None;
        }
        let moved = if rank.is_abandoned {
            rank.advance_scans(turn)
        } else {
            rank.advance_requests(turn)
                .or_else(|| watch.advance(rank, turn))
                .or_else(|| rank.advance_commits(turn))
                .or_else(|| rank.advance_results(turn))
                .or_else(|| rank.advance_scans(turn))
                .or_else(|| rank.advance_reports(turn))
                .or_else(|| rank.notes.advance(turn))
        };
        moved.or_else(|| self.advance_phase(turn))
    }

    fn advance_phase(&mut self, turn: &mut Turn) -> Option<()> {
        match self.rank.phase {
            Phase::Preparing | Phase::Running | Phase::Over(_) => None,
            Phase::Stopping { .. } => self.advance_stop(turn),
            Phase::Signalled { .. } => self.rank.advance_grace(turn),
            Phase::Exited { exited, .. } => self.advance_exited(exited, turn),
            Phase::Storing(exited) => self.advance_storing(exited, turn),
        }
    }

    fn on_started(&mut self, records: Records, turn: &mut Turn) {
        self.rank.begin(records, turn);
        self.watch = Watch::of(&self.rank, turn);
        if matches!(self.rank.phase, Phase::Preparing) {
            self.rank.phase = Phase::Running;
        }
    }

    // ---- Stopping: the signal waits for a save.

    fn on_stop_wanted(&mut self, stop: Stop, turn: &mut Turn) {
        if !matches!(self.rank.phase, Phase::Running | Phase::Stopping { .. }) || self.rank.is_abandoned {
            return turn.act(Action::MaySignal { has_waited: false });
        }
        if stop.is_fatal {
            self.rank.rhythm.on_stop(turn.now.ms);
        }
        self.rank.phase = Phase::Stopping { stop, wait: StopWait::Reports(turn.now.ms) };
    }

    fn on_stop_still_wanted(&mut self, turn: &mut Turn) {
        match &mut self.rank.phase {
            Phase::Stopping { wait, .. } => *wait = StopWait::Reports(turn.now.ms),
            _ => turn.act(Action::MaySignal { has_waited: false }),
        }
    }

    /// Finds out what the program does now, and then waits while that holds the signal back.
    fn advance_stop(&mut self, turn: &mut Turn) -> Option<()> {
        let is_writing = self.rank.scans.view.is_saving || self.rank.reports.has_writing_rank(turn.now);
        let Phase::Stopping { stop, wait } = &mut self.rank.phase else { return None };
        if is_writing {
            stop.until_ms = turn.after(stop.length_ms).min(stop.latest_ms);
        }
        let (stop, mut wait) = (*stop, wait.clone());
        if self.rank.is_abandoned || turn.is_due(stop.until_ms) {
            // Either the signal follows, or the notice was withdrawn. A commit goes on in both cases.
            self.enter(Phase::Running, turn);
            return Some(());
        }
        let next = match &mut wait {
            StopWait::Reports(since_ms) => {
                self.rank.read_reports(*since_ms, turn)?;
                self.rank.scans.hurry(turn.now.ms);
                StopWait::Scan(self.rank.scans.begun())
            }
            StopWait::Scan(begun) if !self.rank.has_scanned_after(*begun) => return None,
            StopWait::Scan(_) | StopWait::Save(_) if !self.holds_signal(stop, turn) => {
                turn.act(Action::MaySignal { has_waited: matches!(wait, StopWait::Save(_)) });
                StopWait::Answered
            }
            StopWait::Scan(_) => StopWait::Save(Poll::every(Topic::Reports, REPORTS_EVERY_MS, turn)),
            StopWait::Save(reports) => {
                self.rank.poll_reports(reports, turn)?;
                wait
            }
            StopWait::Answered => return None,
        };
        self.rank.phase = Phase::Stopping { stop, wait: next };
        Some(())
    }

    /// Whether the signal would cost work that a wait can save.
    fn holds_signal(&self, stop: Stop, turn: &mut Turn) -> bool {
        let rank = &self.rank;
        // The program writes a save, or a snapshot is being committed. One checkpoint since the stop is enough.
        let has_own_save = rank.own_saves(turn.now).holds_stop();
        // The ranks of a program wait for each other, so the end of this one would cut the save of another.
        let has_save_elsewhere = rank.reports.holds_stop(stop.times(turn.now));
        // A rank that dies at the signal would lack in the checkpoint that its gang is about to make.
        let is_needed_by_gang =
            stop.is_fatal && rank.saves_in_parts() && rank.rhythm.awaits_next(stop.until_ms, turn);
        // While the program lives, its open files show which results are unfinished.
        has_own_save || has_save_elsewhere || is_needed_by_gang || rank.results.is_capturing()
    }

    // ---- The end of the program.

    fn on_signalled(&mut self, wall_ms: i64, turn: &mut Turn) {
        if matches!(self.rank.phase, Phase::Preparing | Phase::Running | Phase::Stopping { .. }) {
            let stop = self.rank.stop(turn.now);
            self.enter(Phase::Signalled { wall_ms, stop, grace: None }, turn);
        }
    }

    fn on_exited(&mut self, exit: Exit, turn: &mut Turn) {
        if self.rank.exited().is_some() {
            return;
        }
        let signalled_ms = self.rank.signalled_ms().map(|wall_ms| wall_ms - KERNEL_TICK_MS);
        let exited = Exited { exit, end: End { manner: exit.manner, signalled_ms }, since_ms: turn.now.ms };
        let awaits_others = self.rank.judges_shared_folder() && !self.rank.is_abandoned;
        let others = awaits_others.then(|| Poll::at_once(Topic::Reports, REPORTS_EVERY_MS, turn));
        self.rank.limits.on_exit(exit.patience_ms, turn.now);
        self.enter(Phase::Exited { exited, others }, turn);
    }

    /// Changes the phase, and answers a stop or a grace period that has waited in the old one.
    fn enter(&mut self, phase: Phase, turn: &mut Turn) {
        match std::mem::replace(&mut self.rank.phase, phase) {
            Phase::Stopping { wait: StopWait::Answered, .. } => {}
            Phase::Stopping { .. } => turn.act(Action::MaySignal { has_waited: true }),
            Phase::Signalled { grace: Some(_), .. } => turn.act(Action::EndGrace),
            _ => {}
        }
    }

    /// Waits for the other ranks of a shared folder, and then for the last scan, which `scans` begins.
    fn advance_exited(&mut self, exited: Exited, turn: &mut Turn) -> Option<()> {
        if self.rank.is_out_of_time(turn) {
            return self.give_up(exited, turn);
        }
        if let Phase::Exited { others: Some(mut reports), .. } = self.rank.phase.clone() {
            self.rank.poll_reports(&mut reports, turn)?;
            let is_orderly = matches!(exited.end.manner, Manner::Finished | Manner::Stopped);
            let may_lag = turn.now.ms < exited.since_ms + self.rank.setup.spec.settle_ms.min(LAG_MAX_MS);
            let waits = is_orderly && self.rank.reports.has_last_writes(may_lag, turn.now);
            self.rank.phase = Phase::Exited { exited, others: waits.then_some(reports) };
            return Some(());
        }
        if self.rank.records.folder.is_some() && !self.rank.scans.has_ended() {
            return None;
        }
        self.rank.phase = Phase::Storing(exited);
        self.rank.on_storing(exited, turn);
        Some(())
    }

    /// Waits until the log has all that the program has left.
    fn advance_storing(&mut self, exited: Exited, turn: &mut Turn) -> Option<()> {
        let rank = &mut self.rank;
        let are_saves_done = self.watch.is_done() && !rank.has_commits() && rank.notes.is_quiet(turn.now);
        if rank.is_abandoned || (are_saves_done && rank.are_results_done(exited, turn)) {
            return self.close(exited, turn);
        }
        if rank.is_out_of_time(turn) { self.give_up(exited, turn) } else { None }
    }

    fn give_up(&mut self, exited: Exited, turn: &mut Turn) -> Option<()> {
        self.rank.note_lateness(turn);
        self.abandon(turn);
        self.close(exited, turn)
    }

    /// Ends all commits. A program that waits for one gets an error, and its log will name a save that is lost.
    fn abandon(&mut self, turn: &mut Turn) {
        if !std::mem::replace(&mut self.rank.is_abandoned, true) {
            self.rank.end_commits(turn);
            self.rank.end_results(turn);
        }
    }

    fn close(&mut self, exited: Exited, turn: &mut Turn) -> Option<()> {
        self.rank.end_results(turn);
        self.watch = Watch::Off;
        self.rank.queue.clear();
        turn.act(Action::Close { stored_scan: self.rank.stored_scan() });
        self.rank.phase = Phase::Over(exited);
        Some(())
    }
}
