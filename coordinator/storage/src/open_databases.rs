//! Closes the databases that are still open when the process exits.
//!
//! An exit destroys the static variables of RocksDB while other threads run on. Any of them may hold the last
//! handle of a database: a thread for sessions, for example, drops its connections after its member has
//! stopped. To close the database then locks a destroyed mutex, which aborts the process. So the exit closes
//! each database first, or waits for the thread that does.

use parking_lot::{Mutex, RwLock};
use rocksdb::DB;
use std::ops::Deref;
use std::sync::{Arc, Once};
use std::time::Duration;

/// How long the exit waits for a database that is in use. Only a disk that hangs takes longer.
const IN_USE_MAX: Duration = Duration::from_secs(30);

/// `None` while a snapshot replaces the database, under the write lock, and after it was closed.
type Slot = RwLock<Option<DB>>;

static OPEN: Mutex<Vec<Arc<Slot>>> = Mutex::new(Vec::new());

/// A database that is closed with this value, or at the exit.
#[derive(Debug)]
pub(crate) struct OpenDatabase(Arc<Slot>);

impl OpenDatabase {
    pub fn new(db: DB) -> Self {
        // Handlers run in reverse order, and RocksDB has registered its destructors by now.
        static REGISTERED: Once = Once::new();
        // SAFETY: the handler is a function of this program, and takes no arguments.
        REGISTERED.call_once(|| assert_eq!(unsafe { libc::atexit(on_exit) }, 0, "out of memory"));
        let slot = Arc::new(RwLock::new(Some(db)));
        OPEN.lock().push(slot.clone());
        Self(slot)
    }
}

impl Deref for OpenDatabase {
    type Target = Slot;

    fn deref(&self) -> &Slot {
        &self.0
    }
}

impl Drop for OpenDatabase {
    fn drop(&mut self) {
        // Under the lock, so that the exit waits for it.
        *self.0.write() = None;
        OPEN.lock().retain(|slot| !Arc::ptr_eq(slot, &self.0));
    }
}

extern "C" fn on_exit() {
    let open = OPEN.lock().clone();
    if open.is_empty() {
        return;
    }
    let close_all = move || {
        for mut database in open.iter().filter_map(|slot| slot.try_write_for(IN_USE_MAX)) {
            *database = None;
        }
    };
    // The exiting thread has lost its thread-local variables, which RocksDB uses.
    if let Ok(thread) = std::thread::Builder::new().name("close".to_owned()).spawn(close_all) {
        let _ = thread.join();
    }
}

#[cfg(test)]
mod tests {
    use crate::{Kind, RocksDisk};
    use parking_lot::Mutex;
    use std::process::Command;

    const DIR: &str = "MUSTER_TEST_LATE_DATABASE";

    static LATE: Mutex<Option<RocksDisk>> = Mutex::new(None);

    extern "C" fn drop_late() {
        drop(LATE.lock().take());
    }

    /// Runs after the destructors of RocksDB, as the slowest thread would.
    #[used]
    #[unsafe(link_section = ".fini_array")]
    static LAST: extern "C" fn() = drop_late;

    #[test]
    fn database_that_is_dropped_during_the_exit_does_not_abort_the_process() {
        if let Some(dir) = std::env::var_os(DIR) {
            *LATE.lock() = Some(RocksDisk::open(dir.as_ref(), Kind::State).expect("open"));
        } else {
            run_in_child();
        }
    }

    fn run_in_child() {
        let dir = tempfile::tempdir().expect("dir");
        let name = std::thread::current().name().expect("the name of the test").to_owned();
        let mut child = Command::new(std::env::current_exe().expect("program"));
        let ended = child.args(["--exact", &name]).env(DIR, dir.path().join("state")).output().expect("runs");
        assert!(ended.status.success(), "{}: {}", ended.status, String::from_utf8_lossy(&ended.stderr));
        assert!(dir.path().join("state/CURRENT").exists(), "the child has opened the database");
    }
}
