//! Checkpoints of running tasks, and the part of the worker that stores them: it writes the files
//! first and the manifest last, and then tells the agent. Uploads in progress die with the agent;
//! the task then requests the same step again.

use crate::event::Event;
use crate::invariants;
use crate::machines::folders::revision_of;
use crate::machines::habits::{Habit, Saver, Upload};
use crate::options::Options;
use crate::rng::{Rng, mix};
use crate::store::{There, digest};
use crate::world::World;
use muster_agent::{Input, StartOrder};
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::attempt::{EXIT_SAVED, Outcome};
use muster_model::jobs::checkpoint::{Part, SaveAnswer, SaveId, Saved};
use muster_model::jobs::job_spec::{CheckpointSpec, JobSpec};
use muster_model::training::copies::PartId;

/// Delay before a task asks again if its worker has no agent, ms.
const ASK_AGAIN_MS: u64 = 500;

/// Whether rank 0 of the gang saves for all ranks.
pub(crate) fn is_single(options: &Options, at: IndexRef) -> bool {
    Habit::of(options, at.job, at.task).is_some_and(|habit| habit.single)
}

/// Some of the tasks specify how many checkpoints to keep.
pub(crate) fn with_keeps(rng: &mut Rng, mut job: JobSpec) -> JobSpec {
    for common in &mut job.commons {
        let keep = rng.pick(&[1, 1, 2, 3]);
        if rng.chance(700) {
            common.checkpoint = Some(Box::new(CheckpointSpec { keep, ..CheckpointSpec::default() }));
        }
    }
    job
}

impl World {
    /// The outcome of an attempt whose checkpoint is unusable. `None` if the checkpoint is usable
    /// or there is none.
    pub(crate) fn unusable(&self, order: &StartOrder) -> Option<Outcome> {
        let resume = order.launch.resume.as_ref()?;
        let place = (resume.token, resume.step, resume.rank);
        let shelf = self.store.shelves.get(&order.at);
        let whole = shelf.is_some_and(|shelf| shelf.there(place) == There::Whole)
            && resume.part.manifest == digest(order.at, place);
        let id = PartId { at: order.at, token: resume.token, rank: resume.rank, step: resume.step };
        (!whole && !self.has_copy(id))
            .then(|| Outcome::BadCheckpoint { step: resume.step, reason: "it is not whole".to_owned() })
    }

    /// Schedules the next save of a process that has started, or whose worker has a new agent.
    pub(crate) fn saver_begins(&mut self, w: usize, token: Token) {
        let machine = &mut self.machines[w];
        let boot = machine.boot;
        let Some(saver) = machine.processes.get_mut(&token).and_then(|p| p.saver.as_mut()) else { return };
        let wait = saver.habit.every_ms / 2 + mix(token.0 ^ 3) % saver.habit.every_ms;
        self.at(wait, Event::SaveDue { worker: w, boot, token });
    }

    /// The old agent died with the upload, so the process requests the same step from the new
    /// agent.
    pub(crate) fn saver_asks_again(&mut self, w: usize, token: Token) {
        let Some(process) = self.machines[w].processes.get_mut(&token) else { return };
        let Some(saver) = process.saver.as_mut() else { return };
        saver.base = None;
        saver.reported = None;
        if saver.asked.take().is_some() {
            self.saver_begins(w, token);
        }
    }

    /// A process wants to save.
    pub(crate) fn save_due(&mut self, w: usize, boot: u32, token: Token) {
        let machine = &mut self.machines[w];
        let is_away = machine.agent.is_none();
        if machine.boot != boot {
            return;
        }
        let Some(process) = machine.processes.get_mut(&token).filter(|p| !p.is_over()) else { return };
        let (at, rank) = (process.at, process.rank);
        let Some(saver) = process.saver.as_mut().filter(|saver| saver.asked.is_none()) else { return };
        if is_away {
            self.at(ASK_AGAIN_MS, Event::SaveDue { worker: w, boot, token });
            return;
        }
        let step = saver.next(at);
        saver.asked = Some(step);
        let took_ms = 1 + mix(token.0 ^ step) % saver.habit.upload_ms;
        let (single, base) = (saver.habit.single && rank == 0, saver.base);
        let agent = machine.agent_number;
        let base = base.filter(|_| !self.saves_locally());
        let upload = Upload { at, place: (token, step, rank), base, single, took_ms };
        if self.plant_says_early() {
            self.said_stored(w, &upload);
        }
        self.at(took_ms / 2, Event::Stored { worker: w, agent, upload: upload.clone(), whole: false });
        self.at(took_ms, Event::Stored { worker: w, agent, upload, whole: true });
    }

