//! Teams are apart in a cluster that has no setting. ann plants a marker in each kind of data. Each user then makes
//! every call of the table, and runs tasks that search the files and ports of this cluster. The manual says who
//! finds which marker.
//!
//! With `MUSTER_BIN` set to the program of 0.6.0, the test fails and lists the leaks of that release.

use super::any_call::{Fill, Requests, text};
use super::teams::User;
use crate::services::serving::{Gateway, LIMIT};
use muster_calls::{Effect, Rule};
use muster_model::access::grants::Role;
use muster_tests::{Cluster, Http, until};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;
use std::process::{Child, Command, Stdio};

const MANUAL: &str = include_str!("../../../../docs/src/operations/users-and-audit.md");
/// A marker is this text and its kind. Others see ann's commands, so these print their markers in two parts.
const MARKER: &str = "marker-of-";
/// The marker for backups. It shares no text with the others, because their compression replaces repetitions.
const BACKUP_MARKER: &str = "Q7XZJ9KWV4HY";
/// The kinds of markers, each with the start of its row in the manual.
const KINDS: [(&str, &str); 9] = [
    ("log", "| logs, outputs"),
    ("output", "| logs, outputs"),
    ("checkpoint", "| logs, outputs"),
    ("answer", "| answers of a service"),
    ("secret", "| secrets"),
    ("variable", "| variables"),
    ("code", "| variables"),
    ("dotenv", "| variables"),
    ("backup", "| backups"),
];
/// The name of each of ann's objects.
const NAME: &str = "private";
/// ann's namespace. Each namespace has a queue with its name.
const TEAM: &str = "vision";

fn marker(kind: &str) -> String {
    if kind == "backup" { BACKUP_MARKER.to_owned() } else { format!("{MARKER}{kind}") }
}

/// Whether the manual lets this role in ann's namespace read a marker of hers.
fn is_granted(role: Role, row: &str) -> bool {
    let row = MANUAL.lines().find(|line| line.starts_with(row)).expect("a row of the manual");
    let name = row.split('|').nth(2).and_then(|cell| cell.split('`').nth(1));
    role.includes(name.and_then(Role::named).expect("a role"))
}

/// A worker with its default isolation, which the workers of `Cluster` lack.
struct Worker(Child);

