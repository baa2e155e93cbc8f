//! Changes of the worker's resources while it runs: the driver answers late or no longer, an
//! operator has changed the MIG mode of a GPU, or the disk has more or less space. The coordinators
//! learn them with a new registration.

use super::Worker;
use crate::machine;
use futures::FutureExt;
use muster_agent::Input;
use muster_host::capacity;
use muster_model::jobs::directory::SHARED_LABEL;

/// Number of measurements in a row with less space after which the worker offers less: a minute.
/// The files of a task are deleted a while after its end.
const LESS_AFTER: u32 = 12;

/// The disk space that the worker offers, compared with the free one.
#[derive(Debug, Default)]
pub struct DiskOffer {
    /// Number of measurements in a row with less space than offered.
    less: u32,
}

impl DiskOffer {
    /// Whether the worker should offer the `free` space instead. Small changes are normal. Running
    /// tasks use what they were granted, so less space means nothing then.
    fn is_outdated(&mut self, offered: u64, free: u64, is_idle: bool) -> bool {
        let has_changed = free.abs_diff(offered) > free.max(offered) / 10;
        self.less = if has_changed && free < offered && is_idle { self.less + 1 } else { 0 };
        let is_outdated = has_changed && (free > offered || self.less >= LESS_AFTER);
        if is_outdated {
            self.less = 0;
        }
        is_outdated
    }
}

impl Worker {
    /// The inventory has changed. Returns whether the worker has to register again. The session is
    /// closed then.
    pub fn on_inventory(&mut self, inputs: &mut Vec<Input>) -> bool {
        let had_gpus = self.has_gpus();
        self.inventory = self.opened.inventory.borrow().clone();
        let before = self.spec.clone();
        machine::set_inventory(&mut self.spec, &self.inventory);
        if !had_gpus {
            self.warn_of_open_nodes();
        }
        let is_unlisted = self.inventory.is_unlisted;
        let is_told = self.spec == before && self.register.devices_unknown == is_unlisted;
        if is_told || self.removed.is_some() {
            return false;
        }
        let (gpus, unknown) = (self.inventory.devices.len(), self.inventory.unknown.len());
        tracing::info!(gpus, unknown, "the GPUs have changed; the worker registers again");
        self.register.devices_unknown = is_unlisted;
        self.register_again(inputs);
        true
    }

    /// Measures the free disk space, which the worker offers unless it is configured. Returns
    /// whether the worker has to register again. The session is closed then.
    pub fn on_disk(&mut self, inputs: &mut Vec<Input>) -> bool {
        if self.config.disk.is_some() || self.removed.is_some() || !self.runner.has_disk_space() {
            return false;
        }
        let free = capacity::free_disk(&self.config.data_dir);
        let is_idle = self.runner.is_idle();
        if !self.offer.is_outdated(self.spec.disk, free, is_idle) {
            return false;
        }
        tracing::info!(
            before = self.spec.disk,
            free,
            "the free disk space has changed; the worker registers again"
        );
        self.spec.disk = free;
        self.register_again(inputs);
        true
    }

    /// Adds the labels of a metadata service that has answered late. Returns whether the worker has
    /// to register again.
    pub fn on_late_labels(&mut self, inputs: &mut Vec<Input>) -> bool {
        let Some(answer) = self.late_labels.as_mut().and_then(FutureExt::now_or_never) else { return false };
        self.late_labels = None;
        // The task fails only with a panic, which is in the log.
        let labels = answer.unwrap_or_default();
        if labels.is_empty() || self.removed.is_some() {
            return false;
        }
        for (label, value) in labels {
            self.spec.labels.entry(label).or_insert(value);
        }
        self.register_again(inputs);
        true
    }

    /// Follows the shared file systems. Returns whether the worker has to register again.
    pub fn on_mounts(&mut self, inputs: &mut Vec<Input>) -> bool {
        let shared = crate::batch::shared::label(&self.config);
        let has_changed = self.removed.is_none() && self.spec.labels.get(SHARED_LABEL) != Some(&shared);
        if has_changed {
            tracing::info!(?shared, "the shared file systems have changed; the worker registers again");
            self.spec.labels.insert(SHARED_LABEL.to_owned(), shared);
            self.register_again(inputs);
        }
        has_changed
    }

    /// Follows the ports and the NVLink fabric. Returns whether the worker has to register again.
    pub fn on_network(&mut self, inputs: &mut Vec<Input>) -> bool {
        let has_changed =
            self.removed.is_none() && self.gauge.label(&self.config, &*self.opened.devices, &mut self.spec);
        if has_changed {
            self.register_again(inputs);
        }
        has_changed
    }

    /// Closes the session, because the next one begins with another description of the worker.
    fn register_again(&mut self, inputs: &mut Vec<Input>) {
        self.register = self.register.clone().with_spec(&self.spec);
        if self.session.take().is_some() {
            self.runner.session_lost();
            inputs.push(Input::SessionClosed);
        }
    }

    /// Warns if tasks can open GPUs that were not granted to them.
    pub fn warn_of_open_nodes(&self) {
        let devices = &self.inventory.devices;
        let has_one_node = devices.len() > 1 && !muster_devices::nodes::are_separable(devices);
        let common = has_one_node.then_some("the GPUs have no device files of their own, as on WSL2");
        if let Some(why) = self.open_nodes.as_deref().or(common).filter(|_| self.has_gpus()) {
            tracing::warn!(
                why,
                "tasks can open GPUs of other tasks; only environment variables separate them"
            );
        }
    }

    /// Whether the worker has real devices. Simulated ones cannot be opened.
    fn has_gpus(&self) -> bool {
        self.inventory.devices.iter().any(|device| !device.simulated)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_offer_follows_the_free_space() {
        let mut offer = DiskOffer::default();
        assert!(offer.is_outdated(0, 1_000, false), "the disk was full at the start");
        assert!(!offer.is_outdated(1_000, 950, true) && !offer.is_outdated(1_000, 1_050, true));
        assert!((0..100).all(|_| !offer.is_outdated(1_000, 500, false)), "tasks use it");
        assert!((1..LESS_AFTER).all(|_| !offer.is_outdated(1_000, 500, true)));
        assert!(offer.is_outdated(1_000, 500, true));
    }
}
