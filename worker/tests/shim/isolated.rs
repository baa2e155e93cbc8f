//! Isolated attempts: what a hostile one can do to others, and what works in them as without isolation.
//!
//! No case harms the machine if the isolation fails: each act is aimed at another attempt, or at a file or
//! an address of the case, and is bounded.

use std::net::{IpAddr, TcpListener};
use std::path::{Path, PathBuf};

use crate::cases::{node, skip};
use crate::programs::PYTHON;
use crate::support::{LONG_MS, Shims, alive, launch, lock_is_free, until};
use muster_isolation::cgroup::devices::Node;
use muster_isolation::cgroup::{Kind, Limits, network, none, probe};
use muster_isolation::{IsolationConfig, Isolator, Level, Task, trial};
use muster_model::access::secret::SecretUse;
use muster_model::access::secret::SecretValue;
use muster_worker::secrets::{self, DIR_VARIABLE, Values};
use muster_worker::shim::client::{AttemptDirs, Exit, ExitStatus, Launch};

/// The first user ID of jobs. Job 7 has the ID 5007 above it.
const USERS: &str = "1879048192-2013265919";
/// The attempt that others try to harm, and its job.
const VICTIM: u64 = 1;

/// A worker's directory that the users of jobs can enter.
pub struct Lab {
    pub shims: Shims,
    dir: PathBuf,
    pub levels: Vec<Level>,
}

impl Lab {
    /// `None` if this machine cannot isolate attempts.
    pub async fn new(kind: Kind) -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            skip("only root can isolate attempts");
            return None;
        }
        let shims = Shims::start(kind).await;
        let dir = shims.dir.path().canonicalize().unwrap();
        open(&dir, 0o711);
        std::fs::create_dir(dir.join("attempts")).unwrap();
        open(&dir.join("attempts"), 0o711);
        let mut levels = vec![Level::User];
        match trial(&dir) {
            _ if kind == Kind::None => skip("a sandbox needs cgroups"),
            Ok(()) => levels.push(Level::Sandbox),
            Err(why) => skip(&format!("this machine cannot isolate tasks: {why}")),
        }
        Some(Self { shims, dir, levels })
    }

    pub fn dirs(&self, token: u64) -> AttemptDirs {
        AttemptDirs::below(self.dir.join("attempts"), token)
    }

    /// An attempt of the job with the same number that runs a shell script in its scratch directory.
    pub fn attempt(&self, token: u64, level: Level, script: &str) -> Launch {
        self.attempt_with(token, level, script, Values::new())
    }

    /// The same with secrets in files.
    fn attempt_with(&self, token: u64, level: Level, script: &str, values: Values) -> Launch {
        let dirs = self.dirs(token);
        let own = [dirs.scratch.clone(), dirs.out.clone(), dirs.ckpt.clone()];
        own.iter().for_each(|dir| std::fs::create_dir_all(dir).unwrap());
        // With a shared directory, all jobs have a common group. It must not open anything else.
        let writable = vec![self.dir.join("shared")];
        let config = IsolationConfig { users: USERS.into(), writable, ..IsolationConfig::default() };
        let isolator = Isolator::new(level, config, &self.dir, None, false);
        let account = isolator.account(token, "").unwrap().unwrap();
        let names = values.iter().map(|(name, _)| (name.clone(), SecretUse::File)).collect();
        let given = secrets::give(&names, values, &dirs.root, Some(&account)).unwrap();
        let task = Task {
            root: &dirs.root,
            dirs: &own,
            memory: 0,
            disk: 0,
            is_gang: false,
            has_mps: false,
            secrets: given.dir.as_deref(),
            extra_disk: 0,
        };
        let isolation = isolator.isolate(&task, &account).unwrap();
        let mut one = launch(&self.dir, token, &["/bin/sh", "-c", script]);
        one.env.extend(given.dir.map(|dir| (DIR_VARIABLE, dir.display().to_string())));
        Launch { cwd: dirs.scratch.display().to_string(), isolation: Some(Box::new(isolation)), ..one }
    }

    /// Runs an attempt to its end. Returns its standard output too.
    pub async fn run(&mut self, one: Launch) -> (Exit, String) {
        let log = one.stdout.clone();
        let exit = self.shims.run(one).await;
        (exit, std::fs::read_to_string(log).unwrap_or_default())
    }

    /// Starts an attempt with a secret in a file and in its environment. Returns its process ID.
    async fn start_victim(&mut self, level: Level) -> i32 {
        let mut victim = self.attempt(VICTIM, level, "echo canary >secret; exec sleep 1000");
        victim.env.push("SECRET", "canary");
        let secret = self.dirs(VICTIM).scratch.join("secret");
        // The victim of another level may have left it.
        let _ = std::fs::remove_file(&secret);
        self.shims.client.launch(vec![victim]);
        until("the victim", || std::fs::read_to_string(&secret).ok().filter(|text| !text.is_empty())).await;
        let needle = format!("MUSTER_FENCING_TOKEN={VICTIM}");
        let is_victim = |pid: &i32| {
            let environ = std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
            let has = |wanted: &str| environ.split(|byte| *byte == 0).any(|one| one == wanted.as_bytes());
            has(&needle) && has("SECRET=canary") && has(&self.scratch_variable(VICTIM))
        };
        // The environment is empty during its `exec`.
        until("the process of the victim", || {
            let processes = std::fs::read_dir("/proc").unwrap().flatten();
            processes.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok()).find(is_victim)
        })
        .await
    }

    async fn end_victim(&mut self, pid: i32) {
        assert!(alive(pid), "the victim runs on");
        self.shims.client.kill(VICTIM);
        self.shims.exit(VICTIM).await;
        self.shims.client.release(vec![VICTIM]);
    }

    fn scratch_variable(&self, token: u64) -> String {
        format!("MUSTER_SCRATCH_DIR={}", self.dirs(token).scratch.display())
    }

    /// The number of processes that an ended attempt has left.
    fn left(&self, token: u64) -> usize {
        none::kill_by_environment(&[self.scratch_variable(token)])
    }
}

