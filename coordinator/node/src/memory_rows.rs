//! Stored rows in memory, for tests that read the history without a database.

use muster_raft::Rows;
use std::collections::BTreeMap;
use std::io;

/// The rows by key.
#[derive(Clone, Default)]
pub struct MemoryRows(pub BTreeMap<Vec<u8>, Vec<u8>>);

impl MemoryRows {
    /// Writes the rows that a batch has changed. `None` deletes a row.
    pub fn write(&mut self, changed: Vec<(Vec<u8>, Option<Vec<u8>>)>) {
        for (key, value) in changed {
            match value {
                Some(value) => self.0.insert(key, value),
                None => self.0.remove(&key),
            };
        }
    }
}

impl Rows for MemoryRows {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        each: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> io::Result<()> {
        let rows = self.0.range(from.to_vec()..);
        let mut within = rows.take_while(|(key, _)| to.is_none_or(|to| key.as_slice() < to));
        within.all(|(key, value)| each(key, value));
        Ok(())
    }
}
