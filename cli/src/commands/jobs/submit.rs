//! `muster submit FILE…`: checks a job with the server's code, ships its workdir and submits it.

use super::init::place::presumed_workdir;
use super::overrides::Overrides;
use super::reuse;
use crate::commands::automation::definition::put;
use crate::commands::services;
use muster_client::change::keeps_times;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::interrupt::Interrupts;
use muster_client::job_input::definition::Storable;
use muster_client::job_input::{self, InputArgs};
use muster_client::jobs::cause::{Printed, print_cause};
use muster_client::jobs::flaws::print_warnings;
use muster_client::jobs::ship::{Workdir, ship_job};
use muster_client::jobs::{sent_code, submit, waiting, watch};
use muster_client::logs::follow;
use muster_client::output::plural::plural;
use muster_client::output::status::StatusLine;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, request_id};
use muster_documents::DefinitionDetailsDoc;
use muster_job_file::Format;
use muster_proto::api::{GetDefinitionRequest, LogsRequest, SubmitDefinitionRequest};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// Submits job files (.yaml, .toml, .json) or scripts with #MUSTER directives.
///
/// Prints the ID of each job on stdout. A file with `schedule` or `on` is stored as a definition instead, as
/// by `muster job put`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster submit job.yaml --param epochs=3\n  muster submit @nightly --date 2026-12-01\n  muster submit job.yaml --queue research --env SEED=7\n  muster submit examples/digits/job.yaml --wait\n  muster submit --compat slurm train.sh 0.1\n  generate-job | muster submit -"
)]
pub struct Args {
    /// Job files or scripts; `-` reads stdin. @NAME or @NAME@VERSION is a stored definition.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<String>,
    #[command(flatten)]
    input: InputArgs,
    /// Wait until the job ends and return its exit code.
    #[arg(long)]
    wait: bool,
    /// Print the output of the tasks as it is written, then return the job's exit code.
    #[arg(long, short)]
    follow: bool,
    /// Submit the job held: it does not start before `muster release`.
    #[arg(long)]
    hold: bool,
    /// Run the tasks with `cache: true` in any case. Their results replace those in the cache.
    #[arg(long)]
    no_cache: bool,
    /// Namespace of @NAME [default: the only one that has this name].
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    /// Request ID: repeated calls with the same one and the same job return the same job. Only with
    /// a single FILE.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    overrides: Overrides,
}

/// What a FILE stands for.
enum Source {
    File(Box<job_input::Loaded>),
    Definition(SubmitDefinitionRequest),
}

/// The next step if one of several files may have been accepted. The option is only valid for one file.
fn alone(failure: Failure, file: &str, request_id: &str) -> Failure {
    failure.hint(format!(
        "the job of {file} may still be accepted when a majority of the members answers; so that it does \
         not run twice, submit this file alone with `--request-id {request_id}`, and then the files after it"
    ))
}

/// Refuses a parameter that names the original of a definition's code.
async fn check_params(client: &mut Client, request: &SubmitDefinitionRequest) -> Result<(), Failure> {
    if !request.params.values().any(|value| sent_code::has_absolute_path(value)) {
        return Ok(());
    }
    let get = GetDefinitionRequest { name: request.name.clone(), namespace: request.namespace.clone() };
    let json = client.call(async |api| api.definitions.get(get.clone()).await).await?.json;
    let stored: DefinitionDetailsDoc = muster_client::parse(&json)?;
    let job = muster_job_file::parse(stored.file.as_bytes(), Format::Json, &request.name)?;
    let Some(path) = job.workdir_path().map(Path::new) else { return Ok(()) };
    // The path is relative to the job file, which can be anywhere.
    let here = if path.is_dir() && !path.starts_with("..") { path } else { Path::new(".") };
    let start = PathBuf::from(job.start_folder().unwrap_or_default());
    let Some(dir) = presumed_workdir(here, &start) else { return Ok(()) };
    let ignore = job.ignore_globs();
    let files = Workdir { dir: &dir, ignore: &ignore, gitignore: job.gitignore(), times: false };
    let file: Value = muster_client::parse(&stored.file)?;
    let params = request.params.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    sent_code::check_params(params, &texts_in(&file), &files, &start)
}

fn texts_in(value: &Value) -> Vec<&str> {
    match value {
        Value::Array(items) => items.iter().flat_map(texts_in).collect(),
        Value::Object(fields) => fields.values().flat_map(texts_in).collect(),
        other => other.as_str().into_iter().collect(),
    }
}

