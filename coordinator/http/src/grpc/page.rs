//! Pages of lists. An answer without a limit would exceed the size of a message in large clusters.

use muster_api::service::Service;
use muster_documents::DeviceDoc;
use muster_node::error::ApiError;
use muster_node::stale;
use muster_proto::api::{Page, PageRequest};
use serde::Serialize;
use tonic::{Response, Status};

/// Number of entries if the request has no limit, as over REST.
const ENTRIES: u32 = 100;
/// Maximum number of entries, as over REST.
const ENTRIES_MAX: u32 = 1_000;
/// Maximum size of the entries in bytes. Clients accept messages of 4 MiB by default.
const BYTES_MAX: usize = (4 << 20) - (64 << 10);

/// The number of entries for a request. Zero selects the default.
pub fn limit(asked: u32) -> u32 {
    if asked == 0 { ENTRIES } else { asked.min(ENTRIES_MAX) }
}

/// Removes the entries that do not belong to the page. Returns whether there were any.
fn cut<T: Serialize>(entries: &mut Vec<T>, asked: u32) -> bool {
    let all = entries.len();
    entries.truncate(limit(asked) as usize);
    let is_too_large = |entries: &[T]| serde_json::to_vec(entries).is_ok_and(|json| json.len() > BYTES_MAX);
    while entries.len() > 1 && is_too_large(entries) {
        entries.truncate(entries.len() / 2);
    }
    entries.len() < all
}

fn answer(doc: &impl Serialize, next: Option<String>) -> Result<Response<Page>, Status> {
    let json = stale::json(doc).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Response::new(Page { json, next: next.unwrap_or_default() }))
}

/// The workers with a higher ID than `after`.
///
/// # Errors
/// `after` is not the ID of a worker, or there is no leader.
pub async fn workers(service: &Service, request: PageRequest) -> Result<Response<Page>, Status> {
    let PageRequest { limit, after } = request;
    let after: u64 = match after.as_str() {
        "" => 0,
        text => text.parse().map_err(|_| {
            ApiError::BadRequest(format!("after: {text:?} is not the ID of a worker; use `next` of a page"))
        })?,
    };
    let mut doc = service.list_workers().await?;
    doc.workers.retain(|worker| worker.id > after);
    let is_cut = cut(&mut doc.workers, limit);
    service.drills.mark(&mut doc.workers);
    let last = doc.workers.last().filter(|_| is_cut).map(|worker| worker.id.to_string());
    answer(&doc, last)
}

/// The devices after the one with the UUID `after`.
///
/// # Errors
/// There is no device `after`, or no leader.
pub async fn devices(service: &Service, request: PageRequest) -> Result<Response<Page>, Status> {
    let PageRequest { limit, after } = request;
    let mut doc = service.list_devices().await?;
    if !after.is_empty() {
        let is_after = |device: &DeviceDoc| device.uuid == after;
        let at = doc.devices.iter().position(is_after).ok_or_else(|| ApiError::NoDevice(after.clone()))?;
        doc.devices.drain(..=at);
    }
    let is_cut = cut(&mut doc.devices, limit);
    let last = doc.devices.last().filter(|_| is_cut).map(|device| device.uuid.clone());
    answer(&doc, last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_has_a_default_and_a_maximum() {
        assert_eq!([0, 1, 1_000, 5_000].map(limit), [100, 1, 1_000, 1_000]);
        let of = |all: usize, asked: u32| {
            let mut entries = vec![0; all];
            let is_cut = cut(&mut entries, asked);
            (entries.len(), is_cut)
        };
        assert_eq!(
            [of(100, 0), of(101, 0), of(3, 2), of(0, 0)],
            [(100, false), (100, true), (2, true), (0, false)]
        );
    }

    #[test]
    fn page_fits_in_a_message() {
        let mut entries = vec!["x".repeat(64 << 10); 100];
        assert!(cut(&mut entries, 100));
        assert_eq!(entries.len(), 50);
    }
}
