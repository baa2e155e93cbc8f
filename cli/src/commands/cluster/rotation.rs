//! Backups in a directory: their names, and the removal of old ones. Files with other names are
//! never touched.

use muster_client::failure::Failure;
use muster_node::backup::Verified;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// End of the name of a backup that is being written.
pub const PARTIAL: &str = ".partial";
const BACKUP: &str = ".backup";
/// Digits of the cluster's ID in the name, so that several clusters can share a directory.
const ID_DIGITS: usize = 8;
/// Age of an incomplete backup whose writer has ended. None takes that long.
const ABANDONED: Duration = Duration::from_secs(86_400);

/// The name of a backup, such as `muster-5f0c91ab-20261224T033005Z.backup`. The order of the names
/// is that of the times.
#[must_use]
pub fn name(backup: &Verified) -> String {
    name_of(&backup.head.cluster_id, &backup.head.created)
}

fn name_of(cluster: &str, created: &str) -> String {
    let time: String = created.chars().take_while(|c| *c != '.' && *c != 'Z').collect();
    format!("{}{}Z{BACKUP}", prefix(cluster), time.replace(['-', ':'], ""))
}

fn prefix(cluster: &str) -> String {
    format!("muster-{}-", cluster.chars().take(ID_DIGITS).collect::<String>())
}

/// Removes all but the newest `keep` backups of this cluster, and what interrupted backups have
/// left. Returns the removed backups. `own` stays in any case: others can be newer, or have the time of a
/// wrong clock.
///
/// # Errors
/// The directory cannot be read, or a file cannot be removed.
pub fn prune(dir: &Path, cluster: &str, keep: usize, own: &Path) -> Result<Vec<PathBuf>, Failure> {
    let entries = fs::read_dir(dir).map_err(|error| Failure::io("read", dir, &error))?;
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let (backups, others): (Vec<String>, Vec<String>) = names.partition(|name| name.ends_with(BACKUP));
    let old: Vec<PathBuf> = outdated(backups, cluster, keep)
        .into_iter()
        .map(|name| dir.join(name))
        .filter(|path| path != own)
        .collect();
    let is_partial = |name: &&String| name.starts_with("muster-") && name.ends_with(PARTIAL);
    let partial = others.iter().filter(is_partial).map(|name| dir.join(name));
    let abandoned = partial.filter(|path| is_abandoned(path));
    for path in old.iter().cloned().chain(abandoned) {
        fs::remove_file(&path).map_err(|error| Failure::io("remove", &path, &error))?;
    }
    Ok(old)
}

/// The backups of this cluster without the newest ones, the oldest first.
fn outdated(mut names: Vec<String>, cluster: &str, keep: usize) -> Vec<String> {
    let prefix = prefix(cluster);
    // The time has 16 characters, so files that were renamed by hand stay.
    names.retain(|name| name.starts_with(&prefix) && name.len() == prefix.len() + 16 + BACKUP.len());
    names.sort();
    names.truncate(names.len().saturating_sub(keep));
    names
}

fn is_abandoned(path: &Path) -> bool {
    let modified = fs::metadata(path).and_then(|found| found.modified()).ok();
    modified.and_then(|at| at.elapsed().ok()).is_some_and(|age| age > ABANDONED)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: &str = "5f0c91ab77";

    #[test]
    fn backup_name_has_the_cluster_and_the_time() {
        let name = |created| name_of(CLUSTER, created);
        assert_eq!(name("2026-12-24T03:30:05.123Z"), "muster-5f0c91ab-20261224T033005Z.backup");
        assert_eq!(name("2026-12-24T03:30:05Z"), name("2026-12-24T03:30:05.999Z"));
    }

    #[test]
    fn backup_rotation_keeps_the_newest_ones_and_other_files() {
        let dir = std::env::temp_dir().join(format!("muster-rotation-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let days = ["21", "22", "23", "24"].map(|day| name_of(CLUSTER, &format!("2026-12-{day}T03:30:05Z")));
        let other = name_of("77aa0000", "2026-12-01T03:30:05Z");
        let kept =
            [other.as_str(), "muster-5f0c91ab-before-upgrade.backup", "muster-x.backup.partial", "notes"];
        for name in days.iter().map(String::as_str).chain(kept) {
            fs::write(dir.join(name), "").unwrap();
        }
        let removed = prune(&dir, CLUSTER, 2, Path::new("")).unwrap();
        assert_eq!(removed, [dir.join(&days[0]), dir.join(&days[1])]);
        assert_eq!(prune(&dir, CLUSTER, 2, Path::new("")).unwrap(), Vec::<PathBuf>::new());
        let own = dir.join(format!("{}19990101T000000Z{BACKUP}", prefix(CLUSTER)));
        fs::write(&own, "").unwrap();
        assert!(prune(&dir, CLUSTER, 2, &own).unwrap().is_empty() && own.exists());
        assert_eq!(prune(&dir, CLUSTER, 2, Path::new("")).unwrap(), [own]);
        assert!(kept.iter().all(|name| dir.join(name).exists()) && dir.join(&days[2]).exists());
        fs::remove_dir_all(&dir).unwrap();
    }
}
