//! One test for each rule, with a scan every 100 ms and a `settle` of one second. The simulator has late scans and
//! stops at each point.

use super::*;
use crate::names::Pattern;
use muster_model::training::grade::DoubtKind;

pub(crate) const SIZE: u64 = 100_000;

/// A folder and its grader.
pub(crate) struct Run {
    pub grader: Grader,
    pub now_ms: i64,
    sizes: BTreeMap<String, u64>,
    pub open: Vec<&'static str>,
    pub next: FolderScan,
    pub taken: Vec<Candidate>,
    /// The program changes each save during its copy.
    pub spoils_saves: bool,
    /// That of each file.
    pub form: Form,
}

impl Run {
    pub fn new(done: Option<&str>) -> Self {
        let done = done.map(|text| Pattern::new(text, None).unwrap());
        let settings = Settings { settle_ms: 1_000, scope: Scope::Folder, watch: None, done, rank: 0 };
        let grader = Grader::new(settings, Habits::default(), 0);
        Self {
            grader,
            now_ms: 0,
            sizes: BTreeMap::new(),
            open: Vec::new(),
            next: FolderScan::default(),
            taken: Vec::new(),
            spoils_saves: false,
            form: Form::Unknown,
        }
    }

    /// The attempt after another one.
    pub fn resuming(earlier: &Self) -> Self {
        let grader = Grader::new(earlier.grader.settings.clone(), earlier.grader.habits.clone(), 0);
        Self { grader, sizes: earlier.sizes.clone(), ..Self::new(None) }
    }

    /// Changes the old bytes of a file too.
    pub fn overwrite(&mut self, path: &str, size: u64) -> &mut Self {
        let change = self.write(path, size).next.changes.last_mut().unwrap();
        if change.writing == Writing::Grown {
            change.writing = Writing::Updated;
        }
        self
    }

    pub fn write(&mut self, path: &str, size: u64) -> &mut Self {
        let writing = match self.sizes.insert(path.to_owned(), size) {
            None => Writing::New,
            Some(old) if old < size => Writing::Grown,
            Some(_) => Writing::Updated,
        };
        self.now_ms += 1;
        let at_ms = self.now_ms;
        let path = path.to_owned();
        self.next.changes.push(Change {
            path,
            at_ms,
            written_ms: at_ms,
            size,
            writing,
            is_renamed: false,
            is_link: false,
        });
        self
    }

    pub fn remove(&mut self, path: &str) -> &mut Self {
        self.next.removals.push(Removal { path: path.to_owned(), size: self.sizes.remove(path).unwrap() });
        self
    }

    pub fn scan(&mut self, end: Option<End>) {
        let open = self.open.iter().filter(|_| end.is_none());
        let open = open.map(|path| OpenFile { path: (*path).to_owned(), is_mapped: false }).collect();
        let scan = FolderScan { now_ms: self.now_ms, open, end, ..std::mem::take(&mut self.next) };
        for candidate in self.grader.on_scan(&scan, &|_| self.form) {
            if self.spoils_saves && candidate.kind == CandidateKind::Save {
                self.grader.spoiled(&candidate);
                continue;
            }
            self.grader.taken(&candidate, self.now_ms);
            self.taken.push(candidate);
        }
    }

    /// Lets time pass. Returns the snapshots since the last call.
    pub fn pass(&mut self, ms: i64) -> Vec<(CandidateKind, Option<DoubtKind>)> {
        for _ in 0..ms / 100 {
            self.now_ms += 100;
            self.scan(None);
        }
        self.taken.drain(..).map(|it| (it.kind, it.doubt.map(|doubt| doubt.kind))).collect()
    }

    pub fn end(&mut self, manner: Manner) -> Vec<(CandidateKind, Option<DoubtKind>)> {
        self.scan(Some(End { manner, signalled_ms: None }));
        self.pass(0)
    }

    /// Writes files 100 ms apart, and rests.
    pub fn save(&mut self, names: &[&str], rest_ms: i64) -> Vec<(CandidateKind, Option<DoubtKind>)> {
        let mut taken = Vec::new();
        for name in names {
            let size = if name.ends_with(".json") { 300 } else { SIZE };
            taken.extend(self.write(name, size).pass(100));
        }
        taken.extend(self.pass(rest_ms));
        taken
    }

