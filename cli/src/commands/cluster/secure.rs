//! `muster cluster secure`: lists what is open, adds what an upgraded cluster lacks, and replaces secrets
//! after a leak.

use super::key_copy;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output::table::Table;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, request_id, user};
use muster_documents::{SecurityDoc, SecurityStepDoc};
use muster_proto::api::{ListRequest, SecureRequest};
use muster_security::authority::vault::Key;
use muster_security::write_private;
use serde_json::json;
use std::path::{Path, PathBuf};

/// The steps that need a new recovery key.
const WITH_KEY: [&str; 3] = ["authority", "recovery-key", "cluster-secret"];

/// Lists what is open, adds a protection, or replaces a secret after a leak.
///
/// New clusters have all protections. An upgrade changes none, so a cluster that was created by an
/// earlier version gets them with this command, one after another.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster cluster secure\n  muster cluster secure authority --recovery-key recovery-key\n  muster cluster secure certificates\n  muster cluster secure cluster-secret --recovery-key new-recovery-key\n  muster cluster secure key-copy --recovery-key recovery-key"
)]
pub struct Args {
    /// The protection to add, or the secret to replace: `recovery-key` or `cluster-secret`, which
    /// stays valid until the step `previous-secret`. `next-ca` begins to replace the CA. `key-copy`
    /// confirms a copy of the recovery key outside the members.
    #[arg(
        value_name = "STEP",
        value_parser = [
            "authority", "certificates", "recovery-key", "cluster-secret", "previous-secret", "next-ca",
            "switch-ca", "previous-ca", "key-copy",
        ]
    )]
    step: Option<String>,
    /// New file for the recovery key, which `muster cluster restore` needs. For the steps authority,
    /// recovery-key and cluster-secret. For key-copy, the file with the copy, or - for stdin.
    #[arg(long, value_name = "FILE", requires = "step")]
    recovery_key: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The file exists or cannot be written, an earlier step is missing, or no coordinator is
    /// reachable.
    pub async fn run(self, global: &Global) -> Done {
        let mut client = Client::new(global)?;
        match (self.step.as_deref(), self.recovery_key.as_deref()) {
            (Some(key_copy::STEP), Some(file)) => {
                key_copy::confirm(&mut client, file).await?;
                output::talk(
                    "the copy is the current recovery key; keep it outside the members and the store",
                );
            }
            (Some(key_copy::STEP), None) => {
                return Err(Failure::usage("the step key-copy needs the copy of the recovery key")
                    .hint("muster cluster secure key-copy --recovery-key FILE"));
            }
            (Some(step), file) => take(&mut client, step, file).await?,
            (None, _) => {}
        }
        let (_, known) =
            client.document::<SecurityDoc>(async |api| api.get_security(ListRequest {}).await).await?;
        if self.output.is_json() {
            output::data(&json!(known).to_string())?;
        } else {
            output::data(table(&known).trim_end())?;
        }
        next_steps(&known).iter().for_each(|line| output::talk(line));
        Ok(DONE)
    }
}

/// What the operator can do now, a line each.
fn next_steps(known: &SecurityDoc) -> Vec<String> {
    let settings = known.settings.iter().map(|setting| format!("{}: {}", setting.name, setting.next));
    let Some(step) = known.steps.iter().find(|step| step.is_open) else { return settings.collect() };
    let ends = step.ends.iter().map(|what| format!("ends with {}: {what}", step.name));
    settings.chain(ends).chain([format!("next step: {}", command(&step.name))]).collect()
}

/// The command for a step.
fn command(step: &str) -> String {
    let option = if WITH_KEY.contains(&step) { " --recovery-key FILE" } else { "" };
    format!("muster cluster secure {step}{option}")
}

