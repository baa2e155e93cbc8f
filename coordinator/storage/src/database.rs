//! Opens RocksDB databases: options, strict recovery, and a check of the write-ahead logs before
//! RocksDB reads them. If the caller has locked the directory, the logs are truncated at the first
//! hole.

use std::io;
use std::path::Path;

use rocksdb::{
    AsRawPtr, ColumnFamily, ColumnFamilyDescriptor, DB, DBCompressionType, DBRecoveryMode, Options,
};

use crate::disk::Table;
use crate::error::StorageError;
use crate::lock::Holder;
use crate::wal::{self, Cut};

const META: &str = "meta";
/// The first byte of a key is the kind of its row. Most kinds are written in ascending order, so the
/// search in the write buffer begins at the last key of the same kind. This changes no file format.
const HINT_FOR_EACH_KIND: &str = "memtable_insert_with_hint_prefix_extractor=fixed:1";

/// Which of a member's two databases. Their options differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// `log/`: entries are written once, read by followers that lag behind, and purged in ranges.
    Log,
    /// `state/`: rows are overwritten.
    State,
}

/// What to do with write-ahead logs that have a hole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holes {
    /// Report the hole as damage.
    Refuse,
    /// Truncate the logs at the hole. Allowed only for the holder of the directory's lock.
    Cut,
}

/// The column family of a table.
///
/// # Panics
/// Never: an open database has both column families.
pub fn family(db: &DB, table: Table) -> &ColumnFamily {
    let name = match table {
        Table::Data => "default",
        Table::Meta => META,
    };
    db.cf_handle(name).expect("both column families are made at open")
}

/// Converts an error and separates damage (`InvalidData`) from a failing disk.
pub fn to_io(error: rocksdb::Error) -> io::Error {
    let kind = match error.kind() {
        rocksdb::ErrorKind::Corruption => io::ErrorKind::InvalidData,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, error)
}

/// Compares every block of every table file with its checksum. This reads all data.
///
/// # Errors
/// Damage, with the name of the file.
pub fn verify(db: &DB) -> io::Result<()> {
    let mut error: *mut std::ffi::c_char = std::ptr::null_mut();
    // SAFETY: the database is open for the length of the call. The caller owns and frees the error,
    // a C string.
    let reason = unsafe {
        librocksdb_sys::rocksdb_verify_checksum(db.as_raw_ptr(), &raw mut error);
        if error.is_null() {
            return Ok(());
        }
        let reason = std::ffi::CStr::from_ptr(error).to_string_lossy().into_owned();
        librocksdb_sys::rocksdb_free(error.cast());
        reason
    };
    Err(io::Error::new(io::ErrorKind::InvalidData, reason))
}

/// Opens a copy of a database for reading.
///
/// # Errors
/// The copy is damaged.
pub fn open_copy(path: &Path) -> io::Result<DB> {
    crate::constructors::run();
    let mut options = Options::default();
    // Same setting as when the copy was written: RocksDB 11.8 crashes if a read-only open has to
    // stop tracking logs.
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_wal_recovery_mode(DBRecoveryMode::AbsoluteConsistency);
    wal::check(path).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))?;
    DB::open_cf_for_read_only(&options, path, ["default", META], false).map_err(io::Error::other)
}

/// Opens or creates the database `dir`. Also returns where its logs were truncated, if they were.
///
/// # Errors
/// The database is in use, or damaged beyond the end of its logs.
pub fn open(dir: &Path, kind: Kind, holes: Holes) -> Result<(DB, Option<Cut>), StorageError> {
    let cut = match holes {
        Holes::Refuse => wal::check(dir).map(|()| None)?,
        Holes::Cut => wal::find(dir)?.map(|hole| wal::cut(dir, hole)).transpose()?,
    };
    match open_strictly(dir, kind) {
        Ok(db) => Ok((db, cut)),
        Err(error) if error.to_string().contains("/LOCK") => {
            Err(StorageError::Locked { path: dir.to_owned(), holder: Holder(None) })
        }
        Err(error) => Err(StorageError::Open { path: dir.to_owned(), error }),
    }
}

/// Opens a database without tolerating incomplete data. The logs were checked before, and RocksDB
/// must not drop records silently.
fn open_strictly(dir: &Path, kind: Kind) -> Result<DB, rocksdb::Error> {
    crate::constructors::run();
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_paranoid_checks(true);
    options.set_wal_recovery_mode(DBRecoveryMode::AbsoluteConsistency);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_keep_log_file_num(2);
    // Both databases share the threads of the process: with 4 jobs, one for flushes and three for
    // compactions. With a single one, a long compaction of the state would stop the log.
    options.set_max_background_jobs(4);
    options.set_max_open_files(256);
    options.set_max_total_wal_size(64 << 20);
    // A copy of the log ends at the last flush. With the default of 1 MiB, RocksDB flushes larger
    // records in pieces, and a copy made in between ends within a record. An entry has at most 4
    // MiB. The buffer grows on demand.
    options.set_writable_file_max_buffer_size(64 << 20);
    // SAFETY: the options live until the end of this function, and the call sets a number in them.
    unsafe { librocksdb_sys::rocksdb_options_set_max_bgerror_resume_count(options.as_raw_ptr(), 0) };
    let family = |name: &str, mut options: Options, buffer: usize| {
        options.set_write_buffer_size(buffer);
        // Two buffers: one fills while the other is flushed. More would increase a member's memory
        // use.
        options.set_max_write_buffer_number(2);
        // With the buffer above, a compaction has a whole table file in memory. The default is 64
        // MiB.
        options.set_target_file_size_base(16 << 20);
        options.set_compression_type(match kind {
            // Entries are already compressed by their proposer, and live for minutes.
            Kind::Log => DBCompressionType::None,
            Kind::State => DBCompressionType::Lz4,
        });
        ColumnFamilyDescriptor::new(name, options)
    };
    let data = match kind {
        Kind::Log => Options::default(),
        Kind::State => Options::default().get_options_from_string(HINT_FOR_EACH_KIND)?,
    };
    let families = [family("default", data, 8 << 20), family(META, Options::default(), 1 << 20)];
    DB::open_cf_descriptors(&options, dir, families)
}
