//! `MUSTER_RESUME_ALL`: the merged parts of all ranks, and what the log of the task says about them.
//! Files that the rank already has are linked instead of downloaded.

use crate::fetch::{FILES_AT_ONCE, download, finish, make, read_manifest, restore, unwritten};
use crate::local::Nearest;
use crate::manifest::{FileRow, Manifest, Of};
use crate::merge::merge;
use crate::saver::Saver;
use crate::savers::Savers;
use futures::{StreamExt, TryStreamExt, stream};
use muster_blobs::STORE_PATIENCE;
use muster_host::capacity::free_disk;
use muster_host::running_stderr;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::checkpoint::{other_ranks_note, stored_at};
use muster_model::training::grade::DoubtKind;
use muster_model::workers::instruction::{ResumeOrder, StartOrder};
use muster_store::Digest;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The name of the merged copy in the directory of the attempt.
pub const DIRECTORY: &str = "resume-all";
const NO_SPACE: &str = "$MUSTER_RESUME_ALL does not exist, because the disk has no space for the parts of all \
                        ranks; if each rank needs only its own, set `checkpoint.resume_all: false`";

impl Savers {
    /// Provides the parts of all ranks, after the rank's own part was downloaded to `own`. Returns their
    /// directory, or `None` if the job does not want it.
    ///
    /// # Errors
    /// The outcome of the attempt, which then does not start.
    pub async fn fetch_all(&self, order: &StartOrder, own: &Path) -> Result<Option<PathBuf>, Outcome> {
        let launch = &order.launch;
        let Some(resume) = &launch.resume else { return Ok(None) };
        let (parts, is_unmerged) = (resume.parts.len(), launch.checkpoint.is_unmerged);
        let ranks = launch.gang.as_ref().map_or(1, |gang| gang.hosts.len());
        let mut note = other_ranks_note(resume.step, parts, ranks, is_unmerged);
        // Without the copy, a program that needs it fails. With an empty variable, it would start from zero.
        let to =
            if parts == 1 || launch.gang.is_none() { own.to_owned() } else { own.with_file_name(DIRECTORY) };
        if parts == 0 && to != own {
            note = Some(
                "$MUSTER_RESUME_ALL does not exist until the upgrade of the cluster has ended".to_owned(),
            );
        }
        if parts > 1 && !is_unmerged && to != own {
            let of = Of {
                at: stored_at(order.at, resume.origin),
                token: resume.token,
                rank: resume.rank,
                step: resume.step,
                revision: resume.part.revision,
            };
            if !fetch_merged(self, of, resume, own, &to).await? {
                note = Some(NO_SPACE.to_owned());
            }
        }
        if let Some(saver) = self.get(order.token) {
            *saver.resume_note.lock() = doubt_note(resume).or(note);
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
async fn fetch_merged(
    savers: &Savers,
    of: Of,
    resume: &ResumeOrder,
    own: &Path,
    to: &Path,
) -> Result<bool, Outcome> {
    let (store, mut nearest, mut reads) = (&savers.store, Vec::new(), Vec::new());
    for (rank, part) in (0..).zip(&resume.parts) {
        nearest.push(Nearest::of(savers.shelf.get(), Of { rank, ..of }, part));
    }
    for ((rank, part), near) in (0..).zip(&resume.parts).zip(&nearest) {
        reads.push(read_manifest(STORE_PATIENCE, store, near.as_ref(), Of { rank, ..of }, part));
    }
    let parts: Vec<Manifest> = stream::iter(reads).buffered(FILES_AT_ONCE).try_collect().await?;
    let merged = merge(of, &parts);
    let mut sources: HashMap<&str, &Nearest> = HashMap::new();
    for (part, near) in parts.iter().zip(&nearest) {
        sources.extend(part.keys().filter_map(|key| Some((key, near.as_ref()?))));
    }
    let mut places = HashMap::new();
    if let Some(part) = parts.get(of.rank as usize) {
        places.extend(part.files.iter().map(|row| (identity(row), own.join(&row.path))));
    }
    let (mut downloads, mut links, mut bytes) = (Vec::new(), Vec::new(), resume.part.size);
    for (number, row) in merged.files.iter().enumerate() {
        let (path, modified) = (to.join(&row.path), merged.times.get(number));
        if let Some(original) = places.get(&identity(row)) {
            links.push((PathBuf::clone(original), path));
            continue;
        }
        places.insert(identity(row), path.clone());
        bytes = bytes.saturating_add(row.size);
        let near = sources.get(row.key.as_str()).copied();
        downloads.push(async move {
            download(STORE_PATIENCE, store, near, of, row, &path).await?;
            restore(row, &path, modified).map_err(|error| unwritten(&error))
        });
    }
    if free_disk(own) < bytes {
        return Ok(false);
    }
    make(to, &merged).map_err(|error| unwritten(&error))?;
    stream::iter(downloads).buffer_unordered(FILES_AT_ONCE).try_collect::<()>().await?;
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
        if self.has_tried_note.swap(true, Ordering::Relaxed) {
            return;
        }
        let Some(note) = self.take_resume_note() else { return };
        let saver = self.clone();
        tokio::task::spawn_blocking(move || {
            if running_stderr::write(&saver.whose.variable(), &format!("[muster] {note}")).is_err() {
                *saver.resume_note.lock() = Some(note);
            }
        });
    }

    /// The note about the resume, unless the log of the task has it.
    pub fn take_resume_note(&self) -> Option<String> {
        self.resume_note.lock().take()
    }
}
