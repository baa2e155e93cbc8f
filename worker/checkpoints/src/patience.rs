//! Until when the checkpoints of an attempt can be stored, and when an upload is tried again.

use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// Within this time before the end, the pause between two tries is at most [`PAUSE_NEAR`], so that
/// a store that returns just in time is used.
const NEAR: Duration = Duration::from_secs(30);
const PAUSE_NEAR: Duration = Duration::from_secs(1);
/// The last try begins this long before the end.
const LAST_TRY: Duration = Duration::from_millis(500);
/// Coordinators that have not answered a report for this long are away. The agent repeats its
/// reports every two seconds.
const AWAY: Duration = Duration::from_secs(10);

/// The time limits of one attempt.
#[derive(Debug)]
pub(crate) struct Patience(watch::Sender<Limits>);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Limits {
    /// When the machine may be gone. `None` if it stays. A withdrawn notice removes it.
    gone_at: Option<Instant>,
    /// For how long and until when the ended attempt waits for its last checkpoint. `None` while it
    /// runs.
    last: Option<(Duration, Instant)>,
    /// Since when a report to the coordinators has no answer.
    asked: Option<Instant>,
    /// An upload waits for the store.
    lacks_store: bool,
    is_uploading: bool,
    /// The attempt is cancelled, so the time of an upload does not count.
    is_awaited: bool,
}

/// An upload in progress. It waits for the store no longer when this is dropped.
pub(crate) struct Uploading<'a>(&'a Patience);

impl Drop for Uploading<'_> {
    fn drop(&mut self) {
        self.0.change(|limits| {
            if limits.is_suspended() {
                limits.renew();
            }
            limits.is_uploading = false;
            limits.lacks_store = false;
        });
    }
}

impl Limits {
    /// When the checkpoints of the ended attempt are given up. `None` without a limit: nothing
    /// waits for the attempt while the coordinators are away, because only they can start the next
    /// one. An outage of the store has no limit either, as for outputs.
    fn end(&self) -> Option<Instant> {
        if self.is_suspended() {
            return self.gone_at;
        }
        let last = self.last.map(|(_, end)| end);
        let last = last.filter(|end| self.asked.is_none_or(|asked| *end < asked + AWAY));
        last.into_iter().chain(self.gone_at).min()
    }

    /// Whether the time does not count.
    fn is_suspended(&self) -> bool {
        self.lacks_store || (self.is_awaited && self.is_uploading)
    }

    /// The commits have the whole time again.
    fn renew(&mut self) {
        self.last = self.last.map(|(within, _)| (within, Instant::now() + within));
    }
}

impl Patience {
    pub fn new() -> Self {
        Self(watch::Sender::new(Limits::default()))
    }

    /// Sets or removes the time at which the machine may be gone.
    pub fn set_gone_at(&self, at: Option<Instant>) {
        self.change(|limits| limits.gone_at = at);
    }

    /// A commit waits for an answer of the coordinators.
    pub fn asked(&self) {
        self.change(|limits| {
            limits.asked.get_or_insert_with(Instant::now);
        });
    }

    /// The coordinators have answered, or no commit waits for them. If they were away, the saves
    /// that are still to commit have the whole time again.
    pub fn answered(&self) {
        self.change(|limits| {
            if limits.asked.take().is_some_and(|asked| asked.elapsed() >= AWAY) {
                limits.renew();
            }
        });
    }

    /// Sets whether an upload waits for the store. Afterwards, the commits have the whole time again.
    pub fn set_lacks_store(&self, lacks_store: bool) {
        self.change(|limits| {
            if std::mem::replace(&mut limits.lacks_store, lacks_store) {
                limits.renew();
            }
        });
    }

    pub fn uploading(&self) -> Uploading<'_> {
        self.change(|limits| limits.is_uploading = true);
        Uploading(self)
    }

    /// Records the cancel of the attempt. Returns whether that is new.
    pub fn set_awaited(&self) -> bool {
        self.0.send_if_modified(|limits| !std::mem::replace(&mut limits.is_awaited, true))
    }

    pub fn is_awaited(&self) -> bool {
        self.0.borrow().is_awaited
    }

    /// Waits for the timeout of a commit. It has none after the end of the attempt, whose program
    /// cannot repeat it; [`Self::over`] limits it then.
    pub async fn timeout(&self, within: Duration) {
        tokio::time::sleep(within).await;
        let has_ended = self.0.borrow().last.is_some();
        if has_ended {
            until(None).await;
        }
    }

    fn change(&self, change: impl FnOnce(&mut Limits)) {
        self.0.send_if_modified(|limits| {
            let before = *limits;
            change(limits);
            *limits != before
        });
    }

    /// The attempt has ended: waits until its last checkpoint is given up, at most `within` while
    /// the coordinators answer.
    pub async fn over(&self, within: Duration) {
        self.change(|limits| {
            limits.last.get_or_insert((within, Instant::now() + within));
        });
        let mut limits = self.0.subscribe();
        loop {
            let end = limits.borrow_and_update().end();
            tokio::select! {
                () = until(end) => return,
                _ = limits.changed() => {}
            }
        }
    }

    /// Waits for `pause` before the next try of a commit that ends at `end`, or for less if the
    /// time is short. A limit that is set meanwhile counts too.
    pub async fn pause(&self, pause: Duration, end: Instant) {
        let since = Instant::now();
        let mut limits = self.0.subscribe();
        loop {
            let end = limits.borrow_and_update().end().map_or(end, |own| own.min(end));
            tokio::select! {
                () = sleep_until(since + shortened(pause, end.saturating_duration_since(since))) => return,
                _ = limits.changed() => {}
            }
        }
    }
}

