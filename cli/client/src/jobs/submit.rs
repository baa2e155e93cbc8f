//! Submits a checked job file, in messages of at most 1 MiB.

use super::store_wait::not_submitted;
use crate::change::unconfirmed_job;
use crate::failure::Failure;
use crate::{Client, user};
use muster_model::artifacts::blob::BlobId;
use muster_proto::api::{GitCommit, JobWarning, SubmitPart, SubmitReply, UnreadWarnings};
use std::collections::HashMap;

/// Maximum size of the JSON text in one message, bytes.
const PART_BYTES: usize = 1 << 20;

/// Settings of a submission that are no part of the job file.
#[derive(Debug, Clone, Default)]
pub struct How {
    pub hold: bool,
    pub no_cache: bool,
    /// The commit of the shipped folder.
    pub commit: Option<GitCommit>,
    /// The task whose settings the job gets.
    pub like: Option<String>,
    /// If no person reads the warnings: those so far. The job keeps them, with those of the server.
    pub unread_warnings: Option<Vec<String>>,
}

/// Submits a job of the user, and prints the warnings of the server, such as a request that the cluster
/// cannot satisfy. If the caller `follows` the job, Ctrl-C cancels it.
///
/// # Errors
/// As for [`send`].
pub async fn submit(
    client: &mut Client,
    job: &str,
    workdir: Option<BlobId>,
    request_id: &str,
    how: How,
    follows: bool,
) -> Result<SubmitReply, Failure> {
    let reply = send(client, job, workdir, request_id, how).await?;
    // The warnings about the file were printed before the submission.
    for warning in &reply.warnings {
        crate::output::talk(&format!("warning: {}", warning.message));
        if let Some(hint) = constraint_hint(warning, reply.job, follows) {
            crate::output::talk(&format!("hint: {hint}"));
        }
    }
    Ok(reply)
}

/// The next step if no worker satisfies a constraint. `None` for other warnings.
fn constraint_hint(warning: &JobWarning, job: u64, follows: bool) -> Option<String> {
    let remedy = warning.remedy.as_ref().filter(|remedy| !remedy.is_empty())?;
    let other = if follows {
        "cancel the job with Ctrl-C".to_owned()
    } else if warning.field.rsplit('.').next() == Some("spot") {
        "write `spot: allow`".to_owned()
    } else {
        format!("cancel the job with `muster cancel {job}`")
    };
    Some(format!("{remedy}, or {other}"))
}

/// Submits `job`: JSON text of the public schema, with its parameters set. Prints nothing.
///
/// # Errors
/// The server rejects the job, or no coordinator is reachable. The error says if the job may still be
/// accepted.
pub async fn send(
    client: &mut Client,
    job: &str,
    workdir: Option<BlobId>,
    request_id: &str,
    how: How,
) -> Result<SubmitReply, Failure> {
    let submitted = call(client, job, workdir, request_id, how).await;
    submitted.map_err(|failure| {
        if client.may_have_effect(&failure) {
            unconfirmed_job(failure, request_id)
        } else {
            not_submitted(failure)
        }
    })
}

/// Submits a job that fits into one message, prints the warnings of the server, and returns the job.
///
/// # Errors
/// The server rejects the job, or no coordinator is reachable.
pub async fn one_part(client: &mut Client, part: &SubmitPart) -> Result<u64, Failure> {
    let sent = client.call(async |api| api.submit(tokio_stream::iter(vec![part.clone()])).await).await;
    let reply = sent.map_err(|failure| {
        if client.may_have_effect(&failure) {
            failure.hint("the job may still start; `muster ps --mine` shows whether it exists")
        } else {
            not_submitted(failure)
        }
    })?;
    for JobWarning { message, .. } in &reply.warnings {
        crate::output::talk(&format!("warning: {message}"));
    }
    Ok(reply.job)
}

/// The messages with the JSON text of a job.
pub fn parts(job: &str) -> Vec<SubmitPart> {
    let chunks = job.as_bytes().chunks(PART_BYTES);
    chunks.map(|chunk| SubmitPart { job: chunk.to_vec().into(), ..SubmitPart::default() }).collect()
}

async fn call(
    client: &mut Client,
    job: &str,
    workdir: Option<BlobId>,
    request_id: &str,
    how: How,
) -> Result<SubmitReply, Failure> {
    let workdir = bytes::Bytes::from(workdir.map(|id| id.0.to_vec()).unwrap_or_default());
    let user = user();
    client
        .call(async |api| {
            let mut parts = parts(job);
            if let Some(first) = parts.first_mut() {
                first.request_id = request_id.to_owned();
                first.params = HashMap::new();
                first.user.clone_from(&user);
                first.workdir.clone_from(&workdir);
                (first.hold, first.no_cache) = (how.hold, how.no_cache);
                first.commit.clone_from(&how.commit);
                first.unread = how.unread_warnings.clone().map(|warnings| UnreadWarnings { warnings });
                first.like = how.like.clone().unwrap_or_default();
            }
            api.submit(tokio_stream::iter(parts)).await
        })
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hint(field: &str, remedy: &str, follows: bool) -> Option<String> {
        let remedy = Some(remedy.to_owned());
        constraint_hint(&JobWarning { field: field.to_owned(), remedy, ..JobWarning::default() }, 4, follows)
    }

    #[test]
    fn constraint_hint_adds_a_second_way_to_the_remedy() {
        for (field, follows, other) in [
            ("tasks.main.constraints", false, "cancel the job with `muster cancel 4`"),
            ("tasks.main.spot", false, "write `spot: allow`"),
            ("tasks.main.spot", true, "cancel the job with Ctrl-C"),
        ] {
            assert_eq!(hint(field, "start w9", follows), Some(format!("start w9, or {other}")));
        }
        assert_eq!(hint("tasks.main.resources", "", false), None);
    }
}
