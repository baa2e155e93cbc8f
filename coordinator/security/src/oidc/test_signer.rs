//! For tests: a provider with one key of each kind. They are created here, except for that of RSA, which
//! ring cannot create: its private half was deleted.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};

const RSA_MODULUS: &str = concat!(
    "oxB6dTOsEpzi0_Kf9gb-2DC0QGIp7plzA9HOP4vPEsUKOYVOPCrawvsUtbzsE_UCdOHcLhiXcjxdhuQlV0TWtL7tS_wx5KA7",
    "CBpmE5d1cE56qQz0xBvias0YdP_HRsDRAqQFp_WqMgoQFVGyib-4x9BFoIR64trr_DqOK212dbA8evkVCL2lvzShJq_n4Yhq",
    "6o_O8gNDZiV_y8Hjdn-usdJ2m7X9p6b4KDYCCGTR-kdLUZXnp62phJXdpVCohSz8yDAUROIt5iXtN4lLQH2CjTvMQajVQzM6",
    "Iq9dDwmyXx_53jer8QAApBkfB--WbnersL4XR8poLvp114pNLdnp_w",
);
/// A token of that key with the subject `ann`.
pub const RSA_TOKEN: &str = concat!(
    "eyJhbGciOiJSUzI1NiIsImtpZCI6InIxIn0.eyJpc3MiOiJodHRwczovL2lkLmV4YW1wbGUiLCJzdWIiOiJhbm4ifQ.",
    "f5fqxcadoUoD_-OaudI2ZUnPG4xd3Qcy4RQzCkBxcYoECWa1ssxlg03hnfcF4Fse1HXSlpP2ENNJcto6SRxxMYIME_B8W3cm",
    "dIqhwFSlaN1Rh45mvDI5hsa1RlNZI5itbwV90al8SG4428IctD_1t9k9e5TCuqQEK4nR1xYQwy4ua9MuJO794VlKMnlpJ5t4",
    "Ynlcdc0QCJN3ukdjBMAxQ8CgXec3sdAlDIt-odBwSVgtSRvOXO5FyERK0T-DxHHhGIrlMbLd7AI73h1YCe8Apo7vqOv-kQyO",
    "shjdVCmtIeMRiFYJ4UOpZ4PtTetiYfhcLYMuvigyTwcH_HeW22OPFA",
);

/// The private keys `e1` (P-256) and `d1` (Ed25519).
pub struct Signer {
    random: SystemRandom,
    pub p256: EcdsaKeyPair,
    ed25519: Ed25519KeyPair,
}

impl Signer {
    pub fn new() -> Self {
        let random = SystemRandom::new();
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let p256 = EcdsaKeyPair::generate_pkcs8(algorithm, &random).expect("a key");
        let ed25519 = Ed25519KeyPair::generate_pkcs8(&random).expect("a key");
        Self {
            p256: EcdsaKeyPair::from_pkcs8(algorithm, p256.as_ref(), &random).expect("a key"),
            ed25519: Ed25519KeyPair::from_pkcs8(ed25519.as_ref()).expect("a key"),
            random,
        }
    }

    /// The published keys, with others that cannot verify tokens.
    pub fn keys(&self) -> String {
        let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let point: &[u8] = self.p256.public_key().as_ref();
        let (x, y) = (text(&point[1..33]), text(&point[33..]));
        let document = json!({ "keys": [
            { "kty": "oct", "kid": "e1", "k": "c2VjcmV0" },
            { "kty": "EC", "crv": "P-256", "kid": "e1", "use": "enc", "x": x, "y": y },
            { "kty": "EC", "crv": "P-521", "kid": "e1", "x": x, "y": y },
            { "kty": "EC", "crv": "P-256", "kid": "e1", "use": "sig", "x": x, "y": y },
            { "kty": "OKP", "crv": "Ed25519", "kid": "d1", "x": text(self.ed25519.public_key().as_ref()) },
            { "kty": "RSA", "kid": "r1", "alg": "RS256", "n": RSA_MODULUS, "e": "AQAB" },
        ] });
        document.to_string()
    }

    pub fn token(&self, header: &Value, claims: &Value) -> String {
        let signed = parts(header, claims);
        let signature = match header["alg"].as_str() {
            Some("ES256") => self.p256.sign(&self.random, signed.as_bytes()).expect("a signature"),
            _ => self.ed25519.sign(signed.as_bytes()),
        };
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

/// The part of a token that is signed.
pub fn parts(header: &Value, claims: &Value) -> String {
    [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".")
}
