//! The tree of the fabric: its names, its stored form, and the domains of attempts.

use crate::test_state::{TestJob, TestState, at, worker_spec};
use muster_format::{Reader, Writer};
use muster_model::command::Command;
use muster_model::fabric::{DomainId, FabricFault, FabricTree, HostPath, UsedDomains};
use muster_model::ids::Token;
use muster_model::reply::Reply;
use muster_model::workers::worker::WorkerSpec;
use std::sync::Arc;

/// From words like `pod/leaf/host`.
fn tree_of(text: &str) -> Result<FabricTree, FabricFault> {
    FabricTree::from_hosts(text.split_whitespace().map(|word| {
        let mut path: Vec<String> = word.split('/').map(str::to_owned).collect();
        HostPath { host: path.pop().expect("a host"), path }
    }))
}

fn import(test: &mut TestState, text: &str) -> Reply {
    let request = test.request();
    test.apply(Command::SetFabric { request, tree: Arc::new(tree_of(text).expect("a tree")) }).reply
}

#[test]
fn fabric_keeps_neighbours_adjacent_and_equal_names_apart() {
    let tree = tree_of("p/a/w1 q/a/w2 p/b/w3 p/a/w1").expect("a tree");
    assert_eq!([0, 1, 2].map(|id| tree.name(1, DomainId(id))), ["p/a", "b", "q/a"]);
    assert!(matches!(tree_of("p/a/w1 q/a/W1"), Err(FabricFault::TwoPlaces { .. })));
    assert_eq!(tree_of(""), Err(FabricFault::NoHost));
}

#[test]
fn fabric_finds_a_worker_by_name_or_else_by_host() {
    let tree = tree_of("a/n1 b/n2.org c/n3.org d/n3.com e/10 f/Gpu.Org").expect("a tree");
    for (name, host, expected) in [
        ("n1", "n2.org", Some("a")),
        ("w", "n1.org", Some("a")),
        ("w", "n2", Some("b")),
        ("w", "n2.com", None),
        ("w", "N1", Some("a")),
        ("gpu", "", Some("f")),
        ("w", "n3", None),
        ("w", "10.0.0.1", None),
    ] {
        let worker = WorkerSpec { host: host.to_owned(), ..worker_spec(name, 1, 0) };
        assert_eq!(tree.label_value(&worker, "fabric_1"), expected, "{name} on {host}");
    }
}

#[test]
fn fabric_gives_the_address_of_slurm() {
    let values = |tree: &FabricTree, name: &str| {
        tree.slurm_variables(&worker_spec(name, 1, 0)).expect("a place").map(|(_, value)| value)
    };
    let tree = tree_of("top/p/a/w1 top/b/w2").expect("a tree");
    assert_eq!(values(&tree, "w1"), ["top.p.a.w1", "switch.switch.switch.node"]);
    assert_eq!(values(&tree, "w2"), ["top.b.w2", "switch.switch.node"]);
    assert_eq!(values(&tree.with_blocks(true), "w1"), ["a.w1", "block.node"]);
}

#[test]
fn fabric_stores_a_long_host_name_in_a_few_bytes() {
    let hosts: Vec<String> =
        (0..5_000).map(|n| format!("s{}/gpu-{n}.hall-2.cluster.example.org", n / 18)).collect();
    let tree = tree_of(&format!("{} s0/ä s0/ää s0/ö s0/Gpu", hosts.join(" "))).expect("a tree");
    let bytes = Writer::append(Vec::new(), &tree);
    assert!(bytes.len() < 12 * hosts.len(), "{}", bytes.len());
    assert!(Reader::whole::<FabricTree>(&bytes) == Ok(tree));
}

#[test]
fn fabric_import_leaves_the_domains_of_an_attempt() {
    let mut test = TestState::new();
    assert_eq!(import(&mut test, "a/w1 b/w2"), Reply::Changed { indices: 1 });
    assert_eq!(import(&mut test, "a/w1 b/w2"), Reply::Changed { indices: 0 });
    for name in ["w1", "w2", "w3"] {
        test.register(name, 8, name, &[]);
    }
    test.submit(&TestJob::new().task(&[]).workers(3, 3));
    let token = test.gang(at(1, 0, 0), &[2, 1, 3]).expect("placed");

    import(&mut test, "c/w1 c/w2 c/w3");

    let used = UsedDomains { level: "fabric_1".into(), names: vec!["b".into(), "a".into()], outside: 1 };
    assert_eq!(test.state.attempt(Token(token)).expect("live").verdicts.domains, [used]);
}
