//! One machine with virtual time. The rig answers scans, looks, captures and notes at once. Uploads and reports wait
//! until the test answers them. Each call returns what the machine has done, as a text.

use crate::results::Captured;
use crate::{
    Action, Ending, Event, Exit, Failure, FailureKind, FolderLayout, FolderView, GangLayout, Leftover, Note,
    Now, Records, Request, RequestId, RiskFinding, Saver, ScanCost, ScanOrder, ScanReport, Setup, Snapshot,
    SnapshotError, Topic, Upload,
};
use muster_grading::pairing::{Address, Rotation, SaveId};
use muster_grading::{CandidateKind, Manner, SaveFacts, Weight};
use muster_model::ids::Token;
use muster_model::jobs::checkpoint::{Checkpoint, Part, SaveAnswer, Sha256};
use muster_model::jobs::job_spec::CheckpointSpec;
use muster_model::training::results::{
    Coverage, RankResults, ResultsAnswer, ResultsId, ResultsReport, StoredResults,
};
use muster_model::training::risk::{RiskCause, RiskWarning};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

/// The wall time at the start. The texts have the serial of a capture without it, and so show when it was wanted.
pub(crate) const WALL_MS: i64 = 1_000_000;
const PATIENCE_MS: u64 = 20_000;
/// The time between two scans, ms.
const SCAN_MS: u64 = 100;
/// A machine that takes this many steps at one instant is in a loop.
const STEPS_MAX: usize = 100;
const TOKEN: Token = Token(7);

pub(crate) struct Rig {
    pub saver: Saver,
    now_ms: u64,
    /// What the next scan finds.
    pub view: FolderView,
    pub snapshots: Vec<Snapshot>,
    pub leftover: Option<Leftover>,
    pub cost: ScanCost,
    /// What the next scans with a demand find.
    pub demanded: VecDeque<Result<Snapshot, SnapshotError>>,
    /// While it is set, each check of the risk gives a warning.
    pub is_at_risk: bool,
    /// What a look finds.
    pub written_ms: Option<i64>,
    /// What the next captures find. Later ones find changes.
    pub captures: VecDeque<Captured>,
    /// While it is set, each upload fails at once.
    pub store_error: Option<FailureKind>,
    /// The number of parts of a checkpoint.
    parts: usize,
    notes: Rc<RefCell<BTreeMap<(Topic, u32), Note>>>,
    taken: u64,
    /// The last upload of results, and their last report.
    results_serial: u64,
    results_report: Option<ResultsReport>,
}

pub(crate) fn failure(kind: FailureKind) -> Failure {
    Failure { kind, code: "TEST", message: "the store says no".to_owned(), hint: "ask an operator" }
}

/// A complete save, or with another kind an addition to it.
pub(crate) fn snapshot(kind: CandidateKind, step: u64) -> Snapshot {
    let name = format!("step-{step}.pt");
    Snapshot {
        number: 0,
        made_ms: 0,
        kind,
        doubt: None,
        weight: if kind == CandidateKind::Save { Weight::State } else { Weight::Rows },
        save: SaveFacts {
            serial: step,
            name,
            step_in_name: Some(step),
            has_data: true,
            ..SaveFacts::default()
        },
        id: SaveId::default(),
        doubtful_files: Vec::new(),
        lacks: None,
        rotation: Rotation::default(),
        scan: 0,
        copied: 0,
    }
}

impl Rig {
    /// A started attempt.
    pub fn new(setup: Setup, records: Records) -> Self {
        let mut rig = Self {
            saver: Saver::new(Setup { token: TOKEN, ..setup }),
            now_ms: 0,
            view: FolderView::default(),
            snapshots: Vec::new(),
            leftover: None,
            cost: ScanCost::default(),
            demanded: VecDeque::new(),
            is_at_risk: false,
            written_ms: None,
            captures: VecDeque::new(),
            store_error: None,
            parts: records.folder.map_or(1, |folder| folder.ranks as usize),
            notes: Rc::default(),
            taken: 0,
            results_serial: 0,
            results_report: None,
        };
        assert_eq!(rig.send(Event::Started(records)), "");
        rig
    }

    /// A rank of this many, with `checkpoint.dir`.
    pub fn of_ranks(ranks: u32, setup: Setup) -> Self {
        let spec = CheckpointSpec { dir: Some("out".into()), ..CheckpointSpec::default() };
        let records = Records {
            has_peers: ranks > 1,
            gang: (ranks > 1).then_some(GangLayout { size: ranks, is_shared: false }),
            folder: Some(FolderLayout { ranks, is_shared: false }),
            ..Records::default()
        };
        Self::new(Setup { spec, ..setup }, records)
    }

    pub fn watching() -> Self {
        Self::of_ranks(1, Setup::default())
    }

    /// A program that commits by itself.
    pub fn asking() -> Self {
        Self::new(Setup::default(), Records::default())
    }

    /// Two ranks with one store. A test lets the time of each one pass by itself.
    pub fn gang() -> [Self; 2] {
        let [first, mut second] = [0, 1].map(|rank| Self::of_ranks(2, Setup { rank, ..Setup::default() }));
        first.notes.borrow_mut().append(&mut second.notes.take());
        second.notes = first.notes.clone();
        [first, second]
    }

