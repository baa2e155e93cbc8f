//! Golden samples of flaws, and of what else a rank leaves.

use muster_golden::every_variant;
use muster_model::artifacts::artifact::Artifact;
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::late::{Known, LastMetrics, Late, Stage, Uncertain};
use muster_model::command::ReportKind;
use muster_model::ids::JobId;
use muster_model::ids::TaskNo;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::checkpoint::Checkpoint;
use muster_model::jobs::flaw::{Flaw, KeptFiles, Remnant};
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::search::table::{Items, Search, Wanted};
use muster_model::search::trial::{Scores, Trial};
use muster_model::time::Tick;
use muster_model::training::bearing::{Bearing, MetricSteps, ResumeNews, SaveNumber};
use muster_model::training::evidence::ProcessName;
use muster_model::training::first_failure::{FailureKind, RankFailure};
use muster_model::training::guard::{Course, Divergence};
use muster_model::training::protection::{Mark, Metrics, Protection};
use muster_model::training::setback::{Setback, Symptom};
use muster_model::training::stall::AttemptFacts;

pub fn trial() -> Trial {
    let mut scores = Scores::default();
    scores.add(&Search { metric: "loss".into(), ..Search::default() }, "loss", None, Some(0.5));
    Trial {
        curve: scores.curve,
        metrics: scores.metrics,
        ran_ms: 1,
        gpu_ms: 2,
        is_pruned: true,
        is_continued: true,
        pruned_attempt: 3,
        is_dismissed: true,
    }
}

pub fn divergence() -> Divergence {
    Divergence { metric: "loss".into(), step: Some(7), rank: 2, course: Course::Guarded }
}

pub fn resume_news() -> ResumeNews {
    let bearing = Bearing {
        first: Some(SaveNumber { number: 1, series: 2, is_step: true }),
        newest: Some(SaveNumber { number: 3, series: 4, is_step: true }),
        steps: Some(MetricSteps { metric: 5, second: 6, seen: 7, reached: 8 }),
        is_unopened: true,
        commits_itself: true,
        is_opened: false,
    };
    ResumeNews { bearing, missing_best: Some("a".into()) }
}

fn unread() -> Flaw {
    Flaw::Unread { lines: "a".into() }
}

fn blind_guard() -> Flaw {
    Flaw::BlindGuard { metric: "a".into(), why: "b".into() }
}

fn partial() -> Flaw {
    Flaw::Partial { output: "a".into(), path: "b".into(), dir: "c".into(), attempt: 4 }
}

fn setback(symptom: Symptom) -> Setback {
    Setback { attempt: 1, step: 2, symptom, has_dir: true, is_graded: false, lacks_done: false }
}

#[test]
fn golden_setbacks() {
    let mut golden = super::open("setback");
    let symptoms =
        [Symptom::Unusable, Symptom::StepsBack { from: 3, to: 4 }, Symptom::Unopened, Symptom::OnlyStep];
    let flaws = every_variant(symptoms).into_iter().map(|(_, symptom)| Flaw::StartedOver(setback(symptom)));
    let flaws =
        flaws.chain([Flaw::BestMissing { name: "b".into() }, Flaw::Evictions { total_timeout_ms: Some(5) }]);
    let remnants = flaws.map(Remnant::Flaw).chain([Remnant::Resume(Box::new(resume_news()))]).collect();
    golden.value(
        "ended",
        &ReportKind::Ended { outcome: Outcome::Exit(0), artifacts: Vec::new(), ran_ms: 5, remnants },
    );
    let mark = Mark { bearing: resume_news().bearing, ..Mark::default() };
    let protection = Protection { mark, is_furthest: true, is_set_aside: true, ..Protection::default() };
    golden.value("furthest", &Checkpoint { protection, ..super::checkpoint::checkpoint() });
    let setback = Some(Box::new(setback(Symptom::Unopened)));
    let verdicts = AttemptFacts { setback, is_failed_load: true, ..AttemptFacts::default() };
    golden.value("history", &crate::History { verdicts, ..super::attempt::history() });
    let remnants = [partial(), unread(), blind_guard()].into_iter().map(Remnant::Flaw).collect();
    golden.value(
        "ended_with_doubts",
        &ReportKind::Ended { outcome: Outcome::Exit(0), artifacts: Vec::new(), ran_ms: 5, remnants },
    );
    let protection =
        Protection { mark: Mark { begun_outputs: 5, ..Mark::default() }, ..Protection::default() };
    golden.value("begun_outputs", &Checkpoint { protection, ..super::checkpoint::checkpoint() });
    golden.finish();
}

