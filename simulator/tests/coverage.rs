//! Coverage of the workload: it reaches every command and every cause.

use muster_sim::{Options, run_with};
use std::collections::BTreeSet;

#[test]
fn workload_reaches_every_command_and_cause() {
    let commands = [
        "SubmitPart",
        "Submit",
        "SubmitHeld",
        "Cancel",
        "CancelAndDiscard",
        "Hold",
        "Release",
        "Rerun",
        "ChangeJob",
        "ResolveWhen",
        "Cache",
        "Reused",
        "ChangeCatalog",
        "VersionDeleted",
        "InputAwaited",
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
        "NoteCopy",
        "JudgeAttempt",
        "Stalled",
    ];
    let causes =
        ["Exit", "Signal", "Oom", "Timeout", "Evicted", "Lost", "Launch", "Contract", "Cancelled", "Device"];
    let of_checkpoints = ["AttemptStoring", "CheckpointCommitted", "Resumed", "Saved", "BadCheckpoint"];
    // The first seven short runs reach all; the others are a reserve, because a change of the code changes the
    // runs of the seeds.
    let seeds = [29, 21, 30, 53, 56, 4, 55].into_iter().chain(0..40);
    assert_reached(commands.into_iter().chain(causes).chain(of_checkpoints), seeds.map(Options::hostile));
}

#[test]
fn services_reach_every_decision() {
    let all = (0..).map(Options::new).filter(|options| options.serving && options.room.is_none());
    let rollouts = ["ChangeService", "Promoted", "Canary", "CanaryStopped", "RolledBack"];
    assert_reached(
        rollouts.into_iter().chain(["ScaledToZero", "ScaledToMax", "ReplacedFirst"]),
        all.take(15),
    );
}

#[test]
fn folders_reach_a_setback_and_an_older_checkpoint() {
    // Every eighth seed has folders. The first two reach both; the others are a reserve, because a change of
    // the code changes the runs of the seeds.
    let seeds = [130, 226].into_iter().chain((2..800).step_by(8));
    let runs = seeds.map(|seed| Options { groups: false, ..Options::hostile(seed) });
    assert_reached(["StartedOver", "OlderFolder", "DoubtfulSave", "Revised"], runs);
}

#[test]
fn attempts_resume_with_results_and_from_the_save_before_missing_ones() {
    assert_reached(["ResumedWithResults", "SaveBeforeResults"], (7..200).map(Options::hostile));
}

#[test]
fn pools_reach_headroom_and_consolidation() {
    let all = (0..).map(Options::new).filter(|options| options.savings);
    assert_reached(["Headroom", "Consolidated"], all.take(40));
}

#[test]
fn groups_reach_replacements_restarts_and_the_end_of_a_deadlock() {
    // Only groups run, without faults. A deadlock is rare, because a requeue or a cancel of a rival ends it early.
    let calm = |seed| Options {
        groups: true,
        jobs: 0,
        workers: 3,
        room: None,
        serving: false,
        safety_ms: 120_000,
        ..Options::crowded(seed)
    };
    let runs = (0..200).map(calm);
    assert_reached(["GroupEnded", "GroupReplaced", "GroupRepeated", "GroupYielded"], runs);
}

#[test]
fn mixed_runs_reach_segments() {
    assert_reached(["SegmentJudged"], (1_000..1_020).map(Options::mixed));
}

#[test]
fn mixed_runs_reach_questions_and_evictions() {
    assert_reached(["AskServer", "EvictionJudged"], (3..40).map(Options::mixed));
}

#[test]
fn moves_make_room_and_grow_gangs() {
    let all = (1_000..).map(Options::mixed).filter(Options::has_moves);
    assert_reached(["MovedForRoom", "MovedToGrow"], all.take(60));
}

#[test]
fn contests_shrink_gangs_and_come_to_rest() {
    let all = (10_000..).map(Options::mixed).filter(|options| options.contest);
    assert_reached(["MovedToShrink", "RightsJudged"], all.take(60));
}

#[test]
fn measured_runs_reach_each_kind_of_yield_and_an_emptied_gpu() {
    let all = (20_000..).map(Options::mixed).filter(|options| options.measured);
    assert_reached(["IdleTaskYielded", "IdleGangYielded", "IdleGroupYielded", "GpuEmptied"], all.take(100));
}

#[test]
fn markets_reach_pauses_and_each_kind_of_return() {
    let all = (30_000..).map(Options::mixed).filter(|options| options.market);
    let pools = ["OrderJudged", "PausedAfterReclaim", "PausedAfterSmallMachine", "RetryPool"];
    let returns = ["MovedToCheaper", "GangReturned", "DeadlineReturned", "FolderReturned"];
    assert_reached(pools.into_iter().chain(returns), all.take(200));
}

#[test]
fn repairs_reach_every_step() {
    let all = (0..).map(Options::new).filter(|options| options.repairs);
    let steps = ["RepairReset", "MovedForRepair", "RepairReboot", "RepairFinish", "RepairGiveUp"];
    let waits = ["RepairAwaitTasks", "RepairDefer", "RepairRetryReboot"];
    assert_reached(steps.into_iter().chain(waits), all.take(100));
}

/// Takes only as many of the runs as it needs to see each name.
fn assert_reached(names: impl IntoIterator<Item = &'static str>, runs: impl Iterator<Item = Options>) {
    let mut missing = BTreeSet::from_iter(names);
    for options in runs {
        let seen = run_with(options).seen;
        missing.retain(|name| !seen.contains(*name));
        if missing.is_empty() {
            return;
        }
    }
    panic!("{missing:?} never happens");
}