    fn wall_ms(&self) -> i64 {
        WALL_MS + self.now_ms.cast_signed()
    }

    pub fn send(&mut self, event: Event) -> String {
        let mut events = VecDeque::from([event]);
        let mut texts = Vec::new();
        for _ in 0..STEPS_MAX {
            let Some(event) = events.pop_front() else { return texts.join(", ") };
            let now = Now { ms: self.now_ms, wall_ms: self.wall_ms() };
            for action in self.saver.step(now, event) {
                texts.extend(text_of(&action));
                events.extend(self.answer(action));
            }
        }
        panic!("the machine does not come to rest: {texts:?}");
    }

    /// Follows [`Saver::wake_ms`]. The text has the time of each tick with actions.
    pub fn pass_to(&mut self, end_ms: u64) -> String {
        let mut texts = Vec::new();
        while let Some(wake_ms) = self.saver.wake_ms().filter(|wake_ms| *wake_ms <= end_ms) {
            assert!(wake_ms > self.now_ms, "the machine wants to wake in the past");
            self.now_ms = wake_ms;
            let text = self.send(Event::Tick);
            texts.extend((!text.is_empty()).then(|| format!("{wake_ms}: {text}")));
        }
        self.now_ms = end_ms;
        texts.join("; ")
    }

    /// Lets the next scan find this.
    pub fn find(&mut self, snapshot: Snapshot) -> String {
        self.snapshots.push(snapshot);
        self.pass_to(self.now_ms + SCAN_MS)
    }

    pub fn save(&mut self, step: u64) -> String {
        self.find(snapshot(CandidateKind::Save, step))
    }

    pub fn request(&mut self, step: u64, timeout_ms: u64) -> String {
        let id = RequestId(step);
        self.send(Event::Requested(Request {
            id,
            path: "model.pt".to_owned(),
            step,
            is_single: false,
            timeout_ms,
        }))
    }

    pub fn uploaded(&mut self) -> String {
        self.send(Event::Uploaded(Ok(Upload::default())))
    }

    pub fn verdict(&mut self, step: u64, answer: SaveAnswer) -> String {
        self.send(Event::Verdict { address: Address { step, revision: 0 }, answer })
    }

    pub fn committed(&mut self, step: u64) -> String {
        let parts = vec![Part::default(); self.parts];
        let kept = vec![Checkpoint { step, token: TOKEN, parts, ..Checkpoint::default() }];
        self.verdict(step, SaveAnswer::Committed { kept })
    }

    /// A save from its scan to its verdict.
    pub fn commit(&mut self, step: u64) {
        self.save(step);
        self.uploaded();
        self.committed(step);
    }

    pub fn results_uploaded(&mut self) -> String {
        let id = ResultsId { token: TOKEN, serial: self.results_serial };
        self.send(Event::ResultsUploaded(Ok(StoredResults {
            id,
            manifest: Sha256::default(),
            size: 1,
            files: 1,
        })))
    }

    pub fn results_taken(&mut self) -> String {
        let coverage = self.results_report.take().expect("a report waits").coverage;
        self.send(Event::ResultsVerdict(ResultsAnswer { coverage, kept: Some(Vec::new()) }))
    }

    pub fn stop(&mut self, until_ms: u64, latest_ms: u64) -> String {
        self.send(Event::StopWanted { until_ms, latest_ms, is_fatal: false })
    }

    /// Sends the signal of a stop, with this grace period.
    pub fn signal(&mut self, until_ms: u64, latest_ms: u64) {
        assert_eq!(self.send(Event::Signalled { wall_ms: self.wall_ms() }), "");
        assert_eq!(self.send(Event::Grace { until_ms, latest_ms }), "");
    }

    pub fn exit(&mut self, manner: Manner) -> String {
        self.send(Event::Exited(Exit {
            manner,
            wall_ms: self.wall_ms(),
            is_success: manner == Manner::Finished,
            has_failed: manner == Manner::Failed,
            patience_ms: PATIENCE_MS,
        }))
    }

    pub fn ending(&self) -> Ending {
        self.saver.summary().ending.expect("the attempt is over")
    }

    pub fn note(&self, topic: Topic, rank: u32) -> Option<Note> {
        self.notes.borrow().get(&(topic, rank)).cloned()
    }

    fn answer(&mut self, action: Action) -> Option<Event> {
        match action {
            Action::Scan(order) => Some(Event::Scanned(self.scan(&order))),
            Action::Look => Some(Event::Looked(self.written_ms)),
            Action::Upload(_) => self.store_error.map(|kind| Event::Uploaded(Err(failure(kind)))),
            Action::Capture { .. } => {
                Some(Event::Captured(Ok(self.captures.pop_front().unwrap_or(Captured::Changed))))
            }
            Action::UploadResults(serial) => {
                self.results_serial = serial;
                self.store_error.map(|kind| Event::ResultsUploaded(Err(failure(kind))))
            }
            Action::ReportResults(report) => {
                assert_eq!(self.results_report.replace(report), None, "one report at a time");
                None
            }
            Action::ReadNotes { topic, ranks } => {
                let notes = ranks.filter_map(|rank| self.note(topic, rank)).collect();
                Some(Event::NotesRead { topic, notes })
            }
            Action::WriteNote(note) => {
                let rank = match note {
                    Note::Participation { rank, .. }
                    | Note::Report { rank, .. }
                    | Note::Probe { rank, .. } => rank,
                    _ => 0,
                };
                let topic = note.topic();
                self.notes.borrow_mut().insert((topic, rank), note);
                Some(Event::NoteWritten { topic, is_stored: true })
            }
            _ => None,
        }
    }

