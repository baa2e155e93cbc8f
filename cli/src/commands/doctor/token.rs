//! Whether the cluster accepts the token of this user.

use super::finding::Finding;
use crate::commands::access::rejected_token::explained;
use muster_client::failure::Failure;
use muster_client::global::Global;
use muster_client::{Client, context};
use muster_documents::CanIDoc;
use muster_proto::api::CanIRequest;
use std::time::Duration;

const CHECK: &str = "token";
/// Time limit for the answer. `members` reports a cluster that does not answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// Asks the cluster of the selected context about its token.
pub async fn check(global: &Global) -> Finding {
    if let Err(Failure { message, hint, .. }) = context::token_variable("MUSTER_TOKEN") {
        return Finding::warning(CHECK, message, hint.unwrap_or_default());
    }
    let is_selected = context::resolve(global).is_ok_and(|context| !context.token.is_empty());
    let Some(mut client) = Client::new(global).ok().filter(|_| is_selected) else {
        return Finding::skipped(CHECK, "no context with a token is selected");
    };
    let request = CanIRequest { verb: "ps".to_owned(), namespace: None };
    let ask = client.document::<CanIDoc>(async |api| api.access.can_i(request.clone()).await);
    match tokio::time::timeout(ANSWER_WITHIN, ask).await {
        Ok(answer) => judge(answer.map(|(_, doc)| doc), |failure| explained(failure, global)),
        Err(_) => Finding::skipped(CHECK, "the cluster does not answer"),
    }
}

fn judge(answer: Result<CanIDoc, Failure>, explain: impl FnOnce(Failure) -> Failure) -> Finding {
    match answer {
        Ok(doc) if doc.roles.is_empty() => Finding::warning(
            CHECK,
            format!("the token of {} allows nothing, because this user has no role any more", doc.user),
            format!("an admin gives a role: muster role grant {} ROLE", doc.user),
        ),
        Ok(doc) => Finding::ok(CHECK, format!("it is valid, and belongs to {}", doc.user)),
        Err(failure) if failure.code == "UNAUTHENTICATED" => {
            let Failure { message, hint, .. } = explain(failure);
            Finding::warning(CHECK, message, hint.unwrap_or_default())
        }
        Err(_) => Finding::skipped(CHECK, "the cluster does not answer"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::State;
    use super::*;
    use muster_documents::GrantDoc;

    #[test]
    fn doctor_reports_a_token_that_the_cluster_rejects() {
        let state = |answer: Result<CanIDoc, Failure>| judge(answer, |failure| failure.hint("next")).state;
        let doc = CanIDoc { roles: vec![GrantDoc::default()], ..CanIDoc::default() };
        assert_eq!(state(Ok(doc)), State::Ok);
        assert_eq!(state(Ok(CanIDoc::default())), State::Warning);
        assert_eq!(state(Err(Failure::new("UNAUTHENTICATED", "the token has expired"))), State::Warning);
        assert_eq!(state(Err(Failure::new("UNREACHABLE", "no answer"))), State::Skipped);
    }
}
