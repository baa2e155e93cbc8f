//! Connects the leader with the providers of its pools. It describes each group every ten seconds,
//! or less often while nothing changes, and executes orders one after another. Only the leader
//! calls providers. The core makes all decisions; the drivers implement the providers.

use super::group_report::{above_minimum, report};
use super::pool_config::{PoolsConfig, Prices};
use super::waiting_orders::{Next, WaitingOrders};
use crate::leader::provider_orders::{Drives, Ordered};
use crate::leader::thread::{LeaderHandle, ToLeader};
use crate::peers::Leadership;
use futures::future::BoxFuture;
use muster_drivers::{Driver, DriverError, Group, silence_hint};
use muster_leader::Input;
use muster_model::values::backoff::Backoff;
use muster_proto::supervise;
use muster_scheduler::autoscale::{FailedRequest, GroupReport, Order};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// Interval between descriptions of a group that changes. A description is valid for six intervals,
/// so single failures are tolerated.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// Maximum time until the next description after an order.
const LOOK_AFTER_ORDER: Duration = Duration::from_secs(2);
/// Time after which an unanswered request is reported. A program can have a time limit of an hour,
/// and its pool would seem to work until then. Requests to clouds fail within this time.
const SILENT_AFTER: Duration = Duration::from_secs(20);
/// Delay after the first failure. It doubles with each further failure.
const BACK_OFF_FIRST: Duration = Duration::from_secs(5);
/// Maximum of that delay.
const BACK_OFF_LAST: Duration = Duration::from_secs(300);
/// Maximum delay that a provider can request. A longer one would be an error and would stop a pool
/// for a day.
const ASKED_LAST: Duration = Duration::from_secs(3600);
/// Maximum number of orders that wait for a provider. Further orders are dropped; the leader
/// repeats them while they are needed. A whole group may need a heartbeat at the same time.
const ORDERS_MAX: usize = 4_096;
/// Time after which the failure of an order for another size is forgotten. The leader may have
/// withdrawn the order, so no success would end it.
const ORDER_FAILED_FOR: Duration = Duration::from_secs(600);
/// Number of consecutive rejections after which the provider is considered unable to create
/// instances. A single one may be a conflict with another change of the group.
const REJECTIONS: u32 = 2;
/// Interval between updates of the prices.
const PRICES_EVERY: Duration = Duration::from_secs(60);

type Orders = mpsc::Receiver<Ordered>;

/// The drivers of all pools before their tasks are started: one task per pool.
pub struct Driving {
    pools: PoolsConfig,
    lines: Vec<(String, Arc<dyn Driver>, Orders)>,
    /// The sending side for the leader's thread.
    pub drives: Drives,
}

impl Driving {
    /// Creates the queues. No provider is called before [`Driving::start`].
    #[must_use]
    pub fn new(pools: PoolsConfig, drivers: BTreeMap<String, Arc<dyn Driver>>) -> Self {
        let mut senders = BTreeMap::new();
        let mut lines = Vec::new();
        for (pool, driver) in drivers {
            let (sender, receiver) = mpsc::channel(ORDERS_MAX);
            senders.insert(pool.clone(), sender);
            lines.push((pool, driver, receiver));
        }
        Self { pools, lines, drives: Drives(Arc::new(senders)) }
    }

    /// Starts the tasks. From now on, the leader receives the status and prices of its pools, and
    /// its orders are executed while this member leads.
    pub fn start(self, leader: &LeaderHandle, leadership: &watch::Receiver<Leadership>) {
        for (pool, driver, orders) in self.lines {
            let min =
                self.pools.pools.iter().find(|config| config.name == pool).map_or(0, |config| config.min);
            let line = Line::new(pool, min, driver, leader.clone());
            supervise::spawn_vital("pool_provider", line.run(orders, leadership.clone()));
        }
        let leader = leader.clone();
        let leadership = leadership.clone();
        supervise::spawn_restarting("pool_prices", self.pools, move |pools| {
            tell_fleet(pools, leader.clone(), leadership.clone())
        });
    }
}

