//! The credentials of workers: a token and a certificate, which a worker gets for a join token.
//! Both have the same subject, so a stolen token is useless with the certificate of another
//! machine.

use super::worker::Workers;
use muster_model::access::audit::AuditedCall;
use muster_model::access::identity::{JoinRole, JoinTokenFault};
use muster_model::access::secret::SecretValue;
use muster_model::command::Command;
use muster_model::ids::Token;
use muster_node::error::ApiError;
use muster_proto::caller::WORKER_REVOKED;
use muster_proto::tls::{Connection, MachineIdentity, MachineRole, WORKER_NAME};
use muster_proto::worker::{JoinRequest, RenewReply, RenewRequest};
use muster_security::{JoinClaims, WorkerSubject};
use std::sync::Arc;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

/// The call with which workers read secrets, as the audit log names it.
const SECRETS: &str = "WorkerApi/Secrets";

impl Workers {
    /// The worker that makes a call.
    ///
    /// # Errors
    /// Its token is not valid, or was revoked, or its certificate is that of another worker.
    pub fn authenticate<T>(&self, call: &Request<T>) -> Result<WorkerSubject, Status> {
        let subject = WorkerSubject::parse(&self.gate.worker(call)?);
        if self.is_revoked(&subject) {
            return Err(revoked(&subject));
        }
        match call.extensions().get::<Arc<MachineIdentity>>() {
            Some(machine) if machine.id != subject.to_string() => Err(Status::permission_denied(format!(
                "the token belongs to worker {subject}, but the certificate to {} {}",
                machine.role.as_str(),
                machine.id
            ))),
            _ => Ok(subject),
        }
    }

    /// The token that a worker needs instead of this one, because the secret of the cluster was replaced. Empty
    /// if it needs none.
    pub(crate) fn next_token(&self, subject: &WorkerSubject, token: &mut String) -> String {
        let (secret, owner) = (self.gate.secret(), subject.to_string());
        let next = secret.worker_token(&owner);
        if *token == next {
            self.gate.note_renewal(&secret, &subject.name);
            return String::new();
        }
        self.gate.forget_use_of(&owner);
        token.clone_from(&next);
        next
    }

    /// Records that a worker has read the secrets of an attempt.
    pub(crate) fn note_read(
        &self,
        worker: &WorkerSubject,
        from: String,
        token: Token,
        secrets: &[(String, SecretValue)],
    ) {
        if !self.reads.is_on() || secrets.is_empty() {
            return;
        }
        let task = self.forward.read(|state| {
            let at = state.index_granted(token, state.worker_named(&worker.name)?.id)?;
            let job = state.job(at.job)?;
            Some(format!("{}.{}", at.job, job.spec.task(at.task)?.name))
        });
        let names: Vec<&str> = secrets.iter().map(|(name, _)| name.as_str()).collect();
        self.reads.note(AuditedCall {
            user: format!("worker {}", worker.name),
            from,
            call: SECRETS.to_owned(),
            object: format!("secrets {} of {}", names.join(", "), task.unwrap_or_default()),
        });
    }

    /// Whether an operator has revoked these credentials.
    pub(crate) fn is_revoked(&self, subject: &WorkerSubject) -> bool {
        self.forward.read(|state| state.revocations_of(&subject.name) > subject.revocations)
    }

    /// Counts one use of the join token of a call. Returns the worker that it admits.
    ///
    /// # Errors
    /// The state rejects the token, or there is no leader.
    pub(crate) async fn admitted(
        &self,
        claims: JoinClaims,
        request: &JoinRequest,
    ) -> Result<WorkerSubject, ApiError> {
        let mut pool = None;
        if let Some(id) = claims.id {
            let used = Command::UseJoinToken {
                id: id.clone(),
                machine: format!("{}/{}", request.name, request.boot),
                role: JoinRole::Worker,
                pool: Some(request.pool.clone()),
            };
            self.forward.one(used).await?;
            // The state of this member may not have the token yet.
            self.forward.catch_up().await?;
            let found =
                self.forward.read(|state| state.join_tokens().get(&id).map(|token| token.pool.clone()));
            pool = found.ok_or_else(|| ApiError::Rejected(JoinTokenFault::Unknown.into()))?;
        }
        let revocations = self.forward.read(|state| state.revocations_of(&request.name));
        Ok(WorkerSubject { name: request.name.clone(), pool, revocations })
    }

    /// A certificate for the public key of a worker, and that of the CA, PEM. Empty if the cluster
    /// has no CA, or the worker no key.
    ///
    /// # Errors
    /// The key is invalid.
    pub(crate) fn certificate(&self, subject: &WorkerSubject, public_key: &[u8]) -> Result<String, ApiError> {
        let Some(authority) = self.authority.get().filter(|_| !public_key.is_empty()) else {
            return Ok(String::new());
        };
        let machine = format!("worker {}", subject.name);
        let subject = muster_security::authority::Subject {
            role: MachineRole::Worker,
            id: subject.to_string(),
            hosts: vec![WORKER_NAME.to_owned()],
        };
        let issued = authority.issue(&subject, public_key, self.life);
        let issued = issued.inspect(|_| self.gate.note_certificate(authority.record(), &machine));
        issued.map_err(|error| ApiError::BadRequest(error.to_string()))
    }

    /// Issues the next certificate of a worker.
    ///
    /// # Errors
    /// The worker has no valid token, or its last certificate expired too long ago.
    pub(crate) fn renewed(&self, call: Request<RenewRequest>) -> Result<Response<RenewReply>, Status> {
        let subject = self.authenticate(&call)?;
        // A machine certificate is accepted for 30 days after its end, and one of the operator
        // until its end.
        let has_proof = call.extensions().get::<Connection>().is_none_or(|connection| {
            connection.is_clear || connection.has_certificate || connection.machine.is_some()
        });
        if !has_proof {
            return Err(Status::unauthenticated(format!(
                "worker {subject} has no certificate, or it expired more than 30 days ago: remove its data \
                 directory, and join again with a new token"
            )));
        }
        if self.authority.get().is_none() {
            return Err(Status::failed_precondition("the cluster has no CA of its own"));
        }
        let certificate = self.certificate(&subject, &call.into_inner().public_key)?;
        Ok(Response::new(RenewReply { certificate }))
    }
}

/// The IP address of a worker. Empty if it is unknown.
pub(crate) fn address<T>(call: &Request<T>) -> String {
    let address = call.extensions().get::<Connection>().and_then(|connection| connection.remote);
    address.map_or_else(String::new, |address| address.ip().to_canonical().to_string())
}

/// The answer to a worker whose credentials were revoked. Its agent ends, because no retry can succeed.
pub(crate) fn revoked(subject: &WorkerSubject) -> Status {
    let mut status = Status::unauthenticated(format!(
        "the credentials of worker {} were revoked; to use its machine again, remove its data directory, and join \
         with a new token",
        subject.name
    ));
    status.metadata_mut().insert("muster-code", MetadataValue::from_static(WORKER_REVOKED));
    status
}