    /// The files of a part are in the store; if `whole`, its manifest too.
    pub(crate) fn stored(&mut self, w: usize, agent: u32, upload: &Upload, whole: bool) {
        if !self.machines[w].hears(agent) {
            return;
        }
        if self.saves_locally() && (!whole || self.save_to_peer(w, upload).is_some()) {
            return;
        }
        let (place, shelf) = (upload.place, self.store.shelves.entry(upload.at).or_default());
        let base = upload.base.and_then(|base| shelf.manifests.get(&base));
        let unchanged = base.filter(|_| mix(place.0.0 ^ place.1) % 10 < 7);
        let second = unchanged.and_then(|files| files.iter().find(|file| file.1 == 1)).copied();
        let named = [(place, 0), second.unwrap_or((place, 1))];
        // A file that seemed unchanged may have decayed since. It is then uploaded again.
        shelf.files.extend(named.into_iter().filter(|file| file.0 == place));
        if !whole {
            return;
        }
        // An existing manifest is never overwritten.
        shelf.manifests.entry(place).or_insert_with(|| named.into_iter().collect());
        self.plant_collects_early(upload.at, place);
        if !self.plant_says_early() {
            self.said_stored(w, upload);
        }
    }

    fn said_stored(&mut self, w: usize, upload: &Upload) {
        let (token, step, _) = upload.place;
        let part =
            Part { manifest: digest(upload.at, upload.place), size: step, files: 2, ..Part::default() };
        let saved = Saved {
            step,
            part,
            single: upload.single,
            took_ms: upload.took_ms,
            mark: self.mark_of(upload),
            grade: self.grade_of(upload),
            scores: None,
            results: Default::default(),
        };
        self.report_save(w, token, saved);
    }

    fn report_save(&mut self, w: usize, token: Token, saved: Saved) {
        let saver = self.machines[w].processes.get_mut(&token).and_then(|it| it.saver.as_mut());
        if let Some(saver) = saver {
            saver.reported = Some(saved.clone());
        }
        self.step_agent(w, Input::Saved { token, saved });
    }

    /// The worker receives the verdict on a step: it removes checkpoints that are not kept, and the
    /// task continues.
    pub(crate) fn save_answered(&mut self, w: usize, token: Token, id: SaveId, verdict: &SaveAnswer) {
        let step = id.step;
        invariants::i8_whole::on_verdict(self, w, token, step, verdict);
        let machine = &mut self.machines[w];
        let Some((at, rank)) = machine.journal.get(&token).map(|held| (held.at, held.rank)) else { return };
        if let SaveAnswer::Committed { kept } = verdict {
            self.store.shelves.entry(at).or_default().collect(kept);
        }
        let Some(process) = machine.processes.get_mut(&token) else { return };
        let Some(saver) = process.saver.as_mut().filter(|saver| saver.asked == Some(step)) else { return };
        let reported = saver.reported.clone().filter(|it| it.step == step);
        if reported.as_ref().map_or(0, |it| it.part.revision) != id.revision {
            return;
        }
        match verdict {
            SaveAnswer::Waits => return,
            SaveAnswer::Committed { kept } => {
                let newest = kept.last();
                saver.base = newest.and_then(|c| Some((c.token, c.step, c.part_of(rank)?.0)));
            }
            SaveAnswer::Refused(_) => {}
        }
        let is_committed = matches!(verdict, SaveAnswer::Committed { .. });
        if let Some(revision) = reported.filter(|_| is_committed).and_then(|it| revision_of(token, it)) {
            self.oracle.seen.insert("Revised".to_owned());
            return self.report_save(w, token, revision);
        }
        saver.asked = None;
        saver.reported = None;
        saver.step = step;
        self.saver_begins(w, token);
    }

    /// A stop or a move requests a checkpoint first.
    pub(crate) fn save_before_end(&mut self, w: usize, token: Token) {
        let boot = self.machines[w].boot;
        self.at(1, Event::SaveDue { worker: w, boot, token });
    }

    /// A part of the newest checkpoint of a live index decays.
    pub(crate) fn decay(&mut self, number: u64) {
        if self.healed {
            return;
        }
        let state = &self.members[self.most_applied()].state;
        let newest = state.live().filter_map(|attempt| {
            let newest = state.checkpoints(attempt.at).last()?;
            Some((attempt.at, newest.token, newest.step, newest.parts.len() as u64))
        });
        let all: Vec<(IndexRef, Token, u64, u64)> = newest.collect();
        let mut rng = Rng::new(self.options.seed ^ mix(number), "decay");
        if all.is_empty() {
            return;
        }
        let (at, token, step, parts) = rng.pick(&all);
        let place = (token, step, rng.below(parts) as u32);
        let what = rng.pick(&[None, Some(0), Some(1)]);
        if let Some(shelf) = self.store.shelves.get_mut(&at) {
            shelf.decay(place, what);
        }
    }
}

/// The final outcome of a process: a successful one that saves may ask to be run again.
pub(crate) fn outcome_of(outcome: Outcome, saver: Option<&Saver>) -> Outcome {
    let asks = outcome == Outcome::Exit(0) && saver.is_some_and(|saver| saver.exits_saved);
    if asks { Outcome::Exit(EXIT_SAVED) } else { outcome }
}
