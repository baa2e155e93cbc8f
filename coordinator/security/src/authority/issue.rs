//! The CA with its private key, and the certificates that it issues.

use super::vault::{Key, WrongKey};
use crate::ClusterSecret;
use muster_model::access::identity::{Authority as Record, OtherAuthority};
use muster_proto::tls::{AUTHORITY_NAME, AuthorityHash, MachineIdentity, MachineRole};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SignatureAlgorithm, SigningKey,
    date_time_ymd,
};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use std::fmt;
use std::net::IpAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Authenticated with the encrypted private key.
const PURPOSE: &str = "authority";
/// Lifetime of the CA.
const TEN_YEARS: Duration = Duration::from_secs(3_650 * 86_400);
/// Certificates are valid from this time before now, because clocks differ.
const CLOCKS: Duration = Duration::from_secs(3_600);
/// Length of an uncompressed point of the curve P-256, and its first byte.
const POINT_BYTES: usize = 65;
const UNCOMPRESSED: u8 = 4;

/// Why the CA cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    #[error("cannot decrypt the private key of the cluster's CA: {0}")]
    Key(#[from] WrongKey),
    #[error("cannot issue a certificate: {0}")]
    Issue(#[from] rcgen::Error),
    #[error("the public key in the request is not a point of the curve P-256")]
    PublicKey,
}

/// The machine that gets a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    pub role: MachineRole,
    /// See [`MachineIdentity::id`].
    pub id: String,
    /// Host names and IP addresses at which people and Prometheus reach the machine.
    pub hosts: Vec<String>,
}

/// The CA of a cluster.
pub struct Authority {
    cluster: String,
    /// As it is in the replicated state.
    record: Record,
    issuer: Issuer<'static, KeyPair>,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

/// A public key of another machine.
struct Point<'a>(&'a [u8]);

impl PublicKeyData for Point<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// The settings of the CA certificate. The name must stay the same, because issued certificates
/// contain it.
fn params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, AUTHORITY_NAME);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    valid(&mut params, TEN_YEARS);
    params
}

fn pem(certificate: &[u8]) -> String {
    use base64::Engine;
    let text = base64::engine::general_purpose::STANDARD.encode(certificate);
    let lines: Vec<&str> =
        (0..text.len()).step_by(64).filter_map(|at| text.get(at..text.len().min(at + 64))).collect();
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
}

/// Sets the dates.
fn valid(params: &mut CertificateParams, life: Duration) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    // Certificates have whole seconds.
    let now = date_time_ymd(1970, 1, 1) + Duration::from_secs(now.as_secs());
    (params.not_before, params.not_after) = (now - CLOCKS, now + life);
}

