//! Times of captured output. They are stored beside the logs, in records of a fixed size: the offset
//! of the first byte and the time at which it was read, both 8 bytes, little-endian.

/// Size of a record in bytes.
pub const RECORD_BYTES: usize = 16;

/// The time of the output from `offset` up to the next entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogTime {
    /// Offset of the first byte in its stream.
    pub offset: u64,
    /// Microseconds since 1970. Milliseconds would not show which of two streams was first.
    pub unix_us: u64,
}

impl LogTime {
    #[must_use]
    pub fn to_bytes(self) -> [u8; RECORD_BYTES] {
        let mut bytes = [0; RECORD_BYTES];
        bytes[..8].copy_from_slice(&self.offset.to_le_bytes());
        bytes[8..].copy_from_slice(&self.unix_us.to_le_bytes());
        bytes
    }

    #[must_use]
    pub fn from_bytes(bytes: &[u8; RECORD_BYTES]) -> Self {
        let number = |from: usize| u64::from_le_bytes(std::array::from_fn(|at| bytes[from + at]));
        Self { offset: number(0), unix_us: number(8) }
    }
}

/// Encodes entries, in ascending order of their offsets.
#[must_use]
pub fn encode(times: &[LogTime]) -> Vec<u8> {
    times.iter().flat_map(|time| time.to_bytes()).collect()
}

/// Decodes entries. An incomplete one at the end is left out.
#[must_use]
pub fn decode(bytes: &[u8]) -> Vec<LogTime> {
    bytes.as_chunks::<RECORD_BYTES>().0.iter().map(LogTime::from_bytes).collect()
}

/// The entries for the bytes `from..to`. The first one begins at `from`, unless the time of that byte
/// is unknown.
#[must_use]
pub fn within(times: &[LogTime], from: u64, to: u64) -> Vec<LogTime> {
    if from >= to {
        return Vec::new();
    }
    let next = times.partition_point(|time| time.offset <= from);
    let end = times.partition_point(|time| time.offset < to);
    let first = next.checked_sub(1).map(|at| LogTime { offset: from, ..times[at] });
    first.into_iter().chain(times[next..end].iter().copied()).collect()
}

/// Key of the times in the object store, for the output under `log_key`.
#[must_use]
pub fn log_times_key(log_key: &str) -> String {
    format!("{log_key}.times")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(pairs: &[(u64, u64)]) -> Vec<LogTime> {
        pairs.iter().map(|(offset, unix_us)| LogTime { offset: *offset, unix_us: *unix_us }).collect()
    }

    #[test]
    fn log_times_within_a_range_begin_with_the_time_of_its_first_byte() {
        let all = times(&[(10, 1), (20, 2), (20, 3), (30, 4)]);
        for (from, to, expected) in [
            (0, 10, &[][..]),
            (0, 11, &[(10, 1)]),
            (10, 20, &[(10, 1)]),
            (15, 21, &[(15, 1), (20, 2), (20, 3)]),
            (20, 30, &[(20, 3)]),
            (99, 100, &[(99, 4)]),
            (20, 20, &[]),
        ] {
            assert_eq!(within(&all, from, to), times(expected), "{from}..{to}");
        }
    }

    #[test]
    fn log_times_without_the_end_of_a_record_are_decoded() {
        let all = times(&[(1, 2), (3, 4)]);
        let bytes = encode(&all);
        assert_eq!((decode(&bytes), decode(&bytes[..31])), (all.clone(), all[..1].to_vec()));
    }
}
