//! The ranks of one attempt: gives each machine its events, and does what it asks for. A clone goes on independently,
//! so a check can interrupt one run at many points.

use super::captures::Capturer;
use super::log::{Log, Verdict};
use super::store::{StoredPart, size_of_files};
use super::watcher::{HeldFolder, Watcher};
use super::{Durable, Process, Resumed, ScanPace, Store};
use crate::rng::Rng;
use crate::saves::programs::between;
use crate::saves::scanner::{Scanner, Stop};
use crate::saves::{SavePlant, pattern};
use muster_grading::pairing::Address;
use muster_grading::{Manner, Scope, Settings};
use muster_model::ids::Token;
use muster_model::jobs::checkpoint::{Progress, SaveAnswer, Saved, Sha256};
use muster_model::jobs::job_spec::CheckpointSpec;
use muster_model::training::lineage::Quality;
use muster_model::training::results::{ResultsId, ResultsReport, StoredResults};
use muster_saving::results::{CaptureOrder, Captured};
use muster_saving::{
    Action, Content, Event, Exit, FolderLayout, GangLayout, Note, Now, Records, Saver, Setup, Topic, Upload,
    UploadOrder,
};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

/// The time of a message to the log or back, and of a request for a note.
const MESSAGE_MS: i64 = 5;
/// A capture takes up to this long.
const CAPTURE_MS: i64 = 40;
/// The agent repeats a report this often.
const REPEAT_MS: i64 = 2_000;
/// Longer than the checks wait for the last commits, so that it hides no rank that hangs.
const PATIENCE_MS: u64 = 120_000;
/// The machine allows for times of files that lag by a tick of the kernel. Those of the simulator are exact.
const KERNEL_TICK_MS: i64 = 10;
/// More steps in one millisecond are a loop.
const STEPS_MAX: u32 = 10_000;

/// What is the same for all attempts of a task.
#[derive(Debug, Clone)]
pub struct Plan {
    pub seed: u64,
    pub spec: CheckpointSpec,
    /// All ranks save in one folder on a shared file system.
    pub is_shared: bool,
    pub pace: ScanPace,
    pub plant: Option<SavePlant>,
}

#[derive(Clone)]
pub struct Rank<P> {
    pub process: P,
    pub watcher: Watcher,
    pub capturer: Capturer,
    /// When the machine has answered the last stop, and whether it has ended the grace period.
    pub may_signal_ms: Option<i64>,
    pub is_grace_over: bool,
    pub has_exited: bool,
    /// The machine has closed the attempt, or its worker is lost.
    pub has_left: bool,
    saver: Saver,
    /// The report that has no final verdict.
    reported: Option<Saved>,
}

/// A checkpoint that the log has taken or amended.
#[derive(Debug, Clone)]
pub struct Commit {
    pub at_ms: i64,
    pub is_complete: bool,
    pub parts: Vec<Rc<HeldFolder>>,
}

/// What ends at a later time.
#[derive(Clone)]
#[allow(clippy::large_enum_variant, reason = "few are pending at once")]
enum Pending {
    Event(Event),
    Upload { part: StoredPart, since_ms: i64 },
    Report(Saved),
    Capture { serial: u64, found: Captured },
    ResultsUpload { serial: u64, since_ms: i64 },
    ResultsReport(ResultsReport),
    Read { topic: Topic, ranks: Range<u32> },
    Write(Note),
}

#[derive(Clone)]
pub struct Attempt<P> {
    pub now_ms: i64,
    pub token: Token,
    pub ranks: Vec<Rank<P>>,
    pub store: Store,
    pub log: Log,
    /// The oldest first. A check takes those that it has judged.
    pub commits: Vec<Commit>,
    plant: Option<SavePlant>,
    rng: Rng,
    /// With its rank, by its time and then in the order of the actions.
    pending: BTreeMap<(i64, u64), (usize, Pending)>,
    scheduled: u64,
}

