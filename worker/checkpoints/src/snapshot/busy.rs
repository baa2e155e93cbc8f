//! Copies the files that a program changes in place at any time, such as databases and maps, as they were at one
//! instant. It tries three ways: while they happen to rest, during a pause, and while they change.
//!
//! A file that the program opens for each step, as with HDF5, is consistent only between two steps. So its instant is
//! one at which it is closed.

use super::gate::{Claim, DELAY_SHARE, PAUSE_MAX, PAUSE_MIN, PauseGate, PauseTerms, Paused};
use super::held::{CopyDirectory, HeldFile, changed, is_changed};
use super::pass::{Check, Pass};
use super::scan::Node;
use muster_host::attempt_processes::AttemptProcesses;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The speed of a copy until one is measured, bytes/s.
const SPEED: u64 = 500 << 20;
/// Files up to this size are tried several times without a pause, bytes, with this time in between.
const SMALL: u64 = 8 << 20;
const TRIES: u32 = 5;
const BETWEEN: Duration = Duration::from_millis(7);
/// Pauses try for this long to meet the reopened files closed. No scan of the folder runs meanwhile.
const CATCH_MAX: Duration = Duration::from_millis(250);
/// Before each of them, the files are polled for this long, and this often. A shorter closing is met only by chance.
const POLL_MAX: Duration = Duration::from_millis(10);
const POLL_EVERY: Duration = Duration::from_micros(500);
/// The time until they try again.
const CATCH_AGAIN: Duration = Duration::from_secs(2);
/// A copy is put off for at most this long, or for the time that earns its pause. Then a doubtful one has to do.
const POSTPONED_MAX: Duration = Duration::from_secs(30);

/// A file that may change during its copy. It need not exist.
#[derive(Debug)]
pub(crate) struct BusyFile {
    pub place: PathBuf,
    /// A version that needs no copy, if the file is still that.
    pub known: Option<Node>,
    pub is_mapped: bool,
    /// The program closes it between its steps, and it is consistent only then.
    pub is_reopened: bool,
}

/// The processes that may write the files.
#[derive(Debug, Clone, Default)]
pub(crate) struct BusyWriters {
    pub attempt: AttemptProcesses,
    /// Those that were seen writing them.
    pub seen: BTreeSet<i32>,
}

/// One of them at the instant.
#[derive(Debug)]
pub(crate) struct BusyCopy {
    pub node: Node,
    /// `None` if it is the known version.
    pub held: Option<Arc<HeldFile>>,
    /// It has changed during the copy, or was in the middle of a step.
    pub is_doubtful: bool,
}

pub(crate) type BusyFiles = BTreeMap<String, BusyFile>;
pub(crate) type BusyCopies = BTreeMap<String, BusyCopy>;

/// Whether a snapshot can wait for a pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    Now,
    Later,
    /// It is doubtful in any case, and not worth a pause.
    Doubtful,
}

/// Runs work on files with the rights of the task. A pause needs those of the worker.
pub(crate) type WithRights<'a> = &'a dyn Fn(&mut dyn FnMut());

/// What the copies of one attempt have cost so far.
#[derive(Debug)]
pub(crate) struct BusyCopier {
    pauses: PauseGate,
    /// The sum of its own pauses.
    pub delay: Duration,
    speed: u64,
    /// The last copy without a pause has failed.
    is_restless: bool,
    /// Since when a copy is put off.
    postponed: Option<Instant>,
    /// When the last pauses have failed to meet the reopened files closed.
    missed: Option<Instant>,
}

/// The result of one pause.
enum PausedCopy {
    Copied(BusyCopies),
    /// A reopened file was open.
    InStep,
    /// A file has changed nevertheless, or the time was too short.
    Changed,
    /// The kernel refuses it, or the program has been paused enough.
    Impossible,
}

impl BusyCopier {
    pub fn new(pauses: PauseGate) -> Self {
        Self {
            pauses,
            delay: Duration::ZERO,
            speed: SPEED,
            is_restless: false,
            postponed: None,
            missed: None,
        }
    }

    /// # Errors
    /// [`changed`] if the snapshot should be tried later, or errors of the file system.
    pub fn copy(
        &mut self,
        files: &BusyFiles,
        writers: &BusyWriters,
        urgency: Urgency,
        directory: &mut CopyDirectory,
        with_rights: WithRights<'_>,
        now: Instant,
    ) -> io::Result<BusyCopies> {
        let accepts_open = urgency == Urgency::Doubtful;
        let mut pass = Pass { files, processes: &writers.attempt, directory, with_rights, accepts_open };
        let patience = POSTPONED_MAX.max(self.needed(pass.bytes()).min(PAUSE_MAX) * DELAY_SHARE);
        let is_overdue = self.postponed.is_some_and(|since| now >= since + patience);
        let urgency = if is_overdue && urgency == Urgency::Later { Urgency::Now } else { urgency };
        let copied = self.try_all_ways(&mut pass, writers, urgency);
        self.postponed = if copied.is_ok() { None } else { self.postponed.or(Some(now)) };
        copied
    }

