//! The loop of the worker: waits for the next events and passes them on as inputs of the agent.

use super::actions::Internal;
use super::{LOOK_EVERY, STOP_PATIENCE, Shutdown, TURN_MAX, Worker};
use crate::session::{Session, SessionError};
use crate::shim::client::ShimEvent;
use crate::{logs_upload, pulse, telemetry};
use futures::future::{BoxFuture, OptionFuture};
use muster_agent::Input;
use muster_host::clock::boot_ms;
use muster_notices::Notices;
use std::future::Future;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, sleep_until};

/// A session that is being opened.
pub type Opening = BoxFuture<'static, Result<Session, SessionError>>;

impl Worker {
    /// Handles events until the worker ends.
    pub(super) async fn serve(
        &mut self,
        mut shim_events: UnboundedReceiver<ShimEvent>,
        mut internal: UnboundedReceiver<Internal>,
        mut notices: Notices,
        mut shutdown: std::pin::Pin<&mut impl Future<Output = Shutdown>>,
    ) {
        let mut opening: Option<Opening> = None;
        let mut retry_at = Instant::now();
        let mut upload_at = Instant::now() + logs_upload::EVERY;
        let mut look_at = Instant::now();
        let mut measure_at = Instant::now();
        let mut stop_by: Option<Instant> = None;
        let (mut events, mut results) = (Vec::new(), Vec::new());
        let mut inventory = self.opened.inventory.clone();
        let mut timer = {
            let _entered = self.thread.enter();
            Box::pin(sleep_until(Instant::now()))
        };
        let mut has_fired = false;
        loop {
            pulse::beat();
            if stop_by.is_some_and(|by| self.runner.is_idle() || by <= Instant::now()) {
                return;
            }
            if self.going.is_under() && self.is_gone(&notices) {
                return;
            }
            let needs_session = self.session.is_none() && retry_at <= Instant::now();
            if opening.is_none() && (needs_session || self.members.is_moving()) {
                opening = Some(self.dial());
            }
            let mut wake = upload_at.min(look_at).min(measure_at).min(stop_by.unwrap_or(upload_at));
            wake = wake.min(self.going.wake().unwrap_or(wake));
            wake = wake.min(self.runner.messages_due().unwrap_or(wake));
            if let Some(session) = &self.session {
                wake = wake.min(session.silent_at());
                let beat = self.agent.next_wake().unwrap_or(0).saturating_sub(boot_ms());
                wake = wake.min(Instant::now() + Duration::from_millis(beat));
            } else if opening.is_none() {
                wake = wake.min(retry_at);
            }
            // Setting the timer is too expensive for each turn, and it may fire early.
            if std::mem::take(&mut has_fired) || wake < timer.deadline() {
                timer.as_mut().reset(wake);
            }
            let mut inputs = Vec::new();
            self.pauses.wait_until(wake);
            let message: OptionFuture<_> = self.session.as_mut().map(|s| s.incoming.message()).into();
            let opened: OptionFuture<_> = opening.as_mut().into();
            tokio::select! {
                how = &mut shutdown, if stop_by.is_none() && !self.going.is_ending() => match how {
                    Shutdown::LeaveTasks => return,
                    Shutdown::StopTasks => {
                        self.runner.stop_all();
                        stop_by = Some(Instant::now() + STOP_PATIENCE);
                    }
                    Shutdown::Evict => {
                        self.going.end();
                        if let Some(notice) = notices.sigterm() {
                            self.noticed(notice, &mut inputs);
                        }
                    }
                },
                notice = notices.next() => self.noticed(notice, &mut inputs),
                Ok(()) = inventory.changed() => if self.on_inventory(&mut inputs) {
                    (opening, retry_at) = (None, Instant::now());
                },
                Some(message) = message => match message {
                    Ok(Some(message)) => self.heard_message(message, &mut inputs),
                    Ok(None) => retry_at = self.lost(&SessionError::Ended, &mut inputs),
                    Err(status) => retry_at = self.lost(&SessionError::Status(Box::new(status)), &mut inputs),
                },
                Some(signals) = self.moved.signals() => {
                    inputs.extend(signals.into_iter().map(Input::Instruction));
                }
                Some(opened) = opened => {
                    opening = None;
                    match opened {
                        Ok(session) => self.opened(session, &mut inputs),
                        Err(SessionError::Removed(reason)) => {
                            self.on_removed(reason);
                            let end = Instant::now() + STOP_PATIENCE;
                            // There is no other attempt before the end.
                            (stop_by, retry_at) = (Some(end), end + STOP_PATIENCE);
                        }
                        Err(error) => retry_at = self.not_opened(&error),
                    }
                }
                _ = shim_events.recv_many(&mut events, TURN_MAX) => self.shim_said(&mut events, &mut inputs),
                _ = internal.recv_many(&mut results, TURN_MAX) => {
                    // If a device is not clean after a task, this is reported before the task's
                    // end.
                    inputs.extend(self.runner.device_events());
                    self.runner.report_ready(&results, self.session.as_ref().map(|it| &it.outbox));
                    inputs.extend(results.drain(..).filter_map(|result| self.runner.done(result, boot_ms())));
                }
                () = &mut timer => {
                    has_fired = true;
                    if upload_at <= Instant::now() {
                        self.runner.upload_running();
                        self.runner.tidy();
                        upload_at = Instant::now() + logs_upload::EVERY;
                    }
                    if look_at <= Instant::now() {
                        inputs.extend(self.runner.device_events());
                        self.runner.ask_to_save(boot_ms());
                        self.runner.guard(boot_ms());
                        self.runner.stop_overdue(boot_ms());
                        self.runner.check_disk_use();
                        self.runner.upload_pressing();
                        self.runner.free_reserved_disk(boot_ms());
                        self.runner.tend_preparations(boot_ms());
                        self.runner.report_vitals(boot_ms(), self.session.as_ref().map(|it| &it.outbox));
                        if self.gpu_use.has_resting_gpu() {
                            self.gpu_use.on_samples(&self.opened.devices.sample());
                        }
                        look_at = Instant::now() + LOOK_EVERY;
                    }
                    if measure_at <= Instant::now() {
                        self.measure();
                        if self.on_disk(&mut inputs)
                            || self.on_mounts(&mut inputs)
                            || self.on_network(&mut inputs)
                            || self.on_late_labels(&mut inputs)
                        {
                            (opening, retry_at) = (None, Instant::now());
                        }
                        measure_at = Instant::now() + telemetry::EVERY;
                    }
                    if self.session.as_ref().is_some_and(|session| session.silent_at() <= Instant::now()) {
                        retry_at = self.lost(&SessionError::Unrenewed, &mut inputs);
                    }
                    inputs.push(Input::Tick);
                }
            }
            self.pauses.continued();
            // Events that arrived at the same time belong to the same turn.
            while let Ok(event) = shim_events.try_recv() {
                events.push(event);
            }
            self.shim_said(&mut events, &mut inputs);
            self.turn(inputs);
        }
    }
}
