//! Why a login is refused. No message contains a token, a code or a secret.

const UNVERIFIED_HINT: &str = "verify the address with the provider, then log in again; a provider that never sends \
    `email_verified` needs another `user_claim`, or `trust_email = true` in `[[oidc]]`";

/// Maximum length of text from a provider or a token in a message, characters.
const WORDS_MAX: usize = 200;

/// What is wrong with an identity token. The messages continue `the identity token …`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenFault {
    #[error("is not a JSON Web Token")]
    NotAToken,
    #[error("has {0} bytes; the maximum is {max}", max = super::token::TOKEN_MAX)]
    TooLong(usize),
    #[error("has no signature")]
    Unsigned,
    #[error("is signed with {0:?}; only RS256, ES256 and EdDSA are accepted")]
    Algorithm(String),
    #[error("needs the extension {0:?}, which is not supported")]
    Extension(String),
    #[error("is signed with a key that the provider does not publish")]
    UnknownKey,
    #[error("has a wrong signature")]
    Signature,
    #[error("is from {found:?}, not from {expected:?}")]
    Issuer { found: String, expected: String },
    #[error("is for {found:?}, not for {expected:?}")]
    Audience { found: String, expected: String },
    #[error("expired {seconds} s ago")]
    Expired { seconds: i64 },
    #[error("is only valid in {seconds} s")]
    TooEarly { seconds: i64 },
    #[error("belongs to another login")]
    Nonce,
    #[error("has no claim {0:?}")]
    NoClaim(String),
    #[error("has the address {0}, which the provider has not verified")]
    Unverified(String),
    #[error("does not say whether its address is verified")]
    Thin,
    #[error("was already used")]
    Used,
}

impl TokenFault {
    fn hint(&self) -> &'static str {
        match self {
            Self::NotAToken | Self::TooLong(_) => {
                "send the identity token (`id_token`) of the provider, not its access token"
            }
            Self::Unsigned | Self::Algorithm(_) | Self::Extension(_) => {
                "choose RS256 or ES256 for the identity tokens of this client, in the settings of the provider"
            }
            Self::UnknownKey | Self::Signature => {
                "request a new token; if that fails too, check `issuer` in `[[oidc]]`"
            }
            Self::Issuer { .. } => "write the issuer of the token into `[[oidc]]` of every member",
            Self::Audience { .. } => "request a token whose audience is the `client_id` in `[[oidc]]`",
            Self::Expired { .. } | Self::Nonce => "log in again: muster login",
            Self::TooEarly { .. } => "correct the clock of the member: `muster doctor` checks it",
            Self::NoClaim(_) => {
                "add the scope for this claim to `scopes` in `[[oidc]]`, or name another `user_claim`"
            }
            Self::Unverified(_) => UNVERIFIED_HINT,
            Self::Thin => "log in with --browser or --device, so that the member can ask the provider",
            Self::Used => "log in once in each CI job, or request another identity token",
        }
    }
}

/// Why a rule for a role does not match.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    #[error("the provider has left out the claim {0:?}, because it has too many values (overage)")]
    Overage(String),
    #[error("the claim {claim:?} is {value:?}, which differs from a rule in upper and lower case")]
    Case { claim: String, value: String },
    #[error("the provider has not verified the address")]
    Unverified,
}

impl Mismatch {
    fn hint(&self) -> &'static str {
        match self {
            Self::Overage(_) => "let the provider send only the groups that are assigned to this application",
            Self::Case { .. } => "add a rule with this spelling to `roles` in `[[oidc]]`",
            Self::Unverified => UNVERIFIED_HINT,
        }
    }
}

