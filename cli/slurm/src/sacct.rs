//! `sacct` and `sstat`: jobs with their results and their use. The script of a job is its step `batch`; the steps of
//! `srun` are not recorded.

use crate::cluster::{Cluster, Id};
use crate::json::JsonOption;
use crate::json::accounting::{self, JobForm, StateForm};
use crate::options::{Options, Table};
use crate::record::{CLUSTER, Record};
use crate::selection::Selection;
use crate::{error, times};
use muster_client::failure::{DONE, Done, Failure};
use muster_client::output::time::now_ms;
use muster_client::output::visible::visible;
use muster_client::{output, user};
use muster_documents::{SlurmJobDoc, UsageDoc, UsageSummaryDoc};
use muster_model::sort::Order;
use muster_model::values::nearest::nearest;
use muster_proto::api::{SlurmJobsRequest, UsageRequest};
use std::collections::{BTreeMap, BTreeSet};

pub const OPTIONS: Table = "A/accounts= L/allclusters X/allocations allsteps a/allusers array b/brief M/clusters= \
    delimiter= D/duplicates E/endtime= o/format= fields= e/helpformat j/jobs= json? l/long name= noconvert \
    N/nodelist= n/noheader p/parsable P/parsable2 r/partition= q/qos= S/starttime= s/state= T/truncate units= \
    u/user= v/verbose";

const DEFAULT: &str = "JobID,JobName,Partition,Account,AllocCPUS,State,ExitCode";
const BRIEF: &str = "JobID,State,ExitCode";
const LONG: &str =
    "JobID,JobName,Partition,MaxRSS,AveRSS,AveCPU,NTasks,AllocCPUS,Elapsed,State,ExitCode,ReqMem,AllocTRES";
const OF_SSTAT: &str = "JobID,MaxRSS,AveRSS,AveCPU,NTasks";
/// The fields with their widths, which are negative for those on the left. A shortened name means the first one.
/// Those without a value in Muster are empty.
const FIELDS: &str = "Account:10 AllocCPUS:10 AllocNodes:10 AllocTRES:10 AveCPU:10 AveRSS:10 Cluster:10 Comment:14 \
    Constraints:19 CPUTime:10 CPUTimeRAW:10 DerivedExitCode:15 Elapsed:10 ElapsedRaw:10 Eligible:19 End:19 \
    ExitCode:8 JobID:-12 JobIDRaw:-12 JobName:10 MaxRSS:10 NCPUS:10 NNodes:8 NodeList:15 NTasks:8 Partition:10 \
    Priority:10 QOS:10 Reason:22 ReqCPUS:8 ReqMem:10 ReqNodes:8 ReqTRES:10 Restarts:8 Start:19 State:10 Submit:19 \
    Timelimit:10 TimelimitRaw:12 TotalCPU:10 User:9 WorkDir:20 MaxVMSize:10 AveVMSize:10 MaxRSSNode:10 \
    MaxRSSTask:10 MaxDiskRead:12 MaxDiskWrite:12 AveDiskRead:14 AveDiskWrite:14 MaxPages:8 AvePages:10 \
    SystemCPU:10 UserCPU:10 ConsumedEnergy:14 Group:9 UID:6 GID:6 Reservation:20 WCKey:10 \
    AdminComment:15 AssocID:7 AveCPUFreq:10 BlockID:16 ConsumedEnergyRaw:17 Container:19 DBIndex:-10 \
    Flags:19 Layout:9 MaxDiskReadNode:15 MaxDiskReadTask:15 MaxDiskWriteNode:16 MaxDiskWriteTask:16 \
    MaxPagesNode:12 MaxPagesTask:14 MaxVMSizeNode:14 MaxVMSizeTask:14 McsLabel:12 MinCPU:10 MinCPUNode:10 \
    MinCPUTask:10 QOSRAW:6 ReqCPUFreq:10 ReqCPUFreqGov:13 ReqCPUFreqMax:13 ReqCPUFreqMin:13 ReservationId:8 \
    Reserved:10 ResvCPU:10 ResvCPURAW:10 SubmitLine:20 Suspended:10 SystemComment:15 TRESUsageInAve:14 \
    TRESUsageInMax:14 TRESUsageInMaxNode:18 TRESUsageInMaxTask:18 TRESUsageInMin:14 TRESUsageInMinNode:18 \
    TRESUsageInMinTask:18 TRESUsageInTot:14 TRESUsageOutAve:15 TRESUsageOutMax:15 TRESUsageOutMaxNode:19 \
    TRESUsageOutMaxTask:19 TRESUsageOutMin:15 TRESUsageOutMinNode:19 TRESUsageOutMinTask:19 \
    TRESUsageOutTot:15 WCKeyID:10 Pids:20";
