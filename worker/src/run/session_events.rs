//! The session with a member: how it opens and ends, and the messages that arrive through it.

use super::Worker;
use super::event_loop::Opening;
use super::own_thread::within;
use crate::session::{Session, SessionError};
use crate::{last_boot, removal};
use muster_agent::Input;
use muster_model::jobs::usage::SAMPLES_TOKEN;
use muster_model::workers::foreign_memory::ALLOWANCE;
use muster_model::workers::telemetry::DeviceSample;
use muster_proto::convert::pack_tagged;
use muster_proto::worker::member_message::Kind as Down;
use muster_proto::worker::worker_message::Kind as Up;
use muster_proto::worker::{MemberMessage, Register, RepairMessage};
use tokio::time::Instant;

/// Whether a GPU shows a program that belongs to no attempt. `is_held`: an attempt has the GPU.
fn has_other_programs(gpu: &DeviceSample, is_held: bool) -> bool {
    let is_occupied = !gpu.processes.is_empty() || gpu.unlisted_memory > ALLOWANCE;
    !gpu.outside_pids.is_empty() || (is_occupied && !is_held)
}

impl Worker {
    pub(super) fn dial(&mut self) -> Opening {
        let held = self.agent.held().into_iter().map(|token| token.0).collect();
        let register = Register { held, ..self.register.clone() };
        self.dialed = self.members.pick();
        let patience = self.members.patience(&register);
        let opening = crate::session::open(
            self.dialed.clone(),
            self.identity.token.clone(),
            self.members.tls(),
            register,
            patience,
        );
        within(self.thread.clone(), Box::pin(opening))
    }

    pub(super) fn opened(&mut self, session: Session, inputs: &mut Vec<Input>) {
        tracing::info!(member = session.member, worker = session.registered.worker, "session opened");
        if let Some(former) = self.session.take() {
            self.moved.keep(former);
            self.runner.session_lost();
            inputs.push(Input::SessionClosed);
        }
        self.outage.end();
        self.register.started = 0;
        let named = &session.registered.members;
        if !named.is_empty() && *named != self.identity.members {
            self.identity.members.clone_from(named);
            if let Err(error) = crate::join::save(&self.config.data_dir, &self.identity) {
                tracing::warn!(%error, "cannot save the list of members");
            }
        }
        self.members.learn(named);
        self.members.opened(&session.member);
        self.use_token(&session.registered.token);
        self.heard = Instant::now();
        last_boot::forget(&self.config.data_dir);
        self.opened.devices.registered(&self.inventory);
        self.connection.send_replace(Some(session.connection.clone()));
        self.tunnels.connected(session.member.clone(), self.members.tls());
        self.session = Some(session);
        // The first heartbeat makes the worker usable, so the leader must know of a full GPU before it.
        let held = self.runner.gpu_holders();
        if self
            .opened
            .devices
            .sample()
            .iter()
            .any(|gpu| has_other_programs(gpu, held.contains_key(&gpu.uuid)))
        {
            self.measure();
        }
        inputs.push(Input::SessionOpened);
    }

    /// The secret of the cluster was replaced, and the worker's token with it.
    fn use_token(&mut self, token: &str) {
        if token.is_empty() || token == self.identity.token {
            return;
        }
        token.clone_into(&mut self.identity.token);
        self.bearer.replace(token);
        match crate::join::save(&self.config.data_dir, &self.identity) {
            Ok(()) => tracing::info!("the token of this worker was replaced"),
            Err(error) => tracing::error!(
                %error,
                "cannot save the new token of this worker; after its next start, it may have to join again"
            ),
        }
    }

    /// An operator removed this worker. Attempts that still run here have ended for the cluster.
    pub(super) fn on_removed(&mut self, reason: String) {
        tracing::error!(reason, "this worker was removed; it stops its tasks and ends");
        if let Err(error) = removal::record(&self.config.data_dir, &reason) {
            tracing::error!(%error, "cannot record the removal; the worker asks again at its next start");
        }
        self.runner.stop_all();
        self.removed = Some(reason);
    }