impl Plan {
    fn settings(&self, rank: u32, has_peers: bool) -> Settings {
        Settings {
            settle_ms: self.spec.settle_ms.cast_signed(),
            scope: match self.spec.dir {
                Some(_) => Scope::Folder,
                None if has_peers => Scope::MatchesOfGang,
                None => Scope::Matches,
            },
            watch: self.spec.watch.as_deref().map(pattern),
            done: self.spec.done.as_deref().filter(|_| rank == 0).map(pattern),
            rank,
        }
    }

    fn records(&self, size: u32) -> Records {
        let is_shared = self.is_shared;
        let is_watched = self.spec.is_watched();
        let ranks = if self.spec.dir.is_some() && !is_shared { size } else { 1 };
        Records {
            has_peers: size > 1,
            gang: (size > 1 && is_watched).then_some(GangLayout { size, is_shared }),
            folder: is_watched.then_some(FolderLayout { ranks, is_shared }),
            ..Records::default()
        }
    }
}

impl<P: Process> Attempt<P> {
    /// The first attempt of a task.
    pub fn first(plan: &Plan, store: Store, processes: Vec<P>) -> Self {
        Self::start(plan, Durable::new(store), &Resumed::default(), processes)
    }

    pub fn start(plan: &Plan, durable: Durable, resumed: &Resumed, processes: Vec<P>) -> Self {
        let Durable { now_ms, attempts, kept, mut store } = durable;
        store.notes.clear();
        let token = Token(attempts + 1);
        let size = processes.len();
        let has_dir = plan.spec.dir.is_some();
        let restored = resumed.checkpoint.as_ref();
        let save = restored.filter(|it| it.quality() > Quality::OnlyLogs);
        let progress = Progress {
            resumed: save.map(|it| it.step),
            restored_logs: restored.filter(|_| save.is_none()).map(|it| it.step),
            ..Progress::default()
        };
        let setup = Setup {
            token,
            rank: 0,
            spec: plan.spec.clone(),
            resumed: progress.resumed,
            highest_kept: kept.iter().filter(|it| it.quality() > Quality::OnlyLogs).map(|it| it.step).max(),
            has_results: plan.plant != Some(SavePlant::ResultsStay),
            outlasts_deadline: true,
        };
        let new_rank = |(rank, process): (u32, P)| {
            let settings = plan.settings(rank, size > 1);
            let scanner = Scanner::resumed(settings.clone(), resumed.habits.clone(), &resumed.folder, now_ms);
            let rng = Rng::new(plan.seed, &format!("scans {token} {rank}"));
            Rank {
                process,
                watcher: Watcher::new(&settings, scanner, plan.pace, plan.plant, rng),
                capturer: Capturer::new(resumed.results.clone()),
                may_signal_ms: None,
                is_grace_over: false,
                has_exited: false,
                has_left: false,
                saver: Saver::new(Setup { rank, ..setup.clone() }),
                reported: None,
            }
        };
        let mut attempt = Self {
            now_ms,
            token,
            ranks: (0_u32..).zip(processes).map(new_rank).collect(),
            store,
            log: Log::new(kept, token, size, progress, has_dir),
            commits: Vec::new(),
            plant: plan.plant,
            rng: Rng::new(plan.seed, &format!("latencies {token}")),
            pending: BTreeMap::new(),
            scheduled: 0,
        };
        for rank in 0..size {
            if let Some(save) = save.filter(|_| has_dir) {
                attempt.send(rank, Event::Restored { step: save.step, doubt: save.grade.doubt.clone() });
            }
            attempt.send(rank, Event::Started(plan.records(size as u32)));
        }
        attempt
    }

    /// What is left for an attempt that starts after this pause, and after the outage of the store.
    pub fn into_durable(self, pause_ms: i64) -> Durable {
        let now_ms = self.now_ms.max(self.store.outage_ms.end) + pause_ms;
        Durable { now_ms, attempts: self.token.0, kept: self.log.kept, store: self.store }
    }