async fn take(client: &mut Client, step: &str, file: Option<&Path>) -> Result<(), Failure> {
    let is_continued = file.is_some_and(|file| pending(file).exists());
    let recovery_key = match file {
        Some(_) if !WITH_KEY.contains(&step) => {
            return Err(Failure::usage(format!("the step {step} has no recovery key")));
        }
        None if WITH_KEY.contains(&step) => {
            return Err(Failure::usage(format!("the step {step} creates a recovery key"))
                .hint(format!("name a new file for it: {}", command(step))));
        }
        Some(file) => key(step, file)?,
        None => String::new(),
    };
    let request =
        SecureRequest { request_id: request_id(None), user: user(), step: step.to_owned(), recovery_key };
    // After the step, the cluster does not list them any more.
    let ends = if step == "previous-secret" { ends_with(client, step).await? } else { None };
    let (had_previous, ends) = (ends.is_some(), ends.unwrap_or_default());
    let taken = client.change(async |api| api.secure(request.clone()).await).await;
    if let (Some(file), Err(failure)) = (file, &taken)
        && let Some(note) = after_failure(file, is_continued, client.was_refused(failure))
    {
        output::talk(&note);
    }
    taken?;
    for what in &ends {
        output::talk(&format!("warning: ended with the previous secret: {what}"));
    }
    if ends.iter().any(|what| what.starts_with("worker ")) {
        output::talk(
            "if `muster workers` shows such a worker as ready a minute after the last step, it has the new token. \
             Otherwise it must join again: stop it, remove its data directory, and start it \
             with a new join token: muster worker token --token-file FILE",
        );
    }
    if matches!(step, "next-ca" | "previous-ca") {
        output::talk("copy tls/ca.pem of a member to all users, gateways and monitors again");
    }
    if step == "previous-secret" {
        output::talk(previous_secret_note(had_previous));
    }
    if let Some(file) = file {
        complete(file)?;
        output::talk(&format!(
            "the recovery key is in {}; keep it where neither the cluster nor its backups are",
            file.display()
        ));
        if step != "authority" {
            output::talk(
                "earlier backups still need the previous recovery key, so keep both, or write a new backup now: \
                 muster cluster backup FILE",
            );
        }
        key_copy::confirm_new(client, file).await;
    }
    Ok(())
}

/// The result of the step `previous-secret`.
fn previous_secret_note(had_previous: bool) -> &'static str {
    if had_previous {
        "each member rejects the tokens of the previous secret within a few seconds, not at once"
    } else {
        "the cluster has no previous secret, so nothing was changed"
    }
}

/// What stops working with this step. `None` if the cluster does not list the step.
async fn ends_with(client: &mut Client, step: &str) -> Result<Option<Vec<String>>, Failure> {
    let (_, known) =
        client.document::<SecurityDoc>(async |api| api.get_security(ListRequest {}).await).await?;
    Ok(known.steps.into_iter().find(|listed| listed.name == step).map(|listed| listed.ends))
}

/// The file that has the new key until the cluster has confirmed the step.
fn pending(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".pending");
    name.into()
}

/// The recovery key for a step. It is stored before the cluster uses it, so that no failure can lose it, but
/// under another name: only the key of an unfinished step is used again, never a current or retired one.
fn key(step: &str, file: &Path) -> Result<String, Failure> {
    if file.exists() {
        // This step replaces no key, so its repetition is harmless.
        if step == "authority" {
            return key_in(file);
        }
        let message = format!("{} exists already, so nothing was replaced", file.display());
        return Err(Failure::new("EXISTS", message)
            .hint("--recovery-key names a new file for the new key; the step does not need the old key"));
    }
    let pending = pending(file);
    if pending.exists() {
        let key = key_in(&pending)?;
        output::talk(&format!("continuing an unfinished step with the key in {}", pending.display()));
        return Ok(key);
    }
    let key = Key::generate().to_hex();
    write_private(&pending, &key).map_err(|error| Failure::new("IO", error.to_string()))?;
    Ok(key)
}

fn key_in(file: &Path) -> Result<String, Failure> {
    let text = std::fs::read_to_string(file).ok();
    text.and_then(|text| Key::from_hex(&text)).map(|key| key.to_hex()).ok_or_else(|| {
        Failure::new("EXISTS", format!("{} exists and is not a recovery key", file.display()))
            .hint("choose another --recovery-key")
    })
}

/// Removes the key of a refused step, unless an earlier command has sent it too (`is_continued`). Returns
/// the note about a key that stays.
fn after_failure(file: &Path, is_continued: bool, is_refused: bool) -> Option<String> {
    let pending = Some(pending(file)).filter(|pending| pending.exists())?;
    let name = pending.display();
    match (is_refused, is_continued) {
        (true, false) => {
            let error = std::fs::remove_file(&pending).err()?;
            Some(format!("the cluster does not use the key in {name}; cannot remove the file: {error}"))
        }
        (true, true) => Some(format!(
            "this command changed nothing, but the cluster may use the key in {name} since an earlier one; \
             keep the file"
        )),
        (false, _) => Some(format!(
            "the cluster may already use the key in {name}; keep the file, and repeat the same command"
        )),
    }
}

