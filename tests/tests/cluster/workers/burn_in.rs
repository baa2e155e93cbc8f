//! Burn-in with stand-ins that print what the real tools print.

use super::SOON;
use muster_tests::{Cluster, until};
use serde_json::Value;
use std::path::Path;
use std::process::Command;

/// The GPUs of `w3` are slow, as is the link between the workers with the IDs in `link`.
const MACHINE: &str = r#"
cards=${0%/*}/cards default_gbits=200 link_percent=100 algbw=400
[ "$MUSTER_WORKER" != w3 ] || algbw=200
! grep -qsx "$MUSTER_TASK" "${0%/*}/link" || link_percent=22
"#;

fn start(config: &str) -> Cluster {
    let cluster = Cluster::start_configured(1, config);
    let tools = Path::new(env!("CARGO_MANIFEST_DIR")).join("support/gpu-tools/.");
    assert!(Command::new("cp").arg("-R").arg(tools).arg(cluster.dir.path()).status().unwrap().success());
    let _ = cluster.file("machine", MACHINE);
    cluster
}

fn add(cluster: &mut Cluster, name: &str) {
    add_with(cluster, name, "--gpus=2xH100-80GB", "");
}

fn add_with(cluster: &mut Cluster, name: &str, gpus: &str, gang_ports: &str) {
    let path = format!("{}:{}", cluster.dir.path().display(), std::env::var("PATH").unwrap());
    let cards = cluster.dir.path().join("cards").display().to_string();
    let args = ["--cpus=1", gpus, "--pool=gpu", "--label=rack=r1", "--notice-sources", ""];
    let mut env = vec![("PATH", path.as_str()), ("MUSTER_DEVICES_INFINIBAND_PATH", cards.as_str())];
    env.extend((!gang_ports.is_empty()).then_some(("MUSTER_DEVICES_GANG_PORTS", gang_ports)));
    cluster.add_worker_with(name, &args, &env);
}

/// The state and the detail of the first worker after a test on a machine with these values.
fn tested(cluster: &Cluster, workers: &[&str], values: &str) -> String {
    let _ = cluster.file("machine", &format!("{MACHINE}{values}\n"));
    let ran = cluster.cli.run(&[&["worker", "test", "--output", "json"], workers].concat());
    let doc: Value = serde_json::from_str(&ran.stdout).expect(&ran.stderr);
    let result = &doc["workers"][workers[0]];
    format!("{}: {}", result["state"].as_str().unwrap(), result["detail"].as_str().unwrap())
}

#[test]
fn burn_in_of_one_gpu_tells_passes_skips_refusals_and_defects_apart() {
    let mut cluster = start("");
    add_with(&mut cluster, "w1", "--gpus=1xH100-80GB", "");
    cluster.wait_workers(1);
    for (values, state, part) in [
        ("", "passed", "no errors on one GPU; dcgmi diag: pass"),
        ("model=GeForce dcgm=3", "passed", "dcgmi diag skipped GPU Memory, PCIe"),
        ("persistence=0", "incomplete", "Enable persistence mode by running \"nvidia-smi -i <gpuId> -pm 1"),
        ("mig=1", "incomplete", "MIG configuration is incompatible"),
        ("nccl_cuda=13", "incomplete", "CUDA driver version is insufficient"),
        ("defect=memory", "failed", "Found 3 faulty memory elements"),
        ("model=GeForce", "incomplete", "was not repeated; dcgmi diag skipped memory, pcie"),
        ("defect=ecc", "failed", "uncorrectable ECC error"),
    ] {
        let said = tested(&cluster, &["w1"], values);
        assert!(said.starts_with(state) && said.contains(part), "{values}: {said}");
    }
}

#[test]
fn burn_in_tests_only_the_ports_of_gangs() {
    let mut cluster = start("");
    for (card, layer, board) in [
        ("mlx5_0", "InfiniBand", "MT_0000001121"),
        ("mlx5_4", "Ethernet", "rail"),
        ("mlx5_5", "Ethernet", "storage"),
        ("mlx5_10", "Ethernet", "rail"),
    ] {
        let port = cluster.dir.path().join(format!("cards/{card}/ports/1"));
        std::fs::create_dir_all(&port).unwrap();
        let files = [("state", "4: ACTIVE"), ("rate", "400 Gb/sec"), ("link_layer", layer)];
        for (file, text) in files.into_iter().chain([("../../board_id", board)]) {
            std::fs::write(port.join(file), text).unwrap();
        }
    }
    // A verdict names the workers in the order in which they have joined.
    for (name, count) in [("w1", 1), ("w2", 2)] {
        add_with(&mut cluster, name, "--gpus=2xB200", "^=mlx5_5");
        cluster.wait_workers(count);
    }

    let expected = "passed: active ports: 2; all_reduce_perf GB/s: 400; ib_write_bw mlx5_10:1 Gb/s: 800; \
        ib_write_bw mlx5_4:1 Gb/s: 800; dcgmi diag: pass";
    assert_eq!(tested(&cluster, &["w1", "w2"], ""), expected);
    assert!(tested(&cluster, &["w1", "w2"], "can_lock=0").starts_with("incomplete: ib_write_bw mlx5_4:1"));
    assert!(tested(&cluster, &["w1", "w2"], "defect=cable").starts_with("failed: link between w1 and w2"));
}

#[test]
fn burn_in_finds_a_slow_machine_and_a_bad_link() {
    let mut cluster = start("");
    (1..=16).for_each(|number| add(&mut cluster, &format!("w{number}")));
    cluster.wait_workers(16);
    let show = |name: &str| cluster.cli.json(&["worker", "show", name]).unwrap();
    let [a, b] = ["w5", "w12"].map(|name| show(name)["id"].clone());
    let _ = cluster.file("link", &format!("on-{a}-{b}\non-{b}-{a}\n"));
    let _ = cluster.cli.run(&["worker", "drain", "w1", "--deadline", "1s"]).ok();

    let ran = cluster.cli.run(&["worker", "test", "--label", "rack=r1", "--output", "json"]);

    let doc: Value = serde_json::from_str(&ran.stdout).expect(&ran.stderr);
    assert_eq!((ran.code, doc["rounds"].as_u64()), (Some(1), Some(6)), "{doc:#}");
    for number in 1..=16 {
        let expected = if [3, 5, 12].contains(&number) { "failed" } else { "passed" };
        assert_eq!(doc["workers"][format!("w{number}")]["state"], expected, "{doc:#}");
    }
    assert_eq!(["w1", "w2", "w3"].map(|name| show(name)["state"].clone()), ["drained", "ready", "drained"]);
    assert!(cluster.cli.run(&["worker", "history", "w5"]).ok().contains("link between"));

    std::fs::remove_file(cluster.dir.path().join("link")).unwrap();
    let alone = cluster.cli.run(&["worker", "test", "w5", "--output", "json"]).stdout;
    assert!(alone.contains("ib_write_bw was not repeated"), "{alone}");
    assert_eq!(show("w5")["state"], "drained");
    let _ = cluster.cli.run(&["worker", "test", "w5", "w12"]).ok();
    assert_eq!(show("w5")["state"], "ready");
    let drained = crate::monitoring::series(&cluster, "muster_worker_drained_by_fault");
    assert_eq!(drained, [r#"{worker="w3",source="burn_in"}"#]);
}

#[test]
fn burn_in_of_a_pool_comes_before_the_first_task() {
    let mut cluster = start("[[pool]]\nname = 'gpu'\nmax = 4\nburn_in = true\n");
    let job = cluster.submit(&cluster.file("j.yaml", "name: j\ntasks: {t: {run: 'true'}}\n"));
    add(&mut cluster, "w1");
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded");
    assert_eq!(cluster.cli.json(&["worker", "show", "w1"]).unwrap()["burn_in"]["state"], "passed");

    add(&mut cluster, "w3");

    let reason = "burn-in failed: all_reduce_perf GB/s: 200, but its peers have 400";
    until("the verdict", SOON, || {
        let worker = cluster.cli.json(&["worker", "show", "w3"])?;
        if worker["drain_reason"] == reason { Ok(()) } else { Err(worker.to_string()) }
    });
}
