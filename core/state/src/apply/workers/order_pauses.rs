//! The pauses of a pool after useless machines: an early reclaim begins one, and an operator ends them all.
//! Out of scope: machines that are too small (`fleet.rs`), and what a pause does, which the autoscaler decides.

use crate::apply::Apply;
use muster_model::ids::WorkerId;
use muster_model::reply::Reply;
use muster_model::time::Tick;
use muster_model::workers::fleet::{PoolScale, PoolSpec};
use muster_model::workers::order_pause::OrderPause;
use muster_model::workers::worker::Worker;

impl Apply<'_> {
    /// A worker has got a preemption notice, or is lost without one.
    pub(super) fn count_reclaim(&mut self, id: WorkerId) {
        let Some(worker) = self.state.workers.get(&id) else { return };
        let pool = worker.spec.pool.clone();
        let Some(spec) = self.state.fleet.pools.get(&pool) else { return };
        let Some(scale) = self.state.scales.get(&pool) else { return };
        if is_taken_by_provider(worker, spec)
            && let Some(pause) = OrderPause::after_reclaim(scale.reclaims, worker.joined.tick, self.stamp)
        {
            self.replace_scale(&pool, PoolScale { reclaims: Some(pause), ..scale.clone() });
        }
    }

    /// Replies with the number of pauses that have ended or start again at the shortest.
    pub(crate) fn retry_pool(&mut self, pool: &str) -> Reply {
        let mut indices = 0;
        if let Some(scale) = self.state.scales.get(pool) {
            indices += u64::from(scale.failures > 0) + u64::from(scale.reclaims.is_some());
            if indices > 0 {
                let scale = PoolScale { failures: 0, retry_at: Tick(0), reclaims: None, ..scale.clone() };
                self.replace_scale(pool, scale);
            }
        }
        if !self.state.fleet.shortfalls(pool).is_empty()
            && let Some(offer) = self.state.fleet.edit().offers.get_mut(pool)
        {
            offer.pause = Some(OrderPause::ended(self.stamp));
            indices += 1;
        }
        Reply::Changed { indices }
    }
}

/// Whether the end of the worker is the provider's choice. A drained machine is shut down by an operator or a
/// scale-in, which its worker may report as a notice. Only spot machines vanish without one.
fn is_taken_by_provider(worker: &Worker, pool: &PoolSpec) -> bool {
    pool.driven && worker.drain.is_none() && (pool.spot || worker.is_reclaimed())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::{TestState, worker_spec};
    use muster_model::command::Command;
    use muster_model::workers::fleet::Fleet;
    use muster_model::workers::notice::{Notice, NoticeKind, NoticeSource};
    use muster_model::workers::order_pause::MACHINE_LASTS_MS;

    const POOL: &str = "default";
    const W1: WorkerId = WorkerId(1);

    /// A spot pool for machines with two GPUs, whose first worker has joined with these.
    fn joined(gpus: usize) -> TestState {
        let mut test = TestState::new();
        let template = Some(Box::new(worker_spec("template", 8, 2)));
        let spec = PoolSpec { max: 4, spot: true, driven: true, template, ..PoolSpec::default() };
        let fleet = Fleet { pools: [(POOL.to_owned(), spec)].into(), ..Fleet::default() };
        test.apply(Command::SetFleet { fleet: Box::new(fleet) });
        let scale = PoolScale { desired: 1, ..PoolScale::default() };
        test.apply(Command::Scale { pool: POOL.to_owned(), based_on: 0, scale });
        test.register("w1", gpus, "a", &[]);
        test
    }

    fn give_notice(test: &mut TestState, drill: bool) {
        let source = NoticeSource::Aws;
        let notice =
            Notice { source, kind: NoticeKind::Preemption, in_ms: None, detail: String::new(), drill };
        test.apply(Command::Notice { request: None, worker: W1, incarnation: None, notice });
    }

    fn reclaims(test: &TestState) -> u32 {
        test.state.scales()[POOL].reclaims.map_or(0, |pause| pause.failures)
    }

    fn retry(test: &mut TestState) -> Reply {
        let request = test.request();
        test.apply(Command::RetryPool { request, pool: POOL.to_owned() }).reply
    }

    #[test]
    fn early_reclaim_is_one_failed_order_that_an_older_decision_does_not_undo() {
        let mut test = joined(2);
        let before = test.state.scales()[POOL].clone();
        give_notice(&mut test, false);
        test.lose("a");
        test.apply(Command::Scale { pool: POOL.to_owned(), based_on: before.generation, scale: before });
        assert_eq!(reclaims(&test), 1);
        assert_eq!(retry(&mut test), Reply::Changed { indices: 1 });
        assert_eq!(reclaims(&test), 0);
        assert_eq!(retry(&mut test), Reply::Changed { indices: 0 });
    }

    #[test]
    fn early_reclaim_needs_no_notice_on_spot() {
        let mut test = joined(2);
        test.lose("a");
        assert_eq!(reclaims(&test), 1);
    }

    #[test]
    fn early_reclaim_is_no_drain_scale_in_drill_or_late_end() {
        let mut drained = joined(2);
        let request = drained.request();
        drained.apply(Command::Drain { request, worker: W1, deadline_ms: None, reason: "mine".to_owned() });
        let mut scaled_in = joined(2);
        let workers = scaled_in.state.workers().map(|it| (it.id, it.incarnation.clone())).collect();
        scaled_in.apply(Command::ScaleIn { workers, deadline_ms: 1, reason: "idle".to_owned() });
        let mut lasted = joined(2);
        lasted.tick += MACHINE_LASTS_MS;
        for mut test in [drained, scaled_in, lasted] {
            give_notice(&mut test, false);
            test.lose("a");
            assert_eq!(reclaims(&test), 0);
        }
        let mut drilled = joined(2);
        give_notice(&mut drilled, true);
        assert_eq!(reclaims(&drilled), 0);
    }

    #[test]
    fn small_machines_cause_growing_pauses_until_a_retry_or_a_good_one() {
        let pause_ms = |test: &TestState| test.state.fleet().offers[POOL].pause.map(|pause| pause.for_ms);
        let mut test = joined(1);
        test.register("same-order", 1, "b", &[]);
        for (number, minutes) in [1, 4, 16, 64, 256, 1_024, 1_440].into_iter().enumerate() {
            assert_eq!(pause_ms(&test), Some(minutes * 60_000));
            test.tick += minutes * 60_000;
            test.register(&format!("small-{number}"), 1, "c", &[]);
        }
        assert_eq!(retry(&mut test), Reply::Changed { indices: 1 });
        assert!(test.state.fleet().offers[POOL].is_tried_again(Tick(test.tick)));
        test.register("after-retry", 1, "d", &[]);
        assert_eq!(pause_ms(&test), Some(60_000));
        test.register("good", 2, "e", &[]);
        assert_eq!(pause_ms(&test), None);
    }
}
