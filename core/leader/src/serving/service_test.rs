//! Tests of services: deployments, rollouts and replicas. The tests take the place of the leader.

use crate::serving::table;
use muster_expr::template::Renderer;
use muster_job_file::{Format, load};
use muster_model::access::grants::AccessChange;
use muster_model::access::owner::{Object, SharingChange};
use muster_model::artifacts::artifact::Artifact;
use muster_model::artifacts::blob::BlobId;
use muster_model::automation::notify::NotifyChange;
use muster_model::command::{Command, Report, ReportKind};
use muster_model::ids::{JobId, TaskNo, Token};
use muster_model::jobs::attempt::{Outcome, StopReason};
use muster_model::jobs::job_spec::JobSpec;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::queues::queue::{QueueChange, QueueSetting};
use muster_model::reply::{Rejection, Reply};
use muster_model::services::service::{
    Doubt, Health, Phase, REVISIONS_KEPT, Revision, RevisionOutcome, Service, ServiceChange, ServiceId, Step,
};
use muster_model::services::service_rows::ServiceFault;
use muster_model::time::{Tick, Wall};
use muster_scheduler::Reasons;
use muster_state::test_state::{TestState, at, whole};

const PLAIN: &str = "tasks: {s: {run: x, service: {auth: none}}}";

fn id() -> ServiceId {
    ServiceId { namespace: "default".to_owned(), name: "digits".to_owned() }
}

fn spec(text: &str) -> JobSpec {
    load(text.as_bytes(), Format::Yaml, "digits.yaml", &[] as &[&str]).expect("valid").1.spec
}

struct Test(TestState);

impl Test {
    fn new() -> Self {
        Self(TestState::with_worker(0))
    }

    fn try_submit(&mut self, spec: &JobSpec) -> Reply {
        let (request, spec) = (self.0.request(), SpecBytes::encode(spec));
        self.0.apply(Command::Submit { request, spec, parts: 0, forecast_micro_usd: None }).reply
    }

    fn submit(&mut self, text: &str) -> u64 {
        assert!(matches!(self.try_submit(&spec(text)), Reply::Submitted { .. }));
        self.0.state.last_job().0
    }

    fn change(&mut self, change: ServiceChange) -> Reply {
        self.0.apply(Command::ChangeService { request: None, id: id(), change: Box::new(change) }).reply
    }

    fn step(&mut self, step: Step) {
        let based_on = self.service().generation;
        assert_eq!(self.change(ServiceChange::Steps { based_on, steps: vec![step] }), Reply::Done);
    }

    /// Deploys and promotes a revision.
    fn promote(&mut self) {
        self.submit(PLAIN);
        self.step(Step::Promote);
    }

    /// Starts a replica of revision 1 on the worker. Returns its job and token.
    fn replica(&mut self) -> (u64, u64) {
        self.replica_of(1)
    }

    fn replica_of(&mut self, revision: u32) -> (u64, u64) {
        self.step(Step::Start { revision, count: 1 });
        let job = self.0.state.last_job().0;
        let token = self.0.place(at(job, 0, 0), &[]).expect("placed");
        self.ready(job, token);
        (job, token)
    }

    fn ready(&mut self, job: u64, token: u64) {
        let kind =
            ReportKind::Health(Health::Ready { address: "w1:8000".to_owned(), doubt: None, access: None });
        self.0.report(1, Report { token: Token(token), rank: 0, at: at(job, 0, 0), kind });
    }

    fn service(&self) -> &Service {
        self.0.state.service(&id()).expect("a service")
    }

    fn revision(&self, number: u32) -> &Revision {
        self.0.state.revision(&id(), number).expect("a revision")
    }

    fn reason(&self, job: u64) -> String {
        let state = &self.0.state;
        Reasons::new(state, Tick(0)).of_job(state.job(JobId(job)).expect("a job")).unwrap_or_default()
    }
}

