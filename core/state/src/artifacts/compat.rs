//! Dates in a cluster with members of the last release. There `@latest` is the highest number, and `apply` warns if
//! that version has an earlier date than another one.

use super::dates::is_date;
use crate::store::State;
use muster_model::artifacts::artifact_name::{ArtifactName, LATEST_DATE, Selector, publication};
use muster_model::artifacts::catalog::CollectionId;
use muster_model::automation::run_facts::date_of;
use muster_model::jobs::job_spec::JobSpec;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// The date of a version, whether an alias gives it, and its number. The greatest is `@latest-date`.
type Dated<'a> = (Cow<'a, str>, bool, u64);

impl State {
    /// The number of `@latest-date`. `None` if no version has a date.
    pub(super) fn latest_by_date(&self, id: &CollectionId) -> Option<u64> {
        self.dated_versions(id).into_iter().max().map(|(.., number)| number)
    }

    /// The versions that have a date, by number.
    fn dated_versions(&self, id: &CollectionId) -> Vec<Dated<'_>> {
        let aliases = self.catalog.aliases_of(id).filter(|(alias, _)| is_date(alias));
        let named: BTreeMap<u64, &str> = aliases.map(|(alias, number)| (number, alias)).collect();
        let dated = self.catalog.versions_of(id).filter_map(|(number, version)| {
            let alias = named.get(&number).copied();
            let date = match alias.or(version.date.as_deref()) {
                Some(date) => Cow::Borrowed(date),
                // The version was stored without its date. Beside aliases with dates, such a version has been replaced.
                None if named.is_empty() => Cow::Owned(self.date_of_producer(version)?),
                None => return None,
            };
            Some((date, alias.is_some(), number))
        });
        dated.collect()
    }

    /// The warning if `@latest` is of an earlier day than another version.
    fn latest_is_behind(&self, id: &CollectionId) -> Option<String> {
        let (latest, _) = self.catalog.versions_of(id).next_back()?;
        let all = self.dated_versions(id);
        let own = date_of(&all.last().filter(|(.., number)| *number == latest)?.0);
        let (newest, _, number) = all.iter().max()?;
        let newest = date_of(newest);
        let name = &id.name;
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

    /// The warning if a version for this time leaves `@latest` at an earlier day.
    fn latest_would_go_back(&self, id: &CollectionId, time: &str) -> Option<String> {
        let last = date_of(time);
        let all = self.dated_versions(id);
        let name = &id.name;
        let newest = date_of(all.iter().map(|(date, ..)| &**date).chain([time]).max()?);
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
        let moved = written.iter().filter_map(|(id, date)| self.latest_would_go_back(id, date));
        read.iter().filter_map(|id| self.latest_is_behind(id)).chain(moved).collect()
    }
}
