//! Reads what earlier releases have stored: rows and request IDs of the positional format, and history without
//! verdicts. `migration` brings their state to today's version. All this stays for ever.

mod migration;

pub use migration::FIRST_VERSION;

use crate::State;
use crate::rows::{History, JobRow, Row};
use crate::training::culprits::culprit_of;
use muster_format::stored::hashed;
use muster_model::command::{Command, Request};
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::stored::job::positional_bytes;
use muster_model::training::verdict::Culprit;
use muster_model::workers::fleet::Fleet;
use muster_model::workers::worker::Worker;
use serde::{Deserialize, Deserializer};

/// The row without the variants in which the positional format has the fields that 0.2.0 has added.
#[must_use]
pub fn lift(row: Row) -> Row {
    match row {
        Row::Leased(it, lease_ms) => Row::Live(Box::new(Attempt { lease_ms, ..*it })),
        Row::ChangedJob(it, notes) => Row::Job(Box::new(JobRow { notes, ..*it })),
        Row::ExtendedWorker(it, earlier, disk_full, shim_hangs) => {
            Row::Worker(Box::new(Worker { earlier, disk_full, shim_hangs, ..*it }))
        }
        Row::FleetOffers(it, leases, offers) => Row::Fleet(Box::new(Fleet { leases, offers, ..*it })),
        Row::FleetLeases(it, leases) => Row::Fleet(Box::new(Fleet { leases, ..*it })),
        row => row,
    }
}

impl History {
    /// Where its interruption began. A row from before cluster version 5 has no verdict, and is judged now.
    #[must_use]
    pub fn culprit(&self) -> Option<Culprit> {
        self.verdicts.end.as_ref().map_or_else(|| culprit_of(self), |end| end.culprit.clone())
    }
}

/// Reads the field that 0.2.0 has appended to a row. `None` at the end of the row.
pub(crate) fn or_end<'de, D: Deserializer<'de>>(row: D) -> Result<Option<u32>, D::Error> {
    Ok(Option::deserialize(row).unwrap_or_default())
}

/// Whether an earlier version has written this submission as the command with that digest.
pub(crate) fn is_repeated(state: &State, command: &Command, digest: &[u8; 32]) -> bool {
    let (Command::Submit { request, spec, parts, .. } | Command::SubmitHeld { request, spec, parts, .. }) =
        command
    else {
        return false;
    };
    let is_held = matches!(command, Command::SubmitHeld { .. });
    // 0.1.0 has written a submission and a hold.
    let hold = Request { id: format!("{}:hold", request.id), user: request.user.clone() };
    let is_same = |spec: SpecBytes| {
        let (parts, forecast_micro_usd) = (*parts, None);
        let plain =
            Command::Submit { request: request.clone(), spec: spec.clone(), parts, forecast_micro_usd };
        let held = Command::SubmitHeld { request: request.clone(), spec, parts, forecast_micro_usd };
        let has = |command: Command| blake3::hash(&hashed(&command)) == *digest;
        if is_held { has(held) || (has(plain) && state.answer_to(&hold).is_some()) } else { has(plain) }
    };
    if is_same(spec.clone()) {
        return true;
    }
    let Ok(mut job) = spec.decode() else { return false };
    // Cluster version 3 has dropped this field.
    let has_stated_sigterm = job.commons.iter().any(|it| it.stop.has_stated_sigterm);
    job.commons.iter_mut().for_each(|common| common.stop.has_stated_sigterm = false);
    positional_bytes(&job).is_some_and(is_same) || (has_stated_sigterm && is_same(SpecBytes::encode(&job)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::{TestJob, TestState};
    use muster_model::reply::Reply;

    #[test]
    fn submission_that_is_repeated_after_the_migration_creates_no_second_job() {
        let mut test = TestState::new();
        let request = test.request();
        let job = |name: &str| TestJob::new().named(name).task(&[]).bytes().decode().unwrap();
        let submit =
            |spec| Command::Submit { request: request.clone(), spec, parts: 0, forecast_micro_usd: None };
        let first = test.apply(submit(positional_bytes(&job("a")).unwrap())).reply;
        assert!(matches!(first, Reply::Submitted { .. }));
        assert_eq!(test.apply(submit(SpecBytes::encode(&job("a")))).reply, first);
        assert!(matches!(test.apply(submit(SpecBytes::encode(&job("b")))).reply, Reply::Rejected(_)));
    }
}