    fn save_pair(&mut self) -> Vec<(CandidateKind, Option<DoubtKind>)> {
        self.write("model.bin", SIZE).write("optimizer.bin", SIZE).pass(3_000)
    }
}

pub(crate) const SAVE: (CandidateKind, Option<DoubtKind>) = (CandidateKind::Save, None);
pub(crate) const AMENDMENT: (CandidateKind, Option<DoubtKind>) = (CandidateKind::Amendment, None);
pub(crate) const PROGRESS: (CandidateKind, Option<DoubtKind>) = (CandidateKind::Progress, None);

pub(crate) fn doubtful(kind: DoubtKind) -> (CandidateKind, Option<DoubtKind>) {
    (CandidateKind::Save, Some(kind))
}

#[test]
fn first_saves_rest_for_settle_and_usual_ones_do_not() {
    let mut run = Run::new(None);
    for _ in 0..2 {
        assert_eq!(run.write("model.bin", SIZE).pass(900), []);
        assert_eq!(run.pass(2_000), [SAVE]);
    }
    assert_eq!(run.write("model.bin", SIZE).pass(500), [SAVE]);
}

#[test]
fn save_that_hangs_between_its_files_is_doubtful_until_it_goes_on() {
    let mut run = Run::new(None);
    assert_eq!(run.save_pair(), [SAVE]);
    assert_eq!(run.write("model.bin", SIZE).pass(9_000), []);
    assert_eq!(run.pass(2_000), [doubtful(DoubtKind::Lacks)]);
    assert_eq!(run.write("optimizer.bin", SIZE).pass(2_000), [SAVE]);
}

#[test]
fn each_end_stores_the_folder() {
    for (manner, expected) in [
        (Manner::Finished, SAVE),
        (Manner::Failed, doubtful(DoubtKind::Lacks)),
        (Manner::Killed, doubtful(DoubtKind::Lacks)),
    ] {
        let mut run = Run::new(None);
        run.save_pair();
        assert_eq!(run.write("model.bin", SIZE).end(manner), [expected], "{manner:?}");
    }
}

#[test]
fn rescue_before_an_error_is_complete_beside_the_last_save() {
    for (manner, expected) in [(Manner::Failed, SAVE), (Manner::Killed, doubtful(DoubtKind::Unsettled))] {
        let mut run = Run::new(None);
        run.save_pair();
        assert_eq!(run.write("rescue.bin", SIZE).end(manner), [expected], "{manner:?}");
    }
}

#[test]
fn closed_save_does_not_wait_for_a_file_that_stays_open() {
    for name in ["study.db", "replay.dat", "trajectory.h5"] {
        let mut run = Run::new(None);
        run.open.push(name);
        run.write(name, SIZE).pass(3_000);
        assert_eq!(run.write(name, SIZE).save_pair(), [SAVE], "{name}");
    }
}

#[test]
fn file_that_is_written_for_longer_than_settle_is_a_save_when_it_is_closed() {
    let mut run = Run::new(None);
    run.save_pair();
    run.open.push("model.bin");
    for piece in 1..=20 {
        assert_eq!(run.write("model.bin", SIZE + piece).pass(100), []);
    }
    run.open.clear();
    assert_eq!(run.write("optimizer.bin", SIZE).pass(2_000), [SAVE]);
    assert!(!run.grader.is_busy("model.bin"));
}

#[test]
fn saved_file_that_then_stays_open_and_changes_is_progress() {
    let mut run = Run::new(None);
    for _ in 0..2 {
        assert_eq!(run.write("store.bin", SIZE).pass(2_000), [SAVE]);
    }
    run.open.push("store.bin");
    let taken: Vec<_> = (0..30).flat_map(|_| run.write("store.bin", SIZE).pass(500)).collect();
    assert_eq!(taken.last(), Some(&PROGRESS));
    assert_eq!(run.write("store.bin", SIZE).end(Manner::Killed), [PROGRESS]);
}

