//! The simulated tasks of a worker. A task ends at once with exit code 0, or, if its command is
//! `sleep infinity`, occupies its slot until it is stopped or its lease expires, as with the real
//! shim.

use muster_agent::{Input, StartOrder};
use muster_model::ids::Token;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::checkpoint::{Part, Saved, Sha256};
use muster_model::training::grade::Grade;
use muster_model::training::protection::Mark;
use muster_model::workers::lease::KILL_BEFORE_MS;
use std::collections::BTreeMap;

/// Command of a task that occupies its slot.
pub const HOLD: [&str; 2] = ["/bin/sleep", "infinity"];

/// What the programs of the tasks do now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cue {
    Run,
    /// Each rank reports its part of a checkpoint, once. The part has no files in the store.
    Save,
    /// Rank 0 exits with an error.
    Fail,
}

/// A task that occupies its slot.
#[derive(Debug)]
struct Program {
    rank: u32,
    /// The step that it saves. `None` once it has.
    unsaved_step: Option<u64>,
}

/// Tasks of one worker, and the deadline of its lease (boot-time clock, ms).
#[derive(Debug, Default)]
pub struct Tasks {
    holding: BTreeMap<Token, Program>,
    deadline: Option<u64>,
    /// The lease of its tasks, ms. They belong to the same job.
    lease_ms: u64,
}

impl Tasks {
    /// Number of tasks that occupy a slot.
    #[must_use]
    pub fn count(&self) -> usize {
        self.holding.len()
    }

    /// The tasks that occupy a slot.
    #[must_use]
    pub fn tokens(&self) -> Vec<Token> {
        self.holding.keys().copied().collect()
    }

    /// Starts a task and adds the reports that the shim would send. Returns whether the task
    /// occupies its slot.
    pub fn launch(&mut self, order: &StartOrder, deadline: u64, inputs: &mut Vec<Input>) -> bool {
        let token = order.token;
        inputs.push(Input::Started { token });
        let holds = order.launch.argv == HOLD;
        if holds {
            let earlier = self.deadline.filter(|_| !self.holding.is_empty());
            self.deadline = earlier.max(Some(deadline));
            self.lease_ms = order.launch.lease_ms();
            self.holding.insert(token, Program { rank: order.rank, unsaved_step: Some(order.number.into()) });
        } else {
            inputs.push(ended(token, Outcome::Exit(0)));
        }
        holds
    }

    /// Follows [`Cue::Save`].
    pub fn save(&mut self, inputs: &mut Vec<Input>) {
        for (token, program) in &mut self.holding {
            let Some(step) = program.unsaved_step.take() else { continue };
            // Like a real digest, it cannot be compressed.
            let part = Part { manifest: Sha256(rand::random()), size: 1 << 30, files: 1, ..Part::default() };
            let saved = Saved {
                step,
                part,
                single: false,
                took_ms: 1,
                mark: Mark::default(),
                grade: Grade::default(),
                scores: None,
                results: Default::default(),
            };
            inputs.push(Input::Saved { token: *token, saved });
        }
    }

    /// Follows [`Cue::Fail`]. Returns whether rank 0 ran here.
    pub fn fail(&mut self, inputs: &mut Vec<Input>) -> bool {
        let first = self.holding.iter().find(|(_, program)| program.rank == 0);
        let Some(token) = first.map(|(token, _)| *token) else { return false };
        self.holding.remove(&token);
        inputs.push(ended(token, Outcome::Exit(1)));
        true
    }

    /// Extends the leases. They count from `sent`.
    pub fn renew(&mut self, sent: u64) {
        self.deadline = Some(muster_agent::deadline(sent, self.lease_ms));
    }

    /// Stops or kills a task. Returns whether it occupied a slot.
    pub fn end(&mut self, token: Token, signal: i32, inputs: &mut Vec<Input>) -> bool {
        let held = self.holding.remove(&token).is_some();
        if held {
            inputs.push(ended(token, Outcome::Signal(signal)));
        }
        held
    }

    /// Time at which the shim would kill all tasks (boot-time clock, ms).
    #[must_use]
    pub fn fence_at(&self) -> Option<u64> {
        let deadline = self.deadline.filter(|_| !self.holding.is_empty())?;
        Some(deadline.saturating_sub(KILL_BEFORE_MS))
    }

    /// Ends all tasks because the lease has expired. Returns their number.
    pub fn fence(&mut self, inputs: &mut Vec<Input>) -> u64 {
        let tokens: Vec<Token> = std::mem::take(&mut self.holding).into_keys().collect();
        inputs.extend(tokens.iter().map(|token| ended(*token, Outcome::Fenced)));
        tokens.len() as u64
    }
}

fn ended(token: Token, outcome: Outcome) -> Input {
    Input::Ended { token, outcome, artifacts: Vec::new(), ran_ms: 1, remnants: Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::{IndexRef, JobId, TaskNo};
    use muster_model::workers::instruction::LaunchOrder;
    use muster_model::workers::lease::WORKER_LEASE_MS;

    fn order(token: u64, argv: &[&str]) -> StartOrder {
        StartOrder {
            at: IndexRef::new(JobId(1), TaskNo(0), 0),
            number: 1,
            token: Token(token),
            term: 1,
            heartbeat: 1,
            rank: 0,
            devices: Vec::new(),
            launch: LaunchOrder {
                argv: argv.iter().map(|word| (*word).to_owned()).collect(),
                ..LaunchOrder::default()
            },
        }
    }

    #[test]
    fn simulated_ranks_save_once_and_only_the_first_fails() {
        for rank in [0, 1] {
            let mut tasks = Tasks::default();
            tasks.launch(&StartOrder { rank, ..order(1, &HOLD) }, 9_000, &mut Vec::new());
            let mut inputs = Vec::new();
            tasks.save(&mut inputs);
            tasks.save(&mut inputs);
            assert!(matches!(inputs[..], [Input::Saved { .. }]), "{inputs:?}");
            assert_eq!(tasks.fail(&mut inputs), rank == 0);
        }
    }

    #[test]
    fn simulated_task_ends_at_once_or_with_its_lease() {
        let (mut tasks, mut inputs) = (Tasks::default(), Vec::new());
        assert!(!tasks.launch(&order(1, &["/bin/true"]), 9_000, &mut inputs));
        assert_eq!(inputs, [Input::Started { token: Token(1) }, ended(Token(1), Outcome::Exit(0))]);
        assert_eq!(tasks.fence_at(), None);

        inputs.clear();
        assert!(tasks.launch(&order(2, &HOLD), 9_000, &mut inputs));
        assert_eq!((inputs.as_slice(), tasks.count()), (&[Input::Started { token: Token(2) }][..], 1));
        tasks.renew(11_000);
        assert_eq!(tasks.fence_at(), Some(11_000 + WORKER_LEASE_MS - KILL_BEFORE_MS));
        inputs.clear();
        assert_eq!((tasks.fence(&mut inputs), tasks.count()), (1, 0));
        assert_eq!(inputs, [ended(Token(2), Outcome::Fenced)]);
        assert!(!tasks.end(Token(2), 9, &mut inputs));
    }
}
