//! Tests of collections: publication, aliases, retention, pinned inputs and lineage.

use crate::artifacts::lineage::{Root, Sources};
use crate::test_state::{TestState, at, whole};
use muster_job_file::{Format, load, render_artifacts};
use muster_model::artifacts::artifact::Artifact;
use muster_model::artifacts::artifact_name::{ArtifactName, Selector};
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::catalog::{CatalogChange, CollectionId, REPEATS_MAX, Retention};
use muster_model::artifacts::late::Stage;
use muster_model::command::{Command, Placement, Report, ReportKind};
use muster_model::compat::version::BASELINE;
use muster_model::event::Event;
use muster_model::ids::TaskNo;
use muster_model::ids::{IndexRef, JobId, Token, WorkerId};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::flaw::Remnant;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::jobs::placement::Seat;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::reply::Reply;
use muster_model::time::{Tick, Wall};
use muster_model::training::first_failure::{FailureKind, RankFailure};

const INGEST: &str = "params: {day: d1}
tasks: {a: {run: x, retry: {attempts: 2}, outputs: {out: {path: o, publish: 'raw@{{ params.day }}'}}}}";
const TRAIN: &str = "tasks:
  clean: {run: x, inputs: {raw: raw@latest}, outputs: {out: {path: o}}}
  fit: {run: x, inputs: {data: clean.out}, outputs: {out: {path: o, publish: model}}}";

fn id(name: &str) -> CollectionId {
    CollectionId::new("default", name)
}

/// The job as a member pins it.
fn pinned(test: &TestState, file: &str, params: &[&str]) -> JobSpec {
    let mut spec = load(file.as_bytes(), Format::Yaml, "x.yaml", params).expect("a job").1.spec;
    let mut all = render_artifacts(&spec, "default").expect("valid names");
    for input in all.values_mut().flat_map(|artifacts| &mut artifacts.inputs) {
        let Ok(ArtifactName::Version { collection, selector: Some(selector) }) =
            ArtifactName::parse(&input.source)
        else {
            panic!("{input:?}")
        };
        let (number, version) = test.state.catalog().select(&id(&collection), &selector).expect("a version");
        (input.reference, input.digest) = (format!("{collection}@{number}"), version.manifest.to_string());
    }
    spec.set_artifacts(&all);
    spec
}

fn submit_spec(test: &mut TestState, spec: &JobSpec) -> Reply {
    let (request, spec) = (test.request(), SpecBytes::encode(spec));
    test.apply(Command::Submit { request, spec, parts: 0, forecast_micro_usd: None }).reply
}

fn submit(test: &mut TestState, file: &str, params: &[&str]) -> u64 {
    let spec = pinned(test, file, params);
    let Reply::Submitted { job, .. } = submit_spec(test, &spec) else { panic!("refused") };
    job.0
}

/// The output `out` with this content.
fn output(content: u8) -> Vec<Artifact> {
    let manifest = BlobId([content; 32]);
    vec![Artifact { name: "out".into(), manifest, size: 10, lacks: None, items: Default::default() }]
}

/// Reports a success with this content. Returns the new versions.
fn succeed(test: &mut TestState, token: u64, at: IndexRef, content: u8) -> Vec<u64> {
    let artifacts = output(content);
    let kind = ReportKind::Ended { outcome: Outcome::Exit(0), artifacts, ran_ms: 5, remnants: Vec::new() };
    let events = test.report(1, Report { token: Token(token), rank: 0, at, kind }).events;
    let version = |event: Event| match event {
        Event::ArtifactPublished { version, .. } => Some(version),
        _ => None,
    };
    events.into_iter().filter_map(version).collect()
}

fn run(test: &mut TestState, at: IndexRef, content: u8) -> Vec<u64> {
    let token = test.place(at, &[]).expect("placed");
    succeed(test, token, at, content)
}

fn change(test: &mut TestState, change: CatalogChange) -> Reply {
    let request = test.request();
    test.apply(Command::ChangeCatalog { request, collection: id("raw"), change: Box::new(change) }).reply
}

