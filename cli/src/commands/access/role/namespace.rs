//! The warning about a namespace that nothing else uses. Namespaces are not created, so a typing mistake would
//! otherwise stay unnoticed.

use muster_client::{Client, output};
use muster_documents::{QueuesDoc, UserDoc, UsersDoc};
use muster_model::access::grants::DEFAULT_NAMESPACE;
use muster_model::values::nearest::nearest;
use muster_proto::api::ListRequest;
use std::collections::BTreeSet;

/// As [`warn_if_unused`], for a caller that does not know the users.
pub async fn warn_if_new(client: &mut Client, namespace: &str, user: &str) {
    let users = client.document::<UsersDoc>(async |api| api.access.list_users(ListRequest {}).await).await;
    let users = users.map(|(_, doc)| doc.users).unwrap_or_default();
    warn_if_unused(client, namespace, user, &users).await;
}

/// Warns if the namespace has no queue, and no other user than `user` has a role in it. Does nothing if the
/// queues cannot be read, because the role is given.
pub async fn warn_if_unused(client: &mut Client, namespace: &str, user: &str, users: &[UserDoc]) {
    let queues = client.document::<QueuesDoc>(async |api| api.list_queues(ListRequest {}).await).await;
    if let Ok((_, queues)) = queues
        && let Some(warning) = warning(namespace, user, users, &queues)
    {
        output::talk(&warning);
    }
}

fn warning(namespace: &str, user: &str, users: &[UserDoc], queues: &QueuesDoc) -> Option<String> {
    let others = users.iter().filter(|other| other.name != user).flat_map(|user| &user.roles);
    let of_users = others.filter_map(|grant| grant.namespace.as_deref());
    let of_queues = queues.queues.iter().map(|queue| queue.namespace.as_str());
    let known: BTreeSet<&str> = of_users.chain(of_queues).chain([DEFAULT_NAMESPACE]).collect();
    if known.contains(namespace) {
        return None;
    }
    let next = match nearest(namespace, known) {
        Some(similar) => format!("did you mean {similar}?"),
        None => format!("a queue gets it with: muster queue set QUEUE --namespace {namespace}"),
    };
    Some(format!("warning: no queue and no other user has the namespace {namespace}\nhint: {next}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::{GrantDoc, QueueDoc};

    #[test]
    fn namespace_with_a_typing_mistake_is_named() {
        let queue = QueueDoc { namespace: "vision".to_owned(), ..QueueDoc::default() };
        let queues = QueuesDoc { queues: vec![queue], ..QueuesDoc::default() };
        let user = |name: &str, namespace: &str| {
            let grant = GrantDoc { role: "viewer".to_owned(), namespace: Some(namespace.to_owned()) };
            UserDoc { name: name.to_owned(), roles: vec![grant], ..UserDoc::default() }
        };
        let users = [user("ann", "speech"), user("bob", "visoin")];
        let of = |namespace: &str| warning(namespace, "bob", &users, &queues);
        assert_eq!([of("vision"), of("speech"), of("default")], [None, None, None]);
        assert!(of("visoin").is_some_and(|text| text.ends_with("did you mean vision?")));
        assert!(of("audio").is_some_and(|text| text.ends_with("--namespace audio")));
    }
}