/// Waits until this time. Without one, this never ends.
async fn until(end: Option<Instant>) {
    match end {
        Some(end) => sleep_until(end).await,
        None => std::future::pending().await,
    }
}

/// The pause before the next try, if `left` remains until the end.
fn shortened(pause: Duration, left: Duration) -> Duration {
    let pause = pause.min(left.saturating_sub(NEAR).max(PAUSE_NEAR));
    let rest = left.saturating_sub(LAST_TRY);
    if rest.is_zero() { pause } else { pause.min(rest) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upload_is_tried_each_second_before_the_deadline_and_once_more_at_its_end() {
        let mut seed = 7_u64;
        for _ in 0..1_000 {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let end = Duration::from_millis(1_000 + (seed >> 33) % 120_000);
            let (mut now, mut pause) = (Duration::ZERO, Duration::from_millis(200));
            while now + LAST_TRY < end {
                let next = now + shortened(pause, end - now);
                let is_near = end - now <= NEAR;
                assert!(next > now && (!is_near || next - now <= PAUSE_NEAR), "{now:?} {next:?} {end:?}");
                (now, pause) = (next, (pause * 2).min(Duration::from_secs(10)));
            }
            assert_eq!(now + LAST_TRY, end, "the last try");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn upload_deadline_of_a_withdrawn_notice_is_removed() {
        let (patience, began) = (Patience::new(), Instant::now());
        patience.set_gone_at(Some(began + Duration::from_secs(15)));
        let withdraw = async { patience.set_gone_at(None) };
        tokio::join!(biased; patience.over(Duration::from_secs(600)), withdraw);
        assert!(began.elapsed() >= Duration::from_secs(600), "{:?}", began.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn upload_deadline_counts_from_the_return_of_the_coordinators() {
        let (patience, began) = (Patience::new(), Instant::now());
        patience.asked();
        let away = Duration::from_secs(3 * 3_600);
        let answer = async {
            tokio::time::sleep(away).await;
            patience.answered();
        };
        tokio::join!(biased; patience.over(Duration::from_secs(600)), answer);
        assert_eq!(began.elapsed().as_secs(), away.as_secs() + 600);
    }

    #[tokio::test(start_paused = true)]
    async fn upload_deadline_stays_while_the_coordinators_wait_for_another_rank() {
        let (patience, began) = (Patience::new(), Instant::now());
        let answers = async {
            loop {
                patience.asked();
                tokio::time::sleep(Duration::from_secs(2)).await;
                patience.answered();
            }
        };
        tokio::select! {
            () = patience.over(Duration::from_secs(600)) => {}
            () = answers => {}
        }
        assert_eq!(began.elapsed().as_secs(), 600);
    }

    #[tokio::test(start_paused = true)]
    async fn upload_pause_ends_early_if_a_notice_arrives() {
        let (patience, began) = (Patience::new(), Instant::now());
        let (pause, end) = (Duration::from_secs(10), began + Duration::from_secs(600));
        let notice = async { patience.set_gone_at(Some(began + Duration::from_secs(9))) };
        tokio::join!(biased; patience.pause(pause, end), notice);
        assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn upload_deadline_is_suspended_only_for_a_cancelled_attempt() {
        for (is_cancelled, expected_s) in [(false, 600), (true, 3_600 + 600)] {
            let patience = Patience::new();
            let began = Instant::now();
            let upload = async {
                let uploading = patience.uploading();
                assert!(!is_cancelled || patience.set_awaited());
                tokio::time::sleep(Duration::from_secs(3_600)).await;
                drop(uploading);
                until(None).await;
            };
            tokio::select! {
                () = patience.over(Duration::from_secs(600)) => {}
                () = upload => {}
            }
            assert_eq!(began.elapsed().as_secs(), expected_s);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn last_checkpoint_outlasts_an_outage_of_the_store() {
        let (patience, began) = (Patience::new(), Instant::now());
        let (within, away) = (Duration::from_secs(600), Duration::from_secs(100_000));
        patience.set_lacks_store(true);
        let returns = async {
            assert!(tokio::time::timeout(away, patience.timeout(within)).await.is_err());
            patience.set_lacks_store(false);
        };
        tokio::join!(biased; patience.over(within), returns);
        assert_eq!(began.elapsed().as_secs(), (away + within).as_secs());
    }
}
