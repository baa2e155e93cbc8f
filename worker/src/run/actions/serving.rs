//! Replicas of services: gives each its port, and runs its health checks and its drain.

use super::{ActionRunner, Internal};
use crate::replica::{self, Replica};
use crate::run::attempt::Phase;
use muster_agent::{Input, StartOrder};
use muster_model::ids::Token;
use muster_model::services::service::{Health, Listening};
use muster_proto::supervise;
use tokio_util::task::AbortOnDropHandle;

impl ActionRunner {
    /// How the replica of an order listens, and its port: 0 if none is free. `None` for other attempts.
    pub(super) fn choose_port(&self, order: &StartOrder) -> Option<(Listening, u16)> {
        let listening = order.launch.listening.clone()?;
        let taken: Vec<u16> =
            self.attempts.values().filter_map(|local| Some(local.more.replica.as_ref()?.1)).collect();
        let port = listening.port.or_else(|| self.ports.free(order.token.0, &taken));
        Some((listening, port.unwrap_or(0)))
    }

    /// Adds the variables of a replica to its order.
    ///
    /// # Errors
    /// Why the replica cannot listen.
    pub(super) fn give_port(&self, order: &mut StartOrder) -> Result<(), String> {
        let local = self.attempts.get(&order.token.0);
        let Some(&(_, port)) = local.and_then(|local| local.more.replica.as_ref()) else { return Ok(()) };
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
        let Some(local) = self.attempts.get_mut(&token) else { return };
        let (Some((listening, port)), Some(pid), Some(started)) =
            (&local.more.replica, local.pid, local.started)
        else {
            return;
        };
        if local.kept.rank > 0 || local.watching.is_some() || !matches!(local.phase, Phase::Launched) {
            return;
        }
        let (address, root) = (self.ports.address(*port), self.preparer.dirs.of(token).root);
        let processes = local.saver.whose.processes.clone();
        let replica =
            Replica { listening: listening.clone(), port: *port, address, pid, started, processes, root };
        let internal = self.internal.clone();
        let tell = move |health| {
            let input = Input::Health { token: Token(token), health };
            let _ = internal.send(Internal::Watched { token, input });
        };
        let watching = supervise::spawn_restarting("replica_health", replica, move |replica| {
            replica.watch(Box::new(tell.clone()))
        });
        local.watching = Some(AbortOnDropHandle::new(watching));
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
