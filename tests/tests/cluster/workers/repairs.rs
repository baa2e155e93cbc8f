//! Repairs with stand-ins for the commands. The virtual machines test a real reboot.

use super::{SOON, WORKER};
use muster_tests::{Cluster, until};

#[test]
fn repair_resets_a_gpu_and_never_reboots_the_only_member() {
    let mut cluster = Cluster::start(1, 0, &WORKER);
    let seen = cluster.file("seen", "");
    let logged = |word: &str| format!("['sh', '-c', 'echo {word} $1 >>{seen}', 'sh']");
    let [reset, reboot, check] = ["reset", "reboot", "check"].map(logged);
    let text = format!(
        "[repair]\nenabled = true\nreset = {reset}\nreboot = {reboot}\n[[check]]\nname = 'site'\nrun = {check}\n"
    );
    let config = cluster.file("repair.toml", &text);
    cluster.add_worker(
        "w1",
        &[&WORKER[..], &["--gpus", "2xH100-80GB", "--config", config.as_str()][..]].concat(),
    );
    cluster.wait_workers(1);
    let show = || cluster.cli.json(&["worker", "show", "w1"]).unwrap();
    let gpus = show()["gpus"].clone();
    let [first, second] = [0_usize, 1].map(|gpu| gpus[gpu]["uuid"].as_str().unwrap().to_owned());
    let wait_history = |part: &str| {
        until(part, SOON, || {
            let text = cluster.cli.json(&["worker", "history", "w1"])?.to_string();
            if text.contains(part) { Ok(()) } else { Err(text + &cluster.logs()) }
        });
    };

    let _ = cluster.file("w1/gpu-faults", "xid 95 0\n");
    wait_history("repaired by a reset");
    assert_eq!(show()["gpus"][0]["health"], "healthy");

    let _ = cluster.file("w1/gpu-faults", "xid 95 0\nxid 79 1\n");
    wait_history("worker w1 needs repair: the fault needs a reboot; drain and reboot it by hand");
    let worker = show();
    assert!(worker["state"] == "ready" && worker["repair"]["state"] == "needs_repair", "{worker}");
    let checked = cluster.cli.run(&["cluster", "check"]);
    assert!(checked.stderr.contains("worker w1 waits for an operator"), "{}", checked.stderr);
    assert!(checked.stderr.contains("warning: GPU 1 of w1 is out of service"), "{}", checked.stderr);

    let _ = cluster.cli.run(&["gpus", "return", &second]).ok();
    assert!(show()["repair"].is_null());
    assert_eq!(std::fs::read_to_string(&seen).unwrap(), format!("check\nreset {first}\ncheck\n"));
}
