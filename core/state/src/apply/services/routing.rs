//! Changes of routes and of the keys of clients, and the batches of gateways for their ledger.

use crate::apply::{Answer, Apply};
use muster_model::cost::month::Month;
use muster_model::reply::{Rejection, Reply};
use muster_model::services::route::{
    ClientKey, KEYS_MAX, KeyLimits, OTHER, REPORTERS_MAX, ROUTES_MAX, Route, RouteSpec, RoutingChange,
    RoutingFault, USAGE_MONTHS, USAGE_ROWS_MAX, UsageCounts, UsageOf, UsageRow,
};
use muster_model::services::service::ServiceId;

/// Whether gateways have to learn of the change.
type Changed = Result<bool, RoutingFault>;

fn conflict(message: String, hint: &str) -> Changed {
    Err(RoutingFault::Conflict { message, hint: hint.to_owned() })
}

impl Apply<'_> {
    pub(crate) fn change_routing(&mut self, change: &RoutingChange, user: &str) -> Answer {
        let all = &mut self.state.routing;
        let no_key = |id: &ServiceId| RoutingFault::NoKey(id.name.clone());
        let changed = match change {
            RoutingChange::PutRoute { id, spec } => self.put_route(id, spec, user),
            RoutingChange::DeleteRoute { id } => {
                all.routes.remove(id).map(|_| true).ok_or_else(|| RoutingFault::NoRoute(id.name.clone()))
            }
            RoutingChange::CreateKey { id, hash, limits } => self.create_key(id, hash, limits, user),
            RoutingChange::LimitKey { id, limits } => match all.client_keys.get_mut(id) {
                Some(key) => Ok(std::mem::replace(&mut key.limits, limits.clone()) != *limits),
                None => Err(no_key(id)),
            },
            RoutingChange::RevokeKey { id } => {
                all.client_keys.remove(id).map(|_| true).ok_or_else(|| no_key(id))
            }
            RoutingChange::Count { gateway, usage } => Ok(self.count_usage(gateway, usage)),
        };
        if changed.map_err(Rejection::Routing)? {
            *self.state.routing.generation.edit() = self.index;
        }
        Ok(Reply::Done)
    }

    fn put_route(&mut self, id: &ServiceId, spec: &RouteSpec, user: &str) -> Changed {
        let routes = &mut self.state.routing.routes;
        let old = routes.get(id);
        if old.is_some_and(|old| old.spec == *spec) {
            return Ok(false);
        }
        if old.is_none() && routes.len() >= ROUTES_MAX {
            let hint = "delete those that are not used any more: muster route delete NAME";
            return conflict(format!("the cluster has {ROUTES_MAX} routes"), hint);
        }
        routes.insert(
            id.clone(),
            Route { spec: spec.clone(), user: user.to_owned(), changed: self.stamp.wall },
        );
        Ok(true)
    }

    fn create_key(&mut self, id: &ServiceId, hash: &str, limits: &KeyLimits, user: &str) -> Changed {
        let (all, created) = (&mut self.state.routing, self.stamp.wall);
        if all.client_keys.contains_key(id) {
            let hint = "choose another name, change its limits with `muster key update`, or revoke it first";
            return conflict(format!("namespace {} already has a key {:?}", id.namespace, id.name), hint);
        }
        if all.client_keys.values().any(|key| key.hash == hash) {
            return conflict("another key has the same hash".to_owned(), "create a new random key");
        }
        if all.client_keys.len() >= KEYS_MAX {
            let hint = "revoke those that are not used any more: muster key revoke NAME";
            return conflict(format!("the cluster has {KEYS_MAX} keys"), hint);
        }
        // A key that replaces a revoked one of the same name continues its budget.
        let month = Month::of(created);
        let rows = all.usage(month, UsageOf { namespace: id.namespace.clone(), ..UsageOf::default() });
        let own = rows.take_while(|(of, _)| of.namespace == id.namespace).filter(|(of, _)| of.key == id.name);
        let spent = (month, own.fold(0, |sum: u64, (_, tally)| sum.saturating_add(tally.cost)));
        let (hash, limits, user) = (hash.to_owned(), limits.clone(), user.to_owned());
        all.client_keys.insert(id.clone(), ClientKey { hash, limits, user, created, spent });
        Ok(true)
    }

    /// Returns whether a key with a budget has spent something.
    fn count_usage(&mut self, gateway: &str, usage: &UsageCounts) -> bool {
        let (all, month) = (&mut self.state.routing, Month::of(self.stamp.wall));
        if all.reporters.get(gateway).is_some_and(|(last, _)| *last >= usage.sequence) {
            return false;
        }
        all.reporters.insert(gateway.to_owned(), (usage.sequence, self.stamp.tick));
        if all.reporters.len() > REPORTERS_MAX
            && let Some(oldest) =
                all.reporters.iter().min_by_key(|(_, (_, at))| *at).map(|(id, _)| id.clone())
        {
            all.reporters.remove(&oldest);
        }
        let first_kept = (1..USAGE_MONTHS).fold(month, |month, _| month.before());
        let mut has_spent = false;
        for UsageRow { of, tally } in &usage.rows {
            let mut row = (month, of.clone());
            if !all.usage.contains_key(&row) {
                // Each new row removes one old row at most, so a wrong clock cannot empty the ledger at once.
                let is_full = all.usage.len() >= USAGE_ROWS_MAX;
                let kept_from = if is_full { month } else { first_kept };
                if let Some(oldest) = all.usage.keys().next().filter(|(of, _)| *of < kept_from).cloned() {
                    all.usage.remove(&oldest);
                } else if is_full {
                    let (namespace, target) = (of.namespace.clone(), OTHER.to_owned());
                    row.1 = UsageOf { namespace, target, ..UsageOf::default() };
                }
            }
            all.usage.entry(row).or_default().include(tally);
            let id = ServiceId { namespace: of.namespace.clone(), name: of.key.clone() };
            if tally.cost > 0
                && let Some(key) = all.client_keys.get_mut(&id)
            {
                let before = if key.spent.0 == month { key.spent.1 } else { 0 };
                key.spent = (month, before.saturating_add(tally.cost));
                has_spent |= key.limits.budget.is_some();
            }
        }
        has_spent
    }
}