#[test]
fn service_task_waits_for_its_rollout_and_succeeds_with_it() {
    let mut test = Test::new();
    let job = test.submit(PLAIN);
    assert_eq!(test.0.place(at(job, 0, 0), &[]), None);
    let (replica, _) = test.replica();
    assert_eq!(test.reason(job), "waits for the rollout of service digits: 1 of 1 new replicas are ready");
    assert_eq!(test.0.state.endpoints(&id()).len(), 1);

    test.step(Step::Promote);

    assert_eq!((test.0.job_state(job), test.0.job_state(replica)), ("succeeded", "running"));
    assert_eq!((test.service().stable, &test.revision(1).verdict), (Some(1), &RevisionOutcome::Promoted));
}

#[test]
fn open_port_of_a_replica_with_keys_is_told_and_is_a_fault_unless_chosen() {
    use muster_model::services::access::{OPEN_PORTS_LABEL, PortAccess};
    let (not_root, chosen) = ("cgroup2 none not root", "cgroup2 none as configured");
    let text = "service digits needs a key, but its port on worker w1 is open";
    for (isolation, admits_all, auth, address, expected) in [
        (not_root, false, "key", "127.0.0.1:8000", (true, true)),
        (not_root, true, "key", "w1:8000", (true, false)),
        (not_root, false, "none", "w1:8000", (false, false)),
        (chosen, false, "key", "w1:8000", (true, false)),
        (chosen, false, "key", "127.0.0.1:8000", (false, false)),
        ("cgroup2 sandbox", true, "key", "w1:8000", (true, false)),
        ("cgroup2 sandbox", false, "key", "w1:8000", (false, false)),
    ] {
        let mut test = Test(TestState::new());
        let mut spec = Box::new(muster_state::test_state::worker_spec("w1", 8, 0));
        spec.isolation = isolation.to_owned();
        spec.labels.extend(admits_all.then(|| (OPEN_PORTS_LABEL.to_owned(), "true".to_owned())));
        let access =
            spec.closes_ports().then(|| Box::new(PortAccess { pass: "p".to_owned(), metrics: None }));
        let incarnation = muster_model::workers::worker::Incarnation("a".to_owned());
        test.0.apply(Command::Register { spec, incarnation, held: Vec::new() });
        test.submit(&PLAIN.replace("none", auth));
        test.step(Step::Start { revision: 1, count: 1 });
        let replica = at(test.0.state.last_job().0, 0, 0);
        let token = Token(test.0.place(replica, &[]).expect("placed"));
        let kind = ReportKind::Health(Health::Ready { address: address.to_owned(), doubt: None, access });
        test.0.report(1, Report { token, rank: 0, at: replica, kind });
        test.step(Step::Promote);

        let warning = super::open_services::warning(&test.0.state, &id());
        let faults = super::open_services::faults(&test.0.state, &|_| true);

        assert_eq!((warning.is_some(), !faults.is_empty()), expected, "{isolation} {auth} {address}");
        assert!(warning.iter().all(|it| it.starts_with(text)) && faults.iter().all(|it| it.text == text));
    }
}

#[test]
fn stop_of_a_lost_replica_is_stale_once_its_worker_is_back() {
    let mut test = Test::new();
    test.promote();
    let replica = JobId(test.replica().0);
    let worker = test.0.state.workers().next().expect("a worker").clone();
    let (spec, incarnation) = (Box::new(worker.spec), worker.incarnation);
    test.0.apply(Command::LoseWorker { worker: worker.id, incarnation: incarnation.clone() });
    let (based_on, steps) = (test.service().generation, vec![Step::Stop { replica, failure: None }]);
    test.0.apply(Command::Register { spec, incarnation, held: Vec::new() });
    let reply = test.change(ServiceChange::Steps { based_on, steps });
    assert_eq!(reply, Reply::Rejected(Rejection::Service(ServiceFault::Stale)));
    assert_eq!(test.0.state.endpoints(&id()).len(), 1);
}

#[test]
fn service_task_fails_with_the_reason_of_the_rollback() {
    let mut test = Test::new();
    let first = test.submit(PLAIN);
    let second = test.submit(PLAIN);
    test.step(Step::RollBack { reason: "too slow".to_owned() });

    assert_eq!(
        test.reason(first),
        "service digits: revision 1 was rolled back: revision 2 of job 2 has replaced it"
    );
    assert_eq!(test.reason(second), "service digits: revision 2 was rolled back: too slow");
}

