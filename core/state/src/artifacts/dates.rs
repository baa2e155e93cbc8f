//! The logical dates of versions, and the version that `@latest` means. Dates are compared as local texts, so
//! `apply` needs no time zone.

use crate::store::State;
use muster_model::artifacts::artifact_fault::ArtifactFault;
use muster_model::artifacts::artifact_name::{LATEST_DATE, Selector, publication};
use muster_model::artifacts::catalog::{CollectionId, Version};
use muster_model::automation::run_facts::{RunFacts, date_of};
use muster_model::jobs::job_spec::JobSpec;
use muster_model::values::rfc3339::rfc3339;
use std::collections::BTreeMap;
use std::sync::Arc;

/// How far a date may be in the future. Forecasts are nearer, and a mistyped year is further.
const AHEAD_DAYS_MAX: i64 = 180;

/// Whether a valid alias is a day, or a time with one.
pub(super) fn is_date(alias: &str) -> bool {
    let day = alias.split_once('T').map_or(alias, |(day, _)| day);
    day.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte }).eq(*b"0000-00-00")
}

/// The place of a version among the dates of its collection. Of two versions for one date, the one with the alias
/// is the greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Dated<'a> {
    date: &'a str,
    has_alias: bool,
    number: u64,
}

/// The versions that decide what `@latest` means.
#[derive(Default)]
struct Newest<'a> {
    dated: Option<Dated<'a>>,
    /// That version, or one without a date that was published after it.
    latest: Option<u64>,
}

impl State {
    /// The version that a reader gets for `selector`.
    ///
    /// # Errors
    /// The collection, the alias or the version does not exist.
    pub fn select_version(
        &self,
        id: &CollectionId,
        selector: &Selector,
    ) -> Result<(u64, &Version), ArtifactFault> {
        let is_by_date = matches!(selector, Selector::Alias(alias) if alias == LATEST_DATE)
            && self.catalog.select(id, selector).is_err();
        if *selector != Selector::Latest && !is_by_date {
            return self.catalog.select(id, selector);
        }
        let number = if self.rules().names_are_stable() {
            self.latest_number(id)
        } else if is_by_date {
            self.latest_by_date(id)
        } else {
            None
        };
        self.catalog.select(id, &number.map_or(Selector::Latest, Selector::Number))
    }

    /// The number of `@latest`. `None` if the collection has no version.
    fn latest_number(&self, id: &CollectionId) -> Option<u64> {
        let (last, version) = self.catalog.versions_of(id).next_back()?;
        // Each index of an array asks, and most collections have no dates.
        if version.is_undated && !self.date_aliases(id).contains_key(&last) {
            return Some(last);
        }
        self.newest(id).latest
    }

    /// The date that an alias gives to each version.
    fn date_aliases(&self, id: &CollectionId) -> BTreeMap<u64, &str> {
        let aliases = self.catalog.aliases_of(id).filter(|(alias, _)| is_date(alias));
        aliases.map(|(alias, number)| (number, alias)).collect()
    }

