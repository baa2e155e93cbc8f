//! Tests of the order of watched checkpoints, and of the time for which each must be unchanged.

use super::found::{Found, FoundFile};
use super::names::number_of;
use super::seen::{Due, Seen};
use crate::listing::{Entry, Kind, Stamp};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const SETTLE: Duration = Duration::from_secs(5);

fn entry(path: &str, ino: u64, size: u64) -> Entry {
    let stamp = Stamp { dev: 1, ino, size, modified: (0, 0) };
    Entry { path: path.into(), kind: Kind::File { mode: 0o644, stamp } }
}

/// A directory with one file for each inode.
fn dir(path: &str, inodes: &[u64]) -> Found {
    let entries = inodes.iter().map(|ino| entry(&format!("file-{}", ino % 10), *ino, 1)).collect();
    Found { path: path.into(), number: number_of(path), entries, modified: (0, 0), file: None }
}

/// A file that was saved at this time.
fn file(path: &str, saved: i64, size: u64) -> Found {
    let ino = u64::try_from(saved).unwrap();
    let (number, entries, modified) = (number_of(path), vec![entry(path, ino, size)], (saved, 0));
    let file = FoundFile { created: Some(modified), is_minor: path.ends_with(".json") };
    Found { path: path.into(), number, entries, modified, file: Some(file) }
}

/// Times in seconds.
struct Watched {
    start: Instant,
    seen: Seen,
}

impl Watched {
    fn new() -> Self {
        Self { start: Instant::now(), seen: Seen::new(SETTLE) }
    }

    fn look(&mut self, at: u64, found: Vec<Found>) {
        let wall = (i64::try_from(at).unwrap(), 0);
        self.seen.look(self.start + Duration::from_secs(at), Some(wall), found);
    }

    fn all_due(&self, at: u64) -> Vec<Due> {
        self.seen.due(self.start + Duration::from_secs(at), false)
    }

    /// Those that are committed if the program ends now, but not while it writes a file.
    fn due_at_end(&self, at: u64) -> Vec<String> {
        let all = self.seen.due(self.start + Duration::from_secs(at), true);
        all.into_iter().map(|due| due.paths.join(" ")).collect()
    }

    fn due(&self, at: u64) -> Vec<String> {
        self.all_due(at).into_iter().map(|due| due.paths.join(" ")).collect()
    }

    /// Commits the newest checkpoint that is due.
    fn commit(&mut self, at: u64) -> String {
        let newest = self.all_due(at).into_iter().next().unwrap();
        self.seen.committed(&newest);
        newest.paths.join(" ")
    }
}

#[test]
fn watched_checkpoint_is_due_after_settling_newest_first() {
    let mut watched = Watched::new();
    let (five, ten) = (|| dir("checkpoint-5", &[1]), |ino| dir("checkpoint-10", &[ino]));
    watched.look(0, vec![five()]);
    assert_eq!((watched.due(4), watched.due(5)), (vec![], vec!["checkpoint-5".to_owned()]));
    watched.look(6, vec![five(), ten(2)]);
    // The directory is still being written.
    watched.look(9, vec![five(), ten(3)]);
    assert_eq!(watched.due(13), ["checkpoint-5"]);
    assert_eq!(watched.due(14), ["checkpoint-10", "checkpoint-5"]);
    assert_eq!(watched.commit(14), "checkpoint-10");
    assert!(watched.due(60).is_empty(), "the other one is older");
}

#[test]
fn watched_checkpoint_is_due_again_when_files_are_added_but_not_when_they_are_removed() {
    let mut watched = Watched::new();
    watched.look(0, vec![dir("checkpoint-5", &[1])]);
    watched.commit(5);
    watched.look(8, vec![dir("checkpoint-5", &[1, 2])]);
    // The new file may be written again, or be incomplete if the program dies now.
    assert!(watched.due(9).is_empty());
    watched.look(10, vec![dir("checkpoint-5", &[1, 12])]);
    assert!(watched.due(14).is_empty());
    assert_eq!(watched.commit(15), "checkpoint-5");
    watched.look(20, vec![dir("checkpoint-5", &[1])]);
    assert!(watched.due(60).is_empty());
}

