//! The program of the replays. It counts its work in milliseconds, which are also the steps of its saves.

use super::ledger::MachineUse;
use muster_agent::{Input as AgentInput, StartOrder};
use muster_model::ids::Token;
use muster_model::jobs::attempt::{EXIT_SAVED, Outcome};
use muster_model::jobs::checkpoint::{Part, Saved};
use muster_model::training::grade::{Grade, StepSource};
use muster_model::training::pace::Pace;
use muster_model::training::protection::Mark;
use muster_model::training::vitals::{Rhythm, Vitals};

/// From the signal or the last commit to the report of the end, ms.
const EXIT_MS: u64 = 1_000;
const SIGTERM: i32 = 15;

/// What each task does. All times are in ms.
#[derive(Debug, Clone, Copy)]
pub struct Program {
    pub work_ms: u64,
    /// The worker prepares each attempt for this long, and for `restore_ms` more if it has a checkpoint.
    pub prepare_ms: u64,
    pub restore_ms: u64,
    /// From the start of the process to its first step.
    pub load_ms: u64,
    pub saves: Saves,
}

/// How a program saves. One that does also saves when it is stopped.
#[derive(Debug, Clone, Copy)]
pub enum Saves {
    Never,
    /// At the interval of its start order, it pauses until it has committed a save.
    OnRequest {
        pause_ms: u64,
    },
    /// In `checkpoint.dir`, from where the worker uploads while the program runs on. The regular saves are part
    /// of its work, and the last one takes `write_ms`.
    InFolder {
        every_ms: u64,
        write_ms: u64,
        upload_ms: u64,
    },
}

/// ```text
/// Preparing → Loading → Working ⇄ Saving
///                          └→ SavingLast → (Uploading →) Exiting
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
enum Phase {
    Preparing,
    Loading,
    Working,
    Saving,
    SavingLast,
    Uploading,
    Exiting(Outcome),
}

/// What the worker learns at the end of a phase.
pub(super) enum ProcessNews {
    ForAgent(Box<AgentInput>),
    FirstSteps(Box<Vitals>),
    Ended { token: Token, outcome: Outcome },
}

/// An attempt on its worker. Positions in the work include the work of earlier attempts.
#[derive(Debug)]
pub(super) struct Process {
    program: Program,
    token: Token,
    /// The work between two regular saves. `None` without such saves.
    every_ms: Option<u64>,
    /// From a regular save to its report, during which the work goes on.
    lag_ms: u64,
    started_at: u64,
    phase: Phase,
    since: u64,
    until: u64,
    /// The position at `since`.
    position_ms: u64,
    /// The positions of the newest reported save and of the newest committed one.
    saved_ms: u64,
    committed_ms: u64,
}

impl Process {
    pub fn new(program: Program, order: &StartOrder, now: u64) -> Self {
        let resumed = order.launch.resume.as_ref().map(|resume| resume.step);
        let checkpoint = &order.launch.checkpoint;
        let every_ms = match program.saves {
            Saves::Never => None,
            Saves::OnRequest { .. } => checkpoint.every_ms,
            Saves::InFolder { every_ms, .. } => Some(every_ms),
        };
        let lag_ms = match program.saves {
            Saves::Never | Saves::OnRequest { .. } => 0,
            Saves::InFolder { upload_ms, .. } => checkpoint.settle_ms + upload_ms,
        };
        let started_at = now + program.prepare_ms + if resumed.is_some() { program.restore_ms } else { 0 };
        let position_ms = resumed.unwrap_or(0);
        Self {
            program,
            token: order.token,
            every_ms,
            lag_ms,
            started_at,
            phase: Phase::Preparing,
            since: now,
            until: started_at,
            position_ms,
            saved_ms: position_ms,
            committed_ms: position_ms,
        }
    }

    /// When [`Self::advance`] is due.
    pub fn due_at(&self) -> u64 {
        self.until
    }

    pub fn position_ms(&self, now: u64) -> u64 {
        self.position_ms + if self.phase == Phase::Working { now - self.since } else { 0 }
    }

    /// The work that the next attempt repeats if this one ends now.
    pub fn unsaved_ms(&self, now: u64) -> u64 {
        self.position_ms(now) - self.committed_ms
    }

    pub fn ran_ms(&self, now: u64) -> u64 {
        now.saturating_sub(self.started_at)
    }

    pub fn is_done(&self) -> bool {
        self.phase == Phase::Exiting(Outcome::Exit(0))
    }

    pub fn present_use(&self) -> MachineUse {
        match self.phase {
            Phase::Preparing | Phase::Loading => MachineUse::Start,
            Phase::Working => MachineUse::Work,
            Phase::Saving | Phase::SavingLast | Phase::Uploading | Phase::Exiting(_) => MachineUse::Save,
        }
    }

