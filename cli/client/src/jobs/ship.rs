//! Ships a directory or an artifact: packs it with the hashes of earlier commands, and tells the user about it.
//! Out of scope: the calls of the upload.

use super::store_wait;
use super::upload::{Unshipped, Upload};
use crate::failure::Failure;
use crate::jobs::stdin;
use crate::output::time::size;
use crate::{Client, job_input, output};
use muster_blobs::{BlobError, HashMemory, Packed, PendingCommit, Selection, Warning, pack};
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::tree::EntryKind;
use muster_model::jobs::batch::ENVIRONMENT_FILE;
use muster_proto::api::GitCommit;
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::Path;
use std::time::{Duration, SystemTime};

pub use muster_blobs::Workdir;

/// How often the directory is packed if its files change while they are sent.
const PACKS_MAX: usize = 4;
/// Some file systems count seconds, so files that changed shortly before count as changing too.
const COARSE: Duration = Duration::from_secs(2);
/// An upload of more bytes is described, because it may contain files that the job does not need.
const LARGE: u64 = 10 << 20;
/// Prefix of files that Muster adds, such as the stdin of `muster run --stdin`.
const ADDED: &str = ".muster-";
/// Maximum number of warnings that are printed.
const WARNINGS_MAX: usize = 10;

/// Packs a directory, uploads the missing blobs and returns the ID of the manifest.
///
/// # Errors
/// The directory does not exist or cannot be packed, the server rejects a call, or no coordinator
/// is reachable.
pub async fn workdir(client: &mut Client, workdir: &Workdir<'_>) -> Result<BlobId, Failure> {
    workdir_with(client, workdir, None, None).await
}

/// Like [`workdir`], with the files in `more` in addition. It ships again if files change or disappear meanwhile.
/// `selection` is the one that the checks of this submission have made.
///
/// # Errors
/// As for [`workdir`].
pub async fn workdir_with(
    client: &mut Client,
    workdir: &Workdir<'_>,
    selection: Option<&Selection>,
    more: Option<&Path>,
) -> Result<BlobId, Failure> {
    check(workdir.dir)?;
    let started = SystemTime::now() - COARSE;
    let memory = HashMemory::of(workdir.dir);
    let mut packs = 0;
    loop {
        packs += 1;
        let changing_since = (packs > 1).then_some(started);
        let packed = pack_workdir(workdir, selection.filter(|_| packs == 1), more, &memory, changing_since);
        // What was read stays known if the upload fails or is interrupted.
        memory.save();
        let shipped = match packed {
            Ok(packed) => ship(client, workdir.dir, &packed, packs == 1).await,
            Err(error) => Err(error.into()),
        };
        match shipped {
            Err(Unshipped::File(error)) if error.is_change() && packs < PACKS_MAX => {
                distrust(&memory, &error)
            }
            Err(Unshipped::File(error)) => return Err(unpackable(workdir.dir, &error)),
            Err(Unshipped::Call(failure)) => return Err(store_wait::not_submitted(failure)),
            Ok(manifest) => return Ok(manifest),
        }
    }
}

/// The commit that a job records for these files.
#[must_use]
pub fn commit(workdir: &Workdir<'_>, selection: Option<&Selection>) -> Option<GitCommit> {
    finish_commit(workdir.begin_commit(selection)?)
}

/// The same for one that [`Workdir::begin_commit`] has returned.
#[must_use]
pub fn finish_commit(pending: PendingCommit) -> Option<GitCommit> {
    pending.finish().map(|commit| GitCommit { id: commit.id, is_modified: commit.is_modified })
}

/// The patterns without those for the content of a folder that has none. A job keeps such a pattern for its
/// reruns, so it is no typing mistake.
#[must_use]
pub fn patterns_in_use(dir: &Path, ignore: &[String]) -> Vec<String> {
    let is_idle = |pattern: &str| {
        let folder = pattern.strip_prefix('/').and_then(|rest| rest.strip_suffix("/*"));
        let plain = folder.filter(|folder| !folder.contains(['*', '?', '[', '{', '\\']));
        plain.is_some_and(|folder| {
            dir.join(folder).read_dir().is_ok_and(|mut all| all.next().is_none())
                || !dir.join(folder).exists()
        })
    };
    ignore.iter().filter(|pattern| !is_idle(pattern)).cloned().collect()
}

