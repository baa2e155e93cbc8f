//! Tests of the binary without a coordinator: exit codes, `error:` and `hint:`, JSON documents.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// A temporary home directory, so that contexts of this machine have no effect.
struct Home(PathBuf);

impl Home {
    fn new(name: &str) -> Self {
        let dir = std::env::temp_dir().join(format!("muster-usage-{}-{name}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        Self(dir)
    }

    fn file(&self, name: &str, bytes: impl AsRef<[u8]>) -> String {
        let path = self.0.join(name);
        std::fs::write(&path, bytes).unwrap();
        path.display().to_string()
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_muster"));
        command
            .args(args)
            .env_clear()
            .env("MUSTER_CONFIG_DIR", self.0.join("config"))
            .env("PATH", "/usr/bin:/bin")
            .current_dir(&self.0);
        command
    }

    fn run(&self, args: &[&str]) -> Ran {
        Ran::of(self.command(args).stdin(Stdio::null()).output().unwrap())
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

struct Ran {
    code: i32,
    out: String,
    err: String,
}

impl Ran {
    fn of(output: Output) -> Self {
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        Self { code: output.status.code().unwrap(), out: text(output.stdout), err: text(output.stderr) }
    }

    #[track_caller]
    fn assert(&self, code: i32, words: &[&str]) {
        for word in words {
            assert!(self.err.contains(word), "no {word:?} in: {}", self.err);
        }
        assert_eq!(self.code, code, "{}", self.err);
    }
}

const JOB: &str = "name: hello\ntasks:\n  hi:\n    run: echo hi\n";

#[test]
fn wrong_usage_is_exit_code_2() {
    let home = Home::new("usage");
    home.run(&["frobnicate"]).assert(2, &["error: ", "frobnicate"]);
    home.run(&["ps", "--state", "sleeping"]).assert(2, &["sleeping"]);
    home.run(&["cancel"]).assert(2, &["<ID>"]);
    home.run(&["run"]).assert(2, &["CMD"]);
    let json = home.run(&["ps", "--nonsense", "--output", "json"]);
    let document: serde_json::Value = serde_json::from_str(&json.out).unwrap();
    assert_eq!((json.code, &document["error"]["code"]), (2, &"USAGE".into()));
}

#[test]
fn help_and_version_are_exit_code_0_on_stdout() {
    let home = Home::new("help");
    for args in [&["--help"][..], &["submit", "--help"], &["--version"], &["worker", "drain", "--help"]] {
        let ran = home.run(args);
        assert_eq!((ran.code, ran.out.is_empty(), ran.err.as_str()), (0, false, ""), "{args:?}");
    }
}

#[test]
fn ci_variables_are_in_the_help_and_in_the_error_without_a_context() {
    let home = Home::new("variables");
    for args in [&["--help"][..], &["submit", "--help"], &["submit", "-h"]] {
        let help = home.run(args).out;
        assert!(help.contains("MUSTER_ADDRESS") && help.contains("MUSTER_TOKEN"), "{args:?}: {help}");
    }
    home.run(&["ps"]).assert(3, &["or set MUSTER_ADDRESS and MUSTER_TOKEN"]);
}

#[test]
fn empty_token_variable_is_not_replaced_by_the_context() {
    let home = Home::new("empty-token");
    std::fs::create_dir_all(home.0.join("config")).unwrap();
    let contexts = "current = 'a'\n[contexts.a]\naddresses = ['127.0.0.1:1']\ntoken = 'admin'\n";
    home.file("config/contexts.toml", contexts);
    for token in ["", " \n"] {
        for args in [&["ps"][..], &["ps", "--address", "127.0.0.1:1"], &["token", "list"]] {
            let ran = Ran::of(home.command(args).env("MUSTER_TOKEN", token).output().unwrap());
            assert!(ran.err.contains("error: MUSTER_TOKEN is empty"), "{}", ran.err);
        }
    }
    let ran = Ran::of(home.command(&["login"]).env("MUSTER_ID_TOKEN", "").output().unwrap());
    assert!(ran.err.contains("error: MUSTER_ID_TOKEN is empty"), "{}", ran.err);
}

#[test]
fn unreachable_coordinator_is_exit_code_3_or_125() {
    let home = Home::new("unreachable");
    home.run(&["ps"])
        .assert(3, &["error: no coordinator is configured", "hint: start one with `muster dev`"]);
    home.run(&["ps", "--address", "127.0.0.1:1"])
        .assert(3, &["error: no coordinator answers at 127.0.0.1:1", "hint: "]);
    home.run(&["--address", "127.0.0.1:1,127.0.0.1:2", "show", "42"]).assert(
        3,
        &["no coordinator answers at 127.0.0.1:1, 127.0.0.1:2", "hint: check that the members run"],
    );
    home.run(&["run", "--address", "127.0.0.1:1", "--", "true"]).assert(125, &["no coordinator answers"]);
    home.run(&["run", "--workdir", "/nosuch", "--", "true"])
        .assert(125, &["error: --workdir: there is no directory /nosuch"]);
    home.run(&["wait", "42"]).assert(125, &["no coordinator is configured"]);
    let job = home.file("job.yaml", JOB);
    home.run(&["submit", &job]).assert(3, &["no coordinator"]);
    home.run(&["submit", &job, "--wait"]).assert(125, &["no coordinator"]);
    let ran = home.run(&["workers", "--output", "json", "--address", "127.0.0.1:1"]);
    let document: serde_json::Value = serde_json::from_str(&ran.out).unwrap();
    assert_eq!((ran.code, &document["error"]["code"]), (3, &"UNREACHABLE".into()));
    home.run(&["ps", "--address", "nonsense"]).assert(1, &["is not an address"]);
}

#[test]
fn invalid_job_file_is_named_in_the_error() {
    let home = Home::new("files");
    let path = |name: &str| home.0.join(name).display().to_string();
    home.run(&["submit", &path("absent.yaml")]).assert(1, &["error: there is no file", "hint: "]);
    home.run(&["submit", &path("")]).assert(1, &["is a directory, not a job file", "job.yaml"]);
    home.run(&["validate", &home.file("latin.yaml", b"name: x\nqueue: \xff\n")])
        .assert(1, &["latin.yaml:2:", "UTF-8"]);
    home.run(&["validate", &home.file("notes.txt", "hello")]).assert(1, &["is a job file or a script"]);
    home.run(&["validate", &home.file("job.yaml", JOB.replace("run:", "rum:"))]).assert(1, &["rum", "run"]);
    let cycle = "name: c\ntasks:\n  a: {run: 'true', needs: [b]}\n  b: {run: 'true', needs: [a]}\n";
    home.run(&["validate", &home.file("cycle.yaml", cycle)])
        .assert(1, &["dependency cycle: a needs b, b needs a"]);
}

#[test]
fn job_file_over_64_mib_is_rejected() {
    let home = Home::new("large");
    let large = home.file("large.yaml", "");
    std::fs::File::options().write(true).open(&large).unwrap().set_len((64 << 20) + 1).unwrap();
    home.run(&["validate", &large]).assert(1, &["larger than 64 MiB"]);
}

#[test]
fn valid_job_file_is_reported_as_valid() {
    let home = Home::new("valid");
    let job = home.file("job.yaml", JOB);
    let ran = home.run(&["validate", &job]);
    let table = "TASK  CPUS    MEMORY  GPUS  TIME LIMIT  INDICES  WORKERS  QUEUE\nhi       1  no limit  -           none        1        1  default\n";
    let expected = format!("{job}: valid (1 task, 1 index)\n{table}");
    assert_eq!((ran.code, ran.out), (0, expected), "{}", ran.err);
    let ran = home.run(&["validate", &job, "--output", "json"]);
    let document: serde_json::Value = serde_json::from_str(&ran.out).unwrap();
    assert_eq!((&document["valid"], &document["tasks"]), (&true.into(), &1.into()));
    assert_eq!((&document["queue"], &document["requests"][0]["cpus"]), (&"default".into(), &1.0.into()));
    let mut child =
        home.command(&["validate", "-"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(JOB.as_bytes()).unwrap();
    assert_eq!(
        Ran::of(child.wait_with_output().unwrap()).out,
        format!("-: valid (1 task, 1 index)\n{table}")
    );
}

#[test]
fn slurm_script_is_validated_with_what_has_no_effect() {
    let home = Home::new("slurm");
    let script = home.file("sim.sh", "#!/bin/sh\n#SBATCH --hold --wckey=x --nodes=1-2\ntrue\n");
    let ran = home.run(&["validate", &script, "--compat", "slurm", "--output", "json"]);
    let document: serde_json::Value = serde_json::from_str(&ran.out).unwrap();
    assert_eq!((&document["hold"], &document["requests"][0]["workers"]), (&true.into(), &2.into()));
    let (ignored, warning) = (&document["ignored"][0], &document["warnings"][0]["field"]);
    assert!(ignored.as_str().is_some_and(|line| line.starts_with("line 2: #SBATCH --wckey: ")), "{ignored}");
    assert_eq!(warning, "ignored");
    let task = &document["job"]["tasks"][0];
    assert!(
        task["workers"] == 2 && task["resources"]["cpus"] == 1 && task["directory"].is_string(),
        "{task}"
    );
    let nemo =
        home.file("nemo.sh", "#!/bin/sh\n#SBATCH -t 5 --signal=XCPU --container-image='a.io#b'\ntrue\n");
    let ran = home.run(&["validate", &nemo, "--compat", "slurm"]);
    assert!(ran.out.contains("\nimage: a.io/b"), "{}{}", ran.out, ran.err);
    let big = home.file("big.sh", "#!/bin/sh\n#SBATCH -C bigmem\ntrue\n");
    let ran = home.run(&["validate", &big, "--compat", "slurm", "--output", "json"]);
    assert!(ran.out.contains("--constraint=bigmem is not checked here"), "{}", ran.out);
    let late = home.file("late.sh", "#!/bin/sh\n#SBATCH --begin=soon\ntrue\n");
    home.run(&["submit", &late, "--compat", "slurm"])
        .assert(1, &["late.sh:2: --begin: invalid start time \"soon\"", "hint: write now+1hour"]);
}

#[test]
fn missing_workdir_and_files_beside_the_job_file_are_reported() {
    let home = Home::new("workdir");
    home.file("train.py", "");
    let job = "name: x\nworkdir: ./missing\ntasks: {a: {run: python3 train.py}}\n";
    let missing = home.file("missing.yaml", job);
    for verb in ["validate", "submit"] {
        home.run(&[verb, &missing]).assert(1, &["missing.yaml:2: workdir: there is no directory", "hint: "]);
    }
    let script = home.file("missing.sh", "#!/bin/sh\n#MUSTER --workdir ./missing\ntrue\n");
    home.run(&["validate", &script]).assert(1, &["missing.sh:2: workdir: there is no directory", "hint: "]);
    let both = home.file("both.yaml", job.replace("train.py", "train.py, timeout: 0"));
    home.run(&["validate", &both]).assert(1, &["timeout is 0", "there is no directory"]);
    let warned = home.run(&["validate", &home.file("no.yaml", job.replace("workdir: ./missing\n", ""))]);
    warned.assert(0, &["warning: tasks.a.run: train.py is beside the job file", "`workdir: .`"]);
    let shipped = home.run(&["validate", &home.file("yes.yaml", job.replace("./missing", "."))]);
    assert_eq!((shipped.code, shipped.err.as_str()), (0, ""));
}

#[test]
fn run_names_its_options_and_the_files_that_are_not_sent() {
    let home = Home::new("run");
    home.file("train.py", "");
    let run = |args: &[&str]| home.run(&[&["run", "--address", "127.0.0.1:1"], args].concat());
    run(&["--", "python3", "train.py"]).assert(125, &["warning: train.py is not sent", "add --workdir ."]);
    run(&["--env", "NOPE", "--", "true"]).assert(
        125,
        &["warning: --env NOPE: this shell has no such variable", "hint: write --env NOPE=VALUE"],
    );
    run(&["--array", "5-1", "--", "true"]).assert(125, &["error: --array: \"5-1\" ends before it begins"]);
    home.run(&["run", "echo", "hi"]).assert(2, &["hint: put -- before the command: muster run -- echo hi"]);
    home.run(&["ps", "--address", "http://127.0.0.1:1"])
        .assert(3, &["no coordinator answers at 127.0.0.1:1"]);
}

#[test]
fn invalid_configuration_is_detected_before_ports_open() {
    let home = Home::new("config");
    let data = home.0.join("c1").display().to_string();
    home.run(&["coordinator", "--bootstrap"]).assert(1, &["no data directory", "hint: "]);
    home.run(&["coordinator", "--data-dir", &data, "--listen", "0.0.0.0:7999", "--bootstrap"])
        .assert(1, &["advertise is 0.0.0.0:7999", "store.url is required", "hint: "]);
    home.run(&["dev", "--data-dir", &data, "--listen", "0.0.0.0:7999"]).assert(1, &["loopback"]);
    let file = home.file("c.toml", "[coordinator]\ndata_dir = \"c1\"\ncolour = \"red\"\n");
    home.run(&["coordinator", "--config", &file, "--check-config"]).assert(1, &["c.toml:3:", "colour"]);
    let mut warned = home.command(&["coordinator", "--data-dir", &data, "--bootstrap", "--check-config"]);
    Ran::of(warned.env("MUSTER_COORDINATOR_LISTEM", "x").output().unwrap())
        .assert(0, &["warning: ", "MUSTER_COORDINATOR_LISTEM", "MUSTER_COORDINATOR_LISTEN", "valid"]);
    home.run(&["worker", "--data-dir", "w", "--gpus", "many", "--join", "127.0.0.1:1", "--check-config"])
        .assert(1, &["hint: "]);
    assert!(!Path::new(&data).exists());
}

#[test]
fn check_config_reports_all_errors_at_once() {
    let home = Home::new("check-config");
    let file = "[coordinator]\ndata_dir = \"c1\"\ndisk_full_at = 101\ncolour = 1\n[tls]\nca = \"no-ca.pem\"\ncertificate = \"no.pem\"\nkey = \"no.key\"\n[log]\nlevel = \"loud\"\n[[pool]]\nname = \"a\"\nmin = 3\nmax = 2\nusd_per_hour = -1.0\n";
    home.run(&["coordinator", "--check-config", "--config", &home.file("c.toml", file)]).assert(
        1,
        &[
            "c.toml:4: unknown field `colour`",
            "disk_full_at is 101",
            "min is 3, above its max of 2",
            "usd_per_hour is -1",
            "tls.ca: cannot read no-ca.pem",
            "tls.key: cannot read no.key",
            "log.level is \"loud\"",
        ],
    );
    let driver =
        "[coordinator]\ndata_dir = \"c1\"\n[[pool]]\nname = \"a\"\nmax = 2\ndriver = { kind = \"aws\" }\n";
    home.run(&["coordinator", "--check-config", "--config", &home.file("d.toml", driver)])
        .assert(1, &["d.toml:6:", "did you mean `aws-asg`?"]);
    home.run(&["coordinator", "--check-config", "--config", &home.file("e.toml", b"[log]\n# \xe4\n")])
        .assert(1, &["e.toml:2: this line is not UTF-8"]);
}

#[test]
fn check_config_warns_if_the_start_would_fail() {
    let home = Home::new("check-start");
    let data = home.0.join("new").display().to_string();
    let fails = "the settings are valid (exit code 0), but a start on this machine would fail";
    home.run(&["coordinator", "--data-dir", &data, "--check-config"])
        .assert(0, &["warning: ", "does not contain a member yet", "hint: use --bootstrap", fails]);
    let worker = ["worker", "--data-dir", &data, "--join", "127.0.0.1:1", "--check-config"];
    home.run(&[&worker[..], &["--join-token-file", "nope"]].concat())
        .assert(0, &["warning: join_token_file: there is no file nope", "hint: ", fails]);
    let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let used = other.local_addr().unwrap().to_string();
    home.run(&["coordinator", "--data-dir", &data, "--bootstrap", "--listen", &used, "--check-config"])
        .assert(0, &[&format!("warning: cannot listen on {used}"), "hint: stop the other process", fails]);
}

#[test]
fn printed_configuration_replaces_the_flags_of_a_daemon() {
    let home = Home::new("print-config");
    let printed = home.run(&["coordinator", "--data-dir", "c1", "--listen", "127.0.0.1:0", "--print-config"]);
    let is_complete = printed.out.contains("\ndata_dir = \"c1\"\n") && printed.out.contains("\n#[[pool]]\n");
    assert!(printed.code == 0 && is_complete, "{}{}", printed.out, printed.err);
    let file = home.file("coordinator.toml", &printed.out);
    home.run(&["coordinator", "--config", &file, "--bootstrap", "--check-config"])
        .assert(0, &["the configuration is valid"]);
    home.run(&["worker", "--cpus", "many", "--print-config"]).assert(1, &["--cpus: `many` is not a number"]);
    home.run(&["worker", "--check-config", "--print-config"]).assert(2, &["--print-config"]);
}

#[test]
fn contexts_are_listed_and_selected() {
    let home = Home::new("contexts");
    std::fs::create_dir_all(home.0.join("config")).unwrap();
    home.file("config/contexts.toml", "current = \"a\"\n[contexts.a]\naddresses = [\"127.0.0.1:1\"]\ntoken = \"secret\"\n[contexts.b]\naddresses = [\"h:2\"]\n");
    assert_eq!(
        home.run(&["context", "list"]).out,
        "CURRENT  NAME  ADDRESSES\n*        a     127.0.0.1:1\n-        b     h:2\n"
    );
    home.run(&["context", "use", "c"])
        .assert(1, &["context `c` does not exist", "hint: existing contexts: a, b"]);
    home.run(&["context", "use", "b"]).assert(0, &[]);
    let shown = home.run(&["context", "show"]);
    assert_eq!(shown.out, "b: h:2\n");
    let a = home.run(&["context", "show", "a", "--output", "json"]).out;
    assert!(!a.contains("secret"), "{a}");
    assert_eq!(home.run(&["context", "show", "a", "--token"]).out, "secret\n");
    assert_eq!(home.run(&["context", "show", "--context", "a", "--token"]).out, "secret\n");
    let by_variable = home.command(&["context", "show", "--token"]).env("MUSTER_CONTEXT", "a").output();
    assert_eq!(Ran::of(by_variable.unwrap()).out, "secret\n");
    home.run(&["context", "show", "--token"]).assert(1, &["context `b` has no token", "hint: "]);
    let mode = std::os::unix::fs::PermissionsExt::mode(
        &std::fs::metadata(home.0.join("config/contexts.toml")).unwrap().permissions(),
    );
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn completions_man_pages_and_schema_are_written() {
    let home = Home::new("meta");
    for shell in ["bash", "zsh", "fish"] {
        assert!(home.run(&["completions", shell]).out.contains("muster"), "{shell}");
    }
    home.run(&["man", "man1"]).assert(0, &[]);
    assert!(home.0.join("man1/muster-submit.1").exists());
    let schema: serde_json::Value = serde_json::from_str(&home.run(&["schema", "job"]).out).unwrap();
    assert!(schema["properties"]["tasks"].is_object());
}

#[test]
fn closed_stdout_is_no_error() {
    let home = Home::new("pipe");
    let mut child =
        home.command(&["schema", "job"]).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    drop(child.stdout.take());
    let ran = Ran::of(child.wait_with_output().unwrap());
    assert_eq!((ran.code, ran.err.as_str()), (0, ""));
}

#[test]
fn checkpoint_commit_outside_a_task_has_no_worker() {
    let home = Home::new("commit");
    let ran = home.run(&["checkpoint", "commit", "x", "--step", "5"]);
    ran.assert(
        3,
        &["error: not inside a task: MUSTER_SOCKET is not set", "hint: run this command in a task"],
    );
    home.run(&["checkpoint", "commit", "x"]).assert(2, &["--step"]);
    home.run(&["checkpoint", "commit", "x", "--step", "-1"]).assert(2, &["--step"]);
}

#[test]
fn unusable_store_is_detected_before_a_member_exists() {
    let home = Home::new("store");
    let data = home.0.join("c1").display().to_string();
    let member = ["coordinator", "--data-dir", &data, "--listen", "127.0.0.1:0", "--bootstrap"];
    let with = |more: &[&str]| {
        let mut command = home.command(&[&member[..], more].concat());
        command.env("AWS_ACCESS_KEY_ID", "testing").env("AWS_SECRET_ACCESS_KEY", "a-secret");
        Ran::of(command.stdin(Stdio::null()).output().unwrap())
    };
    with(&["--store-url", "ftp://host/x", "--check-config"])
        .assert(1, &["ftp://host/x", "hint: set store.url to a valid URL that all machines can reach"]);
    with(&["--store-endpoint", "http://10.0.0.1:9", "--check-config"])
        .assert(1, &["store.endpoint", "hint: "]);
    let valid = ["--store-url", "s3://bucket/p", "--store-path-style", "false", "--check-config"];
    with(&valid).assert(0, &["the configuration is valid"]);
    // A port that was assigned and closed again, so nothing listens on it.
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let unreachable =
        with(&["--store-url", "s3://bucket/p", "--store-endpoint", &format!("http://{closed}")]);
    unreachable.assert(1, &["error: the store s3://bucket/p?endpoint=", "cannot be used", "hint: "]);
    assert!(!unreachable.err.contains("a-secret"), "{}", unreachable.err);
    assert!(!Path::new(&data).join("member.toml").exists(), "no partial data");
}

#[test]
fn check_config_warns_of_a_price_that_is_ignored() {
    let worker = ["worker", "--data-dir", "w", "--join", "127.0.0.1:1", "--notice-sources", ""];
    let args = [&worker[..], &["--check-config", "--label", "usd_per_hour=$2/gpu/h"]].concat();
    Home::new("check-price").run(&args).assert(0, &["$2/gpu/h\" is ignored"]);
}
