//! The file of the program can have any name, and a `muster` beside it never runs.

use crate::workers::{SOON, WORKER};
use muster_tests::process::binary;
use muster_tests::{Cluster, until};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;
use std::process::Command;

const VERSION: &str = concat!("muster ", env!("CARGO_PKG_VERSION"), "\n");

/// The folder `opt` with releases of the program and another `muster`, and the link `bin/muster` to one release.
struct Installation {
    top: tempfile::TempDir,
}

impl Installation {
    fn of(release: &str) -> Self {
        let installation = Self { top: tempfile::tempdir().unwrap() };
        for name in ["opt", "bin"] {
            std::fs::create_dir(installation.path(name)).unwrap();
        }
        let other = installation.path("opt/muster");
        std::fs::write(&other, "#!/bin/sh\necho another program\nexit 1\n").unwrap();
        std::fs::set_permissions(other, PermissionsExt::from_mode(0o755)).unwrap();
        installation.add(release);
        installation
    }

    fn path(&self, name: &str) -> PathBuf {
        self.top.path().canonicalize().unwrap().join(name)
    }

    fn link(&self) -> PathBuf {
        self.path("bin/muster")
    }

    /// Installs the program as `opt/RELEASE`, points the link to it, and returns that file.
    fn add(&self, release: &str) -> PathBuf {
        let program = binary().canonicalize().unwrap();
        let file = self.path("opt").join(release);
        if std::fs::hard_link(&program, &file).is_err() {
            // A child of another test could inherit a file that this process writes, which then cannot be executed.
            assert!(Command::new("cp").arg(&program).arg(&file).status().unwrap().success());
        }
        let new = self.path("bin/new");
        symlink(&file, &new).unwrap();
        std::fs::rename(new, self.link()).unwrap();
        file
    }
}

#[test]
fn program_under_another_name_runs_batch_scripts_and_their_steps() {
    let installation = Installation::of("muster-1");
    let cluster = Cluster::start_with(&installation.link(), 1, 2, &WORKER);
    let script = "#!/bin/bash -e\n#SBATCH -N 2\nmuster --version\nsrun muster --version\nsqueue -h -o %T\n";
    let file = cluster.file("job.sh", script);

    let ran = cluster.cli.run_in(cluster.dir.path(), &[], &["submit", "--compat", "slurm", "--wait", &file]);

    assert_eq!(ran.code, Some(0), "{ran:?}{}", cluster.logs());
    let printed = std::fs::read_to_string(cluster.dir.path().join("slurm-1.out")).unwrap();
    assert_eq!(printed, VERSION.repeat(3) + "RUNNING\n");
}

#[test]
fn program_under_another_name_is_the_muster_of_tasks_also_after_an_upgrade() {
    let installation = Installation::of("muster-1");
    let mut cluster = Cluster::start(1, 0, &[]);
    cluster.program = installation.link();
    cluster.add_worker("w1", &WORKER);
    let dir = cluster.dir.path().display().to_string();
    let wait = format!("touch {dir}/started; until test -e {dir}/upgraded; do sleep 0.05; done");
    let text = format!("tasks: {{t: {{run: 'muster --version; {wait}; muster --version'}}}}");
    let job = cluster.submit(&cluster.file("job.yaml", &text));
    until("the start of the task", SOON, || std::fs::metadata(format!("{dir}/started")));

    installation.add("muster-2");
    std::fs::remove_file(installation.path("opt/muster-1")).unwrap();
    cluster.kill_agent("w1");
    cluster.start_worker("w1");
    assert_eq!(cluster.cli.run(&["run", "--", "muster", "--version"]).ok(), VERSION);
    cluster.file("upgraded", "");

    let doc = cluster.finished(job, SOON);
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    assert_eq!(cluster.cli.run(&["logs", &job.to_string()]).ok(), VERSION.repeat(2));
}

#[test]
fn program_behind_a_changed_link_runs_after_a_restart_of_the_members() {
    let installation = Installation::of("muster-1");
    let cluster = Cluster::start_with(&installation.link(), 1, 0, &[]);
    let upgraded = installation.add("muster-2");

    let _ = cluster.cli.run(&["cluster", "restart"]).ok();

    let (_, member) = cluster.leader();
    assert_eq!(std::fs::read_link(format!("/proc/{member}/exe")).unwrap(), upgraded);
}
