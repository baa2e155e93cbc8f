//! The document of a job with some of its tasks, so that each answer fits in a message.

use crate::Client;
use crate::failure::Failure;
use muster_documents::JobDoc;
use muster_proto::api::{Document, JobPage, JobPageRequest};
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
    let (json, job) = client
        .document::<JobDoc>(async |api| {
            let page: JobPage = api.get_job_page(request.clone()).await?.into_inner();
            next = page.next;
            Ok(Response::new(Document { json: page.json }))
        })
        .await?;
    Ok(Page { json, job, next })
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
    request.summary = false;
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
