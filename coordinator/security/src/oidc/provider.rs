//! One identity provider: its addresses and keys, and the calls of a login. Every member makes them itself,
//! so the command line needs neither the secret of the client nor access to the provider.
//!
//! Addresses and keys are cached. If the provider is away, members use the old ones for a day; tokens and
//! sessions that exist never need the provider.

use super::attempt::Attempt;
use super::claims::{self, Claims, RoleRule};
use super::config::{OidcError, ProviderConfig};
use super::device_request::{DeviceCode, DeviceRequest};
use super::error::{LoginError, Mismatch, TokenFault, words};
use super::keys::{self, Key};
use super::token::Unverified;
use super::web::{WebAnswer, WebClient, WebError};
use form_urlencoded::Serializer;
use muster_model::access::grants::Grant;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout};

/// How long addresses and keys are used without a new look.
const FRESH: Duration = Duration::from_secs(600);
/// How long they are used while the provider is away.
const KEPT: Duration = Duration::from_secs(86_400);
/// Minimum interval between two looks for a new key, because everyone can send tokens with unknown keys.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// Time limit for one call to the provider.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// Maximum number of logins with a provider at the same time on this member. Others wait for a second.
const PARALLEL: usize = 16;
const WAIT: Duration = Duration::from_secs(1);
/// Interval between two questions about a device login, unless the provider sends another one (RFC 8628).
const INTERVAL: Duration = Duration::from_secs(5);
/// By how much the interval grows each time the provider asks for that.
const SLOWER: Duration = Duration::from_secs(5);

/// An identity provider.
pub struct Provider {
    config: ProviderConfig,
    rules: Vec<RoleRule>,
    secret: Option<String>,
    web: WebClient,
    kept: Mutex<Kept>,
    places: Semaphore,
}

/// The result of the last looks.
#[derive(Default)]
struct Kept {
    known: Option<Arc<Known>>,
    /// The last look, if it failed.
    failed: Option<(Instant, LoginError)>,
}

/// What the provider publishes.
struct Known {
    about: About,
    keys: Vec<Key>,
    read: Instant,
}

/// The document `.well-known/openid-configuration`. CI systems have only keys.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct About {
    issuer: String,
    jwks_uri: String,
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    device_authorization_endpoint: Option<String>,
    userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// A login that the user completes on any device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceLogin {
    /// Identifies the login in further calls.
    pub code: String,
    /// What the user types at `url`.
    pub user_code: String,
    pub url: String,
    /// The same page with the code, if the provider has one.
    pub url_with_code: String,
    pub interval: Duration,
    pub valid: Duration,
}

#[derive(Deserialize)]
struct DeviceAnswer {
    device_code: String,
    user_code: String,
    verification_uri: Option<String>,
    /// The name that Google has for it.
    verification_url: Option<String>,
    #[serde(default)]
    verification_uri_complete: String,
    expires_in: u64,
    interval: Option<u64>,
}

/// What proves a login.
pub enum Proof {
    /// An identity token, as CI systems create them.
    Token(String),
    /// The code of a [`DeviceLogin`].
    Device(String),
    /// The code of a redirect to `redirect_uri`.
    Browser { code: String, redirect_uri: String, attempt: Attempt },
}

/// The tokens of the provider.
#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    access_token: Option<String>,
}

/// An error of the provider (RFC 6749).
#[derive(Default, Deserialize)]
#[serde(default)]
struct Refusal {
    error: String,
    error_description: String,
}

impl Proof {
    /// Identifies an identity token, which can log in only once. Codes of the provider are valid once anyway.
    #[must_use]
    pub fn id(&self) -> Option<String> {
        let Self::Token(token) = self else { return None };
        // Another signature can be valid for the same token.
        let signed = token.trim().rsplit_once('.').map_or(token.as_str(), |(signed, _)| signed);
        Some(blake3::hash(signed.as_bytes()).to_hex().to_string())
    }
}

/// A verified user of the provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verified {
    pub user: String,
    pub grants: BTreeSet<Grant>,
    /// When the identity token ends, in seconds since 1970.
    pub end: i64,
    /// The claim `sub`.
    pub subject: String,
    /// Why the user may lack a role.
    pub mismatch: Option<Mismatch>,
}

/// The state of a login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    Done(Verified),
    /// The user has not confirmed a device login yet. The interval between two questions grows by this
    /// time.
    Pending(Duration),
}

fn form(fields: &[(&str, &str)]) -> String {
    Serializer::new(String::new()).extend_pairs(fields.iter().copied()).finish()
}

