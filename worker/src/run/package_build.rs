//! Builds an environment: the files of the build, its process, and its result.

use super::ahead::room::is_memory_scarce;
use super::ahead::stand_in::is_ahead;
use super::packages::{Recipe, blocking, failed, unwritten};
use super::prepare::Preparer;
use crate::container::leftovers;
use crate::secrets;
use crate::shim::client::{AttemptDirs, ExitStatus, Launch, logs};
use crate::shim::log_backlog;
use muster_agent::StartOrder;
use muster_blobs::DiskUse;
use muster_model::artifacts::blob::BlobId;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::{CauseKind, Unstarted};
use muster_model::jobs::packages::builds_key;
use muster_packages::built::{Finished, Inputs};
use muster_packages::downloads::{self, Loan};
use muster_packages::handover::Handover;
use muster_packages::index_fault::IndexFault;
use muster_packages::traces::Snapshot;
use muster_packages::{SCRIPTS, failure, settings};
use muster_portable::mask::Mask;
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// The time limit of a task has not begun yet. Large CUDA extensions compile for hours.
const BUILD_HOURS: u64 = 4;
const LOG_EVERY: Duration = Duration::from_secs(2);
/// How long a build waits for the downloads while another build of its user has them. That one may take hours.
const DOWNLOADS_WITHIN: Duration = Duration::from_secs(20);
const SCRIPT: &str = "tools/build.sh";

/// Removes what a build has outside of its directory, also if it is cancelled.
struct Cleanup<'a> {
    preparer: &'a Preparer,
    root: &'a Path,
    /// The token of a container that may be left.
    container: Option<u64>,
}

impl Drop for Cleanup<'_> {
    fn drop(&mut self) {
        let _ = secrets::remove(self.root);
        self.preparer.packages.changes.distrust();
        if let Some((all, token)) = self.preparer.containers.clone().zip(self.container) {
            tokio::spawn(async move { leftovers::remove(&all.images, &all.names, token).await });
        }
    }
}

/// Users see the last logs in the order of these names. Those of preparations must not hide that of an attempt.
fn log_key(order: &StartOrder) -> String {
    let task = format!("{}/{}", builds_key(order.at.job.0), order.at.task.0);
    if is_ahead(order.token) {
        format!("{task}/{:020}-{}", 0, order.token.0)
    } else {
        format!("{task}/{:020}-{}", order.token.0, order.rank)
    }
}

impl Preparer {
    /// Builds in an entry of the cache, and returns the size of the result.
    pub(super) async fn build(
        &self,
        recipe: &Recipe<'_>,
        entry: &Path,
        pins: Option<String>,
    ) -> Result<DiskUse, Outcome> {
        // 1. Create the files. The name is new, because the build of a killed agent may still be writing.
        let dirs = AttemptDirs::below(std::path::absolute(entry).map_err(unwritten)?, rand::random());
        let order = self.furnish(recipe, &dirs, pins.as_deref().unwrap_or_default()).await?;
        let builder = self.account(&order)?.map(|account| account.uid);
        // Tasks with the worker's user need no way for others. One that changes its user opens the entry.
        if builder.is_some() {
            fs::set_permissions(entry, Permissions::from_mode(0o711)).map_err(unwritten)?;
        }
        self.copy_workdir(&order, &dirs.work(), recipe.cancel).await?;
        let of_build = dirs.clone();
        let snapshot = blocking(move || Snapshot::take(&of_build.work(), of_build.root.join(SCRIPT))).await?;
        self.give(&order, vec![dirs.work(), dirs.root.join("tools")]).await?;
        let loan = self.borrow_downloads(recipe, &dirs.root).await?;
        // 2. Run the script.
        let mut values = secrets::Values::new();
        if !order.launch.process.secrets.is_empty() {
            values = self.secrets.of_attempt(order.token.0).await?;
        }
        let mut cleanup =
            Cleanup { preparer: self, root: &dirs.root, container: recipe.image.map(|_| order.token.0) };
        let launch = self.launch_build(&order, dirs.clone(), recipe.image.cloned(), values.clone())?;
        self.follow_build(recipe, &dirs, launch, &values).await?;
        cleanup.container.take();
        drop(cleanup);
        // 3. Take the result.
        let traits = &recipe.content.traits;
        let keeps_work = traits.contains("compiled");
        let counts_reads = traits.contains("dynamic") && !keeps_work;
        let (handover, snapshot, mut paths) = blocking(move || {
            let mut handover = Handover::of(builder);
            loan.map_or(Ok(()), |loan| loan.end(&mut handover))?;
            let paths = if counts_reads { snapshot.read() } else { BTreeSet::new() };
            Ok((handover, snapshot, paths))
        })
        .await?;
        // git reads all files to see whether one has changed, and of a script only the metadata counts.
        let is_code = |path: &str| Path::new(path).extension().is_some_and(|it| it == "py");
        paths.retain(|path| path != recipe.file && !(traits.contains("git") && is_code(path)));
        let inputs = Inputs { digest: self.digest_of(&order, &paths).await?, paths };
        let is_isolated = builder.is_some();
        let finished =
            Finished { root: dirs.root, handover, is_isolated, snapshot, keeps_work, pins, inputs };
        blocking(move || finished.seal()).await
    }

