//! What the state keeps of a job until the store has its record. Out of scope: the files, which
//! `muster_records` describes.

use super::accounting::{AccountKey, Amount, Amounts};
use super::month::Month;
use crate::ids::JobId;
use crate::jobs::attempt::Cause;
use crate::jobs::job::JobState;
use crate::time::{Tick, Wall};
use muster_format::Stored;
use std::collections::BTreeMap;

/// The part of a job's cost that belongs to one month.
#[derive(Debug, Clone, PartialEq, Eq, Default, Stored)]
pub struct MonthBooks {
    pub month: Month,
    /// The pool of the first booking. Empty if that was before cluster version 4.
    pub pool: String,
    pub amounts: Amounts,
    /// See [`super::accounting::Account::cpus`].
    pub cpus: Amount,
    /// The parts of this cost in queues that the job has left. The rest belongs to its current queue.
    pub former_queues: Vec<QueueBooks>,
    /// See [`super::accounting::energy`].
    pub gpu_joules: u64,
}

/// The part of a job's cost in one month that belongs to one queue. It has no classes, because work can be
/// rebooked as lost after the job has left.
#[derive(Debug, Clone, PartialEq, Eq, Default, Stored)]
pub struct QueueBooks {
    pub queue: String,
    pub amount: Amount,
    /// See [`super::accounting::Account::cpus`].
    pub cpus: Amount,
}

impl QueueBooks {
    /// Whether it has no cost.
    #[must_use]
    pub fn is_none(&self) -> bool {
        self.amount.is_none() && self.cpus.is_none()
    }

    /// Takes another part away.
    pub fn subtract(&mut self, other: &Self) {
        self.amount -= other.amount;
        self.cpus -= other.cpus;
    }

    /// Adds it to a list with one entry for each queue.
    pub fn add_to(self, all: &mut Vec<Self>) {
        match all.iter_mut().find(|known| known.queue == self.queue) {
            Some(known) => {
                known.amount += self.amount;
                known.cpus += self.cpus;
            }
            None => all.push(self),
        }
    }
}

impl MonthBooks {
    /// The cost in each queue of a job that is in `current`. That queue has an entry also without a cost.
    #[must_use]
    pub fn by_queue(&self, current: &str) -> Vec<QueueBooks> {
        let mut rest =
            QueueBooks { queue: current.to_owned(), amount: self.amounts.total(), cpus: self.cpus };
        self.former_queues.iter().for_each(|former| rest.subtract(former));
        let mut all = self.former_queues.clone();
        rest.add_to(&mut all);
        all
    }

    /// The energy of all these months.
    #[must_use]
    pub fn gpu_joules_of(all: &[Self]) -> u64 {
        all.iter().map(|books| books.gpu_joules).fold(0, u64::saturating_add)
    }

    /// The job leaves this queue, which keeps the cost that it has had so far.
    pub fn leave(&mut self, queue: &str) {
        self.former_queues = self.by_queue(queue);
        self.former_queues.retain(|part| !part.is_none());
    }

    /// The entry of a month in a list that is sorted by month. Adds it if it is missing.
    pub fn entry<'a>(all: &'a mut Vec<Self>, month: Month, pool: &str) -> &'a mut Self {
        let at = all.partition_point(|books| books.month < month);
        if all.get(at).is_none_or(|books| books.month != month) {
            // Most jobs have one month, and a list would begin with room for four.
            all.reserve_exact(1);
            all.insert(at, Self { month, pool: pool.to_owned(), ..Self::default() });
        }
        &mut all[at]
    }
}

/// What one attempt of a task requests on all of its workers. The order is that of size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Stored)]
pub struct AttemptSize {
    pub gpu_milli: u64,
    pub cpu_milli: u64,
    pub memory: u64,
    pub workers: u32,
}

/// What the state knows for the record of a job.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct RecordFacts {
    pub name: String,
    pub user: String,
    pub queue: String,
    pub namespace: String,
    pub priority: u8,
    pub labels: BTreeMap<String, String>,
    pub submitted: Wall,
    pub started: Option<Wall>,
    pub ended: Option<Wall>,
    pub state: JobState,
    pub exit_code: Option<i32>,
    pub failure: Option<Cause>,
    /// Number of indices of all tasks.
    pub indices: u64,
    /// Of its largest task.
    pub size: AttemptSize,
    pub months: Vec<MonthBooks>,
    /// It was archived before cluster version 4, so `size` and `months` are unknown.
    pub is_partial: bool,
}

/// A job whose record the store lacks, or has in an older form.
#[derive(Debug, Clone, PartialEq, Eq, Default, Stored)]
pub struct WaitingRecord {
    pub since: Tick,
    /// The log index of the job's last change.
    pub revision: u64,
    /// `None` while the state has the job itself.
    pub facts: Option<Box<RecordFacts>>,
    /// The store has its cost already, and lacks only its rows.
    pub is_booked: bool,
}

/// A record that the store has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored)]
pub struct WrittenRecord {
    pub job: JobId,
    pub revision: u64,
}

/// Cost that the records have, and a backup lacks.
#[derive(Debug, Clone, PartialEq, Eq, Default, Stored)]
pub struct RecordedCost {
    /// `None` for jobs that were submitted after the backup.
    pub job: Option<JobId>,
    pub account: AccountKey,
    pub amounts: Amounts,
    pub cpus: Amount,
    pub gpu_joules: u64,
}

/// What the state learns about the records in the store.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub enum RecordNews {
    Written(Vec<WrittenRecord>),
    /// Follows a restore.
    Found(Vec<RecordedCost>),
    /// The key for the rows of ended jobs. Only the first one counts.
    Key([u8; 32]),
}
