//! Containers that record their own changes. The replicated state consists of them, so that every
//! change of a row is also written to disk: after each command, the state collects the changed
//! keys.

use std::collections::BTreeMap;
use std::collections::btree_map::{self, Entry};
use std::ops::Deref;

/// Number of changed keys for which a table keeps memory between commands.
const CAPACITY_KEPT: usize = 256;

/// A map that records which of its entries were accessed for writing.
#[derive(Debug, Clone)]
pub struct Table<K, V> {
    rows: BTreeMap<K, V>,
    changed: Vec<K>,
}

impl<K: Ord + Clone, V> Table<K, V> {
    /// The value, for changes.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let value = self.rows.get_mut(key)?;
        record(&mut self.changed, key);
        Some(value)
    }

    /// Inserts a value and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        record(&mut self.changed, &key);
        self.rows.insert(key, value)
    }

    /// The entry of a key, for changes.
    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        record(&mut self.changed, &key);
        self.rows.entry(key)
    }

    /// Removes a value and returns it.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let value = self.rows.remove(key)?;
        record(&mut self.changed, key);
        Some(value)
    }

    /// Adds a `name` for each entry that may have changed since the last call, in the order of the
    /// changes. Each command calls this for all tables, and most of them have no change.
    #[inline]
    pub fn collect_changed<N>(&mut self, names: &mut Vec<N>, name: fn(K) -> N) {
        if !self.changed.is_empty() {
            move_keys(&mut self.changed, names, name);
        }
    }

    #[cfg(test)]
    pub(crate) fn take_changed(&mut self) -> std::vec::IntoIter<K> {
        let mut keys = Vec::new();
        self.collect_changed(&mut keys, |key| key);
        keys.into_iter()
    }
}

#[inline(never)]
fn move_keys<K, N>(changed: &mut Vec<K>, names: &mut Vec<N>, name: fn(K) -> N) {
    names.extend(changed.drain(..).map(name));
    changed.shrink_to(CAPACITY_KEPT);
}

/// Records a change. Consecutive changes of the same entry count as one.
fn record<K: PartialEq + Clone>(changed: &mut Vec<K>, key: &K) {
    if changed.last() != Some(key) {
        changed.push(key.clone());
    }
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self { rows: BTreeMap::new(), changed: Vec::new() }
    }
}

impl<K, V> Deref for Table<K, V> {
    type Target = BTreeMap<K, V>;

    fn deref(&self) -> &Self::Target {
        &self.rows
    }
}

impl<'a, K, V> IntoIterator for &'a Table<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = btree_map::Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.rows.iter()
    }
}

/// Compares only the rows.
impl<K: PartialEq, V: PartialEq> PartialEq for Table<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.rows == other.rows
    }
}

impl<K: Eq, V: Eq> Eq for Table<K, V> {}

/// A single value that records whether it was accessed for writing.
#[derive(Debug, Clone, Default)]
pub struct Single<T> {
    value: T,
    changed: bool,
}

impl<T> Single<T> {
    /// The value, for changes.
    pub fn edit(&mut self) -> &mut T {
        self.changed = true;
        &mut self.value
    }

    /// Adds a `name` if the value may have changed since the last call.
    #[inline]
    pub fn collect_changed<N>(&mut self, names: &mut Vec<N>, name: fn() -> N) {
        if self.changed {
            self.changed = false;
            add_name(names, name);
        }
    }
}

#[inline(never)]
fn add_name<N>(names: &mut Vec<N>, name: fn() -> N) {
    names.push(name());
}

impl<T> Deref for Single<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

/// Compares only the values.
impl<T: PartialEq> PartialEq for Single<T> {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

impl<T: Eq> Eq for Single<T> {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_records_each_way_to_change_an_entry() {
        let mut table: Table<u8, u8> = Table::default();
        table.insert(1, 1);
        table.entry(2).or_insert(2);
        assert_eq!(table.take_changed().collect::<Vec<_>>(), [1, 2]);

        *table.get_mut(&2).expect("inserted") += 1;
        table.remove(&1);
        assert_eq!(table.take_changed().collect::<Vec<_>>(), [2, 1]);
        assert_eq!(table.get(&2), Some(&3));
    }

    #[test]
    fn table_records_nothing_for_reads_and_missing_entries() {
        let mut table: Table<u8, u8> = Table::default();
        table.insert(1, 1);
        table.take_changed().for_each(drop);

        assert!(table.get(&1).is_some() && table.get_mut(&9).is_none() && table.remove(&9).is_none());
        assert_eq!(table.take_changed().count(), 0);
    }

    #[test]
    fn single_records_that_it_was_opened_for_writing() {
        let (mut value, mut names) = (Single::<u8>::default(), Vec::new());
        value.collect_changed(&mut names, || "before");
        *value.edit() = 1;
        value.collect_changed(&mut names, || "changed");
        value.collect_changed(&mut names, || "after");
        assert_eq!(names, ["changed"]);
    }
}