/// Uploads the missing objects of an artifact that was packed from `path`.
///
/// # Errors
/// A file has changed since it was packed, the server rejects a call, or no coordinator is reachable.
pub async fn artifact(client: &mut Client, path: &Path, packed: &Packed) -> Result<(), Failure> {
    let upload = Upload::plan(client, "artifact", path, packed).await?;
    upload.send(client).await.map_err(|error| match error {
        Unshipped::File(error) => {
            distrust(&HashMemory::of(path), &error);
            Failure::new("IO", error.to_string()).hint("repeat the command when no program writes the files")
        }
        Unshipped::Call(failure) => failure,
    })
}

/// Checks that a directory can be shipped, without reading its files.
///
/// # Errors
/// It does not exist or is not a directory.
pub fn check(dir: &Path) -> Result<(), Failure> {
    let workdir = Workdir { dir, ignore: &[], gitignore: false, times: false };
    workdir.check().map_err(|error| unpackable(dir, &error))
}

/// Makes the next try read a file whose bytes differ from their hash, whatever its times say.
fn distrust(memory: &HashMemory, error: &BlobError) {
    if let BlobError::Changed { path } = error {
        memory.forget(path);
        memory.save();
    }
}

/// `changing_since` is the start of the first try, if this is another one.
fn pack_workdir(
    workdir: &Workdir<'_>,
    selection: Option<&Selection>,
    more: Option<&Path>,
    memory: &HashMemory,
    changing_since: Option<SystemTime>,
) -> Result<Packed, BlobError> {
    let packed = match selection {
        Some(selection) => workdir.pack_selected(selection, memory, changing_since)?,
        None => workdir.pack_selected(&workdir.select()?, memory, changing_since)?,
    };
    match more {
        Some(more) => Ok(packed.with(pack(more)?)?),
        None => Ok(packed),
    }
}

async fn ship(client: &mut Client, dir: &Path, packed: &Packed, is_first: bool) -> Result<BlobId, Unshipped> {
    let upload = Upload::plan(client, "workdir", dir, packed).await?;
    if is_first {
        print_warnings(packed);
        if let Some(text) = summary(packed, &upload.contents()) {
            output::talk(&text);
        }
    }
    upload.send(client).await?;
    Ok(packed.manifest)
}

fn print_warnings(packed: &Packed) {
    for warning in packed.warnings.iter().take(WARNINGS_MAX) {
        output::talk(&format!("warning: workdir: {warning}"));
    }
    if let Some(more) = packed.warnings.len().checked_sub(WARNINGS_MAX).filter(|more| *more > 0) {
        output::talk(&format!("warning: workdir: {more} more such entries"));
    }
    let hints: BTreeSet<&str> = packed.warnings.iter().map(Warning::hint).collect();
    for hint in hints.into_iter().filter(|hint| !hint.is_empty()) {
        output::talk(&format!("hint: {hint}"));
    }
}

/// Describes a large upload by its largest files and folders.
fn summary(packed: &Packed, missing: &[BlobId]) -> Option<String> {
    let mut missing: HashSet<BlobId> = missing.iter().copied().collect();
    let (mut total, mut files) = (0, 0);
    let mut folders: BTreeMap<&str, u64> = BTreeMap::new();
    for entry in &packed.tree.entries {
        let EntryKind::File { chunks, .. } = &entry.kind else { continue };
        let sent = chunks.iter().filter(|id| missing.remove(*id)).filter_map(|id| packed.blobs.get(id));
        let bytes: u64 = sent.map(|source| source.length() as u64).sum();
        if bytes > 0 && !entry.path.starts_with(ADDED) {
            total += bytes;
            files += 1;
            *folders.entry(entry.path.split('/').next().unwrap_or_default()).or_default() += bytes;
        }
    }
    if total <= LARGE {
        return None;
    }
    let mut folders: Vec<_> = folders.into_iter().collect();
    folders.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    let largest: Vec<_> =
        folders.iter().take(3).map(|(name, bytes)| format!("{name} {}", size(*bytes))).collect();
    Some(format!(
        "workdir: {} in {files} file{}; largest: {}\nhint: leave files out with `ignore:` in the \
         job file, with `muster run --ignore`, or in .musterignore",
        size(total),
        if files == 1 { "" } else { "s" },
        largest.join(", ")
    ))
}

