//! The protocol between agent and shim: length-prefixed postcard frames over a Unix socket.
//!
//! The protocol has a version because a shim outlives the agent that started it, even across an
//! upgrade of the binary. Each side sends the newest and the oldest version that it supports, and
//! both use the newest common one. Each side supports the version of the last release. A version never
//! changes: new variants and new fields require a new version.

use std::fmt;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use muster_host::environ::Environ;
use muster_isolation::Isolation;
use muster_isolation::cgroup::{Limits, Probed};

/// The fencing token of an attempt, which identifies the attempt in all messages.
pub type Token = u64;

/// The newest version that this code supports.
pub const NEWEST: u16 = 5;
/// The oldest version that this code supports: that of the last release.
pub const OLDEST: u16 = 5;
/// What an agent names as its oldest version. `Hello`, `List`, `Release` and their answers are the same in all
/// versions, so it can ask a shim that is too old whether it has tasks.
pub const ANY: u16 = 1;

/// Maximum frame size in bytes: many times a launch with 256 KiB of environment and 256 KiB of
/// arguments.
pub const FRAME_MAX: usize = 8 << 20;

/// The contracts of the outputs, in the directory of an attempt.
pub(crate) const CONTRACTS_FILE: &str = "contracts";
/// The result of their check, in the same directory.
pub(crate) const VERDICT_FILE: &str = "verdict";

/// A request of the agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// The first frame of a connection.
    Hello {
        /// The newest version that the agent supports.
        newest: u16,
        /// The oldest version that the agent supports.
        oldest: u16,
    },
    /// Start an attempt. A repeated request for a held attempt repeats the answer and starts
    /// nothing.
    Launch(Box<Launch>),
    /// Set the deadline of all held attempts, except the listed ones. A deadline never becomes
    /// earlier.
    Renew {
        /// `CLOCK_BOOTTIME`, milliseconds.
        deadline_boot_ms: u64,
        /// Attempts whose lease was not renewed.
        except: Vec<Token>,
    },
    /// Send a signal to all processes, then SIGTERM after the grace period, then SIGKILL 2 s later.
    /// A signal other than SIGTERM and SIGINT is sent only to the processes that handle it. If there
    /// is none, SIGTERM is the first signal.
    Stop {
        token: Token,
        /// The first signal.
        signal: i32,
        /// Time between the first signal and SIGTERM, in milliseconds.
        grace_ms: u64,
    },
    /// Send SIGKILL to all processes immediately.
    Kill {
        /// The attempt to kill.
        token: Token,
    },
    /// Send one signal to the processes that handle it, without an effect on the attempt's stop plan.
    Signal {
        /// The attempt whose processes get the signal.
        token: Token,
        signal: i32,
    },
    /// Drop the exit records of these attempts.
    Release {
        /// The acknowledged attempts.
        tokens: Vec<Token>,
    },
    /// Send the held attempts ([`Event::Held`]).
    List,
    /// As `Launch`, for an attempt that is isolated.
    LaunchIsolated(Box<Launch>, Box<Isolation>),
    /// As `Signal`, but if no process handles the signal, all of them get it.
    Deliver {
        /// The attempt whose processes get the signal.
        token: Token,
        signal: i32,
    },
    /// Start a guest in an attempt, see `muster_isolation::guest`. This is the only frame of a connection, in place of
    /// `Hello`. The answer is an [`Admission`].
    Enter { token: Token },
    /// As `Enter`, but only list the processes of the attempt.
    Members { token: Token },
    /// As `Enter`, but start the engine for the container of a step. Its output follows the answer.
    Contain(Box<Launch>),
}

/// The answer to [`Request::Enter`] and [`Request::Members`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Admission {
    /// The connection now leads to a guest.
    Entered,
    /// The processes of the attempt. After `Enter`: the first process of its container starts the guest.
    Members(Vec<i32>),
    /// The attempt does not run.
    Absent,
    /// Why the guest was not started.
    Failed(String),
}

/// An attempt to start. All strings are used unchanged: nothing is expanded or added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Launch {
    pub token: Token,
    /// Program and arguments. A program without `/` is searched in the `PATH` of `env`.
    pub argv: Vec<String>,
    /// The complete environment.
    pub env: Environ,
    /// The initial working directory.
    pub cwd: String,
    /// Log of standard output: an absolute path. The file is created at the first byte.
    pub stdout: String,
    /// Log of standard error: an absolute path. The file is created at the first byte.
    pub stderr: String,
    /// Maximum size of each log on disk, in bytes. 0 disables logs.
    pub log_cap: u64,
    /// Limits of the whole attempt.
    pub limits: Limits,
    /// `CLOCK_BOOTTIME` in milliseconds by which all processes of the attempt must have ended.
    pub deadline_boot_ms: u64,
    /// How the attempt is isolated. `None` if it runs as the user of the worker. Released formats have no
    /// field for it, so such an attempt has its own kind of request.
    #[serde(skip)]
    pub isolation: Option<Box<Isolation>>,
}

