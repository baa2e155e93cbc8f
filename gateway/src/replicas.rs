//! The replicas of a service, and which of them gets the next call.

use crate::endpoint::Endpoint;
use crate::recent::{Ending, Recent};
use muster_documents::services::gateway::{EndpointDoc, GatewayServiceDoc, ReplicaCallsDoc};
use muster_model::values::backoff::Backoff;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Number of errors in a row that open the breaker of a replica.
const ERRORS_TO_OPEN: u32 = 5;
/// Most copies of requests that are open for a service. Further requests are not copied.
const COPIES_MAX: u32 = 64;
/// A call without an answer is suspicious after this many times the usual wait, and at least after this time.
const SILENCE: (u32, Duration) = (4, Duration::from_millis(250));
/// How long a silent replica is avoided, unless it answers. A frozen worker is lost by then.
const AVOID_FOR: Duration = Duration::from_secs(15);
/// It counts as having this many more open calls. So it still gets calls when the others are busy.
const AVOID_BY: u32 = 4;
/// How long an answer and a failed connection say something about the way to the replicas.
const ANSWER_COUNTS: Duration = Duration::from_secs(10);
const UNREACHABLE_COUNTS: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Group {
    Stable,
    Canary,
    Shadow,
    /// It gets no calls, but keeps the open ones: it may miss its checks because it works on them.
    Unhealthy,
    /// No longer in the table. Its connections are cut at this time.
    Left(Instant),
}

struct Slot {
    endpoint: Arc<Endpoint>,
    group: Group,
    outstanding: u32,
    /// Number of its last call among those of the service.
    turn: u64,
    errors_in_a_row: u32,
    /// While the breaker is open, it gets calls only if no other replica is left.
    open_until: Option<Instant>,
    /// The head of its last good answer.
    answered: Option<Instant>,
    /// Since then: the last call that ended in a long silence, and the last one without a connection.
    silent: Option<Instant>,
    unreachable: Option<Instant>,
    recent: Recent,
}

fn is_recent(at: Option<Instant>, within: Duration, now: Instant) -> bool {
    at.is_some_and(|at| now.duration_since(at) < within)
}

impl Slot {
    fn fits(&self, group: Group, only: Option<u32>) -> bool {
        self.group == group && only.is_none_or(|revision| revision == self.endpoint.doc.revision)
    }

    fn is_open(&self, now: Instant) -> bool {
        self.open_until.is_some_and(|until| now < until)
    }

    /// For 1 s, and twice as long after each further error, up to 16 s.
    fn open(&mut self, now: Instant) {
        let backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(16));
        let doublings = self.errors_in_a_row.saturating_sub(ERRORS_TO_OPEN);
        self.open_until = Some(now + backoff.pause_after(doublings));
    }
}

/// How a call went.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Good,
    Bad,
    /// No connection. This opens the breaker at once.
    Unreachable,
}

/// What recent calls say about the replicas of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    Answers,
    /// None of them accepts a connection.
    Unreachable,
    Unknown,
}

#[derive(Default)]
pub(crate) struct Replicas {
    slots: Vec<Slot>,
    concurrency: u32,
    drain: Duration,
    /// The tokens of the replicas that get `finish` instead of `drain`.
    surplus: Vec<u64>,
    finish: Duration,
    weight: u32,
    /// Each request adds `weight`, and a call of the canary costs 100.
    credit: u32,
    turns: u64,
    /// Moving mean of the time until the head of a good answer.
    usual: Duration,
}

impl Replicas {
    pub fn update(&mut self, doc: &GatewayServiceDoc, threads: usize, now: Instant) {
        self.concurrency = doc.traffic.concurrency;
        // The worker waits at least 1 s too.
        self.drain = Duration::from_millis(doc.drain_ms.clamp(1_000, u64::from(u32::MAX)));
        self.surplus.clone_from(&doc.surplus);
        self.finish = Duration::from_millis(doc.traffic.timeout_ms.min(u64::from(u32::MAX))).max(self.drain);
        self.weight = doc.canary.as_ref().map_or(0, |canary| canary.weight.min(100));
        let mut listed: Vec<(&EndpointDoc, Group)> =
            doc.endpoints.iter().map(|endpoint| (endpoint, Group::Stable)).collect();
        if let Some(canary) = &doc.canary {
            let group = if canary.shadow { Group::Shadow } else { Group::Canary };
            listed.extend(canary.endpoints.iter().map(|endpoint| (endpoint, group)));
        }
        self.set(listed, &doc.unhealthy, threads, now);
    }

    pub fn remove_all(&mut self, now: Instant) {
        self.set(Vec::new(), &[], 0, now);
    }