#[test]
fn watched_directory_is_not_newer_when_files_are_removed_or_results_are_added() {
    let with = |path: &str, names: &[&str]| {
        let entries = names.iter().map(|name| entry(name, 1, 1)).collect();
        Found { entries, ..dir(path, &[]) }
    };
    let mut watched = Watched::new();
    let (old, new) = (&["model", "optimizer"][..], || with("checkpoint-10", &["model"]));
    watched.look(0, vec![with("checkpoint-5", old)]);
    watched.look(1, vec![with("checkpoint-5", old), new()]);
    assert_eq!(watched.commit(6), "checkpoint-10");
    // It cannot be listed while the program removes a file.
    let changes: [(u64, &[&str]); 4] =
        [(10, &[]), (12, &[]), (14, &["model"]), (16, &["eval/results.json", "model"])];
    for (at, names) in changes {
        watched.look(at, vec![with("checkpoint-5", names), new()]);
        assert!(watched.due(at + 60).is_empty(), "{names:?}");
    }
    watched.look(20, vec![with("checkpoint-5", &["model", "optimizer"]), new()]);
    assert_eq!(watched.due(25), ["checkpoint-5"], "it was saved again");
    // The newest one is not complete without its texts.
    watched.look(30, vec![with("checkpoint-10", &["model", "state.json"])]);
    assert_eq!(watched.due(35), ["checkpoint-10"]);
}

#[test]
fn watched_order_is_that_of_saving_and_not_of_numbers() {
    let mut watched = Watched::new();
    let old = || file("phase1-step-100.pt", 1, 9);
    watched.look(1, vec![old()]);
    assert_eq!(watched.commit(6), "phase1-step-100.pt");
    watched.look(7, vec![old(), file("phase2-step-50.pt", 7, 9)]);
    assert_eq!(watched.commit(12), "phase2-step-50.pt");
    // A fixed name with a number is saved again.
    watched.look(13, vec![file("phase1-step-100.pt", 13, 9)]);
    assert_eq!(watched.due(18), ["phase1-step-100.pt"]);
}

#[test]
fn watched_files_of_one_save_are_due_together_when_all_have_settled() {
    let mut watched = Watched::new();
    let (model, optimizer) = (|at| file("model.pt", at, 50), |at| file("optimizer.pt", at, 100));
    watched.look(1, vec![model(1)]);
    watched.look(4, vec![model(1), optimizer(4)]);
    assert!(watched.due(8).is_empty());
    assert_eq!(watched.commit(9), "model.pt optimizer.pt");
    // The second save takes longer than `settle`, and one of the files is still the old one.
    watched.look(60, vec![model(60), optimizer(4)]);
    assert!(watched.due(80).is_empty());
    watched.look(80, vec![model(60), optimizer(80)]);
    assert_eq!(watched.commit(85), "model.pt optimizer.pt");
    // From now on, only one of them changes.
    watched.look(100, vec![model(100), optimizer(80)]);
    assert!(watched.due(149).is_empty());
    assert_eq!(watched.commit(150), "model.pt optimizer.pt");
    watched.look(160, vec![model(160), optimizer(80)]);
    assert_eq!(watched.due(165), ["model.pt optimizer.pt"]);
}

#[test]
fn watched_files_that_followed_late_are_expected_in_the_next_save() {
    let mut watched = Watched::new();
    let (model, optimizer) = (|at| file("model.pt", at, 50), |at| file("optimizer.pt", at, 100));
    watched.look(1, vec![model(1)]);
    assert_eq!(watched.commit(6), "model.pt");
    watched.look(8, vec![model(1), optimizer(8)]);
    assert_eq!(watched.commit(13), "model.pt optimizer.pt");
    watched.look(60, vec![model(60), optimizer(8)]);
    assert!(watched.due(67).is_empty());
    watched.look(67, vec![model(60), optimizer(67)]);
    assert_eq!(watched.due(72), ["model.pt optimizer.pt"]);
}

