//! The calls for the tree of the fabric. Out of scope: its files, which the client reads.

use crate::access::visible::sees_job;
use crate::service::{Service, changed};
use muster_calls::workers::{TopologyImport, TopologyLeaf};
use muster_documents::{DomainDoc, TopologyDoc, TopologyImportDoc, UsedDomainsDoc};
use muster_format::Writer;
use muster_model::command::{Command, Request};
use muster_model::fabric::{
    DomainId, FabricPlace, FabricTree, HostPath, PATH_BYTES_MAX, UsedDomains, path_bytes,
};
use muster_model::jobs::slurm::host_order;
use muster_model::sort::Order;
use muster_model::workers::worker::Worker;
use muster_node::error::ApiError;
use muster_node::limits::on_thread;
use muster_node::proposer::BATCH_BYTES_MAX;
use muster_scheduler::stranded_jobs;
use muster_security::access::call;
use muster_state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A tree shares a log entry with its request and its record in the audit log.
const TREE_BYTES_MAX: usize = BATCH_BYTES_MAX - 4096;
/// Maximum number of jobs in a warning, whose header has 400 characters.
const JOBS_NAMED: usize = 16;

impl Service {
    /// `muster topology show`.
    pub(crate) async fn topology(&self) -> Result<TopologyDoc, ApiError> {
        self.forward.catch_up().await?;
        let tree = self.forward.read(|state| state.fabric().clone());
        self.topology_doc(tree).await
    }

    /// `muster topology import`.
    pub(crate) async fn import_topology(
        &self,
        request: Request,
        import: TopologyImport,
        dry_run: bool,
    ) -> Result<TopologyImportDoc, ApiError> {
        let tree = Arc::new(on_thread(move || checked_tree(&import)).await??);
        self.forward.catch_up().await?;
        let stranded = self.forward.read(|state| stranded_warning(state, &tree));
        let divided = self.forward.read(|state| divided_pool_warning(state, &tree));
        let is_new = if dry_run {
            self.forward.read(|state| state.fabric().clone()) != tree
        } else {
            changed(&self.forward.one(Command::SetFabric { request, tree: tree.clone() }).await?) > 0
        };
        let topology = self.topology_doc(tree).await?;
        unmatched_warning(&topology).into_iter().chain(stranded).chain(divided).for_each(call::warn);
        Ok(TopologyImportDoc { changed: is_new, dry_run, topology })
    }

    /// `muster topology remove`. Returns 0 if there was no tree.
    pub(crate) async fn remove_topology(&self, request: Request) -> Result<u64, ApiError> {
        self.forward.catch_up().await?;
        let stranded = self.forward.read(|state| stranded_warning(state, &FabricTree::none()));
        let reply = self.forward.one(Command::SetFabric { request, tree: Arc::default() }).await?;
        if let Some(warning) = stranded {
            call::warn(warning);
        }
        Ok(changed(&reply))
    }

    async fn topology_doc(&self, tree: Arc<FabricTree>) -> Result<TopologyDoc, ApiError> {
        if tree.is_empty() {
            return Ok(TopologyDoc::default());
        }
        let workers: Vec<CountedWorker> = self
            .forward
            .read(|state| state.workers().map(|it| CountedWorker::of(state, &tree, it)).collect());
        Ok(on_thread(move || document(&tree, workers)).await?)
    }
}

pub(crate) fn used_domains_doc(used: &UsedDomains) -> UsedDomainsDoc {
    UsedDomainsDoc { level: used.level.clone(), names: used.names.clone(), outside: used.outside }
}

/// Names the open jobs that need domains which `next` lacks.
fn stranded_warning(state: &State, next: &FabricTree) -> Option<String> {
    let all = stranded_jobs(state, next);
    let seen = all.iter().filter(|id| sees_job(state, **id));
    let mut names: Vec<String> = seen.take(JOBS_NAMED).map(|id| format!("job {id}")).collect();
    let more = all.len() - names.len();
    names.extend((more > 0).then(|| format!("{more} not shown")));
    let names = names.join(", ");
    (!all.is_empty()).then(|| {
        format!("after this change, these jobs lack the domains that they demand, and cannot start or restart: {names}")
    })
}

/// A pool orders machines for a gang by their number, because it cannot choose their place in the fabric.
fn divided_pool_warning(state: &State, next: &FabricTree) -> Option<String> {
    let mut roots: BTreeMap<&str, Option<DomainId>> = BTreeMap::new();
    for worker in state.workers().filter(|it| state.fleet().pools.contains_key(&it.spec.pool)) {
        let pool = &worker.spec.pool;
        let root = next.root_of(&worker.spec);
        if *roots.entry(pool).or_insert(root) != root {
            return Some(format!(
                "the pool {pool} has workers in separate trees, and can order too few machines for a gang; give each \
                 tree its own pool"
            ));
        }
    }
    None
}