/// Gives the key of a confirmed step its name.
fn complete(file: &Path) -> Result<(), Failure> {
    if file.exists() {
        return Ok(());
    }
    let pending = pending(file);
    std::fs::rename(&pending, file).map_err(|error| {
        Failure::io("rename", &pending, &error)
            .hint("the step is done, and this file has the new recovery key")
    })
}

fn table(known: &SecurityDoc) -> String {
    let mut table = Table::new(&["STEP", "*STATE", "~ABOUT"]);
    // The key protects nothing while it lies on a member.
    let has_key = known.settings.iter().any(|setting| setting.name == "recovery-key-file");
    let is_open = |step: &SecurityStepDoc| step.is_open || (has_key && step.name == "recovery-key");
    let state = |step: &SecurityStepDoc| if is_open(step) { "open" } else { "done" }.to_owned();
    for step in &known.steps {
        table.row([step.name.clone(), state(step), step.about.clone()]);
    }
    for setting in &known.settings {
        table.row([setting.name.clone(), "open".to_owned(), setting.about.clone()]);
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::SecuritySettingDoc;

    #[test]
    fn security_table_shows_what_is_open() {
        let step = |name: &str, is_open| SecurityStepDoc {
            name: name.to_owned(),
            is_open,
            about: "What it is.".to_owned(),
            ends: vec!["worker w7".to_owned()],
        };
        let isolation = SecuritySettingDoc {
            name: "isolation".to_owned(),
            about: "What is open.".to_owned(),
            next: "set it".to_owned(),
        };
        let steps = vec![step("authority", false), step("certificates", true)];
        let mut known = SecurityDoc { steps, settings: vec![isolation] };
        let expected = "\
            STEP          STATE  ABOUT\n\
            authority     done   What it is.\n\
            certificates  open   What it is.\n\
            isolation     open   What is open.\n";
        assert_eq!(table(&known), expected);
        let key =
            SecuritySettingDoc { name: "recovery-key-file".to_owned(), ..SecuritySettingDoc::default() };
        let with_key = SecurityDoc { steps: vec![step("recovery-key", false)], settings: vec![key] };
        assert!(table(&with_key).contains("\nrecovery-key       open"), "{}", table(&with_key));
        let next = [
            "isolation: set it",
            "ends with certificates: worker w7",
            "next step: muster cluster secure certificates",
        ];
        assert_eq!(next_steps(&known), next);
        known.steps.truncate(1);
        assert_eq!(next_steps(&known), ["isolation: set it"]);
        assert_eq!(command("authority"), "muster cluster secure authority --recovery-key FILE");
        assert_eq!(command("certificates"), "muster cluster secure certificates");
    }

    #[test]
    fn previous_secret_step_states_when_nothing_changed() {
        assert!(previous_secret_note(false).ends_with("nothing was changed"));
        assert!(previous_secret_note(true).starts_with("each member rejects"));
    }

    #[test]
    fn recovery_key_is_used_again_only_after_a_failed_step() {
        let file = std::env::temp_dir().join(format!("muster-recovery-{}", std::process::id()));
        let first = key("recovery-key", &file).expect("created");
        assert_eq!(key("recovery-key", &file).ok().as_ref(), Some(&first));
        complete(&file).expect("renamed");
        for step in ["recovery-key", "cluster-secret"] {
            assert_eq!(key(step, &file).expect_err("a used key").code, "EXISTS");
        }
        assert!(!pending(&file).exists());
        assert_eq!(key("authority", &file).ok(), Some(first));
        std::fs::write(&file, "notes").expect("written");
        assert_eq!(key("authority", &file).expect_err("another file").code, "EXISTS");
        std::fs::remove_file(&file).expect("removed");
    }

    #[test]
    fn pending_key_is_removed_only_if_the_cluster_cannot_use_it() {
        let file = std::env::temp_dir().join(format!("muster-refused-key-{}", std::process::id()));
        key("recovery-key", &file).expect("created");
        let unknown = after_failure(&file, false, false).expect("a note");
        assert!(unknown.starts_with("the cluster may already use"), "{unknown}");
        let earlier = after_failure(&file, true, true).expect("a note");
        assert!(earlier.starts_with("this command changed nothing") && pending(&file).exists());
        assert_eq!(after_failure(&file, false, true), None);
        assert!(!pending(&file).exists() && !file.exists());
    }
}