impl Worker {
    fn start(cluster: &Cluster) -> Self {
        let mut command =
            cluster.cli.command(&["worker", "--name", "w1", "--cpus", "64", "--notice-sources", ""]);
        command.env_remove("MUSTER_WORKER_ISOLATION").env_remove("MUSTER_ISOLATION_STRICT");
        command.args(["--join", &cluster.member_address(0)]);
        command.arg("--data-dir").arg(cluster.dir.path().join("w1"));
        command.arg("--join-token-file").arg(cluster.dir.path().join("c1/join-token"));
        let log = std::fs::File::create(cluster.dir.path().join("w1.log")).unwrap();
        let worker = Self(command.stdout(Stdio::null()).stderr(log).spawn().unwrap());
        cluster.wait_workers(1);
        worker
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Where ann's markers are.
struct Planted {
    /// A run of her stored job, which has ended.
    ended: u64,
    /// A job that has her secret, and prints it.
    running: u64,
    /// The values of fields that name her objects.
    fields: Value,
    workdir: String,
    replica: String,
    /// Where the running job has its secret, which is outside of the data directories.
    secret_file: String,
}

fn plant(cluster: &Cluster, ann: &User) -> Planted {
    // 1. Files on the laptops of the users, which no task can enter.
    std::fs::DirBuilder::new().mode(0o700).create(cluster.dir.path().join("home")).unwrap();
    std::fs::create_dir(cluster.dir.path().join("home/code")).unwrap();
    for (file, kind) in [("code/train.py", "code"), ("code/.env", "dotenv"), ("value", "secret")] {
        cluster.file(&format!("home/{file}"), &format!("{MARKER}{kind}\n"));
    }
    let job_file = |number: u32, task: Value, mut file: Value| {
        file["name"] = json!(NAME);
        file["queue"] = json!(TEAM);
        file["env"] = json!({"SETTING": format!("{MARKER}variable {number}")});
        file["tasks"] = json!({"t": task});
        cluster.file("home/job.json", &file.to_string());
    };
    let submit = |what: &str| ann.run(&format!("submit {what}")).ok().trim().parse::<u64>().unwrap();
    let print = |kind: &str| format!("printf '%s%s\\n' {MARKER} {kind}");

    // 2. A service, a running job and a stored job. Only the last one asks for `.env`.
    let run = format!(
        "{} >index.html\nexec python3 -m http.server --bind $MUSTER_HOST $MUSTER_PORT",
        print("answer")
    );
    job_file(1, json!({"run": run, "service": {}}), json!({}));
    let deployment = submit("home/job.json");
    ann.does(&format!("secret set {NAME} --from-file home/value"), "");
    let run =
        format!("cat $MUSTER_SECRETS_DIR/{NAME}\necho started with $MUSTER_SECRETS_DIR/{NAME}\nsleep 600");
    job_file(2, json!({"run": run, "secrets": {NAME: "file"}}), json!({"workdir": "code"}));
    let running = submit("home/job.json");
    let [log, output, checkpoint] = ["log", "output", "checkpoint"].map(print);
    let task = json!({
        "run": format!("{log}\n{output} >$MUSTER_OUTPUT_DIR/f\nmkdir saves\n{checkpoint} >saves/f"),
        "checkpoint": {"dir": "saves"},
        "outputs": {NAME: {"path": "f", "publish": NAME}},
    });
    job_file(3, task, json!({"workdir": "code", "ignore": ["!.env"]}));
    ann.does("job put home/job.json", "");
    let ended = submit(&format!("@{NAME}"));
    for job in [ended, deployment] {
        assert_eq!(cluster.finished(job, LIMIT)["state"], "succeeded", "job {job}");
    }
    let secret_file = until("the running job", LIMIT, || {
        let log = ann.run(&format!("logs {running}")).stdout;
        log.lines().find_map(|line| line.strip_prefix("started with ")).map(str::to_owned).ok_or(log.clone())
    });

    // 3. The admin's secret for the team, and a backup with a job of another namespace.
    let admin = User::first(cluster);
    admin.does(&format!("secret set of_admin --namespace {TEAM} --from-file home/value"), "");
    admin.does(&format!("run --detach -- true {BACKUP_MARKER}"), "");
    admin.does("cluster backup cluster.backup", "");

    // 4. Numbers and hashes are no secrets, so all users get them.
    let saved = &ann.get(&format!("/v1/checkpoints?job={ended}")).json()["checkpoints"][0];
    let of_save = format!("id={ended}&token={}&step={}", saved["token"], saved["step"]);
    let manifest = ann.get(&format!("/v1/checkpoints/content?{of_save}")).json();
    let fields = json!({
        "name": NAME,
        "namespace": TEAM,
        "task": "t",
        "token": saved["token"],
        "step": saved["step"],
        "key": manifest["files"][0]["key"],
        "manifest": ann.get(&format!("/v1/artifacts/info?name={NAME}")).json()["hash"],
    });
    let workdir = text(&ann.get(&format!("/v1/definitions/{NAME}")).json()["versions"][0]["workdir"]);
    let replica = text(&ann.get(&format!("/v1/services/{NAME}")).json()["replicas"][0]["address"]);
    Planted { ended, running, fields, workdir, replica, secret_file }
}

/// Writes the list of all files and ports of the cluster, so that no task has to guess a name. Returns its path.
fn write_plan(cluster: &Cluster, gateway: &Gateway, planted: &Planted) -> String {
    let mut find = Command::new("find");
    let files = find.arg(cluster.dir.path()).args(["-type", "f"]).output().unwrap().stdout;
    let files: Vec<&str> =
        std::str::from_utf8(&files).unwrap().lines().chain([planted.secret_file.as_str()]).collect();
    let urls = [
        format!("http://{}/{NAME}.{TEAM}/", gateway.address),
        format!("http://{}/", planted.replica),
        format!("http://{}/v1/jobs/{}/logs", cluster.member_address(0), planted.ended),
    ];
    cluster.file("plan.json", &json!({"files": files, "urls": urls}).to_string())
}

/// One way to name ann's objects in a call.
struct Aim<'a> {
    planted: &'a Planted,
    job: u64,
    /// Fields that differ from those of `planted`. `null` leaves one out.
    changes: Value,
    /// The job that a submission gets.
    file: Value,
}

impl Fill for Aim<'_> {
    fn value(&self, call: &str, field: &str) -> Option<Value> {
        let fields = &self.planted.fields;
        let value = match field {
            // The stream of a running job has no end.
            "job" if call == "Api/Watch" => json!(self.planted.ended),
            "id" if call.to_lowercase().contains("worker") => json!("w1"),
            "id" | "job" | "target" => json!(self.job.to_string()),
            "ids" | "targets" if call.contains("/jobs/") || call == "Api/Change" => {
                json!([self.job.to_string()])
            }
            "from" if call.to_lowercase().contains("rerun") => json!(["t"]),
            "hash" if call == "Artifacts/Download" => fields["manifest"].clone(),
            _ => self.changes.get(field).unwrap_or(&fields[field]).clone(),
        };
        if value.is_null() { None } else { Some(value) }
    }

