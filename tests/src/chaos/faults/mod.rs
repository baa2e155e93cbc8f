//! The kinds of faults, each as one table row with the functions that cause and heal it.
//!
//! To add a kind, add a row to the table of its file: a name, the rows of the fault matrix that it
//! covers, its target, duration and frequency, and a function that causes it and returns how to
//! heal it. If a kind is impossible on some machines, its `obstacle` returns the reason.

mod clock;
mod disk;
mod links;
mod network;
mod operations;
mod process;

use super::world::World;
use anyhow::Result;
use muster_sim::Rng;
use std::sync::Arc;
use std::thread::JoinHandle;

/// The target of a kind of fault. The schedule prevents two faults on the same node at the same
/// time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum On {
    /// The member that leads when the fault occurs.
    Leader,
    /// A member that does not lead.
    Follower,
    /// Any member.
    Member,
    /// All members at once: no other fault of a member occurs meanwhile.
    Members,
    Worker,
    /// No node: the bridge, or a call.
    Nothing,
}

/// The input of a fault.
pub struct Target {
    /// The node; empty for [`On::Members`] and [`On::Nothing`].
    pub node: String,
    /// A separate random generator, so that one fault does not influence another.
    pub rng: Rng,
    /// Duration of the fault.
    pub millis: u64,
}

/// Heals a fault. It may run on another thread than the one that caused the fault.
pub type Heal = Box<dyn FnOnce(&World) -> Result<()> + Send>;

/// An active fault.
pub struct Injected {
    /// A description of the fault, for people.
    pub detail: String,
    pub heal: Heal,
    /// Background work that must end by itself before the fault is over, such as the replacement of
    /// a member.
    pub work: Option<JoinHandle<Result<()>>>,
}

impl Injected {
    fn new(detail: impl Into<String>, heal: impl FnOnce(&World) -> Result<()> + Send + 'static) -> Self {
        Self { detail: detail.into(), heal: Box::new(heal), work: None }
    }

    /// An operation that runs in the background.
    fn work(detail: impl Into<String>, work: impl FnOnce() -> Result<()> + Send + 'static) -> Self {
        Self { work: Some(std::thread::spawn(work)), ..Self::instant(detail) }
    }

    /// A fault without duration: there is nothing to heal.
    fn instant(detail: impl Into<String>) -> Self {
        Self::new(detail, |_| Ok(()))
    }
}

/// A kind of fault.
pub struct Kind {
    pub name: &'static str,
    /// Rows of the fault matrix in `docs/src/contributing/testing.md`.
    pub rows: &'static str,
    pub on: On,
    /// Shortest and longest duration in milliseconds.
    pub millis: (u64, u64),
    /// Relative frequency.
    pub weight: u64,
    /// The reason why the fault is impossible on this machine or with this version. `None` if it is
    /// possible.
    pub obstacle: fn(&World) -> Option<String>,
    pub inject: fn(&Arc<World>, &mut Target) -> Result<Injected>,
}

impl Kind {
    const fn new(
        name: &'static str,
        rows: &'static str,
        on: On,
        millis: (u64, u64),
        weight: u64,
        inject: fn(&Arc<World>, &mut Target) -> Result<Injected>,
    ) -> Self {
        Self { name, rows, on, millis, weight, obstacle: |_| None, inject }
    }

    const fn unless(mut self, obstacle: fn(&World) -> Option<String>) -> Self {
        self.obstacle = obstacle;
        self
    }
}

/// All kinds, in a fixed order on which the schedule depends.
#[must_use]
pub fn kinds() -> Vec<&'static Kind> {
    [process::KINDS, network::KINDS, links::KINDS, disk::KINDS, clock::KINDS, operations::KINDS]
        .into_iter()
        .flatten()
        .collect()
}

/// Repeats `turn` on a thread until the fault is healed, for intermittent faults.
fn again(world: &Arc<World>, mut turn: impl FnMut(&World, &dyn Fn(u64) -> bool) + Send + 'static) -> Heal {
    use std::sync::mpsc::{RecvTimeoutError, channel};
    let (stop, stopped) = channel::<()>();
    let world = Arc::clone(world);
    let thread = std::thread::spawn(move || {
        // Waits, and returns false when the fault must end.
        let pause = |millis: u64| {
            let limit = std::time::Duration::from_millis(millis);
            matches!(stopped.recv_timeout(limit), Err(RecvTimeoutError::Timeout))
        };
        while pause(0) {
            turn(&world, &pause);
        }
    });
    Box::new(move |_| {
        drop(stop);
        thread.join().map_err(|_| anyhow::anyhow!("the thread of a fault panicked"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn fault_kinds_have_unique_names_and_valid_settings() {
        let names: BTreeSet<&str> = kinds().iter().map(|k| k.name).collect();
        assert_eq!(names.len(), kinds().len());
        for kind in kinds() {
            assert!(
                kind.weight > 0 && kind.millis.0 <= kind.millis.1 && !kind.rows.is_empty(),
                "{}",
                kind.name
            );
        }
    }
}
