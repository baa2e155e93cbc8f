//! The stream of `Watch`: the state of a job, and every change of it.

use muster_api::service::Service;
use muster_documents::JobStateWord;
use muster_model::ids::JobId;
use muster_node::error::ApiError;
use muster_proto::api::WatchEvent;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// Follows a job until it ends.
///
/// # Errors
/// The job does not exist, or there is no leader.
pub async fn watch(
    service: &Service,
    job: JobId,
) -> Result<ReceiverStream<Result<WatchEvent, Status>>, ApiError> {
    let mut watcher = service.hub.watch(job);
    service.target(&job.to_string()).await?;
    let service = service.clone();
    let (sink, events) = mpsc::channel(4);
    // Unsupervised: it serves one call.
    tokio::spawn(async move {
        let mut last = None;
        let error = loop {
            let (summary, code) = match service.summary_of(job).await {
                Ok(known) => known,
                Err(error) => break error,
            };
            let terminal = code.is_some();
            if last.as_ref() != Some(&summary) {
                let event = WatchEvent {
                    state: summary.state.to_string(),
                    json: serde_json::to_string(&summary).unwrap_or_default(),
                    terminal,
                    exit_code: code.unwrap_or_default(),
                    text: format!(
                        "job {job} {} {}: {} of {} done",
                        verb(&summary.state),
                        summary.state,
                        summary.tasks.finished(),
                        summary.tasks.total
                    ),
                };
                if sink.send(Ok(event)).await.is_err() {
                    return;
                }
                last = Some(summary);
            }
            if terminal {
                return;
            }
            tokio::select! {
                _ = watcher.next() => {}
                () = sink.closed() => return,
            }
            // Several changes result in one message.
            while watcher.try_next().is_some() {}
        };
        let _ = sink.send(Err(error.into())).await;
    });
    Ok(ReceiverStream::new(events))
}

/// The verb before the state of a job in a sentence.
fn verb(state: &JobStateWord) -> &'static str {
    if matches!(state, JobStateWord::Failed | JobStateWord::Succeeded) { "has" } else { "is" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watch_text_has_the_verb_of_the_state() {
        assert_eq!(
            ["running", "failed", "succeeded", "cancelled"].map(|word| verb(&JobStateWord::from(word))),
            ["is", "has", "has", "is"]
        );
    }
}