    pub fn on_committed(&mut self, step: u64) {
        self.committed_ms = step;
    }

    pub fn on_stop(&mut self, now: u64, grace_ms: u64) {
        let save_ms = match self.program.saves {
            Saves::Never => None,
            Saves::OnRequest { pause_ms } => Some(pause_ms),
            Saves::InFolder { write_ms, .. } => Some(write_ms),
        };
        match (&self.phase, save_ms) {
            (Phase::SavingLast | Phase::Uploading | Phase::Exiting(_), _) => {}
            (Phase::Saving, _) => self.phase = Phase::SavingLast,
            (Phase::Working, Some(ms)) if ms <= grace_ms && self.position_ms(now) > self.saved_ms => {
                self.enter(Phase::SavingLast, now, ms);
            }
            (Phase::Preparing | Phase::Loading | Phase::Working, _) => {
                self.enter(Phase::Exiting(Outcome::Signal(SIGTERM)), now, EXIT_MS);
            }
        }
    }

    /// Ends the present phase.
    pub fn advance(&mut self, now: u64) -> Option<ProcessNews> {
        let token = self.token;
        match (self.phase.clone(), self.program.saves) {
            (Phase::Preparing, _) => {
                self.enter(Phase::Loading, now, self.program.load_ms);
                Some(ProcessNews::ForAgent(Box::new(AgentInput::Started { token })))
            }
            (Phase::Loading, _) => {
                self.work(now);
                Some(self.first_steps())
            }
            (Phase::Working, _) if self.position_ms(now) >= self.program.work_ms => {
                self.enter(Phase::Exiting(Outcome::Exit(0)), now, 0);
                None
            }
            (Phase::Working, Saves::OnRequest { pause_ms }) => {
                self.enter(Phase::Saving, now, pause_ms);
                None
            }
            (Phase::Working | Phase::Saving, _) => {
                let news = self.report_save(now, self.lag_ms);
                self.work(now);
                Some(news)
            }
            (Phase::SavingLast, Saves::InFolder { upload_ms, .. }) => {
                self.enter(Phase::Uploading, now, upload_ms);
                Some(ProcessNews::ForAgent(Box::new(AgentInput::Storing { token })))
            }
            (Phase::SavingLast | Phase::Uploading, _) => {
                self.enter(Phase::Exiting(Outcome::Exit(EXIT_SAVED)), now, EXIT_MS);
                Some(self.report_save(now, 0))
            }
            (Phase::Exiting(outcome), _) => Some(ProcessNews::Ended { token, outcome }),
        }
    }

    fn enter(&mut self, phase: Phase, now: u64, for_ms: u64) {
        self.position_ms = self.position_ms(now);
        self.phase = phase;
        self.since = now;
        self.until = now + for_ms;
    }

    /// Works until the end, or until the next regular save.
    fn work(&mut self, now: u64) {
        let next_save_ms = self.every_ms.map_or(u64::MAX, |every_ms| self.saved_ms + every_ms + self.lag_ms);
        let for_ms = next_save_ms.min(self.program.work_ms) - self.position_ms(now);
        self.enter(Phase::Working, now, for_ms);
    }

    /// Reports the save that the program has made `lag_ms` of work ago.
    fn report_save(&mut self, now: u64, lag_ms: u64) -> ProcessNews {
        self.saved_ms = self.position_ms(now) - lag_ms;
        let took_ms = match self.program.saves {
            Saves::Never => unreachable!("no phase leads here without saves"),
            Saves::OnRequest { pause_ms } => pause_ms,
            Saves::InFolder { upload_ms, .. } => upload_ms,
        };
        let saved = Saved {
            step: self.saved_ms,
            part: Part { size: 1 << 30, files: 1, ..Part::default() },
            single: false,
            took_ms,
            mark: Mark { lag_ms, ..Mark::default() },
            grade: Grade { step_source: StepSource::Program, ..Grade::default() },
            scores: None,
            results: Default::default(),
        };
        ProcessNews::ForAgent(Box::new(AgentInput::Saved { token: self.token, saved }))
    }

    /// The measurement from which the leader learns how long the program has loaded.
    fn first_steps(&self) -> ProcessNews {
        let load_ms = self.program.load_ms;
        let pace = Pace {
            ran_ms: load_ms,
            begun_ms: load_ms,
            from_step: self.position_ms,
            last_step: self.position_ms,
            last_ms: load_ms,
            step_us: 1_000,
            ..Pace::default()
        };
        ProcessNews::FirstSteps(Box::new(Vitals {
            token: self.token,
            ran_ms: load_ms,
            steps: Some(Rhythm { count: 2, ..Rhythm::default() }),
            pace: Some(pace),
            ..Vitals::default()
        }))
    }
}
