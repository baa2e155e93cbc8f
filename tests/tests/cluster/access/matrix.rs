//! Every call of the table, as each role of a namespace, on an object of the caller, of a teammate and of
//! another namespace, over REST, gRPC and the dashboard. The manual's table of roles gives the expected result.

use super::any_call::{Fill, Requests, text};
use super::teams::{User, cluster_with};
use muster_calls::{Effect, Needs, Rule};
use muster_model::access::grants::Role;
use muster_model::access::owner::ObjectKind;
use muster_tests::{Cluster, Http};
use serde_json::{Value, json};
use std::time::Duration;

const MANUAL: &str = include_str!("../../../../docs/src/operations/users-and-audit.md");
/// The changes that a contributor may make without an owner in the table of calls. `teams` tests their objects.
const WITHOUT_OWNER: [&str; 7] =
    ["submit", "owner set", "approve", "reject", "notify set", "notify delete", "notify retry"];
/// The pages and actions of the dashboard, by the call that they stand for.
const DASHBOARD: [(&str, &str); 17] = [
    ("GET /v1/jobs", "GET /jobs"),
    ("GET /v1/jobs/{id}", "GET /jobs/{id}"),
    ("GET /v1/jobs/{id}/logs", "GET /jobs/{id}/tasks/t"),
    ("GET /v1/reservations", "GET /queues"),
    ("GET /v1/cost", "GET /cost"),
    ("GET /v1/definitions", "GET /schedules"),
    ("GET /v1/definitions/{name}", "GET /schedules/{name}"),
    ("GET /v1/lineage", "GET /lineage?name={name}&namespace={namespace}"),
    ("POST /v1/jobs/cancel", "POST /actions/cancel"),
    ("POST /v1/jobs/hold", "POST /actions/hold"),
    ("POST /v1/jobs/release", "POST /actions/release"),
    ("POST /v1/jobs/rerun", "POST /actions/rerun"),
    ("POST /v1/jobs/{id}/update", "POST /actions/priority"),
    ("POST /v1/jobs/{id}/requeue", "POST /actions/requeue"),
    ("POST /v1/jobs/{id}/approve", "POST /actions/approve"),
    ("POST /v1/jobs/{id}/reject", "POST /actions/reject"),
    ("POST /v1/workers/{id}/drain", "POST /actions/drain"),
];

/// Whether the manual has `yes` for a role in this column.
fn promised(role: Role, column: &str) -> bool {
    let row = |start: &str| {
        MANUAL.lines().find(|line| line.starts_with(start)).expect("a row").split('|').map(str::trim)
    };
    let at = row("| role | read |").position(|name| name == column).expect("a column");
    row(&format!("| `{}` |", role.as_str())).nth(at) == Some("yes")
}

fn is_allowed(rule: &Rule, role: Role, is_own: bool) -> bool {
    let column = match (rule.needs, rule.roles()[0]) {
        (Needs::InCluster(_), _) => return false,
        _ if rule.calls == ["GET /v1/events"] => return false,
        _ if rule.calls == ["Tasks/Enter"] && !is_own => "users, `exec`",
        (Needs::Owner(kind), _) if !is_own || kind == ObjectKind::NotifySecret => "change all",
        (_, Role::Submitter) => "change own",
        (_, Role::Operator) => "budgets",
        (_, Role::Admin) => "users, `exec`",
        _ if !role.includes(Role::Viewer) && rule.roles().contains(&role) => return true,
        _ => "read",
    };
    promised(role, column)
}

/// A queue and one object of each kind, all with the same name.
#[derive(Default)]
struct Objects {
    name: String,
    namespace: &'static str,
    job: u64,
    hash: String,
    owner: Option<User>,
}

impl Objects {
    fn of(cluster: &Cluster, user: &str, name: &str, namespace: &'static str) -> Self {
        let moved = User::first(cluster)
            .post(&format!("/v1/queues/{name}/namespace"), &json!({"namespace": namespace}));
        assert_eq!(moved.status, 200, "{}", moved.text());
        let owner = User::new(cluster, user, "submitter", namespace);
        let mut all = Self { name: name.to_owned(), namespace, ..Self::default() };
        let mut file = all.file();
        file["tasks"]["t"] = json!({"run": "echo > $MUSTER_OUTPUT_DIR/f", "outputs": {name: {"path": "f"}}});
        all.job = owner.submit(&file);
        all.owner = Some(owner.clone());
        ObjectKind::ALL.into_iter().for_each(|kind| all.create(kind));
        all.hash =
            owner.get(&format!("/v1/artifacts/info?name={name}")).json()["hash"].as_str().unwrap().to_owned();
        all
    }

