//! Prepares the folder before the program starts: checks its place, and puts the checkpoint there.

use super::place::{Place, Start, User, write_gang};
use crate::done::newest_listed;
use crate::fetch::unwritten;
use crate::known::Base;
use crate::restoring::parts::PartReader;
use crate::restoring::plan::FolderPlan;
use crate::resume_all::doubt_note;
use crate::savers::Savers;
use crate::snapshot::scan::scan;
use futures::future::BoxFuture;
use muster_grading::Habits;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::training::guard::Guard;
use muster_model::training::restoring::RestoreOrder;
use muster_model::workers::instruction::StartOrder;
use muster_saving::GangLayout;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A shared file system that does not answer within this time cannot be used.
const LOOK_WITHIN: Duration = Duration::from_secs(20);

fn refused(dir: &str, why: &str) -> Outcome {
    Outcome::Launch(CauseKind::Launch.because(format!("checkpoint.dir {dir:?} {why}")))
}

/// Refuses the names that a job file cannot have, but a template can give. [`resolved`] leaves `..` in place after
/// a name that does not exist, and a resume replaces the folder with the rights of the worker.
fn check_names(dir: &str) -> Result<(), Outcome> {
    if dir.split('/').any(|name| name == "..") {
        return Err(refused(dir, "has `..`, which can lead out of the workdir; name the folder without it"));
    }
    if dir.split('/').all(|name| matches!(name, "" | ".")) {
        return Err(refused(dir, "is not a folder of its own; name one such as `out`"));
    }
    Ok(())
}

/// Refuses a guard that would roll a shared folder back. The job file does not show whether a template gives an
/// absolute path.
fn check_shared_guard(dir: &str, guard: Option<&Guard>) -> Result<(), Outcome> {
    if guard.is_some_and(|guard| guard.rollbacks > 0) {
        let why = "is on a shared file system, where Muster restores nothing, so `guard` cannot roll back; \
                   write `action: fail`, or save in a folder of a workdir";
        return Err(refused(dir, why));
    }
    Ok(())
}

/// The path without links, as far as it exists. Blocks.
fn resolved(path: &Path) -> PathBuf {
    let real = |above: &Path| Some(above.canonicalize().ok()?.join(path.strip_prefix(above).ok()?));
    path.ancestors().find_map(real).unwrap_or_else(|| path.to_owned()).components().collect()
}

/// The folder `dir` below the directory `start` of the attempt. Links in the workdir are followed. Blocks.
fn own_place(start: &Path, dir: &str) -> Result<PathBuf, Outcome> {
    let path = start.join(dir);
    let is_dead = path.ancestors().any(|above| above.is_symlink() && !above.exists());
    let real = resolved(&path);
    match real.strip_prefix(resolved(start)) {
        Ok(below) if !is_dead && below.as_os_str().is_empty() => {
            Err(refused(dir, "is a link to the workdir itself; name a folder of its own"))
        }
        Ok(_) if real.ancestors().any(Path::is_file) => {
            Err(refused(dir, "is a file in the workdir; name the folder in which the program saves"))
        }
        Ok(below) if !is_dead => Ok(start.join(below)),
        _ => Err(refused(
            dir,
            "leads out of the workdir through a link; remove the link, or name its target if that is on a \
             shared file system",
        )),
    }
}

impl Savers {
    /// Prepares the folder of an attempt with `checkpoint.dir`, and returns its path. `start`: the directory of
    /// the attempt in which the task starts, unless the job names a shared one.
    ///
    /// # Errors
    /// The outcome of the attempt, which then does not start.
    pub async fn place_folder(
        &self,
        order: &StartOrder,
        start: &Path,
        user: Option<User>,
    ) -> Result<Option<PathBuf>, Outcome> {
        let launch = &order.launch;
        let Some(saver) = self.get(order.token) else { return Ok(None) };
        let dir = launch.checkpoint.dir.as_deref();
        let is_shared = dir.is_some_and(|dir| dir.starts_with('/') || launch.directory.is_some());
        let hosts = launch.gang.as_ref().map_or(1, |gang| gang.hosts.len());
        let size = u32::try_from(hosts).unwrap_or(u32::MAX);
        if size > 1 && launch.checkpoint.is_watched() {
            write_gang(&saver.whose.root, GangLayout { size, is_shared })
                .map_err(|error| unwritten(&error))?;
        }
        let Some(dir) = dir else { return Ok(None) };
        check_names(dir)?;
        let path = if is_shared {
            check_shared_guard(dir, launch.process.guard.as_deref())?;
            self.shared_place(Path::new(launch.directory.as_deref().unwrap_or("/")).join(dir), dir).await?
        } else {
            own_place(start, dir)?
        };
        let ranks = if is_shared || launch.checkpoint.is_single { 1 } else { size };
        let place = Place { path: path.clone(), is_shared, ranks, user };
        let mut start = Start {
            place,
            entries: Default::default(),
            own: BTreeSet::new(),
            foreign: BTreeSet::new(),
            fillings: Default::default(),
            is_resized: false,
            withheld_done: None,
        };
        if let Some(restore) = RestoreOrder::of(order) {
            let resume = &restore.resume;
            let resuming: BoxFuture<'_, _> = Box::pin(self.resume_folder(order, &restore, &mut start));
            let (base, habits) = resuming.await?;
            self.stash.close(order.at);
            saver.begins_from(resume, base, habits.as_ref());
            saver.resume_note.lock().text = doubt_note(resume);
        }
        let (root, is_watched) = (saver.whose.root.clone(), order.rank < ranks);
        let is_amendable = launch.resume.is_some() && order.rank == 0 && !is_shared;
        let record = move || {
            let list = || scan(&start.place.path).map(|found| Start::entries_of(&found.tree));
            // The files of the attempt are not its user's yet. The first scan reports an error.
            if is_watched {
                start.entries =
                    if is_shared { start.place.with_rights(list) } else { list() }.unwrap_or_default();
            }
            if is_amendable {
                start.fillings = super::filling::fillings(&start.place.path, &start.entries);
            }
            start.write(&root)
        };
        let recorded =
            muster_proto::tasks::blocking(record).await.unwrap_or_else(|error| Err(io::Error::other(error)));
        recorded.map_err(|error| unwritten(&error))?;
        Ok(Some(path))
    }