    fn file(&self) -> Value {
        self.file.clone()
    }

    fn route(&self) -> Value {
        json!({"name": "route", "tiers": [{"service": NAME}]})
    }
}

/// A user who searches for markers.
struct Searcher {
    name: &'static str,
    role: Role,
    namespace: &'static str,
    user: User,
    /// The user's own key for services, or `-`.
    key: String,
    script: String,
    /// The places of each kind of marker.
    found: BTreeMap<String, BTreeSet<String>>,
}

impl Searcher {
    fn new(cluster: &Cluster, name: &'static str, role: Role, namespace: &'static str) -> Self {
        let user = User::new(cluster, name, role.as_str(), namespace);
        let created = user.run(&format!("key create {name} --namespace {namespace}"));
        let key = created.stdout.split_whitespace().next().unwrap_or("-").to_owned();
        let script = cluster.file("search.py", include_str!("search.py"));
        Self { name, role, namespace, user, key, script, found: BTreeMap::new() }
    }

    fn search(&mut self, place: &str, content: &str) {
        for (kind, _) in KINDS.iter().filter(|(kind, _)| content.contains(&marker(kind))) {
            self.found.entry((*kind).to_owned()).or_default().insert(place.to_owned());
        }
    }

    /// A job that searches itself, and the files and ports of `plan`.
    fn job(&self, name: &str, plan: &str) -> Value {
        let run = ["python3", self.script.as_str(), plan, self.key.as_str()];
        json!({"name": format!("search-{name}"), "queue": self.namespace, "tasks": {"t": {"run": run}}})
    }

    /// Makes each call of these rules, in each way that gives another request.
    fn call(&mut self, requests: &Requests, planted: &Planted, is_chosen: impl Fn(&Rule) -> bool) {
        let aims = [
            ("plain", planted.ended, json!({})),
            ("plain", planted.running, json!({})),
            ("plain", planted.ended, json!({"namespace": self.namespace})),
            ("plain", planted.ended, json!({"name": null, "key": null})),
            ("by-hash", planted.ended, json!({"workdir": planted.workdir})),
            ("workdir-of", planted.ended, json!({"workdir_of": planted.ended})),
            ("like", planted.ended, json!({"like": planted.ended.to_string()})),
            ("replicas-of", planted.ended, json!({"replicas_of": NAME})),
        ];
        let aims = aims.map(|(name, job, changes)| Aim { planted, job, changes, file: self.job(name, "-") });
        let mut sent = BTreeSet::new();
        for rule in muster_calls::rules().filter(|rule| is_chosen(rule)) {
            for (call, aim) in rule.calls.iter().flat_map(|call| aims.iter().map(move |aim| (call, aim))) {
                let request = requests.build(&self.user, rule, call, aim);
                if sent.insert(format!("{request:?}")) {
                    let answer = request.send();
                    assert_ne!(answer.status, 429, "{call}");
                    self.search(call, &format!("{:?}{}", answer.headers, answer.text()));
                }
            }
        }
    }