    /// Creates an object, or takes it back after a call has deleted or replaced it.
    fn create(&self, kind: ObjectKind) {
        let (Some(owner), name, namespace, mut file) = (&self.owner, &self.name, self.namespace, self.file())
        else {
            return;
        };
        let answer = match kind {
            ObjectKind::StoredJob => owner.post("/v1/definitions", &file),
            ObjectKind::Route => owner.post(&format!("/v1/routes?namespace={namespace}"), &self.route()),
            ObjectKind::Key => owner.post(&format!("/v1/keys/{name}?namespace={namespace}"), &json!({})),
            ObjectKind::Secret => {
                let set = owner.post(&format!("/v1/secrets/{name}"), &json!({"value": "v"}));
                assert_eq!(set.status, 200, "{}", set.text());
                // The table of roles is about objects without a protection.
                let open =
                    json!({"object": format!("secret:{name}"), "namespace": namespace, "protect": false});
                owner.post("/v1/owners", &open)
            }
            ObjectKind::Collection => owner.put_artifact(&format!("{name}@x"), name),
            ObjectKind::Service if owner.get(&format!("/v1/services/{name}")).status == 404 => {
                file["tasks"]["t"] = super::teams::idle_service(&json!({}));
                owner.post("/v1/jobs", &file)
            }
            _ => return,
        };
        assert!(answer.status < 300 || kind == ObjectKind::Key, "{kind:?}: {}", answer.text());
    }
}

impl Fill for Objects {
    fn file(&self) -> Value {
        json!({"name": self.name, "queue": self.name, "tasks": {"t": {"approve": {}}}})
    }

    fn route(&self) -> Value {
        json!({"name": self.name, "tiers": [{"service": self.name}]})
    }

    fn value(&self, call: &str, field: &str) -> Option<Value> {
        let (name, id) = (&self.name, self.job.to_string());
        Some(match field {
            "name" if call.contains("unalias") => json!(format!("{name}@x")),
            "name" | "job" if call.contains("SetSlo") => json!(name),
            "name" | "all" if call.starts_with("POST /v1/jobs/") && !call.contains("outputs") => return None,
            "job" if call.contains("/List") || call.ends_with("/artifacts") || call.contains("slurm") => {
                return None;
            }
            "scope" if call.to_lowercase().contains("key") => return None,
            "user" if call.contains("Token") || call.contains("Role") || call.contains("tokens") => {
                json!("new")
            }
            "name" => json!(name),
            "namespace" => json!(self.namespace),
            "manifest" => json!(self.hash),
            "id" | "target" | "job" => json!(id),
            "ids" | "targets" if call.contains("/jobs/") || call == "Api/Change" => json!([id]),
            "scope" => json!(format!("queue:{name}")),
            "task" => json!("t"),
            "verb" => json!("cancel"),
            "signal" => json!("USR1"),
            "role" => json!("viewer"),
            "alias" | "value" | "file" => json!("x"),
            "priority" | "usd" => json!(10),
            "all" => json!(true),
            _ => return None,
        })
    }
}

struct Caller<'a> {
    user: User,
    session: (String, String),
    requests: &'a Requests,
}

