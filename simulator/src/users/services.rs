//! Services: users who deploy good and broken revisions, the servers and their health checks, and two
//! gateways with a load that changes. Requests are only counted. Only some runs have services.

use crate::event::Event;
use crate::invariants;
use crate::mutations::Plant;
use crate::options::{LIVENESS_MS, MEMBERS};
use crate::replicas::member::Origin;
use crate::rng::mix;
use crate::users::servers::{GATEWAYS, SERVICES, Server};
use crate::world::World;
use muster_agent::Input as AgentInput;
use muster_documents::services::gateway::GatewayReportDoc;
use muster_leader::Input;
use muster_leader::serving::table;
use muster_model::ids::Token;
use muster_model::services::service::{Doubt, Health, ServiceChange};

/// Time between two health checks, and between two reports of a gateway, ms.
const EVERY_MS: u64 = 500;
/// A server that has not answered after this time has failed, ms.
const START_MS: u64 = 6_000;

/// The address of the server of an attempt.
pub(crate) fn address(token: Token) -> String {
    format!("server:{token}")
}

impl World {
    /// The periodic work of workers, gateways and users.
    pub(crate) fn pass_traffic(&mut self) {
        self.at(EVERY_MS, Event::Traffic);
        (0..self.machines.len()).for_each(|w| self.check_health(w));
        (0..GATEWAYS).for_each(|gateway| self.report_load(gateway));
        invariants::i28_rollouts::look(self);
        invariants::i29_needs::look(self);
        let Some(leader) = self.cluster.leader.filter(|m| self.is_listening(*m)) else { return };
        for (at, service) in SERVICES.into_iter().enumerate() {
            let found = self.members[leader].state.services().find(|(id, _)| id.name == service.0);
            let serving = &mut self.serving;
            let command = if self.healed {
                found.filter(|_| serving.ends).map(|_| serving.change(service.0, ServiceChange::Delete))
            } else {
                if serving.rng.chance(50) {
                    serving.loads[at] = serving.rng.pick(&[0, 0, 2, 5, 20]);
                }
                let deployed = found.filter(|(_, it)| it.stable.is_some() || it.rollout.is_some());
                serving.call(service, deployed.map(|(_, it)| it.rollout.is_some()))
            };
            if let Some(command) = command {
                self.propose(leader, vec![command], Origin::NoCaller);
            }
        }
    }

    fn is_listening(&self, m: usize) -> bool {
        !self.members[m].paused && self.members[m].led.as_ref().is_some_and(|led| led.is_ready)
    }

    fn check_health(&mut self, w: usize) {
        let mut found = Vec::new();
        // Long enough that the failure does not hide a wait for its room.
        let start_ms = if self.options.room.is_some() { 10 * START_MS } else { START_MS };
        let doubt = (!self.planted.is(Plant::IgnoresMissed)).then_some(Doubt::Missed);
        for (token, process) in self.machines[w].processes.iter().filter(|(_, it)| it.rank == 0) {
            let Some(server) = process.server.filter(|_| !process.is_over()) else { continue };
            let (ran_ms, detail) = (self.now - process.started, "no answer".to_owned());
            let stalls = !self.healed && mix(token.0 ^ mix(self.now / 2_000)).is_multiple_of(50);
            let health = match server {
                Server::Deaf | Server::Fades if ran_ms >= start_ms => Health::Failed { detail },
                Server::Fades if ran_ms < 4_000 => {
                    Health::Ready { address: address(*token), doubt, access: None }
                }
                Server::Fades => Health::Unhealthy { detail, is_refusing: true },
                Server::Deaf | Server::Crashes => Health::Starting { detail },
                _ if ran_ms < mix(token.0) % 2_000 => Health::Starting { detail },
                _ if stalls => Health::Unhealthy { detail, is_refusing: false },
                _ => Health::Ready { address: address(*token), doubt: None, access: None },
            };
            found.push(AgentInput::Health { token: *token, health });
        }
        if !self.machines[w].paused {
            found.into_iter().for_each(|input| self.step_agent(w, input));
        }
    }

    fn report_load(&mut self, gateway: usize) {
        let (state, serving) = (&self.members[self.most_applied()].state, &mut self.serving);
        let mut services = Vec::new();
        for ((id, _), service) in state.services().zip(table::services(state)) {
            let server = |number| state.revision(id, number).map(|it| Server::of(&it.spec.listening));
            services.push(serving.load(gateway, &service, &|number| server(number) == Some(Server::Errs)));
        }
        if !self.healed && serving.rng.chance(5) {
            serving.silent_until[gateway] = self.now + serving.rng.range(1_000, 15_000);
        }
        if self.now < serving.silent_until[gateway] {
            return;
        }
        let report =
            GatewayReportDoc { gateway: format!("g{gateway}"), services, ..GatewayReportDoc::default() };
        for m in 0..MEMBERS {
            if self.is_listening(m) {
                self.lead(m, Input::Gateway(Box::new(report.clone())));
            }
        }
    }

    /// Waits until each service has what it wants, and then deletes them, so that their replicas end.
    pub(crate) fn end_services(&mut self) {
        let is_settled = |world: &Self| invariants::i27_services::unsettled(world).is_none();
        self.run_until(self.now + LIVENESS_MS, is_settled);
        if !is_settled(self) && invariants::i11_liveness::awaits_reboot(self) {
            self.run_until(self.now + LIVENESS_MS, is_settled);
        }
        invariants::i27_services::check(self);
        self.serving.ends = true;
    }
}
