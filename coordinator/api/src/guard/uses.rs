//! When this member last accepted each token of a user. This is not in the log, because it changes with
//! each call. Each member has its own file, and `muster token list` asks all of them.

use muster_model::time::Wall;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The file in the data directory, with the ID and the time in ms since 1970 on each line.
const FILE: &str = "token-uses";
/// Interval between two writes. The times of the last minute are lost if the process is killed.
const WRITE_EVERY: Duration = Duration::from_secs(60);

/// The last use of each token by its ID. Cloning it is cheap.
#[derive(Debug, Clone, Default)]
pub struct Uses(Arc<Mutex<BTreeMap<String, Wall>>>);

impl Uses {
    /// Reads the file in the data directory `dir`. Without a readable file, no use is known.
    #[must_use]
    pub fn read(dir: &Path) -> Self {
        let text = std::fs::read_to_string(dir.join(FILE)).unwrap_or_default();
        Self(Arc::new(Mutex::new(text.lines().filter_map(parse).collect())))
    }

    /// The token was accepted now.
    pub fn note(&self, id: &str, now: Wall) {
        let mut uses = self.0.lock();
        match uses.get_mut(id) {
            Some(last) => *last = now.max(*last),
            None => drop(uses.insert(id.to_owned(), now)),
        }
    }

    /// All known uses.
    #[must_use]
    pub fn all(&self) -> BTreeMap<String, Wall> {
        self.0.lock().clone()
    }

    /// Writes the file once a minute, without the tokens that no longer exist.
    pub async fn keep(self, dir: PathBuf, exists: impl Fn(&str) -> bool + Send + 'static) {
        let mut written = BTreeMap::new();
        loop {
            tokio::time::sleep(WRITE_EVERY).await;
            self.0.lock().retain(|id, _| exists(id));
            let uses = self.all();
            if uses == written {
                continue;
            }
            let text: String = uses.iter().map(|(id, at)| format!("{id} {}\n", at.0)).collect();
            if let Err(error) = muster_security::write_private(&dir.join(FILE), &text) {
                tracing::warn!(%error, "cannot store when tokens were used last; `muster token list` may be wrong");
            }
            written = uses;
        }
    }
}

fn parse(line: &str) -> Option<(String, Wall)> {
    let (id, at) = line.split_once(' ')?;
    Some((id.to_owned(), Wall(at.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn token_uses_survive_a_restart() {
        let dir = tempfile::tempdir().expect("a directory");
        let uses = Uses::read(dir.path());
        uses.note("a", Wall(7));
        uses.note("a", Wall(6));
        uses.note("gone", Wall(8));
        let keep = uses.keep(dir.path().to_owned(), |id| id != "gone");
        let _ = tokio::time::timeout(WRITE_EVERY * 3 / 2, keep).await;
        let expected = [("a".to_owned(), Wall(7))];
        assert_eq!(Uses::read(dir.path()).all(), BTreeMap::from(expected));
    }
}
