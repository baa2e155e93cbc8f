//! `muster workers`: machines with their resources.

use super::unstored;
use crate::commands::cluster::status::heard;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use muster_client::Client;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::screen::Screen;
use muster_client::output::table::Table;
use muster_client::output::{self, OutputArgs, names, time};
use muster_client::pages::{self, List, Listed, Trust};
use muster_documents::certificate::Warnings;
use muster_documents::faults::end_pause;
use muster_documents::figures::{countdown, span_of_seconds};
use muster_documents::{BreakerDoc, GpuDoc, NoticeDoc, TwinDoc, WorkerCriterion, WorkerDoc, WorkerStateWord};
use muster_model::sort::Order;
use muster_model::values::rfc3339::parse_rfc3339;
use muster_scheduler::Silence;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// Position of the column with the number of finished tasks whose results are being stored, after
/// the leases.
const STORING_AT: usize = 8;

/// Lists the workers with their resources and how much of them is in use.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster workers --state lost,needs_repair --output json")]
pub struct Args {
    /// List only machines with recent faults, ranked by the evidence.
    #[arg(long)]
    suspect: bool,
    /// Only workers in these states, separated by commas. `drained` includes `off`, and `ready` excludes
    /// `paused`, `disk_full` and `shim_hangs`.
    #[arg(long, conflicts_with = "suspect", value_delimiter = ',', value_parser = state_parser())]
    state: Vec<WorkerCriterion>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// No coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        if self.suspect {
            return super::suspects::print(global, self.output).await;
        }
        let mut client = Client::new(global)?;
        if self.output.is_json() {
            let json = pages::json(&mut client, List::Workers, Trust::MayBeStale).await?;
            output::document(&pages::selected_workers(json, &self.state)?)?;
        } else {
            let mut listed = pages::table_of_workers(&mut client, Trust::MayBeStale).await?;
            listed.workers.retain(|worker| worker.is_selected_by(&self.state));
            let twins = std::mem::take(&mut listed.twins);
            let workers = known(listed);
            output::data(&text(&workers, &twins, time::now_ms()))?;
            // The process ends. For 20,000 workers, freeing the documents takes an eighth of its time.
            std::mem::forget(workers);
        }
        Ok(DONE)
    }
}

fn state_parser() -> impl TypedValueParser<Value = WorkerCriterion> {
    PossibleValuesParser::new(WorkerCriterion::words()).try_map(|word| word.parse::<WorkerCriterion>())
}

/// Without a leader, no member knows whether a worker still answers.
fn known(Listed { stale, mut workers, .. }: Listed) -> Vec<WorkerDoc> {
    for worker in workers.iter_mut().filter(|worker| stale && worker.may_answer()) {
        worker.state = WorkerStateWord::Unknown("unknown".to_owned());
    }
    workers
}

/// A line of the table.
struct Line<'a> {
    id: u64,
    name: &'a str,
    /// The position of the document with the other cells.
    document: usize,
}

/// A line for each of the workers and for each of their twins.
fn lines<'a>(workers: &'a [WorkerDoc], twins: &'a [TwinDoc]) -> Vec<Line<'a>> {
    let own = workers.iter().enumerate().map(|(document, it)| Line { id: it.id, name: &it.name, document });
    let mut all: Vec<Line<'a>> = own.collect();
    let positions: BTreeMap<u64, usize> = all.iter().map(|line| (line.id, line.document)).collect();
    for twin in twins {
        // A filter that has removed a worker also removes its twins.
        let Some(&document) = positions.get(&twin.like) else { continue };
        all.push(Line { id: twin.id, name: &twin.name, document });
    }
    all
}

fn text(workers: &[WorkerDoc], twins: &[TwinDoc], now_ms: i64) -> String {
    let free = if Screen::stdout().width.is_some() { free_line(workers, twins) } else { String::new() };
    let mut text = format!("{}{free}{}", table(workers, twins), pauses(workers));
    for worker in workers {
        if let Some(attempt) = &worker.spare_of {
            let usage = if worker.leases.is_empty() { "idle" } else { "lent" };
            let _ = writeln!(text, "{} is kept as a spare of {attempt}, and is {usage}", worker.name);
        }
    }
    text.extend(super::hardware::summary(workers).into_iter().map(|line| line + "\n"));
    if let Some(line) = workers.iter().find_map(defective) {
        let _ = writeln!(text, "\n{line}\nhint: `muster workers --suspect` lists all such workers");
    }
    for (at, line) in Warnings::of(workers, now_ms).lines().enumerate() {
        let _ = writeln!(text, "{}{line}", if at == 0 { "\n" } else { "" });
    }
    text
}