fn put(test: &mut TestState, content: u8, alias: Option<&str>) -> Reply {
    let alias = alias.map(str::to_owned);
    change(test, CatalogChange::Put { manifest: BlobId([content; 32]), size: 10, alias })
}

fn numbers(test: &TestState) -> Vec<u64> {
    test.state.catalog().versions_of(&id("raw")).map(|(number, _)| number).collect()
}

fn latest(test: &TestState) -> u64 {
    test.state.select_version(&id("raw"), &Selector::Latest).expect("a version").0
}

fn alias(test: &TestState, name: &str) -> u64 {
    test.state.select_version(&id("raw"), &Selector::Alias(name.into())).expect("a version").0
}

fn code(reply: &Reply) -> &'static str {
    if let Reply::Rejected(rejection) = reply { rejection.code() } else { "" }
}

#[test]
fn publication_for_the_same_date_moves_its_alias_and_adds_no_duplicate() {
    let mut test = TestState::with_worker(0);
    let mut ingest = |day: &str, content| {
        let job = submit(&mut test, INGEST, &[day]);
        run(&mut test, at(job, 0, 0), content)
    };
    let new = [ingest("day=d1", 1), ingest("day=d2", 1), ingest("day=d1", 1), ingest("day=d1", 2)];
    assert_eq!(new, [vec![1], vec![2], vec![], vec![3]]);
    let aliases: Vec<_> = test.state.catalog().aliases_of(&id("raw")).collect();
    assert_eq!(aliases, [("d1", 3), ("d2", 2)]);
}

#[test]
fn publication_of_an_older_job_leaves_the_alias_of_a_newer_one() {
    let mut test = TestState::with_worker(0);
    let file = format!("date: 2026-12-01\n{INGEST}");
    let [first, wrong, equal, newest] = [(); 4].map(|()| submit(&mut test, &file, &["day=2026-12-01"]));
    assert_eq!(run(&mut test, at(first, 0, 0), 1), [1]);
    // The newest job adds no version, and still claims the alias.
    for (job, content) in [(newest, 1), (wrong, 2), (equal, 1)] {
        run(&mut test, at(job, 0, 0), content);
    }
    assert_eq!((numbers(&test), latest(&test), alias(&test, "2026-12-01")), (vec![1, 2], 1, 1));
    assert_eq!(test.job_state(wrong), "succeeded");
    let job = |id: u64| test.state.job(JobId(id)).expect("a job");
    let reason = "raw@2026-12-01 has the result of the newer job 4";
    assert_eq!(job(wrong).notes[0].text, format!("2.a.out is published without its alias: {reason}"));
    assert_eq!(test.state.superseded(job(wrong)).as_deref(), Some(reason));
    for id in [first, equal, newest] {
        assert!(job(id).notes.is_empty() && test.state.superseded(job(id)).is_none());
    }
}

#[test]
fn pinned_input_whose_alias_has_moved_gets_a_warning() {
    let mut test = TestState::new();
    put(&mut test, 1, Some("prod"));
    let spec = pinned(&test, "tasks: {a: {run: x, inputs: {a: raw@prod, b: raw@1}}}", &[]);
    assert!(test.state.moved_inputs(&spec, JobId(0)).is_empty());
    put(&mut test, 2, Some("prod"));
    let warnings = test.state.moved_inputs(&spec, JobId(0));
    assert!(warnings.len() == 1 && warnings.iter().all(|text| text.contains("raw@prod is now raw@2")));
}

#[test]
fn publication_needs_the_current_token_and_outlives_its_job() {
    let mut test = TestState::with_worker(0);
    let index = at(submit(&mut test, INGEST, &[]), 0, 0);
    let stale = test.place(index, &[]).expect("placed");
    test.end(stale, index, Outcome::Fenced);
    let current = test.place(index, &[]).expect("placed again");
    assert!(succeed(&mut test, stale, index, 1).is_empty() && numbers(&test).is_empty());
    assert_eq!(succeed(&mut test, current, index, 2), [1]);
    test.tick = 10;
    test.retire(Tick(10));
    assert!(test.state.job(JobId(1)).is_none());
    let (_, version) = test.state.catalog().select(&id("raw"), &Selector::Latest).expect("a version");
    let origin = version.origin.as_ref().expect("an origin");
    assert_eq!((version.manifest, origin.attempt), (BlobId([2; 32]), Some((2, Token(current)))));
    assert_eq!(origin.params["day"], "d1");
}

