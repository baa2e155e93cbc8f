//! Workers of earlier releases, which can also join or return after the cluster version has risen.

use crate::training::large_gangs::is_large;
use crate::{Leader, SessionId};
use muster_format::Format;
use muster_model::compat::{order, version::understood_by};
use muster_model::ids::WorkerId;
use muster_model::jobs::attempt::Attempt;
use muster_model::workers::instruction::{Instruction, LaunchOrder, PrepareOrder};
use muster_model::workers::packed_hosts::HostPacking;

impl Leader {
    /// The format of the instructions in this session. The worker answers in the same one.
    #[must_use]
    pub fn format_of(&self, session: SessionId) -> Format {
        let program = self.sessions.get(session).map_or("", |session| self.program_of(session.worker));
        understood_by(program).min(self.view.version).rules().format()
    }

    /// How the hosts of this gang are packed for the worker. One of 0.3.0 would see a gang without hosts.
    pub(crate) fn host_packing(&self, attempt: &Attempt, worker: WorkerId) -> Option<HostPacking> {
        let rules = understood_by(self.program_of(worker)).min(self.view.version).rules();
        let packing = if rules.has_additions_of_0_5() { HostPacking::Columns } else { HostPacking::List };
        (is_large(attempt) && rules.has_additions_of_0_4()).then_some(packing)
    }

    /// Whether the attempt can do without the barriers of 0.4.0. One older worker expects marks in the store from
    /// all ranks of its gang. This ends with the release that no longer runs beside 0.4.0.
    pub(crate) fn knows_barrier(&self, attempt: &Attempt) -> bool {
        attempt.seats.iter().all(|seat| {
            understood_by(self.program_of(seat.worker)).min(self.view.version).rules().barriers_are_recorded()
        })
    }

    /// Whether the worker can resume without the list of all parts. One of 0.4.0 would restore only its own.
    pub(crate) fn knows_part_totals(&self, worker: WorkerId) -> bool {
        understood_by(self.program_of(worker)).min(self.view.version).rules().resumes_are_linear()
    }

    /// Refuses an order with a setting that the worker would ignore.
    pub(crate) fn check_understood(&self, worker: WorkerId, launch: &LaunchOrder) -> Result<(), String> {
        let (program, own) = (self.program_of(worker), env!("CARGO_PKG_VERSION"));

        // The scheduler avoids such a worker, but its program can change after the plan.
        if let Some(resume) = &launch.resume
            && !understood_by(program).rules().saves_are_graded()
            && resume.parts.iter().chain([&resume.part]).any(order::needs_reader_of_0_5)
        {
            return Err(format!(
                "the worker runs version {program}, which cannot read checkpoint {}; upgrade it to {own}",
                resume.step
            ));
        }
        if understood_by(program).rules().is_tagged() || order::fits(launch) {
            return Ok(());
        }
        let invalid = launch.process.container.as_ref().and_then(|container| container.fault());
        Err(invalid.unwrap_or_else(|| {
            format!(
                "the worker runs version {program}, which lacks a setting of this job; upgrade it to {own}"
            )
        }))
    }

    /// Whether the worker understands [`Instruction::PrepareAll`].
    pub(crate) fn knows_next_attempts(&self, worker: WorkerId) -> bool {
        understood_by(self.program_of(worker)).min(self.view.version).rules().has_additions_of_0_5()
    }

    /// A worker of 0.3.0 or 0.4.0 prepares the trees and the image of one order.
    pub(crate) fn older_preparation(
        &self,
        session: SessionId,
        orders: Vec<PrepareOrder>,
    ) -> Option<Instruction> {
        let first = orders.into_iter().next().filter(|_| self.format_of(session) == Format::Tagged)?;
        Some(Instruction::Prepare(Box::new(PrepareOrder { next: None, ..first })))
    }

    fn program_of(&self, worker: WorkerId) -> &str {
        self.view.workers.get(&worker).map_or("", |row| &row.worker.spec.version)
    }
}
