//! The documents of routes, keys and their ledger for users.

use super::table;
use muster_documents::services::route::{
    ClientKeyDoc, RouteDoc, RouteTierDoc, RouteUsageDoc, RouteUsageRowDoc,
};
use muster_model::access::owner::ObjectKind;
use muster_model::cost::month::Month;
use muster_model::services::route::{CLASSIFIER, ClientKey, PICO, Route, Tally, Tier, UsageOf};
use muster_model::services::service::{Protocol, ServiceId, ServiceSpec};
use muster_model::values::rfc3339::rfc3339;
use muster_model::values::size::Size;
use muster_state::State;
use std::collections::{BTreeMap, BTreeSet};

fn usd(pico: u64) -> f64 {
    pico as f64 / PICO
}

fn sibling(id: &ServiceId, name: &str) -> ServiceId {
    ServiceId { namespace: id.namespace.clone(), name: name.to_owned() }
}

/// The settings of the stable revision, or else of the newest one.
fn settings<'a>(state: &'a State, id: &ServiceId) -> Option<&'a ServiceSpec> {
    let stable = state.service(id)?.stable.and_then(|number| state.revision(id, number));
    stable.or_else(|| Some(state.revisions(id).next_back()?.1)).map(|revision| &revision.spec)
}

/// The services of a route that need a key.
fn closed<'a>(state: &State, id: &ServiceId, route: &'a Route) -> BTreeSet<&'a str> {
    let is_closed = |name: &&str| table::needs_key(state, &sibling(id, name));
    route.spec.services().filter(is_closed).collect()
}

fn needs_key(state: &State, id: &ServiceId, route: &Route) -> bool {
    route.spec.needs_key.unwrap_or_else(|| !closed(state, id, route).is_empty())
}

fn rules(tier: &Tier) -> Vec<String> {
    let mut rules: Vec<String> =
        tier.skip_headers.iter().map(|(name, value)| format!("{name}: {value}")).collect();
    rules.extend(tier.skip_over_bytes.map(|bytes| format!("size over {}", Size(bytes))));
    rules.extend(tier.confidence.as_ref().map(|rule| {
        let source = rule.header.as_deref().or(rule.field.as_deref()).unwrap_or("mean logprob");
        format!("{source} below {}", rule.below_micro as f64 / 1e6)
    }));
    rules.extend(tier.next_on_error.then(|| "error".to_owned()));
    rules
}

/// A route with its use in `month`.
#[must_use]
pub fn route_doc(state: &State, id: &ServiceId, route: &Route, month: Month) -> RouteDoc {
    let (spec, mut warnings) = (&route.spec, Vec::new());
    warnings.extend(state.orphaned(&ObjectKind::Route.of(&id.namespace, &id.name)));
    for name in spec.services().collect::<BTreeSet<_>>() {
        match settings(state, &sibling(id, name)).map(|it| it.listening.protocol) {
            None => warnings.push(format!("namespace {} has no service {name}", id.namespace)),
            Some(Protocol::Tcp) => {
                warnings.push(format!("service {name} has the protocol tcp, so it is skipped"))
            }
            Some(_) => {}
        }
    }
    if spec.needs_key == Some(false) {
        let open = closed(state, id, route).into_iter();
        warnings
            .extend(open.map(|name| format!("`auth: none` opens service {name} to clients without a key")));
    }
    if state.service(id).is_some() {
        warnings.push(format!("requests for the name {} go to this route, not to the service", id.name));
    }
    let tier_doc = |(at, tier): (usize, &Tier)| {
        let service = sibling(id, &tier.service);
        RouteTierDoc {
            name: tier.name.clone(),
            service: tier.service.clone(),
            ready: state.service(&service).map(|_| state.endpoints(&service).len() as u32),
            model: tier.model.clone(),
            request_usd: usd(tier.price.request),
            input_usd: tier.price.input as f64 / 1e6,
            output_usd: tier.price.output as f64 / 1e6,
            next_if: if at + 1 < spec.tiers.len() { rules(tier) } else { Vec::new() },
        }
    };
    let whole = UsageOf { namespace: id.namespace.clone(), target: id.name.clone(), ..UsageOf::default() };
    let mut sum = Tally::default();
    let rows = state.routing().usage(month, whole.clone());
    for (of, tally) in rows.take_while(|(of, _)| of.namespace == id.namespace && of.target == id.name) {
        sum.include(&part_of_total(of, tally));
    }
    RouteDoc {
        name: id.name.clone(),
        namespace: id.namespace.clone(),
        needs_key: needs_key(state, id, route),
        classifier: spec.classifier.as_ref().map(|classifier| classifier.service.clone()),
        tiers: spec.tiers.iter().enumerate().map(tier_doc).collect(),
        user: route.user.clone(),
        changed: rfc3339(route.changed.0),
        usage: row_doc(state, &whole, &sum),
        warnings,
    }
}