impl Request {
    /// The request to start an attempt.
    #[must_use]
    pub fn launch(mut launch: Launch) -> Self {
        match launch.isolation.take() {
            Some(isolation) => Self::LaunchIsolated(Box::new(launch), isolation),
            None => Self::Launch(Box::new(launch)),
        }
    }

    /// The attempt that the request starts. `None` for another request.
    #[must_use]
    pub fn launched(&self) -> Option<Token> {
        match self {
            Self::Launch(launch) | Self::LaunchIsolated(launch, _) => Some(launch.token),
            _ => None,
        }
    }
}

/// A message of the shim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// Answer to `Hello`.
    Welcome {
        /// The version that both sides use from now on.
        version: u16,
        /// Process ID of the shim.
        pid: u32,
        /// The cgroup backend of the attempts.
        backend: Probed,
    },
    /// Answer to a `Hello` without a common version. The shim then closes the connection.
    Refused {
        /// The newest version that the shim supports.
        newest: u16,
        /// The oldest version that the shim supports.
        oldest: u16,
    },
    /// Answer to `List`.
    Held {
        running: Vec<Running>,
        /// Attempts that have ended and are not released yet.
        exited: Vec<Exit>,
    },
    /// The program is executing.
    Started {
        token: Token,
        /// Process ID, which is also the ID of the session and the process group.
        pid: u32,
        /// Boot time in milliseconds.
        boot_ms: u64,
        /// Wall time in milliseconds.
        wall_ms: u64,
    },
    /// The program was not executed, and no process of the attempt is running.
    LaunchFailed {
        /// The attempt that failed to start.
        token: Token,
        reason: LaunchFailure,
    },
    /// The attempt has ended: its group is empty, and its logs are written.
    Exited(Exit),
    /// The group is still not empty 5 s after SIGKILL. `Exited` follows if the group becomes empty
    /// later.
    Unkillable {
        /// The attempt whose processes survive.
        token: Token,
    },
}

/// A running attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Running {
    pub token: Token,
    pub pid: u32,
    /// Boot time of the start, milliseconds.
    pub started_boot_ms: u64,
    /// Wall time of the start, milliseconds.
    pub started_wall_ms: u64,
    /// The current deadline, boot time in milliseconds.
    pub deadline_boot_ms: u64,
    /// Whether a stop was ordered.
    pub stopping: bool,
}

/// The exit record of an attempt. The shim writes it to the exit file before it reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    pub token: Token,
    /// How the first process ended. If a signal of an ordered stop ended it while others went on, as
    /// with a shell, how those ended.
    pub status: ExitStatus,
    /// The kernel killed a process of the group because of its memory limit. The exit code of the
    /// first process can still be 0.
    pub oom: bool,
    /// The lease deadline ended the attempt, not the program itself or an order.
    pub fenced: bool,
    /// A stop or kill had been ordered before the first process ended.
    pub stopped: bool,
    /// Boot time of the start, milliseconds.
    pub started_boot_ms: u64,
    /// Boot time of the end, milliseconds.
    pub ended_boot_ms: u64,
    /// Wall time of the start, milliseconds.
    pub started_wall_ms: u64,
    /// Wall time of the end, milliseconds.
    pub ended_wall_ms: u64,
    /// Resident set size of the largest process, bytes.
    pub max_rss_bytes: u64,
    /// CPU time of the first process and of all children that it waited for, microseconds.
    pub cpu_usec: u64,
}

/// How a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExitStatus {
    /// The process exited with this code.
    Code(i32),
    /// This signal ended the process.
    Signal(i32),
}

/// Reasons why an attempt was not started. `Display` gives the text inside `launch(…)`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum LaunchFailure {
    /// The program is not a file and was not found in the task's `PATH`.
    #[error("program \"{program}\" not found")]
    NotFound {
        /// The program as it was given.
        program: String,
    },
    /// The program exists but is not executable.
    #[error("program \"{program}\" is not executable")]
    NotExecutable {
        /// The program as it was given.
        program: String,
    },
    /// The `#!` line of a script names a program that does not exist.
    #[error("the program in the `#!` line of \"{program}\" was not found")]
    NoInterpreter {
        /// The program as it was given.
        program: String,
    },
    /// The command contains no program.
    #[error("the command is empty")]
    Empty,
    /// Arguments and environment exceed the kernel's limit.
    #[error("arguments and environment are too long for the kernel ({bytes} bytes)")]
    TooLong {
        /// Arguments and environment together.
        bytes: u64,
    },
    /// A string contains a zero byte.
    #[error("{what} contains a zero byte")]
    ZeroByte {
        /// Which string.
        what: String,
    },
    /// The working directory cannot be used.
    #[error("working directory {path}: {error}")]
    Directory {
        /// The path as it was given.
        path: String,
        /// The error of the kernel.
        error: String,
    },
    /// The limits could not be set.
    #[error("cgroup: {error}")]
    Cgroup {
        /// The error of the kernel, with the file.
        error: String,
    },
    /// The machine has no free processes, descriptors or memory.
    #[error("{step}: {error}")]
    System {
        /// The step that failed.
        step: String,
        /// The error of the kernel.
        error: String,
    },
    /// The lease had expired before the start.
    #[error("the lease deadline had passed")]
    DeadlinePassed,
    /// A shim for a single attempt got a second one.
    #[error("this shim runs another attempt")]
    Occupied,
    /// The agent could not start a shim. Never sent.
    #[error("cannot start the shim: {error}")]
    #[serde(skip)]
    NoShim { error: String },
}

