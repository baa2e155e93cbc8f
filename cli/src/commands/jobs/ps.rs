//! `muster ps`: all jobs, including finished ones, newest first.

use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::jobs::job_name::service_of;
use muster_client::jobs::mutate::state_parser;
use muster_client::output::plural::grouped;
use muster_client::output::table::Table;
use muster_client::output::{self, OutputArgs, screen, summary, time, zone};
use muster_client::{Client, user};
use muster_documents::{JobSummary, JobsDoc, StateCriterion};
use muster_model::values::duration::Millis;
use muster_model::values::rfc3339::{parse_local, parse_rfc3339};
use muster_proto::api::ListJobsRequest;

/// Jobs in one page of the list.
const PAGE: u32 = 1000;
/// Maximum number of jobs if stdout is not a terminal.
const JOBS_MAX: usize = 1000;
/// Lines of a terminal that are no jobs: the heading, the columns that are left out, the number of listed
/// jobs, and the prompt.
const LINES_AROUND: usize = 4;

/// Lists jobs, newest first, including finished ones.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster ps --state running,pending --queue research\n  muster ps --since 2h --output json\n  muster ps --mine --name sweep -n 5"
)]
pub struct Args {
    /// Only jobs in these states, separated by commas. `running` includes `waiting`: the jobs that have
    /// started, and of which no task runs now.
    #[arg(long, value_delimiter = ',', value_parser = state_parser())]
    state: Vec<String>,
    /// Only jobs in this queue.
    #[arg(long)]
    queue: Option<String>,
    /// Only jobs of this user.
    #[arg(long)]
    user: Option<String>,
    /// Only jobs that you submitted.
    #[arg(long, conflicts_with = "user")]
    mine: bool,
    /// Only jobs with this name.
    #[arg(long)]
    name: Option<String>,
    /// Only jobs with this label; if repeated, only jobs with all of the labels.
    #[arg(long, value_name = "K=V")]
    label: Vec<String>,
    /// Only jobs submitted since then: 2h, 15:33, yesterday, 2026-11-23, or a time such as
    /// 2026-11-23T11:05:00Z. Without Z or an offset, it is local time.
    #[arg(long, value_name = "WHEN")]
    since: Option<String>,
    /// Maximum number of jobs [default: what fits on the terminal, else 1000].
    #[arg(long, short = 'n', value_name = "N")]
    limit: Option<usize>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// A filter is invalid, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        if let Some(bad) = self.label.iter().find(|label| label.is_empty()) {
            return Err(Failure::usage(format!("invalid label `{bad}`")).hint("write --label team=vision"));
        }
        let since = self.since.as_deref().map(|text| Since::parse(text, time::now_ms())).transpose()?;
        let request = ListJobsRequest {
            states: self.state,
            queue: self.queue.unwrap_or_default(),
            user: if self.mine { user() } else { self.user.unwrap_or_default() },
            labels: self.label,
            since_ms: since.filter(|since| since.ago().is_none()).map(|since| since.at(time::now_ms())),
            since_ago_ms: since.and_then(Since::ago),
            name: self.name.unwrap_or_default(),
            limit: 0,
            before: 0,
            count: true,
        };
        let mut client = Client::new(global)?;
        StateCriterion::parse_all(&request.states).map_err(|error| Failure::usage(error.to_string()))?;
        if self.output.is_json() {
            let list = fetch(&mut client, request, self.limit.unwrap_or(JOBS_MAX), false).await?;
            output::document(&list.json())?;
            list.report_rest();
            return Ok(DONE);
        }
        // The newest jobs are first, so a longer list would push them off the screen.
        let lines = screen::height();
        let limit = self
            .limit
            .unwrap_or_else(|| lines.map_or(JOBS_MAX, |lines| lines.saturating_sub(LINES_AROUND).max(5)));
        let is_plain = request.states.is_empty() && request.labels.is_empty() && request.name.is_empty();
        let list = fetch(&mut client, request, limit, is_plain).await?;
        output::data(&table(&list.jobs, time::now_ms()).render())?;
        list.report_rest();
        Ok(DONE)
    }
}

/// A list of jobs.
#[derive(Debug, Default)]
struct List {
    /// The pages as received.
    pages: Vec<String>,
    jobs: JobsDoc,
    /// Whether older jobs match that are not listed.
    is_cut: bool,
    /// Whether `jobs` lacks jobs of the pages.
    is_filtered: bool,
    /// Whether replicas that have ended were left out.
    lacks_replicas: bool,
}

