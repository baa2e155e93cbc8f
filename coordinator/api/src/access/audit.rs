//! The audit log, for `muster audit` and `/v1/audit`.

use crate::service::Service;
use muster_documents::{AuditDoc, AuditEntryDoc, AuditHeadDoc, AuditVerifiedDoc};
use muster_model::sort::Order;
use muster_model::values::rfc3339::rfc3339;
use muster_node::audit::{self, AuditFilter, Reads};
use muster_node::error::ApiError;
use muster_node::limits::on_thread;
use muster_proto::member::AuditReadsRequest;
use muster_raft::Member;
use muster_state::State;
use muster_storage::util::clock::wall_ms;
use std::time::Duration;

/// Maximum number of entries in an answer, which fits in a message.
pub const AUDIT_PAGE_MAX: usize = 1_000;
/// Time limit for the reads of another member.
const READS_WITHIN: Duration = Duration::from_secs(10);

/// The newest reads of this member that match, oldest first.
///
/// # Errors
/// Disk errors, or the member stops.
pub(crate) async fn listed(reads: &Reads, filter: AuditFilter) -> Result<Vec<AuditEntryDoc>, ApiError> {
    let reads = reads.clone();
    let listed = on_thread(move || reads.list(&filter)).await;
    Ok(listed.map_err(|error| ApiError::Stopped(error.to_string()))??)
}

/// Stands for the reads of a member that does not answer.
fn missing(member: &Member) -> AuditEntryDoc {
    AuditEntryDoc {
        time: rfc3339(wall_ms()),
        from: member.address.clone(),
        call: format!("(member {})", member.id),
        object: "its reads are missing here".to_owned(),
        result: "NO_ANSWER".to_owned(),
        ..AuditEntryDoc::default()
    }
}

impl Service {
    /// `muster audit list`: the entries that match, oldest first.
    ///
    /// # Errors
    /// There is no leader, or the log cannot be read.
    pub async fn audit(&self, filter: AuditFilter) -> Result<AuditDoc, ApiError> {
        self.forward.catch_up().await?;
        let head = self.forward.read_stored(State::audit_head).await?;
        let filter = AuditFilter { limit: filter.limit.clamp(1, AUDIT_PAGE_MAX), ..filter };
        let history = self.history.clone();
        let read = on_thread(move || audit::list(&history, head, &filter));
        let (entries, read) = read.await??;
        Ok(AuditDoc { entries, last: head.last, read })
    }

    /// The number of an entry before all those since this time, in ms since 1970.
    ///
    /// # Errors
    /// There is no leader, or the log cannot be read.
    pub async fn audit_before(&self, since_ms: i64) -> Result<u64, ApiError> {
        self.forward.catch_up().await?;
        let head = self.forward.read_stored(State::audit_head).await?;
        let history = self.history.clone();
        let found = on_thread(move || audit::before(&history, head, since_ms));
        Ok(found.await??)
    }

    /// `muster audit list --reads`: the newest reads of output, artifacts and secrets that match, of all members.
    ///
    /// # Errors
    /// This member does not record reads, or has disk errors.
    pub async fn audited_reads(&self, filter: AuditFilter) -> Result<AuditDoc, ApiError> {
        let reads = self.guard.reads();
        if !reads.is_on() {
            let message = "this cluster does not record reads; set `audit.reads = true` on all members";
            return Err(ApiError::BadRequest(message.to_owned()));
        }
        let filter = AuditFilter { limit: filter.limit.clamp(1, AUDIT_PAGE_MAX), ..filter };
        let members = self.forward.node().status().borrow().members.clone();
        let others = members.iter().filter(|member| member.id != self.forward.member());
        let asked = others.map(async |member| {
            let found = self.reads_on(member, &filter).await;
            found.unwrap_or_else(|| vec![missing(member)])
        });
        let (own, others) = futures::join!(listed(reads, filter.clone()), futures::future::join_all(asked));
        let mut entries: Vec<AuditEntryDoc> = own?.into_iter().chain(others.into_iter().flatten()).collect();
        entries.order_by(|a, b| a.time.cmp(&b.time));
        let first = entries.len().saturating_sub(filter.limit);
        Ok(AuditDoc { entries: entries.split_off(first), ..AuditDoc::default() })
    }

    /// The reads on another member. `None` if it does not answer.
    async fn reads_on(&self, member: &Member, filter: &AuditFilter) -> Option<Vec<AuditEntryDoc>> {
        let mut peer = self.forward.peers().at(&member.address).ok()?;
        let request = AuditReadsRequest {
            limit: u32::try_from(filter.limit).unwrap_or(u32::MAX),
            user: filter.user.clone(),
            object: filter.object.clone(),
            call: filter.call.clone(),
            since_ms: filter.since_ms,
            until_ms: filter.until_ms,
        };
        let reply = tokio::time::timeout(READS_WITHIN, peer.audit_reads(request)).await.ok()?.ok()?;
        let entries = reply.into_inner().entries.into_iter();
        Some(entries.filter_map(|entry| serde_json::from_str(&entry).ok()).collect())
    }

    /// `muster audit verify`: checks the entries that this member has, and signs the last one. `exported`:
    /// signed entries of earlier exports, as JSON.
    ///
    /// # Errors
    /// A signature is not that of the cluster, or this member stops.
    pub async fn verify_audit(&self, exported: &[String]) -> Result<AuditVerifiedDoc, ApiError> {
        let mut signed = Vec::new();
        for text in exported {
            let head: AuditHeadDoc = serde_json::from_str(text)
                .map_err(|error| ApiError::BadRequest(format!("this is no signed entry: {error}")))?;
            if !self.audit_heads.is_signed(&head) {
                let message = format!("the signature of entry {} is not that of this cluster", head.number);
                return Err(ApiError::BadRequest(message));
            }
            signed.push(head);
        }
        // These are read before the log, which would otherwise lack an entry that is signed meanwhile.
        let heads = self.audit_heads.clone();
        let kept = on_thread(move || heads.kept()).await;
        let kept = kept.map_err(|error| ApiError::Stopped(error.to_string()))?;
        signed.extend(
            kept.map_err(|error| ApiError::Stopped(format!("cannot read the file `audit-heads`: {error}")))?,
        );
        // A member that lags behind has fewer entries than were signed.
        let is_current = self.forward.catch_up().await.is_ok();
        let head = self.forward.read_stored(State::audit_head).await?;
        let (history, heads, member) =
            (self.history.clone(), self.audit_heads.clone(), self.forward.member());
        let verified = on_thread(move || {
            signed.retain(|signed| is_current || signed.number <= head.last);
            let verified = audit::verify(&history, member, head, signed);
            let head = verified.fault.is_none().then(|| heads.sign(head.last, head.hash)).flatten();
            AuditVerifiedDoc { head, ..verified }
        });
        verified.await.map_err(|error| ApiError::Stopped(error.to_string()))
    }
}
