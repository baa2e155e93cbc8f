//! Planted bugs in the agent, its journal and the shim.

use super::Plant;
use crate::world::World;
use muster_agent::Action;
use muster_model::command::{Report, ReportKind};
use muster_model::ids::Token;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::CauseKind;

/// Excess of the deadline in `long-lease`, ms. In `reports-early` processes survive for a tenth of
/// it.
const TOO_LONG_MS: u64 = 20_000;

impl World {
    /// Changes an action of the agent.
    pub(crate) fn plant_in_action(&mut self, w: usize, action: Action) -> Action {
        match action {
            Action::Launch { order, deadline } if self.planted.is(Plant::LongLease) => {
                Action::Launch { order, deadline: deadline + TOO_LONG_MS }
            }
            Action::Renew { sent } if self.planted.is(Plant::LongLease) => {
                Action::Renew { sent: sent + TOO_LONG_MS }
            }
            Action::Report(mut reports) if self.planted.is(Plant::MixesTokens) => {
                let ended = reports.iter().find(|r| matches!(r.kind, ReportKind::Ended { .. })).cloned();
                let other = self.machines[w].processes.iter().next().map(|(token, p)| (*token, p.rank, p.at));
                if let (Some(ended), Some((token, rank, at))) = (ended, other) {
                    reports.push(Report { token, rank, at, kind: ended.kind });
                }
                Action::Report(reports)
            }
            Action::Report(mut reports) if self.planted.is(Plant::SaysOnce) => {
                let reported = &mut self.machines[w].reported;
                reports.retain(|r| !matches!(r.kind, ReportKind::Running) || reported.insert(r.token));
                Action::Report(reports)
            }
            Action::Report(mut reports) if self.planted.is(Plant::EndsAtOutage) => {
                for report in &mut reports {
                    if let ReportKind::Ended { outcome: Outcome::Launch(why), .. } = &mut report.kind
                        && why.outage.take().is_some()
                    {
                        why.kind = CauseKind::Input;
                    }
                }
                Action::Report(reports)
            }
            other => other,
        }
    }

    /// Number of times that the shim is asked to start a process.
    pub(crate) fn plant_launches(&self) -> u32 {
        if self.planted.is(Plant::LaunchesTwice) { 2 } else { 1 }
    }

    /// Whether the shim ignores a deadline.
    pub(crate) fn plant_is_deaf(&self) -> bool {
        self.planted.is(Plant::DeafShim)
    }

    /// Whether the shim reports an end before all processes are dead.
    pub(crate) fn plant_reports_early(&self) -> bool {
        self.planted.is(Plant::ReportsEarly)
    }

    /// Time that child processes survive, ms. With `reports-early` nothing kills them.
    pub(crate) fn plant_lingers(&self, lingers_ms: u64) -> u64 {
        if self.planted.is(Plant::ReportsEarly) { TOO_LONG_MS / 10 } else { lingers_ms }
    }

    /// Changes a machine's journal when its agent restarts.
    pub(crate) fn plant_at_restart(&mut self, w: usize) {
        if self.planted.is(Plant::ForgetsJournal) {
            self.machines[w].journal.clear();
            self.machines[w].highest = Token(0);
        }
    }
}
