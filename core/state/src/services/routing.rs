//! The tables of routes, keys of clients and their ledger. `apply/routing.rs` changes them.

use crate::store::State;
use muster_model::change_tracking::{Single, Table};
use muster_model::cost::month::Month;
use muster_model::row_key::Key;
use muster_model::services::route::{ClientKey, Route, RoutingKey, RoutingRow, Tally, UsageOf};
use muster_model::services::service::ServiceId;
use muster_model::time::Tick;
use std::collections::BTreeMap;

/// Routes, keys and their ledger.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Routing {
    pub(crate) generation: Single<u64>,
    pub(crate) routes: Table<ServiceId, Route>,
    pub(crate) client_keys: Table<ServiceId, ClientKey>,
    pub(crate) usage: Table<(Month, UsageOf), Tally>,
    /// The last batch of each run of a gateway.
    pub(crate) reporters: Table<String, (u64, Tick)>,
}

impl State {
    #[must_use]
    pub fn routing(&self) -> &Routing {
        &self.routing
    }
}

impl Routing {
    /// Log position of the last change that gateways have to know.
    #[must_use]
    pub fn generation(&self) -> u64 {
        *self.generation
    }

    #[must_use]
    pub fn routes(&self) -> &BTreeMap<ServiceId, Route> {
        &self.routes
    }

    #[must_use]
    pub fn client_keys(&self) -> &BTreeMap<ServiceId, ClientKey> {
        &self.client_keys
    }

    /// The rows of a month, from the first one that is not before `from`.
    pub fn usage(&self, month: Month, from: UsageOf) -> impl Iterator<Item = (&UsageOf, &Tally)> {
        let rows = self.usage.range((month, from)..);
        rows.take_while(move |((of, _), _)| *of == month).map(|((_, of), tally)| (of, tally))
    }

    /// Keys of all rows.
    pub(crate) fn keys(&self) -> impl Iterator<Item = Key> {
        let mut keys = Vec::from_iter((*self.generation > 0).then_some(RoutingKey::Generation));
        keys.extend(self.routes.keys().cloned().map(RoutingKey::Route));
        keys.extend(self.client_keys.keys().cloned().map(RoutingKey::Key));
        keys.extend(self.usage.keys().map(|(month, of)| RoutingKey::Usage(*month, of.clone())));
        keys.extend(self.reporters.keys().cloned().map(RoutingKey::Reporter));
        keys.into_iter().map(row_key)
    }

    /// Adds the rows that may have changed since the last call.
    pub(crate) fn collect_changed(&mut self, keys: &mut Vec<Key>) {
        self.generation.collect_changed(keys, || row_key(RoutingKey::Generation));
        self.routes.collect_changed(keys, |id| row_key(RoutingKey::Route(id)));
        self.client_keys.collect_changed(keys, |id| row_key(RoutingKey::Key(id)));
        self.usage.collect_changed(keys, |(month, of)| row_key(RoutingKey::Usage(month, of)));
        self.reporters.collect_changed(keys, |id| row_key(RoutingKey::Reporter(id)));
    }

    pub(crate) fn row(&self, key: &RoutingKey) -> Option<RoutingRow> {
        match key {
            RoutingKey::Generation => {
                (*self.generation > 0).then(|| RoutingRow::Generation(*self.generation))
            }
            RoutingKey::Route(id) => self.routes.get(id).cloned().map(RoutingRow::Route),
            RoutingKey::Key(id) => self.client_keys.get(id).cloned().map(RoutingRow::Key),
            RoutingKey::Usage(month, of) => {
                self.usage.get(&(*month, of.clone())).copied().map(RoutingRow::Usage)
            }
            RoutingKey::Reporter(id) => {
                self.reporters.get(id).map(|(last, at)| RoutingRow::Reporter(*last, *at))
            }
        }
    }

    /// Returns whether the row has the kind that its key names.
    pub(crate) fn restore(&mut self, key: RoutingKey, row: RoutingRow) -> bool {
        match (key, row) {
            (RoutingKey::Generation, RoutingRow::Generation(index)) => *self.generation.edit() = index,
            (RoutingKey::Route(id), RoutingRow::Route(route)) => {
                self.routes.insert(id, route);
            }
            (RoutingKey::Key(id), RoutingRow::Key(key)) => {
                self.client_keys.insert(id, key);
            }
            (RoutingKey::Usage(month, of), RoutingRow::Usage(tally)) => {
                self.usage.insert((month, of), tally);
            }
            (RoutingKey::Reporter(id), RoutingRow::Reporter(last, at)) => {
                self.reporters.insert(id, (last, at));
            }
            _ => return false,
        }
        true
    }
}

fn row_key(key: RoutingKey) -> Key {
    Key::Routing(Box::new(key))
}