/// Sends the configuration with the current prices to the leader's thread, once in each term and at
/// each change of a price.
async fn tell_fleet(pools: PoolsConfig, leader: LeaderHandle, mut leadership: watch::Receiver<Leadership>) {
    let mut prices = Prices::default();
    let mut sent = None;
    loop {
        let now = muster_storage::util::clock::wall_ms();
        let faults = prices.renew(&pools.pools, now);
        for (pool, fault) in &faults {
            tracing::warn!(pool, fault, "cannot update the price of a pool; correct its `price_file`");
        }
        let fleet = pools.fleet(&prices);
        let (term, leads) = {
            let now = leadership.borrow_and_update();
            (now.term, now.is_ready)
        };
        let news = (term, fleet, faults);
        if leads && sent.as_ref() != Some(&news) {
            leader.send(ToLeader::Input(Input::Fleet(Box::new(news.1.clone()))));
            leader.send(ToLeader::Input(Input::PriceFaults(news.2.clone())));
            sent = Some(news);
        }
        tokio::select! {
            () = tokio::time::sleep(PRICES_EVERY) => {}
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}

/// Waits until this member leads, or until it does not. False if the member stops.
async fn until(leadership: &mut watch::Receiver<Leadership>, leads: bool) -> bool {
    leadership.wait_for(|now| now.is_ready == leads).await.is_ok()
}

struct Line {
    pool: String,
    /// The pool's own minimum.
    min: u32,
    driver: Arc<dyn Driver>,
    leader: LeaderHandle,
    /// When the next description is due.
    due: Instant,
    /// Interval between the last two descriptions. It grows while nothing changes.
    interval: Duration,
    last: Option<Group>,
    /// Begin of the last request.
    began: Instant,
    /// Number of consecutive failures.
    failures: u32,
    /// When the last order for another size failed, and the size. `None` if it succeeded.
    order_failed: Option<(Instant, u32)>,
    /// Number of consecutive failures of requests to hold or to protect machines.
    care_failures: u32,
    /// Number of consecutive rejections of more instances, and the reason that the leader does not
    /// know yet.
    rejections: u32,
    rejected: Option<String>,
    /// Warnings that were logged.
    warned: Vec<String>,
}

impl Line {
    fn new(pool: String, min: u32, driver: Arc<dyn Driver>, leader: LeaderHandle) -> Self {
        Self {
            pool,
            min,
            driver,
            leader,
            due: Instant::now(),
            interval: LOOK_EVERY,
            last: None,
            began: Instant::now(),
            failures: 0,
            order_failed: None,
            care_failures: 0,
            rejections: 0,
            rejected: None,
            warned: Vec::new(),
        }
    }

    async fn run(mut self, mut orders: Orders, mut leadership: watch::Receiver<Leadership>) {
        loop {
            // 1. Only the leader calls the provider. Orders of an earlier term are invalid.
            if !until(&mut leadership, true).await {
                return;
            }
            while orders.try_recv().is_ok() {}
            let mut waiting = WaitingOrders::default();
            self.due = Instant::now();
            // 2. While this member leads: describe the group when that is due, and execute orders
            //    in between.
            while leads(&leadership) {
                while let Ok(ordered) = orders.try_recv() {
                    waiting.add(ordered);
                }
                if Instant::now() >= self.due {
                    self.look().await;
                } else if let Some(next) = waiting.take(Instant::now()) {
                    self.serve(next, &mut waiting).await;
                } else {
                    tokio::select! {
                        biased;
                        goes_on = until(&mut leadership, false) => {
                            if !goes_on {
                                return;
                            }
                        }
                        () = tokio::time::sleep_until(self.due) => {}
                        Some(ordered) = orders.recv() => waiting.add(ordered),
                    }
                }
            }
        }
    }

    /// Describes the group to the leader.
    async fn look(&mut self) {
        self.order_failed = self.order_failed.filter(|(at, _)| at.elapsed() < ORDER_FAILED_FOR);
        let driver = self.driver.clone();
        let message = match self.answer("describe", driver.describe()).await {
            Ok(Some(mut group)) => {
                // A late answer says nothing about the order: the provider may have carried it out.
                self.order_failed = self.order_failed.filter(|(_, desired)| *desired != group.desired);
                let is_same = self.last.as_ref() == Some(&group);
                self.interval = if is_same && group.is_steady() {
                    (self.interval * 2).min(self.driver.calm_interval()).max(LOOK_EVERY)
                } else {
                    LOOK_EVERY
                };
                self.last = Some(group.clone());
                group.refused = group.refused.or_else(|| self.rejected.take());
                group.warnings.extend(above_minimum(self.min, group.min));
                self.log_warnings(&group.warnings);
                let orders_fail = self.order_failed.is_some();
                let report = GroupReport { orders_fail, ..report(group, self.driver.protects()) };
                ToLeader::Input(Input::Group { pool: self.pool.clone(), report })
            }
            Ok(None) => {
                let orders_fail = self.order_failed.is_some();
                ToLeader::Input(Input::Unseen { pool: self.pool.clone(), orders_fail })
            }
            Err(error) => {
                self.due = Instant::now() + self.failed(&error);
                return;
            }
        };
        self.leader.send(message);
        self.succeeded();
        self.due = Instant::now() + self.interval;
    }

    async fn serve(&mut self, next: Next, waiting: &mut WaitingOrders) {
        match next {
            Next::Hold(instances) => {
                tracing::debug!(pool = self.pool, ?instances, "extending the hooks of the pool's instances");
                let driver = self.driver.clone();
                let results = self.answer("hold", driver.hold_all(&instances)).await;
                let now = Instant::now();
                let mut failure = None;
                for (instance, result) in instances.into_iter().zip(results) {
                    match result {
                        Ok(()) => waiting.on_held(instance, now),
                        Err(error) => failure = Some(error),
                    }
                }
                match failure {
                    None => self.care_failures = 0,
                    Some(error) if error.is_of_group() => self.pause(&error),
                    Some(error) => self.care_failed(&error),
                }
            }
            Next::Order(Ordered { order, generation, .. }) => {
                let result = self.carry_out(&order, generation).await;
                self.note_rejection(&order, &result);
                match (result, order) {
                    (Ok(()), order) => {
                        match order {
                            Order::SetDesired(_) => self.order_failed = None,
                            Order::Protect(_) => self.care_failures = 0,
                            Order::Terminate(instance) | Order::Release(instance) => {
                                let pool = self.pool.clone();
                                self.leader
                                    .send(ToLeader::Input(Input::TerminationAccepted { pool, instance }));
                            }
                            Order::Hold(_) => {}
                        }
                        self.succeeded();
                        self.interval = LOOK_EVERY;
                        self.due = self.due.min(Instant::now() + LOOK_AFTER_ORDER);
                    }
                    // The other machines do not have to wait for this one.
                    (Err(error), Order::Terminate(instance) | Order::Release(instance))
                        if !error.is_of_group() =>
                    {
                        self.not_terminated(instance, &error);
                    }
                    (Err(error), Order::Protect(_)) if !error.is_of_group() => self.care_failed(&error),
                    (Err(error), order) => {
                        if let Order::SetDesired(desired) = order {
                            self.order_failed = Some((Instant::now(), desired));
                        }
                        waiting.drop_orders();
                        self.pause(&error);
                    }
                }
            }
        }
    }

    async fn carry_out(&mut self, order: &Order, generation: u64) -> Result<(), DriverError> {
        let pool = &self.pool;
        match order {
            Order::SetDesired(_) | Order::Terminate(_) | Order::Release(_) => {
                tracing::info!(pool, generation, ?order, "sending an order to the provider of the pool");
            }
            Order::Hold(_) | Order::Protect(_) => {
                tracing::debug!(pool, generation, ?order, "sending an order to the provider of the pool")
            }
        }
        let driver = self.driver.clone();
        let (name, request) = match order {
            Order::SetDesired(desired) => ("set_desired", driver.set_desired(*desired, generation)),
            Order::Terminate(instance) => ("terminate", driver.terminate(instance, generation)),
            Order::Hold(instance) => ("hold", driver.hold(instance)),
            Order::Release(instance) => ("release", driver.release(instance)),
            Order::Protect(instances) => ("protect", driver.protect(instances, true)),
        };
        self.answer(name, request).await
    }

    /// Waits for the answer to a request. Reports a provider that is silent for long, so that the
    /// tasks of the pool do not wait for the end of the request.
    async fn answer<T>(&mut self, name: &str, mut request: BoxFuture<'_, T>) -> T {
        self.began = Instant::now();
        if let Ok(answer) = tokio::time::timeout(SILENT_AFTER, &mut request).await {
            return answer;
        }
        let hint = silence_hint(self.driver.kind());
        tracing::warn!(pool = self.pool, request = name, hint, "the provider of the pool does not answer");
        self.report_failure(format!("has not answered `{name}`"), hint, 0);
        request.await
    }

    /// A provider that rejects more instances will not create them later either, for example
    /// because of a quota. The next description tells the leader, so that other pools get the work.
    fn note_rejection(&mut self, order: &Order, result: &Result<(), DriverError>) {
        let Order::SetDesired(desired) = order else { return };
        let is_more = self.last.as_ref().is_none_or(|group| *desired > group.desired);
        match result {
            Ok(()) => self.rejections = 0,
            Err(error) if is_more && !error.is_transient() => {
                self.rejections += 1;
                if self.rejections >= REJECTIONS {
                    self.rejected = Some(error.to_string());
                }
            }
            Err(_) => {}
        }
    }

    /// Reports a machine that was not terminated. The leader repeats the order later, less and less
    /// often.
    fn not_terminated(&mut self, instance: String, error: &DriverError) {
        tracing::warn!(
            pool = self.pool, instance, %error, hint = error.hint(self.driver.kind()),
            "the provider did not terminate a machine, so it still runs; the order is repeated later"
        );
        let (pool, reason) = (self.pool.clone(), error.to_string());
        self.leader.send(ToLeader::Input(Input::NotTerminated { pool, instance, reason }));
        self.due = self.due.min(Instant::now() + LOOK_AFTER_ORDER);
    }

    /// Logs a failed request to hold or to protect machines. The leader repeats it. Other orders do
    /// not depend on it.
    fn care_failed(&mut self, error: &DriverError) {
        self.care_failures += 1;
        if self.care_failures.is_power_of_two() {
            tracing::warn!(
                pool = self.pool, %error, hint = error.hint(self.driver.kind()), times = self.care_failures,
                "the provider may terminate machines with running tasks; the request is repeated"
            );
        }
    }

    /// A request succeeded. A provider that describes its group but rejects every other size has
    /// not recovered.
    fn succeeded(&mut self) {
        if self.order_failed.is_some() {
            return;
        }
        if self.failures > 0 {
            tracing::info!(pool = self.pool, "the provider of the pool responds again");
        }
        self.failures = 0;
    }

    /// Reacts to a failed order. The group is still read, unless the provider does not answer: the
    /// leader must see what happens to the instances.
    fn pause(&mut self, error: &DriverError) {
        let wait = self.failed(error);
        let now = Instant::now();
        self.due = match () {
            () if error.is_transient() => now + wait,
            () if self.rejected.is_some() => now,
            () => self.due.min(now + LOOK_EVERY),
        };
    }

    /// Reports a failure to the leader and returns the delay before the next call. Logs the first
    /// failure and then each time the number of failures has doubled.
    fn failed(&mut self, error: &DriverError) -> Duration {
        let wait = Backoff::new(BACK_OFF_FIRST, BACK_OFF_LAST).pause_after(self.failures);
        let wait = match error {
            DriverError::Throttled { after: Some(after), .. } => wait.max((*after).min(ASKED_LAST)),
            _ => wait,
        };
        self.failures += 1;
        if self.failures.is_power_of_two() {
            tracing::warn!(
                pool = self.pool, %error, hint = error.hint(self.driver.kind()), times = self.failures,
                retry_in_s = wait.as_secs(),
                "provider request failed; the pool is not scaled until the retry"
            );
        }
        let for_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        self.report_failure(format!("failed: {error}"), error.hint(self.driver.kind()), for_ms);
        wait
    }

    /// Tells the leader that the last request failed or is not answered.
    fn report_failure(&self, reason: String, hint: &'static str, for_ms: u64) {
        let ago_ms = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        let request = FailedRequest { reason, hint, ago_ms, for_ms };
        self.leader.send(ToLeader::Input(Input::Trouble { pool: self.pool.clone(), request }));
    }

    /// Logs each warning once, and again if it returns.
    fn log_warnings(&mut self, warnings: &[String]) {
        for warning in warnings.iter().filter(|warning| !self.warned.contains(warning)) {
            tracing::warn!(pool = self.pool, warning, "the provider's group may disturb the pool");
        }
        self.warned = warnings.to_vec();
    }
}

fn leads(leadership: &watch::Receiver<Leadership>) -> bool {
    leadership.borrow().is_ready
}

#[cfg(test)]
#[path = "provider_loop_test.rs"]
mod tests;