impl fmt::Display for ExitStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Code(code) => write!(f, "exit({code})"),
            Self::Signal(signal) => write!(f, "signal({signal})"),
        }
    }
}

/// Errors of a received frame.
#[derive(Debug, Error)]
pub enum FrameError {
    /// The frame is longer than [`FRAME_MAX`].
    #[error("a frame of {0} bytes; the maximum is {FRAME_MAX}")]
    TooLong(usize),
    /// The frame does not match the protocol version.
    #[error("invalid frame")]
    Malformed(#[from] muster_format::stored::ReadError),
    #[error("the frame cannot be written")]
    Unwritable(#[source] muster_format::stored::WriteError),
}

/// The newest version that both sides support. `None` if there is none.
#[must_use]
pub fn shared_version(newest: u16, oldest: u16) -> Option<u16> {
    let version = newest.min(NEWEST);
    (version >= oldest && version >= OLDEST).then_some(version)
}

/// Appends one frame to `out`.
///
/// # Errors
/// The frame is longer than [`FRAME_MAX`]. `out` is then unchanged.
pub fn write_frame<T: Serialize>(out: &mut Vec<u8>, value: &T) -> Result<(), FrameError> {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    let written = postcard::to_extend(value, out);
    let length = out.len() - start - 4;
    if written.is_err() || length > FRAME_MAX {
        out.truncate(start);
        return Err(written.err().map_or(FrameError::TooLong(length), FrameError::Unwritable));
    }
    out[start..start + 4].copy_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes());
    Ok(())
}

/// Buffers received bytes and splits them into frames.
#[derive(Debug, Default)]
pub struct Frames {
    bytes: Vec<u8>,
    start: usize,
}

impl Frames {
    /// Adds received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        if self.start > 0 && self.start == self.bytes.len() {
            self.bytes.clear();
            self.start = 0;
        } else if self.start > FRAME_MAX {
            self.bytes.drain(..self.start);
            self.start = 0;
        }
        self.bytes.extend_from_slice(bytes);
    }

    /// Number of bytes that are not yet returned as frames.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.bytes.len() - self.start
    }

    /// The next complete frame. `None` if there is none yet.
    ///
    /// # Errors
    /// The frame is too long or malformed. The connection is unusable afterwards.
    pub fn take<T: DeserializeOwned>(&mut self) -> Result<Option<T>, FrameError> {
        let rest = &self.bytes[self.start..];
        let Some((head, rest)) = rest.split_first_chunk::<4>() else { return Ok(None) };
        let length = u32::from_le_bytes(*head) as usize;
        if length > FRAME_MAX {
            return Err(FrameError::TooLong(length));
        }
        let Some(frame) = rest.get(..length) else { return Ok(None) };
        let value = postcard::from_bytes(frame)?;
        self.start += 4 + length;
        Ok(Some(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shim_frames_are_decoded_from_any_split() {
        let sent = vec![
            Request::Hello { newest: NEWEST, oldest: OLDEST },
            Request::Launch(Box::new(Launch { token: 7, argv: vec!["true".into()], ..Launch::default() })),
            Request::Renew { deadline_boot_ms: u64::MAX, except: vec![1, 2] },
        ];
        let mut wire = Vec::new();
        for request in &sent {
            write_frame(&mut wire, request).unwrap();
        }
        for step in 1..wire.len() {
            let (mut frames, mut got) = (Frames::default(), Vec::new());
            for piece in wire.chunks(step) {
                frames.push(piece);
                while let Some(request) = frames.take::<Request>().unwrap() {
                    got.push(request);
                }
            }
            assert_eq!((got, frames.pending()), (sent.clone(), 0), "in pieces of {step}");
        }
    }

    #[test]
    fn shim_frames_with_invalid_length_or_bytes_are_rejected() {
        let mut frames = Frames::default();
        frames.push(&u32::MAX.to_le_bytes());
        assert!(matches!(frames.take::<Request>(), Err(FrameError::TooLong(_))));
        let mut frames = Frames::default();
        frames.push(&[2, 0, 0, 0, 250, 250]);
        assert!(matches!(frames.take::<Request>(), Err(FrameError::Malformed(_))));
    }

    /// `check_shims` judges a shim by its release, and the agent by its protocol.
    #[test]
    fn shim_protocol_is_supported_from_the_last_release_on() {
        assert_eq!((muster_model::compat::version::LAST_RELEASE, OLDEST), ("0.6.0", 5));
    }

    #[test]
    fn shim_protocol_uses_the_newest_common_version() {
        assert_eq!(shared_version(NEWEST, OLDEST), Some(NEWEST));
        assert_eq!(shared_version(NEWEST + 1, NEWEST), Some(NEWEST));
        assert_eq!(shared_version(NEWEST + 2, NEWEST + 1), None);
        assert_eq!(shared_version(OLDEST - 1, 0), None);
    }
}
