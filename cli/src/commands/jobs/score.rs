//! `muster score`: runs a data set through a service, as a job. Its tasks are in `muster_portable::score`.

use super::submit::wait_for_jobs;
use crate::commands::artifacts::{get, put};
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::jobs::{ship, stdin, submit};
use muster_client::output::plural::plural;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, parse, request_id, user};
use muster_documents::ArtifactChangeDoc;
use muster_documents::services::service::{ServiceDetailsDoc, ServiceDoc};
use muster_job_file::Format;
use muster_model::access::grants::DEFAULT_NAMESPACE;
use muster_model::artifacts::artifact_name::{ArtifactName, publication};
use muster_model::artifacts::blob::BlobId;
use muster_model::services::route::KEY_PREFIX;
use muster_model::services::service::Protocol;
use muster_model::sort::Order;
use muster_model::values::duration::Millis;
use muster_model::values::plain_text::escape;
use muster_portable::environment;
use muster_portable::score::{
    EARLIER_RESULTS, EARLIER_SUMMARY, Input, KEY_VARIABLE, Origin, RESULTS_FILE, REVISION_LABEL, ROWS_INPUT,
    SEAL_VARIABLE, SEALED_FILE, SERVICE_LABEL, SUMMARY_FILE, Settings, Summary, VERB,
};
use muster_proto::api::{GetServiceRequest, PutArtifactRequest, SubmitPart};
use serde_json::json;
use std::path::{Path, PathBuf};

/// Runs a data set through a service, and prints the name of the artifact with the results.
///
/// Each row is the JSON body of one POST. The results have one line for each row, in the same order. The
/// exit code is 1 if a row has failed. The work is a job, which continues if this command ends.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster score --service digits --input datasets/scans@latest --path /predict --rate 200\n  muster score --service digits --input scans.jsonl --path /predict --replicas 4"
)]
pub struct Args {
    /// The service.
    #[arg(long, value_name = "NAME")]
    service: String,
    /// An artifact, or a local file or directory: JSON Lines, or CSV with a header.
    #[arg(long, value_name = "ARTIFACT")]
    input: String,
    /// Path of the requests in the service.
    #[arg(long, value_name = "PATH", default_value = "/")]
    path: String,
    /// Maximum number of requests for each second, in total [default: no limit].
    #[arg(long, value_name = "N", value_parser = rate)]
    rate: Option<f64>,
    /// Number of open requests; with --replicas, for each of them.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=512))]
    concurrency: u32,
    /// How often a row is sent again after a transient failure.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(0..=100))]
    retries: u32,
    /// Longest time of one request, which includes a start from zero.
    #[arg(long, value_name = "DURATION", default_value = "15m")]
    timeout: Millis,
    /// A column of CSV files that is text, even where it looks like a number.
    #[arg(long, value_name = "COLUMN")]
    text: Vec<String>,
    /// Start this many replicas of the stable revision for the job, and send nothing to those of the service.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=500))]
    #[arg(conflicts_with_all = ["gateway", "gateway_ca", "key_secret", "key_env"])]
    replicas: Option<u32>,
    /// Collection that gets the results as a new version, if no row has failed.
    #[arg(long, value_name = "COLLECTION")]
    publish: Option<String>,
    /// A gateway as workers reach it [default: all gateways that run].
    #[arg(long, value_name = "URL")]
    gateway: Option<String>,
    /// File with the CA of the gateways [default: that of the cluster, and those of the worker's system].
    #[arg(long, value_name = "FILE")]
    gateway_ca: Option<PathBuf>,
    /// The secret that has the key for the service [default: the job has a key of its own].
    #[arg(long, value_name = "NAME", conflicts_with = "key_env")]
    key_secret: Option<String>,
    /// The variable of this shell that has the key. The job stores it encrypted.
    #[arg(long, value_name = "NAME")]
    key_env: Option<String>,
    /// Namespace of the service [default: the only one with this name].
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    /// Queue of the job [default: that of the job that has deployed the service].
    #[arg(long)]
    queue: Option<String>,
    /// Label of the job. With --replicas, it also has those of the service.
    #[arg(long = "label", value_name = "K=V", value_parser = label)]
    labels: Vec<(String, String)>,
    /// Keep the answers of this job for the same input, and send only its failed rows.
    #[arg(long, value_name = "JOB")]
    resume: Option<u64>,
    /// Submit the job, print its ID and return.
    #[arg(long, short)]
    detach: bool,
    #[command(flatten)]
    output: OutputArgs,
}