/// The warning for a worker that gets tasks in spite of a defect.
fn defective(worker: &WorkerDoc) -> Option<String> {
    Some(format!("worker {} {}", worker.name, worker.ignored_defect()?))
}

/// How many GPUs can get a task now. Empty without GPUs.
fn free_line(workers: &[WorkerDoc], twins: &[TwinDoc]) -> String {
    let listed: Vec<&WorkerDoc> = lines(workers, twins).iter().map(|line| &workers[line.document]).collect();
    let ready = listed.iter().filter(|worker| shown_state(worker) == "ready").flat_map(|worker| &worker.gpus);
    let free = ready.filter(|gpu| gpu.held_by.is_none() && gpu.health == "healthy").count();
    match listed.iter().map(|worker| worker.gpus.len()).sum::<usize>() {
        0 => String::new(),
        all => format!("{free} of {all} GPUs are free; the columns show used/total\n"),
    }
}

fn table(workers: &[WorkerDoc], twins: &[TwinDoc]) -> String {
    // The column is only there while results are being stored.
    let is_storing = workers.iter().any(|worker| unstored::count(worker) > 0);
    let has_quarantine =
        workers.iter().flat_map(|worker| &worker.gpus).any(|gpu| gpu.health == "quarantined");
    let has_notice = workers.iter().any(|worker| worker.notice.is_some());
    let mut headings = vec![
        ">ID",
        "NAME",
        "*STATE",
        "~POOL",
        ">CPUS",
        ">MEMORY",
        if has_quarantine { "!GPUS" } else { "~GPUS" },
        ">LEASES",
        if has_notice { "!NOTICE" } else { "~NOTICE" },
        "~ISOLATION",
        "~VERSION",
        "?LAST HEARD",
    ];
    if is_storing {
        headings.insert(STORING_AT, ">STORING");
    }
    let mut table = Table::new(&headings);
    let now_ms = time::now_ms();
    let rest: Vec<Vec<String>> = workers.iter().map(|worker| cells(worker, is_storing, now_ms)).collect();
    let mut sorted: Vec<_> =
        lines(workers, twins).into_iter().map(|line| (names::key(line.name), line)).collect();
    sorted.order_by(|a, b| a.0.cmp(&b.0));
    for (_, line) in sorted {
        let own = [line.id.to_string(), line.name.to_owned()];
        table.row(own.into_iter().chain(rest[line.document].iter().cloned()));
    }
    table.render()
}

/// The cells of a worker after its ID and its name.
fn cells(worker: &WorkerDoc, is_storing: bool, now_ms: i64) -> Vec<String> {
    let mut cells = vec![
        shown_state(worker),
        worker.pool.clone(),
        cpus(worker),
        format!("{}/{}", time::size_cell(worker.used_memory), time::size_cell(worker.memory)),
        gpus(worker),
        worker.leases.len().to_string(),
    ];
    cells.extend(is_storing.then(|| unstored::count(worker).to_string()));
    cells.extend([
        worker.notice.as_ref().map(|it| notice(it, now_ms)).unwrap_or_default(),
        worker.shown_isolation(),
        worker.shown_version(),
        worker.last_heartbeat.as_deref().map(|at| heard(at, now_ms)).unwrap_or_default(),
    ]);
    cells
}

/// The used and the offered CPUs.
#[must_use]
pub fn cpus(worker: &WorkerDoc) -> String {
    format!("{}/{}", time::cpus(worker.used_cpu_milli), time::cpus(worker.cpu_milli))
}

/// [`WorkerDoc::state_word`], or `silent 5 s` if the worker has missed heartbeats: new work is placed elsewhere.
/// The machine of a drained worker may be switched off, so its silence is no fault.
#[must_use]
pub fn shown_state(worker: &WorkerDoc) -> String {
    let is_expected = matches!(worker.state, WorkerStateWord::Lost | WorkerStateWord::Drained);
    let seconds = worker.heartbeat_seconds.filter(|_| !is_expected).unwrap_or_default();
    // The cast saturates, and negative numbers become 0.
    match Silence::after((seconds * 1_000.0) as u64) {
        Silence::Heard => worker.state_word().to_owned(),
        Silence::Late | Silence::Silent => format!("silent {seconds:.0} s"),
    }
}

