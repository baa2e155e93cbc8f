//! Rearranges the hosts of a gang so that they compress well. Addresses and names in a cluster differ only in
//! their numbers, and neighbouring ranks have close ones. So each column repeats a few small values.
//! Out of scope: the compression itself.

use super::instruction::GangHost;
use muster_format::Stored;

/// Stands for a number in a pattern. The only other digits there are leading zeros.
const NUMBER: char = '1';
/// A longer number is split, so that each part fits into `i64` with room for a difference.
const DIGITS_MAX: usize = 9;

/// `node007` and `node009` are the patterns `node001` and `node001`, and the steps 7 and 2.
#[derive(Debug, Default, Stored)]
pub(super) struct HostColumns {
    patterns: Vec<String>,
    slots: Vec<u32>,
    /// For the first number of each address, then for the second, and so on: its difference to the one before.
    steps: Vec<Vec<i64>>,
}

struct SplitAddress {
    pattern: String,
    numbers: Vec<i64>,
}

impl HostColumns {
    pub(super) fn of(hosts: &[GangHost]) -> Self {
        let mut columns = Self::default();
        let mut previous = Vec::new();
        for host in hosts {
            let address = split(&host.address);
            for (column, number) in address.numbers.into_iter().enumerate() {
                if column == previous.len() {
                    previous.push(0);
                    columns.steps.push(Vec::new());
                }
                columns.steps[column].push(number - previous[column]);
                previous[column] = number;
            }
            columns.patterns.push(address.pattern);
            columns.slots.push(host.slots);
        }
        columns
    }

    /// `None` if the columns do not fit together.
    pub(super) fn hosts(self) -> Option<Vec<GangHost>> {
        let mut previous = vec![0_i64; self.steps.len()];
        let mut steps: Vec<_> = self.steps.into_iter().map(Vec::into_iter).collect();
        let mut hosts = Vec::with_capacity(self.patterns.len());
        for (rank, pattern) in self.patterns.iter().enumerate() {
            let mut texts = pattern.split(NUMBER);
            let mut address = texts.next()?.to_owned();
            for (column, text) in texts.enumerate() {
                let step = steps.get_mut(column)?.next()?;
                previous[column] = previous[column].checked_add(step)?;
                address.push_str(&previous[column].to_string());
                address.push_str(text);
            }
            hosts.push(GangHost { address, slots: *self.slots.get(rank)? });
        }
        Some(hosts)
    }
}

fn split(address: &str) -> SplitAddress {
    let mut split = SplitAddress { pattern: String::new(), numbers: Vec::new() };
    let mut rest = address;
    while let Some(first) = rest.chars().next() {
        let digits = rest.bytes().take(DIGITS_MAX).take_while(u8::is_ascii_digit).count();
        let is_leading_zero = first == '0' && digits > 1;
        if !is_leading_zero && let Ok(number) = rest[..digits].parse() {
            split.pattern.push(NUMBER);
            split.numbers.push(number);
            rest = &rest[digits..];
        } else {
            split.pattern.push(first);
            rest = &rest[first.len_utf8()..];
        }
    }
    split
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_columns_keep_each_address() {
        let addresses =
            ["node009", "node010", "", "10.0.0.1", "fd00::1:a0", "ü-1", "00", "12345678900000000012", "1"];
        let hosts: Vec<_> =
            (1..).zip(addresses).map(|(slots, it)| GangHost { address: it.into(), slots }).collect();
        assert_eq!(HostColumns::of(&hosts).hosts(), Some(hosts));
    }
}
