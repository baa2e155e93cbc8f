//! Traces of jobs, decoded as a collector receives them.

use muster_test_servers::http::{full, read, response, serve};
use muster_tests::{Cluster, until};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value::Value};
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span};
use prost::Message;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;

const SOON: Duration = Duration::from_secs(60);

pub(crate) type Received = Arc<Mutex<Vec<ResourceSpans>>>;

/// A collector that keeps what it receives.
pub(crate) async fn collector() -> (SocketAddr, Received) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let received = Received::default();
    let kept = received.clone();
    tokio::spawn(serve(listener, move |request| {
        let kept = kept.clone();
        async move {
            assert_eq!(request.uri().path(), "/v1/traces");
            let body = read(request.into_body()).await?;
            let sent = ExportTraceServiceRequest::decode(body).map_err(std::io::Error::other)?;
            kept.lock().expect("not poisoned").extend(sent.resource_spans);
            response(200, [("content-type", "application/x-protobuf".to_owned())], full(Vec::<u8>::new()))
        }
    }));
    (address, received)
}

fn text(attributes: &[KeyValue], key: &str) -> String {
    let value = attributes.iter().find(|attribute| attribute.key == key);
    match value.and_then(|attribute| attribute.value.as_ref()?.value.as_ref()) {
        Some(Value::StringValue(text)) => text.clone(),
        Some(Value::IntValue(number)) => number.to_string(),
        _ => String::new(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn trace_of_a_job_has_its_attempts_and_their_phases() {
    let (address, received) = collector().await;
    let mut cluster = Cluster::start_configured(1, &format!("[traces]\nendpoint = \"http://{address}\"\n"));
    cluster.add_worker("w1", &["--cpus", "2", "--notice-sources", ""]);
    cluster.wait_workers(1);
    let file =
        "{name: fit, queue: lab, tasks: {prepare: {run: 'true'}, train: {run: 'exit 3', needs: [prepare]}}}";
    let job = cluster.submit(&cluster.file("fit.yaml", file));
    // The span of the job is the last one.
    let spans: BTreeMap<String, Span> = until("the span of the job", SOON, || {
        let received = received.lock().expect("not poisoned");
        let all = received.iter().flat_map(|resource| &resource.scope_spans).flat_map(|scope| &scope.spans);
        let names = |span: &Span| {
            let task = text(&span.attributes, "muster.task");
            (format!("{task}{}", if task.is_empty() { span.name.as_str() } else { "" }), span.clone())
        };
        let spans: BTreeMap<String, Span> = all.map(names).collect();
        if spans.contains_key("fit") { Ok(spans) } else { Err(format!("{spans:?}{}", cluster.logs())) }
    });
    let (root, prepare, train) = (&spans["fit"], &spans["prepare"], &spans["train"]);
    assert_eq!(text(&root.attributes, "muster.job.id"), job.to_string());
    assert_eq!(text(&root.attributes, "muster.job.state"), "failed");
    assert_eq!(text(&root.attributes, "muster.queue"), "lab");
    assert_eq!(text(&train.attributes, "muster.cause"), "exit(3)");
    assert!(spans.values().all(|span| span.trace_id == root.trace_id), "{spans:#?}");
    assert!([prepare, train].iter().all(|span| span.parent_span_id == root.span_id), "{spans:#?}");
    // The second task waits from the end of the first one on.
    assert!(train.start_time_unix_nano >= prepare.end_time_unix_nano, "{spans:#?}");

    let received = received.lock().expect("not poisoned");
    let all = received.iter().flat_map(|resource| &resource.scope_spans).flat_map(|scope| &scope.spans);
    let mut phases: Vec<&Span> = all.filter(|span| span.parent_span_id == train.span_id).collect();
    phases.sort_by_key(|span| span.start_time_unix_nano);
    let names: Vec<&str> = phases.iter().map(|span| span.name.as_str()).collect();
    for phase in ["waiting", "starting", "running"] {
        assert!(names.contains(&phase), "no {phase}: {names:?}");
    }
    let resource = received[0].resource.as_ref().expect("a resource");
    assert_eq!(text(&resource.attributes, "service.name"), "muster");
}