#[test]
fn service_task_that_is_cancelled_rolls_back_and_can_be_rerun() {
    let mut test = Test::new();
    let job = test.submit(PLAIN);
    let request = test.0.request();
    test.0.apply(Command::Cancel { request, target: whole(job) });
    assert_eq!(
        test.revision(1).verdict,
        RevisionOutcome::RolledBack { reason: "job 1 was cancelled".to_owned() }
    );

    let request = test.0.request();
    test.0.apply(Command::Rerun { request, target: whole(job) });

    assert_eq!(test.service().rollout.as_ref().map(|rollout| rollout.to), Some(2));
}

#[test]
fn service_task_deploys_only_after_its_release_and_approval() {
    let mut test = Test::new();
    let (request, spec) =
        (test.0.request(), spec("tasks: {s: {run: x, service: {}, approve: {by: [operator]}}}"));
    let spec = SpecBytes::encode(&spec);
    test.0.apply(Command::SubmitHeld { request, spec, parts: 0, forecast_micro_usd: None });
    let (job, task, comment) = (JobId(1), TaskNo(0), String::new());
    let change = Box::new(NotifyChange::Answer { job, task, asked: None, approves: true, comment });
    test.0.apply(Command::ChangeNotify { request: None, change });
    assert_eq!(test.0.state.services().count(), 0);

    let request = test.0.request();
    test.0.apply(Command::Release { request, target: whole(1) });

    assert!(test.0.state.revision_job(&id(), 1).expect("deployed").commons[0].approval.is_none());
}

#[test]
fn replica_has_its_inputs_and_templates_after_the_deploying_job_is_removed() {
    let mut test = Test::new();
    let job = test.submit(
        "tasks: {t: {run: x, outputs: {m: {path: m}}},
  s: {run: 'serve {{ job.id }} {{ job.name }}', inputs: {model: t.m}, service: {}}}",
    );
    let (token, manifest) = (test.0.place(at(job, 0, 0), &[]).expect("placed"), BlobId::of(b"model"));
    let artifacts =
        vec![Artifact { name: "m".to_owned(), manifest, size: 5, lacks: None, items: Default::default() }];
    let kind = ReportKind::Ended { outcome: Outcome::Exit(0), artifacts, ran_ms: 5, remnants: Vec::new() };
    test.0.report(1, Report { token: Token(token), rank: 0, at: at(job, 0, 0), kind });
    test.step(Step::Promote);
    test.0.tick = 10;
    test.0.retire(Tick(5));
    assert!(test.0.state.job(JobId(job)).is_none());

    let (replica, _) = test.replica();

    let live = test.0.state.full_delta().live.remove(0).1.expect("live");
    assert_eq!((live.inputs[0].name.as_str(), &live.inputs[0].manifests), ("model", &vec![(0, manifest)]));
    let spec = &test.0.state.job(JobId(replica)).expect("a job").spec;
    let rendered = Renderer::new().render(spec, JobId(replica), TaskNo(0), 0).expect("valid");
    assert_eq!(
        (rendered.run.typed().as_str(), spec.name.as_str(), spec.priority),
        ("serve 1 digits", "digits-r1", 75)
    );
    assert!(rendered.env.keys().all(|name| !name.starts_with("MUSTER_DEPLOY")));
    assert_eq!(SpecBytes::encode(spec).decode().as_ref(), Ok(&**spec));
}

#[test]
fn replica_that_ends_by_itself_is_a_failure_of_its_revision() {
    for (outcome, cause) in [
        (Outcome::Exit(3), "replica 2 exited with code 3"),
        (Outcome::Oom, "replica 2 ran out of memory"),
        (
            Outcome::Exit(0),
            "replica 2 exited with code 0, but a server has to stay in the foreground (no `&`, no daemon mode)",
        ),
    ] {
        let mut test = Test::new();
        test.promote();
        let (job, token) = test.replica();

        test.0.end(token, at(job, 0, 0), outcome);

        assert_eq!(test.revision(1).last_failure.as_ref().map(|(_, text)| text.as_str()), Some(cause));
        assert_eq!((test.revision(1).failures, test.0.state.replicas(&id()).count()), (1, 0));
    }
}

