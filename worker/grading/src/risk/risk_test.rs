//! Tests of the warning: when it is due, and which `done` it proposes.

use super::*;
use crate::names::Pattern;
use crate::{OpenFile, Scope};
use std::collections::BTreeMap;

const MODEL: u64 = 1 << 20;

/// A folder whose every write is seen by a scan of its own.
struct Folder {
    tracker: RiskTracker,
    sizes: BTreeMap<String, u64>,
    now_ms: i64,
}

impl Folder {
    fn with_done(done: Option<&str>) -> Self {
        let done = done.map(|text| Pattern::new(text, None).unwrap());
        let settings = Settings { settle_ms: 5_000, scope: Scope::Folder, watch: None, done, rank: 0 };
        Self { tracker: RiskTracker::new(settings), sizes: BTreeMap::new(), now_ms: 0 }
    }

    fn new() -> Self {
        Self::with_done(None)
    }

    fn scan(&mut self, path: &str, size: u64, writing: Writing, is_open: bool) {
        let is_new = self.sizes.insert(path.to_owned(), size).is_none();
        let change = Change {
            path: path.to_owned(),
            at_ms: self.now_ms,
            written_ms: self.now_ms,
            size,
            writing: if is_new { Writing::New } else { writing },
            is_renamed: false,
            is_link: false,
        };
        let open =
            is_open.then(|| OpenFile { path: path.to_owned(), is_mapped: false }).into_iter().collect();
        self.tracker.on_scan(&FolderScan {
            now_ms: self.now_ms,
            changes: vec![change],
            open,
            ..FolderScan::default()
        });
        self.now_ms += 200;
    }

    /// Writes the files of a save, with its step for `{}`, and rests. A name with `model` is large.
    fn save(&mut self, step: u32, files: &[&str], rest_ms: i64) {
        for file in files {
            let size = if file.contains("model") { MODEL } else { 10 };
            self.scan(&file.replace("{}", &step.to_string()), size, Writing::Replaced, false);
        }
        self.now_ms += rest_ms;
    }

    fn saves(&mut self, files: &[&str]) {
        (1..=12).for_each(|step| self.save(step * 10, files, 7_000));
    }

    /// Adds to a file for `ms`.
    fn append(&mut self, path: &str, bytes: u64, is_open: bool, ms: i64) {
        let until_ms = self.now_ms + ms;
        while self.now_ms < until_ms {
            let size = self.sizes.get(path).unwrap_or(&0) + bytes;
            self.scan(path, size, Writing::Grown, is_open);
        }
    }

    fn warning(&mut self) -> Option<RiskWarning> {
        self.tracker.warning(self.now_ms, RiskCause::Unknown)
    }

    fn done(&mut self) -> Option<String> {
        self.warning().expect("a warning").done
    }
}

#[test]
fn risk_warning_of_a_done_that_never_matches_comes_after_the_first_saves() {
    for (done, is_warned) in [("DONE", true), ("model_*.pt", false)] {
        let mut folder = Folder::with_done(Some(done));
        (1..=4).for_each(|step| folder.save(step, &["model_{}.pt"], 4_000));
        assert_eq!(folder.warning().is_some(), is_warned, "{done}");
    }
}

#[test]
fn risk_warning_needs_a_minute_and_three_rewrites_and_ends_with_an_advance() {
    let mut fast = Folder::new();
    (1..=8).for_each(|step| fast.save(step, &["model.pt"], 7_000));
    assert_eq!(fast.warning(), None);
    fast.save(9, &["model.pt"], 3_000);
    assert!(fast.warning().is_some());
    fast.now_ms += 600_000;
    assert!(fast.warning().is_some(), "a rest does not end it");
    fast.tracker.on_advance();
    assert_eq!(fast.warning(), None);

    let mut slow = Folder::new();
    (1..=2).for_each(|step| slow.save(step, &["model_{}.pt"], 100_000));
    assert_eq!(slow.warning(), None);
    slow.save(3, &["model_{}.pt"], 0);
    assert!(slow.warning().is_some());
}

#[test]
fn risk_warning_is_not_for_logs_a_rest_or_the_first_seconds_of_a_rare_save() {
    let mut folder = Folder::new();
    folder.append("train.log", 80, false, 100_000);
    folder.append("metrics.csv", 80, false, 100_000);
    folder.saves(&["sample_{}.png"]);
    assert_eq!(folder.warning(), None);
    (1..=5).for_each(|step| folder.save(step, &["state.json"], 0));
    assert_eq!(folder.warning(), None);
    folder.now_ms += 100_000;
    assert_eq!(folder.warning(), None);
}

#[test]
fn risk_warning_is_not_for_one_large_save() {
    for name in ["step-5/layer_{}.pt", "shard-{}.pt", "model-{}-of-9.safetensors"] {
        let mut folder = Folder::new();
        for shard in 1..=9 {
            let path = name.replace("{}", &shard.to_string());
            folder.append(&path, MODEL, true, 30_000);
            folder.append(&path, MODEL, false, 400);
        }
        assert_eq!(folder.warning(), None, "{name}");
    }
}

#[test]
fn risk_warning_for_a_file_that_stays_open_comes_after_a_failure_or_a_long_time() {
    let mut folder = Folder::new();
    folder.append("frames.h5", MODEL, true, 300_000);
    assert_eq!(folder.warning(), None);
    let full = RiskCause::CommitFailed("the store is full".to_owned());
    let warning = folder.tracker.clone().warning(folder.now_ms, full.clone());
    assert_eq!(warning, Some(RiskWarning { rank: 0, cause: full, done: None }));
    folder.append("frames.h5", MODEL, true, LONGEST_SAVE_MS);
    assert!(folder.warning().is_some());
}

