//! Tells a spare what to download ahead. Each heartbeat repeats the instruction.

use crate::io::SessionId;
use crate::step::Leader;
use muster_format::Format;
use muster_model::ids::WorkerId;
use muster_model::workers::instruction::PrepareOrder;
use muster_model::workers::instruction::Instruction;

/// Maximum number of trees in an order. An input from an array has one per index.
const TREES_MAX: usize = 256;

impl Leader {
    pub(crate) fn prepare_spare(&mut self, session: SessionId, worker: WorkerId) {
        if let Some(order) = self.prepare_order(worker)
            && self.format_of(session) == Format::Tagged
        {
            self.sessions.send(session, Instruction::Prepare(Box::new(order)));
        }
    }

    fn prepare_order(&self, worker: WorkerId) -> Option<PrepareOrder> {
        // The ranks download first, and decide on the version of the image.
        let live = self.view.gang_with_spare(worker).filter(|live| live.attempt.started.is_some())?;
        let at = live.attempt.at;
        let spec = &self.view.job(at.job)?.spec;
        let workdir = spec.common(spec.task(at.task)?).reuse.tree.or(spec.workdir);
        let inputs = live.inputs.iter().flat_map(|input| &input.manifests).map(|(_, manifest)| *manifest);
        let container = self.renderer.render(spec, at.job, at.task, at.index).ok()?.container;
        Some(PrepareOrder {
            job: at.job,
            trees: workdir.into_iter().chain(inputs).take(TREES_MAX).collect(),
            // Only a worker with an attempt gets secrets.
            container: container.filter(|container| container.login.is_none()),
            namespace: self.view.namespace_of(&spec.queue).to_owned(),
            next: None,
        })
    }
}
