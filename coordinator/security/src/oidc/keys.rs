//! The public keys of an identity provider (RFC 7517), and the signatures that they verify. Keys of other
//! kinds are ignored, because a provider may publish some for other purposes.

use super::token::Algorithm;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents, UnparsedPublicKey,
};
use serde::Deserialize;
use serde_json::Value;

/// Maximum number of keys. Providers publish up to ten while they rotate them.
const KEYS_MAX: usize = 100;

/// A key that can verify identity tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    /// The ID that a token names.
    pub id: Option<String>,
    material: Material,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Material {
    /// Modulus and exponent.
    Rsa(Vec<u8>, Vec<u8>),
    /// An uncompressed point on the curve P-256.
    P256(Vec<u8>),
    Ed25519(Vec<u8>),
}

/// A key in the document of a provider.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Published {
    kty: String,
    kid: Option<String>,
    #[serde(rename = "use")]
    purpose: Option<String>,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

#[derive(Deserialize)]
struct Document {
    keys: Vec<Value>,
}

/// The keys in the document of a provider. `None` if it is no such document.
#[must_use]
pub fn parse(document: &[u8]) -> Option<Vec<Key>> {
    let document: Document = serde_json::from_slice(document).ok()?;
    let published = document.keys.into_iter().take(KEYS_MAX);
    Some(published.filter_map(|key| read(serde_json::from_value(key).ok()?)).collect())
}

fn read(key: Published) -> Option<Key> {
    let bytes = |text: &str| URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok();
    if key.purpose.is_some_and(|purpose| purpose != "sig") {
        return None;
    }
    let material = match (key.kty.as_str(), key.crv.as_str()) {
        // ring accepts no leading zeros.
        ("RSA", _) => {
            let number = |text: &str| -> Option<Vec<u8>> {
                Some(bytes(text)?.into_iter().skip_while(|byte| *byte == 0).collect())
            };
            Material::Rsa(number(&key.n)?, number(&key.e)?)
        }
        ("EC", "P-256") => {
            let (x, y) = (bytes(&key.x)?, bytes(&key.y)?);
            // 4 marks an uncompressed point.
            Material::P256([&[4][..], x.as_slice(), y.as_slice()].concat())
        }
        ("OKP", "Ed25519") => Material::Ed25519(bytes(&key.x)?),
        _ => return None,
    };
    Some(Key { id: key.kid, material })
}

impl Key {
    /// Whether the key is of the kind that this algorithm needs. Without this check, a public key could
    /// serve as another kind of key.
    #[must_use]
    pub fn is_for(&self, algorithm: Algorithm) -> bool {
        matches!(
            (&self.material, algorithm),
            (Material::Rsa(..), Algorithm::Rs256)
                | (Material::P256(_), Algorithm::Es256)
                | (Material::Ed25519(_), Algorithm::EdDsa)
        )
    }

    /// Whether the signature of a message is that of this key.
    #[must_use]
    pub fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        let verified = match &self.material {
            Material::Rsa(n, e) => {
                let key = RsaPublicKeyComponents { n, e };
                key.verify(&RSA_PKCS1_2048_8192_SHA256, message, signature)
            }
            Material::P256(point) => {
                UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(message, signature)
            }
            Material::Ed25519(key) => UnparsedPublicKey::new(&ED25519, key).verify(message, signature),
        };
        verified.is_ok()
    }
}
