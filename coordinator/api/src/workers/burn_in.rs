//! The request for a burn-in, and the loop in which the leader runs its jobs. Out of scope: the decisions
//! (`burn_in` in `leader`).

use crate::jobs::logs::{LogItem, LogQuery};
use crate::service::{Service, changed};
use futures::future::try_join_all;
use muster_documents::BurnInDoc;
use muster_job_file::{Format, check, parse};
use muster_leader::burn_in::warnings::doubt;
use muster_leader::burn_in::{Group, Outcome, TOOLS, Trial, due};
use muster_model::command::{Command, Request};
use muster_model::ids::{IndexRef, JobId, TaskNo, WorkerId};
use muster_model::jobs::job_spec::JobSpec;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::reply::Reply;
use muster_model::workers::burn_in::{BurnInStep, Grade};
use muster_model::workers::worker::{Worker, WorkerState};
use muster_node::error::ApiError;
use muster_node::forward::InTerm;
use muster_proto::supervise;
use muster_raft::Role;
use muster_state::State;
use serde_json::{Map, Value, json};
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

/// Intervals between looks for waiting tests, and for the end of a turn.
const LOOK: Duration = Duration::from_millis(500);
const POLL: Duration = Duration::from_millis(50);
/// Looks for the first measurement of a worker, which sends one every 5 s.
const MEASUREMENT_LOOKS: u32 = 40;
/// Pause after an error, such as an outage of the store.
const AGAIN_AFTER: Duration = Duration::from_secs(30);
/// Maximum output of a rank that is read, in bytes.
const OUTPUT_MAX: usize = 1 << 20;

impl Service {
    /// `muster worker test`.
    pub(crate) async fn test_workers(&self, request: Request, names: &[String]) -> Result<u64, ApiError> {
        let mut workers = Vec::new();
        for name in names {
            let id = self.worker(name).await?;
            if let Some(why) = self.forward.read(|state| obstacle(state, state.worker(id)?)) {
                return Err(ApiError::BadRequest(format!("cannot test worker {name}: {why}")));
            }
            workers.push(id);
        }
        Ok(changed(&self.forward.one(Command::TestWorkers { request, workers }).await?))
    }
}

fn obstacle(state: &State, worker: &Worker) -> Option<&'static str> {
    if worker.state == WorkerState::Lost {
        Some("it is not connected; start its worker first")
    } else if worker.leaves() || worker.goes() {
        Some("its machine is being terminated; leave it out")
    } else {
        let is_busy = worker.pending_test().is_none() && !state.tokens_of(worker.id).is_empty();
        is_busy.then_some("it runs tasks; empty it first with `muster worker drain --wait`")
    }
}

pub(crate) fn doc(worker: &Worker) -> Option<BurnInDoc> {
    let test = worker.burn_in.as_ref()?;
    let (grade, detail) = match (test.verdict.grade, worker.state) {
        (Grade::Pending, WorkerState::Lost) => (Grade::Incomplete, "the worker is lost"),
        (grade, _) => (grade, test.verdict.detail.as_str()),
    };
    let jobs = test.jobs.iter().map(|job| job.0).collect();
    Some(BurnInDoc { state: <&str>::from(grade).to_owned(), detail: detail.to_owned(), jobs })
}

/// Runs until the member stops.
pub async fn run(service: Service) {
    // The tests end with this future, so a restart of the loop never runs two on one worker.
    let mut tests = JoinSet::new();
    let mut running: Vec<(Vec<WorkerId>, AbortHandle)> = Vec::new();
    let mut status = service.forward.node().status();
    while tokio::time::timeout(LOOK, status.wait_for(|it| it.role == Role::Stopped)).await.is_err() {
        let Some(term) = service.forward.led_term() else { continue };
        while let Some(ended) = tests.try_join_next() {
            ended.unwrap_or_else(supervise::resume_panic);
        }
        running.retain(|(_, task)| !task.is_finished());
        let is_running = |id: WorkerId| running.iter().any(|(workers, _)| workers.contains(&id));
        let groups = service.forward.read_now(|state, now| due(state, now, is_running));
        for group in groups {
            let (workers, mut test) = (group.workers.clone(), Test { service: service.clone(), term, group });
            // Unsupervised: this loop takes over the panic of a test.
            let task = tests.spawn(async move {
                if let Err(error) = test.run().await {
                    tracing::warn!(%error, "a burn-in was interrupted; the leader starts it again");
                    sleep(AGAIN_AFTER).await;
                }
            });
            running.push((workers, task));
        }
    }
}

struct Test {
    service: Service,
    term: u64,
    group: Group,
}

impl Test {
    async fn run(&mut self) -> Result<(), ApiError> {
        for round in 1.. {
            let Some(turns) = self.group.search.next_round() else { break };
            let (spec, workers) = (self.job(round, &turns.concat())?, self.group.workers.clone());
            let step = BurnInStep::Round { workers, is_first: round == 1, spec: SpecBytes::encode(&spec) };
            let Reply::Submitted { job, .. } = self.propose(step).await? else {
                return Err(ApiError::Stopped("unexpected reply to a submission".to_owned()));
            };
            for mut turn in turns {
                turn.retain(|trial| self.group.search.can_run(*trial));
                let outcomes = self.turn(job, &spec, &turn).await?;
                self.group.search.outcomes.extend(turn.into_iter().zip(outcomes));
            }
        }
        self.add_doubts().await;
        let verdicts = self.group.workers.iter().copied().zip(self.group.search.verdicts()).collect();
        self.propose(BurnInStep::End(verdicts)).await.map(drop)
    }