    pub fn has_left(&self) -> bool {
        self.ranks.iter().all(|rank| rank.has_left)
    }

    /// Does all that is due up to this time.
    pub fn run_until(&mut self, until_ms: i64) {
        let mut steps = 0;
        loop {
            let before_ms = self.now_ms;
            let tick = self.next_tick().filter(|(at_ms, _)| *at_ms <= until_ms);
            let limit_ms = tick.map_or(until_ms, |(at_ms, _)| at_ms);
            if let Some(entry) = self.pending.first_entry().filter(|entry| entry.key().0 <= limit_ms) {
                let ((at_ms, _), (rank, pending)) = entry.remove_entry();
                self.now_ms = at_ms;
                self.finish(rank, pending);
            } else if let Some((at_ms, rank)) = tick {
                self.now_ms = at_ms;
                self.send(rank, Event::Tick);
            } else {
                break;
            }
            steps = if self.now_ms == before_ms { steps + 1 } else { 0 };
            assert!(steps < STEPS_MAX, "the machine loops at {before_ms} ms");
        }
        self.now_ms = self.now_ms.max(until_ms);
    }

    fn next_tick(&self) -> Option<(i64, usize)> {
        let live = self.ranks.iter().enumerate().filter(|(_, it)| !it.has_left);
        live.filter_map(|(rank, it)| Some((i64::try_from(it.saver.wake_ms()?).ok()?, rank))).min()
    }

    pub fn send(&mut self, rank: usize, event: Event) {
        if self.ranks[rank].has_left {
            return;
        }
        let now = Now { ms: self.now_ms.unsigned_abs(), wall_ms: self.now_ms };
        for action in self.ranks[rank].saver.step(now, event) {
            self.begin(rank, action);
        }
    }

    // ---- What happens to a rank.

    pub fn interrupt(&mut self, rank: usize, stop: Stop) {
        match stop {
            Stop::LostWorker => self.leave(rank),
            Stop::Kill => self.exit(rank, Manner::Killed, false),
            Stop::Error => self.exit(rank, Manner::Failed, false),
            Stop::Handler => {
                self.signal(rank);
                self.exit(rank, Manner::Finished, false);
            }
        }
    }

    /// The signal follows all writes up to now.
    pub fn signal(&mut self, rank: usize) {
        if self.plant != Some(SavePlant::TrustsEachEnd) {
            self.send(rank, Event::Signalled { wall_ms: self.now_ms + 1 + KERNEL_TICK_MS });
        }
    }

    pub fn exit(&mut self, rank: usize, manner: Manner, is_success: bool) {
        if self.ranks[rank].has_exited {
            return;
        }
        self.advance_process(rank);
        self.ranks[rank].has_exited = true;
        let has_failed = matches!(manner, Manner::Failed | Manner::Killed);
        let manner = if self.plant == Some(SavePlant::TrustsEachEnd) { Manner::Finished } else { manner };
        let exit = Exit { manner, wall_ms: self.now_ms, is_success, has_failed, patience_ms: PATIENCE_MS };
        self.send(rank, Event::Exited(exit));
    }

    pub fn advance_process(&mut self, rank: usize) {
        let own = &mut self.ranks[rank];
        if !own.has_exited {
            own.process.advance(self.now_ms);
        }
    }

    fn leave(&mut self, rank: usize) {
        self.ranks[rank].has_left = true;
        self.abort(rank, |_| true);
        let verdicts = self.log.on_left(rank as u32);
        self.tell(verdicts);
    }

    // ---- The actions of the machine.

