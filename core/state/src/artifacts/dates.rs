//! The logical dates of versions: `@latest-date`, and the warnings when `@latest` has an earlier date.
//! Dates are compared as local texts, so `apply` needs no time zone.

use crate::store::State;
use muster_model::artifacts::artifact_fault::ArtifactFault;
use muster_model::artifacts::artifact_name::{ArtifactName, LATEST_DATE, Selector, publication};
use muster_model::artifacts::catalog::{CollectionId, Version};
use muster_model::automation::run_facts::date_of;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::values::rfc3339::rfc3339;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The date of a version, whether an alias gives it, and its number. The greatest is `@latest-date`.
type Dated<'a> = (Cow<'a, str>, bool, u64);

/// Whether a valid alias is a day, or a time with one.
fn is_date(alias: &str) -> bool {
    let day = alias.split_once('T').map_or(alias, |(day, _)| day);
    day.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte }).eq(*b"0000-00-00")
}

impl State {
    /// The version that a reader gets for `selector`, which may be `latest-date`.
    ///
    /// # Errors
    /// The collection, the alias or the version does not exist.
    pub fn select_version(
        &self,
        id: &CollectionId,
        selector: &Selector,
    ) -> Result<(u64, &Version), ArtifactFault> {
        let found = self.catalog.select(id, selector);
        if found.is_ok() || !matches!(selector, Selector::Alias(alias) if alias == LATEST_DATE) {
            return found;
        }
        let newest = self.dated_versions(id).into_iter().max();
        self.catalog.select(id, &newest.map_or(Selector::Latest, |(.., number)| Selector::Number(number)))
    }

    /// The version that limits spare for readers of `latest-date`.
    pub(crate) fn spared_by_date(&self, id: &CollectionId) -> Option<u64> {
        let selector = Selector::Alias(LATEST_DATE.into());
        self.select_version(id, &selector).ok().map(|(number, _)| number)
    }

