//! All simulated workers: they join, run, disappear and return.

use super::args::HerdArgs;
use super::connections::Connections;
use super::lane::Lane;
use super::tally::{Tally, Worker};
use super::worker::{Config, Mode, run};
use crate::client::Target;
use crate::cluster::Cluster;
use anyhow::{Context, Result, bail};
use futures::{StreamExt, TryStreamExt};
use muster_model::values::duration::Millis;
use muster_model::workers::worker::WorkerSpec;
use muster_proto::channel::{Bearer, dial_lazy};
use muster_proto::worker::JoinRequest;
use muster_proto::worker::worker_api_client::WorkerApiClient;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::transport::Channel;

/// Slots of the first worker. All others have one slot, so that each one runs its own task.
pub const BIG_SLOTS: u64 = 16;
/// Workers that request their token at the same time.
const JOINING: usize = 64;
/// Number of threads for the workers.
const LANES: usize = 2;
/// Members move no sessions for such a difference.
const FEW_SESSIONS: usize = 16;
/// Pause between two checks.
const LOOK: Duration = Duration::from_millis(20);

/// The workers. They stop when the value is dropped.
pub struct Fleet {
    pub target: Target,
    /// The lease of the tasks that occupy a slot.
    pub lease: Millis,
    /// The version of the program that the workers stand for.
    version: String,
    connections: Vec<Arc<Connections>>,
    gate: Gate,
    /// GPUs of each slot.
    gpus: u16,
    pub tally: Arc<Tally>,
    pub workers: Vec<Arc<Worker>>,
    modes: Vec<watch::Sender<Mode>>,
    running: JoinSet<()>,
    lanes: Vec<Lane>,
}

impl Fleet {
    /// Creates a fleet without workers.
    ///
    /// # Errors
    /// The join token is missing, or the certificates are invalid.
    pub fn new(cluster: &Cluster, args: &HerdArgs, version: String) -> Result<Self> {
        let target = cluster.target();
        let join_token = std::fs::read_to_string(cluster.join_token_file()).context("no join token")?;
        let channel = dial_lazy(&target.addresses[0], target.tls.as_ref())?;
        let lanes: Vec<Lane> = (0..LANES).map(|_| Lane::start()).collect::<Result<_, _>>()?;
        let shared = |number: usize| {
            let _entered = lanes[number % LANES].runtime.enter();
            Connections::shared(&target.addresses, target.tls.as_ref()).map(Arc::new)
        };
        let connections = match args.shared_connections() as usize {
            0 => vec![Arc::new(Connections::Own(target.tls.clone()))],
            count => (0..count).map(shared).collect::<Result<_>>()?,
        };
        Ok(Self {
            target: target.clone(),
            lease: args.lease,
            version,
            connections,
            gate: Gate { channel, token: join_token.trim().to_owned() },
            gpus: args.gpus,
            tally: Arc::new(Tally::new()),
            workers: Vec::new(),
            modes: Vec::new(),
            running: JoinSet::new(),
            lanes,
        })
    }

    /// Requests tokens for new workers until there are `count`. The new workers have no session
    /// yet.
    ///
    /// # Errors
    /// A worker is rejected.
    pub async fn join(&mut self, count: usize) -> Result<Vec<String>> {
        let gate = &self.gate;
        let join = |number: usize| gate.join(name(number, 1));
        futures::stream::iter(self.workers.len()..count).map(join).buffered(JOINING).try_collect().await
    }

    /// Starts one worker for each token, all at the same time.
    pub fn start(&mut self, tokens: Vec<String>) {
        let addresses: Arc<[String]> = self.target.addresses.clone().into();
        for token in tokens {
            let number = self.workers.len();
            let seen = Arc::new(Worker { number, ..Worker::default() });
            let config = Config {
                spec: spec(number, self.gpus, &self.version),
                token,
                gate: self.gate.clone(),
                addresses: addresses.clone(),
                connections: self.connections[number % self.connections.len()].clone(),
                seen: seen.clone(),
                tally: self.tally.clone(),
            };
            let (send, modes) = watch::channel(Mode::Run);
            self.running.spawn_on(run(config, modes), &self.lanes[number % LANES].runtime);
            self.workers.push(seen);
            self.modes.push(send);
        }
    }

