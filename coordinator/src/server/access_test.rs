//! Every call of a real member with no, a wrong and each possible credential, compared with the table of
//! rules. The calls come from the descriptors of gRPC and the OpenAPI document, so a new call is tested
//! without further changes. Their messages are empty.

use crate::server::rules_test::calls;
use crate::{CoordinatorConfig, Running, start};
use futures::StreamExt;
use muster_model::access::grants::{Grant, Role};

use muster_proto::api::access_client::AccessClient;
use muster_proto::api::{CanIRequest, CreateUserTokenRequest, ListRequest, RevokeTokenRequest, RoleRequest};
use muster_proto::channel::{Bearer, dial_lazy};
use muster_security::Secrets;
use muster_security::access::{Needs, Rule, rule_of};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::Code;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;

/// Number of calls at the same time.
const PARALLEL: usize = 32;

type Access = AccessClient<InterceptedService<Channel, Bearer>>;

/// Whether a member admitted a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Admitted,
    Unauthenticated,
    Forbidden,
}

/// The holder of a credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Holder {
    Anonymous,
    Stranger,
    User(Role),
    Member,
    Worker,
    Joining,
}

impl Holder {
    /// What the table of rules says.
    fn expected(self, rule: &Rule) -> Verdict {
        match (rule.needs, self) {
            (Needs::Nothing, _)
            | (Needs::Member, Self::Member)
            | (Needs::Worker, Self::Worker)
            | (Needs::JoinToken, Self::Joining) => Verdict::Admitted,
            (
                Needs::Login | Needs::InNamespace(_) | Needs::Owner(_) | Needs::InCluster(_),
                Self::User(role),
            ) => {
                let is_allowed = rule.allows(&[Grant::everywhere(role)], None);
                if is_allowed { Verdict::Admitted } else { Verdict::Forbidden }
            }
            _ => Verdict::Unauthenticated,
        }
    }
}

/// Makes a call with an empty message, and reads only the head of the answer.
async fn ask(address: &str, call: &str, token: &str) -> Verdict {
    let (method, path, media, body) = match call.split_once(' ') {
        Some((method, path)) => (method, path.replace(['{', '}'], ""), "application/json", &[][..]),
        None => ("POST", format!("/{call}"), "application/grpc", &[0; 5][..]),
    };
    let bearer = if token.is_empty() { String::new() } else { format!("authorization: Bearer {token}\r\n") };
    let head = format!(
        "{method} {path} HTTP/1.1\r\nhost: {address}\r\n{bearer}content-type: {media}\r\ngrpc-timeout: 500m\r\n\
         content-length: {}\r\nconnection: close\r\n\r\n",
        body.len()
    );
    let mut stream = TcpStream::connect(address).await.expect("a connection");
    stream.write_all(&[head.as_bytes(), body].concat()).await.expect("sent");
    let (mut answer, mut part) = (Vec::new(), [0; 1_024]);
    while !answer.windows(4).any(|end| end == b"\r\n\r\n") {
        let read = tokio::time::timeout(Duration::from_secs(30), stream.read(&mut part)).await;
        let count = read.unwrap_or_else(|_| panic!("no answer to {call}")).expect("an answer");
        assert!(count > 0, "{call}: the connection was closed after {:?}", String::from_utf8_lossy(&answer));
        answer.extend_from_slice(&part[..count]);
    }
    let answer = String::from_utf8_lossy(&answer).to_lowercase();
    let grpc = answer.lines().find_map(|line| line.strip_prefix("grpc-status: "));
    match (answer.split(' ').nth(1), grpc) {
        (Some("401"), _) | (_, Some("16")) => Verdict::Unauthenticated,
        (Some("403"), _) | (_, Some("7")) => Verdict::Forbidden,
        _ => Verdict::Admitted,
    }
}

async fn member(dir: &std::path::Path) -> (Running, Access) {
    let config = CoordinatorConfig {
        data_dir: dir.join("c1"),
        listen: "127.0.0.1:0".parse().expect("an address"),
        bootstrap: true,
        ..CoordinatorConfig::default()
    };
    let member = start(config).await.expect("a member");
    member.ready().await;
    let access = access(&member, &member.user_token);
    (member, access)
}

fn access(member: &Running, token: &str) -> Access {
    AccessClient::with_interceptor(dial_lazy(&member.advertised, None).expect("address"), Bearer::new(token))
}

/// Creates a token for the user who is called like the role.
async fn create(admin: &mut Access, role: Role) -> (String, String) {
    let request = CreateUserTokenRequest {
        request_id: format!("for {}", role.as_str()),
        user: role.as_str().to_owned(),
        role: role.as_str().to_owned(),
        ..CreateUserTokenRequest::default()
    };
    let created = admin.create_token(request).await.expect("a token").into_inner();
    (created.id, created.token)
}

/// Creates a token with a role in one namespace. Returns its ID and the token.
async fn create_in(by: &mut Access, namespace: &str, user: &str, role: Role) -> (String, String) {
    let request = CreateUserTokenRequest {
        user: user.to_owned(),
        role: role.as_str().to_owned(),
        namespace: Some(namespace.to_owned()),
        ..CreateUserTokenRequest::default()
    };
    let created = by.create_token(request).await.expect("a token").into_inner();
    (created.id, created.token)
}

