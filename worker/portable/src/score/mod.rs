//! `muster score-run`: the tasks of a job of `muster score`. Out of scope: the job itself, which the command
//! line writes.
//!
//! | arguments | task |
//! |---|---|
//! | `rows SETTINGS` | sends the rows to a gateway |
//! | `rows SETTINGS HEALTH exec\|shell COMMAND…` | starts a replica, and sends it a share of the rows |
//! | `resume …` | like `rows`, but keeps the answers of an earlier job |
//! | `merge SHARES` | joins the results of the replicas |
//! | `check TASK` | fails if a row has failed, and else passes on the results for their publication |
//!
//! Code map: `input` checks the input · `rows` reads it · `calls` sends rows · `replica` a server of the task's
//! own · `results` the outputs · `saves` their checkpoints · `earlier` the results of another job.

mod calls;
mod earlier;
mod input;
mod replica;
mod results;
mod rows;
mod saves;

pub use input::Input;
pub use results::{Origin, Summary};

use crate::variables::input_variable;
use muster_model::services::access;
use serde::{Deserialize, Serialize};
use std::io::{self, Write};
use std::path::PathBuf;
use tokio::signal::unix::{SignalKind, signal};

/// The hidden verb of `muster`.
pub const VERB: &str = "score-run";
/// The input with the data set. A task with a replica also has the inputs of the service.
pub const ROWS_INPUT: &str = "score-rows";
/// The inputs with the outputs of the job that `--resume` names.
pub const EARLIER_RESULTS: &str = "score-earlier-results";
pub const EARLIER_SUMMARY: &str = "score-earlier-summary";
/// The variable with the key for the gateway, unless it is a secret.
pub const KEY_VARIABLE: &str = "SCORE_KEY";
/// The file of the workdir that has that variable encrypted, and the variable that decrypts it. As with the
/// environment of a batch job, neither the store nor the log reveals it alone.
pub const SEALED_FILE: &str = ".muster-score-key";
pub const SEAL_VARIABLE: &str = "SCORE_SEAL";
/// The labels of the job with the name of the service, and with its revision.
pub const SERVICE_LABEL: &str = access::SCORES_LABEL;
pub const REVISION_LABEL: &str = "revision";
/// The files of the outputs.
pub const RESULTS_FILE: &str = "results.jsonl";
pub const SUMMARY_FILE: &str = "summary.json";
/// Maximum size of a row and of an answer, bytes.
const BYTES_MAX: usize = 16 << 20;

/// How rows are sent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// What has to answer all rows.
    pub origin: Origin,
    /// The addresses of the service, one for each gateway. Empty for a replica of the task's own.
    pub urls: Vec<String>,
    /// Begins with `/`.
    pub path: String,
    /// Calls for each second, of this task.
    pub rate: Option<f64>,
    pub concurrency: u32,
    pub retries: u32,
    /// Longest time of one call.
    pub timeout_ms: u64,
    /// Number of tasks that take rows in turn.
    pub shares: u32,
    /// Columns of CSV files that are never numbers.
    pub text: Vec<String>,
    /// The secret with the key for the gateway.
    pub secret: Option<String>,
    /// The certificates that a gateway's is checked with, as PEM. `None` for those of cluster and system.
    pub authority: Option<String>,
    /// Whether the service needs a key, and the user has named none.
    #[serde(default)]
    pub uses_job_key: bool,
}

/// Whether this is the command of a task that starts a server of its own. Only `rows` and `resume` have more than
/// one argument.
#[must_use]
pub fn has_server(argv: &[String]) -> bool {
    matches!(argv, [_muster, verb, _rows, _settings, _server, ..] if verb == VERB)
}

/// Runs with these arguments, and returns the exit code.
#[must_use]
pub fn run(args: &[String]) -> u8 {
    let done = match args {
        [verb, settings, server @ ..] if verb == "rows" || verb == "resume" => {
            score(settings, server, verb == "resume")
        }
        [verb, shares] if verb == "merge" => merge(shares),
        [verb, task] if verb == "check" => check(task),
        _ => Err(io::Error::other("this verb is only for the tasks of `muster score`")),
    };
    u8::from(done.inspect_err(|error| say(&format!("error: {error}"))).is_err())
}

fn say(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}

fn path_in(variable: &str) -> io::Result<PathBuf> {
    std::env::var_os(variable)
        .map(PathBuf::from)
        .ok_or_else(|| io::Error::other(format!("{variable} is not set")))
}

/// The key of `--key-env`. A stored job of an earlier release can have it unencrypted.
fn key_of_submitter() -> io::Result<Option<String>> {
    let Ok(seal) = std::env::var(SEAL_VARIABLE) else { return Ok(std::env::var(KEY_VARIABLE).ok()) };
    let mut variables = crate::environment::open(&path_in("MUSTER_WORKDIR")?.join(SEALED_FILE), &seal)
        .map_err(|_| io::Error::other("cannot decrypt the key of --key-env; run `muster score` again"))?;
    Ok(variables.pop().map(|(_, key)| key))
}

