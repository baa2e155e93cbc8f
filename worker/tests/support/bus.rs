//! A private D-Bus, so that a test can be logind or systemd.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// A private bus. It stops when the value is dropped.
pub struct Bus {
    pub address: String,
    daemon: Child,
    dir: tempfile::TempDir,
}

impl Bus {
    /// `None`, with a message, if `dbus-daemon` is not installed.
    pub fn start() -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("bus.conf");
        let text = format!(
            "<busconfig><type>session</type><listen>unix:path={}</listen><policy context=\"default\">\
             <allow send_destination=\"*\" eavesdrop=\"true\"/><allow eavesdrop=\"true\"/><allow own=\"*\"/></policy></busconfig>",
            dir.path().join("bus").display()
        );
        std::fs::write(&config, text).unwrap();
        match daemon(&config) {
            Ok(mut daemon) => {
                await_address(&mut daemon);
                // The address omits the bus ID, because a replacement of the bus has another one.
                let address = format!("unix:path={}", dir.path().join("bus").display());
                Some(Self { address, daemon, dir })
            }
            Err(error) => {
                muster_skip::skip(format_args!(
                    "dbus-daemon cannot be started ({error}); apt-get install dbus"
                ));
                None
            }
        }
    }

    /// Stops the bus and starts another one at the same path.
    #[allow(dead_code)] // the tests of the shim keep their bus
    pub fn replace(&mut self) {
        let _ = self.daemon.kill();
        let _ = self.daemon.wait();
        let _ = std::fs::remove_file(self.dir.path().join("bus"));
        self.daemon = daemon(&self.dir.path().join("bus.conf")).unwrap();
        await_address(&mut self.daemon);
    }
}

fn daemon(config: &Path) -> std::io::Result<Child> {
    let config = format!("--config-file={}", config.display());
    Command::new("dbus-daemon").args([&config, "--nofork", "--print-address"]).stdout(Stdio::piped()).spawn()
}

/// Waits for the daemon's address, which it prints when it listens.
fn await_address(daemon: &mut Child) {
    BufReader::new(daemon.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
}

impl Drop for Bus {
    fn drop(&mut self) {
        let _ = self.daemon.kill();
        let _ = self.daemon.wait();
    }
}
