//! Rows and request IDs of the positional format. They stay for ever, as stored data and logs have them.

use crate::State;
use crate::rows::{History, JobRow, Row};
use crate::training::culprits::culprit_of;
use muster_format::{Format, compat::hashed};
use muster_model::command::{Command, Request};
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::training::verdict::Culprit;
use muster_model::workers::fleet::Fleet;
use muster_model::workers::lease::LEASE_MS;
use muster_model::workers::worker::Worker;
use serde::{Deserialize, Deserializer};

/// The row for the positional format, which has own variants for the fields that 0.2.0 has added.
pub(crate) fn lower(row: Row) -> Row {
    match row {
        Row::Live(it) if it.lease_ms > LEASE_MS => Row::Leased(it.clone(), it.lease_ms),
        Row::Job(it) if !it.notes.is_empty() => Row::ChangedJob(it.clone(), it.notes),
        Row::Worker(it) if it.earlier != Default::default() || it.disk_full || it.shim_hangs => {
            Row::ExtendedWorker(it.clone(), it.earlier, it.disk_full, it.shim_hangs)
        }
        Row::Fleet(it) if !it.offers.is_empty() => Row::FleetOffers(it.clone(), it.leases, it.offers),
        Row::Fleet(it) if !it.leases.is_empty() => Row::FleetLeases(it.clone(), it.leases),
        row => row,
    }
}

/// The row without these variants.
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
    let other = if Format::of(&spec.0) == Format::Tagged { Format::Positional } else { Format::Tagged };
    let mut job = spec.decode().ok().filter(|_| state.rules().is_tagged());
    let mut formats = vec![other];
    // Cluster version 3 has dropped this field.
    if let Some(job) = job.as_mut().filter(|job| job.commons.iter().any(|it| it.stop.has_stated_sigterm)) {
        job.commons.iter_mut().for_each(|common| common.stop.has_stated_sigterm = false);
        formats.push(Format::Tagged);
    }
    is_same(spec.clone())
        || formats.into_iter().filter_map(|format| SpecBytes::whole(job.as_ref()?, format)).any(is_same)
}

/// A duration in the events that `apply` stores, as members up to 0.5.0 write it.
pub(crate) fn stored_length(ms: u64) -> String {
    let seconds = ms / 1_000;
    if seconds < 120 { format!("{seconds} s") } else { format!("{} min", seconds / 60) }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::test_state::{TestJob, TestState};
    use muster_model::compat::version::{CURRENT, OLDEST};
    use muster_model::reply::Reply;

    #[test]
    fn submission_that_is_repeated_after_the_migration_creates_no_second_job() {
        let mut test = TestState::new();
        test.apply(Command::SetVersion { version: OLDEST });
        let request = test.request();
        let submit = |name: &str, format| {
            let spec =
                SpecBytes::encode_as(&TestJob::new().named(name).task(&[]).bytes().decode().unwrap(), format);
            Command::Submit { request: request.clone(), spec, parts: 0, forecast_micro_usd: None }
        };
        let first = test.apply(submit("a", Format::Positional)).reply;
        assert!(matches!(first, Reply::Submitted { .. }));
        test.apply(Command::SetVersion { version: CURRENT });
        assert_eq!(test.apply(submit("a", Format::Tagged)).reply, first);
        assert!(matches!(test.apply(submit("b", Format::Tagged)).reply, Reply::Rejected(_)));
    }
}