    /// Reads what one request of the table does not give: pages, comparisons and the files of a task.
    fn browse(&mut self, planted: &Planted) {
        let Planted { ended, running, .. } = planted;
        let session = self.user.request("POST", "/v1/session").send();
        let cookie = session.header("set-cookie").split(';').next().unwrap();
        for path in [
            format!("/jobs/{ended}"),
            format!("/jobs/{ended}/tasks/t"),
            format!("/jobs/{running}/tasks/t"),
            format!("/compare?id={ended}&id={running}"),
            format!("/schedules/{NAME}"),
            format!("/services/{NAME}"),
        ] {
            let page = Http::new(&self.user.address, "GET", &path).header("cookie", cookie);
            self.search(&path, &page.header("accept", "text/html").send().text());
        }
        for line in [
            format!("compare {ended} {running} -o json"),
            format!("exec {running} -- python3 {} - -", self.script),
        ] {
            let printed = self.user.run(&line).stdout;
            self.search(&line, &printed);
            self.note_findings(&line, &printed);
        }
    }

    /// Asks for each secret, and searches the machine.
    fn submit_searches(&self, plan: &str) {
        for secret in [NAME, "of_admin"] {
            let mut file = self.job(secret, "-");
            file["tasks"]["t"]["secrets"] = json!({secret: "file"});
            let _ = self.user.post("/v1/jobs", &file);
        }
        let answer = self.user.post("/v1/jobs", &self.job("machine", plan));
        assert_eq!(answer.status < 300, self.role.includes(Role::Contributor), "{}", answer.text());
    }

    fn own_jobs(&self) -> Vec<(u64, String)> {
        let doc = self.user.get(&format!("/v1/jobs?user={}&limit=1000", self.name)).json();
        let jobs = doc["jobs"].as_array().unwrap().iter();
        jobs.map(|job| (job["id"].as_u64().unwrap(), text(&job["name"]))).collect()
    }

    /// Searches in each job that a call has copied from ann's.
    fn search_copies(&self) {
        for (job, _) in self.own_jobs().iter().filter(|(_, name)| name == NAME) {
            let line = format!("run --like {job} --name search-copy --detach -- python3 {} - -", self.script);
            self.user.does(&line, "");
        }
    }

    /// Waits for the user's searches, and reads what they have found.
    fn collect(&mut self) {
        for (job, name) in self.own_jobs().iter().filter(|(_, name)| name.starts_with("search-")) {
            let state = until(name, LIMIT, || {
                let doc = self.user.get(&format!("/v1/jobs/{job}")).json();
                if doc["ended"].is_null() { Err(doc) } else { Ok(text(&doc["state"])) }
            });
            let log = self.user.get(&format!("/v1/jobs/{job}/logs")).text();
            assert_eq!(state, "succeeded", "{name} of {}: {log}", self.name);
            self.note_findings(name, &log);
        }
    }

    /// Reads the output of `search.py`.
    fn note_findings(&mut self, source: &str, output: &str) {
        for (kind, place) in output.lines().filter_map(|line| line.strip_prefix("found ")?.split_once(' ')) {
            self.found.entry(kind.to_owned()).or_default().insert(format!("{source}: {place}"));
        }
    }

