//! Devices: no device is assigned beyond its capacity, and each task gets what it requested. Kernel
//! locks verify this.

use crate::scaled;
use muster_tests::Cluster;

/// The script of a task, `take.sh whole|half COUNT`. Each device has two locks, one for each half:
/// a task with a whole device takes both, a task with a half takes a free one.
const TAKE: &str = r#"
IFS=,
set -- "$1" "$2" $MUSTER_GPU_UUIDS
amount=$1 count=$2
shift 2
[ $# = "$count" ] || { echo "$# devices instead of $count" >&2; exit 1; }
fd=3
take() {
    eval "exec $fd>\"$1\""
    flock -n "$fd" || return 1
    fd=$((fd + 1))
}
for uuid in "$@"; do
    if [ "$amount" = whole ]; then
        { take "$LOCKS/$uuid.a" && take "$LOCKS/$uuid.b"; } || { echo "$uuid is in use" >&2; exit 1; }
    else
        take "$LOCKS/$uuid.a" || take "$LOCKS/$uuid.b" || { echo "$uuid is taken twice" >&2; exit 1; }
    fi
done
sleep 0.02
"#;

#[test]
fn gpu_assignments_never_collide() {
    let cluster = Cluster::start(1, 2, &["--cpus", "64", "--gpus", "4xH100-80GB"]);
    let script = cluster.file("take.sh", TAKE);
    let locks = cluster.dir.path().join("locks");
    std::fs::create_dir(&locks).unwrap();
    let last = scaled(30, 5_000) - 1;
    let job = format!(
        "name: devices
env: {{LOCKS: \"{}\"}}
defaults: {{resources: {{cpus: 0.1}}}}
tasks:
  one: {{array: 0-{last}, resources: {{gpus: 1}}, run: \"sh {script} whole 1\"}}
  half: {{array: 0-{last}, resources: {{gpus: {{fraction: 0.5}}}}, run: \"sh {script} half 1\"}}
  linked: {{array: 0-{last}, resources: {{gpus: {{count: 2, link: nvlink}}}}, run: \"sh {script} whole 2\"}}
  gang: {{array: 0-{last}, workers: 2, resources: {{gpus: {{count: 3, link: any}}}}, run: \"sh {script} whole 3\"}}
",
        locks.display()
    );
    let ran = cluster.cli.run(&["submit", &cluster.file("devices.yaml", &job), "--wait"]);
    let told = cluster.cli.run(&["logs", "1", "--stderr"]).stdout;
    assert_eq!(ran.code, Some(0), "{}{told}{}", ran.stderr, cluster.logs());
    let used = std::fs::read_dir(&locks).unwrap().count();
    assert_eq!(used, 16, "two locks of each of the eight devices: all of them were used");
}