    fn begin(&mut self, rank: usize, action: Action) {
        let now_ms = self.now_ms;
        let own = &mut self.ranks[rank];
        match action {
            Action::Scan(order) => {
                let report = own.watcher.scan(&order, &mut own.process, now_ms);
                self.schedule(0, rank, Pending::Event(Event::Scanned(report)));
            }
            Action::Look => {
                self.advance_process(rank);
                let written_ms = self.ranks[rank].process.folder().values().map(|it| it.written_ms).max();
                self.schedule(1, rank, Pending::Event(Event::Looked(written_ms)));
            }
            Action::Upload(order) => self.begin_upload(rank, order),
            Action::AbortUpload => self.abort(rank, |it| matches!(it, Pending::Upload { .. })),
            Action::Report(saved) => {
                own.reported = Some(saved.clone());
                self.schedule(MESSAGE_MS, rank, Pending::Report(saved));
            }
            Action::Reply { .. } => own.process.on_reply(now_ms),
            Action::Capture { order, .. } => self.begin_capture(rank, &order),
            Action::UploadResults(serial) => {
                let transfer_ms = self.store.transfer_ms(&own.capturer.changed[&serial].files);
                self.schedule_upload(transfer_ms, rank, Pending::ResultsUpload { serial, since_ms: now_ms });
            }
            Action::AbortResultsUpload => self.abort(rank, |it| matches!(it, Pending::ResultsUpload { .. })),
            Action::ReportResults(report) => self.schedule(MESSAGE_MS, rank, Pending::ResultsReport(report)),
            Action::CollectResults { reported, kept } => self.store.collect_results(reported, &kept),
            Action::ReadNotes { topic, ranks } => {
                self.schedule(MESSAGE_MS, rank, Pending::Read { topic, ranks })
            }
            Action::WriteNote(note) => self.schedule(MESSAGE_MS, rank, Pending::Write(note)),
            Action::MaySignal { .. } => own.may_signal_ms = Some(now_ms),
            Action::EndGrace => own.is_grace_over = true,
            Action::Close { .. } => self.leave(rank),
            // No agent restarts, no part is removed, and no user reads.
            Action::Settle { .. }
            | Action::Forget(_)
            | Action::RecordPath { .. }
            | Action::RecordSnapshot { .. }
            | Action::RecordCancel
            | Action::NoteSave(_)
            | Action::NoteGivenUp
            | Action::Hint(_) => {}
        }
    }

    fn begin_upload(&mut self, rank: usize, order: UploadOrder) {
        let own = &self.ranks[rank];
        let (held, doubt) = match order.content {
            Content::Snapshot { snapshot, doubt, .. } => {
                (own.watcher.held[snapshot.number as usize].clone(), doubt)
            }
            Content::Path(_) => {
                (Rc::new(HeldFolder { folder: own.process.folder().clone(), ..HeldFolder::default() }), None)
            }
        };
        let transfer_ms = self.store.transfer_ms(&held.folder);
        let part = StoredPart { token: self.token, rank, address: order.address, held, doubt };
        self.schedule_upload(transfer_ms, rank, Pending::Upload { part, since_ms: self.now_ms });
    }

    fn begin_capture(&mut self, rank: usize, order: &CaptureOrder) {
        self.advance_process(rank);
        let own = &mut self.ranks[rank];
        let found = own.capturer.capture(order, &own.process);
        let took_ms = if found == Captured::Changed { between(&mut self.rng, 1, CAPTURE_MS) } else { 1 };
        self.schedule(took_ms, rank, Pending::Capture { serial: order.serial, found });
    }

    fn schedule(&mut self, after_ms: i64, rank: usize, pending: Pending) {
        self.scheduled += 1;
        self.pending.insert((self.now_ms + after_ms, self.scheduled), (rank, pending));
    }

    fn schedule_upload(&mut self, transfer_ms: i64, rank: usize, pending: Pending) {
        let latency_ms = between(&mut self.rng, 1, self.store.latency_ms);
        self.schedule(latency_ms + transfer_ms, rank, pending);
    }

    fn abort(&mut self, rank: usize, is_meant: impl Fn(&Pending) -> bool) {
        self.pending.retain(|_, (of, pending)| *of != rank || !is_meant(pending));
    }

    // ---- Their answers.

