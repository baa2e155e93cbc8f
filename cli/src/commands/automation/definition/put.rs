//! `muster job put FILE` and `muster schedule run NAME`, and the parts of them that `muster submit` has too.

use super::Named;
use muster_client::change::unconfirmed_job;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::job_input::InputArgs;
use muster_client::job_input::definition::{self, Storable};
use muster_client::jobs::ship;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, request_id, user};
use muster_documents::DefinitionChangedDoc;
use muster_proto::api::{PutDefinitionRequest, SubmitDefinitionRequest, SubmitReply};
use serde_json::json;

/// Stores a job file with its working directory under the name of the job.
///
/// A changed file becomes a new version. Its schedule and its triggers then submit jobs in your name. Prints
/// NAME@VERSION on stdout.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster job put nightly.yaml")]
pub struct Args {
    /// Job file or script; `-` reads stdin.
    #[arg(value_name = "FILE")]
    file: String,
    #[command(flatten)]
    input: InputArgs,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The file is invalid, the cluster rejects it, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let job = definition::load(&self.file, &self.input)?;
        put(&mut Client::new(global)?, &job, self.request_id.as_deref(), self.output).await?;
        Ok(DONE)
    }
}

/// Stores a definition, and prints when it runs.
///
/// # Errors
/// The cluster rejects it, or no coordinator is reachable.
pub async fn put(
    client: &mut Client,
    job: &Storable,
    id: Option<&str>,
    format: OutputArgs,
) -> Result<(), Failure> {
    for warning in &job.warnings {
        output::talk(&format!("warning: {}: {}", warning.field, warning.message));
    }
    let mut workdir = Vec::new();
    let mut commit = None;
    if let Some(dir) = &job.workdir {
        // Without modification times, a new clone of the same files is the same version.
        let files = ship::Workdir { dir, ignore: &job.ignore, gitignore: job.gitignore, times: false };
        commit = ship::commit(&files, None);
        workdir.extend(ship::workdir_with(client, &files, None, job.added.as_deref()).await?.0);
    }
    let request = PutDefinitionRequest {
        request_id: request_id(id),
        commit,
        user: user(),
        job: job.json.clone(),
        workdir: workdir.into(),
    };
    let json = client.change(async |api| api.definitions.put(request.clone()).await).await?.json;
    let DefinitionChangedDoc { definition: doc, changed } = parsed(&json)?;
    let (name, version) = (&doc.name, doc.version);
    format.show(&json, || format!("{name}@{version}"))?;
    let mut when: Vec<String> = doc.next.iter().map(|next| format!("next at {next}")).collect();
    when.extend(doc.triggers.iter().map(|trigger| format!("on {trigger}")));
    let runs = match when.as_slice() {
        _ if doc.paused => format!("it is paused until `muster schedule resume {name}`; "),
        [] => String::new(),
        when => format!("it runs {}; ", when.join(", and ")),
    };
    let stored = if changed { "stored" } else { "unchanged:" };
    output::talk(&format!("{stored} {name} version {version}; {runs}`muster submit @{name}` runs it now"));
    if doc.waiting > 0 {
        output::talk(&format!(
            "runs that wait: {}; `muster schedule show {name}` shows the progress",
            doc.waiting
        ));
    }
    doc.warnings.iter().for_each(|warning| output::talk(&format!("warning: {warning}")));
    Ok(())
}

/// The document in an answer.
pub(super) fn parsed<T: serde::de::DeserializeOwned>(json: &str) -> Result<T, Failure> {
    serde_json::from_str(json)
        .map_err(|error| Failure::new("BAD_ANSWER", format!("cannot read the answer: {error}")))
}

/// Submits a job of a definition, and prints the warnings of the cluster.
///
/// # Errors
/// The cluster rejects it, or no coordinator is reachable.
pub async fn submit(client: &mut Client, request: SubmitDefinitionRequest) -> Result<SubmitReply, Failure> {
    let request = SubmitDefinitionRequest { user: user(), ..request };
    let answer = client.call(async |api| api.definitions.submit(request.clone()).await).await;
    let reply = answer.map_err(|failure| {
        if client.may_have_effect(&failure) { unconfirmed_job(failure, &request.request_id) } else { failure }
    })?;
    reply.warnings.iter().for_each(|warning| output::talk(&format!("warning: {}", warning.message)));
    Ok(reply)
}

/// Submits a job of a definition now, even during a pause.
///
/// Prints the ID of the job on stdout. `muster submit @NAME` does the same and has more options.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster schedule run nightly --date 2026-12-01")]
pub struct RunArgs {
    #[command(flatten)]
    named: Named,
    /// Logical date: 2026-12-01, or a time in RFC 3339 [default: now].
    #[arg(long)]
    date: Option<String>,
    /// Request ID: repeated calls with the same one return the same job.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl RunArgs {
    /// # Errors
    /// As for [`submit`].
    pub async fn run(self, global: &Global) -> Done {
        let ((name, namespace), id) = (self.named.fields(), request_id(self.request_id.as_deref()));
        let request = SubmitDefinitionRequest {
            request_id: id.clone(),
            name,
            namespace,
            date: self.date,
            ..Default::default()
        };
        let SubmitReply { job, name, tasks, indices, .. } =
            submit(&mut Client::new(global)?, request).await?;
        let document =
            json!({"job": job, "name": name, "tasks": tasks, "indices": indices, "request_id": id});
        output::data(&if self.output.is_json() { document.to_string() } else { job.to_string() })?;
        output::talk(&format!("submitted job {job} of {name}"));
        Ok(DONE)
    }
}
