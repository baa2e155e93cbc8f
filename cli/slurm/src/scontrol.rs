//! `scontrol`: its commands that change something. `show` has the others.

use crate::cluster::{Change, Cluster, Id};
use crate::options::{Options, Table};
use crate::{error, show};
use muster_client::failure::{DONE, Done, Failure};
use muster_client::{output, request_id, user};
use muster_job_file::slurm::tools::limit_seconds;
use muster_proto::api::{ListRequest, UpdateRequest};

pub const OPTIONS: Table = "a/all M/clusters= d/details o/oneliner Q/quiet v/verbose";
pub const COMMANDS: &str = "show job|node|partition|hostnames|hostlist|config, hold, release, requeue, requeuehold, \
    update, ping";

/// # Errors
/// The command is unknown or rejected, or no member is reachable.
pub async fn run(words: &[String]) -> Done {
    let (options, mut cluster) = (Options::read(OPTIONS, words)?, Cluster::default());
    let (command, rest) =
        options.rest.split_first().map_or(("", &[][..]), |(first, rest)| (first.as_str(), rest));
    let changes: &[Change<'_>] = match command.to_lowercase().as_str() {
        "show" => return show::run(&mut cluster, rest, options.has("oneliner")).await,
        "update" => return update(&mut cluster, rest).await,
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
    let lists: Vec<String> = rest.iter().map(|word| value_of(word).to_owned()).collect();
    let ids = Id::parse_all(&lists)?;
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

/// The value in `JobId=42`, or the whole word.
pub fn value_of(word: &str) -> &str {
    word.split_once('=').map_or(word, |(_, value)| value)
}

async fn update(cluster: &mut Cluster, words: &[String]) -> Done {
    let (mut ids, mut request, mut limit) = (Vec::new(), UpdateRequest::default(), None);
    let mut words = words.iter();
    while let Some(word) = words.next() {
        // `job 42` is the same as `JobId=42`.
        let (key, value) =
            word.split_once('=').unwrap_or_else(|| (word.as_str(), words.next().map_or("", String::as_str)));
        let invalid = || error(format!("Invalid {key} value: {value}"));
        match key.to_lowercase().as_str() {
            "jobid" | "job" => ids = Id::parse_all(&[value.to_owned()])?,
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
                return Err(error(format!("Update of this parameter is not supported: {word}"))
                    .hint("Muster updates TimeLimit, Priority, MinMemoryNode and Gres; `muster update` also the queue"));
            }
        }
    }
    if ids.is_empty() {
        return Err(error("No valid entity in update command")
            .hint("write scontrol update JobId=42 TimeLimit=2:00:00"));
    }
    for id in ids {
        let time = match &limit {
            Some(text) => Some(new_limit(text, cluster.job(id.job).await?.batch.time_limit_seconds)?),
            None => None,
        };
        let target = cluster.target(id).await?;
        let request =
            UpdateRequest { request_id: request_id(None), target, user: user(), time, ..request.clone() };
        cluster.client()?.change(async |api| api.update(request.clone()).await).await?;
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
