//! The cgroups of attempts: how they are entered, and what the next attempt in one finds.

use crate::cases::skip;
use crate::support::{Shims, launch};
use muster_isolation::cgroup::{Kind, Limits, probe};
use muster_worker::shim::client::ExitStatus;

pub async fn a_task_starts_in_its_cgroup_without_clone3(kind: Kind) {
    let dir = tempfile::tempdir().unwrap();
    let mut config = Shims::config(dir.path(), kind);
    config.args = vec!["shim-without-clone3".into()];
    let mut shims = Shims::with(dir, kind, config).await;
    let dir = shims.dir.path().to_owned();
    for token in [1, 2] {
        let exit = shims.run(launch(&dir, token, &["/bin/sh", "-c", "cat /proc/self/cgroup; exit 7"])).await;
        assert_eq!(exit.status, ExitStatus::Code(7));
        let groups = std::fs::read_to_string(dir.join(format!("{token}.stdout.log"))).unwrap();
        let is_inside = groups.lines().any(|line| line.contains("/muster-") && line.ends_with("/g0"));
        assert!(is_inside || kind == Kind::None, "{groups}");
    }
}

/// The kernel charges a file in `/dev/shm` to the cgroup of the process that wrote it.
pub async fn memory_that_a_task_leaves_is_not_charged_to_the_next_one(kind: Kind) {
    if kind != Kind::V1 && kind != probe().kind || kind == Kind::None {
        return skip("this backend has no memory controller here");
    }
    let base = format!("/dev/shm/muster-test-{}-{kind}", std::process::id());
    let mut shims = Shims::start(kind).await;
    let dir = shims.dir.path().to_owned();
    let mut exits = Vec::new();
    for token in [1, 2] {
        let script = format!("head -c 24M /dev/zero >{base}-{token}");
        let mut task = launch(&dir, token, &["/bin/sh", "-c", &script]);
        task.limits = Limits { memory_bytes: 40 << 20, ..Limits::default() };
        exits.push(shims.run(task).await.status);
    }
    for token in [1, 2] {
        std::fs::remove_file(format!("{base}-{token}")).unwrap();
    }
    assert_eq!(exits, [ExitStatus::Code(0), ExitStatus::Code(0)]);
}
