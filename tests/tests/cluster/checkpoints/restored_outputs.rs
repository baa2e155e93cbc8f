//! Outputs of a gang that are in `checkpoint.dir`, which each rank gets back at a resume.

use muster_tests::{Cluster, until};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// Only rank 0 saves in the first attempt. In the second one, the rank `$WRITER` replaces the save.
const SCRIPT: &str = r#"
if [ "$MUSTER_ATTEMPT" = 1 ]; then
  [ "$MUSTER_RANK" != 0 ] || { mkdir -p out; seq 9999 > out/best.pt; seq 9999 > out/last.pt; }
  exec sleep 600
fi
sleep 0.1
[ "$MUSTER_RANK" != "$WRITER" ] || seq 2 10000 > out/last.pt
"#;

#[test]
fn restored_file_is_no_output_of_a_rank_that_has_not_changed_it() {
    let cluster = Cluster::start(1, 2, &["--cpus", "4"]);
    let script = cluster.file("train.sh", SCRIPT);
    let cases = [("0", "2"), ("none", "1"), ("1", "2")];
    let jobs = cases.map(|(writer, _)| {
        let text = format!(
            "strict: true\ntasks:\n  t:\n    workers: 2\n    run: [sh, {script}]\n    env: {{WRITER: '{writer}'}}\n    \
             checkpoint: {{dir: out, settle: 300ms, grace: 1s}}\n    \
             outputs: {{all: {{path: out}}, last: {{path: out/last.pt}}}}\n"
        );
        cluster.submit(&cluster.file("job.yaml", &text))
    });
    for id in jobs.map(|job| job.to_string()) {
        until("the first checkpoint", SOON, || {
            let listed = cluster.cli.run(&["checkpoint", "list", &id]).stdout;
            listed.contains(".t#1").then_some(()).ok_or_else(|| cluster.logs())
        });
        let _ = cluster.cli.run(&["requeue", &id]).ok();
    }

    for (job, (writer, first_line)) in jobs.into_iter().zip(cases) {
        let doc = cluster.finished(job, SOON);
        assert_eq!(doc["state"], "succeeded", "{writer}: {doc:#}");
        let to = cluster.dir.path().join(format!("all-{job}"));
        let _ =
            cluster.cli.run(&["artifact", "get", &format!("{job}.t.all"), &to.display().to_string()]).ok();
        let last = std::fs::read_to_string(to.join("last.pt")).unwrap();
        assert_eq!(last.lines().next(), Some(first_line), "{writer}");
        assert!(to.join("best.pt").exists());
    }
}
