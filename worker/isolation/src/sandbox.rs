//! The namespaces of one attempt: mounts, processes, and shared memory and message queues of System V.
//! They exist as long as their first process, which is a child of the shim.

use std::ffi::c_long;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use rustix::fs::{Mode, OFlags};
use rustix::pipe::{PipeFlags, pipe_with};
use thiserror::Error;

use crate::cgroup::devices::Node;
use crate::first::{self, Adopted, Ready};
use crate::order::Room;
use crate::parent_thread::ParentThread;
use crate::ruleset;
use crate::steps::{self, Step};

/// Where the machine has its devices.
const DEVICES: &str = "/dev";

/// Reasons why there is no sandbox.
#[derive(Debug, Error)]
pub enum SandboxError {
    /// The kernel does not create the namespaces.
    #[error("cannot create namespaces: {0}")]
    Namespaces(io::Error),
    /// A step of the setup failed.
    #[error("cannot {what}: {source}")]
    Step {
        what: String,
        /// The error of the kernel.
        source: io::Error,
    },
    #[error("a path contains a zero byte")]
    ZeroByte(#[from] std::ffi::NulError),
    #[error("cannot set the rules of Landlock: {0}")]
    Rules(#[from] landlock::RulesetError),
    #[error("cannot enter the sandbox: {0}")]
    Enter(io::Error),
}

/// The first process of a sandbox. Dropping it ends the sandbox.
#[derive(Debug)]
pub struct Sandbox {
    pid: i32,
    /// The ends of the processes that the first one has adopted.
    messages: File,
    /// The first process was asked to end.
    is_asked: bool,
    has_ended: bool,
    /// Starts with the first entry.
    parent: OnceLock<ParentThread>,
}

/// What the first process of a sandbox has to set up.
#[derive(Debug)]
pub struct Blueprint {
    steps: Vec<Step>,
    is_offline: bool,
}

/// A sandbox whose first process still sets it up, so that nothing may enter it. Dropping it ends the sandbox.
#[derive(Debug)]
pub struct Setup {
    sandbox: Sandbox,
    steps: Vec<Step>,
}

impl Blueprint {
    /// For the sandbox of an attempt that cannot open the `denied` devices.
    ///
    /// # Errors
    /// A path contains a zero byte.
    pub fn new(room: &Room, denied: &[Node]) -> Result<Self, SandboxError> {
        let devices = steps::devices(Path::new(DEVICES), denied, &room.devices);
        Ok(Self { steps: steps::plan(room, &devices)?, is_offline: room.is_offline })
    }

    /// Creates the first process, and does not wait for it. It allocates nothing, so that several calls in a row
    /// write to few pages, each of which the kernel has to copy.
    ///
    /// # Errors
    /// The kernel or this container does not allow it.
    pub fn begin(self) -> Result<Setup, SandboxError> {
        let Self { steps, is_offline } = self;
        let (messages, out) =
            pipe_with(PipeFlags::CLOEXEC).map_err(|error| SandboxError::Namespaces(error.into()))?;
        let network = if is_offline { libc::CLONE_NEWNET } else { 0 };
        let flags = libc::CLONE_NEWNS | libc::CLONE_NEWIPC | libc::CLONE_NEWPID | network | libc::SIGCHLD;
        let none: c_long = 0;
        // SAFETY: without CLONE_VM, the child is a copy of this process, as with fork. It never
        // returns from `run`, which only makes system calls.
        let pid = unsafe {
            let pid = libc::syscall(libc::SYS_clone, c_long::from(flags), none, none, none, none);
            if pid == 0 {
                first::run(&steps, out.as_raw_fd());
            }
            pid
        };
        if pid < 0 {
            return Err(SandboxError::Namespaces(io::Error::last_os_error()));
        }
        drop(out);
        let pid = i32::try_from(pid).unwrap_or(i32::MAX);
        let parent = OnceLock::new();
        let sandbox = Sandbox { pid, messages: messages.into(), is_asked: false, has_ended: false, parent };
        Ok(Setup { sandbox, steps })
    }
}

impl Setup {
    /// Waits until the sandbox is ready.
    ///
    /// # Errors
    /// A step has failed.
    pub fn finish(mut self) -> Result<Sandbox, SandboxError> {
        self.sandbox.await_setup(&self.steps)?;
        Ok(self.sandbox)
    }
}

impl Sandbox {
    fn await_setup(&mut self, steps: &[Step]) -> Result<(), SandboxError> {
        let mut message = [0u8; size_of::<Ready>()];
        self.messages.read_exact(&mut message).map_err(SandboxError::Namespaces)?;
        // SAFETY: the message has the size of the structure, which is valid with all bytes.
        let Ready { error, step } = unsafe { message.as_ptr().cast::<Ready>().read_unaligned() };
        if error != 0 {
            let what = steps.get(step as usize).map_or_else(String::new, Step::describe);
            return Err(SandboxError::Step { what, source: io::Error::from_raw_os_error(error) });
        }
        let unblocked = rustix::fs::fcntl_setfl(&self.messages, OFlags::NONBLOCK);
        unblocked.map_err(|error| SandboxError::Enter(error.into()))
    }

    /// The process ID of the first process.
    #[must_use]
    pub fn pid(&self) -> i32 {
        self.pid
    }

    /// Opens one of its namespaces, by its name in `/proc`.
    pub(crate) fn namespace(&self, name: &str) -> Result<OwnedFd, SandboxError> {
        // Another process may have the ID by now.
        if self.has_ended {
            return Err(SandboxError::Enter(io::ErrorKind::NotFound.into()));
        }
        let path = format!("/proc/{}/ns/{name}", self.pid);
        rustix::fs::open(path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())
            .map_err(|error| SandboxError::Enter(error.into()))
    }

    /// The thread that creates its processes. `room`: that of its blueprint.
    pub(crate) fn parent_thread(&self, room: &Room) -> Result<ParentThread, SandboxError> {
        if let Some(thread) = self.parent.get() {
            return Ok(thread.clone());
        }
        let started = ParentThread::start(self.namespace("pid")?, ruleset::rules(room, self.pid)?);
        let started = started.map_err(SandboxError::Enter)?;
        Ok(self.parent.get_or_init(|| started).clone())
    }

    /// Records that the first process was reaped.
    pub fn set_ended(&mut self) {
        self.has_ended = true;
    }

    /// Whether [`Sandbox::is_gone`] has asked the first process to end, and it was not reaped yet.
    #[must_use]
    pub fn is_ending(&self) -> bool {
        self.is_asked && !self.has_ended
    }

    /// Whether the sandbox is gone. Call it when all processes of the attempt have ended, and again
    /// after the end of the first process.
    pub fn is_gone(&mut self) -> bool {
        if !self.has_ended && !std::mem::replace(&mut self.is_asked, true) {
            // SAFETY: the process is a child that was not reaped, so the ID is still its own.
            unsafe { libc::kill(self.pid, libc::SIGTERM) };
        }
        self.has_ended
    }

    /// The ends of adopted processes since the last call.
    pub fn adopted(&mut self) -> Vec<Adopted> {
        const SIZE: usize = size_of::<Adopted>();
        let mut bytes = Vec::new();
        // The end of the pipe, or an error because nothing more is there.
        let _ = self.messages.read_to_end(&mut bytes);
        let read = |message: &[u8; SIZE]| {
            // SAFETY: the message has the size of the structure, which is valid with all bytes.
            unsafe { message.as_ptr().cast::<Adopted>().read_unaligned() }
        };
        bytes.as_chunks().0.iter().map(read).collect()
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        if !self.has_ended {
            // SAFETY: the process is a child that was not reaped. All others in the sandbox were, so it
            // ends at once.
            unsafe {
                libc::kill(self.pid, libc::SIGKILL);
                libc::waitpid(self.pid, std::ptr::null_mut(), libc::__WALL);
            }
        }
    }
}

/// Creates a sandbox below `dir` and removes it, to find out whether that works here.
///
/// # Errors
/// The reason why it does not work.
pub fn trial(dir: &Path) -> Result<(), String> {
    let dir = std::path::absolute(dir).map_err(|error| error.to_string())?;
    let attempts = dir.join(format!("trial-{}", std::process::id()));
    let attempt = attempts.join("0");
    let text = |path: &Path| path.display().to_string();
    let tried = make_trial(&attempt).map_err(|error| format!("cannot use {}: {error}", text(&attempts)));
    let tried = tried.and_then(|(tmp, accounts)| {
        let room = Room {
            worker: text(&dir),
            attempt: text(&attempt),
            tmp: text(&tmp),
            accounts: text(&accounts),
            ..Room::default()
        };
        let sandbox = Blueprint::new(&room, &[]).and_then(Blueprint::begin).and_then(Setup::finish);
        sandbox.map(drop).map_err(|error| error.to_string())
    });
    let _ = std::fs::remove_dir_all(&attempts);
    tried
}

fn make_trial(attempt: &Path) -> io::Result<(PathBuf, PathBuf)> {
    let (tmp, accounts) = (attempt.join("tmp"), attempt.join("passwd"));
    std::fs::create_dir_all(&tmp)?;
    std::fs::write(&accounts, "")?;
    Ok((tmp, accounts))
}
