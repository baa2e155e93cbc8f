//! `muster exec`, `attach`, `forward`, `cp` and `run --pty`, with real processes and terminals.

use crate::containers::{IMAGE, contained};
use crate::workers::isolation::isolated;
use crate::workers::{SOON, WORKER};
use muster_tests::cluster::pids_with;
use muster_tests::{Cluster, free_port, until};
use nix::pty::{Winsize, openpty};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};

/// Submits a job with the task `t`, and waits until it runs.
fn start(cluster: &Cluster, task: &Value) -> String {
    let job = json!({"name": "entered", "tasks": {"t": task}});
    let id = cluster.submit(&cluster.file("entered.json", &job.to_string())).to_string();
    until("the start", SOON, || {
        let doc = cluster.cli.json(&["show", &id])?;
        let attempts = doc["tasks"][0]["attempts"].as_array().filter(|all| !all.is_empty());
        let run = attempts.is_some_and(|all| all.iter().all(|attempt| attempt["state"] == "running"));
        run.then_some(()).ok_or_else(|| doc.to_string())
    });
    id
}

fn sh(cluster: &Cluster, id: &str, script: &str) -> String {
    cluster.cli.run(&["exec", id, "--", "sh", "-c", script]).ok()
}

/// Starts `muster` with pipes, and returns it with the first line of its output.
fn begin(cluster: &Cluster, args: &[&str]) -> (Child, String) {
    let mut command = cluster.cli.command(args);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    (child, line)
}

fn send(child: &Child, signal: Signal) {
    kill(Pid::from_raw(i32::try_from(child.id()).unwrap()), signal).unwrap();
}

fn code(child: &mut Child) -> Option<i32> {
    until("the end of the command", SOON, || child.try_wait().unwrap().ok_or("it runs")).code()
}

/// `muster` in a terminal of 30 rows and 100 columns.
struct Terminal {
    child: Child,
    keys: File,
    screen: Arc<Mutex<String>>,
}

impl Terminal {
    fn open(cluster: &Cluster, args: &[&str]) -> Self {
        let pair = openpty(&Winsize { ws_row: 30, ws_col: 100, ws_xpixel: 0, ws_ypixel: 0 }, None).unwrap();
        let mut command = cluster.cli.command(args);
        let side = || pair.slave.try_clone().unwrap();
        command.stdin(side()).stdout(side()).stderr(side());
        // SAFETY: the calls only have numbers as arguments.
        unsafe {
            command.pre_exec(|| {
                libc::setsid();
                libc::ioctl(0, libc::TIOCSCTTY, 0);
                Ok(())
            });
        }
        let child = command.spawn().unwrap();
        let (keys, screen) = (File::from(pair.master), Arc::new(Mutex::new(String::new())));
        let (mut output, shown) = (keys.try_clone().unwrap(), screen.clone());
        std::thread::spawn(move || {
            let mut block = [0; 4096];
            while let Ok(count @ 1..) = output.read(&mut block) {
                shown.lock().unwrap().push_str(&String::from_utf8_lossy(&block[..count]));
            }
        });
        Self { child, keys, screen }
    }

    /// Types, and waits until the screen has `answer`.
    fn ask(&mut self, keys: &str, answer: &str) {
        self.keys.write_all(keys.as_bytes()).unwrap();
        until(answer, SOON, || {
            let screen = self.screen.lock().unwrap().clone();
            if screen.contains(answer) { Ok(()) } else { Err(screen) }
        });
    }
}

