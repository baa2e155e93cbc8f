//! The indices of one task. A single index is stored inline. Arrays are stored in blocks of 4,096
//! indices, which only exist after a first change.

use muster_format::Stored;
use muster_model::artifacts::artifact::Artifact;
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::job::IndexState;
use muster_model::time::Tick;
use muster_model::training::seating::Seating;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Number of indices in a block.
pub const BLOCK: u32 = 4096;

/// Number of indices whose states are compared at once.
const GROUP: u32 = 32;

/// The number of the block that contains index `i`.
#[must_use]
pub fn block_of(i: u32) -> u32 {
    i / BLOCK
}

/// Data of an index in addition to its state. Most indices have none, which saves memory.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Memory {
    /// Number of attempts so far.
    pub attempts: u32,
    /// Number of attempts charged to `retry.attempts`.
    pub charged: u32,
    /// Number of consecutive attempts that ended as `lost`, and as `launch`.
    pub lost: u8,
    pub launch: u8,
    /// Number of consecutive attempts that ended as `device`.
    pub device: u8,
    /// The index is not placed before this tick.
    pub not_before: Tick,
    pub cause: Option<Cause>,
    /// Run time of the ended attempts, ms. Only counted for a task with `total_timeout`.
    #[serde(skip)]
    pub ran_ms: u64,
    /// Only for a gang.
    #[serde(skip)]
    pub seating: Option<Box<Seating>>,
    /// Number of rollbacks by `guard`.
    #[serde(skip)]
    pub rollbacks: u32,
    #[serde(skip)]
    pub last_metrics: muster_model::artifacts::late::LastMetrics,
    /// Number of evictions since its last checkpoint or failure.
    #[serde(skip)]
    pub evicted: u8,
    /// What the checkpoints of its ended attempts have made useful, since it last started over.
    #[serde(skip)]
    pub saved: Vec<muster_model::cost::accounting::SavedWork>,
    /// Sum of its pauses in the last outage of a server, ms.
    #[serde(skip)]
    pub awaited_ms: u64,
    /// Only in a group.
    #[serde(skip)]
    pub peer: Option<Box<muster_model::training::group::PeerMemory>>,
    /// Only in a group: the crashes after which it was replaced, until the group has judged them.
    #[serde(skip)]
    pub replaced_crashes: Vec<muster_model::training::group::PeerEnd>,
    /// Only after the outage of a server.
    #[serde(skip)]
    pub question: Option<Box<muster_model::workers::server_question::ServerQuestion>>,
    /// What its last attempt has left for moves.
    #[serde(skip)]
    pub moves: Option<Box<muster_model::training::moves::MoveFacts>>,
    /// Its last attempt was idle, and has stopped for a waiting task.
    #[serde(skip)]
    pub has_yielded: bool,
}

/// States of up to 4,096 consecutive indices.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Block {
    Uniform(IndexState),
    Mixed(Box<Mixed>),
}

/// Four bits for each index, and the number of indices in each state. The counts show at once when
/// all indices have the same state again.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Mixed {
    nibbles: [u8; BLOCK as usize / 2],
    counts: [u16; IndexState::ALL.len()],
}

impl Mixed {
    fn uniform(state: IndexState, size: u32) -> Self {
        let mut counts = [0; IndexState::ALL.len()];
        counts[state as usize] = size as u16;
        Self { nibbles: [(state as u8) << 4 | state as u8; BLOCK as usize / 2], counts }
    }

    fn get(&self, i: u32) -> IndexState {
        IndexState::from_u8(self.nibbles[i as usize / 2] >> (4 * (i % 2)) & 15)
    }

    /// Whether `i` is the first index of a group whose indices all have the same state.
    fn begins_equal_group(&self, i: u32) -> bool {
        const BYTES: usize = GROUP as usize / 2;
        let at = i as usize / 2;
        i.is_multiple_of(GROUP) && self.nibbles[at..at + BYTES] == [(self.nibbles[at] & 15) * 0x11; BYTES]
    }

    fn set(&mut self, i: u32, state: IndexState) -> IndexState {
        let old = self.get(i);
        self.counts[old as usize] -= 1;
        self.counts[state as usize] += 1;
        let byte = &mut self.nibbles[i as usize / 2];
        let shift = 4 * (i % 2);
        *byte = *byte & !(15 << shift) | (state as u8) << shift;
        old
    }
}

