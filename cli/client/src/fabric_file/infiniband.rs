//! Finds the tree in the output of `ibnetdiscover`, which lists cables and has no levels. The hosts on one set of
//! leaves are a rack, and the level of another switch follows from its distance to the leaves.

use super::switches::{Switch, paths};
use super::{CODE, Failure, at_line, quoted};
use muster_job_file::slurm::tools::is_fabric_name;
use muster_model::fabric::HostPath;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

const AGAIN: &str =
    "run `ibnetdiscover` as root on an active port of the fabric, and import its whole output";

/// IDs of switches, such as `S-2c5eab0300b87b40`.
type SwitchIds<'a> = BTreeSet<&'a str>;

/// The records of the switches. Those of adapters only repeat their cables.
#[derive(Default)]
struct Cabling<'a> {
    /// The name of each switch, which is unique.
    names: BTreeMap<&'a str, &'a str>,
    neighbours: BTreeMap<&'a str, SwitchIds<'a>>,
    hosts: BTreeMap<&'a str, SwitchIds<'a>>,
    /// The number of ports of adapters that do not name their host.
    nameless: usize,
}

/// A domain of the lowest level.
struct Rack<'a> {
    name: &'a str,
    switches: SwitchIds<'a>,
    hosts: Vec<&'a str>,
}

pub(super) fn is_output(text: &str) -> bool {
    text.lines().any(|line| match line.split_whitespace().next() {
        Some("Switch" | "Ca") => line.contains('"'),
        word => word.is_some_and(|word| word.starts_with("vendid=") || word == "ibwarn:"),
    })
}

pub(super) fn hosts(text: &str, warnings: &mut Vec<String>) -> Result<Vec<HostPath>, Failure> {
    let cabling = Cabling::read(text)?;
    if cabling.names.is_empty() {
        return Err(Failure::new(CODE, "the output of `ibnetdiscover` has no switch").hint(AGAIN));
    }
    if cabling.hosts.is_empty() {
        return Err(Failure::new(CODE, "no adapter has the name of its host in its description")
            .hint("start `rdma-ndd` on the hosts, and run `ibnetdiscover` again"));
    }
    if cabling.nameless > 0 {
        let count = cabling.nameless;
        warnings.push(format!(
            "adapters without the name of their host are left out: {count}; `rdma-ndd` sets it"
        ));
    }
    let racks = cabling.racks(warnings);
    let mut all = paths(&cabling.switches(racks))?;
    drop_idle_levels(&mut all);
    Ok(all)
}

impl<'a> Cabling<'a> {
    fn read(text: &'a str) -> Result<Self, Failure> {
        let mut all = Self::default();
        let mut current: Option<&str> = None;
        let mut mentions: BTreeMap<&str, usize> = BTreeMap::new();
        for (line, text) in (1_usize..).zip(text.lines()) {
            match (text.split_whitespace().next(), current) {
                (Some("Switch"), _) => {
                    let node = Node::read(line, text)?;
                    all.names.insert(node.id, node.switch_name());
                    current = Some(node.id);
                }
                (Some("Ca" | "Rt"), _) => current = None,
                (Some(word), Some(switch)) if word.starts_with('[') => {
                    let node = Node::read(line, text)?;
                    if node.id.starts_with("S-") {
                        mentions.entry(node.id).or_insert(line);
                    }
                    all.connect(switch, &node);
                }
                _ => {}
            }
        }
        if let Some((id, line)) = mentions.into_iter().find(|(id, _)| !all.names.contains_key(id)) {
            return Err(at_line(line, format!("the output lacks the switch {}", quoted(id))).hint(AGAIN));
        }
        // Unmanaged switches all have the description of their model.
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for name in all.names.values() {
            *counts.entry(*name).or_default() += 1;
        }
        for (id, name) in &mut all.names {
            if counts[*name] > 1 {
                *name = *id;
            }
        }
        Ok(all)
    }

    fn connect(&mut self, switch: &'a str, node: &Node<'a>) {
        if node.id.starts_with("S-") {
            self.neighbours.entry(switch).or_default().insert(node.id);
            self.neighbours.entry(node.id).or_default().insert(switch);
        } else if node.is_adapter() {
            if let Some(host) = node.host() {
                self.hosts.entry(host).or_default().insert(switch);
            } else {
                self.nameless += 1;
            }
        }
    }