    /// Checks that this worker shares the folder with other machines.
    async fn shared_place(&self, path: PathBuf, dir: &str) -> Result<PathBuf, Outcome> {
        let shared = self.shared.get().cloned().unwrap_or_default();
        let named = path.clone();
        let is_shared = move || {
            let real = resolved(&named);
            let tops = shared.iter().filter(|top| named.starts_with(top) || real.starts_with(top));
            tops.into_iter().any(|top| real.starts_with(resolved(top)))
        };
        let why = match tokio::time::timeout(LOOK_WITHIN, muster_proto::tasks::blocking(is_shared)).await {
            Ok(Ok(true)) => return Ok(path),
            Ok(Ok(false)) => {
                "is not on a file system that this worker shares, so another worker would not find it; name a \
                 folder in a workdir, or add the file system to `worker.shared`"
            }
            _ => "is on a file system that does not answer",
        };
        Err(Outcome::Launch(CauseKind::Mount.because(format!("checkpoint.dir {dir:?} {why}"))))
    }

    /// Replaces the folder with what this rank gets of it. Returns its files, and the habits of this rank.
    async fn resume_folder(
        &self,
        order: &StartOrder,
        restore: &RestoreOrder,
        start: &mut Start,
    ) -> Result<(Base, Option<Habits>), Outcome> {
        let reader = PartReader::new(self, restore);
        let of = reader.of;
        let FolderPlan { tree, sources, own, foreign, is_resized, withheld } = reader.folder().await?;
        let dir = order.launch.checkpoint.dir.as_deref().unwrap_or_default();
        let shared = tree.folder.as_ref().and_then(|notes| notes.shared.as_deref());
        if start.place.is_shared != shared.is_some()
            || (start.place.is_shared && restore.resume.origin.is_some())
        {
            let why = "cannot be set back to a checkpoint: Muster copies and restores nothing on a shared file \
                       system; submit the job again, and the program continues from what its folder has";
            return Err(refused(dir, why));
        }
        start.own = own;
        start.is_resized = is_resized;
        if order.launch.checkpoint.done.is_some() {
            start.foreign = foreign;
            start.withheld_done = newest_listed(&withheld, &order.launch.checkpoint);
        }
        if start.place.is_shared {
            return Ok((Base::new(of, []), tree.habits));
        }
        let to = start.place.path.as_path();
        to.parent().map_or(Ok(()), std::fs::create_dir_all).map_err(|error| unwritten(&error))?;
        let fetcher = self.fetcher(of, self.stash_for(order.at, order.token).await);
        fetcher.fetch_tree(&tree, &sources, to).await?;
        let base = fetcher.base_of(&tree.files, to)?;
        Ok((base, tree.habits))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn shared_folder_is_refused_with_a_guard_that_rolls_back() {
        for (rollbacks, is_accepted) in [(None, true), (Some(0), true), (Some(2), false)] {
            let guard = rollbacks.map(|rollbacks| Guard { metric: "loss".to_owned(), rollbacks });
            assert_eq!(check_shared_guard("/shared/run", guard.as_ref()).is_ok(), is_accepted);
        }
    }

    #[test]
    fn rendered_folder_is_refused_if_it_leads_out_or_is_empty() {
        for dir in ["out", "./runs/a..b/", "/shared/run"] {
            assert!(check_names(dir).is_ok(), "{dir}");
        }
        for (dir, why) in
            [("new/../../other", "`..`"), ("/shared/new/../..", "`..`"), ("", "its own"), ("./", "its own")]
        {
            let outcome = format!("{:?}", check_names(dir).unwrap_err());
            assert!(outcome.contains(why), "{dir}: {outcome}");
        }
    }

    #[test]
    fn folder_place_follows_only_links_that_stay_in_the_workdir() {
        let top = tempfile::tempdir().unwrap();
        let work = top.path().join("work");
        std::fs::create_dir_all(work.join("runs/a")).unwrap();
        std::fs::write(work.join("train.py"), "").unwrap();
        for (name, target) in [("in", "runs/a"), ("up", ".."), ("dead", "/nowhere/out"), ("same", ".")] {
            symlink(target, work.join(name)).unwrap();
        }
        assert_eq!(own_place(&work, "new/out").unwrap(), work.join("new/out"));
        assert_eq!(own_place(&work, "in/out").unwrap(), work.join("runs/a/out"));
        for (dir, why) in
            [("up/out", "leads out"), ("dead", "leads out"), ("same", "itself"), ("train.py", "a file")]
        {
            let outcome = format!("{:?}", own_place(&work, dir).unwrap_err());
            assert!(outcome.contains(why), "{dir}: {outcome}");
        }
    }
}
