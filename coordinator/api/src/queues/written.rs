//! Settings of queues and reservations as users write them.

use super::checks;
use super::namespaces::foreign_parent;
use crate::service::Service;
use muster_calls::queues::{QueueUpdate, ReservationRequest};
use muster_documents::QueueChangeDoc;
use muster_model::command::Request;
use muster_model::queues::queue::{ALL_QUEUES, Counted, QueueChange, QueueSetting};
use muster_model::queues::queue_order::QueueOrder;
use muster_model::queues::reservation::{NewReservation, ReservedTime};
use muster_model::time::Wall;
use muster_model::values::duration::Millis;
use muster_model::values::rfc3339::parse_rfc3339;
use muster_node::error::ApiError;
use muster_security::access::call;
use muster_state::State;
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::fmt::Display;

/// The value that removes a setting.
const NONE: &str = "none";

/// Creates the setting of an amount, or of a duration in milliseconds.
type OfAmount = fn(Counted, Option<u64>) -> QueueSetting;
type OfTime = fn(Option<u64>) -> QueueSetting;

impl Service {
    /// `muster queue set`. An empty name stands for all queues.
    pub async fn set_queue(
        &self,
        by: Request,
        queue: String,
        asked: &QueueUpdate,
        dry_run: bool,
    ) -> Result<QueueChangeDoc, ApiError> {
        let mut settings = settings(asked)?;
        if asked.preemption.is_some() {
            self.forward.catch_up().await?;
            self.forward.read(|state| fit_preemption(state, &queue, &mut settings))?;
        }
        let has_site_limit = settings.iter().any(super::limit_warnings::is_site_limit);
        let change = QueueChange::Set { queue, settings };
        let mut doc = self.change_queue(by, change.clone(), dry_run).await?;
        if has_site_limit {
            // The caller's next job has to find the rule here. The change is made, whether this succeeds or not.
            let _ = self.forward.catch_up().await;
        }
        let amounts = [&asked.quota, &asked.borrow, &asked.lend, &asked.user_limit];
        doc.warnings.extend(checks::memory_warnings(amounts.into_iter().flatten().flatten()));
        if asked.idle.is_some() || asked.preemption.is_some() {
            let is_removed = asked.idle.as_deref().is_some_and(|text| [NONE, "off"].contains(&text));
            let warnings = |state: &State, now| super::idle::warnings(state, &change, is_removed, now);
            doc.warnings.extend(self.forward.read_now(warnings));
        }
        if let Some(parent) = asked.parent.as_ref().filter(|parent| *parent != NONE) {
            doc.warnings.extend(self.forward.read(|state| foreign_parent(state, &doc.queue, parent)));
        }
        Ok(doc)
    }
}

/// Gives all queues their default in place of no setting, and refuses what the last release cannot read.
fn fit_preemption(state: &State, queue: &str, settings: &mut [QueueSetting]) -> Result<(), ApiError> {
    let is_raised = state.rules().priorities_spare_work();
    for setting in settings {
        match setting {
            QueueSetting::PreemptionAuto if !is_raised => {
                let message = "`--preemption auto` is not available during this upgrade";
                return Err(ApiError::UpgradeUnderWay(message.to_owned()));
            }
            QueueSetting::Preemption(Some(true)) if queue == ALL_QUEUES && !is_raised => {
                call::warn("this becomes `auto` at the end of the upgrade; set it again then".to_owned());
            }
            QueueSetting::Preemption(None) if queue == ALL_QUEUES && is_raised => {
                *setting = QueueSetting::PreemptionAuto;
            }
            _ => {}
        }
    }
    Ok(())
}

