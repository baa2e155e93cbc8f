//! What the machine is given, and what it asks for. Times are those of [`Now::ms`](crate::Now), unless they are
//! called wall times.

use crate::results::{CaptureOrder, Captured};
use crate::{
    Committed, Failure, NewestCommit, Note, Request, RequestId, ScanOrder, ScanReport, Snapshot, Topic,
    Upload, UploadOrder,
};
use muster_grading::Manner;
use muster_grading::pairing::Address;
use muster_model::ids::Token;
use muster_model::jobs::checkpoint::{Checkpoint, SaveAnswer, Saved};
use muster_model::jobs::job_spec::CheckpointSpec;
use muster_model::training::grade::Doubt;
use muster_model::training::results::{ResultsAnswer, ResultsId, ResultsReport, StoredResults};
use std::ops::Range;
use std::sync::Arc;

/// What is known about an attempt before it starts.
#[derive(Debug, Clone, Default)]
pub struct Setup {
    pub token: Token,
    pub rank: u32,
    pub spec: CheckpointSpec,
    /// The step from which it has resumed, and the highest one of all kept checkpoints, also of skipped ones.
    pub resumed: Option<u64>,
    pub highest_kept: Option<u64>,
    /// Its results travel with its saves.
    pub has_results: bool,
    /// It goes on to store its last save if its machine is still there after the deadline.
    pub outlasts_deadline: bool,
}

/// What the directory of a started attempt says, also about the work of an earlier agent.
#[derive(Debug, Clone, Default)]
pub struct Records {
    /// It is a rank of a gang.
    pub has_peers: bool,
    /// `None` for a single rank, and without `dir` or `watch`.
    pub gang: Option<GangLayout>,
    /// `None` if this rank watches nothing.
    pub folder: Option<FolderLayout>,
    /// The newest step that it has committed, and the newest commit of its watch.
    pub committed: Option<u64>,
    pub newest: Option<NewestCommit>,
    /// It has got files back of which rank 0 has no copies.
    pub has_unshared_work: bool,
    /// See [`Event::Cancelled`].
    pub is_cancelled: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct GangLayout {
    pub size: u32,
    /// All ranks save in one folder.
    pub is_shared: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FolderLayout {
    /// The number of ranks that store a part of `checkpoint.dir`, from rank 0 on.
    pub ranks: u32,
    /// It is on a shared file system, and so only watched.
    pub is_shared: bool,
}

/// The end of the last process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exit {
    pub manner: Manner,
    pub wall_ms: i64,
    /// The task has succeeded, so its outputs are stored in any case.
    pub is_success: bool,
    /// It has failed by itself. The other ranks of a gang may wait for this one in a collective.
    pub has_failed: bool,
    /// How long its last commits may take while the store and the coordinators answer.
    pub patience_ms: u64,
}

#[derive(Debug, Clone)]
#[allow(clippy::large_enum_variant, reason = "an event lives for one step")]
pub enum Event {
    /// The time of [`Saver::wake_ms`](crate::Saver::wake_ms) has come.
    Tick,
    /// `checkpoint.dir` has a checkpoint of the attempt's own job.
    Restored {
        step: u64,
        doubt: Option<Doubt>,
    },
    Started(Records),
    /// The program asks for a commit. [`Action::Reply`] answers.
    Requested(Request),
    /// From when on the machine may be gone. `None` after a withdrawn notice.
    Deadline(Option<u64>),
    /// A stop can wait until `until_ms` for a save. That time begins again while the program writes one, up to
    /// `latest_ms`. `is_fatal`: its signal ends the program at once. [`Action::MaySignal`] answers this and the next.
    StopWanted {
        until_ms: u64,
        latest_ms: u64,
        is_fatal: bool,
    },
    /// The signal is about to be sent, and the program may have begun another save meanwhile.
    StopStillWanted,
    Signalled {
        wall_ms: i64,
    },
    /// The grace period ends at `until_ms`, or for a save at `latest_ms`. [`Action::EndGrace`] answers.
    Grace {
        until_ms: u64,
        latest_ms: u64,
    },
    Exited(Exit),
    /// A user has cancelled the attempt. No other one waits for its last save, which therefore outlasts a slow upload,
    /// and a store that is full or denies access.
    Cancelled,
    /// Its checkpoints are no longer needed: it is killed, or a later attempt starts.
    Abandoned,
    Verdict {
        address: Address,
        answer: SaveAnswer,
    },
    ResultsVerdict(ResultsAnswer),
    /// Files have come or gone since the last scan, and that has stopped. See [`crate::Saver::wants_glances`].
    FolderChanged,

    // The answers to the actions of the same name.
    Scanned(ScanReport),
    /// The wall time of the last write of a save. `None` without one.
    Looked(Option<i64>),
    Uploaded(Result<Upload, Failure>),
    Captured(Result<Captured, String>),
    ResultsUploaded(Result<StoredResults, Failure>),
    /// It lacks the notes that do not exist, or that the store has not given in time.
    NotesRead {
        topic: Topic,
        notes: Vec<Note>,
    },
    NoteWritten {
        topic: Topic,
        is_stored: bool,
    },
}

/// Each kind of work that has an answer runs once at a time. Actions are begun in order.
#[derive(Debug, Clone)]
#[allow(clippy::large_enum_variant, reason = "an action lives for one step")]
pub enum Action {
    Scan(ScanOrder),
    /// Look for writes in the checkpoint directory of a task that commits by itself.
    Look,
    Upload(UploadOrder),
    /// End the upload. No answer follows.
    AbortUpload,
    /// Send this to the log, until [`Event::Verdict`] comes.
    Report(Saved),
    /// The log has this checkpoint. Later ones can reuse its files, and what the `kept` ones do not need is removed.
    Settle {
        address: Address,
        is_new: bool,
        kept: Vec<Checkpoint>,
    },
    /// The log does not take the files that were uploaded under this address.
    Forget(Address),
    /// Record for the next agent that the last upload, of this path or of this snapshot, is committed.
    RecordPath {
        path: String,
        step: u64,
    },
    RecordSnapshot {
        snapshot: Arc<Snapshot>,
        newest: NewestCommit,
        is_complete: bool,
    },
    /// Record [`Event::Cancelled`], because the next agent tries the save before it hears from the leader.
    RecordCancel,
    /// The watch commits a save with this name next.
    NoteSave(String),
    Reply {
        request: RequestId,
        result: Result<Committed, Failure>,
    },
    /// A commit was given up while the store did not answer.
    NoteGivenUp,

    /// `is_spoiled`: a file of the last capture has changed before its upload.
    Capture {
        order: CaptureOrder,
        is_spoiled: bool,
    },
    /// Upload the capture with this serial. Earlier ones are no longer needed.
    UploadResults(u64),
    AbortResultsUpload,
    /// Send this to the log, until [`Event::ResultsVerdict`] comes.
    ReportResults(ResultsReport),
    /// Remove what is from before the `reported` results, and what the `kept` ones do not need.
    CollectResults {
        reported: ResultsId,
        kept: Vec<ResultsId>,
    },

    /// Read the notes of these ranks. A topic of the whole gang has one.
    ReadNotes {
        topic: Topic,
        ranks: Range<u32>,
    },
    WriteNote(Note),

    /// Write a line to the stderr of the running task.
    Hint(String),
    /// `has_waited`: the program was saving.
    MaySignal {
        has_waited: bool,
    },
    EndGrace,
    /// The attempt is over: remove all copies. `stored_scan`: the last scan that a checkpoint has all of.
    Close {
        stored_scan: Option<u64>,
    },
}
