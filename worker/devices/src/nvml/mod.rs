//! Real GPUs, accessed through NVIDIA's management library, which is loaded at run time.
//!
//! ```text
//! agent ── events, samples, residue ──► Board (memory)
//!                                         ▲    ▲
//!  reader thread: all calls except one ───┘    └─── listener thread: waits for XID and ECC events
//!  (each GPU every 2 s, or at once on request)
//! ```
//! Architecture invariant: no thread of the agent calls the library. A GPU whose calls do not
//! return blocks only the thread that reads it, and another thread reads the other GPUs.
//!
//! Out of scope: changes to devices (modes, clocks, resets), the meaning of an XID (the
//! coordinator's policy), and what happens while the library cannot be used ([`crate::real`]).

mod activity;
mod board;
mod driver_action;
mod event_set;
mod fabric;
mod inventory;
mod library;
mod listener;
mod reader;
mod record;
mod residue;
mod sampler;
mod topology;
mod turns;
mod watch;

#[cfg(test)]
mod nvml_test;

use crate::{Device, Devices, Driver, Event, Health, Residue, Sample};
use board::Board;
pub(crate) use inventory::short_pci;
pub use library::Source;
pub use reader::Listed;
pub use record::Record;
pub(crate) use residue::Traces;
pub(crate) use sampler::Reading;
use std::ffi::OsString;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

/// The library that is loaded if the configuration names none.
pub const LIBRARY: &str = "libnvidia-ml.so.1";
/// Time between two checks whether the threads have ended.
const CLOSE_PAUSE: Duration = Duration::from_millis(10);

/// How the devices are monitored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    pub library: Source,
    /// Time between two readings of a GPU.
    pub period: Duration,
    /// Maximum duration of a reading. Above it, the GPU counts as blocked.
    pub deadline: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            library: OsString::from(LIBRARY).into(),
            period: Duration::from_secs(2),
            deadline: Duration::from_secs(10),
        }
    }
}

