//! Tests of definitions: versions, overlaps, triggers and backfills.

use crate::State;
use crate::test_state::{TestJob, TestState, at, whole};
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::catalog::{CatalogChange, CollectionId, Retention};
use muster_model::automation::definition::{
    Automation, BackfillDate, CHAIN_MAX, CatchUp, DefinitionChange, DefinitionFault, DefinitionId, Firing,
    FiringState, FiringStep, Overlap, Owner, RUNS_KEPT, Reason, Reprocess, Schedule, Trigger, VERSIONS_KEPT,
};
use muster_model::automation::run_facts::RunFacts;
use muster_model::command::Command;
use muster_model::compat::version::{BASELINE, CURRENT};
use muster_model::ids::JobId;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::reply::{Rejection, Reply};
use muster_model::time::{Tick, Wall};

const STALE: Reply = Reply::Rejected(Rejection::Definition(DefinitionFault::Stale));

fn id(name: &str) -> DefinitionId {
    DefinitionId { namespace: "default".to_owned(), name: name.to_owned() }
}

fn on(triggers: &[Trigger]) -> Automation {
    Automation { triggers: triggers.to_vec(), ..Automation::default() }
}

fn after(job: &str, succeeded: Option<bool>) -> Trigger {
    Trigger::Job { name: job.to_owned(), succeeded, is_stored: false, user: None }
}

fn hourly(overlap: Overlap) -> Automation {
    let (cron, timezone) = ("0 * * * *".to_owned(), "UTC".to_owned());
    let schedule = Schedule { cron, timezone, overlap, catch_up: CatchUp::Last, backfill: String::new() };
    Automation { schedule: Some(schedule), ..Automation::default() }
}

struct Test(TestState);

impl Test {
    fn with(name: &str, automation: Automation) -> Self {
        let mut test = Self(TestState::with_worker(0));
        test.put(name, "{}", automation);
        test
    }

    fn change(&mut self, name: &str, change: DefinitionChange) -> Reply {
        let request = self.0.request();
        self.0.apply(Command::ChangeDefinition { request, id: id(name), change: Box::new(change) }).reply
    }

    fn put(&mut self, name: &str, file: &str, automation: Automation) -> Reply {
        let (file, owner) = (file.to_owned(), Owner { user: "ann".to_owned(), ..Owner::default() });
        self.change(
            name,
            DefinitionChange::Put {
                file,
                workdir: None,
                owner,
                automation,
                backfill: Vec::new(),
                commit: None,
            },
        )
    }

    fn step(&mut self, step: FiringStep) -> Reply {
        self.0.apply(Command::Fire(Box::new(step))).reply
    }

    fn due(&mut self, after: i64, time: i64) -> Reply {
        let (after, times) = (Wall(after), vec![Wall(time)]);
        self.step(FiringStep::Due { id: id("a"), version: 1, after, missed: None, times })
    }

    fn hook(&mut self, call: &str) {
        let [namespace, name, call] = ["default", "h", call].map(str::to_owned);
        self.step(FiringStep::Hook { namespace, name, call });
    }

    /// Submits the runs that are ready, each twice as two leaders would, and returns their number.
    fn fire(&mut self, name: &str) -> usize {
        let ready: Vec<u64> = self.0.state.definitions().ready(&id(name)).collect();
        for number in ready.iter().copied() {
            let (user, spec) = ("ann".to_owned(), TestJob::new().named(name).task(&[]).bytes().0);
            let step = FiringStep::Submit { id: id(name), number, user, spec, forecast_micro_usd: None };
            assert!(matches!(self.step(step.clone()), Reply::Submitted { .. }));
            assert_eq!(self.step(step), STALE);
        }
        ready.len()
    }

    /// Submits one run of the definition `a`, also a refused one.
    fn submit(&mut self, number: u64) -> Reply {
        let (user, spec) = ("ann".to_owned(), TestJob::new().named("a").task(&[]).bytes().0);
        self.step(FiringStep::Submit { id: id("a"), number, user, spec, forecast_micro_usd: None })
    }

