//! The keys of clients: which one a request has, what it opens, and its rate and concurrency at this gateway.
//! Budgets are in `routes/ledger.rs`.

use crate::refusal::Refusal;
use hyper::header::{AUTHORIZATION, HeaderName, HeaderValue};
use hyper::{HeaderMap, StatusCode};
use muster_documents::services::route::ClientKeyEntry;
use muster_documents::services::service::key_command;
use muster_model::services::route::{KEY_PREFIX, key_hash};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Tells replicas the name of the key.
const KEY_NAME: &str = "muster-key";

/// The keys of one version of the table, by their hashes.
#[derive(Default)]
pub(crate) struct Keys(HashMap<String, Arc<Key>>);

pub(crate) struct Key {
    pub entry: ClientKeyEntry,
    /// It outlives the table.
    used: Arc<Mutex<Used>>,
}

#[derive(Default)]
struct Used {
    open: u32,
    /// When the key has its whole rate again.
    rested: Option<Instant>,
}

/// An open request of a key.
pub(crate) struct Pass(Arc<Mutex<Used>>);

impl Drop for Pass {
    fn drop(&mut self) {
        self.0.lock().open -= 1;
    }
}

impl Keys {
    /// The keys after these ones.
    pub fn next(&self, entries: &[ClientKeyEntry]) -> Self {
        let key = |entry: &ClientKeyEntry| {
            let used = self.0.get(&entry.hash).map(|known| known.used.clone()).unwrap_or_default();
            (entry.hash.clone(), Arc::new(Key { entry: entry.clone(), used }))
        };
        Self(entries.iter().map(key).collect())
    }

    fn known(&self, hash: &str) -> Result<&Arc<Key>, Refusal> {
        self.0.get(hash).ok_or_else(|| {
            let hint = "check that the key is complete; `muster key list` lists the keys";
            Refusal::new(StatusCode::UNAUTHORIZED, "key_unknown", "the key is unknown or was revoked", hint)
        })
    }

    /// The key of a request whose target is not known yet.
    pub fn peek(&self, headers: &HeaderMap) -> Result<Option<Arc<Key>>, Refusal> {
        let given = key_headers().iter().find_map(|name| key_in(headers, name));
        given.map(|key| self.known(&key_hash(key)).cloned()).transpose()
    }

    /// The key of a request to the service or route `target`. Its name replaces it in the headers. Other
    /// credentials stay, because they are for the replica.
    pub fn take(
        &self,
        headers: &mut HeaderMap,
        (namespace, target): (&str, &str),
        is_needed: bool,
    ) -> Result<Option<Arc<Key>>, Refusal> {
        headers.remove(KEY_NAME);
        let given = key_headers().map(|name| take_hash(headers, name));
        let Some(hash) = given.into_iter().flatten().next() else {
            if !is_needed {
                return Ok(None);
            }
            let hint =
                format!("send one as `Authorization: Bearer mk_...`; {}", key_command(namespace, target));
            return Err(Refusal { hint, ..missing(target) });
        };
        let key = self.known(&hash)?;
        let name = &key.entry.name;
        if !key.opens(namespace, target) {
            if !is_needed {
                return Ok(None);
            }
            let message = format!("key {name} is not for {target} in namespace {namespace}");
            let hint = "use another key; `muster key list` shows what each one is for";
            return Err(Refusal::new(StatusCode::FORBIDDEN, "key_not_allowed", message, hint));
        }
        if let Ok(name) = HeaderValue::from_str(name) {
            headers.insert(KEY_NAME, name);
        }
        Ok(Some(key.clone()))
    }
}

pub(crate) fn missing(target: &str) -> Refusal {
    let hint = "send one as `Authorization: Bearer mk_...`; `muster key create NAME` creates it";
    Refusal::new(StatusCode::UNAUTHORIZED, "key_missing", format!("{target} needs a key"), hint)
}

fn key_headers() -> [HeaderName; 2] {
    [AUTHORIZATION, HeaderName::from_static("x-api-key")]
}

fn key_in<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    let mut words =
        headers.get_all(name).iter().filter_map(|value| value.to_str().ok()?.split(' ').next_back());
    words.find(|word| word.starts_with(KEY_PREFIX))
}

/// Whether a request has a key, valid or not.
pub(crate) fn is_given(headers: &HeaderMap) -> bool {
    key_headers().iter().any(|name| key_in(headers, name).is_some())
}

/// Removes the header if it has a key, and returns the hash of the key.
fn take_hash(headers: &mut HeaderMap, name: HeaderName) -> Option<String> {
    let hash = key_hash(key_in(headers, &name)?);
    headers.remove(name);
    Some(hash)
}

