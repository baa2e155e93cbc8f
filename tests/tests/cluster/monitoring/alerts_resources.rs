//! The alerts about disk space, open files, memory, slow answers and old backups, each with its fault. The
//! thresholds are those of the rules, except for 4 GB of memory, 26 hours since the last backup, and the store's second.

use crate::members::disk::Mount;
use crate::monitoring::alerts::{fires_after, firing, rules, watch_worker};
use crate::monitoring::prometheus::{Prometheus, program};
use muster_tests::{Cluster, Http, Unread, until};
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::stat::Mode;
use nix::sys::statvfs::statvfs;
use serde_json::{Value, json};
use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

const SOON: Duration = Duration::from_secs(60);
/// Delay of the slow store. The rules accept 5 s for a submission.
const STORE_DELAY: Duration = Duration::from_millis(5_500);
/// Age from which a backup is too old.
const BACKUP_AGE: Duration = Duration::from_secs(4);
/// Distance of the memory threshold from the memory of an idle member, in bytes.
const MEMORY_MARGIN: u64 = 48 << 20;

/// Waits until the rules were evaluated with values of this metric. Before that, every alert is silent.
fn until_evaluated(prometheus: &Prometheus, metric: &str) {
    until(metric, SOON, || prometheus.query(metric).first().copied().ok_or("no values"));
    let last = || prometheus.get("/api/v1/rules")["groups"][0]["lastEvaluation"].clone();
    // The first evaluation may have begun before the values arrived.
    for _ in 0..2 {
        let before = last();
        until("an evaluation of the rules", SOON, || (last() != before).then_some(()).ok_or(&before));
    }
}

/// Fills the disk until `left` bytes are free. Unlike with `disk::fill`, the disk is never full meanwhile.
fn leave_free(dir: &Path, left: u64) {
    let disk = statvfs(dir).expect("statvfs");
    let bytes = (disk.blocks_available() * disk.fragment_size()).checked_sub(left).expect("more free space");
    let file = File::create(dir.join("filler")).expect("a file");
    fallocate(&file, FallocateFlags::empty(), 0, bytes.cast_signed()).expect("fill the disk");
}

#[test]
fn alerts_fire_when_disks_of_a_member_and_a_worker_run_low() {
    let Some(program) = program() else { return };
    let mut cluster = Cluster::start_configured(1, "[coordinator]\nballast = \"8MiB\"\n");
    let [member, moved, worker] = ["c1", "moved", "w1"].map(|name| cluster.dir.path().join(name));
    // 5.1 GB. A tmpfs needs memory only for its content.
    let Some(_worker_disk) = Mount::tmpfs(&worker, 4_864) else { return };
    assert_eq!(cluster.stop_member(0), Some(0));
    std::fs::rename(&member, &moved).expect("rename");
    let Some(_member_disk) = Mount::tmpfs(&member, 256) else { return };
    let copied = Command::new("cp").arg("-a").arg(moved.join(".")).arg(&member).status();
    assert!(copied.expect("start cp").success());
    cluster.restart_member(0);
    let prometheus = watch_worker(&program, &mut cluster);
    until_evaluated(&prometheus, "muster_worker_disk_free_bytes");

    fires_after(&prometheus, "MusterWorkerDiskLow", || leave_free(&worker, 4_990_000_000));
    // 8 % are free. The member rejects jobs from 5 % on.
    fires_after(&prometheus, "MusterDiskLow", || leave_free(&member, (256 << 20) * 8 / 100));
}

/// A call of the only member by the first user.
fn call(cluster: &Cluster, method: &str, path: &str) -> Http {
    let bearer = format!("Bearer {}", cluster.user_token());
    Http::new(&cluster.member_address(0), method, path).header("authorization", &bearer)
}

/// The submission of this job.
fn submission(cluster: &Cluster, path: &str, job: &Value) -> Http {
    call(cluster, "POST", path).body("application/json", &job.to_string())
}

/// A submission for which the member asks the store, because the job has a working directory.
fn submission_with_workdir(cluster: &Cluster) -> Http {
    cluster.file("data", "data");
    let tar = Command::new("tar").args(["-cf", "-", "data"]).current_dir(cluster.dir.path()).output();
    let upload = call(cluster, "PUT", "/v1/workdirs");
    let stored = upload.bytes("application/x-tar", &tar.expect("start tar").stdout).send().json();
    let id = stored["id"].as_str().unwrap_or_else(|| panic!("no ID in {stored}"));
    let job = json!({"name": "a", "workdir": ".", "tasks": {"a": {"run": "true"}}});
    submission(cluster, &format!("/v1/jobs?workdir={id}"), &job)
}

/// Submits jobs while the file system of the store hangs for [`STORE_DELAY`]. Each submission reads the
/// marker of the store, which is a named pipe meanwhile.
fn submit_to_slow_store(cluster: &Cluster, submission: &Http) {
    let [marker, saved, pipe] =
        ["store/.muster-store", "marker", "pipe"].map(|name| cluster.dir.path().join(name));
    std::fs::copy(&marker, &saved).expect("copy the marker");
    nix::unistd::mkfifo(&pipe, Mode::S_IRWXU).expect("a pipe");
    std::fs::rename(&pipe, &marker).expect("replace the marker");
    // The rule takes the mean of all calls, so several slow ones must outweigh the background work.
    let waiting: Vec<Unread> = (0..8).map(|_| submission.begin()).collect();
    let writer = until("a reader of the marker", SOON, || {
        OpenOptions::new().write(true).custom_flags(libc::O_NONBLOCK).open(&marker)
    });
    // This time is the fault, and no wait for a state.
    std::thread::sleep(STORE_DELAY);
    std::fs::rename(&saved, &marker).expect("restore the marker");
    // The readers get an empty marker, which every cluster accepts.
    drop(writer);
    for answer in waiting.into_iter().map(Unread::read) {
        assert_eq!(answer.status, 201, "{}", answer.text());
    }
}

