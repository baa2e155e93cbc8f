//! Begins and ends the preparations for attempts that this worker will probably get. Nothing is journaled,
//! because the leader repeats its orders. Out of scope: their steps (`run::ahead`).

use super::ActionRunner;
use crate::run::ahead::stand_in::{self, Expectation};
use crate::run::attempt::Phase;
use crate::run::prepare::Preparer;
use muster_agent::{Instruction, StartOrder};
use muster_checkpoints::CopyHold;
use muster_host::clock::boot_ms;
use muster_host::spare_disk::DownloadPurpose;
use muster_model::ids::IndexRef;
use muster_model::workers::instruction::{PREPARE_RENEWALS, PrepareOrder};
use muster_proto::tasks;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

/// How long orders last on a worker that hears no leader, ms.
const UNHEARD_MS: u64 = 10 * 60_000;
/// The pause after preparations have filled the disk, ms. They would fill it again.
const CROWDED_MS: u64 = 5 * 60_000;

/// The orders of the leader, and the work for them. Times are boot times in ms.
#[derive(Default)]
pub(super) struct Preparations {
    orders: BTreeMap<IndexRef, Expectation>,
    ordered_at: u64,
    /// The number of renewals since then.
    renewals: u32,
    paused_until: u64,
    running: BTreeMap<IndexRef, Preparation>,
    /// The orders whose attempts have come. The leader repeats them until it hears of the start.
    fulfilled: BTreeMap<IndexRef, Expectation>,
}

/// The work for one order. Dropping it cancels the work, and frees what no attempt has needed.
struct Preparation {
    order: Expectation,
    /// The token of its stand-in.
    token: u64,
    /// The token of the attempt, once that has come.
    attempt: Option<u64>,
    checkpoint: Option<AbortOnDropHandle<()>>,
    _files: DropGuard,
    _copies: CopyHold,
}

impl Preparation {
    fn begin(preparer: &Arc<Preparer>, order: &Expectation) -> Self {
        tracing::info!(job = order.next.at.job.0, "preparing for an expected attempt");
        let start = stand_in::of(order);
        let cancel = CancellationToken::new();
        let begun = Self {
            order: order.clone(),
            token: start.token.0,
            attempt: None,
            _copies: preparer.savers.hold_copies(start.at),
            _files: cancel.clone().drop_guard(),
            checkpoint: fetch_checkpoint(preparer, order),
        };
        let preparer = preparer.clone();
        let trees = order.trees.clone();
        // Unsupervised: it ends with its order, and catches the panics of its steps.
        tasks::spawn(async move { preparer.keep_files_ahead(&start, &trees, &cancel).await });
        begun
    }

    /// A newer checkpoint or another rank does not interrupt a build.
    fn follow(&mut self, preparer: &Arc<Preparer>, order: &Expectation) {
        if self.attempt.is_some() || self.order == *order {
            return;
        }
        if !has_same_files(&self.order, order) {
            *self = Self::begin(preparer, order);
            return;
        }
        if stand_in::restore_of(&self.order) != stand_in::restore_of(order) {
            drop(self.checkpoint.take());
            self.checkpoint = fetch_checkpoint(preparer, order);
        }
        self.order = order.clone();
    }
}

fn fetch_checkpoint(preparer: &Arc<Preparer>, order: &Expectation) -> Option<AbortOnDropHandle<()>> {
    let restore = stand_in::restore_of(order)?;
    let preparer = preparer.clone();
    Some(AbortOnDropHandle::new(tasks::spawn(async move { preparer.checkpoint_ahead(&restore).await })))
}

fn has_same_files(old: &Expectation, new: &Expectation) -> bool {
    let before = &old.next.launch;
    let after = &new.next.launch;
    old.trees == new.trees
        && before.objects == after.objects
        && before.namespace == after.namespace
        && before.process.container == after.process.container
        && before.process.packages == after.process.packages
}

impl Preparations {
    fn on_orders(&mut self, orders: &[PrepareOrder]) {
        self.orders = orders.iter().filter_map(Expectation::of).map(|it| (it.next.at, it)).collect();
        self.ordered_at = boot_ms();
        self.renewals = 0;
    }

    /// Lets an attempt take over what was prepared for it.
    pub(super) fn on_launch(&mut self, preparer: &Preparer, order: &StartOrder) {
        if order.launch.question.is_some() {
            return;
        }
        self.fulfilled.extend(self.orders.get(&order.at).map(|it| (order.at, it.clone())));
        if let Some(preparation) = self.running.get_mut(&order.at) {
            preparation.attempt = Some(order.token.0);
            preparer.cache.confirm_all(preparation.token);
        }
    }

    /// Ends the work that is over. That of an attempt which `is_starting` goes on, because it waits for the result.
    fn end_needless(&mut self, is_starting: impl Fn(u64) -> bool) {
        self.running.retain(|at, preparation| match preparation.attempt {
            Some(token) if is_starting(token) => true,
            Some(_) => {
                self.fulfilled.extend(self.orders.get(at).map(|order| (*at, order.clone())));
                false
            }
            None => self.orders.contains_key(at),
        });
        self.fulfilled.retain(|at, order| self.orders.get(at) == Some(&*order));
    }

    /// Ends the work for attempts that have not come. Returns whether there was any.
    pub(super) fn give_way(&mut self, now: u64) -> bool {
        let has_work = self.running.values().any(|it| it.attempt.is_none());
        if has_work {
            tracing::warn!(
                "the disk is nearly full or reserved; the worker stops preparing for expected attempts"
            );
            self.running.retain(|_, it| it.attempt.is_some());
            self.paused_until = now + CROWDED_MS;
        }
        has_work
    }

    fn begin_ordered(&mut self, preparer: &Arc<Preparer>) {
        for (at, order) in &self.orders {
            if !self.fulfilled.contains_key(at) {
                let begin = || Preparation::begin(preparer, order);
                self.running.entry(*at).or_insert_with(begin).follow(preparer, order);
            }
        }
    }
}

impl ActionRunner {
    /// Executes the instructions that prepare for the attempts of other workers.
    pub fn prepare_ahead(&mut self, instructions: &[Instruction]) {
        for instruction in instructions {
            match instruction {
                Instruction::PrepareAll { orders } => self.ahead.on_orders(orders),
                Instruction::Renewed { .. } => self.ahead.renewals = self.ahead.renewals.saturating_add(1),
                Instruction::AcceptCopies => {
                    if let Some(shelf) = self.preparer.savers.shelf.get() {
                        shelf.needed.notify_one();
                    }
                }
                _ => {}
            }
        }
        // An attempt first takes over its preparation, also if that has just left the list. The next look follows.
        if !instructions.iter().any(|it| matches!(it, Instruction::Start(_))) {
            self.tend_preparations(boot_ms());
        }
    }

    /// Makes the preparations agree with the orders, the attempts and the disk.
    pub fn tend_preparations(&mut self, now: u64) {
        let all = &mut self.ahead;
        if self.stopping || all.renewals > PREPARE_RENEWALS || now > all.ordered_at + UNHEARD_MS {
            all.orders.clear();
        }
        let attempts = &self.attempts;
        all.end_needless(|token| {
            attempts.get(&token).is_some_and(|it| matches!(it.phase, Phase::Preparing { .. }))
        });
        if all.orders.is_empty() || now < all.paused_until {
            return;
        }
        if self.preparer.cache.disk().bytes(DownloadPurpose::Preparation) == 0 {
            all.give_way(now);
        } else {
            all.begin_ordered(&self.preparer);
        }
    }
}
