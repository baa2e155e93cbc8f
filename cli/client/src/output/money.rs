//! Amounts of money in USD.

pub use muster_documents::figures::usd;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usd_has_two_decimals_or_four_below_a_cent() {
        for (amount, text) in [(0.0, "0.00"), (19.8, "19.80"), (0.0042, "0.0042"), (1234.567, "1234.57")] {
            assert_eq!(usd(amount), text);
        }
    }
}
