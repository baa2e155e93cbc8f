//! `scontrol`: its commands that change something. `show` has the others.

use crate::cluster::{Change, Cluster, Id};
use crate::json::JsonOption;
use crate::options::{Options, Table};
use crate::selection::Selection;
use crate::{error, show};
use muster_client::failure::{DONE, Done, Failure};
use muster_client::{output, request_id, user};
use muster_documents::JobDoc;
use muster_job_file::slurm::tools::limit_seconds;
use muster_proto::api::{GetRequest, ListRequest, UpdateRequest};
use std::path::Path;

pub const OPTIONS: Table = "a/all M/clusters= d/details json? o/oneliner Q/quiet v/verbose";
pub const COMMANDS: &str = "show job|step|node|partition|hostnames|hostlist|config, hold, release, requeue, requeuehold, \
    suspend, resume, update, write batch_script, ping, version";

/// # Errors
/// The command is unknown or rejected, or no member is reachable.
pub async fn run(words: &[String]) -> Done {
    let (options, mut cluster) = (Options::read(OPTIONS, words)?, Cluster::default());
    let json = match JsonOption::read("scontrol", words, &options)? {
        JsonOption::ListParsers => return JsonOption::print_parsers(),
        JsonOption::Answer(answer) => Some(answer),
        JsonOption::Absent => None,
    };
    let (command, rest) =
        options.rest.split_first().map_or(("", &[][..]), |(first, rest)| (first.as_str(), rest));
    let changes: &[Change<'_>] = match command.to_lowercase().as_str() {
        "show" => return show::run(&mut cluster, rest, options.has("oneliner"), json).await,
        "update" => return update(&mut cluster, rest).await,
        "write" => return write_script(&mut cluster, rest).await,
        "suspend" => {
            output::talk("scontrol: warning: the job stays RUNNING with its resources, and its time counts");
            &[Change::Signal("STOP")]
        }
        "resume" => &[Change::Signal("CONT")],
        "ping" => {
            cluster.client()?.call(async |api| api.list_queues(ListRequest {}).await).await?;
            return output::data("Slurmctld(primary) at muster is UP").map(|()| DONE);
        }
        "hold" | "uhold" => &[Change::Hold],
        "release" => &[Change::Release],
        "requeue" => &[Change::Requeue],
        "requeuehold" => &[Change::Hold, Change::Requeue],
        _ => return Err(error(format!("invalid keyword: {command}")).hint(format!("Muster has {COMMANDS}"))),
    };
    let mut ids = Vec::new();
    for word in rest {
        ids.extend(match word.to_lowercase().split_once('=') {
            Some(("name" | "jobname", _)) => named(&mut cluster, value_of(word)).await?,
            _ => Id::parse_all(&[value_of(word).to_owned()])?,
        });
    }
    if ids.is_empty() {
        return Err(
            error(format!("too few arguments for keyword:{command}")).hint("name a job, as in 42 or 42_7")
        );
    }
    for id in ids.into_iter().map(Id::or_own_index) {
        for change in changes {
            match cluster.change(id, *change).await {
                Err(failure) if *change == Change::Requeue && failure.code == "WRONG_STATE" => {
                    // The job has ended.
                    match cluster.change(id, Change::Rerun).await {
                        Err(again) if again.code == "WRONG_STATE" => {
                            return Err(failure.hint("submit the script again"));
                        }
                        rerun => rerun?,
                    }
                }
                changed => changed?,
            }
        }
    }
    Ok(DONE)
}

/// The caller's jobs with this name that have not ended.
async fn named(cluster: &mut Cluster, name: &str) -> Result<Vec<Id>, Failure> {
    let mut selection = Selection::of(Vec::new());
    (selection.names, selection.users) = (vec![name.to_owned()], vec![user()]);
    let jobs = cluster.jobs(selection.request(None)).await?;
    if jobs.is_empty() {
        return Err(error(format!("you have no job with the name {name:?}")).hint("`squeue --me` lists them"));
    }
    Ok(jobs.iter().map(|job| Id::whole(job.id)).collect())
}

async fn write_script(cluster: &mut Cluster, words: &[String]) -> Done {
    let Some(id) = words.get(1).filter(|_| words[0] == "batch_script") else {
        return Err(error("invalid write argument").hint("use scontrol write batch_script 42 [FILE|-]"));
    };
    let request = GetRequest { id: Id::parse(id)?[0].job.to_string() };
    let (_, job) =
        cluster.client()?.document::<JobDoc>(async |api| api.get_job(request.clone()).await).await?;
    let script = job.tasks.first().map_or("", |task| task.run.as_str());
    let file = words.get(2).cloned().unwrap_or_else(|| format!("slurm-{id}.sh"));
    if file == "-" {
        output::bytes(script.as_bytes())?;
        return Ok(DONE);
    }
    // Slurm would replace the file, which may be a script that the user has edited since.
    if Path::new(&file).is_file()
        && !std::fs::read(&file).is_ok_and(|old| old.is_empty() || old == script.as_bytes())
    {
        let hint =
            format!("name another file, or replace it with `scontrol write batch_script {id} - > FILE`");
        return Err(Failure::new("EXISTS", format!("{file} exists, and has other content")).hint(hint));
    }
    std::fs::write(&file, script).map_err(|cause| Failure::io("write", Path::new(&file), &cause))?;
    output::data(&format!("batch script for job {id} written to {file}")).map(|()| DONE)
}