#[test]
fn retention_spares_aliases_inputs_of_live_jobs_and_the_newest_version() {
    let mut test = TestState::with_worker(0);
    put(&mut test, 1, Some("prod"));
    put(&mut test, 2, None);
    let job = submit(&mut test, TRAIN, &[]);
    put(&mut test, 3, None);
    put(&mut test, 4, None);
    let keep = CatalogChange::Keep(Retention { versions: Some(1), ..Retention::default() });
    assert_eq!(change(&mut test, keep), Reply::Changed { indices: 1 });
    for refused in [1, 2].map(|number| CatalogChange::DeleteVersion { number }) {
        assert_eq!(code(&change(&mut test, refused)), "ARTIFACT_IN_USE");
    }
    assert_eq!(code(&change(&mut test, CatalogChange::DeleteAll)), "ARTIFACT_IN_USE");
    assert_eq!(numbers(&test), [1, 2, 4]);
    let request = test.request();
    test.apply(Command::Cancel { request, target: whole(job) });
    test.retire(Tick(0));
    assert_eq!(numbers(&test), [1, 4]);
    change(&mut test, CatalogChange::SetAlias { alias: "prod".into(), to: Selector::Latest });
    assert_eq!(numbers(&test), [4]);
}

#[test]
fn retention_by_size_and_age_deletes_the_oldest_versions() {
    let mut test = TestState::new();
    for content in 1..=4 {
        test.tick = u64::from(content) * 100;
        put(&mut test, content, None);
    }
    change(&mut test, CatalogChange::Keep(Retention { bytes: Some(30), age_ms: Some(250), versions: None }));
    assert_eq!(numbers(&test), [2, 3, 4]);
    test.tick = 500;
    test.retire(Tick(0));
    assert_eq!(numbers(&test), [3, 4]);
}

#[test]
fn submission_is_refused_if_its_version_was_deleted_after_the_pinning() {
    let mut test = TestState::new();
    put(&mut test, 1, None);
    let spec = pinned(&test, TRAIN, &[]);
    change(&mut test, CatalogChange::DeleteAll);
    assert_eq!(put(&mut test, 1, None), Reply::ArtifactVersion { number: 2, is_new: true });
    assert_eq!(code(&submit_spec(&mut test, &spec)), "ARTIFACT_NOT_FOUND");
}

#[test]
fn lineage_leads_through_jobs_that_are_forgotten() {
    let mut test = TestState::with_worker(0);
    let ingest = submit(&mut test, INGEST, &[]);
    run(&mut test, at(ingest, 0, 0), 1);
    let train = submit(&mut test, TRAIN, &[]);
    run(&mut test, at(train, 0, 0), 2);
    run(&mut test, at(train, 1, 0), 3);
    let chain = ["1.a", "1.a.out", "raw@1", "2.clean", "2.clean.out", "2.fit", "2.fit.out", "model@1"];
    for before in [0, 10] {
        test.tick = before;
        test.retire(Tick(before));
        let doc = Sources::of(&test.state, "default").lineage(&Root::Version("raw@1".into()));
        let nodes: Vec<(&str, i32)> = doc.nodes.iter().map(|node| (&*node.id, node.depth)).collect();
        assert_eq!(nodes, chain.into_iter().zip(-2..).collect::<Vec<_>>());
        assert_eq!((doc.edges.len(), doc.truncated), (7, false));
    }
    assert_eq!(test.state.jobs().count(), 0);
    let elsewhere = Sources::of(&test.state, "vision").lineage(&Root::Version("raw@1".into()));
    assert!(elsewhere.edges.is_empty());
}

