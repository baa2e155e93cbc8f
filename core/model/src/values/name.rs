//! The names that operators choose for queues, namespaces, pools and workers.

/// Maximum length of such a name, in bytes.
pub const NAME_MAX: usize = 63;

/// Whether a text can be the name of a queue, a namespace, a pool or a worker: 1 to 63 letters, digits, `-`,
/// `_` and `.`.
#[must_use]
pub fn is_name(text: &str) -> bool {
    (1..=NAME_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_has_letters_digits_and_three_signs() {
        for good in ["a", "GPU-pool_1.eu", "7", &"a".repeat(63)] {
            assert!(is_name(good), "{good}");
        }
        for bad in ["", "a b", "a/b", "ä", "a\n", &"a".repeat(64)] {
            assert!(!is_name(bad), "{bad}");
        }
    }
}
