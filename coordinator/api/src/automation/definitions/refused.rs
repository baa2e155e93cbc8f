//! The stored jobs that a submission would refuse, such as those that an older release has accepted. A member checks
//! each version of a file once. Out of scope: refusals that pass by themselves, as for a secret that is not set yet.

use crate::jobs::turn::Turn;
use crate::service::Service;
use crate::views::cost_gaps::check_prices;
use muster_documents::faults::{ClusterFaultDoc, FaultKind};
use muster_job_file::{Format, SpecErrors, check_definition, parse};
use muster_model::automation::definition::DefinitionId;
use muster_model::jobs::batch::Batch;
use muster_model::time::Wall;
use muster_node::error::ApiError;
use muster_node::limits::on_thread;
use muster_scheduler::check_partitions;
use muster_security::access::call;
use muster_state::State;
use std::collections::BTreeMap;
use tokio::sync::Mutex;

/// The number of a version, and the time at which it was stored. The numbers begin again after a removal.
type Version = (u32, Wall);

/// Why a stored job is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    reason: String,
    correction: Option<String>,
}

/// The result of the check of one file.
#[derive(Debug)]
enum Verdict {
    /// The file is valid. These parts of it depend on the cluster.
    Valid {
        queue: String,
        batch: Option<Box<Batch>>,
        has_budget: bool,
    },
    Refused(Refusal),
}

/// The verdicts about the newest versions. Callers wait for each other, so that no file is checked twice.
#[derive(Debug, Default)]
pub struct CheckedDefinitions(Mutex<BTreeMap<DefinitionId, (Version, Verdict)>>);

impl Refusal {
    fn of(errors: &SpecErrors) -> Self {
        let reason = match errors.0.len() - 1 {
            0 => errors.first().to_string(),
            more => format!("{} (and {more} more)", errors.first()),
        };
        Self { reason, correction: errors.first().hint.clone() }
    }

    /// The warning in the document of the job.
    pub(super) fn warning(&self) -> String {
        format!("its runs are refused: {}; {}", self.reason, self.hint())
    }

    fn hint(&self) -> String {
        let correction = self.correction.as_deref().unwrap_or("correct the file");
        format!("{correction} (`muster job put` replaces the job)")
    }

    fn fault(&self, DefinitionId { namespace, name }: &DefinitionId) -> ClusterFaultDoc {
        let text = format!("the stored job {name} in namespace {namespace} is refused: {}", self.reason);
        ClusterFaultDoc::new(FaultKind::StoredJobRefused, text).with_hint(self.hint())
    }
}

impl Verdict {
    fn of(json: &str) -> Self {
        let checked = parse(json.as_bytes(), Format::Json, "job").and_then(|file| {
            check_definition(&file)?;
            Ok(file)
        });
        match checked {
            Ok(file) => {
                let queue = file.queue.unwrap_or_else(|| "default".to_owned());
                Self::Valid { queue, batch: file.slurm, has_budget: file.budget.is_some() }
            }
            Err(errors) => Self::Refused(Refusal::of(&errors)),
        }
    }

    fn refusal(&self, state: &State, id: &DefinitionId, creates_queues: Option<bool>) -> Option<Refusal> {
        match self {
            Self::Valid { queue, batch, has_budget } => {
                if let Err(fault) = state.check_stored_queue(queue, &id.namespace) {
                    let correction = format!("delete it, or give it a queue of namespace {}", id.namespace);
                    return Some(Refusal { reason: fault.to_string(), correction: Some(correction) });
                }
                if let Err(fault) = state.check_created(queue, creates_queues) {
                    return Some(Refusal { reason: fault.to_string(), correction: fault.hint() });
                }
                let shortfall = if *has_budget && let Err(shortfall) = check_prices(state) {
                    shortfall
                } else {
                    let owner = &state.definitions().heads().get(id)?.owner;
                    check_partitions(state, batch.as_deref()?, queue, &owner.account).err()?
                };
                Some(Refusal { reason: shortfall.message, correction: Some(shortfall.hint) })
            }
            Self::Refused(refusal) => Some(refusal.clone()),
        }
    }
}