/// The settings of a request, in an order in which a quota exists before its limits.
fn settings(asked: &QueueUpdate) -> Result<Vec<QueueSetting>, ApiError> {
    let mut all = Vec::new();
    let parent = asked.parent.as_deref().map(|name| if name == NONE { ALL_QUEUES } else { name });
    all.extend(parent.map(|name| QueueSetting::Parent(name.to_owned())));
    all.extend(asked.weight.map(QueueSetting::Weight));
    let amounts: [(_, OfAmount); 4] = [
        (&asked.quota, QueueSetting::Nominal),
        (&asked.borrow, QueueSetting::Borrow),
        (&asked.lend, QueueSetting::Lend),
        (&asked.user_limit, QueueSetting::UserLimit),
    ];
    for (texts, setting) in amounts {
        for (counted, amount) in checks::amounts(texts.as_deref().unwrap_or_default())? {
            all.push(setting(counted, amount));
        }
    }
    if let Some(text) = &asked.priorities {
        all.push(QueueSetting::Priorities(given(text, priorities)?));
    }
    let times: [(&Option<String>, OfTime); 6] = [
        (&asked.scale_first, QueueSetting::ScaleFirst),
        (&asked.lease, QueueSetting::Lease),
        (&asked.lease_max, QueueSetting::LeaseMax),
        (&asked.min_run, QueueSetting::MinRun),
        (&asked.half_life, QueueSetting::HalfLife),
        (&asked.slice, QueueSetting::Slice),
    ];
    for (text, setting) in times {
        if let Some(text) = text {
            all.push(setting(given(text, |text| Millis::parse(text).map(|ms| ms.0).map_err(bad))?));
        }
    }
    if let Some(text) = &asked.time {
        all.push(QueueSetting::Time(given(text, run_time)?));
    }
    if let Some(text) = &asked.max_time {
        all.push(QueueSetting::MaxTime(given(text, run_time)?));
    }
    if let Some(text) = &asked.max_grace {
        all.push(QueueSetting::MaxGrace(given(text, run_time)?));
    }
    if let Some(text) = &asked.require {
        all.push(QueueSetting::Require(given(text, super::rules::requirement)?));
    }
    if let Some(text) = &asked.require_message {
        all.push(QueueSetting::RequireMessage(given(text, |text| Ok(text.to_owned()))?));
    }
    if let Some(text) = &asked.user_jobs {
        all.push(QueueSetting::UserJobs(given(text, |text| {
            text.parse()
                .map_err(|_| bad(format!("{text:?} is not a valid number of jobs: use 0 or more, or none")))
        })?));
    }
    if let Some(text) = &asked.submitters {
        let users = given(text, |text| Ok(text.split(',').map(|name| name.trim().to_owned()).collect()))?;
        let users: BTreeSet<String> = users.unwrap_or_default();
        if users.contains("") {
            return Err(bad("a user name is empty: separate names with one comma"));
        }
        all.push(QueueSetting::Submitters(users));
    }
    if let Some(text) = &asked.order {
        all.push(QueueSetting::Order(given(text, |text| {
            QueueOrder::parse(text).ok_or_else(|| {
                bad(format!("{text:?} is no order: use age, least_attained or least_remaining"))
            })
        })?));
    }
    if let Some(text) = &asked.preemption {
        all.push(match text.as_str() {
            "auto" => QueueSetting::PreemptionAuto,
            "saved" => QueueSetting::PreemptionIfSaved,
            "on" => QueueSetting::Preemption(Some(true)),
            "off" => QueueSetting::Preemption(Some(false)),
            NONE => QueueSetting::Preemption(None),
            _ => return Err(bad(format!("{text:?} is no kind of preemption: use auto, on, off or saved"))),
        });
    }
    if let Some(text) = &asked.moves {
        all.push(QueueSetting::Moves(given(text, on_or_off)?));
    }
    if let Some(text) = &asked.growth {
        all.push(QueueSetting::Growth(given(text, on_or_off)?));
    }
    if let Some(text) = &asked.idle {
        all.push(QueueSetting::Idle(if text == "off" { None } else { given(text, run_time)? }));
    }
    if let Some(text) = &asked.strict {
        all.push(QueueSetting::Strict(given(text, on_or_off)?));
    }
    if let Some(text) = &asked.create {
        all.push(QueueSetting::Create(given(text, on_or_off)?));
    }
    Ok(all)
}

/// The parsed value, or `None` for [`NONE`].
fn given<T>(text: &str, parse: impl FnOnce(&str) -> Result<T, ApiError>) -> Result<Option<T>, ApiError> {
    if text == NONE { Ok(None) } else { parse(text).map(Some) }
}

fn run_time(text: &str) -> Result<u64, ApiError> {
    if text.contains([':', '-']) {
        return Err(bad(format!("invalid time {text:?}: write it with units, as in 90m or 1d12h")));
    }
    Millis::parse(text).map(|ms| ms.0).map_err(|error| bad(format!("{error}; `none` removes the limit")))
}

