//! Coverage of the workload: it reaches every command and every cause.

use muster_sim::{Options, run_with};
use std::collections::BTreeSet;

#[test]
fn workload_reaches_every_command_and_cause() {
    let seen: BTreeSet<String> = (0..40).flat_map(|seed| run_with(Options::hostile(seed)).seen).collect();
    let commands = [
        "SubmitPart",
        "Submit",
        "SubmitHeld",
        "Cancel",
        "Hold",
        "Release",
        "Rerun",
        "ChangeJob",
        "ResolveWhen",
        "Cache",
        "Reused",
        "ChangeCatalog",
        "VersionDeleted",
        "ApplyPlan",
        "Reports",
        "Register",
        "RegisterAfterReboot",
        "LoseWorker",
        "EndLeases",
        "Stop",
        "Drain",
        "Undrain",
        "Retire",
        "DeviceEvents",
        "ReturnDevice",
        "Notice",
        "SetFleet",
        "Scale",
        "ScaleIn",
        "Forget",
        "ChangeAccess",
        "ChangeIdentity",
        "UseJoinToken",
        "Audit",
        "ChangeSecret",
        "ChangeQueue",
        "ChangeReservation",
        "ChangeDefinition",
        "Fire",
        "FiredSchedule",
        "FiredJob",
        "FiredWebhook",
        "Preempt",
        "SetWorkerDisk",
    ];
    let causes =
        ["Exit", "Signal", "Oom", "Timeout", "Evicted", "Lost", "Launch", "Contract", "Cancelled", "Device"];
    let of_checkpoints = ["AttemptStoring", "CheckpointCommitted", "Resumed", "Saved", "BadCheckpoint"];
    for name in commands.into_iter().chain(causes).chain(of_checkpoints) {
        assert!(seen.contains(name), "{name} never happens; seen: {seen:?}");
    }
}

#[test]
fn services_reach_every_decision() {
    let all = (0..).map(Options::new).filter(|options| options.serving);
    let seen: BTreeSet<String> = all.take(15).flat_map(|options| run_with(options).seen).collect();
    let rollouts = ["ChangeService", "Promoted", "Canary", "CanaryStopped", "RolledBack"];
    for name in rollouts.into_iter().chain(["ScaledToZero", "ScaledToMax", "ReplacedFirst"]) {
        assert!(seen.contains(name), "{name} never happens; seen: {seen:?}");
    }
}

#[test]
fn pools_reach_headroom_and_consolidation() {
    let mut missing = BTreeSet::from(["Headroom", "Consolidated"]);
    for options in (0..).map(Options::new).filter(|options| options.savings).take(40) {
        let seen = run_with(options).seen;
        missing.retain(|name| !seen.contains(*name));
        if missing.is_empty() {
            return;
        }
    }
    panic!("{missing:?} never happens");
}
