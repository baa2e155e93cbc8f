//! The memory for parts in transfer. It is limited, and the buffer of a part is used again, because the
//! system needs longer to provide new pages than to fill them.

use crate::StoreError;
use crate::limits::{IN_FLIGHT_BYTES, PART_BYTES};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const ALL_KIB: usize = (IN_FLIGHT_BYTES >> 10) as usize;

/// The memory of all transfers of a store.
pub(crate) struct Room {
    kib: Arc<Semaphore>,
    /// Buffers of [`PART_BYTES`] that no part uses. They are freed when the last part is done.
    spare: Mutex<Vec<Vec<u8>>>,
}

/// The right to hold one buffer.
pub(crate) struct Space {
    room: Arc<Room>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Room {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { kib: Arc::new(Semaphore::new(ALL_KIB)), spare: Mutex::default() })
    }

    /// Waits until the limit allows `bytes` more. The buffer is empty, and may have no capacity yet.
    pub(crate) async fn take(self: &Arc<Self>, bytes: u64) -> Result<(Space, Vec<u8>), StoreError> {
        let kib = u32::try_from(bytes.min(IN_FLIGHT_BYTES).div_ceil(1 << 10)).unwrap_or(u32::MAX);
        let permit = self.kib.clone().acquire_many_owned(kib).await;
        let permit = permit.map_err(|error| StoreError::unreachable("a part", error.to_string()))?;
        let mut spare = self.spare();
        // A buffer of another size takes the place of spare ones.
        let kept = spare.len().saturating_sub(bytes.div_ceil(PART_BYTES) as usize);
        let buffer = spare.split_off(kept).pop().filter(|_| bytes == PART_BYTES).unwrap_or_default();
        Ok((Space { room: self.clone(), permit: Some(permit) }, buffer))
    }

    fn spare(&self) -> MutexGuard<'_, Vec<Vec<u8>>> {
        self.spare.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Space {
    /// Frees the space, and keeps its buffer for the next part.
    pub(crate) fn give_back(self, mut buffer: Vec<u8>) {
        if buffer.capacity() as u64 == PART_BYTES {
            buffer.clear();
            self.room.spare().push(buffer);
        }
    }
}

impl Drop for Space {
    fn drop(&mut self) {
        let mut spare = self.room.spare();
        self.permit = None;
        if self.room.kib.available_permits() == ALL_KIB {
            spare.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn buffers_are_used_again_and_freed_after_the_last_part() {
        let (room, part) = (Room::new(), PART_BYTES as usize);
        let (first, second) = (room.take(PART_BYTES).await.unwrap(), room.take(PART_BYTES).await.unwrap());
        first.0.give_back(vec![0; part]);
        let (third, buffer) = room.take(PART_BYTES).await.unwrap();
        assert_eq!((buffer.len(), buffer.capacity()), (0, part));
        third.give_back(buffer);
        let (small, buffer) = room.take(5).await.unwrap();
        assert_eq!((buffer.capacity(), room.spare().len()), (0, 0));
        second.0.give_back(vec![0; part]);
        assert_eq!(room.spare().len(), 1);
        drop(small);
        assert!(room.spare().is_empty());
    }
}
