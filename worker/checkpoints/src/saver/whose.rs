//! The attempt whose saves are committed, and what its directory says about it.

use crate::committed;
use crate::folder::RECORDS;
use crate::folder::place::{self, SavesRecord, Start};
use crate::results::ResultPlaces;
use crate::sent::Sent;
use muster_grading::names::FileClass;
use muster_host::attempt_processes::AttemptProcesses;
use muster_model::artifacts::pack::Packing;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::job_spec::CheckpointSpec;
use muster_saving::{FolderLayout, Records, Setup};
use std::io;
use std::path::PathBuf;

/// The attempt whose checkpoints are committed.
#[derive(Debug, Clone)]
pub struct Whose {
    pub at: IndexRef,
    /// The attempt's number.
    pub attempt: u32,
    pub token: Token,
    pub rank: u32,
    pub spec: CheckpointSpec,
    /// The step from which the attempt resumed.
    pub resumed: Option<u64>,
    /// The highest step of all kept checkpoints of the index at the start, also of skipped ones.
    pub highest_kept: Option<u64>,
    /// See [`Setup::outlasts_deadline`].
    pub outlasts_deadline: bool,
    /// How its saves store small files.
    pub packing: Packing,
    /// The attempt's directory, and its checkpoint directory.
    pub root: PathBuf,
    pub dir: PathBuf,
    pub processes: AttemptProcesses,
    /// `None` if its results do not travel with its saves.
    pub results: Option<ResultPlaces>,
}

/// What the saver of a started attempt begins with.
pub(super) struct Beginning {
    pub setup: Setup,
    pub records: Records,
    pub sent: Sent,
    /// The folder in which the program saves.
    pub folder: io::Result<PathBuf>,
}

impl Whose {
    /// The pattern that this rank watches. With `checkpoint.single`, only rank 0 has one.
    pub(crate) fn pattern(&self) -> Option<&str> {
        self.spec.watch.as_deref().filter(|_| self.rank == 0 || !self.spec.is_single)
    }

    pub(crate) fn has_peers(&self) -> bool {
        self.root.join("hostfile").exists()
    }

    /// Exists once the attempt is cancelled.
    pub(super) fn cancel_mark(&self) -> PathBuf {
        self.root.join(format!("{RECORDS}-awaited"))
    }

    /// Reads what this agent or an earlier one has recorded. Blocks.
    pub(super) fn beginning(&self) -> Beginning {
        let start = Start::of(self);
        let sent = Sent::load(&self.root);
        // The files of an ended attempt have left their places.
        let is_stashed = place::is_stashed(&self.root);
        let is_watched = (self.spec.dir.is_some() || self.pattern().is_some()) && !is_stashed;
        // The first scan reports a record that cannot be read.
        let folder = start.as_ref().map_or(FolderLayout { ranks: 1, is_shared: false }, |start| {
            FolderLayout { ranks: start.place.ranks, is_shared: start.place.is_shared }
        });
        let has_own_work = |start: &Start| start.own.iter().any(|path| FileClass::of(path) != FileClass::Log);
        let is_unmerged = self.spec.is_unmerged && self.resumed.is_some();
        let records = Records {
            has_peers: self.has_peers(),
            gang: place::read_gang(&self.root),
            folder: is_watched.then_some(folder),
            committed: sent.committed(),
            newest: SavesRecord::read(&self.root).newest,
            has_unshared_work: is_unmerged && start.as_ref().ok().is_none_or(has_own_work),
            is_cancelled: self.cancel_mark().symlink_metadata().is_ok(),
        };
        let setup = Setup {
            token: self.token,
            rank: self.rank,
            spec: self.spec.clone(),
            resumed: self.resumed,
            highest_kept: self.highest_kept,
            has_results: self.results.is_some() && !is_stashed,
            outlasts_deadline: self.outlasts_deadline,
        };
        Beginning { setup, records, sent, folder: start.map(|start| start.place.path) }
    }

    /// Whether this agent or an earlier one has committed a checkpoint. Blocks.
    pub(crate) fn has_committed(&self) -> bool {
        !committed::read(&self.root).is_empty() || Sent::load(&self.root).committed().is_some()
    }
}
