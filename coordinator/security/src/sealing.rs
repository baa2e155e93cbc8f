//! Encrypts the secrets of tasks before they enter the log, and decrypts them for workers.
//!
//! ```text
//! secret of the cluster, or recovery key
//!   └─ data key of the CA
//!        └─ key of the secrets, which an admin can rotate
//!             └─ data key of one value
//!                  └─ value, with its namespace, name and version
//! ```
//!
//! Each level is stored encrypted with the one above it, so a backup reveals nothing without the recovery
//! key.

use crate::authority::vault::{Key, WrongKey};
use crate::tokens::ClusterSecret;
use muster_model::access::identity::Authority;
use muster_model::access::secret::{Sealed, Secret, SecretId, SecretValue, SecretsKey};
use muster_model::command::Request;
use std::collections::BTreeMap;

/// What the key for the digests of values is for.
const DIGESTS: &str = "muster 2026-12 digests of secret values v1";

/// The key of the secrets, decrypted.
#[derive(Debug, Clone)]
pub struct Sealer {
    number: u64,
    key: Key,
}

/// What is authenticated with a value. Neither of the names can contain a slash.
fn purpose(id: &SecretId, version: u64) -> String {
    format!("secret {}/{}/{version}", id.namespace, id.name)
}

impl Sealer {
    /// Creates a key with this number. Also returns it in the form in which it is stored.
    ///
    /// # Errors
    /// The CA belongs to another cluster.
    pub fn create(
        number: u64,
        authority: &Authority,
        secret: &ClusterSecret,
    ) -> Result<(Self, SecretsKey), WrongKey> {
        let key = Key::generate();
        let data = Key::of_cluster(secret).unwrap(&authority.by_secret)?;
        let sealed = data.wrap(&key)?;
        Ok((Self { number, key }, SecretsKey { number, sealed }))
    }

    /// Opens the stored key.
    ///
    /// # Errors
    /// There is none, or it belongs to a cluster that was restored without its recovery key.
    pub fn open(
        stored: &SecretsKey,
        authority: &Authority,
        secret: &ClusterSecret,
    ) -> Result<Self, WrongKey> {
        let data = Key::of_cluster(secret).unwrap(&authority.by_secret)?;
        Ok(Self { number: stored.number, key: data.unwrap(&stored.sealed)? })
    }

    /// Whether the value of this secret can be decrypted.
    #[must_use]
    pub fn opens(&self, secret: &Secret) -> bool {
        secret.sealed.key == self.number
    }

    /// Encrypts a version of a secret.
    ///
    /// # Errors
    /// None in practice.
    pub fn seal(&self, id: &SecretId, version: u64, value: &SecretValue) -> Result<Sealed, WrongKey> {
        let data = Key::generate();
        let value = data.seal(&purpose(id, version), value.bytes())?;
        Ok(Sealed { key: self.number, data_key: self.key.wrap(&data)?, value })
    }

    /// Decrypts the value of a secret.
    ///
    /// # Errors
    /// It was encrypted with another key, or for another secret or version, or it was changed.
    pub fn value(&self, id: &SecretId, secret: &Secret) -> Result<SecretValue, WrongKey> {
        let data = self.key.unwrap(&secret.sealed.data_key)?;
        data.open(&purpose(id, secret.version), &secret.sealed.value).map(SecretValue::new)
    }

    /// The versions and data keys of all secrets that this key opens, encrypted with the `next` one.
    ///
    /// # Errors
    /// A data key is damaged.
    pub fn rewrap(
        &self,
        next: &Self,
        secrets: &BTreeMap<SecretId, Secret>,
    ) -> Result<BTreeMap<SecretId, (u64, Vec<u8>)>, WrongKey> {
        let own = secrets.iter().filter(|(_, secret)| self.opens(secret));
        let wrap = |(id, secret): (&SecretId, &Secret)| {
            let data = self.key.unwrap(&secret.sealed.data_key)?;
            Ok::<_, WrongKey>((id.clone(), (secret.version, next.key.wrap(&data)?)))
        };
        own.map(wrap).collect()
    }
}

/// The stored key of the secrets after the data key of the CA was replaced. One that the old data key does
/// not open stays as it is.
///
/// # Errors
/// None in practice.
pub fn with_data_key(stored: &SecretsKey, old: &Key, new: &Key) -> Result<SecretsKey, WrongKey> {
    match old.unwrap(&stored.sealed) {
        Ok(key) => Ok(SecretsKey { number: stored.number, sealed: new.wrap(&key)? }),
        Err(WrongKey) => Ok(stored.clone()),
    }
}