    /// Refuses the runs of `a` that wait, and returns their numbers.
    fn refuse(&mut self) -> Vec<u64> {
        let numbers: Vec<u64> =
            self.0.state.definitions().open(&id("a")).map(|(number, ..)| number).collect();
        for number in numbers.iter().copied() {
            self.step(FiringStep::Refuse { id: id("a"), number, reason: "no secret".to_owned() });
        }
        numbers
    }

    fn retryable(&self) -> Vec<u64> {
        self.0.state.retryable_runs(&id("a"))
    }

    fn end(&mut self, job: u64, code: i32) {
        self.0.run(at(job, 0, 0), Outcome::Exit(code));
    }

    /// The first words of the states of all runs, which a restart must keep.
    fn runs(&self, name: &str) -> String {
        let state = &self.0.state;
        let rows = state.keys().into_iter().filter_map(|key| state.row(&key).map(|row| (key, row)));
        assert_eq!(State::restore(rows).expect("restored").definitions(), state.definitions());
        let word = |state: &FiringState| format!("{state:?}").split('(').next().unwrap_or("").to_owned();
        state.definitions().firings(&id(name)).map(|(_, run)| word(&run.state)).collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn definition_gets_a_version_only_when_it_changes() {
    let mut test = Test::with("a", Automation::default());
    assert_eq!(test.put("a", "{}", Automation::default()), Reply::Changed { indices: 1 });
    for n in 0..VERSIONS_KEPT {
        test.put("a", &n.to_string(), Automation::default());
    }
    assert_eq!(test.0.state.definitions().versions(&id("a")).next().map(|(n, _)| n), Some(2));
    test.change("a", DefinitionChange::Delete);
    assert_eq!(test.0.state.definitions(), State::new().definitions());
}

#[test]
fn schedule_fires_each_date_once_and_follows_its_overlap() {
    for (overlap, runs) in [
        (Overlap::Skip, "Running Skipped"),
        (Overlap::Queue, "Running Pending"),
        (Overlap::Allow, "Running Running"),
        (Overlap::Replace, "Cancelled Running"),
    ] {
        let mut test = Test::with("a", hourly(overlap));
        assert_eq!([test.due(0, 10), test.due(0, 10)], [Reply::Done, STALE]);
        test.fire("a");
        test.due(10, 20);
        test.fire("a");
        assert_eq!(test.runs("a"), runs);
        if overlap == Overlap::Queue {
            test.end(1, 0);
            assert_eq!((test.fire("a"), test.runs("a").as_str()), (1, "Succeeded Running"));
        }
    }
}

#[test]
fn rerun_is_a_new_run_that_holds_no_date_back() {
    let mut test = Test::with("a", hourly(Overlap::Skip));
    test.due(0, 10);
    test.fire("a");
    test.end(1, 1);
    let request = test.0.request();
    test.0.apply(Command::Rerun { request, target: whole(1) });
    test.due(10, 20);
    assert_eq!(test.runs("a"), "Failed Running Pending");
    test.end(1, 0);
    assert_eq!(test.runs("a"), "Failed Succeeded Pending");
}

#[test]
fn trigger_fires_for_the_end_that_it_names() {
    let mut test = Test::with("good", on(&[after("x", Some(true))]));
    test.put("any", "{}", on(&[after("x", None), after("x", Some(false))]));
    for (name, code) in [("x", 0), ("x", 1), ("y", 0)] {
        let job = test.0.submit(&TestJob::new().named(name).task(&[]));
        test.end(job, code);
    }
    assert_eq!([test.runs("good"), test.runs("any")], ["Pending", "Pending Pending"]);
}

#[test]
fn trigger_cycle_is_refused_with_its_links() {
    let mut test = Test::with("a", on(&[Trigger::Artifact("raw".to_owned())]));
    test.put("b", "{}", on(&[after("a", None)]));
    let closing = Automation { publishes: vec!["raw".to_owned()], ..on(&[after("b", Some(true))]) };
    let Reply::Rejected(cycle) = test.put("c", "{}", closing) else { panic!("accepted") };
    let links = "c publishes raw, which starts a, the end of a starts b, the end of b starts c";
    assert!(cycle.to_string().ends_with(links), "{cycle}");
    assert!(matches!(test.put("d", "{}", on(&[after("d", None)])), Reply::Rejected(_)));
}

#[test]
fn retention_spares_versions_whose_trigger_waits() {
    let mut test = Test::with("a", on(&[Trigger::Artifact("raw".to_owned())]));
    let put = |content| CatalogChange::Put { manifest: BlobId([content; 32]), size: 1, alias: None };
    let keep = CatalogChange::Keep(Retention { versions: Some(1), ..Retention::default() });
    for change in [put(1), keep, put(2), put(3)] {
        test.0.tick += 1;
        let (request, collection) = (test.0.request(), CollectionId::new("default", "raw"));
        test.0.apply(Command::ChangeCatalog { request, collection, change: Box::new(change) });
    }
    assert_eq!(test.0.state.catalog().versions().len(), 3);
    assert_eq!(test.fire("a"), 3);
    test.0.retire(Tick(0));
    assert_eq!(test.0.state.catalog().versions().len(), 1);
}

#[test]
fn trigger_chain_is_bounded() {
    let mut test = Test::with("a", on(&[after("x", None)]));
    for (job, depth) in [(1, CHAIN_MAX - 1), (2, CHAIN_MAX)] {
        let mut spec = TestJob::new().named("x").task(&[]).bytes().decode().expect("a job");
        spec.run = Some(Box::new(RunFacts { depth, ..RunFacts::default() }));
        let (request, spec) = (test.0.request(), SpecBytes::encode(&spec));
        test.0.apply(Command::Submit { request, spec, parts: 0, forecast_micro_usd: None });
        test.end(job, 0);
    }
    assert_eq!(test.runs("a"), "Pending Refused");
}

#[test]
fn webhook_fires_once_for_each_id_and_not_during_a_pause() {
    let mut test = Test::with("a", on(&[Trigger::Webhook("h".to_owned())]));
    test.hook("1");
    test.hook("1");
    test.change("a", DefinitionChange::Pause);
    test.hook("2");
    assert_eq!((test.fire("a"), test.runs("a").as_str()), (0, "Pending Skipped"));
    (0..RUNS_KEPT).for_each(|n| test.hook(&format!("more-{n}")));
    assert_eq!(test.0.state.definitions().firings(&id("a")).count(), RUNS_KEPT + 1);
    test.change("a", DefinitionChange::Resume);
    assert_eq!(test.fire("a"), 1);
}

#[test]
fn backfill_respects_its_limit_and_earlier_results() {
    let mut test = Test::with("a", Automation::default());
    let backfill = |test: &mut Test, reprocess| {
        let times = (1..=3).map(|ms| BackfillDate { time: Wall(ms), day: None }).collect();
        let owner = Owner::default();
        match test.change("a", DefinitionChange::Backfill { times, reprocess, max_running: 2, owner }) {
            Reply::Changed { indices } => indices,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!([backfill(&mut test, Reprocess::None), backfill(&mut test, Reprocess::All)], [3, 0]);
    assert_eq!([test.fire("a"), test.fire("a")], [2, 0]);
    test.end(1, 0);
    test.end(2, 1);
    test.change("a", DefinitionChange::CancelBackfill);
    assert_eq!(test.runs("a"), "Succeeded Failed");
    assert_eq!(
        [Reprocess::None, Reprocess::Failed, Reprocess::All].map(|it| backfill(&mut test, it)),
        [1; 3]
    );
}

#[test]
fn dates_that_read_the_previous_one_run_alone_and_oldest_first() {
    let mut test = Test::with("a", Automation { reads_previous: true, ..hourly(Overlap::Replace) });
    let cursor = test.0.state.definitions().heads()[&id("a")].cursor.0;
    test.due(cursor, cursor + 5_000);
    let times = [2_000, 1_000].map(|ms| BackfillDate { time: Wall(ms), day: None }).to_vec();
    let (reprocess, owner) = (Reprocess::None, Owner::default());
    test.change("a", DefinitionChange::Backfill { times, reprocess, max_running: 4, owner });
    assert_eq!([test.fire("a"), test.fire("a")], [1, 0]);
    assert_eq!(test.runs("a"), "Pending Pending Running");
    test.end(1, 0);
    assert_eq!((test.fire("a"), test.runs("a").as_str()), (1, "Pending Running Succeeded"));
    test.end(2, 1);
    let has_failed = |time: &str| test.0.state.definitions().has_failed(&id("a"), time, false);
    assert_eq!(["1970-01-01T00:00:01Z", "1970-01-01T00:00:02Z"].map(has_failed), [false, true]);
}

#[test]
fn backfill_counts_each_run_of_a_day_that_has_one_date() {
    let mut all = super::definitions::Definitions::default();
    let run = |time, state| Firing { state, ..Firing::pending(Reason::Job, Wall(time)) };
    all.put_firing(&id("a"), 1, run(150, FiringState::Succeeded(JobId(1))));
    // Its time is in the second day, but its `run.date` is the third one.
    let inherited = Some(("2026-04-03T00:30:00+02:00".to_owned(), String::new()));
    all.put_firing(&id("a"), 2, Firing { inherited, ..run(290, FiringState::Failed(JobId(2))) });
    let date = |n: i64| BackfillDate {
        time: Wall(n * 100),
        day: Some((format!("2026-04-0{n}"), Wall(n * 100), Wall(n * 100 + 99))),
    };
    let dates = [date(1), date(2), date(3), BackfillDate { day: None, ..date(1) }];
    let runs = |reprocess| -> Vec<bool> {
        all.backfill_plan(&id("a"), &dates, reprocess).iter().map(|(runs, _)| *runs).collect()
    };
    assert_eq!(runs(Reprocess::None), [false, true, false, true]);
    assert_eq!(runs(Reprocess::Failed), [false, true, true, true]);
}

#[test]
fn backfill_knows_a_run_by_the_date_that_its_job_had() {
    let mut test = Test::with("a", hourly(Overlap::Allow));
    // Midnight in Madrid is on the day before in UTC.
    let (hour, time) = (3_600_000, "1970-01-02T00:00:00+01:00");
    test.due(0, 23 * hour);
    let mut spec = TestJob::new().named("a").task(&[]).bytes().decode().expect("a job");
    spec.run = Some(Box::new(RunFacts::parse(time).expect("a time")));
    let number = test.0.state.definitions().ready(&id("a")).next().expect("a run");
    let (user, spec) = ("ann".to_owned(), SpecBytes::encode(&spec).0);
    test.step(FiringStep::Submit { id: id("a"), number, user, spec, forecast_micro_usd: None });
    let days = [1, 2].map(|n: i64| {
        let (first, next) = ((n - 1) * 24 * hour, n * 24 * hour);
        BackfillDate { time: Wall(first), day: Some((format!("1970-01-0{n}"), Wall(first), Wall(next - 1))) }
    });
    let plan = test.0.state.definitions().backfill_plan(&id("a"), &days, Reprocess::None);
    assert_eq!([plan[0].0, plan[1].0], [true, false]);
}

#[test]
fn trigger_takes_its_date_from_an_alias_that_is_one() {
    let mut test = Test::with("a", on(&[Trigger::Artifact("raw".to_owned())]));
    for alias in ["2026-12-21", "2026-12-21T03:00:00+01:00", "prod"] {
        let change = CatalogChange::Put { manifest: BlobId([1; 32]), size: 1, alias: Some(alias.to_owned()) };
        let (request, collection) = (test.0.request(), CollectionId::new("default", "raw"));
        test.0.apply(Command::ChangeCatalog { request, collection, change: Box::new(change) });
    }
    let definition = id("a");
    let times = test.0.state.definitions().firings(&definition).map(|(_, run)| run.inherited.clone());
    let times: Vec<String> = times.map(|times| times.unwrap_or_default().0).collect();
    assert_eq!(times, ["2026-12-21", "2026-12-21T03:00:00+01:00", ""]);
}

#[test]
fn trigger_with_an_unknown_source_gets_a_warning() {
    let publishes = vec!["reviews".to_owned()];
    let mut test = Test::with("ingest", Automation { publishes, ..Automation::default() });
    let [wrong, right] = ["reveiws", "reviews"].map(|name| Trigger::Artifact(name.to_owned()));
    test.put("a", "{}", on(&[after("ingset", None), after("ingest", None), wrong, right]));
    assert_eq!(
        test.0.state.unknown_sources(&id("a")),
        [
            r#"on: namespace "default" has no job "ingset" yet; did you mean "ingest"?"#,
            r#"on: namespace "default" has no collection "reveiws" yet; did you mean "reviews"?"#,
        ]
    );
}

#[test]
fn schedule_follows_a_corrected_clock_but_not_one_that_is_behind() {
    const HOUR: i64 = 3_600_000;
    let mut test = Test::with("a", hourly(Overlap::Queue));
    test.due(0, 5 * HOUR);
    let times = (6..10).map(|hour| Wall(hour * HOUR)).collect();
    test.step(FiringStep::Due { id: id("a"), version: 1, after: Wall(5 * HOUR), missed: None, times });
    assert_eq!(test.step(FiringStep::Rewind { id: id("a"), now: Wall(HOUR) }), STALE);
    let events = test.0.state.last_event();
    assert_eq!(test.step(FiringStep::Rewind { id: id("a"), now: Wall(5 * HOUR + 1) }), Reply::Done);
    assert_eq!((test.runs("a").as_str(), test.0.state.last_event()), ("Pending", events + 1));
    assert_eq!(test.due(5 * HOUR + 1, 6 * HOUR), Reply::Done);
}

#[test]
fn skipped_run_is_counted_and_has_one_event() {
    let mut test = Test::with("a", hourly(Overlap::Skip));
    test.due(0, 10);
    test.due(10, 20);
    for _ in 0..2 {
        test.step(FiringStep::Announce {
            id: id("a"),
            queue: "default".to_owned(),
            subscriptions: Vec::new(),
        });
    }
    let state = &test.0.state;
    assert_eq!(
        (state.definitions().heads()[&id("a")].skipped, state.notifications().head().last_event),
        (1, 1)
    );
}

#[test]
fn refused_events_are_retried_until_a_later_one_has_a_job() {
    let mut test = Test::with("a", on(&[Trigger::Webhook("h".to_owned())]));
    for call in ["1", "2", "3"] {
        test.hook(call);
    }
    let refused = test.refuse();
    assert_eq!((refused.len(), &test.retryable()), (3, &refused));
    test.submit(refused[1]);
    assert_eq!((test.retryable(), test.submit(refused[0])), (vec![refused[2]], STALE));
    assert_eq!(test.runs("a"), "Refused Running Refused");
}

#[test]
fn refused_dates_are_retried_one_after_the_other_if_each_date_counts() {
    for catch_up in [CatchUp::All, CatchUp::Last] {
        let mut automation = hourly(Overlap::Queue);
        automation.schedule.as_mut().expect("a schedule").catch_up = catch_up;
        let mut test = Test::with("a", automation);
        test.due(0, 10);
        test.due(10, 20);
        let refused = test.refuse();
        let older = if catch_up == CatchUp::All { vec![refused[0]] } else { Vec::new() };
        assert_eq!(test.retryable(), [older.as_slice(), &refused[1..]].concat());
        test.submit(refused[1]);
        assert!(test.retryable().is_empty(), "a date runs");
        test.end(1, 0);
        assert_eq!(test.retryable(), older);
        test.due(20, 8 * 24 * 3_600_000);
        assert!(test.retryable().is_empty(), "it is over a week old");
    }
}

#[test]
fn upgrade_keeps_all_dates_of_stored_jobs_that_use_them() {
    let mut test = Test(TestState::new());
    test.0.apply(Command::Bootstrap { version: BASELINE });
    let files = [
        ("dated", r#"{"schedule":{"cron":"0 * * * *"},"env":{"DAY":"{{ run.date }}"}}"#),
        ("stated", r#"{"schedule":{"cron":"0 * * * *","overlap":"skip"},"env":{"DAY":"{{ run.date }}"}}"#),
        ("plain", r#"{"schedule":{"cron":"0 * * * *"}}"#),
    ];
    for (name, file) in files {
        test.put(name, file, hourly(Overlap::Skip));
    }
    test.0.apply(Command::SetVersion { version: CURRENT });
    let policies = files.map(|(name, _)| {
        let schedule = test.0.state.definitions().heads()[&id(name)].automation.schedule.as_ref();
        schedule.map(|it| (it.overlap, it.catch_up))
    });
    let unchanged = Some((Overlap::Skip, CatchUp::Last));
    assert_eq!(policies, [Some((Overlap::Queue, CatchUp::All)), unchanged, unchanged]);
}
