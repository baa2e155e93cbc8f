//! The servers that starts need, such as hubs and indexes. Their outages come and go until the heal, for all
//! workers or for one.

use crate::event::Notice;
use crate::rng::{Rng, mix};
use crate::world::World;
use muster_agent::StartOrder;
use muster_model::ids::IndexRef;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::workers::server_question::ANSWERED;
use std::ops::Range;
use std::time::Duration;

/// Other seeds have no such outages, because tests name them for what their runs reach.
const SEEDS: Range<u64> = 1_000..5_000_000;
/// How long a server stays in one condition, ms.
const PERIOD_MS: u64 = 25_000;
const SERVERS: [&str; 2] = ["hub", "index"];

impl World {
    /// A worker asks the server of a waiting index. It starts no process.
    pub(crate) fn ask_server(&mut self, w: usize, order: &StartOrder) {
        let outcome = self.server_outage(w, order).unwrap_or(ANSWERED);
        self.oracle.seen.insert("ServerQuestion".to_owned());
        self.machines[w].exits.insert(order.token, (outcome, 0));
        self.notice(w, order.token, Notice::Ended, 1);
    }

    /// The end of a start whose server has a passing fault now.
    pub(crate) fn server_outage(&self, w: usize, order: &StartOrder) -> Option<Outcome> {
        let seed = self.options.seed;
        let is_wanted = self
            .options
            .plant
            .map_or(SEEDS.contains(&seed) && seed % 8 == 3, |plant| plant.invariant() == "I35");
        let has_outages = (is_wanted || self.options.mixed) && !self.has_reliable_servers();
        if !has_outages || self.healed || order.launch.listening.is_some() {
            return None;
        }
        let server = self.server_of(order.at)?;
        let mut rng = Rng::new(seed ^ mix(self.now / PERIOD_MS), server);
        let is_away = match rng.below(4) {
            0 => false,
            1 => rng.index(self.machines.len()) == w,
            _ => true,
        };
        let asked = rng.chance(300).then(|| Duration::from_millis(PERIOD_MS - self.now % PERIOD_MS));
        let why = CauseKind::Input.because("503").during_outage(server, asked).reported();
        (is_away && why.outage.is_some()).then_some(Outcome::Launch(why))
    }

    /// Whether the server of the index has answered no worker from that time until now.
    pub(crate) fn is_server_silent_since(&self, at: IndexRef, since: u64) -> bool {
        let Some(server) = self.server_of(at).filter(|_| !self.healed) else { return false };
        let mut periods = since / PERIOD_MS..=self.now / PERIOD_MS;
        periods.all(|period| Rng::new(self.options.seed ^ mix(period), server).below(4) > 1)
    }

    /// A third of the jobs need none, and neither do the hubs of a mixed run.
    fn server_of(&self, at: IndexRef) -> Option<&'static str> {
        let server = SERVERS.get((mix(self.options.seed ^ at.job.0) % 3) as usize).copied();
        server.filter(|_| !self.is_hub_of_mixed_run(at))
    }
}