#[tokio::test(flavor = "multi_thread")]
async fn access_matrix_of_a_member_is_the_table_of_rules() {
    let dir = tempfile::tempdir().expect("a directory");
    let (member, mut admin) = member(dir.path()).await;
    let secrets = Secrets::load(&dir.path().join("c1")).expect("secrets").expect("a member");
    let join = std::fs::read_to_string(dir.path().join("c1/join-token")).expect("a join token");
    let mut holders = vec![
        (Holder::Anonymous, String::new()),
        (Holder::Stranger, "mt.admin.4f9a2c1e07.00".to_owned()),
        (Holder::Member, secrets.cluster.member_token()),
        (Holder::Worker, secrets.cluster.worker_token("w1")),
        (Holder::Joining, join.trim().to_owned()),
        (Holder::User(Role::Admin), member.user_token.clone()),
    ];
    for role in Role::ALL {
        holders.push((Holder::User(role), create(&mut admin, role).await.1));
    }

    let calls = calls();
    let matrix =
        calls.iter().flat_map(|call| holders.iter().map(move |(holder, token)| (call, holder, token)));
    let compared = matrix.map(|(call, holder, token)| {
        let address = member.advertised.as_str();
        async move {
            let (_, rule) = rule_of(call).unwrap_or_else(|| panic!("{call} has no rule"));
            let expected = holder.expected(rule);
            let found = ask(address, call, token).await;
            // Another role may have created the object. The matrix of the cluster tests knows its owner.
            let may_be_foreign =
                matches!(rule.needs, Needs::Owner(_)) && *holder == Holder::User(Role::Contributor);
            let expected = if may_be_foreign && found == Verdict::Forbidden { found } else { expected };
            (expected != found).then(|| format!("{call} as {holder:?}: {found:?}, not {expected:?}"))
        }
    });
    let compared: Vec<Option<String>> =
        futures::stream::iter(compared).buffer_unordered(PARALLEL).collect().await;
    let different: Vec<String> = compared.into_iter().flatten().collect();
    assert!(different.is_empty(), "{different:#?}");
    member.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn admin_of_a_namespace_revokes_no_tokens_outside_of_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let (member, mut admin) = member(dir.path()).await;
    // The user `operator` has a token for the whole cluster and one for each of two namespaces.
    let (everywhere, _) = create(&mut admin, Role::Operator).await;
    let (speech, _) = create_in(&mut admin, "speech", "operator", Role::Viewer).await;
    let (_, eva) = create_in(&mut admin, "vision", "eva", Role::Admin).await;
    let mut eva = access(&member, &eva);
    let (vision, as_operator) = create_in(&mut admin, "vision", "operator", Role::Viewer).await;
    let mut as_operator = access(&member, &as_operator);

    let revoke = |id: &String| RevokeTokenRequest { request_id: String::new(), id: id.clone() };
    for caller in [&mut eva, &mut as_operator] {
        let listed = caller.list_tokens(ListRequest::default()).await.expect("a list").into_inner().json;
        assert!(listed.contains(&vision), "{listed}");
        for id in [&everywhere, &speech] {
            assert!(!listed.contains(id), "{listed}");
            let refused = caller.revoke_token(revoke(id)).await.expect_err("a token outside of vision");
            assert_eq!(refused.code(), Code::NotFound, "{refused}");
        }
    }
    eva.revoke_token(revoke(&vision)).await.expect("a token of vision");
    admin.revoke_token(revoke(&speech)).await.expect("an admin of the whole cluster");
    member.stop().await;
}

/// The variable of a script that is not set gives an empty name, which must not stand for the cluster.
#[tokio::test(flavor = "multi_thread")]
async fn empty_namespace_gives_no_role_in_the_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let (member, mut admin) = member(dir.path()).await;
    let user = || "carl".to_owned();
    let role = RoleRequest {
        user: user(),
        role: "admin".to_owned(),
        namespace: Some(String::new()),
        ..RoleRequest::default()
    };
    let token = CreateUserTokenRequest {
        user: user(),
        role: "admin".to_owned(),
        namespace: Some(String::new()),
        ..CreateUserTokenRequest::default()
    };
    for refused in [
        admin.grant_role(role.clone()).await.map(drop),
        admin.revoke_role(role.clone()).await.map(drop),
        admin.create_token(token).await.map(drop),
    ] {
        assert_eq!(refused.expect_err("an empty name").code(), Code::InvalidArgument);
    }
    let users = async |admin: &mut Access| {
        admin.list_users(ListRequest::default()).await.expect("a list").into_inner().json
    };
    assert!(!users(&mut admin).await.contains("carl"));
    // A client that sends no namespace still means the whole cluster.
    create(&mut admin, Role::Viewer).await;
    admin.grant_role(RoleRequest { namespace: None, ..role }).await.expect("a role");
    assert!(users(&mut admin).await.contains("carl"));
    member.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_token_is_rejected_and_the_same_request_creates_one_token() {
    let dir = tempfile::tempdir().expect("a directory");
    let (member, mut admin) = member(dir.path()).await;
    let created = create(&mut admin, Role::Viewer).await;
    assert_eq!(create(&mut admin, Role::Viewer).await, created);
    let mut viewer = access(&member, &created.1);
    let verb = CanIRequest { verb: "ps".to_owned(), namespace: None };
    let json = viewer.can_i(verb.clone()).await.expect("an answer").into_inner().json;
    assert!(json.contains("\"allowed\":true"), "{json}");

    let revoke = RevokeTokenRequest { request_id: String::new(), id: created.0 };
    admin.revoke_token(revoke).await.expect("revoked");
    assert_eq!(viewer.can_i(verb).await.expect_err("revoked").code(), Code::Unauthenticated);
    member.stop().await;
}
