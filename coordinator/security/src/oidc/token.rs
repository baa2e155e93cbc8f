//! Identity tokens: JSON Web Tokens (RFC 7519) with a signature (RFC 7515). Only algorithms with a private
//! key are accepted, so no reader of a token can create one.

use super::claims::Claims;
use super::error::{TokenFault, words};
use super::keys::Key;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Maximum length of an identity token in bytes. One with 200 groups has 10 KB.
pub const TOKEN_MAX: usize = 32 << 10;

/// How a token is signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Algorithm {
    Rs256,
    Es256,
    EdDsa,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions without which the token must not be accepted.
    crit: Option<Value>,
}

/// A token whose signature is not verified yet.
pub struct Unverified<'a> {
    algorithm: Algorithm,
    key: Option<String>,
    claims: Claims,
    signed: &'a str,
    signature: Vec<u8>,
}

fn json<T: DeserializeOwned>(part: &str) -> Result<T, TokenFault> {
    let bytes = URL_SAFE_NO_PAD.decode(part).map_err(|_| TokenFault::NotAToken)?;
    serde_json::from_slice(&bytes).map_err(|_| TokenFault::NotAToken)
}

impl<'a> Unverified<'a> {
    /// Reads a token.
    ///
    /// # Errors
    /// The text is no token, or its algorithm is not accepted.
    pub fn parse(text: &'a str) -> Result<Self, TokenFault> {
        let text = text.trim();
        if text.len() > TOKEN_MAX {
            return Err(TokenFault::TooLong(text.len()));
        }
        let (signed, signature) = text.rsplit_once('.').ok_or(TokenFault::NotAToken)?;
        let (header, claims) = signed.split_once('.').ok_or(TokenFault::NotAToken)?;
        let header: Header = json(header)?;
        let algorithm = match header.alg.as_str() {
            "RS256" => Algorithm::Rs256,
            "ES256" => Algorithm::Es256,
            "EdDSA" | "Ed25519" => Algorithm::EdDsa,
            none if none.eq_ignore_ascii_case("none") => return Err(TokenFault::Unsigned),
            other => return Err(TokenFault::Algorithm(words(other))),
        };
        if let Some(extension) = header.crit {
            return Err(TokenFault::Extension(words(&extension.to_string())));
        }
        let signature = URL_SAFE_NO_PAD.decode(signature).map_err(|_| TokenFault::NotAToken)?;
        Ok(Self { algorithm, key: header.kid, claims: json(claims)?, signed, signature })
    }

    /// The issuer that the token names.
    #[must_use]
    pub fn issuer(&self) -> &str {
        self.claims.get("iss").and_then(Value::as_str).unwrap_or_default()
    }

    /// The claims, if one of the keys has signed them.
    ///
    /// # Errors
    /// [`TokenFault::UnknownKey`] if the key is missing, which may be new, or [`TokenFault::Signature`].
    pub fn verify(&self, keys: &[Key]) -> Result<Claims, TokenFault> {
        let is_meant = |key: &&Key| key.is_for(self.algorithm) && (self.key.is_none() || key.id == self.key);
        let mut meant = keys.iter().filter(is_meant).peekable();
        if meant.peek().is_none() {
            return Err(TokenFault::UnknownKey);
        }
        if meant.any(|key| key.verifies(self.signed.as_bytes(), &self.signature)) {
            return Ok(self.claims.clone());
        }
        Err(TokenFault::Signature)
    }
}
