//! The key of a remembered request in memory. The state has the requests of a whole day, and each
//! call of a user searches them.

use muster_model::command::Request;

/// Ordered by a hash first, so that a search compares numbers in the nodes of the map and does not
/// follow a pointer for each comparison. The hash is never stored, and a collision only costs a
/// comparison of the texts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestKey {
    hash: u64,
    /// The key of the row, `user/id`.
    pub text: String,
}

impl RequestKey {
    pub fn new(text: String) -> Self {
        // FNV-1a.
        let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        Self { hash: text.bytes().fold(0xcbf2_9ce4_8422_2325, step), text }
    }

    /// The key includes the user, so that requests of different users never collide.
    pub fn of(request: &Request) -> Self {
        Self::new([request.user.as_str(), "/", request.id.as_str()].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_keys_are_equal_only_if_their_texts_are() {
        let key = RequestKey::of(&Request { id: "7".to_owned(), user: "ann".to_owned() });
        assert_eq!(key, RequestKey::new("ann/7".to_owned()));
        let collision = RequestKey { hash: key.hash, text: "bob/7".to_owned() };
        assert!(key.cmp(&collision).is_ne());
    }
}