/// Why a circuit breaker is open, and when the next attempt is placed as a test.
#[must_use]
pub fn pause(breaker: &BreakerDoc) -> String {
    let next = match breaker.state.as_str() {
        "open" => format!("the next probe starts in {}", span_of_seconds(breaker.probe_in as f64)),
        "half_open" => "the next attempt is the probe".to_owned(),
        _ => "a probe is running".to_owned(),
    };
    format!("{}; {next}", breaker.reason)
}

/// A line for each paused worker, after an empty one. Nothing if no worker is paused.
fn pauses(workers: &[WorkerDoc]) -> String {
    let mut paused: Vec<(&str, &BreakerDoc)> =
        workers.iter().filter_map(|worker| Some((worker.name.as_str(), worker.breaker.as_ref()?))).collect();
    paused.order_by(|a, b| names::key(a.0).cmp(&names::key(b.0)));
    let Some((first, _)) = paused.first() else { return String::new() };
    let hint = format!("hint: {}\n", end_pause(first));
    let lines = paused.iter().map(|(name, breaker)| format!("{name} is paused: {}\n", pause(breaker)));
    format!("\n{}{hint}", lines.collect::<String>())
}

/// The source of a notice and the time until the instance is reclaimed, and whether it is a drill.
#[must_use]
pub fn notice(notice: &NoticeDoc, now_ms: i64) -> String {
    let what = match (notice.kind.as_str(), notice.deadline.as_deref().and_then(|at| parse_rfc3339(at).ok()))
    {
        ("advice", _) => "may be reclaimed".to_owned(),
        (_, Some(at)) if at > now_ms => format!("reclaimed in {}", countdown(at.abs_diff(now_ms))),
        (_, Some(_)) => "deadline passed".to_owned(),
        (_, None) => "will be reclaimed".to_owned(),
    };
    format!("{}: {what}{}", notice.source, if notice.drill { " (drill)" } else { "" })
}

/// For example `3/8 H100 (simulated)`: used GPUs, all GPUs, model. MIG instances are counted for each
/// profile, as in `1/7 H100 1g.10gb`, and the total includes quarantined GPUs.
#[must_use]
pub fn gpus(worker: &WorkerDoc) -> String {
    let mut models: BTreeMap<String, (u64, u64, u64)> = BTreeMap::new();
    for alike in
        worker.gpus.chunk_by(|a, b| (&a.model, &a.mig, a.simulated) == (&b.model, &b.mig, b.simulated))
    {
        let (used, all, quarantined) = models.entry(model(&alike[0])).or_default();
        for gpu in alike {
            *quarantined += u64::from(gpu.health == "quarantined");
            *used += u64::from(gpu.held_by.is_some());
            *all += 1;
        }
    }
    let texts = models.iter().map(|(model, counts)| match counts {
        (used, all, 0) => format!("{used}/{all} {model}"),
        (used, all, quarantined) => format!("{used}/{all} {model} ({quarantined} quarantined)"),
    });
    texts.collect::<Vec<_>>().join(", ")
}

