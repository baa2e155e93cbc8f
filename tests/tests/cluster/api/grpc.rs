//! gRPC as its usual tools use it: probes, reflection, compression, deadlines, and lists without a
//! limit.

use muster_documents::{DevicesDoc, JobsDoc};
use muster_proto::api::api_client::ApiClient;
use muster_proto::api::{ChangeRequest, JobPageRequest, ListJobsRequest, PageRequest, Selection, SubmitPart};
use muster_proto::channel::{Bearer, dial_lazy};
use muster_tests::{Cluster, Http, until};
use protox::prost_reflect::DescriptorPool;
use std::time::Duration;
use tokio::runtime::Runtime;
use tonic::codec::CompressionEncoding;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

const SOON: Duration = Duration::from_secs(60);

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

fn channel(runtime: &Runtime, cluster: &Cluster, member: usize) -> Channel {
    let _inside = runtime.enter();
    dial_lazy(&cluster.member_address(member), None).unwrap()
}

#[test]
fn grpc_health_needs_no_token_and_follows_the_readiness() {
    let mut cluster = Cluster::start(2, 0, &[]);
    let runtime = runtime();
    let mut health = HealthClient::new(channel(&runtime, &cluster, 1));
    let of = |service: &str| HealthCheckRequest { service: service.to_owned() };
    let mut check = {
        let mut health = health.clone();
        let runtime = &runtime;
        move |service: &str| -> Result<ServingStatus, Code> {
            let answer = runtime.block_on(health.check(of(service))).map_err(|status| status.code())?;
            Ok(answer.into_inner().status())
        }
    };
    for service in ["", "readiness", "muster.api.v1.Api", "liveness"] {
        until("a ready member", SOON, || match check(service) {
            Ok(ServingStatus::Serving) => Ok(()),
            seen => Err(seen),
        });
    }
    assert_eq!(check("muster.raft.v1.Raft"), Err(Code::NotFound));

    let mut watched = runtime.block_on(health.watch(of(""))).unwrap().into_inner();
    let mut next = || runtime.block_on(watched.message()).unwrap().map(|answer| answer.status());
    assert_eq!(next(), Some(ServingStatus::Serving));
    // One of two members has no majority.
    cluster.kill_member(0);
    assert_eq!(next(), Some(ServingStatus::NotServing));
    assert_eq!(
        (check("readiness"), check("liveness")),
        (Ok(ServingStatus::NotServing), Ok(ServingStatus::Serving))
    );
}

/// Asks the reflection service one question, as `grpcurl` does.
async fn reflect(
    client: &mut ServerReflectionClient<InterceptedService<Channel, Bearer>>,
    question: MessageRequest,
) -> Result<MessageResponse, Status> {
    let request = ServerReflectionRequest { host: String::new(), message_request: Some(question) };
    let mut answers = client.server_reflection_info(tokio_stream::iter([request])).await?.into_inner();
    let answer = answers.message().await?.expect("an answer");
    Ok(answer.message_response.expect("a response"))
}

#[test]
fn grpc_reflection_replaces_the_proto_files() {
    let cluster = Cluster::start(1, 0, &[]);
    let runtime = runtime();
    let client = |token: &str| {
        let channel = channel(&runtime, &cluster, 0);
        ServerReflectionClient::with_interceptor(channel, Bearer::new(token))
    };
    let list = || MessageRequest::ListServices(String::new());
    let refused = runtime.block_on(reflect(&mut client(""), list())).unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated);

    let mut client = client(&cluster.user_token());
    let Ok(MessageResponse::ListServicesResponse(list)) = runtime.block_on(reflect(&mut client, list()))
    else {
        panic!("no list of services");
    };
    let mut names: Vec<String> = list.service.into_iter().map(|service| service.name).collect();
    names.sort();
    let expected = [
        "externalscaler.ExternalScaler",
        "grpc.health.v1.Health",
        "grpc.reflection.v1.ServerReflection",
        "muster.api.v1.Access",
        "muster.api.v1.Api",
        "muster.api.v1.Artifacts",
        "muster.api.v1.Definitions",
        "muster.api.v1.Gateways",
        "muster.api.v1.Notifications",
        "muster.api.v1.Queues",
        "muster.api.v1.Reruns",
        "muster.api.v1.Reservations",
        "muster.api.v1.Routing",
        "muster.api.v1.Secrets",
        "muster.api.v1.Services",
        "muster.api.v1.SlurmJobs",
        "muster.api.v1.Tasks",
        "muster.api.v1.Usage",
    ];
    assert_eq!(names, expected, "internal services are not described");

    let symbol = MessageRequest::FileContainingSymbol("muster.api.v1.Api".to_owned());
    let Ok(MessageResponse::FileDescriptorResponse(files)) = runtime.block_on(reflect(&mut client, symbol))
    else {
        panic!("no descriptor");
    };
    let mut pool = DescriptorPool::new();
    for file in &files.file_descriptor_proto {
        pool.decode_file_descriptor_proto(file.as_slice()).unwrap();
    }
    let api = pool.get_service_by_name("muster.api.v1.Api").expect("the service");
    let submit = api.methods().find(|method| method.name() == "Submit").expect("the method");
    assert_eq!((submit.is_client_streaming(), submit.input().name()), (true, "SubmitPart"));
}

