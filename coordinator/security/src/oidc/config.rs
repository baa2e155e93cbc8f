//! `[[oidc]]` of the configuration: an identity provider, and the roles that follow from its claims. All
//! members need the same ones, because any of them may answer a login.

use super::claims::{EMAIL, Pattern, RoleRule};
use muster_model::access::grants::{Grant, Role};
use muster_model::values::duration::Millis;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;

/// Maximum number of identity providers.
const PROVIDERS_MAX: usize = 20;
/// Maximum length of a provider's name.
const NAME_MAX: usize = 32;
/// Lifetimes of the tokens of logins: 1 minute to 30 days.
const TOKEN_LIFE: RangeInclusive<Millis> = Millis::from_secs(60)..=Millis::from_secs(30 * 86_400);

/// One `[[oidc]]`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProviderConfig {
    /// The name for `muster login --provider`. The first provider is the default.
    pub name: String,
    /// The issuer, exactly as its identity tokens name it.
    pub issuer: String,
    /// The client that is registered with the provider, or the audience of the tokens of a CI system.
    pub client_id: String,
    /// A file with the secret of the client. Public clients have none.
    pub client_secret_file: Option<PathBuf>,
    /// Default: `openid` and `email`.
    #[serde(default = "scopes")]
    pub scopes: Vec<String>,
    /// The claim with the name of the user. Default: `email`.
    #[serde(default = "user_claim")]
    pub user_claim: String,
    /// The beginning of the names of all users of this provider.
    #[serde(default)]
    pub user_prefix: String,
    /// How long a login is valid. Default: 12 h.
    #[serde(default = "token_life")]
    pub token_life: Millis,
    /// How long after a user's last login its roles count for stored jobs and subscriptions. Default: 30 days.
    #[serde(default = "role_life")]
    pub role_life: Millis,
    /// An address counts as verified if the provider does not say whether it is. Only for a provider whose users
    /// cannot choose their address.
    #[serde(default)]
    pub trust_email: bool,
    /// The port to which the provider redirects `muster login`. Default: any free one.
    pub redirect_port: Option<u16>,
    #[serde(default)]
    pub roles: Vec<RoleConfig>,
}

/// A role for all users with these claims.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoleConfig {
    /// Claims with their values. All of them must match. `*` in a value stands for any text.
    pub claims: BTreeMap<String, String>,
    pub role: String,
    /// Default: the whole cluster.
    pub namespace: Option<String>,
}

fn scopes() -> Vec<String> {
    ["openid", "email"].map(str::to_owned).to_vec()
}

fn user_claim() -> String {
    "email".to_owned()
}

fn token_life() -> Millis {
    Millis::from_secs(12 * 3_600)
}

fn role_life() -> Millis {
    Millis::from_secs(30 * 86_400)
}

/// Why the configuration of the identity providers is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OidcError {
    #[error("{0} identity providers are configured; the maximum is {PROVIDERS_MAX}")]
    TooMany(usize),
    #[error("duplicate identity provider {0:?}")]
    Twice(String),
    #[error("invalid name {0:?} of an identity provider: use 1 to {NAME_MAX} small letters, digits and `-`")]
    Name(String),
    #[error("oidc {provider:?}: issuer is {issuer:?}, which is not an https address")]
    Issuer { provider: String, issuer: String },
    #[error("oidc {0:?}: client_id is empty")]
    ClientId(String),
    #[error("oidc {provider:?}: cannot read client_secret_file {path}: {reason}")]
    Secret { provider: String, path: PathBuf, reason: String },
    #[error("oidc {0:?}: scopes lacks `openid`, so the provider would send no identity token")]
    Scopes(String),
    #[error("oidc {provider:?}: token_life is {life}; allowed are {} to {}", TOKEN_LIFE.start(), TOKEN_LIFE.end())]
    TokenLife { provider: String, life: Millis },
    #[error("oidc {0:?}: role_life is shorter than token_life")]
    RoleLife(String),
    #[error("oidc {provider:?}: {role:?} is not a role; use one of {}", Role::ALL.map(Role::as_str).join(", "))]
    Role { provider: String, role: String },
    #[error("oidc {0:?}: a role without claims would belong to every account of the provider")]
    NoClaims(String),
    #[error("oidc {provider:?}: the value {value:?} has more than one `*`")]
    Pattern { provider: String, value: String },
    #[error("oidc {provider:?}: {reason}")]
    Client { provider: String, reason: String },
}

