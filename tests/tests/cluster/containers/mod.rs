//! Tasks in containers of podman. The image has a shell and nothing else, not even libraries, so Muster has
//! to bring what it needs.

pub mod container_engines;
pub mod container_evictions;
pub mod container_images;
pub mod container_kills;
pub mod container_removal;
pub mod container_reruns;

use crate::access::secrets::set;
use crate::workers::{SOON, WORKER};
use muster_tests::{Cluster, until};
use nix::unistd::geteuid;
use serde_json::{Value, json};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::{Command, Output, Stdio};

pub(crate) const IMAGE: &str = "localhost/muster-test:1";
/// The programs of the image, which are all links to the same file.
const PROGRAMS: [&str; 9] = ["sh", "cat", "cp", "find", "id", "ls", "sleep", "sort", "test"];

/// A cluster with one worker that runs containers and has this level of isolation. `None` if this machine
/// cannot do that.
pub(crate) fn contained(level: &str) -> Option<Cluster> {
    let mut cluster = with_image()?;
    add_worker(&mut cluster, "w1", level);
    cluster.wait_workers(1);
    let worker: Value = cluster.cli.json(&["worker", "show", "w1"]).unwrap();
    assert_eq!(worker["labels"], json!({}));
    if worker["containers"] != json!(["podman"]) {
        let log = std::fs::read_to_string(cluster.dir.path().join("w1.log")).unwrap();
        let reason = log.lines().find(|line| line.contains("cannot run in containers"));
        muster_tests::skip(reason.expect("a reason"));
        return None;
    }
    if worker["task_isolation"] != level {
        muster_tests::skip(format_args!(
            "this machine cannot isolate tasks: {}",
            worker["task_isolation_reason"]
        ));
        return None;
    }
    Some(cluster)
}

/// A cluster with this number of workers that run containers. `None` if this machine cannot do that.
pub(crate) fn with_workers(count: usize) -> Option<Cluster> {
    let mut cluster = contained("none")?;
    for number in 2..=count {
        add_worker(&mut cluster, &format!("w{number}"), "none");
    }
    cluster.wait_workers(count);
    Some(cluster)
}

/// Starts a worker that uses podman with the images of the test.
pub(crate) fn add_worker(cluster: &mut Cluster, name: &str, level: &str) {
    let path = |name: &str| cluster.dir.path().join(name).display().to_string();
    let (storage, registries) = (path("storage.conf"), path("registries.conf"));
    let env =
        [("CONTAINERS_STORAGE_CONF", storage.as_str()), ("CONTAINERS_REGISTRIES_CONF", registries.as_str())];
    let args = [&["--isolation", level, "--label", "containers=podman"][..], &WORKER].concat();
    cluster.add_worker_with(name, &args, &env);
}

/// A cluster without workers, and the image. `None` if podman cannot run it.
fn with_image() -> Option<Cluster> {
    let busybox = || Command::new("/bin/busybox").env("LD_TRACE_LOADED_OBJECTS", "1").output();
    let is_static = |shown: Output| String::from_utf8_lossy(&shown.stdout).contains("BusyBox");
    let missing = if !geteuid().is_root() {
        Some("only root can run containers of podman")
    } else if Command::new("podman").arg("--version").output().is_err() {
        Some("there is no podman")
    } else if !busybox().is_ok_and(is_static) {
        Some("there is no static /bin/busybox for the image (Debian: busybox-static)")
    } else {
        None
    };
    if let Some(missing) = missing {
        muster_tests::skip(missing);
        return None;
    }
    let cluster = Cluster::start(1, 0, &[]);
    // The users of jobs must be able to enter the data directory. A temporary directory is private.
    std::fs::set_permissions(cluster.dir.path(), PermissionsExt::from_mode(0o711)).unwrap();
    let top = cluster.dir.path().display().to_string();
    let storage =
        format!("[storage]\ndriver = \"vfs\"\ngraphroot = \"{top}/images\"\nrunroot = \"{top}/run\"\n");
    cluster.file("storage.conf", &storage);
    // The registry of a test has no TLS.
    cluster.file("registries.conf", "[[registry]]\nlocation = \"127.0.0.1\"\ninsecure = true\n");
    create_image(&cluster);
    let limits = ["--ulimit=nofile=1024:1024", "--ulimit=nproc=1024:1024"];
    let run = [&["run", "--rm", "--network=host"][..], &limits, &[IMAGE, "test", "1"]].concat();
    let tried = podman(&cluster, &run);
    if !tried.status.success() {
        muster_tests::skip(format_args!("podman fails: {}", String::from_utf8_lossy(&tried.stderr)));
        return None;
    }
    Some(cluster)
}

fn create_image(cluster: &Cluster) {
    let (root, file) = (cluster.dir.path().join("image"), cluster.dir.path().join("image.tar"));
    std::fs::create_dir_all(root.join("bin")).unwrap();
    std::fs::copy("/bin/busybox", root.join("bin/busybox")).unwrap();
    for program in PROGRAMS {
        symlink("busybox", root.join("bin").join(program)).unwrap();
    }
    let packed = Command::new("tar").arg("-C").arg(&root).arg("-cf").arg(&file).arg(".").status();
    assert!(packed.unwrap().success());
    let file = file.to_str().unwrap();
    let imported = podman(cluster, &["import", "--quiet", "--change", "ENV=OF_IMAGE=yes", file, IMAGE]);
    assert!(imported.status.success(), "{imported:?}");
}

