//! Tests of the notice source systemd, with a private bus and a fake logind.

use super::bus::Bus;
use super::{PATIENCE, assert_goes, assert_stays, next, pace};
use futures::FutureExt;
use muster_model::workers::notice::NoticeSource::Systemd;
use muster_notices::{NoticeConfig, Notices};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::io::Read;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tokio::time::{sleep, timeout};

const PATH: &str = "/org/freedesktop/login1";

/// The part of logind that a worker uses.
struct Logind {
    /// The reading ends of the locks. The end of a file means that the lock was released.
    locks: Arc<Mutex<Vec<std::io::PipeReader>>>,
    /// How long programs can delay a shutdown, seconds.
    limit: Arc<AtomicU64>,
    preparing: bool,
}

#[zbus::interface(name = "org.freedesktop.login1.Manager")]
impl Logind {
    fn inhibit(&self, what: &str, who: &str, why: &str, mode: &str) -> zbus::OwnedFd {
        assert_eq!((what, mode), ("shutdown", "delay"));
        assert!(!who.is_empty() && !why.is_empty());
        let (reader, writer) = std::io::pipe().unwrap();
        self.locks.lock().unwrap().push(reader);
        OwnedFd::from(writer).into()
    }

    #[zbus(property, name = "InhibitDelayMaxUSec")]
    fn inhibit_delay_max(&self) -> u64 {
        self.limit.load(Ordering::Relaxed) * 1_000_000
    }

    #[zbus(property)]
    fn preparing_for_shutdown(&self) -> bool {
        self.preparing
    }
}

struct Case {
    logind: zbus::Connection,
    locks: Arc<Mutex<Vec<std::io::PipeReader>>>,
    limit: Arc<AtomicU64>,
    notices: Notices,
    bus: Bus,
}

async fn logind(
    bus: &Bus,
    locks: &Arc<Mutex<Vec<std::io::PipeReader>>>,
    limit: &Arc<AtomicU64>,
    preparing: bool,
) -> zbus::Connection {
    zbus::connection::Builder::address(bus.address.as_str())
        .serve_at(PATH, Logind { locks: locks.clone(), limit: limit.clone(), preparing })
        .name("org.freedesktop.login1")
        .build()
        .await
        .unwrap()
}

impl Case {
    async fn new(preparing: bool) -> Option<Self> {
        let bus = Bus::start()?;
        let (locks, limit) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicU64::new(40)));
        let logind = logind(&bus, &locks, &limit, preparing).await;
        let config = NoticeConfig { sources: Some(vec![Systemd]), ..NoticeConfig::default() };
        let notices = Notices::start_on(&config, "w1", pace(), Some(bus.address.clone())).unwrap();
        let case = Self { logind, locks, limit, notices, bus };
        case.locks(1).await;
        Some(case)
    }

    /// Waits until this many locks have been taken in total.
    async fn locks(&self, count: usize) {
        let taken = async {
            while self.locks.lock().unwrap().len() < count {
                sleep(pace().file).await;
            }
        };
        timeout(PATIENCE, taken).await.expect("a lock");
    }

    async fn prepare(&self, start: bool) {
        self.logind
            .emit_signal(
                None::<&str>,
                PATH,
                "org.freedesktop.login1.Manager",
                "PrepareForShutdown",
                &(start,),
            )
            .await
            .unwrap();
    }

    /// Whether the newest lock is currently held.
    fn is_held(&self) -> bool {
        let locks = self.locks.lock().unwrap();
        let mut fds = [PollFd::new(locks.last().unwrap().as_fd(), PollFlags::POLLIN)];
        poll(&mut fds, PollTimeout::ZERO).unwrap() == 0
    }

    /// Waits until the newest lock is released.
    async fn released(&self) {
        let mut reader = self.locks.lock().unwrap().last().unwrap().try_clone().unwrap();
        let end = tokio::task::spawn_blocking(move || reader.read(&mut [0; 1]).unwrap());
        assert_eq!(timeout(PATIENCE, end).await.expect("the lock to be given back").unwrap(), 0);
    }
}

#[tokio::test]
async fn shutdown_waits_for_tasks_and_can_be_cancelled() {
    let Some(mut case) = Case::new(false).await else { return };
    case.prepare(true).await;
    let notice = next(&mut case.notices).await;
    assert_goes(&notice, Systemd, 40_000);
    assert_eq!(notice.detail, "the machine shuts down");
    assert!(case.is_held());
    case.notices.evicted(true);
    case.released().await;
    case.prepare(false).await;
    assert_stays(&next(&mut case.notices).await, Systemd);
    // The next shutdown must be delayed too. An operator has raised the limit meanwhile.
    case.locks(2).await;
    case.limit.store(90, Ordering::Relaxed);
    case.prepare(true).await;
    assert_goes(&next(&mut case.notices).await, Systemd, 90_000);
    // The lock is held as long as tasks are running.
    assert!(case.is_held());
    case.notices.evicted(true);
    case.released().await;
}

#[tokio::test]
async fn shutdown_that_has_already_begun_is_reported() {
    let Some(mut case) = Case::new(true).await else { return };
    assert_goes(&next(&mut case.notices).await, Systemd, 40_000);
}

#[tokio::test]
async fn systemd_source_reconnects_to_a_lost_bus() {
    let Some(mut case) = Case::new(false).await else { return };
    // The bus stops, which releases the lock. Another bus starts at the same path.
    case.bus.replace();
    case.released().await;
    assert_eq!(case.notices.next().now_or_never(), None);
    case.logind = logind(&case.bus, &case.locks, &case.limit, false).await;
    case.locks(2).await;
    case.prepare(true).await;
    assert_goes(&next(&mut case.notices).await, Systemd, 40_000);
}

#[tokio::test]
async fn systemd_source_without_a_bus_reports_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let config = NoticeConfig { sources: Some(vec![Systemd]), ..NoticeConfig::default() };
    let bus = format!("unix:path={}", dir.path().join("none").display());
    let mut notices = Notices::start_on(&config, "w1", pace(), Some(bus)).unwrap();
    let early = timeout(5 * pace().systemd, notices.next()).await;
    assert!(early.is_err(), "{early:?}");
}
