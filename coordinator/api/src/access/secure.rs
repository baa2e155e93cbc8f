//! `muster cluster secure`: the protections that a cluster of an earlier version lacks, and the
//! steps that add them. An upgrade alone changes none of them, so that no machine or script stops
//! working. Other steps replace secrets after a leak (`cluster_secret`).

use super::secrets::{TRIES, is_outdated};
use crate::service::Service;
use muster_documents::{SecurityDoc, SecurityStepDoc};
use muster_model::access::identity::{Authority as Record, IdentityChange, OtherAuthority, SharedSecret};
use muster_model::command::{Command, Request};
use muster_node::backup::key_copy;
use muster_node::error::ApiError;
use muster_security::access::call;
use muster_security::authority::Authority;
use muster_security::authority::vault::Key;
use muster_security::sealing::with_data_key;
use std::sync::atomic::Ordering;

/// A step. Each one needs the previous ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Creates the CA of the cluster.
    Authority,
    /// Members and workers need a certificate of it.
    Certificates,
    /// Replaces the recovery key. Never open, because only the operator knows whether the key is
    /// lost.
    RecoveryKey,
    /// Replaces the secret of the cluster. Never open, for the same reason.
    ClusterSecret,
    /// Ends the secret that was replaced.
    PreviousSecret,
    /// Creates a second CA, which machines trust too. Never open.
    NextCa,
    /// Lets that CA issue the certificates.
    SwitchCa,
    /// Ends the trust in the CA that was replaced.
    PreviousCa,
    /// Confirms a copy of the recovery key outside the members. Not listed, because a fault asks for it.
    KeyCopy,
}

impl Step {
    const ALL: [Self; 9] = [
        Self::Authority,
        Self::Certificates,
        Self::RecoveryKey,
        Self::ClusterSecret,
        Self::PreviousSecret,
        Self::NextCa,
        Self::SwitchCa,
        Self::PreviousCa,
        Self::KeyCopy,
    ];

    /// The next step in the replacement of this CA.
    pub(super) fn of_ca(authority: &Record) -> Self {
        match authority.other {
            None => Self::NextCa,
            Some(OtherAuthority::Next { .. }) => Self::SwitchCa,
            Some(OtherAuthority::Previous { .. }) => Self::PreviousCa,
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Authority => "authority",
            Self::Certificates => "certificates",
            Self::RecoveryKey => "recovery-key",
            Self::ClusterSecret => "cluster-secret",
            Self::PreviousSecret => "previous-secret",
            Self::NextCa => "next-ca",
            Self::SwitchCa => "switch-ca",
            Self::PreviousCa => "previous-ca",
            Self::KeyCopy => "key-copy",
        }
    }

    /// The step with this name.
    ///
    /// # Errors
    /// There is none.
    pub fn named(name: &str) -> Result<Self, ApiError> {
        Self::ALL.into_iter().find(|step| step.name() == name).ok_or_else(|| {
            let known: Vec<&str> = Self::ALL.iter().map(|step| step.name()).collect();
            ApiError::BadRequest(format!("no step {name:?}; the steps are {}", known.join(", ")))
        })
    }

    /// The steps of a cluster with this CA. `has_previous`: whether a replaced secret is still valid.
    fn documents(authority: Option<&Record>, has_previous: bool) -> Vec<SecurityStepDoc> {
        let is_known = |step: &Self| match step {
            Self::Authority | Self::Certificates => true,
            // The CA has the keys that these replace.
            Self::RecoveryKey | Self::ClusterSecret => authority.is_some(),
            Self::PreviousSecret => has_previous,
            // Listed only during a replacement.
            Self::NextCa | Self::SwitchCa | Self::PreviousCa => false,
            Self::KeyCopy => false,
        };
        Self::ALL.into_iter().filter(is_known).map(|step| step.document(authority)).collect()
    }

    fn document(self, authority: Option<&Record>) -> SecurityStepDoc {
        let is_open = match self {
            Self::Authority => authority.is_none(),
            Self::Certificates => authority.is_none_or(|authority| !authority.is_required),
            Self::RecoveryKey | Self::ClusterSecret | Self::NextCa | Self::KeyCopy => false,
            Self::PreviousSecret | Self::SwitchCa | Self::PreviousCa => true,
        };
        // Short enough for a line of a terminal.
        let about = match (self, is_open) {
            (Self::Authority, true) => "no CA of its own: you create and renew certificates",
            (Self::Authority, false) => "its CA issues and renews the machines' certificates",
            (Self::Certificates, true) => "a copied member or worker token works on any machine",
            (Self::Certificates, false) => "other machines need their certificate and their token",
            (Self::RecoveryKey | Self::KeyCopy, _) => {
                "opens the CA in a backup; replace it if lost or copied"
            }
            (Self::ClusterSecret, _) => "signs the tokens of machines; replace it after a leak",
            (Self::PreviousSecret, _) => "tokens that follow from the replaced secret are valid",
            (Self::NextCa | Self::SwitchCa, _) => "the next CA does not issue the certificates yet",
            (Self::PreviousCa, _) => "certificates of the replaced CA are valid",
        };
        SecurityStepDoc { name: self.name().to_owned(), is_open, about: about.to_owned(), ends: Vec::new() }
    }
}