    /// The most frequent sets of leaves come first. A host with a dead or misplaced cable joins one of them.
    fn racks(&self, warnings: &mut Vec<String>) -> Vec<Rack<'a>> {
        let mut sets: BTreeMap<&SwitchIds<'a>, Vec<&'a str>> = BTreeMap::new();
        for (host, switches) in &self.hosts {
            sets.entry(switches).or_default().push(*host);
        }
        let mut sets: Vec<_> = sets.into_iter().collect();
        sets.sort_by_key(|(switches, hosts)| Reverse((hosts.len(), switches.len())));
        let mut racks: Vec<Rack<'a>> = Vec::new();
        let mut owners: BTreeMap<&str, usize> = BTreeMap::new();
        for (switches, hosts) in sets {
            let near = switches.iter().filter_map(|id| owners.get(*id).copied());
            if let Some(at) = near.filter(|at| mostly_agree(switches, &racks[*at].switches)).min() {
                warnings.push(format!(
                    "the domain {} also gets hosts whose cables differ from the others: {}",
                    racks[at].name,
                    hosts.join(", ")
                ));
                racks[at].hosts.extend(hosts);
                continue;
            }
            let own = switches.iter().filter(|id| !owners.contains_key(**id));
            let name = own.map(|id| self.names[*id]).min().unwrap_or(hosts[0]);
            for id in switches {
                owners.entry(*id).or_insert(racks.len());
            }
            racks.push(Rack { name, switches: switches.clone(), hosts });
        }
        racks
    }

    fn neighbours_of(&self, id: &str) -> Vec<&'a str> {
        self.neighbours.get(id).into_iter().flatten().copied().collect()
    }

    /// The level of each switch that a host reaches. `racks` has the largest first.
    fn levels(&self, racks: &[Rack<'a>]) -> BTreeMap<&'a str, usize> {
        let mut levels: BTreeMap<&'a str, usize> = BTreeMap::new();
        for rack in racks {
            // The neighbour of a larger rack's leaf is a spine, also if it has a host, such as the subnet manager.
            let mut leaves = rack.switches.clone();
            leaves.retain(|id| !self.neighbours_of(id).iter().any(|other| levels.contains_key(*other)));
            levels.extend(leaves.into_iter().map(|id| (id, 1_usize)));
        }
        let mut next: VecDeque<&'a str> = levels.keys().copied().collect();
        while let Some(id) = next.pop_front() {
            let above = levels[id] + 1;
            for other in self.neighbours_of(id) {
                levels.entry(other).or_insert_with(|| {
                    next.push_back(other);
                    above
                });
            }
        }
        levels
    }

    /// The racks, and then the higher switches. Both are sorted, because the output's order depends on the host
    /// that wrote it.
    fn switches(&self, mut racks: Vec<Rack<'a>>) -> Vec<Switch> {
        let levels = self.levels(&racks);
        racks.sort_by_key(|rack| rack.name);
        let mut all = Vec::new();
        // The positions in `all` for which each switch stands.
        let mut parts: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for rack in racks {
            for id in rack.switches {
                parts.entry(id).or_default().push(all.len());
            }
            let hosts = rack.hosts.into_iter().map(str::to_owned).collect();
            all.push(Switch { name: rack.name.to_owned(), level: 1, children: Vec::new(), hosts });
        }
        let mut higher: Vec<&str> = levels.keys().copied().filter(|id| levels[*id] > 1).collect();
        higher.sort_by_key(|id| (levels[*id], self.names[*id]));
        for id in higher {
            let level = levels[id];
            let lower = self.neighbours_of(id).into_iter().filter(|other| levels[*other] < level);
            let children =
                lower.chain([id]).filter_map(|other| parts.get(other)).flatten().copied().collect();
            parts.insert(id, vec![all.len()]);
            all.push(Switch { name: self.names[id].to_owned(), level, children, hosts: Vec::new() });
        }
        all
    }
}

/// Whether more than half of the smaller set is in the other. One shared switch for storage joins no racks.
fn mostly_agree<'a>(one: &SwitchIds<'a>, other: &SwitchIds<'a>) -> bool {
    2 * one.intersection(other).count() > one.len().min(other.len())
}

/// Removes the levels that join no domains. A leaf without hosts looks like a switch above the spines.
fn drop_idle_levels(all: &mut [HostPath]) {
    let depths = all.first().map_or(0, |host| host.path.len());
    let counts: Vec<usize> = (0..depths)
        .map(|depth| all.iter().map(|host| &host.path[depth]).collect::<BTreeSet<_>>().len())
        .collect();
    for depth in (1..depths).rev().filter(|depth| counts[depth - 1] == counts[*depth]) {
        for host in &mut *all {
            host.path.remove(depth - 1);
        }
    }
}

/// The subject of a record, or the far end of a cable: `[1] "H-e09d"[1](e09d) # "n1 mlx5_0" lid 647 4xNDR`.
struct Node<'a> {
    id: &'a str,
    description: &'a str,
}

impl<'a> Node<'a> {
    fn read(line: usize, text: &'a str) -> Result<Self, Failure> {
        match text.split('"').collect::<Vec<_>>()[..] {
            [_, id, _, description, _, ..] => Ok(Self { id, description }),
            _ => Err(at_line(line, format!("{} lacks an ID or a description", quoted(text))).hint(AGAIN)),
        }
    }

    /// `leaf-1` of `MF0;leaf-1:MQM9701/U1`, or else the ID.
    fn switch_name(&self) -> &'a str {
        let name = self.description.split_once(';').map_or(self.description, |(_, rest)| rest);
        let name = name.split_once(':').map_or(name, |(name, _)| name);
        if is_fabric_name(name) { name } else { self.id }
    }

    /// Whether the node is in a host. An aggregation node is a part of its switch.
    fn is_adapter(&self) -> bool {
        self.id.starts_with("H-") && !self.description.contains("Aggregation Node")
    }

    /// `None` for the factory's description, and for one that was set before the host had its name.
    fn host(&self) -> Option<&'a str> {
        let name = self.description.split_whitespace().next()?;
        let is_unset =
            self.description.contains("Mellanox Technologies") || name.split('.').next() == Some("localhost");
        (is_fabric_name(name) && !is_unset).then_some(name)
    }
}
