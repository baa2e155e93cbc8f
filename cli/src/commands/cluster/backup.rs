//! `muster cluster backup FILE`: writes all replicated state to one file while the cluster runs.
//! With a directory instead of a file, it also removes old backups.

use super::partial::Partial;
use super::rotation::{self, PARTIAL};
use indicatif::ProgressBar;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::jobs::download::{self, Destination};
use muster_client::output::plural::plural;
use muster_client::output::progress::bar;
use muster_client::output::time::{now_ms, size};
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, is_transient, user};
use muster_node::backup::{BackupError, Verified, check_rows, verify};
use muster_proto::api::{BackupRequest, ConfirmBackupRequest};
use muster_storage::util::background;
use serde_json::json;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// Maximum number of restarts after a member stopped answering. Each one fetches the backup from
/// another member, from the beginning.
const TRIES: u32 = 5;

/// Writes a backup of the cluster's state to a file.
///
/// It contains the jobs, tasks, workers, history and request IDs that were acknowledged before the
/// call. It does not contain the store (job directories, artifacts, logs) or the secret of the
/// cluster, so no token can be made from it.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster cluster backup muster.backup\n  muster cluster backup muster.backup --output json\n  muster cluster backup --dir /var/backups/muster --keep 14"
)]
pub struct Args {
    /// File to create; it must not exist. The data is written to FILE.partial, checked, synced and
    /// renamed.
    #[arg(value_name = "FILE", required_unless_present = "dir")]
    file: Option<PathBuf>,
    /// Existing directory for the file instead. Its name has the ID of the cluster and the time.
    #[arg(long, value_name = "DIR", conflicts_with = "file")]
    dir: Option<PathBuf>,
    /// With --dir: remove all but this many backups of the cluster, the oldest first.
    #[arg(long, value_name = "N", requires = "dir", value_parser = clap::value_parser!(u16).range(1..))]
    keep: Option<u16>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The file exists or cannot be written, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let path = self.partial()?;
        let mut client = Client::new(global)?;
        let mut partial = Partial::create(&path)?;
        fetch(&mut client, &mut partial).await?;
        // A member may run on this machine.
        let checked = background::run("muster-check", {
            let path = path.clone();
            move || Ok(check(&path))
        })
        .await;
        let verified = checked.map_err(|error| Failure::io("check", &path, &error))??;
        let file = match (&self.file, &self.dir) {
            (Some(file), _) => file.clone(),
            (None, dir) => dir.clone().unwrap_or_default().join(rotation::name(&verified)),
        };
        partial.place(&file)?;
        download::mark(Destination::new(&file));
        confirm(&mut client, &verified).await;
        // Old backups are only removed when there is a new one.
        let removed = match (&self.dir, self.keep) {
            (Some(dir), Some(keep)) => {
                rotation::prune(dir, &verified.head.cluster_id, usize::from(keep), &file)?
            }
            _ => Vec::new(),
        };
        if self.output.is_json() {
            let mut document = describe(&verified);
            document["file"] = json!(file);
            if self.dir.is_some() {
                document["removed"] = json!(removed);
            }
            output::data(&document.to_string())?;
        }
        output::talk(&format!(
            "{}: {}, cluster {} up to log entry {}, checksum {}",
            file.display(),
            size(verified.bytes),
            verified.head.cluster_id,
            verified.head.index,
            verified.checksum
        ));
        if !removed.is_empty() {
            output::talk(&format!("removed {}", plural(removed.len() as u64, "old backup")));
        }
        output::talk(&format!(
            "the backup does not contain the store; copy {} separately",
            verified.head.store_url
        ));
        Ok(DONE)
    }

    /// The file that is written first. It is on the same disk as the backup.
    fn partial(&self) -> Result<PathBuf, Failure> {
        match (&self.file, &self.dir) {
            (Some(file), _) if file.exists() => {
                Err(Failure::new("EXISTS", format!("{} already exists", file.display()))
                    .hint("choose another name; existing files are not overwritten"))
            }
            (Some(file), _) => {
                let mut name = file.file_name().unwrap_or_default().to_owned();
                name.push(PARTIAL);
                Ok(file.with_file_name(name))
            }
            // Never created here: its file system may not be mounted.
            (None, Some(dir)) if !dir.is_dir() => {
                Err(Failure::new("NO_DIRECTORY", format!("there is no directory {}", dir.display()))
                    .hint("create it, or mount its file system"))
            }
            (None, dir) => {
                let name = format!("muster-{}{PARTIAL}", std::process::id());
                Ok(dir.clone().unwrap_or_default().join(name))
            }
        }
    }
}

