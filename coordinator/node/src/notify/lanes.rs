//! The loop of the leader. Each receiver has a lane that sends its deliveries in order, so a dead receiver
//! delays no other one. A delivery leaves the outbox only with a log entry after its receiver has accepted
//! it. A new leader therefore repeats what is not acknowledged.

use super::sender::Sender;
use crate::forward::Forward;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use muster_model::automation::notify::{Delivery, FailedTry, NotifyChange, Receiver};
use muster_model::command::Command;
use muster_model::time::{Stamp, Wall};
use muster_model::values::backoff::Backoff;
use muster_raft::Role;
use muster_state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Maximum number of lanes that send at the same time. Those that have failed before get half of them.
const LANES_MAX: usize = 256;
/// Maximum number of deliveries, and the time after which a lane acknowledges them.
const TURN_MAX: usize = 256;
const TURN: Duration = Duration::from_secs(1);
/// Interval between two looks at an idle log, and the shortest one at a busy log.
const LOOK: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(50);
/// Longest time between two tries.
const BACKOFF_MAX: Duration = Duration::from_secs(300);
/// Slack accepts one message per second, and may drop those of a burst.
const SLACK_PACE: Duration = Duration::from_secs(1);

/// The time after this number of failed tries until the next one: 1 s, then doubled.
fn backoff(tries: u32) -> Duration {
    Backoff::new(Duration::from_secs(1), BACKOFF_MAX).pause_after(tries.saturating_sub(1))
}

fn leads(forward: &Forward) -> bool {
    forward.node().status().borrow().role == Role::Leader
}

fn command(change: NotifyChange) -> Command {
    Command::ChangeNotify { request: None, change: Box::new(change) }
}

/// What the leader knows about the receivers. A new leader tries each one at once.
#[derive(Default)]
struct Lanes {
    busy: BTreeSet<Receiver>,
    /// When a receiver that has failed, or is paced, is tried again.
    paused: BTreeMap<Receiver, Instant>,
}

impl Lanes {
    /// Marks the receivers that have deliveries and may be tried now as busy, and returns them. The oldest
    /// deliveries come first.
    fn start(&mut self, state: &State, now: Instant) -> Vec<Receiver> {
        if state.notifications().head().is_paused {
            return Vec::new();
        }
        let all = state.notifications().lanes();
        self.paused.retain(|receiver, until| *until > now || all.contains_key(receiver));
        let is_due = |receiver: &Receiver| {
            !self.busy.contains(receiver) && self.paused.get(receiver).is_none_or(|until| *until <= now)
        };
        let mut due: Vec<_> = all.iter().filter(|(receiver, _)| is_due(receiver)).collect();
        due.sort_unstable_by_key(|(_, lane)| lane.first().copied());
        let mut started = Vec::new();
        for (receiver, _) in due {
            let limit = if self.paused.contains_key(receiver) { LANES_MAX / 2 } else { LANES_MAX };
            if self.busy.len() < limit {
                self.busy.insert(receiver.clone());
                started.push(receiver.clone());
            }
        }
        started
    }

    fn end(&mut self, receiver: Receiver, pause: Option<Duration>) {
        self.busy.remove(&receiver);
        match pause {
            Some(pause) => self.paused.insert(receiver, Instant::now() + pause),
            None => self.paused.remove(&receiver),
        };
    }
}

