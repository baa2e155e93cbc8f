//! Helpers for tests of services: a gateway, deployments of `server.py`, and load. The head of
//! `server.py` lists its paths.

use muster_tests::{Answer, Cluster, Http, free_port, until};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Child;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

pub const LIMIT: Duration = Duration::from_secs(90);
/// Options of a worker with room for many replicas.
pub const WORKER: &[&str] = &["--cpus", "16", "--notice-sources", ""];
/// The field `health` of `service` for `server.py`.
pub const HEALTH: &str = "health: {path: /health, every: 200ms}";

/// The command that runs `server.py` with these arguments. The first one is the text of its answers.
pub fn server(cluster: &Cluster, args: &str) -> String {
    let path = cluster.dir.path().join("server.py");
    if !path.exists() {
        cluster.file("server.py", include_str!("server.py"));
    }
    format!("exec python3 {} {args}", path.display())
}

/// Submits a deployment of `server.py` as the service `name`, and returns the job. `service` has the fields
/// of `service` and `task` further fields of the task, both in the flow style of YAML and possibly empty.
/// The service gets [`HEALTH`], `auth: none` and a short `settle`, unless it has these fields.
pub fn begin_deployment(cluster: &Cluster, name: &str, args: &str, service: &str, task: &str) -> u64 {
    let health = if service.contains("health:") { "" } else { HEALTH };
    let join = |a: &str, b: &str| [a, b].into_iter().filter(|s| !s.is_empty()).collect::<Vec<_>>().join(", ");
    let task = &match task {
        _ if task.contains("settle:") => task.to_owned(),
        _ if task.contains("deploy: {") => task.replace("deploy: {", "deploy: {settle: 100ms, "),
        _ => join(task, "deploy: {settle: 100ms}"),
    };
    let auth = if service.contains("auth:") { "" } else { "auth: none" };
    let service = join(&join(health, auth), service);
    let fields = format!("run: '{}', service: {{{service}}}", server(cluster, args));
    let text = format!("name: {name}\ntasks:\n  serve: {{{}}}\n", join(&fields, task));
    cluster.submit(&cluster.file(&format!("{name}.yaml"), &text))
}

/// Like [`begin_deployment`], and waits until the revision is promoted.
pub fn deploy(cluster: &Cluster, name: &str, args: &str, service: &str, task: &str) -> u64 {
    let job = begin_deployment(cluster, name, args, service, task);
    let doc = cluster.finished(job, LIMIT);
    assert_eq!(doc["state"], "succeeded", "{doc}{}", cluster.logs());
    job
}

/// Waits until `muster service show` returns a document that `is_reached` accepts.
pub fn wait_service(cluster: &Cluster, name: &str, what: &str, is_reached: impl Fn(&Value) -> bool) -> Value {
    until(what, LIMIT, || {
        let doc = cluster.cli.json(&["service", "show", name])?;
        if is_reached(&doc) { Ok(doc) } else { Err(format!("{doc}{}", cluster.logs())) }
    })
}

/// A running `muster gateway`. It is killed with the test.
pub struct Gateway {
    /// `host:port`.
    pub address: String,
    pub process: Child,
    log: PathBuf,
}

impl Gateway {
    /// Starts a gateway with the context of the cluster and these further options, and waits until it is
    /// ready.
    pub fn start(cluster: &Cluster, more: &[&str]) -> Self {
        let port = free_port();
        let address = format!("127.0.0.1:{port}");
        let log = cluster.dir.path().join(format!("gateway-{port}.log"));
        let process = cluster.cli.daemon(&[&["gateway", "--listen", address.as_str()], more].concat(), &log);
        Self::ready(address, process, log)
    }