/// A warning if a key with a budget reaches services, or tiers of routes, that have no price.
#[must_use]
pub fn unpriced_targets(state: &State, id: &ServiceId, key: &ClientKey) -> Option<String> {
    const SHOWN: usize = 5;
    key.limits.budget.filter(|budget| *budget > 0)?;
    let (routes, scope) = (state.routing().routes(), &key.limits.scope);
    let reaches =
        |it: &ServiceId| it.namespace == id.namespace && (scope.is_empty() || scope.contains(&it.name));
    let services = state.services().filter(|(it, _)| reaches(it) && !routes.contains_key(*it));
    let tiers = routes.iter().filter(|(it, _)| reaches(it)).filter_map(|(it, route)| {
        let free = route.spec.tiers.iter().find(|tier| tier.price.of(1, 1) == 0)?;
        Some(format!("tier {} of route {}", free.name, it.name))
    });
    let mut all = services.map(|(it, _)| format!("service {}", it.name)).chain(tiers);
    let names = all.by_ref().take(SHOWN).collect::<Vec<_>>().join(", ");
    let more = all.next().map_or("", |_| ", …");
    (!names.is_empty()).then(|| {
        format!(
            "the budget of key {} does not count calls without a price ({names}{more}); use it for routes with `price`", id.name
        )
    })
}

/// A key without its hash, with its cost in `month`.
#[must_use]
pub fn key_doc(state: &State, id: &ServiceId, key: &ClientKey, month: Month) -> ClientKeyDoc {
    let warning = |name: &String| {
        let target = sibling(id, name);
        let is_closed = match state.routing().routes().get(&target) {
            Some(route) => Some(needs_key(state, &target, route)),
            None => state.service(&target).map(|_| table::needs_key(state, &target)),
        };
        match is_closed {
            None => Some(format!("namespace {} has no service or route {name}", id.namespace)),
            Some(false) => Some(format!("{name} also answers without a key; deploy it without `auth: none`")),
            Some(true) => None,
        }
    };
    ClientKeyDoc {
        name: id.name.clone(),
        namespace: id.namespace.clone(),
        key: None,
        scope: key.limits.scope.clone(),
        rate: key.limits.rate.map(|rate| rate.to_string()),
        concurrency: key.limits.concurrency,
        budget_usd: key.limits.budget.map(usd),
        spent_usd: if key.spent.0 == month { usd(key.spent.1) } else { 0.0 },
        user: key.user.clone(),
        created: rfc3339(key.created.0),
        warnings: key
            .limits
            .scope
            .iter()
            .filter_map(warning)
            .chain(state.orphaned(&ObjectKind::Key.of(&id.namespace, &id.name)))
            .collect(),
    }
}

/// The calls of a classifier are no requests of clients, but their cost counts.
fn part_of_total(of: &UsageOf, tally: &Tally) -> Tally {
    if of.tier == CLASSIFIER { Tally { cost: tally.cost, ..Tally::default() } } else { *tally }
}

fn row_doc(state: &State, of: &UsageOf, tally: &Tally) -> RouteUsageRowDoc {
    let id = ServiceId { namespace: of.namespace.clone(), name: of.target.clone() };
    let mut tiers = state.routing().routes().get(&id).into_iter().flat_map(|route| &route.spec.tiers);
    let lacks_only_tokens = tally.unknown > 0
        && tiers.any(|it| (of.tier.is_empty() || it.name == of.tier) && it.price.counts_tokens());
    let UsageOf { namespace, target, key, tier } = of.clone();
    RouteUsageRowDoc {
        namespace,
        target,
        key,
        tier,
        answered: tally.answered,
        escalated: tally.escalated,
        failed: tally.failed,
        unknown: tally.unknown,
        input_tokens: tally.input_tokens,
        output_tokens: tally.output_tokens,
        cost_usd: usd(tally.cost),
        unpriced: tally.cost == 0 && !lacks_only_tokens && (tally.answered > 0 || tally.escalated > 0),
        saving_usd: (i128::from(tally.baseline) - i128::from(tally.cost)) as f64 / PICO,
    }
}

/// The rows of a month that `is_wanted` accepts, with their sums.
#[must_use]
pub fn usage_doc(state: &State, month: Month, is_wanted: &dyn Fn(&UsageOf) -> bool) -> RouteUsageDoc {
    let (mut rows, mut sums) = (Vec::new(), BTreeMap::<UsageOf, Tally>::new());
    for (of, tally) in state.routing().usage(month, UsageOf::default()).filter(|(of, _)| is_wanted(of)) {
        rows.push(row_doc(state, of, tally));
        let whole =
            UsageOf { namespace: of.namespace.clone(), target: of.target.clone(), ..UsageOf::default() };
        sums.entry(whole).or_default().include(&part_of_total(of, tally));
    }
    let totals = sums.iter().map(|(of, sum)| row_doc(state, of, sum)).collect();
    RouteUsageDoc { month: month.to_string(), rows, totals }
}