/// Delivers while this member leads. It has no end of its own.
pub async fn run(forward: Forward, sender: Sender) {
    let mut applied = forward.node().applied();
    let (mut lanes, mut turns) = (Lanes::default(), FuturesUnordered::new());
    let mut looked = Instant::now();
    loop {
        if leads(&forward) {
            let sinks = sender.sinks();
            if forward.read(|state| state.notifications().head().lineage != sinks) {
                let _ = forward.one(command(NotifyChange::SetLineage(sinks))).await;
            }
            let now = Instant::now();
            for receiver in forward.read(|state| lanes.start(state, now)) {
                turns.push(turn(&forward, &sender, receiver));
            }
            if now.duration_since(looked) >= LOOK {
                looked = now;
                let wall = Wall(muster_storage::util::clock::wall_ms());
                if forward.read_now(|state, tick| state.needs_look(Stamp { wall, tick })) {
                    // After an error, it is still due at the next look.
                    let _ = forward.one(command(NotifyChange::Look)).await;
                }
            }
        } else {
            lanes.paused.clear();
        }
        let changed = async {
            sleep(PAUSE).await;
            let _ = timeout(LOOK, applied.changed()).await;
        };
        tokio::pin!(changed);
        // Lanes with a long queue continue at once, unless so many receivers wait that a look is expensive.
        let is_cheap = lanes.busy.len() + lanes.paused.len() < LANES_MAX / 8;
        loop {
            tokio::select! {
                () = &mut changed => break,
                Some((receiver, pause)) = turns.next() => {
                    lanes.end(receiver, pause);
                    if is_cheap {
                        break;
                    }
                }
            }
        }
    }
}

/// Sends the oldest deliveries of a receiver until one fails, and records the results. Returns how long the
/// receiver is left alone.
async fn turn(forward: &Forward, sender: &Sender, receiver: Receiver) -> (Receiver, Option<Duration>) {
    let oldest: Vec<(u64, Delivery, String)> = forward.read(|state| {
        let notify = state.notifications();
        let numbers = notify.lanes().get(&receiver).into_iter().flatten().take(TURN_MAX);
        let found = numbers.filter_map(|number| Some((*number, notify.waiting().get(number)?)));
        let namespace = |delivery: &Delivery| state.namespace_of_message(&delivery.message).to_owned();
        found.map(|(number, delivery)| (number, delivery.clone(), namespace(delivery))).collect()
    });
    let (began, mut delivered, mut failed, mut pause) = (Instant::now(), Vec::new(), None, None);
    let pace = matches!(receiver, Receiver::Slack(_)).then_some(SLACK_PACE);
    for (number, delivery, namespace) in oldest {
        if let Err(error) = sender.send(&delivery, &namespace).await {
            let (reason, is_final, tries) = (error.reason, error.is_final, delivery.tries.saturating_add(1));
            if tries.is_power_of_two() {
                let then = if is_final { "given up" } else { "tried again" };
                tracing::warn!(%receiver, %reason, tries, "cannot deliver a notification; it is {then}; see `muster notify deliveries`");
            }
            pause = (!is_final).then(|| backoff(tries).max(error.retry_after));
            failed = Some(FailedTry { delivery: number, error: reason, is_final });
            break;
        }
        delivered.push(number);
        if pace.is_some() || began.elapsed() >= TURN || !leads(forward) {
            break;
        }
    }
    if let Some(first) = delivered.first().copied()
        && let Err(error) = sender.finish(&receiver).await
    {
        delivered.clear();
        pause = Some(BACKOFF_MAX);
        failed = Some(FailedTry { delivery: first, error: error.reason, is_final: false });
    }
    // Without the entry, the next turn would send the same messages.
    let tried = command(NotifyChange::Tried { delivered, failed });
    while forward.one(tried.clone()).await.is_err() && leads(forward) {
        sleep(LOOK).await;
    }
    (receiver, pause.or(pace))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notify_backoff_doubles_up_to_five_minutes() {
        assert_eq!(
            [1, 2, 3, 9, 10, u32::MAX].map(|tries| backoff(tries).as_secs()),
            [1, 2, 4, 256, 300, 300]
        );
    }

    #[test]
    fn slack_pace_outlasts_an_empty_lane() {
        let (mut lanes, now) = (Lanes::default(), Instant::now());
        lanes.end(Receiver::Slack(String::new()), Some(SLACK_PACE));
        assert!(lanes.start(&State::new(), now).is_empty());
        assert_eq!(lanes.paused.len(), 1);
    }
}
