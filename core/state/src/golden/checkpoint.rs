//! Golden samples of checkpoints: reports of ranks, committed checkpoints, and answers.

use super::basic::stamp;
use crate::History;
use muster_golden::every_variant;
use muster_model::command::Command;
use muster_model::ids::Token;
use muster_model::ids::WorkerId;
use muster_model::jobs::checkpoint::{Checkpoint, Part, Progress, Saved, Sha256, Verdict};
use muster_model::jobs::flaw::Remnant;
use muster_model::training::copies::{
    Answer, Copies, Duty, Fallback, Holder, News, PartId, Peer, PeerPort, Question,
};
use muster_model::training::pace::{Pace, SavePause, SavedStep, SavedSteps};
use muster_model::training::stall::{Finding, Verdicts};
use muster_model::training::timesheet::Timesheet;

pub fn part(first: u8) -> Part {
    Part { manifest: Sha256([first; 32]), size: 9_001, files: 12, copies: Copies::default() }
}

pub fn part_id() -> PartId {
    PartId { at: super::basic::index_ref(), token: Token(504), rank: 3, step: 84 }
}

fn answer() -> Answer {
    let (own, holder) =
        (Holder { worker: WorkerId(31), disk: 32 }, Holder { worker: WorkerId(33), disk: 34 });
    let port = PeerPort { port: 7_071, certificate: "PEM".to_owned() };
    let local = |why| Part {
        copies: Copies { own: Some(own), peer: Some(holder), is_pending: true, fallback: Some(why) },
        ..part(0xa4)
    };
    let parts = [Fallback::Disk, Fallback::NoPeer, Fallback::PeersFailed].map(local).to_vec();
    Answer {
        own,
        peers: vec![Peer { holder, address: "10.0.0.3".to_owned(), port }],
        duties: vec![Duty::Keep, Duty::Upload(Sha256([0xa5; 32])), Duty::Remove],
        kept: vec![Checkpoint { parts, ..checkpoint() }],
    }
}

fn questions() -> Vec<(String, Question)> {
    every_variant([
        Question::Targets(part_id()),
        Question::Sources(part_id()),
        Question::Admit { part: part_id(), from: WorkerId(35), is_push: true },
        Question::Duties(vec![part_id()]),
        Question::Tell { part: part_id(), news: News::Damaged },
    ])
}

pub fn saved() -> Saved {
    Saved { step: 80, part: part(0xa1), single: true, took_ms: 1_501, mark: Default::default() }
}

pub fn checkpoint() -> Checkpoint {
    Checkpoint {
        step: 81,
        token: Token(503),
        attempt: 2,
        parts: vec![part(0xa2), part(0xa3)],
        committed: stamp(621),
        took_ms: 1_502,
        worked_ms: 60_001,
        origin: None,
        protection: Default::default(),
    }
}

pub fn progress() -> Progress {
    Progress {
        resumed: Some(82),
        committed: Some(83),
        offers: vec![(1, saved())],
        obstacle: None,
        divergence: None,
        timesheet: None,
    }
}

pub fn verdicts() -> Vec<(String, Verdict)> {
    every_variant([
        Verdict::Committed { kept: vec![checkpoint()] },
        Verdict::Waits,
        Verdict::Refused("steps only grow".to_owned()),
    ])
}

#[test]
fn checkpoint_encoding_is_stable() {
    let mut golden = super::open("checkpoint");
    golden.value("saved", &saved());
    golden.value("checkpoint", &checkpoint());
    golden.value("progress", &progress());
    let sheet = Timesheet {
        from_ms: 1,
        saved_ms: 2,
        stalled_ms: 3,
        saves: 4,
        saving_ms: 5,
        next_ms: 6,
        price: Some(7),
        steps: None,
        lag_ms: 0,
    };
    let steps = Some(SavedSteps {
        from: 8,
        first: SavedStep { step: 9, ms: 10 },
        last: SavedStep { step: 11, ms: 12 },
    });
    let timesheet = Some(Box::new(Timesheet { steps, ..sheet }));
    golden.value("progress_with_steps", &Progress { timesheet, ..progress() });
    let timesheet = Some(Box::new(Timesheet { lag_ms: 13, ..sheet }));
    golden.value("progress_with_lag", &Progress { timesheet, ..progress() });
    let mut lagging = checkpoint();
    lagging.protection.mark.lag_ms = 14;
    golden.value("checkpoint_with_lag", &lagging);
    let pace = Pace {
        ran_ms: 1,
        begun_ms: 2,
        from_step: 3,
        last_step: 4,
        last_ms: 5,
        step_us: 6,
        is_cyclic: true,
        pause: Some(SavePause { each_ms: 7, permille: 8 }),
        is_final: true,
    };
    golden.value("paced", &Command::JudgeAttempt { token: Token(5), finding: Finding::Paced(pace) });
    let timed = Verdicts { pace: Some(Box::new(pace)), silent_since: Some(stamp(9)), ..Verdicts::default() };
    let remnants = vec![Remnant::Pace(Box::new(pace))];
    golden.value("timed_history", &History { verdicts: timed, remnants, ..super::attempt::history() });
    golden.value("progress_with_timesheet", &Progress { timesheet: Some(Box::new(sheet)), ..progress() });
    golden.variants("verdict", &verdicts());
    golden.value("copies_answer", &answer());
    golden.variants("copies_question", &questions());
    golden.finish();
}