fn rate(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|rate| (0.001..=1e9).contains(rate)).ok_or("expected a number from 0.001")
}

fn label(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        Some((SERVICE_LABEL | REVISION_LABEL, _)) => Err("`muster score` sets this label itself"),
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected K=V"),
    }
}

fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| output::talk(&format!("warning: {warning}")));
}

fn scored_by(origin: Origin) -> String {
    let inputs: Vec<String> = origin.inputs.into_values().collect();
    let with = if inputs.is_empty() { String::new() } else { format!(" with {}", inputs.join(", ")) };
    format!("scored by revision {} of {}{with}", origin.revision, origin.service)
}

impl Args {
    /// # Errors
    /// The service or the input does not exist, the job is rejected, or no coordinator is reachable.
    pub async fn run(mut self, global: &Global) -> Done {
        // 1. Check everything before something is uploaded.
        if let Some(Err(fault)) = self.publish.as_deref().map(publication) {
            return Err(Failure::new(fault.code(), &fault.message).hint(&fault.hint));
        }
        let is_local = Path::new(&self.input).exists();
        let is_artifact = ArtifactName::is_external(&self.input) && ArtifactName::parse(&self.input).is_ok();
        if !is_local && !is_artifact {
            return Err(Failure::usage(format!("--input: {} is neither a file nor an artifact", self.input))
                .hint("name an artifact as in datasets/scans@latest or 42.prepare.rows"));
        }
        if is_local {
            let input = Input::check(Path::new(&self.input), &self.text);
            warn(&input.map_err(|error| Failure::usage(error.to_string()))?.warnings);
        }
        if self
            .key_env
            .iter()
            .chain(&self.key_secret)
            .any(|name| name.starts_with(KEY_PREFIX) && name.len() > 64)
        {
            return Err(Failure::usage("the option has a key instead of a name")
                .hint("write --key-env NAME, without $"));
        }
        let unset = |name: &String| Failure::usage(format!("--key-env: the variable {name} is not set"));
        let key =
            self.key_env.as_ref().map(|name| std::env::var(name).map_err(|_| unset(name))).transpose()?;
        let mut client = Client::new(global)?;
        let request = GetServiceRequest {
            name: self.service.clone(),
            namespace: self.namespace.clone().unwrap_or_default(),
        };
        let (_, ServiceDetailsDoc { service, revisions, .. }) =
            client.document(async |api| api.services.get(request.clone()).await).await?;
        let Some(stable) = revisions.into_iter().find(|one| Some(one.revision) == service.revision) else {
            let message = format!("service {:?} has no stable revision", service.name);
            return Err(Failure::new("WRONG_STATE", message).hint("wait for its deployment"));
        };
        let origin =
            Origin { service: service.name.clone(), revision: stable.revision, inputs: stable.inputs };
        let settings = self.settings(&service, origin)?;
        if self.queue.is_none() {
            self.queue = super::get(&mut client, stable.job).await.ok().map(|(_, job)| job.queue);
        }
        if let Some(job) = self.resume
            && super::get(&mut client, job)
                .await?
                .1
                .tasks
                .iter()
                .any(|it| it.name == "score" && it.counts.succeeded == 0)
        {
            return Err(Failure::new("WRONG_STATE", format!("job {job} has no results yet")).hint(format!(
                "if it has ended, `muster rerun {job} --failed` continues after its saved rows"
            )));
        }
        // 2. Submit the job.
        if is_local {
            self.input = upload(&mut client, Path::new(&self.input), &service).await?;
        }
        let key = match key {
            Some(key) => Some(ship_key(&mut client, key).await?),
            None => None,
        };
        let first = SubmitPart {
            request_id: request_id(None),
            user: user(),
            job: self.job(&settings, key.as_ref())?.into_bytes().into(),
            workdir: key.and_then(|key| key.workdir).map(|id| id.0.to_vec()).unwrap_or_default().into(),
            replicas_of: if self.replicas.is_some() { service.name } else { String::new() },
            ..SubmitPart::default()
        };
        let job = submit::one_part(&mut client, &first).await?;
        let results = format!("{job}.score.results");
        output::talk(&format!("submitted job {job}; `muster logs {job} -f` shows its progress"));
        if self.detach {
            return self.print(&job.to_string(), &json!({"job": job, "results": results})).map(|()| DONE);
        }
        // 3. Wait for it. There are results also if rows have failed.
        let code = wait_for_jobs(&mut client, global, vec![job], None).await?;
        let summary = match get::small_file(client, format!("{job}.score.summary")).await {
            Ok(text) => parse::<Summary>(&text)?,
            Err(_) if code != DONE => return Ok(code),
            Err(failure) => return Err(failure),
        };
        let Summary { rows, failed, origin, warnings, earlier_revisions, .. } = summary;
        for revision in earlier_revisions {
            warn(&[format!("some answers are those of revision {revision}; their lines have `revision`")]);
        }
        if !is_local {
            warn(&warnings);
        }
        let revision = origin.as_ref().map(|origin| origin.revision);
        output::talk(
            &origin.map_or_else(|| "scored by a route; each row names its tier".to_owned(), scored_by),
        );
        let published = match &self.publish {
            Some(collection) if code == DONE => format!("; published in {collection}"),
            Some(_) => "; nothing was published".to_owned(),
            None => String::new(),
        };
        output::talk(&format!("{}, {failed} failed{published}", plural(rows, "row")));
        self.print(
            &results,
            &json!({"job": job, "results": results, "rows": rows, "failed": failed, "revision": revision}),
        )?;
        Ok(code)
    }

