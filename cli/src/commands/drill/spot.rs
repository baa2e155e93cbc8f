//! `muster drill spot`: a worker gets a preemption notice, but its machine stays.

use super::Common;
use super::fault::{Fault, ask};
use super::perform::{Subject, perform, perform_for};
use crate::commands::jobs::one_target::resolve_live;
use crate::commands::jobs::running_tasks;
use clap::builder::ArgPredicate;
use muster_client::failure::{Done, Failure};
use muster_client::global::Global;
use muster_client::jobs::mutate::target;
use muster_client::{Client, output};
use muster_documents::{AttemptDoc, JobDoc};
use muster_model::values::duration::Millis;

/// Sends a preemption notice to a worker.
///
/// Its tasks are evicted and run again on other workers. Then the notice is withdrawn.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster drill spot w1 --in 30s\n  muster drill spot --job 42")]
// A new worker can need minutes for the packages or the image of a job.
#[command(mut_arg("within", |arg| arg.default_value_if("job", ArgPredicate::IsPresent, "15m")))]
pub struct Args {
    /// Name of the worker.
    #[arg(value_name = "WORKER", required_unless_present = "job")]
    worker: Option<String>,
    /// Use the worker of rank 0 of this job (42), task (42.train) or index (42.train[7]). Other jobs on that
    /// worker are evicted too. The drill succeeds if the job resumes from a checkpoint, also on the same
    /// worker. Times are only reported, and --within is 15m by default.
    #[arg(long, value_name = "ID", conflicts_with = "worker")]
    job: Option<String>,
    /// Time from the notice until the announced preemption.
    #[arg(long = "in", value_name = "DURATION", default_value = "30s")]
    notice: Millis,
    #[command(flatten)]
    common: Common,
}

impl Args {
    /// # Errors
    /// The worker is not ready, the cluster is not marked as staging, or no coordinator is
    /// reachable.
    pub async fn run(self, global: &Global) -> Done {
        let Millis(in_ms) = self.notice;
        if let Some(id) = &self.job {
            let subject = subject_of_job(global, id, &self.common).await?;
            let fault = Fault::Notice { worker: subject.worker.clone(), in_ms };
            return perform_for(Some(&subject), fault, self.common, global).await;
        }
        let worker = self.worker.ok_or_else(|| Failure::usage("the drill needs a worker or --job"))?;
        perform(Fault::Notice { worker, in_ms }, self.common, global).await
    }
}

async fn subject_of_job(global: &Global, id: &str, common: &Common) -> Result<Subject, Failure> {
    let mut client = Client::new(global)?;
    // As with a worker's name, a missing permission is the first error.
    ask(&mut client, common.yes, None).await?;
    let id = resolve_live(global, id).await?;
    let index = target(&id)?.index;
    let job = running_tasks(&mut client, &id).await?;
    let Some(attempt) = first_attempt(&job, index) else {
        let hint = if job.state.has_ended() {
            "the job has ended; `muster ps --state running` lists others".to_owned()
        } else if job.state.as_str() == "held" || job.counts.held > 0 {
            format!("it is on hold; `muster release {}` starts it", job.id)
        } else {
            format!("`muster wait {id} --until running` waits for its start")
        };
        let message = format!("job {id} is not running, so no worker can get the notice");
        return Err(Failure::new("DRILL_REFUSED", message).hint(hint));
    };
    output::talk(&format!("rank 0 of job {id} runs on {}", attempt.worker));
    Ok(Subject { job: job.id, token: attempt.token, worker: attempt.worker.clone() })
}

/// A running attempt. Among several, a drill is meant for the training: the first gang,
/// else the first attempt that saves.
fn first_attempt(job: &JobDoc, index: Option<u32>) -> Option<&AttemptDoc> {
    let all = job.tasks.iter().flat_map(|task| &task.attempts);
    let running = all.filter(|it| it.shown_state() == "running" && (index.is_none() || it.index == index));
    running.min_by_key(|it| (it.ranks.len() < 2, it.checkpoint_step.or(it.resumed_step).is_none()))
}
