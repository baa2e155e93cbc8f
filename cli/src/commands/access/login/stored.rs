//! The context with the token of a login. A login replaces the token of an earlier one, but never one that an
//! admin has created, because the cluster cannot show that again.

use muster_client::context::{Context, Contexts};
use muster_client::failure::Failure;
use muster_security::access::user_token::{LOGIN_LETTER, parse};

/// Whether this is the token of a login.
#[must_use]
pub fn is_of_login(token: &str) -> bool {
    parse(token).is_some_and(|parts| parts.id.starts_with(LOGIN_LETTER))
}

/// Writes the token into the context `name`, or into a new one if that has another token. Selects it and
/// returns its name.
///
/// # Errors
/// The directory cannot be written.
pub fn write(name: &str, context: Context, token: &str) -> Result<String, Failure> {
    let mut written = String::new();
    let context = Context { token: token.to_owned(), ..context };
    Contexts::update(|contexts| written = insert(contexts, name, context))?;
    Ok(written)
}

fn insert(contexts: &mut Contexts, name: &str, context: Context) -> String {
    let is_same = |known: &Context| known.addresses.iter().any(|address| context.addresses.contains(address));
    let is_free = |name: &String| {
        let known = contexts.contexts.get(name);
        known.is_none_or(|known| known.token.is_empty() || (is_of_login(&known.token) && is_same(known)))
    };
    let mut names = std::iter::once(name.to_owned()).chain((2_u64..).map(|n| format!("{name}-{n}")));
    let name = names.find(is_free).unwrap_or_else(|| name.to_owned());
    contexts.contexts.insert(name.clone(), context);
    contexts.current = Some(name.clone());
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    fn context(port: u16, token: &str) -> Context {
        Context { addresses: vec![format!("127.0.0.1:{port}")], token: token.into(), tls: None }
    }

    #[test]
    fn login_replaces_only_the_token_of_an_earlier_one() {
        let mut contexts = Contexts::default();
        contexts.contexts.insert("default".into(), context(1, "mu.admin.00"));
        let mut log_in = |port, token| insert(&mut contexts, "default", context(port, token));
        assert_eq!(log_in(1, "mt.ann.l1.00"), "default-2", "the token of the first user stays");
        assert_eq!(log_in(1, "mt.ann.l2.00"), "default-2");
        assert_eq!(log_in(2, "mt.ann.l3.00"), "default-3", "another cluster");
        assert_eq!(contexts.current.as_deref(), Some("default-3"));
        assert_eq!(contexts.contexts["default-2"], context(1, "mt.ann.l2.00"));
        contexts.contexts.insert("ci".into(), context(1, ""));
        assert_eq!(insert(&mut contexts, "ci", context(1, "mt.ann.l4.00")), "ci", "logged out");
        assert!(!is_of_login("mt.ann.4f9a2c1e07.00") && !is_of_login("mu.admin.00"));
    }
}
