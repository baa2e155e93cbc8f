//! Signatures of identity tokens.

use super::error::TokenFault;
use super::keys::{self, Key};
use super::test_signer::{RSA_TOKEN, Signer, parts};
use super::token::Unverified;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use ring::signature::KeyPair;
use serde_json::{Value, json};

fn claims() -> Value {
    json!({ "iss": "https://id.example", "sub": "ann" })
}

fn published(signer: &Signer) -> Vec<Key> {
    let keys = keys::parse(signer.keys().as_bytes()).expect("keys");
    assert_eq!(keys.len(), 3, "three are for other purposes");
    keys
}

/// The subject of a token with a valid signature.
fn verify(token: &str, keys: &[Key]) -> Result<Value, TokenFault> {
    Ok(Unverified::parse(token)?.verify(keys)?["sub"].clone())
}

#[test]
fn identity_token_is_accepted_with_each_kind_of_key() {
    let signer = Signer::new();
    let keys = published(&signer);
    let tokens = [
        signer.token(&json!({ "alg": "ES256", "kid": "e1" }), &claims()),
        signer.token(&json!({ "alg": "EdDSA", "kid": "d1" }), &claims()),
        signer.token(&json!({ "alg": "ES256" }), &claims()),
        RSA_TOKEN.to_owned(),
    ];
    for token in tokens {
        assert_eq!(verify(&token, &keys), Ok(json!("ann")), "{token}");
        let issuer = Unverified::parse(&token).map(|token| token.issuer().to_owned());
        assert_eq!(issuer.as_deref(), Ok("https://id.example"));
    }
}

#[test]
fn identity_token_with_a_changed_byte_is_refused() {
    let signer = Signer::new();
    let keys = published(&signer);
    let short = signer.token(&json!({ "alg": "ES256", "kid": "e1" }), &claims());
    for token in [short, RSA_TOKEN.to_owned()] {
        for at in 0..token.len() {
            let mut changed = token.clone().into_bytes();
            changed[at] = if changed[at] == b'A' { b'B' } else { b'A' };
            let changed = String::from_utf8(changed).expect("text");
            assert!(verify(&changed, &keys).is_err(), "byte {at} of {token}");
        }
    }
}

#[test]
fn identity_token_without_a_private_key_is_refused() {
    let signer = Signer::new();
    let keys = published(&signer);
    for none in ["none", "None", "NONE"] {
        let token = format!("{}.", parts(&json!({ "alg": none }), &claims()));
        assert_eq!(verify(&token, &keys), Err(TokenFault::Unsigned), "{none}");
    }
    // The public key as the secret of an HMAC, which a careless verifier accepts.
    let signed = parts(&json!({ "alg": "HS256", "kid": "e1" }), &claims());
    let secret = hmac::Key::new(hmac::HMAC_SHA256, signer.p256.public_key().as_ref());
    let signature = URL_SAFE_NO_PAD.encode(hmac::sign(&secret, signed.as_bytes()));
    let fault = TokenFault::Algorithm("HS256".to_owned());
    assert_eq!(verify(&format!("{signed}.{signature}"), &keys), Err(fault));
}

#[test]
fn identity_token_with_a_foreign_key_is_refused() {
    let (signer, stranger) = (Signer::new(), Signer::new());
    let keys = published(&signer);
    let verify = |header: Value| verify(&stranger.token(&header, &claims()), &keys);
    assert_eq!(verify(json!({ "alg": "ES256", "kid": "e1" })), Err(TokenFault::Signature));
    assert_eq!(verify(json!({ "alg": "ES256", "kid": "e2" })), Err(TokenFault::UnknownKey));
    assert_eq!(verify(json!({ "alg": "ES256", "kid": "d1" })), Err(TokenFault::UnknownKey), "another kind");
    let extension = TokenFault::Extension("[\"b64\"]".to_owned());
    assert_eq!(verify(json!({ "alg": "ES256", "kid": "e1", "crit": ["b64"] })), Err(extension));
}

#[test]
fn text_that_is_no_identity_token_is_refused() {
    for text in ["", "a", "a.b", "a.b.c", "..", "e30.e30.", "mt.ann.4f9a2c1e07.00"] {
        assert_eq!(verify(text, &[]), Err(TokenFault::NotAToken), "{text}");
    }
    let long = "a".repeat(40_000);
    assert_eq!(verify(&long, &[]), Err(TokenFault::TooLong(40_000)));
}
