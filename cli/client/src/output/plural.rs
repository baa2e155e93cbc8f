//! Numbers with their noun.

/// `1 task`, `3 tasks`.
#[must_use]
pub fn plural(n: u64, word: &str) -> String {
    let ending = match (n, word.strip_suffix("ex")) {
        (1, _) => return format!("1 {word}"),
        (_, Some(stem)) => return format!("{n} {stem}ices"),
        (_, None) => "s",
    };
    format!("{n} {word}{ending}")
}

/// A number with a comma after each group of three digits: `50,712`.
#[must_use]
pub fn grouped(n: u64) -> String {
    let digits = n.to_string();
    let mut out = String::with_capacity(digits.len() + digits.len() / 3);
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grouped_numbers_have_a_comma_after_three_digits() {
        let all = [0, 999, 1_000, 50_712, 1_234_567].map(grouped);
        assert_eq!(all, ["0", "999", "1,000", "50,712", "1,234,567"]);
    }

    #[test]
    fn plural_matches_the_number() {
        for (n, word, text) in [(1, "index", "1 index"), (2, "index", "2 indices"), (0, "task", "0 tasks")] {
            assert_eq!(plural(n, word), text);
        }
    }
}