    fn scan(&mut self, order: &ScanOrder) -> ScanReport {
        match order.demand.and_then(|_| self.demanded.pop_front()) {
            Some(Ok(snapshot)) => self.snapshots.push(snapshot),
            Some(Err(error)) => return ScanReport { error: Some(error), ..ScanReport::default() },
            None => {}
        }
        let mut snapshots = Vec::new();
        for mut snapshot in std::mem::take(&mut self.snapshots) {
            self.taken += 1;
            snapshot.save.ended_ms = self.wall_ms();
            let id = SaveId::of(&snapshot.save, None);
            self.view.newest_save = Some(id.clone());
            snapshots.push(Arc::new(Snapshot { number: self.taken, made_ms: self.now_ms, id, ..snapshot }));
        }
        let is_saving = self.view.is_saving && order.awaited_until_ms.is_some();
        let risk = (self.is_at_risk && order.risk.is_due).then(|| {
            let cause = order.risk.cause.clone().unwrap_or(RiskCause::Unknown);
            let warning = RiskWarning { rank: order.rank, cause, done: None };
            RiskFinding { warning: Some(warning), resumes_from_saves: false }
        });
        ScanReport {
            snapshots,
            view: Some(FolderView { is_saving, ..self.view.clone() }),
            cost: Some(self.cost),
            risk,
            leftover: self.leftover.take(),
            ..ScanReport::default()
        }
    }
}

fn place(step: u64, revision: u32) -> String {
    if revision == 0 { step.to_string() } else { format!("{step}.{revision}") }
}

fn short(serial: u64) -> u64 {
    serial - WALL_MS.unsigned_abs()
}

/// `None` for what happens all the time.
fn text_of(action: &Action) -> Option<String> {
    let only_if = |is_so: bool, text: &'static str| if is_so { text } else { "" };
    Some(match action {
        Action::Scan(_)
        | Action::Look
        | Action::NoteSave(_)
        | Action::ReadNotes { .. }
        | Action::WriteNote(_) => {
            return None;
        }
        Action::Upload(order) => format!("upload {}", place(order.address.step, order.address.revision)),
        Action::AbortUpload => "abort upload".to_owned(),
        Action::Report(saved) => {
            let results = match saved.results {
                RankResults::Empty => String::new(),
                RankResults::Pending(id) => format!(" with pending results {}", short(id.serial)),
                RankResults::Stored(stored) => format!(" with results {}", short(stored.id.serial)),
            };
            format!("report {}{}{results}", saved.step, only_if(saved.single, " for all ranks"))
        }
        Action::Settle { address, is_new, .. } => {
            format!("settle {}{}", place(address.step, address.revision), only_if(!is_new, " again"))
        }
        Action::Forget(address) => format!("forget {}", place(address.step, address.revision)),
        Action::RecordPath { step, .. } => format!("record {step}"),
        Action::RecordSnapshot { newest, is_complete, .. } => {
            format!("record {}{}", newest.address.step, only_if(!is_complete, " as doubtful"))
        }
        Action::RecordCancel => "record cancel".to_owned(),
        Action::Reply { result: Ok(committed), .. } => format!("reply {}", committed.step),
        Action::Reply { result: Err(failure), .. } => format!("reply ({failure})"),
        Action::NoteGivenUp => "given up".to_owned(),
        Action::Capture { order, is_spoiled } => {
            let (again, urgently) = (only_if(*is_spoiled, " again"), only_if(order.is_urgent, " urgently"));
            format!("capture {}{again}{urgently}", short(order.serial))
        }
        Action::UploadResults(serial) => format!("upload results {}", short(*serial)),
        Action::AbortResultsUpload => "abort results".to_owned(),
        Action::ReportResults(report) => {
            let stored =
                report.stored.map_or("none".to_owned(), |stored| short(stored.id.serial).to_string());
            match report.coverage {
                Coverage::UpTo(save) => {
                    format!("report results {stored} up to {}", place(save.step, save.revision))
                }
                Coverage::All => format!("report results {stored} for all"),
            }
        }
        Action::CollectResults { reported, .. } => format!("collect before {}", short(reported.serial)),
        Action::Hint(hint) => format!("hint ({hint})"),
        Action::MaySignal { has_waited } => format!("may signal{}", only_if(*has_waited, " after a wait")),
        Action::EndGrace => "end grace".to_owned(),
        Action::Close { .. } => "close".to_owned(),
    })
}