    /// Waits until the gateway in this process is ready.
    pub fn ready(address: String, process: Child, log: PathBuf) -> Self {
        let gateway = Self { address, process, log };
        until("a ready gateway", LIMIT, || {
            TcpStream::connect(&gateway.address).map_err(|_| gateway.log())?;
            (gateway.get("/-/ready").status == 200).then_some(()).ok_or_else(|| gateway.log())
        });
        gateway
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub fn request(&self, method: &str, path: &str) -> Http {
        Http::new(&self.address, method, path)
    }

    pub fn get(&self, path: &str) -> Answer {
        self.request("GET", path).send()
    }

    /// Waits until `path` has this answer. A gateway learns of a deployment a moment after its job has ended.
    pub fn wait_answer(&self, path: &str, text: &str) -> Answer {
        until(&format!("the answer `{text}` of {path}"), LIMIT, || {
            let answer = self.get(path);
            let seen = format!("{} {}\n{}", answer.status, answer.text(), self.log());
            (answer.status == 200 && answer.text() == text).then_some(answer).ok_or(seen)
        })
    }

    /// Repeats `GET path` on each of `connections` connections, which are kept alive.
    pub fn load(&self, path: &str, connections: usize) -> Load {
        let shared = Arc::new(Shared::default());
        let request = format!("GET {path} HTTP/1.1\r\nhost: {}\r\n\r\n", self.address);
        let threads = (0..connections).map(|_| {
            let (shared, address, request) = (shared.clone(), self.address.clone(), request.clone());
            std::thread::spawn(move || shared.run(&address, &request))
        });
        Load { threads: threads.collect(), shared: shared.clone() }
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Number of answers with status 200 by their text, and of other results by their description.
#[derive(Debug, Default, Clone)]
pub struct Counts {
    pub answers: BTreeMap<String, u64>,
    pub failures: BTreeMap<String, u64>,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    total: AtomicU64,
    counts: Mutex<Counts>,
}

impl Shared {
    fn run(&self, address: &str, request: &str) {
        // Short tests share the machine with others, so they send few requests.
        let pause = Duration::from_millis(crate::scaled(5, 0));
        let mut connection = None;
        while !self.stop.load(Ordering::Acquire) {
            let result = exchange(&mut connection, address, request);
            let mut counts = self.counts.lock().unwrap();
            match result {
                Ok((200, text)) => *counts.answers.entry(text).or_default() += 1,
                Ok((status, text)) => *counts.failures.entry(format!("{status} {text}")).or_default() += 1,
                Err(error) => *counts.failures.entry(error.to_string()).or_default() += 1,
            }
            drop(counts);
            self.total.fetch_add(1, Ordering::AcqRel);
            std::thread::sleep(pause);
        }
    }
}

/// One request without a retry. The connection is kept if it can be used again.
fn exchange(
    kept: &mut Option<BufReader<TcpStream>>,
    address: &str,
    request: &str,
) -> std::io::Result<(u16, String)> {
    let mut reader = match kept.take() {
        Some(reader) => reader,
        None => {
            let stream = TcpStream::connect(address)?;
            stream.set_read_timeout(Some(LIMIT))?;
            BufReader::new(stream)
        }
    };
    reader.get_mut().write_all(request.as_bytes())?;
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    head.make_ascii_lowercase();
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse::<usize>().ok());
    let (Some(status), Some(length)) = (status, length) else { return Err(std::io::Error::other(head)) };
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    if !head.contains("connection: close") {
        *kept = Some(reader);
    }
    Ok((status, String::from_utf8_lossy(&body).into_owned()))
}

/// Running load.
pub struct Load {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Load {
    pub fn counts(&self) -> Counts {
        self.shared.counts.lock().unwrap().clone()
    }

    /// Waits for `more` further requests.
    pub fn wait_more(&self, more: u64) {
        self.wait_total(self.shared.total.load(Ordering::Acquire) + more);
    }

    fn wait_total(&self, goal: u64) {
        until(&format!("{goal} requests"), Duration::from_secs(crate::scaled(90, 900)), || {
            (self.shared.total.load(Ordering::Acquire) >= goal).then_some(()).ok_or_else(|| self.counts())
        });
    }

    /// Stops the load and returns its results.
    pub fn end(mut self) -> Counts {
        self.shared.stop.store(true, Ordering::Release);
        for thread in self.threads.drain(..) {
            thread.join().unwrap();
        }
        self.counts()
    }

    /// Stops the load after some more requests, at full scale after 100,000 in all. None may have failed.
    /// Returns the number of answers by their text.
    pub fn end_without_failures(self) -> BTreeMap<String, u64> {
        self.wait_more(100);
        self.wait_total(crate::scaled(0, 100_000));
        let counts = self.end();
        assert!(counts.failures.is_empty(), "{counts:#?}");
        counts.answers
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Release);
    }
}

/// A cluster with `members` members, two workers and a gateway, in which the service `web` answers `v1`.
pub fn serving_web(members: usize, service: &str) -> (Cluster, Gateway) {
    let cluster = Cluster::start(members, 2, WORKER);
    let gateway = Gateway::start(&cluster, &[]);
    deploy(&cluster, "web", "v1", service, "");
    gateway.wait_answer("/web/", "v1");
    (cluster, gateway)
}

/// The replicas in a document of `muster service show`.
pub fn replicas(doc: &Value) -> &[Value] {
    doc["replicas"].as_array().map_or(&[], Vec::as_slice)
}

/// Waits until `web` has exactly `count` replicas, all of them ready and of this revision.
pub fn wait_settled(cluster: &Cluster, revision: u32, count: usize) -> Value {
    wait_service(cluster, "web", &format!("{count} ready replicas of revision {revision}"), |doc| {
        let is_right = |replica: &Value| replica["state"] == "ready" && replica["revision"] == revision;
        replicas(doc).len() == count && replicas(doc).iter().all(is_right)
    })
}

/// Waits until a deployment of `web` has failed, and returns why its revision was rolled back.
pub fn rolled_back(cluster: &Cluster, job: u64) -> String {
    assert_eq!(cluster.finished(job, LIMIT)["state"], "failed");
    let doc = cluster.cli.json(&["service", "show", "web"]).unwrap();
    let revision =
        doc["revisions"].as_array().unwrap().iter().find(|revision| revision["job"] == job).unwrap();
    assert_eq!(revision["verdict"], "rolled_back", "{doc}");
    revision["reason"].as_str().unwrap().to_owned()
}

/// The path of a file of the test that does not exist yet.
pub fn flag(cluster: &Cluster, name: &str) -> String {
    cluster.dir.path().join(name).display().to_string()
}

pub fn wait_file(path: &str) {
    until(path, LIMIT, || std::fs::metadata(path));
}
