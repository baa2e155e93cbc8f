//! `muster cluster restore`: creates a cluster of one member from a backup in a file or in the store, offline.

use super::backup::{describe, refused};
use super::key_copy::read_key;
use super::{restore_source, restored_context, restored_credentials};
use crate::commands::daemon::block_on;
use crate::commands::daemon::member_context::Learned;
use crate::config::coordinator::socket;
use muster_client::context::{Context, TlsArgs, TlsFiles};
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output::plural::plural;
use muster_client::output::progress::bar;
use muster_client::output::{self, OutputArgs, time};
use muster_node::backup::{self, Fetched, Restore, Restored, TokenPolicy};
use muster_proto::channel::Tls;
use muster_security::authority::Files;
use muster_security::authority::vault::Key;
use std::path::{Path, PathBuf};

/// Creates a new cluster with one member from a backup.
///
/// Every byte of the backup is checked first. The new cluster has its own ID and secret: the first
/// user and all workers need new tokens, and the first user is an admin. Its fencing tokens are
/// greater than any that the old cluster can have issued. Tasks that ran at the time of the backup
/// start again when their leases are over. Other members join as usual.
///
/// Tokens, keys and roles that were revoked after the backup stay revoked. If the store cannot tell
/// which ones these are, as a copy cannot, all tokens and keys are revoked.
///
/// The context of the new cluster is selected only if the cluster of the current context does not
/// answer. --context sets its name.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster cluster restore --from-store s3://training/muster --recovery-key recovery-key --data-dir c1\n  muster cluster restore muster.backup --data-dir c1 --listen 127.0.0.1:7070\n  muster cluster restore muster.backup --verify-only"
)]
pub struct Args {
    /// File written by `muster cluster backup`.
    #[arg(value_name = "FILE", required_unless_present = "from_store")]
    file: Option<PathBuf>,
    /// Take the newest daily backup in this store that verifies, instead of a file. The new cluster uses
    /// this store. Needs disk space for two copies in the temporary directory.
    #[arg(long, value_name = "URL", conflicts_with = "file", requires = "recovery_key")]
    from_store: Option<String>,
    /// With --from-store: take this backup instead of the newest, by its name in the folder `backups`.
    #[arg(long, value_name = "NAME", conflicts_with = "file")]
    backup: Option<String>,
    /// Directory of the new member's log, state and secrets; missing or empty.
    #[arg(long, value_name = "DIR", required_unless_present_any = ["verify_only", "print_history"])]
    data_dir: Option<PathBuf>,
    /// Address on which the new member will listen.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7070")]
    listen: String,
    /// Address at which others reach the member, host:port [default: --listen].
    #[arg(long, value_name = "ADDR")]
    advertise: Option<String>,
    /// Current URL of the store, as in file:///path [default: --from-store, or the URL in the backup].
    #[arg(long, value_name = "URL")]
    store_url: Option<String>,
    /// Take over the store even if the old cluster has just used it. Only if that cluster is gone.
    #[arg(long)]
    take_over_store: bool,
    /// Start the running tasks of the backup again at once, without waiting for their leases. Only if
    /// all machines of the old workers are off; otherwise tasks run twice.
    #[arg(long)]
    workers_are_off: bool,
    /// Revoke all tokens of users and keys of clients, even if the store knows the revocations.
    #[arg(long, conflicts_with_all = ["verify_only", "print_history"])]
    revoke_tokens: bool,
    /// Keep tokens and keys even if the store may lack revocations. Those that it lacks are undone.
    #[arg(long, conflicts_with_all = ["verify_only", "print_history", "revoke_tokens"])]
    keep_tokens: bool,
    /// Hold all unfinished jobs, and pause schedules, triggers and notifications, as for a test. Services
    /// continue.
    #[arg(long, conflicts_with_all = ["verify_only", "print_history"])]
    hold: bool,
    /// File with the recovery key of the old cluster. The new one then keeps its CA, which people
    /// trust.
    #[arg(long, value_name = "FILE")]
    recovery_key: Option<PathBuf>,
    /// Only check the file: every byte, whether each row can be read, and whether --recovery-key opens
    /// it. Needs disk space for a copy beside the file.
    #[arg(long)]
    verify_only: bool,
    /// Only print the workers, the queues and the work that the backup records, as JSON for `muster bench
    /// replay`. Needs disk space for a copy in the temporary directory.
    #[arg(long, conflicts_with_all = ["verify_only", "data_dir"])]
    print_history: bool,
    #[command(flatten)]
    tls: TlsArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The file is not a complete backup, or the directory is not empty.
    pub fn run(self, global: &Global) -> Done {
        let key = self.recovery_key.as_deref().map(read_key).transpose()?;
        let (Some(url), Some(recovery)) = (&self.from_store, &key) else {
            let file =
                self.file.as_deref().ok_or_else(|| Failure::usage("name a backup, or --from-store"))?;
            return self.run_on(global, file, None, key);
        };
        let mut fetched = None;
        block_on(async {
            fetched = Some(restore_source::fetch(url, recovery, self.backup.as_deref()).await?);
            Ok(DONE)
        })?;
        let fetched = fetched.ok_or_else(|| Failure::new("INTERNAL", "no backup was fetched"))?;
        self.run_on(global, &fetched.file(), Some(&fetched), key)
    }

