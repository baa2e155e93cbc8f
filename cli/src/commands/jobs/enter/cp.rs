//! `muster cp`: copies files from and to a running task, and from an ended one.

use super::RankArgs;
use crate::commands::artifacts::other_sources;
use muster_client::Client;
use muster_client::enter::tunnel::{Tunnel, begin, expect, failure};
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::interrupt::Interrupts;
use muster_client::jobs::download::Staged;
use muster_client::jobs::job_name;
use muster_client::output::plural::plural;
use muster_client::output::{self, OutputArgs};
use muster_isolation::guest::Link;
use muster_isolation::guest::copy::{self, Copied};
use muster_isolation::guest::protocol::{News, Open};
use serde_json::json;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Copies a file or a directory from or to a task.
///
/// One of the two paths is ID:PATH. It is read or written with the rights of the task, and relative to its working
/// directory. As with `cp -r`, a copy goes into TO if that is a directory, and DIR/. is the content of DIR. Only
/// for the owner of the job and for admins.
///
/// A copy to this machine changes nothing if it would replace a file with other content, unless it has --force.
///
/// After the end of the task, PATH can be a kept file as `muster show` lists it, and `ID:` is all of them.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster cp 42:plots .\n  muster cp config.yaml '42.train[7]:'")]
pub struct Args {
    /// ID:PATH, or a path on this machine. Write ./NAME for a name with a colon.
    #[arg(value_name = "FROM")]
    from: String,
    /// A path on this machine, or ID:PATH.
    #[arg(value_name = "TO")]
    to: String,
    /// Has no effect: a directory is always copied with its content.
    #[arg(short = 'r', long = "recursive")]
    _recursive: bool,
    /// Replaces files on this machine that have other content.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    rank: RankArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// The ID and the path in `ID:PATH`. `None` for a path on this machine.
fn in_task(text: &str) -> Option<(&str, &str)> {
    let (id, path) = text.split_once(':').filter(|(id, _)| !id.is_empty() && !id.contains('/'))?;
    Some((id, if path.is_empty() { "." } else { path }))
}

impl Args {
    /// # Errors
    /// A file cannot be read or written, or the task cannot be entered.
    pub async fn run(self, global: &Global) -> Done {
        let (id, from, to, is_upload) = match (in_task(&self.from), in_task(&self.to)) {
            (Some((id, from)), None) => (id, from.to_owned(), self.to.clone(), false),
            (None, Some((id, to))) => (id, self.from.clone(), to.to_owned(), true),
            _ => {
                return Err(Failure::usage("exactly one of the two paths must be in a task").hint(
                    "write ID:PATH for it, as in `muster cp 42:plots .`, and ./NAME for a name with a colon",
                ));
            }
        };
        if is_upload {
            std::fs::metadata(&from).map_err(|error| Failure::io("read", Path::new(&from), &error))?;
        }
        let mut client = Client::new(global)?;
        let target = job_name::resolve(&mut client, id).await?;
        let wanted = from.clone();
        let copied = match Tunnel::open_for(&mut client, &target, self.rank.rank, !is_upload).await {
            Ok(tunnel) if is_upload => tunnel.with(move |link| upload(link, &from, to)).await,
            Ok(tunnel) => download(tunnel, from, Path::new(&to), self.force).await,
            Err(failure) => Err(failure),
        };
        let Copied { files, bytes, skipped } = match copied {
            Err(failure) if !is_upload && may_be_elsewhere(&failure) => {
                let hint = Box::pin(other_sources::of_file(&mut client, &target, &wanted)).await;
                return Err(Failure { hint: hint.or(failure.hint), ..failure });
            }
            copied => copied?,
        };
        if self.output.is_json() {
            output::data(
                &json!({"id": target, "files": files, "bytes": bytes, "skipped": skipped}).to_string(),
            )?;
        }
        if skipped > 0 {
            output::talk(&format!("warning: devices, sockets and pipes were left out: {skipped}"));
        }
        output::talk(&format!("copied {} with {}", plural(files, "file"), plural(bytes, "byte")));
        Ok(DONE)
    }
}

/// Whether the task has ended, or its worker lacks the file.
fn may_be_elsewhere(failure: &Failure) -> bool {
    matches!(failure.code.as_str(), "TASK_NOT_RUNNING" | "FAILED_IN_TASK" | "CANNOT_ENTER")
}

async fn download(tunnel: Tunnel, from: String, to: &Path, force: bool) -> Result<Copied, Failure> {
    if copy::is_device(to) {
        return receive(tunnel, from, to.to_owned()).await;
    }
    let mut interrupts = Interrupts::listen();
    let staged = Staged::new(&copy::place_of(to, copy::name_of(&from).as_deref()))?;
    let copied = tokio::select! {
        copied = receive(tunnel, from, staged.path()) => copied?,
        interrupt = interrupts.signal() => {
            drop(staged);
            return Err(Failure::silent(interrupt.end_process()));
        }
    };
    if copy::lacks_directory(to) && !staged.path().is_dir() {
        return Err(Failure::new("IO", format!("there is no directory {}", to.display())));
    }
    staged.finish(force)?;
    Ok(copied)
}

async fn receive(tunnel: Tunnel, from: String, to: PathBuf) -> Result<Copied, Failure> {
    let work = move |link: &Link| {
        begin(link, &Open::Send(from))?;
        copy::receive(link, &to, None).map_err(|error| failure(&error))
    };
    tunnel.with(work).await
}

fn upload(link: &Link, from: &str, to: String) -> Result<Copied, Failure> {
    begin(link, &Open::Receive { path: to, name: copy::name_of(from) })?;
    let sent = copy::send(link, Path::new(from));
    // If the guest has given up, its message has the reason.
    if sent.as_ref().err().is_none_or(|error| error.kind() != ErrorKind::Other) {
        expect(link, &News::Done)?;
    }
    sent.map_err(|error| failure(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cp_accepts_the_option_for_directories() {
        for option in ["-r", "--recursive"] {
            let command = <Args as clap::Args>::augment_args(clap::Command::new("cp"));
            assert!(command.try_get_matches_from(["cp", option, "42:plots", "."]).is_ok(), "{option}");
        }
    }

    #[test]
    fn cp_path_is_in_a_task_if_an_id_precedes_it() {
        assert_eq!(in_task("42.train[7]:/tmp/a:b"), Some(("42.train[7]", "/tmp/a:b")));
        assert_eq!(in_task("last:"), Some(("last", ".")));
        assert_eq!([in_task("./a:b"), in_task("plots"), in_task(":x")], [None, None, None]);
    }
}