#[test]
fn lineage_of_a_version_has_the_readers_of_its_output() {
    let file = "tasks:
  clean: {run: x, outputs: {out: {path: o, publish: raw}}}
  fit: {run: x, inputs: {data: clean.out}, outputs: {out: {path: o, publish: model}}}";
    let mut test = TestState::with_worker(0);
    let job = submit(&mut test, file, &[]);
    run(&mut test, at(job, 0, 0), 1);
    run(&mut test, at(job, 1, 0), 2);
    for before in [0, 10] {
        test.tick = before;
        test.retire(Tick(before));
        for (root, other, depth) in [("raw@1", "model@1", 3), ("model@1", "raw@1", -3)] {
            let doc = Sources::of(&test.state, "default").lineage(&Root::Version(root.into()));
            assert_eq!(doc.nodes.iter().find(|node| node.id == other).map(|node| node.depth), Some(depth));
        }
    }
}

#[test]
fn lineage_links_an_output_to_the_version_that_it_repeats() {
    let file = "tasks:
  clean: {run: x, outputs: {out: {path: o, publish: raw}}}
  fit: {run: x, inputs: {data: clean.out}, outputs: {out: {path: o, publish: model}}}";
    let mut test = TestState::with_worker(0);
    // More repeats of the data than it records, then other data that gives the last model again.
    let last = REPEATS_MAX as u8 + 3;
    for (data, model) in (1..=last).map(|model| (0, model)).chain([(1, last)]) {
        let job = submit(&mut test, file, &[]);
        run(&mut test, at(job, 0, 0), data);
        run(&mut test, at(job, 1, 0), model);
    }
    for before in [0, 10] {
        test.tick = before;
        test.retire(Tick(before));
        let found = |root: &str, prefix: &str| {
            let doc = Sources::of(&test.state, "default").lineage(&Root::Version(root.into()));
            doc.nodes.iter().filter(|node| node.id.starts_with(prefix)).count()
        };
        assert_eq!([found("raw@1", "model@"), found("raw@2", "model@")], [usize::from(last), 1]);
        assert_eq!([found("model@2", "raw@1"), found(&format!("model@{last}"), "raw@")], [1, 2]);
    }
}

#[test]
fn alias_of_a_user_stays_and_the_slow_job_adds_its_version() {
    for is_upload in [true, false] {
        let mut test = TestState::with_worker(0);
        put(&mut test, 1, None);
        let slow = [true, false].map(|it| submit(&mut test, &format!("strict: {it}\n{INGEST}"), &[]));
        if is_upload {
            put(&mut test, 1, Some("d1"));
        } else {
            change(&mut test, CatalogChange::SetAlias { alias: "d1".into(), to: Selector::Latest });
        }
        for (job, content) in slow.into_iter().zip([2, 3]) {
            assert_eq!(run(&mut test, at(job, 0, 0), content), [u64::from(content)]);
            assert_eq!(test.state.job(JobId(job)).expect("a job").success_text(), "succeeded");
        }
        assert_eq!(alias(&test, "d1"), 1);
        assert!(test.state.why_withheld(&id("raw"), 3).is_some());
        // The same content gets a version of its own, which starts the runs of its triggers.
        let later = submit(&mut test, INGEST, &[]);
        assert_eq!(run(&mut test, at(later, 0, 0), 3), [4]);
        assert_eq!((alias(&test, "d1"), test.state.why_withheld(&id("raw"), 4)), (4, None));
    }
}

#[test]
fn alias_stays_with_the_later_date_in_any_order_of_the_jobs() {
    let days = ["2026-06-01", "2027-01-03"];
    for (submitted, ended) in [([0, 1], [0, 1]), ([0, 1], [1, 0]), ([1, 0], [0, 1]), ([1, 0], [1, 0])] {
        let mut test = TestState::with_worker(0);
        let mut jobs = [0; 2];
        for n in submitted {
            jobs[n] = submit(&mut test, &format!("date: {}\n{INGEST}", days[n]), &[]);
        }
        for n in ended {
            assert_eq!(run(&mut test, at(jobs[n], 0, 0), [1, 2][n]).len(), 1);
        }
        let january = if ended[0] == 1 { 1 } else { 2 };
        assert_eq!((alias(&test, "d1"), latest(&test)), (january, january), "{submitted:?} {ended:?}");
        let correction = submit(&mut test, &format!("date: {}\n{INGEST}", days[1]), &[]);
        run(&mut test, at(correction, 0, 0), 3);
        assert_eq!(alias(&test, "d1"), 3);
    }
}