    /// `fetched`: the backup of the store that `file` has.
    fn run_on(&self, global: &Global, file: &Path, fetched: Option<&Fetched>, key: Option<Key>) -> Done {
        let bytes = std::fs::metadata(file).map_err(|error| Failure::io("read", file, &error))?.len();
        if self.print_history {
            let name = format!("muster-history-{}-{}", std::process::id(), time::now_ms());
            let recording = backup::recording(file, &std::env::temp_dir().join(name)).map_err(refused)?;
            let json = serde_json::to_string(&recording)
                .map_err(|error| Failure::new("INTERNAL", format!("cannot write the history: {error}")))?;
            output::data(&json)?;
            return Ok(DONE);
        }
        if self.verify_only {
            let shown = bar("checking", bytes);
            let checked = match fetched {
                Some(fetched) => Ok((fetched.verified.clone(), true)),
                None => backup::check_rows(file, file, key.as_ref(), |at| shown.set_position(at)),
            };
            shown.finish_and_clear();
            let (verified, has_authority) = checked.map_err(refused)?;
            if self.output.is_json() {
                let mut document = describe(&verified);
                document["recovery_key_opens"] = key.as_ref().map(|_| has_authority).into();
                output::data(&document.to_string())?;
            }
            output::talk(&format!(
                "{} is a valid backup: cluster {} up to log entry {}, created {}",
                fetched.map_or_else(|| file.display().to_string(), |it| it.name.clone()),
                verified.head.cluster_id,
                verified.head.index,
                verified.head.created
            ));
            output::talk(match (has_authority, key.is_some()) {
                (true, true) => "the recovery key opens its CA and its secrets",
                (true, false) => {
                    "its CA and its secrets need the recovery key of that time: --recovery-key FILE checks one"
                }
                (false, _) => "it has no CA and no secrets, so it needs no recovery key",
            });
            return Ok(DONE);
        }
        let data_dir = self.data_dir.clone().unwrap_or_default();
        let listen = socket(&self.listen)?;
        if listen.ip().is_unspecified() && self.advertise.is_none() {
            return Err(Failure::new("BAD_CONFIG", format!("other machines cannot connect to {listen}"))
                .hint("set --advertise to an address at which they can reach this machine"));
        }
        let address = self.advertise.clone().unwrap_or_else(|| listen.to_string());
        let wanted = Restore {
            file: file.to_owned(),
            data_dir: data_dir.clone(),
            address: address.clone(),
            store_url: self.store_url.clone().or_else(|| self.from_store.clone()),
            take_over_store: self.take_over_store,
            workers_are_off: self.workers_are_off,
            tokens: self.token_policy(),
            hold: self.hold,
            recovery_key: key,
        };
        let named = global.context.clone();
        let tls = self.tls.files()?;
        block_on(async {
            let shown = bar("restore", bytes);
            let moving = shown.clone();
            let restored = backup::restore(wanted, move |at| moving.set_position(at)).await;
            shown.finish_and_clear();
            let restored = restored.map_err(refused)?;
            let own_ca = Files::new(&data_dir).ca();
            // The cluster issues the certificates by itself if the old one did.
            let own = (!listen.ip().is_loopback() && own_ca.exists())
                .then(|| TlsFiles::from(&Tls { ca: own_ca, ..Tls::default() }));
            let tls = tls.or(own);
            let token = restored.user_token.clone();
            let context = Context { addresses: vec![address], token, tls: tls.clone() };
            let written = restored_context::write(named.as_deref(), &restored.cluster_id, context).await?;
            self.report(&restored, &data_dir, &written, tls.as_ref())
        })
    }

