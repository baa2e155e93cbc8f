//! The namespace of a secret if the command names none.

use muster_client::Client;
use muster_documents::{CanIDoc, GrantDoc};
use muster_model::access::grants::DEFAULT_NAMESPACE;
use muster_proto::api::CanIRequest;

/// The given namespace, else the only one in which the caller has roles, else `default`.
pub async fn chosen(client: &mut Client, given: Option<&str>) -> String {
    if let Some(given) = given {
        return given.to_owned();
    }
    let request = CanIRequest { verb: "ps".to_owned(), namespace: None };
    // The change itself reports a cluster that does not answer.
    let known = client.document::<CanIDoc>(async |api| api.access.can_i(request.clone()).await).await;
    let roles = known.map(|(_, doc)| doc.roles).unwrap_or_default();
    only(&roles).unwrap_or(DEFAULT_NAMESPACE).to_owned()
}

fn only(roles: &[GrantDoc]) -> Option<&str> {
    let first = roles.first()?.namespace.as_deref()?;
    roles.iter().all(|role| role.namespace.as_deref() == Some(first)).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_namespace_is_the_only_one_of_the_caller() {
        let of = |namespace: Option<&str>| GrantDoc {
            role: "submitter".to_owned(),
            namespace: namespace.map(str::to_owned),
        };
        assert_eq!(only(&[of(Some("nlp"))]), Some("nlp"));
        assert_eq!(only(&[of(Some("nlp")), of(Some("vision"))]), None);
        assert_eq!(only(&[of(Some("nlp")), of(None)]), None);
    }
}