    fn try_all_ways(
        &mut self,
        pass: &mut Pass<'_>,
        writers: &BusyWriters,
        urgency: Urgency,
    ) -> io::Result<BusyCopies> {
        let bytes = pass.bytes();
        let needed = self.needed(bytes);
        let can_pause = urgency != Urgency::Doubtful && needed <= PAUSE_MAX;
        self.pauses.reserve(if can_pause { needed } else { PAUSE_MIN });
        let has_just_missed = self.missed.is_some_and(|at| at.elapsed() < CATCH_AGAIN);
        let should_wait =
            can_pause && urgency == Urgency::Later && (needed > self.allowed() || has_just_missed);
        if should_wait && self.is_restless && bytes > SMALL {
            return Err(changed());
        }
        // 1. Most files rest often enough.
        for _ in 0..if bytes <= SMALL { TRIES } else { 1 } {
            match pass.run(Check::Unpaused) {
                Err(error) if is_changed(&error) => std::thread::sleep(BETWEEN),
                copied => {
                    self.is_restless = false;
                    return copied;
                }
            }
        }
        self.is_restless = true;
        // 2. Pause their writers.
        if should_wait {
            return Err(changed());
        }
        if can_pause && let Some(copied) = self.copy_between_steps(pass, writers, urgency)? {
            return Ok(copied);
        }
        // 3. A doubtful file is better than none.
        pass.accepts_open = true;
        let began = Instant::now();
        let copied = pass.run(Check::Lenient)?;
        self.measure(bytes, began.elapsed());
        Ok(copied)
    }

    /// Pauses the writers until it meets the reopened files closed. `None` if no pause helps.
    fn copy_between_steps(
        &mut self,
        pass: &mut Pass<'_>,
        writers: &BusyWriters,
        urgency: Urgency,
    ) -> io::Result<Option<BusyCopies>> {
        let programs = writers.attempt.visible().programs;
        let seen: Vec<i32> = programs.iter().copied().filter(|pid| writers.seen.contains(pid)).collect();
        let mut pauses_all = seen.is_empty();
        let give_up = Instant::now() + CATCH_MAX;
        loop {
            let pids = if pauses_all { writers.attempt.visible().programs } else { seen.clone() };
            if urgency == Urgency::Later && self.allowed() < self.needed(pass.bytes()) {
                return Err(changed());
            }
            // The last pause that the time allows takes the files as they are, unless the snapshot can wait.
            let is_last = Instant::now() >= give_up || self.allowed() < self.needed(pass.bytes()) + PAUSE_MIN;
            pass.accepts_open = is_last && urgency == Urgency::Now;
            await_closing(pass);
            match self.copy_paused(pass, &writers.attempt, pids)? {
                PausedCopy::Copied(copies) => return Ok(Some(copies)),
                PausedCopy::InStep if is_last => {
                    self.missed = Some(Instant::now());
                    return Err(changed());
                }
                PausedCopy::InStep => {}
                // A process writes that no search has seen.
                PausedCopy::Changed if !pauses_all && seen.len() < programs.len() => pauses_all = true,
                PausedCopy::Changed | PausedCopy::Impossible => return Ok(None),
            }
        }
    }

    fn copy_paused(
        &mut self,
        pass: &mut Pass<'_>,
        attempt: &AttemptProcesses,
        pids: Vec<i32>,
    ) -> io::Result<PausedCopy> {
        let bytes = pass.bytes();
        let copy = |PauseTerms { deadline, is_whole }| {
            if !pass.accepts_open && pass.is_in_step() {
                return Ok(PausedCopy::InStep);
            }
            pass.run(Check::Paused { deadline, has_all_threads: is_whole }).map(PausedCopy::Copied)
        };
        let Some(Paused { value: copied, took, is_late }) =
            self.pauses.pause(Claim::Save, self.needed(bytes), attempt, pids, copy)
        else {
            return Ok(PausedCopy::Impossible);
        };
        self.delay += took;
        match copied {
            Ok(PausedCopy::Copied(_)) => self.measure(bytes, took),
            // The next pause waits until there is more time for it.
            Err(_) if is_late => self.measure(bytes, took * 2),
            _ => {}
        }
        copied.or_else(|error| if is_changed(&error) { Ok(PausedCopy::Changed) } else { Err(error) })
    }

    /// The length of a pause in which this many bytes are copied.
    fn needed(&self, bytes: u64) -> Duration {
        PAUSE_MIN + Duration::from_secs_f64(bytes as f64 / self.speed as f64)
    }

    /// The longest pause that the program can have now.
    fn allowed(&self) -> Duration {
        self.pauses.allowed(Claim::Save)
    }

    /// Keeps a quarter of the measured speed in reserve.
    fn measure(&mut self, bytes: u64, took: Duration) {
        if bytes > SMALL {
            self.speed = ((bytes as f64 / took.as_secs_f64() * 0.75) as u64).max(1);
        }
    }
}

/// Waits briefly for an instant at which the reopened files are closed. That costs the program nothing.
fn await_closing(pass: &Pass<'_>) {
    let give_up = Instant::now() + POLL_MAX;
    while pass.is_in_step() && Instant::now() < give_up {
        std::thread::sleep(POLL_EVERY);
    }
}
