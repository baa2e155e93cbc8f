//! Whether the store fills: the free space of a directory over time, and the verdict. [`crate::store::outage`] takes
//! the samples, and the leader adds a count of the content. Out of scope: that count (`usage`), and the words of
//! the fault.

use muster_documents::{StoreContentDoc, StoreRoomDoc};
use muster_storage::disk_space::Space;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A store needs this much for the next saves of its trainings. A small one needs a quarter of its size.
const FREE_MIN: u64 = 10 << 30;
/// A large store is low with less than 1/20 free. Many disks that a store shares work well at 1/10.
const LOW_SHARE: u64 = 20;
/// Distance of the samples that are kept.
const SAMPLE_EVERY: Duration = Duration::from_mins(1);
/// A growth stays a fault for this long, because trainings save in bursts.
const HOLD: Duration = Duration::from_hours(1);
/// Interval between two counts, unless the free space changes much.
const COUNT_EVERY: Duration = Duration::from_hours(1);
/// The pause after a count is at least this many times its duration, so that counts load the store little.
const COUNT_PAUSE: u32 = 20;
const COUNT_PAUSE_MIN: Duration = Duration::from_secs(10);

/// A growth during `window` counts if it would fill the store within `horizon`.
#[derive(Debug, Clone, Copy)]
pub struct Trend {
    pub window: Duration,
    horizon: Duration,
}

/// A short window says little about the far future, and a long one misses a sudden flood.
pub const TRENDS: [Trend; 3] = [
    Trend { window: Duration::from_mins(10), horizon: Duration::from_hours(2) },
    Trend { window: Duration::from_hours(2), horizon: Duration::from_hours(24) },
    Trend { window: Duration::from_hours(2 * 24), horizon: Duration::from_hours(14 * 24) },
];

/// The bytes of the objects that were written during the window of each of [`TRENDS`].
pub type Written = [u64; TRENDS.len()];

