//! The schedule of a job that was stored before cluster version 7. Its row has the defaults of that time, and
//! only its file shows whether the user has chosen them.

use crate::automation::definition::{CatchUp, Overlap, Schedule};
use crate::automation::run_facts::uses_date;
use serde::Deserialize;

#[derive(Deserialize)]
struct ScheduledFile {
    schedule: StatedPolicies,
}

#[derive(Deserialize)]
struct StatedPolicies {
    overlap: Option<Overlap>,
    catch_up: Option<CatchUp>,
}

/// The schedule with today's defaults for this job file in JSON. `None` if the job does not use its date, so that
/// they are the same, or if the file has no schedule.
#[must_use]
pub fn with_new_defaults(old: &Schedule, file: &str) -> Option<Schedule> {
    if !uses_date(file) {
        return None;
    }
    let ScheduledFile { schedule: stated } = serde_json::from_str(file).ok()?;
    let mut new = old.clone();
    new.set_policies(stated.overlap, stated.catch_up, true);
    Some(new)
}