#[test]
fn grpc_lists_are_paged_for_clients_with_gzip() {
    let cluster = Cluster::start(1, 2, &["--gpus", "1xH100-80GB", "--notice-sources", ""]);
    let runtime = runtime();
    let mut api =
        ApiClient::with_interceptor(channel(&runtime, &cluster, 0), Bearer::new(&cluster.user_token()))
            .send_compressed(CompressionEncoding::Gzip)
            .accept_compressed(CompressionEncoding::Gzip);
    runtime.block_on(async {
        let job = br#"{"name": "held", "tasks": {"a": {"run": "true"}}}"#;
        for _ in 0..101 {
            let part = SubmitPart { job: job.to_vec().into(), hold: true, ..SubmitPart::default() };
            api.submit(tokio_stream::iter([part])).await.unwrap();
        }
        let mut jobs = async |limit: u32, before: u64| {
            let request = ListJobsRequest { limit, before, ..ListJobsRequest::default() };
            let answer = api.list_jobs(request).await.unwrap();
            assert_eq!(answer.metadata().get("grpc-encoding").unwrap(), "gzip");
            let doc: JobsDoc = serde_json::from_str(&answer.into_inner().json).unwrap();
            (doc.jobs.iter().map(|job| job.id).collect::<Vec<_>>(), doc.omitted)
        };
        // The default limit shows that there are more jobs. With its own limit, the client gets as
        // many as it asks for.
        let (first, omitted) = jobs(0, 0).await;
        assert_eq!((first.len(), first[0], omitted), (100, 101, Some(1)));
        assert_eq!(jobs(0, first[99]).await, (vec![1], Some(0)));
        let (all, omitted) = jobs(1_000, 0).await;
        assert_eq!((all.len(), omitted), (101, None));

        let mut after = String::new();
        for (id, is_last) in [(1, false), (2, true)] {
            let page = api
                .list_workers_page(PageRequest { limit: 1, after, brief: is_last, ..PageRequest::default() })
                .await
                .unwrap()
                .into_inner();
            let doc: serde_json::Value = serde_json::from_str(&page.json).unwrap();
            assert_eq!((&doc["workers"][0]["id"], doc["workers"][1].is_null()), (&id.into(), true));
            assert_eq!(page.next.is_empty(), is_last);
            after = page.next;
        }
        let devices = api.list_devices_page(PageRequest::default()).await.unwrap().into_inner();
        let doc: DevicesDoc = serde_json::from_str(&devices.json).unwrap();
        assert_eq!((doc.devices.len(), devices.next.as_str()), (2, ""));
        let mut request = PageRequest { limit: 1, ..PageRequest::default() };
        for device in &doc.devices {
            let page = api.list_devices_page(request.clone()).await.unwrap().into_inner();
            let one: DevicesDoc = serde_json::from_str(&page.json).unwrap();
            assert_eq!((one.devices.len(), &one.devices[0].uuid), (1, &device.uuid));
            request.after = page.next;
        }
        assert_eq!(request.after, "");
        let unknown = PageRequest { after: "GPU-0".to_owned(), ..PageRequest::default() };
        assert_eq!(api.list_devices_page(unknown).await.unwrap_err().code(), Code::NotFound);
    });
}

#[test]
fn grpc_change_of_every_job_needs_all() {
    let cluster = Cluster::start(1, 0, &[]);
    let runtime = runtime();
    let mut api =
        ApiClient::with_interceptor(channel(&runtime, &cluster, 0), Bearer::new(&cluster.user_token()));
    runtime.block_on(async {
        let job = br#"{"name": "held", "tasks": {"a": {"run": "true"}}}"#;
        let part = SubmitPart { job: job.to_vec().into(), hold: true, ..SubmitPart::default() };
        api.submit(tokio_stream::iter([part])).await.unwrap();
        let cancel = |all: bool| ChangeRequest {
            verb: "cancel".to_owned(),
            selection: Some(Selection { all, ..Selection::default() }),
            ..ChangeRequest::default()
        };
        assert_eq!(api.change(cancel(false)).await.unwrap_err().code(), Code::InvalidArgument);
        let hold = ChangeRequest { verb: "hold".to_owned(), discard_results: true, ..cancel(true) };
        assert_eq!(api.change(hold).await.unwrap_err().code(), Code::InvalidArgument);
        // The job is still there to be cancelled.
        let results = api.change(cancel(true)).await.unwrap().into_inner().results;
        assert_eq!((results.len(), results[0].target.as_str(), results[0].indices), (1, "1", 1));
    });
}

#[test]
fn grpc_lists_reject_an_unknown_state() {
    let cluster = Cluster::start(1, 0, &[]);
    let runtime = runtime();
    let mut api =
        ApiClient::with_interceptor(channel(&runtime, &cluster, 0), Bearer::new(&cluster.user_token()));
    runtime.block_on(async {
        let states = vec!["FAILED".to_owned()];
        let jobs = ListJobsRequest { states: states.clone(), ..ListJobsRequest::default() };
        let refused = api.list_jobs(jobs).await.unwrap_err();
        assert!(refused.message().contains("is not a state of a job"), "{refused:?}");
        let tasks = JobPageRequest { id: "1".to_owned(), states, ..JobPageRequest::default() };
        let refused = api.get_job_page(tasks).await.unwrap_err();
        assert!(refused.message().contains("is not a state of a task"), "{refused:?}");
    });
}

#[test]
fn grpc_deadline_ends_a_call_that_waits() {
    let cluster = Cluster::start(1, 0, &[]);
    // ListEventsRequest { after: 100, wait_ms: 60_000 }, without a client that would end the call
    // itself.
    let message = [0, 0, 0, 0, 6, 0x08, 100, 0x28, 0xe0, 0xd4, 0x03];
    let answer = Http::new(&cluster.member_address(0), "POST", "/muster.api.v1.Api/ListEvents")
        .header("authorization", &format!("Bearer {}", cluster.user_token()))
        .header("grpc-timeout", "200m")
        .bytes("application/grpc", &message)
        .send();
    assert_eq!(answer.header("grpc-status"), "4", "{answer:?}");
}
