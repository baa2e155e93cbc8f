//! Collections of artifacts. In some runs, jobs publish their outputs and read versions, while users upload,
//! move aliases, delete versions and set small limits. This adds no job and no call.

use crate::options::Options;
use crate::rng::Rng;
use muster_model::access::grants::DEFAULT_NAMESPACE;
use muster_model::artifacts::artifact_name::Selector;
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::catalog::{CatalogChange, CollectionId, Retention};
use muster_model::artifacts::task_artifacts::{PinnedInput, Publication, TaskArtifacts};
use muster_model::command::{Command, Request};
use muster_model::ids::TaskNo;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_state::State;
use std::collections::BTreeMap;

const COLLECTIONS: [&str; 2] = ["data", "models"];
const ALIASES: [&str; 2] = ["prod", "2026-12-01"];

/// The users of the collections.
pub(crate) struct Curators {
    /// `None` in a run without collections.
    rng: Option<Rng>,
    changes: u64,
    waits: Rng,
}

impl Curators {
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            rng: options.publishing.then(|| Rng::new(options.seed, "curators")),
            changes: 0,
            waits: Rng::new(options.seed, "waits"),
        }
    }

    /// Lets tasks of a submission publish and read versions. `state` is that of the member that gets it,
    /// which may be behind, and the submission takes time: so a version may be gone when it is applied.
    pub(crate) fn pin(&mut self, state: &State, command: &mut Command) {
        let Some(rng) = &mut self.rng else { return };
        let (Command::Submit { spec, parts: 0, .. } | Command::SubmitHeld { spec, parts: 0, .. }) = command
        else {
            return;
        };
        let mut job = spec.decode().expect("the workload's own");
        let versions: Vec<_> = state.catalog().versions().iter().collect();
        let mut of_tasks = BTreeMap::new();
        for no in (0..job.tasks.len() as u32).map(TaskNo) {
            let mut artifacts =
                TaskArtifacts { namespace: DEFAULT_NAMESPACE.to_owned(), ..TaskArtifacts::default() };
            if rng.chance(600) {
                let alias = if rng.chance(300) { format!("@{}", rng.pick(&ALIASES)) } else { String::new() };
                let names = vec![format!("{}{alias}", rng.pick(&COLLECTIONS))];
                artifacts.outputs.push(Publication {
                    output: "out".to_owned(),
                    written: String::new(),
                    names,
                });
            }
            if !versions.is_empty() && rng.chance(300) {
                let ((id, number), version) = rng.pick(&versions);
                let (reference, digest) = (format!("{}@{number}", id.name), version.manifest.to_string());
                let name = "old".to_owned();
                artifacts.inputs.push(PinnedInput { name, reference, digest, ..PinnedInput::default() });
            }
            of_tasks.insert(no, artifacts);
        }
        job.set_artifacts(&of_tasks);
        super::waiting_inputs::add(&mut self.waits, &mut job);
        *spec = SpecBytes::encode(&job);
    }

    /// A change that enters the log together with a call of a client.
    pub(crate) fn change(&mut self, state: &State) -> Option<Command> {
        let rng = self.rng.as_mut()?;
        let collection = CollectionId::new(DEFAULT_NAMESPACE, rng.pick(&COLLECTIONS));
        let numbers: Vec<u64> = state.catalog().versions_of(&collection).map(|(number, _)| number).collect();
        let number = if numbers.is_empty() { 1 } else { rng.pick(&numbers) };
        let alias = rng.pick(&ALIASES).to_owned();
        let change = match rng.below(20) {
            0..6 => {
                let size = rng.below(4);
                let alias = rng.chance(300).then_some(alias);
                CatalogChange::Put { manifest: BlobId([size as u8; 32]), size, alias }
            }
            6..10 => CatalogChange::SetAlias { alias, to: Selector::Number(number) },
            10..12 => CatalogChange::RemoveAlias { alias },
            12..15 => CatalogChange::DeleteVersion { number },
            15 => CatalogChange::DeleteAll,
            _ => CatalogChange::Keep(Retention {
                versions: rng.chance(600).then(|| rng.range(1, 4)),
                bytes: rng.chance(300).then(|| rng.range(1, 2_000)),
                age_ms: rng.chance(300).then(|| rng.range(1, 20_000)),
            }),
        };
        self.changes += 1;
        let request = Request { id: format!("c{}", self.changes), user: "curator".to_owned() };
        Some(Command::ChangeCatalog { request, collection, change: Box::new(change) })
    }
}