/// The current value of a metric of the member.
fn metric(cluster: &Cluster, name: &str) -> u64 {
    let text = call(cluster, "GET", "/metrics").send().text();
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<f64>().ok());
    value.unwrap_or_else(|| panic!("no {name} in {text}")) as u64
}

/// Submits jobs of 3 MB until the member uses this much memory. They stay, because there is no worker.
fn grow_memory(cluster: &Cluster, bytes: u64) {
    for _ in 0..100 {
        if metric(cluster, "process_resident_memory_bytes") > bytes {
            return;
        }
        // Random text, which compression cannot remove.
        let words: Vec<String> = (0..150_000).map(|_| rand::random::<u64>().to_string()).collect();
        let script = format!("true\n# {}", words.join(" "));
        let job = json!({"name": "large", "tasks": {"a": {"run": script}}});
        let answer = submission(cluster, "/v1/jobs", &job).send();
        // A busy machine may not store such a job in time. The memory grows all the same.
        assert!([201, 503].contains(&answer.status), "{}", answer.text());
    }
    panic!("the member uses less than {bytes} bytes with 100 large jobs");
}

/// Opens a connection that the member has accepted and keeps open.
fn idle_client(cluster: &Cluster) -> TcpStream {
    let (address, token) = (cluster.member_address(0), cluster.user_token());
    let mut stream = TcpStream::connect(&address).expect("connect");
    stream.set_read_timeout(Some(SOON)).expect("a timeout");
    let head =
        format!("GET /v1/workers HTTP/1.1\r\nhost: {address}\r\nauthorization: Bearer {token}\r\n\r\n");
    stream.write_all(head.as_bytes()).expect("send");
    stream.read_exact(&mut [0]).expect("an answer");
    stream
}

/// Lowers the member's limit of open files, so that it uses 87 % of them.
fn limit_open_files(cluster: &Cluster) {
    let limit = metric(cluster, "process_open_fds") * 100 / 87;
    let args = [format!("--pid={}", cluster.member_process(0)), format!("--nofile={limit}:")];
    assert!(Command::new("prlimit").args(args).status().expect("start prlimit (util-linux)").success());
}

#[test]
fn alerts_fire_for_a_slow_store_an_old_backup_much_memory_and_many_open_files() {
    let Some(program) = program() else { return };
    let cluster = Cluster::start(1, 0, &[]);
    std::fs::write(cluster.dir.path().join("store/backups"), "")
        .expect("a file in the way of the daily backup");
    // This submission creates the series. Its duration does not count, because Prometheus starts later.
    let submission = submission_with_workdir(&cluster);
    let looks = || metric(&cluster, "muster_store_seconds_count{operation=\"look\"}");
    let looks_before = looks();
    let first = submission.send();
    assert_eq!(first.status, 201, "{}", first.text());
    // A slow store delays each look of a submission, and the fault of this test only one.
    let mean = STORE_DELAY.as_secs_f64() / (looks() - looks_before) as f64;
    let slow_store = format!("[10m]) > {}\n", mean / 2.0);
    let memory = metric(&cluster, "process_resident_memory_bytes") + MEMORY_MARGIN;
    let [size, age] = [memory, BACKUP_AGE.as_secs()].map(|threshold| format!("> {threshold}"));
    let rules = rules(&[("> 4e9", &size), ("> 26 * 3600", &age), ("[10m]) > 1\n", &slow_store)]);
    let config = format!(
        "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\n\
         rule_files: [{}]\n\
         scrape_configs:\n  \
         - job_name: muster\n    authorization: {{credentials: \"{}\"}}\n    \
         static_configs: [{{targets: [\"{}\"]}}]\n",
        cluster.file("rules.yaml", &rules),
        cluster.user_token(),
        cluster.member_address(0),
    );
    let prometheus = Prometheus::start(&program, cluster.dir.path(), &config);
    until_evaluated(&prometheus, "muster_request_seconds_count{call=\"POST /v1/jobs\"}");

    // 1. The store is slow, and so are submissions. The only backup grows old meanwhile.
    let mut backups = 0;
    let mut back_up = || {
        backups += 1;
        let file = cluster.dir.path().join(format!("backup-{backups}")).display().to_string();
        let _ = cluster.cli.run(&["cluster", "backup", &file]).ok();
    };
    fires_after(&prometheus, "MusterBackupTooOld", || {
        fires_after(&prometheus, "MusterStoreSlow", || {
            fires_after(&prometheus, "MusterApiSlow", || {
                back_up();
                submit_to_slow_store(&cluster, &submission);
            });
        });
    });

    // 2. A new backup ends its alert. On a busy machine, it can be too old before Prometheus reads it.
    let mut newest: Option<Instant> = None;
    until("the end of the alert", SOON, || {
        if newest.is_none_or(|written| written.elapsed() > BACKUP_AGE) {
            back_up();
            newest = Some(Instant::now());
        }
        let firing = firing(&prometheus);
        if firing.contains("MusterBackupTooOld") { Err(firing) } else { Ok(()) }
    });

    // 3. Large jobs fill the memory, far enough that freed buffers do not end the alert.
    fires_after(&prometheus, "MusterMemoryHigh", || grow_memory(&cluster, memory + MEMORY_MARGIN / 2));

    // 4. The limit of open files is too low for the clients. With that many, the rest suffices for work.
    let _clients: Vec<TcpStream> = (0..200).map(|_| idle_client(&cluster)).collect();
    fires_after(&prometheus, "MusterOpenFiles", || limit_open_files(&cluster));
}
