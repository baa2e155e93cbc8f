//! Prepares the isolation of an attempt before its launch, and ends it after the last process.

use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::Path;

use super::attempts::{Attempt, exit_status};
use super::contained::isolates;
use super::starts::Start;
use super::{Server, chain};
use crate::shim::engine::runtime_of;
use crate::shim::protocol::{Launch, LaunchFailure};
use muster_host::task_paths;
use muster_isolation::cgroup::Kind;
use muster_isolation::{Blueprint, Entry, Isolation, Room, Sandbox, SandboxError, Setup};

/// What the launch of an isolated attempt needs. Dropping it ends the sandbox.
#[derive(Debug, Default)]
pub(super) struct Isolated {
    pub entry: Option<Entry>,
    pub sandbox: Option<Sandbox>,
}

impl Server {
    /// Isolates the starts of a burst as the agent has ordered. A start for which that fails gets the reason as
    /// its result, and does not run.
    pub(super) fn isolate_all(&self, starts: &mut [Start]) {
        // The first process of a sandbox is a fork, after which the kernel copies each page that the shim writes.
        // With no other work between the forks, that happens once for the burst.
        let blueprints: Vec<_> = starts.iter().map(|start| blueprint(&start.launch)).collect();
        let setups: Vec<_> =
            blueprints.into_iter().map(|one| one.map(|planned| planned.and_then(Blueprint::begin))).collect();
        for (start, setup) in starts.iter_mut().zip(setups) {
            let sandbox = setup.map(|begun| begun.and_then(Setup::finish)).transpose().map_err(failure);
            match sandbox.and_then(|sandbox| self.isolate(&start.launch, sandbox)) {
                Ok(isolated) => start.isolated = Some(isolated),
                Err(reason) => start.pid = Err(reason),
            }
        }
    }

    /// Blocks the addresses that a launch must not reach. Returns the file with which its process joins the group
    /// whose connections are filtered.
    pub(super) fn filter_connections(&mut self, launch: &Launch) -> Result<Option<OwnedFd>, LaunchFailure> {
        let network = self.network.block(&*self.backend, blocked(launch));
        network.map_err(|error| LaunchFailure::Cgroup { error: chain(&error) })
    }

    fn isolate(&self, launch: &Launch, sandbox: Option<Sandbox>) -> Result<Isolated, LaunchFailure> {
        let Some(isolation) = own_isolation(launch) else { return Ok(Isolated::default()) };
        // Without cgroups, the limit counts all processes of the user.
        let processes = if self.probed.kind == Kind::None { launch.limits.pids } else { 0 };
        let mut entry = Entry::new(isolation, sandbox.as_ref(), processes).map_err(failure)?;
        // Apptainer looks up its user. The log is in the directory of the attempt.
        let is_engine = sandbox.is_none() && runtime_of(&launch.env).is_some();
        if let Some(root) = Path::new(&launch.stdout).parent().filter(|_| is_engine) {
            entry = entry.with_accounts_of(root);
        }
        Ok(Isolated { entry: Some(entry), sandbox })
    }
}

/// The addresses that a launch must not reach.
pub(super) fn blocked(launch: &Launch) -> &[IpAddr] {
    launch.isolation.as_deref().map_or(&[][..], |isolation| isolation.blocked.as_slice())
}

/// The isolation of a launch, unless the engine of its container provides it.
fn own_isolation(launch: &Launch) -> Option<&Isolation> {
    launch.isolation.as_deref().filter(|_| !isolates(launch))
}

/// `None` for a launch without a sandbox.
fn blueprint(launch: &Launch) -> Option<Result<Blueprint, SandboxError>> {
    let room = own_isolation(launch)?.room.clone()?;
    let place = task_paths::mount_of(&launch.env).map(|place| place.display().to_string());
    Some(Blueprint::new(&Room { place, ..room }, &launch.limits.denied))
}

fn failure(error: SandboxError) -> LaunchFailure {
    LaunchFailure::System { step: "isolating the process".to_owned(), error: error.to_string() }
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