#[test]
fn replica_that_is_evicted_loses_its_health_and_is_no_failure() {
    let mut test = Test::new();
    test.promote();
    let (job, token) = test.replica();
    test.0.apply(Command::Stop { tokens: vec![Token(token)], reason: StopReason::Hold });
    assert!(test.0.state.endpoints(&id()).is_empty());

    test.0.end(token, at(job, 0, 0), Outcome::Signal(15));
    test.ready(job, token);

    assert_eq!(test.0.state.replica(JobId(job)).map(|replica| &replica.health), Some(&None));
    assert_eq!(test.revision(1).failures, 0);
}

#[test]
fn replica_has_no_events_and_cannot_be_rerun_or_forged() {
    let mut test = Test::new();
    test.promote();
    let last_event = test.0.state.notify.head.last_event;
    let (job, token) = test.replica();
    test.step(Step::Stop { replica: JobId(job), failure: None });
    test.0.end(token, at(job, 0, 0), Outcome::Exit(0));
    assert_eq!((test.0.state.notify.head.last_event, test.revision(1).failures), (last_event, 0));

    let request = test.0.request();
    let rerun = test.0.apply(Command::Rerun { request, target: whole(job) }).reply;
    let copy = test.0.state.revision_job(&id(), 1).expect("kept").clone();

    for reply in [rerun, test.try_submit(&copy)] {
        assert!(matches!(reply, Reply::Rejected(Rejection::Unchangeable { .. })), "{reply:?}");
    }
}

#[test]
fn replica_that_its_queue_refuses_leaves_the_reason() {
    let mut test = Test::new();
    test.promote();
    let settings = vec![QueueSetting::UserJobs(Some(2)), QueueSetting::Priorities(Some((0, 60)))];
    let (request, change) =
        (test.0.request(), Box::new(QueueChange::Set { queue: "default".to_owned(), settings }));
    test.0.apply(Command::ChangeQueue { request, change });

    test.step(Step::Start { revision: 1, count: 5 });

    assert_eq!(test.0.state.replicas(&id()).count(), 2);
    assert!(test.revision(1).last_failure.as_ref().is_some_and(|(_, why)| why.contains("no replica can be")));
}

#[test]
fn service_rejects_steps_of_an_older_generation() {
    let mut test = Test::new();
    test.submit(PLAIN);
    let based_on = test.service().generation;
    test.replica();

    let reply = test.change(ServiceChange::Steps { based_on, steps: vec![Step::Promote] });

    assert_eq!(reply, Reply::Rejected(Rejection::Service(ServiceFault::Stale)));
}

#[test]
fn service_rollback_skips_what_was_rolled_back_before() {
    let mut test = Test::new();
    test.promote();
    for _ in 0..2 {
        test.promote();
        test.change(ServiceChange::RollBack { revision: None, reason: "bad".to_owned() });
        test.step(Step::Promote);
        assert_eq!(test.service().stable, Some(1));
    }
    assert_eq!(test.revision(3).verdict, RevisionOutcome::RolledBack { reason: "bad".to_owned() });
}

#[test]
fn service_keeps_its_last_two_stable_revisions_among_many_failed_ones() {
    let mut test = Test::new();
    test.promote();
    test.promote();
    for _ in 0..REVISIONS_KEPT + 2 {
        test.submit(PLAIN);
    }
    let kept: Vec<u32> = test.0.state.revisions(&id()).map(|(number, _)| number).collect();
    assert_eq!(kept, [1, 2, 7, 8, 9, 10, 11, 12, 13, 14]);
    assert_eq!(test.0.state.revision_jobs().count(), REVISIONS_KEPT);
}

#[test]
fn service_cannot_take_the_port_or_host_of_another_one() {
    let mut test = Test::new();
    test.submit("tasks: {s: {run: x, service: {gateway_port: 9000, hosts: a.example}}}");
    for (fields, why) in [
        ("gateway_port: 9000", "gateway_port 9000 belongs to service digits"),
        ("hosts: [A.example]", "host a.example belongs to service digits"),
    ] {
        let reply =
            test.try_submit(&spec(&format!("tasks: {{s: {{run: x, service: {{name: b, {fields}}}}}}}")));
        assert!(matches!(&reply, Reply::Rejected(found) if found.to_string() == why), "{reply:?}");
    }
}

