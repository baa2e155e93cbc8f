//! Accounts: the owner of booked time. There is one for each month, pool, queue, user and set of
//! labels.

use super::amount::{Amount, Amounts};
use crate::cost::month::Month;
use crate::sort::Order;
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum number of accounts in a month. Time of further ones is booked as [`OTHER`]. At 200 bytes
/// each, two years of accounts take 48 MB.
pub const ACCOUNTS_MAX: usize = 10_000;
/// Number of months that are kept. Older months are removed with the next retirement.
pub const MONTHS_MAX: usize = 24;
/// Maximum size of an account's labels in bytes, keys and values together. Labels that do not fit
/// are left out.
pub const LABELS_MAX: usize = 256;
/// Pool, queue and user of time without an account of its own.
pub const OTHER: &str = "other";

/// Key of an account.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, Stored)]
pub struct AccountKey {
    pub month: Month,
    /// Pool of the worker.
    pub pool: String,
    /// Queue and user of the job. Empty for idle and unhealthy time, which belongs to no job.
    pub queue: String,
    pub user: String,
    /// Labels of the job.
    pub labels: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Account {
    pub key: AccountKey,
    pub amounts: Amounts,
    /// Use by tasks without GPUs, see [`super::Meter::cpu_use`]. It is in no class.
    #[serde(skip)]
    pub cpus: Option<Amount>,
    /// Time from the start of machines until their workers joined.
    #[serde(skip)]
    pub boot_ms: u64,
    /// GPU time that moves have cost, ms. The classes contain it.
    #[serde(skip)]
    pub move_gpu_ms: u64,
    /// See [`super::energy`].
    #[serde(skip)]
    pub gpu_joules: u64,
    /// The namespace that keeps this cost since the queue has left it. Later cost gets a new account.
    #[serde(skip)]
    pub kept_by: Option<String>,
}

/// The labels of a job that fit into an account key: the shortest ones.
#[must_use]
pub fn bounded(labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut labels: Vec<(&String, &String)> = labels.iter().collect();
    labels.order_by_key(|(key, value)| (key.len() + value.len(), *key));
    let mut room = LABELS_MAX;
    let fits = labels.into_iter().filter(|(key, value)| {
        let size = key.len() + value.len();
        let fits = size <= room;
        room -= if fits { size } else { 0 };
        fits
    });
    fits.map(|(key, value)| (key.clone(), value.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn account_labels_are_limited() {
        let labels = BTreeMap::from([
            ("a".to_owned(), "x".repeat(200)),
            ("b".to_owned(), "y".repeat(200)),
            ("team".to_owned(), "vision".to_owned()),
        ]);
        assert_eq!(bounded(&labels).keys().collect::<Vec<_>>(), ["a", "team"]);
    }
}