fn priorities(text: &str) -> Result<(u8, u8), ApiError> {
    let range = text.split_once('-').and_then(|(low, high)| Some((low.parse().ok()?, high.parse().ok()?)));
    range.ok_or_else(|| bad(format!("{text:?} is no range of priorities: write it as in 10-60")))
}

fn on_or_off(text: &str) -> Result<bool, ApiError> {
    match text {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err(bad(format!("{text:?} is neither on nor off"))),
    }
}

fn bad(message: impl Display) -> ApiError {
    ApiError::BadRequest(message.to_string())
}

pub(crate) fn new_reservation(asked: ReservationRequest) -> Result<NewReservation, ApiError> {
    let bad = ApiError::BadRequest;
    let at = |text: &str| parse_rfc3339(text).ok().map(|ms| ReservedTime::At(Wall(ms)));
    let after = |text: &str| Millis::parse(text).map(|ms| ReservedTime::After(ms.0));
    let example = "write a time as in 2027-01-09T08:00:00Z";
    let start = match asked.start.as_deref().unwrap_or_default() {
        "" | "now" => ReservedTime::After(0),
        text => at(text)
            .or_else(|| after(text).ok())
            .ok_or_else(|| bad(format!("invalid start {text:?}: {example}, or a duration as in 2h")))?,
    };
    let end = match (asked.end.as_deref().unwrap_or_default(), asked.duration.as_deref().unwrap_or_default())
    {
        (end, duration) if end.is_empty() == duration.is_empty() => {
            return Err(bad("a reservation needs either an end or a duration".to_owned()));
        }
        ("", duration) => after(duration).map_err(|error| bad(error.to_string()))?,
        (end, _) => at(end).ok_or_else(|| bad(format!("invalid end {end:?}: {example}")))?,
    };
    let mut labels = BTreeMap::new();
    for text in asked.labels.unwrap_or_default() {
        let pair = text.split_once('=');
        let (key, value) = pair.ok_or_else(|| bad(format!("invalid label {text:?}: write KEY=VALUE")))?;
        if labels.insert(key.to_owned(), value.to_owned()).is_some() {
            return Err(bad(format!("duplicate label {key:?}: a worker has to have all of the labels")));
        }
    }
    let workers = asked.workers.into_iter().flatten().collect();
    Ok(NewReservation {
        workers,
        labels,
        start,
        end,
        queue: asked.queue,
        evicts: asked.evict.unwrap_or(false),
        reason: asked.reason.unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_settings_are_read_as_on_the_command_line() {
        let asked = QueueUpdate {
            parent: Some("lab".to_owned()),
            quota: Some(vec!["gpus=8".to_owned()]),
            borrow: Some(vec!["gpus=none".to_owned()]),
            priorities: Some("10-60".to_owned()),
            lease: Some("none".to_owned()),
            user_jobs: Some("5".to_owned()),
            submitters: Some("ann, bob".to_owned()),
            preemption: Some("off".to_owned()),
            ..QueueUpdate::default()
        };
        let expected = vec![
            QueueSetting::Parent("lab".to_owned()),
            QueueSetting::Nominal(Counted::Gpus, Some(8_000)),
            QueueSetting::Borrow(Counted::Gpus, None),
            QueueSetting::Priorities(Some((10, 60))),
            QueueSetting::Lease(None),
            QueueSetting::UserJobs(Some(5)),
            QueueSetting::Submitters(BTreeSet::from(["ann".to_owned(), "bob".to_owned()])),
            QueueSetting::Preemption(Some(false)),
        ];
        assert_eq!(settings(&asked).expect("valid"), expected);
        for bad in [
            QueueUpdate { quota: Some(vec!["8".to_owned()]), ..QueueUpdate::default() },
            QueueUpdate { priorities: Some("60".to_owned()), ..QueueUpdate::default() },
            QueueUpdate { lease: Some("60".to_owned()), ..QueueUpdate::default() },
            QueueUpdate { submitters: Some("ann,,bob".to_owned()), ..QueueUpdate::default() },
            QueueUpdate { order: Some("fifo".to_owned()), ..QueueUpdate::default() },
            QueueUpdate { preemption: Some("yes".to_owned()), ..QueueUpdate::default() },
        ] {
            assert!(settings(&bad).is_err(), "{bad:?}");
        }
    }
}
