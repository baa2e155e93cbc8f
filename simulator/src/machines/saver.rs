//! The real [`Saver`] of an attempt, and a model of the shell around it. It dies with the agent, and the next one
//! begins from the records. Programs commit a path (`requests.rs`), so it watches no folder, and no stop waits for it.
//! Its work with the store is in `uploads.rs`.

use crate::event::Event;
use crate::invariants;
use crate::machines::habits::Habit;
use crate::machines::uploads::{Upload, Uploads};
use crate::outage::REPORT_AFTER_MS;
use crate::rng::mix;
use crate::world::World;
use muster_agent::{Input, StartOrder};
use muster_grading::Manner;
use muster_grading::pairing::Address;
use muster_model::ids::Token;
use muster_model::jobs::attempt::{EXIT_SAVED, Outcome};
use muster_model::jobs::checkpoint::{SaveAnswer, SaveId};
use muster_model::jobs::job_spec::CheckpointSpec;
use muster_model::training::results::RankResults;
use muster_model::workers::instruction::Instruction;
use muster_saving::results::Captured;
use muster_saving::{Action, Event as SaverEvent, Exit, Now, Records, Saver, Setup};

/// How long the last commits may take, ms. A real worker waits 10 minutes, which would lengthen the runs.
const PATIENCE_MS: u64 = 60_000;

/// What a worker has for the saves of one attempt, from its launch until its last commit is done.
pub(crate) struct AttemptSaver {
    saver: Saver,
    /// These three are on the disk.
    setup: Setup,
    records: Records,
    is_signalled: bool,
    pub(super) uploads: Uploads,
    /// When the ended attempt is reported as storing, by the machine's clock, ms.
    storing_ms: Option<u64>,
    timer: Option<Timer>,
}

/// A scheduled [`Due::Tick`].
#[derive(Debug, Clone, Copy)]
struct Timer {
    /// By the machine's clock, ms.
    at_ms: u64,
    event: u64,
}

/// What is due for a saver.
#[derive(Debug, Clone)]
pub enum Due {
    Tick,
    /// No process of the attempt is left.
    Exit,
    Files(Upload),
    Manifest(Upload),
    Capture(Captured),
    /// `number`: see [`Upload::number`].
    Results {
        serial: u64,
        number: u64,
    },
}

impl Due {
    /// For the trace.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Tick => "saver-tick",
            Self::Exit => "saver-exit",
            Self::Files(_) => "files",
            Self::Manifest(_) => "manifest",
            Self::Capture(_) => "capture",
            Self::Results { .. } => "results",
        }
    }
}

impl AttemptSaver {
    fn new(order: &StartOrder, resumed: Option<u64>, uploads: Uploads) -> Self {
        let launch = &order.launch;
        let setup = Setup {
            token: order.token,
            rank: order.rank,
            // `folders.rs` stands in for the watch of a folder.
            spec: CheckpointSpec { dir: None, watch: None, ..launch.checkpoint.clone() },
            resumed,
            highest_kept: launch.highest_kept.max(resumed),
            has_results: launch.rules().results_travel(),
            outlasts_deadline: launch.rules().saves_get_their_time(),
        };
        let has_peers = launch.gang.as_ref().is_some_and(|gang| gang.hosts.len() > 1);
        Self {
            saver: Saver::new(setup.clone()),
            setup,
            records: Records { has_peers, ..Records::default() },
            is_signalled: false,
            uploads,
            storing_ms: None,
            timer: None,
        }
    }

    /// The results of the newest save.
    pub(super) fn results(&self) -> RankResults {
        self.saver.summary().results
    }

    fn exit(&self, outcome: &Outcome, wall_ms: i64) -> Exit {
        let manner = match outcome {
            Outcome::Exit(0 | EXIT_SAVED) => Manner::Finished,
            Outcome::Exit(_) => Manner::Failed,
            _ => Manner::Killed,
        };
        Exit {
            manner,
            wall_ms,
            is_success: *outcome == Outcome::Exit(0),
            has_failed: manner != Manner::Finished && !self.is_signalled && *outcome != Outcome::Fenced,
            patience_ms: PATIENCE_MS,
        }
    }
}