/// Podman with the images of the test and the options of a worker.
fn podman_command(cluster: &Cluster) -> Command {
    let mut command = Command::new("podman");
    command.env("CONTAINERS_STORAGE_CONF", cluster.dir.path().join("storage.conf"));
    command.arg("--cgroup-manager=cgroupfs");
    if !Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        command.arg("--runtime=runc");
    }
    command
}

pub(crate) fn podman(cluster: &Cluster, args: &[&str]) -> Output {
    podman_command(cluster).args(args).output().unwrap()
}

/// The IDs of the running containers, or of all.
pub(crate) fn containers(cluster: &Cluster, which: &[&str]) -> Vec<String> {
    let listed = podman(cluster, &[&["ps", "--quiet"][..], which].concat());
    assert!(listed.status.success(), "{listed:?}");
    String::from_utf8_lossy(&listed.stdout).lines().map(str::to_owned).collect()
}

/// Waits until podman has no container, not even an ended one.
pub(crate) fn wait_no_container(cluster: &Cluster) {
    until("no container", SOON, || {
        let left = containers(cluster, &["--all"]);
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}{}", cluster.logs())) }
    });
}

/// The fields `container` and `env` of a task, in YAML flow style without the braces. The container has the
/// programs and the `python3` of this machine, because an image with them needs a registry. The task can
/// write to the paths in `shared`.
pub(crate) fn with_programs(shared: &[&Path]) -> String {
    let script =
        "import os, sys; print(os.path.dirname(sys.executable), sys.prefix, sys.base_prefix, sep='\\n')";
    let printed = Command::new("python3").args(["-c", script]).output().unwrap().stdout;
    let printed = String::from_utf8(printed).unwrap();
    let mut lines = printed.lines();
    let path = format!("{}:/usr/bin:/bin", lines.next().unwrap());
    let python = lines.filter(|dir| !Path::new(dir).starts_with("/usr"));
    let system = ["/usr", "/lib", "/lib64"].into_iter().filter(|dir| Path::new(dir).exists());
    let mut mounts: Vec<String> = system.map(|dir| format!("{dir}:ro")).collect();
    mounts.extend(python.map(|dir| format!("{dir}:ro")));
    mounts.dedup();
    mounts.extend(shared.iter().map(|path| path.display().to_string()));
    format!("container: {}, env: {}", json!({"image": IMAGE, "mounts": mounts}), json!({"PATH": path}))
}

/// Waits until the output of a job contains this text.
pub(crate) fn wait_output(cluster: &Cluster, job: u64, text: &str) {
    until(text, SOON, || {
        let output = cluster.cli.run(&["logs", &job.to_string()]).stdout;
        if output.contains(text) { Ok(()) } else { Err(output + &cluster.logs()) }
    });
}

#[test]
fn contained_task_has_its_files_secrets_and_checkpoints() {
    let Some(cluster) = contained("user") else { return };
    let project = cluster.dir.path().join("project");
    std::fs::create_dir(&project).unwrap();
    std::fs::write(project.join("data"), "1\n").unwrap();
    set(&cluster, "KEY", "canary");
    let text = format!(
        r#"
name: contained
workdir: {}
tasks:
  fit:
    container: {{image: "{IMAGE}", pull: never}}
    secrets: {{KEY: env}}
    run: |
      set -e
      test "$KEY" = canary
      test "$OF_IMAGE" = yes
      test ! -e /etc/debian_version
      test $(id -u) -ge 1879048192
      id >> data
      cat data
      cp data $MUSTER_OUTPUT_DIR/model
      cp data $MUSTER_CHECKPOINT_DIR/step
      muster checkpoint commit $MUSTER_CHECKPOINT_DIR/step --step 1
      exit $MUSTER_INDEX
    array: "0,3"
    outputs: {{model: {{path: model}}}}
"#,
        project.display()
    );
    let doc = cluster.finished(cluster.submit(&cluster.file("job.yaml", &text)), SOON);
    let attempts = doc["tasks"][0]["attempts"].as_array().unwrap();
    let state = |wanted: &str| attempts.iter().find(|attempt| attempt["state"] == wanted);
    let succeeded = state("succeeded").unwrap_or_else(|| panic!("{doc:#}{}", cluster.logs()));
    assert_eq!(succeeded["checkpoint_step"], 1, "{doc:#}");
    assert_eq!(state("failed").unwrap()["cause"], "exit(3)", "{doc:#}");
}

