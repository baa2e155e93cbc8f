//! The certificate that the cluster issued for this worker. It is renewed after half of its
//! lifetime, so that any member can be down for hours, and also after the machine was off for up to
//! 30 days.

use crate::config::WorkerConfig;
use muster_proto::channel::{Bearer, MESSAGE_BYTES_MAX, Tls, dial};
use muster_proto::supervise;
use muster_proto::tls::{Certificates, MachineKey, Validity, refresh};
use muster_proto::worker::RenewRequest;
use muster_proto::worker::worker_api_client::WorkerApiClient;
use rand::RngExt;
use rand::seq::SliceRandom;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

/// Pause after no member could renew the certificate, and while the cluster has no CA.
const RETRY: Duration = Duration::from_secs(30);
const WITHOUT_CA: Duration = Duration::from_secs(600);
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// The longest pause. The clock of the machine may change meanwhile.
const LOOK: Duration = Duration::from_secs(60);

/// The file of the certificate in a data directory.
#[must_use]
pub fn file(dir: &Path) -> PathBuf {
    std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned()).join("tls/machine.pem")
}

/// The certificates for all connections: those of the operator, and the one that the cluster
/// issued.
#[must_use]
pub fn all_tls(given: Option<&Tls>, dir: &Path) -> Tls {
    Tls { machine: Some(file(dir)), ..given.cloned().unwrap_or_default() }
}

/// When to renew a certificate, in seconds since 1970. Members backdate the start by an hour, which
/// changes little for the usual lifetime of a day.
fn renewal(validity: Validity) -> u64 {
    let life = validity.not_after.saturating_sub(validity.not_before).saturating_sub(3_600);
    validity.not_after.saturating_sub(life / 2)
}

/// The renewal of the certificate. It ends when this is dropped.
pub struct Renewal {
    tls: Tls,
    members: watch::Sender<Vec<String>>,
    rejected: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

impl Renewal {
    /// Begins to renew the certificate of a worker.
    #[must_use]
    pub fn start(config: &WorkerConfig, bearer: Bearer, members: Vec<String>) -> Self {
        let tls = all_tls(config.tls.as_ref(), &config.data_dir);
        let (sender, rejected) = (watch::Sender::new(members), Arc::<Notify>::default());
        let keeper =
            Keeper { bearer, tls: tls.clone(), members: sender.subscribe(), rejected: rejected.clone() };
        let task =
            AbortOnDropHandle::new(supervise::spawn_restarting("worker_certificate", keeper, Keeper::run));
        Self { tls, members: sender, rejected, _task: task }
    }

    /// The certificates for connections to members.
    #[must_use]
    pub fn tls(&self) -> &Tls {
        &self.tls
    }

    /// The members have changed.
    pub fn learn(&self, members: Vec<String>) {
        self.members.send_replace(members);
    }

    /// A member has rejected the certificate, so a new one is requested at once.
    pub fn request(&self) {
        self.rejected.notify_one();
    }
}

impl fmt::Debug for Renewal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Renewal").field("tls", &self.tls).finish_non_exhaustive()
    }
}

#[derive(Clone)]
struct Keeper {
    /// With the token of the worker.
    bearer: Bearer,
    tls: Tls,
    members: watch::Receiver<Vec<String>>,
    rejected: Arc<Notify>,
}

impl Keeper {
    /// The certificate of this worker. `None` if the cluster has not issued one.
    fn validity(&self) -> Option<Validity> {
        let machine = self.tls.machine.clone().filter(|file| file.exists())?;
        let only = Tls { machine: Some(machine), ..Tls::default() };
        Certificates::read(&only).ok().map(|read| read.validity)
    }

    /// Runs until the future is dropped.
    async fn run(self) {
        // Workers without a certificate are in a cluster that issues none, or not yet.
        let mut pause = if self.validity().is_some() { Duration::ZERO } else { spread(RETRY) };
        // After a restart at once, so that an operator can speed up the replacement of the CA.
        if pause.is_zero() {
            self.rejected.notify_one();
            pause = LOOK;
        }
        let mut reported = String::new();
        loop {
            let is_rejected = tokio::select! {
                () = sleep(pause) => false,
                () = self.rejected.notified() => true,
            };
            let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
            let left = self.validity().map(|validity| renewal(validity).saturating_sub(now));
            if let Some(left) = left.filter(|left| *left > 0 && !is_rejected) {
                pause = Duration::from_secs(left).min(LOOK);
                continue;
            }
            pause = match self.renew().await {
                Ok(()) => {
                    reported.clear();
                    // A member may reject the worker for another reason.
                    Duration::from_secs(1)
                }
                Err(error) if error.is_without_ca => spread(WITHOUT_CA),
                Err(error) => {
                    if left.is_some() && reported != error.reason {
                        let reason = &error.reason;
                        tracing::warn!("cannot renew the certificate of this worker; retrying: {reason}");
                        reported = error.reason;
                    }
                    spread(RETRY)
                }
            };
        }
    }

    /// Asks the members for a new certificate, one after another.
    async fn renew(&self) -> Result<(), NotRenewed> {
        let mut members = self.members.borrow().clone();
        members.shuffle(&mut rand::rng());
        let mut last = NotRenewed { reason: "no member is known".to_owned(), is_without_ca: false };
        for member in members {
            match timeout(ANSWER_WITHIN, self.ask(&member)).await {
                Ok(Err(error)) if !error.is_without_ca => last = error,
                Ok(answer) => return answer,
                Err(_) => last.reason = format!("{member} does not answer"),
            }
        }
        Err(last)
    }

    async fn ask(&self, member: &str) -> Result<(), NotRenewed> {
        let failed = |reason: String| NotRenewed { reason, is_without_ca: false };
        let key = MachineKey::generate().map_err(|error| failed(error.to_string()))?;
        let channel = dial(member, Some(&self.tls)).await.map_err(|error| failed(error.to_string()))?;
        let mut client = WorkerApiClient::with_interceptor(channel, self.bearer.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX);
        let asked = client.renew(RenewRequest { public_key: key.public().to_vec().into() }).await;
        let renewed = asked.map_err(|status| NotRenewed {
            reason: status.message().to_owned(),
            is_without_ca: matches!(
                status.code(),
                tonic::Code::Unimplemented | tonic::Code::FailedPrecondition
            ),
        })?;
        let Some(file) = &self.tls.machine else { return Ok(()) };
        key.store(file, &renewed.into_inner().certificate).map_err(|error| failed(error.to_string()))?;
        refresh(&self.tls).map_err(|error| failed(error.to_string()))
    }
}

struct NotRenewed {
    reason: String,
    /// Whether the cluster issues no certificates.
    is_without_ca: bool,
}

/// A random pause around this one, because all workers of a cluster may start at the same time.
fn spread(pause: Duration) -> Duration {
    pause.mul_f64(rand::rng().random_range(0.5..1.5))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_renewed_after_half_of_its_life() {
        let (issued, hour) = (1_000_000, 3_600);
        let day = Validity { not_before: issued - hour, not_after: issued + 24 * hour };
        assert_eq!(renewal(day), issued + 12 * hour);
        let short = Validity { not_before: issued - hour, not_after: issued + 10 };
        assert_eq!(renewal(short), issued + 5);
    }
}
