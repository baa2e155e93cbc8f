//! Order and lists of the names of workers.

pub use muster_documents::name_key as key;

/// Maximum number of names in a sentence.
const NAMES_MAX: usize = 16;

/// The first names, and the number of the others.
#[must_use]
pub fn in_sentence(names: &[String]) -> String {
    match names.split_at_checked(NAMES_MAX) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sentence_counts_the_further_workers_of_a_large_gang() {
        let names: Vec<String> = (1..=1_500).map(|number| format!("w{number}")).collect();
        assert!(in_sentence(&names[..16]).ends_with("w15, w16"));
        assert!(in_sentence(&names).ends_with("w15, w16 and 1484 more"));
    }

    #[test]
    fn worker_names_are_ordered_by_number() {
        let mut names = ["w10", "w2", "gpu-1", "w", "w02", "w1"];
        names.sort_by(|a, b| key(a).cmp(&key(b)));
        assert_eq!(names, ["gpu-1", "w", "w1", "w2", "w02", "w10"]);
    }
}
