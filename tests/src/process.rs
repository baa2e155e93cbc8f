//! The binary under test and the output of its runs.

use crate::in_containers::contain_job;
use serde_json::Value;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;

/// A file of the tested checkout, by its path in the repository.
#[must_use]
pub fn in_checkout(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name(path)
}

/// The path of the binary: `MUSTER_BIN`, or a new build of this checkout.
///
/// # Panics
/// The binary does not exist, or cannot be built.
#[must_use]
pub fn binary() -> PathBuf {
    static BUILT: LazyLock<PathBuf> = LazyLock::new(build);
    let path = std::env::var_os("MUSTER_BIN").map_or_else(|| BUILT.clone(), PathBuf::from);
    assert!(path.exists(), "{} does not exist: correct or remove MUSTER_BIN", path.display());
    path
}

/// Cargo builds a program only for the tests of its own package.
fn build() -> PathBuf {
    let mut script = Command::new(in_checkout("scripts/build.sh"));
    script.arg(if cfg!(debug_assertions) { "debug" } else { "release" });
    // Build scripts that watch the variables of a package would run again.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|start| name.to_string_lossy().starts_with(start)) {
            script.env_remove(name);
        }
    }
    let built = script.output().expect("scripts/build.sh starts");
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    String::from_utf8_lossy(&built.stdout).trim_end().into()
}

/// The command line of one user, with one configuration directory.
#[derive(Debug, Clone)]
pub struct Cli {
    pub config_dir: PathBuf,
}

/// The result of a finished run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ran {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Ran {
    /// The standard output.
    ///
    /// # Panics
    /// The exit code is not 0.
    #[must_use]
    pub fn ok(self) -> String {
        assert_eq!(self.code, Some(0), "stdout: {}\nstderr: {}", self.stdout, self.stderr);
        self.stdout
    }
}

impl Cli {
    /// The command, without the `MUSTER_` variables of this process's environment.
    pub fn command<S: AsRef<OsStr>>(&self, args: &[S]) -> Command {
        self.command_of(&binary(), args)
    }

    /// The same command of another program, for example of an earlier version.
    pub fn command_of<S: AsRef<OsStr>>(&self, program: &Path, args: &[S]) -> Command {
        let mut command = Command::new(program);
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("MUSTER_") {
                command.env_remove(name);
            }
        }
        let mut all: Vec<OsString> = args.iter().map(|arg| arg.as_ref().to_owned()).collect();
        contain_job(&mut all);
        command.args(all).env("MUSTER_CONFIG_DIR", &self.config_dir).stdin(Stdio::null());
        // The hashes of uploads must stay out of the real home. The installers of workers keep their usual cache.
        if !args.first().is_some_and(|verb| verb.as_ref() == "worker" || verb.as_ref() == "dev") {
            command.env("XDG_CACHE_HOME", self.config_dir.join("cache"));
        }
        // The tasks of most tests use files of the machine.
        if args.first().is_some_and(|verb| verb.as_ref() == "worker") {
            command.env("MUSTER_WORKER_ISOLATION", "none");
            // A test that asks for a level skips if the machine allows only a lower one.
            command.env("MUSTER_ISOLATION_STRICT", "false");
        }
        command
    }

    /// Runs the command to its end.
    ///
    /// # Panics
    /// The command cannot be started.
    pub fn run<S: AsRef<OsStr>>(&self, args: &[S]) -> Ran {
        self.run_in(Path::new("."), &[], args)
    }

    /// The same in a directory, and with more variables.
    ///
    /// # Panics
    /// The command cannot be started.
    pub fn run_in<S: AsRef<OsStr>>(&self, dir: &Path, env: &[(&str, &str)], args: &[S]) -> Ran {
        let output =
            self.command(args).current_dir(dir).envs(env.iter().copied()).output().expect("start the binary");
        Ran {
            code: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Runs the command with `--output json` and parses its output.
    ///
    /// # Errors
    /// The output of the command, if it failed or printed no JSON.
    pub fn json(&self, args: &[&str]) -> Result<Value, String> {
        let mut args = args.to_vec();
        args.extend(["--output", "json"]);
        let ran = self.run(&args);
        if ran.code != Some(0) {
            return Err(format!("{args:?} exited with {:?}: {}{}", ran.code, ran.stdout, ran.stderr));
        }
        serde_json::from_str(&ran.stdout)
            .map_err(|e| format!("{args:?} printed no JSON ({e}): {}", ran.stdout))
    }

    /// Starts a daemon that writes its output to `log`.
    ///
    /// # Panics
    /// The daemon cannot be started.
    pub fn daemon<S: AsRef<OsStr>>(&self, args: &[S], log: &Path) -> Child {
        self.daemon_with(args, log, &[])
    }

    /// Starts a daemon with additional environment variables.
    ///
    /// # Panics
    /// The daemon cannot be started.
    pub fn daemon_with<S: AsRef<OsStr>>(&self, args: &[S], log: &Path, env: &[(&str, &str)]) -> Child {
        self.daemon_of(&binary(), args, log, env)
    }

    /// Starts a daemon of another program.
    ///
    /// # Panics
    /// The daemon cannot be started.
    pub fn daemon_of<S: AsRef<OsStr>>(
        &self,
        program: &Path,
        args: &[S],
        log: &Path,
        env: &[(&str, &str)],
    ) -> Child {
        start_daemon(self.command_of(program, args), log, env)
    }
}

/// Starts a command with additional variables, and appends its output to `log`.
pub(crate) fn start_daemon(mut command: Command, log: &Path, env: &[(&str, &str)]) -> Child {
    let file = std::fs::OpenOptions::new().create(true).append(true).open(log).expect("open the log");
    let copy = file.try_clone().expect("one more handle");
    command.envs(env.iter().copied()).stdin(Stdio::null()).stdout(file).stderr(copy);
    command.spawn().expect("start the daemon")
}
