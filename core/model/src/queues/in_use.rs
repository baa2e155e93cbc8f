//! The resources that live attempts use, as quotas count them, by queue and user.

use crate::ids::WorkerId;
use crate::jobs::attempt::Attempt;
use crate::jobs::placement::{Seat, WHOLE};
use crate::queues::queue::Counted;
use crate::workers::resources::{Resources, model_matches};
use crate::workers::used_resources::Used;
use crate::workers::worker::WorkerSpec;
use std::collections::BTreeMap;

/// An amount of each resource that quotas count.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct InUse {
    pub cpu_milli: u64,
    pub memory: u64,
    /// Thousandths of GPUs.
    pub gpu_milli: u64,
    /// The same by model, as the driver names it.
    pub models: BTreeMap<String, u64>,
}

impl InUse {
    /// What a request takes on this number of workers. The model is only known if the request names one.
    #[must_use]
    pub fn asked(resources: &Resources, workers: u64) -> Self {
        let gpus = resources.gpus.as_ref();
        let milli = gpus.map_or(0, |gpus| u64::from(gpus.amount.devices()) * u64::from(gpus.amount.milli()));
        let gpu_milli = milli * workers;
        let model = gpus.and_then(|gpus| if gpus.model.len() == 1 { gpus.model.first() } else { None });
        Self {
            cpu_milli: resources.cpu_milli * workers,
            memory: resources.memory * workers,
            gpu_milli,
            models: model.map(|model| (model.clone(), gpu_milli)).into_iter().collect(),
        }
    }

    /// What an attempt with these seats takes. `spec_of` returns the workers.
    #[must_use]
    pub fn of_seats<'a>(
        resources: &Resources,
        seats: &[Seat],
        spec_of: impl Fn(WorkerId) -> Option<&'a WorkerSpec>,
    ) -> Self {
        let mut sum = Self::default();
        for seat in seats {
            sum.cpu_milli += resources.cpu_milli;
            sum.memory += resources.memory;
            let devices = spec_of(seat.worker).map_or(&[][..], |spec| &spec.devices);
            for share in &seat.devices {
                let milli = u64::from(share.milli);
                sum.gpu_milli += milli;
                if let Some(device) = devices.get(usize::from(share.device)) {
                    sum.add_model(device.full_name(), milli);
                }
            }
        }
        sum
    }

    /// What a live attempt takes now. One that only stores its results takes nothing that quotas count.
    #[must_use]
    pub fn of_attempt<'a>(
        attempt: &Attempt,
        resources: &Resources,
        spec_of: impl Fn(WorkerId) -> Option<&'a WorkerSpec>,
    ) -> Self {
        if attempt.is_storing() {
            return Self::default();
        }
        Self::of_seats(resources, &attempt.seats, spec_of)
    }

    /// All resources of a worker.
    #[must_use]
    pub fn capacity(spec: &WorkerSpec) -> Self {
        Self::free(spec, &Used::default())
    }

    /// What is free on a worker.
    #[must_use]
    pub fn free(spec: &WorkerSpec, used: &Used) -> Self {
        let mut free = Self {
            cpu_milli: spec.cpu_milli.saturating_sub(used.cpu_milli),
            memory: spec.memory.saturating_sub(used.memory),
            ..Self::default()
        };
        for (number, device) in (0..).zip(&spec.devices).filter(|(_, device)| !device.absent) {
            let milli = u64::from(WHOLE.saturating_sub(used.device(number).milli));
            free.gpu_milli += milli;
            free.add_model(device.full_name(), milli);
        }
        free
    }

    fn add_model(&mut self, model: &str, milli: u64) {
        match self.models.get_mut(model) {
            Some(known) => *known += milli,
            None => {
                self.models.insert(model.to_owned(), milli);
            }
        }
    }

    pub fn add(&mut self, more: &Self) {
        self.cpu_milli += more.cpu_milli;
        self.memory += more.memory;
        self.gpu_milli += more.gpu_milli;
        more.models.iter().for_each(|(model, milli)| self.add_model(model, *milli));
    }

    pub fn remove(&mut self, less: &Self) {
        self.cpu_milli = self.cpu_milli.saturating_sub(less.cpu_milli);
        self.memory = self.memory.saturating_sub(less.memory);
        self.gpu_milli = self.gpu_milli.saturating_sub(less.gpu_milli);
        for (model, milli) in &less.models {
            let Some(known) = self.models.get_mut(model) else { continue };
            *known = known.saturating_sub(*milli);
            if *known == 0 {
                self.models.remove(model);
            }
        }
    }

    /// The amount of one resource.
    #[must_use]
    pub fn of(&self, counted: &Counted) -> u64 {
        match counted {
            Counted::Cpus => self.cpu_milli,
            Counted::Memory => self.memory,
            Counted::Gpus => self.gpu_milli,
            Counted::Model(wanted) => {
                let all = self.models.iter().filter(|(model, _)| model_matches(wanted, model));
                all.map(|(_, milli)| milli).sum()
            }
        }
    }
}

/// The use of one user in one queue.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct UserUse {
    /// Number of live attempts.
    attempts: u64,
    in_use: InUse,
}

/// The resources in use by queue and user. Derived from the live attempts, never stored.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Uses(BTreeMap<String, BTreeMap<String, UserUse>>);

impl Uses {
    /// An attempt of this user in this queue has begun to use resources.
    pub fn add(&mut self, queue: &str, user: &str, more: &InUse) {
        if !self.0.contains_key(queue) {
            self.0.insert(queue.to_owned(), BTreeMap::new());
        }
        let Some(users) = self.0.get_mut(queue) else { return };
        if !users.contains_key(user) {
            users.insert(user.to_owned(), UserUse::default());
        }
        if let Some(known) = users.get_mut(user) {
            known.attempts += 1;
            known.in_use.add(more);
        }
    }

    /// Takes back what [`Self::add`] has added.
    pub fn remove(&mut self, queue: &str, user: &str, less: &InUse) {
        let Some(users) = self.0.get_mut(queue) else { return };
        if let Some(known) = users.get_mut(user) {
            known.attempts = known.attempts.saturating_sub(1);
            known.in_use.remove(less);
            if known.attempts == 0 {
                users.remove(user);
            }
        }
        if users.is_empty() {
            self.0.remove(queue);
        }
    }

    /// Queues with live attempts, with their users and what these use.
    pub fn queues(&self) -> impl Iterator<Item = (&str, impl Iterator<Item = (&str, &InUse)>)> {
        self.0.iter().map(|(queue, users)| {
            (queue.as_str(), users.iter().map(|(user, known)| (user.as_str(), &known.in_use)))
        })
    }

    /// What all live attempts of a queue use.
    #[must_use]
    pub fn of(&self, queue: &str) -> InUse {
        let mut sum = InUse::default();
        self.0.get(queue).into_iter().flat_map(BTreeMap::values).for_each(|known| sum.add(&known.in_use));
        sum
    }
}