#[test]
fn service_leaves_its_port_and_host_to_its_namespace_until_they_are_freed() {
    let mut test = Test::new();
    let change = AccessChange::SetNamespace { queue: "far".to_owned(), namespace: "speech".to_owned() };
    let request = test.0.request();
    test.0.apply(Command::ChangeAccess { request, change: Box::new(change) });
    for fields in ["gateway_port: 9000, hosts: a.example", "gateway_port: 9000"] {
        test.submit(&format!("tasks: {{s: {{run: x, service: {{{fields}}}}}}}"));
        test.step(Step::Promote);
    }
    test.change(ServiceChange::Delete);
    for (name, field, object) in
        [("a", "hosts: a.example", "host:a.example"), ("b", "gateway_port: 9000", "port:9000")]
    {
        let text = format!("tasks: {{s: {{run: x, service: {{name: {name}, {field}}}}}}}");
        let of_other = format!("queue: far\n{text}");
        let reply = test.try_submit(&spec(&of_other));
        assert!(
            matches!(&reply, Reply::Rejected(why) if why.to_string().contains("another namespace")),
            "{reply:?}"
        );
        test.submit(&text);
        let id = ServiceId { name: name.to_owned(), ..id() };
        test.0.apply(Command::ChangeService { request: None, id, change: Box::new(ServiceChange::Delete) });

        let object = Object::parse("default", object).expect("an object");
        let change = Box::new(SharingChange::Protect { object, is_protected: false, users: [].into() });
        let request = test.0.request();
        test.0.apply(Command::ChangeSharing { request, change });
        test.submit(&of_other);
    }
}

#[test]
fn service_needs_a_key_as_soon_as_a_revision_with_keys_can_answer() {
    for (deploy, phase, needs_key) in [
        ("{}", Phase::Rolling, true),
        ("{canary: {weight: 10}}", Phase::Canary, true),
        ("{shadow: {}}", Phase::Canary, false),
    ] {
        let mut test = Test::new();
        test.promote();
        test.replica();
        test.submit(&format!(
            "tasks: {{s: {{run: x, service: {{auth: key, paths: /a}}, deploy: {deploy}}}}}"
        ));
        assert!(!table::needs_key(&test.0.state, &id()), "{deploy}");
        test.step(Step::Start { revision: 2, count: 1 });
        let job = test.0.state.last_job().0;
        let token = test.0.place(at(job, 0, 0), &[]).expect("placed");
        test.ready(job, token);
        if test.service().rollout.as_ref().is_some_and(|rollout| rollout.phase != phase) {
            test.step(Step::Enter(phase));
        }
        assert_eq!(table::services(&test.0.state)[0].traffic.needs_key, needs_key, "{deploy}");
        assert_eq!(table::services(&test.0.state)[0].paths == ["/a"], needs_key, "{deploy}");
    }
}

#[test]
fn service_without_a_ruling_revision_has_no_port_or_host() {
    let mut test = Test::new();
    test.submit("tasks: {s: {run: x, service: {gateway_port: 9000, hosts: a.example}}}");
    assert_eq!(table::services(&test.0.state)[0].traffic.gateway_port, Some(9_000));
    test.step(Step::RollBack { reason: "it fails".to_owned() });
    let traffic = table::services(&test.0.state).remove(0).traffic;
    assert_eq!((traffic.gateway_port, traffic.hosts.len()), (None, 0));
}

#[test]
fn service_keeps_its_queue_in_its_namespace() {
    let move_queue = |test: &mut Test| {
        let change =
            AccessChange::SetNamespace { queue: "default".to_owned(), namespace: "vision".to_owned() };
        let request = test.0.request();
        test.0.apply(Command::ChangeAccess { request, change: Box::new(change) }).reply
    };
    let mut test = Test::new();
    test.promote();
    assert!(matches!(move_queue(&mut test), Reply::Rejected(Rejection::Unchangeable { .. })));
    test.change(ServiceChange::Delete);
    move_queue(&mut test);
    assert_eq!(test.0.state.access().namespace_of("default"), "vision");
}

