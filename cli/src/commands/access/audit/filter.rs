//! Which entries of the audit log a verb reads.

use crate::commands::jobs::ps::Since;
use muster_client::Client;
use muster_client::failure::Failure;
use muster_client::output::time;
use muster_documents::AuditDoc;
use muster_proto::api::ListAuditRequest;

/// Options that select entries.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Selection")]
pub struct Filter {
    /// Only calls of this user.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Only calls that changed this object: a job with its tasks, a worker, a GPU, a queue, a token.
    #[arg(long, value_name = "ID")]
    object: Option<String>,
    /// Only calls whose name contains this text, for example Cancel.
    #[arg(long, value_name = "TEXT")]
    call: Option<String>,
    /// Only calls that were denied.
    #[arg(long)]
    denied: bool,
    /// Only calls since then: 2h, 15:33, yesterday, 2026-11-23, or a time such as
    /// 2026-11-23T11:05:00Z.
    #[arg(long, value_name = "WHEN")]
    since: Option<String>,
    /// Only calls before then, written as --since.
    #[arg(long, value_name = "WHEN")]
    until: Option<String>,
}

impl Filter {
    /// The request for the newest entries that match, at most `limit`.
    ///
    /// # Errors
    /// A time is invalid.
    pub fn request(&self, limit: u32) -> Result<ListAuditRequest, Failure> {
        let now = time::now_ms();
        let at = |text: &Option<String>| {
            text.as_deref().map(|text| Since::parse(text, now).map(|since| since.at(now))).transpose()
        };
        Ok(ListAuditRequest {
            after: None,
            limit,
            user: self.user.clone().unwrap_or_default(),
            object: self.object.clone().unwrap_or_default(),
            call: self.call.clone().unwrap_or_default(),
            denied: self.denied,
            since_ms: at(&self.since)?,
            until_ms: at(&self.until)?,
            reads: false,
        })
    }
}

/// One page of entries.
///
/// # Errors
/// The caller is no admin, or no coordinator is reachable.
pub async fn page(client: &mut Client, request: &ListAuditRequest) -> Result<(String, AuditDoc), Failure> {
    client.document::<AuditDoc>(async |api| api.access.list_audit(request.clone()).await).await
}