#[test]
fn exec_has_the_surroundings_of_the_task_through_every_member() {
    let cluster = Cluster::start(3, 2, &WORKER);
    let run = "cat /proc/self/cgroup > groups; sleep 600";
    let id = start(&cluster, &json!({"run": run, "workers": 2, "env": {"WORD": "a b"}}));
    for (member, rank) in [(0, "0"), (1, "0"), (2, "0"), (0, "1")] {
        let script = "until test -s groups; do sleep 0.01; done; cmp groups /proc/self/cgroup && echo $WORD $RANK; \
                      echo oops >&2; exit 7";
        let address = cluster.member_address(member);
        let ran =
            cluster.cli.run(&["exec", "--address", &address, &id, "--rank", rank, "--", "sh", "-c", script]);
        assert_eq!((ran.code, ran.stdout, ran.stderr.as_str()), (Some(7), format!("a b {rank}\n"), "oops\n"));
    }
    // More than fits into the buffers of both directions.
    let (mut cat, _) = begin(&cluster, &["exec", "-i", &id, "--", "sh", "-c", "echo; exec cat"]);
    let (mut input, sent) = (cat.stdin.take().unwrap(), (0..3_000_000u32).map(|n| (n % 251) as u8));
    let bytes: Vec<u8> = sent.clone().collect();
    std::thread::spawn(move || input.write_all(&bytes));
    assert!(cat.wait_with_output().unwrap().stdout.into_iter().eq(sent));

    let array = start(&cluster, &json!({"run": "sleep 600", "array": "4-5"}));
    assert_eq!(sh(&cluster, &format!("{array}.t[5]"), "echo $MUSTER_INDEX"), "5\n");
    for (args, exit, text) in [
        (vec![id.as_str(), "--", "no-such-program"], 127, "\"no-such-program\" not found"),
        (vec![id.as_str(), "--rank", "2", "--", "true"], 125, "its ranks are 0 to 1"),
        (vec![array.as_str(), "--", "true"], 125, "has 2 running attempts"),
        (vec!["99", "--", "true"], 125, "no job 99"),
    ] {
        let ran = cluster.cli.run(&[&["exec"][..], &args].concat());
        assert!(ran.code == Some(exit) && ran.stderr.contains(text), "{ran:?}");
    }
}

#[test]
fn exec_gets_signals_and_ends_with_the_connection_and_the_attempt() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let id = start(&cluster, &json!({"run": "sleep 600", "checkpoint": {"grace": "10m"}}));
    let (mut trapped, _) =
        begin(&cluster, &["exec", "-i", &id, "--", "sh", "-c", "trap 'exit 9' TERM; echo; sleep 600 & wait"]);
    // Input that is not read does not delay the signal.
    let mut input = trapped.stdin.take().unwrap();
    input.write_all(&vec![0; 1 << 20]).unwrap();
    send(&trapped, Signal::SIGTERM);
    assert_eq!(code(&mut trapped), Some(9));

    let mark = format!("600.{}", std::process::id());
    let script = format!("trap '' HUP TERM; setsid sleep {mark} & echo; wait");
    let is_gone =
        || until("the end of all", SOON, || pids_with(&mark).is_empty().then_some(()).ok_or("one runs"));
    let (mut killed, _) = begin(&cluster, &["exec", &id, "--", "sh", "-c", &script]);
    send(&killed, Signal::SIGKILL);
    code(&mut killed);
    is_gone();

    // A process that ignores SIGTERM does not get the grace period of the task.
    let (mut cut, _) = begin(&cluster, &["exec", &id, "--", "sh", "-c", &script]);
    let _ = cluster.cli.run(&["cancel", &id]).ok();
    assert_eq!(code(&mut cut), Some(125));
    is_gone();
    assert_eq!(cluster.finished(id.parse().unwrap(), SOON)["state"], "cancelled");
    assert!(cluster.cli.run(&["exec", &id, "--", "true"]).stderr.contains("has ended"));
}

#[test]
fn attach_has_a_terminal_and_takes_no_signal_of_the_task() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let id = start(&cluster, &json!({"run": "sleep 600"}));
    let mut shell = Terminal::open(&cluster, &["attach", &id]);
    shell.ask("stty size\n", "30 100");
    let size = Winsize { ws_row: 40, ws_col: 120, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: the call gets an open terminal and the address of a size.
    unsafe { libc::ioctl(shell.keys.as_raw_fd(), libc::TIOCSWINSZ, &raw const size) };
    shell.ask("until stty size | grep 120; do sleep 0.01; done\n", "40 120");
    shell.ask("sh -c 'echo $((6*7)); exec sleep 600'\n", "42\r");
    shell.ask("\x03", "^C");
    shell.ask("echo code $?\n", "code 130");
    shell.ask("exit 3\n", "exit");
    assert_eq!(code(&mut shell.child), Some(3));

    // Only the shell handles this signal, so it would be the only process to get it.
    let mut shell = Terminal::open(&cluster, &["attach", &id]);
    shell.ask("trap true USR1; echo $((6*7))\n", "42\r");
    let _ = cluster.cli.run(&["signal", &id, "USR1"]).ok();
    assert_eq!(cluster.finished(id.parse().unwrap(), SOON)["state"], "failed");
    assert_eq!(code(&mut shell.child), Some(125));
}

