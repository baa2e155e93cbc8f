//! The object store: parts, notes and results. It has a speed and outages, and loses nothing.

use super::captures::Capture;
use super::debts::Debts;
use super::watcher::HeldFolder;
use crate::saves::timeline::{File, Folder};
use muster_grading::pairing::Address;
use muster_model::ids::Token;
use muster_model::jobs::checkpoint::{Part, Sha256};
use muster_model::training::grade::Doubt;
use muster_model::training::results::{RankResults, ResultsId};
use muster_saving::{Failure, FailureKind, Note, Topic};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

/// A recovery reads at most this many older manifests.
const OLDER_MAX: usize = 4;

#[derive(Debug, Clone)]
pub struct Store {
    /// It does not answer in this time.
    pub outage_ms: Range<i64>,
    /// An upload takes up to this long, and the time of its bytes.
    pub latency_ms: i64,
    bytes_per_ms: u64,
    parts: Vec<StoredPart>,
    /// Those of the live attempt. The note of a whole gang has the rank 0.
    pub(super) notes: BTreeMap<(Topic, u32), Note>,
    /// Only single ranks have results here.
    results: BTreeMap<ResultsId, StoredCapture>,
}

#[derive(Debug, Clone)]
pub struct StoredPart {
    pub token: Token,
    pub rank: usize,
    pub address: Address,
    pub held: Rc<HeldFolder>,
    pub doubt: Option<Doubt>,
}

#[derive(Debug, Clone)]
struct StoredCapture {
    capture: Rc<Capture>,
    /// Otherwise the store has only their list.
    has_files: bool,
}

fn digest_of(position: usize) -> Sha256 {
    let mut digest = [0; 32];
    digest[..8].copy_from_slice(&(position as u64).to_le_bytes());
    Sha256(digest)
}

pub fn size_of_files(files: &Folder) -> u64 {
    files.values().map(|file| file.size).sum()
}

impl Store {
    pub fn new(latency_ms: i64, bytes_per_ms: u64) -> Self {
        Self {
            outage_ms: 0..0,
            latency_ms,
            bytes_per_ms,
            parts: Vec::new(),
            notes: BTreeMap::new(),
            results: BTreeMap::new(),
        }
    }

    pub(super) fn transfer_ms(&self, files: &Folder) -> i64 {
        (size_of_files(files) / self.bytes_per_ms).cast_signed()
    }

    /// Fails a request that has met the outage.
    pub(super) fn answers(&self, since_ms: i64, now_ms: i64) -> Result<(), Failure> {
        if since_ms < self.outage_ms.end && self.outage_ms.start <= now_ms {
            let message = "the store does not answer".to_owned();
            return Err(Failure { kind: FailureKind::StoreAway, code: "STORE", message, hint: "" });
        }
        Ok(())
    }

    /// A manifest is never overwritten.
    pub(super) fn put_part(&mut self, new: StoredPart) -> Result<Part, Failure> {
        let key = |part: &StoredPart| (part.token, part.rank, part.address);
        let position = self.parts.iter().position(|old| key(old) == key(&new)).unwrap_or(self.parts.len());
        let part = Part {
            manifest: digest_of(position),
            size: size_of_files(&new.held.folder),
            files: new.held.folder.len() as u32,
            revision: new.address.revision,
            ..Part::default()
        };
        match self.parts.get(position) {
            None => self.parts.push(new),
            Some(old) if Rc::ptr_eq(&old.held, &new.held) && old.doubt == new.doubt => {}
            Some(_) => {
                let message = "the step has other content".to_owned();
                return Err(Failure { kind: FailureKind::StepTaken, code: "STEP_TAKEN", message, hint: "" });
            }
        }
        Ok(part)
    }

    pub(super) fn files_of(&self, part: &Part) -> Rc<HeldFolder> {
        let position = (0..self.parts.len()).rfind(|position| digest_of(*position) == part.manifest);
        self.parts[position.expect("the log has only stored parts")].held.clone()
    }

    pub(super) fn put_results(&mut self, id: ResultsId, capture: Rc<Capture>, has_files: bool) {
        self.results.entry(id).or_insert(StoredCapture { capture, has_files }).has_files |= has_files;
    }

    pub(super) fn collect_results(&mut self, reported: ResultsId, kept: &[ResultsId]) {
        self.results.retain(|id, _| *id >= reported || kept.contains(id));
    }

    /// What can come back of the results of a rank. The rest becomes debts.
    pub(super) fn recover(&self, results: Option<RankResults>) -> Result<Capture, String> {
        let unknown =
            || Capture { debts: Debts { has_unknown: true, ..Debts::default() }, ..Capture::default() };
        let id = match results {
            None => return Ok(unknown()),
            Some(RankResults::Empty) => return Ok(Capture::default()),
            Some(RankResults::Pending(id)) => id,
            Some(RankResults::Stored(stored))
                if self.results.get(&stored.id).is_some_and(|it| it.has_files) =>
            {
                stored.id
            }
            Some(RankResults::Stored(stored)) => {
                return Err(format!("the log names the results {:?}, which the store lacks", stored.id));
            }
        };
        // Without the list of the capture, any file may have changed since the newest one that is known.
        let own = self.results.get(&id);
        let Some(listed) = own.or(self.results.values().next_back()) else { return Ok(unknown()) };
        let mut recovered = Capture { files: Folder::new(), debts: listed.capture.debts.clone() };
        for (path, file) in &listed.capture.files {
            if own.is_some_and(|own| own.has_files || self.has_version(path, file)) {
                recovered.files.insert(path.clone(), *file);
            } else {
                recovered.debts.lose(path, file);
            }
        }
        Ok(if own.is_none() && recovered.debts.is_empty() { unknown() } else { recovered })
    }

    fn has_version(&self, path: &str, file: &File) -> bool {
        let mut uploaded = self.results.values().rev().filter(|it| it.has_files).take(OLDER_MAX);
        uploaded.any(|it| it.capture.files.get(path).is_some_and(|it| it.written_ms == file.written_ms))
    }
}
