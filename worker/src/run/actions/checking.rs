//! Connects the checks of the site with attempts and heartbeats.

use super::ActionRunner;
use crate::checks::{Tolerance, Variables, config::When, variables};
use futures::future::BoxFuture;
use muster_agent::StartOrder;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::CauseKind;
use muster_proto::convert::pack_tagged;
use muster_proto::worker::Heartbeat;

impl ActionRunner {
    /// A heartbeat with only the defects.
    pub(super) fn with_defects(&self) -> Heartbeat {
        let defects = self.preparer.checks.report().map(|defects| pack_tagged(&defects));
        Heartbeat { defects: defects.unwrap_or_default(), ..Heartbeat::default() }
    }

    /// The variables for the checks around this attempt. Empty without such checks, and for a question.
    pub(super) fn check_variables(&self, order: Option<&StartOrder>) -> Variables {
        let preparer = &self.preparer;
        let is_checked = preparer.checks.has(When::BeforeTask) || preparer.checks.has(When::AfterTask);
        let Some(order) = order.filter(|order| is_checked && order.launch.question.is_none()) else {
            return Vec::new();
        };
        let inventory = preparer.inventory.borrow().clone();
        let numbered = inventory.devices.iter().enumerate();
        let own = numbered.filter(|(_, device)| order.devices.iter().any(|it| it.uuid == device.uuid));
        let gpus: Vec<String> = own.map(|(number, _)| number.to_string()).collect();
        variables::of_task(order, &preparer.isolator, &preparer.pool, &gpus.join(","))
    }

    fn variables_of(&self, token: u64) -> Variables {
        self.attempts.get(&token).map(|local| local.more.checked.clone()).unwrap_or_default()
    }

    pub(super) fn check_before(&self, order: &StartOrder) -> BoxFuture<'static, Result<(), Outcome>> {
        if order.launch.question.is_some() {
            return Box::pin(std::future::ready(Ok(())));
        }
        let (checks, task) = (self.preparer.checks.clone(), self.variables_of(order.token.0));
        let tolerance = Tolerance::of(&order.launch);
        Box::pin(async move { checks.before_task(&task, &tolerance).await })
    }

    /// An epilog also cleans up after a task that has ended without an exit.
    pub(super) fn check_after_failed_start(&self, token: u64, outcome: &Outcome) {
        let task = self.variables_of(token);
        if !task.is_empty() && !matches!(outcome, Outcome::Launch(why) if why.kind == CauseKind::Check) {
            tokio::spawn(self.preparer.checks.clone().after_task(task));
        }
    }
}