fn wrong_state(message: &str, hint: &str) -> ApiError {
    ApiError::BadRequest(format!("{message}; {hint}"))
}

/// The error of a step that fails after the cluster has taken its recovery key. It must not look like a
/// refusal, because the client then removes that key.
pub(crate) fn unfinished(error: ApiError) -> ApiError {
    if error.passes() {
        return error.unconfirmed();
    }
    ApiError::Stopped(format!("the step has begun, but is not complete: {error}"))
}

/// The error of a proposal with a recovery key. If a leader rejects the message of this member, the previous
/// leader may have logged it.
pub(crate) fn of_proposal(error: ApiError) -> ApiError {
    if matches!(error, ApiError::BadRequest(_)) { unfinished(error) } else { error }
}

/// The recovery key in a request.
fn recovery_key(text: &str) -> Result<Key, ApiError> {
    Key::from_hex(text)
        .ok_or_else(|| ApiError::BadRequest("the recovery key must have 64 hexadecimal digits".to_owned()))
}

impl Service {
    /// The CA in the state, as the leader knows it.
    async fn authority_record(&self) -> Result<Option<Record>, ApiError> {
        self.forward.catch_up().await?;
        Ok(self.forward.read(|state| state.authority().cloned()))
    }

    /// What is open.
    ///
    /// # Errors
    /// There is no leader.
    pub async fn security(&self) -> Result<SecurityDoc, ApiError> {
        let authority = self.authority_record().await?;
        let secret = self.forward.read(|state| state.shared_secret().cloned());
        let previous: Option<SharedSecret> = secret.filter(|secret| secret.has_previous);
        let mut steps = Step::documents(authority.as_ref(), previous.is_some());
        if let (Some(secret), Some(step)) = (previous, steps.last_mut()) {
            step.ends = self.ends_with_previous_secret(&secret).await;
        }
        if let Some(known) = authority.filter(|known| known.other.is_some()) {
            let ends = self.ends_with_authority(&known).await;
            steps.push(SecurityStepDoc { ends, ..Step::of_ca(&known).document(Some(&known)) });
        }
        Ok(SecurityDoc { steps, settings: self.open_settings().await })
    }

    /// Takes a step. A repeated call changes nothing.
    ///
    /// # Errors
    /// An earlier step is missing, the recovery key is invalid, or there is no leader.
    pub async fn secure(&self, request: Request, step: Step, recovery: &str) -> Result<(), ApiError> {
        let known = self.authority_record().await?;
        let change = match (step, known) {
            (Step::Authority, known) => return self.create_authority(known, &recovery_key(recovery)?).await,
            (_, None) => {
                return Err(wrong_state(
                    "the cluster has no CA of its own",
                    "create it first with `muster cluster secure authority`",
                ));
            }
            (Step::NextCa | Step::SwitchCa | Step::PreviousCa, Some(known)) => {
                return self.replace_authority(step, known).await;
            }
            (Step::Certificates, Some(_)) => IdentityChange::RequireCertificates(true),
            (Step::RecoveryKey, Some(_)) => {
                return self.replace_recovery_key(&recovery_key(recovery)?).await;
            }
            (Step::KeyCopy, Some(_)) => {
                return key_copy::confirm(&self.forward, request, &recovery_key(recovery)?).await;
            }
            (Step::ClusterSecret, Some(_)) => {
                return self.replace_cluster_secret(request, &recovery_key(recovery)?).await;
            }
            (Step::PreviousSecret, Some(_)) => {
                if call::current().is_some_and(|call| call.is_of_previous.load(Ordering::Relaxed)) {
                    return Err(wrong_state(
                        "the token of this call ends with the previous secret",
                        "first write the new one into the context, on the machine of a member: muster context \
                         create --from-data-dir DIR",
                    ));
                }
                IdentityChange::EndPreviousSecret
            }
        };
        self.forward.one(Command::ChangeIdentity { request: Some(request), change }).await?;
        Ok(())
    }