impl Provider {
    /// Prepares a provider without a network call.
    ///
    /// # Errors
    /// The roles are invalid, or the file with the secret cannot be read.
    pub fn open(config: &ProviderConfig) -> Result<Self, OidcError> {
        let provider = || config.name.clone();
        let secret = match &config.client_secret_file {
            None => None,
            Some(path) => Some(std::fs::read_to_string(path).map_err(|error| OidcError::Secret {
                provider: provider(),
                path: path.clone(),
                reason: error.to_string(),
            })?),
        };
        let web = WebClient::new();
        Ok(Self {
            rules: config.rules()?,
            secret: secret.map(|secret| secret.trim().to_owned()),
            web: web.map_err(|error| OidcError::Client {
                provider: provider(),
                reason: format!("HTTP client: {error}"),
            })?,
            config: config.clone(),
            kept: Mutex::default(),
            places: Semaphore::new(PARALLEL),
        })
    }

    #[must_use]
    pub fn config(&self) -> &ProviderConfig {
        &self.config
    }

    /// The page where a user logs in with a browser, without the parameter `redirect_uri`.
    ///
    /// # Errors
    /// The provider is away, or has no such page.
    pub async fn page(&self, attempt: &Attempt) -> Result<String, LoginError> {
        let known = self.known(FRESH).await?;
        let page = self.endpoint(known.about.authorization_endpoint.as_ref(), "logins in a browser")?;
        let (state, nonce, challenge) = (attempt.state(), attempt.nonce(), attempt.challenge());
        let scope = self.config.scopes.join(" ");
        let query = form(&[
            ("response_type", "code"),
            ("client_id", self.config.client_id.as_str()),
            ("scope", scope.as_str()),
            ("state", state.as_str()),
            ("nonce", nonce.as_str()),
            ("code_challenge", challenge.as_str()),
            ("code_challenge_method", "S256"),
        ]);
        Ok(format!("{page}{}{query}", if page.contains('?') { '&' } else { '?' }))
    }

    /// Begins a login that the user completes on any device.
    ///
    /// # Errors
    /// The provider is away, rejects the client, or does not support such logins.
    pub async fn device(&self) -> Result<DeviceLogin, LoginError> {
        let known = self.known(FRESH).await?;
        let url = self.endpoint(known.about.device_authorization_endpoint.as_ref(), "device logins")?;
        let mut request = DeviceRequest::first();
        let answer = loop {
            let fields = request.fields(&self.config.client_id, &self.config.scopes);
            let fields: Vec<(&str, &str)> =
                fields.iter().map(|(name, value)| (*name, value.as_str())).collect();
            let answer = self.post(&known.about, url, &fields).await?;
            if answer.status == 200 {
                break answer;
            }
            let refusal = refusal(&answer);
            request = request.after(&refusal.error_description).ok_or_else(|| self.rejected(&refusal))?;
        };
        let begun: DeviceAnswer = self.read(&answer)?;
        let url = begun.verification_uri.or(begun.verification_url);
        Ok(DeviceLogin {
            code: request.code_for_client(begun.device_code),
            user_code: begun.user_code,
            url: url.ok_or_else(|| self.garbled(&answer))?,
            url_with_code: begun.verification_uri_complete,
            interval: begun.interval.map_or(INTERVAL, Duration::from_secs),
            valid: Duration::from_secs(begun.expires_in),
        })
    }

    /// Verifies a login at `now` (seconds since 1970).
    ///
    /// # Errors
    /// Those of [`LoginError`].
    pub async fn finish(&self, proof: &Proof, now: i64) -> Result<Progress, LoginError> {
        const DEVICE: &str = "urn:ietf:params:oauth:grant-type:device_code";
        let mut nonce = None;
        let (fields, verifier) = match proof {
            Proof::Token(token) => {
                return Ok(Progress::Done(self.verify(token, None, None, now).await?));
            }
            Proof::Device(code) => {
                let DeviceCode { of_provider, attempt } = DeviceCode::parse(code);
                let fields = vec![("grant_type", DEVICE), ("device_code", of_provider)];
                (fields, attempt.as_ref().map(Attempt::verifier))
            }
            Proof::Browser { code, redirect_uri, attempt } => {
                let fields = vec![
                    ("grant_type", "authorization_code"),
                    ("code", code.as_str()),
                    ("redirect_uri", redirect_uri.as_str()),
                ];
                nonce = Some(attempt.nonce());
                (fields, Some(attempt.verifier()))
            }
        };
        let of_challenge = verifier.iter().map(|verifier| ("code_verifier", verifier.as_str()));
        let fields: Vec<(&str, &str)> = fields.into_iter().chain(of_challenge).collect();
        let known = self.known(FRESH).await?;
        let url = self.endpoint(known.about.token_endpoint.as_ref(), "logins of people")?;
        let answer = self.post(&known.about, url, &fields).await?;
        if answer.status != 200 {
            let refusal = refusal(&answer);
            return match refusal.error.as_str() {
                "authorization_pending" => Ok(Progress::Pending(Duration::ZERO)),
                "slow_down" => Ok(Progress::Pending(SLOWER)),
                "expired_token" => Err(LoginError::TooLate),
                _ => Err(self.rejected(&refusal)),
            };
        }
        let tokens: Tokens = self.read(&answer)?;
        let access = tokens.access_token.as_deref();
        Ok(Progress::Done(self.verify(&tokens.id_token, nonce.as_deref(), access, now).await?))
    }

