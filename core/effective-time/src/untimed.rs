//! The work of an ended attempt that the ticks of the log lack. They stand still from the last entry of a leader
//! to the first one of the next, while programs run on.

use muster_model::time::Stamp;
use muster_state::History;

/// Smaller differences between the ticks and the wall clock are no failover, ms.
const NOTICED_MS: u64 = 2_000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UntimedWork {
    pub kept_ms: u64,
    pub lost_ms: u64,
}

impl UntimedWork {
    /// `is_whole`: its unsaved work counts too.
    pub fn of(ended: &History, is_whole: bool) -> Self {
        // A program that has lost its lease has not run on.
        let Some(started) = ended.started.filter(|_| !ended.cause.is_lost()) else { return Self::default() };
        let end = end_of_work(ended);
        let saved = match ended.committed {
            _ if is_whole => end,
            Some(_) => {
                ended.saved_at.filter(|at| ended.verdicts.ran_until(at.tick) == at.tick).unwrap_or(end)
            }
            None => started,
        };
        Self { kept_ms: between(started, saved), lost_ms: between(saved, end) }
    }
}

/// The request to stop, or else the end of the program.
pub fn end_of_work(ended: &History) -> Stamp {
    let ends = ended.asked.into_iter().chain(ended.verdicts.program_ended());
    ends.min_by_key(|at| at.tick).unwrap_or(ended.ended)
}

fn between(from: Stamp, to: Stamp) -> u64 {
    // A wall clock can be set back.
    let wall_ms = u64::try_from(to.wall.0.saturating_sub(from.wall.0)).unwrap_or(0);
    Some(wall_ms.saturating_sub(to.tick.since(from.tick))).filter(|ms| *ms >= NOTICED_MS).unwrap_or(0)
}
