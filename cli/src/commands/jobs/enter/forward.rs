//! `muster forward ID LOCAL:REMOTE`: makes a port of a running task reachable on this machine.

use super::RankArgs;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use muster_client::Client;
use muster_client::enter::tunnel::{Tunnel, begin};
use muster_client::failure::{Done, Failure};
use muster_client::global::Global;
use muster_client::jobs::job_name;
use muster_client::output::{self, OutputArgs};
use muster_isolation::guest::port;
use muster_isolation::guest::protocol::{News, Open};
use muster_proto::tunnel::NOT_READY;
use serde_json::json;
use std::net::Ipv4Addr;
use tokio::net::{TcpListener, TcpStream};

/// Makes a port of a running task reachable on this machine.
///
/// Listens on 127.0.0.1, and passes each connection to the port on the loopback of the task, as for a notebook or
/// TensorBoard. Runs until Ctrl-C, or until the task has ended. Only for the owner of the job and for admins.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster forward 42 8888\n  muster forward 42.train 16006:6006")]
pub struct Args {
    /// A job with one running task (42), a task (42.train) or an index (42.train[7]). A job can also be named;
    /// `last` is your newest job.
    #[arg(value_name = "ID")]
    id: String,
    /// Port on this machine and port of the task. One number is both; 0 as LOCAL takes a free port.
    #[arg(value_name = "LOCAL:REMOTE", value_parser = ports)]
    ports: (u16, u16),
    #[command(flatten)]
    rank: RankArgs,
    #[command(flatten)]
    output: OutputArgs,
}

fn ports(text: &str) -> Result<(u16, u16), String> {
    let (local, remote) = text.split_once(':').unwrap_or((text, text));
    let local = if local.is_empty() { "0" } else { local };
    match (local.parse(), remote.parse()) {
        (Ok(local), Ok(remote @ 1..)) => Ok((local, remote)),
        _ => Err("write two ports up to 65535, as in 8888:8888; no host can be named".to_owned()),
    }
}

impl Args {
    /// # Errors
    /// The port is in use, or the task cannot be entered.
    pub async fn run(self, global: &Global) -> Done {
        let ((local, remote), rank) = (self.ports, self.rank.rank);
        let mut client = Client::new(global)?;
        let target = job_name::resolve(&mut client, &self.id).await?;
        let cannot_listen = |error: std::io::Error| {
            Failure::new("IO", format!("cannot listen on 127.0.0.1:{local}: {error}"))
                .hint(format!("take a free port: muster forward {} 0:{remote}", self.id))
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, local)).await.map_err(cannot_listen)?;
        let address = listener.local_addr().map_err(cannot_listen)?;
        let first = Tunnel::open(&mut client, &target, rank).await?;
        if self.output.is_json() {
            output::data(&json!({"id": target, "local": address.to_string(), "remote": remote}).to_string())?;
        } else {
            output::data(&format!("forwarding {address} to port {remote} of {target}"))?;
        }
        let mut watching = std::pin::pin!(until_end(&mut client, first, &target, rank));
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                failure = &mut watching => return Err(failure),
                accepted = listener.accept() => {
                    let (connection, _) = accepted.map_err(cannot_listen)?;
                    connections.push(pass(global, &target, rank, remote, connection));
                }
                Some(passed) = connections.next() => {
                    if let Err(failure) = passed {
                        output::talk(&format!("warning: {}", failure.message));
                    }
                }
            }
        }
    }
}

/// Keeps an idle tunnel open, which ends with the attempt. Returns why no other one can be opened.
async fn until_end(client: &mut Client, mut tunnel: Tunnel, target: &str, rank: u32) -> Failure {
    loop {
        let _ = tunnel.with(|link| Ok(link.receive::<News>().is_ok())).await;
        tunnel = loop {
            tokio::time::sleep(std::time::Duration::from_millis(500)).await;
            match Tunnel::try_open(client, target, rank).await {
                Ok(tunnel) => break tunnel,
                // As after an eviction. A part of a job may also have ended for good.
                Err(failure) if failure.code == NOT_READY => {}
                Err(failure) => return failure,
            }
        };
    }
}

async fn pass(
    global: &Global,
    target: &str,
    rank: u32,
    remote: u16,
    connection: TcpStream,
) -> Result<(), Failure> {
    let connection = connection.into_std().and_then(|taken| taken.set_nonblocking(false).map(|()| taken));
    let connection = connection.map_err(|error| Failure::new("IO", error.to_string()))?;
    // With a connection of its own, a download that pauses delays no other.
    let mut client = Client::new(global)?;
    let tunnel = Tunnel::open(&mut client, target, rank).await?;
    tunnel
        .with(move |link| {
            begin(link, &Open::Connect(remote))?;
            port::relay(link, &connection);
            // The guest ends when it has passed everything on.
            let _ = link.receive::<bool>();
            Ok(())
        })
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forward_takes_ports_and_no_host() {
        assert_eq!([ports("8888"), ports("1:2"), ports(":80")], [Ok((8888, 8888)), Ok((1, 2)), Ok((0, 80))]);
        for text in ["", "0", "80:0", "80:70000", "80:example.org:80", "0.0.0.0:80:80"] {
            assert!(ports(text).is_err(), "{text}");
        }
    }
}
