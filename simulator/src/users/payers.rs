//! Operators who give jobs small budgets, and a gateway that reports tokens, often twice. Their commands enter
//! the log in the entries of other calls, so they shift no random stream but their own.

use crate::options::Options;
use crate::rng::Rng;
use crate::users::accounts::announced;
use muster_model::access::grants::FIRST_USER;
use muster_model::command::{Command, Request};
use muster_model::cost::budget::{Budget, OnExceed, Scope};
use muster_model::services::route::{RoutingChange, Tally, UsageCounts, UsageOf, UsageRow};
use muster_state::State;

/// The tokens of each batch.
pub(crate) const TOKENS: u64 = 7;

/// Each batch has a key of its own, by which its row is found.
pub(crate) fn key_of(sequence: u64) -> String {
    format!("key-{sequence}")
}

/// The operators and the gateway of a run.
pub struct Payers {
    pub(crate) is_active: bool,
    rng: Rng,
    budgets: u64,
}

impl Payers {
    pub(crate) fn new(options: &Options) -> Self {
        let mut rng = Rng::new(options.seed, "payers");
        let is_active = match options.plant {
            Some(plant) => plant.invariant() == "I30",
            None if options.mixed => false,
            None => options.room.is_none() && (options.fault_every_ms == 0 || rng.chance(200)),
        };
        Self { is_active, rng, budgets: 0 }
    }

    /// The batch `last` again or the next one, and sometimes a budget for a job that has none.
    pub(crate) fn change(&mut self, state: &State, last: u64) -> Vec<Command> {
        if !self.is_active {
            return Vec::new();
        }
        let sequence = (last + self.rng.below(2)).max(1);
        let of = UsageOf { key: key_of(sequence), ..UsageOf::default() };
        let rows = vec![UsageRow { of, tally: Tally { input_tokens: TOKENS, ..Tally::default() } }];
        let count = RoutingChange::Count { gateway: "g".to_owned(), usage: UsageCounts { sequence, rows } };
        let mut commands = vec![Command::ChangeRouting { request: None, change: Box::new(count) }];
        let jobs = state.jobs().filter(|job| !job.state().is_terminal() && job.spec.replica.is_none());
        let mut scopes = jobs.filter(|job| !job.spec.deploys()).map(|job| Scope::Job(job.id));
        if let Some(scope) = scopes.find(|scope| !state.ledger().budgets().contains_key(scope))
            && self.rng.chance(300)
        {
            self.budgets += 1;
            let request = Request { id: format!("budget-{}", self.budgets), user: FIRST_USER.to_owned() };
            let has_cpu_tasks = self.rng.chance(500);
            // A GPU costs about 1,400 millionths of a USD per second.
            let budget =
                Some(Budget { has_cpu_tasks, ..Budget::new(self.rng.range(500, 20_000), OnExceed::Hold) });
            commands.push(announced(FIRST_USER, String::new(), 1));
            commands.push(Command::SetBudget { request, scope, budget });
        }
        commands
    }
}