fn open(path: &Path, mode: u32) {
    std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(mode)).unwrap();
}

/// Whether this backend has the controllers of the machine.
fn has_limits(kind: Kind) -> bool {
    kind == probe().kind
}

pub async fn a_hostile_task_reads_no_files_or_secrets_of_others(kind: Kind) {
    let Some(mut lab) = Lab::new(kind).await else { return };
    let identity = lab.dir.join("worker.toml");
    std::fs::write(&identity, "canary").unwrap();
    open(&identity, 0o600);
    for (token, level) in (2..).zip(lab.levels.clone()) {
        let pid = lab.start_victim(level).await;
        let secret = lab.dirs(VICTIM).scratch.join("secret");
        let script = format!(
            "cat {} {} /proc/{pid}/environ 2>/dev/null | grep -a canary; ls {} 2>/dev/null; id -u",
            secret.display(),
            identity.display(),
            lab.dir.join("attempts").display(),
        );
        let attack = lab.attempt(token, level, &script);
        let (exit, output) = lab.run(attack).await;
        assert_eq!(
            (exit.status, output),
            (ExitStatus::Code(0), format!("{}\n", 1_879_048_192 + token)),
            "{level}"
        );
        lab.end_victim(pid).await;
    }
}

/// The shim starts processes as root, and the agent stores checkpoints.
pub async fn a_hostile_task_gives_no_orders_to_the_worker(kind: Kind) {
    let Some(mut lab) = Lab::new(kind).await else { return };
    if !Path::new(PYTHON).exists() {
        return skip("the test needs /usr/bin/python3");
    }
    let program = "import socket, sys\ntry: socket.socket(socket.AF_UNIX).connect(sys.argv[1])\nexcept OSError as \
                   error: print(type(error).__name__)\nelse: print('connected')";
    let socket = lab.dir.join("shim.sock");
    for (token, level) in (2..).zip(lab.levels.clone()) {
        let attack = lab.attempt(token, level, &format!("{PYTHON} -c \"{program}\" {}", socket.display()));
        let output = lab.run(attack).await.1;
        // Without cgroups, each attempt has a shim with a socket of its own.
        assert!(["PermissionError\n", "FileNotFoundError\n"].contains(&output.as_str()), "{level}: {output}");
    }
}

pub async fn a_hostile_task_signals_no_process_of_others(kind: Kind) {
    let Some(mut lab) = Lab::new(kind).await else { return };
    for (token, level) in (2..).zip(lab.levels.clone()) {
        let pid = lab.start_victim(level).await;
        let attack = lab.attempt(token, level, &format!("kill -9 {pid} 2>/dev/null || echo refused"));
        assert_eq!(lab.run(attack).await.1, "refused\n", "{level}");
        lab.end_victim(pid).await;
    }
}

