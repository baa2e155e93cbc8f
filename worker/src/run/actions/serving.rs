//! Replicas of services: gives each its port, closes that to all but gateways, and runs its health checks and its drain.

use super::{ActionRunner, Internal};
use crate::replica::{self, MetricsRelay, PortLock, Replica};
use crate::run::attempt::Phase;
use muster_agent::{Input, StartOrder};
use muster_model::ids::Token;
use muster_model::services::access::PortAccess;
use muster_model::services::service::{Health, Listening};
use muster_portable::score;
use muster_proto::supervise;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

/// How much longer than its replica a filter lasts without an agent.
const FILTER_MARGIN: Duration = Duration::from_secs(60);

impl ActionRunner {
    /// How the replica of an order listens, and its port: 0 if none is free. `None` for other attempts.
    pub(super) fn choose_port(&self, order: &StartOrder) -> Option<(Listening, u16)> {
        let listening = order.launch.listening.clone()?;
        let port = listening.port.or_else(|| self.ports.free(order.token.0, &self.taken_ports()));
        Some((listening, port.unwrap_or(0)))
    }

    fn taken_ports(&self) -> Vec<u16> {
        self.attempts.values().filter_map(|local| local.more.port()).collect()
    }

    /// `None` unless this worker closes ports, and the order is for a replica that needs a key and has `port`, or
    /// for a scoring task with its own server, which gets a port here.
    pub(super) fn choose_lock(&self, order: &StartOrder, port: Option<u16>) -> Option<PortLock> {
        let what = &order.launch;
        let is_closed =
            what.listening.as_ref().is_some_and(|it| it.is_closed) || score::has_server(&what.argv);
        if order.rank > 0 || !is_closed || !self.preparer.isolator.closes_ports() {
            return None;
        }
        let port = port.or_else(|| self.ports.free(order.token.0, &self.taken_ports()));
        // Without its account, the attempt does not start.
        Some(PortLock::new(self.preparer.account(order).ok()??.uid, port.unwrap_or(0)))
    }

    /// Closes the port of an attempt that has a lock.
    ///
    /// # Errors
    /// Why the replica must not start.
    pub(super) fn close_port(&mut self, token: u64) -> Result<(), String> {
        let Some(more) = self.attempts.get(&token).map(|local| &local.more) else { return Ok(()) };
        let Some(lock) = &more.port_lock else { return Ok(()) };
        let filter = self.preparer.isolator.closed_port(lock.port, &lock.pass, lock.uid);
        // Without an agent, the shim stops the replica at the end of its lease.
        let life = Duration::from_millis(more.lease_ms + more.grace_ms) + FILTER_MARGIN;
        self.closed_ports.close(token, filter, life)
    }

    /// No process of the attempt listens any more.
    pub fn open_port(&mut self, token: u64) {
        let Some(more) = self.attempts.get_mut(&token).map(|local| &mut local.more) else { return };
        if let Some(lock) = more.port_lock.take() {
            self.closed_ports.open(token, lock.port);
        }
    }

    /// Adds the variables of a replica to its order.
    ///
    /// # Errors
    /// Why the replica cannot listen.
    pub(super) fn give_port(&self, order: &mut StartOrder) -> Result<(), String> {
        let local = self.attempts.get(&order.token.0);
        let Some(port) = local.and_then(|local| local.more.port()) else { return Ok(()) };
        if port == 0 {
            return Err("the worker has no free port for the replica".to_owned());
        }
        if order.rank == 0 {
            self.ports.check(port)?;
        }
        let env = &mut order.launch.env;
        if env.iter().all(|(name, _)| name != "PORT") {
            env.push(("PORT".to_owned(), port.to_string()));
        }
        env.push(("MUSTER_PORT".to_owned(), port.to_string()));
        env.push(("MUSTER_HOST".to_owned(), self.ports.bind.to_string()));
        Ok(())
    }