fn newest(state: &State, id: &DefinitionId) -> Option<Version> {
    let number = state.definitions().heads().get(id)?.version;
    Some((number, state.definitions().version(id, number)?.created))
}

impl Service {
    /// The refused ones among the stored jobs that the caller sees and that `is_asked` selects.
    pub(super) async fn refused_definitions(
        &self,
        is_asked: impl Fn(&DefinitionId) -> bool + Send + Sync,
    ) -> Result<BTreeMap<DefinitionId, Refusal>, ApiError> {
        let mut checked = self.checked_definitions.0.lock().await;
        let is_wanted = |id: &DefinitionId| is_asked(id) && call::sees(&id.namespace);
        let unchecked: Vec<DefinitionId> = self.forward.read(|state| {
            checked.retain(|id, (version, _)| newest(state, id) == Some(*version));
            let all = state.definitions().heads().keys();
            all.filter(|id| is_wanted(id) && !checked.contains_key(id)).cloned().collect()
        });
        for id in unchecked {
            let stored = self.forward.read(|state| {
                let version = newest(state, &id)?;
                Some((version, state.definitions().version(&id, version.0)?.file.clone()))
            });
            let Some((version, json)) = stored else { continue };
            let turn = Turn::of(json.len()).await;
            let verdict = on_thread(turn.during(move || Verdict::of(&json))).await?;
            checked.insert(id, (version, verdict));
        }
        let wanted = checked.iter().filter(|(id, _)| is_wanted(id));
        Ok(self.forward.read(|state| {
            wanted
                .filter_map(|(id, (_, verdict))| {
                    verdict.refusal(state, id, self.creates_queues).map(|why| (id.clone(), why))
                })
                .collect()
        }))
    }

    /// The warning about the stored jobs that a queue leaves behind if it moves to the namespace `to`.
    pub(crate) async fn warning_of_stored_jobs(
        &self,
        queue: &str,
        to: &str,
    ) -> Result<Option<String>, ApiError> {
        let from = self.forward.read(|state| state.access().namespace_of(queue).to_owned());
        let stays = |id: &DefinitionId| id.namespace == from && from != to;
        // This gives each of them a verdict.
        self.refused_definitions(stays).await?;
        let checked = self.checked_definitions.0.lock().await;
        let left = checked.iter().filter(|(id, (_, verdict))| {
            stays(id) && matches!(verdict, Verdict::Valid { queue: own, .. } if own == queue)
        });
        let names: Vec<&str> = left.map(|(id, _)| id.name.as_str()).collect();
        Ok((!names.is_empty()).then(|| {
            format!(
                "the runs of these stored jobs of namespace {from} are refused until `muster job put` gives them \
                 another queue: {}",
                names.join(", ")
            )
        }))
    }

    /// Their entries in the list of faults.
    pub(crate) async fn faults_of_definitions(&self) -> Result<Vec<ClusterFaultDoc>, ApiError> {
        let refused = self.refused_definitions(|_| true).await?;
        Ok(refused.iter().map(|(id, refusal)| refusal.fault(id)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_job_with_a_certain_mistake_is_a_fault_with_its_correction() {
        let id = DefinitionId { namespace: "default".to_owned(), name: "nightly".to_owned() };
        let fault = |resume: &str| {
            let task =
                serde_json::json!({ "run": "train", "checkpoint": { "dir": "out", "resume": resume } });
            let json = serde_json::json!({ "name": "nightly", "tasks": { "fit": task } }).to_string();
            Verdict::of(&json).refusal(&State::new(), &id, None).map(|refusal| refusal.fault(&id))
        };
        assert_eq!(fault("RESUME=1 train"), None);
        let fault = fault("RESUME=1").expect("a fault");
        assert!(
            fault.text.contains("nightly") && fault.text.contains("tasks.fit.checkpoint.resume"),
            "{fault:?}"
        );
        assert!(fault.hint.is_some_and(|hint| hint.contains("`resume: RESUME=1 train`")));
    }
}