impl List {
    /// A single page is returned as received. Several pages are merged, with the fields that this
    /// version knows.
    fn json(&self) -> String {
        match self.pages.as_slice() {
            [page] if !self.is_filtered => page.clone(),
            _ => serde_json::to_string(&self.jobs).unwrap_or_default(),
        }
    }

    /// Says on stderr that the list is not complete, so that a script that counts its lines is not
    /// misled.
    fn report_rest(&self) {
        if let Some(line) = self.rest() {
            output::talk(&line);
        }
        if self.lacks_replicas {
            output::talk("replicas that have ended are not listed; --label service=NAME shows them");
        }
    }

    fn rest(&self) -> Option<String> {
        let listed = self.jobs.jobs.len() as u64;
        match self.jobs.omitted {
            Some(omitted) if omitted > 0 => {
                let (listed, all) = (grouped(listed), grouped(listed + omitted));
                Some(format!("{listed} of {all} jobs shown; --limit N shows more"))
            }
            _ => self.is_cut.then(|| "older jobs are not listed; --limit N shows more".to_owned()),
        }
    }
}

fn is_ended_replica(job: &JobSummary) -> bool {
    job.ended.is_some() && service_of(&job.name, &job.labels).is_some()
}

/// With `is_plain`, replicas that have ended are left out.
async fn fetch(
    client: &mut Client,
    mut request: ListJobsRequest,
    limit: usize,
    is_plain: bool,
) -> Result<List, Failure> {
    let mut list = List::default();
    loop {
        let missing = limit.saturating_sub(list.jobs.jobs.len());
        // Beyond the limit, one job shows whether there are more.
        request.limit =
            u32::try_from(missing).unwrap_or(PAGE).clamp(if list.lacks_replicas { PAGE } else { 1 }, PAGE);
        let (json, mut page) =
            client.document::<JobsDoc>(async |api| api.list_jobs(request.clone()).await).await?;
        let (last, received) = (page.jobs.last().map(|job| job.id), page.jobs.len());
        // Stops an endless loop if a member ignores `before`.
        let Some(last) = last.filter(|last| request.before == 0 || *last < request.before) else { break };
        if missing == 0 {
            list.is_cut = true;
            break;
        }
        request.before = last;

        if is_plain && page.jobs.iter().any(is_ended_replica) {
            list.lacks_replicas = true;
            page.jobs.retain(|job| !is_ended_replica(job));
        }
        let surplus = page.jobs.len().saturating_sub(missing) as u64;
        page.jobs.truncate(missing);
        list.is_filtered |= page.jobs.len() < received;
        list.pages.push(json);
        list.jobs.jobs.append(&mut page.jobs);
        list.jobs.omitted = page.omitted.map(|omitted| omitted + surplus);
        let is_last = match page.omitted {
            Some(omitted) => omitted == 0 || list.jobs.jobs.len() >= limit,
            None => received < request.limit as usize,
        };
        if is_last {
            break;
        }
    }
    Ok(list)
}

/// The value of `--since`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Since {
    /// A duration in ms, counted from the clock of the server.
    Ago(u64),
    /// A time in ms since 1970.
    At(i64),
}

impl Since {
    /// # Errors
    /// The text is neither a duration nor a time.
    pub fn parse(text: &str, now_ms: i64) -> Result<Self, Failure> {
        if let Ok(ms) = parse_rfc3339(text) {
            return Ok(Self::At(ms));
        }
        if let Some(local) = parse_local(text, zone::local(now_ms)) {
            return Ok(Self::At(zone::utc(local)));
        }
        Millis::parse(text).map(|Millis(ms)| Self::Ago(ms)).map_err(|_| {
            Failure::usage(format!("--since: `{text}` is neither a duration nor a time"))
                .hint("write 2h, 15:33, yesterday, 2026-11-23 or 2026-11-23T11:05:00Z")
        })
    }

    /// The time in ms since 1970.
    #[must_use]
    pub fn at(self, now_ms: i64) -> i64 {
        match self {
            Self::Ago(ms) => now_ms.saturating_sub(i64::try_from(ms).unwrap_or(i64::MAX)),
            Self::At(ms) => ms,
        }
    }

    /// The duration in ms, if it is one.
    #[must_use]
    pub fn ago(self) -> Option<u64> {
        match self {
            Self::Ago(ms) => Some(ms),
            Self::At(_) => None,
        }
    }
}