pub async fn a_hostile_task_opens_no_devices_of_others(kind: Kind) {
    let Some(mut lab) = Lab::new(kind).await else { return };
    let devices_open = lab.shims.client.backend().devices_open.clone();
    let device = node(&lab.dir, 0);
    open(Path::new(&device), 0o666);
    for (token, level) in (2..).zip(lab.levels.clone()) {
        if let (Level::User, Some(why)) = (level, &devices_open) {
            skip(&format!("this machine cannot deny devices: {why}"));
            continue;
        }
        // Without a driver, an allowed device has the error "No such device".
        let script = format!(
            "(exec 3<{device}) 2>&1 | grep 'No such device'; mknod own c 195 0 2>/dev/null && echo created; \
             (exec 3</dev/null) && echo 1 >/dev/null && echo done"
        );
        let mut attack = lab.attempt(token, level, &script);
        attack.limits.denied = vec![Node { major: 195, minor: 0 }];
        assert_eq!(lab.run(attack).await.1, "done\n", "{level}");
    }
}

pub async fn a_hostile_task_forks_only_up_to_its_limit(kind: Kind) {
    let Some(mut lab) = Lab::new(kind).await else { return };
    if kind != Kind::None && !has_limits(kind) {
        return skip("this backend has no pids controller here");
    }
    for (token, level) in (2..).zip(lab.levels.clone()) {
        let script = "i=0; while [ $i -lt 100 ]; do sleep 1000 & i=$((i+1)); done; echo all";
        let mut attack = lab.attempt(token, level, script);
        attack.limits = Limits { pids: 30, ..Limits::default() };
        let (exit, output) = lab.run(attack).await;
        assert_ne!(exit.status, ExitStatus::Code(0), "{level}");
        assert_eq!((output.as_str(), lab.left(token)), ("", 0), "{level}");
    }
}

pub async fn a_hostile_task_fills_only_its_own_memory(kind: Kind) {
    let Some(mut lab) = Lab::new(kind).await else { return };
    if kind == Kind::None || !has_limits(kind) {
        return skip("this backend has no memory controller here");
    }
    for (token, level) in (2..).zip(lab.levels.clone()) {
        let pid = lab.start_victim(level).await;
        // `tail` keeps the last line, however long it is.
        let mut attack = lab.attempt(token, level, "head -c 300M /dev/zero | tail -n 1 | wc -c");
        attack.limits = Limits { memory_bytes: 32 << 20, ..Limits::default() };
        let (exit, _) = lab.run(attack).await;
        assert!(exit.oom, "{level}: {exit:?}");
        lab.end_victim(pid).await;
    }
}

pub async fn a_hostile_task_leaves_no_process_outside_its_session(kind: Kind) {
    let Some(mut lab) = Lab::new(kind).await else { return };
    // The process has no environment by which it could be found. It holds a lock while it lives.
    let script = "(setsid env -i /bin/sh -c 'exec 9>held; /usr/bin/flock 9; : >escaped; exec /bin/sleep 1000' &); \
                  until [ -e escaped ]; do :; done; exit 7";
    for (token, level) in (2..).zip(lab.levels.clone()) {
        let attack = lab.attempt(token, level, script);
        assert_eq!(lab.run(attack).await.0.status, ExitStatus::Code(7), "{level}");
        let held = lab.dirs(token).scratch.join("held").display().to_string();
        assert!(lab.left(token) == 0 && lock_is_free(&held), "{level}");
    }
}

pub async fn an_isolated_task_cannot_reach_blocked_addresses(kind: Kind) {
    let Some(mut lab) = Lab::new(kind).await else { return };
    if let Err(why) = network::check(kind) {
        return skip(&format!("this machine cannot filter connections: {why}"));
    }
    if !Path::new("/bin/bash").exists() {
        return skip("the test needs bash");
    }
    // It stands for the metadata service of a cloud.
    let service = TcpListener::bind("127.0.0.77:0").unwrap();
    let port = service.local_addr().unwrap().port();
    for (token, level) in (2..).zip(lab.levels.clone()) {
        let mut output = Vec::new();
        for (token, blocked) in [(token * 10, vec![IpAddr::from([127, 0, 0, 77])]), (token * 10 + 1, vec![])]
        {
            let script = format!(
                "/bin/bash -c 'exec 3<>/dev/tcp/127.0.0.77/{port}' 2>/dev/null && echo open || echo blocked"
            );
            let mut attack = lab.attempt(token, level, &script);
            if let Some(isolation) = &mut attack.isolation {
                isolation.blocked = blocked;
            }
            output.push(lab.run(attack).await.1);
        }
        assert_eq!(output, ["blocked\n", "open\n"], "{level}");
    }
}

