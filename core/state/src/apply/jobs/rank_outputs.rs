//! The outputs of a gang whose ranks have all succeeded. Out of scope: merging their files, which a worker does.

use muster_model::artifacts::artifact::Artifact;
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::cause_kind::BadOutput;
use muster_model::jobs::flaw::Remnant;

/// Replaces the `artifacts` of rank 0 by the merged ones. Returns the cause of the gang, which fails if no rank has
/// written an output.
pub(super) fn take_merged(remnants: &[Remnant], artifacts: &mut Vec<Artifact>) -> Cause {
    for remnant in remnants {
        if let Remnant::Merged(merged) = remnant {
            artifacts.retain(|artifact| artifact.name != merged.name);
            artifacts.push((**merged).clone());
        }
    }
    let missing = remnants.iter().find_map(|remnant| match remnant {
        Remnant::Unwritten(output) if !is_merged(remnants, output) => Some(output.clone()),
        _ => None,
    });
    missing.map_or(Cause::Exit(0), |output| Cause::Contract(BadOutput::Missing { output }))
}

pub(super) fn is_merged(remnants: &[Remnant], output: &str) -> bool {
    remnants.iter().any(|remnant| matches!(remnant, Remnant::Merged(merged) if merged.name == output))
}