#[test]
fn watched_files_that_take_turns_are_due_after_settling() {
    let mut watched = Watched::new();
    let (a, b) = (|at| file("a.pt", at, 50), |at| file("b.pt", at, 50));
    watched.look(1, vec![a(1)]);
    assert_eq!(watched.commit(6), "a.pt");
    for (at, saved_a, saved_b) in [(20, 1, 20), (40, 40, 20), (60, 40, 60), (80, 80, 60)] {
        watched.look(at, vec![a(saved_a), b(saved_b)]);
        assert!(watched.due(at + 4).is_empty(), "{at}");
        assert_eq!(watched.commit(at + 5), "a.pt b.pt", "{at}");
    }
}

#[test]
fn watched_best_model_belongs_to_every_checkpoint() {
    let mut watched = Watched::new();
    let (step, best) = (|n: i64, at| file(&format!("step-{n}.pt"), at, 50), |at| file("best.pt", at, 50));
    watched.look(1, vec![step(1, 1), best(1)]);
    assert_eq!(watched.commit(6), "best.pt step-1.pt");
    watched.look(20, vec![step(1, 1), step(2, 20), best(1)]);
    assert_eq!(watched.commit(25), "best.pt step-2.pt");
    // It is saved later than the step to which it belongs.
    watched.look(30, vec![step(2, 20), best(30)]);
    assert_eq!(watched.due(35), ["best.pt step-2.pt"]);
    // Without it, nothing would be new.
    let torn = ["best.pt".to_owned()];
    assert_eq!(watched.seen.without(&watched.all_due(35)[0], &torn), None);
    watched.look(40, vec![step(2, 20), step(3, 40), best(30)]);
    let rest = watched.seen.without(&watched.all_due(45)[0], &torn).unwrap();
    assert_eq!((rest.paths, rest.number), (vec!["step-3.pt".to_owned()], Some(3)));
}

#[test]
fn watched_file_that_is_saved_on_exit_is_due_with_the_others() {
    let mut watched = Watched::new();
    let ten = || vec![file("last.ckpt", 1, 900), file("step=10.ckpt", 1, 900)];
    watched.look(1, ten());
    assert_eq!(watched.all_due(6)[0].number, Some(10));
    assert_eq!(watched.commit(6), "last.ckpt step=10.ckpt");
    let exit = || file("on_exception.ckpt", 7, 901);
    watched.look(8, ten().into_iter().chain([exit()]).collect());
    assert_eq!(watched.due(13), ["last.ckpt on_exception.ckpt step=10.ckpt"]);
}

#[test]
fn watched_description_is_committed_once_and_again_only_with_others() {
    let mut watched = Watched::new();
    let (model, metrics) = (|at| file("step-1.pt", at, 50), |at| file("metrics.json", at, 9));
    watched.look(1, vec![model(1)]);
    assert_eq!(watched.commit(6), "step-1.pt");
    watched.look(20, vec![model(1), metrics(20)]);
    assert_eq!(watched.commit(20), "metrics.json step-1.pt");
    watched.look(30, vec![model(1), metrics(30)]);
    assert!(watched.due(60).is_empty());
    watched.look(70, vec![model(70), metrics(30)]);
    assert_eq!(watched.due(75), ["metrics.json step-1.pt"]);
}

#[test]
fn watched_trainer_directory_is_due_when_its_last_file_exists() {
    let mut watched = Watched::new();
    let saved = |path: &str, names: &[&str]| {
        let entries = (1..).zip(names).map(|(ino, name)| entry(name, ino, 1)).collect();
        Found { entries, ..dir(path, &[]) }
    };
    let half = ["model.safetensors", "training_args.bin"];
    let whole = ["model.safetensors", "trainer_state.json", "training_args.bin"];
    watched.look(0, vec![saved("checkpoint-5", &half[..1])]);
    assert!(watched.due(49).is_empty());
    watched.look(49, vec![saved("checkpoint-5", &half)]);
    assert!(watched.due(600).is_empty());
    watched.look(600, vec![saved("checkpoint-5", &whole)]);
    assert_eq!(watched.commit(605), "checkpoint-5");
    watched.look(700, vec![saved("checkpoint-10", &half)]);
    assert!(watched.due(1_300).is_empty());
    // Programs without the last file go on, and write the same ones each time.
    let mut watched = Watched::new();
    watched.look(0, vec![saved("checkpoint-5", &half)]);
    assert!(watched.due(600).is_empty());
    watched.look(600, vec![saved("checkpoint-5", &half), saved("checkpoint-10", &half)]);
    assert_eq!(watched.commit(600), "checkpoint-5");
    assert_eq!(watched.due(605), ["checkpoint-10"]);
    // Weights alone may be followed by others, unless the last checkpoint had no others.
    let mut watched = Watched::new();
    watched.look(0, vec![saved("checkpoint-5", &half[..1])]);
    assert_eq!(watched.commit(50), "checkpoint-5");
    watched.look(60, vec![saved("checkpoint-10", &half[..1])]);
    assert_eq!(watched.due(65), ["checkpoint-10"]);
}

