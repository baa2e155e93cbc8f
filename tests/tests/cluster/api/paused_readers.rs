//! Readers of logs that pause: nothing else between the members waits for them.

use muster_tests::{Cluster, Http, Unread, until};
use serde_json::Value;
use std::time::Duration;

/// Output of each task in bytes. More than all buffers between a worker and a reader together.
const OUTPUT: usize = 20_000_000;
/// As many streams as filled the window of a connection when calls and logs shared one.
const READERS: usize = 4;

#[test]
fn paused_log_readers_delay_no_submission_and_lose_no_output() {
    // The worker is connected to the first member, which leads.
    let mut cluster = Cluster::start(1, 1, &["--cpus", "8"]);
    cluster.join_member(None, &[]);
    cluster.wait_voters(&[1, 2]);
    cluster.join_member(None, &[]);
    cluster.wait_voters(&[1, 2, 3]);
    let text = format!(
        "tasks: {{t: {{array: '0-{}', run: 'yes | head -c {OUTPUT}; touch {}/written-$MUSTER_INDEX; exec sleep 600'}}}}\n",
        READERS - 1,
        cluster.dir.path().display()
    );
    let job = cluster.submit(&cluster.file("loud.yaml", &text));
    for index in 0..READERS {
        let written = cluster.dir.path().join(format!("written-{index}"));
        until("the output", Duration::from_secs(60), || {
            written.exists().then_some(()).ok_or_else(|| cluster.logs())
        });
    }

    let ask = |method: &str, path: &str| {
        let bearer = format!("Bearer {}", cluster.user_token());
        Http::new(&cluster.member_address(1), method, path).header("authorization", &bearer)
    };
    let mut paused: Vec<Unread> = (0..READERS)
        .map(|index| ask("GET", &format!("/v1/jobs/{job}/logs?stream=stdout&index={index}")).begin())
        .collect();
    // Nothing more arrives during twenty submissions: every buffer on the way is full.
    let (mut before, mut full) = (Vec::new(), 0);
    while full < 20 {
        let made = ask("POST", "/v1/jobs").body("application/json", r#"{"tasks": {"t": {"run": "true"}}}"#);
        let made = made.send();
        assert_eq!(made.status, 201, "{}{}", made.text(), cluster.logs());
        let arrived: Vec<usize> = paused.iter().map(Unread::arrived).collect();
        full = if arrived == before { full + 1 } else { 0 };
        before = arrived;
    }
    assert!(before.iter().all(|arrived| *arrived < OUTPUT), "the readers did not pause: {before:?}");

    // A reader that goes on gets everything, once.
    let whole = paused.swap_remove(0).read();
    assert_eq!((whole.status, whole.body.len()), (200, OUTPUT));
    assert!(whole.body.chunks(2).all(|line| line == b"y\n"));
    let doc: Value = cluster.cli.json(&["show", &job.to_string()]).expect("the job");
    assert_eq!(doc["counts"]["running"], READERS, "no lease ran out: {doc}");
}