/// The fields that need the measurements.
const MEASURED: [&str; 4] = ["MaxRSS", "AveRSS", "AveCPU", "TotalCPU"];
/// The fields that a step has too.
const OF_STEP: &str = "Account AllocCPUS AllocNodes AllocTRES Cluster CPUTime CPUTimeRAW Elapsed ElapsedRaw Eligible \
    End ExitCode NCPUS NNodes NodeList ReqCPUS ReqNodes Start State Submit ConsumedEnergy ConsumedEnergyRaw";

fn fields() -> impl Iterator<Item = (&'static str, isize)> {
    FIELDS
        .split_whitespace()
        .filter_map(|field| field.split_once(':'))
        .map(|(name, width)| (name, width.parse().unwrap_or(10)))
}

/// The selected fields, and how they are printed.
struct Columns {
    fields: Vec<(&'static str, isize)>,
    /// The text between fields, and whether it follows the last one too. `None` for aligned columns.
    delimiter: Option<(String, bool)>,
    /// The letter of the unit of sizes.
    unit: Option<char>,
}

impl Columns {
    fn new(options: &Options, default: &str) -> Result<Self, Failure> {
        let mut names = [options.list("format"), options.list("fields")].concat().join(",");
        if names.is_empty() {
            names = default.to_owned();
        }
        if names.eq_ignore_ascii_case("all") {
            names = fields().map(|(name, _)| name).collect::<Vec<_>>().join(",");
        }
        let field = |text: &str| {
            let (name, width) =
                text.split_once('%').map_or((text, None), |(name, width)| (name, width.parse().ok()));
            let begins = |(known, _): &(&str, isize)| known.to_lowercase().starts_with(&name.to_lowercase());
            let exact = fields().find(|(known, _)| known.eq_ignore_ascii_case(name));
            let Some((known, default)) = exact.or_else(|| fields().find(begins)) else {
                let hint = nearest(name, fields().map(|(name, _)| name)).map_or_else(
                    || "--helpformat lists the fields".to_owned(),
                    |near| format!("did you mean {near}?"),
                );
                return Err(error(format!("Invalid field requested: \"{name}\"")).hint(hint));
            };
            Ok((known, width.unwrap_or(default).clamp(-10_000, 10_000)))
        };
        let is_parsable = options.has("parsable") || options.has("parsable2");
        let delimiter = options.value("delimiter").unwrap_or("|").to_owned();
        Ok(Self {
            fields: names
                .split([',', ' '])
                .filter(|text| !text.is_empty())
                .map(field)
                .collect::<Result<_, Failure>>()?,
            delimiter: is_parsable.then(|| (delimiter, !options.has("parsable2"))),
            unit: options.value("units").and_then(|unit| unit.to_uppercase().chars().next()),
        })
    }

    fn heading(&self) -> String {
        let dashes = self.fields.iter().map(|(_, width)| "-".repeat(width.unsigned_abs()) + " ");
        let rule = if self.delimiter.is_some() { String::new() } else { dashes.collect::<String>() + "\n" };
        self.line(str::to_owned) + &rule
    }