impl World {
    /// A rank of a task that saves has started. It needs a saver also if it has no part in the checkpoints.
    pub(crate) fn add_saver(&mut self, w: usize, order: &StartOrder, habit: &Habit) {
        let resumed = order.launch.resume.as_ref().map(|it| it.step).filter(|_| !self.plant_forgets_resume());
        let saver = AttemptSaver::new(order, resumed, Uploads::new(self.options.seed, order, habit));
        let records = saver.records.clone();
        self.machines[w].savers.insert(order.token, Box::new(saver));
        self.step_saver(w, order.token, SaverEvent::Started(records));
    }

    /// A new agent continues from the records.
    pub(crate) fn restart_savers(&mut self, w: usize) {
        for token in self.machines[w].savers.keys().copied().collect::<Vec<Token>>() {
            let Some(attempt) = self.machines[w].savers.get_mut(&token) else { continue };
            attempt.saver = Saver::new(attempt.setup.clone());
            attempt.uploads.on_restart();
            attempt.storing_ms = None;
            attempt.timer = None;
            let (records, is_signalled) = (attempt.records.clone(), attempt.is_signalled);
            self.step_saver(w, token, SaverEvent::Started(records));
            if is_signalled {
                self.step_saver(w, token, SaverEvent::Signalled { wall_ms: self.now.cast_signed() });
            }
        }
    }

    /// Passes one event to the saver of the attempt, if it has one, and performs its actions.
    pub(crate) fn step_saver(&mut self, w: usize, token: Token, event: SaverEvent) {
        let machine = &mut self.machines[w];
        let now = Now { ms: machine.local(self.now), wall_ms: self.now.cast_signed() };
        let Some(attempt) = machine.savers.get_mut(&token) else { return };
        for action in attempt.saver.step(now, event) {
            self.act_for_saver(w, token, action);
        }
        self.set_saver_timer(w, token);
    }

    fn act_for_saver(&mut self, w: usize, token: Token, action: Action) {
        let Some(attempt) = self.machines[w].savers.get_mut(&token) else { return };
        let (at, rank) = (attempt.uploads.at, attempt.uploads.rank);
        match action {
            Action::Upload(order) => self.begin_upload(w, token, order.address.step),
            Action::AbortUpload => attempt.uploads.abort_part(),
            Action::Report(saved) => self.report_save(w, token, at, rank, saved),
            Action::Settle { kept, .. } => {
                attempt.uploads.on_committed(&kept);
                self.store.shelves.entry(at).or_default().collect(&kept);
            }
            Action::RecordPath { step, .. } => attempt.records.committed = Some(step),
            Action::RecordCancel => attempt.records.is_cancelled = true,
            Action::Reply { result, .. } => self.on_commit_ended(w, token, result.is_ok()),
            Action::Capture { order, .. } => self.begin_capture(w, token, order),
            Action::UploadResults(serial) => self.begin_results_upload(w, token, serial),
            Action::AbortResultsUpload => attempt.uploads.abort_results(),
            Action::ReportResults(report) => self.step_agent(w, Input::Results { token, report }),
            Action::CollectResults { reported, kept } => {
                self.store.shelves.entry(at).or_default().collect_results(rank, reported, &kept);
            }
            Action::Close { .. } => {
                if let Some(timer) = self.machines[w].savers.remove(&token).and_then(|it| it.timer) {
                    self.cancel_event(timer.event);
                }
                self.store_results(w, token, outputs_ms(token));
            }
            Action::Forget(_) | Action::NoteGivenUp | Action::Hint(_) => {}
            Action::Scan(_)
            | Action::Look
            | Action::RecordSnapshot { .. }
            | Action::NoteSave(_)
            | Action::ReadNotes { .. }
            | Action::WriteNote(_)
            | Action::MaySignal { .. }
            | Action::EndGrace => unreachable!("it has no folder, and no stop has asked it"),
        }
    }

    /// Most timers are limits that are never reached, so an outdated one is cancelled.
    fn set_saver_timer(&mut self, w: usize, token: Token) {
        let Some(attempt) = self.machines[w].savers.get_mut(&token) else { return };
        let wake_ms = attempt.saver.wake_ms().into_iter().chain(attempt.storing_ms).min();
        let wake_ms = wake_ms.filter(|at_ms| *at_ms != u64::MAX);
        if wake_ms == attempt.timer.map(|timer| timer.at_ms) {
            return;
        }
        if let Some(outdated) = attempt.timer.take() {
            self.cancel_event(outdated.event);
        }
        let Some(at_ms) = wake_ms else { return };
        let delay = self.machines[w].when(at_ms).saturating_sub(self.now);
        self.for_saver(w, token, delay, Due::Tick);
        let event = self.last_event();
        if let Some(attempt) = self.machines[w].savers.get_mut(&token) {
            attempt.timer = Some(Timer { at_ms, event });
        }
    }