fn key_of_job() -> io::Result<String> {
    std::env::var(access::KEY_VARIABLE).map_err(|_| {
        io::Error::other(
            "the job has no key, because the service is protected or the cluster's upgrade is not complete\n\
             hint: run `muster score` with --key-secret NAME or --key-env NAME",
        )
    })
}

fn score(settings: &str, server: &[String], has_earlier: bool) -> io::Result<()> {
    let mut settings: Settings = serde_json::from_str(settings)?;
    let share: u64 = std::env::var("MUSTER_INDEX").ok().and_then(|index| index.parse().ok()).unwrap_or(0);
    let shares = u64::from(settings.shares.max(1));
    let input = Input::check(&path_in(&input_variable(ROWS_INPUT))?, &settings.text)?;
    input.warnings.iter().for_each(|warning| say(&format!("warning: {warning}")));
    let origin = Some(settings.origin.clone());
    let digest = input.digest(&format!("{}{}", settings.origin.service, settings.path))?;
    let summary = Summary { origin, warnings: input.warnings.clone(), digest, ..Summary::default() };
    let earlier = has_earlier.then(|| earlier::Earlier::open(&summary)).transpose()?;
    let rows = (1..).zip(input.rows()).filter(|(number, row)| (number - 1) % shares == share || row.is_err());
    let key = match &settings.secret {
        Some(name) => Some(std::fs::read_to_string(path_in(crate::variables::DIR_VARIABLE)?.join(name))?),
        None if settings.uses_job_key => Some(key_of_job()?),
        None if server.is_empty() => key_of_submitter()?,
        None => None,
    };
    let out = path_in("MUSTER_OUTPUT_DIR")?;
    let mut results = results::Results::create(&out, summary)?;
    let mut saves =
        saves::Saves::new(&out.join(RESULTS_FILE), results.summary.digest.clone(), settings.shares)?;
    results.resume(&mut saves)?;
    let mut rows = rows.skip(results.summary.rows as usize);
    let mut replica = if server.is_empty() { None } else { Some(replica::Replica::start(server)?) };
    settings.urls.extend(replica.iter().map(replica::Replica::url));
    let only = server.is_empty().then_some(settings.origin.revision);
    let caller = calls::Caller::new(settings, key, only)?;
    let mut is_stopped = false;
    let sent: io::Result<()> =
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            if let Some(replica) = &mut replica {
                replica.wait_ready(&caller.client).await?;
            }
            let ended = async {
                match &mut replica {
                    Some(replica) => replica.ended().await,
                    None => std::future::pending().await,
                }
            };
            let mut stop = signal(SignalKind::terminate())?;
            tokio::select! {
                biased;
                _ = stop.recv() => {
                    is_stopped = true;
                    Err(io::Error::other("stopped by SIGTERM"))
                }
                error = ended => Err(error),
                done = caller.send_all(&mut rows, &mut results, &mut saves, earlier) => done,
            }
        });
    let saved = if sent.is_err() { results.save(&mut saves) } else { Ok(()) };
    saves.wait();
    if is_stopped {
        // SAFETY: the calls only end this process, as the signal does without a handler.
        unsafe {
            libc::signal(libc::SIGTERM, libc::SIG_DFL);
            libc::raise(libc::SIGTERM);
        }
    }
    sent.and(saved)?;
    results.finish()
}

fn merge(shares: &str) -> io::Result<()> {
    let top = path_in(&input_variable("shares"))?;
    let shares: u32 = shares.parse().map_err(io::Error::other)?;
    let files: Vec<PathBuf> =
        (0..shares).map(|share| top.join(share.to_string()).join(RESULTS_FILE)).collect();
    let first = path_in(&input_variable("summaries"))?.join("0").join(SUMMARY_FILE);
    let Summary { origin, warnings, digest, .. } = serde_json::from_slice(&std::fs::read(first)?)?;
    results::merge(
        &files,
        &path_in("MUSTER_OUTPUT_DIR")?,
        Summary { origin, warnings, digest, ..Summary::default() },
    )
}

/// How the rows of a job are sent again. `task` is the one that has sent them.
#[must_use]
pub fn again_hint(job: &str, task: &str) -> String {
    format!(
        "the same `muster score` with `--resume {job}` sends only the failed rows; \
         `muster rerun {job} --from {task}` sends all rows to the same revision again"
    )
}

fn check(task: &str) -> io::Result<()> {
    let summary: Summary = serde_json::from_slice(&std::fs::read(path_in(&input_variable("summary"))?)?)?;
    if let Some(first) = &summary.first_failure {
        let Summary { failed, rows, .. } = summary;
        let hint = match results::path_hint(first).filter(|_| failed == rows) {
            Some(hint) => hint.to_owned(),
            None => again_hint(&std::env::var("MUSTER_JOB_ID").unwrap_or_default(), task),
        };
        return Err(io::Error::other(format!("{failed} of {rows} rows failed; {first}\nhint: {hint}")));
    }
    if let Ok(results) = path_in(&input_variable("results")) {
        std::fs::copy(results, path_in("MUSTER_OUTPUT_DIR")?.join(RESULTS_FILE))?;
    }
    Ok(())
}
