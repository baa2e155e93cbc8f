//! The logical dates of versions, and the version that `@latest` means. Dates are compared as local texts, so
//! `apply` needs no time zone.

use crate::store::State;
use muster_model::artifacts::artifact_fault::ArtifactFault;
use muster_model::artifacts::artifact_name::{LATEST_DATE, Selector, publication};
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::catalog::{CollectionId, Version};
use muster_model::automation::definition::Reason;
use muster_model::automation::run_facts::{RunFacts, date_of};
use muster_model::jobs::job_spec::JobSpec;
use muster_model::time::Wall;
use muster_model::values::rfc3339::{parse_rfc3339, rfc3339};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The last valid day is tomorrow in the time zone that is furthest ahead, UTC+14. A result for a later day would
/// keep out those of all days before it.
const AHEAD_MS_MAX: i64 = (24 + 14) * 3_600_000;

/// The time that a version or a revision stands for.
#[derive(Clone, Copy)]
pub(crate) enum ResultTime<'a> {
    /// Its logical day or time.
    For(&'a str),
    /// It has no logical date, and was made then.
    Made(Wall),
}

impl ResultTime<'_> {
    /// Whether a job is for this time or an earlier one, and so must not undo a user's rollback of this result.
    pub(crate) fn covers(self, run: &RunFacts) -> bool {
        match self {
            // A backfill has the hour of its schedule, and `--date` means midnight.
            Self::For(date) if run.trigger == Reason::Backfill.as_str() => date_of(date) >= run.date(),
            Self::For(date) => date >= run.time.as_str(),
            Self::Made(_) => matches!(DateOrder::of(run, self), DateOrder::Earlier(_)),
        }
    }
}

/// Whether the result of a job with a date takes the place of another result.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum DateOrder {
    /// The job is for an earlier date. The text describes the other result, as in `for a later date, 2026-12-01`.
    Earlier(String),
    /// The order of the submissions decides.
    Undecided,
    /// The job is for a later day.
    Later,
}