    fn finish(&mut self, rank: usize, pending: Pending) {
        let now_ms = self.now_ms;
        let is_store_up = self.store.answers(now_ms, now_ms).is_ok();
        let event = match pending {
            Pending::Event(event) => event,
            Pending::Upload { part, since_ms } => {
                let stored = self.store.answers(since_ms, now_ms).and_then(|()| self.store.put_part(part));
                Event::Uploaded(stored.map(|part| Upload { part, warnings: Vec::new() }))
            }
            Pending::Report(saved) => return self.on_report(rank, saved),
            Pending::Capture { serial, found } => {
                if found == Captured::Changed && is_store_up {
                    self.put_results(rank, serial, false);
                }
                Event::Captured(Ok(found))
            }
            Pending::ResultsUpload { serial, since_ms } => {
                let answered = self.store.answers(since_ms, now_ms);
                Event::ResultsUploaded(answered.map(|()| self.put_results(rank, serial, true)))
            }
            Pending::ResultsReport(report) => {
                Event::ResultsVerdict(self.log.on_results(rank as u32, &report))
            }
            Pending::Read { topic, ranks } => {
                let readable = ranks.filter(|_| is_store_up);
                Event::NotesRead {
                    topic,
                    notes: readable.filter_map(|of| self.note(rank, topic, of)).collect(),
                }
            }
            Pending::Write(note) => {
                let topic = note.topic();
                let has_rank = matches!(topic, Topic::Participation | Topic::Reports | Topic::Probe);
                if is_store_up {
                    self.store.notes.insert((topic, if has_rank { rank as u32 } else { 0 }), note);
                }
                Event::NoteWritten { topic, is_stored: is_store_up }
            }
        };
        self.send(rank, event);
    }

    fn put_results(&mut self, rank: usize, serial: u64, has_files: bool) -> StoredResults {
        let id = ResultsId { token: self.token, serial };
        let capture = self.ranks[rank].capturer.changed[&serial].clone();
        let size = size_of_files(&capture.files);
        let files = capture.files.len() as u32;
        self.store.put_results(id, capture, has_files);
        StoredResults { id, manifest: Sha256::default(), size, files }
    }

    /// The note of the rank `of`, as the `reader` gets it.
    fn note(&self, reader: usize, topic: Topic, of: u32) -> Option<Note> {
        let mut note = self.store.notes.get(&(topic, of))?.clone();
        match (self.plant, &mut note, &self.ranks[reader].watcher.newest_save) {
            (Some(SavePlant::IgnoresReports), Note::Report { .. }, _) => return None,
            (Some(SavePlant::OffersNewestSave), Note::Proposal(proposal, _), Some(newest)) => {
                proposal.id = newest.clone();
            }
            _ => {}
        }
        Some(note)
    }

    /// A report reaches the log. It is repeated until it has a final verdict, or the next one replaces it.
    fn on_report(&mut self, rank: usize, saved: Saved) {
        if self.ranks[rank].reported.as_ref() != Some(&saved) {
            return;
        }
        let before = self.log.last_taken().map(|it| it.id());
        let verdicts = self.log.on_saved(rank as u32, &saved);
        if let Some(checkpoint) = self.log.last_taken().filter(|it| Some(it.id()) != before) {
            self.commits.push(Commit {
                at_ms: self.now_ms,
                is_complete: checkpoint.grade.doubt.is_none(),
                parts: checkpoint.parts.iter().map(|part| self.store.files_of(part)).collect(),
            });
        }
        self.tell(verdicts);
        if self.ranks[rank].reported.is_some() {
            self.schedule(REPEAT_MS, rank, Pending::Report(saved));
        }
    }

    fn tell(&mut self, verdicts: Vec<Verdict>) {
        for Verdict { rank, save, answer } in verdicts {
            let rank = rank as usize;
            self.ranks[rank].reported.take_if(|saved| saved.id() == save && answer != SaveAnswer::Waits);
            let address = Address { step: save.step, revision: save.revision };
            self.schedule(MESSAGE_MS, rank, Pending::Event(Event::Verdict { address, answer }));
        }
    }
}
