//! One question to a replica about its health, in its protocol.

use muster_model::services::service::{Listening, Protocol};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::Code;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

/// How much of an HTTP answer is read, and for how long after its first line. Servers log an error if
/// the client leaves before the end.
const ANSWER_MAX: u64 = 1 << 20;
const REST_MAX: Duration = Duration::from_millis(200);

/// Asks the replica to which `stream` is connected. An error says what was wrong.
pub async fn ask(stream: TcpStream, address: &str, listening: &Listening) -> Result<(), String> {
    let limit_ms = listening.health.timeout_ms;
    let limit = Duration::from_millis(limit_ms);
    let (what, answer) = match (listening.protocol, listening.health.path.as_deref()) {
        (Protocol::Http, Some(path)) => {
            (format!("GET {path}"), timeout(limit, get(stream, address, path)).await)
        }
        (Protocol::Grpc, name) => {
            drop(stream);
            let name = name.unwrap_or_default().trim_start_matches('/');
            ("the gRPC health check".to_owned(), timeout(limit, Box::pin(call(address, name))).await)
        }
        (Protocol::Http | Protocol::Tcp, _) => return Ok(()),
    };
    let answer = answer.unwrap_or_else(|_| Err(format!("got no answer within {limit_ms} ms")));
    answer.map_err(|fault| format!("{what} {fault}"))
}

async fn get(mut stream: TcpStream, address: &str, path: &str) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("failed: {error}");
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {address}\r\nUser-Agent: muster-health\r\nConnection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.map_err(failed)?;
    let mut answer = BufReader::new(stream.take(ANSWER_MAX));
    let mut bytes = Vec::new();
    answer.read_until(b'\n', &mut bytes).await.map_err(failed)?;
    let line = String::from_utf8_lossy(&bytes).into_owned();
    let status =
        line.strip_prefix("HTTP/1.").and_then(|rest| rest.split_whitespace().nth(1)?.parse::<u16>().ok());
    muster_proto::tasks::spawn(async move { drop(timeout(REST_MAX, answer.read_to_end(&mut bytes)).await) });
    match status {
        Some(200..=299) => Ok(()),
        Some(status) => Err(format!("answered {status}")),
        None => {
            Err("got no HTTP answer; check `protocol`, and that the server does not expect TLS".to_owned())
        }
    }
}

async fn call(address: &str, name: &str) -> Result<(), String> {
    let failed = |error: tonic::transport::Error| format!("failed: {error}");
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(failed)?;
    let mut client = HealthClient::new(endpoint.connect().await.map_err(failed)?);
    match client.check(HealthCheckRequest { service: name.to_owned() }).await {
        Ok(answer) => match answer.get_ref().status() {
            ServingStatus::Serving => Ok(()),
            status => Err(format!("answered {}", status.as_str_name())),
        },
        // The server answers, and has no health service, or no status for itself as a whole.
        Err(status) if status.code() == Code::Unimplemented => Ok(()),
        Err(status) if status.code() == Code::NotFound && name.is_empty() => Ok(()),
        Err(status) if status.code() == Code::NotFound => Err(format!("does not know the service {name:?}")),
        Err(status) => {
            let message: String = status.message().chars().take(200).collect();
            Err(format!("failed with {:?}: {message}", status.code()))
        }
    }
}
