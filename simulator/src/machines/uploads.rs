//! The work that a saver orders: the upload of a part, its files first and its manifest last, and the
//! capture and upload of results. Each takes time, and an upload fails while the store is away. No random stream is
//! used.

use crate::machines::habits::Habit;
use crate::machines::saver::Due;
use crate::rng::{Rng, mix};
use crate::store::{File, Place, There, digest};
use crate::world::World;
use muster_agent::StartOrder;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::checkpoint::{Checkpoint, Part, Sha256};
use muster_model::training::copies::{Copies, PartId};
use muster_model::training::results::{ResultsId, StoredResults};
use muster_saving::results::{CaptureOrder, Captured};
use muster_saving::{Event as SaverEvent, Failure, FailureKind};

/// The longest capture of results, and their longest upload, ms.
const CAPTURE_MS: u64 = 30;
const RESULTS_MS: u64 = 400;

/// The uploads of one rank.
#[derive(Debug)]
pub(crate) struct Uploads {
    pub(super) at: IndexRef,
    pub(super) rank: u32,
    longest_ms: u64,
    /// The newest kept checkpoint that the worker knows.
    base: Option<Place>,
    /// The program writes results, and this agent has a copy of some.
    writes_results: bool,
    has_capture: bool,
    /// The numbers of the uploads in progress.
    part_number: u64,
    results_number: u64,
}

/// A part of a checkpoint during its upload.
#[derive(Debug, Clone)]
pub struct Upload {
    pub(crate) at: IndexRef,
    pub(crate) place: Place,
    base: Option<Place>,
    took_ms: u64,
    /// An upload has been aborted if its rank has gone on to another number.
    pub(crate) number: u64,
}

impl Uploads {
    pub(super) fn new(seed: u64, order: &StartOrder, habit: &Habit) -> Self {
        let task = order.at.job.0 << 20 | u64::from(order.at.task.0);
        Self {
            at: order.at,
            rank: order.rank,
            longest_ms: habit.upload_ms,
            base: order.launch.resume.as_ref().map(|resume| (resume.token, resume.step, resume.rank)),
            writes_results: Rng::new(seed ^ mix(task), "results").chance(350),
            has_capture: false,
            part_number: 0,
            results_number: 0,
        }
    }

    pub(super) fn on_restart(&mut self) {
        self.base = None;
        self.has_capture = false;
    }

    pub(super) fn on_committed(&mut self, kept: &[Checkpoint]) {
        self.base = kept.last().and_then(|it| Some((it.token, it.step, it.part_of(self.rank)?.0)));
    }

    pub(super) fn abort_part(&mut self) {
        self.part_number += 1;
    }

    pub(super) fn abort_results(&mut self) {
        self.results_number += 1;
    }
}

