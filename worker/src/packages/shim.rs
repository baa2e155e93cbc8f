//! Runs builds under a shim of their own, which the first one starts. They have the limits and the isolation
//! of attempts, but neither the journal nor the leader knows them, and they end soon after their agent.

use crate::shim::client::{Exit, Launch, ShimClient, ShimConfig, ShimError, ShimEvent};
use muster_host::clock::boot_ms;
use muster_proto::supervise;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{OnceCell, broadcast};

/// How long a build outlives its agent.
const LEASE_MS: u64 = 30_000;
const RENEW_EVERY: Duration = Duration::from_secs(2);

type Started = (ShimClient, broadcast::Sender<ShimEvent>);

#[derive(Debug, Default)]
pub struct Shim(OnceCell<Started>);

/// Kills a build whose attempt has ended.
struct Running<'a>(&'a ShimClient, u64);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.kill(self.1);
    }
}

impl Shim {
    /// Waits until all processes of a build have ended. `worker`: the directory of the worker.
    pub async fn run(&self, worker: &Path, launch: Launch, first: &AtomicU32) -> Result<Exit, String> {
        let (client, events) =
            self.0.get_or_try_init(|| start(worker)).await.map_err(|error| error.to_string())?;
        // An attempt can have two builds.
        let (own, mut events) = (rand::random::<u64>() >> 16, events.subscribe());
        let _running = Running(client, own);
        client.launch(vec![Launch { token: own, deadline_boot_ms: boot_ms() + LEASE_MS, ..launch }]);
        loop {
            client.renew(boot_ms() + LEASE_MS, Vec::new());
            let Ok(event) = tokio::time::timeout(RENEW_EVERY, events.recv()).await else { continue };
            match event.map_err(|error| error.to_string())? {
                ShimEvent::Started { token, pid, .. } if token == own => first.store(pid, Relaxed),
                ShimEvent::Exited(exit) if exit.token == own => return Ok(exit),
                ShimEvent::LaunchFailed { token, reason } if token == own => return Err(reason.to_string()),
                ShimEvent::Vanished { token } if token == own => return Err("its shim has ended".to_owned()),
                _ => {}
            }
        }
    }
}

async fn start(worker: &Path) -> Result<Started, ShimError> {
    let config = ShimConfig { idle: RENEW_EVERY, ..ShimConfig::new(worker.join("builds")) };
    // If this fails, the start of the shim reports why.
    let _ = std::fs::DirBuilder::new().mode(0o700).create(&config.dir);
    let (client, held, mut events) = ShimClient::start(config).await?;
    for running in held.running {
        client.kill(running.token);
    }
    client.release(held.exited.iter().map(|exit| exit.token).collect());
    let sender = broadcast::Sender::new(1_024);
    let started = (client.clone(), sender.clone());
    supervise::spawn_vital("package_builds", async move {
        while let Some(event) = events.recv().await {
            if let ShimEvent::Exited(exit) = &event {
                client.release(vec![exit.token]);
            }
            let _ = sender.send(event);
        }
    });
    Ok(started)
}
