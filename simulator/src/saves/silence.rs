//! Checks that a worker is never silent: a generated program goes on saving while an obstacle keeps its checkpoints
//! from advancing, and the real `RiskTracker` has to warn in time, only then, and with a `done` that works.

use super::programs::{Method, Program, SETTLE_MS, Work, between, is_text};
use super::scanner::{Scanner, scan_pause_ms};
use super::timeline::{Playback, Timeline};
use super::{pattern, playing};
use crate::rng::Rng;
use muster_grading::{CandidateKind, Form, RiskTracker, Scope, Settings, Weight};
use muster_model::training::risk::{RiskCause, RiskWarning};

const MINUTE_MS: i64 = 60_000;
/// The program saves for about this long.
const RUN_MS: i64 = 100_000;

/// Why the checkpoints of a run stop advancing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    None,
    /// The job has a `done` that matches no file.
    WrongDone,
    /// From this time on no snapshot is committed, for a reason that the worker does not know.
    Hidden(i64),
}

pub fn check(seed: u64) -> Result<(), String> {
    let rng = &mut Rng::new(seed, "silence");
    let drawn = Program::draw(seed, 1);
    let saves = (RUN_MS / drawn.rest_ms).unsigned_abs();
    let program = Program { saves, work: Work::Saves, is_declared: false, hangs: false, ..drawn };
    let hidden = Obstacle::Hidden(between(rng, 0, 20_000));
    let obstacle = rng.pick(&[Obstacle::None, Obstacle::WrongDone, hidden]);
    run(&program, obstacle, seed).map_err(|fault| format!("{fault}, with the obstacle {obstacle:?}"))
}

fn run(program: &Program, obstacle: Obstacle, seed: u64) -> Result<(), String> {
    let rng = &mut Rng::new(seed, "scans");
    let timeline = &playing::play(program, seed)[0];
    let done = (obstacle == Obstacle::WrongDone).then(|| pattern("FINISHED"));
    let settings = Settings { settle_ms: SETTLE_MS, scope: Scope::Folder, watch: None, done, rank: 0 };
    let mut scanner = Scanner::new(settings.clone());
    let mut tracker = RiskTracker::new(settings);
    let mut playback = Playback::new(timeline);
    let mut advanced_ms = 0;
    let mut now_ms = 0;
    while now_ms < timeline.end_ms.min(RUN_MS) {
        playback.advance(now_ms);
        let scan = scanner.compare(&playback.folder, now_ms, None);
        tracker.on_scan(&scan);
        for candidate in scanner.grader.on_scan(&scan, &|_| Form::Unknown) {
            scanner.grader.taken(&candidate, now_ms);
            let has_work = candidate.kind != CandidateKind::Amendment || candidate.weight > Weight::Log;
            let is_lost = matches!(obstacle, Obstacle::Hidden(since_ms) if now_ms >= since_ms);
            if candidate.doubt.is_none() && has_work && !is_lost {
                tracker.on_advance();
                advanced_ms = now_ms;
            }
        }
        match tracker.warning(now_ms, RiskCause::Unknown) {
            // This alarm comes early, and is true. Its advice is judged after a minute.
            Some(_) if obstacle == Obstacle::WrongDone && now_ms < MINUTE_MS => {
                now_ms += scan_pause_ms(rng, 0)
            }
            Some(_) if now_ms - advanced_ms < MINUTE_MS => {
                return Err(format!("a false alarm at {now_ms} ms"));
            }
            Some(_) if obstacle == Obstacle::None => return Err(format!("it does not heal by {now_ms} ms")),
            Some(warning) => return check_advice(program, timeline, &warning),
            None if is_overdue(timeline, advanced_ms, now_ms) => {
                return Err(format!(
                    "it is silent at {now_ms} ms, without an advance since {advanced_ms} ms"
                ));
            }
            None => now_ms += scan_pause_ms(rng, 0),
        }
    }
    Ok(())
}

/// Whether the program has saved for a minute since the last advance, and at least three times.
fn is_overdue(timeline: &Timeline, advanced_ms: i64, now_ms: i64) -> bool {
    let saves = &timeline.saves;
    let first = saves.partition_point(|save| save.began_ms < advanced_ms);
    let next = saves.partition_point(|save| save.began_ms + SETTLE_MS < now_ms);
    next >= first + 4 && saves[next - 1].began_ms - saves[first].began_ms > MINUTE_MS
}

/// A proposed `done` must not match a file in the middle of a save, and regular saves must get one.
fn check_advice(program: &Program, timeline: &Timeline, warning: &RiskWarning) -> Result<(), String> {
    // Texts alone look like a status beside the real work.
    let has_data = program.parts.iter().any(|part| !part.is_optional() && !is_text(&part.name));
    if !has_data || program.lone_permille > 0 || program.slow_permille > 0 {
        return Ok(());
    }
    let Some(last) = program.parts.iter().rposition(|part| !part.is_optional()) else { return Ok(()) };
    let Some(done) = &warning.done else {
        // A file that is changed in place more often than each second may be in use all the time, and
        // data that only some saves have may be the real save.
        let is_plain = program.parts.iter().all(|part| part.method == Method::Rename && !part.is_optional());
        return if is_plain { Err("the warning has no `done`".to_owned()) } else { Ok(()) };
    };
    let done = pattern(done);
    let files = timeline.saves.iter().flat_map(|save| &save.files);
    match files.into_iter().find(|(path, part)| **part < last && done.is_match(path)) {
        Some((path, _)) => Err(format!("the proposed `done` matches {path}, which ends no save")),
        None => Ok(()),
    }
}
