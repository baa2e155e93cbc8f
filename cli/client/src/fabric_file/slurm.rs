//! Connects the switches or blocks of a `topology.conf`, and finds lines that contradict each other.

use super::statements::{Statement, Statements};
use super::switches::{Switch, paths};
use super::{CODE, Failure, at_line};
use muster_model::fabric::HostPath;
use std::collections::{BTreeMap, BTreeSet};

/// The position of the switch for each name.
type Positions<'a> = BTreeMap<&'a str, usize>;

pub(super) fn hosts(file: Statements, warnings: &mut Vec<String>) -> Result<Vec<HostPath>, Failure> {
    match (file.switches.first(), file.blocks.first()) {
        (None, None) => Err(Failure::new(CODE, "the file has no switch and no block").hint(
            "import a `topology.conf` with `SwitchName` or `BlockName`, or the output of `ibnetdiscover`",
        )),
        (Some(switch), Some(block)) => {
            let message = format!("{} is a block, but line {} has a switch", block.name, switch.line);
            Err(at_line(block.line, message).hint("a cluster has one tree: keep the blocks or the switches"))
        }
        (Some(_), None) => paths(&tree(&without_repeats(file.switches)?, warnings)?),
        (None, Some(_)) => {
            let widths = file.widths.unwrap_or_default();
            paths(&blocks(&without_repeats(file.blocks)?, &widths)?)
        }
    }
}

/// Drops repeated lines. With two meanings of one name, the file cannot say which one a parent has.
fn without_repeats(all: Vec<Statement>) -> Result<Vec<Statement>, Failure> {
    let mut positions: BTreeMap<String, usize> = BTreeMap::new();
    let mut kept: Vec<Statement> = Vec::new();
    for own in all {
        let at = *positions.entry(own.name.clone()).or_insert(kept.len());
        match kept.get(at) {
            None => kept.push(own),
            Some(first) if first.hosts == own.hosts && first.children == own.children => {}
            Some(first) => {
                let message = format!("duplicate name {}, which line {} has too", own.name, first.line);
                return Err(at_line(own.line, message)
                    .hint("give each its own name, also under different parents, as in pod1-leaf1"));
            }
        }
    }
    Ok(kept)
}

fn check_one_place<'a>(all: impl Iterator<Item = &'a Statement>) -> Result<(), Failure> {
    let mut places: BTreeMap<String, &Statement> = BTreeMap::new();
    for own in all {
        for host in &own.hosts {
            if let Some(Statement { name, line, .. }) = places.insert(host.to_ascii_lowercase(), own)
                && *name != own.name
            {
                let message =
                    format!("the host {host} is in two places: {}, and {name} in line {line}", own.name);
                return Err(at_line(own.line, message).hint("remove it from one of them"));
            }
        }
    }
    Ok(())
}

fn leaf(own: &Statement) -> Switch {
    Switch {
        name: own.name.clone(),
        level: 1,
        children: Vec::new(),
        hosts: own.hosts.iter().cloned().collect(),
    }
}

/// The blocks, and above them runs of consecutive ones. A block without hosts keeps its place in a run.
fn blocks(all: &[Statement], widths: &[usize]) -> Result<Vec<Switch>, Failure> {
    check_one_place(all.iter())?;
    let mut switches: Vec<Switch> = all.iter().map(leaf).collect();
    for (level, width) in (2_usize..).zip(widths) {
        for first in (0..all.len()).step_by(*width) {
            let end = first.saturating_add(*width).min(all.len());
            let name = format!("{}-{}", all[first].name, all[end - 1].name);
            switches.push(Switch { name, level, children: (first..end).collect(), hosts: Vec::new() });
        }
    }
    Ok(switches)
}