    /// Each version becomes `@latest` in its turn, unless it is for an earlier date than one before it.
    fn newest(&self, id: &CollectionId) -> Newest<'_> {
        let aliases = self.date_aliases(id);
        let mut newest = Newest::default();
        for (number, version) in self.catalog.versions_of(id) {
            let alias = aliases.get(&number).copied();
            let date = match (alias, version.date.as_deref()) {
                (Some(date), _) => Some(date),
                // The day of a publication keeps a backfill out, but says nothing against the dates of aliases.
                (None, date) if version.is_undated => date.filter(|_| aliases.is_empty()).map(date_of),
                // 0.2.0 stored no date. Beside aliases with dates, such a version of a job has been replaced.
                (None, None) if version.origin.is_some() && !aliases.is_empty() => continue,
                (None, date) => date,
            };
            let dated = date.map(|date| Dated { date, has_alias: alias.is_some(), number });
            let is_undated = dated.is_none() || (version.is_undated && alias.is_none());
            if is_undated || dated > newest.dated {
                newest.latest = Some(number);
            }
            newest.dated = newest.dated.max(dated);
        }
        newest
    }

    /// The version of an alias that moves from date to date, such as `prod`, with the date of that version. `None`
    /// for an alias that belongs to one date, as to the `day` of a publication.
    pub(crate) fn dated_holder(&self, id: &CollectionId, alias: &str, day: &str) -> Option<(&Version, &str)> {
        if is_date(alias) || alias.contains(day) {
            return None;
        }
        let number = *self.catalog.aliases.get(&(id.clone(), alias.to_owned()))?;
        let version: &Version = self.catalog.versions.get(&(id.clone(), number))?;
        let date = version.date.as_deref()?;
        Some((version, if version.is_undated { date_of(date) } else { date }))
    }

    /// All versions but the last one, in the order in which limits delete them: by date, if any has one.
    pub(crate) fn older_versions(&self, id: &CollectionId) -> Vec<(u64, &Version)> {
        let mut older: Vec<(u64, &Version)> = self.catalog.versions_of(id).collect();
        older.pop();
        if self.rules().names_are_stable() && older.iter().any(|(_, version)| !version.is_undated) {
            older.sort_by(|(_, a), (_, b)| a.date.cmp(&b.date));
        }
        older
    }

    /// The versions that limits spare, so that `@latest` keeps its meaning.
    pub(crate) fn spared_by_date(&self, id: &CollectionId) -> [Option<u64>; 2] {
        if !self.rules().names_are_stable() {
            let found = self.select_version(id, &Selector::Alias(LATEST_DATE.into()));
            return [found.ok().map(|(number, _)| number), None];
        }
        let Newest { dated, latest } = self.newest(id);
        [latest, dated.map(|it| it.number)]
    }

    pub(super) fn date_of_producer(&self, version: &Version) -> Option<String> {
        let facts = self.job(version.origin.as_ref()?.job).and_then(|job| job.spec.run.as_deref());
        Some(facts.map_or_else(|| rfc3339(version.created.wall.0), |facts| facts.time.clone()))
    }

    /// The date to store for a publication: that of its alias, or else of its job.
    pub(crate) fn date_to_store(&self, alias: Option<&str>, version: &Version) -> Option<String> {
        let named = alias.filter(|alias| is_date(alias)).map(str::to_owned);
        named.or_else(|| self.date_of_producer(version))
    }

    /// Whether neither the alias nor the job of a publication states a date.
    pub(crate) fn is_undated(&self, alias: Option<&str>, version: &Version) -> bool {
        let job = version.origin.as_ref().and_then(|origin| self.job(origin.job));
        self.rules().names_are_stable()
            && !alias.is_some_and(is_date)
            && job.is_none_or(|job| job.spec.run.is_none())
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

    /// Refuses a logical date or an alias that would keep `@latest` from following new versions.
    ///
    /// # Errors
    /// `text` is a date far after `now_ms`.
    pub fn check_date(text: &str, now_ms: i64) -> Result<(), ArtifactFault> {
        if !is_date(text) || text <= rfc3339(now_ms + AHEAD_DAYS_MAX * 86_400_000).as_str() {
            return Ok(());
        }
        let day = date_of(text);
        let message = format!(
            "the date {day} is more than {AHEAD_DAYS_MAX} days ahead, so its results would stay `latest`"
        );
        let hint = format!(
            "correct the year; if the day is right, pass it as a parameter, or use an alias such as for-{day}"
        );
        Err(ArtifactFault::invalid(message, hint))
    }

    /// The same for the logical date of a job, and for the aliases that it publishes.
    ///
    /// # Errors
    /// One of them is a date far after `now_ms`.
    pub fn check_dates(spec: &JobSpec, now_ms: i64) -> Result<(), ArtifactFault> {
        let all = spec.commons.iter().filter_map(|common| common.artifacts.as_deref());
        let names = all.flat_map(|wanted| &wanted.outputs).flat_map(|output| &output.names);
        let aliases = names.filter_map(|name| publication(name).ok()?.1);
        let own = spec.run.as_deref().map(RunFacts::date);
        own.into_iter().chain(aliases).try_for_each(|text| Self::check_date(text, now_ms))
    }
}
