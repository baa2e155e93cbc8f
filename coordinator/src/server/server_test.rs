//! Tests of whole members in one process, with real sockets and disks and a simulated worker.

use crate::{CoordinatorConfig, Running, start};
use bytes::Bytes;
use muster_documents::{ClusterDoc, JobDoc, JobsDoc, WorkersDoc};
use muster_model::command::{Command, Report, ReportKind, Request, Target};
use muster_model::ids::JobId;
use muster_model::jobs::attempt::Outcome;
use muster_model::reply::Reply;
use muster_model::workers::instruction::Instruction;
use muster_model::workers::lease::RENEW_MS;
use muster_model::workers::worker::WorkerSpec;
use muster_node::autoscale::pool_config::PoolsConfig;
use muster_node::forward::InTerm;
use muster_proto::api::api_client::ApiClient;
use muster_proto::api::{
    GetRequest, ListJobsRequest, ListRequest, LogsRequest, Mutation, SubmitPart, SubmitReply, WatchRequest,
};
use muster_proto::channel::{Bearer, dial_lazy};
use muster_proto::convert::{pack, unpack};
use muster_proto::worker::worker_api_client::WorkerApiClient;
use muster_proto::worker::{
    Heartbeat, JoinRequest, LogData, Register, Reports, WorkerMessage, member_message, worker_message,
};
use std::path::Path;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Code;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;

type Client = ApiClient<InterceptedService<Channel, Bearer>>;

fn first(dir: &Path) -> CoordinatorConfig {
    CoordinatorConfig {
        data_dir: dir.join("c1"),
        listen: "127.0.0.1:0".parse().expect("address"),
        bootstrap: true,
        ..CoordinatorConfig::default()
    }
}

fn client(member: &Running) -> Client {
    let channel = dial_lazy(&member.advertised, None).expect("address");
    ApiClient::with_interceptor(channel, Bearer::new(&member.user_token))
}

async fn submit(client: &mut Client, id: &str, job: &str) -> Result<SubmitReply, tonic::Status> {
    let part = SubmitPart {
        request_id: id.into(),
        job: Bytes::copy_from_slice(job.as_bytes()),
        ..SubmitPart::default()
    };
    Ok(client.submit(tokio_stream::iter([part])).await?.into_inner())
}

async fn list(client: &mut Client) -> JobsDoc {
    let json = client.list_jobs(ListJobsRequest::default()).await.expect("list").into_inner().json;
    serde_json::from_str(&json).expect("document")
}

const HELLO: &str = r#"{"name": "hello", "tasks": {"say": {"run": "echo hi"}}}"#;