    fn print(&self, text: &str, doc: &serde_json::Value) -> Result<(), Failure> {
        if self.output.is_json() { output::document(&doc.to_string()) } else { output::data(text) }
    }

    fn settings(&self, service: &ServiceDoc, origin: Origin) -> Result<Settings, Failure> {
        let ServiceDoc { name, namespace, .. } = service;
        let refused = |why: &str, hint: &str| {
            Err(Failure::new("WRONG_STATE", format!("service {name:?} {why}")).hint(hint))
        };
        if service.protocol != Protocol::Http {
            return refused("does not speak HTTP", "write a job with a client of its protocol");
        }
        let urls = match &self.gateway {
            _ if self.replicas.is_some() => Vec::new(),
            Some(url) if !url.starts_with("http://") && !url.starts_with("https://") => {
                return Err(Failure::usage(format!(
                    "--gateway: {url} does not begin with http:// or https://"
                )));
            }
            Some(url) if namespace == DEFAULT_NAMESPACE => {
                vec![format!("{}/{name}", url.trim_end_matches('/'))]
            }
            Some(url) => vec![format!("{}/{name}.{namespace}", url.trim_end_matches('/'))],
            None if service.urls.is_empty() => {
                return refused("has no gateway", "start `muster gateway`, or add --replicas N");
            }
            None => service.urls.clone(),
        };
        let read =
            |path: &Path| std::fs::read_to_string(path).map_err(|error| Failure::io("read", path, &error));
        let shares = self.replicas.unwrap_or(1);
        let has_key = self.key_secret.is_some() || self.key_env.is_some();
        Ok(Settings {
            origin,
            urls,
            path: format!("/{}", self.path.trim_start_matches('/')),
            rate: self.rate.map(|rate| rate / f64::from(shares)),
            concurrency: self.concurrency,
            retries: self.retries,
            timeout_ms: self.timeout.get(),
            shares,
            text: self.text.clone(),
            secret: self.key_secret.clone(),
            authority: self.gateway_ca.as_deref().map(read).transpose()?,
            uses_job_key: service.needs_key && !has_key && self.replicas.is_none(),
        })
    }

