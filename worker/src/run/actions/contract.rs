//! The end of an attempt whose program has succeeded, and whose outputs have contracts.

use super::unstarted;
use crate::contract::ContractResult;
use crate::run::attempt::Local;
use crate::secrets::masking::Masking;
use crate::shim::client::AttemptDirs;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::BadOutput;
use muster_model::jobs::cause_kind::CauseKind;

/// The outcome after the checks. A violation gets a line in the log of the task.
pub(super) fn outcome(local: &mut Local, dirs: &AttemptDirs, ended: Outcome) -> Outcome {
    let first = local.kept.outputs.first().filter(|_| ended == Outcome::Exit(0));
    match first.and_then(|(name, _)| ContractResult::of(&dirs.root, name)) {
        None | Some(ContractResult::Holds) => ended,
        Some(ContractResult::Missing(output)) => Outcome::ContractOutput(BadOutput::Missing { output }),
        Some(ContractResult::Unstarted(failure)) => {
            let detail: String = unstarted::reason(&failure, dirs).chars().take(1_000).collect();
            // The task can write the verdict, so it is no evidence against the machine.
            let why = unstarted::cause(&failure, detail);
            Outcome::Launch(if why.is_by_machine() { CauseKind::Launch.because(why.detail) } else { why })
        }
        Some(ContractResult::Violated { output, violation }) => {
            let violation = Masking::of(&dirs.root).quote(violation);
            local.remark = Some(format!("muster: output {output} violates its contract: {violation}"));
            Outcome::ContractOutput(BadOutput::Violated { output, violation })
        }
    }
}

/// Whether the outputs of an attempt with this outcome are stored as rejected.
pub(super) fn is_violation(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::ContractOutput(BadOutput::Violated { .. }))
}
