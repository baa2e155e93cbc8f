//! The end of an attempt whose program has succeeded, and whose outputs have contracts.

use super::unstarted;
use crate::contract::Verdict;
use crate::run::attempt::Local;
use crate::shim::client::AttemptDirs;
use muster_model::artifacts::contract::{violation_cause, violation_of};
use muster_model::jobs::attempt::Outcome;

/// The outcome after the checks. A violation gets a line in the log of the task.
pub(super) fn outcome(local: &mut Local, dirs: &AttemptDirs, ended: Outcome) -> Outcome {
    let first = local.kept.outputs.first().filter(|_| ended == Outcome::Exit(0));
    match first.and_then(|(name, _)| Verdict::of(&dirs.root, name)) {
        None | Some(Verdict::Holds) => ended,
        Some(Verdict::Missing(output)) => Outcome::ContractOutput(output),
        Some(Verdict::Unstarted(failure)) => {
            Outcome::Launch(unstarted::reason(&failure, dirs).chars().take(1_000).collect())
        }
        Some(Verdict::Violated { output, violation }) => {
            local.remark = Some(format!("muster: output {output} violates its contract: {violation}"));
            Outcome::ContractOutput(violation_cause(&output, &violation))
        }
    }
}

/// Whether the outputs of an attempt with this outcome are stored as rejected.
pub(super) fn is_violation(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::ContractOutput(cause) if violation_of(cause).is_some())
}