#[test]
fn run_with_a_terminal_has_the_exit_code_of_its_command_and_ends_with_its_caller() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let mut shell = Terminal::open(&cluster, &["run", "--pty", "--", "sh"]);
    shell.ask("echo job $MUSTER_JOB_ID $(stty size)\n", "job 1 30 100");
    shell.ask("exit 5\n", "exit");
    assert_eq!(code(&mut shell.child), Some(5));
    assert_eq!(cluster.finished(1, SOON)["tasks"][0]["attempts"][0]["cause"], "exit(5)");

    let mut shell = Terminal::open(&cluster, &["run", "--pty", "--", "sh"]);
    shell.ask("echo job $MUSTER_JOB_ID\n", "job 2");
    send(&shell.child, Signal::SIGKILL);
    code(&mut shell.child);
    assert_eq!(cluster.finished(2, SOON)["state"], "failed");
}

/// Reconnects to one tmux after each of ten lost connections and after a restart of the agent.
fn tmux_lives_as_long_as_its_task(mut cluster: Cluster, has_ssh: bool) {
    let id = start(&cluster, &json!({"run": "sleep 600", "checkpoint": {"grace": "10m"}}));
    let mark = format!("601.{}", std::process::id());
    let create = format!("tmux new -d -s work 'trap \"\" HUP TERM; sleep {mark}'");
    let mut shell = Terminal::open(&cluster, &[if has_ssh { "ssh" } else { "attach" }, &id]);
    shell.ask(&format!("{create}; echo made $((6*7)); exit\n"), "made 42");
    assert_eq!(code(&mut shell.child), Some(0));
    let server = sh(&cluster, &id, "tmux display -p 'server #{pid}.'");
    let connect = |cluster: &Cluster, verb: &str| {
        let mut shell = Terminal::open(cluster, &[verb, &id]);
        shell.ask("TERM=xterm tmux attach \\; display -p 'server #{pid}.'\n", server.trim());
        shell
    };
    for turn in 0..10 {
        let mut shell = connect(&cluster, if has_ssh && turn == 0 { "ssh" } else { "attach" });
        send(&shell.child, Signal::SIGKILL);
        code(&mut shell.child);
    }
    let mut cut = connect(&cluster, "attach");
    cluster.kill_agent("w1");
    assert_eq!(code(&mut cut.child), Some(125));
    cluster.start_worker("w1");
    until("the hangup of all clients", SOON, || {
        let ran = cluster.cli.run(&["exec", &id, "--", "tmux", "list-clients"]);
        if ran.code == Some(0) && ran.stdout.is_empty() { Ok(()) } else { Err(ran) }
    });
    let mut last = connect(&cluster, "attach");
    let dir = sh(&cluster, &id, "test -z \"$(ls -A)\" && echo $TMUX_TMPDIR");
    assert!(!pids_with(&mark).is_empty());

    // What is detached does not get the grace period of the task.
    let _ = cluster.cli.run(&["cancel", &id]).ok();
    assert_eq!(cluster.finished(id.parse().unwrap(), SOON)["state"], "cancelled");
    code(&mut last.child);
    until("the removal of the sockets", SOON, || {
        if std::path::Path::new(dir.trim()).exists() { Err(&dir) } else { Ok(()) }
    });
    until("the end of all", SOON, || pids_with(&mark).is_empty().then_some(()).ok_or("one runs"));
}

#[test]
fn tmux_survives_disconnects_and_an_agent_restart_at_each_isolation_level() {
    if std::process::Command::new("tmux").arg("-V").output().is_err() {
        muster_tests::skip("tmux is missing; run scripts/ssh-tools.sh as root");
        return;
    }
    let has_ssh = super::ssh::has_tools();
    tmux_lives_as_long_as_its_task(Cluster::start(1, 1, &WORKER), has_ssh);
    for cluster in ["user", "sandbox"].into_iter().filter_map(|level| isolated(level, &[])) {
        tmux_lives_as_long_as_its_task(cluster, has_ssh);
    }
}

