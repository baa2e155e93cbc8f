//! `s3s-fs`, an S3 server that keeps its objects in a directory.

use crate::etcd::on_path;
use anyhow::{Context, Result, ensure};
use muster_store::{Store, StoreOptions};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};

const START_WITHIN: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Starts the server in `dir`, and opens a bucket of it. It ends when the child is dropped. `None` if it
/// is not installed.
pub async fn start(dir: &Path) -> Result<Option<(Child, Store)>> {
    let Some(program) = on_path("s3s-fs") else { return Ok(None) };
    std::fs::create_dir_all(dir.join("bucket"))?;
    let address = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let secret = format!("{:032x}", rand::random::<u128>());
    let mut command = Command::new(program);
    command.args(["--host", "127.0.0.1", "--port"]).arg(address.port().to_string());
    command.args(["--access-key", "bench", "--secret-key"]).arg(&secret).arg(dir);
    command.env_remove("RUST_LOG").stdout(Stdio::null()).kill_on_drop(true);
    let mut server = command.spawn().context("cannot run s3s-fs")?;
    let begun = Instant::now();
    while tokio::net::TcpStream::connect(address).await.is_err() {
        ensure!(server.try_wait()?.is_none() && begun.elapsed() < START_WITHIN, "s3s-fs did not start");
        tokio::time::sleep(LOOK_EVERY).await;
    }
    let key = [("AWS_ACCESS_KEY_ID", "bench".to_owned()), ("AWS_SECRET_ACCESS_KEY", secret)];
    let key = key.map(|(name, value)| (name.to_owned(), value));
    let url = format!("s3://bucket?endpoint=http://{address}");
    let store = Store::open_in(&url, &StoreOptions::default(), &key)?;
    store.check().await?;
    Ok(Some((server, store)))
}