    /// Creates the directories and the tools of a build, and returns its order.
    async fn furnish(
        &self,
        recipe: &Recipe<'_>,
        dirs: &AttemptDirs,
        pins: &str,
    ) -> Result<StartOrder, Outcome> {
        let Recipe { content, choice, .. } = recipe;
        let tools = dirs.root.join("tools");
        for dir in [&dirs.scratch, &dirs.out, &tools] {
            DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(unwritten)?;
        }
        for (name, text) in SCRIPTS.into_iter().chain([
            ("pins", pins),
            ("folder", content.folder.as_str()),
            ("script.toml", content.script_settings.as_str()),
            ("requires-python", content.python.as_str()),
            ("dependencies", content.dependencies.as_str()),
            ("options", choice.options.join("\n").as_str()),
            ("choice.json", choice.for_guard(recipe.file, recipe.kind, &content.project).as_str()),
        ]) {
            fs::write(tools.join(name), text).map_err(unwritten)?;
        }
        let mut order = recipe.order.clone();
        let what = &mut order.launch;
        let own: Vec<String> =
            what.env.iter().map(|it| &it.0).chain(what.process.secrets.keys()).cloned().collect();
        let beside = muster_host::own_program::folder().map_err(unwritten)?;
        let traits = content.traits.clone();
        let of_worker = blocking(move || settings::provide(&tools, Some(beside), &own, &traits)).await?;
        what.env.splice(..0, of_worker.into_iter().chain(recipe.cuda.clone()));
        let script = dirs.root.join(SCRIPT).display().to_string();
        let root = dirs.root.display().to_string();
        what.argv = ["/bin/sh", &script, &root, recipe.kind.name(), recipe.file].map(str::to_owned).into();
        what.argv.extend(content.traits.iter().copied().map(str::to_owned));
        Ok(order)
    }

    /// Puts the downloads of the user into `root`. If they stay in use, the build begins without any.
    async fn borrow_downloads(&self, recipe: &Recipe<'_>, root: &Path) -> Result<Option<Loan>, Outcome> {
        let variables = recipe.order.launch.env.iter().filter(|(name, _)| settings::is_for_compiler(name));
        let key = format!("downloads {} {:?}", self.owner(recipe)?, variables.collect::<Vec<_>>());
        *recipe.progress.lock() = Some("waiting for another build".to_owned());
        let entry = tokio::time::timeout(
            DOWNLOADS_WITHIN,
            self.cache_entry(&recipe.order, BlobId::of(key.as_bytes())),
        )
        .await;
        *recipe.progress.lock() = None;
        let Ok(entry) = entry else {
            fs::create_dir(root.join(downloads::DIR)).map_err(unwritten)?;
            return self.give(&recipe.order, vec![root.join(downloads::DIR)]).await.map(|()| None);
        };
        let entry = entry.map_err(unwritten)?;
        let builder = self.account(&recipe.order)?;
        let root = root.to_owned();
        blocking(move || Loan::begin(entry, &root, builder.as_ref()).map(Some)).await
    }