#[test]
fn container_ends_with_its_task() {
    let Some(mut cluster) = contained("none") else { return };
    // 1. The exit codes of engines are also those of programs.
    let ran = cluster.cli.run(&["run", "--container", IMAGE, "--", "sh", "-c", "echo $OF_IMAGE; exit 127"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (Some(127), "yes\n"), "{ran:?}{}", cluster.logs());
    // A process that the program leaves does not keep the container.
    let leaves = "trap '' TERM; sleep 1000 &";
    let _ = cluster.cli.run(&["run", "--container", IMAGE, "--", "sh", "-c", leaves]).ok();
    wait_no_container(&cluster);
    let task =
        |fields: &str| format!("name: x\ntasks: {{t: {{container: {{image: '{IMAGE}'}}, {fields}}}}}\n");
    let job = cluster.submit(&cluster.file("missing.yaml", &task("run: [python3]")));
    until("the cause", SOON, || {
        let doc = cluster.cli.json(&["show", &job.to_string()])?;
        let cause = doc["tasks"][0]["attempts"][0]["cause"].as_str().unwrap_or_default();
        let is_named = cause.contains("program \"python3\" is not in the image");
        is_named.then_some(()).ok_or_else(|| format!("{doc:#}{}", cluster.logs()))
    });
    let _ = cluster.cli.run(&["cancel", &job.to_string()]);

    // 2. A container outlives the agent, and gets the signals of its task.
    let script = |on_signal: &str| {
        let run = format!("trap \"{on_signal}\" TERM; echo ready; while :; do sleep 0.1; done");
        task(&format!("run: '{run}', checkpoint: {{grace: 1s}}"))
    };
    let job = cluster.submit(&cluster.file("saves.yaml", &script("echo saved; exit 0")));
    wait_output(&cluster, job, "ready");
    cluster.kill_agent("w1");
    cluster.start_worker("w1");
    // This one is killed, and podman with it.
    let deaf = cluster.submit(&cluster.file("deaf.yaml", &script("echo no")));
    wait_output(&cluster, deaf, "ready");
    assert_eq!(containers(&cluster, &[]).len(), 2, "{}", cluster.logs());
    let _ = cluster.cli.run(&["cancel", &job.to_string(), &deaf.to_string()]).ok();
    for job in [job, deaf] {
        assert_eq!(cluster.finished(job, SOON)["state"], "cancelled");
    }
    wait_output(&cluster, job, "saved");
    wait_no_container(&cluster);
}

/// The service is that of podman, which has the API of docker.
#[test]
fn container_of_docker_has_exit_code_logs_and_signals() {
    if Command::new("docker").arg("--version").output().is_err() {
        muster_tests::skip("there is no docker");
        return;
    }
    let Some(mut cluster) = contained("none") else { return };
    let socket = cluster.dir.path().join("engine.sock");
    let host = format!("unix://{}", socket.display());
    // If the test fails, the cluster kills the service: its command line has the directory.
    let mut serve = podman_command(&cluster);
    serve.args(["system", "service", "--time=0", &host]).stdout(Stdio::null()).stderr(Stdio::null());
    let mut service = serve.spawn().unwrap();
    until("the service", SOON, || std::os::unix::net::UnixStream::connect(&socket));
    let args = [&["--label", "containers=docker"][..], &WORKER].concat();
    cluster.add_worker_with("w2", &args, &[("DOCKER_HOST", &host)]);
    cluster.wait_workers(2);
    let worker = cluster.cli.json(&["worker", "show", "w2"]).unwrap();
    assert_eq!(worker["containers"], json!(["docker"]), "{}", cluster.logs());
    let submit = |run: &str| {
        let task = json!({"container": {"image": IMAGE, "runtime": "docker"}, "run": run});
        cluster.submit(&cluster.file("job.json", &json!({"tasks": {"t": task}}).to_string()))
    };

    let failing = submit("echo $OF_IMAGE; exit 3");
    let doc = cluster.finished(failing, SOON);
    assert_eq!(doc["tasks"][0]["attempts"][0]["cause"], "exit(3)", "{doc:#}{}", cluster.logs());
    wait_output(&cluster, failing, "yes");
    let saving = submit("trap 'echo saved; exit 0' TERM; echo ready; while :; do sleep 0.1; done");
    wait_output(&cluster, saving, "ready");
    let _ = cluster.cli.run(&["cancel", &saving.to_string()]).ok();
    assert_eq!(cluster.finished(saving, SOON)["state"], "cancelled");
    wait_output(&cluster, saving, "saved");
    wait_no_container(&cluster);

    // The service restarts under a program that exits with 0 when it is stopped, which is no success.
    let cut = submit("trap 'exit 0' TERM; echo ready; while :; do sleep 0.1; done");
    wait_output(&cluster, cut, "ready");
    service.kill().unwrap();
    service.wait().unwrap();
    std::fs::remove_file(&socket).unwrap();
    let mut service = serve.spawn().unwrap();
    let doc = cluster.finished(cut, SOON);
    assert_eq!(doc["tasks"][0]["attempts"][0]["cause"], "exit(125)", "{doc:#}{}", cluster.logs());
    until("no running container", SOON, || {
        let left = containers(&cluster, &[]);
        if left.is_empty() { Ok(()) } else { Err(left) }
    });
    service.kill().unwrap();
    service.wait().unwrap();
}
