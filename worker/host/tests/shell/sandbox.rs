//! A folder in which a text runs, with stand-ins for its programs.

use muster_shell::{FAILURES_FILE, Failure, Purpose, Starter};
use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const STAND_IN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/shell/stand-in.sh");
/// Programs that the stand-in imitates.
pub const IMITATED: &str = "python python3 torchrun accelerate deepspeed pip uv conda git aws gsutil curl wget hf \
    nvidia-smi hostname ray vllm tensorboard make pytest jq unzip mpirun muster wandb nproc apt-get dvc crash server";
/// Programs that it runs.
const REAL: &str = "awk basename cat cmp cp cut date diff dirname env find grep gzip head ls mkdir mktemp mv rm \
    sed seq sleep sort tail tar tee test touch tr wc which xargs yes timeout zgrep";

/// How a text has ended.
#[derive(Debug)]
pub struct Ended {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
    pub failure: Option<Failure>,
    /// The command lines of the programs.
    pub calls: Vec<String>,
}

pub struct Sandbox(tempfile::TempDir);

impl Sandbox {
    pub fn new() -> Self {
        let sandbox = Self::without_bash();
        symlink("/bin/bash", sandbox.path("bin/bash")).unwrap();
        sandbox
    }

    pub fn without_bash() -> Self {
        let sandbox = Self(tempfile::tempdir().unwrap());
        fs::create_dir(sandbox.path("bin")).unwrap();
        for name in IMITATED.split(' ').chain(REAL.split(' ')) {
            symlink(STAND_IN, sandbox.path("bin").join(name)).unwrap();
        }
        symlink("/bin/sh", sandbox.path("bin/sh")).unwrap();
        sandbox
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Runs a text with its checks. The first call with the command line of `crash` exits with its code.
    pub fn run(&self, text: &str, purpose: Purpose, crash: Option<(&str, i32)>) -> Ended {
        let script = self.path("script").display().to_string();
        let start = Starter { purpose, muster: None, script: &script }.text(text).unwrap();
        for (path, text) in &start.scripts {
            fs::write(path, text).unwrap();
        }
        self.run_command(&start.argv, purpose, crash)
    }

    pub fn run_command(&self, argv: &[String], purpose: Purpose, crash: Option<(&str, i32)>) -> Ended {
        let run = self.path("run");
        if run.exists() {
            fs::remove_dir_all(&run).unwrap();
        }
        fill(&run);
        let (call, code) = crash.unwrap_or_default();
        let mut child = Command::new(&argv[0])
            .args(&argv[1..])
            .current_dir(run.join("work"))
            .env_clear()
            .envs([("PATH", self.path("bin")), ("RUN", run.clone()), ("MUSTER_SCRATCH_DIR", run.clone())])
            .envs([("OUT", "out"), ("IN", "data"), ("RANK", "0"), ("HOSTS", "a,b"), ("REAL", REAL)])
            .envs([("CRASHING_CALL", call), ("CRASH_CODE", &code.to_string())])
            .stdin(Stdio::null())
            .stdout(fs::File::create(run.join("stdout")).unwrap())
            .stderr(fs::File::create(run.join("stderr")).unwrap())
            .process_group(0)
            .spawn()
            .unwrap();
        let status = child.wait().unwrap();
        let code = status.code().unwrap_or_else(|| -status.signal().unwrap());
        let ends_rest = format!("while kill -s KILL -- -{} && [ $((n += 1)) -lt 3 ]; do :; done", child.id());
        Command::new("/bin/sh").args(["-c", &ends_rest]).stderr(Stdio::null()).status().unwrap();
        let read =
            |name: &str| String::from_utf8_lossy(&fs::read(run.join(name)).unwrap_or_default()).into_owned();
        let failure = Failure::find(&read(FAILURES_FILE), purpose, code);
        let calls = read("calls").lines().map(str::to_owned).collect();
        Ended { code, stdout: read("stdout"), stderr: read("stderr"), failure, calls }
    }
}

fn fill(run: &Path) {
    for (name, text) in [
        ("data/a.csv", "id,loss\n1,0.5\n2,0.25\n"),
        ("data/b.csv", "id,loss\n3,0.1\n"),
        ("out/old", ""),
        ("src/main.py", ""),
        ("list.txt", "a\nb\n"),
        (".env", "SEED=1\n"),
        ("venv/bin/activate", "unset -f deactivate\ncommand -v missing\nexport VIRTUAL_ENV=venv\n"),
    ] {
        let path = run.join("work").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
}