    pub(super) fn not_opened(&mut self, error: &SessionError) -> Instant {
        if self.session.is_some() {
            tracing::debug!(member = self.dialed, "cannot move the session; it stays: {error}");
            return Instant::now();
        }
        if let Some(pause) = self.pauses.recent() {
            tracing::warn!("this agent was paused for {} s; reconnecting", pause.as_secs());
        } else if self.outage.is_news(&self.dialed, error) {
            let hint = error.hint(&self.identity.cluster_id);
            tracing::warn!(member = self.dialed, hint, "cannot open a session; retrying: {error}");
        }
        Instant::now() + self.members.failed(error)
    }

    pub(super) fn lost(&mut self, error: &SessionError, inputs: &mut Vec<Input>) -> Instant {
        match self.pauses.recent() {
            Some(pause) => tracing::warn!("this agent was paused for {} s; reconnecting", pause.as_secs()),
            None => tracing::warn!("session lost; reconnecting: {error}"),
        }
        self.session = None;
        self.moved.close();
        self.connection.send_replace(None);
        self.runner.session_lost();
        inputs.push(Input::SessionClosed);
        Instant::now() + self.members.lost(error)
    }

    /// Begins or answers the orders of a repair.
    fn repair(&self, instructions: &[muster_agent::Instruction]) {
        for instruction in instructions {
            if let muster_agent::Instruction::Repair(order) = instruction
                && let Some(report) = self.repairer.on_order(order, &self.agent.held())
                && let Some(session) = &self.session
            {
                session.outbox.send(Up::Repair(RepairMessage { report: pack_tagged(&report) }));
            }
        }
    }

    pub(super) fn heard_message(&mut self, message: MemberMessage, inputs: &mut Vec<Input>) {
        match message.kind {
            Some(Down::Instructions(message)) => {
                let Some(session) = &self.session else { return };
                match session.read(&message) {
                    Ok(instructions) => {
                        self.agent.on_thinning(message.thinning);
                        if instructions.iter().any(|i| matches!(i, muster_agent::Instruction::Renewed { .. }))
                        {
                            self.heard = Instant::now();
                            self.moved.close();
                        }
                        if instructions.contains(&muster_agent::Instruction::NoticeHeard) {
                            self.going.heard();
                        }
                        self.runner.save_stacks(&instructions);
                        self.runner.note_last_stops(&instructions);
                        self.runner.follow_cancels(&instructions);
                        self.runner.limit_saves(&instructions);
                        self.runner.update_limits(&instructions);
                        self.runner.follow_peers(&instructions);
                        self.runner.prepare_ahead(&instructions);
                        self.repair(&instructions);
                        inputs.extend(instructions.into_iter().map(Input::Instruction));
                    }
                    Err(error) => tracing::error!(%error,
                        "cannot decode instructions from the coordinator; upgrade the worker"),
                }
            }
            Some(Down::Log(request)) if request.token == SAMPLES_TOKEN => {
                if let Some(session) = &self.session {
                    self.recent.send(request.id, session.outbox.logs.clone());
                }
            }
            Some(Down::Log(request)) => {
                if let Some(session) = &self.session {
                    self.runner.log_requested(request, &session.outbox);
                }
            }
            Some(Down::LeaderLives(_)) => self.session.iter().for_each(Session::on_leader_lives),
            Some(Down::MoveSession(to)) => self.members.move_to(to.member),
            Some(Down::Tunnel(request)) => self.tunnels.requested(request),
            Some(Down::Quarantined(message)) => {
                self.opened.devices.expect_resets(muster_devices::Resetter::Operator, &message.by_operator);
                self.opened.devices.close(&message.devices);
            }
            Some(Down::Refused(refused)) => {
                tracing::error!(reason = refused.reason, "the member rejected the worker")
            }
            Some(Down::Registered(registered)) => self.use_token(&registered.token),
            None => {}
        }
    }
}
