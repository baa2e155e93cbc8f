//! The calls of `muster top`. They are those of `ps`, `workers`, `cluster check`, `logs` and `cancel`.

use super::rows::Cluster;
use super::view::News;
use anstream::adapter::strip_str;
use muster_calls::cluster::ListFaults;
use muster_client::failure::Failure;
use muster_client::jobs::mutate::target_or_attempt;
use muster_client::output::capture;
use muster_client::output::visible::visible;
use muster_client::pages::{self, List, Trust};
use muster_client::{Client, request_id, user};
use muster_documents::{JobsDoc, WorkersDoc};
use muster_proto::api::{ListJobsRequest, LogChunk, LogsRequest, Mutation};
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::sync::watch;

const PAUSE: Duration = Duration::from_secs(2);
/// After this time without an answer, the screen says that it is not current.
const PATIENCE: Duration = Duration::from_secs(4);
/// Number of the newest jobs that have not ended, and of those that have.
const OPEN_JOBS: u32 = 1_000;
const ENDED_JOBS: u32 = 100;
/// Number of the last lines of each stream, and of all lines.
const TAIL: u64 = 200;
const LINES_MAX: usize = 5_000;

/// # Errors
/// No coordinator is reachable.
pub async fn cluster(client: &mut Client) -> Result<Cluster, Failure> {
    let mut cluster = Cluster::default();
    for (states, limit) in
        [(["pending", "running", "held"], OPEN_JOBS), (["succeeded", "failed", "cancelled"], ENDED_JOBS)]
    {
        let states = states.map(str::to_owned).to_vec();
        let request = ListJobsRequest { states, limit, count: true, ..ListJobsRequest::default() };
        let (_, page) = client.document::<JobsDoc>(async |api| api.list_jobs(request.clone()).await).await?;
        // A job may end between the two calls.
        cluster.jobs.retain(|known| page.jobs.iter().all(|job| job.id != known.id));
        cluster.jobs.extend(page.jobs);
        if limit == OPEN_JOBS {
            cluster.omitted = page.omitted.unwrap_or(0);
        }
    }
    cluster.workers = pages::fetch::<WorkersDoc>(client, List::Workers, Trust::MayBeStale).await?.1.workers;
    cluster.faults = client.ask(ListFaults {}).await?.1;
    Ok(cluster)
}

/// Reads the cluster again and again, or the logs that are open.
pub async fn refresh(
    client: &mut Client,
    mut logs: watch::Receiver<Option<String>>,
    news: &UnboundedSender<News>,
) {
    loop {
        let _ = tokio::time::timeout(PAUSE, logs.changed()).await;
        let open = logs.borrow_and_update().clone();
        let read = async {
            match open {
                Some(id) => last_lines(client, &id).await.map(|lines| News::Logs(id, lines)),
                None => cluster(client).await.map(News::Cluster),
            }
        };
        let mut read = std::pin::pin!(read);
        let answer = match tokio::time::timeout(PATIENCE, &mut read).await {
            Ok(answer) => answer,
            Err(_) => {
                let _ =
                    news.send(News::Trouble("no member answers; this is the last known state".to_owned()));
                read.await
            }
        };
        let _ = news.send(answer.unwrap_or_else(|failure| News::Trouble(failure.message)));
        if let Some(warning) = capture::begin().lines().next() {
            let _ = news.send(News::Trouble(warning.to_owned()));
        }
    }
}

/// Cancels the jobs that the user has confirmed.
pub async fn cancel(client: &mut Client, mut jobs: UnboundedReceiver<u64>, news: &UnboundedSender<News>) {
    while let Some(job) = jobs.recv().await {
        let request = Mutation { request_id: request_id(None), target: job.to_string(), user: user() };
        let _ =
            news.send(News::Done(match client.change(async |api| api.cancel(request.clone()).await).await {
                Ok(_) => format!("job {job} cancelled"),
                Err(failure) => format!("error: {}", failure.message),
            }));
    }
}

async fn last_lines(client: &mut Client, id: &str) -> Result<Vec<String>, Failure> {
    let name = target_or_attempt(id)?;
    let request = LogsRequest {
        job: name.job,
        last_attempt: name.attempt.is_none(),
        task: name.task,
        index: name.index,
        attempt: name.attempt,
        tail: Some(TAIL),
        both: true,
        ..LogsRequest::default()
    };
    let mut stream = client.call(async |api| api.logs(request.clone()).await).await?;
    let mut lines = Lines::default();
    while let Some(chunk) = stream.message().await? {
        lines.add(&chunk);
        if lines.done.len() > LINES_MAX {
            lines.done.push(format!("… `muster logs {id}` prints the rest"));
            break;
        }
    }
    lines.end_line();
    Ok(lines.done)
}

/// The output as lines, with a heading for each attempt.
#[derive(Debug, Default)]
struct Lines {
    done: Vec<String>,
    open: Vec<u8>,
    heading: String,
}

impl Lines {
    fn add(&mut self, chunk: &LogChunk) {
        let index = chunk.index.map_or_else(String::new, |index| format!("[{index}]"));
        let rank = chunk.rank.map_or_else(String::new, |rank| format!(" rank {rank}"));
        let heading = format!("── {}{index}#{}{rank}", chunk.task, chunk.attempt);
        if !chunk.bytes.is_empty() && heading != self.heading {
            self.end_line();
            self.done.push(heading.clone());
            self.heading = heading;
        }
        for part in chunk.bytes.split_inclusive(|byte| *byte == b'\n') {
            self.open.extend_from_slice(part);
            if part.ends_with(b"\n") {
                self.end_line();
            }
        }
        if !chunk.note.is_empty() {
            self.done.push(visible(&chunk.note));
        }
    }

    fn end_line(&mut self) {
        if !self.open.is_empty() {
            let text = String::from_utf8_lossy(&std::mem::take(&mut self.open)).replace('\t', "    ");
            // Of a progress bar, only the last state is shown.
            let last = text.trim_end_matches(['\r', '\n']).rsplit('\r').next().unwrap_or_default();
            self.done.push(visible(&strip_str(last).to_string()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn top_logs_have_whole_lines_without_control_characters() {
        let mut lines = Lines::default();
        for text in
            ["on", "e\n10%\r\x1b[32m99%\x1b[0m\r\n", "\x1b]8;;file:///a\x1b\\link\x1b]8;;\x1b\\\u{9b}"]
        {
            lines.add(&LogChunk { task: "t".into(), attempt: 1, bytes: text.into(), ..LogChunk::default() });
        }
        lines.end_line();
        assert_eq!(lines.done, ["── t#1", "one", "99%", "link\\u{9b}"]);
    }
}