#[test]
fn watched_save_that_the_end_interrupted_is_not_due() {
    let (g, d) =
        (|n: i64, at| file(&format!("G_{n}.pth"), at, 90), |n: i64, at| file(&format!("D_{n}.pth"), at, 50));
    let mut watched = Watched::new();
    watched.look(1, vec![g(10, 1)]);
    assert_eq!(watched.due_at_end(1), ["G_10.pth"], "nothing is known yet");
    watched.look(2, vec![g(10, 1), d(10, 2)]);
    assert_eq!(watched.commit(7), "D_10.pth G_10.pth");
    watched.look(21, vec![g(10, 1), d(10, 2), g(20, 20), d(20, 21)]);
    watched.look(30, vec![g(20, 20), d(20, 21), g(30, 30)]);
    // The last whole one is committed instead.
    assert_eq!(watched.due_at_end(30), ["D_20.pth G_20.pth"]);
    let newest = watched.seen.newest().unwrap();
    assert_eq!(watched.seen.last_saved(&newest), Some(("G_30.pth", false)));
    assert_eq!(watched.seen.lacks(&newest), Some("D_10.pth".to_owned()));
    // Files and directories that are written again.
    let (model, optimizer) = (|at| file("latest_G.pth", at, 90), |at| file("latest_D.pth", at, 50));
    let mut watched = Watched::new();
    watched.look(2, vec![model(1), optimizer(2)]);
    watched.commit(7);
    watched.look(21, vec![model(20), optimizer(2)]);
    assert!(watched.due_at_end(21).is_empty());
    // The save before was not committed.
    watched.look(41, vec![model(40), optimizer(22)]);
    assert!(watched.due_at_end(41).is_empty());
    watched.look(42, vec![model(40), optimizer(42)]);
    assert_eq!(watched.due_at_end(42), ["latest_D.pth latest_G.pth"]);
    let last = |model, optimizer| {
        let entries = vec![entry("model", model, 1), entry("optimizer", optimizer, 1)];
        vec![Found { entries, ..dir("last", &[]) }]
    };
    let mut watched = Watched::new();
    watched.look(1, last(1, 2));
    watched.commit(6);
    watched.look(20, last(3, 2));
    assert!(watched.due_at_end(20).is_empty());
    watched.look(21, last(3, 4));
    assert_eq!(watched.due_at_end(21), ["last"]);
}

#[test]
fn watched_text_that_is_written_in_each_save_must_be_new() {
    for paths in [".", "model.bin state.json"] {
        let found = |model: u64, state: u64| {
            if paths == "." {
                let entries = vec![entry("model.bin", model, 1), entry("state.json", state, 1)];
                return vec![Found { entries, ..dir(".", &[]) }];
            }
            let saved = |at: u64| i64::try_from(at).unwrap();
            vec![file("model.bin", saved(model), 50), file("state.json", saved(state), 9)]
        };
        let mut watched = Watched::new();
        for at in [1, 20] {
            watched.look(at, found(at, at));
            assert_eq!(watched.commit(at + 5), paths);
        }
        watched.look(40, found(40, 20));
        assert!(watched.due_at_end(40).is_empty(), "{paths}");
        assert_eq!(watched.seen.lacks(&watched.seen.newest().unwrap()), Some("state.json".to_owned()));
        watched.look(41, found(40, 41));
        assert_eq!(watched.due_at_end(41), [paths]);
    }
}

