//! Work that a checkpoint has made useful. It becomes lost work if the program starts over.

use super::amount::Amount;
use muster_format::Stored;

/// Useful time in one account. The account has the month and the owner of the first booking.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored)]
pub struct SavedWork {
    /// The number of the account.
    pub account: u64,
    pub amount: Amount,
}

impl SavedWork {
    /// Adds it to a list with one entry for each account.
    pub fn add_to(self, all: &mut Vec<Self>) {
        match all.iter_mut().find(|known| known.account == self.account) {
            Some(known) => known.amount += self.amount,
            None => all.push(self),
        }
    }
}