/// The value in `JobId=42`, or the whole word.
pub fn value_of(word: &str) -> &str {
    word.split_once('=').map_or(word, |(_, value)| value)
}

async fn update(cluster: &mut Cluster, words: &[String]) -> Done {
    let (mut ids, mut request, mut limit) = (Vec::new(), UpdateRequest::default(), None);
    let (mut words, mut settings, mut name) = (words.iter(), Vec::new(), None);
    while let Some(word) = words.next() {
        // `job 42` is the same as `JobId=42`.
        let (key, value) =
            word.split_once('=').unwrap_or_else(|| (word.as_str(), words.next().map_or("", String::as_str)));
        let invalid = || error(format!("Invalid {key} value: {value}"));
        match key.to_lowercase().as_str() {
            "jobid" | "job" => ids = Id::parse_all(&[value.to_owned()])?,
            "jobname" | "name" => name = Some(value),
            "arraytaskthrottle" => settings.push(format!("throttle={value}")),
            key @ ("comment" | "dependency" | "partition") => settings.push(format!("{key}={value}")),
            "timelimit" | "time" => limit = Some(value.to_owned()),
            "timelimit+" => limit = Some(format!("+{value}")),
            "timelimit-" => limit = Some(format!("-{value}")),
            "priority" => request.priority = Some(value.parse().map_err(|_| invalid())?),
            "minmemorynode" => {
                request.memory = Some(format!("{}MiB", value.parse::<u64>().map_err(|_| invalid())?))
            }
            "gres" | "trespernode" => {
                let count = value.rsplit_once("gpu:").and_then(|(_, count)| count.parse::<u32>().ok());
                request.gpus = Some(count.ok_or_else(invalid)?.to_string());
            }
            "nodename" | "node" => {
                return Err(
                    error("Muster does not update nodes here").hint("use `muster worker drain` or `undrain`")
                );
            }
            _ => {
                return Err(error(format!("Update of this parameter is not supported: {word}")).hint(
                    "Muster updates TimeLimit, Priority, MinMemoryNode, Gres, JobName, Comment, Dependency, \
                           Partition and ArrayTaskThrottle",
                ));
            }
        }
    }
    match name {
        Some(name) if ids.is_empty() => ids = named(cluster, name).await?,
        _ => settings.extend(name.map(|name| format!("job-name={name}"))),
    }
    if ids.is_empty() {
        return Err(error("No valid entity in update command")
            .hint("write scontrol update JobId=42 TimeLimit=2:00:00"));
    }
    if let Some(id) = ids.iter().find(|id| id.offset.is_some()) {
        return Err(error(format!(
            "{id} is a component, and Muster updates a heterogeneous job only as a whole"
        ))
        .hint(format!("name the job, {}", id.job)));
    }
    for id in ids {
        let time = match &limit {
            Some(text) => Some(new_limit(text, cluster.job(id.job).await?.batch.time_limit_seconds)?),
            None => None,
        };
        let target = cluster.target(id).await?;
        let plain = Some(UpdateRequest { time, ..request.clone() })
            .filter(|plain| settings.is_empty() || *plain != UpdateRequest::default());
        let own = settings.iter().map(|it| UpdateRequest { slurm: Some(it.clone()), ..Default::default() });
        for one in plain.into_iter().chain(own) {
            let one =
                UpdateRequest { request_id: request_id(None), target: target.clone(), user: user(), ..one };
            cluster.client()?.change(async |api| api.update(one.clone()).await).await?;
        }
    }
    Ok(DONE)
}

/// The limit as Muster writes it. `text` can begin with `+` or `-`.
fn new_limit(text: &str, old: Option<u64>) -> Result<String, Failure> {
    let given = limit_seconds(text.trim_start_matches(['+', '-'])).map_err(|fault| error(fault.message))?;
    let seconds = match text.chars().next() {
        Some('+') => old.map(|old| old + given.unwrap_or(0)),
        Some('-') => old.map(|old| old.saturating_sub(given.unwrap_or(0)).max(1)),
        _ => given,
    };
    Ok(seconds.map_or_else(|| "forever".to_owned(), |seconds| format!("{seconds}s")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scontrol_time_limit_is_absolute_or_relative() {
        let limits = ["1:00:00", "+30", "-1", "UNLIMITED"].map(|text| new_limit(text, Some(600)).unwrap());
        assert_eq!(limits, ["3600s", "2400s", "540s", "forever"]);
        assert!(new_limit("soon", None).is_err());
    }
}