    /// Verifies an identity token. `access`: the access token, to ask for claims that the token lacks.
    async fn verify(
        &self,
        token: &str,
        nonce: Option<&str>,
        access: Option<&str>,
        now: i64,
    ) -> Result<Verified, LoginError> {
        let token = Unverified::parse(token)?;
        // Without this, the error would only be about an unknown key.
        if token.issuer() != self.config.issuer {
            let (found, expected) = (words(token.issuer()), self.config.issuer.clone());
            return Err(TokenFault::Issuer { found, expected }.into());
        }
        let known = self.known(FRESH).await?;
        let claims = match token.verify(&known.keys) {
            // The provider may have a new key.
            Err(TokenFault::UnknownKey) => token.verify(&self.known(LOOK_EVERY).await?.keys)?,
            verified => verified?,
        };
        let end = claims::check(&self.config, &claims, now, nonce)?;
        let is_complete = claims::is_complete(&self.config, &self.rules, &claims);
        let mut claims = match (access, &known.about.userinfo_endpoint) {
            (Some(access), Some(url)) if !is_complete => self.completed(claims, url, access).await?,
            // Otherwise a user could avoid the question by sending the identity token directly.
            (None, Some(_)) if claims::lacks_verification(&self.config, &claims) => {
                return Err(TokenFault::Thin.into());
            }
            _ => claims,
        };
        claims::trust_email(&self.config, &mut claims);
        Ok(Verified {
            user: claims::user(&self.config, &claims)?,
            grants: claims::grants(&self.rules, &claims),
            end,
            subject: claims.get("sub").and_then(Value::as_str).unwrap_or_default().to_owned(),
            mismatch: claims::mismatch(&self.rules, &claims),
        })
    }

    /// Adds the claims that only the answer about the user has.
    async fn completed(&self, mut claims: Claims, url: &str, access: &str) -> Result<Claims, LoginError> {
        let answer = self.call(self.web.get(url, Some(access))).await?;
        // Some providers sign this answer, which Muster never requests.
        let more: Claims = if answer.status == 200 { self.read(&answer)? } else { Claims::new() };
        claims::complete(&mut claims, more);
        Ok(claims)
    }

    /// What the provider publishes, read within `age`.
    async fn known(&self, age: Duration) -> Result<Arc<Known>, LoginError> {
        // Other logins wait for the same answer.
        let mut kept = self.kept.lock().await;
        if let Some(known) = kept.known.as_ref().filter(|known| known.read.elapsed() < age) {
            return Ok(known.clone());
        }
        let error = match kept.failed.clone().filter(|(at, _)| at.elapsed() < LOOK_EVERY) {
            Some((_, error)) => error,
            None => match self.look().await {
                Ok(fresh) => {
                    let fresh = Arc::new(fresh);
                    *kept = Kept { known: Some(fresh.clone()), failed: None };
                    return Ok(fresh);
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot read the keys of the identity provider; logins may fail");
                    kept.failed = Some((Instant::now(), error.clone()));
                    error
                }
            },
        };
        kept.known.clone().filter(|known| known.read.elapsed() < KEPT).ok_or(error)
    }

