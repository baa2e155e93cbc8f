//! What the claims of an identity token say: whether it is valid now and for this cluster, who the user is,
//! and which roles follow. Out of scope: the signature (`token`).

use super::config::ProviderConfig;
use super::error::{Mismatch, TokenFault};
use muster_model::access::grants::Grant;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// The content of an identity token.
pub type Claims = Map<String, Value>;

/// How far the clocks of the provider and of this member may differ, seconds.
const LEEWAY: i64 = 60;
pub const EMAIL: &str = "email";
pub const VERIFIED: &str = "email_verified";
/// Maximum length of the name of a user, in bytes. It fits the names of repositories, whose jobs log in too.
pub const USER_MAX: usize = 128;

/// A value of a claim. `*` in it stands for any text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern {
    start: String,
    /// What comes after the `*`. `None` for the exact value `start`.
    end: Option<String>,
}

impl Pattern {
    /// `None` if the text has more than one `*`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (start, end) = match text.split_once('*') {
            Some((start, end)) => (start, Some(end.to_owned())),
            None => (text, None),
        };
        let is_simple = end.as_ref().is_none_or(|end| !end.contains('*'));
        is_simple.then(|| Self { start: start.to_owned(), end })
    }

    fn fits(&self, text: &str) -> bool {
        match &self.end {
            None => text == self.start,
            Some(end) => text.strip_prefix(&self.start).is_some_and(|rest| rest.ends_with(end)),
        }
    }
}

/// A role that users with certain claims have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoleRule {
    /// All of these claims must have their value.
    pub claims: Vec<(String, Pattern)>,
    pub grant: Grant,
}

/// The value of a claim. A dot separates the keys of nested objects, unless the whole name is a key.
fn find<'a>(claims: &'a Claims, name: &str) -> Option<&'a Value> {
    claims.get(name).or_else(|| {
        let (first, rest) = name.split_once('.')?;
        find(claims.get(first)?.as_object()?, rest)
    })
}

/// Whether a value, or one in a list, fits.
fn has(value: &Value, pattern: &Pattern) -> bool {
    match value {
        Value::String(text) => pattern.fits(text),
        Value::Array(values) => values.iter().any(|value| !value.is_array() && has(value, pattern)),
        Value::Bool(_) | Value::Number(_) => pattern.fits(&value.to_string()),
        Value::Null | Value::Object(_) => false,
    }
}

/// Whether the provider has not verified the address in the claim `email`. With some providers, users can
/// enter any address.
fn has_unverified_email(claims: &Claims) -> bool {
    // Some providers send a text.
    let is_true = |value: &Value| value.as_bool() == Some(true) || value.as_str() == Some("true");
    claims.contains_key(EMAIL) && !claims.get(VERIFIED).is_some_and(is_true)
}

/// Lets an address count as verified if the claims say nothing about it, and the provider has `trust_email`.
pub fn trust_email(config: &ProviderConfig, claims: &mut Claims) {
    if config.trust_email {
        claims.entry(VERIFIED).or_insert(Value::Bool(true));
    }
}

/// The roles that follow from the claims.
#[must_use]
pub fn grants(rules: &[RoleRule], claims: &Claims) -> BTreeSet<Grant> {
    let is_unverified = has_unverified_email(claims);
    let counts = |name: &str| name != EMAIL || !is_unverified;
    let fits = |rule: &&RoleRule| {
        rule.claims.iter().all(|(name, pattern)| {
            counts(name) && find(claims, name).is_some_and(|value| has(value, pattern))
        })
    };
    rules.iter().filter(fits).map(|rule| rule.grant.clone()).collect()
}

/// Whether all claims are present that decide who the user is and which roles follow.
#[must_use]
pub fn is_complete(config: &ProviderConfig, rules: &[RoleRule], claims: &Claims) -> bool {
    let of_rules = rules.iter().flat_map(|rule| rule.claims.iter().map(|(name, _)| name));
    of_rules.chain([&config.user_claim]).all(|name| find(claims, name).is_some())
        && !lacks_verification(config, claims)
}

/// Whether the address decides the name or a role, and the claims do not say whether it is verified.
#[must_use]
pub fn lacks_verification(config: &ProviderConfig, claims: &Claims) -> bool {
    let decides =
        config.user_claim == EMAIL || config.roles.iter().any(|role| role.claims.contains_key(EMAIL));
    decides && claims.contains_key(EMAIL) && !claims.contains_key(VERIFIED)
}