#[test]
fn watched_temporary_file_in_a_directory_is_not_expected_again() {
    let found = |ino: u64, names: &[&str]| {
        let entries = names.iter().map(|name| entry(name, ino, 1)).collect();
        vec![Found { entries, ..dir(".", &[]) }]
    };
    let mut watched = Watched::new();
    // The resumed checkpoint has one, and so has the second save.
    watched.seen.expect(&[("model.bin".to_owned(), 1), ("state.txt.tmp".to_owned(), 1)], &BTreeMap::new());
    watched.look(1, found(1, &["model.bin"]));
    assert_eq!(watched.commit(6), ".");
    watched.look(20, found(2, &["model.bin", "optimizer.bin.tmp"]));
    assert_eq!(watched.commit(25), ".");
    watched.look(40, found(3, &["model.bin"]));
    assert_eq!(watched.due(45), ["."]);
}

#[test]
fn watched_directories_belong_together_unless_their_names_have_other_steps() {
    let mut watched = Watched::new();
    let all = |ino| {
        let steps = [dir("step-5", &[1]), dir("step-6", &[1]), dir("ema_step-6", &[1])];
        steps.into_iter().chain([dir("agent_0", &[ino]), dir("agent_1", &[1]), dir("b", &[1])]).collect()
    };
    watched.look(1, all(1));
    let mut due = watched.due(6);
    due.sort();
    assert_eq!(due, ["agent_0 agent_1 b", "ema_step-6 step-6", "step-5"]);
    watched.commit(6);
    watched.look(20, all(11));
    assert_eq!(watched.due(25)[0], "agent_0 agent_1 b");
}

#[test]
fn watched_log_with_an_unusual_name_does_not_delay_the_others() {
    let mut watched = Watched::new();
    let log = |at: u64| {
        let modified = (i64::try_from(at).unwrap(), 0);
        Found { entries: vec![entry("history", 1, 1_000 + at)], modified, ..file("history", 1, 0) }
    };
    for at in 1..60 {
        watched.look(at, vec![log(at)]);
        assert!(watched.due(at).is_empty(), "{at}");
    }
    for at in 60..65 {
        watched.look(at, vec![log(at), file("step-1.pt", 60, 5_000_000)]);
        assert!(watched.due(at).is_empty(), "{at}");
    }
    let newest = watched.all_due(65).remove(0);
    // The log is copied, because it changes during the upload.
    let marks: Vec<_> =
        watched.seen.marks(&newest).into_iter().map(|(path, _, copied)| (path, copied)).collect();
    assert_eq!(marks, [("history".to_owned(), true), ("step-1.pt".to_owned(), false)]);
    watched.commit(65);
    for at in 66..200 {
        watched.look(at, vec![log(at), file("step-1.pt", 60, 5_000_000)]);
        assert!(watched.due(at).is_empty(), "{at}");
    }
}

#[test]
fn watched_large_files_that_are_written_slowly_belong_together() {
    const GIB: u64 = 1 << 30;
    let mut watched = Watched::new();
    let first = || file("expert_1.pt", 100, 40 * GIB);
    watched.look(100, vec![first()]);
    for at in 101..=400 {
        let entries = vec![entry("expert_2.pt", 2, at * GIB / 8)];
        let (modified, created) = ((i64::try_from(at).unwrap(), 0), Some((100, 1)));
        let found = Some(FoundFile { created, is_minor: false });
        let second = Found { entries, modified, file: found, ..file("expert_2.pt", 101, 0) };
        watched.look(at, vec![first(), second]);
    }
    assert_eq!(watched.due(405), ["expert_1.pt expert_2.pt"]);
}

#[test]
fn watched_checkpoint_that_settled_during_an_upload_is_due_at_once() {
    let mut watched = Watched::new();
    watched.look(0, vec![]);
    watched.look(100, vec![file("step-1.pt", 40, 9)]);
    assert_eq!(watched.due(100), ["step-1.pt"]);
    watched.look(200, vec![file("step-2.pt", 198, 9)]);
    assert_eq!((watched.due(202), watched.due(203)), (vec![], vec!["step-2.pt".to_owned()]));
}
