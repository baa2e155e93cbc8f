//! `MUSTER_RESUME_ALL`: the merged parts of all ranks, and what the log of the task says about them.
//! Files that the rank already has are linked instead of downloaded.

use crate::fetch::{finish, make, unwritten};
use crate::manifest::FileRow;
use crate::merge::merge;
use crate::restoring::parts::{PartReader, Parts};
use crate::saver::Saver;
use crate::savers::Savers;
use futures::future::BoxFuture;
use muster_host::capacity::free_disk;
use muster_host::running_stderr;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::checkpoint::other_ranks_note;
use muster_model::training::grade::DoubtKind;
use muster_model::training::restoring::RestoreOrder;
use muster_model::workers::instruction::{ResumeOrder, StartOrder};
use muster_store::Digest;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The name of the merged copy in the directory of the attempt.
pub const DIRECTORY: &str = "resume-all";
const NO_SPACE: &str = "$MUSTER_RESUME_ALL does not exist, because the disk has no space for the parts of all \
                        ranks; if each rank needs only its own, set `checkpoint.resume_all: false`";

/// What the log of the task still has to say about its resume.
#[derive(Debug, Default)]
pub(crate) struct ResumeNote {
    pub text: Option<String>,
    was_tried: bool,
}

impl Savers {
    /// Provides the parts of all ranks, after the rank's own part was downloaded to `own`. Returns their
    /// directory, or `None` if the job does not want it.
    ///
    /// # Errors
    /// The outcome of the attempt, which then does not start.
    pub async fn fetch_all(&self, order: &StartOrder, own: &Path) -> Result<Option<PathBuf>, Outcome> {
        let launch = &order.launch;
        let Some(restore) = RestoreOrder::of(order) else { return Ok(None) };
        let resume = &restore.resume;
        let parts = resume.part_totals().count as usize;
        let is_unmerged = restore.is_unmerged;
        let mut note = other_ranks_note(resume.step, parts, restore.ranks as usize, is_unmerged);
        // Without the copy, a program that needs it fails. With an empty variable, it would start from zero.
        let to =
            if parts == 1 || launch.gang.is_none() { own.to_owned() } else { own.with_file_name(DIRECTORY) };
        if parts == 0 && to != own {
            note = Some(
                "$MUSTER_RESUME_ALL does not exist until the upgrade of the cluster has ended".to_owned(),
            );
        }
        if parts > 1 && !is_unmerged && to != own {
            let merging: BoxFuture<'_, _> = Box::pin(fetch_merged(self, &restore, own, &to));
            if !merging.await? {
                note = Some(NO_SPACE.to_owned());
            }
        }
        self.stash.close(order.at);
        if let Some(saver) = self.get(order.token) {
            saver.resume_note.lock().text = doubt_note(resume).or(note);
        }
        Ok((!is_unmerged).then_some(to))
    }
}

/// What the log of a task says if it gets a doubtful checkpoint.
pub(crate) fn doubt_note(resume: &ResumeOrder) -> Option<String> {
    let doubt = resume.doubt.as_ref().filter(|doubt| doubt.kind != DoubtKind::NoSave)?;
    Some(format!("this attempt gets checkpoint {}, which is doubtful, because {doubt}", resume.step))
}

/// Files with the same name, mode and content can be links to each other.
fn identity(row: &FileRow) -> (&str, u32, Digest) {
    (row.path.rsplit('/').next().unwrap_or_default(), row.mode, row.digest())
}

/// Creates the merged copy in `to`. Returns `false` if it would leave no space for the next save.
async fn fetch_merged(savers: &Savers, order: &RestoreOrder, own: &Path, to: &Path) -> Result<bool, Outcome> {
    let reader = PartReader::new(savers, order);
    let Parts { manifests, sources } = reader.all().await?;
    let merged = merge(reader.of, &manifests);
    let mut places = HashMap::new();
    if let Some(part) = manifests.get(reader.of.rank as usize) {
        places.extend(part.files.iter().map(|row| (identity(row), own.join(&row.path))));
    }
    let mut wanted = Vec::new();
    let mut links = Vec::new();
    for file in sources.files(&merged) {
        let path = to.join(&file.row.path);
        if let Some(original) = places.get(&identity(file.row)) {
            links.push((PathBuf::clone(original), path));
            continue;
        }
        places.insert(identity(file.row), path);
        wanted.push(file);
    }
    let stash = savers.stash.get(order.at);
    let mut lacking: u64 = wanted.iter().map(|file| file.row.size).sum();
    let has_room = |lacking: u64| free_disk(own) >= lacking.saturating_add(order.resume.part.size);
    if let Some(stash) = &stash
        && !has_room(lacking)
    {
        lacking = stash.retain(&wanted).await;
    }
    if !has_room(lacking) {
        return Ok(false);
    }
    make(to, &merged).map_err(|error| unwritten(&error))?;
    savers.fetcher(reader.of, stash).fetch_files(&wanted, to).await?;
    for (original, path) in links {
        let linked =
            std::fs::hard_link(&original, &path).or_else(|_| std::fs::copy(&original, &path).map(drop));
        linked.map_err(|error| unwritten(&error))?;
    }
    finish(to, &merged).map_err(|error| unwritten(&error))?;
    Ok(true)
}

impl Saver {
    /// Tries once to write the note about the resume to the stderr of the running task.
    pub fn give_resume_note(self: &Arc<Self>) {
        if std::mem::replace(&mut self.resume_note.lock().was_tried, true) {
            return;
        }
        let Some(note) = self.take_resume_note() else { return };
        let saver = self.clone();
        tokio::task::spawn_blocking(move || {
            if running_stderr::write(&saver.whose.processes, &format!("[muster] {note}")).is_err() {
                saver.resume_note.lock().text = Some(note);
            }
        });
    }

    /// The note about the resume, unless the log of the task has it.
    pub fn take_resume_note(&self) -> Option<String> {
        self.resume_note.lock().text.take()
    }
}