    /// The job file. A failed task has no outputs, so `score` succeeds, and `check` fails for failed rows.
    fn job(&self, settings: &Settings, key: Option<&ShippedKey>) -> Result<String, Failure> {
        let outputs = json!({"results": {"path": RESULTS_FILE}, "summary": {"path": SUMMARY_FILE}});
        // A worker that does not know --resume must not send all rows.
        let verb = if self.resume.is_some() { "resume" } else { "rows" };
        let run = json!(["muster", VERB, verb, escape(&json!(settings).to_string())]);
        let mut sending = json!({"run": run, "inputs": {ROWS_INPUT: self.input}, "outputs": outputs});
        if let Some(job) = self.resume {
            sending["inputs"][EARLIER_RESULTS] = json!(format!("{job}.score.results"));
            sending["inputs"][EARLIER_SUMMARY] = json!(format!("{job}.score.summary"));
        }
        if let Some(name) = &self.key_secret {
            sending["secrets"] = json!([name]);
        }
        if let Some(key) = key {
            sending["env"] = key.env.clone();
        }
        let sender = if self.replicas.is_some() { "replica" } else { "score" };
        let mut check =
            json!({"run": ["muster", VERB, "check", sender], "inputs": {"summary": "score.summary"}});
        if let Some(collection) = &self.publish {
            check["inputs"]["results"] = json!("score.results");
            check["outputs"] = json!({"results": {"path": RESULTS_FILE, "publish": collection}});
        }
        let tasks = match self.replicas {
            None => json!({"score": sending, "check": check}),
            Some(count) => {
                sending["array"] = json!(format!("0-{}", count - 1));
                let run = json!(["muster", VERB, "merge", count.to_string()]);
                let inputs = json!({"shares": "replica.results", "summaries": "replica.summary"});
                let merge = json!({"run": run, "inputs": inputs, "outputs": outputs});
                json!({"replica": sending, "score": merge, "check": check})
            }
        };
        let name: String = format!("score-{}", self.service).chars().take(63).collect();
        let labels =
            json!({SERVICE_LABEL: self.service, REVISION_LABEL: settings.origin.revision.to_string()});
        let text = json!({"name": name, "labels": labels, "tasks": tasks}).to_string();
        let mut file = muster_job_file::parse(text.as_bytes(), Format::Json, "score")?;
        file.tasks.0.order_by_key(|(name, _)| name == "check");
        file.queue.clone_from(&self.queue);
        file.labels.extend(self.labels.iter().cloned());
        Ok(file.to_json())
    }
}

/// What a job needs for the key of `--key-env`.
struct ShippedKey {
    env: serde_json::Value,
    workdir: Option<BlobId>,
}

/// Uploads the key encrypted.
async fn ship_key(client: &mut Client, key: String) -> Result<ShippedKey, Failure> {
    let (bytes, seal) = environment::seal(&[(KEY_VARIABLE.to_owned(), key)], &request_id(None))
        .map_err(|why| Failure::new("TOO_LARGE", why))?;
    let workdir = Some(stdin::ship_file(client, SEALED_FILE, &bytes).await?);
    Ok(ShippedKey { env: json!({SEAL_VARIABLE: seal}), workdir })
}

/// Uploads local rows as a version of a collection of the service, and returns its name.
async fn upload(client: &mut Client, path: &Path, service: &ServiceDoc) -> Result<String, Failure> {
    let packed = put::pack(path)?;
    ship::artifact(client, path, &packed).await?;
    let request = PutArtifactRequest {
        request_id: request_id(None),
        user: user(),
        name: format!("score-inputs/{}", service.name),
        namespace: Some(service.namespace.clone()),
        manifest: packed.manifest.0.to_vec().into(),
    };
    let json = client.change(async |api| api.artifacts.put(request.clone()).await).await?.json;
    let id = parse::<ArtifactChangeDoc>(&json)?.id.unwrap_or_default();
    output::talk(&format!("uploaded {} as {id}", path.display()));
    Ok(id)
}