#[test]
fn shell_has_the_python_of_the_task_and_what_it_detaches_does_not_fail_the_task() {
    let cluster = Cluster::start(1, 1, &WORKER);
    for name in ["own", "conda"] {
        std::fs::create_dir(cluster.dir.path().join(name)).unwrap();
        let python = cluster.file(&format!("{name}/python3"), &format!("#!/bin/sh\necho python of {name}\n"));
        std::fs::set_permissions(python, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    }
    for name in [".bashrc", ".profile"] {
        cluster.file(name, "PATH=$HOME/conda:$PATH\n");
    }
    let home = cluster.dir.path().display().to_string();
    let path = format!("{home}/own:/usr/bin:/bin");
    let (of_home, of_path) = (format!("HOME={home}"), format!("PATH={path}"));
    let mut shell =
        Terminal::open(&cluster, &["run", "--pty", "-e", &of_home, "-e", &of_path, "--", "bash", "-l"]);
    shell.ask("python3; exit\n", "python of own");
    assert_eq!(code(&mut shell.child), Some(0));

    let run = "until test -e over; do sleep 0.05; done";
    let id = start(&cluster, &json!({"run": run, "env": {"HOME": home, "PATH": path, "SHELL": "/bin/bash"}}));
    let mark = format!("602.{}", std::process::id());
    let mut shell = Terminal::open(&cluster, &["attach", &id]);
    // It keeps the terminal open.
    shell.ask(&format!("sleep {mark} & python3; exit 3\n"), "python of own");
    assert_eq!(code(&mut shell.child), Some(3));
    assert_eq!(pids_with(&mark).len(), 1);
    let _ = cluster.cli.run(&["exec", &id, "--", "touch", "over"]);
    let doc = cluster.finished(id.parse().unwrap(), SOON);
    assert!(doc["state"] == "succeeded" && doc["flaws"].as_array().is_none_or(Vec::is_empty), "{doc:#}");
    assert_eq!(pids_with(&mark), []);
}

/// Starts a server in a task. It repeats each request 2^18 times.
fn serve(cluster: &Cluster, id: &str, port: u16) -> Child {
    let script = "import socketserver as s, sys
class H(s.StreamRequestHandler):
    def handle(self): self.wfile.write(self.rfile.read() * 2**18)
server = s.ThreadingTCPServer(('127.0.0.1', int(sys.argv[1])), H)
print('ready', flush=True)
server.serve_forever()";
    let (server, line) =
        begin(cluster, &["exec", id, "--", "/usr/bin/python3", "-c", script, &port.to_string()]);
    assert_eq!(line, "ready\n");
    server
}

/// The answer to a request. Empty if the connection is closed.
fn ping(address: &str) -> String {
    let mut client = TcpStream::connect(address).unwrap();
    let _ = client.write_all(b"ping").and_then(|()| client.shutdown(std::net::Shutdown::Write));
    std::io::read_to_string(&client).unwrap_or_default()
}

#[test]
fn forward_does_not_reach_the_port_of_another_task() {
    for level in ["none", "user", "sandbox"] {
        let Some(cluster) = isolated(level, &[]) else { continue };
        let [own, other] = [(); 2].map(|()| start(&cluster, &json!({"run": "sleep 600"})));
        let port = free_port();
        let mut server = serve(&cluster, &own, port);
        for (id, bytes) in [(&own, 1 << 20), (&other, 0)] {
            let (mut forward, line) = begin(&cluster, &["forward", id, &format!("0:{port}"), "-o", "json"]);
            let answer = ping(serde_json::from_str::<Value>(&line).unwrap()["local"].as_str().unwrap());
            forward.kill().and_then(|()| forward.wait()).unwrap();
            assert_eq!(answer.len(), bytes, "{level}");
        }
        server.kill().and_then(|()| server.wait()).unwrap();
    }
}

#[test]
fn forward_reaches_loopback_and_ends_with_the_job() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let id = start(&cluster, &json!({"run": "sleep 600"}));
    // A task without a sandbox has the loopback of its machine.
    let port = free_port();
    let (mut forward, line) = begin(&cluster, &["forward", &id, &format!("0:{port}"), "-o", "json"]);
    let local = serde_json::from_str::<Value>(&line).unwrap()["local"].as_str().unwrap().to_owned();
    assert!(local.starts_with("127.0.0.1:"), "{line}");
    assert_eq!(TcpStream::connect(&local).unwrap().read(&mut [0]).unwrap(), 0, "nothing listens yet");
    let mut server = serve(&cluster, &id, port);
    let _idle = TcpStream::connect(&local).unwrap();
    assert_eq!(ping(&local).len(), 1 << 20);

    let _ = cluster.cli.run(&["cancel", &id]).ok();
    assert_eq!(code(&mut forward), Some(1));
    server.wait().unwrap();
    let said = std::io::read_to_string(forward.stderr.take().unwrap()).unwrap();
    assert!(said.contains(&format!("cannot connect to port {port}")), "{said}");
    let error = std::io::read_to_string(forward.stdout.take().unwrap()).unwrap();
    assert!(error.contains("TASK_NOT_RUNNING"), "{error}");
}