fn unmatched_warning(doc: &TopologyDoc) -> Option<String> {
    let worker = doc.missing_workers.first().filter(|_| doc.domains.iter().all(|it| it.workers == 0))?;
    Some(format!("no worker is in this tree; its hosts need the names of workers, such as {worker}"))
}

fn bytes_of_paths(leaf: &TopologyLeaf) -> usize {
    leaf.hosts.len() * path_bytes(leaf.path.iter())
}

fn checked_tree(import: &TopologyImport) -> Result<FabricTree, ApiError> {
    let too_large = || {
        ApiError::BadRequest(
            "the tree is too large to store; leave out the hosts that will be no workers".into(),
        )
    };
    if import.leaves.iter().map(bytes_of_paths).sum::<usize>() > PATH_BYTES_MAX {
        return Err(too_large());
    }
    let hosts = import.leaves.iter().flat_map(|leaf| {
        leaf.hosts.iter().map(move |host| HostPath { host: host.clone(), path: leaf.path.clone() })
    });
    let tree = FabricTree::from_hosts(hosts).map_err(|fault| ApiError::BadRequest(fault.to_string()))?;
    if Writer::append(Vec::new(), &tree).len() > TREE_BYTES_MAX {
        return Err(too_large());
    }
    Ok(tree.with_blocks(import.blocks == Some(true)).with_separate_trees(import.separate_trees == Some(true)))
}

/// What the document needs of a worker, so that it is built without a lock on the state.
struct CountedWorker {
    name: String,
    /// Its name and its place in the tree.
    host: Option<(String, FabricPlace)>,
    free_gpus: u64,
    total_gpus: u64,
}

impl CountedWorker {
    fn of(state: &State, tree: &FabricTree, worker: &Worker) -> Self {
        let used = state.used_ref(worker.id);
        let free = (0_u16..).zip(&worker.spec.devices).filter(|(number, device)| {
            used.is_none_or(|used| used.device(*number).milli == 0) && !state.is_quarantined(&device.uuid)
        });
        Self {
            name: worker.spec.name.clone(),
            host: tree.host_of(&worker.spec).map(|(host, place)| (host.to_owned(), place)),
            free_gpus: if worker.takes_work() { free.count() as u64 } else { 0 },
            total_gpus: worker.spec.devices.len() as u64,
        }
    }
}

/// The domains of a level, with nothing counted.
fn empty_level(tree: &FabricTree, level: usize) -> Vec<DomainDoc> {
    let doc = |id: DomainId| DomainDoc {
        level: level as u32,
        name: tree.name(level, id).to_owned(),
        parent: tree.parent(level, id).map(|parent| tree.name(level + 1, parent).to_owned()),
        ..DomainDoc::default()
    };
    (0..tree.domain_count(level) as u32).map(DomainId).map(doc).collect()
}

fn document(tree: &FabricTree, mut workers: Vec<CountedWorker>) -> TopologyDoc {
    let mut doc = TopologyDoc {
        levels: tree.levels() as u32,
        hosts: tree.host_count() as u64,
        separate_trees: tree.has_separate_trees(),
        ..TopologyDoc::default()
    };
    let mut levels: Vec<Vec<DomainDoc>> = (1..=tree.levels()).map(|level| empty_level(tree, level)).collect();

    // 1. Count the workers.
    workers.order_by(|one, other| host_order(&one.name).cmp(&host_order(&other.name)));
    let mut known: BTreeSet<String> = BTreeSet::new();
    for worker in workers {
        let Some((host, place)) = worker.host else {
            doc.missing_workers.push(worker.name);
            continue;
        };
        known.insert(host);
        for (level, id) in levels.iter_mut().zip(tree.domains(place)) {
            let domain = &mut level[id.0 as usize];
            domain.workers += 1;
            domain.free_gpus += worker.free_gpus;
            domain.total_gpus += worker.total_gpus;
        }
        levels[0][place.leaf.0 as usize].worker_names.push(worker.name);
    }

    // 2. Count the hosts.
    for (host, place) in tree.hosts() {
        for (level, id) in levels.iter_mut().zip(tree.domains(place)) {
            level[id.0 as usize].hosts += 1;
        }
        if !known.contains(host) {
            doc.unknown_hosts.push(host.to_owned());
        }
    }

    // 3. List each domain before its first leaf. One that was taken has no hosts any more.
    for place in tree.places() {
        let ids: Vec<DomainId> = tree.domains(place).collect();
        let above =
            levels.iter_mut().zip(ids).rev().map(|(level, id)| std::mem::take(&mut level[id.0 as usize]));
        doc.domains.extend(above.filter(|domain| domain.hosts > 0));
    }
    doc
}
