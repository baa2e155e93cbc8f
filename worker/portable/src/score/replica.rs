//! A replica of a scoring task's own: the command of a service as a child process, on the loopback
//! interface. It ends with the task, so nothing has to remove it.

use super::calls::with_causes;
use super::path_in;
use muster_host::supervising::command;
use muster_model::services::service::HealthCheck;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::process::Child;
use std::time::{Duration, Instant};

/// Time between two looks at the process and its health.
const EVERY: Duration = Duration::from_millis(100);

pub struct Replica {
    process: Child,
    address: SocketAddr,
    health: HealthCheck,
}

impl Replica {
    /// Starts the server of these arguments: its health check, `exec` or `shell`, and its command.
    pub fn start(args: &[String]) -> io::Result<Self> {
        let [health, kind, first, rest @ ..] = args else {
            return Err(io::Error::other("the command of the service is missing"));
        };
        let health = serde_json::from_str(health)?;
        let mut server = if kind == "exec" {
            command(&first.into())
        } else if first.starts_with("#!") {
            let script = path_in("MUSTER_SCRATCH_DIR")?.join(".muster-script");
            std::fs::write(&script, first)?;
            std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755))?;
            command(&script.into())
        } else {
            let mut shell = command(&"/bin/sh".into());
            shell.arg("-c").arg(first);
            shell
        };
        // A worker that separates users gives the task a port that it has closed to other jobs.
        let address = match std::env::var("MUSTER_PORT") {
            Ok(port) => {
                SocketAddr::from((Ipv4Addr::LOCALHOST, port.parse::<u16>().map_err(io::Error::other)?))
            }
            Err(_) => TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?,
        };
        server.args(rest).env("MUSTER_HOST", "127.0.0.1").env("MUSTER_PORT", address.port().to_string());
        let process =
            server.spawn().map_err(|error| io::Error::other(format!("cannot start {first}: {error}")))?;
        Ok(Self { process, address, health })
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub async fn wait_ready(&mut self, client: &reqwest::Client) -> io::Result<()> {
        let begun = Instant::now();
        loop {
            self.check_running()?;
            let found = match &self.health.path {
                Some(path) => {
                    let timeout = Duration::from_millis(self.health.timeout_ms);
                    match client.get(format!("{}{path}", self.url())).timeout(timeout).send().await {
                        Ok(answer) if answer.status().is_success() => return Ok(()),
                        Ok(answer) => format!("{path} answers with {}", answer.status()),
                        Err(error) => with_causes(error),
                    }
                }
                None => match std::net::TcpStream::connect(self.address) {
                    Ok(_) => return Ok(()),
                    Err(error) => error.to_string(),
                },
            };
            if begun.elapsed() > Duration::from_millis(self.health.start_ms) {
                return Err(io::Error::other(format!(
                    "the replica was not ready within `health.start`: {found}"
                )));
            }
            tokio::time::sleep(EVERY).await;
        }
    }

    /// Returns when the server has ended.
    pub async fn ended(&mut self) -> io::Error {
        loop {
            if let Err(error) = self.check_running() {
                return error;
            }
            tokio::time::sleep(EVERY).await;
        }
    }

    fn check_running(&mut self) -> io::Result<()> {
        match self.process.try_wait()? {
            Some(status) => Err(io::Error::other(format!("the server of the replica has ended ({status})"))),
            None => Ok(()),
        }
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        if matches!(self.process.try_wait(), Ok(None)) {
            // SAFETY: the call only has numbers as arguments. The process leads its own group.
            unsafe { libc::killpg(self.process.id().cast_signed(), libc::SIGKILL) };
            let _ = self.process.wait();
        }
    }
}