    fn token_policy(&self) -> TokenPolicy {
        if self.revoke_tokens {
            TokenPolicy::RevokeAll
        } else if self.keep_tokens {
            TokenPolicy::Keep
        } else {
            TokenPolicy::FailClosed
        }
    }

    fn report(
        &self,
        restored: &Restored,
        data_dir: &Path,
        context: &Learned,
        tls: Option<&TlsFiles>,
    ) -> Done {
        let head = &restored.backup.head;
        if self.output.is_json() {
            let mut document = serde_json::json!({
                "cluster_id": restored.cluster_id,
                "member": restored.member,
                "data_dir": data_dir,
                "store_url": restored.store_url,
                "store_found": restored.has_old_store,
                "context": context.name,
                "join_token_file": restored.join_token_file,
                "old_tasks_run_for_seconds": restored.old_tasks_run_for_s,
                "store_used_seconds_ago": restored.store_used_s_ago,
                "lost_secrets": restored.lost_secrets,
            });
            document["backup"] = describe(&restored.backup);
            restored_credentials::describe(&mut document, &restored.credentials, &restored.revocations);
            document["held"] = self.hold.into();
            document["services_not_held"] = restored.services.clone().into();
            if let Some(later) = &restored.later {
                document["held_jobs"] = restored.ended_jobs.iter().map(|(job, _)| job.0).collect();
                document["store_has_later_work"] = later.has_work.into();
                document["checkpoints"] = serde_json::json!({
                    "adopted": later.adopted.len(), "incomplete": later.incomplete, "kept": later.kept,
                    "pinned": later.pinned, "missing": later.missing.len(),
                });
            }
            output::data(&document.to_string())?;
        }
        output::talk(&format!(
            "created cluster {} in {} from a backup of cluster {} up to log entry {}",
            restored.cluster_id,
            data_dir.display(),
            head.cluster_id,
            head.index
        ));
        let is_local = socket(&self.listen)?.ip().is_loopback();
        output::talk(&format!("start it: {}", self.start(restored, data_dir, tls, is_local)));
        if tls.is_none() && !is_local {
            output::talk(
                "add --tls-ca, --tls-certificate and --tls-key, or start it with the --config of an old \
                 member and this --data-dir; the context then gets the certificates",
            );
        }
        output::talk(&context.line());
        output::talk(&format!("join token, valid for 1 hour: {}", restored.join_token_file.display()));
        let is_named = self.store_url.is_some() || restored.store_url != head.store_url;
        output::talk(&store_text(restored, is_named));
        for line in later_lines(restored.later.as_ref()) {
            output::talk(&line);
        }
        for (job, state) in &restored.ended_jobs {
            output::talk(&format!("held job {job}, which has ended since the backup ({})", state.as_str()));
        }
        if !restored.ended_jobs.is_empty() {
            output::talk(
                "hint: `muster artifact get ID` fetches its outputs while it is held; `muster release ID` runs it again",
            );
        }
        if self.hold {
            output::talk(
                "jobs are held, and stored jobs and notifications are paused; `muster release`, `muster schedule \
                 resume` and `muster notify retry` continue them",
            );
        }
        if self.hold && !restored.services.is_empty() {
            let names = restored.services.join(", ");
            output::talk(&format!(
                "warning: services are not held, so workers can start their replicas: {names}"
            ));
            output::talk(
                "hint: run `muster service delete NAME` in the new cluster before you start workers",
            );
        }
        for line in
            restored_credentials::lines(&restored.credentials, &restored.revocations, self.token_policy())
        {
            output::talk(&line);
        }
        if let Some(secrets) = restored.lost_secrets {
            lost(secrets, data_dir).iter().for_each(|line| output::talk(line));
        }
        if let Some(ago) = restored.store_used_s_ago {
            output::talk(&format!(
                "warning: cluster {} used the store {ago} s ago; it cannot use the store any more when the \
                 new member has started",
                head.cluster_id
            ));
            output::talk("hint: stop the old cluster first, if it still runs");
        }
        // The selected cluster answers, so this is a test beside it.
        let is_test = is_named && context.current.as_ref() != Some(&context.name);
        let seconds = if is_test && self.hold { 0 } else { restored.old_tasks_run_for_s };
        for line in old_tasks(seconds, is_test.then_some(context.name.as_str())) {
            output::talk(&line);
        }
        Ok(DONE)
    }

