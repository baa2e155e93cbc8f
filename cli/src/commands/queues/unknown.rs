//! The warning about a queue that does not exist, for commands other than submissions.

use muster_client::Client;
use muster_client::failure::{Failure, UNREACHABLE};
use muster_documents::QueuesDoc;
use muster_model::values::nearest::nearest;
use muster_proto::api::ListRequest;

/// The warning if `queue` is not listed. Ask before the change, which may create the queue.
pub(crate) async fn warning(client: &mut Client, queue: Option<&str>) -> Result<Option<String>, Failure> {
    let Some(queue) = queue else { return Ok(None) };
    match client.document::<QueuesDoc>(async |api| api.list_queues(ListRequest {}).await).await {
        Ok((_, all)) => Ok(text(queue, &all)),
        Err(failure) if failure.exit == UNREACHABLE => Err(failure),
        // The change itself reports missing rights.
        Err(_) => Ok(None),
    }
}

fn text(queue: &str, all: &QueuesDoc) -> Option<String> {
    if all.queues.iter().any(|known| known.name == queue) {
        return None;
    }
    let hint = match nearest(queue, all.queues.iter().map(|known| known.name.as_str())) {
        Some(near) => format!("did you mean \"{near}\"?"),
        None => "`muster queue list` lists the queues".to_owned(),
    };
    Some(format!("warning: queue \"{queue}\" is new\nhint: {hint}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::QueueDoc;

    #[test]
    fn unknown_queue_gets_the_nearest_known_one() {
        let queues = vec![QueueDoc { name: "research".into(), ..QueueDoc::default() }];
        let all = QueuesDoc { queues, ..QueuesDoc::default() };
        assert_eq!(text("research", &all), None);
        assert!(text("reserch", &all).is_some_and(|text| text.ends_with("did you mean \"research\"?")));
    }
}