fn tree(all: &[Statement], warnings: &mut Vec<String>) -> Result<Vec<Switch>, Failure> {
    // 1. Leaves with the same hosts are the rails of one domain. The first stands for all.
    let mut positions = Positions::new();
    let mut rails: BTreeMap<&BTreeSet<String>, usize> = BTreeMap::new();
    let mut kept: Vec<&Statement> = Vec::new();
    for own in all {
        let at =
            if own.children.is_empty() { *rails.entry(&own.hosts).or_insert(kept.len()) } else { kept.len() };
        positions.insert(own.name.as_str(), at);
        if let (Some(first), Some(host)) = (kept.get(at), own.hosts.first()) {
            warnings.push(format!(
                "line {}: {} and {} have the same hosts, such as {host}, so they count as one domain",
                own.line, own.name, first.name
            ));
        } else {
            kept.push(own);
        }
    }
    check_one_place(kept.iter().copied())?;
    // 2. Connect the switches.
    let mut switches = Vec::new();
    for own in &kept {
        switches.push(Switch { children: children(own, &positions)?, ..leaf(own) });
    }
    if let Some(at) = assign_levels(&mut switches) {
        let message = format!("the switch {} is below itself: the switches form a circle", kept[at].name);
        return Err(at_line(kept[at].line, message).hint("list only lower switches in `Switches`"));
    }
    warnings.extend(overlaps(&switches, &kept));
    warnings.extend(orphans(&switches, &kept));
    Ok(switches)
}

fn children(own: &Statement, positions: &Positions<'_>) -> Result<Vec<usize>, Failure> {
    let mut found = BTreeSet::new();
    for name in &own.children {
        found.insert(*positions.get(name.as_str()).ok_or_else(|| {
            at_line(own.line, format!("unknown switch {name} below {}", own.name))
                .hint(format!("correct the name, or add a line with `SwitchName={name}`"))
        })?);
    }
    Ok(found.into_iter().collect())
}

/// Puts each switch above its children. Returns a switch of a circle, if there is one.
fn assign_levels(switches: &mut [Switch]) -> Option<usize> {
    let mut parents: Vec<Vec<usize>> = vec![Vec::new(); switches.len()];
    for (at, switch) in switches.iter().enumerate() {
        switch.children.iter().for_each(|child| parents[*child].push(at));
    }
    let mut open: Vec<usize> = switches.iter().map(|it| it.children.len()).collect();
    let mut ready: Vec<usize> = (0..switches.len()).filter(|at| open[*at] == 0).collect();
    while let Some(at) = ready.pop() {
        for &parent in &parents[at] {
            switches[parent].level = switches[parent].level.max(switches[at].level + 1);
            open[parent] -= 1;
            if open[parent] == 0 {
                ready.push(parent);
            }
        }
    }
    // A switch with open children may only be above the circle.
    let mut at = open.iter().position(|count| *count > 0)?;
    let mut seen = BTreeSet::new();
    while seen.insert(at) {
        at = switches[at].children.iter().copied().find(|child| open[*child] > 0)?;
    }
    Some(at)
}

/// Warns of spines that share only some of their children. That is a missing cable, or a wrong range.
fn overlaps(switches: &[Switch], lines: &[&Statement]) -> Vec<String> {
    let mut parents: BTreeMap<usize, &Switch> = BTreeMap::new();
    let mut seen = BTreeSet::new();
    let mut warnings = Vec::new();
    for (own, statement) in switches.iter().zip(lines) {
        if !seen.insert(&own.children) {
            continue;
        }
        if let Some((child, other)) = own.children.iter().find_map(|child| parents.get_key_value(child)) {
            warnings.push(format!(
                "line {}: {} is below both {} and {}, so their hosts share a domain",
                statement.line, switches[*child].name, other.name, own.name
            ));
        }
        parents.extend(own.children.iter().map(|child| (*child, own)));
    }
    warnings
}

/// Warns of lower switches without a parent. Several on the widest level are usual.
fn orphans(switches: &[Switch], lines: &[&Statement]) -> Vec<String> {
    let widest = switches.iter().map(|it| it.level).max().unwrap_or(0);
    let listed: BTreeSet<usize> = switches.iter().flat_map(|it| &it.children).copied().collect();
    let lower =
        lines.iter().enumerate().filter(|(at, _)| switches[*at].level < widest && !listed.contains(at));
    lower.map(|(_, Statement { line, name, .. })| {
        format!("line {line}: {name} has no parent, but gangs can span it and other switches; add it to `Switches`")
    }).collect()
}