fn table(jobs: &JobsDoc, now_ms: i64) -> Table {
    let mut headings = vec![
        ">ID", "NAME", "*STATE", "=QUEUE", "=USER", ">DONE", "?RUNNING", "?FAILED", ">AGE", "?TOOK", ">GPUS",
        "~REASON",
    ];
    // It comes late, so that the columns before it keep their numbers.
    let command_at = jobs.jobs.iter().any(|job| job.command.is_some()).then_some(headings.len() - 1);
    if let Some(at) = command_at {
        headings.insert(at, "<COMMAND");
    }
    let mut table = Table::new(&headings);
    for job in &jobs.jobs {
        let mut cells = vec![
            job.id.to_string(),
            job.name.clone(),
            job.shown_state().to_string(),
            job.queue.clone(),
            job.user.clone(),
            summary::fraction(&job.tasks),
            job.tasks.live().to_string(),
            job.tasks.failed.to_string(),
            time::ago_cell(&job.submitted, now_ms),
            time::took_cell(job.started.as_deref(), job.ended.as_deref(), now_ms),
            job.shown_gpus(),
            job.reason.as_deref().map(zone::localized).unwrap_or_default(),
        ];
        if let Some(at) = command_at {
            cells.insert(at, job.command.clone().unwrap_or_default());
        }
        table.row(cells);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::{CountsDoc, JOB_CRITERIA, JobSummary};

    #[test]
    fn job_criteria_are_the_options_of_ps() {
        let command = <Args as clap::Args>::augment_args(clap::Command::new("ps"));
        let mut names: Vec<&str> = command.get_arguments().filter_map(clap::Arg::get_long).collect();
        names.retain(|name| !["mine", "limit", "output"].contains(name));
        names.sort_unstable();
        assert_eq!(names, JOB_CRITERIA);
    }

    #[test]
    fn job_list_does_not_count_failed_and_skipped_tasks_as_done() {
        let job = JobSummary {
            id: 42,
            name: "digits".into(),
            state: "failed".into(),
            queue: "default".into(),
            user: "ada".into(),
            submitted: "1970-01-01T00:00:00Z".into(),
            reason: Some("prepare: exited with code 1".into()),
            tasks: CountsDoc { total: 15, failed: 1, skipped: 14, ..CountsDoc::default() },
            ..JobSummary::default()
        };
        let expected = "\
ID  NAME    STATE   QUEUE    USER  DONE  RUNNING  FAILED  AGE  TOOK  GPUS  REASON
42  digits  failed  default  ada   0/15        0       1   2m     -     -  prepare: exited with code 1
";
        assert_eq!(table(&JobsDoc { jobs: vec![job], omitted: None }, 120_000).render(), expected);
    }

    #[test]
    fn job_list_that_is_cut_says_how_many_jobs_match() {
        let mut list = List::default();
        list.jobs.jobs = vec![JobSummary::default(); 1_000];
        assert_eq!(list.rest(), None);
        list.jobs.omitted = Some(49_712);
        assert_eq!(list.rest().unwrap(), "1,000 of 50,712 jobs shown; --limit N shows more");
        list.jobs.omitted = None;
        list.is_cut = true;
        assert_eq!(list.rest().unwrap(), "older jobs are not listed; --limit N shows more");
    }

    #[test]
    fn since_accepts_durations_and_times() {
        let parse = |text: &str| Since::parse(text, 10_000_000);
        assert_eq!(parse("2h").unwrap(), Since::Ago(7_200_000));
        assert_eq!(parse("2h").unwrap().at(10_000_000), 2_800_000);
        assert_eq!(parse("1970-01-01T00:00:01Z").unwrap(), Since::At(1000));
        let noon = parse_local("2026-12-18 12:00", 0).unwrap();
        assert_eq!(parse("2026-12-18 12:00").unwrap(), Since::At(zone::utc(noon)));
        let error = parse("tomorrow").unwrap_err();
        assert_eq!(error.message, "--since: `tomorrow` is neither a duration nor a time");
        assert_eq!(error.exit, muster_client::failure::USAGE);
    }

    #[test]
    fn job_list_with_a_long_command_fits_80_and_120_columns() {
        let job = |reason: &str| JobSummary {
            name: "pretrain".into(),
            state: "running".into(),
            queue: "default".into(),
            user: "ada".into(),
            submitted: "1970-01-01T00:00:00Z".into(),
            command: Some("x".repeat(80)),
            reason: Some(reason.into()),
            gpu_milli: Some(16_500),
            ..JobSummary::default()
        };
        for (width, reason, kept) in [(120, "", "QUEUE    USER"), (80, "rank 1 is stalled", "is stalled")] {
            let jobs = JobsDoc { jobs: vec![job(reason)], omitted: None };
            let text = table(&jobs, 120_000).render_on(screen::Screen { width: Some(width), colour: false });
            assert!(text.contains(kept) && text.contains("16.5"), "{text}");
            assert!(text.lines().all(|line| line.chars().count() <= width), "{text}");
        }
    }
}
