//! Prepares the isolation of an attempt before its launch, and ends it after the last process.

use std::os::fd::OwnedFd;
use std::path::Path;

use super::attempts::{Attempt, exit_status};
use super::contained::isolates;
use super::{Server, chain};
use crate::shim::engine::runtime_of;
use crate::shim::protocol::{Launch, LaunchFailure};
use muster_host::task_paths;
use muster_isolation::cgroup::Kind;
use muster_isolation::{Entry, Isolation, Room, Sandbox, SandboxError};

/// What the launch of an isolated attempt needs. Dropping it ends the sandbox.
#[derive(Debug, Default)]
pub(super) struct Isolated {
    /// The file with which the process joins the group whose connections are filtered.
    pub network: Option<OwnedFd>,
    pub entry: Option<Entry>,
    pub sandbox: Option<Sandbox>,
}

impl Server {
    /// Prepares the isolation that the agent has ordered.
    ///
    /// # Errors
    /// The attempt cannot be isolated. It must not start without that.
    pub(super) fn isolate(&mut self, launch: &Launch) -> Result<Isolated, LaunchFailure> {
        let isolation = launch.isolation.as_deref();
        let blocked = isolation.map_or(&[][..], |isolation| isolation.blocked.as_slice());
        let network = self.network.block(&*self.backend, blocked);
        let network = network.map_err(|error| LaunchFailure::Cgroup { error: chain(&error) })?;
        let Some(isolation) = isolation.filter(|_| !isolates(launch)) else {
            return Ok(Isolated { network, ..Isolated::default() });
        };
        let (entry, sandbox) = self.sandbox(launch, isolation).map_err(|error| LaunchFailure::System {
            step: "isolating the process".to_owned(),
            error: error.to_string(),
        })?;
        Ok(Isolated { network, entry: Some(entry), sandbox })
    }

    fn sandbox(
        &self,
        launch: &Launch,
        isolation: &Isolation,
    ) -> Result<(Entry, Option<Sandbox>), SandboxError> {
        let place = task_paths::mount_of(&launch.env).map(|place| place.display().to_string());
        let create = |room: &Room| Sandbox::create(&Room { place, ..room.clone() }, &launch.limits.denied);
        let sandbox = isolation.room.as_ref().map(create).transpose()?;
        // Without cgroups, the limit counts all processes of the user.
        let processes = if self.probed.kind == Kind::None { launch.limits.pids } else { 0 };
        let entry = Entry::new(isolation, sandbox.as_ref(), processes)?;
        // Apptainer looks up its user. The log is in the directory of the attempt.
        let is_engine = sandbox.is_none() && runtime_of(&launch.env).is_some();
        match Path::new(&launch.stdout).parent().filter(|_| is_engine) {
            Some(root) => Ok((entry.with_accounts_of(root), sandbox)),
            None => Ok((entry, sandbox)),
        }
    }
}

impl Attempt {
    /// Whether the sandbox of the attempt is gone. Call it when all processes have ended, and again
    /// until it returns true. The processes that the sandbox has adopted count like those of the shim.
    pub(super) fn is_sandbox_gone(&mut self) -> bool {
        if !self.sandbox.as_mut().is_none_or(Sandbox::is_gone) {
            return false;
        }
        if let Some(mut sandbox) = self.sandbox.take() {
            for ended in sandbox.adopted() {
                self.process_ended(0, exit_status(ended.status), ended.usage);
            }
        }
        true
    }
}
