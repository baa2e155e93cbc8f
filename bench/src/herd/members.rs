//! The real members of the herd: kills and restarts, an end that was not planned, and calls that outlast an
//! overload.

use super::LIMIT;
use crate::client::{self, Api, Target};
use crate::cluster::Cluster;
use anyhow::{Context, Result, anyhow};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Pause between two checks of the processes, and before a call is repeated.
const PAUSE: Duration = Duration::from_millis(100);

/// The cluster, with the processes that [`unplanned_end`] watches.
pub struct Members {
    pub cluster: Cluster,
    pids: watch::Sender<Vec<u32>>,
}

impl Members {
    pub fn new(cluster: Cluster) -> Self {
        Self { pids: watch::Sender::new(cluster.member_pids()), cluster }
    }

    pub fn pids(&self) -> watch::Receiver<Vec<u32>> {
        self.pids.subscribe()
    }

    /// As [`Cluster::restart_member`].
    pub async fn restart(&mut self, number: usize) -> Result<()> {
        self.cluster.restart_member(number).await?;
        self.pids.send_replace(self.cluster.member_pids());
        Ok(())
    }
}

/// Waits until one of these children has ended. A planned kill has already collected its status.
pub async fn unplanned_end(pids: watch::Receiver<Vec<u32>>) -> anyhow::Error {
    loop {
        let ended = pids.borrow().iter().position(|pid| has_ended(*pid));
        if let Some(at) = ended {
            return anyhow!("member {} has ended", at + 1);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Leaves the status for [`Cluster::check`].
fn has_ended(pid: u32) -> bool {
    let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
    waitid(Id::Pid(Pid::from_raw(pid as i32)), flags).is_ok_and(|status| status != WaitStatus::StillAlive)
}

/// Repeats a call until it succeeds. Elections are a result of this benchmark, and must not end it.
///
/// # Errors
/// The last one, at the time limit.
pub async fn patiently<T>(target: &Target, mut call: impl AsyncFnMut(Api) -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        let result = match client::connect(target).await {
            Ok(api) => tokio::time::timeout(LIMIT, call(api)).await.context("the member does not answer")?,
            Err(error) => Err(error),
        };
        if result.is_ok() || began.elapsed() > LIMIT {
            return result;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Who leads.
pub struct Leadership {
    /// Number of the member, from 1.
    pub leader: usize,
    /// Each election raises it, also one without a winner.
    pub term: u64,
}

/// Waits for a leader.
///
/// # Errors
/// The cluster gets none.
pub async fn leadership(target: &Target) -> Result<Leadership> {
    patiently(target, async |mut api: Api| {
        let status = client::cluster_status(&mut api).await?;
        let leader = usize::try_from(status.leader.context("no leader")?)?;
        anyhow::Ok(Leadership { leader, term: status.term })
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[tokio::test]
    async fn herd_notices_only_the_unplanned_end_of_a_member() {
        let mut planned = Command::new("true").spawn().unwrap();
        planned.wait().unwrap();
        let mut crashed = Command::new("false").spawn().unwrap();
        let (_sender, pids) = watch::channel(vec![planned.id(), crashed.id()]);
        assert_eq!(unplanned_end(pids).await.to_string(), "member 2 has ended");
        assert_eq!(crashed.wait().unwrap().code(), Some(1));
    }
}