    fn set(
        &mut self,
        mut listed: Vec<(&EndpointDoc, Group)>,
        unhealthy: &[u64],
        threads: usize,
        now: Instant,
    ) {
        for slot in &mut self.slots {
            let known = &slot.endpoint.doc;
            let at = listed.iter().position(|(doc, _)| {
                (doc.job, doc.token) == (known.job, known.token) && doc.address == known.address
            });
            slot.group = match (at, slot.group) {
                (Some(at), _) => listed.swap_remove(at).1,
                (None, _) if unhealthy.contains(&known.token) => Group::Unhealthy,
                (None, Group::Left(cut)) => Group::Left(cut),
                (None, _) if self.surplus.contains(&known.token) => Group::Left(now + self.finish),
                (None, _) => Group::Left(now + self.drain),
            };
            slot.endpoint.set_left(at.is_none());
            if !matches!(slot.group, Group::Left(_)) {
                slot.endpoint.is_unhealthy.store(at.is_none(), Ordering::Relaxed);
            }
        }
        self.slots.extend(listed.into_iter().map(|(doc, group)| Slot {
            endpoint: Arc::new(Endpoint::new(doc, threads)),
            group,
            outstanding: 0,
            turn: 0,
            errors_in_a_row: 0,
            open_until: None,
            answered: None,
            silent: None,
            unreachable: None,
            recent: Recent::default(),
        }));
    }

    /// Closes idle connections, and all those of replicas whose drain time is over.
    pub fn tidy(&mut self, now: Instant) {
        self.slots.retain(|slot| {
            slot.endpoint.close_idle(now);
            let is_over = matches!(slot.group, Group::Left(cut) if cut <= now);
            if is_over {
                slot.endpoint.cut.cancel();
            }
            !is_over
        });
    }

    /// Whether it has none, not even one that has left.
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    fn of(&self, group: Group) -> impl Iterator<Item = &Slot> {
        self.slots.iter().filter(move |slot| slot.group == group)
    }

    /// The group for repeated calls, and for those that the canary does not get.
    fn main_group(&self) -> Group {
        if self.of(Group::Stable).next().is_some() { Group::Stable } else { Group::Canary }
    }

    /// Whether a replica that is not among these jobs could answer.
    pub fn has_other(&self, tried: &[u64], only: Option<u32>) -> bool {
        let group = if only.is_some() { Group::Stable } else { self.main_group() };
        self.slots.iter().any(|slot| slot.fits(group, only) && !tried.contains(&slot.endpoint.doc.job))
    }

    /// Whether a request asks for one revision, and only others serve.
    pub fn is_replaced(&self, only: Option<u32>) -> bool {
        only.is_some() && self.of(Group::Stable).next().is_some() && !self.has_other(&[], only)
    }

    /// The numbers of replicas in the table, and of those with an open breaker.
    pub fn count(&self, now: Instant) -> (u64, u64) {
        self.listed().fold((0, 0), |(all, open), slot| (all + 1, open + u64::from(slot.is_open(now))))
    }

    fn listed(&self) -> impl Iterator<Item = &Slot> {
        self.slots.iter().filter(|slot| !matches!(slot.group, Group::Unhealthy | Group::Left(_)))
    }

    pub fn recent_calls(&self, now: Instant) -> Vec<ReplicaCallsDoc> {
        self.listed().filter_map(|slot| slot.recent.doc(slot.endpoint.doc.job, now)).collect()
    }

    pub fn note_end(&mut self, endpoint: &Arc<Endpoint>, ending: Ending, started: Instant, now: Instant) {
        if let Some(slot) = self.slot(endpoint) {
            slot.recent.add(ending, started, now);
        }
    }

    fn take_of(
        &mut self,
        group: Group,
        tried: &[u64],
        only: Option<u32>,
        now: Instant,
    ) -> Option<Arc<Endpoint>> {
        let concurrency = self.concurrency;
        let is_full = |slot: &Slot| concurrency != 0 && slot.outstanding >= concurrency;
        // A canary has no breaker, because the verdict has to see its errors.
        let slot = self.slots.iter_mut().filter(|slot| slot.fits(group, only)).min_by_key(|slot| {
            let is_open = group == Group::Stable && slot.is_open(now);
            let is_avoided = group == Group::Stable && is_recent(slot.silent, AVOID_FOR, now);
            let load = slot.outstanding + if is_avoided { AVOID_BY } else { 0 };
            (tried.contains(&slot.endpoint.doc.job), is_open, is_full(slot), load, slot.turn)
        })?;
        if is_full(slot) {
            return None;
        }
        if slot.open_until.is_some() {
            // This call is the trial. Others stay away until it has succeeded.
            slot.open(now);
        }
        self.turns += 1;
        slot.turn = self.turns;
        slot.outstanding += 1;
        Some(slot.endpoint.clone())
    }