/// The failure for a directory that cannot be selected or packed.
#[must_use]
pub fn unpackable(dir: &Path, error: &BlobError) -> Failure {
    let failure = Failure::new("WORKDIR", format!("workdir {}: {error}", dir.display()));
    match (error, error.hint()) {
        (BlobError::Absent { .. } | BlobError::NotADirectory { .. }, _) => {
            failure.hint("the path of workdir is relative to the job file")
        }
        (_, "") => failure,
        (_, hint) => failure.hint(hint),
    }
}

/// Ships the workdir of a job, or the environment of a batch job. Returns the job's text and its workdir.
pub async fn ship_job(
    client: &mut Client,
    job: &job_input::Loaded,
    request_id: &str,
    times: bool,
) -> Result<(String, Option<BlobId>), Failure> {
    if let Some((text, bytes)) = job.with_environment(request_id)? {
        return Ok((text, Some(stdin::ship_file(client, ENVIRONMENT_FILE, &bytes).await?)));
    }
    let Some(dir) = &job.workdir else { return Ok((job.json.clone(), None)) };
    let files = Workdir { dir, ignore: &job.ignore, gitignore: job.gitignore, times };
    let shipped = workdir_with(client, &files, job.selection.as_deref(), job.added.as_deref()).await?;
    Ok((stating_gitignore(job.json.clone(), &files), Some(shipped)))
}

/// Adds `gitignore` to the text of a job, so that a rerun ships the same files. A member of the last release has
/// another default.
#[must_use]
pub fn stating_gitignore(json: String, files: &Workdir<'_>) -> String {
    let mut job: BTreeMap<String, Box<RawValue>> =
        serde_json::from_str(&json).expect("a job is a JSON object");
    let written = job.get("workdir").map(|raw| serde_json::from_str(raw.get()).expect("it was JSON"));
    let mut table = match written {
        Some(table @ serde_json::Value::Object(_)) => table,
        path => serde_json::json!({ "path": path.unwrap_or_else(|| ".".into()) }),
    };
    table["gitignore"] = files.gitignore.into();
    // The other fields stay as they are written, because the order of the tasks counts.
    job.insert("workdir".to_owned(), serde_json::value::to_raw_value(&table).expect("it is JSON"));
    serde_json::to_string(&job).expect("it is JSON")
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_blobs::Source;
    use muster_model::artifacts::tree::{Entry, Tree};

    #[test]
    fn workdir_summary_names_the_largest_folders_of_a_large_upload() {
        let mut packed = Packed {
            manifest: BlobId::of(b""),
            tree: Tree::default(),
            times: Vec::new(),
            blobs: BTreeMap::new(),
            warnings: Vec::new(),
        };
        let mut add = |path: &str, mebibytes: usize| {
            let bytes = vec![mebibytes as u8; mebibytes << 20];
            let id = BlobId::of(&bytes);
            let kind = EntryKind::File { size: bytes.len() as u64, chunks: vec![id] };
            packed.tree.entries.push(Entry { path: path.into(), mode: 0o644, kind });
            packed.blobs.insert(id, Source::Memory(bytes.into()));
            id
        };
        let (a, b, c, d) = (add(".venv/lib/a", 6), add(".venv/b", 3), add("data/c", 2), add("train.py", 1));
        // The same content is sent once.
        add("data/again", 2);
        let text = summary(&packed, &[a, b, c, d]).unwrap();
        let first = text.lines().next().unwrap();
        assert_eq!(first, "workdir: 12 MiB in 4 files; largest: .venv 9 MiB, data 2 MiB, train.py 1 MiB");
        assert_eq!(summary(&packed, &[a, b]), None, "most of it was sent before");
    }
}
