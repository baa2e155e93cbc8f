//! Tests of scaling signals and KEDA over real sockets, on current and former leaders and on
//! followers. The tests publish the signals themselves. No pool is configured, so no leader
//! computes signals of its own.

use super::{Running, start};
use crate::config::CoordinatorConfig;
use muster_documents::{PoolSignalDoc, PoolsDoc, SignalsDoc};
use muster_proto::api::api_client::ApiClient;
use muster_proto::api::{Document, GetRequest, ListRequest, SignalsRequest};
use muster_proto::channel::{Bearer, dial_lazy};
use muster_proto::externalscaler::external_scaler_client::ExternalScalerClient;
use muster_proto::externalscaler::{
    GetMetricSpecResponse, GetMetricsRequest, MetricSpec, MetricValue, ScaledObjectRef,
};
use muster_raft::Role;
use std::path::Path;
use std::time::Duration;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

type Client = ApiClient<InterceptedService<Channel, Bearer>>;
type Keda = ExternalScalerClient<Channel>;

fn first(dir: &Path) -> CoordinatorConfig {
    CoordinatorConfig {
        data_dir: dir.join("c1"),
        listen: "127.0.0.1:0".parse().expect("address"),
        bootstrap: true,
        ..CoordinatorConfig::default()
    }
}

async fn three(dir: &Path) -> Vec<Running> {
    let mut members = vec![start(first(dir)).await.expect("first")];
    for n in 2..=3_usize {
        let config = CoordinatorConfig {
            data_dir: dir.join(format!("c{n}")),
            bootstrap: false,
            join: vec![members[0].advertised.clone()],
            join_token_file: Some(dir.join("c1/join-token")),
            ..first(dir)
        };
        members.push(start(config).await.expect("join"));
        let mut status = members[0].node_status();
        let votes = status.wait_for(|s| s.members.iter().filter(|m| m.voter).count() == n);
        votes.await.expect("promoted");
    }
    members
}

fn client(member: &Running) -> Client {
    let channel = dial_lazy(&member.advertised, None).expect("address");
    ApiClient::with_interceptor(channel, Bearer::new(&member.user_token))
}

fn keda(member: &Running) -> Keda {
    ExternalScalerClient::new(dial_lazy(&member.advertised, None).expect("address"))
}

/// The index of the leader in `members`, and its term. Waits until both are known.
async fn leader(members: &[Running]) -> (usize, u64) {
    let mut status = members[0].node_status();
    let known = status.wait_for(|status| status.leader.is_some()).await.expect("runs").clone();
    let (id, _) = known.leader.expect("some");
    let at = members.iter().position(|member| member.member == id).expect("one of these");
    let mut status = members[at].node_status();
    let leads = status.wait_for(|status| status.role == Role::Leader).await.expect("runs").clone();
    (at, leads.term)
}

fn signals_of(term: u64, version: u64, desired: u32) -> SignalsDoc {
    let pool = PoolSignalDoc { pool: "spot".into(), desired, max: 8, ..PoolSignalDoc::default() };
    let at = Some("2026-11-27T00:00:00.000Z".to_owned());
    SignalsDoc { pools: vec![pool], version, term, at, unmet: Vec::new() }
}

async fn signals(client: &mut Client, after: Option<(u64, u64)>, wait_ms: u64) -> Result<SignalsDoc, Status> {
    let term = after.map(|(term, _)| term);
    let version = after.map(|(_, version)| version);
    let Document { json } = client.get_signals(SignalsRequest { term, version, wait_ms }).await?.into_inner();
    Ok(serde_json::from_str(&json).expect("document"))
}

