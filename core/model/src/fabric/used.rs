//! Where an attempt runs in the fabric, in the forms for its record and for a script for Slurm.

use super::{FabricPlace, FabricTree, LEVEL_PREFIX, own_label};
use crate::workers::network::CLIQUE_LABEL;
use crate::workers::worker::WorkerSpec;
use muster_format::Stored;
use std::collections::BTreeSet;

/// The domains of an attempt on one level. They are names, which stay true after the next import.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct UsedDomains {
    /// As in `fabric_1` or `nvlink_clique`.
    pub level: String,
    /// Each once, in the order of the ranks.
    pub names: Vec<String>,
    /// The number of its workers without a domain on this level.
    pub outside: u32,
}

impl UsedDomains {
    fn of<'a>(level: String, by_rank: impl Iterator<Item = Option<&'a str>>) -> Self {
        let mut used = Self { level, names: Vec::new(), outside: 0 };
        let mut seen = BTreeSet::new();
        for name in by_rank {
            used.outside += u32::from(name.is_none());
            used.names.extend(name.filter(|name| seen.insert(*name)).map(str::to_owned));
        }
        used
    }
}

impl FabricTree {
    /// The levels on which some of these workers have a domain: the widest first, and cliques last.
    #[must_use]
    pub fn used_by(&self, workers: &[&WorkerSpec]) -> Vec<UsedDomains> {
        let places: Vec<Option<FabricPlace>> = workers.iter().map(|worker| self.place_of(worker)).collect();
        let mut all = Vec::new();
        for level in (1..=self.levels()).rev() {
            let names = places.iter().map(|place| Some(self.name(level, self.domain((*place)?, level)?)));
            all.push(UsedDomains::of(format!("{LEVEL_PREFIX}{level}"), names));
        }
        let cliques = workers.iter().map(|worker| own_label(worker, CLIQUE_LABEL));
        all.push(UsedDomains::of(CLIQUE_LABEL.to_owned(), cliques));
        all.retain(|used| !used.names.is_empty());
        all
    }

    /// The address of a worker as Slurm gives it, and its pattern. `None` if the tree lacks the worker.
    #[must_use]
    pub fn slurm_variables(&self, worker: &WorkerSpec) -> Option<[(&'static str, String); 2]> {
        let mut path = self.path(self.place_of(worker)?);
        // A switch that stands for several levels is named once.
        path.dedup();
        // Slurm names only the base block.
        let first = if self.has_blocks { path.len().saturating_sub(1) } else { 0 };
        let mut address = String::new();
        let mut pattern = String::new();
        for name in &path[first..] {
            // Programs split the address at its dots.
            address.push_str(&name.replace('.', "_"));
            address.push('.');
            pattern.push_str(if self.has_blocks { "block." } else { "switch." });
        }
        address.push_str(&worker.name);
        pattern.push_str("node");
        Some([("SLURM_TOPOLOGY_ADDR", address), ("SLURM_TOPOLOGY_ADDR_PATTERN", pattern)])
    }
}