/// The JSON description of a backup.
pub fn describe(verified: &Verified) -> serde_json::Value {
    let head = &verified.head;
    json!({
        "cluster_id": head.cluster_id,
        "member": head.member,
        "last_applied": head.index,
        "term": head.term,
        "created": head.created,
        "version": head.version,
        "format": muster_node::backup::FORMAT,
        "store_url": head.store_url,
        "bytes": verified.bytes,
        "checksum": verified.checksum,
    })
}

async fn fetch(client: &mut Client, partial: &mut Partial) -> Result<(), Failure> {
    let mut tries = 0;
    loop {
        let mut stream = client.call(async |api| api.backup(BackupRequest {}).await).await?;
        partial.clear()?;
        let mut shown: Option<ProgressBar> = None;
        let broken = loop {
            match stream.message().await {
                Ok(Some(chunk)) => {
                    partial.write(&chunk.data)?;
                    shown.get_or_insert_with(|| bar("backup", chunk.total)).inc(chunk.data.len() as u64);
                }
                Ok(None) => break None,
                Err(status) => break Some(status),
            }
        };
        if let Some(shown) = shown {
            shown.finish_and_clear();
        }
        match broken {
            None => return partial.sync(),
            Some(status) if is_transient(&status) && tries < TRIES => {
                tries += 1;
                output::talk(&format!(
                    "lost the connection to the member ({}); starting again with another one",
                    status.message()
                ));
                client.turn();
            }
            Some(status) => return Err(status.into()),
        }
    }
}

/// Reads the file back from disk and checks it. A backup that was never read may be damaged.
fn check(partial: &Path) -> Result<Verified, Failure> {
    let bytes = fs::metadata(partial).map_err(|error| Failure::io("read", partial, &error))?.len();
    let shown = bar("checking", bytes);
    let verified = verify(partial, |at| shown.set_position(at)).map_err(refused);
    shown.finish_and_clear();
    let verified = verified?;
    if is_newer(&verified.head.version, env!("CARGO_PKG_VERSION")) {
        output::talk(&format!(
            "warning: the rows of the backup are not checked, because the member has the newer version {}",
            verified.head.version
        ));
    } else {
        read_rows(partial, verified.head.member)?;
    }
    Ok(verified)
}

fn is_newer(version: &str, own: &str) -> bool {
    let numbers = |text: &str| text.split('.').map_while(|part| part.parse().ok()).collect::<Vec<u64>>();
    numbers(version) > numbers(own)
}

/// Reads each row, as a restore would. The checksums of the file also match if the member's disk was damaged.
/// The copy is not beside the backup, whose file system may not support a database.
fn read_rows(partial: &Path, member: u64) -> Result<(), Failure> {
    let dir = std::env::temp_dir().join(format!("muster-backup-{}-{}", std::process::id(), now_ms()));
    let needs_space = "set TMPDIR to a directory with space for a copy of the backup";
    DirBuilder::new()
        .mode(0o700)
        .create(&dir)
        .map_err(|error| Failure::io("create", &dir, &error).hint(needs_space))?;
    let checked = check_rows(partial, &dir.join("copy"), None, |_| {});
    let _ = fs::remove_dir_all(&dir);
    checked.map(drop).map_err(|error| {
        let cause = crate::daemon_failure::chain(&error);
        if error.is_local() {
            let message = format!("no backup was written, because it could not be checked: {cause}");
            return Failure::new("IO", message).hint(needs_space);
        }
        let message =
            format!("no backup was written: the state from member {member} cannot be read: {cause}");
        Failure::new("BAD_BACKUP", message)
            .hint("check the disk of that member, and select another one with --address")
    })
}

/// Tells the cluster when its last backup was written.
async fn confirm(client: &mut Client, verified: &Verified) {
    let request = ConfirmBackupRequest {
        last_applied: verified.head.index,
        bytes: verified.bytes,
        checksum: verified.checksum.to_string(),
        user: user(),
    };
    let confirmed = client.call(async |api| api.confirm_backup(request.clone()).await).await;
    if let Err(failure) = confirmed {
        output::talk(&format!(
            "warning: `muster cluster status` does not show this backup: {}",
            failure.message
        ));
    }
}

/// The failure for a backup that cannot be used.
pub fn refused(error: BackupError) -> Failure {
    let hint = error.hint();
    Failure::new("BAD_BACKUP", crate::daemon_failure::chain(&error)).hint(hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_versions_are_compared_by_number() {
        assert!(is_newer("0.10.0", "0.2.0") && is_newer("0.2.1", "0.2.0"));
        assert!(!is_newer("0.2.0", "0.2.0") && !is_newer("0.1.0", "0.2.0"));
    }
}