#[test]
fn one_first_shard_shows_that_other_ranks_save() {
    for (names, expected) in
        [(&["shard-0.npy"][..], true), (&["shard-0.npy", "shard-1.npy"], false), (&["m0.pt"], false)]
    {
        let mut run = Run::new(None);
        for name in names {
            run.write(name, SIZE);
        }
        run.pass(2_000);
        assert_eq!(run.grader.last_save().unwrap().has_parts, expected, "{names:?}");
    }
}

#[test]
fn rows_beside_a_description_are_progress() {
    let mut run = Run::new(None);
    run.write("run_info.json", 20).pass(2_000);
    assert_eq!(run.write("results.jsonl", 50).pass(7_000), [PROGRESS]);
    assert_eq!(run.write("results.jsonl", 90).end(Manner::Killed), [PROGRESS]);
}

#[test]
fn marker_row_and_report_amend_the_save_before_them() {
    let follow: [fn(&mut Run) -> &mut Run; 3] =
        [|run| run.remove("saving"), |run| run.write("history.csv", 30), |run| run.write("report.json", 30)];
    for add in follow {
        let mut run = Run::new(None);
        assert_eq!(run.write("saving", 0).save_pair(), [SAVE]);
        assert_eq!(add(&mut run).pass(2_000), [AMENDMENT]);
    }
}

#[test]
fn only_the_file_of_done_completes_a_save() {
    let mut run = Run::new(Some("step-*/DONE"));
    assert_eq!(run.write("step-1/model.bin", SIZE).pass(5_000), []);
    assert_eq!(run.write("step-1/DONE", 0).pass(100), [SAVE]);
    assert_eq!(run.write("step-2/model.bin", SIZE).pass(11_000), [doubtful(DoubtKind::Undeclared)]);
}

#[test]
fn file_of_done_that_a_kill_has_cut_off_is_doubtful() {
    let mut run = Run::new(Some("epoch-*.bin"));
    assert_eq!(run.write("epoch-1.bin", SIZE).pass(2_000), [SAVE]);
    assert_eq!(run.write("epoch-2.bin", SIZE / 3).end(Manner::Killed), [doubtful(DoubtKind::Short)]);
}

#[test]
fn result_of_a_finished_program_is_complete_without_its_control_file() {
    for (manner, doubt) in [(Manner::Finished, None), (Manner::Killed, Some(DoubtKind::Lacks))] {
        let mut run = Run::new(None);
        run.open.push("download.bin");
        run.write("download.bin", SIZE).pass(3_000);
        for _ in 0..2 {
            run.write("download.control", 100).pass(2_000);
        }
        let taken = run.write("download.bin", SIZE).remove("download.control").end(manner);
        assert_eq!(taken.iter().map(|(_, doubt)| *doubt).collect::<Vec<_>>(), [doubt], "{manner:?}");
    }
}

#[test]
fn save_before_a_begun_one_is_stored_without_it() {
    let mut run = Run::new(None);
    run.write("step-1/model.bin", SIZE).pass(200);
    run.open.push("step-2/model.bin");
    run.write("step-2/model.bin", 10).scan(None);
    let [passed] = &run.taken[..] else { panic!("{:?}", run.taken) };
    assert_eq!((passed.save.step_in_name, &passed.doubt), (Some(1), &None));
    assert_eq!(passed.left_out, BTreeSet::from(["step-2/model.bin".to_owned()]));
}

#[test]
fn short_file_on_a_full_disk_is_doubtful() {
    let mut run = Run::new(None);
    run.save_pair();
    run.next.is_disk_full = true;
    assert_eq!(
        run.write("model.bin", SIZE).write("optimizer.bin", 10).pass(11_000),
        [doubtful(DoubtKind::DiskFull)]
    );
}

#[test]
fn end_directly_after_a_snapshot_stores_a_mapped_file_again() {
    let mut run = Run::new(None);
    run.write("data.mdb", SIZE).now_ms = 2_000;
    let open = vec![OpenFile { path: "data.mdb".to_owned(), is_mapped: true }];
    let scan = FolderScan { now_ms: run.now_ms, open, ..std::mem::take(&mut run.next) };
    let due = run.grader.on_scan(&scan, &|_| Form::Unknown);
    run.grader.taken(&due[0], run.now_ms);
    assert_eq!(run.end(Manner::Killed), [PROGRESS]);
}

