//! Programs that add results quickly.

use super::rules_test::{PROGRESS, Run, SAVE, doubtful};
use super::*;
use muster_model::training::grade::DoubtKind;

const HALF: u64 = 1_000;
const WHOLE: u64 = 2_000;
const KILL: Option<End> = Some(End { manner: Manner::Killed, signalled_ms: None });

/// A program whose writers each write a result in two pieces, and its worker.
#[derive(Debug, Clone, Copy)]
struct Load {
    name: fn(u64) -> String,
    writers: u64,
    result_ms: i64,
    scan_ms: i64,
    /// Each file of a listing is closed before the search for writers.
    is_search_late: bool,
    /// The program stalls for 700 ms in each seventh result.
    stalls: bool,
}

fn numbered(number: u64) -> String {
    format!("doc{number:04}.npy")
}

fn named(number: u64) -> String {
    let letters: String = number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'g')).collect();
    format!("{letters}.npy")
}

impl Load {
    /// Kills the program at this time. Returns the number of results in each complete snapshot.
    fn play(self, end_ms: i64) -> Vec<usize> {
        let mut grader = Run::new(None).grader;
        // The path of each result, and the times of its pieces.
        let mut results: Vec<(String, i64, i64)> = Vec::new();
        let mut at_ms = 1;
        for turn in 0.. {
            let length_ms = self.result_ms + if self.stalls && turn % 7 == 3 { 700 } else { 0 };
            for writer in 0..self.writers {
                let begun_ms = at_ms + writer.cast_signed();
                results.push(((self.name)(turn * self.writers + writer), begun_ms, begun_ms + length_ms));
            }
            at_ms += length_ms;
            if at_ms > end_ms {
                break;
            }
        }
        let mut counts = Vec::new();
        let mut before_ms = 0;
        while before_ms < end_ms {
            let now_ms = end_ms.min(before_ms + self.scan_ms);
            let mut scan =
                FolderScan { now_ms, end: KILL.filter(|_| now_ms == end_ms), ..FolderScan::default() };
            let listed = || results.iter().filter(|(_, begun_ms, _)| *begun_ms <= now_ms);
            for (path, begun_ms, closed_ms) in listed() {
                let (at_ms, size) =
                    if *closed_ms <= now_ms { (*closed_ms, WHOLE) } else { (*begun_ms, HALF) };
                if at_ms > before_ms {
                    let writing = if *begun_ms > before_ms { Writing::New } else { Writing::Grown };
                    let path = path.clone();
                    let (is_renamed, is_link) = (false, false);
                    scan.changes.push(Change {
                        path,
                        at_ms,
                        written_ms: at_ms,
                        size,
                        writing,
                        is_renamed,
                        is_link,
                    });
                }
                if size == HALF && scan.end.is_none() && !self.is_search_late {
                    scan.open.push(OpenFile { path: path.clone(), is_mapped: false });
                }
            }
            for candidate in grader.on_scan(&scan, &|_| Form::Unknown) {
                let held = || listed().filter(|(path, ..)| !candidate.left_out.contains(path));
                let half = held().find(|(_, _, closed_ms)| *closed_ms > now_ms);
                // The worker lists the folder again before a snapshot, and then finds that such a file has changed.
                if half.is_some() && self.is_search_late && scan.end.is_none() {
                    continue;
                }
                grader.taken(&candidate, now_ms);
                if candidate.doubt.is_none() {
                    assert_eq!(half, None, "at {now_ms} ms of {end_ms}: {self:?}");
                    counts.push(held().count());
                }
            }
            before_ms = now_ms;
        }
        counts
    }
}

fn loads() -> Vec<Load> {
    let usual = Load {
        name: numbered,
        writers: 1,
        result_ms: 100,
        scan_ms: 110,
        is_search_late: false,
        stalls: false,
    };
    vec![
        usual,
        Load { result_ms: 10, ..usual },
        Load { result_ms: 10, is_search_late: true, ..usual },
        Load { scan_ms: 900, ..usual },
        Load { writers: 4, ..usual },
        Load { name: named, ..usual },
        Load { stalls: true, ..usual },
        Load { stalls: true, writers: 4, scan_ms: 900, ..usual },
    ]
}

#[test]
fn kill_in_a_stream_leaves_a_complete_snapshot_without_half_a_result() {
    for load in loads() {
        for end_ms in (950..3_000).step_by(137) {
            assert!(!load.play(end_ms).is_empty(), "at {end_ms} ms: {load:?}");
        }
    }
}

#[test]
fn stream_gets_complete_snapshots_while_a_file_is_always_open() {
    for load in loads() {
        let counts = load.play(9_000);
        assert!(counts.len() > 1 && counts.iter().any(|count| *count >= 10), "{counts:?}: {load:?}");
    }
}

fn left_out_at_kill(run: &mut Run) -> Option<Vec<String>> {
    run.scan(KILL);
    let complete = run.taken.iter().rfind(|it| it.doubt.is_none())?;
    Some(complete.left_out.iter().cloned().collect())
}

#[test]
fn second_result_is_left_out() {
    let mut run = Run::new(None);
    run.write("doc1.npy", WHOLE).pass(100);
    assert_eq!(run.write("doc2.npy", HALF).end(Manner::Killed), [PROGRESS, doubtful(DoubtKind::Unsettled)]);
}

#[test]
fn first_result_is_in_no_snapshot_unlike_a_first_save() {
    assert_eq!(Run::new(None).write("doc1.npy", HALF).end(Manner::Killed), []);
    let stored = [doubtful(DoubtKind::Unsettled)];
    assert_eq!(Run::new(None).write("model_1.bin", HALF).end(Manner::Killed), stored);
    assert_eq!(Run::new(None).write("doc1.npy", WHOLE).end(Manner::Failed), stored);
}

#[test]
fn stream_that_ends_in_order_is_one_save() {
    let mut run = Run::new(None);
    assert_eq!(run.write("doc1.npy", WHOLE).write("doc2.npy", HALF).end(Manner::Finished), [SAVE]);
}

#[test]
fn result_is_left_out_with_all_its_files() {
    let mut run = Run::new(None);
    run.write("doc1.json", 20).write("doc1.npy", WHOLE).write("doc2.json", 20).pass(100);
    assert_eq!(left_out_at_kill(run.write("doc2.npy", HALF)).unwrap(), ["doc2.json", "doc2.npy"]);
}

#[test]
fn result_that_a_table_may_count_stays_unless_it_is_short() {
    let mut run = Run::new(None);
    run.write("doc1.npy", WHOLE).pass(100);
    run.write("doc2.npy", WHOLE).write("doc3.npy", HALF).write("done.jsonl", 20).write("doc4.npy", WHOLE);
    assert_eq!(left_out_at_kill(&mut run).unwrap(), ["doc3.npy", "doc4.npy"]);
}

#[test]
fn parts_of_a_save_are_no_stream() {
    for names in
        [["rank0.bin", "rank1.bin"], ["model_0.pt", "model_1.pt"], ["step-5/w0.npy", "step-5/w1.npy"]]
    {
        let mut run = Run::new(None);
        run.write(names[0], WHOLE).pass(100);
        assert_eq!(left_out_at_kill(run.write(names[1], HALF)), None, "{names:?}");
    }
}