    /// The command that starts the restored member.
    fn start(&self, restored: &Restored, dir: &Path, tls: Option<&TlsFiles>, is_local: bool) -> String {
        let mut command = format!("muster coordinator --data-dir {} --listen {}", dir.display(), self.listen);
        if let Some(address) = &self.advertise {
            command += &format!(" --advertise {address}");
        }
        // Beyond loopback, members do not start without it.
        if !is_local {
            command += &format!(" --store-url {}", restored.store_url);
        }
        for option in tls.iter().flat_map(|files| files.options()) {
            command += &format!(" {option}");
        }
        command
    }
}

/// What became of the data that the store got after the backup.
fn later_lines(later: Option<&backup::Later>) -> Vec<String> {
    let Some(later) = later else {
        let hint = "hint: if the old store is newer than the backup, repeat the restore once it is in place; \
                    otherwise its later logs and checkpoints are replaced";
        return vec![hint.to_owned()];
    };
    let ids = later.last_job.map(|last| format!("job IDs continue after {last}, the highest in the store"));
    let count = later.adopted.len() as u64;
    let adopted =
        (count > 0).then(|| format!("adopted {} from the store", plural(count, "newer checkpoint")));
    let count = later.missing.len() as u64;
    let missing =
        (count > 0).then(|| format!("the store no longer has {} of the backup", plural(count, "checkpoint")));
    let pinned = later.pinned.iter().map(|name| {
        format!("pinned {name}, which the old cluster had kept; `muster checkpoint unpin '{name}'` frees it")
    });
    let adopted = adopted.into_iter().chain(missing).chain(pinned);
    let kept = later
        .kept
        .iter()
        .map(|it| format!("{it} is of a later job or named by one, and no prune deletes it"));
    let incomplete = later.incomplete.iter().map(|it| {
        format!("warning: {it} may lack a rank and is not used; the task's next checkpoint deletes it")
    });
    let versions = later.has_work.then(|| {
        "warning: the store has work from after the backup; any versions of collections that were published since \
         are lost, and their numbers will be reused for other content"
            .to_owned()
    });
    let damaged =
        later.records.damaged.iter().map(|it| format!("warning: cost reports may lack later jobs: {it}"));
    ids.into_iter().chain(versions).chain(adopted).chain(kept).chain(incomplete).chain(damaged).collect()
}

