//! `muster worker token`: creates a join token for new workers and prints the command that starts
//! one.

use crate::commands::access::join_token::{self, TlsSection};
use muster_client::Client;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_proto::api::PrepareMemberRequest;
use serde::Serialize;
use serde_json::json;
use std::path::PathBuf;

/// The data directory in the printed command.
const DATA_DIR: &str = "/var/lib/muster/worker";

/// Creates a join token for new workers.
///
/// Writes the token to a file, and prints the command to run on the machine of the worker, also as
/// a configuration file. Several workers can use the token until it expires.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster worker token\n  muster worker token --token-file /run/muster-join-token"
)]
pub struct Args {
    /// File for the join token, readable only by you. Copy it to the new machine.
    #[arg(long, value_name = "FILE", default_value = "join-token")]
    token_file: PathBuf,
    #[command(flatten)]
    output: OutputArgs,
}

/// The settings of the printed command, as a configuration file.
#[derive(Debug, Serialize)]
struct ConfigFile<'a> {
    worker: Section<'a>,
    tls: Option<TlsSection>,
}

#[derive(Debug, Serialize)]
struct Section<'a> {
    data_dir: &'a str,
    join: &'a [String],
    join_token_file: String,
}

impl Args {
    /// # Errors
    /// The token cannot be written, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        join_token::check(&self.token_file)?;
        // Without an address, the token is for workers.
        let request = PrepareMemberRequest::default();
        let mut client = Client::new(global)?;
        let prepared = client.call(async |api| api.prepare_member(request.clone()).await).await?;
        join_token::write(&self.token_file, &prepared.join_token)?;
        let (members, token_file) = (prepared.members.join(","), join_token::name(&self.token_file));
        let mut command: Vec<String> = [
            "muster",
            "worker",
            "--data-dir",
            DATA_DIR,
            "--join",
            &members,
            "--join-token-file",
            &token_file,
        ]
        .map(String::from)
        .to_vec();
        let tls = TlsSection::of(global, &prepared.members)?;
        command.extend(tls.iter().flat_map(TlsSection::options));
        let needs_files = tls.as_ref().is_some_and(|tls| tls.files.is_some());
        let worker = Section {
            data_dir: DATA_DIR,
            join: &prepared.members,
            join_token_file: join_token::installed(&self.token_file),
        };
        let config = toml::to_string(&ConfigFile { worker, tls })
            .map_err(|error| Failure::new("CONFIG", error.to_string()))?;
        if self.output.is_json() {
            let document = json!({
                "cluster_id": prepared.cluster_id,
                "members": prepared.members,
                "join_token_file": self.token_file,
                "good_seconds": prepared.good_seconds,
                "command": command,
                "config": config,
            });
            output::data(&document.to_string())?;
        } else {
            output::data(&command.join(" "))?;
            output::talk(&format!("\nor with a configuration file:\n\n{config}"));
        }
        output::talk(&format!(
            "the join token in {} is valid for {}; copy this file to the machine of the worker, and run the \
             command there",
            self.token_file.display(),
            output::time::span(i64::try_from(prepared.good_seconds).unwrap_or(3_600) * 1_000),
        ));
        if needs_files {
            output::talk(
                "that machine needs the CA, and a certificate and key of its own, at the paths in the command; \
                 change the paths if necessary",
            );
        }
        Ok(DONE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::worker::WorkerFile;

    #[test]
    fn printed_configuration_of_a_worker_is_valid() {
        let join = ["10.0.0.1:7070".to_owned()];
        let join_token_file = join_token::installed("tokens/join-token".as_ref());
        let worker = Section { data_dir: DATA_DIR, join: &join, join_token_file };
        let text = toml::to_string(&ConfigFile { worker, tls: None }).expect("TOML");
        let read: WorkerFile = toml::from_str(&text).expect("a valid file");
        assert_eq!(read.worker.join, join, "{text}");
        assert_eq!(read.worker.join_token_file, Some("/etc/muster/join-token".into()), "{text}");
    }
}
