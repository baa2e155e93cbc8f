//! How many replicas the load needs. The number rises at once, and falls to the highest one that was needed
//! during `down_after`. A time without complete measurements counts as needing the current number.

use super::load::Demand;
use super::situation::{ReplicaView, Situation, range, ruling};
use muster_expr::calendar::Calendar;
use muster_model::services::service::{Scaling, ScheduledMinimum};
use muster_model::time::{Tick, Wall};
use muster_model::values::duration::Millis;
use std::collections::BTreeMap;

/// For this long after a replica became ready, reported waits may be from before, ms.
const QUEUE_SETTLES_MS: u64 = 3_000;
/// The same for the use of its GPUs, which workers measure every five seconds, ms.
const GPU_SETTLES_MS: u64 = 10_000;
/// A GPU with less use is idle, in thousandths.
const GPU_IDLE_PERMILLE: u32 = 20;

/// What was measured.
#[derive(Debug, Clone, Copy, Default)]
pub struct Signals {
    pub demand: Demand,
    /// `None` until the leader has learned the time.
    pub wall: Option<Wall>,
}

/// A number of replicas, and why they are needed.
type Need = (u32, String);

/// The recent needs of one service.
#[derive(Debug, Default)]
pub struct Autoscaler {
    /// When and why each number of replicas was last needed.
    needed: BTreeMap<u32, (Tick, String)>,
    /// The number in the state at the last look.
    seen: Option<u32>,
    /// The minimum by the schedule, and the time for which it was computed.
    scheduled: Option<(Wall, u32)>,
}

impl Autoscaler {
    /// The number of replicas that the service should have now, and why.
    pub fn wanted(&mut self, situation: &Situation<'_>, signals: Signals) -> Need {
        let (service, now) = (situation.service, situation.now);
        let Some(revision) = ruling(service).and_then(|number| situation.revisions.get(&number)) else {
            return (0, "no revision is deployed".to_owned());
        };
        let (scaling, (min, max)) = (&revision.spec.scaling, range(service, revision));
        let by_hand = if service.range.is_some() { ", set by `muster service scale`" } else { "" };
        if min == max {
            *self = Self::default();
            return (min, format!("a fixed number{by_hand}"));
        }
        let (needs, is_complete) = self.needs(situation, scaling, min, signals);
        // A new leader, a rollout or a user has set a number whose history is unknown.
        if !is_complete || self.seen < Some(service.wanted) {
            self.needed.insert(service.wanted, (now, service.wanted_because.clone()));
        }
        self.seen = Some(service.wanted);
        for (count, because) in needs {
            self.needed.insert(count.min(max), (now, because));
        }
        self.needed.retain(|_, (at, _)| *at >= now || now.since(*at) < scaling.down_after_ms);
        match self.needed.last_key_value() {
            Some((count, _)) if *count > max => (max, format!("the maximum{by_hand}")),
            Some((count, (_, because))) if *count > min => (*count, because.clone()),
            _ if min == 0 => (0, format!("no request for {}", Millis(scaling.down_after_ms))),
            _ => (min, format!("the minimum{by_hand}")),
        }
    }

    /// What each rule needs now, and whether all of them have their measurements.
    fn needs(
        &mut self,
        situation: &Situation<'_>,
        scaling: &Scaling,
        min: u32,
        signals: Signals,
    ) -> (Vec<Need>, bool) {
        let (demand, wanted) = (signals.demand, situation.service.wanted);
        let ready: Vec<&ReplicaView> = situation.replicas.iter().filter(|it| it.is_ready()).collect();
        let has_requests = demand.in_flight_milli > 0;
        let uses_gateways = min == 0 || scaling.in_flight_milli.is_some() || scaling.queue_time_ms.is_some();
        let mut is_complete = demand.is_complete || !uses_gateways;
        let mut needs = vec![(u32::from(has_requests), "there are requests".to_owned())];
        let replicas = |load: u64, each: u64| u32::try_from(load.div_ceil(each.max(1))).unwrap_or(u32::MAX);
        if let Some(aim) = scaling.in_flight_milli {
            let (load, each) = (demand.in_flight_milli as f64 / 1e3, aim as f64 / 1e3);
            let noun = if demand.in_flight_milli == 1_000 { "request" } else { "requests" };
            let because = format!("{load} {noun} in flight, and the aim is {each} for each replica");
            needs.push((replicas(demand.in_flight_milli, aim), because));
        }
        if let Some(limit_ms) = scaling.queue_time_ms.filter(|_| has_requests) {
            let settled = ready.iter().filter(|it| it.is_ready_for(situation.now, QUEUE_SETTLES_MS)).count();
            let waited_ms = demand.queue_time_ms;
            let count = if waited_ms > limit_ms && settled >= wanted as usize {
                wanted.saturating_add(1)
            } else if waited_ms > limit_ms / 2 {
                wanted
            } else if scaling.in_flight_milli.is_none() && scaling.gpu_percent.is_none() {
                // A short wait does not say how many replicas are spare.
                wanted.saturating_sub(1)
            } else {
                0
            };
            needs.push((count, format!("requests wait for {waited_ms} ms, and the limit is {limit_ms} ms")));
        }
        if let Some(percent) = scaling.gpu_percent {
            let settled = ready.iter().filter(|it| it.is_ready_for(situation.now, GPU_SETTLES_MS));
            let uses: Vec<u32> = settled.filter_map(|it| it.gpu_permille).collect();
            let has_no_load = demand.is_complete && !has_requests;
            is_complete &= uses.len() >= ready.len().max(wanted as usize) || has_no_load;
            let sum: u64 = uses.iter().filter(|it| **it >= GPU_IDLE_PERMILLE).map(|it| u64::from(*it)).sum();
            let mean = sum / uses.len().max(1) as u64 / 10;
            let because = format!("the GPUs are used to {mean} %, and the aim is {percent} %");
            needs.push((replicas(sum, u64::from(percent) * 10), because));
        }
        match signals.wall {
            _ if scaling.schedule.is_empty() => {}
            Some(wall) => {
                let known = self.scheduled.filter(|(at, _)| *at == wall);
                let known = known.unwrap_or_else(|| (wall, scheduled(&scaling.schedule, wall)));
                self.scheduled = Some(known);
                needs.push((known.1, "the schedule".to_owned()));
            }
            None => is_complete = false,
        }
        (needs, is_complete)
    }
}

/// The highest minimum of the entries that hold at this time.
fn scheduled(schedule: &[ScheduledMinimum], wall: Wall) -> u32 {
    let holds = |entry: &&ScheduledMinimum| {
        let from = Wall(wall.0.saturating_sub_unsigned(entry.for_ms));
        let date = Calendar::new(&entry.cron, &entry.timezone).ok().and_then(|calendar| calendar.after(from));
        date.is_some_and(|date| date <= wall)
    };
    schedule.iter().filter(holds).map(|entry| entry.min).max().unwrap_or(0)
}