fn rank_conflict() -> Flaw {
    Flaw::RankConflict { output: "a".into(), files: "b".into() }
}

#[test]
fn golden_merged_outputs() {
    let merged = Artifact { name: "c".into(), manifest: BlobId([1; 32]), size: 2, lacks: None, items: None };
    let remnants = vec![
        Remnant::Flaw(rank_conflict()),
        Remnant::Merged(Box::new(merged)),
        Remnant::Unwritten("d".into()),
    ];
    let mut golden = super::open("merged_outputs");
    golden.value(
        "ended",
        &ReportKind::Ended { outcome: Outcome::Exit(0), artifacts: Vec::new(), ran_ms: 5, remnants },
    );
    golden.value("guard_none", &TaskCommon { allows_divergence: true, ..TaskCommon::default() });
    golden.finish();
}

pub fn results_lost() -> Flaw {
    Flaw::ResultsLost { files: "a".into(), attempt: 5 }
}

#[test]
fn golden_flaws() {
    let beyond_limit = Flaw::BeyondLimit { output: "y".into(), files: "z".into() };
    let flaws = every_variant([
        Flaw::Incomplete { output: "a".into(), lacks: "b".into() },
        Flaw::OtherRank { output: "c".into(), rank: 1, files: "d".into() },
        Flaw::Background { programs: "e".into() },
        Flaw::MissingInput { input: "f".into(), why: "g".into() },
        Flaw::Unpublished { output: "h".into(), why: "i".into() },
        Flaw::Replaced { output: "o".into(), collection: "p".into(), alias: "q".into(), number: 6 },
        Flaw::Undeclared { files: "o".into() },
        Flaw::Abandoned { files: vec!["p".into()] },
        Flaw::Misplaced { files: "q".into() },
        Flaw::Uncommitted { files: "r".into() },
        Flaw::NotFinite(divergence()),
        Flaw::Unguarded { metric: "t".into() },
        Flaw::Unscored { metric: "u".into(), why: "v".into() },
        Flaw::StartedOver(setback(Symptom::Unopened)),
        Flaw::BestMissing { name: "w".into() },
        Flaw::Evictions { total_timeout_ms: None },
        partial(),
        unread(),
        blind_guard(),
        Flaw::CrashedPeer { last: "x".into() },
        rank_conflict(),
        beyond_limit.clone(),
        results_lost(),
    ]);
    // The bytes of this sample are those of 0.3.0. Later flaws have samples of their own.
    let flaws = flaws.into_iter().take(13);
    let kept = KeptFiles {
        worker: "j".into(),
        path: "k".into(),
        files: "l".into(),
        bytes: 2,
        hours: 24,
        reason: None,
    };
    let explained = Remnant::Kept(KeptFiles { reason: Some("y".into()), ..kept.clone() });
    let content = Remnant::Content {
        output: "m".into(),
        rank: 3,
        digest: BlobId([4; 32]),
        files: "n".into(),
        is_in_workdir: false,
    };
    let flaws = flaws.map(|(_, flaw)| Remnant::Flaw(flaw));
    let remnants = flaws.chain([content, Remnant::Kept(kept), Remnant::Written(vec!["s".into()])]).collect();
    let mut golden = super::open("flaw");
    golden.value(
        "ended",
        &ReportKind::Ended { outcome: Outcome::Exit(0), artifacts: Vec::new(), ran_ms: 5, remnants },
    );
    let kinds = every_variant([
        FailureKind::Error,
        FailureKind::Killed,
        FailureKind::Exited,
        FailureKind::ErrorThenStopped,
        FailureKind::LostPeer,
        FailureKind::Left,
        FailureKind::UncaughtThenStopped,
    ]);
    let failure = |kind| {
        Remnant::Failure(RankFailure {
            rank: 1,
            kind,
            age_ms: 2,
            reported: Tick(3),
            gave_cause: true,
            process: None,
        })
    };
    let mut remnants: Vec<Remnant> = kinds.into_iter().map(|(_, kind)| failure(kind)).collect();
    // The newest kind has its own sample, so that the released one stays as it is.
    let uncaught = vec![remnants.pop().expect("a kind")];
    golden.value(
        "uncaught",
        &ReportKind::Ended {
            outcome: Outcome::Signal(15),
            artifacts: Vec::new(),
            ran_ms: 5,
            remnants: uncaught,
        },
    );
    golden.value(
        "rank_failed",
        &ReportKind::Ended { outcome: Outcome::Exit(1), artifacts: Vec::new(), ran_ms: 5, remnants },
    );
    let name = ProcessName { global: Some(6), local: Some(7), pid: Some(8) };
    let named = RankFailure { process: Some(name), ..RankFailure::new(1, FailureKind::Error, 2) };
    let remnants = vec![Remnant::Failure(named)];
    golden.value(
        "process_failed",
        &ReportKind::Ended { outcome: Outcome::Exit(1), artifacts: Vec::new(), ran_ms: 5, remnants },
    );
    let [not_finite, turned, precedes] = ["a", "b", "c"].map(Metrics::of);
    let mark =
        Mark { not_finite, turned, step: Some(8), is_spoiled: true, has_metrics: true, ..Mark::default() };
    let protection = Protection { mark, precedes, is_lent: true, is_held: true, ..Protection::default() };
    golden.value(
        "protected",
        &Checkpoint { protection, origin: Some(JobId(9)), ..super::checkpoint::checkpoint() },
    );
    let metrics = LastMetrics::from([("f1".into(), "0.5".into())]);
    let remnants = vec![Remnant::LastMetrics(metrics.clone())];
    golden.value(
        "last_metrics",
        &ReportKind::Ended { outcome: Outcome::Exit(0), artifacts: Vec::new(), ran_ms: 5, remnants },
    );
    let late = Late {
        tasks: [TaskNo(1)].into(),
        inputs: ["a".into()].into(),
        is_in_command: true,
        question: Some("b".into()),
        uncertain: [("a".into(), Uncertain { is_optional: true, wait_ms: 2, has_expired: true })].into(),
        stage: Stage::Unasked,
        known: Some(Known {
            tasks: [("c".into(), Some(metrics))].into(),
            inputs: [("a".into(), None)].into(),
        }),
    };
    let stages = [Stage::Waiting(Tick(3)), Stage::Settled, Stage::Missed("a".into()), Stage::Inherited];
    let task =
        |stage| TaskCommon { late: Some(Box::new(Late { stage, ..late.clone() })), ..TaskCommon::default() };
    golden.value("late", &stages.map(task).to_vec());
    let search = Search { metric: "loss".into(), ..Search::default() };
    let mut scores = Scores::default();
    scores.add(&search, "loss", Some(3.0), Some(0.5));
    let items = Some(Box::new(Items { fault: Some("a".into()), ..Items::default() }));
    let artifacts = vec![Artifact { items, ..super::basic::artifact() }];
    let remnants = vec![Remnant::Scores(scores)];
    golden.value("scores", &ReportKind::Ended { outcome: Outcome::Exit(0), artifacts, ran_ms: 5, remnants });
    let mut trial = TaskCommon::default();
    trial.process.wanted = Some(Box::new(Wanted { search: Some(search), listed: vec!["parts".into()] }));
    trial.process.tensorboard = Some("runs".into());
    golden.value("wanted", &trial);
    trial.process.pattern = Some("(?P<loss>.+)".into());
    golden.value("pattern", &trial);
    let saves = trial.checkpoint.get_or_insert_default();
    saves.done = Some("step-*/DONE".into());
    saves.resume = Some(Box::new(muster_model::jobs::job_spec::Run::Shell("train --resume".into())));
    golden.value("resume", &trial);
    let remnants = vec![Remnant::Flaw(beyond_limit), explained];
    let ended = ReportKind::Ended { outcome: Outcome::Exit(0), artifacts: Vec::new(), ran_ms: 5, remnants };
    golden.value("beyond_limit", &ended);
    let remnants = vec![Remnant::Rejected(Box::new(super::basic::artifact().rejected()))];
    golden.value("history_with_rejected", &crate::History { remnants, ..super::attempt::history() });
    golden.finish();
}

#[test]
fn golden_last_save() {
    use muster_model::training::last_save::{GraceLimit as Limit, UnsavedCause as Cause};
    let causes = [
        Cause::StoreUnreachable,
        Cause::StoreRefuses,
        Cause::SlowUpload,
        Cause::CoordinatorsAway,
        Cause::OtherRanks,
        Cause::Cut,
    ];
    let limits =
        [Limit::Longest, Limit::Deadline, Limit::MaxGrace, Limit::Reservation, Limit::Spare, Limit::Useless];
    let mut golden = super::open("last_save");
    let remnants = causes.map(Remnant::Unsaved).to_vec();
    let outcome = muster_model::jobs::attempt::Outcome::Evicted;
    let ended =
        muster_model::command::ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms: 5, remnants };
    golden.value("ended", &ended);
    let token = muster_model::ids::Token(1);
    let order =
        |limit| muster_model::workers::instruction::Instruction::LimitGrace { token, within_ms: 2, limit };
    golden.value("limits", &limits.map(order).to_vec());
    golden.finish();
}