    /// The replica for a call, if one has room. `tried` are the jobs that have failed for this request.
    /// A call for `only` one revision never goes to a canary, and does not count for its weight.
    pub fn take(&mut self, tried: &[u64], only: Option<u32>, now: Instant) -> Option<Arc<Endpoint>> {
        if only.is_some() {
            return self.take_of(Group::Stable, tried, only, now);
        }
        let is_split = tried.is_empty() && self.weight > 0 && self.of(Group::Canary).next().is_some();
        if is_split
            && self.credit + self.weight >= 100
            && let Some(endpoint) = self.take_of(Group::Canary, tried, None, now)
        {
            self.credit = self.credit + self.weight - 100;
            return Some(endpoint);
        }
        let endpoint = self.take_of(self.main_group(), tried, None, now)?;
        if is_split {
            self.credit = (self.credit + self.weight).min(99);
        }
        Some(endpoint)
    }

    /// The replica for the copy of a request, if this one is to be copied.
    pub fn take_shadow(&mut self, now: Instant) -> Option<Arc<Endpoint>> {
        self.of(Group::Shadow).next()?;
        self.credit += self.weight;
        self.credit = self.credit.checked_sub(100)?;
        if self.of(Group::Shadow).map(|slot| slot.outstanding).sum::<u32>() >= COPIES_MAX {
            return None;
        }
        self.take_of(Group::Shadow, &[], None, now)
    }

    fn slot(&mut self, endpoint: &Arc<Endpoint>) -> Option<&mut Slot> {
        self.slots.iter_mut().find(|slot| Arc::ptr_eq(&slot.endpoint, endpoint))
    }

    pub fn give_back(&mut self, endpoint: &Arc<Endpoint>) {
        if let Some(slot) = self.slot(endpoint) {
            slot.outstanding -= 1;
        }
    }

    /// A good answer has begun after this time.
    pub fn note_wait(&mut self, took: Duration) {
        self.usual = if self.usual.is_zero() { took } else { (self.usual * 15 + took) / 16 };
    }

    /// A call has timed out or was given up. Its machine may be frozen, unless it has answered others.
    pub fn note_silence(&mut self, endpoint: &Arc<Endpoint>, started: Instant, now: Instant) {
        if now.duration_since(started) >= (self.usual * SILENCE.0).max(SILENCE.1)
            && let Some(slot) = self.slot(endpoint)
            && slot.answered.is_none_or(|answered| answered <= started)
        {
            slot.silent = Some(now);
        }
    }

    pub fn reach(&self, now: Instant) -> Reach {
        let mut main = self.of(self.main_group()).peekable();
        if main.peek().is_some() && main.all(|slot| is_recent(slot.unreachable, UNREACHABLE_COUNTS, now)) {
            Reach::Unreachable
        } else if self.slots.iter().any(|slot| is_recent(slot.answered, ANSWER_COUNTS, now)) {
            Reach::Answers
        } else {
            Reach::Unknown
        }
    }