#[test]
fn work_that_goes_on_without_a_file_that_was_written_once_is_progress() {
    let lacking = (CandidateKind::Amendment, Some(DoubtKind::Lacks));
    for name in ["results.jsonl", "study.db"] {
        for (saves, pause_ms, expected) in [(1, 2_000, PROGRESS), (1, 200, lacking), (2, 2_000, lacking)] {
            let mut run = Run::new(None);
            for _ in 0..saves {
                run.write("input.bin", SIZE).pass(3_000);
            }
            run.remove("input.bin").pass(pause_ms);
            assert_eq!(run.write(name, 50).end(Manner::Killed), [expected], "{name} {saves} {pause_ms}");
        }
    }
}

#[test]
fn log_amends_a_save_at_the_pace_and_delays_no_row() {
    for name in ["results.out", "wandb/run/files.bin"] {
        let mut run = Run::new(None);
        run.save_pair();
        assert_eq!(run.write(name, 50).pass(20_000), [], "{name}");
        assert_eq!(run.pass(10_000), [AMENDMENT], "{name}");
        assert_eq!(run.write("history.csv", 30).pass(2_000), [AMENDMENT], "{name}");
    }
}

#[test]
fn gap_at_exit_names_the_file_that_the_last_save_lacks() {
    for (names, expected) in
        [(&["model.bin"][..], Some("optimizer.bin")), (&["model.bin", "optimizer.bin"], None)]
    {
        let mut run = Run::new(None);
        run.save_pair();
        for name in names {
            run.write(name, SIZE / 2);
        }
        assert_eq!(run.end(Manner::Finished), [SAVE]);
        assert_eq!(run.grader.gap_at_exit().map(|gap| gap.file).as_deref(), expected);
    }
}

#[test]
fn side_files_differ_from_the_saves_around_them() {
    for side in ["val_predictions.pkl", "preds.pt", "best.pt"] {
        let mut run = Run::new(None);
        for name in ["model.ckpt", side, side, "model.ckpt"] {
            run.write(name, SIZE).pass(3_000);
            assert_eq!(run.grader.last_save().unwrap().has_only_side_files, name == side, "{name}");
        }
    }
}

#[test]
fn side_file_that_the_first_save_had_too_renews_no_state() {
    let mut run = Run::new(None);
    run.write("r.ckp.gz", SIZE).write("r.treefile", SIZE / 2).pass(3_000);
    for name in ["r.ckp.gz", "r.ckp.gz", "r.treefile", "r.ckp.gz", "r.treefile"] {
        let is_side = name == "r.treefile";
        run.write(name, if is_side { SIZE / 2 } else { SIZE }).pass(30_000);
        assert_eq!(run.grader.last_save().unwrap().has_only_side_files, is_side, "{name}");
    }
}

#[test]
fn late_scan_does_not_divide_files_of_one_tick() {
    let mut run = Run::new(None);
    run.save_pair();
    run.now_ms += 1_000;
    run.write("optimizer.bin", SIZE).now_ms -= 1;
    assert_eq!(run.write("model.bin", SIZE).pass(3_000), [SAVE]);
}

#[test]
fn second_save_needs_no_numbered_file_from_before_the_first_step() {
    for (names, expected) in [
        (["frozen-0.pt", "step-100/shard-0.pt"], SAVE),
        (["step-100/shard-0.pt", "optimizer-0.pt"], doubtful(DoubtKind::Lacks)),
        (["optimizer_100.pt", "step-100/shard-0.pt"], doubtful(DoubtKind::Lacks)),
    ] {
        let mut run = Run::new(None);
        assert_eq!(run.write(names[0], SIZE).write(names[1], SIZE).pass(3_000), [SAVE]);
        assert_eq!(run.write("step-200/shard-0.pt", SIZE).pass(11_000), [expected], "{names:?}");
    }
}