    /// The versions that have a date, by number.
    fn dated_versions(&self, id: &CollectionId) -> Vec<Dated<'_>> {
        let aliases = self.catalog.aliases_of(id).filter(|(alias, _)| is_date(alias));
        let named: BTreeMap<u64, &str> = aliases.map(|(alias, number)| (number, alias)).collect();
        let dated = self.catalog.versions_of(id).filter_map(|(number, version)| {
            let alias = named.get(&number).copied();
            let date = match alias.or(version.date.as_deref()) {
                Some(date) => Cow::Borrowed(date),
                // 0.2.0 stored no date. Beside aliases with dates, such a version has been replaced.
                None if named.is_empty() => Cow::Owned(self.date_of_producer(version)?),
                None => return None,
            };
            Some((date, alias.is_some(), number))
        });
        dated.collect()
    }

    fn date_of_producer(&self, version: &Version) -> Option<String> {
        let facts = self.job(version.origin.as_ref()?.job).and_then(|job| job.spec.run.as_deref());
        Some(facts.map_or_else(|| rfc3339(version.created.wall.0), |facts| facts.time.clone()))
    }

    /// The date to store for a publication: that of its alias, or else of its job.
    pub(crate) fn date_to_store(&self, alias: Option<&str>, version: &Version) -> Option<String> {
        let named = alias.filter(|alias| is_date(alias)).map(str::to_owned);
        named.or_else(|| self.date_of_producer(version))
    }

    /// Equal content of several dates is one version, which has the latest of them.
    pub(crate) fn raise_date(&mut self, id: &CollectionId, number: u64, date: Option<String>) {
        let key = (id.clone(), number);
        if self.catalog.versions.get(&key).is_some_and(|version| version.date < date)
            && let Some(version) = self.catalog.versions.get_mut(&key)
        {
            Arc::make_mut(version).date = date;
        }
    }

    /// The warning if `@latest` is of an earlier day than another version.
    #[must_use]
    pub fn latest_is_behind(&self, id: &CollectionId) -> Option<String> {
        let (latest, _) = self.catalog.versions_of(id).next_back()?;
        let all = self.dated_versions(id);
        let own = date_of(&all.last().filter(|(.., number)| *number == latest)?.0);
        let (newest, _, number) = all.iter().max()?;
        let (newest, name) = (date_of(newest), &id.name);
        (own < newest).then(|| {
            let selector = if self.is_date_frozen(id) { number.to_string() } else { LATEST_DATE.to_owned() };
            format!(
                "{name}@latest is of {own}, although {newest} is published; {name}@{selector} selects that"
            )
        })
    }

    /// Whether an alias hides the selector `latest-date`.
    fn is_date_frozen(&self, id: &CollectionId) -> bool {
        self.catalog.aliases.contains_key(&(id.clone(), LATEST_DATE.to_owned()))
    }

    /// The warning about an alias that keeps `@latest-date` from following new versions. Forecasts have
    /// dates in the near future.
    #[must_use]
    pub fn alias_warning(name: &str, alias: &str, now_ms: i64) -> Option<String> {
        const YEAR_MS: i64 = 366 * 86_400_000;
        let undo = format!("`muster artifact alias --delete {name}@{alias}`");
        if alias == LATEST_DATE {
            return Some(format!(
                "the alias freezes {name}@{alias}; after {undo} it follows the newest date again"
            ));
        }
        (is_date(alias) && alias > rfc3339(now_ms + YEAR_MS).as_str()).then(|| {
            format!(
                "{name}@{alias} is more than a year in the future, so it stays the newest date; if that is a \
                 mistake, give the version the right date as an alias, and run {undo}"
            )
        })
    }

    /// The warning if versions for these times, in this order, leave `@latest` at an earlier day.
    #[must_use]
    pub fn latest_would_go_back(&self, id: &CollectionId, times: &[&str]) -> Option<String> {
        let (last, all, name) = (date_of(times.last()?), self.dated_versions(id), &id.name);
        let newest = date_of(all.iter().map(|(date, ..)| &**date).chain(times.iter().copied()).max()?);
        (last < newest).then(|| {
            if self.is_date_frozen(id) {
                return format!("a new version for {last} becomes {name}@latest, although {newest} is later");
            }
            format!("a new version for {last} becomes {name}@latest; {name}@{LATEST_DATE} stays at {newest}")
        })
    }

    /// The warnings of a new job that reads an earlier day as `@latest`, or moves it to one.
    #[must_use]
    pub(super) fn date_warnings(&self, spec: &JobSpec) -> Vec<String> {
        let time = spec.run.as_deref().map(|facts| facts.time.as_str());
        let (mut read, mut written) =
            (BTreeSet::<CollectionId>::new(), BTreeMap::<CollectionId, &str>::new());
        for (_, wanted) in self.catalog_tasks(spec) {
            for input in &wanted.inputs {
                if let Ok(ArtifactName::Version { collection, selector: None | Some(Selector::Latest) }) =
                    ArtifactName::parse(&input.source)
                {
                    // A rerun may have pinned an earlier version.
                    let id = CollectionId::new(&wanted.namespace, &collection);
                    let latest =
                        self.catalog.versions_of(&id).next_back().map(|(_, version)| version.manifest);
                    read.extend((latest == input.manifest()).then_some(id));
                }
            }
            for name in wanted.outputs.iter().flat_map(|output| &output.names) {
                if let Ok((collection, alias)) = publication(name)
                    && let Some(date) = alias.filter(|alias| is_date(alias)).or(time)
                {
                    written.insert(CollectionId::new(&wanted.namespace, collection), date);
                }
            }
        }
        let moved = written.iter().filter_map(|(id, date)| self.latest_would_go_back(id, &[*date]));
        read.iter().filter_map(|id| self.latest_is_behind(id)).chain(moved).collect()
    }
}