/// Adds the claims that only the provider's answer about the user has.
pub fn complete(claims: &mut Claims, mut more: Claims) {
    // The answer may be about another user if the access token was exchanged.
    if more.get("sub") != claims.get("sub") {
        return;
    }
    let address = |of: &Claims| of.get(EMAIL).and_then(Value::as_str).map(str::to_lowercase);
    // The verification of another address proves nothing.
    if more.contains_key(VERIFIED)
        && address(claims).zip(address(&more)).is_some_and(|(own, other)| own != other)
    {
        more.insert(VERIFIED.to_owned(), Value::Bool(false));
    }
    for (name, value) in more {
        claims.entry(name).or_insert(value);
    }
}

/// Why a rule that seems to fit does not.
#[must_use]
pub fn mismatch(rules: &[RoleRule], claims: &Claims) -> Option<Mismatch> {
    rules.iter().flat_map(|rule| &rule.claims).find_map(|(name, pattern)| {
        let Some(value) = find(claims, name) else {
            let is_elsewhere = claims.get("_claim_names").is_some_and(|names| names.get(name).is_some())
                || (name == "groups" && claims.contains_key("hasgroups"));
            return is_elsewhere.then(|| Mismatch::Overage(name.clone()));
        };
        if has(value, pattern) {
            return (name == EMAIL && has_unverified_email(claims)).then_some(Mismatch::Unverified);
        }
        let small = Pattern {
            start: pattern.start.to_lowercase(),
            end: pattern.end.as_deref().map(str::to_lowercase),
        };
        let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        let found = values.iter().filter_map(Value::as_str).find(|text| small.fits(&text.to_lowercase()))?;
        Some(Mismatch::Case { claim: name.clone(), value: super::error::words(found) })
    })
}

/// A valid name of a user for any text. Each other byte becomes `~` and its code, and a long name ends with `~~`
/// and a hash, so different texts never get the same name.
fn encoded(text: &str) -> String {
    let part = |byte: u8| {
        let is_plain = byte.is_ascii_alphanumeric() || b"-_.@+/:".contains(&byte);
        if is_plain { char::from(byte).to_string() } else { format!("~{byte:02X}") }
    };
    let name: String = text.bytes().map(part).collect();
    if name.len() <= USER_MAX {
        return name;
    }
    let hash = blake3::hash(text.as_bytes()).to_hex();
    format!("{}~~{hash}", &name[..USER_MAX - 2 - hash.len()])
}

/// The name of the user.
///
/// # Errors
/// The claim is missing, or the provider has not verified the address.
pub fn user(config: &ProviderConfig, claims: &Claims) -> Result<String, TokenFault> {
    let name = &config.user_claim;
    let missing = || TokenFault::NoClaim(name.clone());
    let user = find(claims, name).and_then(Value::as_str).filter(|user| !user.is_empty());
    let user = user.ok_or_else(missing)?;
    if name == EMAIL && has_unverified_email(claims) {
        return Err(TokenFault::Unverified(user.to_owned()));
    }
    Ok(encoded(&format!("{}{user}", config.user_prefix)))
}

/// Checks that a token with these claims is valid at `now` (seconds since 1970) for this cluster. Returns
/// its end. `nonce`: that of the login, if it has one.
///
/// # Errors
/// The first fault.
pub fn check(
    config: &ProviderConfig,
    claims: &Claims,
    now: i64,
    nonce: Option<&str>,
) -> Result<i64, TokenFault> {
    let text = |name: &str| claims.get(name).and_then(Value::as_str);
    let issuer = text("iss").unwrap_or_default();
    if issuer != config.issuer {
        return Err(TokenFault::Issuer { found: issuer.to_owned(), expected: config.issuer.clone() });
    }
    let audiences: Vec<&str> = match claims.get("aud") {
        Some(Value::String(audience)) => vec![audience.as_str()],
        Some(Value::Array(audiences)) => audiences.iter().filter_map(Value::as_str).collect(),
        _ => Vec::new(),
    };
    // A token for several clients names the one that requested it.
    let is_for_other = audiences.len() > 1 && text("azp").is_some_and(|client| client != config.client_id);
    if !audiences.contains(&config.client_id.as_str()) || is_for_other {
        return Err(TokenFault::Audience { found: audiences.join(", "), expected: config.client_id.clone() });
    }
    let time = |name: &str| claims.get(name).and_then(seconds);
    let expires = time("exp").ok_or_else(|| TokenFault::NoClaim("exp".to_owned()))?;
    let end = expires.saturating_add(LEEWAY);
    if now >= end {
        return Err(TokenFault::Expired { seconds: now.saturating_sub(expires) });
    }
    let begins = time("nbf").max(time("iat")).unwrap_or(now);
    if begins > now.saturating_add(LEEWAY) {
        return Err(TokenFault::TooEarly { seconds: begins.saturating_sub(now) });
    }
    if nonce.is_some() && text("nonce") != nonce {
        return Err(TokenFault::Nonce);
    }
    if text("sub").is_none_or(str::is_empty) {
        return Err(TokenFault::NoClaim("sub".to_owned()));
    }
    Ok(end)
}

