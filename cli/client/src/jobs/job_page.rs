//! The document of a job with some of its tasks, so that each answer fits in a message. Members of
//! version 0.1.0 always send all tasks, and the answer is cut here.

use crate::Client;
use crate::failure::Failure;
use muster_documents::JobDoc;
use muster_proto::api::{Document, GetRequest, JobPage, JobPageRequest};
use std::collections::HashSet;
use tonic::Response;

/// One page.
#[derive(Debug)]
pub struct Page {
    /// The document as received.
    pub json: String,
    pub job: JobDoc,
    /// Position of the next task, if the request has a beginning and there is a next page.
    pub next: Option<u32>,
}

/// Fetches the tasks that the request names.
///
/// # Errors
/// The job or task does not exist, or no coordinator is reachable.
pub async fn fetch(client: &mut Client, request: &JobPageRequest) -> Result<Page, Failure> {
    let mut next = None;
    let fetched = client
        .document::<JobDoc>(async |api| {
            let page: JobPage = api.get_job_page(request.clone()).await?.into_inner();
            next = page.next;
            Ok(Response::new(Document { json: page.json }))
        })
        .await;
    match fetched {
        Ok((json, job)) => Ok(Page { json, job, next }),
        Err(failure) if failure.code == "UNSUPPORTED" => {
            let ask = GetRequest { id: request.id.clone() };
            let (json, mut job) =
                client.document::<JobDoc>(async |api| api.get_job(ask.clone()).await).await?;
            let json =
                if cut(&mut job, request) { serde_json::to_string(&job).unwrap_or_default() } else { json };
            Ok(Page { json, job, next: None })
        }
        Err(failure) => Err(failure),
    }
}

/// Fetches all tasks that the request names, in the order of the job file.
///
/// # Errors
/// As for [`fetch`].
pub async fn fetch_all(client: &mut Client, request: JobPageRequest) -> Result<JobDoc, Failure> {
    let mut request = JobPageRequest { from: Some(0), limit: 0, ..request };
    let Page { mut job, mut next, .. } = fetch(client, &request).await?;
    // Each page has the events of its own tasks, and some of the whole job.
    let key = |event: &muster_documents::TimelineDoc| (event.time.clone(), event.text.clone());
    let mut known: HashSet<(String, String)> = job.timeline.iter().map(key).collect();
    while next.is_some() {
        request.from = next;
        let page = fetch(client, &request).await?;
        job.tasks.extend(page.job.tasks);
        job.timeline.extend(page.job.timeline.into_iter().filter(|event| known.insert(key(event))));
        job.tasks_omitted = page.job.tasks_omitted;
        next = page.next;
    }
    job.timeline.sort_by(|a, b| a.time.cmp(&b.time));
    Ok(job)
}

/// Removes the tasks that the request does not name. Returns whether there were any.
fn cut(job: &mut JobDoc, request: &JobPageRequest) -> bool {
    let all = job.tasks.len();
    job.tasks.retain(|task| {
        (request.states.is_empty() || request.states.contains(&task.state))
            && (!request.failed || task.counts.failed > 0)
    });
    let limit = if request.limit == 0 { usize::MAX } else { request.limit as usize };
    if job.tasks.len() > limit {
        job.tasks.sort_by_key(|task| task.state != "failed");
        job.tasks_omitted = (job.tasks.len() - limit) as u64;
        job.tasks.truncate(limit);
    }
    job.tasks.len() < all
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::TaskDoc;

    #[test]
    fn job_page_of_an_old_member_is_cut_here() {
        let task = |name: &str, state: &str| TaskDoc {
            name: name.into(),
            state: state.into(),
            ..TaskDoc::default()
        };
        let tasks = vec![task("a", "succeeded"), task("b", "succeeded"), task("c", "failed")];
        let whole = JobDoc { tasks, ..JobDoc::default() };
        let names = |request: JobPageRequest| {
            let mut job = whole.clone();
            let is_cut = cut(&mut job, &request);
            let names: Vec<String> = job.tasks.into_iter().map(|task| task.name).collect();
            (names.join(" "), job.tasks_omitted, is_cut)
        };
        assert_eq!(names(JobPageRequest::default()), ("a b c".to_owned(), 0, false));
        assert_eq!(
            names(JobPageRequest { limit: 2, ..JobPageRequest::default() }),
            ("c a".to_owned(), 1, true)
        );
        let failed = JobPageRequest { states: vec!["failed".into()], ..JobPageRequest::default() };
        assert_eq!(names(failed), ("c".to_owned(), 0, true));
    }
}
