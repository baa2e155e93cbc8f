//! Lets Prometheus read the metrics of a replica whose port is closed. The worker listens on a second port, and
//! passes on one request for each connection: a GET of a path for metrics, with the ticket of the discovery.

use muster_model::services::access::{TICKET_PARAMETER, metrics_ticket};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const CONNECTIONS_MAX: usize = 32;
const HEAD_BYTES_MAX: u64 = 16 << 10;
const HEAD_WITHIN: Duration = Duration::from_secs(2);
const ANSWER_WITHIN: Duration = Duration::from_secs(60);
/// After an error such as too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The headers that the replica gets. None of them announces a body or changes the request.
const HEADERS: [&str; 5] = ["host", "accept", "accept-encoding", "authorization", "user-agent"];
const REFUSAL: &str = "HTTP/1.1 403 Forbidden\r\nConnection: close\r\n\r\nthis port only has the metrics of a \
                       replica, for the targets of `muster service endpoints --format prometheus`\n";

/// The second port of a replica.
#[derive(Debug, Clone)]
pub struct MetricsRelay {
    pub listener: Arc<TcpListener>,
    /// Where the worker reaches the replica, as `host:port`.
    pub replica: String,
    pub pass: String,
}

impl MetricsRelay {
    /// Runs until it is dropped.
    pub async fn serve(self) {
        let mut open = JoinSet::new();
        loop {
            while open.len() >= CONNECTIONS_MAX {
                open.join_next().await;
            }
            match self.listener.accept().await {
                Ok((client, _)) => drop(open.spawn(timeout(ANSWER_WITHIN, self.clone().answer(client)))),
                Err(_) => sleep(ACCEPT_PAUSE).await,
            }
        }
    }

    async fn answer(self, mut client: TcpStream) -> io::Result<()> {
        let head = timeout(HEAD_WITHIN, read_head(&mut client)).await??;
        let Some(request) = passed_on(&head, &self.pass) else {
            return client.write_all(REFUSAL.as_bytes()).await;
        };
        let mut replica = TcpStream::connect(self.replica.as_str()).await?;
        replica.write_all(request.as_bytes()).await?;
        // The client closes when it has the whole answer, also if the replica keeps the connection.
        let (mut from_client, mut to_client) = client.split();
        tokio::select! {
            copied = tokio::io::copy(&mut replica, &mut to_client) => copied.map(drop),
            _ = from_client.read_u8() => Ok(()),
        }
    }
}

async fn read_head(client: &mut TcpStream) -> io::Result<Vec<String>> {
    let mut lines = BufReader::new(client.take(HEAD_BYTES_MAX)).lines();
    let mut head = Vec::new();
    while let Some(line) = lines.next_line().await?.filter(|line| !line.is_empty()) {
        head.push(line);
    }
    Ok(head)
}

/// The request for the replica. `None` if the client may not make it.
fn passed_on(head: &[String], pass: &str) -> Option<String> {
    let (first, headers) = head.split_first()?;
    let (target, _) = first.strip_prefix("GET ")?.split_once(' ')?;
    let (path, query) = target.split_once('?')?;
    let ticket = query.split('&').find_map(|pair| pair.strip_prefix(TICKET_PARAMETER)?.strip_prefix('='))?;
    // Hashes compare in constant time.
    let has_ticket = blake3::Hash::from_hex(ticket).ok()? == metrics_ticket(pass);
    if !has_ticket || !is_for_metrics(path) || head.iter().any(|line| line.contains(char::is_control)) {
        return None;
    }
    let is_passed = |line: &&String| {
        line.split_once(':').is_some_and(|(name, _)| HEADERS.contains(&&*name.to_lowercase()))
    };
    let headers: String = headers.iter().filter(is_passed).flat_map(|line| [line.as_str(), "\r\n"]).collect();
    Some(format!("GET {target} HTTP/1.1\r\n{headers}Connection: close\r\n\r\n"))
}

/// As in `/metrics`, `/v1/metrics/` or `/actuator/prometheus`.
fn is_for_metrics(path: &str) -> bool {
    let last = path.trim_end_matches('/').rsplit_once('/').map(|(_, last)| last);
    matches!(last, Some("metrics" | "prometheus"))
        && path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/_-".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_relay_passes_only_a_get_of_metrics_with_the_ticket() {
        let query = format!("?{TICKET_PARAMETER}={}", metrics_ticket("pass"));
        let asked = |start: &str, pass: &str| {
            let head = [format!("{start}{query} HTTP/1.1"), "Host: w1".into(), "Content-Length: 9".into()];
            passed_on(&head, pass)
        };
        let expected = format!("GET /metrics{query} HTTP/1.1\r\nHost: w1\r\nConnection: close\r\n\r\n");
        assert_eq!(asked("GET /metrics", "pass"), Some(expected));
        assert_eq!(asked("GET /metrics", "of another replica"), None);
        for start in ["POST /metrics", "GET /", "GET /predict", "GET /predict#/metrics", "GET /a/../metrics"]
        {
            assert_eq!(asked(start, "pass"), None, "{start}");
        }
    }
}
