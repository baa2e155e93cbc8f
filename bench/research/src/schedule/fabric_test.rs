//! Tests of the placement in a fabric with published inputs: Kueue's tests, and the tree of Alibaba's Lingjun.

use super::table;
use crate::chance::Chance;
use muster_model::command::Command;
use muster_model::fabric::{FabricTree, HostPath};
use muster_model::jobs::gang::Gang;
use muster_model::time::Tick;
use muster_model::workers::network::CLIQUE_LABEL;
use muster_model::workers::worker::Incarnation;
use muster_scheduler::{Policy, View, plan};
use muster_state::test_state::{TestJob, TestState, worker_spec};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The number of domains on each level, widest first.
fn domains(paths: &[&Vec<String>]) -> Vec<usize> {
    let count = |depth: usize| paths.iter().map(|path| &path[..=depth]).collect::<BTreeSet<_>>().len();
    (0..paths[0].len()).map(count).collect()
}

/// The domains of a gang among free workers with these paths. `clique` is a position in the paths.
fn placed(paths: &[Vec<String>], gang: Gang, clique: Option<usize>) -> Option<Vec<usize>> {
    let mut test = TestState::new();
    // A tree needs a host, also if no worker is free.
    let mut hosts = vec![HostPath { host: "busy".into(), path: vec!["busy".into()] }];
    for (number, path) in paths.iter().enumerate() {
        let mut spec = Box::new(worker_spec(&format!("w{number}"), 8, 1));
        spec.labels.extend(clique.map(|depth| (CLIQUE_LABEL.to_owned(), path[..=depth].join("-"))));
        hosts.push(HostPath { host: spec.name.clone(), path: path.clone() });
        test.apply_unchecked(&Command::Register {
            spec,
            incarnation: Incarnation("a".into()),
            held: Vec::new(),
        });
    }
    let request = test.request();
    test.apply(Command::SetFabric {
        request,
        tree: Arc::new(FabricTree::from_hosts(hosts).expect("a tree")),
    });
    test.submit(&TestJob::new().task(&[]).gpus(1).with_gang(gang));
    let mut view = View::default();
    view.learn(test.state.full_delta());
    test.state.workers().for_each(|worker| view.set_connected(worker.id, true));
    let placement = plan(&mut view, Tick(test.tick), &Policy::default()).placements.pop()?;
    let chosen: Vec<&Vec<String>> =
        placement.seats.iter().map(|seat| &paths[seat.worker.0 as usize - 1]).collect();
    Some(domains(&chosen))
}

#[derive(Deserialize)]
struct KueueCase {
    name: String,
    levels: Vec<String>,
    nodes: Vec<KueueNode>,
    count: u32,
    require: Option<String>,
    prefer: Option<String>,
    #[serde(default)]
    segments: Vec<KueueSegment>,
    #[serde(default)]
    balanced: bool,
    kueue: Option<Vec<KueueNode>>,
}

#[derive(Deserialize)]
struct KueueNode {
    place: Vec<String>,
    #[serde(alias = "count")]
    slots: usize,
}

#[derive(Deserialize)]
struct KueueSegment {
    level: String,
    size: u32,
}

#[test]
fn fabric_needs_no_more_domains_than_kueue() {
    let Some(dir) = table::for_test("topology") else { return };
    let text = std::fs::read_to_string(dir.join("topology/kueue-placements.jsonl")).expect("readable");
    let mut cases: Vec<KueueCase> =
        text.lines().map(|line| serde_json::from_str(line).expect("a case")).collect();
    cases.retain(|case| !case.balanced && case.segments.len() < 2);
    assert_eq!(cases.len(), 34);
    for case in &cases {
        let depth = |name: &String| case.levels.iter().position(|level| level == name).expect("a level");
        let label = |name: &String| format!("fabric_{}", case.levels.len() - depth(name));
        let segment = case.segments.first();
        let gang = Gang {
            min: case.count,
            max: case.count,
            require: case.require.as_ref().map(label),
            prefer: case.prefer.iter().map(label).collect(),
            segment: segment.map_or(0, |it| it.size),
            ..Gang::default()
        };
        let paths: Vec<Vec<String>> =
            case.nodes.iter().flat_map(|it| vec![it.place.clone(); it.slots]).collect();
        let ours = placed(&paths, gang, segment.map(|it| depth(&it.level)));
        let theirs =
            case.kueue.as_ref().map(|all| domains(&all.iter().map(|it| &it.place).collect::<Vec<_>>()));
        assert!(ours.is_some() == theirs.is_some() && ours <= theirs, "{}: {ours:?}, {theirs:?}", case.name);
    }
}

/// The fewest pods and then leaves: the largest leaves of each set of pods.
fn minimum(paths: &[Vec<String>], size: usize) -> Option<Vec<usize>> {
    let mut pods: BTreeMap<&String, BTreeMap<&String, usize>> = BTreeMap::new();
    for path in paths {
        *pods.entry(&path[0]).or_default().entry(&path[1]).or_default() += 1;
    }
    let sets = (1_u32..1 << pods.len()).filter_map(|mask| {
        let chosen = pods.values().enumerate().filter(|(at, _)| mask & (1_u32 << *at) != 0);
        let mut leaves: Vec<usize> = chosen.flat_map(|(_, pod)| pod.values().copied()).collect();
        leaves.sort_unstable();
        let count =
            (1..=leaves.len()).find(|count| leaves.iter().rev().take(*count).sum::<usize>() >= size)?;
        Some(vec![mask.count_ones() as usize, count])
    });
    sets.min()
}

#[test]
fn fabric_of_lingjun_gives_the_fewest_pods_and_leaves() {
    let Some(dir) = table::for_test("topology") else { return };
    let hosts = table::read(&dir, "topology", "lingjun-topo.csv").expect("readable");
    let path =
        |row: &table::Row| ["PSW", "ASW"].map(|it| row.text(it).expect("a column").to_owned()).to_vec();
    let mut chance = Chance(1);
    for _ in 0..5 {
        let free: Vec<Vec<String>> = hosts.iter().filter(|_| chance.below(10) < 3).map(path).collect();
        for size in [16, 64, 128] {
            let gang = Gang { min: size, max: size, ..Gang::default() };
            assert_eq!(placed(&free, gang, None), Some(minimum(&free, size as usize).expect("fits")));
        }
    }
}
