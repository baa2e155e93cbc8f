//! `when:` conditions of tasks. The leader evaluates them and the log decides, so that a new version of the
//! expression library cannot make members diverge.

use muster_expr::expr::Expressions;
use muster_model::command::Command;
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::when_facts::WhenFacts;
use muster_scheduler::View;
use std::collections::BTreeMap;

/// Conditions that wait for their evaluation.
#[derive(Default)]
pub(crate) struct Conditions {
    waiting: BTreeMap<(JobId, TaskNo), WhenFacts>,
    expressions: Expressions,
}

impl Conditions {
    /// The parents of a task allow it to run, so its condition has to be evaluated.
    pub fn on_due(&mut self, job: JobId, task: TaskNo, facts: WhenFacts) {
        self.waiting.insert((job, task), facts);
    }

    /// Evaluates the waiting conditions.
    pub fn resolve(&mut self, view: &View) -> Vec<Command> {
        let waiting = std::mem::take(&mut self.waiting);
        let mut commands = Vec::new();
        for ((job, task), facts) in waiting {
            let Some(view) = view.job(job) else { continue };
            let Some(text) = view.spec.task(task).and_then(|t| t.when()) else { continue };
            let (run, reason) = match self.expressions.when(text, &facts) {
                Ok(true) => (true, CauseKind::Launch.because("")),
                Ok(false) => (false, CauseKind::Launch.because(format!("when: {text} is false"))),
                Err(error) => {
                    (false, CauseKind::Condition.because(format!("cannot evaluate `when: {text}`: {error}")))
                }
            };
            commands.push(Command::ResolveWhen { job, task, run, reason });
        }
        commands
    }
}