/// Simulates one worker. It starts no process, but reports for every attempt the output "hi" and
/// the exit code `code`.
async fn play_worker(member: &Running, join_token: &str, code: i32) -> tokio::task::JoinHandle<()> {
    let channel = dial_lazy(&member.advertised, None).expect("address");
    let mut joining = WorkerApiClient::with_interceptor(channel.clone(), Bearer::new(join_token));
    let joined = joining
        .join(JoinRequest { name: "w1".into(), ..JoinRequest::default() })
        .await
        .expect("join")
        .into_inner();
    assert_eq!(joined.cluster_id, member.cluster_id);
    let mut client = WorkerApiClient::with_interceptor(channel, Bearer::new(&joined.token));
    let (send, receive) = mpsc::unbounded_channel();
    let send_message = move |kind| send.send(WorkerMessage { kind: Some(kind) }).expect("session");
    let spec = WorkerSpec {
        name: "w1".into(),
        cpu_milli: 4_000,
        memory: 1 << 30,
        disk: 1 << 30,
        version: env!("CARGO_PKG_VERSION").into(),
        ..WorkerSpec::default()
    };
    send_message(worker_message::Kind::Register(Register {
        tagged_spec: pack(&spec),
        incarnation: "i1".into(),
        ..Register::default()
    }));
    let mut inbound =
        client.session(UnboundedReceiverStream::new(receive)).await.expect("session").into_inner();
    tokio::spawn(async move {
        let (mut seq, mut beats) = (0, tokio::time::interval(Duration::from_millis(RENEW_MS)));
        loop {
            let message = tokio::select! {
                message = inbound.message() => message,
                _ = beats.tick(), if seq > 0 => {
                    seq += 1;
                    send_message(worker_message::Kind::Heartbeat(Heartbeat { seq, ..Heartbeat::default() }));
                    continue;
                }
            };
            let Ok(Some(message)) = message else { return };
            match message.kind {
                Some(member_message::Kind::Registered(_)) => {
                    seq += 1;
                    send_message(worker_message::Kind::Heartbeat(Heartbeat { seq, ..Heartbeat::default() }));
                }
                Some(member_message::Kind::Instructions(packed)) => {
                    for instruction in unpack::<Vec<Instruction>>(&packed.instructions).expect("instructions")
                    {
                        if let Instruction::Start(order) = instruction {
                            let ended = ReportKind::Ended {
                                outcome: Outcome::Exit(code),
                                artifacts: vec![],
                                ran_ms: 1,
                                remnants: Vec::new(),
                            };
                            for kind in [ReportKind::Running, ended] {
                                let reports =
                                    vec![Report { token: order.token, rank: order.rank, at: order.at, kind }];
                                send_message(worker_message::Kind::Reports(Reports {
                                    reports: pack(&reports),
                                }));
                            }
                        }
                    }
                }
                Some(member_message::Kind::Log(log)) if !log.cancel => {
                    let bytes = if log.stderr { Bytes::new() } else { Bytes::from_static(b"hi\n") };
                    send_message(worker_message::Kind::Log(LogData {
                        id: log.id,
                        offset: 0,
                        bytes,
                        end: true,
                        ..LogData::default()
                    }));
                }
                _ => {}
            }
        }
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn job_runs_with_logs_and_survives_a_restart_of_the_member() {
    let dir = tempfile::tempdir().expect("dir");
    let member = start(first(dir.path())).await.expect("start");
    let join_token = std::fs::read_to_string(dir.path().join("c1/join-token")).expect("token");
    let mut user = client(&member);
    let worker = play_worker(&member, join_token.trim(), 7).await;

    let made = submit(&mut user, "r1", HELLO).await.expect("submit");
    assert_eq!((made.job, made.tasks, made.indices, made.name.as_str()), (1, 1, 1, "hello"));
    let query = LogsRequest { job: 1, follow: true, both: true, ..LogsRequest::default() };
    let mut logs = user.logs(query).await.expect("logs").into_inner();
    let (mut text, mut end) = (Vec::new(), None);
    while let Some(chunk) = logs.message().await.expect("chunk") {
        text.extend_from_slice(&chunk.bytes);
        if chunk.terminal {
            end = Some((chunk.state, chunk.exit_code));
        }
    }
    assert_eq!((text.as_slice(), end), (&b"hi\n"[..], Some(("failed".into(), 7))));
    let mut events = user.watch(WatchRequest { job: 1 }).await.expect("watch").into_inner();
    let event = events.message().await.expect("event").expect("one");
    assert_eq!((event.state.as_str(), event.terminal, event.exit_code), ("failed", true, 7));
    let json = user.get_job(GetRequest { id: "1".into() }).await.expect("show").into_inner().json;
    let doc: JobDoc = serde_json::from_str(&json).expect("document");
    let attempt = &doc.tasks[0].attempts[0];
    assert_eq!(
        (attempt.cause.as_deref(), attempt.worker.as_str(), attempt.number),
        (Some("exit(7)"), "w1", 1)
    );

    // The same request ID returns the same job. A different payload with that ID is rejected.
    assert_eq!(submit(&mut user, "r1", HELLO).await.expect("again").job, 1);
    let reused = submit(&mut user, "r1", &HELLO.replace("hello", "other")).await.expect_err("reused");
    assert_eq!(reused.metadata().get("muster-code").expect("code"), "REQUEST_ID_REUSED");
    // A job that no worker could ever run is rejected, with the numbers.
    let large = HELLO.replace("\"run\"", "\"resources\": {\"cpus\": 16}, \"run\"");
    let impossible = submit(&mut user, "r2", &large).await.expect_err("impossible");
    assert_eq!(impossible.metadata().get("muster-code").expect("code"), "RESOURCE_IMPOSSIBLE");
    assert!(
        impossible.message().contains("\"say\" asks for 16 CPUs, but the largest worker (w1) has 4"),
        "{}",
        impossible.message()
    );
    // Access is denied by default.
    let channel = dial_lazy(&member.advertised, None).expect("address");
    for token in ["", "wrong", join_token.trim()] {
        let mut stranger = ApiClient::with_interceptor(channel.clone(), Bearer::new(token));
        let refused = stranger.list_workers(ListRequest {}).await.expect_err("refused");
        assert_eq!(refused.code(), Code::Unauthenticated);
    }

    member.stop().await;
    worker.await.expect("the session ended");
    let member = start(first(dir.path())).await.expect("restart");
    let mut user = client(&member);
    assert_eq!(list(&mut user).await.jobs.len(), 1);
    assert_eq!(submit(&mut user, "r3", HELLO).await.expect("submit").job, 2);
    let json = user.list_workers(ListRequest {}).await.expect("workers").into_inner().json;
    let workers: WorkersDoc = serde_json::from_str(&json).expect("document");
    assert_eq!(workers.workers[0].name, "w1");
    assert_eq!(
        user.cancel(Mutation { target: "2.say".into(), ..Mutation::default() })
            .await
            .expect("cancel")
            .into_inner()
            .indices,
        1
    );
    let unknown = user
        .cancel(Mutation { target: "2.nothing".into(), ..Mutation::default() })
        .await
        .expect_err("unknown");
    assert_eq!(unknown.metadata().get("muster-code").expect("code"), "TASK_NOT_FOUND");
    member.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_member_takes_a_new_address() {
    let dir = tempfile::tempdir().expect("dir");
    for (address, former) in [("n1:7001", None), ("n2:7002", Some("n1:7001")), ("n2:7002", None)] {
        let config = CoordinatorConfig { advertise: Some(address.to_owned()), ..first(dir.path()) };
        let member = start(config).await.expect("start");
        member.ready().await;
        let members = member.node_status().borrow().members.clone();
        assert_eq!(members, [muster_raft::Member { id: 1, address: address.to_owned(), voter: true }]);
        assert_eq!(member.former_address.as_deref(), former);
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn change_that_skips_the_read_is_only_made_in_the_term_of_its_leader() {
    let dir = tempfile::tempdir().expect("dir");
    let member = start(first(dir.path())).await.expect("start");
    let job = submit(&mut client(&member), "r1", HELLO).await.expect("submit").job;
    let term = member.forward.leadership().wait_for(|known| known.is_ready).await.expect("leads").term;
    let hold = || Command::Hold {
        request: Request { id: "r2".to_owned(), user: "ann".to_owned() },
        target: Target { job: JobId(job), task: None, index: None },
    };
    let late = member.forward.one_in(term + 1, hold()).await;
    assert!(matches!(late, Ok(InTerm::Over { may_be_logged: false })));
    let done = member.forward.one_in(term, hold()).await;
    assert!(matches!(done, Ok(InTerm::Replied(Reply::Changed { .. }))));
    member.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_of_three_accepts_calls_on_any_member_and_fails_over() {
    let dir = tempfile::tempdir().expect("dir");
    let mut members = vec![start(first(dir.path())).await.expect("first")];
    for n in 2..=3_u64 {
        let config = CoordinatorConfig {
            data_dir: dir.path().join(format!("c{n}")),
            bootstrap: false,
            join: vec![members[0].advertised.clone()],
            join_token_file: Some(dir.path().join("c1/join-token")),
            ..first(dir.path())
        };
        let member = start(config).await.expect("join");
        assert_eq!(member.member, n);
        members.push(member);
        let mut status = members[0].node_status();
        status
            .wait_for(|s| s.members.iter().filter(|m| m.voter).count() as u64 == n)
            .await
            .expect("promoted");
    }
    // A follower forwards a write to the leader and can read it afterwards. The worker's session is
    // relayed.
    let join_token = std::fs::read_to_string(dir.path().join("c1/join-token")).expect("token");
    let mut user = client(&members[1]);
    let worker = play_worker(&members[2], join_token.trim(), 0).await;
    assert_eq!(submit(&mut user, "r1", HELLO).await.expect("submit").job, 1);
    let query = LogsRequest { job: 1, follow: true, ..LogsRequest::default() };
    let mut logs = user.logs(query).await.expect("logs").into_inner();
    let mut text = Vec::new();
    while let Some(chunk) = logs.message().await.expect("chunk") {
        text.extend_from_slice(&chunk.bytes);
    }
    assert_eq!(text, b"hi\n");
    // Without the old leader, the other members continue and know everything that was acknowledged.
    members.remove(0).stop().await;
    assert_eq!(submit(&mut user, "r1", HELLO).await.expect("same id").job, 1);
    assert_eq!(submit(&mut user, "r2", HELLO).await.expect("submit").job, 2);
    // The worker's session is connected to a running member, so it survives the loss of the leader
    // without a new registration.
    let mut events = user.watch(WatchRequest { job: 2 }).await.expect("watch").into_inner();
    while let Some(event) = events.message().await.expect("event") {
        if event.terminal {
            assert_eq!(event.state, "succeeded");
            break;
        }
    }
    assert!(!worker.is_finished());
    assert_eq!(list(&mut client(&members[1])).await.jobs.len(), 2);
    let json = user.cluster_status(ListRequest {}).await.expect("status").into_inner().json;
    let cluster: ClusterDoc = serde_json::from_str(&json).expect("document");
    assert_eq!(cluster.members.len(), 3);
    assert!(cluster.leader.is_some_and(|id| id != 1), "{cluster:?}");
    for member in members {
        member.stop().await;
    }
    worker.await.expect("the session ended with its member");
}

#[tokio::test]
async fn data_directory_of_another_cluster_is_rejected() {
    let dir = tempfile::tempdir().expect("dir");
    start(first(dir.path())).await.expect("start").stop().await;
    let other = dir.path().join("other");
    let foreign = start(first(&other)).await.expect("start");
    let config = CoordinatorConfig {
        bootstrap: false,
        join: vec![foreign.advertised.clone()],
        join_token_file: Some(other.join("c1/join-token")),
        ..first(dir.path())
    };
    let error = start(config).await.err().expect("refused");
    assert!(error.to_string().contains("belongs to cluster"), "{error}");
    let fresh =
        CoordinatorConfig { bootstrap: false, data_dir: dir.path().join("fresh"), ..first(dir.path()) };
    let error = start(fresh).await.err().expect("refused");
    assert!(error.hint().contains("--bootstrap"), "{error}");
    foreign.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pool_makes_possible_what_no_worker_has() {
    let dir = tempfile::tempdir().expect("dir");
    let pool = "name = \"large\"\nmax = 2\ntemplate = { cpus = 16, memory = \"64GiB\" }";
    let pools = PoolsConfig { pools: vec![toml::from_str(pool).expect("a pool")], ..PoolsConfig::default() };
    let config = CoordinatorConfig { pools, ..first(dir.path()) };
    let member = start(config).await.expect("start");
    let join_token = std::fs::read_to_string(dir.path().join("c1/join-token")).expect("token");
    let mut user = client(&member);
    let _worker = play_worker(&member, join_token.trim(), 0).await;

    // The leader writes the pools of its configuration into the state.
    while member.node.machine().read().state().fleet().pools.is_empty() {
        tokio::task::yield_now().await;
    }

    let asks = |cpus: u32| HELLO.replace("\"run\"", &format!("\"resources\": {{\"cpus\": {cpus}}}, \"run\""));
    assert_eq!(submit(&mut user, "r1", &asks(16)).await.expect("fits the pool").job, 1);
    let impossible = submit(&mut user, "r2", &asks(17)).await.expect_err("impossible");
    assert_eq!(impossible.metadata().get("muster-code").expect("code"), "RESOURCE_IMPOSSIBLE");
}
