//! Chooses the cached trees from which a new one is made: the one over which it lies, and those that give content.

use super::changes::{Changes, ENTRY_COST};
use super::listing::Listing;
use super::record::keys_of;
use super::stack::{Access, HEIGHT_MAX, Layer, Stack, first_damaged};
use super::{Cache, blocking, stoppable};
use crate::BlobError;
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::tree::Entry;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The trees that are compared with a new one: usually a base and the last two edits.
const DONORS_MAX: usize = 3;
/// A layer is written again up to this cost, so that a series of edits stays directly over its base.
const REWRITE_MAX: u64 = 64 * ENTRY_COST;

#[derive(Debug)]
pub(super) struct Plan {
    /// They have content of the new tree. The parent is a layer of one.
    pub donors: Vec<Stack>,
    pub parent: Option<BlobId>,
    pub changes: Changes,
    /// The size of the new layer.
    pub bytes: u64,
}

impl Cache {
    pub(super) async fn plan(&self, listing: &Arc<Listing>) -> Result<Plan, BlobError> {
        let mut donors = Vec::new();
        for id in self.related(listing).await? {
            donors.extend(self.stack(id, Access::Borrow).await?);
        }
        // These may be removed at any time.
        let prepared = self.prepared(&self.state.lock());
        let (listing, bytes_max) = (listing.clone(), self.bytes_max);
        let (plan, damaged) = stoppable(move |stop| {
            let chosen = choose_parent(&listing, &donors, &prepared, bytes_max);
            let damaged = chosen.as_ref().and_then(|parent| first_damaged(parent.layers, stop));
            let (parent, changes) = match chosen {
                Some(parent) if damaged.is_none() => (Some(parent.layers[0].id), parent.changes),
                _ => (None, Changes::between(&listing, None)),
            };
            let bytes = layer_bytes(&listing, &changes, parent.is_some());
            (Plan { donors, parent, changes, bytes }, damaged)
        })
        .await?;
        if let Some(id) = damaged {
            self.condemn(id);
        }
        Ok(plan)
    }

    /// The cached trees that share the most with this one, and among similar ones the last used.
    async fn related(&self, listing: &Arc<Listing>) -> Result<Vec<BlobId>, BlobError> {
        let listing = listing.clone();
        let keys = blocking(move || keys_of(&listing)).await?;
        let state = self.state.lock();
        let shares = state
            .slots
            .iter()
            .filter_map(|(id, slot)| Some((slot.record.as_ref()?.sample.shared(&keys), slot.used, *id)));
        let mut all: Vec<(u64, u64, BlobId)> = shares.filter(|(shared, ..)| *shared > 0).collect();
        let most = all.iter().map(|(shared, ..)| *shared).max().unwrap_or(1);
        // The estimates are not finer than an eighth.
        all.sort_unstable_by_key(|(shared, used, id)| ((most - shared) * 8 / most, Reverse(*used), *id));
        Ok(all.into_iter().take(DONORS_MAX).map(|(.., id)| id).collect())
    }
}

struct Parent<'a> {
    /// Its own layer, and those below.
    layers: &'a [Layer],
    changes: Changes,
    cost: u64,
}

/// `None` if no tree saves half of the work. A tree keeps all layers below it, so together they must fit the limit.
fn choose_parent<'a>(
    listing: &Listing,
    donors: &'a [Stack],
    excluded: &BTreeSet<BlobId>,
    bytes_max: u64,
) -> Option<Parent<'a>> {
    let whole = Changes::between(listing, None).cost(listing);
    let mut seen = BTreeSet::new();
    let mut possible = Vec::new();
    for layers in donors.iter().flat_map(|donor| (0..donor.layers.len()).map(move |at| &donor.layers[at..])) {
        let id = layers[0].id;
        if layers.len() >= HEIGHT_MAX || excluded.contains(&id) || !seen.insert(id) {
            continue;
        }
        let changes = Changes::between(listing, Some(&layers[0].listing));
        let cost = changes.cost(listing);
        let below: u64 = layers.iter().map(|layer| layer.record.bytes).sum();
        if cost <= whole / 2 && below + layer_bytes(listing, &changes, true) <= bytes_max {
            possible.push(Parent { layers, changes, cost });
        }
    }
    let least = possible.iter().map(|parent| parent.cost).min()?;
    possible.retain(|parent| parent.cost <= least + REWRITE_MAX);
    possible.into_iter().min_by_key(|parent| (parent.layers.len(), parent.cost))
}

/// The list of a small layer is most of it.
fn layer_bytes(listing: &Listing, changes: &Changes, has_parent: bool) -> u64 {
    let list: u64 = if has_parent { listing.tree.entries.iter().map(Entry::listed_bytes).sum() } else { 0 };
    changes.bytes(listing) + listing.hidden_bytes() + list
}
