//! Operations of users during faults: drains, and the verbs of `muster cluster`, through the normal
//! command line.

use super::{Injected, Kind, On, Target};
use crate::chaos::client::Answer;
use crate::chaos::net::PORT;
use crate::chaos::node::Role;
use crate::chaos::world::World;
use anyhow::{Context, Result, bail};
use muster_documents::ClusterDoc;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub const KINDS: &[Kind] = &[
    Kind::new("drain-worker", "26", On::Worker, (1_000, 8_000), 4, drain),
    Kind::new("transfer-leader", "20", On::Nothing, (0, 0), 5, transfer)
        .unless(|w| no_verb(w, "transfer-leader")),
    Kind::new("backup", "21", On::Nothing, (0, 0), 3, backup).unless(|w| no_verb(w, "backup")),
    Kind::new("replace-member", "22", On::Member, (1_000, 6_000), 5, replace).unless(|w| no_verb(w, "add")),
];

/// Time limit for a replacement. It may have to wait until other faults are over.
const REPLACED_WITHIN: Duration = Duration::from_secs(120);
const AGAIN: Duration = Duration::from_millis(300);

fn no_verb(world: &World, verb: &str) -> Option<String> {
    let there = world.cli.run(&["cluster", verb, "--help"]).code == Some(0);
    (!there).then(|| format!("this version has no `muster cluster {verb}`"))
}

/// Requests a leadership transfer. It may fail, because there may be no majority.
fn transfer(world: &Arc<World>, _: &mut Target) -> Result<Injected> {
    let cli = world.cli.clone();
    Ok(Injected::work("leadership transfer requested", move || {
        cli.run(&["cluster", "transfer-leader"]);
        Ok(())
    }))
}

/// Makes a backup. It may fail, but a file under the final name must be complete.
fn backup(world: &Arc<World>, target: &mut Target) -> Result<Injected> {
    let (cli, file) = (world.cli.clone(), world.dir.join(format!("backup-{:x}", target.rng.bits())));
    let text = file.display().to_string();
    Ok(Injected::work("a backup under load", move || {
        cli.run(&["cluster", "backup", &text]);
        if !file.exists() {
            return Ok(());
        }
        let checked = cli.run(&["cluster", "restore", &text, "--verify-only"]);
        std::fs::remove_file(&file)?;
        if checked.code != Some(0) {
            bail!("a backup is incomplete: {}", checked.stderr.trim());
        }
        Ok(())
    }))
}

/// A member and its disk are lost permanently. Another member replaces it at the same address, with
/// a new id.
fn replace(world: &Arc<World>, target: &mut Target) -> Result<Injected> {
    // If two of three members lost their disks, the data could not be recovered.
    let Some(turn) = world.replace_one() else { bail!("another member is being replaced") };
    let address = format!("{}:{PORT}", world.node(&target.node).address.proxied());
    let members = cluster(world).context("no member lists the members")?.members;
    let old = members.iter().find(|m| m.address == address).context("no member has this address")?.id;
    {
        let mut node = world.node(&target.node);
        node.kill()?;
        turn.begun();
        std::fs::remove_dir_all(&node.data)?;
    }
    let (world, name, dead_for) =
        (Arc::clone(world), target.node.clone(), Duration::from_millis(target.millis));
    Ok(Injected::work(format!("member {old} lost its disk and is replaced"), move || {
        std::thread::sleep(dead_for);
        let token = world.dir.join(format!("token-{name}")).display().to_string();
        let start = Instant::now();
        let mut let_in = false;
        while start.elapsed() < REPLACED_WITHIN {
            if !let_in {
                let _ = std::fs::remove_file(&token);
                let add = ["cluster", "add", &address, "--replace", &old.to_string(), "--token-file", &token];
                let_in = world.cli.run(&add).code == Some(0);
                if let_in {
                    arrange(&world, &name, &token, old);
                }
            } else if !alive(&world, &name) {
                world.node(&name).start()?;
            } else if cluster(&world).is_some_and(|doc| is_replaced(&doc, &address, old)) {
                turn.done();
                return Ok(());
            }
            std::thread::sleep(AGAIN);
        }
        bail!("member {old} was not replaced within {} s", REPLACED_WITHIN.as_secs())
    }))
}

/// Sets the new member's arguments as in the command that `cluster add` prints.
fn arrange(world: &World, name: &str, token: &str, old: u64) {
    let others = world.names(Role::Member).into_iter().filter(|other| other != name);
    let joins: Vec<String> =
        others.map(|other| format!("{}:{PORT}", world.node(&other).address.proxied())).collect();
    let mut node = world.node(name);
    let mut args = std::mem::take(&mut node.args).into_iter();
    let mut kept = Vec::new();
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--bootstrap" => {}
            "--join" | "--join-token-file" | "--replace" => drop(args.next()),
            _ => kept.push(arg),
        }
    }
    kept.extend(["--join".to_owned(), joins.join(","), "--join-token-file".to_owned(), token.to_owned()]);
    kept.extend(["--replace".to_owned(), old.to_string()]);
    node.args = kept;
}

/// Whether the member's process runs. A new member that finds no leader exits and must be
/// restarted.
fn alive(world: &World, name: &str) -> bool {
    let mut node = world.node(name);
    node.ended().is_none() && node.is_running()
}

fn cluster(world: &World) -> Option<ClusterDoc> {
    let docs =
        (0..world.client.ways()).filter_map(|way| world.runtime.block_on(world.client.status(way)).heard());
    docs.filter(|doc| doc.leader.is_some()).max_by_key(|doc| doc.term)
}

fn is_replaced(doc: &ClusterDoc, address: &str, old: u64) -> bool {
    let votes = |role: &str| role == "leader" || role == "follower";
    doc.members.iter().all(|m| m.id != old)
        && doc.members.iter().any(|m| m.address == address && votes(&m.role))
}

/// Drains the worker: placements stop, and running attempts are evicted after a second. Healing
/// undrains it.
fn drain(world: &Arc<World>, target: &mut Target) -> Result<Injected> {
    let id = format!("drain-{:x}", target.rng.bits());
    let name = target.node.clone();
    let drained =
        world.runtime.spawn(until_answered(Arc::clone(world), id.clone(), name.clone(), Some(1_000)));
    let again = Arc::clone(world);
    // Healing does not wait, because there may be no leader before another fault is healed.
    Ok(Injected::new("drained with a deadline of 1 s, undrained", move |world| {
        world.runtime.spawn(async move {
            let _ = drained.await;
            until_answered(again, format!("un{id}"), name, None).await;
        });
        Ok(())
    }))
}

async fn until_answered(world: Arc<World>, request_id: String, worker: String, deadline_ms: Option<u64>) {
    for turn in 0.. {
        let way = turn % world.client.ways();
        match world.client.drain(way, &request_id, &worker, deadline_ms).await {
            Answer::Unknown(_) => tokio::time::sleep(Duration::from_millis(200)).await,
            Answer::Heard(_) | Answer::Refused(_) => return,
        }
    }
}