/// Identifies the value that a request sets. Other requests have other digests for it, so the log does not
/// reveal that a value was used before.
#[must_use]
pub fn digest(secret: &ClusterSecret, request: &Request, value: &SecretValue) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new_keyed(&secret.derive(DIGESTS));
    for part in [request.user.as_bytes(), request.id.as_bytes(), value.bytes()] {
        hasher.update(&(part.len() as u64).to_be_bytes()).update(part);
    }
    *hasher.finalize().as_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::Authority as Issuer;
    use muster_model::time::Stamp;

    struct Rig {
        secret: ClusterSecret,
        recovery: Key,
        authority: Authority,
    }

    impl Rig {
        fn new() -> Self {
            let (secret, recovery) = (ClusterSecret::generate(), Key::generate());
            let issuer = Issuer::create("c0ffee", &secret, &recovery, true).expect("created");
            Self { authority: issuer.record().clone(), secret, recovery }
        }

        fn sealer(&self, number: u64) -> (Sealer, SecretsKey) {
            Sealer::create(number, &self.authority, &self.secret).expect("created")
        }
    }

    fn id(namespace: &str, name: &str) -> SecretId {
        SecretId { namespace: namespace.to_owned(), name: name.to_owned() }
    }

    fn secret(sealer: &Sealer, id: &SecretId, version: u64) -> Secret {
        let sealed = sealer.seal(id, version, &SecretValue::new(b"canary".to_vec())).expect("sealed");
        Secret { version, sealed, changed: Stamp::default(), by: String::new() }
    }

    #[test]
    fn secret_value_opens_only_with_its_key_name_and_version() {
        let rig = Rig::new();
        let ((sealer, stored), hf) = (rig.sealer(1), id("vision", "HF_TOKEN"));
        let sealed = secret(&sealer, &hf, 3);
        assert!(!sealed.sealed.value.windows(6).any(|part| part == b"canary"));
        let reopened = Sealer::open(&stored, &rig.authority, &rig.secret).expect("opened");
        assert_eq!(reopened.value(&hf, &sealed), Ok(SecretValue::new(b"canary".to_vec())));

        let (other, _) = rig.sealer(1);
        assert_eq!(other.value(&hf, &sealed), Err(WrongKey));
        for foreign in [id("speech", "HF_TOKEN"), id("vision", "WANDB")] {
            assert_eq!(sealer.value(&foreign, &sealed), Err(WrongKey), "{foreign:?}");
        }
        assert_eq!(sealer.value(&hf, &Secret { version: 2, ..sealed.clone() }), Err(WrongKey));
        for at in 0..sealed.sealed.value.len() {
            let mut changed = sealed.clone();
            changed.sealed.value[at] ^= 1;
            assert_eq!(sealer.value(&hf, &changed), Err(WrongKey), "byte {at}");
        }
    }

    #[test]
    fn secrets_key_is_opened_by_its_cluster_and_after_a_restore_with_the_recovery_key() {
        let rig = Rig::new();
        let (_, stored) = rig.sealer(1);
        let other = ClusterSecret::generate();
        assert!(Sealer::open(&stored, &rig.authority, &other).is_err());
        assert!(Sealer::open(&SecretsKey::default(), &rig.authority, &rig.secret).is_err());
        let restored = Issuer::recover(rig.authority.clone(), &rig.recovery, "facade", &other);
        let restored = restored.expect("recovered").record().clone();
        assert!(Sealer::open(&stored, &restored, &other).is_ok());
        let without_key = Issuer::create("facade", &other, &Key::generate(), true).expect("created");
        assert!(Sealer::open(&stored, without_key.record(), &other).is_err());
    }

    #[test]
    fn secrets_key_is_rotated_without_the_values() {
        let rig = Rig::new();
        let ((old, _), (new, _), hf) = (rig.sealer(1), rig.sealer(2), id("vision", "HF_TOKEN"));
        let (lost, _) = rig.sealer(0);
        let secrets = BTreeMap::from([
            (hf.clone(), secret(&old, &hf, 3)),
            (id("vision", "LOST"), secret(&lost, &id("vision", "LOST"), 1)),
        ]);
        let mut wrapped = old.rewrap(&new, &secrets).expect("wrapped");
        let (version, data_key) = wrapped.remove(&hf).expect("a data key");
        assert!(version == 3 && wrapped.is_empty(), "{wrapped:?}");
        let mut rotated = secrets[&hf].clone();
        rotated.sealed.data_key = data_key;
        assert_eq!(new.value(&hf, &rotated), Ok(SecretValue::new(b"canary".to_vec())));
        assert_eq!(old.value(&hf, &rotated), Err(WrongKey));
    }

    #[test]
    fn secret_digest_differs_between_requests() {
        let cluster = ClusterSecret::generate();
        let of = |id: &str, value: &str| {
            let request = Request { id: id.to_owned(), user: "ann".to_owned() };
            digest(&cluster, &request, &SecretValue::new(value.into()))
        };
        assert_eq!(of("r1", "canary"), of("r1", "canary"));
        assert!(of("r1", "canary") != of("r2", "canary") && of("r1", "canary") != of("r1", "other"));
    }
}