impl OidcError {
    /// The next step for the operator.
    #[must_use]
    pub fn hint(&self) -> &'static str {
        match self {
            Self::TooMany(_) => "remove providers that are no longer used",
            Self::Twice(_) => "give each [[oidc]] its own name",
            Self::Name(_) => "for example name = \"company\"",
            Self::Issuer { .. } => {
                "write the `issuer` of the provider's .well-known/openid-configuration; http is only possible \
                on this machine"
            }
            Self::ClientId(_) => "register Muster as a client with the provider, and write its ID",
            Self::Secret { .. } => "write the secret of the client into this file, readable by the member",
            Self::Scopes(_) => "for example scopes = [\"openid\", \"email\", \"groups\"]",
            Self::TokenLife { .. } => "for example token_life = \"12h\"",
            Self::RoleLife(_) => "for example role_life = \"30d\"",
            Self::Role { .. } => "`muster role list` describes the roles",
            Self::NoClaims(_) => {
                "for example roles = [{ claims = { groups = \"ml-team\" }, role = \"submitter\" }]"
            }
            Self::Pattern { .. } => "for example claims = { email = \"*@example.com\" }",
            Self::Client { .. } => "check the certificates of public CAs on this machine",
        }
    }
}

/// Whether this is the address of an issuer. Without TLS, another machine could send its own keys.
fn is_issuer(issuer: &str) -> bool {
    let is_plain = |rest: &str| !rest.is_empty() && !rest.contains(['?', '#', ' ']);
    if let Some(rest) = issuer.strip_prefix("https://") {
        return is_plain(rest);
    }
    let Some(rest) = issuer.strip_prefix("http://") else { return false };
    let authority = rest.split('/').next().unwrap_or_default();
    // The port comes after the last colon. IPv6 addresses are in brackets.
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    is_plain(rest) && (host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()))
}

impl ProviderConfig {
    /// The rules that admit more accounts than they seem to.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let has_rule = |with: &str, without: &[&str]| {
            let mut rules = self.roles.iter().map(|role| &role.claims);
            rules.any(|claims| {
                claims.contains_key(with) && !without.iter().any(|name| claims.contains_key(*name))
            })
        };
        let is_domain = |role: &RoleConfig| {
            !role.claims.contains_key("hd") && role.claims.get(EMAIL).is_some_and(|value| value.contains('*'))
        };
        let is_google = self.issuer == "https://accounts.google.com";
        let is_github = self.issuer.starts_with("https://token.actions.githubusercontent.com");
        let all = [
            (
                is_google && self.roles.iter().any(is_domain),
                "private Google accounts with such an address; add `hd` with your domain",
            ),
            (
                is_github && has_rule("repository", &["repository_id", "repository_owner_id"]),
                "the next owner of the repository's name; add `repository_id`",
            ),
            (
                is_github && has_rule("ref", &["event_name"]),
                "`pull_request_target` from forks; add `event_name`",
            ),
            (
                has_rule("project_path", &["project_id", "namespace_id"]),
                "the next owner of the project's path; add `project_id`",
            ),
        ];
        let found = all.into_iter().filter(|(applies, _)| *applies);
        found.map(|(_, what)| format!("oidc {:?}: a rule in `roles` also admits {what}", self.name)).collect()
    }

    /// The rules for roles.
    ///
    /// # Errors
    /// A role does not exist, or its claims are invalid.
    pub(super) fn rules(&self) -> Result<Vec<RoleRule>, OidcError> {
        self.roles.iter().map(|role| self.rule(role)).collect()
    }

    fn rule(&self, rule: &RoleConfig) -> Result<RoleRule, OidcError> {
        let provider = || self.name.clone();
        let role = Role::named(&rule.role)
            .ok_or_else(|| OidcError::Role { provider: provider(), role: rule.role.clone() })?;
        if rule.claims.is_empty() {
            return Err(OidcError::NoClaims(provider()));
        }
        let claims = rule.claims.iter().map(|(claim, value)| match Pattern::parse(value) {
            Some(pattern) => Ok((claim.clone(), pattern)),
            None => Err(OidcError::Pattern { provider: provider(), value: value.clone() }),
        });
        let claims = claims.collect::<Result<_, _>>()?;
        Ok(RoleRule { claims, grant: Grant { role, namespace: rule.namespace.clone() } })
    }

    fn faults(&self) -> Vec<OidcError> {
        let (provider, mut faults) = (self.name.clone(), Vec::new());
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if !(1..=NAME_MAX).contains(&provider.len()) || !provider.bytes().all(is_plain) {
            faults.push(OidcError::Name(provider.clone()));
        }
        if !is_issuer(&self.issuer) {
            faults.push(OidcError::Issuer { provider: provider.clone(), issuer: self.issuer.clone() });
        }
        if self.client_id.is_empty() {
            faults.push(OidcError::ClientId(provider.clone()));
        }
        if !self.scopes.iter().any(|scope| scope == "openid") {
            faults.push(OidcError::Scopes(provider.clone()));
        }
        if self.role_life < self.token_life {
            faults.push(OidcError::RoleLife(provider.clone()));
        }
        if !TOKEN_LIFE.contains(&self.token_life) {
            faults.push(OidcError::TokenLife { provider, life: self.token_life });
        }
        faults.extend(self.roles.iter().filter_map(|role| self.rule(role).err()));
        faults
    }
}

