//! `scancel`: cancels jobs, or sends them a signal.

use crate::cluster::{Change, Cluster, Id};
use crate::options::{Options, Table};
use crate::selection::Selection;
use crate::{error, report};
use muster_client::failure::{DONE, Done, Failure, REFUSED};
use muster_client::output;

pub const OPTIONS: Table = "A/account= b/batch M/clusters= f/full H/hurry me n/name= w/nodelist= p/partition= q/qos= \
    Q/quiet s/signal= t/state= u/user= v/verbose";

/// # Errors
/// No job is named, or no member is reachable.
pub async fn run(words: &[String]) -> Done {
    let words: Vec<String> = words.iter().map(|word| word.replacen("--jobname", "--name", 1)).collect();
    let options = Options::read(OPTIONS, &words)?.or_variables(
        "SCANCEL",
        "account batch full interactive name partition qos state user verbose wckey",
    );
    if options.has("interactive") || options.has("wckey") {
        return Err(error("SCANCEL_INTERACTIVE and SCANCEL_WCKEY are not supported").hint("unset them"));
    }
    if let Some(step) = options.rest.iter().find(|word| word.contains('.')) {
        return Err(error(format!("{step} is a step, and Muster cannot end one from outside"))
            .hint("send a signal to its `srun` in the script, or name the whole job"));
    }
    let selection = Selection::new(&options, Id::parse_all(&options.rest)?, ["state", "account"])?;
    // As in Slurm, SIGKILL for the whole job is a cancel.
    let is_kill = |name: &&str| matches!(name.to_uppercase().trim_start_matches("SIG"), "KILL" | "9");
    let change = options.value("signal").filter(|name| !is_kill(name)).map_or(Change::Cancel, Change::Signal);
    let mut cluster = Cluster::default();
    let ids = match selection.has_filter() {
        true => selected(&mut cluster, &selection, change).await?,
        false if selection.ids.is_empty() => return Err(error("No job identification provided")),
        false => selection.ids,
    };
    let mut code = DONE;
    for id in ids {
        match send(&mut cluster, id, change, &options).await {
            Ok(()) => {}
            // Slurm is silent about a job that has ended or does not exist.
            Err(failure) if change == Change::Cancel && is_over(&failure) => {
                if options.has("verbose") {
                    report("scancel", &about(id, failure));
                }
            }
            Err(failure) if failure.exit == muster_client::failure::UNREACHABLE => return Err(failure),
            Err(failure) => {
                report("scancel", &about(id, failure));
                code = REFUSED;
            }
        }
    }
    Ok(code)
}

async fn send(cluster: &mut Cluster, id: Id, change: Change<'_>, options: &Options) -> Result<(), Failure> {
    if options.has("verbose") {
        output::talk(&match change {
            Change::Signal(name) => format!("scancel: Signal {name} to job {id}"),
            _ => format!("scancel: Terminating job {id}"),
        });
    }
    if let (Change::Signal(name), false) = (change, options.has("full")) {
        let part = match Id::own() {
            _ if options.has("batch") => "script",
            Some(own) if own.job == id.job => "own",
            _ => "steps",
        };
        return cluster.change(id, Change::Signal(&format!("{part}:{name}"))).await;
    }
    cluster.change(id, change).await
}

fn is_over(failure: &Failure) -> bool {
    failure.code == "WRONG_STATE" || failure.code.ends_with("NOT_FOUND")
}

fn about(id: Id, failure: Failure) -> Failure {
    Failure { message: format!("Kill job error on job id {id}: {}", failure.message), ..failure }
}

/// The jobs of which all is selected, and the selected indices of the others.
async fn selected(
    cluster: &mut Cluster,
    selection: &Selection,
    change: Change<'_>,
) -> Result<Vec<Id>, Failure> {
    let mut ids = Vec::new();
    for job in cluster.jobs(selection.request(None)).await? {
        let mut records = selection.records(std::slice::from_ref(&job));
        records.retain(|record| {
            !record.row.has_ended() && (change == Change::Cancel || record.row.state == "RUNNING")
        });
        if !job.components.is_empty() {
            // The first component stands for the job, and the others are refused.
            ids.extend(records.first().map(|record| Id { offset: record.offset, ..Id::whole(job.id) }));
            continue;
        }
        let open = job.rows.iter().filter(|row| !row.has_ended());
        if !records.is_empty() && records.iter().map(|record| &record.row).eq(open) {
            ids.push(Id::whole(job.id));
            continue;
        }
        let ranges = records.iter().flat_map(|record| &record.row.indices);
        let first = ids.len();
        ids.extend(
            ranges.flat_map(|(first, last)| *first..=*last).map(|index| Id::of_index(job.id, Some(index))),
        );
        // The last indices come first, because the first ones could start in the meantime.
        ids[first..].reverse();
    }
    Ok(ids)
}
