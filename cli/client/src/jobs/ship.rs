//! Uploads a directory. It is packed and hashed locally, and only blobs that the store lacks are
//! sent. They are kept if the connection breaks, so a second try continues where the first one
//! ended.

use super::store_wait;
use crate::failure::Failure;
use crate::jobs::stdin;
use crate::output::time::size;
use crate::output::{self, progress};
use crate::{Client, job_input};
use indicatif::ProgressBar;
use muster_blobs::{BlobError, Packed, Source, Warning, pack};
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::tree::EntryKind;
use muster_model::jobs::batch::ENVIRONMENT_FILE;
use muster_proto::api::{Blob, BlobIds, GitCommit};
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::Path;
use std::time::{Duration, SystemTime};

pub use muster_blobs::Workdir;

/// Limits of one message, so that it has a few megabytes: IDs in a query, bytes and blobs in an
/// upload.
const IDS_MAX: usize = 50_000;
const CALL_BYTES: usize = 8 << 20;
const CALL_BLOBS: usize = 1_024;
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

/// Why a directory was not shipped.
enum Unshipped {
    File(BlobError),
    Call(Failure),
}

impl From<BlobError> for Unshipped {
    fn from(error: BlobError) -> Self {
        Self::File(error)
    }
}

impl From<Failure> for Unshipped {
    fn from(failure: Failure) -> Self {
        Self::Call(failure)
    }
}

/// Packs a directory, uploads the missing blobs and returns the ID of the manifest.
///
/// # Errors
/// The directory does not exist or cannot be packed, the server rejects a call, or no coordinator
/// is reachable.
pub async fn workdir(client: &mut Client, workdir: &Workdir<'_>) -> Result<BlobId, Failure> {
    workdir_with(client, workdir, None).await
}

/// Like [`workdir`], with the files in `more` in addition. It ships again if files change or disappear meanwhile.
///
/// # Errors
/// As for [`workdir`].
pub async fn workdir_with(
    client: &mut Client,
    workdir: &Workdir<'_>,
    more: Option<&Path>,
) -> Result<BlobId, Failure> {
    check(workdir.dir)?;
    let started = SystemTime::now() - COARSE;
    let mut packs = 0;
    loop {
        packs += 1;
        match ship(client, workdir, more, (packs > 1).then_some(started)).await {
            Err(Unshipped::File(error)) if error.is_change() && packs < PACKS_MAX => {}
            Err(Unshipped::File(error)) => return Err(unpackable(workdir.dir, &error)),
            Err(Unshipped::Call(failure)) => return Err(store_wait::not_submitted(failure)),
            Ok(manifest) => return Ok(manifest),
        }
    }
}

/// The commit that a job records for these files.
#[must_use]
pub fn commit(workdir: &Workdir<'_>) -> Option<GitCommit> {
    workdir.commit().map(|commit| GitCommit { id: commit.id, is_modified: commit.is_modified })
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

/// Uploads the missing blobs of an artifact.
///
/// # Errors
/// A file has changed since it was packed, the server rejects a call, or no coordinator is reachable.
pub async fn artifact(client: &mut Client, packed: &Packed) -> Result<(), Failure> {
    let missing = missing(client, packed).await?;
    send(client, "artifact", packed, &missing).await.map_err(|error| match error {
        Unshipped::File(error) => {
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

/// Packs and uploads once. `changing_since` is the start of the first try, if this is another one.
async fn ship(
    client: &mut Client,
    workdir: &Workdir<'_>,
    more: Option<&Path>,
    changing_since: Option<SystemTime>,
) -> Result<BlobId, Unshipped> {
    let mut packed = workdir.pack(changing_since)?;
    if let Some(more) = more {
        packed = packed.with(pack(more)?).map_err(BlobError::from)?;
    }
    let missing = missing(client, &packed).await?;
    if changing_since.is_none() {
        print_warnings(&packed);
        if let Some(text) = summary(&packed, &missing) {
            output::talk(&text);
        }
    }
    if !missing.is_empty() {
        send(client, "workdir", &packed, &missing).await?;
    }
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

async fn missing(client: &mut Client, packed: &Packed) -> Result<Vec<BlobId>, Failure> {
    let all: Vec<BlobId> = packed.blobs.keys().copied().collect();
    let mut missing = Vec::new();
    for part in all.chunks(IDS_MAX) {
        let ids = BlobIds { ids: part.iter().map(|id| id.0.to_vec().into()).collect() };
        let asked = client.call(async |api| api.missing_blobs(ids.clone()).await);
        let reply = store_wait::answer(asked).await?;
        for id in reply.ids {
            let id: [u8; 32] = id[..].try_into().map_err(|_| {
                Failure::new("BAD_ANSWER", "the coordinator's response has an invalid blob ID")
            })?;
            missing.push(BlobId(id));
        }
    }
    // The manifest is sent last, so that every blob it names exists before it.
    missing.sort_by_key(|id| (*id == packed.manifest, *id));
    Ok(missing)
}

async fn send(
    client: &mut Client,
    what: &'static str,
    packed: &Packed,
    missing: &[BlobId],
) -> Result<(), Unshipped> {
    let bar = progress(what, packed, missing);
    let mut rest = missing;
    while !rest.is_empty() {
        let mut call = Vec::new();
        let mut bytes = 0;
        while let Some((id, after)) = rest.split_first() {
            if bytes >= CALL_BYTES || call.len() >= CALL_BLOBS {
                break;
            }
            let content = packed.read(*id)?;
            bytes += content.len();
            call.push(Blob { id: id.0.to_vec().into(), bytes: content });
            rest = after;
        }
        client.call(async |api| api.put_blobs(tokio_stream::iter(call.clone())).await).await?;
        bar.inc(bytes as u64);
    }
    bar.finish_and_clear();
    Ok(())
}

fn progress(what: &'static str, packed: &Packed, missing: &[BlobId]) -> ProgressBar {
    let sources = missing.iter().filter_map(|id| packed.blobs.get(id));
    progress::bar(what, sources.map(|source: &Source| source.length() as u64).sum())
}

pub(crate) fn unpackable(dir: &Path, error: &BlobError) -> Failure {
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
    let shipped = workdir_with(client, &files, job.added.as_deref()).await?;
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
