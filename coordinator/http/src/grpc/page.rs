//! Pages of lists. An answer without a limit would exceed the size of a message in large clusters.

use muster_api::service::Service;
use muster_api::views::Detail;
use muster_node::error::ApiError;
use muster_node::stale;
use muster_proto::api::{Page, PageRequest};
use serde::Serialize;
use tonic::{Response, Status};

/// Number of entries if the request has no limit, as over REST.
const ENTRIES: u32 = 100;
/// Maximum number of entries, as over REST.
const ENTRIES_MAX: u32 = 1_000;
/// Maximum number of rows, which are small. Each page costs a follower two calls to the leader.
const ROWS_MAX: u32 = 2_500;
/// Maximum size of the entries in bytes. Clients accept messages of 4 MiB by default.
const BYTES_MAX: usize = (4 << 20) - (64 << 10);

/// The number of entries for a request. Zero selects the default.
pub fn limit(asked: u32) -> u32 {
    if asked == 0 { ENTRIES } else { asked.min(ENTRIES_MAX) }
}

/// The page with as many of the `entries` of `doc` as fit in a message.
fn answer<D: Serialize, T>(
    mut doc: D,
    mut has_more: bool,
    entries: fn(&mut D) -> &mut Vec<T>,
    key: fn(&T) -> String,
) -> Result<Response<Page>, Status> {
    loop {
        let json = stale::json(&doc).map_err(|error| Status::internal(error.to_string()))?;
        let entries = entries(&mut doc);
        if json.len() <= BYTES_MAX || entries.len() < 2 {
            let next = entries.last().filter(|_| has_more).map(key).unwrap_or_default();
            return Ok(Response::new(Page { json, next }));
        }
        entries.truncate((entries.len() / json.len().div_ceil(BYTES_MAX)).max(1));
        has_more = true;
    }
}

/// The workers with a higher ID than `after`.
///
/// # Errors
/// `after` is not the ID of a worker, or there is no leader.
pub async fn workers(service: &Service, request: PageRequest) -> Result<Response<Page>, Status> {
    let rows = if request.as_rows { request.limit.min(ROWS_MAX) } else { 0 };
    let limit = limit(request.limit).max(rows) as usize;
    let after: u64 = match request.after.as_str() {
        "" => 0,
        text => text.parse().map_err(|_| {
            ApiError::BadRequest(format!("after: {text:?} is not the ID of a worker; use `next` of a page"))
        })?,
    };
    if request.as_rows {
        let (doc, has_more) = service.worker_rows(after, limit, request.twins).await?;
        return answer(doc, has_more, |doc| &mut doc.rows, |row| row.last_id().to_string());
    }
    let detail = if request.brief { Detail::Brief } else { Detail::Full };
    let mut doc = service.workers_after(after, limit + 1, detail, &[]).await?;
    let has_more = doc.workers.len() > limit;
    doc.workers.truncate(limit);
    service.drills.mark(&mut doc.workers);
    answer(doc, has_more, |doc| &mut doc.workers, |worker| worker.id.to_string())
}

/// The devices after the one with the UUID `after`.
///
/// # Errors
/// There is no device `after`, or no leader.
pub async fn devices(service: &Service, request: PageRequest) -> Result<Response<Page>, Status> {
    let after = Some(request.after.as_str()).filter(|uuid| !uuid.is_empty());
    let (doc, has_more) = service.devices_after(after, limit(request.limit) as usize).await?;
    answer(doc, has_more, |doc| &mut doc.devices, |device| device.uuid.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_has_a_default_and_a_maximum() {
        assert_eq!([0, 1, 1_000, 5_000].map(limit), [100, 1, 1_000, 1_000]);
    }

    #[test]
    fn page_fits_in_a_message() {
        let next = |count: usize, has_more: bool| {
            let all: Vec<(usize, String)> = (1..=count).map(|id| (id, "x".repeat(64 << 10))).collect();
            answer(all, has_more, |all| all, |entry| entry.0.to_string()).unwrap().into_inner().next
        };
        assert_eq!([next(100, false), next(2, true), next(2, false), next(0, false)], ["50", "2", "", ""]);
    }
}