#[test]
fn service_delete_stops_its_replicas_and_fails_its_task() {
    let mut test = Test::new();
    let job = test.submit(PLAIN);
    let (replica, token) = test.replica();

    test.change(ServiceChange::Delete);
    test.0.end(token, at(replica, 0, 0), Outcome::Exit(0));

    assert_eq!((test.0.job_state(job), test.0.job_state(replica)), ("failed", "cancelled"));
    assert!(test.0.state.services.keys().is_empty());
}

#[test]
fn service_from_a_backup_has_no_endpoints_of_the_old_cluster() {
    let mut test = Test::new();
    test.promote();
    test.replica();

    test.0.apply(Command::Restored);

    assert!(test.0.state.endpoints(&id()).is_empty());
    assert_eq!(test.service().stable, Some(1));
}

#[test]
fn deployment_of_an_older_job_displaces_no_newer_one() {
    let failed = Step::RollBack { reason: "bad".to_owned() };
    for (step, revisions) in [(Step::Promote, 1), (Step::Enter(Phase::Rolling), 1), (failed, 2)] {
        let mut test = Test::new();
        let old = test.submit("tasks: {t: {run: x}, s: {run: x, needs: [t], service: {}}}");
        let token = test.0.place(at(old, 0, 0), &[]).expect("placed");
        test.submit(PLAIN);
        test.step(step);

        test.0.end(token, at(old, 0, 0), Outcome::Exit(0));

        assert_eq!(test.0.state.revisions(&id()).count(), revisions);
        if revisions == 1 {
            let note = &test.0.state.job(JobId(old)).expect("a job").notes[0];
            assert_eq!(note.text, "1.s is not deployed: service digits has revision 1 of the newer job 2");
            assert_eq!(test.0.job_state(old), "succeeded");
        }
    }
}

#[test]
fn deployment_for_an_earlier_date_displaces_no_later_one() {
    for (live, date, why) in [
        ("date: 2026-12-01", "2026-06-01", Some("for a later date, 2026-12-01")),
        ("date: 2026-12-01", "2026-12-01", None),
        ("", "2026-06-01", Some("made at 2027-01-05")),
        ("", "2027-01-05", None),
    ] {
        let mut test = Test::new();
        // 2027-01-05
        test.0.wall = Wall(1_799_107_200_000);
        test.submit(&format!("{live}\n{PLAIN}"));
        test.step(Step::Promote);

        let job = test.submit(&format!("date: {date}\n{PLAIN}"));

        assert_eq!(test.service().rollout.is_none(), why.is_some(), "{live} {date}");
        if let Some(why) = why {
            let note = &test.0.state.job(JobId(job)).expect("a job").notes[0].text;
            assert!(note.starts_with(&format!("2.s is not deployed: service digits has revision 1 {why}")));
        }
    }
}

#[test]
fn rollback_of_a_user_stays_until_a_newer_date() {
    let back = || ServiceChange::RollBack { revision: None, reason: "bad".to_owned() };
    let to = |number| ServiceChange::RollOut { revision: Some(number) };
    for (changes, head, stays) in [
        (vec![back()], "date: 2027-01-04", true),
        (vec![back()], "date: 2027-01-03", true),
        (vec![to(1)], "date: 2027-01-04", true),
        (vec![back()], "date: 2027-01-05", false),
        (vec![back()], "", false),
        (vec![back(), to(2)], "date: 2027-01-04", false),
    ] {
        let mut test = Test::new();
        for day in ["2027-01-03", "2027-01-04"] {
            test.submit(&format!("date: {day}\n{PLAIN}"));
            test.step(Step::Promote);
        }
        for change in changes {
            assert_eq!(test.change(change), Reply::Done);
            test.step(Step::Promote);
        }

        let job = test.submit(&format!("{head}\n{PLAIN}"));

        let notes = &test.0.state.job(JobId(job)).expect("a job").notes;
        let is_told = notes.iter().any(|note| note.text.contains("a user's rollback of revision 2"));
        assert_eq!((test.service().rollout.is_none(), is_told), (stays, stays), "{head}");
    }
}

