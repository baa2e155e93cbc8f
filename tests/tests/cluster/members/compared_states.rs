//! A member whose rows differ from those of the others is found and repaired.

use muster_model::ids::JobId;
use muster_model::row_key::Key;
use muster_storage::{Change, Disk, Kind, RocksDisk, Table, keys};
use muster_tests::digests::wait_agreement;
use muster_tests::{Cluster, until};
use std::path::Path;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

fn spec_of(state: &RocksDisk, job: u64) -> Vec<u8> {
    state.get(Table::Data, &keys::encode(&Key::Spec(JobId(job)))).expect("read").expect("a row")
}

/// Gives job 1 the specification of job 2, as a fault of `apply` would: the member's own checks find nothing.
fn plant_difference(state: &Path) {
    let state = RocksDisk::open(state, Kind::State).expect("open");
    let wrong = Change::Put(Table::Data, keys::encode(&Key::Spec(JobId(1))), spec_of(&state, 2));
    state.write(vec![wrong, Change::Delete(Table::Meta, b"digest".to_vec())]).expect("write");
    state.sync().expect("sync");
}

#[test]
fn member_whose_state_differs_is_reported_and_repaired() {
    let mut cluster = Cluster::start(3, 0, &[]);
    for name in ["first", "second"] {
        let file = cluster.file("job.yaml", &format!("name: {name}\ntasks: {{t: {{run: 'true'}}}}\n"));
        let _ = cluster.cli.run(&["submit", "--hold", &file]).ok();
    }
    let follower = (cluster.leader().0 + 1) % 3;
    let address = cluster.member_address(follower);
    let name_there = |cluster: &Cluster, job: &str| {
        cluster.cli.json(&["show", job, "--address", &address]).map(|doc| doc["name"].clone())
    };
    assert_eq!(name_there(&cluster, "2"), Ok("second".into()));
    assert_eq!(cluster.stop_member(follower), Some(0));
    let dir = Path::new(&cluster.member_dir(follower)).to_owned();
    plant_difference(&dir.join("state"));

    cluster.restart_member(follower);

    let kept = dir.join("state.differed");
    until("a fault that names the old state", SOON, || {
        let check = cluster.cli.run(&["cluster", "check"]);
        check.stderr.contains(&kept.display().to_string()).then_some(()).ok_or(check)
    });
    wait_agreement(SOON, || {
        let since_repair =
            cluster.member_log(follower).split_once("state replaced").map(|(_, it)| it.to_owned());
        vec![since_repair.unwrap_or_default(), cluster.member_log((follower + 1) % 3)]
    });
    assert_eq!(name_there(&cluster, "1"), Ok("first".into()));
    let old = RocksDisk::open(&kept, Kind::State).expect("the old state opens");
    assert_eq!(spec_of(&old, 1), spec_of(&old, 2));
    for other in [1, 2].map(|step| (follower + step) % 3) {
        assert!(!cluster.member_log(other).contains("state replaced"));
    }
}
