//! Order of the names of workers.

/// Sort key that puts `w2` before `w10`: the name without its final digits, then these digits as a
/// number, then the length.
#[must_use]
pub fn key(name: &str) -> (&str, u64, usize) {
    let stem = name.trim_end_matches(|c: char| c.is_ascii_digit());
    (stem, name[stem.len()..].parse().unwrap_or(0), name.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worker_names_are_ordered_by_number() {
        let mut names = ["w10", "w2", "gpu-1", "w", "w02", "w1"];
        names.sort_by(|a, b| key(a).cmp(&key(b)));
        assert_eq!(names, ["gpu-1", "w", "w1", "w2", "w02", "w10"]);
    }
}