/// The model, with the profile of a MIG instance, and ` (simulated)` if the device is simulated.
#[must_use]
pub fn model(gpu: &GpuDoc) -> String {
    let profile = gpu.mig.as_ref().map(|profile| format!(" {profile}")).unwrap_or_default();
    format!("{}{profile}{}", gpu.model, if gpu.simulated { " (simulated)" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::{EqualGpus, LeaseDoc, RowPage, WorkerRowDoc};

    /// Three workers for each of these differences.
    fn varied_rows() -> Vec<WorkerRowDoc> {
        let changes: [fn(&mut WorkerRowDoc); 14] = [
            |_| {},
            |row| row.worker.state = "lost".into(),
            |row| row.worker.pool = "spot".into(),
            |row| row.worker.used_memory = 1 << 30,
            |row| row.worker.version = "0.4.0".into(),
            |row| row.worker.disk_full = true,
            |row| row.worker.heartbeat_seconds = Some(7.0),
            |row| row.worker.leases.push(LeaseDoc::default()),
            |row| row.gpus[0].count = 4,
            |row| row.gpus[0].gpu.health = "quarantined".into(),
            |row| row.gpus[0].gpu.held_by = Some(row.worker.name.clone()),
            |row| row.worker.hardware_warnings.push("a port is down".into()),
            |row| row.worker.spare_of = Some("1.a#1".into()),
            |row| row.worker.certificate_ends = Some("1970-01-01T00:00:00Z".into()),
        ];
        let mut rows = Vec::new();
        for (id, change) in (1_u64..).zip(changes.repeat(3)) {
            let worker =
                WorkerDoc { id, name: format!("w{id}"), state: "ready".into(), ..WorkerDoc::default() };
            let gpu = GpuDoc { health: "healthy".into(), ..GpuDoc::default() };
            let mut row = WorkerRowDoc::new(worker, vec![EqualGpus { gpu, count: 8 }]);
            change(&mut row);
            rows.push(row);
        }
        rows
    }

    #[test]
    fn twins_do_not_change_the_text() {
        let mut page = RowPage::new(100, true);
        varied_rows().into_iter().for_each(|row| page.add(row, 1));
        let rows = page.finish().rows;
        let twins: Vec<TwinDoc> = rows.iter().flat_map(|row| row.followed_by.clone()).collect();
        let originals: Vec<WorkerDoc> = rows.into_iter().map(WorkerDoc::from).collect();
        let all: Vec<WorkerDoc> = varied_rows().into_iter().map(WorkerDoc::from).collect();
        assert_eq!(twins.len(), 22);
        assert_eq!(text(&originals, &twins, 1), text(&all, &[], 1));
        assert_eq!(free_line(&originals, &twins), free_line(&all, &[]));
    }

    #[test]
    fn isolation_has_its_reason_unless_it_is_the_highest() {
        let of = |level: &str, reason: &str| {
            WorkerDoc::shown_isolation(&WorkerDoc {
                task_isolation: level.into(),
                task_isolation_reason: reason.into(),
                ..WorkerDoc::default()
            })
        };
        assert_eq!(of("sandbox", ""), "sandbox");
        assert_eq!(of("none", "not root"), "none: not root");
    }

    #[test]
    fn notice_text_has_source_and_deadline() {
        let text = |kind: &str, deadline: Option<&str>, drill| {
            let (kind, source) = (kind.to_owned(), "aws".to_owned());
            let deadline = deadline.map(str::to_owned);
            notice(&NoticeDoc { kind, source, deadline, drill, ..NoticeDoc::default() }, 1_000)
        };
        assert_eq!(text("preemption", Some("1970-01-01T00:00:30.500Z"), false), "aws: reclaimed in 30 s");
        assert_eq!(
            text("preemption", Some("1970-01-01T00:00:00.500Z"), true),
            "aws: deadline passed (drill)"
        );
        assert_eq!(text("preemption", None, false), "aws: will be reclaimed");
        assert_eq!(text("advice", None, false), "aws: may be reclaimed");
    }

    #[test]
    fn worker_state_is_unknown_without_a_majority() {
        let worker = |state: &str| WorkerDoc { state: state.into(), ..WorkerDoc::default() };
        let doc = muster_documents::WorkersDoc { workers: vec![worker("ready"), worker("lost")] };
        let mut json = serde_json::to_value(&doc).unwrap();
        let states = |json: &serde_json::Value| -> Vec<String> {
            let listed: Listed = serde_json::from_str(&json.to_string()).unwrap();
            known(listed).into_iter().map(|worker| worker.state.to_string()).collect()
        };
        assert_eq!(states(&json), ["ready", "lost"]);
        json["stale"] = true.into();
        assert_eq!(states(&json), ["unknown", "lost"]);
    }

    #[test]
    fn worker_pauses_have_reason_and_next_probe() {
        let breaker = |state: &str| {
            let (state, reason) = (state.to_owned(), "it failed".to_owned());
            Some(BreakerDoc { state, reason, probe_in: 21, ..BreakerDoc::default() })
        };
        let worker = |name: &str, breaker| WorkerDoc { name: name.into(), breaker, ..WorkerDoc::default() };
        assert_eq!(pauses(&[worker("w1", None)]), "");
        assert_eq!(
            pauses(&[worker("w3", breaker("probing")), worker("w2", breaker("open")), worker("w1", None)]),
            "\nw2 is paused: it failed; the next probe starts in 21 s\nw3 is paused: it failed; a probe is \
             running\nhint: correct the cause on the machine, then `muster worker undrain w2` ends the pause\n"
        );
    }

    #[test]
    fn gpu_text_marks_simulated_gpus() {
        let gpu = |held: Option<&str>| GpuDoc {
            model: "H100".into(),
            simulated: true,
            held_by: held.map(str::to_owned),
            ..GpuDoc::default()
        };
        let worker = WorkerDoc { gpus: vec![gpu(None), gpu(Some("1.a#1"))], ..WorkerDoc::default() };
        assert_eq!(gpus(&worker), "1/2 H100 (simulated)");
        let slice = GpuDoc { model: "H100".into(), mig: Some("1g.10gb".into()), ..GpuDoc::default() };
        let worker = WorkerDoc { gpus: vec![slice.clone(), slice], ..WorkerDoc::default() };
        assert_eq!(gpus(&worker), "0/2 H100 1g.10gb");
        let mut worker = worker;
        worker.gpus[0].health = "quarantined".into();
        assert_eq!(gpus(&worker), "0/2 H100 1g.10gb (1 quarantined)");
    }

    #[test]
    fn gpu_totals_include_quarantined_and_drained_gpus() {
        let gpu = |health: &str| GpuDoc { model: "H100".into(), health: health.into(), ..GpuDoc::default() };
        let workers = ["ready", "drained"].map(|state| WorkerDoc {
            state: state.into(),
            gpus: vec![gpu("healthy"), gpu("quarantined")],
            ..WorkerDoc::default()
        });
        assert_eq!(gpus(&workers[0]), "0/2 H100 (1 quarantined)");
        assert_eq!(free_line(&workers, &[]), "1 of 4 GPUs are free; the columns show used/total\n");
    }

    #[test]
    fn worker_table_is_ordered_by_name_and_marks_paused_workers() {
        let worker = |id, name: &str, breaker| WorkerDoc {
            id,
            name: name.into(),
            state: "ready".into(),
            breaker,
            ..WorkerDoc::default()
        };
        let text = table(
            &[
                worker(1, "w1", None),
                worker(2, "w10", None),
                worker(3, "w2", Some(BreakerDoc { state: "open".into(), ..BreakerDoc::default() })),
            ],
            &[],
        );
        let rows: Vec<Vec<&str>> =
            text.lines().skip(1).map(|line| line.split_whitespace().take(3).collect()).collect();
        assert_eq!(rows, [["1", "w1", "ready"], ["3", "w2", "paused"], ["2", "w10", "ready"]]);
        assert!(!text.contains("STORING"), "{text}");
    }

    #[test]
    fn worker_certificate_that_has_expired_is_below_the_table() {
        let certificate_ends = Some("1970-01-01T00:00:00Z".to_owned());
        let worker = WorkerDoc { name: "w1".into(), certificate_ends, ..WorkerDoc::default() };
        let line = "\n\nthe certificate of worker w1 expired on 1970-01-01 00:00 UTC; if it is from [tls], \
                    replace it; if the cluster issued it, join the worker again\n";
        assert!(text(&[worker], &[], 1).ends_with(line));
    }

    #[test]
    fn silent_worker_is_shown_with_the_time_since_its_last_heartbeat() {
        let shown = |state: &str, heartbeat_seconds| {
            shown_state(&WorkerDoc { state: state.into(), heartbeat_seconds, ..WorkerDoc::default() })
        };
        assert_eq!(shown("ready", None), "ready");
        assert_eq!(shown("ready", Some(2.4)), "ready");
        assert_eq!(shown("ready", Some(5.2)), "silent 5 s");
        assert_eq!(shown("draining", Some(9.0)), "silent 9 s");
        assert_eq!(shown("lost", Some(30.0)), "lost");
        assert_eq!(shown("drained", Some(9.0)), "drained");
        let full = |state: &str| WorkerDoc { state: state.into(), disk_full: true, ..WorkerDoc::default() };
        assert_eq!([full("ready").state_word(), full("draining").state_word()], ["disk full", "draining"]);
    }

    #[test]
    fn drained_worker_that_is_off_is_not_shown_as_lost() {
        let off = WorkerDoc {
            state: "drained".into(),
            off_since: Some("1970-01-01T00:00:00Z".into()),
            heartbeat_seconds: Some(30.0),
            ..WorkerDoc::default()
        };
        assert_eq!(shown_state(&off), "drained, off");
        // No member needs to answer for that.
        let listed = Listed { stale: true, workers: vec![off], twins: Vec::new() };
        assert_eq!(known(listed)[0].state, WorkerStateWord::Drained);
    }

    #[test]
    fn worker_table_counts_results_that_are_being_stored() {
        let lease = LeaseDoc { state: "storing".into(), ..LeaseDoc::default() };
        let worker = WorkerDoc { leases: vec![lease], ..WorkerDoc::default() };
        let text = table(&[worker, WorkerDoc::default()], &[]);
        let column = text.find("STORING").expect("the column") + "STORING".len();
        let counts: Vec<&str> = text.lines().skip(1).map(|line| &line[column - 1..column]).collect();
        assert_eq!(counts, ["1", "0"], "{text}");
        assert!(text.contains("LEASES  STORING  NOTICE"), "{text}");
    }
}