    async fn look(&self) -> Result<Known, LoginError> {
        let issuer = &self.config.issuer;
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let about: About = self.document(&url).await?;
        if about.issuer != *issuer {
            let (what, found) = (self.what(), words(&about.issuer));
            let reason = format!("{what}: its issuer is {found:?}, not {issuer:?} as in the configuration");
            return Err(LoginError::Unavailable(reason));
        }
        if about.jwks_uri.is_empty() {
            return Err(LoginError::Unavailable(format!("{}: it publishes no keys", self.what())));
        }
        // A document that was read over TLS must not lead to addresses without it.
        let addresses = [
            Some(&about.jwks_uri),
            about.authorization_endpoint.as_ref(),
            about.token_endpoint.as_ref(),
            about.device_authorization_endpoint.as_ref(),
            about.userinfo_endpoint.as_ref(),
        ];
        let is_open = |url: &&String| issuer.starts_with("https://") && !url.starts_with("https://");
        if let Some(open) = addresses.into_iter().flatten().find(is_open) {
            let reason = format!("{}: its address {:?} has no TLS", self.what(), words(open));
            return Err(LoginError::Unavailable(reason));
        }
        let answer = self.call(self.web.get(&about.jwks_uri, None)).await?;
        let keys = Some(&answer).filter(|answer| answer.status == 200).and_then(|a| keys::parse(&a.body));
        let keys = keys.ok_or_else(|| self.garbled(&answer))?;
        Ok(Known { about, keys, read: Instant::now() })
    }

    async fn document<T: DeserializeOwned>(&self, url: &str) -> Result<T, LoginError> {
        let answer = self.call(self.web.get(url, None)).await?;
        if answer.status == 200 { self.read(&answer) } else { Err(self.garbled(&answer)) }
    }

    /// Sends a form as the registered client.
    async fn post(&self, about: &About, url: &str, fields: &[(&str, &str)]) -> Result<WebAnswer, LoginError> {
        let id = self.config.client_id.as_str();
        let methods = about.token_endpoint_auth_methods_supported.as_deref().unwrap_or_default();
        // Providers without a list support HTTP Basic.
        let has_basic = methods.is_empty() || methods.iter().any(|method| method == "client_secret_basic");
        match self.secret.as_deref() {
            Some(secret) if has_basic => {
                // The header has the encoding of a form (RFC 6749, section 2.3.1).
                let encoded =
                    |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
                let (id, secret) = (encoded(id), encoded(secret));
                let client = Some((id.as_str(), secret.as_str()));
                self.call(self.web.post_form(url, form(fields), client)).await
            }
            secret => {
                let is_named = fields.iter().any(|(name, _)| *name == "client_id");
                let id = (!is_named).then_some(("client_id", id));
                let own = id.into_iter().chain(secret.map(|secret| ("client_secret", secret)));
                let fields: Vec<(&str, &str)> = fields.iter().copied().chain(own).collect();
                self.call(self.web.post_form(url, form(&fields), None)).await
            }
        }
    }

    /// Makes one call, if there are not too many.
    async fn call(
        &self,
        call: impl Future<Output = Result<WebAnswer, WebError>>,
    ) -> Result<WebAnswer, LoginError> {
        let place = timeout(WAIT, self.places.acquire()).await;
        let _place = place.map_err(|_| LoginError::Busy(self.what()))?;
        match timeout(ANSWER_WITHIN, call).await {
            Ok(answer) => {
                answer.map_err(|error| LoginError::Unavailable(format!("{}: {error}", self.what())))
            }
            Err(_) => {
                let seconds = ANSWER_WITHIN.as_secs();
                Err(LoginError::Unavailable(format!("{}: no answer within {seconds} s", self.what())))
            }
        }
    }

    fn read<T: DeserializeOwned>(&self, answer: &WebAnswer) -> Result<T, LoginError> {
        serde_json::from_slice(&answer.body).map_err(|_| self.garbled(answer))
    }

    /// The name of the provider in messages.
    fn what(&self) -> String {
        format!("identity provider {}", self.config.name)
    }

    fn garbled(&self, answer: &WebAnswer) -> LoginError {
        let status = answer.status;
        LoginError::Unavailable(format!("{}: unexpected answer with status {status}", self.what()))
    }

    fn rejected(&self, refusal: &Refusal) -> LoginError {
        let Refusal { error, error_description } = refusal;
        let reason = if error_description.is_empty() { error } else { error_description };
        LoginError::Rejected { provider: self.config.name.clone(), reason: words(reason) }
    }

    fn endpoint<'a>(&self, url: Option<&'a String>, what: &'static str) -> Result<&'a str, LoginError> {
        let unsupported = || LoginError::Unsupported { provider: self.config.name.clone(), what };
        url.map(String::as_str).ok_or_else(unsupported)
    }
}

/// The error in an answer. Some providers send other content with the same status.
fn refusal(answer: &WebAnswer) -> Refusal {
    let refusal = serde_json::from_slice::<Value>(&answer.body).and_then(serde_json::from_value::<Refusal>);
    let refusal = refusal.unwrap_or_default();
    if refusal.error.is_empty() {
        return Refusal { error: format!("status {}", answer.status), ..refusal };
    }
    refusal
}