impl Block {
    fn get(&self, i: u32) -> IndexState {
        match self {
            Self::Uniform(state) => *state,
            Self::Mixed(mixed) => mixed.get(i),
        }
    }

    /// Visits the first `size` indices as runs `(first, count, state)`, in order. Consecutive runs may
    /// have the same state.
    fn visit(&self, size: u32, mut each: impl FnMut(u32, u32, IndexState)) {
        let mut first = 0;
        while first < size {
            let count = match self {
                Self::Uniform(_) => size,
                Self::Mixed(mixed) if mixed.begins_equal_group(first) => GROUP.min(size - first),
                Self::Mixed(_) => 1,
            };
            each(first, count, self.get(first));
            first += count;
        }
    }

    /// Sets the state of an index in a block with `size` indices. Returns the previous state.
    fn set(&mut self, i: u32, state: IndexState, size: u32) -> IndexState {
        if let Self::Uniform(old) = *self {
            if old == state {
                return old;
            }
            *self = Self::Mixed(Box::new(Mixed::uniform(old, size)));
        }
        let Self::Mixed(mixed) = self else { return state };
        let old = mixed.set(i, state);
        if u32::from(mixed.counts[state as usize]) == size {
            *self = Self::Uniform(state);
        }
        old
    }
}

/// The indices of an array.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Array {
    pub count: u32,
    /// `None` for blocks without a change.
    blocks: Box<[Option<Block>]>,
    memories: BTreeMap<u32, Memory>,
    artifacts: BTreeMap<u32, Box<[Artifact]>>,
    counts: [u32; IndexState::ALL.len()],
}

/// The one index of a task without an array.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct One {
    state: IndexState,
    /// `None` if there is neither a memory nor an artifact.
    rare: Option<Box<Rare>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Rare {
    memory: Option<Memory>,
    artifacts: Box<[Artifact]>,
}

impl One {
    fn drop_empty(&mut self) {
        self.rare.take_if(|rare| rare.memory.is_none() && rare.artifacts.is_empty());
    }
}

/// All indices of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Indices {
    One(One),
    Array(Box<Array>),
}

/// The stored form of a block: runs of equal states, and memories. Live indices are stored as
/// pending, because the table of live attempts has them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct BlockRow {
    pub runs: Vec<(u16, u8)>,
    pub memories: Vec<(u16, Memory)>,
}

impl Indices {
    /// Pending indices. `array` is their number, or `None` for a task without an array.
    #[must_use]
    pub fn new(array: Option<u32>) -> Self {
        match array {
            None => Self::One(One { state: IndexState::Pending, rare: None }),
            Some(count) => Self::Array(Box::new(Array {
                count,
                blocks: vec![None; count.div_ceil(BLOCK) as usize].into(),
                memories: BTreeMap::new(),
                artifacts: BTreeMap::new(),
                counts: [count, 0, 0, 0, 0, 0, 0, 0],
            })),
        }
    }

    /// Number of indices.
    #[must_use]
    pub fn len(&self) -> u32 {
        match self {
            Self::One(_) => 1,
            Self::Array(array) => array.count,
        }
    }

    /// Always false, because a task has at least one index.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Number of indices in `state`.
    #[must_use]
    pub fn count(&self, state: IndexState) -> u32 {
        match self {
            Self::One(one) => u32::from(one.state == state),
            Self::Array(array) => array.counts[state as usize],
        }
    }

    /// Whether all indices have ended.
    #[must_use]
    pub fn is_over(&self) -> bool {
        match self {
            Self::One(one) => one.state.is_terminal(),
            Self::Array(array) => {
                let [pending, live, held, ..] = array.counts;
                pending + live + held == 0
            }
        }
    }

    /// The state of index `i`. `None` if it does not exist.
    #[must_use]
    pub fn state(&self, i: u32) -> Option<IndexState> {
        match self {
            Self::One(one) => (i == 0).then_some(one.state),
            Self::Array(array) if i < array.count => {
                Some(array.block(i / BLOCK).map_or(IndexState::Pending, |b| b.get(i % BLOCK)))
            }
            Self::Array(_) => None,
        }
    }