fn object(pairs: &[(&str, &str)]) -> ScaledObjectRef {
    ScaledObjectRef {
        name: "workers".into(),
        namespace: "default".into(),
        scaler_metadata: pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn signals_of_the_current_term_are_served_by_any_member() {
    let dir = tempfile::tempdir().expect("dir");
    let mut members = three(dir.path()).await;
    let (at, term) = leader(&members).await;
    let other = (at + 1) % 3;
    let (mut here, mut there) = (client(&members[at]), client(&members[other]));

    // Without pools and before the first computation, the signals are empty.
    let empty = SignalsDoc { term, ..SignalsDoc::default() };
    assert_eq!(signals(&mut here, None, 0).await.expect("leader"), empty);
    assert_eq!(signals(&mut there, None, 0).await.expect("follower"), empty);
    // A member never returns signals that it computed in an earlier term.
    members[at].leader.signals().publish(signals_of(term - 1, 9, 7));
    assert_eq!(signals(&mut there, None, 0).await.expect("old"), empty);

    // New signals are returned at once, and waiting callers receive them at the next change.
    members[at].leader.signals().publish(signals_of(term, 1, 2));
    assert_eq!(signals(&mut there, None, 0).await.expect("known"), signals_of(term, 1, 2));
    assert_eq!(signals(&mut here, Some((term, 0)), 60_000).await.expect("known"), signals_of(term, 1, 2));
    assert_eq!(signals(&mut there, Some((term, 1)), 1).await.expect("unchanged"), signals_of(term, 1, 2));
    let (mut a, mut b) = (here.clone(), there.clone());
    let waiting = tokio::spawn(async move {
        tokio::join!(signals(&mut a, Some((term, 1)), 60_000), signals(&mut b, Some((term, 1)), 60_000))
    });
    members[at].leader.signals().publish(signals_of(term, 2, 3));
    let (a, b) = waiting.await.expect("both");
    assert_eq!((a.expect("leader"), b.expect("follower")), (signals_of(term, 2, 3), signals_of(term, 2, 3)));
    let json = there.list_pools(ListRequest {}).await.expect("pools").into_inner().json;
    let none = "neither configured nor named by a worker";
    assert_eq!(serde_json::from_str::<PoolsDoc>(&json).expect("document"), PoolsDoc::default(), "{none}");
    let unknown = there.get_pool(GetRequest { id: "h100".into() }).await.expect_err("unknown");
    assert_eq!((unknown.code(), unknown.message()), (Code::NotFound, "no pool \"h100\"; no pools exist"));

    // A waiting call survives the loss of the leader and returns the signals of the next leader.
    let mut patient = there.clone();
    let waiting = tokio::spawn(async move { signals(&mut patient, Some((term, 2)), 60_000).await });
    for (n, member) in members.iter().enumerate().filter(|(n, _)| *n != at) {
        member.leader.signals().publish(signals_of(term, 40 + n as u64, 99));
    }
    members.remove(at).stop().await;
    let mut status = members[0].node_status();
    status.wait_for(|now| now.term > term && now.leader.is_some()).await.expect("elected");
    let (next, later) = leader(&members).await;
    assert!(!waiting.is_finished());
    members[next].leader.signals().publish(signals_of(later, 1, 5));
    assert_eq!(waiting.await.expect("ended").expect("signals"), signals_of(later, 1, 5));
    for member in members {
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn signals_are_unavailable_without_a_majority() {
    let dir = tempfile::tempdir().expect("dir");
    let mut members = three(dir.path()).await;
    let (at, term) = leader(&members).await;
    members[at].leader.signals().publish(signals_of(term, 1, 2));
    let last = members.remove(at);
    for member in members {
        member.stop().await;
    }
    // For a moment, this member still considers itself the leader.
    let error = signals(&mut client(&last), None, 0).await.expect_err("alone");
    assert_eq!(error.code(), Code::Unavailable);
    let waited = signals(&mut client(&last), Some((term, 1)), 2_000).await.expect_err("alone");
    assert_eq!(waited.code(), Code::Unavailable);
    let mut of = object(&[("pool", "spot"), ("token", &last.user_token)]);
    assert_eq!(keda(&last).is_active(of.clone()).await.expect_err("alone").code(), Code::Unavailable);
    of.scaler_metadata.insert("token".into(), "wrong".into());
    assert_eq!(keda(&last).is_active(of).await.expect_err("stranger").code(), Code::Unauthenticated);
    last.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keda_calls_need_a_token_and_streams_report_changes() {
    let dir = tempfile::tempdir().expect("dir");
    let member = start(first(dir.path())).await.expect("start");
    let (_, term) = leader(std::slice::from_ref(&member)).await;
    let mut keda = keda(&member);
    let token = member.user_token.clone();
    let with = |more: &[(&str, &str)]| object(&[&[("token", token.as_str())], more].concat());

    // Access is denied by default, for every method.
    let strangers = [object(&[("pool", "spot")]), object(&[("pool", "spot"), ("token", "mu.admin.00")])];
    for of in strangers {
        let asked = GetMetricsRequest { scaled_object_ref: Some(of.clone()), ..GetMetricsRequest::default() };
        let refused = [
            keda.is_active(of.clone()).await.expect_err("refused"),
            keda.get_metric_spec(of.clone()).await.expect_err("refused"),
            keda.get_metrics(asked).await.expect_err("refused"),
            keda.stream_is_active(of.clone()).await.expect_err("refused"),
            keda.stream_metric_spec(of).await.expect_err("refused"),
        ];
        assert!(refused.iter().all(|status| status.code() == Code::Unauthenticated), "{refused:?}");
    }

    let spot = with(&[("pool", "spot"), ("target", "2.5")]);
    let spec =
        MetricSpec { metric_name: "muster-spot-desired".into(), target_size: 3, target_size_float: 2.5 };
    let spec = GetMetricSpecResponse { metric_specs: vec![spec] };
    let unknown = keda.is_active(spot.clone()).await.expect_err("no pools");
    assert_eq!((unknown.code(), unknown.message()), (Code::NotFound, "no pool \"spot\"; no pools exist"));

    member.leader.signals().publish(signals_of(term, 1, 2));
    let unknown = keda.get_metric_spec(with(&[("pool", "h100")])).await.expect_err("unknown");
    assert_eq!(
        (unknown.code(), unknown.message()),
        (Code::NotFound, "no pool \"h100\"; existing pools: spot")
    );
    let bad = keda.is_active(with(&[("value", "load")])).await.expect_err("no pool");
    assert_eq!(bad.code(), Code::InvalidArgument);
    let asked = GetMetricsRequest {
        scaled_object_ref: Some(spot.clone()),
        metric_name: "muster-spot-desired".into(),
    };
    let value =
        MetricValue { metric_name: "muster-spot-desired".into(), metric_value: 2, metric_value_float: 2.0 };
    let metrics = keda.get_metrics(asked.clone()).await.expect("metrics").into_inner();
    assert_eq!(metrics.metric_values, [value]);
    assert_eq!(keda.get_metric_spec(spot.clone()).await.expect("spec").into_inner(), spec);
    let other = GetMetricsRequest { metric_name: "muster-spot-load".into(), ..asked };
    assert_eq!(keda.get_metrics(other).await.expect_err("other").code(), Code::InvalidArgument);
    let none = GetMetricsRequest::default();
    assert_eq!(keda.get_metrics(none).await.expect_err("none").code(), Code::Unauthenticated);

    // The token may also be in an environment variable or in the header.
    let of_variable = object(&[("pool", "spot"), ("tokenFromEnv", &token)]);
    assert!(keda.is_active(of_variable).await.expect("variable").into_inner().result);
    let mut of_header = Request::new(object(&[("pool", "spot")]));
    of_header.metadata_mut().insert("authorization", format!("Bearer {token}").parse().expect("ascii"));
    assert!(keda.is_active(of_header).await.expect("header").into_inner().result);

    // A stream starts with the current value and then sends each change. The stream of metric
    // targets stays open.
    let mut active = keda.stream_is_active(spot.clone()).await.expect("stream").into_inner();
    let mut specs = keda.stream_metric_spec(spot.clone()).await.expect("stream").into_inner();
    assert_eq!(specs.message().await.expect("first"), Some(spec));
    assert!(active.message().await.expect("first").expect("one").result);
    // A change from 2 to 3 does not change the activity. Changes to 0 and 1 do.
    for (version, desired) in [(2, 3), (3, 0)] {
        member.leader.signals().publish(signals_of(term, version, desired));
    }
    assert!(!active.message().await.expect("asleep").expect("one").result);
    member.leader.signals().publish(signals_of(term, 4, 1));
    assert!(active.message().await.expect("awake").expect("one").result);
    // If a pool no longer exists, its stream ends.
    let mut both = signals_of(term, 5, 1);
    both.pools.push(PoolSignalDoc { pool: "old".into(), desired: 1, ..PoolSignalDoc::default() });
    member.leader.signals().publish(both);
    let mut old = keda.stream_is_active(with(&[("pool", "old")])).await.expect("stream").into_inner();
    assert!(old.message().await.expect("first").expect("one").result);
    member.leader.signals().publish(signals_of(term, 6, 1));
    let ended = old.message().await.expect_err("gone");
    assert_eq!((ended.code(), ended.message()), (Code::NotFound, "no pool \"old\"; existing pools: spot"));
    let open = tokio::time::timeout(Duration::ZERO, specs.message());
    assert!(open.await.is_err(), "the stream of targets stays open");
    drop(active);
    member.stop().await;
}
