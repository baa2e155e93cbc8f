//! Reads the past of a cluster from a backup, for `muster bench replay --from-backup`.

use super::error::BackupError;
use super::read::unpack;
use super::restore::{complete, private_dir};
use crate::core_machine::CoreMachine;
use crate::history::HistoryReader;
use crate::leader::thread::LeaderHandle;
use crate::watch::Hub;
use muster_model::time::Wall;
use muster_model::values::rfc3339::parse_rfc3339;
use muster_raft::Machine;
use muster_raft::state_machine::DiskRows;
use muster_scheduler::past::{Recording, Span};
use muster_state::{Job, PastJob, State};
use muster_storage::{Kind, RocksDisk};
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

/// Verifies a backup and returns the work that it records. `scratch` is a directory that does not exist. It
/// holds the unpacked backup until this call returns.
///
/// # Errors
/// Those of [`BackupError`].
pub fn recording(file: &Path, scratch: &Path) -> Result<Recording, BackupError> {
    private_dir(scratch).map_err(BackupError::io(scratch))?;
    let found = unpacked(file, &scratch.join("files"));
    fs::remove_dir_all(scratch).map_err(BackupError::io(scratch))?;
    found
}

fn unpacked(file: &Path, dir: &Path) -> Result<Recording, BackupError> {
    let bad = |reason: String| BackupError::Unpack { path: file.to_owned(), reason };
    private_dir(dir).map_err(BackupError::io(dir))?;
    let (verified, files) = unpack(file, dir.to_owned(), |_| ())?;
    complete(&files, file)?;
    let now = parse_rfc3339(&verified.head.created).map_err(|error| bad(error.to_string()))?;
    let rows = DiskRows(Arc::new(RocksDisk::open(files.path(), Kind::State)?));
    let (leader, _inputs) = LeaderHandle::channel();
    let mut machine = CoreMachine::new(Arc::new(Hub::default()), leader);
    machine.restore(&rows, verified.head.index).map_err(|error| bad(error.to_string()))?;
    let history = HistoryReader::new(Arc::new(rows));
    record(machine.state(), &history, Wall(now)).map_err(|error| bad(error.to_string()))
}

fn record(state: &State, history: &HistoryReader, now: Wall) -> io::Result<Recording> {
    let mut recording = Recording::of(state);
    let mut add = |job: &Job| -> io::Result<()> {
        let ended = history.all(job.id, None, None)?.into_iter().map(Span::of_ended);
        recording.add(job, ended.chain(state.live_of_job(job.id).map(Span::of_live)).collect(), now);
        Ok(())
    };
    for id in state.archived().keys() {
        if let Some((rows, namespace)) = history.archive(*id)?.zip(state.namespace_of_id(*id)) {
            add(PastJob::new(*id, namespace, rows).map_err(io::Error::other)?.job())?;
        }
    }
    state.jobs().try_for_each(add)?;
    Ok(recording)
}
