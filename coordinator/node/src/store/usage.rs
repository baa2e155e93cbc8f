//! Counts what the store contains, by kind and by job. Out of scope: whether its room is enough.

use crate::forward::Forward;
use crate::store::{Store, StoreError, daily_backup};
use muster_documents::{StoreJobDoc, StoreKindDoc};
use muster_model::ids::JobId;
use muster_model::sort::Order;
use muster_state::State;
use muster_store::Listed;
use std::collections::BTreeMap;

/// The folder of published outputs.
pub const PUBLISHED: &str = "published";

/// How the objects of a kind are arranged below its folder.
#[derive(Clone, Copy)]
enum Layout {
    /// Few enough for one list.
    Whole,
    /// All are in subfolders, which are listed one by one, because a list of all would need much memory.
    Subfolders,
    /// As `Subfolders`, with one for each job. Its size goes to this column of the job.
    ByJob(fn(&mut StoreJobDoc) -> &mut u64),
}

/// The folders at the top of the store.
const KINDS: &[(&str, Layout)] = &[
    ("blobs", Layout::Subfolders),
    ("checkpoints", Layout::ByJob(|job| &mut job.checkpoints)),
    ("logs", Layout::ByJob(|job| &mut job.logs)),
    (PUBLISHED, Layout::Whole),
    ("downloads", Layout::Subfolders),
    (muster_records::files::FOLDER, Layout::Subfolders),
    (daily_backup::FOLDER, Layout::Whole),
    (crate::store::past_jobs::FOLDER, Layout::Subfolders),
];

/// What the store contains.
#[derive(Debug, Clone, Default)]
pub struct Usage {
    pub kinds: Vec<StoreKindDoc>,
    /// The largest first.
    pub jobs: Vec<StoreJobDoc>,
}

/// Lists the whole store, which takes minutes for millions of objects. `look` gets each object.
///
/// # Errors
/// An error of the store.
pub async fn count(
    forward: &Forward,
    store: &Store,
    mut look: impl FnMut(&Listed) + Send,
) -> Result<Usage, StoreError> {
    let mut jobs: BTreeMap<u64, StoreJobDoc> = BTreeMap::new();
    let mut kinds = Vec::new();
    for &(kind, layout) in KINDS {
        let mut total = StoreKindDoc { kind: kind.to_owned(), ..StoreKindDoc::default() };
        let prefixes: Vec<String> = match layout {
            Layout::Whole => vec![kind.to_owned()],
            _ => store.folders(kind).await?.iter().map(|folder| format!("{kind}/{folder}")).collect(),
        };
        for prefix in prefixes {
            let objects = store.list_dated(&prefix).await?;
            objects.iter().for_each(&mut look);
            let size: u64 = objects.iter().map(|object| object.size).sum();
            total.objects += objects.len() as u64;
            total.size += size;
            if let Layout::ByJob(column) = layout
                && let Some(job) = prefix.rsplit('/').next().and_then(|folder| folder.parse().ok())
            {
                *column(jobs.entry(job).or_default()) += size;
            }
        }
        kinds.push(total);
    }
    forward.read(|state| add_from_state(state, &mut jobs));
    let mut jobs: Vec<StoreJobDoc> = jobs.into_iter().map(|(job, row)| StoreJobDoc { job, ..row }).collect();
    jobs.order_by_key(|row| (u64::MAX - row.size(), row.job));
    Ok(Usage { kinds, jobs })
}

/// Adds the names, the states and the artifacts of the jobs that the state knows.
fn add_from_state(state: &State, jobs: &mut BTreeMap<u64, StoreJobDoc>) {
    for job in state.jobs() {
        let artifacts = job.tasks().iter().flat_map(|task| {
            let indices = &task.indices;
            indices.with_artifacts().flat_map(move |i| indices.artifacts(i))
        });
        let artifacts: u64 = artifacts.map(|artifact| artifact.size).sum();
        if artifacts > 0 || jobs.contains_key(&job.id.0) {
            let row = jobs.entry(job.id.0).or_default();
            row.artifacts = artifacts;
            row.name = Some(job.spec.name.clone());
            row.state = Some(job.state().as_str().to_owned());
        }
    }
    for (id, row) in jobs {
        if let Some(job) = state.archived().get(&JobId(*id)) {
            row.name = Some(job.name.clone());
            row.state = Some(job.state.as_str().to_owned());
        }
    }
}
