//! `muster cluster add ADDRESS`: creates a join token for a new member and prints the command that
//! starts it.

use crate::commands::access::join_token::{self, TlsSection};
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, context};
use muster_documents::{ClusterDoc, MemberDoc};
use muster_model::values::duration::Millis;
use muster_proto::api::{ListRequest, PrepareMemberRequest};
use muster_proto::channel::ChannelError;
use serde::Serialize;
use serde_json::json;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Default port of a member.
const PORT: u16 = 7070;
/// The data directory in the printed command.
const DATA_DIR: &str = "/var/lib/muster/coordinator";
/// Pause between two status queries while waiting.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Prepares the cluster for a new member.
///
/// Writes a join token to a file and prints the command to run on the member's machine. The new
/// member first receives the log and votes once it has caught up. With --replace, the replaced
/// member, dead or alive, leaves in the same change.
///
/// `muster worker token` does the same for workers.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster cluster add 10.0.0.4:7070\n  muster cluster add 10.0.0.4:7070 --replace 2 --wait"
)]
pub struct Args {
    /// Address on which the new member will listen and at which the others reach it, host:port.
    #[arg(value_name = "ADDRESS")]
    new: String,
    /// ID of the member that the new one replaces.
    #[arg(long, value_name = "ID")]
    replace: Option<u64>,
    /// File for the join token, readable only by you. Copy it to the new machine.
    #[arg(long, value_name = "FILE", default_value = "join-token")]
    token_file: PathBuf,
    /// Wait until the new member votes.
    #[arg(long)]
    wait: bool,
    /// Time limit for --wait.
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    timeout: Millis,
    #[command(flatten)]
    output: OutputArgs,
}

/// The settings of the printed command, as a configuration file.
#[derive(Debug, Serialize)]
struct ConfigFile<'a> {
    coordinator: Section<'a>,
    tls: Option<TlsSection>,
}

#[derive(Debug, Serialize)]
struct Section<'a> {
    data_dir: &'a str,
    listen: &'a str,
    join: &'a [String],
    join_token_file: String,
    replace: Option<u64>,
}

/// Rejects an address that the printed command would reject on the new machine.
fn check_address(address: &str) -> Result<(), Failure> {
    let with_port = match address.parse::<IpAddr>() {
        Ok(ip) => Some(SocketAddr::new(ip, PORT).to_string()),
        Err(_) if !address.is_empty() && !address.contains(':') => Some(format!("{address}:{PORT}")),
        Err(_) => None,
    };
    if let Some(with_port) = with_port {
        return Err(Failure::new("BAD_ADDRESS", format!("{address:?} has no port: write {with_port}")));
    }
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    if host.is_empty() || port.parse::<u16>().is_err() {
        return Err(ChannelError::BadAddress { address: address.to_owned() }.into());
    }
    Ok(())
}

/// The machine in `host:port`, without the brackets of an IPv6 address.
fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