/// A time in seconds since 1970, which may have a fraction.
fn seconds(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| value.as_f64().map(|seconds| seconds as i64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::access::grants::Role;
    use serde_json::json;

    const NOW: i64 = 1_800_000_000;

    fn config() -> ProviderConfig {
        let file = "name = 'c'\nissuer = 'https://id.example'\nclient_id = 'muster'\n";
        toml::from_str(file).expect("a provider")
    }

    /// The claims of a valid token, with these changes. `null` removes one.
    fn claims(changes: Value) -> Claims {
        let mut claims = json!({
            "iss": "https://id.example", "aud": "muster", "sub": "7", "exp": NOW + 300, "iat": NOW,
            "nonce": "n", "email": "ann@example.com", "email_verified": true,
        });
        let all = claims.as_object_mut().expect("an object");
        all.extend(changes.as_object().cloned().unwrap_or_default());
        all.iter().filter(|(_, value)| !value.is_null()).map(|(n, v)| (n.clone(), v.clone())).collect()
    }

    #[test]
    fn claims_are_checked_for_issuer_audience_time_and_nonce() {
        let check = |changes: Value| check(&config(), &claims(changes), NOW, Some("n"));
        for good in [
            json!({}),
            json!({ "aud": ["other", "muster"], "azp": "muster" }),
            json!({ "exp": NOW - 59 }),
            json!({ "iat": NOW + 59 }),
            json!({ "exp": (NOW + 9) as f64 + 0.5 }),
        ] {
            assert_eq!(check(good.clone()).map(drop), Ok(()), "{good}");
        }
        assert_eq!(check(json!({})), Ok(NOW + 360), "with the leeway");
        let audience = |found: &str| TokenFault::Audience { found: found.into(), expected: "muster".into() };
        for (bad, fault) in [
            (
                json!({ "iss": "https://evil.example" }),
                TokenFault::Issuer {
                    found: "https://evil.example".into(),
                    expected: "https://id.example".into(),
                },
            ),
            (json!({ "aud": "other" }), audience("other")),
            (json!({ "aud": null }), audience("")),
            (json!({ "aud": ["other", "muster"], "azp": "other" }), audience("other, muster")),
            (json!({ "exp": NOW - 60 }), TokenFault::Expired { seconds: 60 }),
            (json!({ "exp": null }), TokenFault::NoClaim("exp".into())),
            (json!({ "nbf": NOW + 61 }), TokenFault::TooEarly { seconds: 61 }),
            (json!({ "nonce": "m" }), TokenFault::Nonce),
            (json!({ "nonce": null }), TokenFault::Nonce),
            (json!({ "sub": "" }), TokenFault::NoClaim("sub".into())),
        ] {
            assert_eq!(check(bad.clone()).map(drop), Err(fault), "{bad}");
        }
    }

    #[test]
    fn user_of_a_token_needs_a_verified_address() {
        let user = |changes: Value| user(&config(), &claims(changes));
        assert_eq!(user(json!({})).as_deref(), Ok("ann@example.com"));
        assert_eq!(user(json!({ "email_verified": "true" })).as_deref(), Ok("ann@example.com"));
        for unverified in [json!(false), json!("false"), json!(0), Value::Null] {
            let fault = TokenFault::Unverified("ann@example.com".into());
            assert_eq!(user(json!({ "email_verified": unverified })), Err(fault));
        }
        assert_eq!(user(json!({ "email": null })), Err(TokenFault::NoClaim("email".into())));
        let config = ProviderConfig { user_claim: "sub".into(), user_prefix: "ci-".into(), ..config() };
        assert_eq!(super::user(&config, &claims(json!({}))).as_deref(), Ok("ci-7"));
    }

    #[test]
    fn trust_email_replaces_only_a_missing_verification() {
        for (is_trusted, verified, is_accepted) in
            [(false, Value::Null, false), (true, Value::Null, true), (true, json!(false), false)]
        {
            let config = ProviderConfig { trust_email: is_trusted, ..config() };
            let mut claims = claims(json!({ "email_verified": verified }));
            trust_email(&config, &mut claims);
            assert_eq!(user(&config, &claims).is_ok(), is_accepted, "{claims:?}");
        }
    }

    #[test]
    fn roles_follow_from_all_claims_of_a_rule() {
        let rule = |claims: &[(&str, &str)], role| RoleRule {
            claims: claims
                .iter()
                .map(|(n, v)| ((*n).to_owned(), Pattern::parse(v).expect("one *")))
                .collect(),
            grant: Grant::everywhere(role),
        };
        let rules = [
            rule(&[("groups", "ml")], Role::Submitter),
            rule(&[("realm.roles", "admin"), ("email", "*@example.com")], Role::Admin),
            rule(&[("https://x.example/level", "7")], Role::Operator),
        ];
        let roles = |changes: Value| {
            let grants = grants(&rules, &claims(changes));
            grants.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(roles(json!({})), "");
        assert_eq!(roles(json!({ "groups": ["all", "ml"] })), "submitter");
        assert_eq!(roles(json!({ "groups": ["all", ["ml"]] })), "", "a nested list");
        assert_eq!(roles(json!({ "groups": "ml-guests", "https://x.example/level": 7 })), "operator");
        assert_eq!(roles(json!({ "realm": { "roles": ["admin"] } })), "admin");
        assert_eq!(roles(json!({ "realm": { "roles": ["admin"] }, "email": "ann@example.com.evil" })), "");
        assert_eq!(roles(json!({ "realm": { "roles": ["admin"] }, "email_verified": false })), "");
        assert_eq!(roles(json!({ "realm": { "roles": ["admin"] }, "email_verified": null })), "");
        assert_eq!(roles(json!({ "groups": "ml", "email_verified": false })), "submitter");
        assert!(!is_complete(&config(), &rules, &claims(json!({}))));
        assert!(is_complete(
            &config(),
            &rules[..1],
            &claims(json!({ "groups": [], "email_verified": true }))
        ));
    }

    #[test]
    fn email_verified_is_read_from_userinfo_if_the_token_lacks_it() {
        assert!(!is_complete(&config(), &[], &claims(json!({ "email_verified": null }))));
        for (answer, is_verified) in [
            (json!({ "email_verified": true }), true),
            (json!({ "email_verified": false }), false),
            (json!({ "email_verified": null }), false),
            (json!({ "email_verified": true, "email": "eve@example.org" }), false),
        ] {
            let mut thin = claims(json!({ "email_verified": null }));
            complete(&mut thin, claims(answer));
            assert_eq!(user(&config(), &thin).is_ok(), is_verified, "{thin:?}");
        }
    }

    #[test]
    fn user_names_of_different_subjects_differ() {
        assert_eq!(
            ["auth0|65", "auth0~7C65", "a#EXT#@b"].map(encoded),
            ["auth0~7C65", "auth0~7E7C65", "a~23EXT~23@b"]
        );
        let [a, b] = [254, 255].map(|length| encoded(&"x".repeat(length)));
        assert!(a != b && a.len() == USER_MAX);
    }

    #[test]
    fn group_overage_and_capitals_are_named() {
        let rules = [("groups", "ml"), ("email", "*@example.com")].map(|(name, value)| RoleRule {
            claims: vec![(name.to_owned(), Pattern::parse(value).expect("one *"))],
            grant: Grant::everywhere(Role::Viewer),
        });
        let why = |changes: Value| mismatch(&rules, &claims(changes));
        assert_eq!(why(json!({ "email": "ann@example.org" })), None);
        assert_eq!(
            why(json!({ "_claim_names": { "groups": "src1" } })),
            Some(Mismatch::Overage("groups".into()))
        );
        let case = Mismatch::Case { claim: "email".into(), value: "Ann@Example.com".into() };
        assert_eq!(why(json!({ "email": "Ann@Example.com" })), Some(case));
    }
}