    async fn add_doubts(&mut self) {
        let measured = self.service.telemetry().await;
        for (machine, id) in self.group.workers.iter().enumerate() {
            let samples = measured.workers.get(id).map(|it| it.devices.as_slice()).unwrap_or_default();
            let found = self.service.forward.read(|state| doubt(state.worker(*id)?, samples));
            self.group.search.doubts.extend(found.map(|text| (machine, text)));
        }
    }

    async fn propose(&self, step: BurnInStep) -> Result<Reply, ApiError> {
        match self.service.forward.one_in(self.term, Command::BurnIn(Box::new(step))).await? {
            InTerm::Replied(reply) => Ok(reply),
            InTerm::Over { .. } => Err(ApiError::Stopped("this member no longer leads".to_owned())),
        }
    }

    fn ranks(&self, (a, b): Trial) -> Vec<WorkerId> {
        [a, b][usize::from(a == b)..].iter().map(|it| self.group.workers[*it]).collect()
    }

    fn name(&self, trial: Trial) -> String {
        self.ranks(trial).iter().fold("on".to_owned(), |name, id| format!("{name}-{}", id.0))
    }

    fn job(&self, round: u32, trials: &[Trial]) -> Result<JobSpec, ApiError> {
        let Group { gpus, cpu_milli, search, .. } = &self.group;
        let task = |&(a, b): &Trial| {
            let mut task = if a == b {
                json!({"run": ["sh", "-c", TOOLS, "burn-in", "alone", gpus.to_string()]})
            } else {
                let ports = [a, b].map(|it| &search.outcomes[&(it, it)].ports);
                let [server, client] = ports.map(|it| it[..ports[0].len().min(ports[1].len())].join(" "));
                json!({"run": ["sh", "-c", TOOLS, "burn-in", "pair", server, client], "workers": 2})
            };
            task["timeout"] = json!("30m");
            task["resources"] = json!({"cpus": *cpu_milli as f64 / 1_000.0});
            if *gpus > 0 {
                task["resources"]["gpus"] = json!(gpus);
            }
            (self.name((a, b)), task)
        };
        let tasks: Map<String, Value> = trials.iter().map(task).collect();
        // The script reports a failed tool itself, and continues with the next one.
        let name = format!("burn-in-round-{round}");
        let text = json!({"name": name, "strict": false, "tasks": tasks}).to_string();
        let file = parse(text.as_bytes(), Format::Json, "job").map_err(ApiError::Spec)?;
        Ok(check(&file, None).map_err(ApiError::Spec)?.spec)
    }

    async fn turn(&self, job: JobId, spec: &JobSpec, trials: &[Trial]) -> Result<Vec<Outcome>, ApiError> {
        let start = |trial: &Trial| {
            let name = self.name(*trial);
            let task = TaskNo(spec.tasks.iter().position(|it| *it.name == *name)? as u32);
            Some((IndexRef { job, task, index: 0 }, self.ranks(*trial)))
        };
        let starts: Vec<_> = trials.iter().filter_map(start).collect();
        let is_held = |state: &State| state.job(job).is_some_and(|it| it.held);
        if !self.service.forward.read(is_held) {
            return Err(ApiError::Stopped(format!("job {job} was released, so it may run on any worker")));
        }
        self.propose(BurnInStep::Start(starts.clone())).await?;
        while self.service.forward.read(|state| starts.iter().any(|(at, _)| state.attempt_of(*at).is_some()))
        {
            sleep(POLL).await;
        }
        let reads: Vec<_> = trials.iter().map(|trial| self.outcome(job, *trial)).collect();
        let mut outcomes = try_join_all(reads).await?;
        let alone = trials.iter().zip(&mut outcomes).filter(|((a, b), it)| a == b && it.gap.is_none());
        let alone: Vec<_> = alone.map(|((a, _), outcome)| (self.group.workers[*a], outcome)).collect();
        self.add_ports(alone).await;
        Ok(outcomes)
    }

    /// Only a worker knows its ports for gangs. A new one may not have read them yet.
    async fn add_ports(&self, mut outcomes: Vec<(WorkerId, &mut Outcome)>) {
        for _ in 0..MEASUREMENT_LOOKS {
            let measured = self.service.telemetry().await;
            outcomes.retain_mut(|(id, outcome)| {
                let ports = measured.workers.get(id).map(|telemetry| &telemetry.ports);
                let read =
                    ports.filter(|all| all.iter().all(|it| it.state.is_some() || it.warning.is_some()));
                read.map(|ports| outcome.add_ports(ports)).is_none()
            });
            if outcomes.is_empty() {
                return;
            }
            sleep(LOOK).await;
        }
        for (_, outcome) in outcomes {
            outcome.gap = Some("its worker has not reported its network ports".to_owned());
        }
    }

    async fn outcome(&self, job: JobId, trial: Trial) -> Result<Outcome, ApiError> {
        let (name, mut outputs) = (self.name(trial), vec![Vec::<u8>::new(); self.ranks(trial).len()]);
        let query = LogQuery { job, task: Some(name.clone()), stdout: true, ..LogQuery::default() };
        let mut items = self.service.logs(query).await?;
        while let Some(Ok(item)) = items.recv().await {
            if let LogItem::Piece(piece) = item
                && let Some(output) = outputs.get_mut(piece.rank.unwrap_or(0) as usize)
                && output.len() < OUTPUT_MAX
            {
                output.extend_from_slice(&piece.bytes);
            }
        }
        let mut outcome = Outcome::default();
        for output in outputs {
            outcome.read(&String::from_utf8_lossy(&output), &format!("{job}.{name}"));
        }
        Ok(outcome)
    }
}