impl DateOrder {
    pub(crate) fn of(run: &RunFacts, other: ResultTime<'_>) -> Self {
        match other {
            ResultTime::For(date) if date > run.time.as_str() => {
                Self::Earlier(format!("for a later date, {date}"))
            }
            ResultTime::For(date) if date_of(date) < run.date() => Self::Later,
            ResultTime::For(_) => Self::Undecided,
            ResultTime::Made(made) => {
                let time = rfc3339(made.0);
                // `--date` with the same day means midnight, and still is a current run.
                let is_old = run.date() < date_of(&time) || run.trigger == Reason::Backfill.as_str();
                // West of UTC, a current run can have an earlier day.
                if is_old && parse_rfc3339(&run.time).is_ok_and(|own| own < made.0) {
                    Self::Earlier(format!("made at {time}, after the job's date {}", run.date()))
                } else {
                    Self::Undecided
                }
            }
        }
    }
}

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

    /// Each version becomes `@latest` in its turn, unless it is for an earlier date than one before it. An
    /// upload without a date yields to a job's date only if that is new, and the job has got its alias.
    fn newest(&self, id: &CollectionId) -> Newest<'_> {
        let aliases = self.date_aliases(id);
        let mut newest = Newest::default();
        let mut is_upload = false;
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
            let follows_upload = is_upload && !is_undated && version.origin.is_some();
            if follows_upload && date <= newest.dated.map(|it| it.date) {
                // The first version of the date stays the one that limits spare.
                continue;
            }
            let is_withheld = follows_upload && version.withheld_alias.is_some();
            if is_undated || (dated > newest.dated && !is_withheld) {
                newest.latest = Some(number);
                is_upload = is_undated && version.origin.is_none();
            }
            newest.dated = newest.dated.max(dated);
        }
        newest
    }

    /// The order of a job and the other content of an alias that moves from date to date, such as `prod`. An alias
    /// that a user has set yields to no date before the newest one of its collection, nor to one that had run then.
    pub(crate) fn order_at_alias(
        &self,
        run: &RunFacts,
        id: &CollectionId,
        alias: &str,
        new: BlobId,
    ) -> DateOrder {
        if is_date(alias) || alias.contains(run.date()) {
            return DateOrder::Undecided;
        }
        let number = self.catalog.aliases.get(&(id.clone(), alias.to_owned()));
        let holder = number.and_then(|number| self.catalog.versions.get(&(id.clone(), *number)));
        let Some(holder) = holder.filter(|holder| holder.manifest != new) else {
            return DateOrder::Undecided;
        };
        let time = match holder.date.as_deref() {
            Some(date) if !holder.is_undated => ResultTime::For(date),
            Some(date) => ResultTime::Made(parse_rfc3339(date).map_or(holder.created.wall, Wall)),
            None => ResultTime::Made(holder.created.wall),
        };
        let Some((_, last_job)) = holder.chosen.iter().find(|(chosen, _)| chosen == alias) else {
            return DateOrder::of(run, time);
        };
        if let Some(newest) = self.newest(id).dated
            && date_of(newest.date) > run.date()
        {
            let day = date_of(newest.date);
            return DateOrder::Earlier(format!(
                "that a user has chosen, and {} has a later date, {day}",
                id.name
            ));
        }
        // A new date may have published under another name already, which the user has not passed over.
        let is_passed_over = |version: &Version| {
            version.withheld_alias.as_deref() == Some(alias)
                || version.origin.as_ref().is_some_and(|origin| origin.job <= *last_job)
        };
        let has_run = self.catalog.versions_of(id).any(|(_, version)| {
            !version.is_undated
                && is_passed_over(version)
                && version.date.as_deref().is_some_and(|date| ResultTime::For(date).covers(run))
        });
        if has_run {
            return DateOrder::Earlier(format!("that a user has chosen, and {} has run before", run.date()));
        }
        DateOrder::of(run, time)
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
    /// `text` is a date after tomorrow.
    pub fn check_date(text: &str, now_ms: i64) -> Result<(), ArtifactFault> {
        let day = date_of(text);
        if !is_date(text) || day <= date_of(&rfc3339(now_ms + AHEAD_MS_MAX)) {
            return Ok(());
        }
        let message =
            format!("the date {day} is after tomorrow, so its results would stay `latest` until then");
        let hint = format!(
            "correct the date; if it is right, pass it as a parameter, or use an alias such as for-{day}"
        );
        Err(ArtifactFault::invalid(message, hint))
    }

    /// The same for the logical date of a job, and for the aliases that it publishes.
    ///
    /// # Errors
    /// One of them is a date after tomorrow.
    pub fn check_dates(spec: &JobSpec, now_ms: i64) -> Result<(), ArtifactFault> {
        let all = spec.commons.iter().filter_map(|common| common.artifacts.as_deref());
        let names = all.flat_map(|wanted| &wanted.outputs).flat_map(|output| &output.names);
        let aliases = names.filter_map(|name| publication(name).ok()?.1);
        let own = spec.run.as_deref().map(RunFacts::date);
        own.into_iter().chain(aliases).try_for_each(|text| Self::check_date(text, now_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_without_a_date_keeps_out_only_runs_for_the_past() {
        let made = ResultTime::Made(Wall(parse_rfc3339("2027-01-06T02:00:00Z").expect("a time")));
        for (time, trigger, is_earlier) in [
            ("2027-01-05", "manual", true),
            ("2027-01-06", "manual", false),
            ("2027-01-06T01:00:00Z", "backfill", true),
            ("2027-01-06T03:00:00Z", "backfill", false),
            ("2027-01-05T20:00:00-08:00", "schedule", false),
        ] {
            let run = RunFacts { trigger: trigger.to_owned(), ..RunFacts::parse(time).expect("a time") };
            assert_eq!(DateOrder::of(&run, made) != DateOrder::Undecided, is_earlier, "{time} {trigger}");
        }
    }
}