/// Runs a job for this day that publishes as `name`. Returns the number of its notes.
fn publish_for(test: &mut TestState, name: &str, day: &str, content: u8) -> usize {
    let file = INGEST.replace("raw@{{ params.day }}", name);
    let job = submit(test, &format!("date: {day}\n{file}"), &[]);
    run(test, at(job, 0, 0), content);
    test.state.job(JobId(job)).expect("a job").notes.len()
}

#[test]
fn rollback_of_an_alias_stays_until_a_newer_date() {
    let mut test = TestState::with_worker(0);
    publish_for(&mut test, "raw@prod", "2027-01-03", 1);
    publish_for(&mut test, "raw@prod", "2027-01-04", 2);
    change(&mut test, CatalogChange::SetAlias { alias: "prod".into(), to: Selector::Number(1) });
    change(&mut test, CatalogChange::Keep(Retention { versions: Some(1), ..Retention::default() }));
    for content in [2, 3] {
        assert_eq!((publish_for(&mut test, "raw@prod", "2027-01-04", content), alias(&test, "prod")), (1, 1));
    }
    publish_for(&mut test, "raw@staging", "2027-01-05", 4);
    assert_eq!((publish_for(&mut test, "raw@prod", "2027-01-05", 4), alias(&test, "prod")), (0, 6));
}

#[test]
fn latest_stays_on_a_hotfix_until_a_newer_date() {
    for (name, hotfix, days) in [
        ("raw@prod", Some("prod"), ["2027-01-04", "2027-01-05"]),
        ("raw", None, ["2027-01-04", "2027-01-04"]),
    ] {
        let mut test = TestState::with_worker(0);
        // 2027-01-06
        test.wall = Wall(1_799_193_600_000);
        publish_for(&mut test, name, "2027-01-04", 1);
        put(&mut test, 2, hotfix);
        change(&mut test, CatalogChange::Keep(Retention { versions: Some(1), ..Retention::default() }));
        for (day, content) in days.into_iter().zip([3, 4]) {
            publish_for(&mut test, name, day, content);
            assert_eq!(latest(&test), 2, "{name} {day}");
        }
        publish_for(&mut test, name, "2027-01-06", 5);
        assert_eq!(latest(&test), 5, "{name}");
    }
}

#[test]
fn backfill_leaves_the_alias_on_a_hotfix_and_on_a_rollback() {
    let run_for = |test: &mut TestState, day: &str, content: u8| publish_for(test, "raw@d1", day, content);
    for (chosen, old_days) in [(3, ["2026-07-01", "2026-12-20"]), (1, ["2026-05-01", "2026-07-01"])] {
        let mut test = TestState::with_worker(0);
        // 2027-01-05
        test.wall = Wall(1_799_107_200_000);
        run_for(&mut test, "2026-06-01", 1);
        run_for(&mut test, "2026-12-01", 2);
        put(&mut test, 3, None);
        change(&mut test, CatalogChange::SetAlias { alias: "d1".into(), to: Selector::Number(chosen) });
        for (day, content) in old_days.into_iter().zip([4, 5]) {
            assert_eq!((run_for(&mut test, day, content), alias(&test, "d1")), (1, chosen), "{day}");
        }
        assert_eq!((run_for(&mut test, "2027-01-05", 6), alias(&test, "d1")), (0, 6));
    }
}

#[test]
fn input_that_is_pinned_too_early_and_alias_of_an_array_get_a_warning() {
    let mut test = TestState::with_worker(0);
    put(&mut test, 1, Some("d1"));
    submit(&mut test, INGEST, &[]);
    for (head, task, part) in [
        ("", "needs: [a], inputs: {x: raw@d1}", "write a.out"),
        ("", "needs: [a], inputs: {x: raw@1}", ""),
        ("", "inputs: {old: raw@d1, new: a.out}", ""),
        ("", "inputs: {x: raw@d1}", ""),
        ("after: [{job: 1}]", "inputs: {x: raw@latest}", "job 1 will publish"),
        ("", "array: 0-1, outputs: {o: {path: o, publish: m@p}}", "several indices"),
        ("", "array: 0-1, outputs: {o: {path: o, publish: 'm@p{{ index }}'}}", ""),
    ] {
        let first = "a: {run: x, outputs: {out: {path: o, publish: raw@d1}}}";
        let spec = pinned(&test, &format!("{head}\ntasks: {{{first}, b: {{run: x, {task}}}}}"), &[]);
        let found = test.state.artifact_warnings(&spec).concat();
        assert!(found.contains(part) && found.is_empty() == part.is_empty(), "{task}: {found}");
    }
}