#[test]
fn risk_warning_names_a_file_that_never_rests_and_proposes_no_done() {
    for (path, is_open) in [("chain.h5", false), ("study.db", true)] {
        let mut folder = Folder::new();
        for step in 1..=7 {
            folder.append(path, 1_000, is_open, 10_000);
            folder.save(step, &["status.json"], 0);
        }
        let cause = RiskCause::NeverRests(path.to_owned());
        assert_eq!(folder.warning(), Some(RiskWarning { rank: 0, cause, done: None }));
    }
}

#[test]
fn risk_warning_for_an_unreadable_folder_needs_no_scan() {
    let mut tracker = Folder::new().tracker;
    let cause = RiskCause::Unreadable("permission denied".to_owned());
    assert_eq!(tracker.warning(1_000, cause.clone()), None);
    assert_eq!(tracker.warning(61_000, cause.clone()), Some(RiskWarning { rank: 0, cause, done: None }));
}

#[test]
fn risk_warning_comes_when_a_single_save_has_waited_a_minute_for_the_store() {
    let mut folder = Folder::new();
    let cause = RiskCause::StoreUnreachable("connection refused".to_owned());
    let mut without_a_save = folder.tracker.clone();
    for now_ms in [1_000, 61_000] {
        assert_eq!(without_a_save.warning(now_ms, cause.clone()), None);
    }
    folder.save(1, &["model.pt"], 0);
    let tracker = &mut folder.tracker;
    assert_eq!(tracker.warning(1_000, cause.clone()), None);
    assert_eq!(tracker.warning(30_000, RiskCause::SlowUpload), None, "the store is back");
    assert_eq!(tracker.warning(31_000, cause.clone()), None);
    assert_eq!(tracker.warning(90_999, cause.clone()), None);
    assert_eq!(tracker.warning(91_000, cause.clone()), Some(RiskWarning { rank: 0, cause, done: None }));
}

#[test]
fn risk_warning_proposes_the_file_before_the_longest_rests() {
    for (files, expected) in [
        (&["model.pt", "state.json"][..], "state.json"),
        (&["state.json", "model.pt"], "model.pt"),
        (&["resnet50-model.pt"], "resnet50-model.pt"),
        (&["step-{}/model.pt", "step-{}/meta.json"], "step-*/meta.json"),
        (&["step-{}/model.pt", "LATEST"], "LATEST"),
        (&["epoch=0-step={}-model.ckpt"], "epoch=*-step=*-model.ckpt"),
        (&["step-{}/model-rank0.pt", "step-{}/model-rank1.pt"], "step-*/model-rank1.pt"),
        (&["model-step{}_rank0.pt", "model-step{}_rank1.pt"], "model-step*_rank1.pt"),
        (&["model_best.pt", "model_{}.pt"], "model_*[0-9].pt"),
        (&["run[a]/model.pt"], "run[[]a[]]/model.pt"),
    ] {
        let mut folder = Folder::new();
        folder.saves(files);
        assert_eq!(folder.done().as_deref(), Some(expected), "{files:?}");
    }
}

#[test]
fn risk_warning_proposes_a_done_before_a_best_model_once_a_save_has_lacked_that() {
    let mut folder = Folder::new();
    folder.saves(&["model.pt", "state.json", "best-model.pt"]);
    assert_eq!(folder.done(), None);
    folder.save(130, &["model.pt", "state.json"], 7_000);
    folder.save(140, &["model.pt", "state.json", "best-model.pt"], 7_000);
    assert_eq!(folder.done().as_deref(), Some("state.json"));
}

#[test]
fn risk_warning_proposes_the_same_done_in_spite_of_lone_writes_and_a_status_file() {
    let mut folder = Folder::new();
    folder.save(0, &["state.json"], 2_000);
    for step in 1..=8 {
        folder.save(step, &["model.pt", "state.json"], 0);
        (0..4).for_each(|_| folder.save(step, &["status.json"], 2_000));
        if step == 6 {
            folder.save(step, &["state.json"], 2_000);
        }
    }
    assert_eq!(folder.done().as_deref(), Some("state.json"));
}

#[test]
fn risk_warning_takes_no_long_rests_at_the_start_for_those_between_saves() {
    let mut folder = Folder::new();
    folder.save(0, &["model.pt"], 20_000);
    folder.save(1, &["model.pt", "state.json"], 15_000);
    folder.saves(&["model.pt", "state.json"]);
    assert_eq!(folder.done().as_deref(), Some("state.json"));
}

#[test]
fn risk_warning_says_that_done_never_matches_and_names_one_that_would() {
    let mut folder = Folder::with_done(Some("DONE"));
    folder.saves(&["step-{}/model.pt", "step-{}/DONE"]);
    let cause = RiskCause::Doubt(Doubt { kind: DoubtKind::Undeclared, file: "DONE".to_owned() });
    assert_eq!(folder.warning(), Some(RiskWarning { rank: 0, cause, done: Some("step-*/DONE".to_owned()) }));

    let mut right = Folder::with_done(Some("*/DONE"));
    right.saves(&["step-{}/model.pt", "step-{}/DONE"]);
    assert_eq!(right.warning(), Some(RiskWarning { rank: 0, cause: RiskCause::Unknown, done: None }));
}

#[test]
fn risk_warning_shows_a_missing_file_as_a_glob() {
    let mut folder = Folder::new();
    folder.saves(&["model.pt"]);
    let lacks = |file: &str| RiskCause::Doubt(Doubt { kind: DoubtKind::Lacks, file: file.to_owned() });
    assert_eq!(folder.tracker.warning(folder.now_ms, lacks("opt-#.pt")).unwrap().cause, lacks("opt-*.pt"));
}