impl Key {
    pub fn opens(&self, namespace: &str, target: &str) -> bool {
        let scope = &self.entry.limits.scope;
        self.entry.namespace == namespace && (scope.is_empty() || scope.iter().any(|one| one == target))
    }

    /// Counts a request against the limits. A refused one does not count.
    pub fn enter(&self, now: Instant) -> Result<Pass, Refusal> {
        let (name, limits) = (&self.entry.name, &self.entry.limits);
        let mut used = self.used.lock();
        if let Some(most) = limits.concurrency.filter(|most| used.open >= *most) {
            let message = format!("key {name} has reached its limit of open requests, which is {most}");
            let hint = format!("send fewer at once, or raise it: muster key update {name} --concurrency N");
            let refusal = Refusal::new(StatusCode::TOO_MANY_REQUESTS, "key_concurrency", message, hint);
            return Err(refusal.retry_after(1));
        }
        if let Some(rate) = limits.rate {
            let period = Duration::from_millis(rate.per_ms);
            // A new rate may have a shorter period.
            let owed = used.rested.map_or(Duration::ZERO, |at| at.saturating_duration_since(now)).min(period);
            let needed = owed + period / rate.requests.max(1);
            used.rested = Some(now + if needed > period { owed } else { needed });
            if needed > period {
                let message = format!("key {name} has reached its rate of {rate}");
                let hint = format!("wait, or raise it: muster key update {name} --rate N/s");
                let refusal = Refusal::new(StatusCode::TOO_MANY_REQUESTS, "key_rate", message, hint);
                return Err(refusal.retry_after((needed - period).as_secs_f64().ceil() as u64));
            }
        }
        used.open += 1;
        Ok(Pass(self.used.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::services::route::{KeyLimits, Rate};

    fn entries(limits: KeyLimits) -> [ClientKeyEntry; 1] {
        let (namespace, name) = ("default".to_owned(), "app".to_owned());
        [ClientKeyEntry { namespace, name, hash: key_hash("mk_1"), limits, ..ClientKeyEntry::default() }]
    }

    fn only(keys: &Keys) -> &Key {
        keys.0.values().next().expect("a key")
    }

    #[test]
    fn key_opens_only_its_scope_and_never_reaches_a_replica() {
        let keys =
            Keys::default().next(&entries(KeyLimits { scope: vec!["chat".into()], ..Default::default() }));
        for (value, target, is_needed, expected, is_kept) in [
            ("Bearer mk_1", ("default", "chat"), true, Ok(true), false),
            ("Bearer mk_1", ("default", "other"), true, Err("key_not_allowed"), false),
            ("Bearer mk_1", ("vision", "chat"), true, Err("key_not_allowed"), false),
            ("Bearer mk_1", ("default", "other"), false, Ok(false), false),
            ("Bearer mk_2", ("default", "chat"), false, Err("key_unknown"), false),
            ("Bearer own", ("default", "chat"), true, Err("key_missing"), true),
            ("Bearer own", ("default", "chat"), false, Ok(false), true),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(AUTHORIZATION, HeaderValue::from_static(value));
            headers.insert(KEY_NAME, HeaderValue::from_static("claimed"));
            let taken = keys.take(&mut headers, target, is_needed);
            assert_eq!(taken.map(|key| key.is_some()).map_err(|it| it.code), expected, "{value} {target:?}");
            assert_eq!(headers.contains_key(AUTHORIZATION), is_kept);
            assert_eq!(headers.contains_key(KEY_NAME), expected == Ok(true));
        }
    }

    #[test]
    fn key_rate_allows_a_burst_and_names_the_wait() {
        let keys =
            Keys::default().next(&entries(KeyLimits { rate: Rate::parse("2/m"), ..Default::default() }));
        let begun = Instant::now();
        let wait = |second| only(&keys).enter(begun + Duration::from_secs(second)).err()?.retry_after;
        assert_eq!([0, 0, 0, 10, 30, 30].map(wait), [None, None, Some(30), Some(20), None, Some(30)]);
    }

    #[test]
    fn key_concurrency_outlasts_a_new_table() {
        let entries = entries(KeyLimits { concurrency: Some(1), ..Default::default() });
        let first = Keys::default().next(&entries);
        let pass = only(&first).enter(Instant::now());
        let second = first.next(&entries);
        assert!(pass.is_ok() && only(&second).enter(Instant::now()).is_err());
        drop(pass);
        assert!(only(&second).enter(Instant::now()).is_ok());
    }
}