    /// Begins the health checks of an attempt that has started, if it is rank 0 of a replica.
    pub(super) fn check_health(&mut self, token: u64) {
        let Some(local) = self.attempts.get(&token) else { return };
        let (Some((listening, port)), Some(pid), Some(started)) =
            (&local.more.replica, local.pid, local.started)
        else {
            return;
        };
        if local.kept.rank > 0 || local.watching.is_some() || !matches!(local.phase, Phase::Launched) {
            return;
        }
        let lock = local.more.port_lock.as_ref();
        let advertised = self.ports.address(*port);
        let address = if lock.is_some() { self.ports.own_address(*port) } else { advertised.clone() };
        let (ways, relay) = lock.map(|lock| self.access_to(token, lock, &address)).unzip();
        let root = self.preparer.dirs.of(token).root;
        let processes = local.saver.whose.processes.clone();
        let replica =
            Replica { listening: listening.clone(), port: *port, address, pid, started, processes, root };
        let internal = self.internal.clone();
        let tell = move |mut health: Health| {
            if let Health::Ready { address, access, .. } = &mut health {
                address.clone_from(&advertised);
                *access = ways.clone().map(Box::new);
            }
            let input = Input::Health { token: Token(token), health };
            let _ = internal.send(Internal::Watched { token, input });
        };
        let inputs = (replica, relay.flatten());
        let watching = supervise::spawn_restarting("replica_health", inputs, move |(replica, relay)| {
            watch_and_relay(replica, relay, Box::new(tell.clone()))
        });
        if let Some(local) = self.attempts.get_mut(&token) {
            local.watching = Some(AbortOnDropHandle::new(watching));
        }
    }

    /// What gateways and Prometheus need for the closed port at `address`.
    fn access_to(&self, token: u64, lock: &PortLock, address: &str) -> (PortAccess, Option<MetricsRelay>) {
        let (listener, metrics) = self.ports.listen(token, &self.taken_ports()).unzip();
        let relay = listener.map(|listener| MetricsRelay {
            listener: Arc::new(listener),
            replica: address.to_owned(),
            pass: lock.pass.clone(),
        });
        (PortAccess { pass: lock.pass.clone(), metrics }, relay)
    }

    /// Replaces the health checks of a replica by the wait for its connections.
    pub(super) fn drain(&mut self, token: u64) {
        let Some(local) = self.attempts.get_mut(&token) else { return };
        let Some((_, port)) = local.more.replica else { return };
        let internal = self.internal.clone();
        local.watching = Some(AbortOnDropHandle::new(muster_proto::tasks::spawn(async move {
            // After a panic the replica stops at once, with its grace period.
            let _ = supervise::caught("replica_drain", replica::drained(port)).await;
            let _ = internal.send(Internal::Watched { token, input: Input::Drained { token: Token(token) } });
        })));
    }

    /// The result of a check or a drain, unless the processes have ended meanwhile.
    pub(super) fn watched(&self, token: u64, input: Input) -> Option<Input> {
        self.attempts.get(&token)?.watching.as_ref().map(|_| input)
    }

    /// The processes of an attempt have ended. A replica gets no more requests from now on, although
    /// its end is only reported when its logs are stored.
    pub fn unwatch(&mut self, token: u64) -> Option<Input> {
        drop(self.attempts.get_mut(&token)?.watching.take()?);
        let health = Health::Unhealthy { detail: "its process has ended".to_owned(), is_refusing: false };
        Some(Input::Health { token: Token(token), health })
    }
}

/// Checks the replica until it has failed, and passes on the requests for its metrics meanwhile.
async fn watch_and_relay(replica: Replica, relay: Option<MetricsRelay>, tell: Box<dyn Fn(Health) + Send>) {
    let watch = replica.watch(tell);
    let Some(relay) = relay else { return watch.await };
    tokio::select! {
        () = watch => {}
        () = relay.serve() => {}
    }
}