/// Why a login is refused or fails.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    #[error("this cluster has no identity provider")]
    NoProvider,
    #[error("no identity provider {name:?}; existing ones: {known}")]
    UnknownProvider { name: String, known: String },
    /// `what` is as in `device logins`.
    #[error("the identity provider {provider} does not support {what}")]
    Unsupported { provider: String, what: &'static str },
    #[error("the identity token {0}")]
    Token(#[from] TokenFault),
    /// The provider is unreachable or answers nonsense.
    #[error("{0}")]
    Unavailable(String),
    #[error("too many logins with {0} at the same time")]
    Busy(String),
    /// The provider rejects this client, the user or the code.
    #[error("the identity provider {provider} rejects the login: {reason}")]
    Rejected { provider: String, reason: String },
    #[error("the login took too long, so its code has expired")]
    TooLate,
    #[error("the login has no proof: no identity token and no code")]
    NoProof,
    /// The browser has no cookie of this login, or another page has sent it here.
    #[error("this browser did not begin the login")]
    OtherBrowser,
    #[error("{0} has no role in this cluster")]
    NoRole(String),
    #[error("{user} has no role in this cluster: {cause}")]
    Unmatched { user: String, cause: Mismatch },
    #[error("the name {user} belongs to another account of an identity provider")]
    OtherAccount { user: String, provider: String, subject: Option<String> },
    #[error("the name {0:?} is reserved for the first user of the cluster")]
    Reserved(String),
}

impl LoginError {
    /// The stable code for programs.
    #[must_use]
    pub fn code(&self) -> &'static str {
        if self.is_outage() { "IDENTITY_PROVIDER_UNAVAILABLE" } else { "LOGIN_REFUSED" }
    }

    /// Whether the same login may succeed later.
    #[must_use]
    pub fn is_outage(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::Busy(_))
    }

    /// The next step for the user.
    #[must_use]
    pub fn hint(&self) -> String {
        let text = match self {
            Self::NoProvider => {
                "ask an admin for a token, and write it into a context: muster context create --token-file FILE"
            }
            Self::UnknownProvider { .. } => "choose one with --provider",
            Self::Unsupported { .. } => {
                "try `muster login --device` or `muster login --browser`, or choose another --provider"
            }
            Self::Token(fault) => fault.hint(),
            Self::Unavailable(_) => {
                "retry when the members can reach the provider; existing logins and tokens stay valid"
            }
            Self::Busy(_) => "retry in a few seconds",
            Self::Rejected { .. } => {
                "log in again; if that fails too, compare the client in `[[oidc]]` with the settings of the \
                 provider"
            }
            Self::TooLate | Self::NoProof | Self::OtherBrowser => "log in again",
            Self::NoRole(user) => {
                return format!(
                    "an admin gives one with `muster role grant {user} ROLE`, or to a group with `roles` in \
                     `[[oidc]]`"
                );
            }
            Self::Unmatched { cause, .. } => cause.hint(),
            Self::OtherAccount { user, provider, subject } => {
                let quoted = subject.as_ref().map(|subject| subject.replace('\'', r"'\''"));
                let option = quoted.map_or("--any-subject".to_owned(), |text| format!("--subject '{text}'"));
                return format!(
                    "if both are the same user, an admin runs: muster user link {user} --provider {provider} {option}"
                );
            }
            Self::Reserved(_) => "set `user_claim` or `user_prefix` in `[[oidc]]`",
        };
        text.to_owned()
    }
}

/// Text of a provider for a message: one line of limited length.
#[must_use]
pub fn words(text: &str) -> String {
    let mut chars = text.trim().chars().map(|c| if c.is_control() { ' ' } else { c });
    let mut words: String = chars.by_ref().take(WORDS_MAX).collect();
    if chars.next().is_some() {
        words.push('…');
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_error_names_cause_and_next_step() {
        let error = LoginError::from(TokenFault::Expired { seconds: 90 });
        assert_eq!(error.to_string(), "the identity token expired 90 s ago");
        assert_eq!((error.code(), error.hint().as_str()), ("LOGIN_REFUSED", "log in again: muster login"));
        let away = LoginError::Unavailable("company: no answer".to_owned());
        assert_eq!((away.code(), away.is_outage()), ("IDENTITY_PROVIDER_UNAVAILABLE", true));
        assert!(LoginError::NoRole("ann".to_owned()).hint().contains("`muster role grant ann ROLE`"));
    }

    #[test]
    fn text_of_a_provider_is_one_short_line() {
        assert_eq!(words(" bad\r\ncode "), "bad  code");
        assert_eq!(words(&"x".repeat(WORDS_MAX + 1)), format!("{}…", "x".repeat(WORDS_MAX)));
    }
}
