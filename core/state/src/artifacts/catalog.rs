//! The tables of the catalog and their queries. `publish.rs` and `apply/catalog.rs` change them.

use crate::store::State;
use muster_model::artifacts::artifact_fault::ArtifactFault;
use muster_model::artifacts::artifact_name::Selector;
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::catalog::{CatalogKey, CatalogRow, Collection, CollectionId, Version};
use muster_model::change_tracking::Table;
use muster_model::ids::JobId;
use muster_model::row_key::Key;
use muster_model::values::nearest::nearest;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Number of the newest versions of a collection among which an output is searched.
const VERSIONS_SEARCHED: usize = 1_000;

/// The unfinished jobs that read each version.
pub type Readers = BTreeMap<(CollectionId, u64), BTreeSet<JobId>>;

/// All collections, versions and aliases. Each alias names a version that exists.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Catalog {
    pub(crate) collections: Table<CollectionId, Collection>,
    pub(crate) versions: Table<(CollectionId, u64), Arc<Version>>,
    pub(crate) aliases: Table<(CollectionId, String), u64>,
}

impl Catalog {
    /// All collections, also those without versions.
    #[must_use]
    pub fn collections(&self) -> &BTreeMap<CollectionId, Collection> {
        &self.collections
    }

    /// All versions by collection and number.
    #[must_use]
    pub fn versions(&self) -> &BTreeMap<(CollectionId, u64), Arc<Version>> {
        &self.versions
    }

    /// The versions of a collection, oldest first.
    pub fn versions_of(
        &self,
        id: &CollectionId,
    ) -> impl DoubleEndedIterator<Item = (u64, &Version)> + use<'_> {
        let range = self.versions.range((id.clone(), 0)..=(id.clone(), u64::MAX));
        range.map(|((_, number), version)| (*number, &**version))
    }

    /// The aliases of a collection in order, each with the number of its version.
    pub fn aliases_of(&self, id: &CollectionId) -> impl Iterator<Item = (&str, u64)> + use<'_> {
        // Aliases are ASCII.
        let range = self.aliases.range((id.clone(), String::new())..=(id.clone(), char::MAX.to_string()));
        range.map(|((_, alias), number)| (alias.as_str(), *number))
    }

    /// The number and the version that `selector` means now.
    ///
    /// # Errors
    /// The collection, the alias or the version does not exist.
    pub fn select(&self, id: &CollectionId, selector: &Selector) -> Result<(u64, &Version), ArtifactFault> {
        let number = match selector {
            Selector::Latest => self.versions_of(id).next_back().map(|(number, _)| number),
            Selector::Number(number) => Some(*number),
            Selector::Alias(alias) => self.aliases.get(&(id.clone(), alias.clone())).copied(),
        };
        let found = number.and_then(|number| Some((number, &**self.versions.get(&(id.clone(), number))?)));
        found.ok_or_else(|| self.missing(id, selector))
    }

    /// The version that an output with this content was published as: that of the alias, or else the newest.
    pub(crate) fn published_as(
        &self,
        id: &CollectionId,
        alias: Option<&str>,
        manifest: BlobId,
    ) -> Option<(u64, &Version)> {
        let number = alias.and_then(|alias| self.aliases.get(&(id.clone(), alias.to_owned())).copied());
        let named = number.and_then(|number| Some((number, &**self.versions.get(&(id.clone(), number))?)));
        let newest = self.versions_of(id).rev().take(VERSIONS_SEARCHED);
        named.into_iter().chain(newest).find(|(_, version)| version.manifest == manifest)
    }

    fn missing(&self, id: &CollectionId, selector: &Selector) -> ArtifactFault {
        let CollectionId { namespace, name } = id;
        let last = self.collections.get(id).map_or(0, |collection| collection.last);
        let message = match selector {
            Selector::Number(number) if (1..=last).contains(number) => format!("{name}@{number} was deleted"),
            _ if self.versions_of(id).next().is_none() => {
                let others =
                    self.collections.keys().filter(|other| other.namespace == *namespace && *other != id);
                let hint = match nearest(name, others.take(1_000).map(|other| other.name.as_str())) {
                    Some(near) => format!("did you mean \"{near}\"?"),
                    None => "`muster artifact list` lists the collections".to_owned(),
                };
                let message = format!("namespace {namespace:?} has no collection {name:?}");
                return ArtifactFault::unknown(message, hint);
            }
            Selector::Alias(alias) => format!("collection {name:?} has no alias {alias:?}"),
            _ => format!("collection {name:?} has no version {selector}"),
        };
        ArtifactFault::unknown(
            message,
            format!("`muster artifact list {name}` lists its versions and aliases"),
        )
    }

    /// Keys of all rows.
    pub(crate) fn keys(&self) -> impl Iterator<Item = Key> {
        let collections = self.collections.keys().cloned().map(CatalogKey::Collection);
        let versions = self.versions.keys().cloned().map(|(id, number)| CatalogKey::Version(id, number));
        let aliases = self.aliases.keys().cloned().map(|(id, alias)| CatalogKey::Alias(id, alias));
        collections.chain(versions).chain(aliases).map(Key::Catalog)
    }

    /// Adds the rows that may have changed since the last call.
    pub(crate) fn collect_changed(&mut self, keys: &mut Vec<Key>) {
        self.collections.collect_changed(keys, |id| Key::Catalog(CatalogKey::Collection(id)));
        self.versions.collect_changed(keys, |(id, number)| Key::Catalog(CatalogKey::Version(id, number)));
        self.aliases.collect_changed(keys, |(id, alias)| Key::Catalog(CatalogKey::Alias(id, alias)));
    }

    pub(crate) fn row(&self, key: &CatalogKey) -> Option<CatalogRow> {
        match key.clone() {
            CatalogKey::Collection(id) => self.collections.get(&id).copied().map(CatalogRow::Collection),
            CatalogKey::Version(id, number) => {
                let version: &Version = self.versions.get(&(id, number))?;
                Some(CatalogRow::Version(Box::new(version.clone())))
            }
            CatalogKey::Alias(id, alias) => self.aliases.get(&(id, alias)).copied().map(CatalogRow::Alias),
        }
    }

    /// Restores a row. False if it does not fit its key.
    pub(crate) fn restore(&mut self, key: CatalogKey, row: CatalogRow) -> bool {
        match (key, row) {
            (CatalogKey::Collection(id), CatalogRow::Collection(collection)) => {
                self.collections.insert(id, collection);
            }
            (CatalogKey::Version(id, number), CatalogRow::Version(version)) => {
                self.versions.insert((id, number), Arc::from(version));
            }
            (CatalogKey::Alias(id, alias), CatalogRow::Alias(number)) => {
                self.aliases.insert((id, alias), number);
            }
            _ => return false,
        }
        true
    }
}

impl State {
    /// The collections of artifacts.
    #[must_use]
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// The versions that unfinished jobs read. This visits all jobs in memory.
    #[must_use]
    pub fn version_readers(&self) -> Readers {
        let mut readers = Readers::new();
        for job in self.jobs().filter(|job| job.open > 0 || job.live > 0) {
            for artifacts in job.spec.commons.iter().filter_map(|common| common.artifacts.as_deref()) {
                for (name, number) in artifacts.inputs.iter().filter_map(|input| input.version()) {
                    let id = CollectionId { namespace: artifacts.namespace.clone(), name };
                    readers.entry((id, number)).or_default().insert(job.id);
                }
            }
        }
        readers
    }
}