    pub fn note(&mut self, endpoint: &Arc<Endpoint>, outcome: Outcome, now: Instant) {
        let Some(slot) = self.slot(endpoint) else { return };
        slot.errors_in_a_row = match outcome {
            Outcome::Good => 0,
            Outcome::Bad => slot.errors_in_a_row.saturating_add(1),
            Outcome::Unreachable => slot.errors_in_a_row.saturating_add(1).max(ERRORS_TO_OPEN),
        };
        match outcome {
            Outcome::Good => (slot.answered, slot.silent, slot.unreachable) = (Some(now), None, None),
            Outcome::Bad => slot.unreachable = None,
            Outcome::Unreachable => slot.unreachable = Some(now),
        }
        slot.open_until = None;
        if slot.errors_in_a_row >= ERRORS_TO_OPEN {
            slot.open(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::services::gateway::GatewayCanaryDoc;

    fn replicas(stable: &[u64], canary: &[u64], weight: u32) -> Replicas {
        let docs = |jobs: &[u64]| -> Vec<EndpointDoc> {
            jobs.iter().map(|job| EndpointDoc { job: *job, ..EndpointDoc::default() }).collect()
        };
        let canary = Some(GatewayCanaryDoc { weight, shadow: false, endpoints: docs(canary) });
        let doc = GatewayServiceDoc { endpoints: docs(stable), canary, ..GatewayServiceDoc::default() };
        let mut replicas = Replicas::default();
        replicas.update(&doc, 1, Instant::now());
        replicas
    }

    /// Makes calls one after the other, of which those of job 9 fail. Returns their number.
    fn bad_calls(replicas: &mut Replicas, count: usize, now: Instant) -> usize {
        let mut bad = 0;
        for _ in 0..count {
            let endpoint = replicas.take(&[], None, now).unwrap();
            let is_bad = endpoint.doc.job == 9;
            replicas.note(&endpoint, if is_bad { Outcome::Bad } else { Outcome::Good }, now);
            replicas.give_back(&endpoint);
            bad += usize::from(is_bad);
        }
        bad
    }

    #[test]
    fn the_replica_with_the_fewest_open_calls_is_next() {
        let (mut replicas, now) = (replicas(&[1, 2], &[], 0), Instant::now());
        let _slow = replicas.take(&[], None, now).unwrap();
        for _ in 0..3 {
            let fast = replicas.take(&[], None, now).unwrap();
            assert_eq!(fast.doc.job, 2);
            replicas.give_back(&fast);
        }
    }

    #[test]
    fn a_canary_gets_its_exact_weight_whatever_its_errors() {
        let now = Instant::now();
        assert_eq!(bad_calls(&mut replicas(&[1, 2], &[9], 10), 10, now), 1);
        assert_eq!(bad_calls(&mut replicas(&[1, 2], &[9], 35), 100, now), 35);
        assert_eq!(bad_calls(&mut replicas(&[1], &[8, 9], 100), 100, now), 50);
        assert_eq!(bad_calls(&mut replicas(&[1], &[], 50), 10, now), 0);
        assert_eq!(bad_calls(&mut replicas(&[], &[9], 10), 10, now), 10);
    }

    #[test]
    fn an_open_breaker_allows_one_trial_and_never_rejects() {
        let (mut two, now) = (replicas(&[1, 9], &[], 0), Instant::now());
        assert_eq!(bad_calls(&mut two, 100, now), 5);
        assert_eq!(bad_calls(&mut two, 100, now + Duration::from_secs(1)), 1);
        assert_eq!(bad_calls(&mut replicas(&[9], &[], 0), 100, now), 100);
    }

    #[test]
    fn a_replica_that_was_silent_for_long_is_avoided_while_the_others_have_little_to_do() {
        let (mut two, start) = (replicas(&[9, 1], &[], 0), Instant::now());
        let frozen = two.take(&[], None, start).unwrap();
        two.give_back(&frozen);
        two.note_wait(Duration::from_secs(1));
        two.note_silence(&frozen, start, start + Duration::from_secs(3));
        assert_eq!(bad_calls(&mut two, 2, start), 1, "the client was impatient");

        let now = start + Duration::from_secs(4);
        two.note_silence(&frozen, start, now);
        assert_eq!(bad_calls(&mut two, 20, now), 0);
        assert_eq!(bad_calls(&mut two, 2, now + AVOID_FOR), 1);
        let jobs: Vec<u64> = (0..5).map(|_| two.take(&[], None, now).unwrap().doc.job).collect();
        assert_eq!(jobs, [1, 1, 1, 1, 9]);
    }

    #[test]
    fn a_service_is_unreachable_only_while_all_its_replicas_are() {
        let (mut two, now) = (replicas(&[1, 2], &[], 0), Instant::now());
        let [first, second] = [(); 2].map(|()| two.take(&[], None, now).unwrap());
        two.note(&first, Outcome::Unreachable, now);
        assert_eq!(two.reach(now), Reach::Unknown);
        two.note(&second, Outcome::Unreachable, now);
        assert_eq!(two.reach(now), Reach::Unreachable);
        assert_eq!(two.reach(now + UNREACHABLE_COUNTS), Reach::Unknown);
        two.note(&second, Outcome::Good, now);
        assert_eq!(two.reach(now), Reach::Answers);
    }

    #[test]
    fn unhealthy_replica_keeps_its_open_calls_until_it_is_stopped() {
        let (mut one, now) = (replicas(&[1], &[], 0), Instant::now());
        let busy = one.take(&[], None, now).unwrap();
        for (unhealthy, is_cut) in [(vec![busy.doc.token], false), (Vec::new(), true)] {
            one.update(&GatewayServiceDoc { unhealthy, ..GatewayServiceDoc::default() }, 1, now);
            one.tidy(now + Duration::from_secs(100));
            assert!(one.take(&[], None, now).is_none() && busy.is_unhealthy.load(Ordering::Relaxed));
            assert_eq!(busy.cut.is_cancelled(), is_cut);
        }
    }
}
