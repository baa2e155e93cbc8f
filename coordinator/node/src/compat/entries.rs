//! What the cluster version means for a new log entry.

use crate::core_machine::CoreMachine;
use muster_format::Format;
use muster_model::command::Command;
use muster_model::compat::version::{CURRENT, ClusterVersion, OLDEST};
use muster_raft::Node;

/// The version of the applied state.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Version(ClusterVersion);

impl Version {
    /// The newest version cannot change, so proposals then do not wait for the lock of the state.
    pub fn refresh(&mut self, node: &Node<CoreMachine>) -> Self {
        if self.0 < CURRENT {
            self.0 = node.machine().read().state().version();
        }
        *self
    }

    pub fn format(self) -> Format {
        self.0.rules().format()
    }

    /// Precedes all commands in a new cluster, and on data of 0.1.0.
    pub fn first_command(self) -> Option<Command> {
        (self.0 < OLDEST).then_some(Command::SetVersion { version: OLDEST })
    }
}
