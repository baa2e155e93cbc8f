//! The thread that receives XID errors from the driver.
//!
//! It does not listen for ECC errors: the driver reports an XID for each of them, and the reader counts
//! them. After an unexpected error, it begins again with a new set of events.

use super::board::Board;
use super::event_set::{EventSet, Xid, number};
use super::library::Library;
use super::{NvmlError, Options};
use crate::EventKind;
use crate::closing::deny_to_thread;
use muster_model::values::backoff::Backoff;
use muster_model::workers::health::RECOVERY_CHANGED;
use muster_proto::supervise;
use nvml_wrapper::Device;
use nvml_wrapper::error::NvmlError as Failure;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, Instant};

/// Duration of one wait, milliseconds. It also limits how long the thread takes to stop.
const WAIT_MS: u32 = 500;
/// Pause after an error. It doubles until the driver has worked for longer than the maximum.
const PAUSE: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// NVML's value for an XID that it does not know.
const UNKNOWN: u32 = 999;

/// Starts the thread and waits until it listens, or until the deadline. Earlier events are lost.
///
/// # Errors
/// The thread cannot be created.
pub fn start(options: &Options, board: &Arc<Board>, devices: &[crate::Device]) -> Result<(), NvmlError> {
    let (ready, listens) = sync_channel(1);
    let (library, deadline, board) = (options.library.clone(), options.deadline, Arc::clone(board));
    let mut listener = Listener {
        board,
        uuids: devices.iter().map(|device| device.uuid.clone()).collect(),
        ready,
        refused: BTreeSet::new(),
    };
    let run = move || {
        deny_to_thread(&library.denied);
        let mut backoff = Backoff::new(PAUSE, PAUSE_MAX);
        while !listener.board.is_over() {
            let start = Instant::now();
            let listened = Library::open(&library).map_err(|error| error.to_string());
            let listened = listened.and_then(|library| {
                listener.listen(&library).map_err(|error| format!("the driver reports: {error}"))
            });
            let Err(error) = listened else { continue };
            listener.refused.clear();
            let _ = listener.ready.try_send(());
            if start.elapsed() > PAUSE_MAX {
                backoff.reset();
            }
            if backoff.pause() == PAUSE {
                tracing::error!(error, "cannot receive XID errors; trying again until it works");
            }
            listener.pause(backoff.next_pause());
        }
    };
    std::thread::Builder::new()
        .name("nvml-events".into())
        .spawn(supervise::restarting_thread("nvml_events", run))
        .map_err(NvmlError::Thread)?;
    // If the thread fails to listen, the devices are still read.
    let _ = listens.recv_timeout(deadline);
    Ok(())
}

/// A device of the worker, and its IDs if it is a MIG instance: GPU instance and compute instance.
struct Target {
    uuid: String,
    instance: Option<(u32, u32)>,
}

/// Devices by the number of their GPU. A device that has just fallen off the bus no longer returns its
/// UUID.
type Targets = BTreeMap<usize, Vec<Target>>;

struct Listener {
    board: Arc<Board>,
    /// The devices of the worker.
    uuids: BTreeSet<String>,
    ready: SyncSender<()>,
    /// GPUs whose registration made a set unusable. Without them, the others can be heard.
    refused: BTreeSet<u32>,
}

impl Listener {
    /// Listens until the threads must stop, or until the set is unusable because of a GPU that is
    /// then omitted.
    fn listen(&mut self, library: &Library) -> Result<(), Failure> {
        let set = EventSet::new(library.raw().ok_or(Failure::FunctionNotFound)?)?;
        let mut targets = Targets::new();
        for gpu in 0..library.nvml.device_count()? {
            if self.refused.contains(&gpu) {
                continue;
            }
            // A dead GPU is omitted, as in the inventory.
            let Ok(device) = library.nvml.device_by_index(gpu) else { continue };
            targets.insert(number(&device), self.targets(library, &device));
            match set.add(&device) {
                Ok(()) => {}
                Err(Failure::Unknown) => {
                    tracing::error!(gpu, "cannot receive the XID errors of a GPU");
                    self.refused.insert(gpu);
                    return Ok(());
                }
                Err(error) => tracing::info!(gpu, %error, "this GPU reports no XID errors"),
            }
        }
        let _ = self.ready.try_send(());
        while !self.board.is_over() {
            match set.wait(WAIT_MS) {
                Ok(xid) => self.hear(xid, &targets),
                Err(Failure::Timeout) => {}
                // A GPU has fallen off the bus. The reader thread finds out which one.
                Err(Failure::GpuLost) => self.pause(PAUSE),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Sleeps for this time, or until the threads must stop.
    fn pause(&self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end && !self.board.is_over() {
            std::thread::sleep(PAUSE);
        }
    }

    /// The worker's devices on a GPU: the GPU itself, or its MIG instances.
    fn targets(&self, library: &Library, gpu: &Device<'_>) -> Vec<Target> {
        if let Some(uuid) = self.known(gpu) {
            return vec![Target { uuid, instance: None }];
        }
        let instances = (0..gpu.mig_device_count().unwrap_or(0)).filter_map(|slot| {
            let instance = gpu.mig_device_by_index(slot).ok()?;
            Some(Target { uuid: self.known(&instance)?, instance: library.mig_ids(&instance) })
        });
        instances.collect()
    }

    /// The UUID of the device, if it belongs to the worker.
    fn known(&self, device: &Device<'_>) -> Option<String> {
        device.uuid().ok().filter(|uuid| self.uuids.contains(uuid))
    }

    fn hear(&self, xid: Xid, targets: &Targets) {
        // The reader reads the recovery action itself.
        if xid.code == RECOVERY_CHANGED {
            return;
        }
        let detail = match xid.code {
            UNKNOWN => "the driver logged an unknown XID".to_owned(),
            code => format!("the driver logged XID {code}"),
        };
        let hit = targets.get(&xid.gpu).into_iter().flatten().filter(|target| is_hit(target, xid));
        let uuids: Vec<&str> = hit.map(|target| target.uuid.as_str()).collect();
        tracing::warn!(?uuids, detail, "GPU event");
        self.board.heard(uuids.into_iter(), &EventKind::Xid(xid.code), &detail);
    }
}

/// Whether the XID concerns this device of its GPU.
fn is_hit(target: &Target, xid: Xid) -> bool {
    let Some((gpu, compute)) = target.instance else { return true };
    xid.instance.0.is_none_or(|id| id == gpu) && xid.instance.1.is_none_or(|id| id == compute)
}
