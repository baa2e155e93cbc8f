//! Creates the first processes of attempts. A thread is suspended until its child executes the program,
//! which includes the time that the child waits for a CPU. One thread alone leaves CPUs idle, so a
//! second one takes half of a burst. The event loop waits for it, and never sees a start in progress.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::mpsc::{Receiver, Sender, channel};

use muster_failpoint::{Point, pass};

use super::Server;
use super::contained::Contained;
use super::isolating::Isolated;
use crate::cgroup::Group;
use crate::clock::{boot_ms, wall_ms};
use crate::shim::plan::Plan;
use crate::shim::protocol::{Event, Launch, LaunchFailure};
use crate::shim::spawn::{Place, Spawner};

/// The smallest number of starts that is worth waking the second thread.
pub(super) const BURST_MIN: usize = 4;

/// An attempt that has everything except its process.
pub(super) struct Start {
    pub launch: Box<Launch>,
    pub group: Group,
    pub isolated: Isolated,
    pub contained: Option<Contained>,
    /// The ends of the pipes for standard output and standard error. `None` without logs.
    pub readers: Option<(OwnedFd, OwnedFd)>,
    pub writers: Option<(OwnedFd, OwnedFd)>,
    /// The output of an attempt without logs.
    pub null: RawFd,
    /// The result of [`Start::run`], and its times.
    pub pid: Result<i32, LaunchFailure>,
    pub boot_ms: u64,
    pub wall_ms: u64,
}

impl Start {
    fn run(&mut self, spawner: &mut Spawner) {
        let writers = self.writers.take();
        self.boot_ms = boot_ms();
        // An earlier start may have waited for a disk.
        if Plan::new(self.launch.deadline_boot_ms).due() <= self.boot_ms {
            self.pid = Err(LaunchFailure::DeadlinePassed);
            return;
        }
        let (stdout, stderr) =
            writers.as_ref().map_or((self.null, self.null), |(out, err)| (out.as_raw_fd(), err.as_raw_fd()));
        let engine = self.contained.as_ref().and_then(|contained| contained.into.as_ref());
        let place = Place {
            stdout,
            stderr,
            join: &self.group.join,
            into: engine.or(self.group.into.as_ref()),
            data_limit: self.group.data_limit,
            network: self.isolated.network.as_ref(),
            entry: self.isolated.entry.as_ref(),
        };
        pass(Point::ShimLaunchBefore);
        let first = self.contained.as_ref().map_or(&*self.launch, |contained| &contained.launch);
        self.pid = spawner.spawn(first, &place);
        if self.pid.is_ok() {
            pass(Point::ShimLaunchAfter);
        }
        self.wall_ms = wall_ms();
    }
}

/// The second thread. It lives as long as the server, because the kernel kills its children when it ends.
pub(super) struct Starter {
    orders: Sender<Vec<Start>>,
    results: Receiver<Vec<Start>>,
}

impl Starter {
    /// Starts the thread. Call it after signals are blocked, so that the thread receives none.
    pub fn new(mut spawner: Spawner) -> io::Result<Self> {
        let (orders, ordered) = channel::<Vec<Start>>();
        let (done, results) = channel::<Vec<Start>>();
        let serve = move || {
            while let Ok(mut starts) = ordered.recv() {
                for start in &mut starts {
                    start.run(&mut spawner);
                }
                let _ = done.send(starts);
            }
        };
        std::thread::Builder::new().name("starter".into()).stack_size(256 << 10).spawn(serve)?;
        Ok(Self { orders, results })
    }
}

impl Server {
    /// Runs the prepared starts, and reports them in their order.
    pub(super) fn start_all(&mut self) {
        let mut starts = std::mem::take(&mut self.starts);
        let starter = self.starter.as_ref().filter(|_| starts.len() >= BURST_MIN);
        let is_shared = starter.is_some();
        if let Some(starter) = starter {
            let _ = starter.orders.send(starts.split_off(starts.len() / 2));
        }
        for mut start in starts {
            start.run(&mut self.spawner);
            self.report_start(start);
        }
        if let Some(starter) = self.starter.as_ref().filter(|_| is_shared) {
            // The thread ends only by a panic, which must end the shim as it does in the event loop.
            let Ok(starts) = starter.results.recv() else { std::process::abort() };
            for start in starts {
                self.report_start(start);
            }
        }
    }

    fn report_start(&mut self, start: Start) {
        let token = start.launch.token;
        let event = self.hold(start).unwrap_or_else(|reason| Event::LaunchFailed { token, reason });
        self.say(&event);
    }
}