/// The space of a store that is a directory. `None` for a bucket, and if the file system does not tell.
pub async fn space_of(url: &str) -> Option<Space> {
    let dir = PathBuf::from(url.strip_prefix("file://")?);
    let space = tokio::task::spawn_blocking(move || Space::of(&dir)).await.ok()?.ok()?;
    (space.total > 0).then_some(space)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RoomVerdict {
    #[default]
    Enough,
    /// The file system fills, but no count shows that the store is the cause. It may be a build on the same disk.
    Suspected,
    Fills,
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Instant,
    free: u64,
}

/// A growth that would fill the store soon.
#[derive(Debug, Clone, Copy)]
struct Growth {
    seen: Sample,
    /// The free bytes that were lost during its window.
    lost: u64,
    full_in: Duration,
}

/// The last count of the content.
#[derive(Debug)]
struct Count {
    ended: Sample,
    took: Duration,
    /// `None` if it has failed.
    content: Option<StoreContentDoc>,
    written: Written,
}

#[derive(Debug, Default)]
struct Gauge {
    space: Option<Space>,
    /// The oldest first.
    samples: VecDeque<Sample>,
    is_low: bool,
    is_full: bool,
    /// The last growth that the store itself has caused.
    growth: Option<Growth>,
    count: Option<Count>,
    verdict: RoomVerdict,
}

impl Gauge {
    fn record(&mut self, space: Option<Space>, is_full: bool, now: Instant) {
        self.space = space;
        self.is_full = is_full;
        if let Some(space) = space
            && self.samples.back().is_none_or(|last| now - last.at >= SAMPLE_EVERY)
        {
            self.samples.push_back(Sample { at: now, free: space.available });
        }
        while self.samples.get(1).is_some_and(|next| now - next.at >= TRENDS[TRENDS.len() - 1].window) {
            self.samples.pop_front();
        }
        self.judge(now);
    }

    fn judge(&mut self, now: Instant) {
        // An old count must not confirm the next growth.
        if self.verdict == RoomVerdict::Enough && !self.is_full {
            self.count.take_if(|count| now - count.ended.at >= COUNT_EVERY);
        }
        self.is_low = self.space.is_some_and(|space| is_low(space, self.is_low));
        let seen = self.sample(now);
        self.growth.take_if(|old| now - old.seen.at >= HOLD || seen.free > with_margin(old.seen.free));
        let mut is_suspected = false;
        // The longest window comes last, because its estimate is the best.
        for (number, trend) in TRENDS.into_iter().enumerate() {
            let Some(growth) = self.growth_of(trend, seen) else { continue };
            is_suspected = true;
            if self.count.as_ref().is_some_and(|count| count.written[number] >= growth.lost / 2) {
                self.growth = Some(growth);
            }
        }
        self.verdict = if self.is_low || self.growth.is_some() {
            RoomVerdict::Fills
        } else if is_suspected {
            RoomVerdict::Suspected
        } else {
            RoomVerdict::Enough
        };
    }

    fn sample(&self, at: Instant) -> Sample {
        Sample { at, free: self.space.map_or(0, |space| space.available) }
    }

    /// The slower half of the window gives the rate, so that one large upload is no trend.
    fn growth_of(&self, trend: Trend, seen: Sample) -> Option<Growth> {
        self.space?;
        let before = |ago: Duration| {
            let older = self.samples.partition_point(|sample| seen.at - sample.at >= ago);
            self.samples.get(older.checked_sub(1)?)
        };
        let first = before(trend.window)?;
        let middle = before(trend.window / 2)?;
        let rate = |from: &Sample, to: &Sample| {
            from.free.saturating_sub(to.free) as f64 / (to.at - from.at).as_secs_f64().max(1.0)
        };
        let bytes_per_second = rate(first, middle).min(rate(middle, &seen));
        // Without growth, the quotient is no duration.
        let full_in = Duration::try_from_secs_f64(seen.free as f64 / bytes_per_second).ok()?;
        (full_in < trend.horizon).then(|| Growth {
            seen,
            lost: first.free.saturating_sub(seen.free),
            full_in,
        })
    }

    fn needs_count(&self, now: Instant) -> bool {
        if self.verdict == RoomVerdict::Enough && !self.is_full {
            return false;
        }
        let Some(count) = &self.count else { return true };
        // A prune, or a new large job, outdates the advice. 1/200 of the size is noise in a full store.
        let much = (count.ended.free / 4).max(self.space.map_or(0, |space| space.total / 200));
        let is_outdated = count.content.is_none() || count.ended.free.abs_diff(self.sample(now).free) > much;
        let age = now - count.ended.at;
        age >= (count.took * COUNT_PAUSE).max(COUNT_PAUSE_MIN) && (is_outdated || age >= COUNT_EVERY)
    }

    fn document(&self) -> Option<StoreRoomDoc> {
        (self.is_full || self.verdict == RoomVerdict::Fills).then(|| StoreRoomDoc {
            full: self.is_full,
            free: self.space.map(|space| space.available),
            size: self.space.map(|space| space.total),
            full_in_seconds: self.growth.map(|growth| growth.full_in.as_secs()),
            content: self.count.as_ref().and_then(|count| count.content.clone()),
        })
    }
}

fn is_low(space: Space, was_low: bool) -> bool {
    let limit = (space.total / LOW_SHARE).max(FREE_MIN.min(space.total / 4));
    space.available < if was_low { with_margin(limit) } else { limit }
}

/// The hysteresis: a fault ends only with a quarter more space than it began with.
fn with_margin(bytes: u64) -> u64 {
    bytes.saturating_add(bytes / 4)
}

/// What this member knows about the room of the store, shared by all handles to it.
#[derive(Debug, Clone, Default)]
pub struct StoreRoom(Arc<Mutex<Gauge>>);

impl StoreRoom {
    /// Records a check at which the store has answered.
    pub(super) fn record(&self, space: Option<Space>, is_full: bool, now: Instant) {
        self.0.lock().record(space, is_full, now);
    }

    /// Records a count that began at `begun`. `content` is `None` if it has failed.
    pub fn record_count(&self, content: Option<StoreContentDoc>, written: Written, begun: Instant) {
        let mut gauge = self.0.lock();
        let now = Instant::now();
        gauge.count = Some(Count { ended: gauge.sample(now), took: now - begun, content, written });
        gauge.judge(now);
    }

    #[must_use]
    pub fn needs_count(&self) -> bool {
        self.0.lock().needs_count(Instant::now())
    }

    /// The space at the last check. `None` for a bucket.
    #[must_use]
    pub fn space(&self) -> Option<Space> {
        self.0.lock().space
    }

    #[must_use]
    pub fn verdict(&self) -> RoomVerdict {
        self.0.lock().verdict
    }

    /// `None` unless the store fills or is full. It has the jobs of all namespaces.
    #[must_use]
    pub fn document(&self) -> Option<StoreRoomDoc> {
        self.0.lock().document()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn store_room_is_low_by_share_and_by_bytes_with_hysteresis() {
        // Size and free space in GiB, whether it was low; whether it is.
        for (total, free, was_low, expected) in [
            (250, 20, false, false),
            (1_000, 60, false, false),
            (1_000, 49, false, true),
            (1_000, 60, true, true),
            (1_000, 63, true, false),
            (72, 14, false, false),
            (72, 9, false, true),
            (8, 3, false, false),
            (8, 1, false, true),
        ] {
            let space = Space { total: total * GIB, available: free * GIB };
            assert_eq!(is_low(space, was_low), expected, "{total} {free} {was_low}");
        }
    }

    /// A disk of 1,000 GiB with a clock.
    struct Disk {
        gauge: Gauge,
        now: Instant,
        free: u64,
    }

    impl Disk {
        fn new() -> Self {
            Self { gauge: Gauge::default(), now: Instant::now(), free: 500 * GIB }
        }

        fn lose(&mut self, minutes: u64, each_minute: u64) -> RoomVerdict {
            for _ in 0..minutes {
                self.now += SAMPLE_EVERY;
                self.free -= each_minute;
                self.gauge.record(Some(Space { total: 1_000 * GIB, available: self.free }), false, self.now);
            }
            self.gauge.verdict
        }

        fn count(&mut self, written: u64) -> RoomVerdict {
            let ended = self.gauge.sample(self.now);
            let content = Some(StoreContentDoc::default());
            self.gauge.count = Some(Count { ended, took: SAMPLE_EVERY, content, written: [written; 3] });
            self.gauge.judge(self.now);
            self.gauge.verdict
        }
    }

    #[test]
    fn store_room_growth_is_a_fault_only_if_the_store_causes_it() {
        let mut disk = Disk::new();
        assert_eq!(disk.lose(11, 5 * GIB), RoomVerdict::Suspected);
        assert!(disk.gauge.needs_count(disk.now));
        assert_eq!((disk.count(GIB), disk.gauge.document()), (RoomVerdict::Suspected, None));
        assert!(!disk.gauge.needs_count(disk.now + SAMPLE_EVERY));
        assert_eq!(disk.count(50 * GIB), RoomVerdict::Fills);
        assert_eq!(
            disk.gauge.document().and_then(|doc| doc.full_in_seconds).map(|s| s.div_ceil(60)),
            Some(89)
        );
        // A pause between saves does not end the fault, but a prune does.
        assert_eq!(disk.lose(30, 0), RoomVerdict::Fills);
        disk.free += 200 * GIB;
        assert_eq!(disk.lose(1, 0), RoomVerdict::Enough);
        assert!(!disk.gauge.needs_count(disk.now + COUNT_EVERY));
    }

    #[test]
    fn store_room_sees_a_slow_growth_days_ahead_and_no_trend_in_one_upload() {
        let mut disk = Disk::new();
        disk.lose(200, 0);
        disk.lose(1, 300 * GIB);
        assert!((0..200).all(|_| disk.lose(1, 0) == RoomVerdict::Enough));

        let mut disk = Disk::new();
        assert_eq!(disk.lose(3 * 24 * 60, GIB / 32), RoomVerdict::Suspected);
        assert_eq!(disk.count(90 * GIB), RoomVerdict::Fills);
        assert_eq!(disk.gauge.document().and_then(|doc| doc.full_in_seconds).map(|s| s / 86_400), Some(8));
        assert_eq!(disk.gauge.samples.len(), 2 * 24 * 60 + 1);
    }

    #[test]
    fn store_room_of_a_bucket_is_a_fault_when_it_is_full() {
        let mut gauge = Gauge::default();
        let now = Instant::now();
        gauge.record(None, false, now);
        assert_eq!((gauge.document(), gauge.needs_count(now)), (None, false));
        gauge.record(None, true, now);
        assert_eq!(gauge.document(), Some(StoreRoomDoc { full: true, ..StoreRoomDoc::default() }));
        assert!(gauge.needs_count(now));
    }
}