#[test]
fn date_deploys_again_after_an_automatic_rollback() {
    let mut test = Test::new();
    test.submit(&format!("date: 2027-01-03\n{PLAIN}"));
    test.step(Step::Promote);
    test.submit(&format!("date: 2027-01-04\n{PLAIN}"));
    test.step(Step::RollBack { reason: "no replica".to_owned() });

    let job = test.submit(&format!("date: 2027-01-04\n{PLAIN}"));

    assert_eq!(test.revision(3).job, JobId(job));
}

#[test]
fn deployment_for_a_later_date_displaces_that_of_a_newer_job() {
    let mut test = Test::new();
    let tasks = "tasks: {t: {run: x}, s: {run: x, needs: [t], service: {auth: none}}}";
    let december = test.submit(&format!("date: 2026-12-01\n{tasks}"));
    let token = test.0.place(at(december, 0, 0), &[]).expect("placed");
    test.submit(&format!("date: 2026-06-01\n{PLAIN}"));
    test.step(Step::Promote);

    test.0.end(token, at(december, 0, 0), Outcome::Exit(0));

    assert_eq!(test.revision(2).job, JobId(december));
}

#[test]
fn settle_begins_again_after_a_failed_check_but_not_after_a_slow_one() {
    for (doubt, restarts) in [(Doubt::Missed, true), (Doubt::Overdue, false)] {
        let mut test = Test::new();
        test.submit(PLAIN);
        let (job, token) = test.replica();
        test.0.tick = 2_000;
        let kind = ReportKind::Health(Health::Ready {
            address: "w1:8000".to_owned(),
            doubt: Some(doubt),
            access: None,
        });
        test.0.report(1, Report { token: Token(token), rank: 0, at: at(job, 0, 0), kind });
        assert_eq!(test.0.state.endpoints(&id()).len(), 1);

        test.ready(job, token);

        assert_eq!(test.0.state.replica(JobId(job)).map(|it| it.since >= Tick(2_000)), Some(restarts));
    }
}

#[test]
fn unhealthy_replica_is_named_in_the_table_until_it_drains() {
    let mut test = Test::new();
    test.promote();
    let (job, token) = test.replica();
    let unhealthy = Health::Unhealthy { detail: String::new(), is_refusing: false };
    for (health, expected) in [(unhealthy, vec![token]), (Health::Draining, Vec::new())] {
        let kind = ReportKind::Health(health);
        test.0.report(1, Report { token: Token(token), rank: 0, at: at(job, 0, 0), kind });
        let doc = table::services(&test.0.state).remove(0);
        assert_eq!((doc.endpoints.len(), doc.unhealthy), (0, expected));
    }
}

#[test]
fn rollback_keeps_its_target_unless_that_has_failed() {
    for (failure, target) in [(None, 2), (Some("deaf".to_owned()), 1)] {
        let mut test = Test::new();
        (0..3).for_each(|_| test.promote());
        test.change(ServiceChange::RollBack { revision: None, reason: "bad".to_owned() });
        test.step(Step::Start { revision: 2, count: 1 });
        let replica = test.0.state.last_job();
        test.step(Step::Stop { replica, failure });

        test.step(Step::RollBack { reason: "no progress".to_owned() });

        assert_eq!(test.0.state.stable_before(&id()), Some(target));
    }
}

#[test]
fn rolled_back_revision_gets_no_requests_beside_enough_good_replicas() {
    for (is_promoted, replicas, expected) in [(false, 2, 1), (true, 2, 1), (false, 3, 2), (true, 3, 2)] {
        let mut test = Test::new();
        test.promote();
        test.step(Step::Want { replicas, because: String::new() });
        test.submit(PLAIN);
        test.replica_of(2);
        test.step(if is_promoted { Step::Promote } else { Step::Enter(Phase::Rolling) });
        test.change(ServiceChange::RollBack { revision: None, reason: "bad".to_owned() });
        assert_eq!(table::services(&test.0.state)[0].endpoints.len(), 1);

        test.replica();
        test.step(Step::Enter(Phase::Rolling));

        let endpoints = table::services(&test.0.state).remove(0).endpoints;
        assert_eq!(endpoints.len(), expected);
        assert!(endpoints.iter().any(|it| it.revision == 1));
    }
}