/// Where the data of the jobs has to be. `is_named`: the operator has given the URL.
fn store_text(restored: &Restored, is_named: bool) -> String {
    let url = &restored.store_url;
    match (restored.has_old_store, is_named) {
        (Some(true), _) | (None, false) => {
            format!("the backup does not contain the store; the new cluster uses the data in {url}")
        }
        (None, true) => format!(
            "the backup does not contain the store; copy the store to {url} before you start the member"
        ),
        (Some(false), true) => format!(
            "warning: {url} is not the store of the old cluster or a copy, and the backup does not contain it\nhint: \
             copy the contents of the old store into it before you start the member, as in `cp -a OLD/. NEW`"
        ),
        (Some(false), false) => format!(
            "warning: the store of cluster {} was not found at {url}, and the backup does not contain it\nhint: \
             mount or copy it before you start the member, or repeat the restore with --store-url",
            restored.backup.head.cluster_id
        ),
    }
}

/// What a restore without the recovery key has lost, and the next step.
fn lost(secrets: usize, data_dir: &Path) -> [String; 2] {
    let also = match secrets {
        0 => String::new(),
        count => format!(", and the values of {} are lost", plural(count as u64, "secret")),
    };
    let dir = data_dir.display();
    [
        format!(
            "warning: without --recovery-key, the new cluster has another CA: users need {dir}/tls/ca.pem{also}"
        ),
        format!("hint: to keep them, remove {dir}, and repeat the restore with --recovery-key FILE"),
    ]
}

/// The warning that tasks can run twice, and the next step. `seconds`: how long the old cluster's tasks can
/// run after its end. `test`: the context of the new cluster if it is a test beside the old one.
fn old_tasks(seconds: u64, test: Option<&str>) -> Vec<String> {
    if seconds == 0 {
        return Vec::new();
    }
    if let Some(context) = test {
        return vec![
            "warning: tasks of the backup run again here, also those that the old cluster still runs"
                .to_owned(),
            format!(
                "hint: restore with --hold, or cancel them before you start workers: `muster --context {context} \
                 cancel --all`"
            ),
        ];
    }
    let wait = time::span(i64::try_from(seconds).unwrap_or(i64::MAX / 1_000) * 1_000);
    vec![
        "warning: tasks that started after the backup can still run on the old workers, and would run twice"
            .to_owned(),
        format!(
            "hint: stop the old cluster, wait {wait}, then start the workers; if the machines of the old \
             workers are off, start them at once"
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_without_the_recovery_key_states_what_is_lost() {
        let [ca, _] = lost(0, Path::new("c1"));
        assert!(ca.ends_with("users need c1/tls/ca.pem"), "{ca}");
        let [secrets, hint] = lost(2, Path::new("c1"));
        assert!(secrets.ends_with(", and the values of 2 secrets are lost"), "{secrets}");
        assert!(hint.contains("--recovery-key FILE"), "{hint}");
    }

    #[test]
    fn restore_names_the_steps_that_prevent_tasks_from_running_twice() {
        assert_eq!(old_tasks(0, None), Vec::<String>::new());
        let lost = old_tasks(62, None);
        assert!(
            lost[1].starts_with("hint: stop the old cluster, wait 1 min 2 s, then start the workers"),
            "{lost:?}"
        );
        let test = old_tasks(62, Some("restore-test"));
        assert!(test[0].contains("also those that the old cluster still runs"), "{test:?}");
        assert!(test[1].contains("`muster --context restore-test cancel --all`"), "{test:?}");
    }

    #[test]
    fn restore_before_later_work_warns_of_reused_version_numbers() {
        for has_work in [true, false] {
            let lines = later_lines(Some(&backup::Later { has_work, ..backup::Later::default() }));
            assert_eq!(lines.concat().contains("numbers will be reused"), has_work);
        }
    }
}