/// All errors that can be found without the disk or the network.
#[must_use]
pub fn faults(providers: &[ProviderConfig]) -> Vec<OidcError> {
    if providers.len() > PROVIDERS_MAX {
        return vec![OidcError::TooMany(providers.len())];
    }
    let mut names = BTreeSet::new();
    let twice = providers.iter().filter(|provider| !names.insert(&provider.name));
    let twice: Vec<OidcError> = twice.map(|provider| OidcError::Twice(provider.name.clone())).collect();
    providers.iter().flat_map(ProviderConfig::faults).chain(twice).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
        name = "company"
        issuer = "https://id.example/realms/ml"
        client_id = "muster"
        roles = [
          { claims = { groups = "ml-team" }, role = "submitter", namespace = "vision" },
          { claims = { email = "*@example.com" }, role = "viewer" },
        ]
    "#;

    fn company() -> ProviderConfig {
        toml::from_str(FILE).expect("a provider")
    }

    #[test]
    fn oidc_defaults_suit_people() {
        let company = company();
        assert!(faults(std::slice::from_ref(&company)).is_empty());
        assert_eq!((company.user_claim.as_str(), company.token_life), ("email", Millis(12 * 3_600_000)));
        assert_eq!((company.role_life, company.trust_email), (Millis(30 * 86_400_000), false));
        let grants: Vec<String> =
            company.rules().expect("roles").iter().map(|rule| rule.grant.to_string()).collect();
        assert_eq!(grants, ["submitter in vision", "viewer"]);
    }

    #[test]
    fn oidc_configuration_errors_are_found_before_the_start() {
        let role = |claims: &[(&str, &str)], role: &str| {
            let claims = claims.iter().map(|(claim, value)| ((*claim).to_owned(), (*value).to_owned()));
            let role = RoleConfig { claims: claims.collect(), role: role.to_owned(), namespace: None };
            ProviderConfig { roles: vec![role], ..company() }
        };
        let company_name = || "company".to_owned();
        for (config, error) in [
            (
                ProviderConfig { name: "The Company".into(), ..company() },
                OidcError::Name("The Company".into()),
            ),
            (ProviderConfig { client_id: String::new(), ..company() }, OidcError::ClientId(company_name())),
            (ProviderConfig { scopes: vec!["email".into()], ..company() }, OidcError::Scopes(company_name())),
            (
                ProviderConfig { token_life: Millis(1), ..company() },
                OidcError::TokenLife { provider: company_name(), life: Millis(1) },
            ),
            (
                role(&[("groups", "a")], "root"),
                OidcError::Role { provider: company_name(), role: "root".into() },
            ),
            (role(&[], "viewer"), OidcError::NoClaims(company_name())),
            (
                role(&[("groups", "*a*")], "viewer"),
                OidcError::Pattern { provider: company_name(), value: "*a*".into() },
            ),
        ] {
            assert_eq!(faults(&[config]), [error]);
        }
        assert_eq!(faults(&[company(), company()]), [OidcError::Twice(company_name())]);
    }

    #[test]
    fn issuer_needs_tls_beyond_this_machine() {
        for good in ["https://id.example", "http://127.0.0.1:8080/x", "http://[::1]:80", "http://localhost"] {
            assert!(is_issuer(good), "{good}");
        }
        for bad in ["id.example", "http://id.example", "http://127.0.0.1.example", "https://", "https://a?b"]
        {
            assert!(!is_issuer(bad), "{bad}");
        }
    }

    #[test]
    fn google_rule_without_hd_is_a_warning() {
        assert!(company().warnings().is_empty());
        let mut google = ProviderConfig { issuer: "https://accounts.google.com".into(), ..company() };
        assert!(google.warnings()[0].contains("`hd`"));
        google.roles[1].claims.insert("hd".into(), "example.com".into());
        assert!(google.warnings().is_empty());
    }
}
