//! Lookups in the cache. The leader renders the templates of a task and the log decides, so that a new
//! version of the template library cannot make members diverge.

use muster_expr::template::Renderer;
use muster_model::artifacts::cache::{CHUNK, CacheCommand};
use muster_model::artifacts::cache_key::Own;
use muster_model::command::Command;
use muster_model::ids::{JobId, TaskNo};
use muster_scheduler::View;
use std::collections::{BTreeMap, BTreeSet};

/// Number of indices after which further lookups wait for the answer to the proposal, so that a large job
/// does not delay heartbeats.
const INDICES_AT_ONCE: u32 = 1_024;

/// A chunk of the indices of a task.
type Due = (JobId, TaskNo, u16);

/// Lookups on their way into the log.
#[derive(Default)]
pub(crate) struct Lookups {
    waiting: BTreeSet<Due>,
    /// The lookups of each proposal without an answer.
    proposed: BTreeMap<u64, Vec<Due>>,
}

impl Lookups {
    /// These chunks have to be looked up.
    pub fn on_due(&mut self, due: impl Iterator<Item = Due>) {
        self.waiting.extend(due);
    }

    /// The commands for the next waiting lookups.
    pub fn take_commands(&mut self, view: &View, renderer: &Renderer) -> Vec<Command> {
        let (mut commands, mut indices) = (Vec::new(), 0);
        while self.proposed.is_empty() && indices < INDICES_AT_ONCE {
            let Some((job, no, chunk)) = self.waiting.pop_first() else { break };
            let Some(spec) = view.job(job).map(|job| &job.spec) else { continue };
            let Some(task) = spec.task(no) else { continue };
            let (common, first) = (spec.common(task), u32::from(chunk) * CHUNK);
            let positions = first..task.count().min(first + CHUNK);
            indices += positions.end.saturating_sub(first);
            let own = |i: u32| {
                let rendered = renderer.render(spec, job, no, i).ok()?;
                let own = Own::of(spec, common, &rendered.run, rendered.env, rendered.container)?;
                Some(own.with_resume(rendered.resume.as_ref()))
            };
            let own = if common.reuse.is_cached { positions.map(own).collect() } else { Vec::new() };
            commands.push(Command::Cache(CacheCommand::LookUp { job, task: no, chunk, own }));
        }
        commands
    }

    /// These commands were proposed.
    pub fn on_proposed(&mut self, proposal: u64, commands: &[Command]) {
        for command in commands {
            if let Command::Cache(CacheCommand::LookUp { job, task, chunk, .. }) = command {
                self.proposed.entry(proposal).or_default().push((*job, *task, *chunk));
            }
        }
    }

    /// A proposal has its answer. If it may not be applied, its lookups are repeated, which is harmless.
    pub fn on_answer(&mut self, proposal: u64, is_applied: bool) {
        if let Some(due) = self.proposed.remove(&proposal).filter(|_| !is_applied) {
            self.waiting.extend(due);
        }
    }
}
