//! Lists of workers and devices. Members send them in pages, because the list of a large cluster
//! exceeds the size of a message.

use crate::failure::Failure;
use crate::{Api, Client, parse};
use muster_documents::{TwinDoc, WorkerCriterion, WorkerDoc, WorkerRowDoc};
use muster_proto::api::{Page, PageRequest};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;

/// Maximum number of entries in a page. Members send fewer if they are large.
const PAGE: u32 = 1_000;
/// Maximum number of rows in a page.
const ROWS: u32 = 2_500;

/// A list that members send in pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum List {
    Workers,
    Devices,
}

impl List {
    /// The field of the document that contains the entries.
    fn field(self) -> &'static str {
        match self {
            Self::Workers => "workers",
            Self::Devices => "devices",
        }
    }
}

/// Whether a list may be what one member knows while there is no leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trust {
    /// As for [`Client::read`].
    MayBeStale,
    Current,
}

/// Fetches a whole list, as JSON and as a parsed value. A single page is returned as received.
///
/// # Errors
/// As for [`Client::document`]. Also without a leader if the list must be current.
pub async fn fetch<T: DeserializeOwned>(
    client: &mut Client,
    list: List,
    trust: Trust,
) -> Result<(String, T), Failure> {
    let json = json(client, list, trust).await?;
    let value = parse(&json)?;
    Ok((json, value))
}

/// Workers, and whether only one member vouches for them.
#[derive(Debug, Default, Deserialize)]
pub struct Listed {
    #[serde(default)]
    pub stale: bool,
    pub workers: Vec<WorkerDoc>,
    /// Further workers, each like one of `workers`. Only [`table_of_workers`] returns some.
    #[serde(default)]
    pub twins: Vec<TwinDoc>,
}

/// A page of workers, as documents or as rows.
#[derive(Deserialize)]
struct WorkerPage {
    #[serde(default)]
    stale: bool,
    #[serde(default)]
    workers: Vec<WorkerDoc>,
    #[serde(default)]
    rows: Vec<WorkerRowDoc>,
}

impl From<WorkerPage> for Listed {
    fn from(WorkerPage { stale, mut workers, mut rows }: WorkerPage) -> Self {
        let twins = rows.iter_mut().flat_map(|row| std::mem::take(&mut row.followed_by)).collect();
        workers.extend(rows.into_iter().map(WorkerDoc::from));
        Self { stale, workers, twins }
    }
}

/// Fetches all workers without their ports, and without the links and samples of their GPUs.
///
/// # Errors
/// As for [`fetch`].
pub async fn brief_workers(client: &mut Client, trust: Trust) -> Result<Listed, Failure> {
    workers(client, trust, PageRequest { limit: PAGE, brief: true, ..PageRequest::default() }).await
}

/// As [`brief_workers`], for the table of `muster workers`: fields that it does not show may be empty.
///
/// # Errors
/// As for [`fetch`].
pub async fn table_of_workers(client: &mut Client, trust: Trust) -> Result<Listed, Failure> {
    let request = PageRequest { limit: ROWS, brief: true, as_rows: true, twins: true, after: String::new() };
    workers(client, trust, request).await
}

async fn workers(client: &mut Client, trust: Trust, mut request: PageRequest) -> Result<Listed, Failure> {
    let mut parts = Vec::new();
    loop {
        let Page { json, next } = page(client, List::Workers, trust, request.clone()).await?;
        // Meanwhile, the member writes the next page.
        parts.push(tokio::task::spawn_blocking(move || parse::<WorkerPage>(&json).map(Listed::from)));
        if next.is_empty() {
            break;
        }
        request.after = next;
    }
    let mut all = Listed::default();
    for part in parts {
        let part = part.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))?;
        all.stale |= part.stale;
        all.workers.extend(part.workers);
        all.twins.extend(part.twins);
    }
    Ok(all)
}

async fn page(client: &mut Client, list: List, trust: Trust, request: PageRequest) -> Result<Page, Failure> {
    let ask = async |api: &mut Api| match list {
        List::Workers => api.list_workers_page(request.clone()).await,
        List::Devices => api.list_devices_page(request.clone()).await,
    };
    match trust {
        Trust::MayBeStale => client.read(ask).await,
        Trust::Current => client.call(ask).await,
    }
}

/// Fetches a whole list as JSON.
///
/// # Errors
/// As for [`fetch`].
pub async fn json(client: &mut Client, list: List, trust: Trust) -> Result<String, Failure> {
    let (mut pages, mut after) = (Vec::new(), String::new());
    loop {
        let page =
            page(client, list, trust, PageRequest { limit: PAGE, after, ..PageRequest::default() }).await?;
        pages.push(page.json);
        if page.next.is_empty() {
            return merged(list.field(), pages);
        }
        after = page.next;
    }
}

/// A list of workers with only those that `states` selects.
///
/// # Errors
/// The text is no list of workers.
pub fn selected_workers(json: String, states: &[WorkerCriterion]) -> Result<String, Failure> {
    if states.is_empty() {
        return Ok(json);
    }
    let mut document: BTreeMap<String, Box<RawValue>> = parse(&json)?;
    if let Some(listed) = document.get_mut(List::Workers.field()) {
        let mut selected = Vec::new();
        for entry in parse::<Vec<Box<RawValue>>>(listed.get())? {
            if parse::<WorkerDoc>(entry.get())?.is_selected_by(states) {
                selected.push(entry.get().to_owned());
            }
        }
        *listed = parse(&format!("[{}]", selected.join(",")))?;
    }
    // Values that were parsed from JSON can be written as JSON.
    Ok(serde_json::to_string(&document).unwrap_or_default())
}

/// One document with the entries of all pages. Entries keep the fields that this version does not
/// know.
fn merged(field: &str, mut pages: Vec<String>) -> Result<String, Failure> {
    if pages.len() == 1 {
        return Ok(pages.swap_remove(0));
    }
    let mut document: BTreeMap<String, Box<RawValue>> = BTreeMap::new();
    let mut entries: Vec<Box<RawValue>> = Vec::new();
    for page in pages {
        let mut page: BTreeMap<String, Box<RawValue>> = parse(&page)?;
        if let Some(listed) = page.remove(field) {
            entries.extend(parse::<Vec<Box<RawValue>>>(listed.get())?);
        }
        // The other fields, such as `stale`: a list is stale if one of its pages is.
        document.append(&mut page);
    }
    // Values that were parsed from JSON can be written as JSON.
    if let Ok(entries) = to_raw_value(&entries) {
        document.insert(field.to_owned(), entries);
    }
    Ok(serde_json::to_string(&document).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_merged_in_their_order_with_unknown_fields() {
        let page = |text: &str| text.to_owned();
        let one = r#"{ "workers": [{"id": 1}] }"#;
        assert_eq!(merged("workers", vec![page(one)]).unwrap(), one);
        let pages = vec![
            page(r#"{"stale": true, "workers": [{"z": 1.50, "id": 1}, {"id": 2}]}"#),
            page(r#"{"workers": [{"id": 3}]}"#),
        ];
        let expected = r#"{"stale":true,"workers":[{"z": 1.50, "id": 1},{"id": 2},{"id": 3}]}"#;
        assert_eq!(merged("workers", pages).unwrap(), expected);
        assert!(merged("workers", vec![page("{}"), page("no JSON")]).is_err());
    }
}
