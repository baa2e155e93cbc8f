//! `muster cluster init`: creates the data directory of a first member, its join token and a
//! context, and exits.

use crate::commands::daemon::{block_on, coordinator};
use crate::config::coordinator::socket;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output;
use muster_coordinator::config::{CoordinatorConfig, StoreConfig};
use std::path::PathBuf;

/// Creates a cluster with one member.
///
/// Writes the member's data directory, a join token, a context and the recovery key. Start the
/// member with `muster coordinator` afterwards.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  muster cluster init --data-dir c1 --listen 127.0.0.1:7070\n  muster coordinator --data-dir c1 --listen 127.0.0.1:7070 --bootstrap"
)]
pub struct Args {
    /// Directory of the first member's log, state and secrets. It must not contain a member.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Address on which the first member will listen. Addresses other than loopback use TLS with
    /// the cluster's own CA.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7070")]
    listen: String,
    /// Address at which others reach the member, host:port [default: --listen].
    #[arg(long, value_name = "ADDR")]
    advertise: Option<String>,
    /// Store of blobs, artifacts, checkpoints and logs, with its settings in the query:
    /// file:///path, s3://bucket/prefix, gs://bucket/prefix or az://container/prefix.
    #[arg(long, value_name = "URL")]
    store_url: Option<String>,
}

impl Args {
    /// # Errors
    /// The directory already contains a member, or the member cannot start.
    pub fn run(self, global: &Global) -> Done {
        if self.data_dir.join("member.toml").exists() {
            return Err(Failure::new(
                "EXISTS",
                format!("{} already contains a member", self.data_dir.display()),
            )
            .hint(format!(
                "start it: muster coordinator --data-dir {} --listen {} --bootstrap",
                self.data_dir.display(),
                self.listen
            )));
        }
        let config = CoordinatorConfig {
            data_dir: self.data_dir.clone(),
            listen: socket(&self.listen)?,
            advertise: self.advertise.clone(),
            bootstrap: true,
            store: StoreConfig { url: self.store_url, ..StoreConfig::default() },
            ..CoordinatorConfig::default()
        };
        let name = global.context.clone().unwrap_or_else(|| coordinator::CONTEXT.to_owned());
        block_on(async {
            let running =
                muster_coordinator::start(config).await.map_err(crate::daemon_failure::member_failure)?;
            running.ready().await;
            coordinator::introduce(&running, &name, true)?;
            running.stop().await;
            output::talk(&format!(
                "created a cluster in {}; start it: muster coordinator --data-dir {} --listen {} --bootstrap",
                self.data_dir.display(),
                self.data_dir.display(),
                self.listen
            ));
            Ok(DONE)
        })
    }
}
