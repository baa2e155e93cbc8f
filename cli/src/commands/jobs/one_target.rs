//! Shared code of `update`, `requeue` and `signal`, which change one job, task or index.

use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::jobs::job_name::resolve_for_change;
use muster_client::jobs::mutate::Verb;
use muster_client::output::{self, OutputArgs};
use muster_client::{request_id, user};
use muster_proto::api::Mutation;
use serde_json::json;

/// Arguments of these verbs.
#[derive(Debug, clap::Args)]
pub(super) struct OneTarget {
    /// A job (42), a task (42.train) or an index (42.train[7]). A job can also be named; `last` is your
    /// newest job.
    #[arg(value_name = "ID")]
    id: String,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl OneTarget {
    /// The request, with the number of a job that was named.
    pub(super) async fn request(&self, global: &Global) -> Result<Mutation, Failure> {
        let target = resolve_live(global, &self.id).await?;
        Ok(Mutation { request_id: request_id(self.request_id.as_deref()), target, user: user() })
    }

    /// Prints the result: `text` for people, and the number of affected indices as JSON.
    pub(super) fn report(&self, target: &str, changed: u64, text: &str) -> Done {
        if self.output.is_json() {
            output::data(&json!({"id": target, "changed": changed}).to_string())?;
        }
        output::talk(text);
        Ok(DONE)
    }
}

/// Replaces the name of a job that is to be changed by its number.
///
/// # Errors
/// The ID is invalid, or the name does not select one job of the user.
pub async fn resolve_live(global: &Global, id: &str) -> Result<String, Failure> {
    let mut ids = [id.to_owned()];
    // A name selects the same job as for a cancel, but the hints must not suggest one.
    resolve_for_change(global, &mut ids, Verb::Cancel).await.map_err(|failure| {
        if failure.hint.as_ref().is_some_and(|hint| hint.contains("cancel")) {
            return failure.hint("use the number of the job; `muster ps` lists the jobs");
        }
        failure
    })?;
    let [target] = ids;
    Ok(target)
}

/// A number of attempts and their target. The ID of a job alone would read as a second number of attempts.
pub(super) fn attempts_of(count: u64, target: &str) -> String {
    let kind = if target.contains('.') { "task" } else { "job" };
    format!("{} of {kind} {target}", muster_client::output::plural::plural(count, "attempt"))
}

#[cfg(test)]
mod tests {
    use super::attempts_of;

    #[test]
    fn attempts_of_a_job_do_not_read_as_a_count() {
        assert_eq!(attempts_of(1, "2"), "1 attempt of job 2");
        assert_eq!(attempts_of(3, "2.fit"), "3 attempts of task 2.fit");
    }
}