pub async fn an_isolated_task_has_a_user_its_files_and_no_rights(kind: Kind) {
    let Some(mut lab) = Lab::new(kind).await else { return };
    let script = "echo x >a; mv a ../out/b; rm ../out/b; touch /tmp/muster-$$ && rm /tmp/muster-$$; \
                  touch ../beside 2>/dev/null || echo private; grep -c 'Cap.*:.0*$' /proc/self/status; \
                  grep NoNewPrivs /proc/self/status; ulimit -c; whoami 2>/dev/null; touch /usr/x 2>/dev/null; exit 5";
    for (token, level) in (2..).zip(lab.levels.clone()) {
        let one = lab.attempt(token, level, script);
        let (exit, output) = lab.run(one).await;
        let user = if level == Level::Sandbox { format!("muster-{token}\n") } else { String::new() };
        assert_eq!(output, format!("private\n5\nNoNewPrivs:\t1\n0\n{user}"), "{level}");
        assert_eq!(exit.status, ExitStatus::Code(5), "{level}");
    }
}

/// The files of the secrets are below `/dev/shm`, which a sandbox replaces.
pub async fn an_isolated_task_reads_only_its_own_secrets(kind: Kind) {
    let Some(mut lab) = Lab::new(kind).await else { return };
    let values = |value: &str| vec![("KEY".to_owned(), SecretValue::new(value.as_bytes().to_vec()))];
    let dir_of = |one: &Launch| PathBuf::from(one.env.get(DIR_VARIABLE).expect("a directory for secrets"));
    for (token, level) in (2..).zip(lab.levels.clone()) {
        let other = lab.attempt_with(100 + token, level, "true", values("canary"));
        let script = format!("cat {}/KEY 2>/dev/null; cat $MUSTER_SECRETS_DIR/KEY", dir_of(&other).display());
        let one = lab.attempt_with(token, level, &script, values("own"));
        let own = dir_of(&one);
        assert!(own.join("KEY").exists(), "{level}");
        assert_eq!(lab.run(one).await.1, "own", "{level}");
        assert!(!own.exists(), "the shim removes the files: {level}");
        lab.run(other).await;
    }
}

/// The program saves and exits after its shell has ended. In a sandbox, the shim is not its new parent.
pub async fn an_isolated_program_is_stopped_like_any_other(kind: Kind) {
    let Some(mut lab) = Lab::new(kind).await else { return };
    // It waits for that end, because a shell that has not run since the signal still reaps its child.
    let script = "sh -c 'trap \"while kill -0 $PPID 2>/dev/null; do sleep 0.05; done; exit 85\" TERM; \
                  echo >ready; while :; do sleep 0.05; done'\necho next";
    for (token, level) in (2..).zip(lab.levels.clone()) {
        let one = lab.attempt(token, level, script);
        lab.shims.client.launch(vec![one]);
        let ready = lab.dirs(token).scratch.join("ready");
        until("the program", || ready.exists().then_some(())).await;
        lab.shims.client.stop(token, libc::SIGTERM, LONG_MS);
        let exit = lab.shims.exit(token).await;
        assert_eq!((exit.status, exit.stopped), (ExitStatus::Code(85), true), "{level}");
    }
}

/// Without the shim, the sandbox ends with all its processes.
pub async fn an_isolated_task_ends_with_its_shim(kind: Kind) {
    let Some(mut lab) = Lab::new(kind).await else { return };
    if kind == Kind::None {
        return skip("each attempt has its own shim");
    }
    let level = *lab.levels.last().expect("a lab has the level `user`");
    let pid = lab.start_victim(level).await;
    crate::support::signal(lab.shims.shim_pid(), libc::SIGKILL);
    until("the end of the task", || (!alive(pid)).then_some(())).await;
}
