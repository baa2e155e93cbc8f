//! The context that `muster cluster restore` writes. The selected context changes only if its cluster
//! does not answer, because the restore may be a test beside the running cluster.

use crate::commands::daemon::coordinator;
use crate::commands::daemon::member_context::Learned;
use muster_client::context::{Context, Contexts};
use muster_client::failure::Failure;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::net::TcpStream;

/// Time limit for a connection to a member of another cluster. It covers one lost packet.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);

/// Writes the context of the restored cluster `cluster`, as `named` or else as `default`.
///
/// # Errors
/// The contexts cannot be read or written.
pub async fn write(named: Option<&str>, cluster: &str, context: Context) -> Result<Learned, Failure> {
    let known = Contexts::load()?;
    let mut silent = BTreeSet::new();
    for name in named.into_iter().chain(known.current.as_deref()) {
        let Some(other) = known.contexts.get(name) else { continue };
        if !answers(&other.addresses).await {
            silent.insert(name.to_owned());
        }
    }
    let mut written = None;
    Contexts::update(|contexts| written = Some(insert(contexts, named, cluster, context, &silent)))?;
    written.ok_or_else(|| Failure::new("INTERNAL", "the context was not written"))
}

/// `silent` are the contexts whose clusters do not answer.
fn insert(
    contexts: &mut Contexts,
    named: Option<&str>,
    cluster: &str,
    context: Context,
    silent: &BTreeSet<String>,
) -> Learned {
    let wanted = named.unwrap_or(coordinator::CONTEXT);
    // Only the context has the token of its cluster, so it is replaced only if the user names it and
    // the cluster does not answer.
    let is_free = !contexts.contexts.contains_key(wanted) || (named.is_some() && silent.contains(wanted));
    let name = if is_free { wanted } else { cluster }.to_owned();
    let answers = |current: &String| contexts.contexts.contains_key(current) && !silent.contains(current);
    let current = contexts.current.clone().filter(answers).unwrap_or_else(|| name.clone());
    contexts.contexts.insert(name.clone(), context);
    contexts.current = Some(current.clone());
    Learned { name, is_new: true, current: Some(current) }
}

/// Whether a member accepts connections at one of these addresses.
async fn answers(addresses: &[String]) -> bool {
    let connect = |address: String| async move {
        let connected = tokio::time::timeout(ANSWERS_WITHIN, TcpStream::connect(address)).await;
        matches!(connected, Ok(Ok(_)))
    };
    futures::future::join_all(addresses.iter().cloned().map(connect)).await.contains(&true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn context(port: u16) -> Context {
        Context { addresses: vec![format!("127.0.0.1:{port}")], token: port.to_string(), tls: None }
    }

    /// Contexts with the selected cluster `default` and the cluster `test`.
    fn two() -> Contexts {
        let contexts = [("default".to_owned(), context(1)), ("test".to_owned(), context(2))];
        Contexts { current: Some("default".into()), contexts: contexts.into() }
    }

    #[test]
    fn restored_context_is_selected_only_if_the_selected_cluster_is_silent() {
        let cases: [(Option<&str>, &[&str], &str, &str); 6] = [
            (None, &[], "c0ffee", "default"),
            (None, &["default"], "c0ffee", "c0ffee"),
            (Some("new"), &[], "new", "default"),
            (Some("test"), &[], "c0ffee", "default"),
            (Some("test"), &["test"], "test", "default"),
            (Some("default"), &["default"], "default", "default"),
        ];
        for (named, silent, name, current) in cases {
            let mut contexts = two();
            let silent = silent.iter().map(|name| (*name).to_owned()).collect();
            let learned = insert(&mut contexts, named, "c0ffee", context(3), &silent);
            let expected = Learned { name: name.into(), is_new: true, current: Some(current.into()) };
            assert_eq!(learned, expected, "{named:?} {silent:?}");
            assert_eq!((&contexts.contexts[name], contexts.current.as_deref()), (&context(3), Some(current)));
        }
    }

    #[test]
    fn restored_context_is_selected_if_there_is_no_other() {
        let (mut contexts, silent) = (Contexts::default(), BTreeSet::new());
        let learned = insert(&mut contexts, None, "c0ffee", context(3), &silent);
        assert_eq!(learned.line(), "context `default` was written and is selected");
    }
}