impl Caller<'_> {
    /// The status as in REST, and the text of the answer.
    fn ask(&self, rule: &Rule, call: &str, of: &Objects) -> (u16, String) {
        let request = match call.split_once(' ') {
            Some((method, path)) if !rule.calls.contains(&call) => {
                let path = path
                    .replace("{id}", &of.job.to_string())
                    .replace("{name}", &of.name)
                    .replace("{namespace}", of.namespace);
                let (cookie, csrf) = &self.session;
                let form = format!("id={}&priority=10&csrf={csrf}", of.job);
                let request = Http::new(&self.user.address, method, &path)
                    .header("cookie", cookie)
                    .header("accept", "text/html");
                if method == "GET" {
                    request
                } else {
                    request.body("application/x-www-form-urlencoded", &form)
                }
            }
            _ => self.requests.build(&self.user, rule, call, of),
        };
        let answer = request.send();
        let text = format!("{}{}", answer.header("grpc-message"), String::from_utf8_lossy(&answer.body));
        // A change of several jobs has a code for each.
        let status = match answer.header("grpc-status") {
            "7" => 403,
            "5" => 404,
            "8" => 429,
            "" | "0" if text.contains("FORBIDDEN") => 403,
            "" | "0" if text.contains("JOB_NOT_FOUND") => 404,
            "" | "0" => answer.status,
            _ => 400,
        };
        assert!(status != 429 && status != 401, "{call}: {text}");
        if let (Needs::Owner(kind), ..300) = (rule.needs, status) {
            of.create(kind);
        }
        (status, text)
    }
}

#[test]
fn each_role_may_do_what_the_manual_says() {
    let cluster = cluster_with("[limits]\nrate = 100000\n", &["--label", "usd_per_hour=1"]);
    let requests = &Requests::of(&cluster);
    let (near, far) = (
        Objects::of(&cluster, "mate", "near", "vision"),
        Objects::of(&cluster, "outsider", "qqqq", "speech"),
    );
    let missing = Objects { name: "zzzz".into(), namespace: "speech", job: 99_999, ..Objects::default() };
    let (mut wrong, mut tried) = (Vec::new(), 0);
    for role in Role::ALL {
        let name = role.as_str();
        let own = Objects::of(&cluster, &format!("the-{name}"), &format!("of-{name}"), "vision");
        for job in [near.job, far.job, own.job] {
            let _ = cluster.finished(job, Duration::from_secs(60));
        }
        let user = User::new(&cluster, &format!("the-{name}"), name, "vision");
        let opened = user.request("POST", "/v1/session").send();
        let session =
            (opened.header("set-cookie").split(';').next().unwrap().to_owned(), text(&opened.json()["csrf"]));
        let caller = Caller { user, session, requests };
        for rule in muster_calls::rules().filter(|rule| !rule.roles().is_empty()) {
            if rule.effect == Effect::Change
                && matches!(rule.needs, Needs::InNamespace([Role::Submitter, ..]))
            {
                assert!(
                    rule.verbs.first().is_some_and(|verb| WITHOUT_OWNER.contains(verb)),
                    "{rule:?} needs an owner"
                );
            }
            let pages = DASHBOARD.iter().filter(|(call, _)| rule.calls.contains(call)).map(|(_, page)| page);
            // KEDA sends its token in another way, and names no object of a namespace.
            for call in rule.calls.iter().chain(pages).filter(|call| !call.starts_with("externalscaler")) {
                tried += 1;
                let (status, text) = caller.ask(rule, call, &own);
                if (status != 403) != is_allowed(rule, role, true) {
                    wrong.push(format!("{call} as {name}, own: {status} {text:.200}"));
                }
                if status == 403 && !matches!(rule.needs, Needs::Owner(_)) {
                    continue;
                }
                let (status, text) = caller.ask(rule, call, &near);
                if (status != 403) != is_allowed(rule, role, false) {
                    wrong.push(format!("{call} as {name}, teammate: {status} {text:.200}"));
                }
                // Numbers, and lengths in protobuf, differ with the ID.
                let [there, absent] = [&far, &missing].map(|of| {
                    let (status, text) = caller.ask(rule, call, of);
                    (
                        status,
                        text.replace(&of.name, "").replace(|c: char| !c.is_ascii_lowercase() || c < 'g', ""),
                        text,
                    )
                });
                let is_refused = matches!(there.0, 403 | 404);
                if there.0 != absent.0
                    || (is_refused && there.1 != absent.1 && *call != "Api/Change")
                    || (!is_refused && matches!(rule.needs, Needs::Owner(_)))
                    || there.2.contains("outsider")
                {
                    wrong.push(format!(
                        "{call} as {name}, outside: {} {:.200} / {} {:.200}",
                        there.0, there.2, absent.0, absent.2
                    ));
                }
            }
        }
    }
    assert!(wrong.is_empty() && tried > 2_000, "{} of {tried}:\n{}", wrong.len(), wrong.join("\n"));
}
