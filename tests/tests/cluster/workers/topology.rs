//! The tree of the fabric, from its import to its removal.

use super::{SOON, WORKER};
use muster_tests::Cluster;
use serde_json::json;

const TREE: &str = "SwitchName=a Nodes=w1,w3\nSwitchName=b Nodes=w2,absent\nSwitchName=top Switches=a,b\n";
const SCRIPT: &str = "#!/bin/bash\n#SBATCH -N3 -o addresses\n\
                      srun sh -c 'echo $SLURM_TOPOLOGY_ADDR $SLURM_TOPOLOGY_ADDR_PATTERN'\n";

#[test]
fn topology_survives_a_failover_and_places_a_gang_below_one_switch() {
    let mut cluster = Cluster::start(3, 3, &[&WORKER[..], &["--gpus", "2xH100-80GB"][..]].concat());
    let dir = cluster.dir.path().join("project");
    std::fs::create_dir(&dir).unwrap();
    for (name, text) in [("tree", TREE), ("circle", "SwitchName=a Switches=a\n"), ("job.sh", SCRIPT)] {
        std::fs::write(dir.join(name), text).unwrap();
    }
    let shown = |cluster: &Cluster| cluster.cli.json(&["topology", "show"]).unwrap();

    let report = cluster.cli.run_in(&dir, &[], &["topology", "import", "tree", "--dry-run"]).ok();
    assert!(report.contains("hosts that are no workers (1): absent"), "{report}");
    assert_eq!(shown(&cluster)["hosts"], 0);
    let _ = cluster.cli.run_in(&dir, &[], &["topology", "import", "tree"]).ok();
    assert_ne!(cluster.cli.run_in(&dir, &[], &["topology", "import", "circle"]).code, Some(0));

    let (at, _) = cluster.leader();
    cluster.kill_member(at);
    let _ = cluster.leader();
    cluster.restart_member(at);
    let leaf = json!({
        "level": 1, "name": "a", "parent": "top", "hosts": 2, "workers": 2, "worker_names": ["w1", "w3"],
        "free_gpus": 4, "total_gpus": 4,
    });
    assert_eq!(shown(&cluster)["domains"][1], leaf);

    // The script needs all workers, so the new leader knows each of them afterwards.
    let _ = cluster.cli.run_in(&dir, &[], &["submit", "--compat", "slurm", "job.sh"]).ok();
    assert_eq!(cluster.finished(1, SOON)["state"], "succeeded", "{}", cluster.logs());
    let addresses = std::fs::read_to_string(dir.join("addresses")).unwrap();
    for address in ["top.a.w1", "top.b.w2", "top.a.w3"] {
        assert!(addresses.contains(&format!("{address} switch.switch.node")), "{addresses}");
    }
    let job =
        cluster.submit(&cluster.file("gang.yaml", "name: gang\ntasks: {t: {run: 'true', workers: 2}}\n"));
    assert_eq!(cluster.finished(job, SOON)["state"], "succeeded", "{}", cluster.logs());

    let _ = cluster.cli.run(&["topology", "remove"]).ok();
    assert_eq!(shown(&cluster)["hosts"], 0);
    let text = cluster.cli.run(&["show", &job.to_string(), "--full"]).ok();
    assert!(text.contains("domains of t#1: 1 on fabric_2 (top); 1 on fabric_1 (a)"), "{text}");
}

#[test]
fn topology_settings_without_an_effect_have_warnings() {
    let cluster = Cluster::start(1, 2, &WORKER[..]);
    let dir = cluster.dir.path().join("project");
    std::fs::create_dir(&dir).unwrap();
    for (name, text) in [
        ("tree", TREE),
        ("other", "SwitchName=a Nodes=absent\n"),
        ("job.sh", "#!/bin/bash\n#SBATCH -N2 --segment=2 --exclusive=topo\ntrue\n"),
        ("user.sh", "#!/bin/bash\n#SBATCH --exclusive=user\ntrue\n"),
        ("job.yaml", "tasks: {t: {run: 'true', workers: 2, topology: {require: fabric_2, prefer: fabric1}}}"),
    ] {
        std::fs::write(dir.join(name), text).unwrap();
    }
    for (command, expected) in [
        ("plan --compat slurm job.sh", "--segment=2 is ignored"),
        ("plan --compat slurm job.sh", "`topo` only gives whole workers"),
        ("plan --compat slurm user.sh", "`user` and `mcs` take whole workers"),
        ("topology import other", "no worker is in this tree"),
        ("topology import tree", ""),
        ("submit --hold job.yaml", "did you mean `fabric_1`?"),
        ("topology import other --dry-run", "or restart: job 1"),
        ("topology remove", "or restart: job 1"),
    ] {
        let words: Vec<&str> = command.split(' ').collect();
        let ran = cluster.cli.run_in(&dir, &[], &words);
        assert!(ran.stderr.contains(expected), "{command}: {}", ran.stderr);
    }
}