#[test]
fn entering_is_for_the_owner_and_admins_and_is_audited() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let [ann, bob] = ["ann", "bob"].map(|user| {
        cluster.cli.run(&["token", "create", "--user", user, "--role", "submitter"]).ok().trim().to_owned()
    });
    let with = |token: &str, args: &[&str]| {
        let mut command = cluster.cli.command(args);
        command.env("MUSTER_TOKEN", token).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    assert_eq!(code(&mut with(&ann, &["run", "--detach", "--", "sleep", "600"])), Some(0));
    until("the start", SOON, || {
        let ran = cluster.cli.run(&["exec", "1", "--", "true"]);
        if ran.code == Some(0) { Ok(()) } else { Err(ran) }
    });
    for args in
        [&["exec", "1", "--", "true"][..], &["attach", "1"], &["forward", "1", "0:80"], &["cp", "1:x", "x"]]
    {
        let said = with(&bob, args).wait_with_output().unwrap().stderr;
        assert!(String::from_utf8_lossy(&said).contains("only its owner and admins"), "{args:?}");
    }
    let mut open = with(&ann, &["exec", "1", "--", "sh", "-c", "echo; exec sleep 600"]);
    open.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let audit = cluster.cli.run(&["audit", "list", "--user", "ann"]).ok();
    assert!(audit.contains("Tasks/Enter") && audit.contains("#1 rank 0"), "{audit}");
    let _ = cluster.cli.run(&["user", "remove", "ann"]).ok();
    assert_eq!(code(&mut open), Some(125));
}

/// Copies a tree into the task and back, and checks that a guest is like the task.
fn has_the_rights_of_the_task(cluster: &Cluster, mut task: Value) {
    let describe = "id; ls -l /proc/self/ns/ | while read -r l; do echo ${l##* }; done; cat /proc/self/cgroup; \
                    while read -r l; do case $l in Cap*|NoNew*|Seccomp:*) echo $l;; esac; done < /proc/self/status";
    task["run"] = format!("({describe}) > new; cp new own; echo > ready; sleep 600").into();
    let id = start(cluster, &task);
    let own = sh(cluster, &id, "until test -e ready; do sleep 0.01; done; cat own");
    assert_eq!(sh(cluster, &id, describe), own);
    assert!(!own.starts_with("uid=0"), "{own}");

    let (tree, back) = (cluster.dir.path().join("tree"), cluster.dir.path().join("back"));
    std::fs::create_dir_all(tree.join("inner")).unwrap();
    std::fs::write(tree.join("inner/a b"), vec![7; 300_000]).unwrap();
    let cp = |from: &str, to: &str| cluster.cli.run(&["cp", from, to]);
    let _ = cp(tree.to_str().unwrap(), &format!("{id}:")).ok();
    assert_eq!(sh(cluster, &id, "find tree -type f -user $(id -u)"), "tree/inner/a b\n");
    let _ = cp(&format!("{id}:tree"), back.to_str().unwrap()).ok();
    assert_eq!(std::fs::read(back.join("inner/a b")).unwrap(), vec![7; 300_000]);
    // Files of the test that only the agent could use.
    let private = cluster.dir.path().join("c1/join-token").display().to_string();
    let read = cp(&format!("{id}:{private}"), back.to_str().unwrap());
    assert!(read.code == Some(1) && read.stderr.contains("cannot read"), "{read:?}");
    let written = cp(tree.to_str().unwrap(), &format!("{id}:{private}-copy"));
    assert!(written.code == Some(1) && written.stderr.contains("cannot create"), "{written:?}");

    let mut shell = Terminal::open(cluster, &["attach", &id]);
    shell.ask("test -t 0 && echo $((6*7))\n", "42\r");
    let _ = cluster.cli.run(&["cancel", &id]).ok();
    assert_eq!(code(&mut shell.child), Some(125));
    assert_eq!(cluster.finished(id.parse().unwrap(), SOON)["state"], "cancelled");
}

#[test]
fn guest_has_the_user_and_the_sandbox_of_the_task() {
    for cluster in ["user", "sandbox"].into_iter().filter_map(|level| isolated(level, &[])) {
        has_the_rights_of_the_task(&cluster, json!({}));
    }
}

#[test]
fn guest_is_in_the_container_of_the_task() {
    let Some(cluster) = contained("user") else { return };
    has_the_rights_of_the_task(&cluster, json!({"container": {"image": IMAGE}}));
}
