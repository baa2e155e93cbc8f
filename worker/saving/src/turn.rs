//! One step of the machine: its time, the actions that it has decided on, and when the next step is due.
//!
//! Each part has an `advance` that makes at most one transition, and returns `Some` if it has. A part that has to wait
//! returns `None`, so `?` reads as "wait for this".

use crate::Action;

/// The time of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// By a clock that never goes back, ms.
    pub ms: u64,
    /// Since 1970, as files and the notes of other ranks have it, ms.
    pub wall_ms: i64,
}

impl Now {
    /// Another time of the steady clock, in ms since 1970.
    pub(crate) fn wall_of(self, ms: u64) -> i64 {
        self.wall_ms.saturating_add(ms.wrapping_sub(self.ms).cast_signed())
    }
}

#[derive(Debug)]
pub(crate) struct Turn {
    pub now: Now,
    pub actions: Vec<Action>,
    /// The earliest time for which a part waits.
    pub wake_ms: Option<u64>,
}

impl Turn {
    pub fn act(&mut self, action: Action) {
        self.actions.push(action);
    }

    /// Whether this time has come. If not, a step follows then.
    pub fn is_due(&mut self, at_ms: u64) -> bool {
        if at_ms > self.now.ms {
            self.wake_ms = Some(self.wake_ms.map_or(at_ms, |earlier| earlier.min(at_ms)));
        }
        at_ms <= self.now.ms
    }

    pub fn until(&mut self, at_ms: u64) -> Option<()> {
        self.is_due(at_ms).then_some(())
    }

    pub fn after(&self, ms: u64) -> u64 {
        self.now.ms.saturating_add(ms)
    }
}