    /// Runs a build, and keeps its log in the store.
    async fn follow_build(
        &self,
        recipe: &Recipe<'_>,
        dirs: &AttemptDirs,
        launch: Launch,
        secrets: &secrets::Values,
    ) -> Result<(), Outcome> {
        let Recipe { order, file, .. } = recipe;
        let job = order.at.job.0;
        let key = log_key(order);
        // Only the end of the log is stored.
        for log in [dirs.stdout(), dirs.stderr()] {
            log_backlog::release(&log, log_backlog::ALL).map_err(unwritten)?;
        }
        let mask = Mask::of(secrets.iter().map(|(_, value)| value.bytes())).map_err(unwritten)?;
        let store = || async {
            let log = mask.quote(&end_of_log(dirs, self.log_cap, u16::MAX));
            let sizes =
                [dirs.stdout(), dirs.stderr()].map(|path| fs::metadata(path).map_or(0, |it| it.len()));
            recipe.printed.store(sizes.iter().sum(), Relaxed);
            *recipe.progress.lock() = failure::progress(&log, &dirs.root);
            let text = format!("[muster] {job}.{}: {file} on {}\n{log}", order.launch.task_name, self.worker);
            let _ = self.cache.store().put_soon(&key, text.into()).await;
            log
        };
        let watch = async {
            let start = Instant::now();
            while start.elapsed().as_secs() < BUILD_HOURS * 3_600 {
                tokio::time::sleep(LOG_EVERY).await;
                store().await;
                if !self.dirs.has_space() {
                    return "the disk of the worker is full".to_owned();
                }
                if is_ahead(order.token) && is_memory_scarce() {
                    return "the tasks of the worker need its memory".to_owned();
                }
            }
            format!("the build did not end within {BUILD_HOURS} hours")
        };
        let ended = tokio::select! {
            ended = self.packages.shim.run(self.dirs.worker_dir(), launch, &recipe.pid) => ended,
            why = watch => Err(why),
        };
        recipe.pid.store(0, Relaxed);
        let log = store().await;
        let mut of_server = None;
        let (is_lasting, why) = match ended {
            Ok(exit) if exit.oom => {
                (true, "the build ran out of memory; raise the memory of the task".to_owned())
            }
            Ok(exit) if exit.status == ExitStatus::Code(0) => return Ok(()),
            Ok(exit) if matches!(exit.status, ExitStatus::Signal(_)) => {
                (false, format!("the build ended with {}", exit.status))
            }
            Ok(exit) => {
                of_server = IndexFault::of(&log);
                let may_pass = exit.status == ExitStatus::Code(failure::WORKER_LACKS)
                    || failure::may_pass(&log)
                    || matches!(of_server, Some(IndexFault::Passing { .. }));
                (!may_pass, failure::reason(&log, &dirs.root))
            }
            Err(why) => (false, why),
        };
        // With pins, another worker has built the same files.
        let has_pins = fs::symlink_metadata(dirs.root.join("tools/pins")).is_ok_and(|pins| pins.len() > 0);
        let kind = if is_lasting && !has_pins { CauseKind::Requirements } else { CauseKind::Packages };
        Err(match (failed(kind, file, &why), of_server) {
            (Outcome::Launch(why), Some(IndexFault::Passing { server })) => {
                why.during_outage(&server, None).into()
            }
            (Outcome::Launch(why), Some(IndexFault::Refused)) => Unstarted { is_final: true, ..why }.into(),
            (outcome, _) => outcome,
        })
    }
}

/// The last `bytes` of stderr. `cap`: the maximum size of the log.
fn end_of_log(dirs: &AttemptDirs, cap: u64, bytes: u16) -> String {
    let log = dirs.stderr();
    let read = logs::tail(&log, cap, bytes.into()).and_then(|from| logs::read(&log, cap, from, bytes.into()));
    read.map(|chunk| String::from_utf8_lossy(&chunk.bytes).into_owned()).unwrap_or_default()
}
