//! A new job that continues from a checkpoint of an ended one. No file is copied: the new job lists the
//! checkpoint with its origin, and the old one never rotates it away.

use crate::State;
use crate::apply::Apply;
use muster_model::ids::{IndexRef, JobId, TaskNo};
use muster_model::jobs::checkpoint::Checkpoint;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::reply::Rejection;
use muster_model::training::copies::Copies;
use muster_model::training::lineage::at_step;
use muster_model::training::protection::Protection;

impl State {
    /// Whether another job still lists a checkpoint whose files belong to this one.
    #[must_use]
    pub fn lends_checkpoints(&self, job: JobId) -> bool {
        self.checkpoints.iter().any(|(_, kept)| kept.iter().any(|it| it.origin == Some(job)))
    }
}

impl Apply<'_> {
    /// The checkpoints from which a job continues, with their indices in the old job.
    pub(super) fn borrowed(&self, spec: &JobSpec) -> Result<Vec<(IndexRef, Checkpoint)>, Rejection> {
        let mut all = Vec::new();
        for (no, task) in (0..).map(TaskNo).zip(&spec.tasks) {
            let Some(from) = spec.common(task).process.continues else { continue };
            let before = all.len();
            let kept = self.state.checkpoints_of(from.job, Some(no));
            let kept = kept.filter(|(at, it)| it.step == from.step && at.index < task.count());
            let named = kept.filter(|(at, it)| at_step(self.state.checkpoints(*at), from.step) == Some(*it));
            all.extend(named.map(|(at, it)| (at, it.clone())));
            if all.len() == before {
                return Err(Rejection::Unchangeable {
                    why: format!("job {} no longer keeps checkpoint {}", from.job, from.step),
                    hint: format!("`muster checkpoint list {}` lists those that are kept", from.job),
                });
            }
        }
        Ok(all)
    }

    /// Gives these checkpoints to the new job.
    pub(super) fn lend(&mut self, job: JobId, borrowed: Vec<(IndexRef, Checkpoint)>) {
        for (at, checkpoint) in borrowed {
            if let Some(kept) = self.state.checkpoints.get_mut(&at)
                && let Some(lent) =
                    kept.iter_mut().find(|it| (it.token, it.step) == (checkpoint.token, checkpoint.step))
            {
                lent.protection.is_lent = true;
            }
            let origin = checkpoint.origin.or(Some(at.job));
            let mut protection = Protection::default();
            protection.mark.not_finite = checkpoint.protection.mark.not_finite;
            protection.mark.bearing = checkpoint.protection.mark.bearing;
            let mut own = Checkpoint { origin, attempt: 0, protection, ..checkpoint };
            for part in &mut own.parts {
                part.copies = Copies::default();
            }
            self.state.checkpoints.insert(IndexRef { job, ..at }, vec![own]);
        }
    }
}