#[test]
fn date_after_tomorrow_is_refused() {
    let test = TestState::new();
    // 2027-01-05
    let now_ms = 1_799_107_200_000;
    for (date, is_valid) in [
        ("2072-01-04", false),
        ("2027-06-05", false),
        ("2027-01-07", false),
        ("2027-01-06", true),
        ("2026-06-01", true),
    ] {
        let dated = pinned(&test, &format!("date: {date}\n{INGEST}"), &[]);
        let named = pinned(&test, &INGEST.replace("{{ params.day }}", date), &[]);
        for spec in [dated, named] {
            assert_eq!(crate::State::check_dates(&spec, now_ms).is_ok(), is_valid, "{date}");
        }
    }
    // At noon in UTC, the 6th has begun in New Zealand.
    assert_eq!(crate::State::check_date("2027-01-07T23:00", now_ms + 12 * 3_600_000), Ok(()));
    assert_eq!(crate::State::check_date("for-2072-01-04", now_ms), Ok(()));
}

#[test]
fn latest_is_the_newest_date_or_a_later_version_without_one() {
    let mut test = TestState::new();
    for (content, date, expected) in [
        (1, None, 1),
        (2, Some("2026-12-01"), 2),
        (3, Some("2026-06-01"), 2),
        // The content of the last version is not that of `latest`.
        (3, None, 4),
        (5, Some("2026-07-01"), 4),
        (6, Some("2026-12-01"), 6),
        (7, Some("2026-08-01"), 6),
    ] {
        put(&mut test, content, date);
        assert_eq!((latest(&test), alias(&test, "latest-date")), (expected, expected), "{content} {date:?}");
    }
    change(&mut test, CatalogChange::SetAlias { alias: "prod".into(), to: Selector::Latest });
    assert_eq!(alias(&test, "prod"), 6);
    change(&mut test, CatalogChange::SetAlias { alias: "2026-12-01".into(), to: Selector::Number(2) });
    change(&mut test, CatalogChange::DeleteVersion { number: 4 });
    assert_eq!(latest(&test), 2);
}

#[test]
fn latest_follows_the_dates_of_jobs_and_outlasts_the_retention() {
    let mut test = TestState::with_worker(0);
    for (content, day) in (1..).zip(["2026-12-01", "2026-11-01", "2026-06-01", "2026-07-01"]) {
        let file =
            format!("date: {day}\ntasks: {{a: {{run: x, outputs: {{out: {{path: o, publish: raw}}}}}}}}");
        assert!(test.state.artifact_warnings(&pinned(&test, &file, &[])).is_empty());
        let job = submit(&mut test, &file, &[]);
        run(&mut test, at(job, 0, 0), content);
    }
    for (most, kept) in [(3, vec![1, 2, 4]), (1, vec![1, 4])] {
        change(&mut test, CatalogChange::Keep(Retention { versions: Some(most), ..Retention::default() }));
        assert_eq!((latest(&test), numbers(&test)), (1, kept));
    }
}

#[test]
fn latest_and_aliases_keep_their_old_rules_during_an_upgrade() {
    let mut test = TestState::new();
    test.apply(Command::Bootstrap { version: BASELINE });
    test.register("w1", 0, "a", &[]);
    let job = submit(&mut test, &format!("strict: true\n{INGEST}"), &[]);
    put(&mut test, 1, Some("d1"));
    assert!(run(&mut test, at(job, 0, 0), 2).is_empty());
    assert_eq!(test.job_state(job), "failed");
    put(&mut test, 2, Some("2026-12-01"));
    put(&mut test, 3, Some("2026-06-01"));
    assert_eq!((latest(&test), alias(&test, "latest-date")), (3, 2));
    let warnings = test.state.artifact_warnings(&pinned(&test, TRAIN, &[]));
    assert!(warnings[0].starts_with("raw@latest is of 2026-06-01"), "{warnings:?}");
}