impl Args {
    /// # Errors
    /// A file is unreadable or invalid, the server rejects the job, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let waits = self.wait || self.follow;
        self.submit(global).await.map_err(|failure| if waits { failure.without_job_code() } else { failure })
    }

    async fn submit(mut self, global: &Global) -> Done {
        self.input.take_arguments(&mut self.files)?;
        if self.files.len() > 1 && self.request_id.is_some() {
            return Err(Failure::usage("--request-id is only valid with one FILE")
                .hint("submit each file separately"));
        }
        if let Some(text) = &mut self.overrides.from_checkpoint {
            *text = super::checkpoint::name::resolve(&mut Client::new(global)?, text).await?.to_string();
        }
        // Reads and checks all files before the first submission, so that an invalid file prevents
        // all of them.
        let loaded = self.files.iter().map(|file| self.load(file)).collect::<Result<Vec<_>, _>>()?;
        let mut client = Client::new(global)?;
        for source in &loaded {
            if let Source::Definition(request) = source {
                check_params(&mut client, request).await?;
            }
        }
        let mut jobs = Vec::with_capacity(loaded.len());
        for (file, source) in self.files.iter().zip(loaded) {
            let id = request_id(self.request_id.as_deref());
            let hold = self.hold || matches!(&source, Source::File(job) if job.hold);
            let services: Vec<String> = match &source {
                Source::File(job) => {
                    job.spec.commons.iter().filter_map(|it| Some(it.service()?.name.clone())).collect()
                }
                Source::Definition(_) => Vec::new(),
            };
            let submitted = match source {
                Source::File(job) if job.is_automatic => {
                    put::put(&mut client, &Storable::from(&*job), self.request_id.as_deref(), self.output)
                        .await?;
                    continue;
                }
                Source::File(job) => {
                    job.print_warnings();
                    let times = keeps_times(self.request_id.as_deref());
                    let (text, workdir) = ship_job(&mut client, &job, &id, times).await?;
                    let how = submit::How {
                        hold,
                        no_cache: self.no_cache,
                        commit: job.commit(),
                        ..submit::How::default()
                    };
                    submit::submit(&mut client, &text, workdir, &id, how, false).await
                }
                Source::Definition(request) => {
                    put::submit(&mut client, SubmitDefinitionRequest { request_id: id.clone(), ..request })
                        .await
                }
            };
            let reply = submitted.map_err(|failure| {
                let is_one_of_many = self.files.len() > 1 && client.may_have_effect(&failure);
                if is_one_of_many { alone(failure, file, &id) } else { failure }
            })?;
            if self.output.is_json() {
                let document = json!({"job": reply.job, "name": reply.name, "tasks": reply.tasks, "indices": reply.indices, "request_id": id});
                output::data(&document.to_string())?;
            } else {
                output::data(&reply.job.to_string())?;
            }
            let release = if hold {
                format!(" on hold; `muster release {}` starts it", reply.job)
            } else {
                String::new()
            };
            let tasks = plural(reply.tasks.into(), "task");
            output::talk(&format!("submitted job {} ({tasks}){release}", reply.job));
            // The job exists, so a failure of the request changes nothing.
            let _ = services::warn_of_ranges(&mut client, reply.job, &services).await;
            jobs.push(reply.job);
        }
        if !self.wait && !self.follow {
            return Ok(DONE);
        }
        wait_for_jobs(&mut client, global, jobs, self.follow.then_some(self.output)).await
    }

    fn load(&self, file: &str) -> Result<Source, Failure> {
        if let Some(name) = file.strip_prefix('@') {
            return Ok(Source::Definition(SubmitDefinitionRequest {
                name: name.to_owned(),
                namespace: self.namespace.clone().unwrap_or_default(),
                params: self.input.params_alone()?,
                date: self.overrides.date_alone()?,
                hold: self.hold,
                no_cache: self.no_cache,
                ..SubmitDefinitionRequest::default()
            }));
        }
        if self.namespace.is_some() {
            let message = format!("--namespace is only valid with @NAME, and {file} is a file");
            return Err(Failure::usage(message).hint("a job has the namespace of its queue: use --queue"));
        }
        let mut loaded = job_input::load(file, &self.input)?;
        self.overrides.apply(&mut loaded)?;
        loaded.compare_with_here()?;
        if loaded.is_automatic && (self.wait || self.follow || self.hold || self.no_cache) {
            let message = format!("{file} has `schedule` or `on`, so it is stored and no job starts now");
            let hint = format!(
                "run `muster job put {file}`, then `muster submit @{}` with these options",
                loaded.spec.name
            );
            return Err(Failure::usage(message).hint(hint));
        }
        Ok(Source::File(Box::new(loaded)))
    }
}

/// Waits for the jobs, and returns the exit code of the first one that did not succeed. With `follow`, their
/// output is printed meanwhile.
///
/// # Errors
/// A job does not exist, or the cluster stays unreachable.
pub(super) async fn wait_for_jobs(
    client: &mut Client,
    global: &Global,
    jobs: Vec<u64>,
    follow: Option<OutputArgs>,
) -> Done {
    let (mut code, mut interrupts) = (DONE, Interrupts::listen());
    for job in jobs {
        let ended = tokio::select! {
            ended = waiting::beside(global, job, wait_for_end(client, job, follow)) => ended?,
            signal = interrupts.signal() => {
                output::talk(&format!("job {job} continues; `muster cancel {job}` cancels it"));
                return Ok(signal.end_process());
            }
        };
        let reused = if ended.code == DONE { reuse::of_whole_job(client, job).await } else { None };
        output::talk(&format!("job {job} {}{}", ended.state, reused.unwrap_or_default()));
        let printed = if follow.is_some() { Printed::Output } else { Printed::Nothing };
        print_warnings(client, job).await;
        print_cause(client, job, &ended, printed).await;
        if ended.code == DONE {
            muster_client::jobs::summary::print_next_steps(client, job).await;
        }
        services::tell_deployed(client, job).await;
        if code == DONE {
            code = ended.code;
        }
    }
    Ok(code)
}

async fn wait_for_end(
    client: &mut Client,
    job: u64,
    follow: Option<OutputArgs>,
) -> Result<watch::Ended, Failure> {
    if let Some(format) = follow {
        let request = LogsRequest { job, follow: true, both: true, ..LogsRequest::default() };
        let mut printer = follow::Printer::new(format.is_json(), follow::Printer::for_people());
        if let Some(ended) = follow::follow(client, request, &mut printer).await? {
            return Ok(ended);
        }
    }
    let line = StatusLine;
    watch::until_final(client, job, |text| line.show(text)).await
}
