//! Proposals to the log. Reports that queue while proposals are in flight are combined into the next one,
//! without a timer.

use crate::io::Output;
use crate::reports;
use crate::step::Leader;
use muster_model::command::{Command, Placement};
use muster_model::reply::Replies;
use muster_model::time::Tick;
use muster_scheduler::plan;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of proposals in flight that carry reports. Above it the reports wait and are combined.
const REPORTS_IN_FLIGHT: usize = 2;

/// A proposal whose result is not known yet.
pub(crate) enum InFlight {
    Plan(Vec<Placement>),
    /// Reports of workers and everything else.
    Rest(reports::Proposed),
}

/// The proposals in flight.
#[derive(Default)]
pub(crate) struct Proposals {
    in_flight: BTreeMap<u64, InFlight>,
    last: u64,
}

impl Proposals {
    /// The initial value for the next term. Keeps the last number, so that a late answer never
    /// matches a proposal of another term.
    pub fn next_term(&self) -> Self {
        Self { last: self.last, ..Self::default() }
    }

    /// Adds a proposal and returns its number.
    fn add(&mut self, what: InFlight) -> u64 {
        self.last += 1;
        self.in_flight.insert(self.last, what);
        self.last
    }

    fn has_plan(&self) -> bool {
        self.in_flight.values().any(|p| matches!(p, InFlight::Plan(_)))
    }

    /// Number of proposals that are no plans.
    fn rest(&self) -> usize {
        self.in_flight.values().filter(|p| matches!(p, InFlight::Rest(_))).count()
    }
}

/// Changes on their way into the log, each with the proposals that may still commit it.
#[derive(Debug)]
pub(crate) struct Pending<K>(BTreeMap<K, BTreeSet<u64>>);

impl<K> Default for Pending<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> Pending<K> {
    pub fn contains(&self, key: &K) -> bool {
        self.0.contains_key(key)
    }

    /// The change is part of this proposal.
    pub fn add(&mut self, key: K, proposal: u64) {
        self.0.entry(key).or_default().insert(proposal);
    }

    /// The proposal will not commit. A change stays pending while an older proposal of it is in flight.
    pub fn on_rejected(&mut self, proposal: u64) {
        self.0.retain(|_, proposals| {
            proposals.remove(&proposal);
            !proposals.is_empty()
        });
    }

    /// A proposal was applied. Earlier proposals without an answer are either in the log already or
    /// will never be committed.
    pub fn on_applied(&mut self, proposals: &Proposals) {
        self.0.retain(|_, open| {
            open.retain(|proposal| proposals.in_flight.contains_key(proposal));
            !open.is_empty()
        });
    }
}

impl Leader {
    pub(crate) fn propose_all(&mut self, tick: Tick, mut commands: Vec<Command>, outputs: &mut Vec<Output>) {
        // Device events come before the reports: an attempt that a device failure ended gets that as its
        // cause, not its exit code.
        commands.extend(self.gpu_health.take_commands(&self.view));
        commands.extend(self.preemption.take_commands(&self.view));
        let reports = if self.proposals.rest() < REPORTS_IN_FLIGHT {
            self.reports.propose(&self.view, &mut commands)
        } else {
            reports::Proposed::default()
        };
        if !commands.is_empty() {
            let id = self.proposals.add(InFlight::Rest(reports));
            self.leases.on_proposed(&mut self.view, id, &commands);
            self.preemption.on_proposed(id, &commands);
            self.lookups.on_proposed(id, &commands);
            self.services.on_proposed(id, &commands);
            outputs.push(Output::Propose { id, commands });
        }
        // A cycle also ends the moves for a task that waits no more.
        let has_work = self.view.has_ready() || !self.view.moves.is_empty() || self.view.has_replacements();
        if self.must_plan && !self.proposals.has_plan() && has_work {
            self.must_plan = false;
            let plan = plan(&mut self.view, tick, &self.policy);
            let mut commands = self.preempt_or_ask(plan.preemptions, tick);
            let steps = self.view.take_move_steps(plan.moves, tick);
            commands.extend(steps.into_iter().map(|step| Command::Move(Box::new(step))));
            if !plan.placements.is_empty() || !commands.is_empty() {
                self.view.take(&plan.placements);
                if !plan.placements.is_empty() {
                    commands.insert(0, Command::ApplyPlan { placements: plan.placements.clone() });
                }
                let id = self.proposals.add(InFlight::Plan(plan.placements));
                outputs.push(Output::Propose { id, commands });
            }
        }
    }

    /// A proposal was rejected and will not commit.
    pub(crate) fn on_rejected(&mut self, id: u64) {
        self.leases.on_rejected(id);
        self.preemption.on_rejected(id);
        self.on_proposed(id, None);
    }

    /// A proposal was applied, or its result is unknown. Its changes arrive as a delta. After an unknown
    /// result everything is proposed again, and apply rejects what is already done.
    pub(crate) fn on_proposed(&mut self, id: u64, replies: Option<Replies>) {
        let Some(what) = self.proposals.in_flight.remove(&id) else { return };
        self.lookups.on_answer(id, replies.is_some());
        self.services.on_answer(id);
        self.must_plan = true;
        if replies.is_some() {
            self.leases.on_applied(&self.proposals);
            self.preemption.on_applied(&self.proposals);
            if let InFlight::Rest(reports) = what {
                for (worker, report) in self.reports.on_applied(reports) {
                    self.on_checkpoint_applied(worker, &report);
                    self.on_results_applied(worker, &report);
                }
            }
            return;
        }
        match what {
            InFlight::Plan(placements) => self.view.give_back(&placements),
            InFlight::Rest(reports) => self.reports.on_lost(&self.view, reports),
        }
    }
}