#[test]
fn waiting_input_is_pinned_and_protected_when_it_arrives_in_time() {
    let mut test = TestState::with_worker(0);
    let file = |wait| format!("tasks: {{a: {{run: x, inputs: {{d: {{from: raw@latest, wait: {wait}}}}}}}}}");
    let jobs = ["1s", "1h"].map(|wait| submit(&mut test, &file(wait), &[]));
    test.tick += 1_000;
    test.apply(Command::Settle);
    put(&mut test, 1, None);
    let stage = |job| Some(test.state.job(JobId(job))?.common(TaskNo(0)).own_late()?.stage.clone());
    assert_eq!(jobs.map(stage), [Some(Stage::Missed("d".into())), Some(Stage::Settled)]);
    assert_ne!(code(&change(&mut test, CatalogChange::DeleteVersion { number: 1 })), "");
}

#[test]
fn late_input_with_an_incomplete_version_is_a_flaw() {
    for (rule, is_optional) in [("wait: 1h", false), ("optional: true", true)] {
        let mut test = TestState::with_worker(0);
        let maker = at(submit(&mut test, &format!("strict: false\n{INGEST}"), &[]), 0, 0);
        let token = Token(test.place(maker, &[]).expect("placed"));
        let mut artifacts = output(1);
        artifacts[0].lacks = Some("x".into());
        let kind =
            ReportKind::Ended { outcome: Outcome::Exit(0), artifacts, ran_ms: 5, remnants: Vec::new() };
        test.report(1, Report { token, rank: 0, at: maker, kind });
        let file = format!("tasks: {{a: {{run: x, inputs: {{d: {{from: raw@latest, {rule}}}}}}}}}");
        let reader = JobId(submit(&mut test, &file, &[]));
        let found = test.state.incomplete_inputs(test.state.job(reader).expect("a job").common(TaskNo(0)));
        let found: Vec<_> =
            found.iter().map(|(flaw, is_optional)| (flaw.to_string(), *is_optional)).collect();
        assert_eq!(found, [("input \"d\" is missing a part: raw@1 lacks x".to_owned(), is_optional)]);
    }
}

#[test]
fn strict_group_publishes_only_a_success_that_its_verdict_keeps() {
    let file = "strict: true
groups: {g: {tasks: [data, fit], ends_with: fit}}
tasks: {data: {run: x}, fit: {run: x, outputs: {out: {path: o, publish: model}}}}";
    // The server has raised an exception 1 s before the exit of the trainer, or has handled one long ago.
    for (error_age_ms, is_published) in [(1_000, false), (50_000, true)] {
        let mut test = TestState::with_worker(0);
        let job = submit(&mut test, file, &[]);
        let placements = [0, 1].map(|no| Placement::single(at(job, no, 0), Seat::whole(WorkerId(1), &[])));
        test.apply(Command::ApplyPlan { placements: placements.to_vec() });
        test.tick += 100_000;
        let mut end = |no, outcome, artifacts, failure| {
            let at = at(job, no, 0);
            let token = test.state.attempt_of(at).expect("live").token;
            let kind = ReportKind::Ended {
                outcome,
                artifacts,
                ran_ms: 5,
                remnants: vec![Remnant::Failure(failure)],
            };
            let events = test.report(1, Report { token, rank: 0, at, kind }).events;
            events.iter().any(|event| matches!(event, Event::ArtifactPublished { .. }))
        };
        assert!(!end(1, Outcome::Exit(0), output(1), RankFailure::new(0, FailureKind::Left, 0)));
        let error = RankFailure::new(0, FailureKind::UncaughtThenStopped, error_age_ms);
        assert_eq!(end(0, Outcome::Signal(15), Vec::new(), error), is_published);
    }
}