    /// Schedules something for the saver of the current agent.
    pub(super) fn for_saver(&mut self, w: usize, token: Token, delay: u64, due: Due) {
        let agent = self.machines[w].agent_number;
        self.at(delay, Event::Saver { worker: w, agent, token, due });
    }

    pub(crate) fn saver_due(&mut self, w: usize, agent: u32, token: Token, due: Due) {
        if !self.machines[w].hears(agent) {
            return;
        }
        match due {
            Due::Tick => self.tick_saver(w, token),
            Due::Exit => self.exit_saver(w, token),
            Due::Files(upload) => self.store_files(w, upload),
            Due::Manifest(upload) => self.store_manifest(w, &upload),
            Due::Capture(captured) => self.step_saver(w, token, SaverEvent::Captured(Ok(captured))),
            Due::Results { serial, number } => self.store_capture(w, token, serial, number),
        }
    }

    fn tick_saver(&mut self, w: usize, token: Token) {
        let local = self.machines[w].local(self.now);
        let Some(attempt) = self.machines[w].savers.get_mut(&token) else { return };
        attempt.timer.take_if(|timer| timer.at_ms <= local);
        if attempt.storing_ms.take_if(|at_ms| *at_ms <= local).is_some() {
            self.step_agent(w, Input::Storing { token });
        }
        self.step_saver(w, token, SaverEvent::Tick);
    }

    /// No process of the attempt is left. Its last save and its outputs are stored before the agent learns of the end.
    pub(crate) fn store_remains(&mut self, w: usize, token: Token, delay: u64) {
        if self.machines[w].savers.contains_key(&token) {
            self.for_saver(w, token, 0, Due::Exit);
        } else {
            self.store_results(w, token, delay);
        }
    }

    fn exit_saver(&mut self, w: usize, token: Token) {
        let machine = &mut self.machines[w];
        let local = machine.local(self.now);
        let Some(attempt) = machine.savers.get_mut(&token) else { return };
        let Some((outcome, _)) = machine.exits.get(&token) else { return };
        attempt.storing_ms = Some(local + REPORT_AFTER_MS);
        let exit = attempt.exit(outcome, self.now.cast_signed());
        self.step_saver(w, token, SaverEvent::Exited(exit));
    }

    /// The agent stops the attempt. After the exit, a stop without a deadline is a withdrawn notice.
    pub(crate) fn stop_saver(&mut self, w: usize, token: Token, deadline: Option<u64>) {
        let machine = &mut self.machines[w];
        let is_running = machine.processes.contains_key(&token);
        let Some(attempt) = machine.savers.get_mut(&token) else { return };
        attempt.is_signalled |= is_running;
        if deadline.is_some() || !is_running {
            self.step_saver(w, token, SaverEvent::Deadline(deadline));
        }
        if is_running {
            self.step_saver(w, token, SaverEvent::Signalled { wall_ms: self.now.cast_signed() });
        }
    }

    /// Handles the instructions that the agent leaves to its shell.
    pub(crate) fn instruct_saver(&mut self, w: usize, instruction: &Instruction) {
        match *instruction {
            Instruction::AwaitSave { token } => self.step_saver(w, token, SaverEvent::Cancelled),
            Instruction::DiscardResults { token } => self.step_saver(w, token, SaverEvent::Abandoned),
            Instruction::GiveUpSave { token } if !self.machines[w].processes.contains_key(&token) => {
                self.step_saver(w, token, SaverEvent::Abandoned);
            }
            _ => {}
        }
    }

    /// The worker receives the verdict on a step.
    pub(crate) fn save_answered(&mut self, w: usize, token: Token, id: SaveId, answer: SaveAnswer) {
        invariants::i8_whole::on_verdict(self, w, token, id.step, &answer);
        let is_final = answer != SaveAnswer::Waits;
        let is_committed = matches!(answer, SaveAnswer::Committed { .. });
        let address = Address { step: id.step, revision: id.revision };
        self.step_saver(w, token, SaverEvent::Verdict { address, answer });
        if is_final && self.awaits_revision(w, token, id) {
            self.on_commit_ended(w, token, is_committed);
        }
    }
}

/// The time that the upload of the outputs of an attempt takes, ms.
pub(super) fn outputs_ms(token: Token) -> u64 {
    mix(token.0 ^ 7) % 300
}
