//! What the daemons report to systemd. The test is the receiver.

use muster_tests::free_port;
use muster_tests::process::Cli;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Child;
use std::time::Duration;

/// Maximum wait for a report on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// A daemon and the socket for its reports. It ends with the value.
struct Unit {
    daemon: Child,
    reports: UnixDatagram,
}

impl Unit {
    fn start(cli: &Cli, dir: &Path, name: &str, args: &[&str]) -> Self {
        let socket = dir.join(format!("{name}.sock"));
        let reports = UnixDatagram::bind(&socket).expect("a socket");
        reports.set_read_timeout(Some(PATIENCE)).expect("a time limit");
        let socket = socket.display().to_string();
        let env = [("NOTIFY_SOCKET", socket.as_str()), ("WATCHDOG_USEC", "3000000")];
        let daemon = cli.daemon_with(args, &dir.join(format!("{name}.log")), &env);
        Self { daemon, reports }
    }

    /// Waits for a report with this line.
    fn reports(&self, line: &str) {
        let mut buffer = [0; 4096];
        loop {
            let size = self.reports.recv(&mut buffer).unwrap_or_else(|error| panic!("no {line}: {error}"));
            if String::from_utf8_lossy(&buffer[..size]).lines().any(|known| known == line) {
                return;
            }
        }
    }

    fn stop(&mut self) {
        let pid = Pid::from_raw(i32::try_from(self.daemon.id()).expect("a process ID"));
        kill(pid, Signal::SIGTERM).expect("the daemon runs");
        self.reports("STOPPING=1");
        assert!(self.daemon.wait().expect("the end of the daemon").success());
    }
}

impl Drop for Unit {
    fn drop(&mut self) {
        let _ = self.daemon.kill();
        let _ = self.daemon.wait();
    }
}

#[test]
fn systemd_learns_that_daemons_are_ready_and_alive() {
    let dir = tempfile::Builder::new().prefix("mu").tempdir().expect("a temporary directory");
    let cli = Cli { config_dir: dir.path().join("config") };
    let path = |name: &str| dir.path().join(name).display().to_string();
    let address = format!("127.0.0.1:{}", free_port());
    let (member, worker, token) = (path("c1"), path("w1"), path("c1/join-token"));
    let args = ["coordinator", "--data-dir", &member, "--listen", &address, "--bootstrap"];
    let mut member = Unit::start(&cli, dir.path(), "member", &args);
    member.reports("READY=1");
    member.reports("WATCHDOG=1");
    let args = ["worker", "--data-dir", &worker, "--join", &address, "--join-token-file", &token];
    let args = [&args[..], &["--name", "w1", "--notice-sources", ""]].concat();
    let mut worker = Unit::start(&cli, dir.path(), "worker", &args);
    worker.reports("READY=1");
    worker.reports("WATCHDOG=1");
    worker.stop();
    member.stop();
}