impl Authority {
    /// Creates the CA of a new cluster. The recovery key also opens its private key, for example in
    /// a backup. `is_required`: whether machines need a certificate of it.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn create(
        cluster: &str,
        secret: &ClusterSecret,
        recovery: &Key,
        is_required: bool,
    ) -> Result<Self, AuthorityError> {
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let data = Key::generate();
        let params = params();
        let record = Record {
            certificate: params.self_signed(&pair)?.der().to_vec(),
            key: data.seal(PURPOSE, pair.serialized_der())?,
            by_secret: Key::of_cluster(secret).wrap(&data)?,
            by_recovery: recovery.wrap(&data)?,
            is_required,
            isolates: false,
            other: None,
        };
        Ok(Self { cluster: cluster.to_owned(), record, issuer: Issuer::new(params, pair) })
    }

    /// Sets whether workers that join isolate their tasks by default.
    #[must_use]
    pub fn isolating(mut self, isolates: bool) -> Self {
        self.record.isolates = isolates;
        self
    }

    /// The CA in the replicated state.
    ///
    /// # Errors
    /// It belongs to another cluster, or is damaged.
    pub fn open(record: Record, cluster: &str, secret: &ClusterSecret) -> Result<Self, AuthorityError> {
        let data = Key::of_cluster(secret).unwrap(&record.by_secret)?;
        let pair = KeyPair::try_from(data.open(PURPOSE, &record.key)?)?;
        Ok(Self { cluster: cluster.to_owned(), record, issuer: Issuer::new(params(), pair) })
    }

    /// The CA of a backup, for the cluster that was restored from it.
    ///
    /// # Errors
    /// The recovery key is that of another CA, or the data is damaged.
    pub fn recover(
        record: Record,
        recovery: &Key,
        cluster: &str,
        secret: &ClusterSecret,
    ) -> Result<Self, AuthorityError> {
        let data = recovery.unwrap(&record.by_recovery)?;
        let by_secret = Key::of_cluster(secret).wrap(&data)?;
        Self::open(Record { by_secret, other: None, ..record }, cluster, secret)
    }

    /// The stored CA with a new data key, which `recovery` and the `next` secret open. `secret` opens the
    /// old one. Also returns the old data key and the new one, because they encrypt the key of the secrets
    /// too.
    ///
    /// # Errors
    /// The CA belongs to another cluster.
    pub fn with_new_data_key(
        known: Record,
        recovery: &Key,
        secret: &ClusterSecret,
        next: &ClusterSecret,
    ) -> Result<(Record, [Key; 2]), WrongKey> {
        let (old, new) = (Key::of_cluster(secret).unwrap(&known.by_secret)?, Key::generate());
        let mut record = Record {
            key: new.seal(PURPOSE, &old.open(PURPOSE, &known.key)?)?,
            by_secret: Key::of_cluster(next).wrap(&new)?,
            by_recovery: recovery.wrap(&new)?,
            ..known
        };
        if let Some(OtherAuthority::Next { key, .. }) = &mut record.other {
            *key = new.seal(PURPOSE, &old.open(PURPOSE, key)?)?;
        }
        Ok((record, [old, new]))
    }

    /// The stored CA with a new one that will replace it.
    ///
    /// # Errors
    /// The CA belongs to another cluster.
    pub fn with_next(known: &Record, secret: &ClusterSecret) -> Result<Record, AuthorityError> {
        let data = Key::of_cluster(secret).unwrap(&known.by_secret)?;
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = params().self_signed(&pair)?.der().to_vec();
        let next = OtherAuthority::Next { certificate, key: data.seal(PURPOSE, pair.serialized_der())? };
        Ok(Record { other: Some(next), ..known.clone() })
    }

    /// ID of the cluster.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// The CA as it is stored.
    #[must_use]
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// The hash by which machines that join recognise the cluster.
    #[must_use]
    pub fn hash(&self) -> AuthorityHash {
        AuthorityHash::of(&self.record.certificate)
    }

    /// The certificates that clients need, PEM.
    #[must_use]
    pub fn pem(&self) -> String {
        self.record.trusted().map(|der| pem(der)).collect()
    }

    /// Signs a text: ECDSA with P-256 and SHA-256, ASN.1.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn sign(&self, text: &str) -> Result<Vec<u8>, AuthorityError> {
        Ok(self.issuer.key().sign(text.as_bytes())?)
    }

    /// Whether the CA has signed this text.
    #[must_use]
    pub fn has_signed(&self, text: &str, signature: &[u8]) -> bool {
        let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, self.issuer.key().der_bytes());
        key.verify(text.as_bytes(), signature).is_ok()
    }

    /// Issues a certificate for this public key. Returns it and that of the CA, PEM.
    ///
    /// The request is not signed: a certificate is useless without the private key.
    ///
    /// # Errors
    /// The public key or a name is invalid.
    pub fn issue(&self, subject: &Subject, public: &[u8], life: Duration) -> Result<String, AuthorityError> {
        if public.len() != POINT_BYTES || public.first() != Some(&UNCOMPRESSED) {
            return Err(AuthorityError::PublicKey);
        }
        let identity =
            MachineIdentity { cluster: self.cluster.clone(), role: subject.role, id: subject.id.clone() };
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        let name = format!("{} {}", subject.role.as_str(), subject.id);
        params.distinguished_name.push(DnType::CommonName, name);
        params.subject_alt_names = vec![SanType::URI(identity.to_string().try_into()?)];
        for host in &subject.hosts {
            let name = match host.parse::<IpAddr>() {
                Ok(ip) => SanType::IpAddress(ip),
                Err(_) => SanType::DnsName(host.clone().try_into()?),
            };
            params.subject_alt_names.push(name);
        }
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // Prometheus connects to workers too. A gateway shows its certificate only to its clients.
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        if subject.role != MachineRole::Gateway {
            params.extended_key_usages.insert(0, ExtendedKeyUsagePurpose::ClientAuth);
        }
        valid(&mut params, life);
        // All CAs have the same name, so OpenSSL needs this to choose between two.
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(&Point(public), &self.issuer)?;
        let other = self.record.trusted().nth(1).map(|der| pem(der)).unwrap_or_default();
        Ok(format!("{}{other}{}", certificate.pem(), pem(&self.record.certificate)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_proto::channel::Tls;
    use muster_proto::tls::{Certificates, MachineKey, Usage};

    const DAY: Duration = Duration::from_secs(86_400);

    fn subject(role: MachineRole, hosts: &[&str]) -> Subject {
        Subject { role, id: "7".to_owned(), hosts: hosts.iter().map(|host| (*host).to_owned()).collect() }
    }

    #[test]
    fn issued_certificate_is_accepted_with_its_key_and_role() {
        let secret = ClusterSecret::generate();
        let created = Authority::create("c0ffee", &secret, &Key::generate(), true).expect("created");
        let authority = Authority::open(created.record().clone(), "c0ffee", &secret).expect("opened");
        assert_eq!(authority.hash(), created.hash());
        // `muster cluster secure` creates a CA like this one, which must not change how tasks run.
        assert!(!authority.record().isolates);
        let dir = tempfile::tempdir().expect("dir");
        let file = dir.path().join("tls/machine.pem");
        for (role, renewed_within) in [
            // Members issue their own certificates.
            (MachineRole::Member, None),
            // Workers may be off for 30 days.
            (MachineRole::Worker, Some(30 * DAY.as_secs())),
        ] {
            let key = MachineKey::generate().expect("key");
            let chain = authority.issue(&subject(role, &["10.0.0.1", "node1"]), key.public(), DAY);
            key.store(&file, &chain.expect("issued")).expect("stored");
            let tls = Tls { machine: Some(file.clone()), ..Tls::default() };
            let read = Certificates::read(&tls).expect("readable");
            let accepted = [Usage::Client, Usage::Member].map(|usage| read.check(usage).is_ok());
            assert_eq!(accepted, [true, true], "{role:?}");
            assert_eq!(read.validity.not_after - read.validity.not_before, 25 * 3_600);
            // A machine whose clock is an hour behind accepts it at once.
            let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs();
            assert!(read.validity.not_before <= now - 3_600);
            assert_eq!(read.end().map(|end| end - read.validity.not_after), renewed_within, "{role:?}");
        }
    }

    #[test]
    fn authority_is_opened_by_its_cluster_or_the_recovery_key() {
        let (recovery, other) = (Key::generate(), ClusterSecret::generate());
        let created = Authority::create("c0ffee", &ClusterSecret::generate(), &recovery, true);
        let created = created.expect("created");
        let record = || created.record().clone();
        let opened = Authority::open(record(), "c0ffee", &other);
        assert!(matches!(opened, Err(AuthorityError::Key(WrongKey))));
        // A restored cluster has another secret.
        let recovered = Authority::recover(record(), &recovery, "facade", &other).expect("recovered");
        let reopened = Authority::open(recovered.record().clone(), "facade", &other).expect("opened");
        assert_eq!(reopened.hash(), created.hash());
        let guessed = Authority::recover(record(), &Key::generate(), "facade", &other);
        assert!(matches!(guessed, Err(AuthorityError::Key(WrongKey))));
    }

    #[test]
    fn signature_is_that_of_the_authority_and_of_its_text() {
        let create = || {
            let created = Authority::create("c", &ClusterSecret::generate(), &Key::generate(), true);
            created.expect("created")
        };
        let (authority, other) = (create(), create());
        let signature = authority.sign("entry 7").expect("signed");
        assert!(authority.has_signed("entry 7", &signature));
        assert!(!authority.has_signed("entry 8", &signature) && !other.has_signed("entry 7", &signature));
        assert!(!authority.has_signed("entry 7", b""));
    }

    #[test]
    fn authority_with_a_new_data_key_is_closed_to_the_old_recovery_key() {
        let (secret, lost, new) = (ClusterSecret::generate(), Key::generate(), Key::generate());
        let created = Authority::create("c0ffee", &secret, &lost, true).expect("created");
        let stolen = lost.unwrap(&created.record().by_recovery).expect("the data key of a backup");
        let next = ClusterSecret::generate();
        let changed = Authority::with_new_data_key(created.record().clone(), &new, &secret, &next);
        let (record, [old_data, new_data]) = changed.expect("changed");
        assert!(old_data == stolen && new_data != stolen);
        assert!(lost.unwrap(&record.by_recovery).is_err() && stolen.open(PURPOSE, &record.key).is_err());
        let opened = Authority::open(record.clone(), "c0ffee", &next).expect("opened");
        assert_eq!(opened.hash(), created.hash());
        assert!(Authority::open(record.clone(), "c0ffee", &secret).is_err());
        assert!(Authority::recover(record, &new, "facade", &ClusterSecret::generate()).is_ok());
    }

    #[test]
    fn certificate_needs_a_valid_public_key_and_valid_names() {
        let authority =
            Authority::create("c", &ClusterSecret::generate(), &Key::generate(), true).expect("created");
        let member = subject(MachineRole::Member, &[]);
        for public in [&[][..], &[4; 64], &[2; 65]] {
            assert!(matches!(authority.issue(&member, public, DAY), Err(AuthorityError::PublicKey)));
        }
        let foreign = subject(MachineRole::Member, &["größe"]);
        assert!(matches!(authority.issue(&foreign, &[4; 65], DAY), Err(AuthorityError::Issue(_))));
    }
}
