//! Which GPUs a worker has: their names, and those that are missing. The drivers are imitated.

use super::{SOON, WORKER};
use muster_fake_nvml::{Failure, Installed, Scenario, install};
use muster_tests::{Cluster, until};

fn start(scenario: &Scenario) -> (Cluster, Installed) {
    let mut cluster = Cluster::start(1, 0, &[]);
    let fake = install(cluster.dir.path(), scenario).unwrap();
    cluster.add_worker_with(
        "w1",
        &WORKER,
        &[("MUSTER_DEVICES_NVML_PATH", &fake.library.display().to_string())],
    );
    wait_gpus(&cluster, scenario.gpus.len());
    (cluster, fake)
}

fn wait_gpus(cluster: &Cluster, count: usize) {
    until(&format!("{count} GPUs"), SOON, || {
        let doc = cluster.cli.json(&["worker", "show", "w1"])?;
        let gpus = doc["gpus"].as_array().cloned().unwrap_or_default();
        let is_settled = gpus.len() == count && gpus.iter().all(|gpu| gpu["health"] == "healthy");
        is_settled.then_some(()).ok_or_else(|| doc.to_string() + &cluster.logs())
    });
}

/// Starts the worker without what it knows about its GPUs, which a boot would end too.
fn restart(cluster: &mut Cluster, fake: &Installed, scenario: &Scenario) {
    cluster.kill_agent("w1");
    let _ = std::fs::remove_file(cluster.dir.path().join("w1/gpus.json"));
    fake.set(scenario).unwrap();
    cluster.start_worker("w1");
}

fn shown(cluster: &Cluster, command: &str) -> String {
    let ran = cluster.cli.run(&command.split(' ').collect::<Vec<_>>());
    ran.stdout + &ran.stderr
}

fn wait_warning(cluster: &Cluster, text: &str) {
    for command in ["workers", "worker show w1", "gpus", "cluster check", "worker history w1"] {
        until(&format!("`{text}` in `{command}`"), SOON, || {
            let all = shown(cluster, command);
            if all.contains(text) { Ok(()) } else { Err(all) }
        });
    }
}

#[test]
fn missing_gpus_are_a_warning_until_an_operator_accepts_them() {
    let mut scenario = Scenario::healthy(0x1a41, 3);
    let (mut cluster, fake) = start(&scenario);
    scenario.gpus.pop();
    restart(&mut cluster, &fake, &scenario);
    wait_warning(&cluster, "1 of its 3 NVIDIA GPUs is missing");

    assert!(shown(&cluster, "worker accept w1").contains("accepted without 1 GPU"));
    assert!(!shown(&cluster, "workers").contains("missing"));

    // The driver is not loaded.
    scenario.failures.push(Failure { call: "nvmlInit_v2".into(), gpu: None, code: 9 });
    restart(&mut cluster, &fake, &scenario);
    wait_warning(&cluster, "its 2 NVIDIA GPUs are missing: the driver");
    scenario.failures.clear();
    restart(&mut cluster, &fake, &scenario);
    // The machine has not really rebooted, so the GPUs that were gone wait for an operator.
    until("the return of the GPUs", SOON, || {
        let all = shown(&cluster, "worker show w1 --output json");
        if all.contains("is back; it waits for `muster gpus return") { Ok(()) } else { Err(all) }
    });
    let listed = shown(&cluster, "workers");
    assert!(!listed.contains("NVIDIA GPUs"), "{listed}");
}

#[test]
fn gpu_name_of_the_driver_selects_its_board() {
    let names = ["NVIDIA H100 NVL", "NVIDIA H100 80GB HBM3", "NVIDIA GH200 480GB"];
    let mut scenario = Scenario::healthy(0x1a42, names.len());
    scenario.gpus.iter_mut().zip(names).for_each(|(gpu, name)| name.clone_into(&mut gpu.name));
    let (cluster, _fake) = start(&scenario);
    for gpu in &scenario.gpus {
        let got = cluster.cli.run(&["run", "--gpus", &gpu.name, "--", "printenv", "MUSTER_GPU_UUIDS"]).ok();
        assert_eq!(got.trim(), gpu.uuid, "{}", gpu.name);
    }
    let first = &cluster.cli.json(&["gpus"]).unwrap()["devices"][0];
    assert_eq!([&first["model"], &first["name"]], ["H100", names[0]]);
    let refused = shown(&cluster, "run --gpus H100-PCIe -- true");
    assert!(refused.contains("no worker has that model") && refused.contains(names[0]), "{refused}");
}

#[test]
fn amd_partitions_are_named_to_a_request_for_whole_gpus_and_count_once() {
    let mut cluster = Cluster::start(1, 0, &[]);
    let root = cluster.dir.path().join("amd");
    let write = |path: String, text: &str| {
        std::fs::create_dir_all(root.join(&path).parent().unwrap()).unwrap();
        std::fs::write(root.join(path), text).unwrap();
    };
    write("dev/kfd".to_owned(), "");
    for n in 0..2 {
        let place = format!("location_id {}\ndrm_render_minor {}", 256 + n, 128 + n);
        let gpu = format!("simd_count 608\ndevice_id 29857\ngfx_target_version 90402\nnum_xcc 4\n{place}\n");
        write(format!("sys/class/kfd/kfd/topology/nodes/{n}/properties"), &gpu);
        write(format!("dev/dri/renderD{}", 128 + n), "");
        // The driver does not list the second GPU of the bus.
        write(format!("sys/bus/pci/devices/0000:0{}:00.0/vendor", n + 1), "0x1002\n");
        write(format!("sys/bus/pci/devices/0000:0{}:00.0/class", n + 1), "0x120000\n");
    }
    cluster.add_worker_with("w1", &WORKER, &[("MUSTER_DEVICES_AMD_ROOT", &root.display().to_string())]);
    wait_warning(&cluster, "1 of its 2 AMD GPUs is missing: the driver lists 1 of 2 on the PCI bus");
    assert!(shown(&cluster, "run --gpus MI300X -- true").contains("partitions of a GPU (MI300X-DPX"));
    assert!(!shown(&cluster, "run --gpus MI300X-DPX -- true").contains("partitions"));
}
