//! The work at risk of live attempts, and its warning as text, which is the same in all views.

use crate::store::State;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::attempt::Attempt;
use muster_model::time::{Tick, Wall};
use muster_model::training::risk::RiskWarning;

impl State {
    /// The time since the state that a resume would take, ms. `None` unless the program runs, and for the replica
    /// of a service, which never resumes.
    #[must_use]
    pub fn at_risk_ms(&self, attempt: &Attempt, now: Wall) -> Option<u64> {
        if self.job(attempt.at.job)?.spec.replica.is_some() {
            return None;
        }
        attempt.at_risk_ms(self.checkpoints(attempt.at), now)
    }

    /// Whether `Command::NoteRisk` would change anything.
    #[must_use]
    pub fn takes_risk_warning(&self, token: Token, warning: &RiskWarning, now: Tick) -> bool {
        let Some(attempt) = self.attempt(token) else { return false };
        attempt.takes_risk_warning(warning, self.checkpoints(attempt.at), now)
    }

    /// The warning of a live attempt with its reason and next step.
    #[must_use]
    pub fn risk_note(&self, attempt: &Attempt) -> Option<String> {
        let warning = attempt.risk_warning()?;
        let name = self.index_name(attempt.at)?;
        Some(format!("work at risk: {name} changes its files, but gets no complete checkpoint: {warning}"))
    }

    /// As in `42.fit[3]`.
    pub(crate) fn index_name(&self, at: IndexRef) -> Option<String> {
        let task = self.job(at.job)?.spec.task(at.task)?;
        let index = task.array().and_then(|array| array.index(at.index));
        let index = index.map_or_else(String::new, |index| format!("[{index}]"));
        Some(format!("{}.{}{index}", at.job, task.name))
    }
}