impl Args {
    /// # Errors
    /// A member already has the address, the member to replace does not exist, the token cannot be
    /// written, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        check_address(&self.new)?;
        // 1. Never overwrite a file that is not a join token.
        join_token::check(&self.token_file)?;
        // 2. Get the token.
        let mut client = Client::new(global)?;
        let request =
            PrepareMemberRequest { address: self.new.clone(), replace: self.replace.unwrap_or_default() };
        let prepared = client.call(async |api| api.prepare_member(request.clone()).await).await?;
        join_token::write(&self.token_file, &prepared.join_token)?;
        // 3. Print the command that uses it.
        let token_file = join_token::name(&self.token_file);
        let mut command: Vec<String> = [
            "muster",
            "coordinator",
            "--data-dir",
            DATA_DIR,
            "--listen",
            &self.new,
            "--join",
            &prepared.members.join(","),
            "--join-token-file",
            &token_file,
        ]
        .map(String::from)
        .to_vec();
        let tls = TlsSection::of(global, &prepared.members)?;
        command.extend(tls.iter().flat_map(TlsSection::options));
        let needs_files = tls.as_ref().is_some_and(|tls| tls.files.is_some());
        if let Some(id) = self.replace {
            command.extend(["--replace".to_owned(), id.to_string()]);
        }
        let config = ConfigFile {
            coordinator: Section {
                data_dir: DATA_DIR,
                listen: &self.new,
                join: &prepared.members,
                join_token_file: join_token::installed(&self.token_file),
                replace: self.replace,
            },
            tls,
        };
        let config = toml::to_string(&config).map_err(|error| Failure::new("CONFIG", error.to_string()))?;
        if !self.wait && self.output.is_json() {
            let document = json!({
                "cluster_id": prepared.cluster_id,
                "members": prepared.members,
                "replace": self.replace,
                "join_token_file": self.token_file,
                "good_seconds": prepared.good_seconds,
                "command": command,
                "config": config,
            });
            output::data(&document.to_string())?;
        } else if !self.output.is_json() {
            output::data(&command.join(" "))?;
            output::talk(&format!("\nor with a configuration file:\n\n{config}"));
        }
        let host = host_of(&self.new);
        output::talk(&format!(
            "the join token in {} is valid for {}; copy this file to {host}, and run the command there",
            self.token_file.display(),
            output::time::span(i64::try_from(prepared.good_seconds).unwrap_or(3_600) * 1_000),
        ));
        if needs_files {
            output::talk(&format!(
                "that machine needs the CA, and a certificate and key of its own for {host}, at the paths in \
                 the command; change the paths if necessary"
            ));
        }
        if !self.wait {
            return Ok(DONE);
        }
        // 4. Wait until the member votes.
        let (member, replaced) = self.votes(&mut client).await?;
        context::add_address(global, &self.new)?;
        if let Some(address) = replaced.filter(|address| *address != self.new) {
            context::drop_address(global, &address)?;
        }
        if self.output.is_json() {
            output::data(&json!({"member": member.id, "address": member.address}).to_string())?;
        }
        let replaced = self.replace.map(|id| format!(" and has replaced member {id}")).unwrap_or_default();
        output::talk(&format!("member {} is a voter{replaced}", member.id));
        Ok(DONE)
    }

    /// Waits until the new member votes. Returns it, and the address of the replaced member.
    async fn votes(&self, client: &mut Client) -> Result<(MemberDoc, Option<String>), Failure> {
        let mut replaced = None;
        let deadline = Instant::now() + Duration::from_millis(self.timeout.0);
        loop {
            let (_, cluster) =
                client.document::<ClusterDoc>(async |api| api.cluster_status(ListRequest {}).await).await?;
            let still_there = cluster.members.iter().find(|member| Some(member.id) == self.replace);
            let replaced_is_there = still_there.is_some();
            replaced = still_there.map(|member| member.address.clone()).or(replaced);
            let votes = |member: &&MemberDoc| {
                member.address == self.new && matches!(member.role.as_str(), "leader" | "follower")
            };
            if let Some(member) = cluster.members.iter().find(votes)
                && !replaced_is_there
            {
                return Ok((member.clone(), replaced));
            }
            if Instant::now() >= deadline {
                return Err(Failure::new(
                    "TIMEOUT",
                    format!("the member at {} is not a voter yet", self.new),
                )
                .hint(
                    "check that the printed command runs there; `muster cluster status` shows its progress",
                ));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::coordinator::CoordinatorFile;

    #[test]
    fn printed_configuration_is_valid_and_names_the_replaced_member() {
        let coordinator = Section {
            data_dir: DATA_DIR,
            listen: "10.0.0.4:7070",
            join: &["10.0.0.1:7070".to_owned()],
            join_token_file: "/etc/muster/join-token".to_owned(),
            replace: Some(2),
        };
        let text = toml::to_string(&ConfigFile { coordinator, tls: None }).expect("TOML");
        let read: CoordinatorFile = toml::from_str(&text).expect("a valid file");
        assert_eq!((read.coordinator.replace, read.tls), (Some(2), None), "{text}");
        assert!(text.starts_with("[coordinator]\n"), "{text}");
    }

    #[test]
    fn host_for_the_join_token_has_no_port() {
        assert_eq!(["10.0.0.4:7070", "[::1]:7070", "node4:80"].map(host_of), ["10.0.0.4", "::1", "node4"]);
    }

    #[test]
    fn address_without_port_is_rejected_with_the_correct_form() {
        for (address, message) in [
            ("127.0.0.1", "\"127.0.0.1\" has no port: write 127.0.0.1:7070"),
            ("::1", "\"::1\" has no port: write [::1]:7070"),
            ("node4", "\"node4\" has no port: write node4:7070"),
            ("node4:", "\"node4:\" is not an address: write host:port"),
            ("", "\"\" is not an address: write host:port"),
        ] {
            assert_eq!(check_address(address).unwrap_err().message, message);
        }
        for address in ["127.0.0.1:7070", "[::1]:7070", "node4:80"] {
            assert_eq!(check_address(address), Ok(()));
        }
    }
}