/// Reasons why the worker has no real devices.
#[derive(Debug, thiserror::Error)]
pub enum NvmlError {
    #[error("cannot open {library}")]
    Open { library: String, source: nvml_wrapper::error::NvmlError },
    #[error("{call} failed")]
    Call { call: &'static str, source: nvml_wrapper::error::NvmlError },
    /// Before this version, the library lacks functions for memory and processes.
    #[error("the NVIDIA driver {driver} is too old; install version 510 or later")]
    TooOld { driver: String },
    #[error("the driver has not answered for {} s", .0.as_secs_f32())]
    Hung(Duration),
    #[error("cannot start a thread")]
    Thread(#[source] std::io::Error),
    #[error("the thread that reads the devices has stopped")]
    Ended,
}

impl NvmlError {
    /// The next step for an operator. Empty if there is none.
    #[must_use]
    pub fn hint(&self) -> &str {
        use nvml_wrapper::error::NvmlError as E;
        match self {
            Self::Open { source: E::LibRmVersionMismatch, .. } => {
                "the driver was updated: when no program uses the GPUs any more, restart the machine or reload \
                 the kernel modules"
            }
            Self::Open { source: E::NoPermission, .. } => {
                "run the worker as a user that can open /dev/nvidiactl"
            }
            _ => "",
        }
    }

    /// Whether the error only means that the machine has no driver.
    #[must_use]
    pub fn is_absence(&self) -> bool {
        use nvml_wrapper::error::NvmlError as E;
        matches!(
            self,
            Self::Open { source: E::LibloadingError(_) | E::DriverNotLoaded | E::LibraryNotFound, .. }
        )
    }
}

/// A driver that is being opened. If it is dropped before that, the threads stop.
#[derive(Debug)]
pub struct Opening {
    options: Options,
    board: Arc<Board>,
    found: Receiver<reader::Inventory>,
    is_open: bool,
}

impl Opening {
    /// Starts to load the library and to open the GPUs. The session continues `record`.
    ///
    /// # Errors
    /// A thread cannot be created.
    pub fn start(options: &Options, record: Record) -> Result<Self, NvmlError> {
        let board = Arc::new(Board::new(options.period, options.deadline, record));
        let found = reader::start(options, &board)?;
        Ok(Self { options: options.clone(), board, found, is_open: false })
    }

    /// The opened driver, or the reason why it cannot be used. `None` if it does not answer within
    /// `patience`; the caller can wait again.
    pub fn wait(&mut self, patience: Duration) -> Option<Result<Nvml, NvmlError>> {
        let listed = match self.found.recv_timeout(patience) {
            Ok(Ok(listed)) => listed,
            Ok(Err(error)) => return Some(Err(error)),
            Err(RecvTimeoutError::Timeout) => return None,
            Err(RecvTimeoutError::Disconnected) => return Some(Err(NvmlError::Ended)),
        };
        let mut options = self.options.clone();
        if listed.silent > 0 {
            // A GPU that does not answer would block the listener too.
            options.library.gpus = Some(listed.gpus.iter().map(|(_, pci)| pci.clone()).collect());
        }
        if !listed.gpus.is_empty()
            && let Err(error) = listener::start(&options, &self.board, &listed.devices)
        {
            return Some(Err(error));
        }
        self.is_open = true;
        Some(Ok(Nvml { listed, board: Arc::clone(&self.board) }))
    }
}

impl Drop for Opening {
    fn drop(&mut self) {
        if !self.is_open {
            self.board.stop();
        }
    }
}

/// A session with the driver. It reads the GPUs until the value is dropped.
#[derive(Debug)]
pub struct Nvml {
    listed: Listed,
    board: Arc<Board>,
}

impl Nvml {
    /// Loads the library and reads the inventory.
    ///
    /// # Errors
    /// The library or the driver is missing, or the driver does not answer within the deadline.
    pub fn open(options: &Options) -> Result<Self, NvmlError> {
        let opened = Opening::start(options, Record::default())?.wait(options.deadline);
        opened.unwrap_or(Err(NvmlError::Hung(options.deadline)))
    }

    /// The GPUs of this session.
    #[must_use]
    pub fn listed(&self) -> &Listed {
        &self.listed
    }

    /// Whether the driver has to be opened again for a complete inventory, because a GPU has
    /// answered late.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.board.is_outdated()
    }

    /// Ends the session and waits until the library has closed all GPUs. Returns false if a call
    /// does not return within `patience`. The GPUs then stay open.
    #[must_use]
    pub fn shut_down(self, patience: Duration) -> bool {
        self.board.stop();
        let end = Instant::now() + patience;
        // Each thread holds the board until it has closed the library.
        while Arc::strong_count(&self.board) > 1 {
            if Instant::now() >= end {
                return false;
            }
            std::thread::sleep(CLOSE_PAUSE);
        }
        true
    }
}

impl Drop for Nvml {
    /// Stops the threads, but does not wait for one that hangs in the driver.
    fn drop(&mut self) {
        self.board.stop();
    }
}

impl Devices for Nvml {
    fn fingerprint(&self) -> Vec<Device> {
        self.listed.devices.clone()
    }

    fn driver(&self) -> Driver {
        self.listed.driver.clone()
    }

    fn health(&self) -> Vec<(String, Health)> {
        self.board.health(&self.listed.devices)
    }

    fn sample(&self) -> Vec<Sample> {
        self.board.samples()
    }

    fn events(&self) -> Vec<Event> {
        self.board.record().take_events()
    }

    fn granted(&self, uuids: &[String]) {
        self.board.granted(uuids);
    }

    fn residue(&self, uuid: &str, shared: bool, ended: Instant) -> Residue {
        self.board.residue(uuid, shared, ended)
    }

    fn probe(&self, uuids: &[String]) -> Vec<Event> {
        self.board.record().probe(uuids);
        Vec::new()
    }

    fn not_clean(&self, uuid: &str, reason: &str) {
        self.board.record().not_clean(uuid, reason);
    }
}