fn store_away() -> Failure {
    let message = "the store does not answer".to_owned();
    Failure { kind: FailureKind::StoreAway, code: "STORE", message, hint: "" }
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

    fn uploads_of(&mut self, w: usize, token: Token) -> Option<&mut Uploads> {
        self.machines[w].savers.get_mut(&token).map(|saver| &mut saver.uploads)
    }

    pub(super) fn begin_upload(&mut self, w: usize, token: Token, step: u64) {
        let is_local = self.saves_locally();
        let Some(uploads) = self.uploads_of(w, token) else { return };
        let upload = Upload {
            at: uploads.at,
            place: (token, step, uploads.rank),
            base: uploads.base.filter(|_| !is_local),
            took_ms: 1 + mix(token.0 ^ step) % uploads.longest_ms,
            number: uploads.part_number,
        };
        if is_local {
            self.for_saver(w, token, upload.took_ms, Due::Manifest(upload.clone()));
        } else {
            self.for_saver(w, token, upload.took_ms / 2, Due::Files(upload.clone()));
        }
        if self.plant_says_early() {
            self.on_part_stored(w, &upload, Copies::default());
        }
    }

    fn is_upload_wanted(&mut self, w: usize, upload: &Upload) -> bool {
        self.uploads_of(w, upload.place.0).is_some_and(|uploads| uploads.part_number == upload.number)
    }

    /// Writes the files of a part, and returns all that its manifest names. `None` if the upload has failed.
    fn write_files(&mut self, w: usize, upload: &Upload) -> Option<[File; 2]> {
        let place = upload.place;
        if self.now < self.store_returns {
            self.step_saver(w, place.0, SaverEvent::Uploaded(Err(store_away())));
            return None;
        }
        let shelf = self.store.shelves.entry(upload.at).or_default();
        let base = upload.base.and_then(|base| shelf.manifests.get(&base));
        let unchanged = base.filter(|_| mix(place.0.0 ^ place.1) % 10 < 7);
        let second = unchanged.and_then(|files| files.iter().find(|file| file.1 == 1)).copied();
        let named = [(place, 0), second.unwrap_or((place, 1))];
        // A file that seemed unchanged may have decayed since. It is then uploaded again.
        shelf.files.extend(named.into_iter().filter(|file| file.0 == place));
        Some(named)
    }

    pub(super) fn store_files(&mut self, w: usize, upload: Upload) {
        if self.is_upload_wanted(w, &upload) && self.write_files(w, &upload).is_some() {
            self.for_saver(w, upload.place.0, upload.took_ms.div_ceil(2), Due::Manifest(upload));
        }
    }

    pub(super) fn store_manifest(&mut self, w: usize, upload: &Upload) {
        if !self.is_upload_wanted(w, upload) {
            return;
        }
        if self.saves_locally()
            && let Some(copies) = self.save_to_peer(w, upload)
        {
            return self.on_part_stored(w, upload, copies);
        }
        let Some(named) = self.write_files(w, upload) else { return };
        // An existing manifest is never overwritten.
        let shelf = self.store.shelves.entry(upload.at).or_default();
        shelf.manifests.entry(upload.place).or_insert_with(|| named.into_iter().collect());
        self.plant_collects_early(upload.at, upload.place);
        if !self.plant_says_early() {
            self.on_part_stored(w, upload, Copies::default());
        }
    }

    fn on_part_stored(&mut self, w: usize, upload: &Upload, copies: Copies) {
        let (token, step, _) = upload.place;
        let manifest = digest(upload.at, upload.place);
        let part = Part { manifest, size: step, files: 2, copies, ..Part::default() };
        self.step_saver(
            w,
            token,
            SaverEvent::Uploaded(Ok(muster_saving::Upload { part, warnings: Vec::new() })),
        );
    }

    pub(super) fn begin_capture(&mut self, w: usize, token: Token, order: CaptureOrder) {
        let now = self.now;
        let Some(uploads) = self.uploads_of(w, token) else { return };
        if !uploads.writes_results {
            return self.step_saver(w, token, SaverEvent::Captured(Ok(Captured::Empty)));
        }
        let mut rng = Rng::new(token.0 ^ mix(now << 8 | u64::from(uploads.rank)), "captures");
        let captured = match rng.below(20) {
            0 => Captured::Empty,
            1 if !order.is_urgent => Captured::Unsettled,
            2..10 if uploads.has_capture => Captured::Same,
            _ => Captured::Changed,
        };
        if captured != Captured::Unsettled {
            uploads.has_capture = captured != Captured::Empty;
        }
        self.for_saver(w, token, rng.range(1, CAPTURE_MS), Due::Capture(captured));
    }

    pub(super) fn begin_results_upload(&mut self, w: usize, token: Token, serial: u64) {
        let Some(uploads) = self.uploads_of(w, token) else { return };
        let number = uploads.results_number;
        self.for_saver(w, token, 1 + mix(token.0 ^ serial) % RESULTS_MS, Due::Results { serial, number });
    }

    pub(super) fn store_capture(&mut self, w: usize, token: Token, serial: u64, number: u64) {
        let Some(uploads) = self.uploads_of(w, token).filter(|it| it.results_number == number) else {
            return;
        };
        let (at, rank, id) = (uploads.at, uploads.rank, ResultsId { token, serial });
        let result = if self.now < self.store_returns {
            Err(store_away())
        } else {
            self.store.shelves.entry(at).or_default().results.insert((rank, id));
            Ok(StoredResults { id, manifest: Sha256([0; 32]), size: 1, files: 1 })
        };
        self.step_saver(w, token, SaverEvent::ResultsUploaded(result));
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