    /// Replaces the recovery key, and the data key that the old one opens.
    async fn replace_recovery_key(&self, recovery: &Key) -> Result<(), ApiError> {
        let mut tries = 1;
        loop {
            self.forward.catch_up().await?;
            // The data key of this CA has encrypted this key of the secrets, so both are read at once.
            let known = self.forward.read(|state| {
                let named = state.shared_secret().map(|secret| secret.id.clone());
                Some((state.authority()?.clone(), state.secrets_key().clone(), named))
            });
            let known = known.filter(|(authority, ..)| recovery.unwrap(&authority.by_recovery).is_err());
            let Some((authority, secrets, named)) = known else { return Ok(()) };
            // Shortly after a replacement, this member may still use the previous one, which will end.
            let current = self.gate.secrets().named(named.as_deref()).ok_or_else(|| {
                ApiError::Stopped("this member does not have the current secret of the cluster".to_owned())
            })?;
            let changed = self
                .gate
                .secrets()
                .any(|secret| Authority::with_new_data_key(authority.clone(), recovery, secret, &current));
            let changed = changed.and_then(|(authority, [old, new])| {
                let secrets = with_data_key(&secrets, &old, &new)?;
                Ok(IdentityChange::ReplaceDataKey { authority: Box::new(authority), secrets })
            });
            let change = changed.map_err(|error| ApiError::Stopped(error.to_string()))?;
            // The encrypted keys differ in each call, so a repeated request would be another one.
            match self.forward.one(Command::ChangeIdentity { request: None, change }).await {
                Err(error) if is_outdated(&error) && tries < TRIES => tries += 1,
                done => return done.map(drop).map_err(of_proposal),
            }
        }
    }

    /// Creates the CA of a cluster that has none. `known`: the one in the state.
    async fn create_authority(&self, known: Option<Record>, recovery: &Key) -> Result<(), ApiError> {
        let known = match known {
            Some(known) => Some(known),
            None => {
                // Certificates of an operator, or connections on loopback, stay sufficient.
                let secret = self.gate.secret();
                let created = Authority::create(&self.cluster_id, &secret, recovery, false);
                let created = created.map_err(|error| ApiError::Stopped(error.to_string()))?;
                let change = IdentityChange::CreateAuthority(Box::new(created.record().clone()));
                self.forward
                    .one(Command::ChangeIdentity { request: None, change })
                    .await
                    .map_err(of_proposal)?;
                // Another call may have been first.
                self.authority_record().await.map_err(unfinished)?
            }
        };
        match known {
            Some(known) if recovery.unwrap(&known.by_recovery).is_ok() => Ok(()),
            _ => Err(wrong_state(
                "the cluster already has a CA with another recovery key",
                "replace a lost recovery key with `muster cluster secure recovery-key`",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn security_steps_of_an_upgraded_cluster_are_open_in_their_order() {
        let open = |authority: Option<&Record>| {
            let steps = Step::documents(authority, false);
            steps.into_iter().filter(|step| step.is_open).map(|step| step.name).collect::<Vec<_>>()
        };
        let mut authority = Record::default();
        assert_eq!(open(None), ["authority", "certificates"]);
        assert_eq!(open(Some(&authority)), ["certificates"]);
        authority.is_required = true;
        assert!(open(Some(&authority)).is_empty());
        let last = Step::documents(Some(&authority), true).pop().expect("a step");
        assert!(last.is_open && last.name == "previous-secret");
    }

    #[test]
    fn security_step_is_known_by_its_name() {
        for step in Step::ALL {
            assert_eq!(Step::named(step.name()).ok(), Some(step));
        }
        let error = Step::named("all").expect_err("no such step").to_string();
        let steps = "authority, certificates, recovery-key, cluster-secret, previous-secret, next-ca, \
                     switch-ca, previous-ca, key-copy";
        assert_eq!(error, format!("no step \"all\"; the steps are {steps}"));
    }

    #[test]
    fn unfinished_step_does_not_look_like_a_refusal() {
        use muster_proto::caller::{is_transient, is_without_effect};
        for error in [ApiError::NoLeader("m".to_owned()), ApiError::BadRequest("m".to_owned())] {
            let status = tonic::Status::from(unfinished(error));
            assert!(is_transient(&status) && !is_without_effect(&status), "{status:?}");
        }
        assert_eq!(of_proposal(ApiError::BadRequest("m".to_owned())).code(), "UNAVAILABLE");
    }
}