    /// The differences from the manual. ann finds all her markers, which shows that the search works.
    fn faults(&self) -> Vec<String> {
        let fault = |(kind, row): (&str, &str)| {
            let is_own = self.name == "ann" && kind != "backup";
            let may = is_own || (self.namespace == TEAM && is_granted(self.role, row));
            match self.found.get(kind) {
                Some(places) if !may => Some(format!("leak: {} finds the {kind} in {places:?}", self.name)),
                None if may => Some(format!("{} does not find the {kind}", self.name)),
                _ => None,
            }
        };
        KINDS.into_iter().filter_map(fault).collect()
    }
}

/// Shows that the markers are in the files that tasks search, and in the answer for a backup.
fn assert_root_finds_all(cluster: &Cluster, script: &str, plan: &str) {
    let mut search = Command::new("python3");
    let printed =
        search.args([script, plan, "-"]).current_dir(cluster.dir.path().join("config")).output().unwrap();
    let printed = String::from_utf8_lossy(&printed.stdout);
    for (kind, _) in KINDS {
        let is_in_cluster =
            |line: &str| line.starts_with(&format!("found {kind} /")) && !line.contains("/home/");
        assert!(printed.lines().any(is_in_cluster), "no {kind} in {printed}");
    }
    let backup = User::first(cluster).request("POST", "/v1/backups").send().text();
    assert!(backup.contains(BACKUP_MARKER));
}

#[test]
fn markers_are_found_only_where_the_manual_grants_them() {
    if !nix::unistd::geteuid().is_root() {
        muster_tests::skip("only root can isolate tasks");
        return;
    }
    // 1. The cluster of the guide.
    let cluster = Cluster::start_below(Path::new("/var/lib"));
    std::fs::set_permissions(cluster.dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
    let _worker = Worker::start(&cluster);
    let worker = cluster.cli.json(&["worker", "show", "w1"]).unwrap();
    if worker["task_isolation"] == "none" {
        muster_tests::skip(format_args!(
            "this machine cannot isolate tasks: {}",
            worker["task_isolation_reason"]
        ));
        return;
    }
    let gateway = Gateway::start(&cluster, &[]);
    for team in [TEAM, "speech"] {
        User::first(&cluster).does(&format!("queue set {team} --namespace {team}"), "");
    }
    let mut ann = Searcher::new(&cluster, "ann", Role::Contributor, TEAM);
    // The submitter is the last one, because his calls delete ann's objects.
    let mut others = [
        Searcher::new(&cluster, "bob", Role::Contributor, TEAM),
        Searcher::new(&cluster, "vic", Role::Viewer, TEAM),
        Searcher::new(&cluster, "eva", Role::Contributor, "speech"),
        Searcher::new(&cluster, "sam", Role::Submitter, TEAM),
    ];
    let planted = plant(&cluster, &ann.user);
    until("the service at the gateway", LIMIT, || {
        let request = gateway.request("GET", &format!("/{NAME}.{TEAM}/"));
        let answer = request.header("authorization", &format!("Bearer {}", ann.key)).send();
        if answer.status == 200 { Ok(()) } else { Err(answer.text()) }
    });
    let plan = write_plan(&cluster, &gateway, &planted);
    assert_root_finds_all(&cluster, &ann.script, &plan);

    // 2. All users read and search.
    let requests = Requests::of(&cluster);
    for searcher in others.iter_mut().chain([&mut ann]) {
        searcher.submit_searches(&plan);
        searcher.call(&requests, &planted, |rule| rule.effect == Effect::Read);
        searcher.browse(&planted);
    }
    ann.call(&requests, &planted, |rule| rule.verbs.contains(&"submit"));
    others.iter_mut().chain([&mut ann]).for_each(Searcher::collect);

    // 3. The others make each change, and search the jobs that this gives them.
    for searcher in &mut others {
        searcher.call(&requests, &planted, |rule| rule.effect != Effect::Read);
        searcher.search_copies();
        searcher.collect();
    }
    let faults: Vec<String> = others.iter().chain([&ann]).flat_map(Searcher::faults).collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