    /// Sets the state of index `i`, which must exist.
    pub(super) fn set(&mut self, i: u32, state: IndexState) {
        match self {
            Self::One(one) => one.state = state,
            Self::Array(array) if i >= array.count => {}
            Self::Array(array) => {
                let size = array.size_of(i / BLOCK);
                let Some(block) = array.blocks.get_mut((i / BLOCK) as usize) else { return };
                let block = block.get_or_insert(Block::Uniform(IndexState::Pending));
                let old = block.set(i % BLOCK, state, size);
                array.counts[old as usize] -= 1;
                array.counts[state as usize] += 1;
            }
        }
    }

    /// The memory of index `i`. `None` if it has none.
    #[must_use]
    pub fn memory(&self, i: u32) -> Option<&Memory> {
        match self {
            Self::One(one) => one.rare.as_ref()?.memory.as_ref(),
            Self::Array(array) => array.memories.get(&i),
        }
    }

    /// The memory of index `i`, for changes.
    pub(super) fn remember(&mut self, i: u32) -> &mut Memory {
        match self {
            Self::One(one) => one.rare.get_or_insert_default().memory.get_or_insert_default(),
            Self::Array(array) => array.memories.entry(i).or_default(),
        }
    }

    /// Removes the memory of index `i`.
    pub(super) fn forget(&mut self, i: u32) {
        match self {
            Self::One(one) => {
                if let Some(rare) = &mut one.rare {
                    rare.memory = None;
                    one.drop_empty();
                }
            }
            Self::Array(array) => {
                array.memories.remove(&i);
            }
        }
    }

    #[must_use]
    pub fn artifacts(&self, i: u32) -> &[Artifact] {
        match self {
            Self::One(one) => one.rare.as_ref().map_or(&[], |r| &r.artifacts),
            Self::Array(array) => array.artifacts.get(&i).map_or(&[], |a| a),
        }
    }

    pub(super) fn set_artifacts(&mut self, i: u32, artifacts: Vec<Artifact>) {
        match self {
            Self::One(one) => {
                one.rare.get_or_insert_default().artifacts = artifacts.into();
                one.drop_empty();
            }
            Self::Array(array) if artifacts.is_empty() => {
                array.artifacts.remove(&i);
            }
            Self::Array(array) => {
                array.artifacts.insert(i, artifacts.into());
            }
        }
    }

    /// Maximal runs `(first, last, state)` in order. Consecutive blocks without a change are one
    /// run.
    #[must_use]
    pub fn runs(&self) -> Vec<(u32, u32, IndexState)> {
        let array = match self {
            Self::One(one) => return vec![(0, 0, one.state)],
            Self::Array(array) => array,
        };
        let mut runs: Vec<(u32, u32, IndexState)> = Vec::new();
        let mut push = |first: u32, last: u32, state: IndexState| match runs.last_mut() {
            Some(run) if run.2 == state && run.1 + 1 == first => run.1 = last,
            _ => runs.push((first, last, state)),
        };
        let mut next = 0;
        for (number, block) in array.touched() {
            let first = number * BLOCK;
            let size = array.size_of(number);
            if first > next {
                push(next, first - 1, IndexState::Pending);
            }
            block.visit(size, |i, count, state| push(first + i, first + i + count - 1, state));
            next = first + size;
        }
        if next < array.count {
            push(next, array.count - 1, IndexState::Pending);
        }
        runs
    }

    /// Runs `(first, last)` of indices in `state`.
    #[must_use]
    pub fn ranges(&self, state: IndexState) -> Vec<(u32, u32)> {
        self.runs().into_iter().filter(|r| r.2 == state).map(|r| (r.0, r.1)).collect()
    }

    /// Indices with a memory.
    pub fn memories(&self) -> impl Iterator<Item = (u32, &Memory)> {
        let (one, array) = match self {
            Self::One(_) => (self.memory(0).map(|m| (0, m)), None),
            Self::Array(array) => (None, Some(array.memories.iter().map(|(i, m)| (*i, m)))),
        };
        one.into_iter().chain(array.into_iter().flatten())
    }

    /// Numbers of the blocks that exist.
    pub fn touched_blocks(&self) -> impl Iterator<Item = u32> {
        match self {
            Self::One(_) => None,
            Self::Array(array) => Some(array.touched().map(|(number, _)| number)),
        }
        .into_iter()
        .flatten()
    }