    /// Removes or returns the machines of these workers, all at the same time.
    pub fn set(&self, workers: &[usize], mode: Mode) {
        for worker in workers {
            let _ = self.modes[*worker].send(mode);
        }
    }

    /// Waits until `holds` returns true for every worker. Returns the time that took.
    ///
    /// # Errors
    /// The limit is reached. The message contains the number of workers that are missing.
    pub async fn until_all(
        &self,
        what: &str,
        limit: Duration,
        holds: impl Fn(&Worker) -> bool,
    ) -> Result<Duration> {
        let began = Instant::now();
        // A worker that has reached it is not checked again.
        let mut reached = 0;
        loop {
            reached += self.workers[reached..].iter().take_while(|worker| holds(worker)).count();
            if reached == self.workers.len() {
                return Ok(began.elapsed());
            }
            if began.elapsed() > limit {
                let missing = self.workers.iter().filter(|worker| !holds(worker)).count();
                bail!(
                    "{what}: {missing} of {} workers did not reach it within {} s",
                    self.workers.len(),
                    limit.as_secs()
                );
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// The `resources` of a task that fills a slot.
    #[must_use]
    pub fn slot(&self) -> Value {
        if self.gpus == 0 { json!({}) } else { json!({"gpus": self.gpus}) }
    }

    /// Number of tasks that occupy a slot, over all workers.
    #[must_use]
    pub fn holds(&self) -> u64 {
        self.tally.holds.load(Relaxed)
    }

    /// Number of sessions at each member, for people.
    #[must_use]
    pub fn spread(&self) -> String {
        self.sessions().iter().map(ToString::to_string).collect::<Vec<_>>().join(" + ")
    }

    /// Whether the sessions of any two members differ by at most a fifth, or by a few.
    #[must_use]
    pub fn is_spread(&self) -> bool {
        let counts = self.sessions();
        let most = counts.iter().copied().max().unwrap_or(0);
        counts.iter().all(|count| most - count <= FEW_SESSIONS.max(most / 5))
    }

    fn sessions(&self) -> Vec<usize> {
        let mut counts = vec![0_usize; self.target.addresses.len()];
        for worker in &self.workers {
            if let Some(count) = counts.get_mut(worker.member.load(Relaxed) as usize) {
                *count += 1;
            }
        }
        counts
    }
}

/// Waits until `look` returns a value.
///
/// # Errors
/// The limit is reached.
pub async fn until<T>(what: &str, limit: Duration, mut look: impl FnMut() -> Option<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        if let Some(found) = look() {
            return Ok(found);
        }
        if began.elapsed() > limit {
            bail!("{what}: not reached within {} s", limit.as_secs());
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// Connection through which machines request their token.
#[derive(Clone)]
pub struct Gate {
    channel: Channel,
    token: String,
}

impl Gate {
    /// Requests the token of a worker with this name.
    ///
    /// # Errors
    /// The request is rejected.
    pub async fn join(&self, name: String) -> Result<String> {
        let mut client = WorkerApiClient::with_interceptor(self.channel.clone(), Bearer::new(&self.token));
        let request = JoinRequest { name, ..JoinRequest::default() };
        Ok(client.join(request).await.context("cannot join")?.into_inner().token)
    }
}

/// Name of a worker. Each of its machines, counted from 1, is a different worker for the cluster.
#[must_use]
pub fn name(number: usize, machine: u32) -> String {
    format!("h{number:05}-{machine}")
}

fn spec(number: usize, gpus: u16, version: &str) -> WorkerSpec {
    let slots = if number == 0 { BIG_SLOTS } else { 1 };
    WorkerSpec {
        name: name(number, 1),
        pool: "default".to_owned(),
        cpu_milli: slots * 1_000,
        memory: 1 << 40,
        disk: 1 << 40,
        devices: super::gpus::devices(&name(number, 1), slots as u16 * gpus),
        isolation: "simulated".to_owned(),
        version: version.to_owned(),
        host: "herd".to_owned(),
        // The range for benchmarks (RFC 2544). These addresses only fill the host lists of gangs.
        address: format!("198.{}.{}.{}", 18 + number / 65_536, number / 256 % 256, number % 256),
        ..WorkerSpec::default()
    }
}