    fn line(&self, value: impl Fn(&'static str) -> String) -> String {
        let values = self.fields.iter().map(|(name, width)| (visible(&value(name)), *width));
        let line = match &self.delimiter {
            Some((delimiter, ends)) => {
                values.map(|(text, _)| text).collect::<Vec<_>>().join(delimiter.as_str())
                    + if *ends { delimiter.as_str() } else { "" }
            }
            None => values.map(|(text, width)| aligned(text, width) + " ").collect(),
        };
        line + "\n"
    }

    fn size(&self, bytes: u64) -> String {
        match self.unit.and_then(|unit| Some((unit, "KMGTP".find(unit)?))) {
            Some((unit, power @ 1..)) => {
                format!("{:.2}{unit}", bytes as f64 / (1u64 << (10 * (power + 1))) as f64)
            }
            _ => format!("{}K", bytes >> 10),
        }
    }
}

fn aligned(text: String, signed: isize) -> String {
    let width = signed.unsigned_abs();
    match text.chars().count() {
        _ if width == 0 => text,
        length if length > width => text.chars().take(width - 1).chain(['+']).collect(),
        _ if signed < 0 => format!("{text:<width$}"),
        _ => format!("{text:>width$}"),
    }
}

/// The IDs of `--jobs`, and the steps that they name.
fn ids(options: &Options) -> Result<(Vec<Id>, Vec<String>), Failure> {
    let lists = options.list("jobs");
    let jobs: Vec<String> =
        lists.iter().map(|text| text.split('.').next().unwrap_or_default().to_owned()).collect();
    let steps = lists.iter().filter_map(|text| Some(text.split_once('.')?.1.to_owned())).collect();
    Ok((Id::parse_all(&jobs)?, steps))
}

/// # Errors
/// An option is invalid, or no member is reachable.
pub async fn sacct(words: &[String]) -> Done {
    let (options, now) = (Options::read(OPTIONS, words)?, now_ms());
    if let Some(word) = options.rest.first() {
        return Err(error(format!("Unknown argument: {word}")));
    }
    if options.has("helpformat") {
        output::data(&fields().map(|(name, _)| name).collect::<Vec<_>>().join("\n"))?;
        return Ok(DONE);
    }
    let json = match JsonOption::read("sacct", words, &options)? {
        JsonOption::ListParsers => return JsonOption::print_parsers(),
        JsonOption::Answer(answer) => Some(answer),
        JsonOption::Absent => None,
    };
    if options.has("duplicates") {
        output::talk("sacct: warning: --duplicates has no effect; `muster show ID` lists earlier attempts");
    }
    let variable = std::env::var("SACCT_FORMAT").unwrap_or_else(|_| DEFAULT.to_owned());
    let default = if options.has("brief") || json.is_some() {
        BRIEF
    } else if options.has("long") {
        LONG
    } else {
        &variable
    };
    let (columns, (ids, steps)) = (Columns::new(&options, default)?, ids(&options)?);
    let mut selection = Selection::new(&options, ids, ["state", "accounts"])?;
    if selection.users.is_empty() && selection.ids.is_empty() && !options.has("allusers") {
        selection.users = vec![user()];
    }
    let time = |name: &str| options.value(name).map(|text| times::parse(text, now)).transpose();
    let first = if selection.ids.is_empty() { times::parse("today", now)? } else { 0 };
    let (since, until) = (time("starttime")?.unwrap_or(first).max(0), time("endtime")?);
    let mut cluster = Cluster::default();
    let mut jobs = cluster.jobs(selection.request(Some(since))).await?;
    // The clock of the members may be ahead, so `now` is no limit.
    let until = until.filter(|until| *until < now);
    let removed =
        SlurmJobsRequest { removed: true, submitted_until_ms: until, ..selection.request(Some(since)) };
    // An outage of the store is only a warning, because workflow tools give up their running jobs if `sacct` fails.
    let outage = add_removed(&mut cluster, removed, &mut jobs).await.err();
    let warning = outage.map(|failure| format!("older jobs may be missing: {}", failure.message));
    if let Some(warning) = &warning {
        output::talk(&format!("sacct: warning: {warning}"));
    }
    jobs.retain(|job| until.is_none_or(|until| job.submitted_ms <= until));
    for row in jobs.iter_mut().flat_map(|job| &mut job.rows).filter(|row| row.state == "COMPLETING") {
        "RUNNING".clone_into(&mut row.state);
    }
    let has_step =
        !options.has("allocations") && (steps.is_empty() || steps.iter().any(|step| step == "batch"));
    let records = selection.records(&jobs);
    if let Some(mut answer) = json {
        if let Some(warning) = &warning {
            answer.warn(warning);
        }
        let form = JobForm { state: StateForm::of(&options), has_step };
        return answer.print_accounting(records.iter().map(|record| accounting::job(record, form, now)));
    }
    print(&mut cluster, &records, &columns, &options, [steps.is_empty(), has_step]).await
}

/// Adds the jobs of which only the record is left.
async fn add_removed(
    cluster: &mut Cluster,
    request: SlurmJobsRequest,
    jobs: &mut Vec<SlurmJobDoc>,
) -> Result<(), Failure> {
    let known: BTreeSet<u64> = jobs.iter().map(|job| job.id).collect();
    if !request.jobs.is_empty() && request.jobs.iter().all(|job| known.contains(job)) {
        return Ok(());
    }
    jobs.extend(cluster.jobs(request).await?.into_iter().filter(|job| !known.contains(&job.id)));
    jobs.order_by_key(|job| job.id);
    Ok(())
}

/// # Errors
/// No job is named or runs, or no member is reachable.
pub async fn sstat(words: &[String]) -> Done {
    let options = Options::read(OPTIONS, words)?;
    if options.has("json") {
        return Err(error("sstat has no --json").hint("`muster show ID --usage --output json` has the use"));
    }
    let ids = Id::of_steps(&[options.list("jobs"), options.rest.clone()].concat())?;
    if ids.is_empty() {
        return Err(error("You didn't give me any jobs to stat.").hint("write sstat -j 42"));
    }
    let (columns, mut cluster) = (Columns::new(&options, OF_SSTAT)?, Cluster::default());
    let mut selection = Selection::of(ids.into_iter().map(Id::or_own_index).collect());
    selection.states = vec!["RUNNING"];
    let jobs = cluster.jobs(selection.request(None)).await?;
    let records = selection.records(&jobs);
    if records.is_empty() {
        return Err(error(format!("no steps running for job {}", selection.ids[0])));
    }
    print(&mut cluster, &records, &columns, &options, [false, true]).await
}

async fn print(
    cluster: &mut Cluster,
    records: &[Record<'_>],
    columns: &Columns,
    options: &Options,
    [has_job, has_step]: [bool; 2],
) -> Done {
    let is_measured = columns.fields.iter().any(|(name, _)| MEASURED.contains(name));
    let mut out = if options.has("noheader") { String::new() } else { columns.heading() };
    let (mut all, mut of_job, now) = (BTreeMap::new(), 0, now_ms());
    for record in records {
        let has_started = record.has_started();
        if is_measured && has_started && std::mem::replace(&mut of_job, record.job.id) != record.job.id {
            all = match &record.job.used {
                Some(recorded) => BTreeMap::from([(None, recorded.clone())]),
                None => measurements(cluster, record.job.id).await,
            };
        }
        let used = if has_started && record.has_script() { all.get(&record.index()) } else { None };
        if has_job {
            out += &columns.line(|name| of_job_line(record, name, used, now));
        }
        if has_step && has_started && record.has_script() {
            out += &columns.line(|name| of_step_line(record, name, used, columns, now));
        }
    }
    output::bytes(out.as_bytes())?;
    Ok(DONE)
}

/// The measurements of the first rank of each index. Without them, their fields stay empty.
async fn measurements(cluster: &mut Cluster, job: u64) -> BTreeMap<Option<u32>, UsageSummaryDoc> {
    let request = UsageRequest { id: job.to_string(), limit: 1_000, ..UsageRequest::default() };
    let Ok(client) = cluster.client() else { return BTreeMap::new() };
    let found = client.document::<UsageDoc>(async |api| api.usage.of_attempts(request.clone()).await).await;
    let attempts = found.map(|(_, doc)| doc.attempts).unwrap_or_default();
    attempts.into_iter().rev().map(|attempt| (attempt.index, attempt.measured.summary)).collect()
}

fn cpu_time(record: &Record<'_>, used: Option<&UsageSummaryDoc>, now_ms: i64) -> String {
    let milli = used.and_then(|used| used.cpu_milli);
    // Tools fail on an empty time.
    times::long(milli.map_or(0, |milli| milli.mean * record.elapsed(now_ms) / 1_000))
}

/// Joules as Slurm prints them: in steps of 1,000, with two decimals unless the number is whole.
fn energy(joules: u64) -> String {
    const UNITS: [&str; 6] = ["", "K", "M", "G", "T", "P"];
    let steps = (joules.max(1).ilog(1_000) as usize).min(UNITS.len() - 1);
    let unit = 1_000_u64.pow(steps as u32);
    let decimals = if joules.is_multiple_of(unit) { 0 } else { 2 };
    format!("{:.decimals$}{}", joules as f64 / unit as f64, UNITS[steps])
}

fn of_step_line(
    record: &Record<'_>,
    name: &str,
    used: Option<&UsageSummaryDoc>,
    columns: &Columns,
    now_ms: i64,
) -> String {
    let memory = used.and_then(|used| used.memory);
    match name {
        "JobID" => record.id() + ".batch",
        "JobIDRaw" => format!("{}.batch", record.number()),
        "JobName" => "batch".to_owned(),
        "NTasks" => "1".to_owned(),
        "MaxRSS" => memory.map_or_else(String::new, |memory| columns.size(memory.peak)),
        "AveRSS" => memory.map_or_else(String::new, |memory| columns.size(memory.mean)),
        "AveCPU" | "TotalCPU" => cpu_time(record, used, now_ms),
        _ if OF_STEP.split_whitespace().any(|known| known == name) => of_job_line(record, name, used, now_ms),
        _ => String::new(),
    }
}

fn of_job_line(record: &Record<'_>, name: &str, used: Option<&UsageSummaryDoc>, now_ms: i64) -> String {
    let (job, batch, row) = (record.job, record.batch, &record.row);
    let stamp = |ms: Option<i64>| ms.map_or_else(|| "Unknown".to_owned(), times::stamp);
    let (elapsed, has_started) = (record.elapsed(now_ms), row.started_ms.is_some());
    match name {
        "JobID" => record.id(),
        "JobIDRaw" => record.number().to_string(),
        "UID" | "GID" | "Group" => record.account(name).unwrap_or_default(),
        "Reserved" => times::long(record.waited_eligible(now_ms)),
        "Suspended" => times::long(0),
        "JobName" => batch.name.clone(),
        "User" => job.user.clone(),
        "Account" => batch.account.clone().unwrap_or_default(),
        "QOS" => batch.qos.clone().unwrap_or_default(),
        "Comment" => batch.comment.clone().unwrap_or_default(),
        "Constraints" => batch.constraint.clone().unwrap_or_default(),
        "WorkDir" => batch.directory.clone().unwrap_or_default(),
        "Partition" => record.partition(),
        "Cluster" => CLUSTER.to_owned(),
        "Priority" => job.priority.to_string(),
        "State" => row.state.clone(),
        "Reason" => row.reason.clone(),
        "ExitCode" => record.exit_code(),
        "Restarts" => row.restarts.to_string(),
        "AllocCPUS" | "NCPUS" | "ReqCPUS" => record.cpus().to_string(),
        "AllocNodes" | "NNodes" | "ReqNodes" => record.nodes().to_string(),
        "AllocTRES" if has_started => record.resources(),
        "ReqTRES" => record.resources(),
        "ReqMem" => times::memory(record.memory()),
        "NodeList" if row.nodes.is_empty() => "None assigned".to_owned(),
        "NodeList" => record.node_list(),
        "Submit" => times::stamp(job.submitted_ms),
        "Eligible" => stamp(record.eligible_ms()),
        "Start" => stamp(row.started_ms),
        "End" => stamp(row.ended_ms),
        "Elapsed" => times::long(elapsed),
        "ElapsedRaw" => elapsed.to_string(),
        "CPUTime" => times::long(elapsed * record.cpus()),
        "CPUTimeRAW" => (elapsed * record.cpus()).to_string(),
        "TotalCPU" => cpu_time(record, used, now_ms),
        "ConsumedEnergy" => row.gpu_joules.map_or_else(String::new, energy),
        "ConsumedEnergyRaw" => row.gpu_joules.map_or_else(String::new, |joules| joules.to_string()),
        "Timelimit" => record.limit(times::long),
        "TimelimitRaw" => record.limit(|seconds| seconds.div_ceil(60).to_string()),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::tests::array;

    fn printed(line: &str) -> Result<String, Failure> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let (columns, jobs) = (Columns::new(&Options::read(OPTIONS, &words)?, DEFAULT)?, [array()]);
        let record = &Selection::default().records(&jobs)[0];
        let step = columns.line(|name| of_step_line(record, name, None, &columns, 0));
        Ok(columns.heading() + &columns.line(|name| of_job_line(record, name, None, 0)) + &step)
    }

    #[test]
    fn sacct_prints_energy_with_a_unit_and_only_if_it_is_measured() {
        assert_eq!([999, 2_000, 12_340, 45_678_900].map(energy), ["999", "2K", "12.34K", "45.68M"]);
        assert_eq!(printed("-P -o ConsumedEnergy,ConsumedEnergyRaw").unwrap().lines().nth(1), Some("|"));
    }

    #[test]
    fn sacct_prints_aligned_and_parsable_fields() {
        let aligned = [
            "JobID           JobName State  \n",
            "------------ ---------- ------ \n",
            "42_1         long-job-+ FAILED \n",
            "42_1.batch        batch FAILED \n",
        ];
        assert_eq!(printed("-o jobid,jobname,state%-6").unwrap(), aligned.concat());
        let parsable = "JobIDRaw|ExitCode|Elapsed|User\n1000420160399|3:0|00:00:05|ann\n1000420160399.batch|3:0|00:00:05|\n";
        assert_eq!(printed("-P --format=JobIdRaw,exit,elapsed,user").unwrap(), parsable);
        assert!(printed("-p -o NodeList").unwrap().starts_with("NodeList|\ngpu1|\n"));
        assert_eq!(printed("-P -o AdminComment,TotalCPU").unwrap().lines().nth(1), Some("|00:00:00"));
        assert!(printed("-P -o ALL").unwrap().starts_with("Account|AllocCPUS|"));
        assert_eq!(printed("-o Stat3").unwrap_err().hint.as_deref(), Some("did you mean State?"));
    }
}