    /// Indices that have artifacts.
    pub fn with_artifacts(&self) -> impl Iterator<Item = u32> {
        let (one, array) = match self {
            Self::One(_) => ((!self.artifacts(0).is_empty()).then_some(0), None),
            Self::Array(array) => (None, Some(array.artifacts.keys().copied())),
        };
        one.into_iter().chain(array.into_iter().flatten())
    }

    /// The stored form of block `number`. `None` if the block does not exist.
    #[must_use]
    pub fn block_row(&self, number: u32) -> Option<BlockRow> {
        let Self::Array(array) = self else { return None };
        let block = array.block(number)?;
        let size = array.size_of(number);
        let mut runs: Vec<(u16, u8)> = Vec::new();
        block.visit(size, |_, count, state| {
            let state = match state {
                IndexState::Live => IndexState::Pending,
                state => state,
            } as u8;
            match runs.last_mut() {
                Some(run) if run.1 == state => run.0 += count as u16,
                _ => runs.push((count as u16, state)),
            }
        });
        let first = number * BLOCK;
        let memories = array
            .memories
            .range(first..first.saturating_add(BLOCK))
            .map(|(i, m)| ((i - first) as u16, m.clone()));
        Some(BlockRow { runs, memories: memories.collect() })
    }

    /// Restores a stored block.
    pub(super) fn restore_block(&mut self, number: u32, row: BlockRow) {
        let first = number * BLOCK;
        let mut at = first;
        for (length, state) in row.runs {
            for i in at..at + u32::from(length) {
                self.set(i, IndexState::from_u8(state));
            }
            at += u32::from(length);
        }
        for (i, memory) in row.memories {
            *self.remember(first + u32::from(i)) = memory;
        }
    }
}

impl Array {
    fn block(&self, number: u32) -> Option<&Block> {
        self.blocks.get(number as usize)?.as_ref()
    }

    /// Number of indices in a block. The last block may be shorter.
    fn size_of(&self, number: u32) -> u32 {
        BLOCK.min(self.count.saturating_sub(number * BLOCK))
    }

    fn touched(&self) -> impl Iterator<Item = (u32, &Block)> {
        self.blocks.iter().enumerate().filter_map(|(n, block)| Some((n as u32, block.as_ref()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn array_blocks_stay_compact_for_a_million_indices() {
        let mut all = Indices::new(Some(1_000_000));
        assert_eq!(all.runs(), [(0, 999_999, IndexState::Pending)]);
        for i in 0..900_000 {
            all.set(i, IndexState::Succeeded);
        }
        assert_eq!(
            all.runs(),
            [(0, 899_999, IndexState::Succeeded), (900_000, 999_999, IndexState::Pending)]
        );
        assert_eq!(all.count(IndexState::Succeeded), 900_000);
        let Indices::Array(array) = &all else { unreachable!() };
        assert_eq!(array.touched().filter(|(_, b)| matches!(b, Block::Mixed(_))).count(), 1);
    }

    #[test]
    fn array_runs_are_exact_at_each_position_in_a_group() {
        let (pending, failed) = (IndexState::Pending, IndexState::Failed);
        for i in 1..99 {
            let mut all = Indices::new(Some(100));
            all.set(i, failed);
            assert_eq!(all.runs(), [(0, i - 1, pending), (i, i, failed), (i + 1, 99, pending)]);
            let stored = [(i as u16, pending as u8), (1, failed as u8), (99 - i as u16, pending as u8)];
            assert_eq!(all.block_row(0).unwrap().runs, stored);
            all.set(i, IndexState::Live);
            assert_eq!(all.block_row(0).unwrap().runs, [(100, pending as u8)]);
        }
    }

    #[test]
    fn array_block_is_restored_with_live_indices_as_pending() {
        let mut all = Indices::new(Some(5_000));
        all.set(4_097, IndexState::Live);
        all.set(4_098, IndexState::Failed);
        all.remember(4_098).charged = 3;
        let row = all.block_row(1).unwrap();

        let mut back = Indices::new(Some(5_000));
        back.restore_block(1, row);

        all.set(4_097, IndexState::Pending);
        assert_eq!(back.runs(), all.runs());
        assert_eq!(back.memory(4_098).unwrap().charged, 3);
        assert_eq!(back.block_row(0), None);
    }
}
