//! `muster lineage`: finds the root, and adds to the graph of `muster_state::artifacts::lineage` what the state knows
//! about its nodes.

use super::{Named, namespace, views};
use crate::service::Service;
use muster_documents::{LineageDoc, LineageNodeDoc};
use muster_model::artifacts::artifact_fault::ArtifactFault;
use muster_model::artifacts::artifact_name::{ArtifactName, Selector};
use muster_model::artifacts::catalog::CollectionId;
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::job_spec::JobSpec;
use muster_node::error::ApiError;
use muster_node::limits::on_thread;
use muster_proto::convert::TargetName;
use muster_state::State;
use muster_state::artifacts::lineage::{Root, Sources};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The job of a root, which may be archived.
type RootJob = Option<(JobId, Arc<JobSpec>)>;

impl Service {
    /// What an artifact, a job or a task was made from, and what was made from it. The name is that of an
    /// artifact, `JOB`, `JOB.TASK`, or the URL of an object.
    ///
    /// # Errors
    /// The name is invalid or does not exist, or there is no leader.
    pub async fn lineage(&self, named: &Named) -> Result<LineageDoc, ApiError> {
        self.forward.catch_up().await?;
        let (root, namespace, job) = self.lineage_root(named).await?;
        // Only pointers are copied while the state is locked.
        let mut sources = self.forward.read(|state| Sources::of(state, &namespace));
        sources.jobs.extend(job);
        let built = on_thread(move || sources.lineage(&root));
        let mut doc = built.await?;
        self.forward.read(|state| describe(state, &namespace, &mut doc.nodes));
        Ok(LineageDoc { namespace, ..doc })
    }

    async fn lineage_root(&self, named: &Named) -> Result<(Root, String, RootJob), ApiError> {
        let text = named.name.as_str();
        if text.contains("://") {
            let url = text.split("#sha256=").next().unwrap_or(text);
            // A branch stands for all versions, and a commit for one.
            let url = match ArtifactName::parse(text) {
                Ok(ArtifactName::Outside(name)) if name.selector.len() != 40 => name.url,
                _ => url.to_owned(),
            };
            return Ok((Root::Object(url), namespace(named.namespace.as_deref())?, None));
        }
        let is_job = text.starts_with(|c: char| c.is_ascii_digit()) && !ArtifactName::is_external(text);
        let (name, output): (TargetName, _) = if is_job {
            (text.parse()?, None)
        } else if let ArtifactName::Output { job, task, index, output } = ArtifactName::parse(text)? {
            (TargetName { job, task: Some(task), index, attempt: None }, Some(output))
        } else {
            let doc = self.locate(named).await?.doc;
            return Ok((Root::Version(doc.id), doc.namespace, None));
        };
        let task = name.task.clone();
        let found = self.find_named(name).await?;
        self.forward.read(|state| {
            let job = found.job(state)?;
            let declared =
                found.target.task.and_then(|no| job.spec.task(no)).map_or(&[][..], |t| t.outputs());
            let is_stored = |output: &str| {
                let Some(no) = found.target.task else { return false };
                let indices = &job.task(no).indices;
                indices.with_artifacts().any(|i| indices.artifacts(i).iter().any(|it| it.output() == output))
            };
            let root = match (task, output) {
                (Some(task), Some(output))
                    if declared.iter().all(|known| *known.name != *output) && !is_stored(&output) =>
                {
                    let message = format!("task {}.{task} has no output {output:?}", job.id);
                    let hint = format!("`muster artifact list {}` lists the outputs", job.id);
                    return Err(ArtifactFault::unknown(message, hint).into());
                }
                (Some(task), Some(output)) => Root::Output(job.id, task, output),
                (Some(task), None) => Root::Task(job.id, task),
                (None, _) => Root::Job(job.id),
            };
            let namespace = state.namespace_of_job(job).to_owned();
            Ok((root, namespace, Some((job.id, job.spec.clone()))))
        })
    }
}

/// Adds the states of tasks, and the aliases of versions.
fn describe(state: &State, namespace: &str, nodes: &mut [LineageNodeDoc]) {
    let mut numbers: BTreeMap<JobId, BTreeMap<&str, TaskNo>> = BTreeMap::new();
    for node in nodes {
        if let Ok(ArtifactName::Version { collection, selector: Some(Selector::Number(number)) }) =
            ArtifactName::parse(&node.id)
        {
            let id = CollectionId { namespace: namespace.to_owned(), name: collection };
            node.aliases = views::aliases(state, &id, number);
            node.state =
                (!state.catalog().versions().contains_key(&(id, number))).then(|| "deleted".to_owned());
        }
        let job = node.job.filter(|_| node.kind == "task").and_then(|id| state.job(JobId(id)));
        let Some(job) = job.filter(|job| state.namespace_of_job(job) == namespace) else {
            continue;
        };
        let by_name = numbers.entry(job.id).or_insert_with(|| {
            (0..).zip(&job.spec.tasks).map(|(no, task)| (&*task.name, TaskNo(no))).collect()
        });
        let no = node.id.split_once('.').and_then(|(_, task)| by_name.get(task).copied());
        node.state = no.map(|no| {
            let reused = job.found(no).filter(|(_, found)| found.origin().is_some()).count();
            let is_reused = reused > 0 && reused == job.task(no).indices.len() as usize;
            let state = if is_reused { "reused" } else { job.task_state(no) };
            state.to_owned()
        });
    }
}
