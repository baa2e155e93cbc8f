//! Events of the files in some directories, from inotify.

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;
use tokio::sync::{Semaphore, SemaphorePermit};

/// A user has 128 instances and at least 8,192 watches, and tasks may run as the user of the worker. Attempts
/// beyond these limits are not observed.
static INSTANCES: Semaphore = Semaphore::const_new(32);
pub(crate) const DIRECTORIES_MAX: usize = 512;

#[derive(Debug)]
pub(crate) struct Events {
    queue: OwnedFd,
    _turn: SemaphorePermit<'static>,
}

#[derive(Debug)]
pub(crate) struct Event {
    /// The number of the directory, and the name in it. The name is empty for the directory itself.
    pub watch: i32,
    pub name: String,
    pub kinds: ReadFlags,
}

impl Events {
    /// `None` if no more can be observed.
    pub fn new() -> Option<Self> {
        let turn = INSTANCES.try_acquire().ok()?;
        let queue = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok()?;
        Some(Self { queue, _turn: turn })
    }

    /// Observes a directory, and returns its number.
    pub fn watch(&self, dir: &Path, kinds: WatchFlags) -> Option<i32> {
        inotify::add_watch(&self.queue, dir, kinds | WatchFlags::DONT_FOLLOW | WatchFlags::ONLYDIR).ok()
    }

    /// Passes the new events to `each`. Returns whether that are all of them.
    pub fn take(&self, mut each: impl FnMut(Event)) -> bool {
        let mut buffer = [MaybeUninit::uninit(); 4_096];
        let mut reader = inotify::Reader::new(&self.queue, &mut buffer);
        let mut is_whole = true;
        loop {
            match reader.next() {
                Ok(event) if event.events().contains(ReadFlags::QUEUE_OVERFLOW) => is_whole = false,
                Ok(event) => each(Event {
                    watch: event.wd(),
                    name: event
                        .file_name()
                        .map(|name| name.to_string_lossy().into_owned())
                        .unwrap_or_default(),
                    kinds: event.events(),
                }),
                Err(error) => return is_whole && error == rustix::io::Errno::AGAIN,
            }
        }
    }
}
