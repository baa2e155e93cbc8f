//! Events of the shims: attempts that start and end, and shims that end or hang.

use super::Worker;
use crate::shim::client::ShimEvent;
use muster_agent::Input;
use muster_model::ids::Token;

impl Worker {
    pub(super) fn shim_said(&mut self, events: &mut Vec<ShimEvent>, inputs: &mut Vec<Input>) {
        inputs.reserve(events.len());
        for event in events.drain(..) {
            match event {
                ShimEvent::Started { token, pid, boot_ms, .. } => {
                    self.runner.runs_as(token, pid);
                    self.runner.started(token, boot_ms);
                    inputs.push(Input::Started { token: Token(token) });
                }
                ShimEvent::LaunchFailed { token, reason } => {
                    inputs.extend(self.runner.launch_failed(token, &reason))
                }
                ShimEvent::Exited(exit) => {
                    // A device fault that ended the task is reported before the task's end.
                    inputs.extend(self.runner.device_events());
                    inputs.extend(self.runner.unwatch(exit.token));
                    self.runner.open_port(exit.token);
                    inputs.extend(self.runner.exited(exit));
                }
                ShimEvent::Vanished { token } => {
                    inputs.extend(self.runner.unwatch(token));
                    inputs.extend(self.runner.vanished(token, true));
                }
                ShimEvent::ShimEnded => self.runner.shim_ended(),
                ShimEvent::Hangs { single, hangs } => self.runner.shim_hangs(single, hangs),
                ShimEvent::Unkillable { token } => {
                    tracing::error!(
                        token,
                        "processes survive SIGKILL; check the machine, a reboot may be necessary"
                    )
                }
            }
        }
    }
}
